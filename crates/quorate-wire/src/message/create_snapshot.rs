//! CreateSnapshot, key 31001: snapshots a node's applied state. Private to Quorate.
//!
//! The node responds when the snapshot is durable or `max_wait_ms` expires. The client then polls
//! with the snapshot id from the response. Only Quorate's clients see the API in ApiVersions.

use crate::codec::{UnknownTags, Wire};

/// Starts a snapshot, or polls one that is in progress.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31001, versions = 0..=0, flexible = 0..)]
pub struct CreateSnapshotRequest {
    /// The maximum time to wait for the snapshot, in milliseconds. The node may use a lower limit.
    pub max_wait_ms: i32,
    /// The end offset of the snapshot to poll; -1 starts a new snapshot.
    #[wire(default = -1)]
    pub end_offset: i64,
    /// The snapshot's epoch.
    #[wire(default = -1)]
    pub epoch: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The status of a requested snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31001, versions = 0..=0, flexible = 0..)]
pub struct CreateSnapshotResponse {
    /// The top-level error code.
    pub error_code: i16,
    /// The error message, or the reason why the snapshot failed.
    pub error_message: Option<String>,
    /// `made`, `writing`, `waiting`, `under-way`, `nothing-new`, `none-to-give`, `too-many`, `busy`, `failed`, `overtaken`,
    /// `unknown` or `stopping`.
    pub outcome: String,
    /// The snapshot's end offset, or -1 if there is no snapshot.
    #[wire(default = -1)]
    pub end_offset: i64,
    /// The snapshot's epoch.
    #[wire(default = -1)]
    pub epoch: i32,
    /// The file size or, while writing, the size of the records written so far.
    pub bytes: i64,
    /// The number of data records written so far; -1 if unknown.
    #[wire(default = -1)]
    pub records: i64,
    /// The time spent on the snapshot, in milliseconds.
    #[wire(default = -1)]
    pub elapsed_ms: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
