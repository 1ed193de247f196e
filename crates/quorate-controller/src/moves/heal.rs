//! Rebuilds the replicas that have been lost for `quorate.broker.heal.after.ms`, with their broker
//! or their directory. That comes before any other plan.

mod job;
mod losses;

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use quorate_core::Instant;
use quorate_maintenance::condition::{Condition, Permission};
use quorate_maintenance::flags;
use quorate_maintenance::plans::{Memory, Move, Stage, State};
use quorate_maintenance::replicas::is_replica_lost;
use quorate_metadata::{Broker, Metadata};
use quorate_wire::metadata::ConfigRecord;
use tracing::warn;

use self::job::{Job, Outcome, Planned};
use self::losses::Losses;
use super::Worker;
use super::executor::Executor;
use super::readings::Readings;
use crate::brokers::Brokers;
use crate::configs;
use crate::health::census::Census;
use crate::health::{Health, Judge};
use crate::turn::Turn;
use crate::turn::audit::audit;

const INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between attempts. Planning reads every partition.
const MAX_RETRY: Duration = Duration::from_secs(300);

/// A planning that runs on another thread.
struct Attempt {
    brokers: BTreeSet<i32>,
    /// The plan that was stored at its start.
    beside: Option<String>,
    result: Receiver<Outcomes>,
}

struct Outcomes {
    /// `None` if no partition needs healing.
    healed: Option<Outcome>,
    /// The interrupted drain, which is planned only if healing has no plan.
    drained: Option<Outcome>,
}

#[derive(Default)]
pub(super) struct Healer {
    /// `None` if healing is off.
    pub(super) due: Option<Instant>,
    losses: Losses,
    attempt: Option<Attempt>,
    next_attempt: Instant,
    /// The brokers of the latest plan that this leader has stored.
    planned: BTreeSet<i32>,
    /// Whether that plan has moved nothing. No other plan is cancelled to repeat it.
    was_futile: bool,
    pub(super) needs_sizes: bool,
    /// The running brokers whose condition lets them receive nothing, as of the last check.
    unfit: Vec<(i32, Condition)>,
    /// The first of them that keeps a due attempt waiting for its heartbeat.
    awaited: Option<(i32, Condition)>,
    /// The reasons why the last attempt has stored no plan.
    heal_failure: Option<String>,
    /// The reason why the latest plan has left partitions out.
    left_out: Option<String>,
    pub(super) drain_failure: Option<String>,
}

impl Healer {
    pub(super) fn new(turn: &Turn<'_, '_>) -> Healer {
        let due = (!turn.config.heal_after.is_zero()).then(|| turn.now() + INTERVAL);
        Healer { due, ..Healer::default() }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.due.is_some()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let failure = self.heal_failure.as_ref().or(self.left_out.as_ref());
        self.losses.hold.iter().chain(failure).cloned()
    }

    /// Describes a wait that is no problem, because it ends within seconds.
    pub(super) fn note(&self) -> Option<String> {
        let (id, condition) = self.awaited?;
        Some(format!("healing waits, because broker {id} {}", condition.phrase()))
    }

    pub(super) fn on_removal(&mut self, executor: &Executor) {
        if !executor.plan.heals() || executor.state == State::Cancelled {
            return;
        }
        self.was_futile = executor.status.done == 0;
        self.heal_failure = None;
        if self.was_futile {
            let wait = executor.status.waits.first();
            let reason = wait.map_or("its moves were skipped", |wait| &wait.example);
            self.heal_failure = Some(format!("the last healing has moved nothing: {reason}"));
        } else if self.left_out.is_some() {
            // The rest may fit now. Each such round has rebuilt something, so the rounds end.
            self.next_attempt = Instant::default();
        }
    }

    /// Returns the records that store a plan, cancel one, or update the memory.
    pub(super) fn check(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &Brokers,
        health: &Health,
        readings: &Readings,
        executor: Option<&Executor>,
        worker: Option<&mut Worker>,
    ) -> Vec<ConfigRecord> {
        self.due = Some(turn.now() + INTERVAL);
        self.needs_sizes = self.attempt.is_some();
        self.losses.observe(turn, &health.census, executor);
        let mut memory = Memory::read(turn.latest());
        self.forget_settled(turn, &health.census, &mut memory);
        if let Some(executor) = executor {
            self.note_declined(executor, &mut memory);
        }
        let judge = health.judge(turn, brokers);
        self.note_unfit(&judge);
        let due = self.losses.due_brokers(turn, brokers, &judge, &memory.declined);
        if due.is_empty() {
            self.heal_failure = None;
            self.left_out = None;
            self.was_futile = false;
        }
        if memory.resume.is_none() {
            self.drain_failure = None;
        }

        let mut records = Vec::new();
        if self.attempt.is_some() {
            records = self.finish(turn, &due, executor, &mut memory);
        } else if let Some(executor) = executor
            && self.awaits_dead_broker(executor, &due)
        {
            records = self.displace(turn, executor, &mut memory);
        } else if self.has_work(turn, executor, &due, &memory)
            && let Some(work) = self.begin(turn, brokers, readings, due, executor, &memory)
        {
            match worker {
                Some(worker) => worker(work),
                None => work(),
            }
        }
        [memory.changes(turn.latest()), records].concat()
    }

    /// Forgets the brokers that work again, and the drains that have nothing left to do.
    fn forget_settled(&self, turn: &Turn<'_, '_>, census: &Census, memory: &mut Memory) {
        let latest = turn.latest();
        // An outdated census would show losses as over, and brokers as empty.
        let is_counted = census.is_current(latest);
        if is_counted {
            memory.declined.retain(|id| self.losses.get(*id).is_some());
        }
        memory.healed.retain(|&id| {
            latest.broker(id).is_some_and(Broker::is_fenced) && !flags::DRAINING.is_set(latest, id)
        });
        if let Some(drain) = &mut memory.resume {
            drain.brokers.retain(|&id| {
                let has_replicas = census.broker(id).is_some_and(|counts| counts.replicas > 0);
                let is_draining = latest.broker(id).is_none() || flags::DRAINING.is_set(latest, id);
                is_draining && (has_replicas || !is_counted)
            });
        }
        memory.resume.take_if(|drain| drain.brokers.is_empty());
    }

    /// An operator who pauses the repair of a broker does not want it to be healed instead.
    fn note_declined(&self, executor: &Executor, memory: &mut Memory) {
        if !executor.plan.repairs() {
            return;
        }
        for id in executor.plan.moves.iter().flat_map(Move::donors) {
            if matches!(executor.state, State::Running { .. }) {
                memory.declined.remove(&id);
            } else if executor.state == State::Paused
                && let Some(loss) = self.losses.get(id)
            {
                // A broker that dies while its drain is paused is healed.
                let was_lost = executor.changed_at.is_some_and(|paused_at| loss.since <= paused_at);
                if was_lost || executor.plan.heals() {
                    memory.declined.insert(id);
                }
            }
        }
    }

    fn note_unfit(&mut self, judge: &Judge<'_>) {
        self.awaited = None;
        self.unfit.clear();
        for broker in judge.latest.brokers().filter(|broker| broker.is_active()) {
            let condition = judge.condition(broker);
            if !condition.permits(Permission::Receive) {
                self.unfit.push((broker.id(), condition));
            }
        }
    }

    /// Whether a healing can do nothing more without a broker that must now be healed itself.
    fn awaits_dead_broker(&self, executor: &Executor, due: &BTreeSet<i32>) -> bool {
        let is_dead = |id: i32| self.losses.get(id).is_some_and(|loss| loss.is_fenced);
        executor.plan.heals() && due.iter().any(|id| executor.is_blocked_by(*id) && is_dead(*id))
    }

    /// Whether a new plan could do more than the stored one.
    fn has_work(
        &self,
        turn: &Turn<'_, '_>,
        executor: Option<&Executor>,
        due: &BTreeSet<i32>,
        memory: &Memory,
    ) -> bool {
        let Some(executor) = executor else { return !due.is_empty() || memory.resume.is_some() };
        if due.is_empty() || executor.state == State::Cancelled {
            return false;
        }
        let is_covered =
            executor.plan.heals() && executor.is_running(turn) && due.is_subset(&self.planned);
        !is_covered || has_lost_receiver(turn, executor)
    }

    /// Returns the computation of the plans, once that is due and the sizes are there.
    fn begin(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &Brokers,
        readings: &Readings,
        due: BTreeSet<i32>,
        executor: Option<&Executor>,
        memory: &Memory,
    ) -> Option<Box<dyn FnOnce() + Send>> {
        self.needs_sizes = self.next_attempt <= turn.now();
        // A plan without that broker would be a worse one, and its next heartbeat will tell.
        let is_undecided =
            |(_, condition): &(i32, Condition)| !condition.permits(Permission::Decide);
        self.awaited = self.unfit.iter().copied().find(is_undecided);
        if self.awaited.is_some() || !self.needs_sizes {
            return None;
        }
        let sizes = readings.settled(turn)?;
        let job = Job {
            id: turn.random(),
            metadata: turn.latest().clone(),
            sizes,
            files: configs::files(turn),
            refusing: readings.refusing(turn.now()).collect(),
            unfit: self.unfit.clone(),
            demoted: brokers.removals().demoted.iter().copied().collect(),
        };
        let trusts_plan = executor.is_some_and(|executor| executor.is_repairing(turn));
        let drain = if executor.is_none() { memory.resume.clone() } else { None };
        let (sender, result) = channel();
        let beside = executor.map(|executor| executor.plan.id.clone());
        self.attempt = Some(Attempt { brokers: due.clone(), beside, result });
        let work = move || {
            let healed = if due.is_empty() { None } else { job.heal(&due, trusts_plan) };
            let has_plan = matches!(healed, Some(Ok(_)));
            let drained = if has_plan { None } else { drain.map(|drain| job.drain(&drain)) };
            drop(sender.send(Outcomes { healed, drained }));
        };
        Some(Box::new(work))
    }

    /// Acts on the result of the planning, if it has ended and still applies.
    fn finish(
        &mut self,
        turn: &Turn<'_, '_>,
        due: &BTreeSet<i32>,
        executor: Option<&Executor>,
        memory: &mut Memory,
    ) -> Vec<ConfigRecord> {
        let attempt = self.attempt.take().expect("the caller has checked for an attempt");
        let received = attempt.result.try_recv();
        if matches!(received, Err(TryRecvError::Empty)) {
            self.attempt = Some(attempt);
            return Vec::new();
        }
        let stored = executor.map(|executor| &executor.plan.id);
        if !attempt.brokers.is_subset(due) || attempt.beside.as_ref() != stored {
            return Vec::new();
        }
        self.next_attempt = turn.now() + turn.config.heal_after.min(MAX_RETRY);
        let Ok(Outcomes { healed, drained }) = received else { return Vec::new() };
        if let Some(executor) = executor {
            if executor.state == State::Cancelled {
                return Vec::new();
            }
            let has_plan = matches!(healed, Some(Ok(_)));
            if self.should_displace(turn, executor, &attempt.brokers, has_plan) {
                return self.displace(turn, executor, memory);
            }
        }
        match healed {
            Some(Ok(_)) if executor.is_some() => {}
            Some(Ok(planned)) => return self.store(turn, planned, attempt.brokers, memory),
            Some(Err(reason)) => {
                let ids = Vec::from_iter(attempt.brokers);
                warn!(brokers = ?ids, reason, "cannot rebuild the replicas of dead brokers");
                self.heal_failure =
                    Some(format!("the replicas of brokers {ids:?} cannot be rebuilt: {reason}"));
            }
            None => {
                self.heal_failure = None;
                self.left_out.take_if(|_| executor.is_none());
            }
        }
        drained.map(|outcome| self.resume_drain(turn, outcome, memory)).unwrap_or_default()
    }

    /// Whether the stored plan must make way. `has_plan` says that healing could replace it.
    fn should_displace(
        &self,
        turn: &Turn<'_, '_>,
        executor: &Executor,
        brokers: &BTreeSet<i32>,
        has_plan: bool,
    ) -> bool {
        if !has_plan {
            // A plan that copies to a dead broker never ends.
            return brokers.iter().any(|id| executor.waits_for_receiver(*id));
        }
        let would_repeat = self.was_futile && brokers.is_subset(&self.planned);
        !would_repeat || (executor.plan.heals() && has_lost_receiver(turn, executor))
    }

    fn store(
        &mut self,
        turn: &Turn<'_, '_>,
        Planned { mut plan, rest }: Planned,
        brokers: BTreeSet<i32>,
        memory: &mut Memory,
    ) -> Vec<ConfigRecord> {
        plan.moves.retain(|planned| is_still_needed(turn.latest(), planned));
        if plan.moves.is_empty() {
            return Vec::new();
        }
        let ids = Vec::from_iter(&brokers);
        audit!(WARN: turn, brokers = ?ids, "rebuilding the replicas of dead brokers");
        self.left_out = rest.map(|(partitions, reason)| {
            warn!(brokers = ?ids, partitions, reason, "cannot rebuild some replicas of dead brokers");
            format!("healing leaves out {partitions} of the partitions of brokers {ids:?}: {reason}")
        });
        let is_dead = |id: &&i32| turn.latest().broker(**id).is_some_and(Broker::is_fenced);
        memory.healed.extend(brokers.iter().filter(is_dead));
        self.planned = brokers;
        if !self.was_futile {
            self.heal_failure = None;
        }
        plan.store(turn.latest(), turn.config.heal_rate, turn.cx.wall_ms())
    }

    fn resume_drain(
        &mut self,
        turn: &Turn<'_, '_>,
        outcome: Outcome,
        memory: &mut Memory,
    ) -> Vec<ConfigRecord> {
        let mut plan = match outcome {
            Ok(planned) => planned.plan,
            Err(reason) => {
                self.drain_failure = Some(reason);
                return Vec::new();
            }
        };
        // An operator may have cancelled it during the planning.
        let Some(drain) = memory.resume.take() else { return Vec::new() };
        audit!(turn, brokers = ?drain.brokers, "resuming a drain after healing");
        plan.store(turn.latest(), drain.rate, turn.cx.wall_ms())
    }

    fn displace(
        &mut self,
        turn: &Turn<'_, '_>,
        executor: &Executor,
        memory: &mut Memory,
    ) -> Vec<ConfigRecord> {
        let plan = &executor.plan;
        audit!(WARN: turn, plan = plan.id, kind = plan.kind.name(), "cancelling a plan for healing");
        let rate = executor.is_running(turn).then_some(executor.status.rate.unsigned_abs());
        memory.displace(turn.latest(), plan, rate);
        self.next_attempt = turn.now();
        vec![State::Cancelled.record()]
    }
}

/// Whether the plan has waited for a receiver for the healing delay, which outlasts a restart.
fn has_lost_receiver(turn: &Turn<'_, '_>, executor: &Executor) -> bool {
    executor.blocked_since().is_some_and(|since| turn.now().since(since) >= turn.config.heal_after)
}

/// A client may have moved the partition, or its broker may have returned, during the planning.
fn is_still_needed(latest: &Metadata, planned: &Move) -> bool {
    let Some(partition) = latest.partition(planned.id) else { return false };
    let is_lost = |id| {
        latest.broker(id).is_some_and(|broker| broker.is_fenced())
            || is_replica_lost(latest, partition, id)
    };
    planned.stage(Some(partition)) == Stage::Pending && planned.donors().any(is_lost)
}
