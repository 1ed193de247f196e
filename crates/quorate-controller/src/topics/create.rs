//! CreateTopics. Each topic is validated on its own, and the valid ones are written in one batch.

use std::collections::BTreeSet;

use quorate_metadata::TOPIC_RESOURCE;
use quorate_wire::Uuid;
use quorate_wire::message::{
    CreatableTopic, CreatableTopicConfigs, CreateTopicsRequest, SharedCreateTopicsResponse,
    SharedTopicResult,
};
use quorate_wire::metadata::{ClearElrRecord, ConfigRecord, MetadataRecord, TopicRecord};
use tracing::warn;

use super::assignment::{Assigner, Layout, requested_partitions};
use super::defaults::{TopicDefaults, config_entry};
use super::{check_batch_size, check_new_name, check_partition_count, deduplicate};
use crate::brokers::Brokers;
use crate::configs::{self, TopicConfigs};
use crate::settings::resource::Source;
use crate::settings::schema::{MIN_INSYNC_REPLICAS, TOPIC_CONFIGS};
use crate::turn::audit::{audit, log_config};
use crate::turn::authorizer::{Operation, Resource};
use crate::turn::error::{ApiError, code};
use crate::turn::mutation_quota::MutationQuota;
use crate::turn::request::Responder;
use crate::turn::{Sink, Turn};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// Brokers create this topic for the first transactional producer.
pub(crate) const TRANSACTION_TOPIC: &str = "__transaction_state";
/// The topics that brokers create by themselves, each with the key of its replication factor.
const INTERNAL_TOPICS: [(&str, &str); 3] = [
    ("__consumer_offsets", "offsets.topic.replication.factor"),
    (TRANSACTION_TOPIC, "transaction.state.log.replication.factor"),
    ("__share_group_state", "share.coordinator.state.topic.replication.factor"),
];

/// A topic that has passed validation.
struct NewTopic<'a> {
    name: &'a str,
    id: Uuid,
    configs: TopicConfigs<'a>,
    layout: Layout<'a>,
}

/// Handles CreateTopics.
pub(crate) fn create(
    brokers: &Brokers,
    topic_defaults: &mut TopicDefaults,
    turn: &mut Turn<'_, '_>,
    responder: Responder<CreateTopicsRequest>,
) {
    let mut quota = responder.mutation_quota(turn);
    let mut result = create_all(brokers, topic_defaults, turn, &responder, &mut quota);
    let throttle_time_ms = quota.finish(turn);
    if let Ok(created) = &mut result {
        created.throttle_time_ms = throttle_time_ms;
    }
    responder.respond_as(turn, result);
}

fn create_all(
    brokers: &Brokers,
    topic_defaults: &mut TopicDefaults,
    turn: &mut Turn<'_, '_>,
    responder: &Responder<CreateTopicsRequest>,
    quota: &mut MutationQuota,
) -> Result<SharedCreateTopicsResponse, ApiError> {
    let (request, access) = (responder.request(), responder.access(turn));
    check_partition_count([request.topics.len()], "partitions")?;
    let may_create_all = access.allows_quietly(Operation::Create, Resource::Cluster);
    let (mut allowed, mut refused, mut hidden) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (topic, is_repeated) in deduplicate(&request.topics, |&topic| &topic.name) {
        let name = &topic.name;
        let error = if is_repeated {
            ApiError::new(code::INVALID_REQUEST, "Duplicate topic name.")
        } else if name == METADATA_TOPIC {
            let message = format!("Creation of internal topic {name} is prohibited.");
            ApiError::new(code::INVALID_REQUEST, message)
        } else {
            let resource = Resource::Topic(name);
            let may_create = may_create_all || access.allows(Operation::Create, resource);
            if !access.allows_quietly(Operation::DescribeConfigs, resource) {
                hidden.insert(name);
            }
            if may_create {
                allowed.push(topic);
                continue;
            }
            ApiError::new(code::TOPIC_AUTHORIZATION_FAILED, "Authorization failed.")
        };
        refused.push((name, Err(error)));
    }
    if !allowed.is_empty() {
        responder.check_timeout(turn, request.timeout_ms)?;
    }
    let counts = allowed.iter().map(|topic| requested_partitions(turn.config, topic));
    check_partition_count(counts, "partitions")?;

    let mut assigner = Assigner::new(brokers, turn);
    let defaults = topic_defaults.refresh(turn);
    let mut outcomes = Vec::new();
    for topic in allowed {
        let outcome = validate(turn, &assigner, defaults, topic)
            .and_then(|new| quota.charge(new.layout.partitions).map(|()| new));
        if let Err(error) = &outcome {
            warn_if_internal(turn, &topic.name, error);
        }
        outcomes.push((&topic.name, outcome));
    }

    let valid: Vec<_> = outcomes.iter().filter_map(|(_, outcome)| outcome.as_ref().ok()).collect();
    check_size(turn, &valid)?;
    check_response_size(defaults.entries(), valid.len())?;
    let count = valid.iter().map(|topic| 1 + topic.layout.partitions).sum();
    let has_elr = turn.latest().elr_enabled();
    turn.append_generated(count, request.validate_only, |sink| {
        valid.iter().try_for_each(|topic| topic.add_records(has_elr, &mut assigner, sink))
    })?;
    for NewTopic { name, id, configs, layout } in valid.iter().filter(|_| !request.validate_only) {
        let (partitions, replicas) = (layout.partitions, layout.replication_factor);
        audit!(turn, topic = name, %id, partitions, replicas, "creating a topic");
        configs
            .iter()
            .for_each(|(key, value)| log_config(turn, TOPIC_RESOURCE, name, key, Some(value)));
    }

    let results = outcomes.into_iter().chain(refused).map(|(name, outcome)| match outcome {
        Ok(topic) if !hidden.contains(name) => topic.result(defaults),
        Ok(topic) => SharedTopicResult {
            name: name.clone(),
            topic_id: topic.id,
            topic_config_error_code: code::TOPIC_AUTHORIZATION_FAILED,
            ..Default::default()
        },
        Err(error) => SharedTopicResult {
            name: name.clone(),
            error_code: error.code,
            error_message: error.message,
            ..Default::default()
        },
    });
    Ok(SharedCreateTopicsResponse { topics: results.collect(), ..Default::default() })
}

/// No client sees this refusal: consumers and transactions only keep waiting for a coordinator.
fn warn_if_internal(turn: &mut Turn<'_, '_>, name: &str, error: &ApiError) {
    let Some(&(topic, setting)) = INTERNAL_TOPICS.iter().find(|(topic, _)| *topic == name) else {
        return;
    };
    if error.code == code::INVALID_REPLICATION_FACTOR
        && turn.requests.internal_topic_warnings.admit(turn.cx.now(), topic).is_some()
    {
        warn!(
            topic,
            setting,
            reason = error.message,
            "cannot create an internal topic; start more brokers, or lower this setting on the brokers"
        );
    }
}

fn validate<'a>(
    turn: &mut Turn<'_, '_>,
    assigner: &Assigner,
    defaults: &TopicDefaults,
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
    defaults.check(turn, &configs)?;
    let layout = assigner.layout(turn.config, topic)?;
    Ok(NewTopic { name: &topic.name, id: turn.random_uuid(), configs, layout })
}

fn check_size(turn: &Turn<'_, '_>, topics: &[&NewTopic<'_>]) -> Result<(), ApiError> {
    let (mut records, mut replicas, mut bytes) = (0, 0, 0);
    for NewTopic { configs, layout, .. } in topics {
        records += 1 + configs.len() + layout.partitions;
        replicas += layout.partitions * layout.replication_factor;
        bytes += configs.values().map(|value| value.len()).sum::<usize>();
    }
    check_batch_size(turn, records, replicas, bytes)
}

/// The response repeats the defaults for every topic, and they can be long.
fn check_response_size(defaults: &[CreatableTopicConfigs], topics: usize) -> Result<(), ApiError> {
    let bytes: usize = defaults.iter().flat_map(|config| &config.value).map(String::len).sum();
    if bytes.saturating_mul(topics) > configs::MAX_RESPONSE_BYTES {
        return Err(ApiError::too_large(configs::MAX_RESPONSE_BYTES, "bytes of configs"));
    }
    Ok(())
}

impl NewTopic<'_> {
    fn add_records(
        &self,
        has_elr: bool,
        assigner: &mut Assigner,
        sink: Sink<'_>,
    ) -> Result<(), ApiError> {
        let (name, topic_id) = (self.name.to_owned(), self.id);
        sink(&MetadataRecord::Topic(TopicRecord { name, topic_id, ..Default::default() }))?;
        for (&name, &value) in &self.configs {
            sink(&MetadataRecord::Config(ConfigRecord {
                resource_type: TOPIC_RESOURCE,
                resource_name: self.name.to_owned(),
                name: name.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            }))?;
        }
        // Kafka writes this after every change of the minimum, also for a new topic (KIP-966).
        if has_elr && self.configs.contains_key(MIN_INSYNC_REPLICAS.name) {
            let clear = ClearElrRecord { topic_name: self.name.to_owned(), ..Default::default() };
            sink(&MetadataRecord::ClearElr(clear))?;
        }
        assigner.add_records(topic_id, &self.layout, sink)
    }

    /// Describes the topic with all its effective configs (KIP-525).
    fn result(&self, defaults: &TopicDefaults) -> SharedTopicResult {
        let entries = TOPIC_CONFIGS.iter().zip(defaults.entries());
        let configs =
            entries.filter_map(|(definition, default)| match self.configs.get(definition.name) {
                Some(value) => Some(config_entry(definition.name, value, Source::Topic)),
                None => (!definition.is_internal()).then(|| default.clone()),
            });
        SharedTopicResult {
            name: self.name.to_owned(),
            topic_id: self.id,
            num_partitions: self.layout.partitions.try_into().unwrap_or(i32::MAX),
            replication_factor: self.layout.replication_factor.try_into().unwrap_or(i16::MAX),
            configs: match self.configs.is_empty() {
                true => defaults.encoded(),
                false => Vec::from_iter(configs).into(),
            },
            ..Default::default()
        }
    }
}
