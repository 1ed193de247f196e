//! CreateTopics. Each topic is validated on its own, and the valid ones are written in one batch.

use quorate_metadata::TOPIC_RESOURCE;
use quorate_wire::Uuid;
use quorate_wire::message::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse,
};
use quorate_wire::metadata::{
    ClearElrRecord, ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord,
};
use tracing::info;

use super::assignment::{Assigner, Layout, requested_partitions};
use super::{check_new_name, deduplicate};
use crate::active::Active;
use crate::configs::schema::{MIN_INSYNC_REPLICAS, TOPIC_CONFIGS};
use crate::configs::{self, Source, TopicConfigs, check_topic_configs};
use crate::error::{ApiError, code};
use crate::placement::default_directory;
use crate::request::Responder;
use crate::turn::{MAX_BATCH_RECORDS, Turn};

/// A topic that has passed validation.
struct NewTopic<'a> {
    name: &'a str,
    id: Uuid,
    configs: TopicConfigs<'a>,
    layout: Layout<'a>,
}

/// Handles CreateTopics.
pub(crate) fn create(
    active: &mut Active,
    turn: &mut Turn<'_, '_>,
    responder: Responder<CreateTopicsRequest>,
) {
    let request = responder.request();
    let result = responder.check_timeout(turn.now(), request.timeout_ms);
    let result = result.and_then(|()| create_all(active, turn, request));
    responder.respond(turn, result);
}

fn create_all(
    active: &Active,
    turn: &mut Turn<'_, '_>,
    request: &CreateTopicsRequest,
) -> Result<CreateTopicsResponse, ApiError> {
    // An invalid topic counts as one partition, which bounds the number of topics too.
    let counts = request.topics.iter().map(|topic| requested_partitions(turn.config, topic).max(1));
    if counts.fold(0, usize::saturating_add) > MAX_BATCH_RECORDS {
        let text = "Excessively large number of partitions per request.";
        let message = format!("{text} The limit is {MAX_BATCH_RECORDS} partitions.");
        return Err(ApiError::new(code::POLICY_VIOLATION, message));
    }

    let mut assigner = Assigner::new(active, turn);
    let mut outcomes = Vec::new();
    for (topic, is_repeated) in deduplicate(&request.topics, |&topic| &topic.name) {
        let outcome = match is_repeated {
            true => Err(ApiError::new(code::INVALID_REQUEST, "Duplicate topic name.")),
            false => validate(turn, &assigner, topic),
        };
        outcomes.push((&topic.name, outcome));
    }

    let valid: Vec<_> = outcomes.iter().filter_map(|(_, outcome)| outcome.as_ref().ok()).collect();
    check_size(turn, &valid)?;
    let mut records = Vec::new();
    for topic in &valid {
        topic.add_records(turn, &mut assigner, &mut records);
    }
    if request.validate_only {
        turn.check_atomic(records)?;
    } else if let Some(first) = valid.first() {
        turn.append_atomic(records)?;
        info!(topics = valid.len(), first = first.name, "creating topics");
    }

    let defaults = default_configs(turn);
    let results = outcomes.into_iter().map(|(name, outcome)| match outcome {
        Ok(topic) => topic.result(&defaults),
        Err(error) => CreatableTopicResult {
            name: name.clone(),
            error_code: error.code,
            error_message: error.message,
            ..Default::default()
        },
    });
    Ok(CreateTopicsResponse { topics: results.collect(), ..Default::default() })
}

fn validate<'a>(
    turn: &mut Turn<'_, '_>,
    assigner: &Assigner,
    topic: &'a CreatableTopic,
) -> Result<NewTopic<'a>, ApiError> {
    check_new_name(turn.latest(), &topic.name)?;
    let (mut configs, mut nulls) = (TopicConfigs::new(), Vec::new());
    for config in &topic.configs {
        match &config.value {
            Some(value) => _ = configs.insert(&config.name, value),
            None if nulls.len() < TOPIC_CONFIGS.len() => nulls.push(config.name.as_str()),
            None => {}
        }
    }
    if !nulls.is_empty() {
        let message = format!("Null value not supported for topic configs: {}", nulls.join(","));
        return Err(ApiError::new(code::INVALID_CONFIG, message));
    }
    check_topic_configs(turn.config, &configs)?;
    let layout = assigner.layout(turn.config, topic)?;
    Ok(NewTopic { name: &topic.name, id: turn.random_uuid(), configs, layout })
}

/// Checks lower bounds of the batch before any record is generated. A few bytes of a request can
/// ask for millions of replicas.
fn check_size(turn: &Turn<'_, '_>, topics: &[&NewTopic<'_>]) -> Result<(), ApiError> {
    let has_directories = turn.metadata_version().supports_directories();
    let replica_bytes = size_of::<i32>() + if has_directories { size_of::<Uuid>() } else { 0 };
    let (mut records, mut bytes) = (0, 0);
    for NewTopic { configs, layout, .. } in topics {
        records += 1 + configs.len() + layout.partitions;
        bytes += layout.partitions * layout.replication_factor * replica_bytes;
        bytes += configs.values().map(|value| value.len()).sum::<usize>();
    }
    if records > MAX_BATCH_RECORDS {
        return Err(ApiError::too_large(MAX_BATCH_RECORDS, "records"));
    }
    if bytes > turn.cx.max_append_bytes() {
        return Err(ApiError::too_large(turn.cx.max_append_bytes(), "bytes"));
    }
    Ok(())
}

/// The effective configs of a topic that sets none, in the order of [`TOPIC_CONFIGS`].
fn default_configs(turn: &Turn<'_, '_>) -> Vec<CreatableTopicConfigs> {
    let entries = TOPIC_CONFIGS.iter().map(|definition| {
        let (value, source) = configs::inherited(turn, definition);
        config_entry(definition.name, &value, source)
    });
    entries.collect()
}

fn config_entry(name: &str, value: &str, source: Source) -> CreatableTopicConfigs {
    CreatableTopicConfigs {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        config_source: source as i8,
        ..Default::default()
    }
}

impl NewTopic<'_> {
    fn add_records(
        &self,
        turn: &Turn<'_, '_>,
        assigner: &mut Assigner,
        records: &mut Vec<MetadataRecord>,
    ) {
        let (latest, topic_id) = (turn.latest(), self.id);
        let name = self.name.to_owned();
        records.push(MetadataRecord::Topic(TopicRecord { name, topic_id, ..Default::default() }));
        for (&name, &value) in &self.configs {
            records.push(MetadataRecord::Config(ConfigRecord {
                resource_type: TOPIC_RESOURCE,
                resource_name: self.name.to_owned(),
                name: name.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            }));
        }
        // Kafka writes this after every change of the minimum, also for a new topic (KIP-966).
        if latest.elr_enabled() && self.configs.contains_key(MIN_INSYNC_REPLICAS.name) {
            let clear = ClearElrRecord { topic_name: self.name.to_owned(), ..Default::default() };
            records.push(MetadataRecord::ClearElr(clear));
        }
        let has_directories = turn.metadata_version().supports_directories();
        for partition_id in (0..).take(self.layout.partitions) {
            let (replicas, isr) = assigner.assign(&self.layout, partition_id);
            let directories = replicas.iter().map(|broker| default_directory(latest, *broker));
            records.push(MetadataRecord::Partition(PartitionRecord {
                partition_id,
                topic_id,
                directories: if has_directories { directories.collect() } else { Vec::new() },
                leader: isr[0],
                replicas,
                isr,
                leader_epoch: 0,
                partition_epoch: 0,
                ..Default::default()
            }));
        }
    }

    /// Describes the topic with all its effective configs (KIP-525).
    fn result(&self, defaults: &[CreatableTopicConfigs]) -> CreatableTopicResult {
        let configs = TOPIC_CONFIGS.iter().zip(defaults).filter_map(|(definition, default)| {
            match self.configs.get(definition.name) {
                Some(value) => Some(config_entry(definition.name, value, Source::Topic)),
                None => (!definition.is_internal()).then(|| default.clone()),
            }
        });
        CreatableTopicResult {
            name: self.name.to_owned(),
            topic_id: self.id,
            error_message: None,
            num_partitions: self.layout.partitions.try_into().unwrap_or(i32::MAX),
            replication_factor: self.layout.replication_factor.try_into().unwrap_or(i16::MAX),
            configs: Some(configs.collect()),
            ..Default::default()
        }
    }
}
