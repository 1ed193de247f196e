//! Damage that a running node finds in its directory, and the scrub that looks for it.

use std::io::ErrorKind;

use quorate_core::repair::RepairStatus;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_storage::StorageError;

/// Unreadable data. Pass it to [`Driver::on_damage`](crate::driver::Driver::on_damage).
#[derive(Clone, Debug)]
pub struct Damage {
    pub(crate) place: Place,
    pub(crate) error: StorageError,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Log(Offset),
    /// A batch that the state machine waits for.
    Unapplied(Offset),
    Snapshot(OffsetAndEpoch),
}

impl Damage {
    /// Returns `None` for errors that say nothing about the data, such as a lack of descriptors.
    pub(crate) fn of(place: Place, error: &StorageError) -> Option<Damage> {
        let is_missing = matches!(error, StorageError::Io { source, .. } if source.kind() == ErrorKind::NotFound);
        (error.is_damage() || is_missing).then(|| Damage { place, error: error.clone() })
    }

    /// The error of the read.
    pub fn error(&self) -> &StorageError {
        &self.error
    }
}

/// One step of the background scrub, for [`ColdReader::scrub`](crate::cold::ColdReader::scrub).
#[derive(Debug)]
pub struct ScrubJob {
    pub(crate) log_start: Offset,
    pub(crate) snapshot: Option<OffsetAndEpoch>,
    pub(crate) max_bytes: usize,
}

/// The result of a [`ScrubJob`], for [`Driver::on_scrubbed`](crate::driver::Driver::on_scrubbed).
#[derive(Debug)]
pub struct Scrubbed(pub(crate) Result<quorate_storage::ScrubStep, StorageError>);

/// The condition of a node's directory. Counters start at zero with the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageHealth {
    /// The bytes that the background scrub has checked.
    pub scrubbed_bytes: u64,
    /// Its complete passes over the latest snapshot and the log.
    pub scrub_passes: u64,
    /// The number of times that damage was found while running.
    pub damage_found: u64,
    /// The error that revealed damage which is not healed yet.
    pub damage: Option<String>,
    /// The repair from a leader, if one is in progress.
    pub repair: Option<RepairStatus>,
    /// The free space of the directory's disk, if the file system reports it.
    pub free_bytes: Option<u64>,
}
