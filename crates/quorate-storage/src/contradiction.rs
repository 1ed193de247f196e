//! The `two-histories` file: this log has met a leader of another history.
//!
//! Kafka and releases up to 0.1.4 ignore the file and leave it in place. It therefore records the
//! log's end, and is void once the log has grown.

use std::path::Path;

use quorate_core::contradiction::{Contradiction, FILE_NAME};
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use serde_json::{Value, json};

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::small_file;
use crate::snapshot::remove_if_there;

/// Returns the contradiction that holds for a log with this end, and removes a void one.
pub(crate) fn recover<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
    log_end: OffsetAndEpoch,
) -> Result<Option<Contradiction>, StorageError> {
    let path = log_dir.join(FILE_NAME);
    let parsed = match small_file::read(fs, &path) {
        Ok(None) => return Ok(None),
        Ok(Some(content)) => parse(&content),
        Err(error @ StorageError::Io { .. }) => return Err(error),
        Err(_) => None,
    };
    let Some(contradiction) = parsed else {
        // The log may be the only copy of its history, so damage must not release it.
        tracing::warn!(path = %path.display(), "the file is damaged, but still protects the log");
        return Ok(Some(Contradiction { id: 0, leader: NodeId(-1), log_end }));
    };
    if log_end > contradiction.log_end {
        write(fs, log_dir, None)?;
        return Ok(None);
    }
    Ok(Some(contradiction))
}

/// Stores or removes the contradiction durably.
pub(crate) fn write<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
    contradiction: Option<Contradiction>,
) -> Result<(), StorageError> {
    let path = log_dir.join(FILE_NAME);
    let Some(contradiction) = contradiction else {
        remove_if_there(fs, &path)?;
        return small_file::sync_parent(fs, &path);
    };
    let content = json!({
        "id": contradiction.name(),
        "leaderId": contradiction.leader.0,
        "logEndOffset": contradiction.log_end.offset.0,
        "logEndEpoch": contradiction.log_end.epoch.0,
    });
    small_file::replace(fs, &path, format!("{content}\n").as_bytes())
}

fn parse(content: &[u8]) -> Option<Contradiction> {
    let value: Value = serde_json::from_slice(content).ok()?;
    let int32 = |key: &str| i32::try_from(value.get(key)?.as_i64()?).ok();
    let offset = Offset(value.get("logEndOffset")?.as_i64()?);
    Some(Contradiction {
        id: u32::from_str_radix(value.get("id")?.as_str()?, 16).ok()?,
        leader: NodeId(int32("leaderId")?),
        log_end: OffsetAndEpoch::new(offset, Epoch(int32("logEndEpoch")?)),
    })
}
