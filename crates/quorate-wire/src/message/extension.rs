//! The extension APIs, with keys from 31003. Private to Quorate.

use super::DescribedLink;
use crate::codec::{UnknownTags, Wire};

/// Requests an offset above every record that was committed before the request was sent.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31003, versions = 0..=0, flexible = 0..)]
pub struct ReadIndexRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// The sender, if it counts towards the majority that confirms its reads. Otherwise -1.
    #[wire(tag = 0, default = -1)]
    pub voter_id: i32,
    /// That voter's directory.
    #[wire(tag = 1)]
    pub voter_directory_id: crate::Uuid,
    /// The leader that it follows.
    #[wire(tag = 2)]
    pub leader_id: i32,
    /// Its epoch, in which its log ends too.
    #[wire(tag = 3)]
    pub leader_epoch: i32,
    /// The end of its log.
    #[wire(tag = 4)]
    pub log_end_offset: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A read index, sent after a majority has confirmed the leader.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31003, versions = 0..=0, flexible = 0..)]
pub struct ReadIndexResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The leader's epoch, or -1 after an error.
    #[wire(default = -1)]
    pub leader_epoch: i32,
    /// A high watermark of the leader, or -1 after an error.
    #[wire(default = -1)]
    pub read_index: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Asks the leader to hand over to a voter.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31004, versions = 0..=0, flexible = 0..)]
pub struct TransferLeaderRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// The node id of the target.
    pub target_id: i32,
    /// The time that the target has to catch up, in milliseconds.
    pub timeout_ms: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of a transfer, sent after the election.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31004, versions = 0..=0, flexible = 0..)]
pub struct TransferLeaderResponse {
    /// The error code, or 0 if the target leads.
    pub error_code: i16,
    /// The winner of the election, or -1.
    #[wire(default = -1)]
    pub leader_id: i32,
    /// Its epoch, or -1.
    #[wire(default = -1)]
    pub leader_epoch: i32,
    /// The number of records that the target lacked when the leader gave up.
    pub lag: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Requests the checksum of the committed records in a range of offsets.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31005, versions = 0..=0, flexible = 0..)]
pub struct ChecksumLogRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// The first offset.
    pub start_offset: i64,
    /// The offset after the last one. With an empty range, the node only reports what it has.
    pub end_offset: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The checksum of a prefix of the requested range.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(key = 31005, versions = 0..=0, flexible = 0..)]
pub struct ChecksumLogResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The first offset in the node's log.
    pub log_start_offset: i64,
    /// The end of the records that the node has on disk and knows to be committed.
    pub committed_offset: i64,
    /// The end of the prefix. It equals the requested start if the node lacks that offset.
    pub end_offset: i64,
    /// The CRC-32C of the records in the prefix. It does not depend on how they are batched.
    pub checksum: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Asks a node to connect to each other voter at its recorded address.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31006, versions = 0..=0, flexible = 0..)]
pub struct ProbePeersRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The results of the connection attempts.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31006, versions = 0..=0, flexible = 0..)]
pub struct ProbePeersResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// One entry for each other voter.
    pub links: Vec<DescribedLink>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Asks a voter whether its state machine keeps up. A leader sends it when its own does not.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31008, versions = 0..=0, flexible = 0..)]
pub struct DescribeApplyRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// Whether this is a routine check of a voter pool, rather than a sign that the leader lags.
    #[wire(tag = 0)]
    pub is_fitness_check: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The progress of a node's state machine.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(key = 31008, versions = 0..=0, flexible = 0..)]
pub struct DescribeApplyResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The responding node.
    pub node_id: i32,
    /// The offset below which its state machine has applied the log.
    pub applied_offset: i64,
    /// The time that the state machine has spent on its current task, or 0 if it has none.
    pub task_age_ms: i64,
    /// The number of times that the node has recently given up the leadership because it lagged.
    pub recent_handovers: i8,
    /// False if the node never campaigns, is under repair, cannot replay the log or is stopping.
    pub can_lead: bool,
    /// In a fitness check: the node's directory.
    #[wire(tag = 0)]
    pub directory_id: crate::Uuid,
    /// In a fitness check: a hash of the node's voter pool settings, or 0 if it has none.
    #[wire(tag = 1)]
    pub pool_fingerprint: i64,
    /// In a fitness check: whether the node is under repair.
    #[wire(tag = 2)]
    pub is_under_repair: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
