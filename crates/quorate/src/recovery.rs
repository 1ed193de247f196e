//! Plans and installs a new quorum after the old one is lost. ADR 19 has the reasons.
//!
//! [`sources`] or a backup supplies the [`Base`] metadata. [`plan`] reconciles it with the brokers'
//! data ([`inventory`], [`partitions`]) and produces one [`file`](mod@file), which [`install`] applies on
//! every node. Nothing here prints results.

pub(crate) mod file;
pub(crate) mod install;
pub(crate) mod inventory;
mod partitions;
pub(crate) mod plan;
pub(crate) mod probe;
pub(crate) mod risks;
pub(crate) mod sources;

use std::fmt::Display;

use quorate_core::retired::RECOVERY_OFFSET_MARGIN;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_storage::StorageError;
use serde::{Deserialize, Serialize};

use self::risks::Risks;
use crate::failure::{Exit, Failure};
use crate::replay::Replay;

/// The metadata from which the new quorum starts.
pub(crate) struct Base {
    pub(crate) cluster_id: String,
    pub(crate) replay: Replay,
    /// The highest epoch and the highest offset that the old quorum is known to have reached.
    pub(crate) highest: Position,
    /// The end of the newest log that was compared. `None` for a backup.
    pub(crate) newest_log: Option<Position>,
    /// The node id and the log end of each source.
    pub(crate) source_ends: Vec<(i32, Position)>,
    /// The sources prove that no committed record is missing.
    pub(crate) is_complete: bool,
    pub(crate) risks: Risks,
}

/// The end of a log, ordered as Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) epoch: i32,
    pub(crate) offset: i64,
}

impl Position {
    /// The number of margins that all earlier recoveries have added to the offset.
    fn generation(self) -> i64 {
        self.offset / RECOVERY_OFFSET_MARGIN
    }

    /// Raises the epoch and the offset independently.
    pub(crate) fn cover(&mut self, other: Position) {
        (self.epoch, self.offset) = (self.epoch.max(other.epoch), self.offset.max(other.offset));
    }
}

impl From<OffsetAndEpoch> for Position {
    fn from(end: OffsetAndEpoch) -> Position {
        Position { epoch: end.epoch.0, offset: end.offset.0 }
    }
}

impl From<Position> for OffsetAndEpoch {
    fn from(end: Position) -> OffsetAndEpoch {
        OffsetAndEpoch::new(Offset(end.offset), Epoch(end.epoch))
    }
}

impl Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "offset {} in epoch {}", self.offset, self.epoch)
    }
}

fn failure(error: impl Display) -> Failure {
    Failure::new(error.to_string())
}

fn unusable(error: StorageError) -> Failure {
    let failure = match &error {
        StorageError::Locked { path } => {
            failure(format!("{} is locked by a running process", path.display()))
                .next("stop all brokers, then all controllers, and try again")
        }
        _ => failure(error),
    };
    failure.exit(Exit::Directory)
}
