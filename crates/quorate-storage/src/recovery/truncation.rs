//! Removes the damaged part of a log, and keeps its data in quarantine.

use std::path::Path;

use quorate_core::Offset;

use super::note::DAMAGED_FILE;
use super::plan::CoveredDamage;
use super::{Evidence, LogDamage, Note, RecoveryPlan, TrailingZeros};
use crate::error::StorageError;
use crate::fs::{File, FileSystem};
use crate::scan::{data_end, find_batch, open_with_size};
use crate::{quarantine, segment};

/// Quarantines the log below `start`. After a crash here, recovery finds the same start.
pub(super) fn quarantine_prefix<F: FileSystem>(
    fs: &F,
    dir: &Path,
    bases: &[Offset],
    covered: &CoveredDamage,
    start: Offset,
) -> Result<Note, StorageError> {
    let path = |base| segment::path(dir, base, segment::LOG);
    if let Some((base, position)) = covered.split {
        quarantine::copy(fs, &path(base), position, &path(start))?;
    }
    for base in bases.iter().filter(|base| **base < start) {
        quarantine::segment(fs, dir, *base)?;
    }
    let LogDamage { base, position, reason } = &covered.damage;
    let reason = format!(
        "{reason}; a snapshot covers the damage, so the log below offset {start} was quarantined \
         in {DAMAGED_FILE}s: check the disk"
    );
    Ok(Note { path: path(*base), position: *position, reason, bytes_lost: 0 })
}

/// Truncates the log at the damage, durably, later segments first. Quarantines everything that is
/// removed, except a torn tail without a readable batch.
pub(super) fn truncate<F: FileSystem>(
    fs: &F,
    dir: &Path,
    evidence: &Evidence,
    plan: &mut RecoveryPlan<F>,
) -> Result<(), StorageError> {
    // Reading the segments has already truncated their zeros.
    for TrailingZeros { path, position, len, .. } in plan.log.zeros.drain(..) {
        let reason = format!(
            "{len} zero bytes follow the last batch and were truncated; preallocation or a \
             power cut leaves them when a node does not stop cleanly"
        );
        plan.notes.push(Note { path, position, reason, bytes_lost: 0 });
    }
    let Some(LogDamage { base, position, mut reason }) = plan.log.damage.take() else {
        return Ok(());
    };
    let kept = |base| {
        let index = plan.log.segments.binary_search_by_key(&base, |segment| segment.base);
        index.ok().map(|index| &plan.log.segments[index])
    };
    let (mut bytes_lost, mut is_quarantined) = (0, false);
    for base in plan.bases.iter().rev().filter(|base| kept(**base).is_none()) {
        let path = segment::path(dir, *base, segment::LOG);
        let (file, size) = open_with_size(fs, &path)?;
        bytes_lost += data_end(&file, &path, 0, size)?;
        quarantine::segment(fs, dir, *base)?;
        is_quarantined = true;
    }
    let path = segment::path(dir, base, segment::LOG);
    if let Some(segment) = kept(base) {
        let file = segment.open_file();
        let size = file.size().map_err(StorageError::io("read", &path))?;
        bytes_lost += data_end(&*file, &path, position, size)? - position;
        if !plan.is_torn(evidence) || find_batch(&*file, &path, position..size, None)?.is_some() {
            quarantine::tail(fs, &path, position)?;
            is_quarantined = true;
        }
        truncate_file(&*file, &path, position)?;
    }
    if is_quarantined {
        reason = format!("{reason}; the rest was quarantined in {DAMAGED_FILE}s");
    }
    plan.notes.push(Note { path, position, reason, bytes_lost });
    Ok(())
}

/// Truncates a file durably.
pub(super) fn truncate_file(file: &impl File, path: &Path, len: u64) -> Result<(), StorageError> {
    file.set_len(len).map_err(StorageError::io("truncate", path))?;
    file.sync_data().map_err(StorageError::io("sync", path))
}
