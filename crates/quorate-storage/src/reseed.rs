//! Replaces a directory's log and identity after a quorum has been lost. Nothing is deleted.
//!
//! The old `meta.properties` is renamed before anything else changes, so neither Quorate nor Kafka
//! starts on a partial result. The new one is written first, under another name, and renamed last:
//! while that name exists, the installation must be repeated with the same `tag`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::io::ElectionState;
use quorate_core::message::KRaftVersion;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::meta_properties::{self, MetaProperties};
use crate::repair::names;
use crate::store::{LOCK_FILE, LOG_DIR, lock};
use crate::{checkpoint, quorum_state, small_file, synced};

/// Kafka ignores regular files in a data directory.
const MARKER_FILE: &str = "quorate-recovery";

/// The recovery tools keep facts for a later recovery in this file.
pub const HISTORY_FILE: &str = "quorate-recovery-history";

/// The new `meta.properties` until the installation is complete.
const UNFINISHED_FILE: &str = "meta.properties.unfinished";

/// The recovery that was last installed in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The tag of the installation.
    pub tag: String,
    /// The id of the first snapshot of the recovered quorum.
    pub start: OffsetAndEpoch,
}

/// Reads the marker of the data directory `dir`, if it has one.
///
/// # Errors
///
/// The marker is damaged, or an I/O error.
pub fn marker<F: FileSystem>(fs: &F, dir: &Path) -> Result<Option<Marker>, StorageError> {
    let path = dir.join(MARKER_FILE);
    let Some(text) = small_file::read_text(fs, &path)? else { return Ok(None) };
    let parse = || {
        let words: Vec<&str> = text.strip_suffix('\n')?.split(' ').collect();
        let ["1", tag, offset, epoch] = words[..] else { return None };
        let start = OffsetAndEpoch::new(Offset(offset.parse().ok()?), Epoch(epoch.parse().ok()?));
        let is_valid = tag.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_valid.then(|| Marker { tag: tag.to_owned(), start })
    };
    let reason = "is not `1 PLAN-ID OFFSET EPOCH`; copy the file from another node, or remove it";
    parse().map(Some).ok_or_else(|| StorageError::unreadable(&path, "line 1", reason))
}

/// Fails if an [`install`] has begun in the data directory `dir` and has not finished.
pub fn check_finished<F: FileSystem>(fs: &F, dir: &Path) -> Result<(), StorageError> {
    // The prefix includes the file's temporary name. The caller's next step reports an I/O error.
    match fs.list(dir).into_iter().flatten().find(|name| name.starts_with(UNFINISHED_FILE)) {
        None => Ok(()),
        Some(name) => Err(StorageError::unreadable(
            dir,
            name,
            "`quorate recover install` did not finish here; repeat it with the same plan",
        )),
    }
}

/// Replaces the [`HISTORY_FILE`] of the data directory `dir` atomically and durably.
pub fn write_history<F: FileSystem>(
    fs: &F,
    dir: &Path,
    content: &[u8],
) -> Result<(), StorageError> {
    small_file::replace(fs, &dir.join(HISTORY_FILE), content)
}

fn write_marker<F: FileSystem>(
    fs: &F,
    dir: &Path,
    tag: &str,
    start: OffsetAndEpoch,
) -> Result<(), StorageError> {
    let line = format!("1 {tag} {} {}\n", start.offset.0, start.epoch.0);
    small_file::replace(fs, &dir.join(MARKER_FILE), line.as_bytes())
}

/// The initial contents of a voter's directory.
#[derive(Clone, Debug)]
pub struct Seed {
    meta: MetaProperties,
    id: OffsetAndEpoch,
    snapshot: Bytes,
    election: ElectionState,
}

impl Seed {
    /// Describes a directory with the identity `meta` and the encoded snapshot `id`. The directory
    /// id must be new.
    pub fn new(
        meta: MetaProperties,
        id: OffsetAndEpoch,
        snapshot: Bytes,
        kraft_version: KRaftVersion,
    ) -> Seed {
        let (epoch, voters) = (id.epoch, Vec::new());
        let election = ElectionState { epoch, leader: None, voted: None, kraft_version, voters };
        Seed { meta, id, snapshot, election }
    }
}

/// Returns the path to which the log of the data directory `dir` was last moved with this
/// alphanumeric `tag`, if it was.
///
/// # Errors
///
/// An I/O error.
pub fn old_log_path<F: FileSystem>(
    fs: &F,
    dir: &Path,
    tag: &str,
) -> Result<Option<PathBuf>, StorageError> {
    let last = count_moves(fs, dir, tag)?.checked_sub(1);
    Ok(last.map(|index| dir.join(old_log_name(&numbered(tag, index)))))
}

fn count_moves<F: FileSystem>(fs: &F, dir: &Path, tag: &str) -> Result<usize, StorageError> {
    let names = names(fs, dir)?;
    let is_taken = |index: &usize| names.contains(&old_log_name(&numbered(tag, *index)));
    Ok((0..names.len()).take_while(is_taken).count())
}

/// `TAG`, `TAG-2`, `TAG-3` and so on.
fn numbered(tag: &str, index: usize) -> String {
    if index == 0 { tag.to_owned() } else { format!("{tag}-{}", index + 1) }
}

/// A Kafka broker fails on a subdirectory that is not named like a partition, and skips this one.
fn old_log_name(tag: &str) -> String {
    format!("{LOG_DIR}.{tag}-stray")
}

/// Checks that no process has the data directory `dir` open, without changing it.
///
/// # Errors
///
/// [`StorageError::Locked`], or an I/O error.
pub fn check_unlocked<F: FileSystem>(fs: &F, dir: &Path) -> Result<(), StorageError> {
    if !has(fs, dir, LOCK_FILE)? {
        return Ok(());
    }
    let path = dir.join(LOCK_FILE);
    match fs.lock(&path) {
        Ok(Some(_)) => Ok(()),
        Ok(None) => Err(StorageError::Locked { path }),
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => Ok(()),
        Err(error) => Err(StorageError::io("lock", &path)(error)),
    }
}

/// Moves the log of a broker or another observer to a new [`old_log_path`], if it has a log, and
/// then writes the [`Marker`].
///
/// # Errors
///
/// The directory is locked, or an I/O error.
pub fn move_log_aside<F: FileSystem>(
    fs: &F,
    dir: &Path,
    tag: &str,
    start: OffsetAndEpoch,
) -> Result<(), StorageError> {
    while_locked(fs, dir, || {
        let moves = count_moves(fs, dir, tag)?;
        // Without a log, this completes the last move.
        let has_log = has(fs, dir, LOG_DIR)? || has(fs, dir, synced::FILE_NAME)?;
        let index = if has_log { moves } else { moves.saturating_sub(1) };
        retire_log(fs, dir, &numbered(tag, index), meta_properties::FILE_NAME)?;
        write_marker(fs, dir, tag, start)
    })
}

/// Moves the log of the existing directory `dir` to [`old_log_path`], and writes the seed and
/// the [`Marker`]. A directory that already has the seed's identity is left as it is.
///
/// # Errors
///
/// The directory is locked, it was given another identity after an earlier call with this `tag`,
/// or an I/O error.
pub fn install<F: FileSystem>(
    fs: &F,
    dir: &Path,
    tag: &str,
    seed: &Seed,
    now_ms: i64,
) -> Result<(), StorageError> {
    install_with(fs, dir, tag, seed, now_ms, |log_dir| {
        checkpoint::write(fs, log_dir, seed.id, std::slice::from_ref(&seed.snapshot)).map(drop)
    })
}

/// Like [`install`], for a snapshot that is not in memory. `write_snapshot` writes it durably into
/// the given log directory, in place of the seed's.
pub fn install_with<F: FileSystem, E: From<StorageError>>(
    fs: &F,
    dir: &Path,
    tag: &str,
    seed: &Seed,
    now_ms: i64,
    write_snapshot: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), E> {
    while_locked(fs, dir, || {
        let old_meta = format!("{}.{tag}", meta_properties::FILE_NAME);
        if let Some(meta) = meta_properties::read(fs, dir)? {
            if meta == seed.meta {
                return Ok(());
            }
            let is_marked = marker(fs, dir)?.is_some_and(|marker| marker.tag == tag);
            if is_marked || has(fs, dir, &old_meta)? || has(fs, dir, &old_log_name(tag))? {
                let reason = "has changed since this recovery was installed; make a new plan";
                let path = dir.join(meta_properties::FILE_NAME);
                return Err(StorageError::unreadable(&path, "directory.id", reason).into());
            }
        }
        let identity = meta_properties::format(&seed.meta, now_ms);
        small_file::replace(fs, &dir.join(UNFINISHED_FILE), identity.as_bytes())?;
        rename(fs, dir, meta_properties::FILE_NAME, &old_meta)?;
        retire_log(fs, dir, tag, &old_meta)?;
        let log_dir = dir.join(LOG_DIR);
        fs.create_dir(&log_dir).map_err(StorageError::io("create", &log_dir))?;
        small_file::sync_parent(fs, &log_dir)?;
        write_snapshot(&log_dir)?;
        quorum_state::write(fs, &log_dir, &seed.election)?;
        write_marker(fs, dir, tag, seed.id)?;
        Ok(rename(fs, dir, UNFINISHED_FILE, meta_properties::FILE_NAME)?)
    })
}

/// The old log gets a copy of the file `meta`, so that it can be the source of another recovery.
fn retire_log<F: FileSystem>(
    fs: &F,
    dir: &Path,
    tag: &str,
    meta: &str,
) -> Result<(), StorageError> {
    let old_log = old_log_name(tag);
    if !has(fs, dir, &old_log)? {
        rename(fs, dir, synced::FILE_NAME, &format!("{}.{tag}", synced::FILE_NAME))?;
        rename(fs, dir, LOG_DIR, &old_log)?;
    }
    match small_file::read(fs, &dir.join(meta))? {
        Some(content) if has(fs, dir, &old_log)? => {
            small_file::replace(fs, &dir.join(old_log).join(meta_properties::FILE_NAME), &content)
        }
        _ => Ok(()),
    }
}

fn while_locked<F: FileSystem, E: From<StorageError>>(
    fs: &F,
    dir: &Path,
    work: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    let _lock = lock(fs, dir)?;
    // An earlier attempt may have been killed between a rename and its sync.
    fs.sync_dir(dir).map_err(StorageError::io("sync", dir))?;
    work()?;
    let path = dir.join(LOCK_FILE);
    Ok(fs.remove(&path).map_err(StorageError::io("remove", &path))?)
}

/// Renames an entry durably, if it exists.
fn rename<F: FileSystem>(fs: &F, dir: &Path, from: &str, to: &str) -> Result<(), StorageError> {
    if !has(fs, dir, from)? {
        return Ok(());
    }
    let to = dir.join(to);
    fs.rename(&dir.join(from), &to).map_err(StorageError::io("rename to", &to))?;
    small_file::sync_parent(fs, &to)
}

fn has<F: FileSystem>(fs: &F, dir: &Path, name: &str) -> Result<bool, StorageError> {
    Ok(names(fs, dir)?.iter().any(|found| found == name))
}
