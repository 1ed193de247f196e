//! RemoveRaftVoter, key 81 (KIP-853).

use crate::codec::{UnknownTags, Uuid, Wire};

/// Removes a replica from the voter set.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 81, versions = 0..=0, flexible = 0..)]
pub struct RemoveRaftVoterRequest {
    /// The expected cluster id; null skips the check.
    #[wire(default = Some(String::new()))]
    pub cluster_id: Option<String>,
    /// The voter's node id.
    pub voter_id: i32,
    /// The voter's directory id.
    pub voter_directory_id: Uuid,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of removing a voter.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 81, versions = 0..=0, flexible = 0..)]
pub struct RemoveRaftVoterResponse {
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
