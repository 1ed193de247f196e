//! The `removed-voter` file: this directory was removed from the voters, and must not join them again by itself.
//!
//! Kafka has no such file, and passes over it: its controllers with auto-join add themselves again (KAFKA-19850).

use std::path::Path;

use quorate_core::Offset;
use serde_json::Value;

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::small_file;
use crate::snapshot::remove_if_there;

pub(crate) const FILE_NAME: &str = "removed-voter";

/// The offset of the voters without this directory; `None` if it may join.
///
/// # Errors
///
/// Those of the disk, and a file that does not read.
pub(crate) fn read<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<Option<Offset>, StorageError> {
    let path = log_dir.join(FILE_NAME);
    let Some(text) = small_file::read_text(fs, &path)? else { return Ok(None) };
    let offset = serde_json::from_str::<Value>(&text)
        .ok()
        .and_then(|value| value.get("votersOffset")?.as_i64())
        .filter(|offset| *offset >= 0);
    offset.map(|offset| Some(Offset(offset))).ok_or_else(|| {
        let reason = "does not give the offset at which this node was removed from the voters: write \
         {\"votersOffset\":0} to prevent it from rejoining automatically, or remove the file \
         to allow that";
        StorageError::unreadable(&path, "votersOffset", reason)
    })
}

/// Remembers it durably, or forgets it.
pub(crate) fn write<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
    removed_at: Option<Offset>,
) -> Result<(), StorageError> {
    let path = log_dir.join(FILE_NAME);
    match removed_at {
        Some(offset) => {
            small_file::replace(fs, &path, format!("{{\"votersOffset\":{offset}}}").as_bytes())
        }
        None => {
            remove_if_there(fs, &path)?;
            small_file::sync_parent(fs, &path)
        }
    }
}
