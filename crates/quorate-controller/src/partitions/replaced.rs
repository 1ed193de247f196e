//! Remembers which replicas of a leaderless partition have come back under new directory ids.
//!
//! Such a replica may be on a new disk, so it is no candidate. But a directory that was only
//! formatted again looks the same. Once all replicas are replaced, there is no other copy to wait
//! for, and the last candidate gets its place back.
//!
//! No record can hold this state. Without it, such a partition needs an unclean election.

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::{Metadata, NO_LEADER, Partition, PartitionId};
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};

/// At most one entry per registered broker and per leaderless partition.
#[derive(Default)]
pub(crate) struct Replaced {
    /// The brokers whose last change of directories kept none of their ids.
    brokers: BTreeSet<i32>,
    partitions: BTreeMap<PartitionId, Outage>,
    /// The size at which the entries of deleted partitions are next removed.
    prune_at: usize,
}

/// The directory changes of a partition since it lost its leader. Earlier changes do not count,
/// because a replica on a new disk can copy the data from the leader.
#[derive(Default)]
struct Outage {
    replaced: Vec<i32>,
    /// The first candidate that lost its place.
    candidate: Option<i32>,
}

impl Replaced {
    /// Notes that a replica leaves a lost directory. Returns the candidate to restore if all
    /// replicas are now replaced.
    pub(super) fn insert(
        &mut self,
        latest: &Metadata,
        partition: Partition<'_>,
        broker: i32,
    ) -> Option<i32> {
        if partition.leader() != NO_LEADER || !self.brokers.contains(&broker) {
            return None;
        }
        let Outage { replaced, candidate } = self.outage(latest, partition);
        if !replaced.contains(&broker) {
            replaced.push(broker);
        }
        candidate.filter(|_| partition.replicas().iter().all(|id| replaced.contains(id)))
    }

    /// Follows the records that are about to be appended.
    pub(crate) fn observe(&mut self, latest: &Metadata, records: &[MetadataRecord]) {
        for record in records {
            match record {
                MetadataRecord::PartitionChange(record) => self.observe_change(latest, record),
                MetadataRecord::RegisterBroker(next) => {
                    let Some(previous) = latest.broker(next.broker_id) else { continue };
                    let previous = previous.directories();
                    if !previous.iter().any(|id| next.log_dirs.contains(id)) {
                        self.brokers.insert(next.broker_id);
                    } else if previous != next.log_dirs {
                        self.brokers.remove(&next.broker_id);
                    }
                }
                MetadataRecord::UnregisterBroker(it) => _ = self.brokers.remove(&it.broker_id),
                _ => {}
            }
        }
    }

    fn observe_change(&mut self, latest: &Metadata, record: &PartitionChangeRecord) {
        let id = PartitionId::new(record.topic_id, record.partition_id);
        if record.leader > NO_LEADER {
            self.partitions.remove(&id);
            return;
        }
        if (record.last_known_elr.is_some() || record.isr.as_ref().is_some_and(Vec::is_empty))
            && let Some(partition) = latest.partition(id).filter(|it| it.leader() == NO_LEADER)
        {
            self.outage(latest, partition);
        }
        if let (Some(replicas), Some(outage)) = (&record.replicas, self.partitions.get_mut(&id)) {
            outage.replaced.retain(|id| replicas.contains(id));
            outage.candidate = outage.candidate.filter(|id| replicas.contains(id));
        }
    }

    /// Returns the entry of a leaderless partition, with its current candidate if it had none.
    fn outage(&mut self, latest: &Metadata, partition: Partition<'_>) -> &mut Outage {
        if self.partitions.len() > self.prune_at {
            self.partitions.retain(|&id, _| latest.partition(id).is_some());
            self.prune_at = 2 * self.partitions.len();
        }
        let outage = self.partitions.entry(partition.id()).or_default();
        if let (&[id], _) | ([], &[id]) = (partition.isr(), partition.last_known_elr()) {
            outage.candidate.get_or_insert(id);
        }
        outage
    }
}
