//! UpdateRaftVoter, key 82 (KIP-853).

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::control::KRaftVersionFeature;
use crate::message::Listener;

/// Updates a voter's endpoints and supported `kraft.version` range.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 82, versions = 0..=0, flexible = 0..)]
pub struct UpdateRaftVoterRequest {
    /// The expected cluster id; null skips the check.
    #[wire(default = Some(String::new()))]
    pub cluster_id: Option<String>,
    /// The sender's epoch.
    pub current_leader_epoch: i32,
    /// The voter's node id.
    pub voter_id: i32,
    /// The voter's directory id.
    pub voter_directory_id: Uuid,
    /// The node's listeners.
    pub listeners: Vec<Listener>,
    /// The `kraft.version` levels that the voter supports.
    #[wire(name = "kRaftVersionFeature")]
    pub kraft_version_feature: KRaftVersionFeature,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of updating a voter.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 82, versions = 0..=0, flexible = 0..)]
pub struct UpdateRaftVoterResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The leader and epoch known to the responding node.
    #[wire(tag = 0)]
    pub current_leader: UpdateRaftVoterLeader,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The current leader and its endpoint.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct UpdateRaftVoterLeader {
    /// The leader, or -1.
    #[wire(default = -1)]
    pub leader_id: i32,
    /// The leader's epoch.
    #[wire(default = -1)]
    pub leader_epoch: i32,
    /// A host name or address.
    pub host: String,
    /// A port.
    pub port: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
