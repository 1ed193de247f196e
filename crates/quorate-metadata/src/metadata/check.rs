//! Comparison and self-checks, for tests and the simulator. Both read every row.

use super::{Metadata, Write};
use crate::Broker;

impl Metadata {
    /// Describes the first difference from `other`, without configuration values or credentials.
    ///
    /// Registration offsets and the features offset are ignored, because a snapshot loses them.
    pub fn difference(&self, other: &Metadata) -> Option<String> {
        if let Some(id) = self.brokers.first_difference(&other.brokers, |a, b| a.record == b.record)
        {
            let [ours, theirs] = [self, other].map(|side| side.broker(*id).map(Broker::record));
            return Some(format!("broker {id}: {ours:?} != {theirs:?}"));
        }
        if let Some(id) = self.topics.rows.first_difference(&other.topics.rows, PartialEq::eq) {
            return Some(format!("topic {id}: {:?} != {:?}", self.topic(*id), other.topic(*id)));
        }
        if let Some(id) = self.partitions.first_difference(&other.partitions) {
            let [ours, theirs] = [self, other].map(|side| side.partition(id));
            return Some(format!("partition {id}: {ours:?} != {theirs:?}"));
        }
        if let Some(key) = self.tags.first_difference(&other.tags, PartialEq::eq) {
            return Some(format!("the unknown tagged fields of {key:?} differ"));
        }
        if let Some(key) = self.configs.first_difference(&other.configs, PartialEq::eq) {
            return Some(format!("the configuration {:?} differs", key.parts()));
        }
        if let Some(key) = self.encoded.first_difference(&other.encoded, PartialEq::eq) {
            return Some(format!("the record {key:?} differs"));
        }
        (self.summary != other.summary)
            .then(|| format!("{:?} != {:?}", self.summary, other.summary))
    }

    /// Rebuilds every index and count from the tables, and compares them with the stored ones.
    ///
    /// # Errors
    /// A description of the first mismatch, which is a bug in this crate.
    pub fn check_indexes(&self) -> Result<(), String> {
        let mut rebuilt = Metadata::default();
        for (id, broker) in self.brokers.iter() {
            rebuilt.write(Write::Broker(*id, Some(broker.clone())));
        }
        for topic in self.topics(None) {
            rebuilt.write(Write::Topic(topic.id(), Some(topic.name().to_owned())));
        }
        for partition in self.partitions(None) {
            let id = partition.id();
            self.topic(id.topic).ok_or_else(|| format!("partition {id} has no topic"))?;
            rebuilt.write(Write::Partition(id, Some(partition.row().to_vec())));
        }
        for (key, value) in self.configs.iter() {
            rebuilt.write(Write::Config(key.clone(), Some(value.clone())));
        }
        for (key, value) in self.encoded.iter() {
            rebuilt.write(Write::Encoded(key.clone(), Some(value.clone())));
        }
        rebuilt.settle();
        let mut swept = self.clone();
        swept.sweep(usize::MAX);
        swept.settle();
        match swept.index_difference(&rebuilt) {
            Some(index) => Err(format!("{index} does not match the tables")),
            None => Ok(()),
        }
    }

    fn index_difference(&self, other: &Metadata) -> Option<String> {
        if let Some((id, _)) = self.directories.first_difference(&other.directories, <()>::eq) {
            return Some(format!("the owner of directory {id}"));
        }
        if let Some((_, id)) = self.topics.names.first_difference(&other.topics.names, <()>::eq) {
            return Some(format!("the name index for topic {id}"));
        }
        if let Some(id) = self.topics.rows.first_difference(&other.topics.rows, PartialEq::eq) {
            return Some(format!("the partition count of topic {id}"));
        }
        if let Some(topic) = self.suspended.first_difference(&other.suspended, <()>::eq) {
            return Some(format!("the suspended retention of topic {topic}"));
        }
        if self.summary.counts != other.summary.counts {
            return Some(format!("{:?}", self.summary.counts));
        }
        if self.acls() != other.acls() {
            return Some("the ACL index".to_owned());
        }
        self.index.difference(&other.index)
    }
}

/// Two values are equal if they have no [difference](Metadata::difference).
impl PartialEq for Metadata {
    fn eq(&self, other: &Metadata) -> bool {
        self.difference(other).is_none()
    }
}
