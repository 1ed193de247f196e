//! Reads the metadata from a snapshot or a directory, which a running node may be changing.

use std::path::{Path, PathBuf};

use quorate_metadata::MetadataImage;
use quorate_storage::checkpoint::{self, BOOTSTRAP, BOOTSTRAP_FILE};
use quorate_storage::{
    BatchFile, FileSystem, LOG_DIR, RealFs, SnapshotFile, StorageError, Unsound, meta_properties,
};

use super::{Replay, failure};
use crate::commands::log::progress::Meter;
use crate::failure::Failure;

/// Reads one checkpoint file.
pub(crate) fn snapshot(path: &Path) -> Result<Replay, Failure> {
    let mut replay = Replay::new();
    load(&RealFs, &mut replay, path, &mut Meter::new(true))?;
    Ok(replay)
}

/// Reads the latest snapshot and the log after it, including records that are not yet committed.
/// Until the log has metadata, the result is the metadata that the directory was formatted with.
pub(crate) fn directory(dir: &Path) -> Result<Replay, Failure> {
    // A running node may delete a file, or truncate the log, during an attempt.
    let attempt = || read(&RealFs, dir, |_| ());
    attempt().or_else(|_| attempt()).or_else(|_| attempt())
}

/// One attempt of [`directory`]. `replayed` gets the image that a new leader would have.
pub(crate) fn read(
    fs: &impl FileSystem,
    dir: &Path,
    replayed: impl FnOnce(&MetadataImage),
) -> Result<Replay, Failure> {
    let list = |dir: &Path| {
        fs.list(dir).map_err(|error| failure(format!("cannot list {}: {error}", dir.display())))
    };
    let has_log_dir = list(dir)?.iter().any(|name| name == LOG_DIR);
    let log_dir = if has_log_dir { dir.join(LOG_DIR) } else { dir.to_owned() };
    let names = list(&log_dir)?;
    let latest = names.iter().filter_map(|name| checkpoint::parse_file_name(name));
    let latest = latest.max_by_key(|id| id.offset);
    let mut segments: Vec<(i64, PathBuf)> = names
        .iter()
        .filter_map(|name| Some((name.strip_suffix(".log")?.parse().ok()?, log_dir.join(name))))
        .collect();
    segments.sort();
    if latest.is_none() && segments.is_empty() && !dir.join(meta_properties::FILE_NAME).exists() {
        return Err(failure(format!("{} is not a metadata log directory", dir.display()))
            .next(format!("use the directory that contains meta.properties and {LOG_DIR}")));
    }

    let (mut replay, mut meter) = (Replay::new(), Meter::new(true));
    let bootstrap = dir.join(BOOTSTRAP_FILE);
    if let Some(id) = latest {
        load(fs, &mut replay, &log_dir.join(checkpoint::file_name(id)), &mut meter)?;
    }
    // The first leader appends its own initial records, which need not be the same as these.
    let mut initial = MetadataImage::default();
    if replay.end == BOOTSTRAP {
        std::mem::swap(&mut initial, &mut replay.image);
    }
    let first = segments.iter().rposition(|(base, _)| *base <= replay.end.offset.0).unwrap_or(0);
    for (index, (_, path)) in segments.iter().enumerate().skip(first) {
        let mut file = BatchFile::open(fs, path, 0).map_err(damaged)?;
        let is_last = index + 1 == segments.len();
        loop {
            match file.next_batch() {
                Ok(Some(batch)) => replay.apply(batch.batch())?,
                Ok(None) => break,
                // An append is in progress, or was interrupted.
                Err(_) if is_last && matches!(file.step_over(), Ok(Unsound::CutShort)) => break,
                Err(error) => return Err(damaged(error)),
            }
            meter.at(path, file.position());
        }
    }
    replayed(&replay.image);
    if replay.image.metadata_version().is_none() {
        replay.image = initial;
    }
    if replay.image.metadata_version().is_none() && bootstrap.exists() {
        load(fs, &mut replay, &bootstrap, &mut meter)?;
    }
    replay.finish()
}

pub(crate) fn load(
    fs: &impl FileSystem,
    replay: &mut Replay,
    path: &Path,
    meter: &mut Meter,
) -> Result<(), Failure> {
    let missing = || {
        failure(format!("{} is not a snapshot file", path.display()))
            .next("`quorate snapshot list DIR` shows the snapshots of a directory")
    };
    if !path.is_file() {
        return Err(missing());
    }
    let file = SnapshotFile::open(fs, path).map_err(damaged)?.ok_or_else(missing)?;
    let batches = file.batches().map(|batch| {
        let batch = batch.map_err(damaged)?;
        meter.at(path, batch.position());
        Ok(batch.batch().clone())
    });
    // Kafka adds a suffix to a snapshot that it is about to delete.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let id = checkpoint::parse_file_name(name.trim_end_matches(".deleted"));
    replay.load(id.unwrap_or(BOOTSTRAP), batches)
}

fn damaged(error: StorageError) -> Failure {
    failure(error)
        .next("check the directory with `quorate log verify`, or read another node's copy")
}
