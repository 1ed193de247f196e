//! Reassignments in progress: their replica lists, and ListPartitionReassignments (KIP-455).

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::{Partition, PartitionId, PartitionSet};
use quorate_wire::message::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};

use crate::turn::Turn;
use crate::turn::error::ApiError;

/// Lists each requested reassignment once. Unknown topics and partitions are left out.
pub(crate) fn list_reassignments(
    turn: &mut Turn<'_, '_>,
    request: &ListPartitionReassignmentsRequest,
) -> Result<ListPartitionReassignmentsResponse, ApiError> {
    let latest = turn.latest();
    let partitions: Vec<_> = match &request.topics {
        None => latest.partitions_in(PartitionSet::Reassigning, None).collect(),
        Some(topics) => {
            let mut found = BTreeMap::new();
            for requested in topics {
                let Some(topic) = latest.topic_by_name(&requested.name) else { continue };
                for &index in &requested.partition_indexes {
                    let id = PartitionId::new(topic.id(), index);
                    if let Some(partition) = latest.partition(id).filter(|it| it.is_reassigning()) {
                        found.insert(id, partition);
                    }
                }
            }
            found.into_values().collect()
        }
    };
    let topics = partitions.chunk_by(|a, b| a.id().topic == b.id().topic).filter_map(|group| {
        Some(OngoingTopicReassignment {
            name: latest.topic(group.first()?.id().topic)?.name().to_owned(),
            partitions: group.iter().map(describe).collect(),
            ..Default::default()
        })
    });
    Ok(ListPartitionReassignmentsResponse {
        topics: topics.collect(),
        error_message: None,
        ..Default::default()
    })
}

fn describe(partition: &Partition<'_>) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment {
        partition_index: partition.id().index,
        replicas: partition.replicas().to_vec(),
        adding_replicas: partition.adding_replicas().to_vec(),
        removing_replicas: partition.removing_replicas().to_vec(),
        ..Default::default()
    }
}

/// The replicas of a partition. During a reassignment, `replicas` includes the other two lists.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Assignment {
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

impl Assignment {
    pub(super) fn of(partition: Partition<'_>) -> Assignment {
        Assignment {
            replicas: partition.replicas().to_vec(),
            adding: partition.adding_replicas().to_vec(),
            removing: partition.removing_replicas().to_vec(),
        }
    }

    /// The replicas that remain when the reassignment completes.
    pub(super) fn target(&self) -> Vec<i32> {
        without(&self.replicas, &self.removing)
    }

    /// Starts a reassignment, or replaces the one in progress.
    pub(super) fn moved_to(&self, target: &[i32]) -> Assignment {
        // Differs from Kafka, which keeps the previous list if this one is empty, and then removes
        // replicas that are in the new target.
        let mut removing = without(&self.replicas, target);
        let mut adding = without(target, &self.replicas);
        removing.sort_unstable();
        adding.sort_unstable();
        if adding.is_empty() {
            adding.clone_from(&self.adding);
        }
        Assignment { replicas: [target, &removing].concat(), adding, removing }
    }

    /// Drops the replicas that were being added.
    pub(super) fn cancelled(&self) -> Assignment {
        Assignment { replicas: without(&self.replicas, &self.adding), ..Assignment::default() }
    }

    /// Returns the final assignment and ISR if `isr` completes the reassignment.
    ///
    /// As in Kafka 4.3, the new replicas must be in sync, and all others too if the count shrinks.
    pub(super) fn completed(&self, isr: &[i32]) -> Option<(Assignment, Vec<i32>)> {
        if self.adding.is_empty() && self.removing.is_empty() {
            return None;
        }
        let (replicas, isr) = (self.target(), without(isr, &self.removing));
        // Differs from Kafka: an overridden reassignment can list a replica as both added and
        // removed, and Kafka then waits for it forever.
        let adding = without(&self.adding, &self.removing);
        let required = if adding.len() < self.removing.len() { &replicas } else { &adding };
        let is_complete = !isr.is_empty() && required.iter().all(|id| isr.contains(id));
        is_complete.then_some((Assignment { replicas, ..Assignment::default() }, isr))
    }
}

/// Returns the `ids` that are not `excluded`, in order.
pub(super) fn without(ids: &[i32], excluded: &[i32]) -> Vec<i32> {
    let excluded: BTreeSet<_> = excluded.iter().collect();
    ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
}
