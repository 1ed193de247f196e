//! The resources that have configs.

use std::collections::BTreeMap;

use quorate_metadata::Metadata;

use super::catalog;
use crate::authorizer::{Access, Operation, Resource};
use crate::error::{ApiError, code};
use crate::{hash_order, topics};

/// The configs that a resource sets, by name.
pub(super) type Configs<'a> = BTreeMap<&'a str, &'a str>;

/// A resource type, with its number in the protocol and in ConfigRecord.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResourceType {
    Topic = 2,
    Broker = 4,
    Logger = 8,
    ClientMetrics = 16,
    Group = 32,
}

impl ResourceType {
    pub(super) fn from_code(code: i8) -> Option<ResourceType> {
        use ResourceType::*;
        [Topic, Broker, Logger, ClientMetrics, Group].into_iter().find(|kind| *kind as i8 == code)
    }

    /// Returns the first config that this type does not have.
    pub(super) fn unknown_name<'a>(self, configs: &Configs<'a>) -> Option<&'a str> {
        let names = configs.keys().map(|name| (*name, ()));
        let names = hash_order::collect(names, hash_order::DEFAULT_CAPACITY);
        names.into_iter().map(|(name, ())| name).find(|name| catalog::find(self, name).is_none())
    }
}

/// A resource. For brokers, the empty name is the default of all nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target<'a> {
    pub(super) kind: ResourceType,
    pub(super) name: &'a str,
}

impl<'a> Target<'a> {
    pub(super) fn authorize(self, access: &Access, operation: Operation) -> Result<(), ApiError> {
        let resource = match self.kind {
            ResourceType::Topic => Resource::Topic(self.name),
            ResourceType::Group => Resource::Group(self.name),
            _ => Resource::Cluster,
        };
        access.allows(operation, resource).then_some(()).ok_or_else(|| resource.denied())
    }

    /// Returns the stored configs, without those that Kafka has removed since they were written.
    pub(super) fn stored(self, metadata: &'a Metadata) -> Configs<'a> {
        let is_kept =
            |name| self.kind == ResourceType::Broker || catalog::find(self.kind, name).is_some();
        metadata.configs(self.kind as i8, self.name).filter(|(name, _)| is_kept(name)).collect()
    }
}

pub(super) fn check_topic_name(name: &str) -> Result<(), ApiError> {
    let Some(reason) = topics::name_error(name) else { return Ok(()) };
    Err(ApiError::new(code::INVALID_TOPIC_EXCEPTION, format!("Topic name is invalid: {reason}")))
}

pub(super) fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(code::INVALID_REQUEST, message)
}

pub(super) fn invalid_config(message: impl Into<String>) -> ApiError {
    ApiError::new(code::INVALID_CONFIG, message)
}
