//! Plans and installs a new quorum after the old one is lost. ADR 19 has the reasons.
//!
//! [`sources`] or a backup supplies the [`Base`] metadata. [`plan`] reconciles it with the brokers'
//! data ([`inventory`]) and produces one [`file`](mod@file), which [`install`] applies on
//! every node.
//!
//! **A recovery, from end to end.** `offline/recovery/sources.rs` picks the log. `evidence.rs`
//! orders the brokers' copies against that log, `topics.rs` and `partitions.rs` reconcile its
//! metadata with the brokers' disks, and `plan.rs` builds the snapshot. `late.rs` compares a broker
//! that the recovery plan has not inspected. `storage/reseed.rs` installs the plan, and
//! `core/retired.rs` rejects nodes with older logs. For the one command,
//! `quorate/commands/recover/hosts.rs` fetches each node's `bundle.rs` through `shell.rs`, and
//! `rollout.rs` decides which nodes may get the plan.

pub mod bundle;
pub mod cleanup;
mod evidence;
pub mod file;
mod history;
pub mod inputs;
pub mod install;
pub mod inventory;
mod late;
pub mod node;
mod overlay;
mod partitions;
pub mod plan;
pub mod probe;
pub mod risks;
pub mod rollout;
pub mod sources;
mod tiering;
mod topics;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use quorate_core::retired::RECOVERY_OFFSET_MARGIN;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{FileSystem, StorageError, reseed};
use quorate_wire::Uuid;
use serde::{Deserialize, Serialize};

use self::risks::{Kind, Risks};
use crate::ErrorKind::{Directory, Locked};
use crate::replay::Replay;
use crate::replay::backup::Backup;
use crate::{Error, Result, clock};

/// The metadata from which the new quorum starts.
pub struct Base {
    pub(crate) cluster_id: String,
    /// The metadata and the old voters.
    pub replay: Replay,
    /// The highest epoch and the highest offset that the old quorum is known to have reached.
    pub highest: Position,
    /// The end of the newest log that was compared. `None` for a backup.
    pub(crate) newest_log: Option<Position>,
    /// The node id and the log end of each source.
    pub(crate) source_ends: Vec<(i32, Position)>,
    /// The sources prove that no committed record is missing.
    pub(crate) is_complete: bool,
    /// The topics whose removal is in the log of a source.
    pub(crate) removed: BTreeSet<Uuid>,
    pub(crate) risks: Risks,
}

impl From<Backup> for Base {
    fn from(Backup { header, replay, .. }: Backup) -> Base {
        let (end, time) = (Position::from(replay.end), clock::utc(header.created_ms));
        let mut risks = Risks::default();
        risks.add(Kind::LostMetadata, format!("anything after {time}, {end}"));
        Base {
            cluster_id: header.cluster_id,
            replay,
            highest: Position { epoch: header.leader_epoch.max(end.epoch), ..end },
            newest_log: None,
            source_ends: Vec::new(),
            is_complete: false,
            removed: BTreeSet::new(),
            risks,
        }
    }
}

/// The end of a log, ordered as Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Position {
    pub epoch: i32,
    pub offset: i64,
}

impl Position {
    /// The number of margins that all earlier recoveries have added to the offset.
    fn generation(self) -> i64 {
        self.offset / RECOVERY_OFFSET_MARGIN
    }

    /// Raises the epoch and the offset independently.
    pub fn cover(&mut self, other: Position) {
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

fn unusable(error: StorageError) -> Error {
    match &error {
        StorageError::Locked { path } => Locked
            .error(format!("{} is locked by a running process", path.display()))
            .next("stop all brokers, then all controllers, and try again"),
        _ => Directory.error(error),
    }
}

/// Reads the identity of a data directory that no process has locked.
fn stopped_node(fs: &impl FileSystem, dir: &Path, if_unformatted: &str) -> Result<MetaProperties> {
    let meta = meta_properties::read(fs, dir).map_err(unusable)?.ok_or_else(|| {
        Directory.error(format!("{} has no meta.properties", dir.display())).next(if_unformatted)
    })?;
    reseed::check_unlocked(fs, dir).map_err(unusable)?;
    Ok(meta)
}

#[cfg(test)]
mod tests;
