//! CreatePartitions, key 37 (KIP-195).

use crate::codec::{UnknownTags, Wire};

/// Adds partitions to topics.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 37, versions = 0..=3, flexible = 2..)]
pub struct CreatePartitionsRequest {
    /// The topics.
    pub topics: Vec<CreatePartitionsTopic>,
    /// The request timeout in milliseconds.
    pub timeout_ms: i32,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic to add partitions to.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatePartitionsTopic {
    /// The topic's name.
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The manual replica assignments, if any.
    #[wire(default = Some(Vec::new()))]
    pub assignments: Option<Vec<CreatePartitionsAssignment>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The replica assignment of a new partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatePartitionsAssignment {
    /// The brokers.
    pub broker_ids: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 37, versions = 0..=3, flexible = 2..)]
pub struct CreatePartitionsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The result for each requested item.
    pub results: Vec<CreatePartitionsTopicResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatePartitionsTopicResult {
    /// The topic's name.
    pub name: String,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
