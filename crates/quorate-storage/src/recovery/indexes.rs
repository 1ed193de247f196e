//! Rebuilds the files that are derived from the segments.

use std::path::Path;

use quorate_core::{Epoch, Offset};

use super::{Note, RecoveryPlan};
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::log::write_index;
use crate::segment::{self, Segment};
use crate::{epoch_checkpoint, small_file};

/// Rewrites `leader-epoch-checkpoint` if it contradicts the recovered log. Returns its entries.
pub(super) fn rebuild_epoch_checkpoint<F: FileSystem>(
    fs: &F,
    dir: &Path,
    plan: &mut RecoveryPlan<F>,
) -> Result<Vec<(Epoch, Offset)>, StorageError> {
    let path = epoch_checkpoint::path(dir);
    let (log, snapshot) = (&plan.log, plan.snapshots.latest());
    let reason = match epoch_checkpoint::read(fs, dir)? {
        Ok(entries) if entries.is_empty() && plan.replacement.is_some() => return Ok(entries),
        _ if plan.replacement.is_some() => None,
        // The file may lag behind the log. The commit thread completes it when it is idle.
        Ok(entries) if epoch_checkpoint::follows(&entries, &log.epochs, log.start, snapshot) => {
            return Ok(entries);
        }
        Ok(_) => Some("its epochs differ from the log's".to_owned()),
        Err(reason) => Some(reason),
    };
    let epochs = plan.epochs().to_vec();
    small_file::replace(fs, &path, epoch_checkpoint::format(&epochs).as_bytes())?;
    if let Some(reason) = reason {
        plan.notes.push(Note::new(path, format!("{reason}; rebuilt from the log")));
    }
    Ok(epochs)
}

/// Rewrites each offset index and time index that does not match its segment.
pub(super) fn rebuild_segment_indexes<F: FileSystem>(
    fs: &F,
    dir: &Path,
    segments: &[Segment<F>],
) -> Result<(), StorageError> {
    for segment in segments {
        let path = |suffix| segment::path(dir, segment.base, suffix);
        write_if_different(fs, &path(segment::INDEX), &segment.index_content())?;
        write_if_different(fs, &path(segment::TIME_INDEX), &segment.time_index_content())?;
    }
    Ok(())
}

fn write_if_different<F: FileSystem>(
    fs: &F,
    path: &Path,
    content: &[u8],
) -> Result<(), StorageError> {
    if let Ok(file) = fs.open(path, OpenHow::Read)
        && file.size().is_ok_and(|len| len == content.len() as u64)
    {
        let mut stored = vec![0; content.len()];
        if file.read_at(&mut stored, 0).is_ok_and(|n| n == content.len()) && stored == content {
            return Ok(());
        }
    }
    write_index(fs, path, content)
}
