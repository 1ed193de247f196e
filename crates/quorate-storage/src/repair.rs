//! The under-repair state of a directory that has lost synced data.
//!
//! Such a replica may have acknowledged records that it no longer has, so it must not vote or
//! campaign until a leader has restored its log. [`Store::open`](crate::Store::open) enters the
//! state, [`Store::repair`](crate::Store::repair) reports it, and
//! [`Committer::finish_repair`](crate::Committer::finish_repair) ends it.

use std::path::{Path, PathBuf};

use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::batch::control_records;
use quorate_wire::control::{ControlRecord, VotersRecord};
use serde_json::{Value, json};

use crate::error::StorageError;
use crate::fs::{FileSystem, OpenHow};
use crate::recovery::{Evidence, RecoveryPlan};
use crate::scan::{Scan, find_batch, open_with_size};
use crate::snapshot::remove_if_there;
use crate::store::{LOG_DIR, list_if_there, read_identity};
use crate::synced::{self, Stored};
use crate::{checkpoint, meta_properties, quarantine, small_file};

/// The name of the marker file in the log directory.
///
/// Kafka and Quorate builds without repair would vote with the shortened log. Both fail to start
/// on a `.swap` file whose name is not an offset.
pub const MARKER_FILE: &str = "quorate-under-repair-do-not-remove.log.swap";

/// The reason why a directory is under repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// A description of the damage, without control characters.
    pub reason: String,
    /// The log end that is known to have been synced. After a power cut the true end may be higher.
    pub synced: Option<OffsetAndEpoch>,
    /// The election state was lost: the replica may have voted in the stored epoch or a later one.
    pub is_vote_unknown: bool,
    /// Nothing but the election state was lost. Such a repair needs no leader and has no marker
    /// file, so Kafka can start on the directory.
    pub is_log_intact: bool,
}

/// The reason of a repair that [`begin`] starts. Stored markers contain it, so it must not change.
const REPLACEMENT: &str = "the directory replaces a lost one, whose records and votes are unknown";

impl Repair {
    /// Whether damage caused the repair, and not a start script or the replacement of a disk.
    pub fn is_damage(&self) -> bool {
        !self.is_log_intact && self.reason != REPLACEMENT
    }

    /// The repair of a directory whose `quorum-state` was deleted without a current copy.
    pub(crate) fn of_votes() -> Repair {
        let reason = "Kafka or an earlier release ran here, and quorum-state is missing or outdated, \
                      so this replica may have forgotten a vote";
        Repair { is_log_intact: true, ..Repair::new(reason, None, true) }
    }

    /// The state of an empty directory that waits for the other voters.
    pub(crate) fn of_empty_log() -> Repair {
        let reason =
            "the log is empty, and this replica does not know whether it had a directory before";
        Repair { is_log_intact: true, ..Repair::new(reason, None, true) }
    }

    pub(crate) fn of_replacement() -> Repair {
        Repair::new(REPLACEMENT, None, true)
    }

    pub(crate) fn new(
        reason: &str,
        synced: Option<OffsetAndEpoch>,
        is_vote_unknown: bool,
    ) -> Repair {
        const MAX_REASON_CHARS: usize = 2000;
        let reason = reason.chars().filter(|c| !c.is_control()).take(MAX_REASON_CHARS).collect();
        Repair { reason, synced, is_vote_unknown, is_log_intact: false }
    }

    /// Adds later damage to a repair in progress.
    pub(crate) fn merge(self, later: Repair) -> Repair {
        Repair {
            reason: if self.is_log_intact { later.reason } else { self.reason },
            synced: self.synced.max(later.synced),
            is_vote_unknown: self.is_vote_unknown || later.is_vote_unknown,
            is_log_intact: self.is_log_intact && later.is_log_intact,
        }
    }
}

/// The state in which a start would leave a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// The repair that is in progress or would begin.
    pub repair: Option<Repair>,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The end offset of the log.
    pub log_end: Offset,
    /// The epoch of the last record in the log or the latest snapshot; 0 if there is none.
    pub last_epoch: Epoch,
}

/// Puts the data directory `dir` under repair with an unknown history, durably. Use it for a disk
/// that replaces a voter's lost one. The directory must not be open. To leave no gap at a crash,
/// call this before writing `meta.properties`.
///
/// # Errors
///
/// An I/O error.
pub fn begin<F: FileSystem>(fs: &F, dir: &Path) -> Result<(), StorageError> {
    let log_dir = dir.join(LOG_DIR);
    fs.create_dir(&log_dir).map_err(StorageError::io("create", &log_dir))?;
    small_file::sync_parent(fs, &log_dir)?;
    write_marker(fs, &log_dir, &Repair::of_replacement())
}

/// Returns the directory among `others` in which this node had its metadata log, if the data
/// directory `dir` has none. The node must then [begin] a repair.
///
/// # Errors
///
/// An I/O error in `dir`.
pub fn former_directory<'a, F: FileSystem>(
    fs: &F,
    dir: &Path,
    others: &'a [PathBuf],
) -> Result<Option<&'a Path>, StorageError> {
    let is_used = |name: &String| name.ends_with(".log") || name == MARKER_FILE;
    let Some(own) = meta_properties::read(fs, dir)? else { return Ok(None) };
    if names(fs, &dir.join(LOG_DIR))?.iter().any(is_used) {
        return Ok(None);
    }
    let had_log = |other: &Path| {
        let meta = meta_properties::read(fs, other).ok()??;
        let Stored::Valid(synced) = synced::read(fs, other, &meta).ok()? else { return None };
        Some((&meta.cluster, meta.node) == (&own.cluster, own.node) && synced.election.is_some())
    };
    let mut others = others.iter().map(PathBuf::as_path).filter(|other| *other != dir);
    Ok(others.find(|other| had_log(other) == Some(true)))
}

/// Returns the repair in progress in the data directory `dir`. Reads only the marker file, so it
/// finds neither new damage nor the repair of an intact log. A node may be running.
///
/// # Errors
///
/// An I/O error.
pub fn status<F: FileSystem>(fs: &F, dir: &Path) -> Result<Option<Repair>, StorageError> {
    read_marker(fs, &dir.join(LOG_DIR))
}

/// Reads the data directory `dir` as a start would, without locking or changing it.
///
/// # Errors
///
/// An I/O error, or the reason why a start would refuse the log.
pub fn inspect<F: FileSystem>(fs: &F, dir: &Path) -> Result<Inspection, StorageError> {
    let meta = read_identity(fs, dir)?;
    let log_dir = dir.join(LOG_DIR);
    let evidence = Evidence::read(fs, &log_dir, Some(&meta))?;
    let plan = RecoveryPlan::new(fs, &log_dir, &names(fs, &log_dir)?, &evidence, OpenHow::Read)?;
    let extent = plan.extent();
    Ok(Inspection {
        repair: plan.repair,
        log_start: extent.start,
        log_end: extent.end.offset,
        last_epoch: extent.end.epoch,
    })
}

/// Lists the quarantined files of the data directory `dir`.
///
/// # Errors
///
/// An I/O error.
pub fn quarantined<F: FileSystem>(fs: &F, dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let log_dir = dir.join(LOG_DIR);
    let names = names(fs, &log_dir)?.into_iter().filter(|name| name.ends_with(quarantine::SUFFIX));
    Ok(names.map(|name| log_dir.join(name)).collect())
}

/// Returns the newest readable voter set in the data directory `dir`. Reads all segments and
/// snapshots, including quarantined ones and the batches behind any damage.
///
/// # Errors
///
/// An I/O error.
pub fn last_voters<F: FileSystem>(
    fs: &F,
    dir: &Path,
) -> Result<Option<VotersRecord>, StorageError> {
    last_voters_in(fs, &dir.join(LOG_DIR))
}

pub(crate) fn last_voters_in<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
) -> Result<Option<VotersRecord>, StorageError> {
    let mut newest: Option<(OffsetAndEpoch, VotersRecord)> = None;
    for name in names(fs, log_dir)? {
        if ![".log", ".checkpoint", quarantine::SUFFIX].iter().any(|end| name.ends_with(end)) {
            continue;
        }
        let stem = name.split('.').next().unwrap_or_default();
        let snapshot = checkpoint::parse_file_name(&format!("{stem}.checkpoint"));
        read_voters(fs, &log_dir.join(name), &mut |end, voters| {
            let end = snapshot.unwrap_or(end);
            if newest.as_ref().is_none_or(|(newest, _)| *newest <= end) {
                newest = Some((end, voters));
            }
        })?;
    }
    Ok(newest.map(|(_, voters)| voters))
}

fn read_voters<F: FileSystem>(
    fs: &F,
    path: &Path,
    found: &mut dyn FnMut(OffsetAndEpoch, VotersRecord),
) -> Result<(), StorageError> {
    let (file, size) = open_with_size(fs, path)?;
    let mut from = 0;
    while let Some(position) = find_batch(&file, path, from..size, None)? {
        let mut scan = Scan::new(&file, path, position, size);
        while let Ok(Some(batch)) = scan.next() {
            for (_, record) in control_records(batch.batch()).unwrap_or_default() {
                if let ControlRecord::Voters(voters) = record {
                    found(OffsetAndEpoch::new(batch.end(), batch.epoch()), voters);
                }
            }
        }
        from = scan.position() + 1;
    }
    Ok(())
}

/// The sorted names in a log directory, which does not exist before the first start.
pub(crate) fn names<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<Vec<String>, StorageError> {
    let mut names = list_if_there(fs, log_dir)?;
    names.sort_unstable();
    Ok(names)
}

/// The marker counts whatever it contains. Unreadable fields get their most cautious value.
pub(crate) fn read_marker<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
) -> Result<Option<Repair>, StorageError> {
    let Some(content) = small_file::read(fs, &log_dir.join(MARKER_FILE))? else { return Ok(None) };
    let fields: Value = serde_json::from_slice(&content).unwrap_or_default();
    let epoch = fields["syncedEpoch"].as_i64().and_then(|epoch| i32::try_from(epoch).ok());
    let synced = fields["syncedOffset"].as_i64().zip(epoch);
    Ok(Some(Repair::new(
        fields["reason"].as_str().unwrap_or("the repair marker is unreadable"),
        synced.map(|(offset, epoch)| OffsetAndEpoch::new(Offset(offset), Epoch(epoch))),
        fields["voteUnknown"].as_bool().unwrap_or(true),
    )))
}

pub(crate) fn write_marker<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
    repair: &Repair,
) -> Result<(), StorageError> {
    let fields = json!({
        "reason": repair.reason,
        "syncedOffset": repair.synced.map(|synced| synced.offset.0),
        "syncedEpoch": repair.synced.map(|synced| synced.epoch.0),
        "voteUnknown": repair.is_vote_unknown,
    });
    small_file::replace(fs, &log_dir.join(MARKER_FILE), format!("{fields}\n").as_bytes())
}

pub(crate) fn remove_marker<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<(), StorageError> {
    let path = log_dir.join(MARKER_FILE);
    remove_if_there(fs, &path)?;
    small_file::sync_parent(fs, &path)
}
