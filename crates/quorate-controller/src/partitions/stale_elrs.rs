//! Clears the ELRs that a config or feature change makes stale.
//!
//! Under another `min.insync.replicas`, a leader can commit messages that its ELR lacks (KIP-966).
//! A partition without a leader commits nothing, so it keeps its candidates.

use quorate_metadata::{Metadata, NO_LEADER, Partition, PartitionId, PartitionSet};
use quorate_wire::metadata::{ClearElrRecord, MetadataRecord, PartitionChangeRecord};

/// The records that clear the ELRs of partitions with a leader.
#[derive(Default)]
pub(crate) struct StaleElrs {
    /// Records for the batch of the change itself.
    pub(crate) topics: Vec<MetadataRecord>,
    /// Records to append before that batch, in the same event. They need not fit into one batch,
    /// because clearing such an ELR is safe even if the change is never committed.
    pub(crate) partitions: Vec<MetadataRecord>,
}

impl StaleElrs {
    /// Adds a topic, or all topics if the name is empty.
    pub(crate) fn add(&mut self, latest: &Metadata, topic: &str) {
        let only = latest.topic_by_name(topic).map(|topic| topic.id());
        let with_elr = || {
            let before_first = only.map(|topic| PartitionId::new(topic, -1));
            let partitions = latest.partitions_in(PartitionSet::WithElr, before_first);
            partitions.take_while(move |it| only.is_none_or(|topic| topic == it.id().topic))
        };
        if with_elr().all(has_leader) {
            let record = ClearElrRecord { topic_name: topic.to_owned(), ..Default::default() };
            self.topics.push(MetadataRecord::ClearElr(record));
        } else {
            // Differs from Kafka, whose ClearElrRecord leaves offline partitions without candidates.
            self.partitions.extend(with_elr().filter(|it| has_leader(*it)).map(clear));
        }
    }

    /// The records for turning the ELR feature on or off. While it is off, a config change clears
    /// nothing, so no ELR of a partition with a leader may outlive the switch.
    pub(crate) fn of_feature_switch(latest: &Metadata) -> StaleElrs {
        let mut stale = StaleElrs::default();
        if latest.partitions_in(PartitionSet::WithElr, None).any(has_leader) {
            stale.add(latest, "");
        }
        stale
    }
}

fn has_leader(partition: Partition<'_>) -> bool {
    partition.leader() != NO_LEADER
}

fn clear(partition: Partition<'_>) -> MetadataRecord {
    let cleared = |list: &[i32]| (!list.is_empty()).then(Vec::new);
    MetadataRecord::PartitionChange(PartitionChangeRecord {
        topic_id: partition.id().topic,
        partition_id: partition.id().index,
        eligible_leader_replicas: cleared(partition.elr()),
        last_known_elr: cleared(partition.last_known_elr()),
        ..Default::default()
    })
}
