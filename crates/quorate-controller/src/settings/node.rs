//! This node's broker-level configs: dynamic, static and default values (KIP-226).

use std::borrow::Cow;

use quorate_metadata::{BROKER_RESOURCE, Metadata};

use super::ControllerConfig;
use super::catalog::{self, Entry, Scope, Type};
use super::resource::{ResourceType, Source};
use super::schema::{Definition, TOPIC_CONFIGS};

const SOURCES: [Source; 4] =
    [Source::DynamicBroker, Source::DynamicDefaultBroker, Source::StaticBroker, Source::Default];

/// The keys that a listener can set per SASL mechanism.
const PER_MECHANISM: [&str; 5] = [
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.server.callback.handler.class",
    "connections.max.reauth.ms",
];

/// A key, its value and the origin of the value.
pub(crate) type Synonym<'a> = (&'a str, &'a str, Source);

pub(crate) struct NodeConfigs<'a> {
    config: &'a ControllerConfig,
    metadata: &'a Metadata,
    id: String,
}

impl<'a> NodeConfigs<'a> {
    pub(crate) fn new(config: &'a ControllerConfig, metadata: &'a Metadata) -> NodeConfigs<'a> {
        NodeConfigs { config, metadata, id: config.node.0.to_string() }
    }

    /// The effective value of exactly this key. As in Kafka, a dynamic `log.retention.ms` resets
    /// `log.retention.hours` to its default, and likewise for the other synonyms.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        let is_dynamic = |key| SOURCES[..2].iter().any(|it| self.get_from(*it, key).is_some());
        let mut groups = TOPIC_CONFIGS.iter().filter_map(|it| it.synonyms.split_first());
        match groups.any(|(first, others)| others.contains(&key) && is_dynamic(first)) {
            true => self.get_from(Source::Default, key),
            false => SOURCES.into_iter().find_map(|source| self.get_from(source, key)),
        }
    }

    /// Like [`NodeConfigs::get`], without Kafka's default.
    pub(crate) fn get_configured(&self, key: &str) -> Option<&str> {
        SOURCES[..3].iter().find_map(|source| self.get_from(*source, key))
    }

    pub(crate) fn get_from(&self, source: Source, key: &str) -> Option<&str> {
        let entry = || catalog::find(ResourceType::Broker, key);
        let (resource, scope) = match source {
            Source::DynamicBroker => (self.id.as_str(), Scope::Node),
            Source::DynamicDefaultBroker => ("", Scope::Cluster),
            Source::StaticBroker if matches!(key, "node.id" | "broker.id") => {
                return Some(&self.id);
            }
            Source::StaticBroker => return self.config.properties.get(key).map(String::as_str),
            _ => return entry()?.default,
        };
        // A controller stores any dynamic value, and each node ignores those that it cannot use.
        let value = self.metadata.config(BROKER_RESOURCE, resource, key)?;
        let allowed = match without_listener(key) {
            None => entry().map_or(Scope::Cluster, |entry| entry.scope),
            Some("max.connections" | "max.connection.creation.rate" | "num.network.threads") => {
                Scope::Cluster
            }
            Some(_) => Scope::Node,
        };
        let is_valid = definition(key).is_none_or(|entry| entry.check(value).is_ok());
        (allowed >= scope && is_valid).then_some(value)
    }

    /// Lists the keys that are set dynamically or statically, with repetitions.
    pub(crate) fn configured_keys(&self) -> impl Iterator<Item = &str> {
        let dynamic = [&self.id, ""].map(|name| self.metadata.configs(BROKER_RESOURCE, name));
        let dynamic = dynamic.into_iter().flatten().map(|(key, _)| key);
        dynamic.chain(self.config.properties.keys().map(String::as_str))
    }

    /// Lists the values of a key and its alternatives in order of precedence, from the first value
    /// of the key itself.
    pub(crate) fn synonyms<'k>(&'k self, key: &'k str) -> Vec<Synonym<'k>> {
        let mut groups = TOPIC_CONFIGS.iter().map(|definition| definition.synonyms);
        let keys = match groups.find(|keys| keys.contains(&key)) {
            Some(keys) if key != "log.flush.scheduler.interval.ms" => keys.to_vec(),
            _ => [key].into_iter().chain(without_listener(key)).collect(),
        };
        let values = SOURCES.into_iter().flat_map(|source| {
            keys.iter().filter_map(move |key| Some((*key, self.get_from(source, key)?, source)))
        });
        values.skip_while(|(name, ..)| *name != key).collect()
    }

    /// The value that this node assumes for a topic that does not set a config.
    pub(crate) fn topic_default(&self, definition: &Definition) -> Cow<'_, str> {
        definition
            .lookup(|key| self.get_configured(key))
            .unwrap_or_else(|| definition.default().into())
    }
}

/// Finds the definition of a broker-level key, which can have a listener prefix.
pub(crate) fn definition(key: &str) -> Option<&'static Entry> {
    catalog::find(ResourceType::Broker, without_listener(key).unwrap_or(key))
}

/// Whether the value of a broker-level key must be hidden. An unknown key could hold a password.
pub(crate) fn is_sensitive(key: &str) -> bool {
    definition(key).is_none_or(|entry| entry.value_type == Type::Password)
}

fn without_listener(key: &str) -> Option<&str> {
    let (_listener, base) = key.strip_prefix("listener.name.")?.split_once('.')?;
    Some(PER_MECHANISM.into_iter().find(|suffix| base.ends_with(suffix)).unwrap_or(base))
}
