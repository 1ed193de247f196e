//! Vote, key 52 (KIP-595; v1 KIP-853; v2 KIP-996).

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::NodeEndpoint;

/// Requests a vote or pre-vote.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 52, versions = 0..=2, flexible = 0..)]
pub struct VoteRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// The node id of the receiving voter, or -1.
    #[wire(since = 1, default = -1, ignorable)]
    pub voter_id: i32,
    /// The topics; for Raft exactly one.
    pub topics: Vec<VoteRequestTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`VoteRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct VoteRequestTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<VoteRequestPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`VoteRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct VoteRequestPartition {
    /// The partition index.
    pub partition_index: i32,
    /// The candidate's epoch.
    pub replica_epoch: i32,
    /// The candidate's node id.
    pub replica_id: i32,
    /// The candidate's directory id; zero if unknown.
    #[wire(since = 1, ignorable)]
    pub replica_directory_id: Uuid,
    /// The directory id of the receiving voter; zero if unknown.
    #[wire(since = 1, ignorable)]
    pub voter_directory_id: Uuid,
    /// The epoch of the candidate's last record.
    pub last_offset_epoch: i32,
    /// The candidate's log end offset.
    pub last_offset: i64,
    /// Whether this is a pre-vote, which does not bind the voter (KIP-996).
    #[wire(since = 2)]
    pub pre_vote: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The response to a [`VoteRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 52, versions = 0..=2, flexible = 0..)]
pub struct VoteResponse {
    /// The top-level error code.
    pub error_code: i16,
    /// The topics.
    pub topics: Vec<VoteResponseTopic>,
    /// The endpoints of the leaders named in this response.
    #[wire(since = 1, tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`VoteResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct VoteResponseTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<VoteResponsePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`VoteResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct VoteResponsePartition {
    /// The partition index.
    pub partition_index: i32,
    /// The partition-level error code.
    pub error_code: i16,
    /// The leader that the voter knows, or -1.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// Whether the vote is granted.
    pub vote_granted: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
