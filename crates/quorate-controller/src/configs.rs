//! Configs: their validation, their APIs and their effective values. `settings` defines them.
//!
//! The effective value for a topic is the first of: its own config, the dynamic config of this node,
//! the dynamic cluster default, this node's properties file, and Kafka's default.

mod alter;
mod change;
mod client_metrics;
pub(crate) mod connection_limits;
mod describe;
mod loggers;
pub(crate) mod outdated;
mod plan_keys;
mod resource;
mod validation;

use std::borrow::Cow;

use quorate_metadata::{BROKER_RESOURCE, TOPIC_RESOURCE};

pub(crate) use self::alter::{Alteration, alter};
pub(crate) use self::describe::{MAX_RESPONSE_BYTES, describe};
pub(crate) use self::validation::{TopicConfigs, check_topic_configs};
use crate::settings::ControllerConfig;
use crate::settings::resource::Source;
use crate::settings::schema::{Definition, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION};
use crate::settings::values::parse_int;
use crate::turn::Turn;
use quorate_maintenance::min_isr::{self, Files, MinIsrs};
use quorate_metadata::values::parse_bool;

/// The effective `min.insync.replicas` of a topic. It can exceed the replication factor.
pub(crate) fn min_insync_replicas(turn: &Turn<'_, '_>, topic: &str) -> usize {
    min_isr::parse(&effective(turn, topic, &MIN_INSYNC_REPLICAS))
}

/// The minimum ISRs for findings and plans, which are those of the partitions' leaders. Elections
/// follow Kafka's controller instead, and use [`min_insync_replicas`].
pub(crate) fn min_isrs<'a>(turn: &'a Turn<'_, '_>) -> MinIsrs<'a> {
    MinIsrs::new(turn.latest(), files(turn))
}

/// All that a controller knows about the minimum ISR in the brokers' files.
pub(crate) fn files(turn: &Turn<'_, '_>) -> Files {
    Files { brokers: None, controller: Some(min_insync_replicas(turn, "")) }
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
