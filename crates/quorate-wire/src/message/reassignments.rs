//! AlterPartitionReassignments, key 45 (KIP-455; v1 KIP-860), and ListPartitionReassignments, key 46 (KIP-455).

use crate::codec::{UnknownTags, Wire};

/// Starts or cancels partition reassignments.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 45, versions = 0..=1, flexible = 0..)]
pub struct AlterPartitionReassignmentsRequest {
    /// The request timeout in milliseconds.
    #[wire(default = 60000)]
    pub timeout_ms: i32,
    /// Whether the number of replicas may change.
    #[wire(since = 1, default = true)]
    pub allow_replication_factor_change: bool,
    /// The topics.
    pub topics: Vec<ReassignableTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`AlterPartitionReassignmentsRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignableTopic {
    /// The topic's name.
    pub name: String,
    /// The partitions.
    pub partitions: Vec<ReassignablePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition and its target replicas.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignablePartition {
    /// The partition index.
    pub partition_index: i32,
    /// The target replicas; null cancels the reassignment.
    pub replicas: Option<Vec<i32>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 45, versions = 0..=1, flexible = 0..)]
pub struct AlterPartitionReassignmentsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// Whether the number of replicas may change.
    #[wire(since = 1, default = true, ignorable)]
    pub allow_replication_factor_change: bool,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The result for each requested item.
    pub responses: Vec<ReassignableTopicResponse>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`AlterPartitionReassignmentsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignableTopicResponse {
    /// The topic's name.
    pub name: String,
    /// The partitions.
    pub partitions: Vec<ReassignablePartitionResponse>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReassignablePartitionResponse {
    /// The partition index.
    pub partition_index: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Lists ongoing partition reassignments.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 46, versions = 0..=0, flexible = 0..)]
pub struct ListPartitionReassignmentsRequest {
    /// The request timeout in milliseconds.
    #[wire(default = 60000)]
    pub timeout_ms: i32,
    /// The partitions to list; null for all.
    pub topics: Option<Vec<ListPartitionReassignmentsTopics>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`ListPartitionReassignmentsRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ListPartitionReassignmentsTopics {
    /// The topic's name.
    pub name: String,
    /// The partitions.
    pub partition_indexes: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The ongoing reassignments.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 46, versions = 0..=0, flexible = 0..)]
pub struct ListPartitionReassignmentsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The topics.
    pub topics: Vec<OngoingTopicReassignment>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`ListPartitionReassignmentsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OngoingTopicReassignment {
    /// The topic's name.
    pub name: String,
    /// The partitions.
    pub partitions: Vec<OngoingPartitionReassignment>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition whose replicas are being moved.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OngoingPartitionReassignment {
    /// The partition index.
    pub partition_index: i32,
    /// The replicas.
    pub replicas: Vec<i32>,
    /// The replicas that are being added.
    pub adding_replicas: Vec<i32>,
    /// The replicas that are being removed.
    pub removing_replicas: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
