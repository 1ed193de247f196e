//! The bytes of replicas, the time to copy them, and disks that fill.
//!
//! Retention keeps each partition at a constant size. Only planned moves and other programs take from
//! a disk's free space; every other replica brings its own.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate_controller::{Hooks, Inquiry};
use quorate_maintenance::plans::Name;
use quorate_wire::Uuid;
use quorate_wire::message::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};

use super::{NO_HARM, Run};
use crate::clock::{Micros, SECOND};
use crate::controller::broker::{broker_id, broker_index};
use crate::controller::cluster::Cluster;
use crate::controller::incidents::script::BrokerFault;
use crate::controller::incidents::shape::MIB;
use crate::controller::model::{Model, NO_LEADER, Partition, PartitionKey};
use crate::controller::plans::RATE;
use crate::counters::Extra;
use crate::random::keyed;

/// Each partition is overwritten once in this many lag timeouts.
const RETENTION: u64 = 20;
/// Once the faults have ended, copies are this much faster, which shortens the run.
const SPEEDUP: u64 = 20;

struct Volume {
    /// The bytes that its replicas may have in all.
    capacity: u64,
    used: u64,
}

/// Another program, which takes all free space of a broker's first disk during one lag timeout.
struct Filling {
    since: Micros,
    until: Micros,
}

pub(super) struct Storage {
    inquiries: (Sender<Inquiry>, Receiver<Inquiry>),
    sizes: BTreeMap<PartitionKey, u64>,
    volumes: BTreeMap<Uuid, Volume>,
    fillings: BTreeMap<usize, Filling>,
}

impl Storage {
    pub(super) fn new() -> Storage {
        Storage {
            inquiries: channel(),
            sizes: BTreeMap::new(),
            volumes: BTreeMap::new(),
            fillings: BTreeMap::new(),
        }
    }

    pub(super) fn attach(&self, hooks: &mut Hooks) {
        let sender = self.inquiries.0.clone();
        hooks.disk_reader = Some(Box::new(move |inquiry| drop(sender.send(inquiry))));
    }

    pub(super) fn fill(&mut self, broker: usize, since: Micros, until: Micros) {
        self.fillings.insert(broker, Filling { since, until });
    }
}

impl Cluster {
    pub(super) fn tick_storage(&mut self, run: &mut Run) {
        let model = self.timeline.latest().clone();
        if run.storage.sizes.len() < model.partitions.len() {
            add_sizes(run, &model);
        }
        for index in 0..self.brokers.len() {
            self.add_volumes(run, index);
            let copies = self.update_backlogs(run, index, &model);
            self.catch_up(run, index, &model, &copies);
            self.check_space(run, index, &model, &copies);
        }
        while let Ok(inquiry) = run.storage.inquiries.1.try_recv() {
            let index = broker_index(inquiry.broker_id);
            let result = if self.now < run.faults.wrong_password_until {
                Err("authentication failed".to_owned())
            } else {
                self.describe_log_dirs(run, index).ok_or_else(|| "timed out".to_owned())
            };
            if result.is_ok() {
                self.choose_directories(index, &inquiry.choices);
            }
            inquiry.finish(result.map(|response| (response, true)));
        }
    }

    fn add_volumes(&self, run: &mut Run, index: usize) {
        for (position, directory) in (0..).zip(self.brokers[index].directories()) {
            run.storage.volumes.entry(directory).or_insert_with(|| {
                let mut random = keyed(run.shape.size_seed, [index as u64, position, 0, 0]);
                let free = random.pick(&[60, 200, 4000, 4000]) * MIB;
                Volume { capacity: free * run.shape.timers.partitions(1) as u64, used: 0 }
            });
        }
    }

    /// Adds this tick's writes to the replicas that miss them. Returns those that can copy now.
    fn update_backlogs(&mut self, run: &mut Run, index: usize, model: &Model) -> Vec<PartitionKey> {
        let id = broker_id(index);
        let timers = run.timers();
        let mut copies = Vec::new();
        for (key, state) in model.partitions.iter().filter(|(_, own)| own.replicas.contains(&id)) {
            let is_in_sync = state.isr.contains(&id);
            let can_copy = !is_in_sync && self.can_copy(index, *key, state);
            let Some(replica) = self.brokers[index].replicas.get_mut(key) else { continue };
            let size = run.storage.sizes[key];
            if replica.stored_bytes < size && (is_in_sync || !state.adding.contains(&id)) {
                let brought = size - replica.stored_bytes;
                run.storage
                    .volumes
                    .entry(replica.directory)
                    .and_modify(|own| own.capacity += brought);
                replica.stored_bytes = size;
                replica.missing_bytes = size;
            }
            if is_in_sync {
                replica.missing_bytes = 0;
                continue;
            }
            // Producers with `acks=1` also write below the minimum ISR.
            if !can_copy && state.leader != NO_LEADER {
                replica.missing_bytes += size * timers.tick / (RETENTION * timers.lag);
            }
            replica.missing_bytes = replica.missing_bytes.clamp(size - replica.stored_bytes, size);
            if can_copy && replica.missing_bytes > 0 {
                copies.push(*key);
            }
        }
        copies
    }

    fn can_copy(&self, index: usize, key: PartitionKey, state: &Partition) -> bool {
        if state.leader == NO_LEADER {
            return false;
        }
        let follower = &self.brokers[index];
        let leader = &self.brokers[broker_index(state.leader)];
        let known = follower.metadata.partitions.get(&key);
        follower.is_serving()
            && follower.outages.writes <= self.now
            && follower.reaches(self.now, leader)
            && known.is_some_and(|known| known.leader_epoch == state.leader_epoch)
            && follower.replicas.get(&key).is_some_and(|replica| !replica.is_offline)
            && leader.replicas.get(&key).is_some_and(|replica| replica.leader.is_some())
    }

    /// The planned moves to a broker share the plan's rate, and its other replicas its spare bandwidth.
    fn catch_up(&mut self, run: &mut Run, index: usize, model: &Model, copies: &[PartitionKey]) {
        let id = broker_id(index);
        let is_planned = |key: &PartitionKey| model.partitions[key].adding.contains(&id);
        let planned = copies.iter().filter(|key| is_planned(key)).count();
        let throttle = model.plan_configs.get(RATE).and_then(|rate| rate.parse().ok());
        let speedup = if self.is_quiet() { SPEEDUP } else { 1 };
        for key in copies {
            let rate = if is_planned(key) {
                throttle.unwrap_or(run.shape.catch_up_rate) / planned as u64
            } else {
                run.hosts[index].worked_at = self.now;
                run.shape.catch_up_rate / (copies.len() - planned) as u64
            };
            let replica = self.brokers[index].replicas.get_mut(key).expect("it is copying");
            let bytes =
                (rate * speedup * run.shape.timers.tick / SECOND).min(replica.missing_bytes);
            replica.missing_bytes -= bytes;
            replica.stored_bytes = run.storage.sizes[key].min(replica.stored_bytes + bytes);
            if is_planned(key) && replica.missing_bytes == 0 {
                self.count(Extra::CopyFinished);
            }
        }
    }

    /// Fails a directory that is full, and judges whose fault that is.
    fn check_space(&mut self, run: &mut Run, index: usize, model: &Model, copies: &[PartitionKey]) {
        let id = broker_id(index);
        for directory in self.brokers[index].working_directories() {
            let replicas = &self.brokers[index].replicas;
            let own = replicas.values().filter(|replica| replica.directory == directory);
            let used = own.map(|replica| replica.stored_bytes).sum();
            run.storage.volumes.entry(directory).and_modify(|volume| volume.used = used);
            if self.free_space(run, index, directory) > 0 || !self.brokers[index].is_serving() {
                continue;
            }
            if let Some(until) = self.filling(run, index, directory).map(|filling| filling.until) {
                self.count(Extra::DiskFilled);
                run.faults.latest = Some(self.now);
                run.timeline.add(self.now, "broker", format!("a disk of broker {id} is full"));
                self.fail_directory(run, index, directory, until);
                continue;
            }
            let moving = copies.iter().find(|key| {
                model.partitions[key].adding.contains(&id) && replicas[key].directory == directory
            });
            if let Some(key) = moving {
                let name = model.partition_name(*key);
                self.verify(
                    NO_HARM,
                    Err(format!("the move of {name} fills a disk of broker {id}")),
                );
            }
        }
    }

    fn filling<'a>(&self, run: &'a Run, index: usize, directory: Uuid) -> Option<&'a Filling> {
        let filling = run.storage.fillings.get(&index)?;
        (self.now < filling.until && self.brokers[index].directories()[0] == directory)
            .then_some(filling)
    }

    fn free_space(&self, run: &Run, index: usize, directory: Uuid) -> u64 {
        let Some(volume) = run.storage.volumes.get(&directory) else { return 0 };
        let free = volume.capacity.saturating_sub(volume.used);
        let Some(filling) = self.filling(run, index, directory) else { return free };
        let lag = run.timers().lag;
        free / lag * (filling.since + lag).saturating_sub(self.now)
    }

    pub(super) fn describes_log_dirs(&self, run: &Run, index: usize) -> bool {
        let broker = &self.brokers[index];
        let is_blocked = self.now < broker.outages.writes.max(broker.outages.listener)
            || run.faults.has(index, BrokerFault::Unreadable, self.now);
        broker.is_serving() && !is_blocked
    }

    /// Returns a broker's response to DescribeLogDirs, if it sends one.
    pub(super) fn describe_log_dirs(
        &self,
        run: &Run,
        index: usize,
    ) -> Option<DescribeLogDirsResponse> {
        if !self.describes_log_dirs(run, index) {
            return None;
        }
        let broker = &self.brokers[index];
        let mut response = DescribeLogDirsResponse::default();
        for directory in broker.working_directories() {
            let mut result = DescribeLogDirsResult {
                log_dir: directory.to_string(),
                total_bytes: run.storage.volumes.get(&directory)?.capacity.cast_signed(),
                usable_bytes: self.free_space(run, index, directory).cast_signed(),
                ..Default::default()
            };
            for (key, replica) in
                broker.replicas.iter().filter(|(_, own)| own.directory == directory)
            {
                let partition = DescribeLogDirsPartition {
                    partition_index: key.1,
                    partition_size: replica.stored_bytes.cast_signed(),
                    ..Default::default()
                };
                let topic = DescribeLogDirsTopic {
                    name: self.timeline.latest().topics[&key.0].name.to_string(),
                    partitions: vec![partition],
                    ..Default::default()
                };
                result.topics.push(topic);
            }
            response.results.push(result);
        }
        Some(response)
    }

    /// Carries out AlterReplicaLogDirs for replicas that do not exist yet.
    pub(super) fn choose_directories(&mut self, index: usize, choices: &[(Name, String)]) {
        for ((topic, partition), path) in choices {
            let topic = self.timeline.latest().topic_id(topic).expect("no topic is deleted");
            let directory = path.parse().expect("a path is the id of its directory");
            self.brokers[index].choices.insert((topic, *partition), directory);
        }
    }
}

/// Only the main topic is large. The many partitions of the others are work, but hardly any bytes.
fn add_sizes(run: &mut Run, model: &Model) {
    for key in model.partitions.keys() {
        let mut random = keyed(run.shape.size_seed, [0, 0, 1, key.1.unsigned_abs().into()]);
        let is_large = *model.topics[&key.0].name == *run.shape.topics[0].name;
        let size = if is_large { random.pick(&[4, 20, 60]) * MIB } else { MIB / 8 };
        run.storage.sizes.insert(*key, size);
    }
}
