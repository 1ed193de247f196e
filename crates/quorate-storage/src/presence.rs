//! Notices files that were deleted or replaced under a running store.
//!
//! Writes and syncs to an unlinked file keep succeeding, but a restart would find none of the data.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::log::Log;
use crate::synced::SyncedFile;
use crate::{meta_properties, quorum_state, repair, segment};

/// Checks that a restart would find the files of this store.
pub(crate) fn check<F: FileSystem>(
    fs: &F,
    log: &Log<F>,
    synced: &SyncedFile<F>,
) -> Result<(), StorageError> {
    let dir = log.dir();
    let mut closed = Vec::new();
    for segment in &log.shared().read().list {
        let path = segment::path(dir, segment.base, segment::LOG);
        let Some(file) = &segment.file else {
            closed.push(path);
            continue;
        };
        require(&path, fs.is_same_file(&path, file))?;
        require(&path, file.size().map(|size| size >= segment.size))?;
    }
    require(&synced.path, fs.is_same_file(&synced.path, &synced.file))?;
    let meta = synced.path.with_file_name(meta_properties::FILE_NAME);
    require(&meta, fs.open(&meta, OpenHow::Read).map(|_| true))?;
    if synced.content().election.is_some() {
        closed.push(dir.join(quorum_state::FILE_NAME));
    }
    let names = repair::names(fs, dir)?;
    closed.iter().try_for_each(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        require(path, Ok(names.binary_search(&name).is_ok()))
    })
}

fn require(path: &Path, is_present: io::Result<bool>) -> Result<(), StorageError> {
    let error = match is_present {
        Ok(true) => return Ok(()),
        Err(error) if error.kind() != ErrorKind::NotFound => error,
        _ => io::Error::new(
            ErrorKind::NotFound,
            "the file was deleted, replaced or shortened while the node was running",
        ),
    };
    Err(StorageError::io("keep using", path)(error))
}
