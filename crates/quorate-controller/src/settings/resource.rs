//! The types of resources that have configs, and the origins of a config's value.

use std::collections::BTreeMap;

use super::node::is_sensitive;
use super::{catalog, hash_order};

/// The configs that a resource sets, by name.
pub(crate) type Configs<'a> = BTreeMap<&'a str, &'a str>;

/// A resource type, with its number in the protocol and in ConfigRecord.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResourceType {
    Topic = 2,
    Broker = 4,
    Logger = 8,
    ClientMetrics = 16,
    Group = 32,
}

impl ResourceType {
    pub(crate) fn from_code(code: i8) -> Option<ResourceType> {
        use ResourceType::*;
        [Topic, Broker, Logger, ClientMetrics, Group].into_iter().find(|kind| *kind as i8 == code)
    }

    /// Returns the first config that this type does not have.
    pub(crate) fn unknown_name<'a>(self, configs: &Configs<'a>) -> Option<&'a str> {
        let names = configs.keys().map(|name| (*name, ()));
        let names = hash_order::collect(names, hash_order::DEFAULT_CAPACITY);
        names.into_iter().map(|(name, ())| name).find(|name| catalog::find(self, name).is_none())
    }
}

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
