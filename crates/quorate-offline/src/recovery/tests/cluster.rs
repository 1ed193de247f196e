//! A model of a cluster with a random history. It follows Kafka's replication protocol, and shares
//! only the file formats with the planner.

use std::collections::BTreeMap;

use quorate_metadata::TOPIC_RESOURCE;
use quorate_wire::metadata::{
    MetadataRecord, PartitionRecord, RegisterBrokerRecord, RemoveTopicRecord,
};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

use super::{Site, feature, topic, uuid};
use crate::recovery::plan::config;

pub(super) const BROKERS: [u8; 4] = [101, 102, 103, 104];

/// A topic's name and a partition index.
pub(super) type Key = (&'static str, i32);

/// A message is identified by its offset and its leader epoch, so a log is a list of epochs.
pub(super) type Messages = Vec<i32>;

#[derive(Default)]
pub(super) struct Partition {
    pub(super) topic: u8,
    pub(super) replicas: Vec<u8>,
    isr: Vec<u8>,
    leader: Option<u8>,
    pub(super) epoch: i32,
    pub(super) acknowledged: Messages,
}

#[derive(Default)]
pub(super) struct Replica {
    pub(super) topic: u8,
    pub(super) messages: Messages,
    /// The epoch that this replica has last led, unless it has fetched since.
    led: Option<i32>,
    is_tiered: bool,
    /// Some of the messages are only in remote storage.
    pub(super) has_remote_messages: bool,
    /// It is listed in `log-start-offset-checkpoint`.
    pub(super) has_start_entry: bool,
}

#[derive(Default)]
pub(super) struct Broker {
    is_stopped: bool,
    /// The number of metadata records that it has applied.
    pub(super) seen: usize,
    pub(super) replicas: BTreeMap<Key, Replica>,
}

pub(super) struct Cluster {
    random: Xoshiro256PlusPlus,
    pub(super) metadata: Vec<MetadataRecord>,
    pub(super) partitions: BTreeMap<Key, Partition>,
    pub(super) brokers: BTreeMap<u8, Broker>,
    /// Each topic that has ever been tiered. While it is, the index of the record that says so.
    pub(super) tiered: BTreeMap<u8, Option<usize>>,
    /// The number of replicas that are damaged before their last segment.
    pub(super) torn_replicas: usize,
    last_topic: u8,
}

impl Cluster {
    pub(super) fn generate(seed: u64) -> Cluster {
        let register = |id: u8| {
            let record = RegisterBrokerRecord {
                broker_id: i32::from(id),
                broker_epoch: 0,
                ..Default::default()
            };
            MetadataRecord::RegisterBroker(record)
        };
        let elr = feature("eligible.leader.replicas.version", i16::from(seed.is_multiple_of(2)));
        let mut cluster = Cluster {
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            metadata: [elr].into_iter().chain(BROKERS.map(register)).collect(),
            partitions: BTreeMap::new(),
            brokers: BROKERS.map(|id| (id, Broker::default())).into(),
            tiered: BTreeMap::new(),
            torn_replicas: 0,
            last_topic: 0,
        };
        for _ in 0..cluster.below(200) {
            cluster.publish();
            cluster.step();
        }
        cluster.publish();
        cluster
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.random.next_u32()).unwrap() % limit
    }

    fn step(&mut self) {
        let key = (["a", "b"][self.below(2)], [0, 1][self.below(2)]);
        let (broker, action) = (BROKERS[self.below(4)], self.below(40));
        let is_running = !self.brokers[&broker].is_stopped;
        match self.partitions.get_mut(&key) {
            _ if action < 2 || action < 10 && !is_running => self.stop_or_start(broker),
            None if is_running => self.create(key, broker),
            None => {}
            Some(it) if action == 4 => {
                let record = RemoveTopicRecord { topic_id: uuid(it.topic), ..Default::default() };
                self.metadata.push(MetadataRecord::RemoveTopic(record));
                self.partitions.retain(|(name, _), _| *name != key.0);
            }
            Some(_) if action == 39 => {
                let value = self.metadata.len().to_string();
                self.metadata.push(config(TOPIC_RESOURCE, key.0, "retention.ms", &value));
            }
            Some(it) if action == 38 => {
                let since = self.tiered.entry(it.topic).or_default();
                *since = since.is_none().then_some(self.metadata.len());
                let value = since.is_some().to_string();
                self.metadata.push(config(TOPIC_RESOURCE, key.0, "remote.storage.enable", &value));
            }
            Some(it) if it.leader.is_none() => {}
            Some(it) if it.leader == Some(broker) || action >= 28 => self.produce(key),
            Some(it) => {
                let (is_replica, is_in_sync) =
                    (it.replicas.contains(&broker), it.isr.contains(&broker));
                match action {
                    _ if !is_replica => it.replicas.push(broker),
                    ..9 => {
                        it.replicas.retain(|id| *id != broker);
                        it.isr.retain(|id| *id != broker);
                        it.epoch += 1;
                    }
                    9..12 => it.isr.retain(|id| *id != broker),
                    _ if is_in_sync => (it.leader, it.epoch) = (Some(broker), it.epoch + 1),
                    _ if is_running => {
                        it.isr.push(broker);
                        self.fetch(key, broker, usize::MAX);
                    }
                    _ => return,
                }
                self.record(key);
            }
        }
    }

    /// Creates a topic, or adds its second partition.
    fn create(&mut self, (name, _): Key, broker: u8) {
        let first = self.partitions.get(&(name, 0)).map(|it| it.topic);
        let id = first.unwrap_or_else(|| {
            // The order of the ids must not reveal the order of creation.
            self.last_topic = self.last_topic.wrapping_add(101);
            self.metadata.push(topic(name, self.last_topic));
            self.last_topic
        });
        let key = (name, i32::from(first.is_some()));
        let mut isr = vec![broker];
        let others = self.brokers.iter().filter(|(id, it)| **id != broker && !it.is_stopped);
        isr.extend(others.map(|(id, _)| *id).take(usize::from(broker % 3)));
        let (replicas, leader) = (isr.clone(), Some(broker));
        self.partitions
            .insert(key, Partition { topic: id, replicas, isr, leader, ..Default::default() });
        self.record(key);
    }

    fn stop_or_start(&mut self, id: u8) {
        let broker = self.brokers.get_mut(&id).unwrap();
        broker.is_stopped = !broker.is_stopped;
        let is_stopped = broker.is_stopped;
        let affected = self.partitions.iter_mut().filter(|(_, it)| it.isr.contains(&id));
        let changed = affected.map(|(key, it)| {
            // The last member stays in the ISR, and leads when it returns.
            if it.isr.len() > 1 {
                it.isr.retain(|other| *other != id);
            }
            if it.leader.is_none_or(|leader| leader == id) {
                it.leader = Some(it.isr[0]).filter(|next| *next != id || !is_stopped);
                it.epoch += 1;
            }
            *key
        });
        changed.collect::<Vec<_>>().into_iter().for_each(|key| self.record(key));
    }

    /// Appends a message, which is acknowledged once the whole ISR has fetched it. Sometimes the
    /// leader instead appends several, and fails before any follower fetches.
    fn produce(&mut self, key: Key) {
        let Partition { leader, epoch, ref replicas, .. } = self.partitions[&key];
        let (leader, replicas) = (leader.unwrap(), replicas.clone());
        if self.below(8) == 0 {
            self.replica(key, leader).messages.extend([epoch; 4]);
            return self.stop_or_start(leader);
        }
        self.replica(key, leader).messages.push(epoch);
        for id in replicas {
            if id != leader && !self.brokers[&id].is_stopped && self.below(5) > 0 {
                self.fetch(key, id, 2);
            }
        }
        let messages = |id: &u8| &self.brokers[id].replicas[&key].messages;
        let partition = self.partitions.get_mut(&key).unwrap();
        if partition.isr.iter().all(|id| messages(id) == messages(&leader)) {
            partition.acknowledged = messages(&leader).clone();
        }
    }

    /// Truncates a follower where it diverges, and copies up to `limit` messages.
    fn fetch(&mut self, key: Key, follower: u8, limit: usize) {
        let mut messages =
            self.replica(key, self.partitions[&key].leader.unwrap()).messages.clone();
        let replica = self.replica(key, follower);
        let common = messages.iter().zip(&replica.messages).take_while(|(a, b)| a == b).count();
        messages.truncate(common.saturating_add(limit));
        (replica.messages, replica.led) = (messages, None);
    }

    fn replica(&mut self, key: Key, broker: u8) -> &mut Replica {
        self.brokers.get_mut(&broker).unwrap().replicas.get_mut(&key).unwrap()
    }

    fn record(&mut self, key: Key) {
        let (it, ids) =
            (&self.partitions[&key], |ids: &[u8]| ids.iter().map(|id| i32::from(*id)).collect());
        self.metadata.push(MetadataRecord::Partition(PartitionRecord {
            topic_id: uuid(it.topic),
            partition_id: key.1,
            replicas: ids(&it.replicas),
            directories: it.replicas.iter().map(|id| uuid(*id)).collect(),
            isr: ids(&it.isr),
            leader: it.leader.map_or(-1, i32::from),
            leader_epoch: it.epoch,
            ..Default::default()
        }));
    }

    /// Lets the running brokers apply the metadata. The disks of the others become stale.
    fn publish(&mut self) {
        for (id, broker) in self.brokers.iter_mut().filter(|(_, it)| !it.is_stopped) {
            broker.seen = self.metadata.len();
            let mut old = std::mem::take(&mut broker.replicas);
            for (key, it) in self.partitions.iter().filter(|(_, it)| it.replicas.contains(id)) {
                let kept = old.remove(key).filter(|replica| replica.topic == it.topic);
                let replica = Replica { topic: it.topic, ..kept.unwrap_or_default() };
                let led = if it.leader == Some(*id) { Some(it.epoch) } else { replica.led };
                let is_tiered = self.tiered.get(&it.topic).is_some_and(Option::is_some);
                broker.replicas.insert(*key, Replica { led, is_tiered, ..replica });
            }
        }
    }

    /// Writes the replicas. Returns the partitions with a damaged one, whose messages after the
    /// damage are dropped from the model.
    pub(super) fn write(&mut self, site: &Site) -> Vec<Key> {
        let mut damaged = Vec::new();
        let mut below = |limit: usize| usize::try_from(self.random.next_u32()).unwrap() % limit;
        for (id, broker) in &mut self.brokers {
            site.write(*id, "", ".lock", b"");
            let (mut recovery_points, mut start_offsets) = (String::new(), String::new());
            for (key, replica) in &mut broker.replicas {
                let name = format!("{}-{}", key.0, key.1);
                let line = |offset: usize| format!("{} {} {offset}\n", key.0, key.1);
                let (topic, end) = (replica.topic, replica.messages.len());
                // Retention stays within the first epoch, where no two replicas diverge.
                let start =
                    below(2) * below(replica.messages.partition_point(|it| *it == 0).max(1));
                let local = start + if replica.is_tiered { below(end - start + 1) } else { 0 };
                // The checkpoint can be from before tiering began, or before a segment was deleted.
                let entry = match replica.is_tiered {
                    true => (below(5) > 0).then_some(start),
                    false => (start > 1).then(|| 1 + below(start - 1)),
                };
                start_offsets.extend(entry.map(line));
                replica.has_remote_messages = local > start;
                replica.has_start_entry = entry.is_some();
                site.write(*id, &name, "leader-epoch-checkpoint", replica.epochs(start).as_bytes());

                let roll = local + below(end - local + 1);
                let segments = [local..roll, roll..end].map(|range| {
                    let messages = &replica.messages[range.clone()];
                    (site.write_segment(*id, &name, topic, range.start, messages), range)
                });
                let synced = [local, local, roll][below(3)];
                recovery_points += &line(synced);
                let lost = synced + below(60);
                if let Some((path, range)) = segments.iter().find(|it| it.1.contains(&lost)) {
                    let (index, count) = (lost - range.start, range.len());
                    match below(2) {
                        0 => site.damage(path, index, count),
                        _ => site.edit(path, |it| it.truncate(it.len() / count * index + 30)),
                    }
                    replica.messages.truncate(lost);
                    self.torn_replicas += usize::from(lost < roll);
                    damaged.push(*key);
                }
            }
            site.write_offsets(*id, "recovery-point", &recovery_points);
            site.write_offsets(*id, "log-start", &start_offsets);
        }
        damaged
    }
}

impl Replica {
    /// The content of `leader-epoch-checkpoint`.
    fn epochs(&self, log_start: usize) -> String {
        let mut epochs = self.messages.clone();
        epochs.extend(self.led);
        epochs.dedup();
        let start = |epoch| self.messages.partition_point(|it| it < epoch).max(log_start);
        let lines: String = epochs.iter().map(|it| format!("{it} {}\n", start(it))).collect();
        format!("0\n{}\n{lines}", epochs.len())
    }
}
