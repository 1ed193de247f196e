//! A controller with four running brokers, 1 to 4, and one topic.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_controller::ControllerConfig;
use quorate_metadata::{Metadata, PartitionId, TOPIC_RESOURCE, features};
use quorate_wire::Uuid;
use quorate_wire::message::*;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord};

use crate::fixtures::{assigned, create};
use crate::harness::{CLUSTER_ID, Harness};

pub(super) const TOPIC: Uuid = Uuid([7; 16]);
pub(super) const ALL: [i32; 4] = [1, 2, 3, 4];
pub(super) const ELR: &str = "eligible.leader.replicas.version";

pub(super) struct Cluster {
    harness: Harness,
    incarnations: u128,
    /// The replicas of each partition of `t`, for fake disks. [`Cluster::pass`] updates them.
    pub(super) on_disks: Option<Arc<Mutex<Vec<Vec<i32>>>>>,
}

impl Deref for Cluster {
    type Target = Harness;

    fn deref(&self) -> &Harness {
        &self.harness
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Harness {
        &mut self.harness
    }
}

impl Cluster {
    pub(super) fn new() -> Cluster {
        Cluster::with(33, true, |_| {})
    }

    pub(super) fn with(level: i16, elr: bool, set: impl FnOnce(&mut ControllerConfig)) -> Cluster {
        let features = [("metadata.version", level), (ELR, 1)];
        Cluster::on(Harness::with(&features[..=usize::from(elr)], set))
    }

    /// Starts the brokers on an active controller.
    pub(super) fn on(harness: Harness) -> Cluster {
        let mut cluster = Cluster { harness, incarnations: 0, on_disks: None };
        for id in ALL {
            cluster.start(id, false);
        }
        cluster.take_records();
        cluster
    }

    /// Inherits the topic `t` from another leader.
    pub(super) fn create(&mut self, min_isr: usize, partitions: Vec<PartitionRecord>) {
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
        let mut records =
            vec![MetadataRecord::Topic(topic), config("min.insync.replicas", &min_isr.to_string())];
        for (partition_id, mut partition) in (0..).zip(partitions) {
            if !self.latest().metadata_version().unwrap().supports_directories() {
                partition.directories.clear();
            }
            records.push(MetadataRecord::Partition(PartitionRecord { partition_id, ..partition }));
        }
        self.inherit(&records);
        self.take_records();
    }

    /// Creates the topic by which a controller knows that the cluster has transactions.
    pub(super) fn use_transactions(&mut self) {
        let topic = assigned("__transaction_state", &[(0, &[4, 3, 2])]);
        assert_eq!(create(self, topic).error_code, 0);
    }

    /// The state including uncommitted records.
    pub(super) fn latest(&self) -> &Metadata {
        self.controller().image().latest()
    }

    pub(super) fn epoch(&self, id: i32) -> i64 {
        self.latest().broker(id).map_or(-1, |broker| broker.epoch())
    }

    pub(super) fn is_fenced(&self, id: i32) -> bool {
        self.latest().broker(id).unwrap().is_fenced()
    }

    pub(super) fn partition(&self, index: i32) -> PartitionRecord {
        self.latest().partition(PartitionId::new(TOPIC, index)).unwrap().to_record()
    }

    /// Describes a partition's leadership, leaving out empty lists other than the ISR.
    pub(super) fn show(&self, index: i32) -> String {
        let partition = self.latest().partition(PartitionId::new(TOPIC, index)).unwrap();
        let mut text = format!("leader {} isr {:?}", partition.leader(), partition.isr());
        for (name, list) in [("elr", partition.elr()), ("last", partition.last_known_elr())] {
            if !list.is_empty() {
                text += &format!(" {name} {list:?}");
            }
        }
        text + if partition.leader_recovery_state() == 1 { " recovering" } else { "" }
    }

    /// The registration of a new incarnation with two directories, after an unclean shutdown.
    pub(super) fn registration(&mut self, id: i32) -> BrokerRegistrationRequest {
        self.incarnations += 1;
        let features = features::supported_ranges().map(|(name, range)| RegisteredFeature {
            name: name.into(),
            min_supported_version: *range.start(),
            max_supported_version: *range.end(),
            ..Default::default()
        });
        let (name, host) = ("PLAINTEXT".into(), "localhost".into());
        BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: CLUSTER_ID.into(),
            incarnation_id: Uuid(self.incarnations.to_le_bytes()),
            listeners: vec![RegisteredListener { name, host, port: 9092, ..Default::default() }],
            features: features.collect(),
            rack: None,
            log_dirs: vec![directory(id, 0), directory(id, 1)],
            ..Default::default()
        }
    }

    /// Registers and unfences a new incarnation.
    pub(super) fn start(&mut self, id: i32, is_clean: bool) {
        let mut request = self.registration(id);
        request.previous_broker_epoch = if is_clean { self.epoch(id) } else { -1 };
        assert_eq!(self.call(&request).error_code, 0);
        assert!(!self.beat(id, |_| {}).is_fenced);
    }

    /// The heartbeat of a broker that has applied the whole log.
    pub(super) fn heartbeat(
        &self,
        id: i32,
        set: impl FnOnce(&mut BrokerHeartbeatRequest),
    ) -> BrokerHeartbeatRequest {
        let mut request = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: self.epoch(id),
            current_metadata_offset: self.end_offset() - 1,
            ..Default::default()
        };
        set(&mut request);
        request
    }

    pub(super) fn beat(
        &mut self,
        id: i32,
        set: impl FnOnce(&mut BrokerHeartbeatRequest),
    ) -> BrokerHeartbeatResponse {
        let request = self.heartbeat(id, set);
        self.call(&request)
    }

    /// Handles a heartbeat in one round of the controller, without finishing what it starts.
    pub(super) fn begin(&mut self, id: i32, set: impl FnOnce(&mut BrokerHeartbeatRequest)) {
        let request = self.heartbeat(id, set);
        self.send(&request);
        self.step();
    }

    pub(super) fn fence(&mut self, id: i32) {
        self.beat(id, |request| request.want_fence = true);
    }

    /// Passes time, with a heartbeat from each of `live` every second.
    pub(super) fn pass(&mut self, seconds: u32, live: &[i32]) {
        for _ in 0..seconds {
            for &id in live {
                self.beat(id, |_| {});
            }
            if let Some(on_disks) = &self.on_disks {
                let partitions = self.latest().topic_partitions(TOPIC);
                *on_disks.lock().unwrap() =
                    partitions.map(|partition| partition.replicas().to_vec()).collect();
            }
            self.advance(Duration::from_secs(1));
        }
    }

    /// The leader's request for a new ISR.
    pub(super) fn alteration(&self, index: i32, isr: &[i32]) -> AlterPartitionRequest {
        let current = self.partition(index);
        let member = |&broker_id| IsrBrokerState {
            broker_id,
            broker_epoch: self.epoch(broker_id),
            ..Default::default()
        };
        let partitions = vec![AlterPartitionRequestPartition {
            partition_index: index,
            leader_epoch: current.leader_epoch,
            partition_epoch: current.partition_epoch,
            new_isr_with_epochs: isr.iter().map(member).collect(),
            ..Default::default()
        }];
        let topic =
            AlterPartitionRequestTopic { topic_id: TOPIC, partitions, ..Default::default() };
        AlterPartitionRequest {
            broker_id: current.leader,
            broker_epoch: self.epoch(current.leader),
            topics: vec![topic],
            ..Default::default()
        }
    }

    pub(super) fn alter(&mut self, index: i32, isr: &[i32]) -> AlterPartitionResponsePartition {
        let request = self.alteration(index, isr);
        self.call(&request).topics.remove(0).partitions.remove(0)
    }
}

/// Makes every operation visit one partition in each step.
pub(super) fn single_steps(config: &mut ControllerConfig) {
    (config.step_partitions, config.atomic_partitions) = (1, 1);
}

pub(super) fn directory(broker: i32, number: u8) -> Uuid {
    let mut bytes = [number + 1; 16];
    bytes[..4].copy_from_slice(&broker.to_be_bytes());
    Uuid(bytes)
}

/// A partition at epochs 5 and 10, led by the first ISR member, in each broker's directory 0.
pub(super) fn partition(replicas: &[i32], isr: &[i32]) -> PartitionRecord {
    PartitionRecord {
        topic_id: TOPIC,
        replicas: replicas.to_vec(),
        directories: replicas.iter().map(|&broker| directory(broker, 0)).collect(),
        isr: isr.to_vec(),
        leader: isr.first().copied().unwrap_or(-1),
        leader_epoch: 5,
        partition_epoch: 10,
        ..Default::default()
    }
}

pub(super) fn config(name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: TOPIC_RESOURCE,
        resource_name: "t".into(),
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    })
}
