//! Writes to the tables. Replay and rollback both go through here, which keeps the indexes right.

use std::sync::Arc;

use bytes::Bytes;
use quorate_wire::{UnknownTags, Uuid};

use super::{ConfigValue, Metadata};
use crate::key::{ConfigKey, Key, TagsKey};
use crate::partition::block::Block;
use crate::{Broker, Partition, PartitionId, SUSPENDED_LIMIT, TOPIC_RESOURCE};

/// A new value for one row. `None` removes the row.
#[derive(Clone)]
pub(crate) enum Write {
    Broker(i32, Option<Arc<Broker>>),
    /// A topic is created before its partitions and removed after them.
    Topic(Uuid, Option<String>),
    Partition(PartitionId, Option<Vec<i32>>),
    /// Only the deletion of a topic writes whole blocks.
    Block(PartitionId, Option<Block>),
    Tags(TagsKey, Option<UnknownTags>),
    Config(ConfigKey, Option<ConfigValue>),
    Encoded(Key, Option<Bytes>),
}

impl Metadata {
    /// Brings the partitions, their index and the topics' partition counts up to date after writes.
    pub(crate) fn settle(&mut self) {
        self.partitions.settle();
        self.index.settle();
        self.topics.settle();
    }

    /// Performs a write, and returns the write that undoes it. Call [`Metadata::settle`] after the
    /// last of a series.
    pub(crate) fn write(&mut self, mut write: Write) -> Write {
        self.revision += 1;
        match &mut write {
            Write::Broker(id, broker) => *broker = self.set_broker(*id, broker.as_ref()),
            Write::Topic(id, name) => {
                *name = self.topics.set(*id, name.as_deref());
                self.summary.counts.topics = self.topics.rows.len();
            }
            Write::Partition(id, row) => {
                let inverse = self.inverse_of_partition_write(*id);
                self.set_partition(*id, row.as_deref());
                return inverse;
            }
            Write::Block(key, block) => *block = self.set_block(*key, block.as_ref()),
            Write::Tags(key, tags) => *tags = self.tags.set(key, tags.as_ref()),
            Write::Config(key, value) => *value = self.set_config(key, value.as_ref()),
            Write::Encoded(key, value) => {
                let old = self.encoded.set(key, value.as_ref());
                if let Key::Acl(_) = key {
                    self.summary.acls.replace(old.as_ref(), value.as_ref());
                } else if let Key::Scram { .. } | Key::Token(_) = key {
                    Arc::make_mut(&mut self.summary.cluster).credentials.0.set(key, value.as_ref());
                }
                *value = old;
            }
        }
        write
    }

    fn set_config(&mut self, key: &ConfigKey, new: Option<&ConfigValue>) -> Option<ConfigValue> {
        let old = self.configs.set(key, new);
        if key.resource_type == TOPIC_RESOURCE
            && new.into_iter().chain(&old).any(|(value, _)| **value == *SUSPENDED_LIMIT)
        {
            let is_suspended =
                self.configs(TOPIC_RESOURCE, &key.resource).any(|(_, it)| it == SUSPENDED_LIMIT);
            self.suspended.set(&key.resource, is_suspended.then_some(&()));
        }
        old
    }

    fn set_broker(&mut self, id: i32, new: Option<&Arc<Broker>>) -> Option<Arc<Broker>> {
        let old = self.brokers.set(&id, new);
        let counts = &mut self.summary.counts;
        counts.brokers = self.brokers.len();
        if let Some(old) = &old {
            counts.fenced_brokers -= usize::from(old.is_fenced());
            for directory in old.directories() {
                self.directories.set(&(*directory, id), None);
            }
        }
        if let Some(new) = new {
            counts.fenced_brokers += usize::from(new.is_fenced());
            for directory in new.directories() {
                self.directories.set(&(*directory, id), Some(&()));
            }
        }
        old
    }

    /// Returns the write that gives a partition its current row again.
    #[inline]
    pub(crate) fn inverse_of_partition_write(&mut self, id: PartitionId) -> Write {
        let current = self.partitions.get_for_write(id);
        Write::Partition(id, current.map(|partition| partition.row().to_vec()))
    }

    pub(crate) fn set_partition(&mut self, id: PartitionId, row: Option<&[i32]>) {
        self.revision += 1;
        let old = self.partitions.get_for_write(id);
        let new = row.map(|row| Partition::new(id, row));
        self.index.update(id, old, new);
        let counts = &mut self.summary.counts;
        if let Some(old) = old {
            counts.add_state(old, -1);
        }
        if let Some(new) = new {
            counts.add_state(new, 1);
        }
        if old.is_some() != new.is_some() {
            self.topics.add_to_partition_count(id.topic, if new.is_some() { 1 } else { -1 });
        }
        self.partitions.set(id, row);
        counts.partitions = self.partitions.len();
    }
}
