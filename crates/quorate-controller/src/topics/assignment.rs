//! The replicas of new partitions: given in the request, or chosen by the placer.

use std::collections::BTreeMap;

use quorate_maintenance::leaders::{Candidates, Reason, Standing, choose};
use quorate_maintenance::links::Failures;
use quorate_maintenance::replicas::is_cordoned;
use quorate_wire::Uuid;
use quorate_wire::message::{CreatableTopic, CreatePartitionsTopic};
use quorate_wire::metadata::{MetadataRecord, PartitionRecord};

use super::placement::{Candidate, Placer, default_directory};
use crate::brokers::Brokers;
use crate::settings::ControllerConfig;
use crate::turn::error::{ApiError, code};
use crate::turn::{Sink, Turn};

/// The partition count or replication factor that selects the default.
const DEFAULT: i16 = -1;

/// The valid layout of new partitions. Automatic replicas are chosen later, after the size checks.
pub(super) struct Layout<'a> {
    /// The index of the first new partition.
    first: i32,
    pub(super) partitions: usize,
    pub(super) replication_factor: usize,
    /// The replicas by partition index. Empty for an automatic assignment.
    manual: BTreeMap<i32, &'a [i32]>,
}

/// The registered brokers, as read once for a request.
pub(crate) struct Assigner {
    /// Sorted by id.
    brokers: Vec<Registered>,
    /// The rank of each broker, by id. It is empty unless one is demoted, since nothing else moves
    /// the leadership of a new partition.
    standings: BTreeMap<i32, Standing>,
    broken_links: Failures,
    has_directories: bool,
    placer: Placer,
    /// The last partition, whose lists the next one reuses.
    partition: MetadataRecord,
}

#[derive(Clone, Copy)]
struct Registered {
    id: i32,
    is_active: bool,
    is_cordoned: bool,
    /// The directory of its new replicas.
    directory: Uuid,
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
    pub(crate) fn new(state: &Brokers, turn: &mut Turn<'_, '_>) -> Assigner {
        let seed = turn.random();
        let latest = turn.latest();
        let count = latest.summary().broker_count();
        let (mut brokers, mut candidates) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for broker in latest.brokers() {
            let (id, is_cordoned) = (broker.id(), is_cordoned(broker));
            let is_active = state.is_active(broker);
            let directory = default_directory(Some(broker));
            brokers.push(Registered { id, is_active, is_cordoned, directory });
            // The flag stays set after the shutdown, when the broker counts as any fenced one.
            let is_shutting_down = broker.in_controlled_shutdown() && !broker.is_fenced();
            if !is_cordoned && !is_shutting_down && !state.draining().contains(&id) {
                candidates.push(Candidate { id, rack: broker.rack(), is_active });
            }
        }
        let partition =
            PartitionRecord { leader_epoch: 0, partition_epoch: 0, ..Default::default() };
        let removals = state.removals();
        let mut standings = BTreeMap::new();
        if !removals.demoted.is_empty() {
            standings
                .extend(brokers.iter().map(|broker| (broker.id, removals.standing(broker.id))));
        }
        Assigner {
            standings,
            broken_links: removals.broken_links.clone(),
            brokers,
            has_directories: turn.metadata_version().supports_directories(),
            placer: Placer::new(candidates.into_iter(), seed),
            partition: MetadataRecord::Partition(partition),
        }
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
            return self.manual(topic);
        };
        let message = format!(
            "A manual partition assignment was specified, but {conflict} was not set to -1."
        );
        Err(ApiError::new(code::INVALID_REQUEST, message))
    }

    /// Returns the layout of the partitions that CreatePartitions adds from index `first` on.
    pub(super) fn extension<'a>(
        &self,
        topic: &'a CreatePartitionsTopic,
        first: i32,
        replication_factor: usize,
    ) -> Result<Layout<'a>, ApiError> {
        let mut manual = BTreeMap::new();
        for (index, assignment) in (first..topic.count).zip(topic.assignments.iter().flatten()) {
            self.check_new_partition(index, &assignment.broker_ids, replication_factor)?;
            manual.insert(index, assignment.broker_ids.as_slice());
        }
        if topic.assignments.is_none() {
            let result = self.placer.check(replication_factor);
            result.map_err(|reason| ApiError::new(code::INVALID_REPLICATION_FACTOR, reason))?;
        }
        Ok(Layout { first, partitions: (first..topic.count).len(), replication_factor, manual })
    }

    /// Places the partitions of a layout and adds their records. No ISR is empty.
    pub(super) fn add_records(
        &mut self,
        topic_id: Uuid,
        layout: &Layout<'_>,
        sink: Sink<'_>,
    ) -> Result<(), ApiError> {
        for index in (layout.first..).take(layout.partitions) {
            if let MetadataRecord::Partition(record) = &mut self.partition {
                match layout.manual.get(&index) {
                    Some(replicas) => (*replicas).clone_into(&mut record.replicas),
                    None => self.placer.place(layout.replication_factor, &mut record.replicas),
                }
                record.isr.clear();
                record.directories.clear();
                for broker in record.replicas.iter().filter_map(|&id| find(&self.brokers, id)) {
                    if broker.is_active {
                        record.isr.push(broker.id);
                    }
                    if self.has_directories {
                        record.directories.push(broker.directory);
                    }
                }
                (record.topic_id, record.partition_id) = (topic_id, index);
                // Kafka's choice counts as the leader so far. The ISR has only active brokers.
                let PartitionRecord { replicas, isr, .. } = &*record;
                let candidates =
                    Candidates { replicas, isr, elr: &[], last_known: &[], leader: isr[0] };
                let standing =
                    |id| self.standings.get(&id).copied().unwrap_or(Standing::of_kafka(true));
                record.leader =
                    choose(Reason::CLEAN, candidates, &self.broken_links, standing).leader();
            }
            sink(&self.partition)?;
        }
        Ok(())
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
        Ok(Layout { first: 0, partitions, replication_factor, manual: BTreeMap::new() })
    }

    fn manual<'a>(&self, topic: &'a CreatableTopic) -> Result<Layout<'a>, ApiError> {
        let replication_factor = topic.assignments[0].broker_ids.len();
        let mut manual = BTreeMap::new();
        for assignment in &topic.assignments {
            let (index, replicas) = (assignment.partition_index, assignment.broker_ids.as_slice());
            if manual.insert(index, replicas).is_some() {
                return Err(invalid(format!(
                    "Found multiple manual partition assignments for partition {index}"
                )));
            }
            self.check_new_partition(index, replicas, replication_factor)?;
        }
        if manual.keys().zip(0..).any(|(index, expected)| *index != expected) {
            return Err(invalid("partitions should be a consecutive 0-based integer sequence"));
        }
        Ok(Layout { first: 0, partitions: manual.len(), replication_factor, manual })
    }

    fn check_new_partition(
        &self,
        index: i32,
        replicas: &[i32],
        expected: usize,
    ) -> Result<(), ApiError> {
        self.check_replicas(replicas, expected)?;
        if replicas.iter().any(|&id| find(&self.brokers, id).is_some_and(|it| it.is_active)) {
            return Ok(());
        }
        Err(invalid(format!(
            "All brokers specified in the manual partition assignment for partition {index} are \
             fenced or in controlled shutdown."
        )))
    }

    /// Checks that a list has `expected` different brokers that can receive replicas.
    pub(crate) fn check_replicas(&self, replicas: &[i32], expected: usize) -> Result<(), ApiError> {
        self.check_list(replicas, expected)
            .map_err(|fault| invalid(format!("The manual partition assignment includes {fault}.")))
    }

    fn check_list(&self, replicas: &[i32], expected: usize) -> Result<(), String> {
        if replicas.is_empty() {
            return Err("an empty replica list".to_owned());
        }
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        let mut previous = None;
        for id in sorted {
            let Some(broker) = find(&self.brokers, id) else {
                return Err(format!("broker {id}, but no such broker is registered"));
            };
            if broker.is_cordoned {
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

fn find(brokers: &[Registered], id: i32) -> Option<&Registered> {
    // Ids are usually consecutive.
    let guess = id.wrapping_sub(brokers.first()?.id).cast_unsigned() as usize;
    let search = || brokers.get(brokers.binary_search_by_key(&id, |broker| broker.id).ok()?);
    brokers.get(guess).filter(|broker| broker.id == id).or_else(search)
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(code::INVALID_REPLICA_ASSIGNMENT, message)
}
