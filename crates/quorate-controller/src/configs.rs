//! Configs: their definitions, their validation, their APIs and their effective values.
//!
//! The effective value for a topic is the first of: its own config, the dynamic config of this node,
//! the dynamic cluster default, this node's properties file, and Kafka's default.

mod alter;
mod catalog;
mod change;
mod client_metrics;
pub(crate) mod connection_limits;
mod describe;
pub(crate) mod groups;
mod loggers;
mod node;
pub(crate) mod outdated;
mod resource;
pub(crate) mod schema;
mod validation;
pub(crate) mod values;

use std::borrow::Cow;

use quorate_metadata::{BROKER_RESOURCE, TOPIC_RESOURCE};

pub(crate) use self::alter::alter;
pub(crate) use self::describe::{MAX_RESPONSE_BYTES, describe};
pub use self::loggers::Loggers;
pub(crate) use self::node::is_sensitive;
use self::resource::ResourceType;
use self::schema::{Definition, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION};
pub(crate) use self::validation::{TopicConfigs, check_topic_configs};
use self::values::parse_int;
use crate::ControllerConfig;
use crate::turn::Turn;
use quorate_metadata::values::parse_bool;

/// The origin of an effective value, with its number in the protocol (KIP-226).
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    Topic = 1,
    DynamicBroker = 2,
    DynamicDefaultBroker = 3,
    StaticBroker = 4,
    Default = 5,
    Logger = 6,
    ClientMetrics = 7,
    Group = 8,
}

/// Whether a key of this resource type is known, and is not a password.
pub(crate) fn is_public(kind: i8, key: &str) -> bool {
    match ResourceType::from_code(kind) {
        Some(ResourceType::Broker) => !is_sensitive(key),
        kind => kind
            .and_then(|kind| catalog::find(kind, key))
            .is_some_and(|it| it.value_type != catalog::Type::Password),
    }
}

/// The effective `min.insync.replicas` of a topic. It can exceed the replication factor.
pub(crate) fn min_insync_replicas(turn: &Turn<'_, '_>, topic: &str) -> usize {
    parse_min_insync_replicas(&effective(turn, topic, &MIN_INSYNC_REPLICAS))
}

/// A Java controller does not validate broker-level values, so the log can hold any text.
pub(crate) fn parse_min_insync_replicas(text: &str) -> usize {
    parse_int(text).and_then(|value| usize::try_from(value).ok()).unwrap_or(1).max(1)
}

/// The effective `unclean.leader.election.enable` of a topic.
pub(crate) fn unclean_election_enabled(turn: &Turn<'_, '_>, topic: &str) -> bool {
    parse_bool(&effective(turn, topic, &UNCLEAN_LEADER_ELECTION)).unwrap_or(false)
}

/// The `min.insync.replicas` of the properties file.
pub(crate) fn static_min_insync_replicas(config: &ControllerConfig) -> u32 {
    let (value, _) = static_value(config, &MIN_INSYNC_REPLICAS);
    parse_int(&value).and_then(|value| value.try_into().ok()).unwrap_or(1)
}

fn effective<'a>(turn: &'a Turn<'_, '_>, topic: &str, definition: &Definition) -> Cow<'a, str> {
    match turn.latest().config(TOPIC_RESOURCE, topic, definition.name) {
        Some(value) => value.into(),
        None => inherited(turn, definition).0,
    }
}

/// The effective value for a topic that does not set the config.
pub(crate) fn inherited<'a>(
    turn: &'a Turn<'_, '_>,
    definition: &Definition,
) -> (Cow<'a, str>, Source) {
    let dynamic = |resource: &str, source| {
        let value = definition.lookup(|key| turn.latest().config(BROKER_RESOURCE, resource, key));
        value.map(|value| (value, source))
    };
    dynamic(&turn.config.node.0.to_string(), Source::DynamicBroker)
        .or_else(|| dynamic("", Source::DynamicDefaultBroker))
        .unwrap_or_else(|| static_value(turn.config, definition))
}

fn static_value<'a>(
    config: &'a ControllerConfig,
    definition: &Definition,
) -> (Cow<'a, str>, Source) {
    match definition.lookup(|key| config.properties.get(key).map(String::as_str)) {
        Some(value) => (value, Source::StaticBroker),
        None => (definition.default().into(), Source::Default),
    }
}
