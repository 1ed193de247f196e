//! DescribeQuorum, key 55 (KIP-595; v1 KIP-836; v2 KIP-853).

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::Listener;

/// Describes the quorum as its leader sees it.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 55, versions = 0..=2, flexible = 0..)]
pub struct DescribeQuorumRequest {
    /// The topics.
    pub topics: Vec<DescribeQuorumRequestTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`DescribeQuorumRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeQuorumRequestTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<DescribeQuorumRequestPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`DescribeQuorumRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeQuorumRequestPartition {
    /// The partition index.
    pub partition_index: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The state of a quorum as its leader sees it.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 55, versions = 0..=2, flexible = 0..)]
pub struct DescribeQuorumResponse {
    /// The top-level error code.
    pub error_code: i16,
    /// The error message; empty on success.
    #[wire(since = 2, default = Some(String::new()), ignorable)]
    pub error_message: Option<String>,
    /// The topics.
    pub topics: Vec<DescribeQuorumResponseTopic>,
    /// The voters' endpoints.
    #[wire(since = 2)]
    pub nodes: Vec<DescribeQuorumNode>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`DescribeQuorumResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeQuorumResponseTopic {
    /// The topic's name.
    pub topic_name: String,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<DescribeQuorumResponsePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`DescribeQuorumResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeQuorumResponsePartition {
    /// The partition index.
    pub partition_index: i32,
    /// The partition-level error code.
    pub error_code: i16,
    /// The error message; empty on success.
    #[wire(since = 2, default = Some(String::new()), ignorable)]
    pub error_message: Option<String>,
    /// The leader known to the responding node, or -1.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The leader's high watermark, or -1.
    pub high_watermark: i64,
    /// The voters.
    pub current_voters: Vec<ReplicaState>,
    /// The observers that fetched recently.
    pub observers: Vec<ReplicaState>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A replica's replication progress.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReplicaState {
    /// The replica's node id.
    pub replica_id: i32,
    /// The replica's directory id; zero if unknown or before version 2.
    #[wire(since = 2)]
    pub replica_directory_id: Uuid,
    /// The replica's log end offset, or -1.
    pub log_end_offset: i64,
    /// The time of the last Fetch in Unix milliseconds, or -1.
    #[wire(since = 1, default = -1, ignorable)]
    pub last_fetch_timestamp: i64,
    /// The time at which the replica was last caught up, in Unix milliseconds, or -1.
    #[wire(since = 1, default = -1, ignorable)]
    pub last_caught_up_timestamp: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A node and its listeners.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeQuorumNode {
    /// The node id.
    pub node_id: i32,
    /// The node's listeners.
    pub listeners: Vec<Listener>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
