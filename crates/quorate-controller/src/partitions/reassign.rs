//! AlterPartitionReassignments: starts, replaces and cancels reassignments in one batch (KIP-455).

use std::collections::BTreeMap;

use quorate_maintenance::leaders::{Choice, Reason};
use quorate_metadata::{Metadata, Partition, PartitionId, Topic};
use quorate_wire::message::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};

use super::reassignments::{Assignment, without};
use super::updater::{Target, Updater};
use crate::brokers::Brokers;
use crate::configs;
use crate::topics::{Assigner, check_batch_size};
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::error::{ApiError, MAX_MESSAGES, code};
use crate::turn::request::Responder;

/// The most partitions of one topic whose new replicas an audit line lists.
const MAX_AUDITED: usize = 100;

/// A valid entry of the request.
struct Move<'a> {
    partition: Partition<'a>,
    assignment: Assignment,
    /// The remaining ISR, if the entry cancels a reassignment.
    isr: Option<Vec<i32>>,
}

impl Move<'_> {
    fn is_repeat(&self) -> bool {
        self.assignment == Assignment::of(self.partition)
    }

    /// Repeating the target of a reassignment completes it, if its replicas are in sync.
    fn changes_nothing(&self) -> bool {
        self.is_repeat() && self.assignment.completed(self.partition.isr()).is_none()
    }
}

/// The plan of moves, which gives way to a client's reassignments. A higher layer runs it.
pub(crate) trait RunningPlan {
    /// Whether a client's reassignment changes a running move, or would make the plan repeat one.
    fn conflicts(&self, latest: &Metadata, id: PartitionId, target: &[i32]) -> bool;

    /// Appends the record that pauses the plan.
    fn pause(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), ApiError>;
}

/// Handles AlterPartitionReassignments.
pub(crate) fn reassign(
    brokers: &mut Brokers,
    plan: &mut dyn RunningPlan,
    turn: &mut Turn<'_, '_>,
    responder: Responder<AlterPartitionReassignmentsRequest>,
) {
    let request = responder.request();
    if request.topics.is_empty() {
        return responder.respond_now(turn, Ok(Default::default()));
    }
    let result = responder.check_timeout(turn, request.timeout_ms);
    let result = result.and_then(|()| reassign_all(brokers, plan, turn, request));
    responder.respond(turn, result);
}

fn reassign_all(
    brokers: &mut Brokers,
    plan: &mut dyn RunningPlan,
    turn: &mut Turn<'_, '_>,
    request: &AlterPartitionReassignmentsRequest,
) -> Result<AlterPartitionReassignmentsResponse, ApiError> {
    let assigner = Assigner::new(brokers, turn);
    let may_resize = request.allow_replication_factor_change;
    let (mut moves, mut responses) = (BTreeMap::new(), Vec::new());
    let (mut replicas, mut errors) = (0, 0);
    for requested in &request.topics {
        let name = requested.name.clone();
        let topic = turn.latest().topic_by_name(&name).ok_or_else(|| {
            let message = format!("Unable to find a topic named {name}.");
            ApiError::new(code::UNKNOWN_TOPIC_OR_PARTITION, message)
        });
        let mut partitions = Vec::new();
        for entry in &requested.partitions {
            let mut result = ReassignablePartitionResponse {
                partition_index: entry.partition_index,
                error_message: None,
                ..Default::default()
            };
            // The last valid entry of a partition wins. Kafka applies each to the same old state.
            match topic.clone().and_then(|it| validate(turn, &assigner, it, entry, may_resize)) {
                Ok(next) if next.changes_nothing() => {
                    moves.remove(&next.partition.id());
                }
                Ok(next) => {
                    replicas += next.assignment.replicas.len();
                    moves.insert(next.partition.id(), next);
                    check_batch_size(turn, moves.len(), replicas, 0)?;
                }
                Err(error) => {
                    errors += 1;
                    result.error_code = error.code;
                    result.error_message = error.message.filter(|_| errors <= MAX_MESSAGES);
                }
            }
            partitions.push(result);
        }
        responses.push(ReassignableTopicResponse { name, partitions, ..Default::default() });
    }

    let interferes = moves
        .values()
        .filter(|it| !it.is_repeat())
        .any(|it| plan.conflicts(turn.latest(), it.partition.id(), &it.assignment.target()));
    let mut updater = Updater::new(turn, brokers.removals());
    for Move { partition, assignment, isr } in moves.values() {
        let election = if isr.is_some() { None } else { Some(Reason::CLEAN) };
        let (assignment, isr) = (Some(assignment), isr.as_deref());
        updater.change(*partition, Target { assignment, isr, election, ..Target::default() });
    }
    let records = updater.into_records();
    let targets = moves.into_iter().map(|(id, it)| (id, it.isr.is_some(), it.assignment.target()));
    let targets = Vec::from_iter(targets);
    if interferes {
        // The pause comes first, so that no later leader undoes the client's change.
        turn.check_atomic(&records)?;
        plan.pause(turn)?;
    }
    brokers.append_atomic(turn, records)?;
    for own in targets.chunk_by(|a, b| a.0.topic == b.0.topic) {
        let topic = turn.latest().topic(own[0].0.topic).map(|it| it.name());
        let (partitions, cancelled) = (own.len(), own.iter().filter(|it| it.1).count());
        let lists = own.iter().take(MAX_AUDITED).map(|(id, _, to)| format!("{}:{to:?}", id.index));
        let replicas = Vec::from_iter(lists).join(" ").replace(", ", ",");
        audit!(turn, topic, partitions, cancelled, replicas, "changing partition reassignments");
    }
    Ok(AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_resize,
        error_message: None,
        responses,
        ..Default::default()
    })
}

fn validate<'a>(
    turn: &'a Turn<'_, '_>,
    assigner: &Assigner,
    topic: Topic<'_>,
    entry: &ReassignablePartition,
    may_resize: bool,
) -> Result<Move<'a>, ApiError> {
    let (name, index) = (topic.name(), entry.partition_index);
    let Some(partition) = turn.latest().partition(PartitionId::new(topic.id(), index)) else {
        let message = format!("Unable to find partition {name}:{index}.");
        return Err(ApiError::new(code::UNKNOWN_TOPIC_OR_PARTITION, message));
    };
    let Some(target) = &entry.replicas else { return cancel(turn, name, partition) };
    assigner.check_replicas(target, target.len())?;
    let current = Assignment::of(partition);
    let (old, new) = (current.target().len(), target.len());
    if old != new && !may_resize {
        let message = format!("The replication factor is changed from {old} to {new}");
        return Err(ApiError::new(code::INVALID_REPLICATION_FACTOR, message));
    }
    Ok(Move { partition, assignment: current.moved_to(target), isr: None })
}

fn cancel<'a>(
    turn: &Turn<'_, '_>,
    topic: &str,
    partition: Partition<'a>,
) -> Result<Move<'a>, ApiError> {
    if !partition.is_reassigning() {
        return Err(ApiError::bare(code::NO_REASSIGNMENT_IN_PROGRESS));
    }
    let assignment = Assignment::of(partition).cancelled();
    let isr = without(partition.isr(), partition.adding_replicas());
    let message = if assignment.replicas.is_empty() {
        "Invalid replica assignment: addingReplicas contains all replicas.".to_owned()
    } else if isr.is_empty() && !configs::unclean_election_enabled(turn, topic) {
        format!(
            "Unable to revert partition assignment for {topic}:{} because it would require an \
             unclean leader election.",
            partition.id().index
        )
    } else {
        return Ok(Move { partition, assignment, isr: Some(isr) });
    };
    Err(ApiError::new(code::INVALID_REPLICA_ASSIGNMENT, message))
}

/// The changes of the controller's own moves. None elects uncleanly.
impl Updater<'_, '_, '_> {
    pub(crate) fn start_move(&mut self, partition: Partition<'_>, to: &[i32]) {
        let assignment = Some(&Assignment::of(partition).moved_to(to));
        self.change(
            partition,
            Target { assignment, election: Some(Reason::CLEAN), ..Target::default() },
        );
    }

    /// Cancels a reassignment. Unlike a client's cancellation, it restores the order.
    pub(crate) fn revert_move(&mut self, partition: Partition<'_>, from: &[i32]) {
        let assignment = Some(&Assignment { replicas: from.to_vec(), ..Assignment::default() });
        let isr = without(partition.isr(), partition.adding_replicas());
        self.change(
            partition,
            Target {
                assignment,
                isr: Some(&isr),
                election: Some(Reason::CLEAN),
                ..Target::default()
            },
        );
    }

    pub(crate) fn elect_for_plan(&mut self, partition: Partition<'_>) -> Choice {
        self.elect_and_change(
            partition,
            Target { election: Some(Reason::Plan), ..Target::default() },
        )
    }
}
