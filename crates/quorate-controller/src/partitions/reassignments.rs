//! Reassignments in progress: ListPartitionReassignments and the rule for completion (KIP-455).

use std::collections::BTreeMap;

use quorate_metadata::{Partition, PartitionId, PartitionSet};
use quorate_wire::message::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};

use crate::active::Active;
use crate::error::ApiError;
use crate::turn::Turn;

/// Lists each requested reassignment once. Unknown topics and partitions are left out.
pub(crate) fn list_reassignments(
    _: &mut Active,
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

/// Returns the final replicas and ISR if `isr` completes the partition's reassignment.
///
/// As in Kafka 4.3, the new replicas must be in sync, and all others too if the count shrinks.
pub(super) fn completed(partition: Partition<'_>, isr: &[i32]) -> Option<(Vec<i32>, Vec<i32>)> {
    if !partition.is_reassigning() {
        return None;
    }
    let removing = partition.removing_replicas();
    let remaining = |ids: &[i32]| -> Vec<i32> {
        ids.iter().copied().filter(|id| !removing.contains(id)).collect()
    };
    let (replicas, isr) = (remaining(partition.replicas()), remaining(isr));
    // Differs from Kafka: an overridden reassignment can list a replica as both added and removed,
    // and Kafka then waits for it forever.
    let adding = remaining(partition.adding_replicas());
    let required = if adding.len() < removing.len() { &replicas } else { &adding };
    let is_complete = !isr.is_empty() && required.iter().all(|id| isr.contains(id));
    is_complete.then_some((replicas, isr))
}
