//! Decides which topic each name stands for, and adds the topics and partitions that only the
//! brokers' disks have.

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::{Metadata, TOPIC_RESOURCE};
use quorate_wire::Uuid;
use quorate_wire::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};

use super::evidence::{Knowledge, View};
use super::inventory::{Directory, Replica};
use super::late::Logs;
use super::plan::{PlanOptions, config};
use super::risks::{Kind, Risks};
use crate::ErrorKind::Invalid;
use crate::Result;

/// Kafka's directory id for a replica whose broker has yet to report where it is (KIP-858).
pub(super) const UNASSIGNED: Uuid = Uuid(1_u128.to_be_bytes());

/// A stray directory name must not create an unbounded number of partitions.
const MAX_MISSING_PARTITIONS: usize = 10_000;

/// A replica on a broker's disk.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub(super) broker: i32,
    pub(super) directory: Uuid,
    pub(super) knowledge: Knowledge,
    pub(super) replica: &'a Replica,
}

/// The replicas of one topic id, by partition index.
type FoundTopic<'a> = BTreeMap<i32, Vec<Found<'a>>>;

/// The replicas of one topic name, by topic id.
type Namesakes<'a> = BTreeMap<Uuid, FoundTopic<'a>>;

pub(super) struct Reconciler<'a> {
    pub(super) metadata: &'a Metadata,
    pub(super) options: &'a PlanOptions<'a>,
    pub(super) is_complete: bool,
    /// The brokers that have an inventory.
    pub(super) inspected: BTreeMap<i32, Knowledge>,
    /// The brokers that the metadata has, but no inventory.
    pub(super) uninspected: BTreeSet<i32>,
    /// The topics that are known to be deleted.
    pub(super) deleted: &'a BTreeSet<Uuid>,
    pub(super) risks: &'a mut Risks,
    /// Changes that lose nothing.
    pub(super) changes: &'a mut Vec<String>,
    /// The chosen logs, with which a late broker compares its own.
    pub(super) logs: Logs,
    /// The ids of all topics that have tiered storage in the new quorum.
    pub(super) tiered_ids: BTreeSet<String>,
    /// The names of those for which the plan turns it on.
    pub(super) newly_tiered: BTreeSet<String>,
}

impl<'a> Reconciler<'a> {
    /// Returns the records that turn the metadata into that of the new quorum.
    pub(super) fn records(&mut self) -> Result<Vec<MetadataRecord>> {
        self.report_uninspected();
        let mut by_name = self.found();
        for topic in self.metadata.topics(None) {
            by_name.entry(topic.name()).or_default();
        }
        if let Some((name, _)) = self.options.topics.iter().find(|it| !by_name.contains_key(&*it.0))
        {
            return Err(Invalid.error(format!("--topic names {name}, which is no topic")));
        }
        let mut records = Vec::new();
        for (name, mut by_id) in by_name {
            let recorded = self.metadata.topic_by_name(name).map(|topic| topic.id());
            let chosen = self.choose(name, recorded, &by_id)?;
            let found = chosen.and_then(|id| by_id.remove(&id)).unwrap_or_default();
            by_id.iter().for_each(|(id, found)| self.report_left_out(name, *id, found));
            if let Some(topic_id) = recorded.filter(|id| Some(*id) != chosen) {
                if chosen.is_none() {
                    self.changes.push(format!("topic {name} was deleted later, and is left out"));
                }
                let record = RemoveTopicRecord { topic_id, ..Default::default() };
                records.push(MetadataRecord::RemoveTopic(record));
            }
            let Some(id) = chosen else { continue };
            if recorded != chosen {
                records.extend(self.rebuild_topic(name, id, recorded.is_some(), found.len()));
            }
            records.extend(self.restore_tiering(
                name,
                id,
                &Vec::from_iter(found.values().flatten()),
            ));
            for record in self.partitions(name, id, &found)? {
                let found = found.get(&record.partition_id).map_or(&[][..], Vec::as_slice);
                records.push(MetadataRecord::Partition(self.reconcile(name, record, found)?));
            }
        }
        if let Some(name) = self.options.tiered.iter().find(|it| !self.newly_tiered.contains(*it)) {
            return Err(Invalid
                .error(format!("--tiered names {name}, which has no remote messages at risk"))
                .next("name only topics that the dry run lists under tiered-topics"));
        }
        Ok(records)
    }

    fn found(&self) -> BTreeMap<&'a str, Namesakes<'a>> {
        let mut topics = BTreeMap::<_, Namesakes<'_>>::new();
        for dir in self.options.directories {
            let (broker, directory) = (dir.node_id, dir.id().unwrap_or(UNASSIGNED));
            let knowledge = self.inspected[&broker];
            for replica in &dir.replicas {
                let Ok(topic_id) = replica.topic_id.parse() else { continue };
                // Brokers match replicas by topic id, so a renamed directory is no new topic.
                let name = self.metadata.topic(topic_id).map_or(&*replica.topic, |it| it.name());
                let topic = topics.entry(name).or_default().entry(topic_id).or_default();
                let found = Found { broker, directory, knowledge, replica };
                topic.entry(replica.partition).or_default().push(found);
            }
        }
        topics
    }

    /// A name has several ids if its topic was created again while a broker was down, or after the
    /// plan's metadata. Returns the id that the name keeps.
    fn choose(
        &mut self,
        name: &str,
        recorded: Option<Uuid>,
        by_id: &Namesakes<'_>,
    ) -> Result<Option<Uuid>> {
        let all: BTreeSet<Uuid> = by_id.keys().copied().chain(recorded).collect();
        if let Some((_, choice)) = self.options.topics.iter().find(|it| it.0 == name) {
            if choice.is_some_and(|id| all.contains(&id)) || (*choice, recorded) == (None, None) {
                return Ok(*choice);
            }
            let ids =
                all.iter().map(Uuid::to_string).chain(recorded.is_none().then(|| "none".into()));
            return Err(Invalid
                .error(format!("--topic does not name a topic id of {name}"))
                .next(format!("use one of {}", Vec::from_iter(ids).join(", "))));
        }
        let live = all.iter().filter(|id| !self.is_deleted(**id, by_id.get(id)));
        let mut live: Vec<Uuid> = live.copied().collect();
        // A recorded topic that is on no disk has no message to lose.
        let is_empty = |id: &Uuid| self.uninspected.is_empty() && !by_id.contains_key(id);
        if live.len() > 1 {
            live.retain(|id| !is_empty(id));
        }
        match live[..] {
            // A restore brings a deleted topic back only without its messages.
            [] => Ok(recorded.filter(|id| {
                let partitions = self.metadata.topic_partitions(*id);
                let mut replicas = partitions.flat_map(|it| it.replicas());
                !by_id.contains_key(id) && replicas.all(|it| self.inspected.contains_key(it))
            })),
            [id] => Ok(Some(id)),
            [first, ..] => {
                for id in &live {
                    let origin = if Some(*id) == recorded { "recorded" } else { "not recorded" };
                    let item = format!("{name}={id}: {origin}, {}", describe(by_id.get(id)));
                    self.risks.add(Kind::AmbiguousTopics, item);
                }
                Ok(recorded.filter(|id| live.contains(id)).or(Some(first)))
            }
        }
    }

    fn is_deleted(&self, id: Uuid, found: Option<&FoundTopic<'_>>) -> bool {
        let mut holders = found.into_iter().flat_map(|it| it.values().flatten());
        let is_leftover = self.metadata.topic(id).is_none()
            && holders.all(|it| it.knowledge == Knowledge::Nothing);
        is_leftover || self.deleted.contains(&id)
    }

    /// Reports the replicas of a topic id that the plan leaves out.
    fn report_left_out(&mut self, name: &str, id: Uuid, found: &FoundTopic<'_>) {
        let is_deleted = self.is_deleted(id, Some(found));
        for Found { broker, replica, .. } in found.values().flatten() {
            let item =
                format!("{name}-{} with topic id {id} on broker {broker}", replica.partition);
            match is_deleted {
                true => self.changes.push(format!("{item} was deleted, and is not served")),
                false => self.risks.add(Kind::StrayReplicas, item),
            }
        }
    }

    fn report_uninspected(&mut self) {
        if !self.names_uninspected() {
            return;
        }
        if self.uninspected.is_empty() && self.inspected.is_empty() {
            self.risks.add(Kind::UncheckedReplicas, "all brokers".to_owned());
        }
        for id in &self.uninspected {
            self.risks.add(Kind::UncheckedReplicas, format!("broker {id}"));
        }
        for Directory { node_id, unformatted, .. } in self.options.directories {
            for path in unformatted.iter().filter(|_| self.metadata.broker(*node_id).is_some()) {
                let item = format!(
                    "broker {node_id} has no data directory at {path}. Is that disk mounted, and \
                     does the broker get its log.dirs from an --override?"
                );
                self.risks.add(Kind::UncheckedReplicas, item);
            }
        }
        let given = self.options.directories.iter().filter_map(Directory::id);
        let given: BTreeSet<Uuid> = given.collect();
        for broker in self.inspected.keys().filter_map(|id| self.metadata.broker(*id)) {
            for directory in broker.directories().iter().filter(|it| !given.contains(it)) {
                let item = format!("directory {directory} of broker {}", broker.id());
                self.risks.add(Kind::UncheckedReplicas, item);
            }
        }
    }

    /// With complete metadata and no inventory, the recorded leaders stay. They have every
    /// acknowledged message.
    pub(super) fn names_uninspected(&self) -> bool {
        !(self.is_complete && self.inspected.is_empty())
    }

    /// Names the partitions that a broker's newer metadata has, and the plan lacks.
    pub(super) fn report_missing(&mut self, newest: &View) {
        for (id, (name, count)) in newest.topics.iter().flatten() {
            let planned = self.logs.partition_count(id);
            let is_chosen = self.options.topics.iter().any(|it| it.0 == *name);
            if planned < *count && !is_chosen {
                let last = count - 1;
                let item =
                    format!("partitions {planned} to {last} of {name} are on no inspected disk");
                self.risks.add(Kind::NewerMetadata, item);
            }
        }
    }

    fn rebuild_topic(
        &mut self,
        name: &str,
        topic_id: Uuid,
        is_replacement: bool,
        partitions: usize,
    ) -> Vec<MetadataRecord> {
        let replaces = if is_replacement { ", replaces a topic of that name" } else { "" };
        let noun = if partitions == 1 { "partition" } else { "partitions" };
        self.risks
            .add(Kind::RebuiltTopics, format!("topic {name} ({partitions} {noun}{replaces})"));
        if !self.uninspected.is_empty() {
            let brokers = Vec::from_iter(&self.uninspected);
            let item = format!("topic {name}: the brokers {brokers:?} may have more partitions");
            self.risks.add(Kind::UncheckedReplicas, item);
        }
        let configs: &[_] = match name {
            "__consumer_offsets" | "__transaction_state" => &[("cleanup.policy", "compact")],
            _ => &[("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")],
        };
        let topic = TopicRecord { name: name.to_owned(), topic_id, ..Default::default() };
        let configs = configs.iter().map(|(key, value)| config(TOPIC_RESOURCE, name, key, value));
        [MetadataRecord::Topic(topic)].into_iter().chain(configs).collect()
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
}

/// Where the replicas of a topic id are, and how far they reach.
fn describe(found: Option<&FoundTopic<'_>>) -> String {
    let Some(found) = found else { return "on no inspected disk".to_owned() };
    let brokers: BTreeSet<i32> = found.values().flatten().map(|it| it.broker).collect();
    let ends = found.values().filter_map(|all| all.iter().map(|it| it.replica.end_offset).max());
    let messages = ends.fold(0, i64::saturating_add);
    format!("on the brokers {:?}, with end offsets that total {messages}", Vec::from_iter(brokers))
}
