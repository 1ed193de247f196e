//! Fetch, key 1 (KIP-595; v15 KIP-903; v17 KIP-853; v18 KIP-1166).

use crate::codec::{Records, UnknownTags, Uuid, Wire};
use crate::message::Listener;

/// Fetches records from the leader's log.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 1, versions = 4..=18, flexible = 12..)]
pub struct FetchRequest {
    /// The expected cluster id; null skips the check.
    #[wire(since = 12, tag = 0, ignorable)]
    pub cluster_id: Option<String>,
    /// The fetching replica, or -1.
    #[wire(until = 14, default = -1)]
    pub replica_id: i32,
    /// The fetching replica.
    #[wire(since = 15, tag = 1)]
    pub replica_state: FetchReplicaState,
    /// The maximum time to wait for records, in milliseconds.
    pub max_wait_ms: i32,
    /// The minimum number of bytes to wait for. A Raft leader ignores it.
    pub min_bytes: i32,
    /// The response size limit in bytes. The first batch is returned even if it is larger.
    #[wire(default = i32::MAX, ignorable)]
    pub max_bytes: i32,
    /// 0 for all records, 1 for committed transactions.
    pub isolation_level: i8,
    /// A fetch session; 0 for none.
    #[wire(since = 7, ignorable)]
    pub session_id: i32,
    /// The fetch session epoch; -1 for none.
    #[wire(since = 7, default = -1, ignorable)]
    pub session_epoch: i32,
    /// The topics; for Raft exactly one.
    pub topics: Vec<FetchTopic>,
    /// The partitions to remove from the fetch session.
    #[wire(since = 7)]
    pub forgotten_topics_data: Vec<ForgottenTopic>,
    /// The fetcher's rack.
    #[wire(since = 11, ignorable)]
    pub rack_id: String,
    /// The listeners of an observer that may become a voter. Private to Quorate; Kafka skips the
    /// unknown tag.
    #[wire(since = 12, tag = 31000, ignorable)]
    pub listeners: Vec<Listener>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The identity of the fetching replica.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchReplicaState {
    /// The fetching replica, or -1.
    #[wire(default = -1)]
    pub replica_id: i32,
    /// A broker's epoch, or -1.
    #[wire(default = -1)]
    pub replica_epoch: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`FetchRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchTopic {
    /// The topic's name.
    #[wire(until = 12, ignorable)]
    pub topic: String,
    /// The topic's id.
    #[wire(since = 13, ignorable)]
    pub topic_id: Uuid,
    /// The partitions; Raft uses exactly one.
    pub partitions: Vec<FetchPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`FetchRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchPartition {
    /// The partition index.
    pub partition: i32,
    /// The fetcher's epoch, or -1.
    #[wire(since = 9, default = -1, ignorable)]
    pub current_leader_epoch: i32,
    /// The first offset to return, which is the fetcher's log end offset.
    pub fetch_offset: i64,
    /// The epoch of the record before `fetch_offset`, or -1.
    #[wire(since = 12, default = -1)]
    pub last_fetched_epoch: i32,
    /// The fetcher's log start, or -1.
    #[wire(since = 5, default = -1, ignorable)]
    pub log_start_offset: i64,
    /// The size limit for this partition in bytes. A Raft leader ignores it.
    pub partition_max_bytes: i32,
    /// The fetcher's directory id; zero if unknown.
    #[wire(since = 17, tag = 0, ignorable)]
    pub replica_directory_id: Uuid,
    /// The fetcher's high watermark: -1 if unknown, `i64::MAX` if not reported.
    #[wire(since = 18, tag = 1, default = i64::MAX, ignorable)]
    pub high_watermark: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic with partitions to remove from the fetch session.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ForgottenTopic {
    /// The topic's name.
    #[wire(until = 12, ignorable)]
    pub topic: String,
    /// The topic's id.
    #[wire(since = 13, ignorable)]
    pub topic_id: Uuid,
    /// The partition indexes.
    pub partitions: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The response to a [`FetchRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 1, versions = 4..=18, flexible = 12..)]
pub struct FetchResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The top-level error code.
    #[wire(since = 7, ignorable)]
    pub error_code: i16,
    /// The fetch session; 0 for none.
    #[wire(since = 7)]
    pub session_id: i32,
    /// The topics.
    pub responses: Vec<FetchableTopicResponse>,
    /// The endpoints of the leaders named in this response.
    #[wire(since = 16, tag = 0)]
    pub node_endpoints: Vec<FetchNodeEndpoint>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`FetchResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchableTopicResponse {
    /// The topic's name.
    #[wire(until = 12, ignorable)]
    pub topic: String,
    /// The topic's id.
    #[wire(since = 13, ignorable)]
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<FetchPartitionData>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`FetchResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchPartitionData {
    /// The partition index.
    pub partition_index: i32,
    /// The partition-level error code.
    pub error_code: i16,
    /// The leader's high watermark, or -1.
    pub high_watermark: i64,
    /// The last stable offset, or -1.
    #[wire(default = -1, ignorable)]
    pub last_stable_offset: i64,
    /// The leader's log start, or -1.
    #[wire(since = 5, default = -1, ignorable)]
    pub log_start_offset: i64,
    /// The point at which the logs diverge. Both fields are -1 if they do not.
    #[wire(since = 12, tag = 0)]
    pub diverging_epoch: EpochEndOffset,
    /// The leader and epoch known to the responding node.
    #[wire(since = 12, tag = 1)]
    pub current_leader: LeaderIdAndEpoch,
    /// The snapshot to fetch instead of records. Both fields are -1 if there is none.
    #[wire(since = 12, tag = 2)]
    pub snapshot_id: SnapshotId,
    /// Aborted transactions; none in Raft.
    #[wire(default = Some(Vec::new()), ignorable)]
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// The replica that a consumer should read from, or -1.
    #[wire(since = 11, default = -1)]
    pub preferred_read_replica: i32,
    /// Record batches.
    pub records: Option<Records>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An epoch and its end offset.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EpochEndOffset {
    /// The epoch, or -1.
    #[wire(default = -1)]
    pub epoch: i32,
    /// The offset after its last record, or -1.
    #[wire(default = -1)]
    pub end_offset: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A leader and its epoch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct LeaderIdAndEpoch {
    /// The leader, or -1.
    #[wire(default = -1)]
    pub leader_id: i32,
    /// The leader epoch, or -1.
    #[wire(default = -1)]
    pub leader_epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The id of a snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct SnapshotId {
    /// The offset after the snapshot's last record.
    #[wire(default = -1)]
    pub end_offset: i64,
    /// The epoch of that record.
    #[wire(default = -1)]
    pub epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An aborted transaction.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AbortedTransaction {
    /// The producer id.
    pub producer_id: i64,
    /// The transaction's first offset.
    pub first_offset: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A node's endpoint in a Fetch response, which uses a 32-bit port.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FetchNodeEndpoint {
    /// The node id.
    pub node_id: i32,
    /// A host name or address.
    pub host: String,
    /// A port.
    pub port: i32,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
