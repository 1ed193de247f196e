//! Suspends retention and compaction in a plan whose configs may be outdated, and resumes them once
//! the operator has reviewed the configs.

use std::collections::BTreeMap;

use quorate_admin::{Admin, block_on};
use quorate_core::message::ErrorCode;
use quorate_metadata::{Metadata, SUSPENDED_LIMIT, TOPIC_RESOURCE, Topic};
use quorate_wire::message::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource,
    IncrementalAlterConfigsResponse, IncrementalAlterableConfig,
};
use quorate_wire::metadata::MetadataRecord;
use serde::{Deserialize, Serialize};

use super::plan::config;
use crate::ErrorKind::Invalid;
use crate::Result;

/// `cleanup.policy` stays as it is, because Kafka Connect and Kafka Streams check it.
const LIMITS: [&str; 4] =
    ["retention.ms", "retention.bytes", "min.compaction.lag.ms", "max.compaction.lag.ms"];
/// Kafka sets the configs of these topics, and its coordinators depend on their cleanup.
pub(super) const INTERNAL: [&str; 3] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// Keeps a request below the controller's limit on the records of one operation.
const TOPICS_PER_REQUEST: usize = 1_000;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// A topic whose cleanup is suspended.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Suspended {
    pub topic: String,
    pub topic_id: String,
    /// The recorded value of each suspended key. `None` stands for the brokers' default.
    pub recorded: BTreeMap<String, Option<String>>,
}

/// Returns the keys of a topic that an `earlier` plan has suspended and that still are, and with
/// `is_outdated` all the others too.
pub(super) fn suspend(
    metadata: &Metadata,
    topic: &Topic<'_>,
    earlier: Option<&Suspended>,
    is_outdated: bool,
) -> Option<Suspended> {
    let values = LIMITS.into_iter().filter_map(|key| {
        let value = match metadata.config(TOPIC_RESOURCE, topic.name(), key) {
            Some(SUSPENDED_LIMIT) => earlier?.recorded.get(key)?.clone(),
            value => is_outdated.then(|| value.map(str::to_owned))?,
        };
        Some((key.to_owned(), value))
    });
    let recorded: BTreeMap<_, _> = values.collect();
    let (topic, topic_id) = (topic.name().to_owned(), topic.id().to_string());
    let is_suspended = !recorded.is_empty() && !INTERNAL.contains(&&*topic);
    is_suspended.then_some(Suspended { topic, topic_id, recorded })
}

pub(super) fn records(all: &[Suspended]) -> impl Iterator<Item = MetadataRecord> {
    all.iter().flat_map(|Suspended { topic, recorded, .. }| {
        recorded.keys().map(|key| config(TOPIC_RESOURCE, topic, key, SUSPENDED_LIMIT))
    })
}

/// Returns the keys that are still suspended in the `current` metadata, for the `named` topics or
/// for all.
pub fn pending(all: &[Suspended], current: &Metadata, named: &[String]) -> Result<Vec<Suspended>> {
    if let Some(name) = named.iter().find(|name| all.iter().all(|it| it.topic != **name)) {
        return Err(Invalid
            .error(format!("the plan has not suspended the cleanup of {name}"))
            .next("without --topic, the command lists the topics"));
    }
    let selected = all.iter().filter(|it| named.is_empty() || named.contains(&it.topic));
    let pending = selected.cloned().filter_map(|mut it| {
        current.topic(it.topic_id.parse().ok()?)?;
        let value = |key: &str| current.config(TOPIC_RESOURCE, &it.topic, key);
        it.recorded.retain(|key, _| value(key) == Some(SUSPENDED_LIMIT));
        (!it.recorded.is_empty()).then_some(it)
    });
    Ok(pending.collect())
}

/// Returns the topics with a suspended key whose value is not among the `known` ones.
pub fn unknown<'a>(known: &[Suspended], current: &'a Metadata) -> Vec<&'a str> {
    let known: BTreeMap<_, _> = known.iter().map(|it| (&*it.topic, &it.recorded)).collect();
    let is_unknown = |topic: &str, key: &str| {
        current.config(TOPIC_RESOURCE, topic, key) == Some(SUSPENDED_LIMIT)
            && known.get(topic).is_none_or(|recorded| !recorded.contains_key(key))
    };
    let topics = current.config_resources(TOPIC_RESOURCE);
    topics.filter(|topic| LIMITS.iter().any(|key| is_unknown(topic, key))).collect()
}

/// Gives the keys their recorded values. Returns each topic that was refused, with the reason.
pub fn resume(admin: &Admin, topics: &[Suspended]) -> Result<BTreeMap<String, String>> {
    let mut refused = BTreeMap::new();
    for chunk in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = chunk.iter().map(resource).collect();
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let has_moved = |response: &IncrementalAlterConfigsResponse| {
            response.responses.iter().any(|it| it.error_code == ErrorCode::NOT_CONTROLLER.0)
        };
        let response = block_on(admin.send_to_controller_with(&request, has_moved))?;
        refused.extend(response.responses.into_iter().filter(|it| it.error_code != 0).map(|it| {
            let reason = it.error_message.filter(|it| !it.is_empty());
            (it.resource_name, reason.unwrap_or_else(|| ErrorCode(it.error_code).to_string()))
        }));
    }
    Ok(refused)
}

fn resource(Suspended { topic, recorded, .. }: &Suspended) -> IncrementalAlterConfigsResource {
    let configs = recorded.iter().map(|(name, value)| IncrementalAlterableConfig {
        name: name.clone(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.clone(),
        ..Default::default()
    });
    IncrementalAlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.clone(),
        configs: configs.collect(),
        ..Default::default()
    }
}
