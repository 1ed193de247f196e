//! AssignReplicasToDirs: the log directory of each replica (KIP-858).

use std::collections::BTreeMap;

use quorate_maintenance::leaders::Reason;
use quorate_maintenance::replicas::is_online;
use quorate_metadata::{Partition, PartitionId};
use quorate_wire::message::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
    AssignReplicasToDirsResponseDirectory, AssignReplicasToDirsResponsePartition,
    AssignReplicasToDirsResponseTopic,
};
use quorate_wire::metadata::PartitionChangeRecord;
use tracing::warn;

use super::updater::{Target, Updater};
use crate::brokers::Brokers;
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};

/// The limit of one request, which is handled in one event. Brokers send at most 2,250.
const MAX_ASSIGNMENTS: usize = 10_000;

/// Records the assignments. A replica that moves to or from an offline directory leaves the ISR and
/// the ELR.
pub(crate) fn assign_directories(
    brokers: &mut Brokers,
    turn: &mut Turn<'_, '_>,
    request: &AssignReplicasToDirsRequest,
) -> Result<AssignReplicasToDirsResponse, ApiError> {
    if !turn.metadata_version().supports_directories() {
        return Err(ApiError::bare(code::UNSUPPORTED_VERSION));
    }
    let (latest, broker) = (turn.latest(), request.broker_id);
    let registration = brokers.check_epoch(latest, broker, request.broker_epoch)?;
    let topics = request.directories.iter().flat_map(|directory| &directory.topics);
    let count: usize = topics.map(|topic| topic.partitions.len().max(1)).sum();
    if count.max(request.directories.len()) > MAX_ASSIGNMENTS {
        return Err(ApiError::bare(code::POLICY_VIOLATION));
    }

    // The last assignment of a partition wins.
    let mut assignments = BTreeMap::new();
    let mut assign = |id: PartitionId, directory| match latest.partition(id) {
        None if latest.topic(id.topic).is_none() => code::UNKNOWN_TOPIC_ID,
        None => code::UNKNOWN_TOPIC_OR_PARTITION,
        Some(partition) if !partition.replicas().contains(&broker) => code::NOT_LEADER_OR_FOLLOWER,
        Some(partition) => {
            assignments.insert(id, (partition, directory));
            code::NONE
        }
    };
    let mut response = AssignReplicasToDirsResponse::default();
    for directory in &request.directories {
        let topics = directory.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let id = PartitionId::new(topic.topic_id, partition.partition_index);
                AssignReplicasToDirsResponsePartition {
                    partition_index: id.index,
                    error_code: assign(id, directory.id),
                    ..Default::default()
                }
            });
            AssignReplicasToDirsResponseTopic {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        response.directories.push(AssignReplicasToDirsResponseDirectory {
            id: directory.id,
            topics: topics.collect(),
            ..Default::default()
        });
    }

    let (removals, replaced) = brokers.removals_and_replaced();
    let mut updater = Updater::new(turn, removals);
    let mut stranded = Vec::new();
    for (partition, directory) in assignments.into_values() {
        let mut both = partition.directory_of(broker).into_iter().chain([directory]);
        let is_move = both.all(|directory| is_online(registration.directories(), directory));
        let election = is_move.then_some(Reason::CLEAN);
        let mut target =
            Target { directory: Some((broker, directory)), election, ..Target::default() };
        if updater.is_emptied(partition, broker, directory) {
            target.last_candidate = replaced.insert(latest, partition, broker);
        }
        if updater.change(partition, target).is_some_and(|it| drops_last_candidate(partition, it)) {
            stranded.push(partition.id());
        }
    }
    let records = updater.into_records();
    brokers.append(turn, records)?;
    if let Some(first) = stranded.first() {
        warn!(
            broker,
            partitions = stranded.len(),
            topic = turn.latest().topic(first.topic).map(|topic| topic.name()),
            partition = first.index,
            "partitions lost their last leader candidate: this broker's replicas have left a lost \
             log directory, and may be empty; run `quorate doctor` before any unclean election"
        );
    }
    Ok(response)
}

fn drops_last_candidate(partition: Partition<'_>, record: &PartitionChangeRecord) -> bool {
    let lists = [
        (partition.isr(), &record.isr),
        (partition.elr(), &record.eligible_leader_replicas),
        (partition.last_known_elr(), &record.last_known_elr),
    ];
    lists.iter().any(|(old, _)| !old.is_empty())
        && lists.iter().all(|(old, new)| new.as_deref().unwrap_or(old).is_empty())
}
