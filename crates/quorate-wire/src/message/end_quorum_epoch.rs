//! EndQuorumEpoch, key 54 (KIP-595; v1 KIP-853).

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::{LeaderEndpoint, NodeEndpoint};

/// Announces that the leader has resigned.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 54, versions = 0..=1, flexible = 1..)]
pub struct EndQuorumEpochRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// The topics; for Raft exactly one.
    pub topics: Vec<EndQuorumEpochRequestTopic>,
    /// The leader's endpoints.
    #[wire(since = 1, ignorable)]
    pub leader_endpoints: Vec<LeaderEndpoint>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`EndQuorumEpochRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EndQuorumEpochRequestTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<EndQuorumEpochRequestPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of an [`EndQuorumEpochRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EndQuorumEpochRequestPartition {
    /// The partition index.
    pub partition_index: i32,
    /// The leader that resigns.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The preferred successors, best first. Version 0 only.
    #[wire(until = 0, ignorable)]
    pub preferred_successors: Vec<i32>,
    /// The preferred successors, best first.
    #[wire(since = 1, ignorable)]
    pub preferred_candidates: Vec<ReplicaInfo>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A preferred successor of a resigning leader.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReplicaInfo {
    /// The replica's node id.
    pub candidate_id: i32,
    /// The candidate's directory id; zero if unknown.
    pub candidate_directory_id: Uuid,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The voter's response, with the leader and epoch that it knows.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 54, versions = 0..=1, flexible = 1..)]
pub struct EndQuorumEpochResponse {
    /// The top-level error code.
    pub error_code: i16,
    /// The topics.
    pub topics: Vec<EndQuorumEpochResponseTopic>,
    /// The endpoints of the leaders named in this response.
    #[wire(since = 1, tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`EndQuorumEpochResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EndQuorumEpochResponseTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<EndQuorumEpochResponsePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of an [`EndQuorumEpochResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EndQuorumEpochResponsePartition {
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
