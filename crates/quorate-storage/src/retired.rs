//! The `retired-voter` file: a recovery has replaced the quorum of this log.
//!
//! Only its presence counts. Kafka, and releases up to 0.1.2, ignore it.

use std::path::Path;

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::scan::open_if_there;
use crate::small_file;

pub(crate) const FILE_NAME: &str = "retired-voter";

pub(crate) fn exists<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<bool, StorageError> {
    Ok(open_if_there(fs, &log_dir.join(FILE_NAME))?.is_some())
}

/// Creates the file durably.
pub(crate) fn write<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<(), StorageError> {
    let text = "A recovery has replaced this node's quorum. Remove this file only to abandon that \
                recovery, after all recovered nodes have stopped.\n";
    small_file::replace(fs, &log_dir.join(FILE_NAME), text.as_bytes())
}
