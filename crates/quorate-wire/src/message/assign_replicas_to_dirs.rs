//! AssignReplicasToDirs, key 73 (KIP-858).

use crate::codec::{UnknownTags, Uuid, Wire};

/// Reports the log directories of a broker's replicas.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 73, versions = 0..=0, flexible = 0..)]
pub struct AssignReplicasToDirsRequest {
    /// The broker id.
    pub broker_id: i32,
    /// The broker's epoch: the offset of its registration.
    #[wire(default = -1)]
    pub broker_epoch: i64,
    /// The log directories.
    pub directories: Vec<AssignReplicasToDirsRequestDirectory>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A log directory of an [`AssignReplicasToDirsRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AssignReplicasToDirsRequestDirectory {
    /// The unique id.
    pub id: Uuid,
    /// The topics.
    pub topics: Vec<AssignReplicasToDirsRequestTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`AssignReplicasToDirsRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AssignReplicasToDirsRequestTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<AssignReplicasToDirsRequestPartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of an [`AssignReplicasToDirsRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AssignReplicasToDirsRequestPartition {
    /// The partition index.
    pub partition_index: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Whether the assignments are committed.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 73, versions = 0..=0, flexible = 0..)]
pub struct AssignReplicasToDirsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The log directories.
    pub directories: Vec<AssignReplicasToDirsResponseDirectory>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A log directory of an [`AssignReplicasToDirsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AssignReplicasToDirsResponseDirectory {
    /// The unique id.
    pub id: Uuid,
    /// The topics.
    pub topics: Vec<AssignReplicasToDirsResponseTopic>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of an [`AssignReplicasToDirsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AssignReplicasToDirsResponseTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<AssignReplicasToDirsResponsePartition>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of an [`AssignReplicasToDirsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AssignReplicasToDirsResponsePartition {
    /// The partition index.
    pub partition_index: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
