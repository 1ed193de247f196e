//! The effect of each record on the tables (KIP-631). Leaders and standbys run the same code.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Offset;
use quorate_wire::message::QuotaEntity;
use quorate_wire::metadata::*;
use quorate_wire::{Message, UnknownTags, Uuid};

use crate::error::ApplyErrorKind;
use crate::features::{KRAFT_VERSION, METADATA_VERSION};
use crate::key::{ConfigKey, Key, TOPIC_RESOURCE, TagsKey};
use crate::metadata::Write;
use crate::partition::change;
use crate::summary::Cluster;
use crate::{Broker, Metadata, MetadataVersion, Partition, PartitionId, PartitionSet, broker};

type Result<T = ()> = std::result::Result<T, ApplyErrorKind>;

/// The states of an unfinished migration from ZooKeeper (KIP-866).
const MIGRATION: i8 = 1;
const PRE_MIGRATION: i8 = 2;
const POST_MIGRATION: i8 = 3;
/// The highest `metadata.version` at which a migration can run.
const KAFKA_3_9: i16 = 21;

/// Turns records into writes.
pub(crate) struct Replay<'a> {
    state: &'a mut Metadata,
    undo: Option<&'a mut VecDeque<Write>>,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(state: &'a mut Metadata) -> Replay<'a> {
        Replay { state, undo: None }
    }

    /// Logs the inverse of each write in `undo`. The caller saves the summary.
    pub(crate) fn undoable(state: &'a mut Metadata, undo: &'a mut VecDeque<Write>) -> Replay<'a> {
        Replay { state, undo: Some(undo) }
    }

    /// Replays a record that does not begin, end or abort a transaction.
    pub(crate) fn record(&mut self, offset: Offset, record: &MetadataRecord) -> Result {
        // Nearly all records are of these two types, which are not stored and need no copy.
        match record {
            MetadataRecord::Partition(record) => self.partition(record),
            MetadataRecord::PartitionChange(record) => self.change_partition(record),
            MetadataRecord::NoOp(_) => Ok(()),
            _ => self.owned_record(offset, record.clone()),
        }
    }

    fn owned_record(&mut self, offset: Offset, record: MetadataRecord) -> Result {
        let name = record.name();
        match record {
            MetadataRecord::FeatureLevel(record) => self.feature_level(offset, record),
            MetadataRecord::RegisterBroker(record) => self.put_broker(Broker::new(record, offset)),
            MetadataRecord::UnregisterBroker(record) => {
                check_known(name, &record.unknown)?;
                self.write(Write::Broker(record.broker_id, None));
                Ok(())
            }
            MetadataRecord::BrokerRegistrationChange(record) => {
                check_known(name, &record.unknown)?;
                self.change_broker(name, record)
            }
            MetadataRecord::FenceBroker(FenceBrokerRecord { id, epoch, unknown }) => {
                check_known(name, &unknown)?;
                self.change_broker(name, fencing(id, epoch, 1))
            }
            MetadataRecord::UnfenceBroker(UnfenceBrokerRecord { id, epoch, unknown }) => {
                check_known(name, &unknown)?;
                self.change_broker(name, fencing(id, epoch, -1))
            }
            MetadataRecord::RegisterController(record) => {
                check_encodable(&record)?;
                self.cluster().controllers.insert(record.controller_id, record);
                Ok(())
            }
            MetadataRecord::UnregisterController(record) => {
                check_known(name, &record.unknown)?;
                self.cluster().controllers.remove(&record.controller_id);
                Ok(())
            }
            MetadataRecord::Topic(record) => self.topic(record),
            MetadataRecord::RemoveTopic(record) => {
                check_known(name, &record.unknown)?;
                self.remove_topic(record.topic_id)
            }
            MetadataRecord::Partition(record) => self.partition(&record),
            MetadataRecord::PartitionChange(record) => self.change_partition(&record),
            MetadataRecord::ClearElr(record) => {
                check_known(name, &record.unknown)?;
                self.clear_elr(&record.topic_name)
            }
            MetadataRecord::Config(record) => self.config(record),
            MetadataRecord::ClientQuota(record) => self.client_quota(record),
            MetadataRecord::ProducerIds(record) => self.producer_ids(record),
            MetadataRecord::AccessControlEntry(record) => {
                self.put(Key::Acl(record.id), MetadataRecord::AccessControlEntry(record))
            }
            MetadataRecord::RemoveAccessControlEntry(record) => {
                check_known(name, &record.unknown)?;
                match self.state.encoded.get(&Key::Acl(record.id)) {
                    Some(_) => self.remove(Key::Acl(record.id)),
                    None => missing(name, format!("ACL {}", record.id)),
                }
            }
            MetadataRecord::UserScramCredential(record) => {
                let key = scram(record.mechanism, &record.name);
                self.put(key, MetadataRecord::UserScramCredential(record))
            }
            MetadataRecord::RemoveUserScramCredential(record) => {
                check_known(name, &record.unknown)?;
                self.remove(scram(record.mechanism, &record.name))
            }
            MetadataRecord::DelegationToken(record) => {
                let key = Key::Token(record.token_id.as_str().into());
                self.put(key, MetadataRecord::DelegationToken(record))
            }
            MetadataRecord::RemoveDelegationToken(record) => {
                check_known(name, &record.unknown)?;
                self.remove(Key::Token(record.token_id.into()))
            }
            // Differs from Kafka 4, which drops the state. Kafka 3.9 needs it to finish a migration,
            // and to become active afterwards if its file still enables one.
            MetadataRecord::ZkMigrationState(record) => {
                self.remove(Key::ZkMigration)?;
                self.remove(Key::FinishedZkMigration)?;
                let key = match record.zk_migration_state {
                    _ if self.state.metadata_version().is_some_and(|it| it.level() > KAFKA_3_9) => {
                        return Ok(());
                    }
                    MIGRATION | PRE_MIGRATION => Key::ZkMigration,
                    POST_MIGRATION => Key::FinishedZkMigration,
                    _ => return Ok(()),
                };
                self.put(key, MetadataRecord::ZkMigrationState(record))
            }
            MetadataRecord::NoOp(_) => Ok(()),
            MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => Err(ApplyErrorKind::Transaction {
                record: name,
                reason: "a snapshot holds no transactions",
            }),
        }
    }

    fn feature_level(&mut self, offset: Offset, record: FeatureLevelRecord) -> Result {
        check_encodable(&record)?;
        let cluster = self.cluster();
        match (record.name.as_str(), record.feature_level) {
            (METADATA_VERSION, ..1) => {
                return Err(ApplyErrorKind::Invalid {
                    record: "FeatureLevelRecord",
                    field: "featureLevel",
                    value: record.feature_level.into(),
                });
            }
            (METADATA_VERSION, level) => cluster.metadata_version = Some(MetadataVersion(level)),
            // Control records carry it, but some old logs have it here too (KAFKA-18979).
            (KRAFT_VERSION, _) => return Ok(()),
            _ => {}
        }
        cluster.features_offset = Some(offset);
        match record.feature_level {
            0 => cluster.features.remove(&record.name),
            _ => cluster.features.insert(record.name.clone(), record),
        };
        Ok(())
    }

    fn change_broker(
        &mut self,
        name: &'static str,
        change: BrokerRegistrationChangeRecord,
    ) -> Result {
        let (id, epoch) = (change.broker_id, change.broker_epoch);
        match self.state.broker(id).cloned() {
            Some(mut broker) if broker.epoch() == epoch => {
                broker::merge(&mut broker.record, change)?;
                self.put_broker(broker)
            }
            _ => missing(name, format!("broker {id} of epoch {epoch}")),
        }
    }

    fn put_broker(&mut self, broker: Broker) -> Result {
        check_encodable(broker.record())?;
        self.write(Write::Broker(broker.id(), Some(Arc::new(broker))));
        Ok(())
    }

    fn topic(&mut self, record: TopicRecord) -> Result {
        check_encodable(&record)?;
        let TopicRecord { name, topic_id, unknown } = record;
        if self.state.topic_by_name(&name).is_some() || self.state.topic(topic_id).is_some() {
            let what = format!("topic {} or {topic_id}", name.escape_debug());
            return Err(ApplyErrorKind::Exists { record: "TopicRecord", what });
        }
        self.state.sweep_topic(topic_id);
        self.write(Write::Topic(topic_id, Some(name)));
        self.put_tags((topic_id, None), unknown);
        Ok(())
    }

    fn remove_topic(&mut self, id: Uuid) -> Result {
        let Some(topic) = self.state.topic(id) else {
            return missing("RemoveTopicRecord", format!("topic {id}"));
        };
        let key = |name: &str| ConfigKey {
            resource_type: TOPIC_RESOURCE,
            resource: topic.name().into(),
            name: name.into(),
        };
        let configs = self.state.configs(TOPIC_RESOURCE, topic.name());
        for key in configs.map(|(name, _)| key(name)).collect::<Vec<_>>() {
            self.write(Write::Config(key, None));
        }
        self.state.settle();
        for key in self.state.partitions.block_keys(id) {
            self.write(Write::Block(key, None));
        }
        let tagged = self.state.tags.seek_past(|(topic, _)| *topic < id).map(|(key, _)| *key);
        for key in Vec::from_iter(tagged.take_while(|(topic, _)| *topic == id)) {
            self.write(Write::Tags(key, None));
        }
        self.write(Write::Topic(id, None));
        Ok(())
    }

    fn partition(&mut self, record: &PartitionRecord) -> Result {
        let id = PartitionId::new(record.topic_id, record.partition_id);
        if !self.state.topics.contains(id.topic) {
            return missing("PartitionRecord", format!("topic {}", id.topic));
        }
        // The known fields have been decoded or encoded before, and fit the newest version.
        if !record.unknown.is_empty() {
            check_encodable(record)?;
        }
        self.put_partition(id, |_, row| change::create(record, row))?;
        if !record.unknown.is_empty() || self.state.tags.len() > 0 {
            self.put_tags((id.topic, Some(id.index)), record.unknown.clone());
        }
        Ok(())
    }

    fn change_partition(&mut self, change: &PartitionChangeRecord) -> Result {
        const NAME: &str = "PartitionChangeRecord";
        check_known(NAME, &change.unknown)?;
        let id = PartitionId::new(change.topic_id, change.partition_id);
        self.put_partition(id, |state, row| {
            change::merge(existing_partition(state, NAME, id)?, change, row)?;
            let Some(tags) = state.tags.get(&(id.topic, Some(id.index))) else { return Ok(()) };
            // The change can add tagged fields, and their number is limited.
            let merged = Partition::new(id, row).to_record();
            check_encodable(&PartitionRecord { unknown: tags.clone(), ..merged })
        })
    }

    /// An empty name means all topics.
    fn clear_elr(&mut self, topic: &str) -> Result {
        const NAME: &str = "ClearElrRecord";
        let only = match (topic, self.state.topic_by_name(topic)) {
            ("", _) => None,
            (_, Some(topic)) => Some(topic.id()),
            (_, None) => return missing(NAME, format!("topic {}", topic.escape_debug())),
        };
        self.state.settle();
        let with_elr = self.state.partitions_in_topic(PartitionSet::WithElr, only, None);
        let ids = Vec::from_iter(with_elr.map(|partition| partition.id()));
        for id in ids {
            self.put_partition(id, |state, row| {
                change::clear_elr(existing_partition(state, NAME, id)?, row)
            })?;
        }
        Ok(())
    }

    /// Stores the row that `build` writes into a buffer.
    #[inline]
    fn put_partition(
        &mut self,
        id: PartitionId,
        build: impl FnOnce(&mut Metadata, &mut Vec<i32>) -> Result,
    ) -> Result {
        let mut row = mem::take(&mut self.state.row_buffer);
        build(self.state, &mut row)?;
        if let Some(undo) = &mut self.undo {
            undo.push_back(self.state.inverse_of_partition_write(id));
        }
        self.state.set_partition(id, Some(&row));
        self.state.row_buffer = row;
        Ok(())
    }

    fn put_tags(&mut self, key: TagsKey, tags: UnknownTags) {
        let tags = (!tags.is_empty()).then_some(tags);
        if tags.as_ref() != self.state.tags.get(&key) {
            self.write(Write::Tags(key, tags));
        }
    }

    fn config(&mut self, record: ConfigRecord) -> Result {
        check_encodable(&record)?;
        let ConfigRecord { resource_type, resource_name, name, value, unknown } = record;
        let key = ConfigKey { resource_type, resource: resource_name.into(), name: name.into() };
        self.write(Write::Config(key, value.map(|value| (value.into(), unknown))));
        Ok(())
    }

    fn client_quota(&mut self, mut record: ClientQuotaRecord) -> Result {
        let parts = record.entity.iter().map(|part| {
            let name = part.entity_name.as_deref().map(Box::from);
            (Box::from(part.entity_type.as_str()), name)
        });
        let entity: BTreeMap<Box<str>, Option<Box<str>>> = parts.collect();
        if entity.len() < record.entity.len() {
            // A type that stands there twice counts as it does last.
            let parts = entity.iter().map(|(entity_type, name)| QuotaEntity {
                entity_type: entity_type.to_string(),
                entity_name: name.as_deref().map(String::from),
                ..QuotaEntity::default()
            });
            record.entity = parts.collect();
        }
        let key =
            Key::Quota { entity: entity.into_iter().collect(), quota: record.key.as_str().into() };
        match record.remove {
            true => self.remove(key),
            false => self.put(key, MetadataRecord::ClientQuota(record)),
        }
    }

    /// Kafka's snapshots omit the broker that received the last block.
    fn producer_ids(&mut self, record: ProducerIdsRecord) -> Result {
        self.state.summary.next_producer_id = record.next_producer_id.max(0);
        match record.next_producer_id {
            ..0 => self.remove(Key::ProducerIds),
            _ => {
                let record = ProducerIdsRecord { broker_id: -1, broker_epoch: -1, ..record };
                self.put(Key::ProducerIds, MetadataRecord::ProducerIds(record))
            }
        }
    }

    fn put(&mut self, key: Key, record: MetadataRecord) -> Result {
        self.write(Write::Encoded(key, Some(record.encode(0)?)));
        Ok(())
    }

    /// Removing an absent key is not an error, as in Kafka's image.
    fn remove(&mut self, key: Key) -> Result {
        self.write(Write::Encoded(key, None));
        Ok(())
    }

    fn cluster(&mut self) -> &mut Cluster {
        Arc::make_mut(&mut self.state.summary.cluster)
    }

    fn write(&mut self, write: Write) {
        let inverse = self.state.write(write);
        if let Some(undo) = &mut self.undo {
            undo.push_back(inverse);
        }
    }
}

/// Decodes from a copy, so that stored fields do not keep the whole batch in memory.
pub(crate) fn decode(value: &[u8]) -> Result<MetadataRecord> {
    Ok(MetadataRecord::decode(Bytes::copy_from_slice(value))?.0)
}

/// Like [`decode`], for a series of records. Most of them need no allocation.
#[derive(Default)]
pub(crate) struct Decoder {
    plain: PlainDecoder,
    other: Option<MetadataRecord>,
}

impl Decoder {
    #[inline]
    pub(crate) fn decode(&mut self, value: &[u8]) -> Result<&MetadataRecord> {
        match self.plain.decode(value) {
            Some(record) => Ok(record),
            None => Ok(self.other.insert(decode(value)?)),
        }
    }
}

/// Checks that a snapshot can encode the record.
fn check_encodable<M: Message>(record: &M) -> Result {
    record.encoded_len(*M::VERSIONS.end())?;
    Ok(())
}

#[inline]
fn existing_partition<'a>(
    state: &'a mut Metadata,
    record: &'static str,
    id: PartitionId,
) -> Result<Partition<'a>> {
    match state.partitions.get_for_write(id) {
        Some(partition) => Ok(partition),
        None => missing(record, format!("partition {} of topic {}", id.index, id.topic)),
    }
}

fn fencing(broker_id: i32, broker_epoch: i64, fenced: i8) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced, ..Default::default() }
}

fn scram(mechanism: i8, user: &str) -> Key {
    Key::Scram { mechanism, user: user.into() }
}

fn missing<T>(record: &'static str, what: String) -> Result<T> {
    Err(ApplyErrorKind::Missing { record, what })
}

/// Rejects a change with unknown tagged fields, which a snapshot could not preserve.
fn check_known(record: &'static str, unknown: &UnknownTags) -> Result {
    match unknown.is_empty() {
        true => Ok(()),
        false => Err(ApplyErrorKind::UnknownFields { record }),
    }
}
