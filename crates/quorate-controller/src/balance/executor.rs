//! Executes a stored plan, in repeated passes of bounded steps.
//!
//! A pass admits moves, and their throttles are written after it. The next pass starts them,
//! because a broker applies partitions before configs if it gets both at once. The first pass only
//! looks, since it has yet to find the moves that a previous leader started.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{BROKER_RESOURCE, Metadata, NO_LEADER, Partition, PartitionId};
use quorate_wire::Uuid;
use quorate_wire::codec::MAX_STRING_LEN;
use quorate_wire::message::DescribedPlan;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

use super::progress::{Progress, Wait};
use super::{Move, RATE, Stage, State, StoredPlan, config_record, stored};
use crate::audit::audit;
use crate::brokers::Brokers;
use crate::configs::{flags, min_insync_replicas};
use crate::describe_brokers::count;
use crate::error::ApiError;
use crate::partitions::Updater;
use crate::placement::is_cordoned;
use crate::turn::Turn;

/// The pause between passes is the sum of these two.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_PER_MOVE: Duration = Duration::from_micros(20);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The admissions and elections of one pass, and the throttle lists of one step.
const MAX_CHANGES: usize = 100;
/// Brokers delete a removed replica after `file.delete.delay.ms`, by default a minute.
const DELETION_DELAY: Duration = Duration::from_secs(70);
/// A plan that advances nowhere for this long needs an operator. It covers a broker's restart.
const STALLED_AFTER: Duration = Duration::from_secs(600);

pub(super) struct Executor {
    pub(super) plan: StoredPlan,
    pub(super) state: State,
    pub(super) status: DescribedPlan,
    pub(super) due: Instant,
    next_pass: Instant,
    /// The next move of the current pass.
    cursor: usize,
    pass: Progress,
    previous: Option<Progress>,
    /// The admissions and elections of the current pass.
    changes: usize,
    /// The admitted and running moves, which are throttled, with the time since when.
    active: BTreeMap<PartitionId, Instant>,
    /// For each move, the time at which it was first seen to have ended.
    ended: Vec<Option<Instant>>,
    /// For each move, whether it has had its chance to elect the preferred leader.
    has_elected: Vec<bool>,
    elects_from: Instant,
    /// The topics whose throttle lists must be checked.
    outdated: BTreeSet<Uuid>,
    advanced_at: Instant,
}

impl Executor {
    pub(super) fn new(turn: &Turn<'_, '_>, plan: StoredPlan, elects_from: Instant) -> Executor {
        let mut executor = Executor {
            state: State::read(turn.latest()),
            status: DescribedPlan::default(),
            due: turn.now(),
            next_pass: turn.now(),
            cursor: 0,
            pass: Progress::default(),
            previous: None,
            changes: 0,
            active: BTreeMap::new(),
            ended: vec![None; plan.moves.len()],
            has_elected: vec![false; plan.moves.len()],
            elects_from,
            outdated: BTreeSet::new(),
            advanced_at: turn.now(),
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
            // A pass must see all moves in one state.
            self.cursor = 0;
        }
        self.outdated.extend(self.active.keys().map(|id| id.topic));
        self.due = turn.now();
        self.publish(turn);
    }

    /// Whether the plan can do nothing more without this broker.
    pub(super) fn is_blocked_by(&self, broker: i32) -> bool {
        matches!(self.state, State::Running { .. })
            && self.previous.as_ref().is_some_and(|it| !it.advances && it.awaited.contains(&broker))
    }

    fn is_running(&self, turn: &Turn<'_, '_>) -> bool {
        self.plan.damage.is_none()
            && matches!(self.state, State::Running { until_ms } if turn.cx.wall_ms() < until_ms)
    }

    /// Runs one step. Returns whether it has removed the plan.
    pub(super) fn step(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &mut Brokers,
    ) -> Result<bool, ApiError> {
        let (now, limit) = (turn.now(), turn.config.step_partitions.max(1));
        self.due = now + RETRY_BACKOFF;
        let has_ended = |it: &Executor| it.previous.as_ref().is_some_and(|it| !it.is_open);
        if self.previous.is_some() {
            self.write_throttles(turn, limit.min(MAX_CHANGES))?;
        }
        if has_ended(self) && self.outdated.is_empty() {
            let records = self.plan.removal(turn.latest());
            turn.append(Vec::from_iter(records.into_iter().map(MetadataRecord::Config)))?;
            let DescribedPlan { total, done, skipped, .. } = self.status;
            audit!(turn, plan = self.plan.id, total, done, skipped, "removing a plan of moves");
            return Ok(true);
        } else if !has_ended(self) && self.next_pass <= now {
            if self.cursor == 0 {
                self.begin_pass();
            }
            let active = self.active.keys().filter_map(|id| self.plan.find(*id));
            self.pass.count_active(turn.latest(), active);
            let mut updater = Updater::new(turn, brokers.removals());
            let end = self.plan.moves.len().min(self.cursor.saturating_add(limit));
            for index in std::mem::replace(&mut self.cursor, end)..end {
                self.visit(turn, brokers, &mut updater, index);
            }
            let records = updater.into_records();
            brokers.append(turn, records)?;
            if end == self.plan.moves.len() {
                self.end_pass(turn);
            }
        }
        self.due = if self.outdated.is_empty() && !has_ended(self) { self.next_pass } else { now };
        Ok(false)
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
        if pass.lacks_space() && self.previous.as_ref().is_some_and(Progress::lacks_space) {
            audit!(WARN: turn, plan = self.plan.id, "giving up the remaining moves for lack of space");
            pass.is_open = false;
        }
        if self.previous.is_none() || !pass.is_open {
            self.outdated = self.plan.topics();
        }
        pass.advances |= self.previous.is_none() || !self.is_running(turn);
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
        (self.cursor, self.next_pass, self.previous) = (0, turn.now() + pause, Some(pass));
        self.publish(turn);
    }

    fn publish(&mut self, turn: &Turn<'_, '_>) {
        let mut status = self.previous.as_ref().map(|it| it.status.clone()).unwrap_or_default();
        let obstacle = status.waits.iter().min_by_key(|it| it.reason == "queued");
        let stall = obstacle.filter(|_| turn.now().since(self.advanced_at) > STALLED_AFTER);
        let (state, problem) = match (self.state, self.plan.damage) {
            (State::Cancelled, _) => ("cancelling", status.problem.clone()),
            (_, Some(damage)) => ("paused", format!("the plan is damaged: {damage}")),
            _ if self.is_running(turn) => {
                ("running", stall.map_or(&status.problem, |it| &it.example).clone())
            }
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
        (status.id, status.kind) = (self.plan.id.clone(), self.plan.kind.clone());
        status.total = count(self.plan.moves.len());
        // An erased rate returns with the last value that this leader has seen.
        let last = Some(self.status.rate.unsigned_abs()).filter(|rate| *rate > 0);
        let rate = StoredPlan::rate(turn.latest()).or(last).or(self.plan.rates.map(|it| it.0));
        status.rate = rate.unwrap_or(0).try_into().unwrap_or(i64::MAX);
        self.status = status;
    }

    fn visit(
        &mut self,
        turn: &Turn<'_, '_>,
        brokers: &Brokers,
        updater: &mut Updater<'_, '_, '_>,
        index: usize,
    ) {
        let (now, latest, it) = (turn.now(), turn.latest(), &self.plan.moves[index].clone());
        let (partition, is_orphaned) =
            (latest.partition(it.id), it.to.iter().any(|id| latest.broker(*id).is_none()));
        let is_cancelled = self.state == State::Cancelled || (is_orphaned && self.is_running(turn));
        let topic = latest.topic(it.id.topic).map_or("", |topic| topic.name());
        let (from, to, number) = (&it.from, &it.to, it.id.index);
        let log = |event: &str| audit!(turn, topic, partition = number, ?from, ?to, "{event}");
        let (stage, end) = match it.stage(partition) {
            Stage::Pending if is_orphaned => {
                (Stage::Changed, "skipping a move: a broker was unregistered")
            }
            Stage::Pending if it.is_below(min_insync_replicas(turn, topic)) => {
                (Stage::Changed, "skipping a move: the minimum ISR is too high")
            }
            Stage::Changed => (Stage::Changed, "skipping a move: a client has moved the partition"),
            Stage::Done if self.previous.is_some() => (Stage::Done, "a move is done"),
            stage => (stage, ""),
        };
        if !end.is_empty() && self.ended[index].is_none() {
            log(end);
        }
        let (since, mut wait) = (self.active.get(&it.id).copied(), None);
        let is_active = match (stage, partition) {
            (_, Some(partition)) if is_cancelled && it.can_revert(partition) => {
                updater.revert_move(partition, &it.from);
                log("reverting a move");
                self.pass.is_open = true;
                false
            }
            (Stage::Running, Some(partition)) => {
                wait = obstacle(latest, brokers, it, partition);
                self.pass.add_running(latest, it, now.since(since.unwrap_or(now)));
                // A move that can neither return nor end becomes an ordinary reassignment.
                !(is_cancelled && wait.take().is_some())
            }
            (Stage::Pending, Some(partition)) if self.is_running(turn) => {
                wait = obstacle(latest, brokers, it, partition);
                if since.is_none() {
                    wait = self.admit(latest, it, partition, wait);
                    if wait == Some(Wait::Turn) && partition.isr().len() < it.from.len() {
                        self.pass.urgent.extend(it.receivers().chain([partition.leader()]));
                    }
                } else if wait.is_none() && self.pass.is_overloaded(it, partition.leader()) {
                    wait = Some(Wait::Turn);
                } else if wait.is_none() && stored::is_throttled(latest, topic, it) {
                    updater.start_move(partition, &it.to);
                    log("starting a move");
                } else if wait.is_none() && !self.outdated.contains(&it.id.topic) {
                    wait = Some(Wait::Throttle);
                }
                wait.is_none_or(|wait| wait == Wait::Throttle)
            }
            (Stage::Done, Some(partition)) if !self.has_elected[index] && self.is_running(turn) => {
                let removals = brokers.removals();
                let is_needed = partition.leader() != it.to[0]
                    && partition.isr().contains(&it.to[0])
                    && !removals.demoted.contains(&it.to[0]);
                if is_needed
                    && (now < self.elects_from
                        || removals.catching_up.contains(&it.id)
                        || self.changes >= MAX_CHANGES)
                {
                    wait = Some(Wait::Election);
                } else if is_needed {
                    self.changes += 1;
                    updater.elect_preferred(partition);
                }
                self.has_elected[index] = wait.is_none();
                false
            }
            _ => false,
        };
        if is_active != since.is_some() {
            self.outdated.insert(it.id.topic);
            match is_active {
                true => self.active.insert(it.id, now),
                false => self.active.remove(&it.id),
            };
        }
        self.pass.is_open |=
            is_active || wait.is_some() || (stage == Stage::Pending && !is_cancelled);
        self.pass.advances |= wait.map_or(is_active, |wait| wait == Wait::Election);
        wait.into_iter().for_each(|wait| self.pass.add_wait(latest, it, wait));
        self.account(now, index, stage, is_active);
    }

    /// Gives a pending move its turn, or returns why it waits.
    fn admit(
        &mut self,
        latest: &Metadata,
        it: &Move,
        partition: Partition<'_>,
        obstacle: Option<Wait>,
    ) -> Option<Wait> {
        let Some(previous) = &self.previous else { return obstacle.or(Some(Wait::Turn)) };
        let mut full = None;
        for id in it.receivers().filter(|_| it.size > 0) {
            let reserved = self.pass.reserved.entry(id).or_default();
            *reserved += it.size.cast_signed();
            let needed =
                u64::try_from(*reserved + previous.used.get(&id).unwrap_or(&0)).unwrap_or(0);
            full = full.or(self
                .plan
                .free
                .get(&id)
                .filter(|free| needed > **free)
                .map(|_| Wait::Space(id)));
        }
        if let Some(wait) = obstacle.or(full) {
            return Some(wait);
        }
        let is_urgent = partition.isr().len() < it.from.len();
        let yields = !is_urgent
            && it.receivers().chain([partition.leader()]).any(|id| previous.urgent.contains(&id));
        if yields || self.pass.is_busy(it, partition.leader()) || self.changes >= MAX_CHANGES {
            return Some(Wait::Turn);
        }
        self.changes += 1;
        self.pass.occupy(latest, it, partition);
        None
    }

    /// Adds a move to the counts and to the used space.
    fn account(&mut self, now: Instant, index: usize, stage: Stage, is_active: bool) {
        let (it, Progress { status, used, frees_space, .. }) =
            (&self.plan.moves[index], &mut self.pass);
        let (size, bytes) = (it.size.cast_signed(), it.bytes().cast_signed());
        match stage {
            Stage::Deleted | Stage::Changed => status.skipped += 1,
            _ => status.total_bytes = status.total_bytes.saturating_add(bytes),
        }
        if stage == Stage::Done {
            status.done += 1;
            status.done_bytes = status.done_bytes.saturating_add(bytes);
        }
        if is_active || stage == Stage::Done {
            it.receivers().for_each(|id| *used.entry(id).or_default() += size);
        }
        let ended = &mut self.ended[index];
        *ended = (!matches!(stage, Stage::Pending | Stage::Running)).then(|| ended.unwrap_or(now));
        match ended.filter(|_| stage != Stage::Changed) {
            Some(at) if now < at + DELETION_DELAY => *frees_space = true,
            Some(_) => it.donors().for_each(|id| *used.entry(id).or_default() -= size),
            None => {}
        }
    }
}

/// Returns what keeps a move from starting or, if it runs, from ending.
fn obstacle(
    latest: &Metadata,
    brokers: &Brokers,
    it: &Move,
    partition: Partition<'_>,
) -> Option<Wait> {
    if partition.leader() == NO_LEADER {
        return Some(Wait::Leader);
    }
    let (has_started, lags) =
        (partition.is_reassigning(), |id: &i32| !partition.isr().contains(id));
    let can_receive = |id| {
        let broker = latest.broker(id).filter(|broker| brokers.is_active(broker));
        broker.is_some_and(|it| {
            has_started || !(is_cordoned(it) || flags::DRAINING.is_set(latest, id))
        })
    };
    if let Some(id) = it.receivers().find(|id| !can_receive(*id)) {
        return Some(Wait::Receiver(id));
    }
    // A degraded partition gets extra load only from a move that adds an in-sync copy.
    let repairs = it.to.len() > it.from.len() || it.donors().any(|id| lags(&id));
    let needs_all =
        it.to.len() < it.from.len() || !(has_started || repairs || it.starts_from(&it.to));
    it.from.iter().find(|id| needs_all && it.to.contains(id) && lags(id)).map(|id| Wait::Isr(*id))
}
