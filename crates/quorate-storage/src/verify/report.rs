//! The results of [`verify`](super::verify).

use std::path::{Path, PathBuf};

use quorate_core::{Offset, OffsetAndEpoch};

use crate::snapshot::Snapshot;

/// The result of verifying a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The damage found. Empty if the directory is intact.
    pub damage: Vec<Damage>,
    /// Findings that are not damage.
    pub remarks: Vec<String>,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The end of the intact part of the log.
    pub log_end: Offset,
    /// The snapshots of the log directory, the 0-0 checkpoint among them, in ascending order.
    pub snapshots: Vec<VerifiedSnapshot>,
    /// The `bootstrap.checkpoint` in the data directory.
    pub bootstrap: Option<VerifiedSnapshot>,
    /// The snapshot loaded at startup, provided that the directory is accepted. If `None`, only the
    /// log is used.
    pub latest_snapshot: Option<OffsetAndEpoch>,
    /// The number of checkpoints read.
    pub checkpoints: usize,
    /// The number of valid batches in segments and checkpoints.
    pub batches: u64,
    /// The number of records in those batches.
    pub records: u64,
    /// The size of those batches in bytes.
    pub bytes: u64,
}

impl Verified {
    /// Whether a node would refuse to start on this directory.
    pub fn is_refused(&self) -> bool {
        self.damage.iter().any(|damage| damage.at_start == AtStart::Refuses)
    }
}

/// The result of verifying a snapshot or bootstrap checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedSnapshot {
    /// The file.
    pub path: PathBuf,
    /// The snapshot's id and size.
    pub snapshot: Snapshot,
    /// A summary of the contents, or the position and cause of the damage.
    pub contents: Result<SnapshotContents, (u64, String)>,
}

/// A summary of a valid snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotContents {
    /// The number of batches.
    pub batches: u64,
    /// The number of data records, excluding control records.
    pub records: u64,
    /// The append time of the last log record that the snapshot covers, in milliseconds since 1970.
    pub last_contained_log_timestamp: i64,
}

/// Damage found in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// The byte position, where applicable.
    pub position: Option<u64>,
    /// For a segment, the actual or expected offset at that position.
    pub offset: Option<Offset>,
    /// A description of the problem.
    pub reason: String,
    /// The action taken on damage at startup.
    pub at_start: AtStart,
}

/// The action taken on damage at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtStart {
    /// The log is truncated at the damage.
    Cuts(Loss),
    /// The node refuses to start.
    Refuses,
    /// The file is rebuilt from the log or, if the path is the log directory, the log is repaired
    /// from a leader. See [`repair::inspect`](crate::repair::inspect).
    Repairs,
    /// The file is quarantined, and the node starts without it.
    SetsAside,
    /// The damage is ignored.
    Ignores,
}

/// The data that a truncation would remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The log end after the truncation.
    pub end: Offset,
    /// The number of bytes removed from this segment and later ones.
    pub bytes: u64,
    /// The end of the last readable batch after the damage, if any.
    pub readable_to: Option<Offset>,
}

/// The progress of reading a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress<'a> {
    /// The file.
    pub path: &'a Path,
    /// The number of bytes read.
    pub bytes: u64,
}
