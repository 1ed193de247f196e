//! The judge of rest. Once the faults end, the actions end. After each documented expiry or
//! operator's step, the verdict is clean.

use quorate_admin::FindingKind;
use quorate_maintenance::flags::{DEMOTED, DRAINING};
use quorate_maintenance::plans::{State, StoredPlan};

use super::plans::flag;
use super::{REST, Run};
use crate::checkers::ensure;
use crate::controller::cluster::Cluster;
use crate::controller::cluster::network::Caller;
use crate::controller::model::BROKER_RESOURCE;
use crate::facts::Facts;

/// These report past events, for an hour or for as long as those took. `verdict.rs` checks that they
/// are true.
const ABOUT_THE_PAST: [FindingKind; 2] =
    [FindingKind::FalseFencing, FindingKind::FrequentElections];

impl Cluster {
    pub(super) fn judge_rest(&mut self, run: &mut Run, facts: &Facts) {
        let timers = run.timers();
        if self.now < self.quiet_at + 2 * timers.lag {
            return;
        }
        self.end_maintenance(run, facts);
        self.follow_advice(run, facts);
        run.unrest = self.check_rest(run).err();
        if self.now > self.quiet_at + timers.longest_rest() {
            self.verify(REST, run.unrest.take().map_or(Ok(()), Err));
        }
    }

    /// Promotes the demoted brokers, and resumes a paused plan.
    fn end_maintenance(&mut self, run: &Run, facts: &Facts) {
        if self.network.is_busy(Caller::Command) {
            return;
        }
        match self.timeline.latest().demoted.first() {
            Some(&id) => self.alter_configs(facts, &[flag(DEMOTED, id, false)]),
            None => self.set_paused(run, facts, false),
        }
    }

    /// Takes the step that `stalled-moves` names, once the plan has stood still for a lag timeout. The
    /// reference run has no `doctor`, and ends all plans after the comparison.
    fn follow_advice(&mut self, run: &mut Run, facts: &Facts) {
        let is_advised = match &run.doctor.diagnosis {
            Some(diagnosis) => {
                diagnosis.has(FindingKind::StalledMoves)
                    && run.truth.changed_at + run.timers().lag < diagnosis.at
            }
            None => self.end_of_comparison(run) <= self.now,
        };
        if !is_advised || self.network.is_busy(Caller::Command) {
            return;
        }
        let metadata = run.mirror.committed();
        let is_draining =
            |id: &i32| metadata.config(BROKER_RESOURCE, &id.to_string(), DRAINING.key).is_some();
        let drained = self.brokers.iter().map(|broker| broker.id).filter(is_draining);
        let mut records = Vec::from_iter(drained.map(|id| flag(DRAINING, id, false)));
        if StoredPlan::read(&metadata).is_some() && State::read(&metadata) != State::Cancelled {
            records.push(State::Cancelled.record());
        }
        if !records.is_empty() {
            run.timeline.add(self.now, "operator", "cancels the plan, and undrains".to_owned());
            self.alter_configs(facts, &records);
        }
    }

    fn check_rest(&self, run: &Run) -> Result<(), String> {
        ensure(self.end_of_comparison(run) <= self.now, || "the comparison goes on".to_owned())?;
        self.check_recovered()?;
        let model = self.timeline.latest();
        ensure(model.plan_configs.is_empty(), || "a plan has not ended".to_owned())?;
        ensure(run.truth.unwritable.is_empty(), || "a partition takes no writes".to_owned())?;
        if !run.is_judged() {
            return Ok(());
        }
        if let Some((key, _)) =
            model.partitions.iter().find(|(_, own)| own.leader != own.replicas[0])
        {
            return Err(format!("{} lacks its preferred leader", model.partition_name(*key)));
        }
        let is_still = run.truth.changed_at + run.timers().lag <= self.now;
        ensure(is_still, || "the controller keeps writing records".to_owned())?;
        let diagnosis = run.doctor.diagnosis.as_ref().filter(|own| own.at > run.truth.changed_at);
        let diagnosis = diagnosis.ok_or("there is no current verdict")?;
        match diagnosis.findings.iter().find(|(kind, _)| !ABOUT_THE_PAST.contains(kind)) {
            Some((kind, node)) => Err(format!("the finding {} of node {node} stays", kind.code())),
            None => {
                let is_explained = diagnosis.is_healthy || !diagnosis.findings.is_empty();
                ensure(is_explained, || "the verdict is not clean, but has no finding".to_owned())
            }
        }
    }
}
