//! The replicas of a new topic: given in the request, or chosen by the placer.

use std::collections::{BTreeMap, BTreeSet};

use quorate_wire::message::CreatableTopic;

use crate::ControllerConfig;
use crate::active::Active;
use crate::error::{ApiError, code};
use crate::placement::{Candidate, Placer, is_cordoned};
use crate::turn::Turn;

/// The partition count or replication factor that selects the default.
const DEFAULT: i16 = -1;

/// The valid layout of a new topic. Automatic replicas are chosen later, after the size checks.
pub(super) struct Layout<'a> {
    pub(super) partitions: usize,
    pub(super) replication_factor: usize,
    /// The replicas by partition index. Empty for an automatic assignment.
    manual: BTreeMap<i32, &'a [i32]>,
}

/// The registered brokers, as read once for a request.
pub(super) struct Assigner {
    registered: BTreeSet<i32>,
    cordoned: BTreeSet<i32>,
    active: BTreeSet<i32>,
    placer: Placer,
}

/// The number of partitions that a topic asks for, or 0 if that number is invalid.
pub(super) fn requested_partitions(config: &ControllerConfig, topic: &CreatableTopic) -> usize {
    let is_default = topic.num_partitions == i32::from(DEFAULT);
    let count = if is_default { config.num_partitions } else { topic.num_partitions };
    match topic.assignments.len() {
        0 => usize::try_from(count).unwrap_or(0),
        assigned => assigned,
    }
}

impl Assigner {
    pub(super) fn new(controller: &Active, turn: &mut Turn<'_, '_>) -> Assigner {
        let seed = turn.random();
        let latest = turn.latest();
        let [mut registered, mut cordoned, mut active] = [const { BTreeSet::new() }; 3];
        let mut candidates = Vec::new();
        for broker in latest.brokers() {
            let id = broker.id();
            let is_active = controller.is_active_broker(latest, id);
            registered.insert(id);
            active.extend(is_active.then_some(id));
            // The flag stays set after the shutdown, when the broker counts as any fenced one.
            let is_shutting_down = broker.in_controlled_shutdown() && !broker.is_fenced();
            if is_cordoned(broker) {
                cordoned.insert(id);
            } else if !is_shutting_down {
                candidates.push(Candidate { id, rack: broker.rack(), is_active });
            }
        }
        Assigner { registered, cordoned, active, placer: Placer::new(candidates.into_iter(), seed) }
    }

    pub(super) fn layout<'a>(
        &self,
        config: &ControllerConfig,
        topic: &'a CreatableTopic,
    ) -> Result<Layout<'a>, ApiError> {
        if topic.assignments.is_empty() {
            return self.automatic(config, topic);
        }
        let conflict = if topic.replication_factor != DEFAULT {
            "replication factor"
        } else if topic.num_partitions != i32::from(DEFAULT) {
            "numPartitions"
        } else {
            let layout = self.manual(topic);
            return layout.map_err(|text| ApiError::new(code::INVALID_REPLICA_ASSIGNMENT, text));
        };
        let message = format!(
            "A manual partition assignment was specified, but {conflict} was not set to -1."
        );
        Err(ApiError::new(code::INVALID_REQUEST, message))
    }

    /// Returns the replicas and the ISR of a partition. The ISR is never empty.
    pub(super) fn assign(&mut self, layout: &Layout<'_>, partition: i32) -> (Vec<i32>, Vec<i32>) {
        let replicas = match layout.manual.get(&partition) {
            Some(replicas) => replicas.to_vec(),
            None => self.placer.place(layout.replication_factor),
        };
        let isr = replicas.iter().copied().filter(|id| self.active.contains(id)).collect();
        (replicas, isr)
    }

    fn automatic(
        &self,
        config: &ControllerConfig,
        topic: &CreatableTopic,
    ) -> Result<Layout<'static>, ApiError> {
        let factor = match topic.replication_factor {
            DEFAULT => config.default_replication_factor,
            factor => factor,
        };
        let Ok(replication_factor @ 1..) = usize::try_from(factor) else {
            let message =
                "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(ApiError::new(code::INVALID_REPLICATION_FACTOR, message));
        };
        let partitions = requested_partitions(config, topic);
        if partitions == 0 {
            let message = "Number of partitions was set to an invalid non-positive value.";
            return Err(ApiError::new(code::INVALID_PARTITIONS, message));
        }
        self.placer.check(replication_factor).map_err(|reason| {
            let message = format!("Unable to replicate the partition {factor} time(s): {reason}");
            ApiError::new(code::INVALID_REPLICATION_FACTOR, message)
        })?;
        Ok(Layout { partitions, replication_factor, manual: BTreeMap::new() })
    }

    fn manual<'a>(&self, topic: &'a CreatableTopic) -> Result<Layout<'a>, String> {
        let replication_factor = topic.assignments[0].broker_ids.len();
        let mut manual = BTreeMap::new();
        for assignment in &topic.assignments {
            let (index, replicas) = (assignment.partition_index, assignment.broker_ids.as_slice());
            if manual.insert(index, replicas).is_some() {
                return Err(format!(
                    "Found multiple manual partition assignments for partition {index}"
                ));
            }
            self.check_replicas(replicas, replication_factor)
                .map_err(|fault| format!("The manual partition assignment includes {fault}."))?;
            if !replicas.iter().any(|id| self.active.contains(id)) {
                return Err(format!(
                    "All brokers specified in the manual partition assignment for partition \
                     {index} are fenced or in controlled shutdown."
                ));
            }
        }
        if manual.keys().zip(0..).any(|(index, expected)| *index != expected) {
            return Err("partitions should be a consecutive 0-based integer sequence".to_owned());
        }
        Ok(Layout { partitions: manual.len(), replication_factor, manual })
    }

    fn check_replicas(&self, replicas: &[i32], expected: usize) -> Result<(), String> {
        if replicas.is_empty() {
            return Err("an empty replica list".to_owned());
        }
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        let mut previous = None;
        for id in sorted {
            if !self.registered.contains(&id) {
                return Err(format!("broker {id}, but no such broker is registered"));
            }
            if self.cordoned.contains(&id) {
                return Err(format!("broker {id}, but all its log directories are cordoned"));
            }
            if previous.replace(id) == Some(id) {
                return Err(format!("the broker {id} more than once"));
            }
        }
        if replicas.len() != expected {
            return Err(format!(
                "a partition with {} replica(s), but this is not consistent with previous \
                 partitions, which have {expected} replica(s)",
                replicas.len()
            ));
        }
        Ok(())
    }
}
