//! DescribeLogDirs, key 35 (KIP-113), at versions 4 and 5. Only brokers serve it.

use crate::codec::{UnknownTags, Wire};

/// Requests the sizes of replicas and volumes.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(key = 35, versions = 4..=5, flexible = 2..)]
pub struct DescribeLogDirsRequest {
    /// The partitions to describe, or null for all.
    pub topics: Option<Vec<DescribableLogDirTopic>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribableLogDirTopic {
    /// The topic name.
    pub topic: String,
    /// The partition indexes.
    pub partitions: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A broker's log directories.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(key = 35, versions = 4..=5, flexible = 2..)]
pub struct DescribeLogDirsResponse {
    /// The delay that a quota has caused.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The directories.
    pub results: Vec<DescribeLogDirsResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// One log directory.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribeLogDirsResult {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The path.
    pub log_dir: String,
    /// Its replicas.
    pub topics: Vec<DescribeLogDirsTopic>,
    /// The size of its volume, or -1.
    pub total_bytes: i64,
    /// The free space on its volume, or -1.
    pub usable_bytes: i64,
    /// Whether it takes no new replicas (KIP-1066).
    #[wire(since = 5, ignorable)]
    pub is_cordoned: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The replicas of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribeLogDirsTopic {
    /// The topic name.
    pub name: String,
    /// The replicas.
    pub partitions: Vec<DescribeLogDirsPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// One replica.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribeLogDirsPartition {
    /// The partition index.
    pub partition_index: i32,
    /// The bytes of its local segments.
    pub partition_size: i64,
    /// Its distance from its own high watermark.
    pub offset_lag: i64,
    /// Whether it is the target of a move between directories.
    pub is_future_key: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
