//! What has really happened to the brokers and partitions. No product code contributes to it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Epoch, Offset};
use quorate_wire::Uuid;

use super::Run;
use crate::clock::Micros;
use crate::controller::broker::{Phase, broker_index};
use crate::controller::cluster::Cluster;
use crate::controller::model::{Model, NO_LEADER, PartitionKey};
use crate::counters::Extra;
use crate::facts::Facts;

/// A fact that comes and goes.
#[derive(Clone, Copy, Default)]
pub(super) struct Spell {
    /// The start of the period in which it holds now.
    pub(super) since: Option<Micros>,
    /// The last time at which it held.
    last: Option<Micros>,
    /// The start of the period that includes `last`.
    began: Micros,
}

impl Spell {
    fn update(&mut self, now: Micros, holds: bool) {
        if holds {
            self.began = *self.since.get_or_insert(now);
            self.last = Some(now);
        } else {
            self.since = None;
        }
    }

    pub(super) fn holds_since(self, time: Micros) -> bool {
        self.since.is_some_and(|since| since <= time)
    }

    pub(super) fn has_held_after(self, time: Micros) -> bool {
        self.last.is_some_and(|last| last >= time)
    }

    /// Returns the start and the end of its latest period.
    pub(super) fn latest(self) -> Option<(Micros, Micros)> {
        Some((self.began, self.last?))
    }

    /// Returns the start of its latest period, if that has lasted until `time`.
    pub(super) fn start_if_held_after(self, time: Micros) -> Option<Micros> {
        self.has_held_after(time).then_some(self.began)
    }
}

#[derive(Clone, Default)]
pub(super) struct BrokerTruth {
    /// Its process is down, or cannot reach the controllers.
    pub(super) absent: Spell,
    /// It is in service, and lacks committed metadata.
    pub(super) behind: Spell,
    /// It has been behind for a session timeout.
    pub(super) far_behind: Spell,
    /// It is in service and behind, and its offset stands still.
    pub(super) stuck: Spell,
    /// A partition has a leader, and lacks this broker's copy.
    pub(super) missing: Spell,
    /// A directory has failed, or the metadata still has replicas in one that was replaced.
    pub(super) failed_directory: Spell,
    /// Its heartbeats or the metadata log show that something is wrong with it.
    pub(super) symptom: Spell,
    /// The controllers cannot read its disks.
    pub(super) unreadable: Spell,
    /// For each active follower, whether a partition that this broker leads lacks it.
    pub(super) lacks: BTreeMap<i32, Spell>,
    pub(super) has_replicas: bool,
    pub(super) has_dropped_follower: bool,
    /// The times at which it lost copies, and whether it had stopped or was cut off.
    pub(super) outages: Vec<(Micros, bool)>,
    /// The time of its last stop, and of its last SIGTERM.
    pub(super) stopped_at: Option<Micros>,
    pub(super) terminated_at: Option<Micros>,
    metadata_end: Offset,
    is_active: bool,
}

impl BrokerTruth {
    pub(super) fn on_stop(&mut self, now: Micros, is_orderly: bool) {
        self.stopped_at = Some(now);
        if is_orderly {
            self.terminated_at = Some(now);
        }
    }
}

#[derive(Default)]
pub(super) struct Truth {
    pub(super) brokers: Vec<BrokerTruth>,
    /// The partitions that acknowledge no write, and since when.
    pub(super) unwritable: BTreeMap<PartitionKey, Micros>,
    pub(super) offline: Spell,
    pub(super) under_min_isr: Spell,
    pub(super) single_copy: Spell,
    /// The time at which the quorum's latest leader was elected, or now if there is none.
    pub(super) leader_since: Micros,
    /// The last time at which a leader had long enough served to commit what it inherited.
    pub(super) settled_at: Micros,
    pub(super) elections: usize,
    leader_epoch: Epoch,
    voters: BTreeSet<i32>,
    /// The commit time of the last record that was not a NoOpRecord.
    pub(super) changed_at: Micros,
}

/// What the partitions show about one broker.
#[derive(Clone, Default)]
struct Copies {
    has_any: bool,
    lacks_any: bool,
    /// The active followers that are missing in the partitions that it leads.
    dropped: BTreeSet<i32>,
}

impl Truth {
    pub(super) fn new(brokers: usize) -> Truth {
        Truth { brokers: vec![BrokerTruth::default(); brokers], ..Truth::default() }
    }

    fn observe_partitions(&mut self, now: Micros, model: &Model) -> Vec<Copies> {
        let mut copies = vec![Copies::default(); self.brokers.len()];
        let mut is_any_offline = false;
        let mut is_any_below = false;
        let mut is_any_single = false;
        for (key, state) in &model.partitions {
            let is_online = state.leader != NO_LEADER;
            is_any_offline |= !is_online;
            is_any_below |= is_online && state.isr.len() < model.min_isr(*key);
            is_any_single |= is_online && state.isr.len() == 1 && state.replicas.len() > 2;
            for id in state.replicas.iter().filter(|id| !state.adding.contains(id)) {
                copies[broker_index(*id)].has_any = true;
                if is_online && !state.isr.contains(id) {
                    copies[broker_index(*id)].lacks_any = true;
                    if model.is_active(*id) {
                        copies[broker_index(state.leader)].dropped.insert(*id);
                    }
                }
            }
        }
        self.offline.update(now, is_any_offline);
        self.under_min_isr.update(now, is_any_below);
        self.single_copy.update(now, is_any_single);
        copies
    }
}

impl Run {
    /// Ends the harms that a committed batch has cured. The next batch can bring them back before
    /// the next tick, and a clean verdict between the two batches is true.
    pub(in crate::controller::cluster) fn end_cured_harms(&mut self, now: Micros, model: &Model) {
        let mut is_any_offline = false;
        let mut is_any_below = false;
        for (key, state) in &model.partitions {
            let is_online = state.leader != NO_LEADER;
            is_any_offline |= !is_online;
            is_any_below |= is_online && state.isr.len() < model.min_isr(*key);
        }
        if !is_any_offline {
            self.truth.offline.update(now, false);
        }
        if !is_any_below {
            self.truth.under_min_isr.update(now, false);
        }
    }
}

impl Cluster {
    pub(super) fn observe_truth(&mut self, run: &mut Run, facts: &Facts) {
        self.observe_quorum(run, facts);
        let now = self.now;
        for index in 0..self.brokers.len() {
            let is_refused = now < run.faults.wrong_password_until;
            let is_unreadable = is_refused || !self.describes_log_dirs(run, index);
            run.truth.brokers[index].unreadable.update(now, is_unreadable);
        }
        let model = self.timeline.latest();
        let timers = run.timers();
        let truth = &mut run.truth;
        for (key, state) in &model.partitions {
            // A deposed leader can still acknowledge, but clients find it only through a leader.
            let has_written = |id: &i32| {
                let replica = self.brokers[broker_index(*id)].replicas.get(key);
                replica.is_some_and(|replica| replica.acknowledged_at == now)
            };
            if state.leader != NO_LEADER && state.replicas.iter().any(has_written) {
                truth.unwritable.remove(key);
            } else {
                truth.unwritable.entry(*key).or_insert(now);
            }
        }
        let copies = truth.observe_partitions(now, model);
        let end = facts.leader().map_or(Offset::ZERO, |node| facts.nodes[node].high_watermark);
        for ((own, broker), copies) in truth.brokers.iter_mut().zip(&self.brokers).zip(copies) {
            let is_absent = broker.phase == Phase::Down || now < broker.outages.controller;
            let is_behind = broker.is_serving() && broker.metadata_end < end;
            let has_advanced = own.metadata_end != broker.metadata_end;
            let is_running = broker.phase == Phase::Running && !is_absent;
            let has_failed_directory = broker.failed_directory.is_some();
            own.metadata_end = broker.metadata_end;
            own.has_replicas = copies.has_any;
            own.absent.update(now, is_absent);
            own.behind.update(now, is_behind);
            own.far_behind.update(now, own.behind.holds_since(now.saturating_sub(timers.session)));
            own.stuck.update(now, is_running && is_behind && !has_advanced);
            let is_replaced = |id: Uuid| broker.has_formatted(id) && !broker.has_directory(id);
            let mut assigned = model.partitions.values().filter_map(|it| it.directory(broker.id));
            let awaits_replicas = broker.has_new_disk() && assigned.any(is_replaced);
            own.failed_directory.update(now, has_failed_directory || awaits_replicas);
            let was_active = std::mem::replace(&mut own.is_active, model.is_active(broker.id));
            let has_left = was_active && !own.is_active && copies.has_any;
            let is_dropped = own.is_active && copies.lacks_any && own.missing.since.is_none();
            if has_left || is_dropped {
                own.outages.push((now, !is_running));
            }
            own.missing.update(now, copies.lacks_any);
            for id in self.brokers.iter().map(|other| other.id) {
                own.lacks.entry(id).or_default().update(now, copies.dropped.contains(&id));
            }
            // One missing follower is as likely to be at fault as its leader.
            let is_isolated = copies.dropped.len() >= 2;
            own.symptom.update(now, is_absent || is_behind || has_failed_directory || is_isolated);
        }
        run.timeline.on_unwritable(now, run.truth.unwritable.len());
    }

    fn observe_quorum(&mut self, run: &mut Run, facts: &Facts) {
        let truth = &mut run.truth;
        let Some(leader) = facts.leader().map(|node| &facts.nodes[node]) else {
            truth.leader_since = self.now;
            return;
        };
        if leader.role_epoch != truth.leader_epoch {
            truth.leader_epoch = leader.role_epoch;
            truth.leader_since = self.now;
            truth.elections += 1;
            run.timeline.add(self.now, "quorum", format!("controller {} is active", leader.id));
        } else if truth.leader_since + run.shape.timers.heartbeat < self.now {
            truth.settled_at = self.now;
        }
        let voters = BTreeSet::from_iter(facts.voters.ids().map(|id| id.0));
        if !truth.voters.is_empty() && !voters.is_subset(&truth.voters) {
            self.count(Extra::VoterReplaced);
            run.timeline.add(self.now, "action", format!("the voters are now {voters:?}"));
        }
        truth.voters = voters;
    }
}
