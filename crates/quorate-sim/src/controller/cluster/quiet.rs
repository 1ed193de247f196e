//! The state that the cluster must reach, and keep, once the faults have ended.

use super::Cluster;
use super::network::Caller;
use crate::checkers::ensure;
use crate::controller::checkers::records::has_left_isrs;
use crate::controller::model::NO_LEADER;
use crate::controller::plans::{RUNNING, STATE, set_state};
use crate::counters::Extra;
use crate::facts::Facts;
use crate::machine::node_id;

/// The controller forgets a broken link that no leader tries after this many lag timeouts.
const LINK_EXPIRY: u64 = 120;

impl Cluster {
    /// A remembered link can hold a demotion or a plan. They must end once it has expired.
    pub(super) fn on_broken_links(&mut self, has_any: bool) {
        let expiry = LINK_EXPIRY * self.settings.replica_lag;
        let so_far = self.now.saturating_sub(self.quiet_at);
        self.link_delay = if has_any { expiry } else { so_far.min(expiry) };
    }

    /// Takes the next step once the controller has done all that it must. First the absent broker
    /// returns. Then an operator forces elections where a copy that was needed is gone.
    pub(super) fn recover(&mut self, facts: &Facts) {
        let state = self.timeline.latest().plan_configs.get(STATE);
        if state.is_some_and(|it| it == "paused" || it == "interrupted") {
            let request = set_state(RUNNING, &mut self.random);
            self.call(facts, Caller::Operator, request);
        }
        let mut leaderless = self.history.last_candidates().map(|(key, _)| key).peekable();
        let has_work = self.absent.is_some() || leaderless.peek().is_some();
        if !has_work || self.network.is_busy(Caller::Operator) || self.check_recovered().is_err() {
            return;
        }
        let leaderless: Vec<_> = leaderless.collect();
        if self.absent.take().is_some() {
            self.count(Extra::AbsentBrokerReturns);
        } else {
            self.count(Extra::OperatorElection);
            let request = self.admin.force_elections(self.timeline.latest(), &leaderless);
            self.call(facts, Caller::Operator, request);
        }
    }

    /// All brokers except the absent one are active, and every partition that is due has a leader.
    pub(super) fn check_recovered(&self) -> Result<(), String> {
        let model = self.timeline.latest();
        for (index, broker) in self.brokers.iter().enumerate() {
            let (id, phase, registration) =
                (broker.id, broker.phase, model.brokers.get(&broker.id));
            let is_right = match self.absent == Some(index) {
                true => registration.is_none_or(|it| it.is_fenced) && has_left_isrs(model, id),
                false => broker.is_active(model),
            };
            ensure(is_right, || {
                format!("broker {id} is {phase:?} with the registration {registration:?}")
            })?;
            ensure(broker.assign_directories().is_none(), || {
                format!("the metadata lacks directory assignments of broker {id}")
            })?;
        }
        self.availability().due().next().map_or(Ok(()), |(key, last)| {
            let state = &model.partitions[&key];
            Err(format!("{key:?} gets no leader from its last ISR and ELR {last:?}: {state:?}"))
        })
    }

    pub(super) fn check_settled(&self, nodes: &[usize]) -> Result<(), String> {
        self.check_recovered()?;
        self.check_requests_ended(nodes)?;
        ensure(self.absent.is_none(), || "a broker is still away".to_owned())?;
        let model = self.timeline.latest();
        ensure(model.plan_configs.is_empty(), || {
            format!("a plan has not ended: {:?}", model.plan_configs)
        })?;
        for (key, state) in &model.partitions {
            ensure(state.leader != NO_LEADER && state.isr.len() == state.replicas.len(), || {
                format!("{key:?} lacks a leader or a full ISR: {state:?}")
            })?;
            ensure(!model.should_hand_over(state), || format!("{key:?} has a demoted leader"))?;
            ensure(!state.is_reassigning(), || format!("{key:?} is still moving: {state:?}"))?;
        }
        for id in nodes.iter().map(|node| node_id(*node).0) {
            let is_registered = model.controllers.contains_key(&id);
            ensure(is_registered == self.settings.has_controller_registration(), || {
                let version = self.settings.metadata_version;
                format!(
                    "controller {id} has registered={is_registered} at metadata.version {version}"
                )
            })?;
        }
        Ok(())
    }
}
