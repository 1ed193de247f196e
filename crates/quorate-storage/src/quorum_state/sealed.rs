//! The sequence number and checksum that a store adds to `quorum-state`.
//!
//! Kafka ignores the two fields and drops them when it rewrites the file. Their absence therefore
//! shows that another implementation has run on the directory.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_wire::crc::crc32c;

use super::{format, parse, path};
use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::small_file;

const SEQUENCE: &str = r#","quorateSequence":"#;
const CRC: &str = r#","quorateCrc":"#;

/// The result of reading the file.
#[derive(Debug)]
pub(crate) enum StoredElection {
    Missing,
    /// The checksum does not match.
    Altered,
    /// The file has no checksum and does not parse.
    Unreadable(StorageError),
    /// The file has no checksum.
    Plain(ElectionState),
    /// The checksum matches. Includes the sequence number.
    Sealed(ElectionState, u64),
}

/// Replaces the file durably.
pub(crate) fn write<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
    state: &ElectionState,
    sequence: u64,
) -> Result<(), StorageError> {
    let body = format!("{}{SEQUENCE}{sequence}", format(state).trim_end_matches('}'));
    small_file::replace(fs, &path(log_dir), seal(&body).as_bytes())
}

/// Reads the file. Fails for an I/O error, and for a version that a newer release wrote.
pub(crate) fn read<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<StoredElection, StorageError> {
    let path = path(log_dir);
    let text = match small_file::read_text(fs, &path) {
        Ok(Some(text)) => text,
        Ok(None) => return Ok(StoredElection::Missing),
        Err(error @ StorageError::Io { .. }) => return Err(error),
        Err(error) => return Ok(StoredElection::Unreadable(error)),
    };
    let Some((body, _)) = text.rsplit_once(CRC) else {
        return match parse(&text, &path) {
            Ok(state) => Ok(StoredElection::Plain(state)),
            Err(error) if is_newer_version(&text) => Err(error),
            Err(error) => Ok(StoredElection::Unreadable(error)),
        };
    };
    match body.rsplit_once(SEQUENCE).and_then(|(_, number)| number.parse().ok()) {
        Some(sequence) if seal(body) == text.trim_end() => {
            Ok(StoredElection::Sealed(parse(&text, &path)?, sequence))
        }
        _ => Ok(StoredElection::Altered),
    }
}

fn seal(body: &str) -> String {
    format!("{body}{CRC}{}}}", crc32c(body.as_bytes()))
}

fn is_newer_version(text: &str) -> bool {
    let value = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
    value["data_version"].as_i64().is_some_and(|version| version > 1)
}
