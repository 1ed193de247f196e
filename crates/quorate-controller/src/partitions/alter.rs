//! AlterPartition: a partition's leader changes the ISR (KIP-497, KIP-704, KIP-841, KIP-903).
//!
//! One request can name all partitions of a broker, so it is handled in steps.

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::{NO_LEADER, Partition, PartitionId};
use quorate_wire::message::{
    AlterPartitionRequest, AlterPartitionRequestPartition, AlterPartitionResponse,
    AlterPartitionResponsePartition, AlterPartitionResponseTopic,
};

use super::change::{RECOVERED, RECOVERING};
use super::updater::{Target, Updater};
use crate::brokers::Brokers;
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};
use crate::turn::request::Responder;

/// The broker epoch of an ISR member whose epoch the leader does not know.
const UNKNOWN_EPOCH: i64 = -1;

pub(crate) fn alter_partition(
    brokers: &mut Brokers,
    turn: &mut Turn<'_, '_>,
    responder: Responder<AlterPartitionRequest>,
) {
    let pending = PendingAlteration { responder, topics: Vec::new(), partitions: Vec::new() };
    pending.step(brokers, turn);
}

/// An AlterPartition request and its results so far.
pub(crate) struct PendingAlteration {
    responder: Responder<AlterPartitionRequest>,
    /// The results of the finished topics.
    topics: Vec<AlterPartitionResponseTopic>,
    /// The results within the next topic.
    partitions: Vec<AlterPartitionResponsePartition>,
}

impl PendingAlteration {
    /// Handles the next partitions, then responds or queues the rest.
    pub(crate) fn step(mut self, brokers: &mut Brokers, turn: &mut Turn<'_, '_>) {
        let result = self.alter_next(brokers, turn);
        if result.is_ok() && self.topics.len() < self.responder.request().topics.len() {
            return brokers.continue_later(self);
        }
        let response = AlterPartitionResponse { topics: self.topics, ..Default::default() };
        self.responder.respond(turn, result.map(|()| response));
    }

    fn alter_next(
        &mut self,
        brokers: &mut Brokers,
        turn: &mut Turn<'_, '_>,
    ) -> Result<(), ApiError> {
        let (request, latest) = (self.responder.request(), turn.latest());
        if request.topics.is_empty() {
            return Ok(());
        }
        brokers.check_epoch(latest, request.broker_id, request.broker_epoch)?;
        let mut updater = Updater::new(turn, brokers.removals());
        let mut changed = BTreeSet::new();
        let mut dropped = BTreeMap::new();
        for _ in 0..turn.config().step_partitions.max(1) {
            let Some(topic) = request.topics.get(self.topics.len()) else { break };
            if let Some(entry) = topic.partitions.get(self.partitions.len()) {
                let id = PartitionId::new(topic.topic_id, entry.partition_index);
                let result = match latest.partition(id) {
                    None if latest.topic(id.topic).is_none() => Err(code::UNKNOWN_TOPIC_ID),
                    None => Err(code::UNKNOWN_TOPIC_OR_PARTITION),
                    // Differs from Kafka, which applies both entries to the same old state.
                    Some(_) if changed.contains(&id) => Err(code::INVALID_UPDATE_VERSION),
                    Some(partition) => check(&updater, request.broker_id, partition, entry)
                        .and_then(|isr| {
                            let followers = partition.isr().iter().filter(|it| !isr.contains(it));
                            dropped.extend(followers.map(|follower| (*follower, id)));
                            alter(&mut updater, &mut changed, partition, entry, &isr)
                        }),
                };
                self.partitions.push(result.unwrap_or_else(|error_code| {
                    AlterPartitionResponsePartition {
                        partition_index: id.index,
                        error_code,
                        ..Default::default()
                    }
                }));
            }
            if self.partitions.len() == topic.partitions.len() {
                self.topics.push(AlterPartitionResponseTopic {
                    topic_id: topic.topic_id,
                    partitions: std::mem::take(&mut self.partitions),
                    ..Default::default()
                });
            }
        }
        let deferred = std::mem::take(&mut updater.deferred);
        let records = updater.into_records();
        brokers.defer_handovers(turn, deferred);
        brokers.append(turn, records)?;
        for (follower, partition) in dropped {
            brokers.on_dropped(turn.now(), request.broker_id, follower, partition);
        }
        Ok(())
    }
}

/// Validates an entry in Kafka's order. Returns the proposed ISR or an error code.
fn check(
    updater: &Updater<'_, '_, '_>,
    sender: i32,
    partition: Partition<'_>,
    entry: &AlterPartitionRequestPartition,
) -> Result<Vec<i32>, i16> {
    let require = |holds: bool, code: i16| if holds { Ok(()) } else { Err(code) };
    // A broker that knows a later epoch has heard from a later controller.
    require(entry.leader_epoch <= partition.leader_epoch(), code::NOT_CONTROLLER)?;
    require(entry.partition_epoch <= partition.partition_epoch(), code::NOT_CONTROLLER)?;
    require(entry.leader_epoch == partition.leader_epoch(), code::FENCED_LEADER_EPOCH)?;
    require(sender == partition.leader(), code::INVALID_REQUEST)?;
    require(entry.partition_epoch == partition.partition_epoch(), code::INVALID_UPDATE_VERSION)?;

    // Each request version has one of the two lists.
    let with_epochs = entry.new_isr_with_epochs.iter().map(|it| (it.broker_id, it.broker_epoch));
    let members = entry.new_isr.iter().map(|&id| (id, UNKNOWN_EPOCH)).chain(with_epochs);
    let mut isr = Vec::new();
    for (id, _) in members.clone() {
        require(partition.replicas().contains(&id) && !isr.contains(&id), code::INVALID_REQUEST)?;
        isr.push(id);
    }
    require(isr.contains(&sender), code::INVALID_REQUEST)?;
    let is_valid_state = match entry.leader_recovery_state {
        RECOVERED => true,
        RECOVERING => isr.len() == 1 && partition.leader_recovery_state() == RECOVERING,
        _ => false,
    };
    require(is_valid_state, code::INVALID_REQUEST)?;

    for (id, epoch) in members {
        let directory = partition.directory_of(id).unwrap_or_default();
        let is_current =
            epoch == UNKNOWN_EPOCH || updater.broker(id).is_some_and(|it| it.epoch() == epoch);
        require(is_current && updater.is_available(id, directory), code::INELIGIBLE_REPLICA)?;
    }
    Ok(isr)
}

/// Plans a valid change and describes the resulting state.
fn alter(
    updater: &mut Updater<'_, '_, '_>,
    changed: &mut BTreeSet<PartitionId>,
    partition: Partition<'_>,
    entry: &AlterPartitionRequestPartition,
    isr: &[i32],
) -> Result<AlterPartitionResponsePartition, i16> {
    let mut result = AlterPartitionResponsePartition {
        partition_index: entry.partition_index,
        leader_id: partition.leader(),
        leader_epoch: partition.leader_epoch(),
        isr: partition.isr().to_vec(),
        leader_recovery_state: entry.leader_recovery_state,
        partition_epoch: partition.partition_epoch(),
        ..Default::default()
    };
    let recovery_state = Some(entry.leader_recovery_state);
    let target = Target { isr: Some(isr), recovery_state, ..Target::default() };
    let Some(record) = updater.change(partition, target) else { return Ok(result) };
    changed.insert(partition.id());
    if record.leader == partition.leader() {
        result.leader_epoch = result.leader_epoch.wrapping_add(1);
    } else if record.leader >= NO_LEADER {
        return Err(code::NEW_LEADER_ELECTED);
    }
    if let Some(isr) = &record.isr {
        result.isr.clone_from(isr);
    }
    result.partition_epoch = result.partition_epoch.wrapping_add(1);
    Ok(result)
}
