//! The state that the cluster must reach, and keep, once the faults have ended.

use super::Cluster;
use crate::checkers::ensure;
use crate::controller::broker::Phase;
use crate::controller::model::NO_LEADER;
use crate::machine::node_id;

impl Cluster {
    pub(super) fn check_settled(&self, nodes: &[usize]) -> Result<(), String> {
        self.check_requests_ended(nodes)?;
        let model = self.timeline.latest();
        for broker in &self.brokers {
            let (id, phase) = (broker.id, broker.phase);
            let registration = broker.epoch.and_then(|epoch| model.registration(id, epoch));
            let is_active = registration.is_some() && model.is_active(id);
            ensure(phase == Phase::Running && is_active, || {
                format!("broker {id} is {phase:?} with the registration {registration:?}")
            })?;
            ensure(broker.assign_directories().is_none(), || {
                format!("the metadata lacks directory assignments of broker {id}")
            })?;
        }
        for (key, state) in &model.partitions {
            ensure(state.leader != NO_LEADER && state.isr.len() == state.replicas.len(), || {
                format!("{key:?} lacks a leader or a full ISR: {state:?}")
            })?;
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
