//! Rebuilds the replicas that have been lost for `quorate.broker.heal.after.ms`, with their broker
//! or their directory. That comes before any other plan.

mod job;
mod memory;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::Metadata;
use quorate_wire::metadata::ConfigRecord;
use tracing::warn;

use self::job::{Job, Outcome};
pub use self::memory::Memory;
use super::executor::Executor;
use super::readings::{Reading, Readings};
use super::{Move, Stage, State};
use crate::audit::audit;
use crate::brokers::{Brokers, Condition, Permission};
use crate::configs::{flags, min_insync_replicas};
use crate::health::Judge;
use crate::partitions::is_replica_lost;
use crate::turn::Turn;

const INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between attempts. Planning reads every partition.
const MAX_RETRY: Duration = Duration::from_secs(300);

/// A broker that is fenced, or has a failed directory.
struct Loss {
    is_fenced: bool,
    lost_replicas: i32,
    since: Instant,
    /// The last time at which a rule held healing back.
    held_at: Instant,
    epoch: i64,
    /// Its registrations since it last served.
    starts: u32,
}

struct Attempt {
    brokers: BTreeSet<i32>,
    /// The plan that was stored at its start.
    beside: Option<String>,
    /// The outcomes of healing and, if that has no plan, of the interrupted drain.
    result: Receiver<(Option<Outcome>, Option<Outcome>)>,
}

#[derive(Default)]
pub(super) struct Healer {
    /// `None` if healing is off.
    pub(super) due: Option<Instant>,
    losses: BTreeMap<i32, Loss>,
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
    /// The rule that holds healing back, and the reasons why the last attempt has stored no plan.
    hold: Option<String>,
    heal_failure: Option<String>,
    pub(super) drain_failure: Option<String>,
}

impl Healer {
    pub(super) fn new(turn: &Turn<'_, '_>) -> Healer {
        let due = (!turn.config.heal_after.is_zero()).then(|| turn.now() + INTERVAL);
        Healer { due, ..Healer::default() }
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.hold.iter().chain(&self.heal_failure).cloned()
    }

    /// Describes a wait that is no problem, because it ends within seconds.
    pub(super) fn note(&self) -> Option<String> {
        let (id, condition) = self.awaited?;
        Some(format!("healing waits, because broker {id} {}", condition.phrase()))
    }

    pub(super) fn on_removal(&mut self, Executor { plan, state, status, .. }: &Executor) {
        if plan.heals() && *state != State::Cancelled {
            self.was_futile = status.done == 0;
            let reason = status.waits.first().map_or("its moves were skipped", |it| &it.example);
            self.heal_failure =
                self.was_futile.then(|| format!("the last healing has moved nothing: {reason}"));
        }
    }

    /// Returns the records that store a plan, cancel one, or update the memory.
    pub(super) fn check(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &Brokers,
        readings: &Readings,
        executor: Option<&Executor>,
    ) -> Vec<ConfigRecord> {
        (self.due, self.needs_sizes) = (Some(turn.now() + INTERVAL), self.attempt.is_some());
        let mut memory = Memory::read(turn.latest());
        self.observe(turn, executor);
        let (latest, census) = (turn.latest(), &turn.requests.census);
        if census.is_current(latest) {
            memory.declined.retain(|id| self.losses.contains_key(id));
            memory.resume.iter_mut().for_each(|it| {
                it.brokers.retain(|id| census.broker(*id).is_some_and(|it| it.replicas > 0))
            });
        }
        memory.resume.take_if(|it| {
            it.brokers
                .retain(|id| latest.broker(*id).is_none() || flags::DRAINING.is_set(latest, *id));
            it.brokers.is_empty()
        });
        if let Some(it) = executor.filter(|it| it.plan.repairs()) {
            for id in it.plan.moves.iter().flat_map(Move::donors) {
                // A broker that dies while its drain is paused is healed.
                let was_lost = |loss: &Loss| {
                    it.plan.heals() || it.changed_at.is_some_and(|at| loss.since <= at)
                };
                match it.state {
                    State::Paused if self.losses.get(&id).is_some_and(was_lost) => {
                        memory.declined.insert(id)
                    }
                    State::Running { .. } => memory.declined.remove(&id),
                    _ => false,
                };
            }
        }
        let judge = Judge::of_active(turn, brokers);
        self.note_unfit(&judge);
        let due = self.due_brokers(turn, brokers, &judge, &memory.declined);
        if due.is_empty() {
            (self.heal_failure, self.was_futile) = (None, false);
        }
        self.drain_failure.take_if(|_| memory.resume.is_none());

        let records = match executor {
            _ if self.attempt.is_some() => {
                self.finish(turn, &due, executor, &mut memory).unwrap_or_default()
            }
            Some(it) if it.state == State::Cancelled => Vec::new(),
            Some(it)
                if due.iter().any(|id| it.is_blocked_by(*id) && self.losses[id].is_fenced)
                    && it.plan.heals() =>
            {
                self.displace(turn, it, &mut memory)
            }
            Some(it) if it.plan.heals() && it.is_running(turn) && due.is_subset(&self.planned) => {
                Vec::new()
            }
            _ if due.is_empty() && (executor.is_some() || memory.resume.is_none()) => Vec::new(),
            _ => {
                self.begin(turn, readings, due, executor, &memory);
                Vec::new()
            }
        };
        [memory.changes(turn.latest()), records].concat()
    }

    fn observe(&mut self, turn: &Turn<'_, '_>, executor: Option<&Executor>) {
        let (now, mut previous) = (turn.now(), std::mem::take(&mut self.losses));
        for broker in turn.latest().brokers() {
            let (id, epoch, is_fenced) = (broker.id(), broker.epoch(), broker.is_fenced());
            let (replicas, lost_replicas) =
                turn.requests.census.broker(id).map_or((0, 0), |it| (it.replicas, it.lost.count));
            let is_needed = replicas > 0 || executor.is_some_and(|it| it.is_blocked_by(id));
            if (is_fenced && is_needed) || lost_replicas > 0 {
                // Another failed directory gets its own delay.
                let old = previous
                    .remove(&id)
                    .filter(|it| it.is_fenced == is_fenced && lost_replicas <= it.lost_replicas);
                let (since, held_at, starts) = old.map_or((now, now, 0), |it| {
                    (it.since, it.held_at, it.starts + u32::from(it.epoch != epoch))
                });
                self.losses
                    .insert(id, Loss { is_fenced, lost_replicas, since, held_at, epoch, starts });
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

    /// Returns the brokers to heal now, and notes the rule that holds another back.
    fn due_brokers(
        &mut self,
        turn: &Turn<'_, '_>,
        brokers: &Brokers,
        judge: &Judge<'_>,
        declined: &BTreeSet<i32>,
    ) -> BTreeSet<i32> {
        let (now, latest, delay) = (turn.now(), turn.latest(), turn.config.heal_after);
        let running = || latest.brokers().filter(|it| !it.is_fenced());
        // A third of the cluster may be a zone that has no rack name, or the rest of a power cycle.
        let is_outage = |lost: usize, whole: usize| lost > 1 && 2 * lost >= whole;
        let fenced = self.losses.values().filter(|it| it.is_fenced).count();
        let are_many_down = is_outage(fenced, running().count());
        let are_many_damaged =
            is_outage(self.losses.len(), running().count() + fenced - self.losses.len());
        let (racks, mut due) =
            (BTreeSet::from_iter(running().map(|it| it.rack())), BTreeSet::new());
        self.hold = None;
        for broker in latest.brokers() {
            let id = broker.id();
            let Some(loss) = self.losses.get_mut(&id) else { continue };
            let is_starting = judge.condition(broker) == Condition::Starting;
            let rules = [
                (declined.contains(&id), "an operator has paused or cancelled a plan for it"),
                (
                    are_many_down || (are_many_damaged && !loss.is_fenced),
                    "a third of the brokers or more have failed, which looks like an outage",
                ),
                (
                    !racks.contains(&broker.rack()),
                    "its rack has no running broker, which looks like an outage",
                ),
                (brokers.removals().demoted.contains(&id), "it is demoted, as for maintenance"),
            ];
            let rule = rules.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason);
            if rule.is_some() {
                loss.held_at = now;
            } else if is_starting && loss.starts <= 1 {
                // A slow start is no fault, so this is not reported.
                continue;
            } else if now.since(loss.held_at) >= delay {
                due.insert(id);
            }
            if let Some(rule) = rule
                && now.since(loss.since) >= delay
                && !is_starting
            {
                let command = if loss.is_fenced {
                    format!("broker drain {id}")
                } else {
                    "rebalance --repair-only".to_owned()
                };
                self.hold = Some(format!(
                    "broker {id} is not healed: {rule}; `quorate {command}` rebuilds its replicas"
                ));
            }
        }
        due
    }

    /// Starts planning, once that is due and the sizes are there.
    fn begin(
        &mut self,
        turn: &mut Turn<'_, '_>,
        readings: &Readings,
        brokers: BTreeSet<i32>,
        executor: Option<&Executor>,
        memory: &Memory,
    ) {
        self.needs_sizes = self.next_attempt <= turn.now();
        // A plan without that broker would be a worse one, and its next heartbeat will tell.
        let is_undecided =
            |(_, condition): &(i32, Condition)| !condition.permits(Permission::Decide);
        self.awaited = self.unfit.iter().copied().find(is_undecided);
        if self.awaited.is_some() {
            return;
        }
        let (mut silent, mut lacks_sizes) = (Vec::new(), false);
        for id in turn.latest().brokers().filter(|it| it.is_active()).map(|it| it.id()) {
            match readings.of(turn, id) {
                Reading::Awaited => return,
                Reading::Current(_) => {}
                Reading::Silent => silent.push(id),
                Reading::Unreadable => lacks_sizes = true,
            }
        }
        if !self.needs_sizes {
            return;
        }
        let job = Job {
            id: turn.random(),
            metadata: turn.latest().clone(),
            sizes: readings.sizes.clone(),
            default_min_isr: min_insync_replicas(turn, ""),
            refusing: readings.refusing(turn.now()).collect(),
            silent,
            unfit: self.unfit.clone(),
            lacks_sizes,
        };
        let trusts_plan = executor.is_some_and(|it| it.is_repairing(turn));
        let (drain, (sender, result)) =
            (memory.resume.clone().filter(|_| executor.is_none()), channel());
        self.attempt = Some(Attempt {
            brokers: brokers.clone(),
            beside: executor.map(|it| it.plan.id.clone()),
            result,
        });
        let job = move || {
            let healed = (!brokers.is_empty()).then(|| job.heal(&brokers, trusts_plan)).flatten();
            let drained = drain.filter(|_| !matches!(healed, Some(Ok(_)))).map(|it| job.drain(&it));
            drop(sender.send((healed, drained)));
        };
        match &mut turn.requests.worker {
            Some(worker) => worker(Box::new(job)),
            None => job(),
        }
    }

    fn finish(
        &mut self,
        turn: &Turn<'_, '_>,
        due: &BTreeSet<i32>,
        executor: Option<&Executor>,
        memory: &mut Memory,
    ) -> Option<Vec<ConfigRecord>> {
        let outcome = Some(self.attempt.as_ref()?.result.try_recv())
            .filter(|it| !matches!(it, Err(TryRecvError::Empty)))?;
        let Attempt { brokers, beside, .. } = self.attempt.take()?;
        if !brokers.is_subset(due) || beside.as_ref() != executor.map(|it| &it.plan.id) {
            return None;
        }
        self.next_attempt = turn.now() + turn.config.heal_after.min(MAX_RETRY);
        let ((healed, drained), ids) = (outcome.ok()?, Vec::from_iter(brokers.iter().copied()));
        match (healed, executor) {
            (_, Some(it)) if it.state == State::Cancelled => {}
            (Some(Ok(_)), Some(_)) if self.was_futile && brokers.is_subset(&self.planned) => {}
            (Some(Ok(_)), Some(it)) => return Some(self.displace(turn, it, memory)),
            (_, Some(it)) if ids.iter().any(|id| it.waits_for_receiver(*id)) => {
                return Some(self.displace(turn, it, memory));
            }
            (Some(Ok(mut plan)), None) => {
                plan.moves.retain(|it| is_still_needed(turn.latest(), it));
                plan.moves.first()?;
                audit!(WARN: turn, brokers = ?ids, "rebuilding the replicas of dead brokers");
                self.planned = brokers;
                self.heal_failure.take_if(|_| !self.was_futile);
                return Some(plan.store(turn.latest(), turn.config.heal_rate, turn.cx.wall_ms()));
            }
            (Some(Err(reason)), _) => {
                warn!(brokers = ?ids, reason, "cannot rebuild the replicas of dead brokers");
                self.heal_failure =
                    Some(format!("the replicas of brokers {ids:?} cannot be rebuilt: {reason}"));
            }
            (None, _) => self.heal_failure = None,
        }
        let mut plan = drained?.map_err(|reason| self.drain_failure = Some(reason)).ok()?;
        let drain = memory.resume.take()?;
        audit!(turn, brokers = ?drain.brokers, "resuming a drain after healing");
        Some(plan.store(turn.latest(), drain.rate, turn.cx.wall_ms()))
    }

    fn displace(
        &mut self,
        turn: &Turn<'_, '_>,
        executor: &Executor,
        memory: &mut Memory,
    ) -> Vec<ConfigRecord> {
        let Executor { plan, status, .. } = executor;
        audit!(WARN: turn, plan = plan.id, kind = plan.kind, "cancelling a plan for healing");
        memory.displace(
            turn.latest(),
            plan,
            executor.is_running(turn).then_some(status.rate.unsigned_abs()),
        );
        self.next_attempt = turn.now();
        vec![State::Cancelled.record()]
    }
}

/// A client may have moved the partition, or its broker may have returned, during the planning.
fn is_still_needed(latest: &Metadata, it: &Move) -> bool {
    let Some(partition) = latest.partition(it.id) else { return false };
    let is_lost = |id| {
        latest.broker(id).is_some_and(|it| it.is_fenced()) || is_replica_lost(latest, partition, id)
    };
    it.stage(Some(partition)) == Stage::Pending && it.donors().any(is_lost)
}
