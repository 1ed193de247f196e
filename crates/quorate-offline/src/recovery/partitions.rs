//! Reconciles the topics and partitions of the metadata with the replicas that the brokers have.
//!
//! Every partition is left as after a shutdown of the whole cluster: without a leader, and with
//! one replica that may become the leader. The others join the ISR by catching up with it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::{Metadata, NO_LEADER, TOPIC_RESOURCE};
use quorate_wire::Uuid;
use quorate_wire::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};

use super::inventory::{Directory, Replica};
use super::plan::overflow;
use super::risks::{Kind, Risks};
use crate::ErrorKind::Invalid;
use crate::Result;

/// Kafka's directory id for a replica whose broker has yet to report where it is (KIP-858).
const UNASSIGNED: Uuid = Uuid(1_u128.to_be_bytes());

/// A stray directory name must not create an unbounded number of partitions.
const MAX_MISSING_PARTITIONS: usize = 10_000;

/// A replica on a broker's disk.
#[derive(Clone, Copy)]
struct Found<'a> {
    broker: i32,
    directory: Uuid,
    replica: &'a Replica,
}

/// The replicas of one topic id, by partition index.
type FoundTopic<'a> = BTreeMap<i32, Vec<Found<'a>>>;

pub(super) struct Reconciler<'a> {
    pub(super) metadata: &'a Metadata,
    pub(super) directories: &'a [Directory],
    /// The new voters. A broker among them gets a new id for its metadata log directory.
    pub(super) voters: Vec<i32>,
    pub(super) epoch_margin: i32,
    pub(super) is_complete: bool,
    pub(super) risks: &'a mut Risks,
    /// Changes that lose nothing.
    pub(super) changes: &'a mut Vec<String>,
}

impl<'a> Reconciler<'a> {
    /// Returns the records that turn the metadata into that of the new quorum.
    pub(super) fn records(&mut self) -> Result<Vec<MetadataRecord>> {
        let metadata = self.metadata;
        let inspected: BTreeSet<i32> = self.directories.iter().map(|dir| dir.node_id).collect();
        self.report_unchecked(&inspected);
        let mut by_name = self.found();
        for topic in metadata.topics(None) {
            by_name.entry(topic.name()).or_default();
        }
        let mut records = Vec::new();
        for (name, mut by_id) in by_name {
            let recorded = metadata.topic_by_name(name).map(|topic| topic.id());
            // A name has several ids if the topic was created again while a broker was down.
            let latest = by_id.iter().max_by_key(|(_, found)| {
                found.values().flatten().map(|it| it.replica.modified_ms).max()
            });
            let certain = recorded.filter(|_| self.is_complete);
            let Some(id) = certain.or(latest.map(|(id, _)| *id)).or(recorded) else { continue };
            let found = by_id.remove(&id).unwrap_or_default();
            for Found { broker, replica, .. } in by_id.values().flat_map(|it| it.values().flatten())
            {
                let (index, id) = (replica.partition, &replica.topic_id);
                let item = format!("{name}-{index} with topic id {id} on broker {broker}");
                self.risks.add(Kind::StrayReplicas, item);
            }
            if recorded != Some(id) {
                records.extend(self.rebuild_topic(name, id, recorded, found.len()));
            }
            for record in self.partitions(name, id, &found)? {
                let found = found.get(&record.partition_id).map_or(&[][..], Vec::as_slice);
                let record = self.reconcile(name, record, found, &inspected)?;
                records.push(MetadataRecord::Partition(record));
            }
        }
        Ok(records)
    }

    fn found(&self) -> BTreeMap<&'a str, BTreeMap<Uuid, FoundTopic<'a>>> {
        let mut topics = BTreeMap::<_, BTreeMap<_, FoundTopic<'_>>>::new();
        for dir in self.directories {
            let id = dir.directory_id.as_ref().and_then(|id| id.parse().ok());
            let (broker, directory) = (dir.node_id, id.unwrap_or(UNASSIGNED));
            for replica in &dir.replicas {
                let Ok(topic_id) = replica.topic_id.parse() else { continue };
                // Brokers match replicas by topic id, so a renamed directory is no new topic.
                let name = self.metadata.topic(topic_id).map_or(&*replica.topic, |it| it.name());
                let topic = topics.entry(name).or_default().entry(topic_id).or_default();
                let found = Found { broker, directory, replica };
                topic.entry(replica.partition).or_default().push(found);
            }
        }
        topics
    }

    fn report_unchecked(&mut self, inspected: &BTreeSet<i32>) {
        // The recorded leaders then stay, and they have every acknowledged message.
        if self.is_complete && inspected.is_empty() {
            return;
        }
        let given: BTreeSet<_> =
            self.directories.iter().filter_map(|dir| dir.directory_id.clone()).collect();
        let mut brokers: BTreeSet<i32> = self.metadata.brokers().map(|it| it.id()).collect();
        brokers.extend(self.metadata.partitions(None).flat_map(|it| it.replicas()));
        if brokers.is_empty() && inspected.is_empty() {
            self.risks.add(Kind::UncheckedReplicas, "all brokers".to_owned());
        }
        for id in brokers {
            if !inspected.contains(&id) {
                self.risks.add(Kind::UncheckedReplicas, format!("broker {id}"));
                continue;
            }
            let directories = self.metadata.broker(id).map_or(&[][..], |it| it.directories());
            for directory in directories.iter().filter(|it| !given.contains(&it.to_string())) {
                let item = format!("directory {directory} of broker {id}");
                self.risks.add(Kind::UncheckedReplicas, item);
            }
        }
    }

    fn rebuild_topic(
        &mut self,
        name: &str,
        topic_id: Uuid,
        replaced: Option<Uuid>,
        partitions: usize,
    ) -> Vec<MetadataRecord> {
        let replaces = if replaced.is_some() { ", replaces a topic of that name" } else { "" };
        let noun = if partitions == 1 { "partition" } else { "partitions" };
        self.risks
            .add(Kind::RebuiltTopics, format!("topic {name} ({partitions} {noun}{replaces})"));
        let configs: &[_] = match name {
            "__consumer_offsets" | "__transaction_state" => &[("cleanup.policy", "compact")],
            _ => &[("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")],
        };
        let remove = |topic_id| RemoveTopicRecord { topic_id, ..Default::default() };
        let mut records = Vec::from_iter(replaced.map(remove).map(MetadataRecord::RemoveTopic));
        let topic = TopicRecord { name: name.to_owned(), topic_id, ..Default::default() };
        records.push(MetadataRecord::Topic(topic));
        records.extend(configs.iter().map(|(key, value)| config(TOPIC_RESOURCE, name, key, value)));
        records
    }

    /// The recorded partitions of a topic, followed by those that were added later.
    fn partitions(
        &mut self,
        name: &str,
        topic_id: Uuid,
        found: &FoundTopic<'_>,
    ) -> Result<Vec<PartitionRecord>> {
        let mut records: Vec<_> =
            self.metadata.topic_partitions(topic_id).map(|it| it.to_record()).collect();
        let first = records.last().map_or(0, |last| last.partition_id.saturating_add(1));
        let Some((&last, example)) = found.last_key_value().filter(|(last, _)| **last >= first)
        else {
            return Ok(records);
        };
        if usize::try_from(last - first).is_ok_and(|n| n > found.len() + MAX_MISSING_PARTITIONS) {
            return Err(Invalid.error(format!(
                "a broker has {name}-{last}, but over {MAX_MISSING_PARTITIONS} lower partitions \
                 are on no broker"
            ))
            .next("add the other brokers with --broker-data, or move that directory away"));
        }
        if !records.is_empty() {
            self.risks.add(Kind::RebuiltTopics, format!("partitions {first} to {last} of {name}"));
        }
        for partition_id in first..=last {
            let holders = found.get(&partition_id).unwrap_or(example);
            let brokers: BTreeSet<i32> = holders.iter().map(|it| it.broker).collect();
            let mut replicas = Vec::from_iter(brokers);
            // Spreads the preferred leaders.
            let shift = usize::try_from(partition_id).unwrap_or(0) % replicas.len().max(1);
            replicas.rotate_left(shift);
            records.push(PartitionRecord {
                partition_id,
                topic_id,
                replicas,
                ..Default::default()
            });
        }
        Ok(records)
    }

    fn reconcile(
        &mut self,
        topic: &str,
        old: PartitionRecord,
        found: &[Found<'_>],
        inspected: &BTreeSet<i32>,
    ) -> Result<PartitionRecord> {
        let name = format!("{topic}-{}", old.partition_id);
        let mut new = old.clone();
        new.replicas = replicas(&old.replicas, found, inspected);
        if new.replicas != old.replicas {
            (new.adding_replicas, new.removing_replicas) = Default::default();
            let (from, to) = (&old.replicas, &new.replicas);
            self.changes.push(format!("{name}: the replicas {from:?} become {to:?}"));
        }
        if self.metadata.metadata_version().is_some_and(|it| it.supports_directories()) {
            let directory = |broker: &i32| {
                let on_disk = found.iter().find(|it| it.broker == *broker).map(|it| it.directory);
                let at = old.replicas.iter().position(|it| it == broker);
                let recorded = at.and_then(|at| old.directories.get(at).copied());
                let id = on_disk.or(recorded.filter(|_| !inspected.contains(broker)));
                id.filter(|_| !self.voters.contains(broker)).unwrap_or(UNASSIGNED)
            };
            new.directories = new.replicas.iter().map(directory).collect();
        }

        let leader = leader(&old, found, inspected);
        if let Some(best) = found.iter().find(|it| Some(it.broker) == leader) {
            for Found { broker, replica, .. } in found {
                if let Some(to) = replica.truncation(best.replica) {
                    let item = format!("{name} on broker {broker}: {} to {to}", replica.end_offset);
                    self.risks.add(Kind::TruncatedReplicas, item);
                }
            }
            if was_lagging(&old, best) {
                let (broker, end) = (best.broker, best.replica.end_offset);
                let in_sync = in_sync(&old);
                let item =
                    format!("{name}: broker {broker} ends at {end}; {in_sync:?} were in sync");
                self.risks.add(Kind::UncleanLeader, item);
            }
            if old.leader != best.broker && old.leader != NO_LEADER {
                let (from, to) = (old.leader, best.broker);
                self.changes.push(format!("{name}: broker {to} leads instead of broker {from}"));
            }
        } else if found.is_empty() && new.replicas.iter().all(|it| inspected.contains(it)) {
            self.risks.add(Kind::EmptyPartitions, name.clone());
        }
        new.leader = NO_LEADER;
        if let Some(leader) = leader {
            // With ELR, a broker that registers uncleanly leaves the ELR, and is then elected as
            // the last known leader (KIP-966). Without it, the last member stays in the ISR.
            let elr = self.metadata.elr_enabled().then(|| vec![leader]);
            new.isr = if elr.is_some() { Vec::new() } else { vec![leader] };
            (new.eligible_leader_replicas, new.last_known_elr) = (elr.clone(), elr);
        }

        let on_disk = found.iter().flat_map(|it| &it.replica.epochs).map(|(epoch, _)| *epoch);
        let leader_epoch = on_disk.fold(old.leader_epoch.max(0), i32::max);
        let advance = |epoch: i32| {
            let next = epoch.checked_add(self.epoch_margin);
            let next = next.filter(|next| next.checked_add(self.epoch_margin).is_some());
            next.ok_or_else(|| overflow(&format!("epoch {epoch} of {name}")))
        };
        new.leader_epoch = advance(leader_epoch)?;
        new.partition_epoch = advance(old.partition_epoch.max(leader_epoch))?;
        Ok(new)
    }
}

/// Every broker that has the partition keeps it. A recorded replica that is known to lack it
/// stays only to keep up the replication factor.
fn replicas(recorded: &[i32], found: &[Found<'_>], inspected: &BTreeSet<i32>) -> Vec<i32> {
    let holders: BTreeSet<i32> = found.iter().map(|it| it.broker).collect();
    let added: Vec<i32> = holders.iter().copied().filter(|it| !recorded.contains(it)).collect();
    let lacking = recorded.iter().filter(|it| inspected.contains(it) && !holders.contains(it));
    let dropped: Vec<&i32> = lacking.take(added.len()).collect();
    recorded.iter().filter(|it| !dropped.contains(it)).copied().chain(added).collect()
}

/// The recorded ISR and ELR.
fn in_sync(old: &PartitionRecord) -> Vec<i32> {
    old.isr.iter().chain(old.eligible_leader_replicas.iter().flatten()).copied().collect()
}

/// Whether a replica is recorded as out of sync, and shows no sign of a later leader epoch.
fn was_lagging(old: &PartitionRecord, found: &Found<'_>) -> bool {
    let is_recorded = old.leader_epoch >= 0;
    is_recorded
        && found.replica.rank().0 <= old.leader_epoch
        && !in_sync(old).contains(&found.broker)
}

/// The only replica that may lead. `None` keeps the recorded candidates.
fn leader(old: &PartitionRecord, found: &[Found<'_>], inspected: &BTreeSet<i32>) -> Option<i32> {
    let in_sync = in_sync(old);
    let recorded = Some(old.leader).filter(|it| *it != NO_LEADER);
    let preference = |broker| {
        (Some(broker) == recorded, in_sync.contains(&broker), old.replicas.first() == Some(&broker))
    };
    let Some(best) = found.iter().max_by_key(|it| (it.replica.rank(), preference(it.broker)))
    else {
        // The recorded leader is the least likely to lag, unless it is known to have no log.
        let unchecked = recorded.iter().chain(&in_sync).find(|it| !inspected.contains(it));
        let is_new = in_sync.is_empty() && old.leader_epoch < 0;
        return match recorded {
            Some(_) => unchecked.copied().or(recorded),
            None => old.replicas.first().copied().filter(|_| is_new),
        };
    };
    // An inspected replica that was lagging must not take over from an uninspected one.
    let is_outdated =
        was_lagging(old, best) && !found.iter().any(|it| in_sync.contains(&it.broker));
    let unchecked = recorded.iter().chain(&in_sync).find(|it| !inspected.contains(it));
    Some(unchecked.copied().filter(|_| is_outdated).unwrap_or(best.broker))
}

pub(super) fn config(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type,
        resource_name: resource.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    })
}
