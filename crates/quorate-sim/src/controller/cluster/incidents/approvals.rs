//! The judge of approvals. After a stop that `can-stop` has approved, and with no further fault, no
//! partition of that broker loses its writes beyond what the operator has accepted. In a cluster that
//! nothing has disturbed, the command approves.

use std::collections::{BTreeMap, BTreeSet};

use quorate_maintenance::stopping::{Affected, Impact};

use super::truth::BrokerTruth;
use super::{APPROVALS, Run};
use crate::clock::Micros;
use crate::controller::broker::{Phase, broker_id, broker_index};
use crate::controller::cluster::Cluster;
use crate::controller::incidents::script::BrokerFault;
use crate::controller::model::PartitionKey;
use crate::counters::Extra;

pub(super) struct Approval {
    broker: usize,
    at: Micros,
    /// The partitions that must keep their writes, each with its unwritable time that no work explains.
    partitions: BTreeMap<PartitionKey, Micros>,
    /// The brokers with a fault that no controller could have seen yet.
    hidden: BTreeSet<usize>,
    /// The ends of each such link.
    hidden_links: Vec<[usize; 2]>,
    has_stopped: bool,
    was_slow: bool,
    was_misled: bool,
}

impl Cluster {
    pub(super) fn on_approval(&mut self, run: &mut Run, broker: usize, impact: &Impact) {
        let model = self.timeline.latest();
        let key_of = |own: &Affected| Some((model.topic_id(&own.topic)?, own.partition));
        // The operator accepts what follows from the replication factor, whatever is announced.
        let is_unavoidable = |key: &PartitionKey| {
            let replicas = &model.partitions[key].replicas;
            replicas.iter().filter(|id| **id != broker_id(broker)).count() < model.min_isr(*key)
        };
        let mut announced =
            BTreeSet::from_iter(model.partitions.keys().copied().filter(is_unavoidable));
        // A leader that has stalled, or has not learned of its fencing, can take writes for a while.
        let keeps_up = |id: &&i32| run.truth.brokers[broker_index(**id)].far_behind.since.is_none();
        let is_below_minimum = |key: &PartitionKey| {
            let isr = &model.partitions[key].isr;
            !isr.contains(&broker_id(broker))
                && isr.iter().filter(keeps_up).count() < model.min_isr(*key)
        };
        let prolonged = impact.prolonged.partitions.iter().filter_map(key_of);
        announced.extend(prolonged.filter(is_below_minimum));
        // Another broker's older fault can still end the writes of a partition that has no replica
        // here. No refusal would have prevented that.
        let hosted = model.partitions.iter();
        let hosted = hosted.filter(|(_, state)| state.replicas.contains(&broker_id(broker)));
        let writable =
            hosted.map(|(key, _)| key).filter(|key| !run.truth.unwritable.contains_key(key));
        let partitions = writable.filter(|key| !announced.contains(key)).map(|key| (*key, 0));
        let visible_since = self.now.saturating_sub(run.timers().notice());
        let hidden = (0..self.brokers.len()).filter(|index| {
            let mut faults = run.faults.of_broker(*index, self.now);
            let is_faulty = faults
                .any(|fault| !matches!(fault, BrokerFault::Unreadable | BrokerFault::BrokenLink));
            is_faulty && !run.truth.brokers[*index].symptom.holds_since(visible_since)
        });
        let broken = run.faults.links.iter().filter(|(_, until)| self.now < *until);
        let hidden_links =
            broken.map(|(ends, _)| *ends).filter(|ends| !self.is_link_known(run, *ends));
        run.approval = Some(Approval {
            broker,
            at: self.now,
            partitions: partitions.collect(),
            hidden: hidden.collect(),
            hidden_links: hidden_links.collect(),
            has_stopped: false,
            was_slow: false,
            was_misled: false,
        });
    }

    /// Whether an ISR shows a broken link, or has shown it to the active controller for long and
    /// without any other explanation.
    fn is_link_known(&self, run: &Run, [first, second]: [usize; 2]) -> bool {
        let timers = run.timers();
        let truth = &run.truth;
        let is_only_cause = run.faults.has_only_links()
            && run
                .faults
                .links
                .iter()
                .all(|(ends, _)| ends.contains(&first) && ends.contains(&second))
            && truth.brokers.iter().all(|own| own.stopped_at.is_none());
        [(first, second), (second, first)].into_iter().any(|(leader, follower)| {
            let lacks = truth.brokers[leader].lacks[&broker_id(follower)];
            let was_long = lacks.latest().is_some_and(|(began, ended)| {
                let is_same_fault = run.faults.latest.is_some_and(|latest| latest <= began);
                is_same_fault && truth.leader_since <= began && began + 2 * timers.lag <= ended
            });
            lacks.holds_since(self.now.saturating_sub(timers.notice()))
                || (was_long && is_only_cause)
        })
    }

    pub(super) fn on_refusal(&mut self, run: &Run, id: i32) {
        let has_had_fault =
            run.faults.latest.is_some() || run.faults.of_voters(0, self.now).count() > 0;
        let has_had_work = run.operator.has_disturbed || run.operator.created_topics > 0;
        let is_behind = |own: &BrokerTruth| own.far_behind.has_held_after(0);
        if !has_had_fault && !has_had_work && !run.truth.brokers.iter().any(is_behind) {
            self.verify(APPROVALS, Err(format!("broker {id} cannot stop in a healthy cluster")));
        }
    }

    pub(super) fn judge_approval(&mut self, run: &mut Run) {
        let Some(mut approval) = run.approval.take() else { return };
        let timers = run.timers();
        let is_down = self.brokers[approval.broker].phase == Phase::Down;
        approval.has_stopped |= is_down;
        let has_returned = approval.has_stopped && !is_down;
        let has_new_fault = run.faults.latest.is_some_and(|latest| latest >= approval.at);
        let failed_voters = run.faults.of_voters(self.now, self.now).map(|period| period.node);
        let has_lost_quorum = BTreeSet::from_iter(failed_voters).len() > 1;
        if has_returned || has_new_fault || has_lost_quorum {
            return;
        }
        let model = self.timeline.latest().clone();
        // A change of the active controller can delay the new leaders by a session.
        let limit = timers.session + timers.notice();
        for (key, unexplained) in &mut approval.partitions {
            let Some(since) = run.truth.unwritable.get(key) else {
                *unexplained = 0;
                continue;
            };
            let mut replicas = model.partitions[key].replicas.iter().map(|id| broker_index(*id));
            if replicas.clone().any(|index| run.hosts[index].worked_at == self.now) {
                if self.now > since + limit && !std::mem::replace(&mut approval.was_slow, true) {
                    self.count(Extra::SlowTakeover);
                }
                continue;
            }
            *unexplained += timers.tick;
            if *unexplained <= limit {
                continue;
            }
            let has_both = |ends: &[usize; 2]| {
                ends.iter().all(|end| replicas.clone().any(|index| index == *end))
            };
            if approval.hidden_links.iter().any(has_both)
                || replicas.any(|index| approval.hidden.contains(&index))
            {
                if !std::mem::replace(&mut approval.was_misled, true) {
                    self.count(Extra::HiddenAtStop);
                }
                continue;
            }
            let what = format!(
                "{} takes no writes after the approved stop of broker {}: {:?}",
                model.partition_name(*key),
                broker_id(approval.broker),
                model.partitions[key]
            );
            return self.verify(APPROVALS, Err(what));
        }
        run.approval = Some(approval);
    }
}
