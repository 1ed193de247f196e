//! Lists and reads the files of a log, which may be damaged or changing. Nothing is locked.

use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::OffsetAndEpoch;

use crate::{BatchFile, FileSystem, LOG_DIR, LogBatch, StorageError, Unsound, checkpoint};

/// The files of the metadata log, or of a broker's replica.
#[derive(Debug)]
pub struct LogDir {
    /// The log directory.
    pub path: PathBuf,
    /// The latest comes first.
    pub snapshots: Vec<(OffsetAndEpoch, PathBuf)>,
    /// With their base offsets, in ascending order.
    pub segments: Vec<(i64, PathBuf)>,
}

impl LogDir {
    /// Lists the metadata log in `dir`, which is a data directory or the log directory itself.
    pub fn metadata(fs: &impl FileSystem, dir: &Path) -> Result<LogDir, StorageError> {
        let path = Some(dir.join(LOG_DIR)).filter(|it| fs.stat(it).is_ok());
        let path = path.as_deref().unwrap_or(dir);
        LogDir::list(fs, path).map_err(StorageError::io("list", path))
    }

    /// Lists the log directory `path`.
    pub fn list(fs: &impl FileSystem, path: &Path) -> io::Result<LogDir> {
        let (mut snapshots, mut segments) = (Vec::new(), Vec::new());
        for name in fs.list(path)? {
            let digits = name.strip_suffix(".log").filter(|digits| digits.len() == 20);
            segments.extend(digits.and_then(|it| it.parse().ok()).map(|it| (it, path.join(&name))));
            snapshots.extend(checkpoint::parse_file_name(&name).map(|id| (id, path.join(&name))));
        }
        snapshots.sort_unstable_by_key(|(id, _)| Reverse((id.offset, id.epoch)));
        segments.sort_unstable();
        Ok(LogDir { path: path.to_owned(), snapshots, segments })
    }
}

/// A part of a segment that is not a valid batch.
#[derive(Debug)]
pub struct Unreadable {
    /// The cause.
    pub error: StorageError,
    /// The file ends inside a batch, as after an interrupted append.
    pub is_torn: bool,
}

/// Reads a segment. It continues after a batch with a wrong checksum, and ends at any other error.
/// `progress` gets the file and the bytes read so far.
pub fn batches<F: FileSystem>(
    fs: &F,
    path: &Path,
    progress: impl Fn(&Path, u64),
) -> impl Iterator<Item = Result<LogBatch, Unreadable>> {
    let mut next = Some(BatchFile::open(fs, path, 0));
    std::iter::from_fn(move || {
        let mut file = match next.take()? {
            Ok(file) => file,
            Err(error) => return Some(Err(Unreadable { error, is_torn: false })),
        };
        let item = match file.next_batch().transpose()? {
            Ok(batch) => Ok(batch),
            Err(error) => match file.step_over() {
                Ok(Unsound::Batch(_)) => Err(Unreadable { error, is_torn: false }),
                rest => {
                    let is_torn = matches!(rest, Ok(Unsound::CutShort));
                    return Some(Err(Unreadable { error, is_torn }));
                }
            },
        };
        progress(path, file.position());
        next = Some(Ok(file));
        Some(item)
    })
}
