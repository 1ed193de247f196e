//! Replaces a directory's log and identity after a quorum has been lost. Nothing is deleted.
//!
//! `meta.properties` is renamed first and written last, so neither Quorate nor Kafka starts on a
//! partial result. After a crash, repeat the call with the same `tag`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::OffsetAndEpoch;
use quorate_core::io::ElectionState;
use quorate_core::message::KRaftVersion;

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::meta_properties::{self, MetaProperties};
use crate::repair::names;
use crate::store::{LOCK_FILE, LOG_DIR, lock};
use crate::{checkpoint, quorum_state, small_file, synced};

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

/// Returns the path to which the log of the data directory `dir` is moved. `tag` is alphanumeric.
///
/// A Kafka broker fails on a subdirectory that is not named like a partition, and skips this one.
pub fn old_log_path(dir: &Path, tag: &str) -> PathBuf {
    dir.join(old_log_name(tag))
}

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

/// Moves the log of a broker or another observer to [`old_log_path`], unless an earlier call has.
///
/// # Errors
///
/// The directory is locked, or an I/O error.
pub fn move_log_aside<F: FileSystem>(fs: &F, dir: &Path, tag: &str) -> Result<(), StorageError> {
    while_locked(fs, dir, || retire_log(fs, dir, tag, meta_properties::FILE_NAME))
}

/// Moves the log of the existing directory `dir` to [`old_log_path`], and writes the seed. A
/// directory that already has the seed's identity is left as it is.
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
    while_locked(fs, dir, || {
        let old_meta = format!("{}.{tag}", meta_properties::FILE_NAME);
        if let Some(meta) = meta_properties::read(fs, dir)? {
            if meta == seed.meta {
                return Ok(());
            }
            if has(fs, dir, &old_meta)? || has(fs, dir, &old_log_name(tag))? {
                let reason = "has changed since this recovery was installed; make a new plan";
                let path = dir.join(meta_properties::FILE_NAME);
                return Err(StorageError::unreadable(&path, "directory.id", reason));
            }
            rename(fs, dir, meta_properties::FILE_NAME, &old_meta)?;
        }
        retire_log(fs, dir, tag, &old_meta)?;
        let log_dir = dir.join(LOG_DIR);
        fs.create_dir(&log_dir).map_err(StorageError::io("create", &log_dir))?;
        small_file::sync_parent(fs, &log_dir)?;
        checkpoint::write(fs, &log_dir, seed.id, std::slice::from_ref(&seed.snapshot))?;
        quorum_state::write(fs, &log_dir, &seed.election)?;
        meta_properties::write(fs, dir, &seed.meta, now_ms)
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

fn while_locked<F: FileSystem>(
    fs: &F,
    dir: &Path,
    work: impl FnOnce() -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let _lock = lock(fs, dir)?;
    // An earlier attempt may have been killed between a rename and its sync.
    fs.sync_dir(dir).map_err(StorageError::io("sync", dir))?;
    work()?;
    let path = dir.join(LOCK_FILE);
    fs.remove(&path).map_err(StorageError::io("remove", &path))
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
