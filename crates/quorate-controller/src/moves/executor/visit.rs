//! Processes one move during a pass: finds its stage, acts on it, and updates the counts.

use std::time::Duration;

use quorate_core::Instant;
use quorate_maintenance::condition::Permission;
use quorate_maintenance::flags;
use quorate_maintenance::leaders::Reason;
use quorate_maintenance::min_isr::MinIsrs;
use quorate_maintenance::outlook::Outlook;
use quorate_maintenance::plans::{Hold, Move, Reading, Stage, State};
use quorate_maintenance::replicas::{is_cordoned, is_replica_lost};
use quorate_metadata::{Metadata, NO_LEADER, Partition};

use super::{Executor, MAX_CHANGES, Phase};
use crate::brokers::Brokers;
use crate::moves::progress::Wait;
use crate::moves::readings::Readings;
use crate::partitions::Updater;
use crate::turn::Turn;
use crate::turn::audit::audit;

/// Brokers delete a removed replica after `file.delete.delay.ms`, by default a minute.
const DELETION_DELAY: Duration = Duration::from_secs(70);
/// A shorter measurement can raise the planned write rate, but not lower it.
const MIN_MEASUREMENT_MS: u64 = 10_000;
/// A move is skipped after so many reverts because of its directory.
pub(super) const MAX_REVERTS: u8 = 3;

/// What this leader remembers about a move.
#[derive(Clone, Copy, Default)]
pub(super) struct History {
    /// The time at which it was first seen to have ended.
    ended: Option<Instant>,
    /// Whether it has had its chance to elect the preferred leader.
    has_elected: bool,
    pub(super) reverts: u8,
}

/// All that the executor reads during one step.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'a, 'b, 'c> {
    pub(super) turn: &'a Turn<'b, 'c>,
    pub(super) brokers: &'a Brokers,
    pub(super) outlook: &'a Outlook,
    pub(super) minimums: &'a MinIsrs<'a>,
    pub(super) readings: &'a Readings,
}

/// A move with its current size, and its partition.
pub(super) struct Visit<'a, 'b, 'c> {
    pub(super) turn: &'a Turn<'b, 'c>,
    brokers: &'a Brokers,
    outlook: &'a Outlook,
    /// The minimum ISR, as far as it is known.
    pub(super) min_isr: usize,
    pub(super) readings: &'a Readings,
    pub(super) index: usize,
    pub(super) planned: &'a Move,
    pub(super) topic: &'a str,
    pub(super) partition: Partition<'a>,
}

/// The state of a move after its visit.
#[derive(Clone, Copy)]
pub(super) struct Outcome {
    /// It is admitted or running, and so is throttled.
    pub(super) is_active: bool,
    pub(super) wait: Option<Wait>,
}

impl Outcome {
    pub(super) const IDLE: Outcome = Outcome { is_active: false, wait: None };
    pub(super) const ACTIVE: Outcome = Outcome { is_active: true, wait: None };

    pub(super) fn waiting(wait: Wait) -> Outcome {
        Outcome { is_active: false, wait: Some(wait) }
    }
}

impl Executor {
    pub(super) fn visit(
        &mut self,
        surroundings: Surroundings<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        index: usize,
    ) {
        let Surroundings { turn, brokers, outlook, minimums, readings } = surroundings;
        let latest = turn.latest();
        let stored = &self.plan.moves[index];
        // An active move keeps its latest figures, which a new leader of its partition may lack.
        let mut planned = self.active.get(&stored.id).map_or(stored, |(_, active)| active).clone();
        let topic = latest.topic(planned.id.topic).map_or("", |topic| topic.name());
        let is_cancelled = self.state == State::Cancelled
            || (is_orphaned(latest, &planned) && self.is_running(turn));
        let mut stage = Stage::Deleted;
        let mut outcome = Outcome::IDLE;
        if let Some(partition) = latest.partition(planned.id) {
            update_size(&mut planned, surroundings, topic, partition);
            let planned = &planned;
            let min_isr = minimums.of(partition).at_least();
            let visit = Visit {
                turn,
                brokers,
                outlook,
                min_isr,
                readings,
                index,
                planned,
                topic,
                partition,
            };
            stage = self.stage(&visit);
            outcome = self.act(&visit, updater, stage, is_cancelled);
        }

        let Outcome { is_active, wait } = outcome;
        self.set_active(turn.now(), &planned, is_active);
        let is_pending = stage == Stage::Pending && !is_cancelled;
        self.pass.is_open |= is_active || wait.is_some() || is_pending;
        match wait {
            None => self.pass.advances |= is_active,
            Some(wait) => {
                // The wait for an election ends by itself.
                self.pass.advances |= wait == Wait::Election;
                self.pass.add_wait(latest, &planned, wait);
            }
        }
        self.account(turn, index, stage, is_active);
    }

    fn act(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        stage: Stage,
        is_cancelled: bool,
    ) -> Outcome {
        if is_cancelled && visit.planned.can_revert(visit.partition) {
            return self.revert(visit, updater, "reverting a move");
        }
        let is_running = self.is_running(visit.turn);
        match stage {
            Stage::Running => self.watch(visit, updater, is_cancelled),
            Stage::Pending if is_running => self.advance(visit, updater),
            Stage::Done if is_running => self.elect(visit, updater),
            _ => Outcome::IDLE,
        }
    }

    /// Returns the stage, where a skipped move counts as changed, and logs the end of a move.
    fn stage(&self, visit: &Visit<'_, '_, '_>) -> Stage {
        let stage = visit.planned.stage(Some(visit.partition));
        let is_new = self.histories[visit.index].ended.is_none();
        if let Some(reason) = self.reason_to_skip(visit, stage) {
            if is_new {
                visit.log(&format!("skipping a move: {reason}"));
            }
            return Stage::Changed;
        }
        // The first pass finds what an earlier leader has already logged.
        let is_surveying = matches!(self.phase, Phase::Surveying { .. });
        if stage == Stage::Done && is_new && !is_surveying {
            visit.log("a move is done");
        }
        stage
    }

    fn reason_to_skip(&self, visit: &Visit<'_, '_, '_>, stage: Stage) -> Option<&'static str> {
        let Visit { turn, planned, partition, index, min_isr, .. } = *visit;
        if stage == Stage::Changed {
            Some("a client has moved the partition")
        } else if stage != Stage::Pending {
            None
        } else if is_orphaned(turn.latest(), planned) {
            Some("a broker was unregistered")
        } else if planned.is_below(min_isr) {
            Some("the minimum ISR is too high")
        } else if self.histories[index].reverts >= MAX_REVERTS {
            Some("its directory has failed or keeps filling")
        } else if self.plan.heals() && planned.donors().all(|id| partition.isr().contains(&id)) {
            Some("the old replica is in sync again")
        } else {
            None
        }
    }

    pub(super) fn revert(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        event: &str,
    ) -> Outcome {
        updater.revert_move(visit.partition, &visit.planned.from);
        visit.log(event);
        self.pass.is_open = true;
        self.pass.advances = true;
        Outcome::IDLE
    }

    /// Gives a move that is done its one chance to elect the preferred leader.
    fn elect(&mut self, visit: &Visit<'_, '_, '_>, updater: &mut Updater<'_, '_, '_>) -> Outcome {
        let Visit { turn, outlook, planned, partition, index, .. } = *visit;
        if self.histories[index].has_elected {
            return Outcome::IDLE;
        }
        let predicted = outlook.predict(Reason::Plan, partition, &[]);
        let preferred = planned.to[0];
        let is_due = partition.leader() != preferred
            && (predicted.leader() == preferred || predicted.is_deferred());
        if is_due {
            let is_catching_up = visit.brokers.removals().catching_up.contains(&planned.id);
            let may_lag = turn.now() < self.elects_from || is_catching_up;
            if may_lag || predicted.is_deferred() || self.changes >= MAX_CHANGES {
                return Outcome::waiting(Wait::Election);
            }
            self.changes += 1;
            // The elections can have an older ranking of the brokers.
            if updater.elect_for_plan(partition).is_deferred() {
                return Outcome::waiting(Wait::Election);
            }
        }
        self.histories[index].has_elected = true;
        Outcome::IDLE
    }

    /// Keeps the throttles and the claims in step with a move.
    fn set_active(&mut self, now: Instant, planned: &Move, is_active: bool) {
        let previous = self.active.remove(&planned.id);
        if is_active != previous.is_some() {
            self.outdated.insert(planned.id.topic);
        }
        if is_active {
            let since = previous.map_or(now, |(since, _)| since);
            self.active.insert(planned.id, (since, planned.clone()));
        } else if previous.is_some() {
            self.claims.release(now, planned);
        }
    }

    /// Adds a move to the counts and to the used space.
    fn account(&mut self, turn: &Turn<'_, '_>, index: usize, stage: Stage, is_active: bool) {
        let now = turn.now();
        let planned = &self.plan.moves[index];
        let pass = &mut self.pass;
        let size = planned.size.cast_signed();
        let bytes = planned.bytes().cast_signed();
        if matches!(stage, Stage::Deleted | Stage::Changed) {
            pass.status.skipped += 1;
        } else {
            pass.status.total_bytes = pass.status.total_bytes.saturating_add(bytes);
        }
        if stage == Stage::Done {
            pass.status.done += 1;
            pass.status.done_bytes = pass.status.done_bytes.saturating_add(bytes);
        }
        if is_active || stage == Stage::Done {
            for id in planned.receivers() {
                *pass.used.entry(id).or_default() += size;
            }
        }
        let history = &mut self.histories[index];
        if matches!(stage, Stage::Pending | Stage::Running) {
            history.ended = None;
            return;
        }
        let ended = *history.ended.get_or_insert(now);
        // A skipped move leaves its old replicas where they are.
        if stage == Stage::Changed {
            return;
        }
        if now < ended + turn.config.scaled(DELETION_DELAY) {
            pass.frees_space = true;
            return;
        }
        for id in planned.donors() {
            *pass.used.entry(id).or_default() -= size;
        }
    }
}

/// Replaces the planned figures by those of an in-sync replica, because any other may be empty.
fn update_size(
    planned: &mut Move,
    surroundings: Surroundings<'_, '_, '_>,
    topic: &str,
    partition: Partition<'_>,
) {
    let Surroundings { turn, readings, .. } = surroundings;
    // The leader is best, since a follower's growth can include its catching up. But a leader that
    // is unreadable, or is stalled and lacks the replica, does not make the partition an empty one.
    let candidates = partition.isr().iter().filter_map(|&id| {
        let replica = readings.sizes.0.get(&id)?.replica(topic, planned.id.index)?;
        let is_known = matches!(readings.of(turn, id), Reading::Known(_));
        let rank = (is_known, replica.measured_ms > 0, id == partition.leader(), replica.size);
        Some((rank, replica))
    });
    let Some((_, replica)) = candidates.max_by_key(|(rank, _)| *rank) else { return };
    let least = if replica.measured_ms < MIN_MEASUREMENT_MS { planned.writes } else { 0 };
    planned.size = replica.size;
    planned.writes = replica.write_rate().max(least);
}

fn is_orphaned(latest: &Metadata, planned: &Move) -> bool {
    planned.to.iter().any(|id| latest.broker(*id).is_none())
}

impl Visit<'_, '_, '_> {
    pub(super) fn log(&self, event: &str) {
        let Visit { turn, topic, .. } = *self;
        let Move { from, to, id, .. } = self.planned;
        audit!(turn, topic, partition = id.index, ?from, ?to, "{event}");
    }

    pub(super) fn awaits_size(&self) -> bool {
        let leader = self.partition.leader();
        leader != NO_LEADER
            && matches!(self.readings.of(self.turn, leader), Reading::Unavailable(_))
    }

    pub(super) fn has_lost_directory(&self, id: i32) -> bool {
        self.turn.latest().broker(id).is_some()
            && is_replica_lost(self.turn.latest(), self.partition, id)
    }

    /// Whether the partition lacks in-sync replicas, so that its move goes first.
    pub(super) fn is_urgent(&self) -> bool {
        self.partition.isr().len() < self.planned.from.len()
    }

    /// Returns what keeps a move from starting or, if it runs, from ending.
    pub(super) fn obstacle(&self) -> Option<Wait> {
        let Visit { planned, partition, .. } = *self;
        if partition.leader() == NO_LEADER {
            return Some(Wait::Leader);
        }
        if let Some(wait) = planned.receivers().find_map(|id| self.obstacle_at(id)) {
            return Some(wait);
        }
        planned.hold(self.turn.latest(), self.outlook, partition).map(|hold| match hold {
            Hold::Lagging(id) => Wait::Isr(id),
            Hold::Hindered(hindrance) => Wait::Hindered(hindrance),
        })
    }

    /// Returns what keeps one receiver from getting its replica.
    fn obstacle_at(&self, id: i32) -> Option<Wait> {
        let latest = self.turn.latest();
        let Some((broker, condition)) = latest.broker(id).zip(self.outlook.condition(id)) else {
            return Some(Wait::Receiver(id));
        };
        let is_unfit = !condition.permits(Permission::Receive);
        if !self.partition.is_reassigning() {
            if is_cordoned(broker) || flags::DRAINING.is_set(latest, id) {
                return Some(Wait::Receiver(id));
            }
            return is_unfit.then_some(Wait::Unfit(id, condition));
        }
        if self.has_lost_directory(id) {
            return Some(Wait::Isr(id));
        }
        // A new leader knows no broker at first, but their copies go on.
        let is_stuck = is_unfit
            && condition.permits(Permission::Decide)
            && !self.partition.isr().contains(&id);
        is_stuck.then_some(Wait::Unfit(id, condition))
    }
}
