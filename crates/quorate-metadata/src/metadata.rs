//! The tables and indexes of a cluster's metadata, and the queries on them.

mod check;
mod deletion;
mod security;
mod write;

use std::fmt;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use quorate_wire::metadata::RegisterControllerRecord;
use quorate_wire::{UnknownTags, Uuid};

pub(crate) use self::write::Write;
use crate::key::{ConfigKey, Key, TagsKey};
use crate::partition::block::Block;
use crate::partition::index::PartitionIndex;
use crate::partition::table::PartitionTable;
use crate::topic::Topics;
use crate::tree::Map;
use crate::{Broker, MetadataVersion, Partition, PartitionId, PartitionSet, Summary, Topic};

pub(crate) type ConfigValue = (Arc<str>, UnknownTags);

/// A cluster's metadata at one point in the log.
///
/// Cloning takes constant time, and clones share memory. Iteration order depends only on the
/// content. To resume an iteration, pass the last id that it returned as `after`; that works even
/// if the item has since been removed.
#[derive(Clone, Default)]
pub struct Metadata {
    pub(crate) summary: Summary,
    pub(crate) brokers: Map<i32, Arc<Broker>>,
    pub(crate) topics: Topics,
    pub(crate) partitions: PartitionTable,
    /// Unknown tagged fields of topics and partitions, which snapshots preserve. Normally empty.
    pub(crate) tags: Map<TagsKey, UnknownTags>,
    pub(crate) configs: Map<ConfigKey, ConfigValue>,
    pub(crate) encoded: Map<Key, Bytes>,
    pub(crate) index: PartitionIndex,
    /// The blocks of deleted topics that `index` still lists.
    unswept: Map<PartitionId, Block>,
    /// Each registered log directory with its broker.
    directories: Map<(Uuid, i32), ()>,
    /// The topics that have a configuration with the value [`SUSPENDED_LIMIT`](crate::SUSPENDED_LIMIT).
    suspended: Map<Box<str>, ()>,
    /// Counts the writes to the tables.
    revision: u64,
    /// The buffer in which replay builds partition rows.
    pub(crate) row_buffer: Vec<i32>,
}

impl Metadata {
    /// The features, controllers and counts.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// A number that changes with each change of a broker, topic, partition or config. It is only
    /// comparable until the next rollback or snapshot load.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// See [`Summary::metadata_version`].
    pub fn metadata_version(&self) -> Option<MetadataVersion> {
        self.summary.metadata_version()
    }

    /// See [`Summary::feature_level`].
    pub fn feature_level(&self, name: &str) -> i16 {
        self.summary.feature_level(name)
    }

    /// See [`Summary::features`].
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.summary.features()
    }

    /// See [`Summary::elr_enabled`].
    pub fn elr_enabled(&self) -> bool {
        self.summary.elr_enabled()
    }

    /// See [`Summary::controller`].
    pub fn controller(&self, id: i32) -> Option<&RegisterControllerRecord> {
        self.summary.controller(id)
    }

    /// See [`Summary::controllers`].
    pub fn controllers(&self) -> impl Iterator<Item = &RegisterControllerRecord> {
        self.summary.controllers()
    }

    /// See [`Summary::topic_count`].
    pub fn topic_count(&self) -> usize {
        self.summary.topic_count()
    }

    /// See [`Summary::partition_count`].
    pub fn partition_count(&self) -> usize {
        self.summary.partition_count()
    }

    /// See [`Summary::offline_partition_count`].
    pub fn offline_partition_count(&self) -> usize {
        self.summary.offline_partition_count()
    }

    /// Looks up a registered broker.
    pub fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.get(&id).map(Arc::as_ref)
    }

    /// Lists the registered brokers by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().map(|(_, broker)| broker.as_ref())
    }

    /// Finds the broker whose registration lists a log directory.
    pub fn directory_owner(&self, directory: Uuid) -> Option<i32> {
        let ((found, broker), ()) = self.directories.seek_past(|key| key.0 < directory).next()?;
        (*found == directory).then_some(*broker)
    }

    /// The first producer id of the next block.
    pub fn next_producer_id(&self) -> i64 {
        self.summary.next_producer_id
    }

    /// Whether a migration from ZooKeeper (KIP-866) has started and was not finalized.
    pub fn has_unfinished_zk_migration(&self) -> bool {
        self.encoded.get(&Key::ZkMigration).is_some()
    }

    /// Looks up a topic by id.
    pub fn topic(&self, id: Uuid) -> Option<Topic<'_>> {
        self.topics.get(id)
    }

    /// Looks up a topic by name.
    pub fn topic_by_name(&self, name: &str) -> Option<Topic<'_>> {
        self.topics.by_name(name)
    }

    /// Finds a topic whose name equals `name` when `.` and `_` count as the same character.
    pub fn colliding_topic(&self, name: &str) -> Option<Topic<'_>> {
        self.topics.colliding(name)
    }

    /// Lists the topics by id.
    pub fn topics(&self, after: Option<Uuid>) -> impl Iterator<Item = Topic<'_>> {
        self.topics.rows.after(after).map(|(id, row)| Topic::new(*id, row))
    }

    /// Looks up a dynamic configuration of exactly this resource, without defaults.
    pub fn config(&self, resource_type: i8, resource: &str, name: &str) -> Option<&str> {
        let wanted = (resource_type, resource, name);
        let (key, (value, _)) = self.configs.seek_past(|key| key.parts() < wanted).next()?;
        (key.parts() == wanted).then_some(value)
    }

    /// Lists the names and values of a resource's dynamic configurations, by name.
    pub fn configs<'a>(
        &'a self,
        resource_type: i8,
        resource: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.configs_with_prefix(resource_type, resource, "")
    }

    /// Like [`Metadata::configs`], for the names that start with `prefix`. It visits no others.
    pub fn configs_with_prefix<'a>(
        &'a self,
        resource_type: i8,
        resource: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.configs
            .seek_past(move |key| key.parts() < (resource_type, resource, prefix))
            .take_while(move |(key, _)| {
                key.resource_type == resource_type
                    && *key.resource == *resource
                    && key.name.starts_with(prefix)
            })
            .map(|(key, (value, _))| (&*key.name, &**value))
    }

    /// Lists all dynamic configurations, each with its resource type, resource, name and value.
    pub fn all_configs(&self) -> impl Iterator<Item = (i8, &str, &str, &str)> {
        let all = self.configs.iter();
        all.map(|(key, (value, _))| (key.resource_type, &*key.resource, &*key.name, &**value))
    }

    /// Lists the names of the resources of one type that have dynamic configurations.
    pub fn config_resources(&self, resource_type: i8) -> impl Iterator<Item = &str> {
        let next = move |last: Option<&str>| {
            let last = (resource_type, last);
            let skip = |key: &ConfigKey| (key.resource_type, Some(&*key.resource)) <= last;
            let (key, _) = self.configs.seek_past(skip).next()?;
            (key.resource_type == resource_type).then_some(&*key.resource)
        };
        std::iter::successors(next(None), move |last| next(Some(last)))
    }

    /// The number of topics whose retention a recovery has suspended, and their names.
    pub fn suspended_topics(&self) -> (usize, impl Iterator<Item = &str>) {
        (self.suspended.len(), self.suspended.iter().map(|(name, ())| &**name))
    }

    /// Looks up a partition.
    pub fn partition(&self, id: PartitionId) -> Option<Partition<'_>> {
        self.partitions.get(id)
    }

    /// Lists the partitions of a topic by index.
    pub fn topic_partitions(&self, topic: Uuid) -> impl Iterator<Item = Partition<'_>> {
        let first = PartitionId::new(topic, i32::MIN);
        self.partitions
            .starting_at(Included(first))
            .take_while(move |partition| partition.id().topic == topic)
    }

    /// Lists all partitions by id.
    pub fn partitions(&self, after: Option<PartitionId>) -> impl Iterator<Item = Partition<'_>> {
        self.partitions.starting_at(after.map_or(Unbounded, Excluded))
    }

    /// Lists the partitions of an indexed set by id.
    pub fn partitions_in(
        &self,
        set: PartitionSet,
        after: Option<PartitionId>,
    ) -> impl Iterator<Item = Partition<'_>> {
        self.partitions_in_topic(set, None, after)
    }

    /// Like [`Metadata::partitions_in`], within one topic if that is given.
    pub fn partitions_in_topic(
        &self,
        set: PartitionSet,
        topic: Option<Uuid>,
        after: Option<PartitionId>,
    ) -> impl Iterator<Item = Partition<'_>> {
        let first = topic.map_or(Unbounded, |topic| Included(PartitionId::new(topic, i32::MIN)));
        let blocks = self.index.members(set, after.map_or(first, Excluded));
        // The bound comes first, so that the search does not go on through deleted topics.
        blocks
            .take_while(move |(block, _)| topic.is_none_or(|topic| topic == block.topic))
            .filter(|(block, _)| self.unswept.get(block).is_none())
            .flat_map(|(block, bits)| self.partitions.select(block, bits))
    }

    /// The number of partitions that a broker leads. The count is stored, not computed.
    pub fn leader_count(&self, broker: i32) -> usize {
        self.index.leader_count(broker)
    }

    /// The number of records in a snapshot.
    pub(crate) fn record_count(&self) -> usize {
        self.summary.cluster.features.len()
            + self.summary.cluster.controllers.len()
            + self.brokers.len()
            + self.topics.rows.len()
            + self.partitions.len()
            + self.configs.len()
            + self.encoded.len()
    }
}

/// Shows only the summary: the tables can be huge, and they hold secrets.
impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metadata").field("summary", &self.summary).finish_non_exhaustive()
    }
}
