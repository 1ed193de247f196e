//! ListOffsets, key 2, at version 7 (KIP-734). Only brokers serve it.

use crate::codec::{UnknownTags, Wire};

/// Requests offsets by timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(key = 2, versions = 7..=7, flexible = 6..)]
pub struct ListOffsetsRequest {
    /// -1 for a consumer. With -2, any replica responds, also beyond its high watermark.
    pub replica_id: i32,
    /// 1 hides open transactions from a consumer.
    pub isolation_level: i8,
    /// The topics.
    pub topics: Vec<ListOffsetsTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ListOffsetsTopic {
    /// The topic name.
    pub name: String,
    /// The partitions.
    pub partitions: Vec<ListOffsetsPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// One lookup.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ListOffsetsPartition {
    /// The partition index.
    pub partition_index: i32,
    /// The leader epoch that the broker must know, or -1.
    pub current_leader_epoch: i32,
    /// A time, -1 for the log end, or -3 for the record with the highest timestamp.
    pub timestamp: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The offsets.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(key = 2, versions = 7..=7, flexible = 6..)]
pub struct ListOffsetsResponse {
    /// The delay that a quota has caused.
    pub throttle_time_ms: i32,
    /// The topics.
    pub topics: Vec<ListOffsetsTopicResponse>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The results of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ListOffsetsTopicResponse {
    /// The topic name.
    pub name: String,
    /// The results.
    pub partitions: Vec<ListOffsetsPartitionResponse>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of one lookup.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ListOffsetsPartitionResponse {
    /// The partition index.
    pub partition_index: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The record's timestamp, or -1.
    pub timestamp: i64,
    /// The offset, or -1.
    pub offset: i64,
    /// The record's leader epoch, or -1. For the log end, it is the partition's current epoch.
    pub leader_epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
