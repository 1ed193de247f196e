//! Writes the files of a new data directory. The caller decides whether it may be formatted.
//!
//! `meta.properties` is written last, so an interrupted format can be repeated.

use std::io;
use std::path::Path;

use bytes::Bytes;
use quorate_wire::control::ControlRecord;

use crate::checkpoint::{self, BOOTSTRAP};
use crate::fs::FileSystem;
use crate::meta_properties::{self, MetaProperties};
use crate::store::list_if_there;
use crate::{ContentError, LOG_DIR, SnapshotContent, StorageError, quorum_state, repair};

/// The files of a new directory.
#[derive(Debug)]
pub struct Contents {
    /// The directory's identity.
    pub meta: MetaProperties,
    /// The records of `bootstrap.checkpoint`, which Kafka 4.0 to 4.3 read.
    pub bootstrap_file: Option<Vec<Bytes>>,
    /// The control records and the data records of the 0-0 checkpoint.
    pub checkpoint: Option<(Vec<ControlRecord>, Vec<Bytes>)>,
    /// The node replaces a lost disk, and must not vote until a leader has restored its log.
    pub is_under_repair: bool,
}

/// The reason why a directory was not written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The records do not fit into a checkpoint.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// An I/O error.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A file in the log directory that formatting has not written.
#[derive(Debug)]
pub struct Leftover {
    /// The file's name.
    pub name: String,
    /// The file has records or an election state, which must not get another identity.
    pub has_state: bool,
}

/// Lists the files that an earlier use has left in the log directory of the data directory `dir`.
///
/// # Errors
///
/// The log directory exists, but cannot be listed.
pub fn leftovers<F: FileSystem>(fs: &F, dir: &Path) -> Result<Vec<Leftover>, StorageError> {
    let log_dir = dir.join(LOG_DIR);
    let names = list_if_there(fs, &log_dir)?;
    let own = checkpoint::file_name(BOOTSTRAP);
    let leftovers = names.into_iter().filter_map(|name| {
        let has_state = name == quorum_state::FILE_NAME
            || name.ends_with(".checkpoint") && name != own
            || name.ends_with(".log") && fs.stat(&log_dir.join(&name)).is_ok_and(|it| it.len > 0);
        let is_own = !has_state && name.starts_with(own.trim_end_matches(".checkpoint"));
        (!is_own).then_some(Leftover { name, has_state })
    });
    Ok(leftovers.collect())
}

/// Creates the data directory `dir` if necessary, and writes its files durably.
///
/// # Errors
///
/// See [`WriteError`].
pub fn write<F: FileSystem>(
    fs: &F,
    dir: &Path,
    contents: Contents,
    now_ms: i64,
) -> Result<(), WriteError> {
    let encode = |last_contained_log_timestamp, control, records: Vec<Bytes>| {
        let content = SnapshotContent { id: BOOTSTRAP, last_contained_log_timestamp, control };
        content.batches(records, || now_ms).collect::<Result<Vec<_>, _>>()
    };
    create_dirs(fs, dir)?;
    if let Some(records) = contents.bootstrap_file {
        checkpoint::write_bootstrap(fs, dir, &encode(0, Vec::new(), records)?)?;
    }
    if let Some((control, records)) = contents.checkpoint {
        let log_dir = dir.join(LOG_DIR);
        create_dir(fs, &log_dir, dir)?;
        checkpoint::write(fs, &log_dir, BOOTSTRAP, &encode(now_ms, control, records)?)?;
    }
    if contents.is_under_repair {
        repair::begin(fs, dir)?;
    }
    Ok(meta_properties::write(fs, dir, &contents.meta, now_ms)?)
}

/// Creates a directory and its missing parents, each durably. Only the directory itself is closed to
/// other users, so that changing its owner is enough to hand it over.
///
/// # Errors
///
/// An I/O error.
pub fn create_dirs<F: FileSystem>(fs: &F, dir: &Path) -> Result<(), StorageError> {
    create_with_parents(fs, dir, F::create_dir)
}

fn create_with_parents<F: FileSystem>(
    fs: &F,
    dir: &Path,
    create: fn(&F, &Path) -> io::Result<()>,
) -> Result<(), StorageError> {
    if fs.stat(dir).is_ok_and(|it| it.is_dir) {
        return Ok(());
    }
    let parent = dir.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."));
    if parent != dir {
        create_with_parents(fs, parent, F::create_parent_dir)?;
    }
    create(fs, dir).and_then(|()| fs.sync_dir(parent)).map_err(StorageError::io("create", dir))
}

fn create_dir<F: FileSystem>(fs: &F, dir: &Path, parent: &Path) -> Result<(), StorageError> {
    fs.create_dir(dir).and_then(|()| fs.sync_dir(parent)).map_err(StorageError::io("create", dir))
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;

    use super::*;
    use crate::mem_fs::{Fault, MemFs};

    #[test]
    fn an_interrupted_format_is_complete_or_can_be_repeated() {
        let (dir, records) = (Path::new("/new/data"), vec![Bytes::from("record")]);
        let contents = || Contents {
            meta: MetaProperties { cluster: "C".to_owned(), node: NodeId(1), directory: None },
            bootstrap_file: Some(records.clone()),
            checkpoint: Some((Vec::new(), records.clone())),
            is_under_repair: true,
        };
        for step in 0.. {
            let fs = MemFs::new(["/other"]);
            fs.fail_at(step, Fault::Forever(std::io::ErrorKind::Other));
            let is_done = write(&fs, dir, contents(), 0).is_ok();
            for fs in (0..10).map(|seed| fs.crash(seed)) {
                if meta_properties::read(&fs, dir).unwrap().is_none() {
                    assert!(
                        !is_done && !leftovers(&fs, dir).unwrap().iter().any(|it| it.has_state)
                    );
                    write(&fs, dir, contents(), 0).unwrap();
                }
                let first = dir.join(LOG_DIR).join(checkpoint::file_name(BOOTSTRAP));
                assert_eq!(checkpoint::read(&fs, &first).unwrap().unwrap().data, records);
                assert_eq!(checkpoint::read_bootstrap(&fs, dir).unwrap().unwrap(), records);
                assert!(repair::status(&fs, dir).unwrap().is_some());
            }
            if is_done {
                break;
            }
        }
    }
}
