//! Classifies the files of a log directory by their names.

use std::path::Path;

use quorate_core::wording::term;
use quorate_core::{Epoch, Offset};

use super::Note;
use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::snapshot::remove_if_there;
use crate::{
    checkpoint, epoch_checkpoint, last_run, partition_metadata, quarantine, quorum_state, removed,
    repair, retired, segment,
};

/// Returns the base offsets of the segments, or an error for an invalid name. Changes nothing.
pub(crate) fn check_names(
    dir: &Path,
    names: &[String],
    notes: &mut Vec<Note>,
) -> Result<Vec<Offset>, StorageError> {
    let mut bases = Vec::new();
    for name in names {
        let path = dir.join(name);
        if let Some(id) = checkpoint::parse_file_name(name) {
            // A snapshot covers at least one record, and epochs begin at 1.
            if id != checkpoint::BOOTSTRAP && (id.offset < Offset(1) || id.epoch < Epoch(1)) {
                let reason =
                    "the name is not a valid snapshot id; move the file out of the directory";
                return Err(StorageError::unreadable(&path, "name", reason));
            }
        } else if name.contains(".checkpoint") && !is_leftover_checkpoint(name) {
            notes.push(Note::new(
                path,
                term(
                    "is not a valid checkpoint name, and Kafka would not start",
                    "is not a valid checkpoint name",
                ),
            ));
        } else if name.ends_with(".swap") && name != repair::MARKER_FILE {
            let reason = "this file belongs to log compaction, but the metadata log is never compacted; \
             move it out of the directory";
            return Err(StorageError::unreadable(&path, "name", reason));
        } else if let Some((base, segment::LOG)) = segment::parse_name(name) {
            bases.push(base);
        }
    }
    Ok(bases)
}

/// Whether the name has the form `…-….checkpoint.deleted` or `…-…-….checkpoint.part`.
fn is_leftover_checkpoint(name: &str) -> bool {
    let Some((id, suffix)) = name.split_once(".checkpoint.") else { return false };
    let id = id.get(..31).unwrap_or("");
    matches!(suffix, "deleted" | "part")
        && checkpoint::parse_file_name(&format!("{id}.checkpoint")).is_some()
}

/// Removes unfinished files, deleted files and indexes without a segment, as Kafka does.
pub(super) fn remove_leftovers<F: FileSystem>(
    fs: &F,
    dir: &Path,
    names: &[String],
    bases: &[Offset],
) -> Result<(), StorageError> {
    let tmp = [
        quorum_state::FILE_NAME,
        epoch_checkpoint::FILE_NAME,
        partition_metadata::FILE_NAME,
        removed::FILE_NAME,
        retired::FILE_NAME,
        quorate_core::contradiction::FILE_NAME,
        crate::committed::FILE_NAME,
        last_run::FILE_NAME,
        repair::MARKER_FILE,
        quarantine::COPY,
    ];
    for name in names {
        let is_orphan = match segment::parse_name(name) {
            Some((base, segment::INDEX | segment::TIME_INDEX)) => {
                bases.binary_search(&base).is_err()
            }
            _ => false,
        };
        let is_tmp = name.strip_suffix(".tmp").is_some_and(|name| tmp.contains(&name));
        let is_deleted = name.ends_with(".cleaned")
            || name.ends_with(".deleted")
                && !name.contains(".checkpoint")
                && name != last_run::FILE_NAME;
        if is_orphan || is_tmp || is_deleted || is_leftover_checkpoint(name) {
            remove_if_there(fs, &dir.join(name))?;
        }
    }
    Ok(())
}
