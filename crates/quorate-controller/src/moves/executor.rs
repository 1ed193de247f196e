//! Executes a stored plan, in repeated passes of bounded steps.
//!
//! A pass admits moves, and their throttles are written after it. The next pass starts them,
//! because a broker applies partitions before configs if it gets both at once.

mod admission;
mod visit;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use quorate_core::Instant;
use quorate_maintenance::plans::{Move, RATE, State, StoredPlan, config_record};
use quorate_metadata::{BROKER_RESOURCE, Metadata, PartitionId};
use quorate_wire::Uuid;
use quorate_wire::codec::MAX_STRING_LEN;
use quorate_wire::message::DescribedPlan;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

use self::visit::{History, Surroundings};
use super::progress::{Progress, Wait};
use super::readings::Readings;
use super::space::Claims;
use crate::brokers::Brokers;
use crate::configs::min_isrs;
use crate::health::Health;
use crate::partitions::Updater;
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::bounds::count;
use crate::turn::error::ApiError;

/// The pause between passes is the sum of these two.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_PER_MOVE: Duration = Duration::from_micros(20);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The admissions and elections of one pass, and the throttle lists of one step.
const MAX_CHANGES: usize = 100;
/// A plan that advances nowhere for this long needs an operator. It covers a broker's restart.
const STALLED_AFTER: Duration = Duration::from_secs(600);

/// In a pass, `next` is the index of the next move.
#[derive(Clone, Copy)]
enum Phase {
    /// The first pass finds the moves that a previous leader started, and admits none.
    Surveying {
        next: usize,
    },
    Resting {
        until: Instant,
    },
    Moving {
        next: usize,
    },
    /// No move has work left. The throttles are removed, and then the plan.
    CleaningUp,
}

pub(super) struct Executor {
    pub(super) plan: StoredPlan,
    pub(super) state: State,
    /// The time at which this leader last saw the state change.
    pub(super) changed_at: Option<Instant>,
    pub(super) status: DescribedPlan,
    pub(super) due: Instant,
    pub(super) claims: Claims,
    phase: Phase,
    pass: Progress,
    /// The last complete pass.
    previous: Progress,
    /// The admissions and elections of the current pass.
    changes: usize,
    /// The admitted and running moves, which are throttled, with the time since when.
    active: BTreeMap<PartitionId, (Instant, Move)>,
    histories: Vec<History>,
    elects_from: Instant,
    /// The topics whose throttle lists must be checked.
    outdated: BTreeSet<Uuid>,
    advanced_at: Instant,
    /// The receivers that moves wait for, and since when.
    absent_since: BTreeMap<i32, Instant>,
}

impl Executor {
    pub(super) fn new(turn: &Turn<'_, '_>, plan: StoredPlan, elects_from: Instant) -> Executor {
        let mut executor = Executor {
            state: State::read(turn.latest()),
            status: DescribedPlan::default(),
            due: turn.now(),
            changed_at: None,
            claims: Claims::default(),
            phase: Phase::Surveying { next: 0 },
            pass: Progress::default(),
            previous: Progress::default(),
            changes: 0,
            active: BTreeMap::new(),
            histories: vec![History::default(); plan.moves.len()],
            elects_from,
            outdated: BTreeSet::new(),
            advanced_at: turn.now(),
            absent_since: BTreeMap::new(),
            plan,
        };
        executor.publish(turn);
        executor
    }

    pub(super) fn on_configs_changed(&mut self, turn: &Turn<'_, '_>) {
        let state = State::read(turn.latest());
        if std::mem::replace(&mut self.state, state) != state {
            audit!(
                turn,
                plan = self.plan.id,
                state = state.record().value,
                "changing the state of a plan"
            );
            self.changed_at = Some(turn.now());
            // A pass must see all moves in one state.
            if let Phase::Surveying { next } | Phase::Moving { next } = &mut self.phase {
                *next = 0;
            }
        }
        self.outdated.extend(self.active.keys().map(|id| id.topic));
        self.due = turn.now();
        self.publish(turn);
    }

    /// Whether the plan can do nothing more without this broker.
    pub(super) fn is_blocked_by(&self, broker: i32) -> bool {
        matches!(self.state, State::Running { .. })
            && !self.previous.advances
            && self.previous.awaited.contains(&broker)
    }

    /// Whether it is blocked because it copies to this broker, which a new plan would avoid.
    pub(super) fn waits_for_receiver(&self, broker: i32) -> bool {
        self.is_blocked_by(broker) && self.previous.absent_receivers.contains(&broker)
    }

    /// If the plan can do nothing more without a receiver, returns since when that has been absent.
    pub(super) fn blocked_since(&self) -> Option<Instant> {
        let blocking = self.absent_since.iter().filter(|(id, _)| self.is_blocked_by(**id));
        blocking.map(|(_, since)| *since).min()
    }

    /// Whether the plan advances, and has only necessary moves.
    pub(super) fn is_repairing(&self, turn: &Turn<'_, '_>) -> bool {
        let is_stuck = !self.previous.advances && !self.previous.awaited.is_empty();
        self.is_running(turn) && !is_stuck && self.plan.repairs()
    }

    pub(super) fn needs_sizes(&self, turn: &Turn<'_, '_>) -> bool {
        self.is_running(turn) || !self.active.is_empty()
    }

    /// Describes a running move that does harm, and cannot be reverted.
    pub(super) fn alarm(&self) -> Option<&str> {
        self.previous.alarm.as_deref()
    }

    pub(super) fn is_running(&self, turn: &Turn<'_, '_>) -> bool {
        self.plan.damage.is_none()
            && matches!(self.state, State::Running { until_ms } if turn.cx.wall_ms() < until_ms)
    }

    /// Runs one step. Returns whether it has removed the plan.
    pub(super) fn step(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &mut Brokers,
        health: &Health,
        readings: &Readings,
    ) -> Result<bool, ApiError> {
        let (now, limit) = (turn.now(), turn.config.step_partitions.max(1));
        self.due = now + RETRY_BACKOFF;
        if !matches!(self.phase, Phase::Surveying { .. }) {
            self.write_throttles(turn, limit.min(MAX_CHANGES))?;
        }
        match &mut self.phase {
            Phase::Resting { until } if *until <= now => self.phase = Phase::Moving { next: 0 },
            Phase::Surveying { next } | Phase::Moving { next } => {
                let end = self.plan.moves.len().min(next.saturating_add(limit));
                let moves = std::mem::replace(next, end)..end;
                self.continue_pass(turn, brokers, health, readings, moves)?;
            }
            Phase::CleaningUp if self.outdated.is_empty() => {
                let records = self.plan.removal(turn.latest(), !turn.config.heal_after.is_zero());
                turn.append(Vec::from_iter(records.into_iter().map(MetadataRecord::Config)))?;
                let DescribedPlan { total, done, skipped, .. } = self.status;
                audit!(turn, plan = self.plan.id, total, done, skipped, "removing a plan of moves");
                return Ok(true);
            }
            Phase::Resting { .. } | Phase::CleaningUp => {}
        }
        self.due = match self.phase {
            Phase::Resting { until } if self.outdated.is_empty() => until,
            _ => now,
        };
        Ok(false)
    }

    fn continue_pass(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &mut Brokers,
        health: &Health,
        readings: &Readings,
        moves: Range<usize>,
    ) -> Result<(), ApiError> {
        if moves.start == 0 {
            self.begin_pass();
            self.claims.expire(readings);
        }
        self.pass.count_active(turn.latest(), self.active.values().map(|it| &it.1));
        let mut updater = Updater::new(turn, brokers.removals());
        let outlook = &health.judge(turn, brokers).outlook();
        let minimums = &min_isrs(turn);
        let surroundings = Surroundings { turn, brokers, outlook, minimums, readings };
        for index in moves.clone() {
            self.visit(surroundings, &mut updater, index);
        }
        let records = updater.into_records();
        brokers.append(turn, records)?;
        if moves.end == self.plan.moves.len() {
            self.end_pass(turn);
        }
        Ok(())
    }

    fn throttle(&self, latest: &Metadata, topic: Uuid) -> Option<ConfigRecord> {
        let range = PartitionId::new(topic, i32::MIN)..=PartitionId::new(topic, i32::MAX);
        self.plan.throttle(latest, topic, self.active.range(range).map(|(id, _)| *id))
    }

    fn write_throttles(&mut self, turn: &mut Turn<'_, '_>, limit: usize) -> Result<(), ApiError> {
        let (latest, topics) =
            (turn.latest(), Vec::from_iter(self.outdated.iter().copied().take(limit)));
        let lists = topics.iter().filter_map(|topic| self.throttle(latest, *topic));
        let lists =
            lists.filter(|it| it.value.as_ref().is_none_or(|list| list.len() <= MAX_STRING_LEN));
        let is_erased = !self.active.is_empty() && StoredPlan::rate(latest).is_none();
        let rate = (is_erased && self.plan.rates.is_some())
            .then(|| config_record(BROKER_RESOURCE, "", RATE, Some(self.status.rate.to_string())));
        let records = Vec::from_iter(lists.chain(rate).map(MetadataRecord::Config));
        turn.append(records)?;
        topics.iter().for_each(|topic| _ = self.outdated.remove(topic));
        Ok(())
    }

    fn begin_pass(&mut self) {
        (self.pass, self.changes) = (Progress::default(), 0);
        self.pass.status.rate = self.status.rate;
        self.pass.is_open = self.plan.damage.is_some() && self.state != State::Cancelled;
    }

    fn end_pass(&mut self, turn: &Turn<'_, '_>) {
        let mut pass = std::mem::take(&mut self.pass);
        // Admissions use the previous pass's figures, so one pass is not conclusive.
        if [&pass, &self.previous].iter().all(|it| it.lacks_space(self.plan.heals())) {
            audit!(WARN: turn, plan = self.plan.id, "giving up the remaining moves for lack of space");
            pass.is_open = false;
        }
        let is_first = matches!(self.phase, Phase::Surveying { .. });
        if is_first || !pass.is_open {
            self.outdated = self.plan.topics();
        }
        pass.advances |= is_first || !self.is_running(turn);
        if pass.advances {
            self.advanced_at = turn.now();
        }
        for wait in &pass.status.waits {
            if self.status.waits.iter().all(|old| old.reason != wait.reason) {
                audit!(
                    turn,
                    plan = self.plan.id,
                    moves = wait.count,
                    first = wait.example,
                    "moves are waiting"
                );
            }
        }
        let pause = PAUSE + PAUSE_PER_MOVE * count(self.plan.moves.len()).unsigned_abs();
        self.phase = if pass.is_open {
            Phase::Resting { until: turn.now() + pause }
        } else {
            Phase::CleaningUp
        };
        self.absent_since.retain(|id, _| pass.absent_receivers.contains(id));
        for id in &pass.absent_receivers {
            self.absent_since.entry(*id).or_insert(turn.now());
        }
        self.previous = pass;
        self.publish(turn);
    }

    /// Describes the wait that needs an operator, if there is one.
    fn stall(&self, turn: &Turn<'_, '_>) -> Option<&str> {
        let pass = &self.previous;
        if turn.now().since(self.advanced_at) > turn.config.scaled(STALLED_AFTER) {
            let obstacle = pass.describe_wait(|wait| wait != Wait::Turn);
            return obstacle.or_else(|| pass.describe_wait(|wait| wait == Wait::Turn));
        }
        if pass.advances || pass.frees_space {
            return None;
        }
        // These waits rarely end by themselves.
        pass.describe_wait(|wait| matches!(wait, Wait::Disk(_) | Wait::Sizes(_)))
    }

    fn publish(&mut self, turn: &Turn<'_, '_>) {
        let mut status = self.previous.status.clone();
        let stall = self.stall(turn);
        let (state, problem) = match (self.state, self.plan.damage) {
            (State::Cancelled, _) => ("cancelling", status.problem.clone()),
            (_, Some(damage)) => ("paused", format!("the plan is damaged: {damage}")),
            _ if self.is_running(turn) => ("running", stall.unwrap_or(&status.problem).to_owned()),
            (State::Running { .. }, _) => ("paused", "the plan has expired".to_owned()),
            (State::Paused, _) => ("paused", String::new()),
            (State::Interrupted, _) => {
                ("paused", "a client has reassigned one of its partitions".to_owned())
            }
            (State::Recovered, _) => {
                ("paused", "the plan is older than a recovery or restore".to_owned())
            }
            (State::Unknown, _) => {
                ("paused", "the plan is damaged: its state is not known".to_owned())
            }
        };
        (status.state, status.problem) = (state.to_owned(), problem);
        status.id.clone_from(&self.plan.id);
        status.kind = self.plan.kind.name().to_owned();
        status.total = count(self.plan.moves.len());
        // An erased rate returns with the last value that this leader has seen.
        let last = Some(self.status.rate.unsigned_abs()).filter(|rate| *rate > 0);
        let rate = StoredPlan::rate(turn.latest()).or(last).or(self.plan.rates.map(|it| it.0));
        status.rate = rate.unwrap_or(0).try_into().unwrap_or(i64::MAX);
        self.status = status;
    }
}
