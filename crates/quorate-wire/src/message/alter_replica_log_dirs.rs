//! AlterReplicaLogDirs, key 34 (KIP-113), at version 2. Only brokers serve it.

use super::DescribableLogDirTopic;
use crate::codec::{UnknownTags, Wire};

/// Moves replicas to other log directories, or chooses the directories of future ones.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 34, versions = 2..=2, flexible = 2..)]
pub struct AlterReplicaLogDirsRequest {
    /// The target directories.
    pub dirs: Vec<AlterReplicaLogDir>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// One target directory.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterReplicaLogDir {
    /// The absolute path.
    pub path: String,
    /// Its new replicas.
    pub topics: Vec<DescribableLogDirTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each replica.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 34, versions = 2..=2, flexible = 2..)]
pub struct AlterReplicaLogDirsResponse {
    /// The delay that a quota has caused.
    pub throttle_time_ms: i32,
    /// The topics.
    pub results: Vec<AlterReplicaLogDirTopicResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterReplicaLogDirTopicResult {
    /// The topic name.
    pub topic_name: String,
    /// The indexes and error codes.
    pub partitions: Vec<super::AssignReplicasToDirsResponsePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
