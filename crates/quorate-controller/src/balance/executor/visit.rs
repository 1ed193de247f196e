//! What one pass does with one move: admit, start, revert or skip it, or elect its leader.

use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{Metadata, NO_LEADER, Partition};

use super::{Executor, MAX_CHANGES, Phase};
use crate::audit::audit;
use crate::balance::progress::{Progress, Wait, can_finish};
use crate::balance::readings::{Reading, Readings};
use crate::balance::{Move, Stage, State, stored};
use crate::brokers::Brokers;
use crate::configs::{flags, min_insync_replicas};
use crate::partitions::{Updater, is_replica_lost};
use crate::placement::{default_directory, is_cordoned};
use crate::turn::Turn;

/// Brokers delete a removed replica after `file.delete.delay.ms`, by default a minute.
const DELETION_DELAY: Duration = Duration::from_secs(70);
/// A working broker creates a new replica within this time.
const CREATION: Duration = Duration::from_secs(60);
/// A shorter measurement can raise the planned write rate, but not lower it.
const MIN_MEASUREMENT_MS: u64 = 10_000;
/// A move is skipped after so many reverts because of its directory.
const MAX_REVERTS: u8 = 3;

/// What this leader remembers about a move.
#[derive(Clone, Copy, Default)]
pub(super) struct History {
    /// The time at which it was first seen to have ended.
    ended: Option<Instant>,
    /// Whether it has had its chance to elect the preferred leader.
    has_elected: bool,
    reverts: u8,
}

/// A move with its current size, and its surroundings.
struct Visit<'a, 'b, 'c> {
    turn: &'a Turn<'b, 'c>,
    brokers: &'a Brokers,
    readings: &'a Readings,
    index: usize,
    it: &'a Move,
    topic: &'a str,
    partition: Partition<'a>,
}

/// Whether a move is admitted or running after the visit, and why it waits.
type Outcome = (bool, Option<Wait>);

impl Executor {
    pub(super) fn visit(
        &mut self,
        turn: &Turn<'_, '_>,
        brokers: &Brokers,
        readings: &Readings,
        updater: &mut Updater<'_, '_, '_>,
        index: usize,
    ) {
        let (now, latest, mut it) = (turn.now(), turn.latest(), self.plan.moves[index].clone());
        let (partition, topic) =
            (latest.partition(it.id), latest.topic(it.id.topic).map_or("", |topic| topic.name()));
        // Other replicas can be empty or catching up.
        if let Some(now) =
            partition.and_then(|own| readings.sizes.largest(&[own.leader()], topic, it.id.index))
        {
            let least = if now.measured_ms < MIN_MEASUREMENT_MS { it.writes } else { 0 };
            (it.size, it.writes) = (now.size, now.write_rate().max(least));
        }
        let it = &it;
        let visit = partition.map(|partition| Visit {
            turn,
            brokers,
            readings,
            index,
            it,
            topic,
            partition,
        });
        let is_cancelled =
            self.state == State::Cancelled || (is_orphaned(latest, it) && self.is_running(turn));
        let stage = visit.as_ref().map_or(Stage::Deleted, |visit| self.stage(visit));
        let (is_active, wait) = match (stage, &visit) {
            (_, Some(visit)) if is_cancelled && it.can_revert(visit.partition) => {
                self.revert(visit, updater, "reverting a move")
            }
            (Stage::Running, Some(visit)) => self.watch(visit, updater, is_cancelled),
            (Stage::Pending, Some(visit)) if self.is_running(turn) => self.advance(visit, updater),
            (Stage::Done, Some(visit)) if self.is_running(turn) => {
                (false, self.elect(visit, updater))
            }
            _ => (false, None),
        };
        if is_active != self.active.contains_key(&it.id) {
            self.outdated.insert(it.id.topic);
        }
        if is_active {
            self.active.entry(it.id).or_insert((now, it.clone())).1 = it.clone();
        } else if self.active.remove(&it.id).is_some() {
            self.claims.release(now, it);
        }
        self.pass.is_open |=
            is_active || wait.is_some() || (stage == Stage::Pending && !is_cancelled);
        self.pass.advances |= wait.map_or(is_active, |wait| wait == Wait::Election);
        wait.into_iter().for_each(|wait| self.pass.add_wait(latest, it, wait));
        self.account(now, index, stage, is_active);
    }

    /// Returns the stage, where a skipped move counts as changed, and logs the end of a move.
    fn stage(&self, visit: &Visit<'_, '_, '_>) -> Stage {
        let Visit { turn, it, topic, partition, index, .. } = *visit;
        let skip = |reason| (Stage::Changed, reason);
        let (stage, end) = match it.stage(Some(partition)) {
            Stage::Pending if is_orphaned(turn.latest(), it) => {
                skip("skipping a move: a broker was unregistered")
            }
            Stage::Pending if it.is_below(min_insync_replicas(turn, topic)) => {
                skip("skipping a move: the minimum ISR is too high")
            }
            Stage::Pending if self.histories[index].reverts >= MAX_REVERTS => {
                skip("skipping a move: its directory has failed or keeps filling")
            }
            Stage::Pending
                if self.plan.heals() && it.donors().all(|id| partition.isr().contains(&id)) =>
            {
                skip("skipping a move: the old replica is in sync again")
            }
            Stage::Changed => skip("skipping a move: a client has moved the partition"),
            Stage::Done if !matches!(self.phase, Phase::Surveying { .. }) => {
                (Stage::Done, "a move is done")
            }
            stage => return stage,
        };
        if self.histories[index].ended.is_none() {
            visit.log(end);
        }
        stage
    }

    fn revert(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        event: &str,
    ) -> Outcome {
        updater.revert_move(visit.partition, &visit.it.from);
        visit.log(event);
        (self.pass.is_open, self.pass.advances) = (true, true);
        (false, None)
    }

    /// Lets a running move continue, unless it does harm.
    fn watch(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        is_cancelled: bool,
    ) -> Outcome {
        let Visit { turn, it, topic, partition, index, .. } = *visit;
        self.claims.renew(topic, it);
        if let Some((harm, reverts)) = self.harm(visit).filter(|_| self.plan.damage.is_none()) {
            if it.can_revert(partition) {
                self.histories[index].reverts =
                    self.histories[index].reverts.saturating_add(reverts);
                self.claims.release(turn.now(), it);
                return self.revert(visit, updater, &format!("reverting a move: it {harm}"));
            }
            self.pass.alarm = Some(format!(
                "the move of {topic}-{} {harm}, and cannot be reverted, because a new replica stands \
                 in for an old one. Remove the cause, or bring the old replicas back in sync",
                it.id.index
            ));
        } else if visit.forgets_directory() && it.can_revert(partition) && self.is_running(turn) {
            self.claims.release(turn.now(), it);
            return self.revert(
                visit,
                updater,
                "reverting a move: its receiver has stopped before it chose a directory",
            );
        }
        let since = self.active.get(&it.id).map_or(turn.now(), |it| it.0);
        self.pass.add_running(turn.latest(), it, turn.now().since(since));
        self.pass.unmeasured.extend(it.receivers().filter(|_| visit.awaits_size()));
        let is_unwatched = |id: &i32| {
            matches!(visit.readings.of(turn, *id), Reading::Silent)
                && visit.readings.sizes.0.contains_key(id)
        };
        if let Some(id) = it.receivers().find(is_unwatched) {
            self.pass.status.problem =
                format!("broker {id} receives replicas, but no longer reports its free space");
        }
        match visit.obstacle() {
            // A move that can neither return nor end becomes an ordinary reassignment.
            Some(_) if is_cancelled => (false, None),
            wait => (true, wait),
        }
    }

    /// Returns the reason to revert a running move, and how much that counts against a retry.
    fn harm(&self, visit: &Visit<'_, '_, '_>) -> Option<(String, u8)> {
        let Visit { turn, readings, it, topic, partition, .. } = *visit;
        let minimum = min_insync_replicas(turn, topic);
        let is_due = |id: &i32| {
            self.active
                .get(&it.id)
                .is_some_and(|(since, _)| *since + CREATION < readings.sources[id].read_at)
        };
        let lacks_replica = |id: &i32| matches!(readings.of(turn, *id), Reading::Current(disks) if is_due(id) && disks.replica(topic, it.id.index).is_none());
        if let Some(id) = it.receivers().find(|id| visit.has_lost_directory(*id)) {
            Some((
                format!("has lost its new replica with a log directory of broker {id}"),
                MAX_REVERTS,
            ))
        } else if let Some(id) = it.receivers().find(lacks_replica) {
            Some((format!("has not created a replica on broker {id}"), 1))
        } else if it.is_below(minimum) && partition.isr().len().min(it.to.len()) < minimum {
            Some((format!("keeps the partition below min.insync.replicas={minimum}"), 0))
        } else {
            let id = self.claims.overflow(turn, readings, it)?;
            Some((format!("would fill a log directory of broker {id}"), 1))
        }
    }

    /// Admits a pending move, or starts an admitted one.
    fn advance(&mut self, visit: &Visit<'_, '_, '_>, updater: &mut Updater<'_, '_, '_>) -> Outcome {
        let Visit { turn, readings, it, topic, partition, .. } = *visit;
        if !self.active.contains_key(&it.id) {
            let wait = self.admit(visit).err();
            if wait == Some(Wait::Turn) && can_finish(it.writes, self.status.rate.unsigned_abs()) {
                self.pass.queued.extend(it.receivers());
                if partition.isr().len() < it.from.len() {
                    self.pass.urgent.extend(it.receivers().chain([partition.leader()]));
                }
            }
            return (wait.is_none(), wait);
        }
        let overload = self.pass.is_overloaded(it, partition.leader()).then_some(Wait::Turn);
        match visit
            .obstacle()
            .or(overload)
            .map_or_else(|| self.claims.is_ready(turn, readings, it), Err)
        {
            Err(wait) => (false, Some(wait)),
            Ok(_) if !stored::is_throttled(turn.latest(), topic, it) => {
                (true, (!self.outdated.contains(&it.id.topic)).then_some(Wait::Throttle))
            }
            Ok(false) => (true, None),
            Ok(true) => {
                updater.start_move(partition, &it.to);
                self.claims.renew(topic, it);
                visit.log("starting a move");
                (true, None)
            }
        }
    }

    /// Gives a pending move its turn, or returns why it waits.
    fn admit(&mut self, visit: &Visit<'_, '_, '_>) -> Result<(), Wait> {
        let Visit { turn, readings, it, topic, partition, index, .. } = *visit;
        if let Phase::Surveying { .. } = self.phase {
            return Err(visit.obstacle().unwrap_or(Wait::Turn));
        }
        let Executor { plan, pass, previous, .. } = self;
        let is_placed = |id| {
            plan.placed
                .get(&id)
                .zip(turn.latest().broker(id))
                .is_some_and(|(it, now)| it.epoch == now.epoch())
        };
        // A command may have read a broker that this leader has not read since.
        let is_blind = |id| match readings.of(turn, id) {
            Reading::Silent => plan.free.contains_key(&id) && !readings.sizes.0.contains_key(&id),
            reading => matches!(reading, Reading::Unreadable),
        };
        let (size, mut full) = (plan.moves[index].size, None);
        for id in it.receivers().filter(|_| size > 0) {
            let reserved = pass.reserved.entry(id).or_default();
            *reserved += size.cast_signed();
            let needed =
                u64::try_from(*reserved + previous.used.get(&id).unwrap_or(&0)).unwrap_or(0);
            let needs_sizes = plan
                .placed
                .get(&id)
                .is_some_and(|it| !is_placed(id) || it.budget.is_some_and(|free| needed > free));
            if plan.free.get(&id).is_some_and(|free| needed > *free) {
                full = Some(Wait::Space(id));
            } else if needs_sizes && is_blind(id) {
                full = Some(Wait::Sizes(id));
            }
        }
        visit.obstacle().or(full).map_or(Ok(()), Err)?;
        let (leader, is_urgent) = (partition.leader(), partition.isr().len() < it.from.len());
        let yields = (!is_urgent && it.receivers().chain([leader]).any(|id| previous.urgent.contains(&id)))
            // A move that cannot catch up would keep its receivers from all others.
            || (!can_finish(it.writes, self.status.rate.unsigned_abs()) && it.receivers().any(|id| previous.queued.contains(&id)));
        let awaits_size =
            it.receivers().any(|id| visit.awaits_size() || previous.unmeasured.contains(&id));
        if yields || awaits_size || pass.is_busy(it, leader) || self.changes >= MAX_CHANGES {
            return Err(Wait::Turn);
        }
        let receivers = it.receivers().filter(|id| !is_blind(*id));
        self.claims.admit(
            (turn, readings),
            (topic, it),
            receivers,
            &previous.largest,
            is_placed,
        )?;
        self.changes += 1;
        pass.occupy(turn.latest(), it, partition);
        Ok(())
    }

    fn elect(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
    ) -> Option<Wait> {
        let (Visit { turn, it, partition, index, .. }, removals) =
            (visit, visit.brokers.removals());
        if !self.histories[*index].has_elected
            && partition.leader() != it.to[0]
            && partition.isr().contains(&it.to[0])
            && !removals.demoted.contains(&it.to[0])
        {
            if turn.now() < self.elects_from
                || removals.catching_up.contains(&it.id)
                || self.changes >= MAX_CHANGES
            {
                return Some(Wait::Election);
            }
            self.changes += 1;
            updater.elect_preferred(*partition);
        }
        self.histories[*index].has_elected = true;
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
        let ended = &mut self.histories[index].ended;
        *ended = (!matches!(stage, Stage::Pending | Stage::Running)).then(|| ended.unwrap_or(now));
        match ended.filter(|_| stage != Stage::Changed) {
            Some(at) if now < at + DELETION_DELAY => *frees_space = true,
            Some(_) => it.donors().for_each(|id| *used.entry(id).or_default() -= size),
            None => {}
        }
    }
}

fn is_orphaned(latest: &Metadata, it: &Move) -> bool {
    it.to.iter().any(|id| latest.broker(*id).is_none())
}

impl Visit<'_, '_, '_> {
    fn log(&self, event: &str) {
        let (turn, topic, Move { from, to, id, .. }) = (self.turn, self.topic, self.it);
        audit!(turn, topic, partition = id.index, ?from, ?to, "{event}");
    }

    fn awaits_size(&self) -> bool {
        let leader = self.partition.leader();
        leader != NO_LEADER && matches!(self.readings.of(self.turn, leader), Reading::Awaited)
    }

    fn has_lost_directory(&self, id: i32) -> bool {
        self.turn.latest().broker(id).is_some()
            && is_replica_lost(self.turn.latest(), self.partition, id)
    }

    /// Whether a receiver would create the replica after a restart, and so in any directory.
    fn forgets_directory(&self) -> bool {
        self.it.receivers().filter_map(|id| self.turn.latest().broker(id)).any(|it| {
            it.is_fenced()
                && it.directories().len() > 1
                && self.partition.directory_of(it.id()) == Some(default_directory(Some(it)))
        })
    }

    /// Returns what keeps a move from starting or, if it runs, from ending.
    fn obstacle(&self) -> Option<Wait> {
        let (Visit { brokers, it, partition, .. }, latest) = (self, self.turn.latest());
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
        } else if let Some(id) =
            it.receivers().find(|id| has_started && self.has_lost_directory(*id))
        {
            return Some(Wait::Isr(id));
        }
        // A degraded partition gets extra load only from a move that adds an in-sync copy.
        let repairs = it.to.len() > it.from.len() || it.donors().any(|id| lags(&id));
        let is_optional = !(has_started || repairs || it.starts_from(&it.to));
        // Waiting does not bring a failed directory back.
        let is_needed =
            |id| it.to.len() < it.from.len() || (is_optional && !self.has_lost_directory(id));
        it.from
            .iter()
            .find(|id| it.to.contains(id) && lags(id) && is_needed(**id))
            .map(|id| Wait::Isr(*id))
    }
}
