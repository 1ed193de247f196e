//! Keys of configurations and of the records that are stored encoded.

use quorate_wire::Uuid;

/// The resource type of topic configurations.
pub const TOPIC_RESOURCE: i8 = 2;
/// The resource type of broker configurations. The empty resource name is the cluster default.
pub const BROKER_RESOURCE: i8 = 4;
/// The value that a recovery gives to a topic's `retention.ms`, `retention.bytes` and compaction
/// lags until the operator has reviewed them. No operator would choose it.
pub const SUSPENDED_LIMIT: &str = "9223372036854775000";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConfigKey {
    pub(crate) resource_type: i8,
    pub(crate) resource: Box<str>,
    pub(crate) name: Box<str>,
}

impl ConfigKey {
    /// Borrows the fields in sort order, for lookups that do not allocate.
    pub(crate) fn parts(&self) -> (i8, &str, &str) {
        (self.resource_type, &self.resource, &self.name)
    }
}

/// A topic (without an index) or one of its partitions.
pub(crate) type TagsKey = (Uuid, Option<i32>);

/// An entity type and name. `None` is the default entity.
type EntityPart = (Box<str>, Option<Box<str>>);

/// The key of an encoded record. The variants are in snapshot order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Quota {
        /// Sorted by type, with each type once.
        entity: Box<[EntityPart]>,
        quota: Box<str>,
    },
    ProducerIds,
    Acl(Uuid),
    Scram {
        mechanism: i8,
        user: Box<str>,
    },
    Token(Box<str>),
    ZkMigration,
    FinishedZkMigration,
}
