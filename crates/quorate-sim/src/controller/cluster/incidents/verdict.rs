//! The judge of the verdict. Lasting or repeated harm that a controller can see has a finding that
//! names the right node, and every lasting finding is true.

use std::collections::BTreeMap;

use quorate_admin::FindingKind;

use super::doctor::Diagnosis;
use super::truth::BrokerTruth;
use super::{Run, VERDICT};
use crate::checkers::ensure;
use crate::clock::{Micros, SECOND};
use crate::controller::broker::{broker_id, broker_index};
use crate::controller::cluster::Cluster;
use crate::controller::model::NO_LEADER;
use crate::counters::Extra;
use crate::machine::node_id;

/// `doctor` prints a finding only if it lasts for its default timeout.
const PRINTED_AFTER: Micros = 5 * SECOND;
/// The time after which a failed voter must be named, and within which it must be forgotten.
const VOTER_NOTICE: Micros = 10 * SECOND;
/// A broker keeps failing if it has stopped this many times more than any other has lost copies.
const REPETITIONS: usize = 3;

/// The findings that the truth does not support, and since when.
#[derive(Default)]
pub(super) struct Doubts(BTreeMap<(FindingKind, i32), Micros>);

impl Cluster {
    pub(super) fn judge_verdict(&mut self, run: &mut Run, diagnosis: &Diagnosis) {
        for index in 0..self.brokers.len() {
            if let Some((counter, harm)) = self.harm_by_broker(run, index) {
                self.count(counter);
                let id = broker_id(index);
                let unnamed = || format!("broker {id} {harm}, but no finding names it");
                self.verify(VERDICT, ensure(diagnosis.names(id), unnamed));
            }
        }
        let of_voters = self.check_voters(run, diagnosis);
        self.verify(VERDICT, of_voters);
        if diagnosis.is_healthy {
            let of_partitions = self.check_partitions(run);
            self.verify(VERDICT, of_partitions);
        }
        let of_findings = self.check_findings(run, diagnosis);
        self.verify(VERDICT, of_findings);
    }

    /// Returns the time since which harm must have lasted to be reported, if the active controller has
    /// watched for that long. `wait` is the documented delay.
    pub(super) fn due_since(&self, run: &Run, wait: Micros) -> Option<Micros> {
        let timers = run.timers();
        let since = self.now.checked_sub(wait + timers.session + timers.notice())?;
        (run.truth.leader_since <= since).then_some(since)
    }

    /// Describes the harm for which a broker must be named by now.
    fn harm_by_broker(&self, run: &Run, index: usize) -> Option<(Extra, &'static str)> {
        let timers = run.timers();
        let own = &run.truth.brokers[index];
        if !own.has_replicas {
            return None;
        }
        // The time for a restart counts from the end of the shutdown, which can take three lag timeouts.
        let restart_end = own.terminated_at.map(|at| at + 3 * timers.lag + timers.restart());
        let may_restart = restart_end.is_some_and(|end| self.now < end + timers.notice());
        let is_due = |spell: super::truth::Spell, wait| {
            self.due_since(run, wait).is_some_and(|since| spell.holds_since(since))
        };
        if is_due(own.stuck, timers.lag) {
            Some((Extra::StallReported, "applies no metadata"))
        } else if self.keeps_failing(run, index) {
            Some((Extra::RepetitionReported, "keeps failing"))
        } else if may_restart {
            None
        } else if is_due(own.absent, timers.lag) {
            Some((Extra::DownReported, "is down"))
        } else if is_due(own.missing, 2 * timers.lag) {
            Some((Extra::MissingReported, "is out of sync"))
        } else {
            None
        }
    }

    /// Whether a broker has stopped clearly more often than the others, under this controller.
    fn keeps_failing(&self, run: &Run, index: usize) -> bool {
        let timers = run.timers();
        let truth = &run.truth;
        let Some(latest) = self.due_since(run, 0) else { return false };
        let mut stops = 0;
        let mut earliest = truth.leader_since + timers.notice();
        for &(at, is_stop) in &truth.brokers[index].outages {
            if is_stop && (earliest..=latest).contains(&at) {
                stops += 1;
            }
            // The outages of two lag timeouts count once.
            earliest = earliest.max(at + 2 * timers.lag + SECOND);
        }
        let others = truth.brokers.iter().enumerate().filter(|(other, _)| *other != index);
        let usual = others.map(|(_, other)| other.outages.len()).max().unwrap_or(0);
        let has_recovered =
            !truth.brokers[index].missing.has_held_after(self.now.saturating_sub(8 * timers.lag));
        stops >= usual + REPETITIONS && !has_recovered
    }

    fn check_voters(&mut self, run: &Run, diagnosis: &Diagnosis) -> Result<(), String> {
        let Some(since) = self.now.checked_sub(VOTER_NOTICE) else { return Ok(()) };
        for period in run.faults.of_voters(self.now, since) {
            let id = node_id(period.node).0;
            if diagnosis.voters.contains(&id) && run.truth.leader_since <= since {
                self.count(Extra::VoterReported);
                ensure(diagnosis.names(id), || format!("voter {id} has failed, but is not named"))?;
            }
        }
        Ok(())
    }

    /// Checks a clean verdict against the writes of the clients.
    fn check_partitions(&mut self, run: &Run) -> Result<(), String> {
        let timers = run.timers();
        let model = self.timeline.latest().clone();
        let lasting = self.now.saturating_sub(timers.notice());
        ensure(!run.truth.offline.holds_since(lasting), || "a partition is offline".to_owned())?;
        let is_below = run.truth.under_min_isr.holds_since(lasting);
        ensure(!is_below, || "a partition is below its minimum ISR".to_owned())?;
        let Some(due) = self.due_since(run, 2 * timers.lag) else { return Ok(()) };
        for (key, _) in run.truth.unwritable.iter().filter(|(_, since)| **since <= due) {
            let state = &model.partitions[key];
            assert_ne!(state.leader, NO_LEADER, "the verdict is clean");
            let shown = self.now.saturating_sub(2 * timers.lag + timers.notice());
            let has_symptom =
                |id: &&i32| run.truth.brokers[broker_index(**id)].symptom.holds_since(shown);
            if let Some(id) = state.isr.iter().find(has_symptom) {
                let name = model.partition_name(*key);
                return Err(format!(
                    "{name} takes no writes beside broker {id}, but the verdict is clean"
                ));
            }
            self.count(Extra::HiddenFromVerdict);
        }
        Ok(())
    }

    fn check_findings(&mut self, run: &mut Run, diagnosis: &Diagnosis) -> Result<(), String> {
        let mut findings = diagnosis.findings.clone();
        if !diagnosis.is_healthy && findings.is_empty() {
            findings.insert((FindingKind::Unknown, -1));
        }
        findings.retain(|&(kind, node)| !self.is_true(run, kind, node));
        run.doubts.0.retain(|finding, _| findings.contains(finding));
        for (kind, node) in findings {
            let since = *run.doubts.0.entry((kind, node)).or_insert(self.now);
            // A page shows each finding at once, and no delay of the evidence explains this one.
            let is_baseless = kind == FindingKind::IsolatedLeader
                && !run.truth.brokers[broker_index(node)].has_dropped_follower;
            let is_brief = self.now < since + PRINTED_AFTER && !is_baseless;
            ensure(is_brief, || format!("the finding {} of node {node} is false", kind.code()))?;
        }
        Ok(())
    }

    fn is_true(&mut self, run: &Run, kind: FindingKind, node: i32) -> bool {
        let truth = &run.truth;
        let recently = self.now.saturating_sub(run.timers().notice());
        if let Some(index) = self.brokers.iter().position(|broker| broker.id == node) {
            return self.is_true_of_broker(run, kind, index);
        }
        match kind {
            FindingKind::OfflinePartitions => truth.offline.has_held_after(recently),
            FindingKind::UnderMinIsr => truth.under_min_isr.has_held_after(recently),
            FindingKind::SingleCopy => truth.single_copy.has_held_after(recently),
            FindingKind::FrequentElections => truth.elections > 7,
            // The judge of rest checks that these end.
            FindingKind::StalledMoves | FindingKind::HarmfulMove => {
                run.faults.latest.is_some() || run.operator.has_disturbed
            }
            // A voter that keeps dropping out is remembered for two minutes.
            FindingKind::LaggingVoter => {
                let mut faults = run.faults.of_voters(0, self.now);
                faults.any(|period| node_id(period.node).0 == node)
            }
            FindingKind::VoterDown | FindingKind::StuckVoter => {
                let mut faults =
                    run.faults.of_voters(self.now.saturating_sub(VOTER_NOTICE), self.now);
                faults.any(|period| node_id(period.node).0 == node)
            }
            _ => run.faults.of_voters(self.now.saturating_sub(VOTER_NOTICE), self.now).count() > 0,
        }
    }

    fn is_true_of_broker(&mut self, run: &Run, kind: FindingKind, index: usize) -> bool {
        let timers = run.timers();
        let own = &run.truth.brokers[index];
        let ago = |time: Micros| self.now.saturating_sub(time);
        let faults_since = |since| run.faults.of_broker(index, since).count();
        match kind {
            FindingKind::StalledBroker => own.far_behind.has_held_after(ago(timers.notice())),
            FindingKind::FailedDirectory => {
                own.failed_directory.has_held_after(ago(timers.notice()))
            }
            FindingKind::FencedBroker => {
                let is_absent = own.absent.has_held_after(ago(timers.session + timers.notice()));
                is_absent && !self.is_restarting(run, index)
            }
            FindingKind::HealedBroker => {
                !own.has_replicas
                    && own.absent.has_held_after(ago(timers.session + timers.notice()))
            }
            FindingKind::UnderReplicated => {
                let recently = ago(timers.lag + timers.notice());
                let is_missing =
                    own.missing.has_held_after(recently) || own.absent.has_held_after(recently);
                (is_missing || run.truth.offline.has_held_after(recently))
                    && !self.is_restarting(run, index)
            }
            FindingKind::UnstableBroker => is_unusual(own, faults_since(0)),
            FindingKind::FalseFencing => faults_since(0) > 0,
            // The finding outlasts its cause, because the followers need time to catch up.
            FindingKind::IsolatedLeader => self.may_blame_leader(run, index),
            _ => false,
        }
    }

    /// Whether a broker is in an ordinary restart, all of which the active controller has seen.
    fn is_restarting(&self, run: &Run, index: usize) -> bool {
        let timers = run.timers();
        let own = &run.truth.brokers[index];
        let Some(terminated_at) = own.terminated_at else { return false };
        let is_first = own.outages.len() <= 1 && run.faults.latest.is_none();
        is_first
            && run.truth.leader_since < terminated_at
            && self.now < terminated_at + timers.restart()
    }
}

/// Whether a broker has repeatedly lost its copies, and has had a fault of its own or has been slow.
fn is_unusual(own: &BrokerTruth, faults: usize) -> bool {
    let stops = own.outages.iter().filter(|(_, is_stop)| *is_stop).count();
    let has_cause = faults > 0 || own.far_behind.has_held_after(0) || stops >= REPETITIONS;
    own.outages.len() >= REPETITIONS && has_cause
}
