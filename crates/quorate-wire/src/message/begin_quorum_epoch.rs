//! BeginQuorumEpoch, key 53 (KIP-595; v1 KIP-853).

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::{LeaderEndpoint, NodeEndpoint};

/// Announces the leader of an epoch.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 53, versions = 0..=1, flexible = 1..)]
pub struct BeginQuorumEpochRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// The node id of the receiving voter, or -1.
    #[wire(since = 1, default = -1, ignorable)]
    pub voter_id: i32,
    /// The topics; for Raft exactly one.
    pub topics: Vec<BeginQuorumEpochRequestTopic>,
    /// The leader's endpoints.
    #[wire(since = 1, ignorable)]
    pub leader_endpoints: Vec<LeaderEndpoint>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`BeginQuorumEpochRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BeginQuorumEpochRequestTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<BeginQuorumEpochRequestPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`BeginQuorumEpochRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BeginQuorumEpochRequestPartition {
    /// The partition index.
    pub partition_index: i32,
    /// The directory id of the receiving voter; zero if unknown.
    #[wire(since = 1, ignorable)]
    pub voter_directory_id: Uuid,
    /// The leader.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The voter's response, with the leader and epoch that it knows.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 53, versions = 0..=1, flexible = 1..)]
pub struct BeginQuorumEpochResponse {
    /// The top-level error code.
    pub error_code: i16,
    /// The topics.
    pub topics: Vec<BeginQuorumEpochResponseTopic>,
    /// The endpoints of the leaders named in this response.
    #[wire(since = 1, tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`BeginQuorumEpochResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BeginQuorumEpochResponseTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<BeginQuorumEpochResponsePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`BeginQuorumEpochResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct BeginQuorumEpochResponsePartition {
    /// The partition index.
    pub partition_index: i32,
    /// The partition-level error code.
    pub error_code: i16,
    /// The leader known to the responding node, or -1.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
