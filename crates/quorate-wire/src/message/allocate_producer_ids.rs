//! AllocateProducerIds, key 67 (KIP-730).

use crate::codec::{UnknownTags, Wire};

/// Allocates a block of producer ids to a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 67, versions = 0..=0, flexible = 0..)]
pub struct AllocateProducerIdsRequest {
    /// The broker id.
    pub broker_id: i32,
    /// The broker's epoch: the offset of its registration.
    #[wire(default = -1)]
    pub broker_epoch: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The allocated block of producer ids.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 67, versions = 0..=0, flexible = 0..)]
pub struct AllocateProducerIdsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The first id of the block.
    pub producer_id_start: i64,
    /// The number of ids in the block.
    pub producer_id_len: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
