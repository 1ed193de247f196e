//! The resources that have configs.

use quorate_metadata::Metadata;

use crate::settings::catalog;
use crate::settings::resource::{Configs, ResourceType};
use crate::topics;
use crate::turn::authorizer::{Access, Operation, Resource};
use crate::turn::error::{ApiError, code};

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
