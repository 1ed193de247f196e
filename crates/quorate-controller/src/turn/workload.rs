//! The work that the active controller's records give to each broker.
//!
//! A broker applies the log on one thread, and syncs files for each leadership that it takes and
//! each replica that it creates or deletes. That can stop its offset for minutes without any fault,
//! while the other brokers have nothing to do.

use quorate_metadata::{Metadata, PartitionId};
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};

/// For each broker that has sent a heartbeat, a counter of the changes that touch its disks. Only
/// the difference between two readings has a meaning.
///
/// The counters are sorted by broker. Every new replica needs a search, which is slower in a map.
#[derive(Default)]
pub(crate) struct Workload(Vec<(i32, u64)>);

impl Workload {
    /// Starts to count for a registered broker, unless that has begun.
    pub(crate) fn watch(&mut self, broker: i32) {
        if let Err(at) = self.search(broker) {
            self.0.insert(at, (broker, 0));
        }
    }

    pub(crate) fn total(&self, broker: i32) -> u64 {
        self.search(broker).map_or(0, |at| self.0[at].1)
    }

    /// Counts any record. Call it before the replay.
    pub(crate) fn on_record(&mut self, latest: &Metadata, record: &MetadataRecord) {
        match record {
            MetadataRecord::PartitionChange(change) => self.on_change(latest, change),
            MetadataRecord::RemoveTopic(removal) => {
                for partition in latest.topic_partitions(removal.topic_id) {
                    partition.replicas().iter().for_each(|&broker| self.add(broker));
                }
            }
            MetadataRecord::UnregisterBroker(broker) => {
                self.0.retain(|(id, _)| *id != broker.broker_id);
            }
            _ => self.on_creation(record),
        }
    }

    /// Counts a record of a new topic or partition, which needs no earlier state.
    pub(crate) fn on_creation(&mut self, record: &MetadataRecord) {
        if let MetadataRecord::Partition(partition) = record {
            partition.replicas.iter().for_each(|&broker| self.add(broker));
        }
    }

    fn on_change(&mut self, latest: &Metadata, change: &PartitionChangeRecord) {
        // A new leader epoch costs a sync, even if the leader stays the same.
        if change.leader >= 0 {
            self.add(change.leader);
        }
        let Some(after) = &change.replicas else { return };
        let id = PartitionId::new(change.topic_id, change.partition_id);
        let before = latest.partition(id).map_or(&[][..], |partition| partition.replicas());
        for &broker in before.iter().chain(after) {
            if before.contains(&broker) != after.contains(&broker) {
                self.add(broker);
            }
        }
    }

    fn add(&mut self, broker: i32) {
        if let Ok(at) = self.search(broker) {
            self.0[at].1 += 1;
        }
    }

    fn search(&self, broker: i32) -> Result<usize, usize> {
        self.0.binary_search_by_key(&broker, |(id, _)| *id)
    }
}
