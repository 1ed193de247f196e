//! AlterQuorum, key 31002: sets a target voter set. Private to Quorate.
//!
//! KIP-595 sketched this API, but Kafka never implemented it. The leader responds once the target
//! is committed, then changes one voter at a time. Progress is reported in
//! [`DescribeReplicaResponse`](super::DescribeReplicaResponse). Only Quorate's clients see the API
//! in ApiVersions.

use crate::codec::{UnknownTags, Wire};

/// Sets or cancels the target voter set.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31002, versions = 0..=0, flexible = 0..)]
pub struct AlterQuorumRequest {
    /// The expected cluster id; null skips the check.
    pub cluster_id: Option<String>,
    /// The target voter ids; null cancels the target and keeps the current voters.
    pub target_voters: Option<Vec<i32>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Reports whether the target is committed. Quorate 0.1.0 responds without a commit.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31002, versions = 0..=0, flexible = 0..)]
pub struct AlterQuorumResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
