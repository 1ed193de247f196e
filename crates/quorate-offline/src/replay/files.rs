//! Reads the metadata from a snapshot or a directory, which a running node may be changing.

use std::path::Path;

use quorate_metadata::MetadataImage;
use quorate_storage::checkpoint::{self, BOOTSTRAP, BOOTSTRAP_FILE};
use quorate_storage::{FileSystem, LOG_DIR, SnapshotFile, StorageError, meta_properties};

use super::Replay;
use crate::ErrorKind::Invalid;
use crate::log_dir::{self, LogDir};
use crate::{Error, OnProgress, Progress, Result};

/// Reads one checkpoint file.
pub fn snapshot(fs: &impl FileSystem, path: &Path, progress: OnProgress<'_>) -> Result<Replay> {
    let mut replay = Replay::new();
    load(fs, &mut replay, path, progress)?;
    Ok(replay)
}

/// Reads the latest snapshot and the log after it, including records that are not yet committed.
/// Until the log has metadata, the result is the metadata that the directory was formatted with.
pub fn directory(fs: &impl FileSystem, dir: &Path, progress: OnProgress<'_>) -> Result<Replay> {
    // A running node may delete a file, or truncate the log, during an attempt.
    let attempt = || read(fs, dir, progress, &mut |_| ());
    attempt().or_else(|_| attempt()).or_else(|_| attempt())
}

/// One attempt of [`directory`]. `replayed` gets the image that a new leader would have.
pub(crate) fn read(
    fs: &impl FileSystem,
    dir: &Path,
    progress: OnProgress<'_>,
    replayed: &mut dyn FnMut(&MetadataImage),
) -> Result<Replay> {
    let LogDir { snapshots, segments, .. } = LogDir::metadata(fs, dir)?;
    let has = |name| fs.stat(&dir.join(name)).is_ok();
    if snapshots.is_empty() && segments.is_empty() && !has(meta_properties::FILE_NAME) {
        return Err(Invalid
            .error(format!("{} is not a metadata log directory", dir.display()))
            .next(format!("use the directory that contains meta.properties and {LOG_DIR}")));
    }

    let mut replay = Replay::new();
    if let Some((_, latest)) = snapshots.first() {
        load(fs, &mut replay, latest, progress)?;
    }
    // The first leader appends its own initial records, which need not be the same as these.
    let mut initial = MetadataImage::default();
    if replay.end == BOOTSTRAP {
        std::mem::swap(&mut initial, &mut replay.image);
    }
    let first = segments.iter().rposition(|(base, _)| *base <= replay.end.offset.0).unwrap_or(0);
    for (index, (_, path)) in segments.iter().enumerate().skip(first) {
        for batch in log_dir::batches(fs, path, progress) {
            match batch {
                Ok(batch) => replay.apply(batch.batch())?,
                // An append is in progress, or was interrupted.
                Err(rest) if rest.is_torn && index + 1 == segments.len() => {}
                Err(rest) => return Err(damaged(rest.error)),
            }
        }
    }
    replayed(&replay.image);
    if replay.image.metadata_version().is_none() {
        replay.image = initial;
    }
    if replay.image.metadata_version().is_none() && has(BOOTSTRAP_FILE) {
        load(fs, &mut replay, &dir.join(BOOTSTRAP_FILE), progress)?;
    }
    replay.finish()
}

pub(crate) fn load(
    fs: &impl FileSystem,
    replay: &mut Replay,
    path: &Path,
    progress: OnProgress<'_>,
) -> Result<()> {
    let missing = || {
        Invalid
            .error(format!("{} is not a snapshot file", path.display()))
            .next("`quorate snapshot list DIR` shows the snapshots of a directory")
    };
    if !fs.stat(path).is_ok_and(|it| it.is_file) {
        return Err(missing());
    }
    let file = SnapshotFile::open(fs, path).map_err(damaged)?.ok_or_else(missing)?;
    let mut batches = file.batches().map(|batch| {
        let batch = batch.map_err(damaged)?;
        progress(Progress::File { path, bytes: batch.position() });
        Ok(batch.batch().clone())
    });
    // Kafka adds a suffix to a snapshot that it is about to delete.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let id = checkpoint::parse_file_name(name.trim_end_matches(".deleted"));
    replay.load(id.unwrap_or(BOOTSTRAP), &mut batches)
}

fn damaged(error: StorageError) -> Error {
    Error::from(error)
        .next("check the directory with `quorate log verify`, or read another node's copy")
}
