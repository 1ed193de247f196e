//! Encodes the tables as the records of a snapshot.

use std::sync::Arc;
use std::vec;

use bytes::Bytes;
use quorate_core::OffsetAndEpoch;
use quorate_wire::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, RegisterControllerRecord,
    TopicRecord,
};
use quorate_wire::{UnknownTags, Uuid};

use crate::features::METADATA_VERSION;
use crate::key::{ConfigKey, Key, TagsKey};
use crate::metadata::ConfigValue;
use crate::partition::table;
use crate::tree::{Map, Packed, Reader};
use crate::{Broker, Metadata, MetadataVersion, RecordEncoder, Topic, versions};

/// An iterator over the encoded data records of a snapshot, in Kafka's order of record types.
///
/// It shares memory with the image, releases it as it advances, and can run on another thread.
pub struct Snapshot {
    id: OffsetAndEpoch,
    left: usize,
    encoder: RecordEncoder,
    metadata_version: i16,
    features: vec::IntoIter<FeatureLevelRecord>,
    brokers: Reader<i32, Vec<Arc<Broker>>>,
    controllers: vec::IntoIter<RegisterControllerRecord>,
    topics: Reader<Uuid, Packed<u8>>,
    /// The number of partitions before the next topic.
    partitions_left: usize,
    /// The last partition, whose lists the next one reuses.
    partition: MetadataRecord,
    partitions: table::Reader,
    tags: Map<TagsKey, UnknownTags>,
    configs: Reader<ConfigKey, Vec<ConfigValue>>,
    encoded: Reader<Key, Vec<Bytes>>,
}

impl Snapshot {
    pub(crate) fn new(id: OffsetAndEpoch, state: &Metadata) -> Snapshot {
        let mut features: Vec<_> = state.summary.cluster.features.values().cloned().collect();
        // Readers need metadata.version first.
        features.sort_by_key(|record| record.name != METADATA_VERSION);
        Snapshot {
            id,
            left: state.record_count(),
            encoder: RecordEncoder::new(state.record_count().min(64)),
            metadata_version: state.metadata_version().map_or(0, MetadataVersion::level),
            features: features.into_iter(),
            brokers: state.brokers.reader(),
            controllers: state.controllers().cloned().collect::<Vec<_>>().into_iter(),
            topics: state.topics.rows.reader(),
            partitions_left: 0,
            partition: MetadataRecord::Partition(PartitionRecord::default()),
            partitions: state.partitions.reader(),
            tags: state.tags.clone(),
            configs: state.configs.reader(),
            encoded: state.encoded.reader(),
        }
    }

    /// The end offset of the log that the snapshot replaces, and the epoch of its last record.
    pub fn id(&self) -> OffsetAndEpoch {
        self.id
    }

    fn next_typed(&mut self) -> Option<MetadataRecord> {
        if let Some(feature) = self.features.next() {
            return Some(MetadataRecord::FeatureLevel(feature));
        }
        if let Some((_, broker)) = self.brokers.read() {
            return Some(MetadataRecord::RegisterBroker(broker.record.clone()));
        }
        if let Some(controller) = self.controllers.next() {
            return Some(MetadataRecord::RegisterController(controller));
        }
        if let Some((id, row)) = self.topics.read() {
            let topic = Topic::new(*id, row);
            self.partitions_left = topic.partition_count();
            return Some(MetadataRecord::Topic(TopicRecord {
                name: topic.name().to_owned(),
                topic_id: *id,
                unknown: self.tags.get(&(*id, None)).cloned().unwrap_or_default(),
            }));
        }
        let (key, (value, unknown)) = self.configs.read()?;
        Some(MetadataRecord::Config(ConfigRecord {
            resource_type: key.resource_type,
            resource_name: key.resource.to_string(),
            name: key.name.to_string(),
            value: Some(value.to_string()),
            unknown: unknown.clone(),
        }))
    }

    fn read_partition(&mut self) -> Option<()> {
        let MetadataRecord::Partition(record) = &mut self.partition else { return None };
        let partition = self.partitions.read()?;
        let id = partition.id();
        self.partitions_left -= 1;
        // Differs from Kafka, which omits the ELR and the last known leader while that feature is
        // off. They are the only candidates of a partition that was offline when it was turned off.
        partition.copy_to(record);
        record.unknown = self.tags.get(&(id.topic, Some(id.index))).cloned().unwrap_or_default();
        if versions::partition(record, self.metadata_version) > 0 {
            record.directories.resize(record.replicas.len(), Uuid::ZERO);
        }
        Some(())
    }
}

impl Iterator for Snapshot {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let other;
        let record = if self.partitions_left > 0 {
            self.read_partition()?;
            Some(&self.partition)
        } else {
            other = self.next_typed();
            other.as_ref()
        };
        let value = match record {
            Some(record) => self
                .encoder
                .encode_at(record, versions::to_write(record, self.metadata_version))
                .expect("replay accepts only records that can be encoded"),
            None => self.encoded.read()?.1.clone(),
        };
        self.left -= 1;
        Some(value)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Snapshot {}
