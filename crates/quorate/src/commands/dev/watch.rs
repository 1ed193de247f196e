//! A thread that follows the committed metadata, and creates the producer's topic.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use quorate_admin::{Admin, block_on};
use quorate_metadata::Metadata;
use quorate_offline::replay::quorum::Mirror;
use quorate_wire::message::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};

use super::producer::{TOPIC, now_ms};

const PARTITIONS: i32 = 12;

/// The thread ends when this is dropped.
pub(super) struct Watch {
    requests: Sender<()>,
    readings: Receiver<Option<(u64, Metadata)>>,
}

impl Watch {
    /// The topic is created once this many brokers are active.
    pub(super) fn start(admin: Admin, brokers: usize) -> Watch {
        let ((requests, requested), (sender, readings)) = (channel(), channel());
        let (admin, mut mirror) = (admin.with_timeout(Duration::ZERO), Mirror::default());
        std::thread::spawn(move || {
            std::iter::once(()).chain(requested).try_for_each(|()| {
                let metadata = mirror.read(&admin, Duration::ZERO, &|_| ()).ok();
                if let Some(metadata) = &metadata
                    && metadata.topic_by_name(TOPIC).is_none()
                    && metadata.brokers().filter(|it| it.is_active()).count() >= brokers
                {
                    // The next reading shows whether it has worked.
                    let _ = block_on(
                        admin.send_to_controller(&creation(brokers.try_into().unwrap_or(3).min(3))),
                    );
                }
                sender.send(metadata.map(|it| (now_ms(), it))).ok()
            })
        });
        Watch { requests, readings }
    }

    /// Returns a new reading and its time, and requests the next.
    pub(super) fn next(&self) -> Option<(u64, Metadata)> {
        let reading = self.readings.try_recv().ok()?;
        self.requests.send(()).ok().and(reading)
    }
}

fn creation(replication_factor: i16) -> CreateTopicsRequest {
    let configs = [
        ("min.insync.replicas", if replication_factor < 3 { "1" } else { "2" }),
        ("segment.bytes", "1048576"),
        ("retention.bytes", "1048576"),
    ];
    let configs = configs.map(|(name, value)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    });
    let topic = CreatableTopic {
        name: TOPIC.to_owned(),
        num_partitions: PARTITIONS,
        replication_factor,
        configs: configs.into(),
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}
