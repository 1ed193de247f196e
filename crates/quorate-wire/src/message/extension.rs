//! ReadIndex, key 31003, and TransferLeader, key 31004. Private to Quorate.

use crate::codec::{UnknownTags, Wire};

/// A private API that is not an [`ApiKey`](super::ApiKey), because that enum is exhaustive. Each
/// has the one flexible version 0. Only Quorate's clients see these APIs in ApiVersions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ExtensionApi {
    /// Requests a confirmed read index from the leader.
    ReadIndex = 31003,
    /// Transfers the leadership to a chosen voter.
    TransferLeader = 31004,
}

impl ExtensionApi {
    /// All extension APIs, in key order.
    pub const ALL: &[ExtensionApi] = &[ExtensionApi::ReadIndex, ExtensionApi::TransferLeader];

    /// Returns the API with this key.
    pub fn from_code(key: i16) -> Option<ExtensionApi> {
        ExtensionApi::ALL.iter().copied().find(|api| api.code() == key)
    }

    /// The key on the wire.
    pub fn code(self) -> i16 {
        self as i16
    }

    /// The API's name.
    pub fn name(self) -> &'static str {
        match self {
            ExtensionApi::ReadIndex => "ReadIndex",
            ExtensionApi::TransferLeader => "TransferLeader",
        }
    }
}

/// Requests an offset above every record that was committed before the request was sent.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31003, versions = 0..=0, flexible = 0..)]
#[non_exhaustive]
pub struct ReadIndexRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A read index, sent after a majority has confirmed the leader.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31003, versions = 0..=0, flexible = 0..)]
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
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
