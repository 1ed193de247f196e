//! AddRaftVoter, key 80 (KIP-853).

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::Listener;

/// Adds a replica to the voter set.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 80, versions = 0..=1, flexible = 0..)]
pub struct AddRaftVoterRequest {
    /// The expected cluster id; null skips the check.
    #[wire(default = Some(String::new()))]
    pub cluster_id: Option<String>,
    /// The request timeout in milliseconds.
    pub timeout_ms: i32,
    /// The voter's node id.
    pub voter_id: i32,
    /// The voter's directory id.
    pub voter_directory_id: Uuid,
    /// The node's listeners.
    pub listeners: Vec<Listener>,
    /// Whether to respond after the new voter set is committed, rather than after it is appended.
    #[wire(since = 1, default = true)]
    pub ack_when_committed: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of adding a voter.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 80, versions = 0..=1, flexible = 0..)]
pub struct AddRaftVoterResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
