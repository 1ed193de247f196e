//! Writes the records of a removal: in one batch if they fit, as Kafka does, and otherwise in steps.
//!
//! Steps move the leaderships, then fence the broker, and only then remove it as a follower. A leader
//! holds its high watermark for an unfenced follower even outside the ISR, and a later fencing record
//! does not make it look again.
//!
//! The record that drops a directory, unregisters the broker or registers its next incarnation comes
//! last. After a failover without it, the cause recurs at the next leader, Java or Quorate.

use quorate_maintenance::leaders::LogRecords;
use quorate_metadata::{Broker, Metadata, PartitionId, PartitionSet};
use quorate_wire::metadata::{MetadataRecord, UnregisterBrokerRecord};
use tracing::{info, warn};

use super::{FenceReason, Removals};
use crate::brokers::offsets::Mark;
use crate::brokers::{Brokers, Evidence, registration_change};
use crate::partitions::Updater;
use crate::turn::Turn;
use crate::turn::error::ApiError;

const FENCE: i8 = 1;

/// The partitions that the steps of a removal currently visit.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Phase {
    /// Those that the broker leads. The fencing record ends this phase.
    Leaderships,
    Members(PartitionSet),
}

type Cursor = (Phase, Option<PartitionId>);

struct Step {
    records: LogRecords,
    /// The start of the next step, if there is one.
    next: Option<Cursor>,
    /// Whether the records complete the fencing, if one is pending.
    fences: bool,
}

impl Brokers {
    /// Runs the first step of a broker's removal, unless other removals are waiting or the round is
    /// full. A removal that fits one batch then ends within the heartbeat that caused it.
    pub(in crate::brokers) fn step_new_removal(
        &mut self,
        turn: &mut Turn<'_, '_>,
        broker: i32,
    ) -> Result<(), ApiError> {
        let is_next = self.removals.queue == [broker];
        if is_next && self.removals.by_broker[&broker].cursor.is_none() && turn.cx.may_start_work()
        {
            self.step_removal(turn)?;
        }
        Ok(())
    }

    /// Runs one step of the next removal. After an error, the same step is tried again later.
    pub(in crate::brokers) fn step_removal(
        &mut self,
        turn: &mut Turn<'_, '_>,
    ) -> Result<(), ApiError> {
        let Some(&id) = self.removals.queue.front() else { return Ok(()) };
        self.removals.queue.rotate_left(1);
        let Step { records, next, fences } = self.removals.plan(turn, id);
        if self.removals.by_broker[&id].is_needed.take() && self.removals.abandon_early_fencing(id)
        {
            return Ok(());
        }
        self.append(turn, records)?;

        let Some(removal) = self.removals.by_broker.get_mut(&id) else { return Ok(()) };
        (removal.cursor, removal.has_begun) = (next, true);
        if let Some(reason) = removal.fence.take_if(|_| fences) {
            self.on_fenced(turn, id, reason);
        }
        if next.is_none() {
            self.removals.queue.pop_back();
            self.finish_removal(turn, id);
        }
        Ok(())
    }

    fn on_fenced(&mut self, turn: &mut Turn<'_, '_>, broker: i32, reason: FenceReason) {
        match reason {
            FenceReason::SessionExpired => {
                let timeout = turn.config().broker_session_timeout;
                warn!(broker, ?timeout, "fenced broker: no heartbeat within the session timeout");
            }
            FenceReason::NoDirectories => {
                warn!(broker, "fenced broker: all its log directories have failed");
            }
            FenceReason::Requested => info!(broker, "fenced broker at its request"),
            FenceReason::Shutdown => info!(broker, "fenced broker: it can now shut down"),
            FenceReason::Early(grounds) => {
                if grounds.evidence() == Evidence::Stalled {
                    self.offsets.set(Mark::Stalled(broker));
                }
                self.detector.on_fenced(turn, broker, grounds);
            }
            FenceReason::Restarted => info!(broker, "fenced broker: it has restarted"),
        }
    }

    fn finish_removal(&mut self, turn: &mut Turn<'_, '_>, broker: i32) {
        let Some(removal) = self.removals.by_broker.remove(&broker) else { return };
        if !removal.unregistrations.is_empty() {
            self.end_session(broker);
            self.detector.on_unregistered(broker);
            self.stopped.remove(&broker);
            self.offsets.forget(broker);
            info!(broker, "unregistered broker");
        }
        for responder in removal.unregistrations {
            responder.respond(turn, Ok(Default::default()));
        }
        if let Some(responder) = removal.registration {
            let result = self.append_registration(turn, responder.request());
            responder.respond(turn, result);
        } else if turn.latest().broker(broker).is_some_and(Broker::in_controlled_shutdown) {
            self.offsets.set(Mark::HandedOver(broker));
        }
        if removal.repeats && turn.latest().leader_count(broker) > 0 {
            self.removals.start(broker);
        }
    }
}

impl Removals {
    fn plan(&self, turn: &Turn<'_, '_>, id: i32) -> Step {
        let cursor = self.by_broker[&id].cursor;
        if cursor.is_none()
            && let Some(records) = self.plan_batch(turn, id)
        {
            return Step { records, next: None, fences: true };
        }
        match (cursor, turn.latest().broker(id).filter(|it| self.awaits_fencing(it))) {
            (Some((Phase::Members(set), after)), _) => self.plan_members(turn, id, set, after),
            (_, Some(broker)) => self.plan_leaderships(turn, broker, cursor.and_then(|it| it.1)),
            (_, None) => self.plan_members(turn, id, PartitionSet::Isr(id), None),
        }
    }

    /// Returns all records of a removal, if they fit into one batch.
    fn plan_batch(&self, turn: &Turn<'_, '_>, id: i32) -> Option<LogRecords> {
        let (latest, limit) = (turn.latest(), turn.config().atomic_partitions);
        let second = self.second_set(latest, id).into_iter();
        let others = second.flat_map(|set| latest.partitions_in(set, None));
        let all = latest.partitions_in(PartitionSet::Isr(id), None);
        let all = all.chain(others.filter(|partition| !partition.isr().contains(&id)));
        let mut updater = Updater::new(turn, self).with_fenced(id);
        if !updater.update_at_most(limit, all) {
            return None;
        }
        let mut records = updater.into_records();
        records.extend(self.final_records(latest, id));
        turn.check_atomic(&records).is_ok().then_some(records)
    }

    fn plan_leaderships(
        &self,
        turn: &Turn<'_, '_>,
        broker: &Broker,
        after: Option<PartitionId>,
    ) -> Step {
        let (id, mut updater) = (broker.id(), Updater::new(turn, self));
        if let Some(last) = updater.move_leaderships(id, after) {
            let next = Some((Phase::Leaderships, Some(last)));
            return Step { records: updater.into_records(), next, fences: false };
        }
        // This is the last chance to abandon an early fencing.
        if let Some(floor) = self.floor(turn.latest(), id)
            && updater.first_that_needs(id, floor).is_some()
        {
            self.keep(id);
        }
        let mut records = updater.into_records();
        records.push(fencing(broker));
        Step { records, next: Some((Phase::Members(PartitionSet::Isr(id)), None)), fences: true }
    }

    fn plan_members(
        &self,
        turn: &Turn<'_, '_>,
        id: i32,
        set: PartitionSet,
        after: Option<PartitionId>,
    ) -> Step {
        let (latest, mut updater) = (turn.latest(), Updater::new(turn, self));
        let next = match updater.update(latest.partitions_in(set, after)) {
            Some(last) => Some((Phase::Members(set), Some(last))),
            None => {
                let second = self.second_set(latest, id).filter(|second| *second != set);
                second.map(|set| (Phase::Members(set), None))
            }
        };
        let mut records = updater.into_records();
        if next.is_none() {
            records.extend(self.final_records(latest, id));
        }
        Step { records, next, fences: next.is_none() }
    }

    /// The partitions that a removal must visit besides those with the broker in the ISR.
    fn second_set(&self, latest: &Metadata, id: i32) -> Option<PartitionSet> {
        let (removal, broker) = (&self.by_broker[&id], latest.broker(id));
        if broker.is_some_and(|it| self.renames_directories(it)) {
            // This set also has the partitions of which the broker is only the last known leader.
            return Some(PartitionSet::WithElr);
        }
        let leaves_elrs = removal.is_unclean
            || !removal.failed_directories.is_empty()
            || !removal.unregistrations.is_empty()
            || broker.is_some_and(|it| self.removes_directory(it));
        let elr = PartitionSet::Elr(id);
        (leaves_elrs && latest.partitions_in(elr, None).next().is_some()).then_some(elr)
    }

    fn final_records(&self, latest: &Metadata, id: i32) -> Vec<MetadataRecord> {
        let (removal, mut records) = (&self.by_broker[&id], Vec::new());
        let Some(broker) = latest.broker(id) else { return records };
        let mut online = broker.directories().to_vec();
        online.retain(|directory| !removal.failed_directories.contains(directory));
        if !online.is_empty() && online.len() < broker.directories().len() {
            records.push(registration_change(broker, |record| record.log_dirs = online));
        }
        records.extend(removal.fence.map(|_| fencing(broker)));
        if !removal.unregistrations.is_empty() {
            records.push(MetadataRecord::UnregisterBroker(UnregisterBrokerRecord {
                broker_id: id,
                broker_epoch: broker.epoch(),
                ..Default::default()
            }));
        }
        records
    }
}

fn fencing(broker: &Broker) -> MetadataRecord {
    registration_change(broker, |record| record.fenced = FENCE)
}
