//! ElectLeaders, key 43 (KIP-183; v1 KIP-460).

use crate::codec::{UnknownTags, Wire};

/// Triggers partition leader elections.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 43, versions = 0..=2, flexible = 2..)]
pub struct ElectLeadersRequest {
    /// 0 for a preferred election, 1 for an unclean election.
    #[wire(since = 1)]
    pub election_type: i8,
    /// The partitions; null for all.
    #[wire(default = Some(Vec::new()))]
    pub topic_partitions: Option<Vec<ElectLeadersTopic>>,
    /// The request timeout in milliseconds.
    #[wire(default = 60000)]
    pub timeout_ms: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`ElectLeadersRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ElectLeadersTopic {
    /// The topic's name.
    pub topic: String,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The election results.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 43, versions = 0..=2, flexible = 2..)]
pub struct ElectLeadersResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    #[wire(since = 1)]
    pub error_code: i16,
    /// The result for each topic.
    pub replica_election_results: Vec<ReplicaElectionResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`ElectLeadersResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReplicaElectionResult {
    /// The topic's name.
    pub topic: String,
    /// The result for each partition.
    pub partition_result: Vec<PartitionElectionResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct PartitionElectionResult {
    /// The partition index.
    pub partition_id: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
