//! A simulated broker: its life cycle, its view of the metadata and its requests (KIP-631).

mod directories;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_core::Offset;
use quorate_metadata::features::supported_ranges;
use quorate_wire::Uuid;
use quorate_wire::message::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AlterPartitionRequestTopic,
    AlterPartitionResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, RegisteredFeature, RegisteredListener,
};

use self::directories::Directory;
pub(super) use self::directories::Repair;
use self::work::Delta;
use super::model::{Model, PartitionKey};
use super::replica::Replica;
use super::rpc::{Body, Request, code};
use super::settings::Settings;
use crate::clock::Micros;
use crate::machine::CLUSTER;
use crate::random::Random;

const FIRST_ID: i32 = 101;

pub(super) fn broker_id(index: usize) -> i32 {
    FIRST_ID + i32::try_from(index).expect("there are few brokers")
}

pub(super) fn broker_index(id: i32) -> usize {
    usize::try_from(id - FIRST_ID).expect("the id is a broker's")
}

/// The id of a broker's incarnation or directory.
fn uuid(broker: i32, number: u32) -> Uuid {
    Uuid((u128::from(broker.unsigned_abs()) << 64 | u128::from(number)).to_be_bytes())
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Down,
    Registering,
    /// Registered, and fenced until it has read its own registration.
    CatchingUp,
    /// Its logs are open, but it stays fenced until their directories are in the metadata.
    Assigning,
    Running,
    ShuttingDown,
}

/// The times until which parts of a broker do not work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outages {
    pub(super) process: Micros,
    pub(super) controller: Micros,
    pub(super) metadata: Micros,
    pub(super) replication: Micros,
    pub(super) directory: Micros,
    /// It can neither append nor copy messages.
    pub(super) writes: Micros,
    /// Its followers cannot reach it.
    pub(super) listener: Micros,
    /// It cannot reach its leaders.
    pub(super) fetches: Micros,
}

#[derive(Debug, Default)]
pub(super) struct Broker {
    pub(super) id: i32,
    pub(super) phase: Phase,
    starts: u32,
    pub(super) epoch: Option<i64>,
    pub(super) metadata: Rc<Model>,
    pub(super) replicas: BTreeMap<PartitionKey, Replica>,
    pub(super) outages: Outages,
    /// The time until which it cannot reach each of these leaders.
    pub(super) cut_off: BTreeMap<i32, Micros>,
    pub(super) next_heartbeat: Micros,
    /// The time of the last successful response to a heartbeat.
    pub(super) renewed_at: Micros,
    /// Whether a power cut has yet to take its unflushed messages.
    pub(super) has_lost_power: bool,
    /// The epoch that each incarnation found in the clean shutdown markers.
    previous_epochs: BTreeMap<Uuid, Option<i64>>,
    /// It stays offline until an operator repairs it.
    pub(super) failed_directory: Option<Uuid>,
    /// Whether a directory has ever failed.
    pub(super) has_failed_directory: bool,
    /// The partitions and partition epochs for which it has proposed an ISR.
    pub(super) proposals: BTreeSet<(PartitionKey, i32)>,
    pub(super) metadata_end: Offset,
    /// The records that it is working on, in a run in which that takes time.
    delta: Option<Delta>,
    sync_time: Micros,
    /// The time that the thread which copies from each leader needs for its last response.
    fetcher_work: BTreeMap<i32, Micros>,
    /// The directories that AlterReplicaLogDirs has chosen for future replicas.
    pub(super) choices: BTreeMap<PartitionKey, Uuid>,
    directories: Vec<Directory>,
    /// The number of directories that it has ever had.
    formatted: u32,
}

impl Broker {
    pub(super) fn new(index: usize, settings: &Settings) -> Broker {
        let mut broker = Broker { id: broker_id(index), ..Broker::default() };
        (0..settings.directories).for_each(|_| broker.add_directory());
        broker
    }

    pub(super) fn start(&mut self) {
        self.phase = Phase::Registering;
        self.starts += 1;
        let previous_epoch = self.take_markers();
        self.previous_epochs.insert(self.incarnation(), previous_epoch);
        self.next_heartbeat = 0;
    }

    pub(super) fn stop(&mut self, is_clean: bool) {
        self.phase = Phase::Down;
        (self.metadata, self.metadata_end, self.choices) = Default::default();
        self.delta = None;
        self.fetcher_work.clear();
        for replica in self.replicas.values_mut() {
            replica.leader = None;
        }
        if is_clean {
            self.flush();
            self.write_markers();
        }
        self.epoch = None;
    }

    pub(super) fn incarnation(&self) -> Uuid {
        uuid(self.id, self.starts)
    }

    /// Whether an incarnation follows a clean shutdown of the one that is registered.
    pub(super) fn is_clean(&self, incarnation: Uuid, model: &Model) -> bool {
        self.previous_epochs[&incarnation] == model.brokers.get(&self.id).map(|it| it.epoch)
    }

    pub(super) fn flush(&mut self) {
        for replica in self.replicas.values_mut().filter(|it| !it.is_offline) {
            replica.flushed = replica.log.len();
        }
    }

    /// Whether its logs are open.
    pub(super) fn is_serving(&self) -> bool {
        matches!(self.phase, Phase::Assigning | Phase::Running | Phase::ShuttingDown)
    }

    /// Whether it runs, and the metadata has this incarnation as unfenced.
    pub(super) fn is_active(&self, model: &Model) -> bool {
        self.phase == Phase::Running
            && self.epoch.is_some_and(|epoch| model.registration(self.id, epoch).is_some())
            && model.is_active(self.id)
    }

    /// Takes the committed metadata below `end`.
    pub(super) fn learn(&mut self, now: Micros, end: Offset, metadata: &Rc<Model>) {
        if end <= self.metadata_end {
            return;
        }
        self.metadata_end = end;
        if !Rc::ptr_eq(&self.metadata, metadata) {
            self.metadata = Rc::clone(metadata);
            self.update_replicas(now);
        }
    }

    fn update_replicas(&mut self, now: Micros) {
        if !self.is_serving() {
            return;
        }
        let metadata = Rc::clone(&self.metadata);
        self.replicas.retain(|key, _| metadata.partitions.contains_key(key));
        for key in metadata.partitions.keys() {
            self.update_replica(now, *key, &metadata);
        }
    }

    /// Creates, changes or deletes one replica.
    fn update_replica(&mut self, now: Micros, key: PartitionKey, metadata: &Model) {
        let state = metadata.partitions.get(&key);
        let Some(state) = state.filter(|state| state.replicas.contains(&self.id)) else {
            self.replicas.remove(&key);
            return;
        };
        let chosen = self.choices.remove(&key);
        if !self.replicas.contains_key(&key) {
            let replica = self.create_replica(key, chosen, state.directory(self.id));
            self.replicas.insert(key, replica);
        }
        let replica = self.replicas.get_mut(&key).expect("the replica exists by now");
        replica.on_metadata(now, self.id, state, metadata.min_isr(key));
    }

    fn create_replica(
        &self,
        key: PartitionKey,
        chosen: Option<Uuid>,
        assigned: Option<Uuid>,
    ) -> Replica {
        // Kafka tries no other directory than the one that a client has chosen.
        if let Some(directory) = chosen
            && chosen == self.failed_directory
        {
            return Replica { directory, is_offline: true, ..Replica::default() };
        }
        Replica { directory: self.choose_directory(key, chosen.or(assigned)), ..Replica::default() }
    }

    /// Whether the network lets it fetch from a leader.
    pub(super) fn reaches(&self, now: Micros, leader: &Broker) -> bool {
        let link = self.cut_off.get(&leader.id).copied().unwrap_or(0);
        let own = self.outages.replication.max(self.outages.fetches).max(link);
        own.max(leader.outages.replication).max(leader.outages.listener) <= now
    }

    /// Builds a heartbeat, or the registration while the broker has no epoch.
    pub(super) fn heartbeat(&self, settings: &Settings, random: &mut Random) -> Request {
        let Some(broker_epoch) = self.epoch else {
            return Request::new(4, Body::Register(self.registration(settings)));
        };
        let version = random.pick(&[1, 2]);
        let request = BrokerHeartbeatRequest {
            broker_id: self.id,
            broker_epoch,
            current_metadata_offset: self.metadata_end.0 - 1,
            want_fence: matches!(self.phase, Phase::CatchingUp | Phase::Assigning),
            want_shut_down: self.phase == Phase::ShuttingDown,
            offline_log_dirs: self.failed_directory.into_iter().collect(),
            cordoned_log_dirs: (version >= 2 && self.is_serving()).then(Vec::new),
            ..Default::default()
        };
        Request::new(version, Body::Heartbeat(request))
    }

    fn registration(&self, settings: &Settings) -> BrokerRegistrationRequest {
        let features = supported_ranges().map(|(name, levels)| RegisteredFeature {
            name: name.to_owned(),
            min_supported_version: *levels.start(),
            max_supported_version: *levels.end(),
            ..Default::default()
        });
        let (name, host) = ("PLAINTEXT".to_owned(), format!("b{}", self.id));
        BrokerRegistrationRequest {
            broker_id: self.id,
            cluster_id: CLUSTER.to_owned(),
            incarnation_id: self.incarnation(),
            listeners: vec![RegisteredListener { name, host, port: 9092, ..Default::default() }],
            features: features.collect(),
            rack: broker_index(self.id).checked_rem(settings.racks).map(|rack| format!("r{rack}")),
            log_dirs: self.working_directories(),
            previous_broker_epoch: self.previous_epochs[&self.incarnation()].unwrap_or(-1),
            ..Default::default()
        }
    }

    pub(super) fn on_registered(&mut self, epoch: i64) {
        self.epoch = Some(epoch);
        self.phase = Phase::CatchingUp;
        self.next_heartbeat = 0;
    }

    pub(super) fn on_heartbeat(
        &mut self,
        now: Micros,
        response: &BrokerHeartbeatResponse,
        random: &mut Random,
    ) {
        self.renewed_at = now;
        if self.phase == Phase::CatchingUp && response.is_caught_up {
            // Kafka does not wait, so AssignReplicasToDirs races with the unfencing.
            self.phase = random.pick(&[Phase::Assigning, Phase::Running, Phase::Running]);
            self.next_heartbeat = 0;
            self.update_replicas(now);
        }
    }

    /// Builds a request for all ISR changes that are due.
    pub(super) fn alter_partition(&mut self, now: Micros, settings: &Settings) -> Option<Request> {
        let (broker_id, broker_epoch) = (self.id, self.epoch?);
        let version = if settings.has_replica_epochs() { 3 } else { 2 };
        let oldest = settings.last_isr_check(now, self.id).saturating_sub(settings.replica_lag);
        let known = Rc::clone(self.known_metadata());
        let mut topics: BTreeMap<Uuid, Vec<_>> = BTreeMap::new();
        for ((topic, index), replica) in &mut self.replicas {
            if let Some(leader) = &mut replica.leader
                && let Some(mut change) = leader.propose_isr(oldest, &known, broker_epoch)
            {
                change.partition_index = *index;
                self.proposals.insert(((*topic, *index), change.partition_epoch));
                if version < 3 {
                    let members = change.new_isr_with_epochs.drain(..);
                    change.new_isr = members.map(|member| member.broker_id).collect();
                }
                topics.entry(*topic).or_default().push(change);
            }
        }
        if topics.is_empty() {
            return None;
        }
        let topics = topics.into_iter().map(|(topic_id, partitions)| AlterPartitionRequestTopic {
            topic_id,
            partitions,
            ..Default::default()
        });
        let topics = topics.collect();
        let body = AlterPartitionRequest { broker_id, broker_epoch, topics, ..Default::default() };
        Some(Request::new(version, Body::AlterPartition(body)))
    }

    pub(super) fn on_altered(&mut self, response: &AlterPartitionResponse, settings: &Settings) {
        for topic in &response.topics {
            for partition in &topic.partitions {
                let replica = self.replicas.get_mut(&(topic.topic_id, partition.partition_index));
                if let Some(leader) = replica.and_then(|replica| replica.leader.as_mut()) {
                    leader.on_altered(partition);
                    if settings.has_incidents && partition.error_code == code::INELIGIBLE_REPLICA {
                        leader.withdraw_proposal();
                    }
                }
            }
        }
    }

    pub(super) fn allocate_producer_ids(&self) -> Option<Request> {
        let (broker_id, broker_epoch) = (self.id, self.epoch?);
        let body = AllocateProducerIdsRequest { broker_id, broker_epoch, ..Default::default() };
        Some(Request::new(0, Body::ProducerIds(body)))
    }
}
