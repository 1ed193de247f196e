//! The committed metadata, replayed from the records without `quorate-metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_core::Offset;
use quorate_wire::Uuid;
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord, PartitionRecord};

use super::plans::{self, Moves, THROTTLED};

/// A topic id and a partition index.
pub(super) type PartitionKey = (Uuid, i32);

pub(super) const NO_LEADER: i32 = -1;
pub(super) const MIN_ISR: &str = "min.insync.replicas";
pub(super) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
pub(super) const DEMOTED: &str = "quorate.demoted";
pub(super) const BROKEN_LINKS: &str = "quorate.broken.links";
pub(super) const TRANSACTION_TOPIC: &str = "__transaction_state";
const LEADER_UNCHANGED: i32 = -2;
pub(super) const UNASSIGNED: Uuid = Uuid(1u128.to_be_bytes());
pub(super) const ELR_FEATURE: &str = "eligible.leader.replicas.version";
pub(super) const TOPIC_RESOURCE: i8 = 2;
pub(super) const BROKER_RESOURCE: i8 = 4;

/// The metadata at one offset.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) brokers: BTreeMap<i32, Registration>,
    pub(super) demoted: BTreeSet<i32>,
    pub(super) controllers: BTreeMap<i32, Uuid>,
    pub(super) topics: BTreeMap<Uuid, Topic>,
    pub(super) partitions: BTreeMap<PartitionKey, Rc<Partition>>,
    pub(super) next_producer_id: i64,
    pub(super) has_elr: bool,
    /// Whether the ELR feature has ever been enabled.
    pub(super) has_used_elr: bool,
    pub(super) default_min_isr: usize,
    /// The end offset of the last record that set a `min.insync.replicas`.
    pub(super) min_isr_end: Offset,
    /// The cluster defaults that belong to a plan of moves.
    pub(super) plan_configs: Rc<BTreeMap<String, String>>,
    pub(super) moves: Rc<Moves>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registration {
    pub(super) epoch: i64,
    pub(super) incarnation: Uuid,
    /// The offset of the first record with this epoch.
    pub(super) offset: Offset,
    pub(super) is_fenced: bool,
    pub(super) is_shutting_down: bool,
    pub(super) directories: Rc<[Uuid]>,
}

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: Rc<str>,
    pub(super) allows_unclean_election: bool,
    pub(super) min_isr: Option<usize>,
    pub(super) throttled: Option<Rc<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) replicas: Vec<i32>,
    pub(super) adding: Vec<i32>,
    pub(super) removing: Vec<i32>,
    pub(super) directories: Vec<Uuid>,
    pub(super) isr: Vec<i32>,
    pub(super) elr: Vec<i32>,
    pub(super) last_known_elr: Vec<i32>,
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    pub(super) epoch: i32,
    pub(super) is_recovering: bool,
}

impl Partition {
    pub(super) fn new(record: PartitionRecord) -> Partition {
        Partition {
            replicas: record.replicas,
            adding: record.adding_replicas,
            removing: record.removing_replicas,
            directories: record.directories,
            isr: record.isr,
            elr: record.eligible_leader_replicas.unwrap_or_default(),
            last_known_elr: record.last_known_elr.unwrap_or_default(),
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            epoch: record.partition_epoch,
            is_recovering: record.leader_recovery_state == 1,
        }
    }

    /// The replicas that a clean election can choose.
    pub(super) fn candidates(&self) -> impl Iterator<Item = i32> {
        self.isr.iter().chain(&self.elr).copied()
    }

    pub(super) fn is_candidate(&self, broker: i32) -> bool {
        self.candidates().any(|id| id == broker)
    }

    /// Whether a change has left the partition without its leader, other than by a reassignment.
    pub(super) fn has_gone_offline(&self, old: &Partition) -> bool {
        old.leader != NO_LEADER && self.leader == NO_LEADER && self.replicas == old.replicas
    }

    pub(super) fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    pub(super) fn replicas_without(&self, excluded: &[i32]) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !excluded.contains(id)).collect()
    }

    /// The directory of a replica, if the `metadata.version` has directories.
    pub(super) fn directory(&self, broker: i32) -> Option<Uuid> {
        self.directories.get(self.replicas.iter().position(|id| *id == broker)?).copied()
    }

    fn change(&mut self, record: &PartitionChangeRecord) {
        if let Some(directories) = &record.directories {
            self.directories.clone_from(directories);
        }
        for (list, new) in [
            (&mut self.replicas, &record.replicas),
            (&mut self.adding, &record.adding_replicas),
            (&mut self.removing, &record.removing_replicas),
            (&mut self.isr, &record.isr),
            (&mut self.elr, &record.eligible_leader_replicas),
            (&mut self.last_known_elr, &record.last_known_elr),
        ] {
            if let Some(new) = new {
                list.clone_from(new);
            }
        }
        if record.leader != LEADER_UNCHANGED {
            self.leader = record.leader;
            self.leader_epoch += 1;
        }
        if record.leader_recovery_state >= 0 {
            self.is_recovering = record.leader_recovery_state == 1;
        }
        self.epoch += 1;
    }
}

impl Model {
    /// Whether a demoted broker leads a partition that another ISR member could lead.
    pub(super) fn should_hand_over(&self, state: &Partition) -> bool {
        self.demoted.contains(&state.leader)
            && state.isr.iter().any(|id| !self.demoted.contains(id))
    }

    pub(super) fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.topics.iter().find(|(_, topic)| &*topic.name == name).map(|(id, _)| *id)
    }

    /// Whether a partition that is without a leader for a moment can miss a transaction's marker.
    pub(super) fn has_transactions(&self) -> bool {
        self.topic_id(TRANSACTION_TOPIC).is_some()
    }

    /// Returns `TOPIC-INDEX`.
    pub(super) fn partition_name(&self, key: PartitionKey) -> String {
        format!("{}-{}", self.topics[&key.0].name, key.1)
    }

    pub(super) fn partition(&self, topic: &str, index: i32) -> Option<&Partition> {
        self.partitions.get(&(self.topic_id(topic)?, index)).map(Rc::as_ref)
    }

    /// The registration of a broker, if it has this epoch.
    pub(super) fn registration(&self, broker: i32, epoch: i64) -> Option<&Registration> {
        self.brokers.get(&broker).filter(|registration| registration.epoch == epoch)
    }

    pub(super) fn is_active(&self, broker: i32) -> bool {
        self.brokers.get(&broker).is_some_and(|it| !it.is_fenced && !it.is_shutting_down)
    }

    /// Whether a replica is assigned to a directory that its broker no longer lists.
    pub(super) fn is_offline(&self, state: &Partition, broker: i32) -> bool {
        let assigned = state.directory(broker).filter(|id| *id != UNASSIGNED);
        assigned.is_some_and(|id| !self.brokers[&broker].directories.contains(&id))
    }

    /// The effective `min.insync.replicas` of an existing partition.
    pub(super) fn min_isr(&self, key: PartitionKey) -> usize {
        let configured = self.topics[&key.0].min_isr.unwrap_or(self.default_min_isr);
        configured.min(self.partitions[&key].replicas.len())
    }

    /// Fails for a record that a broker could not replay.
    fn replay(&mut self, offset: Offset, record: &MetadataRecord) -> Result<(), &'static str> {
        match record {
            MetadataRecord::RegisterBroker(record) => {
                let amended = self.registration(record.broker_id, record.broker_epoch);
                let registration = Registration {
                    epoch: record.broker_epoch,
                    incarnation: record.incarnation_id,
                    offset: amended.map_or(offset, |old| old.offset),
                    is_fenced: record.fenced,
                    is_shutting_down: record.in_controlled_shutdown,
                    directories: record.log_dirs.as_slice().into(),
                };
                self.brokers.insert(record.broker_id, registration);
            }
            MetadataRecord::BrokerRegistrationChange(record) => {
                let broker = self.brokers.get_mut(&record.broker_id);
                let broker = broker.filter(|broker| broker.epoch == record.broker_epoch);
                let broker = broker.ok_or("the broker is not registered with this epoch")?;
                if record.fenced != 0 {
                    broker.is_fenced = record.fenced == 1;
                }
                if !record.log_dirs.is_empty() {
                    broker.directories = record.log_dirs.as_slice().into();
                }
                broker.is_shutting_down |= record.in_controlled_shutdown == 1;
            }
            MetadataRecord::RegisterController(record) => {
                self.controllers.insert(record.controller_id, record.incarnation_id);
            }
            MetadataRecord::Topic(record) => {
                let id = record.topic_id;
                if self.topic_id(&record.name).is_some() || self.topics.contains_key(&id) {
                    return Err("the topic exists");
                }
                let (name, min_isr) = (record.name.as_str().into(), None);
                self.topics.insert(
                    id,
                    Topic { name, min_isr, allows_unclean_election: false, throttled: None },
                );
            }
            MetadataRecord::RemoveTopic(record) => {
                self.topics.remove(&record.topic_id).ok_or("unknown topic")?;
                self.partitions.retain(|(topic, _), _| *topic != record.topic_id);
            }
            MetadataRecord::Config(record) if record.resource_type == TOPIC_RESOURCE => {
                let topic = self.topics.values_mut().find(|it| *it.name == record.resource_name);
                let topic = topic.ok_or("unknown topic")?;
                let value = record.value.as_deref();
                match record.name.as_str() {
                    MIN_ISR => {
                        topic.min_isr = value.map(parse_min_isr).transpose()?;
                        self.min_isr_end = offset.plus(1);
                    }
                    THROTTLED => topic.throttled = value.map(Rc::from),
                    UNCLEAN_ELECTION => topic.allows_unclean_election = value == Some("true"),
                    _ => return Err("no client set this config"),
                }
            }
            MetadataRecord::Config(record) if record.name == MIN_ISR => {
                self.default_min_isr = parse_min_isr(record.value.as_deref().unwrap_or_default())?;
                self.min_isr_end = offset.plus(1);
            }
            MetadataRecord::Config(record) if record.name == DEMOTED => {
                let broker = record.resource_name.parse().map_err(|_| "not a broker id")?;
                match record.value {
                    Some(_) => self.demoted.insert(broker),
                    None => self.demoted.remove(&broker),
                };
            }
            MetadataRecord::Config(record) if plans::is_config(&record.name) => {
                let configs = Rc::make_mut(&mut self.plan_configs);
                match &record.value {
                    Some(value) => configs.insert(record.name.clone(), value.clone()),
                    None => configs.remove(&record.name),
                };
                self.moves = Rc::new(plans::parse(configs));
            }
            MetadataRecord::FeatureLevel(record) if record.name == ELR_FEATURE => {
                self.has_elr = record.feature_level > 0;
                self.has_used_elr |= self.has_elr;
            }
            MetadataRecord::Partition(record) => {
                self.topics.get(&record.topic_id).ok_or("unknown topic")?;
                let key = (record.topic_id, record.partition_id);
                if self.partitions.insert(key, Rc::new(Partition::new(record.clone()))).is_some() {
                    return Err("the partition exists, and its epochs would restart");
                }
            }
            MetadataRecord::PartitionChange(record) => {
                let partition = self.partitions.get_mut(&(record.topic_id, record.partition_id));
                Rc::make_mut(partition.ok_or("unknown partition")?).change(record);
            }
            MetadataRecord::ClearElr(record) => {
                let only = match record.topic_name.as_str() {
                    "" => None,
                    name => Some(self.topic_id(name).ok_or("unknown topic")?),
                };
                for (key, state) in &mut self.partitions {
                    let has_lists = !state.elr.is_empty() || !state.last_known_elr.is_empty();
                    if has_lists && only.is_none_or(|topic| topic == key.0) {
                        let state = Rc::make_mut(state);
                        (state.elr, state.last_known_elr) = Default::default();
                        state.epoch += 1;
                    }
                }
            }
            MetadataRecord::ProducerIds(record) => self.next_producer_id = record.next_producer_id,
            // The bootstrap transaction and the workload's own records.
            MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_)
            | MetadataRecord::FeatureLevel(_)
            | MetadataRecord::Config(_)
            | MetadataRecord::NoOp(_) => {}
            _ => return Err("no simulated request leads to this record"),
        }
        Ok(())
    }
}

fn parse_min_isr(value: &str) -> Result<usize, &'static str> {
    value.parse().map_err(|_| "the min ISR is not a number")
}

/// The model after each committed record.
pub(super) struct Timeline {
    /// Each model with the end offset from which it is valid.
    models: Vec<(Offset, Rc<Model>)>,
}

impl Timeline {
    pub(super) fn new(default_min_isr: usize) -> Timeline {
        let empty = Model { default_min_isr, ..Model::default() };
        Timeline { models: vec![(Offset::ZERO, Rc::new(empty))] }
    }

    pub(super) fn push(&mut self, offset: Offset, record: &MetadataRecord) -> Result<(), String> {
        if let MetadataRecord::NoOp(_) = record {
            return Ok(());
        }
        let mut model = Model::clone(self.latest());
        model.replay(offset, record)?;
        self.models.push((offset.plus(1), Rc::new(model)));
        Ok(())
    }

    pub(super) fn latest(&self) -> &Rc<Model> {
        &self.models[self.models.len() - 1].1
    }

    /// The model of the records below `end`.
    pub(super) fn at(&self, end: Offset) -> &Rc<Model> {
        &self.models[self.index(end)].1
    }

    /// The model of the records below `end`, and all later ones.
    pub(super) fn since(&self, end: Offset) -> impl Iterator<Item = &Model> {
        self.models[self.index(end)..].iter().map(|(_, model)| &**model)
    }

    fn index(&self, end: Offset) -> usize {
        self.models.partition_point(|(from, _)| *from <= end) - 1
    }
}
