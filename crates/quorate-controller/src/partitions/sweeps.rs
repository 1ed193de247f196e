//! Passes over many partitions that elect leaders and complete reassignments, in bounded steps.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_maintenance::leaders::{LogRecords, Reason};
use quorate_metadata::{PartitionId, PartitionSet};

use super::updater::{Target, Updater};
use crate::brokers::Removals;
use crate::turn::Turn;

/// A broker syncs one file for each partition that it starts to lead, one after the other, and the
/// old leaders have already stopped. So a rebalance moves few leaderships per pause.
const REBALANCE_LEADERSHIPS: usize = 50;
const REBALANCE_PAUSE: Duration = Duration::from_millis(500);
/// After this many pauses, the number grows by that fraction per pause, so a large rebalance ends too.
const STEADY_PAUSES: usize = 60;
/// A broker that has just returned responds slowly, so a periodic rebalance passes over it this long.
const WARM_UP: Duration = Duration::from_secs(10);

/// The schedule and progress of all passes.
pub(crate) struct Sweeps {
    /// Runs at activation, after an unfencing, and periodically for topics that have enabled
    /// unclean elections since they lost a leader.
    leaderless: Sweep,
    /// Runs at activation.
    reassigning: Sweep,
    /// Runs periodically with `auto.leader.rebalance.enable`.
    preferred: Sweep,
    /// The leaderships that the current rebalance has moved.
    rebalanced: usize,
    /// The end of the warm-up of each broker that has just returned.
    warming: BTreeMap<i32, Instant>,
    /// The first such end for which the current rebalance has passed over a partition.
    retry: Option<Instant>,
}

#[derive(Default)]
struct Sweep {
    /// The time of the next step.
    due: Option<Instant>,
    /// The last partition visited, while a pass is in progress.
    cursor: Option<PartitionId>,
    /// Another pass follows at once. Restarting instead could starve the last partitions.
    repeats: bool,
    /// Whether a pass is in progress, or the previous leader may have left one unfinished.
    is_unfinished: bool,
}

impl Sweeps {
    /// Schedules the periodic passes, and those that finish the previous leader's work.
    pub(crate) fn new(turn: &Turn<'_, '_>) -> Sweeps {
        let (now, config) = (turn.now(), turn.config());
        let at = |due| Sweep { due, ..Sweep::default() };
        let rebalance = now + config.leader_imbalance_check_interval;
        let resumed = |set| {
            let is_unfinished = turn.latest().partitions_in(set, None).next().is_some();
            Sweep { is_unfinished, ..at(Some(now)) }
        };
        Sweeps {
            leaderless: resumed(PartitionSet::Leaderless),
            reassigning: resumed(PartitionSet::Reassigning),
            preferred: at(config.auto_leader_rebalance_enable.then_some(rebalance)),
            rebalanced: 0,
            warming: BTreeMap::new(),
            retry: None,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        [self.leaderless.due, self.reassigning.due, self.preferred.due].into_iter().flatten().min()
    }

    /// Whether elections or completions of reassignments remain. The rebalance does not count,
    /// because every leader repeats it.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.leaderless.is_unfinished || self.reassigning.is_unfinished
    }

    /// Brings the next rebalance forward, if rebalances are enabled.
    pub(crate) fn rebalance_now(&mut self, now: Instant) {
        self.warming.clear();
        self.preferred.bring_forward(now);
    }

    /// Brings the next pass over the leaderless partitions forward.
    pub(crate) fn elect_now(&mut self, now: Instant) {
        self.leaderless.bring_forward(now);
    }

    /// Starts the elections that unfencing a broker allows. Append the returned records together
    /// with the unfencing record, after it.
    pub(crate) fn on_unfence(
        &mut self,
        turn: &Turn<'_, '_>,
        removals: &Removals,
        broker: i32,
    ) -> LogRecords {
        self.warming.retain(|_, end| *end > turn.now());
        let config = turn.config();
        if config.paces_rebalance && turn.latest().summary().imbalanced_partition_count() > 0 {
            self.warming.insert(broker, turn.now() + config.scaled(WARM_UP));
        }
        let offline = turn.latest().offline_partition_count();
        let mut updater = Updater::new(turn, removals).with_unfenced(broker);
        let leaderless = turn.latest().partitions_in(PartitionSet::Leaderless, None);
        let limit = config.atomic_partitions;
        if offline <= limit && updater.update_at_most(limit, leaderless) {
            return updater.into_records();
        }
        if self.leaderless.cursor.is_some() {
            self.leaderless.repeats = true;
        } else {
            self.elect_leaderless(turn, &mut updater);
        }
        updater.into_records()
    }

    /// Runs one step of the most urgent pass that is due, and returns the records to append.
    pub(crate) fn step(&mut self, turn: &Turn<'_, '_>, removals: &Removals) -> LogRecords {
        let (now, latest) = (turn.now(), turn.latest());
        let mut updater = Updater::new(turn, removals);
        if self.leaderless.is_due(now) {
            self.elect_leaderless(turn, &mut updater);
        } else if self.reassigning.is_due(now) {
            let rest = latest.partitions_in(PartitionSet::Reassigning, self.reassigning.cursor);
            self.reassigning.advance(updater.update(rest), now, None);
        } else if self.preferred.is_due(now) {
            self.rebalance(turn, &mut updater);
        }
        updater.into_records()
    }

    fn rebalance(&mut self, turn: &Turn<'_, '_>, updater: &mut Updater<'_, '_, '_>) {
        let (now, latest, config) = (turn.now(), turn.latest(), turn.config());
        let before = self.preferred.cursor.map_or(0, |_| self.rebalanced);
        let steady = REBALANCE_LEADERSHIPS.div_ceil(config.time_divisor.get() as usize);
        let quota =
            if config.paces_rebalance { steady.max(before / STEADY_PAUSES) } else { usize::MAX };
        let (mut rest, mut last, mut moved) = (latest.partitions(self.preferred.cursor), None, 0);
        for partition in rest.by_ref().take(config.step_partitions.max(1)) {
            last = Some(partition.id());
            let first = partition.replicas().first().filter(|it| **it != partition.leader());
            if let Some(&end) = first.and_then(|it| self.warming.get(it)).filter(|it| **it > now) {
                self.retry = Some(self.retry.map_or(end, |it| it.min(end)));
            } else if first.is_some() {
                let target = Target { election: Some(Reason::Rebalance), ..Target::default() };
                moved += usize::from(updater.change(partition, target).is_some());
            }
            if moved == quota {
                break;
            }
        }
        self.rebalanced = before + moved;
        let next_step = now + REBALANCE_PAUSE.mul_f64(moved as f64 / quota as f64);
        let next_pass = now + config.leader_imbalance_check_interval;
        let cursor = rest.next().and(last);
        let retry = self.retry.take_if(|_| cursor.is_none());
        let next_pass = retry.map_or(next_pass, |it| it.max(next_step).min(next_pass));
        self.preferred.advance(cursor, next_step, Some(next_pass));
    }

    fn elect_leaderless(&mut self, turn: &Turn<'_, '_>, updater: &mut Updater<'_, '_, '_>) {
        let rest = turn.latest().partitions_in(PartitionSet::Leaderless, self.leaderless.cursor);
        let next_pass = turn.now() + turn.config().unclean_election_interval;
        self.leaderless.advance(updater.update(rest), turn.now(), Some(next_pass));
    }
}

impl Sweep {
    fn is_due(&self, now: Instant) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    fn bring_forward(&mut self, now: Instant) {
        self.repeats = self.cursor.is_some();
        self.due = self.due.map(|due| due.min(now));
    }

    fn advance(&mut self, cursor: Option<PartitionId>, step: Instant, pass: Option<Instant>) {
        self.cursor = cursor;
        self.is_unfinished = cursor.is_some() || std::mem::take(&mut self.repeats);
        self.due = if self.is_unfinished { Some(step) } else { pass };
    }
}
