//! The committed metadata log, replayed without `quorate-metadata` so that a bug there cannot hide.

mod image;

use std::ops::Deref;

use anyhow::{Context, Result};
use quorate_testkit::logs::{Log, decode};
use quorate_testkit::{ProcessCluster, TIMEOUT, wait_for};
use quorate_wire::batch::{Batch, control_records};
use quorate_wire::control::ControlRecord;
use quorate_wire::metadata::MetadataRecord;

pub(crate) use self::image::{BrokerEvent, Image, NO_LEADER_CHANGE};

/// A committed metadata record.
pub(crate) struct Entry {
    pub(crate) offset: i64,
    /// The controller that appended the record.
    pub(crate) leader: i32,
    pub(crate) version: i16,
    pub(crate) record: MetadataRecord,
}

/// The log from offset 0, and the [`Image`] that it leads to.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) end: i64,
    pub(crate) entries: Vec<Entry>,
    /// The leader of each epoch that committed a record, in order.
    pub(crate) leaders: Vec<i32>,
    image: Image,
}

impl Deref for History {
    type Target = Image;

    fn deref(&self) -> &Image {
        &self.image
    }
}

impl History {
    /// Reads the records that were committed since the last call from the leader's disk.
    pub(crate) fn update(&mut self, cluster: &mut ProcessCluster) -> Result<&History> {
        let now = cluster.wait_for_leader(0)?;
        if now.high_watermark <= self.end {
            return Ok(self);
        }
        let log_dir = cluster.node(now.leader)?.log_dir();
        // The followers can commit a batch before the leader has written it.
        wait_for("the leader's log to reach its high watermark", TIMEOUT, || {
            for batch in Log::load(&log_dir)?.intact_batches() {
                if batch.base_offset() == self.end && batch.end_offset() <= now.high_watermark {
                    let offset = self.end;
                    self.append(&batch).with_context(|| format!("the batch at {offset}"))?;
                }
            }
            Ok((self.end >= now.high_watermark).then_some(()))
        })?;
        Ok(self)
    }

    /// Waits until the committed state satisfies a condition.
    pub(crate) fn wait(
        &mut self,
        cluster: &mut ProcessCluster,
        what: &str,
        mut condition: impl FnMut(&History) -> bool,
    ) -> Result<()> {
        wait_for(what, TIMEOUT, || Ok(condition(self.update(cluster)?).then_some(())))
    }

    /// Returns the event for a broker that is about to be stopped.
    pub(crate) fn stop_of(&self, broker: i32) -> Result<BrokerEvent> {
        Ok(BrokerEvent { broker, epoch: self.broker(broker)?.epoch, offset: self.end })
    }

    /// Tells whether every replica of every partition is in sync.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.partitions.values().all(|partition| partition.isr.len() == partition.replicas.len())
    }

    fn append(&mut self, batch: &Batch) -> Result<()> {
        if batch.is_control() {
            for (_, record) in control_records(batch)? {
                if let ControlRecord::LeaderChange(change) = record {
                    self.leaders.push(change.leader_id);
                }
            }
        }
        let leader = *self.leaders.last().context("the log does not start with a leader change")?;
        for (offset, (record, version)) in (self.end..).zip(decode(batch)?) {
            self.image.replay(offset, record.clone())?;
            self.entries.push(Entry { offset, leader, version, record });
        }
        self.end = batch.end_offset();
        Ok(())
    }
}
