//! FetchSnapshot, key 59 (KIP-630; v1 KIP-853).

use crate::codec::{Records, UnknownTags, Uuid, Wire};
use crate::message::NodeEndpoint;

/// Fetches a chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 59, versions = 0..=1, flexible = 0..)]
pub struct FetchSnapshotRequest {
    /// The expected cluster id; null skips the check.
    #[wire(tag = 0)]
    pub cluster_id: Option<String>,
    /// The fetching replica, or -1.
    #[wire(default = -1)]
    pub replica_id: i32,
    /// The maximum chunk size in bytes.
    #[wire(default = i32::MAX)]
    pub max_bytes: i32,
    /// The topics; exactly one.
    pub topics: Vec<FetchSnapshotRequestTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`FetchSnapshotRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchSnapshotRequestTopic {
    /// The topic's name.
    pub name: String,
    /// The partitions; exactly one.
    pub partitions: Vec<FetchSnapshotRequestPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`FetchSnapshotRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchSnapshotRequestPartition {
    /// The partition index.
    pub partition: i32,
    /// The fetcher's epoch.
    pub current_leader_epoch: i32,
    /// The id of a snapshot.
    pub snapshot_id: FetchSnapshotId,
    /// The chunk's byte position in the snapshot.
    pub position: i64,
    /// The fetcher's directory id; zero if unknown.
    #[wire(since = 1, tag = 0, ignorable)]
    pub replica_directory_id: Uuid,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The id of a snapshot. Its fields default to 0, unlike those in Fetch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchSnapshotId {
    /// The offset after the snapshot's last record.
    pub end_offset: i64,
    /// The epoch of that record.
    pub epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 59, versions = 0..=1, flexible = 0..)]
pub struct FetchSnapshotResponse {
    /// How long the request was throttled, in milliseconds.
    #[wire(ignorable)]
    pub throttle_time_ms: i32,
    /// The top-level error code.
    pub error_code: i16,
    /// The topics.
    pub topics: Vec<FetchSnapshotResponseTopic>,
    /// The endpoints of the leaders named in this response.
    #[wire(since = 1, tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`FetchSnapshotResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchSnapshotResponseTopic {
    /// The topic's name.
    pub name: String,
    /// The partitions.
    pub partitions: Vec<FetchSnapshotResponsePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`FetchSnapshotResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchSnapshotResponsePartition {
    /// The partition index.
    pub index: i32,
    /// The partition-level error code.
    pub error_code: i16,
    /// The id of a snapshot.
    pub snapshot_id: FetchSnapshotId,
    /// The leader and epoch known to the responding node. Set the leader id to -1 if it is unknown.
    #[wire(tag = 0)]
    pub current_leader: FetchSnapshotLeader,
    /// The size of the whole snapshot in bytes.
    pub size: i64,
    /// The chunk's byte position in the snapshot.
    pub position: i64,
    /// The chunk, which need not align with batch boundaries. Empty on error.
    pub unaligned_records: Records,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A leader and its epoch. The fields default to 0, unlike those in Fetch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchSnapshotLeader {
    /// The leader, or -1.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
