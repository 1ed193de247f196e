//! What can be wrong with a directory or its disk.

use quorate_core::wording::term;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// The advice for a directory that cannot be used. The steps depend on the kind of quorum and on
/// whether this is the last copy of the log, which only the operator knows.
pub(crate) const LEAVE: &str = "keep the directory, and see docs/operating/disks.md#replace-a-disk";

/// Separates the problem from the advice in the reason of an error. [`StorageError`] has no field
/// for advice, and its variants are public.
pub(crate) const BEFORE_ADVICE: &str = "; ";

/// Removes the advice from the text of an error about the file `path`.
pub(crate) fn remove_advice(text: &mut String, path: &Path) {
    // The text may begin with the path, which may contain the separator.
    let after_path = text.strip_prefix(&*path.to_string_lossy()).unwrap_or(text);
    if let Some(index) = after_path.find(BEFORE_ADVICE) {
        text.truncate(text.len() - after_path.len() + index);
    }
}

/// An error in opening or writing a directory. It names the file, the value and any next step. It
/// is cheap to clone, because a failed store returns its first error from every call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// An I/O operation failed.
    #[error("cannot {action} {}: {source}{}", path.display(), descriptor_advice(source))]
    Io {
        /// The operation, worded to follow "cannot".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// A binary file is corrupt.
    #[error("{}, position {position}: {reason}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The byte at which the unreadable part begins.
        position: u64,
        /// A description of the problem.
        reason: String,
    },
    /// A small text file is invalid. It is never replaced by a default.
    #[error("{}, {field}: {reason}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The field or line.
        field: String,
        /// A description of the problem.
        reason: String,
    },
    /// The directory is not formatted.
    #[error("{} is not formatted: it has no meta.properties", dir.display())]
    Unformatted {
        /// The metadata log directory.
        dir: PathBuf,
    },
    /// Formatting was interrupted, or `meta.properties` got lost.
    #[error("{} has no meta.properties but has {found}: {next}", dir.display())]
    HalfFormatted {
        /// The metadata log directory.
        dir: PathBuf,
        /// The files that were found instead.
        found: String,
        /// The next step for the operator.
        next: &'static str,
    },
    /// The directory belongs to another node or log.
    #[error("{}: {field} is {found}, but {expected} is expected: {next}", path.display())]
    Foreign {
        /// The file with the mismatch.
        path: PathBuf,
        /// Its field.
        field: &'static str,
        /// The actual value.
        found: String,
        /// The expected value.
        expected: String,
        /// The next step for the operator.
        next: &'static str,
    },
    /// Another process has the directory open.
    #[error(
        "{} is locked: {} has this directory open; stop it first",
        path.display(),
        term("another process, Kafka or Quorate,", "another node")
    )]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The log starts above offset 0, and no snapshot covers the earlier records.
    #[error("{}: the log begins at offset {start}, and no snapshot covers the earlier records\
     {BEFORE_ADVICE}copy a snapshot of offset {start} or above from another {} of this \
     cluster; or {LEAVE}", path.display(), term("controller", "node"))]
    MissingSnapshot {
        /// The first segment.
        path: PathBuf,
        /// Its first offset.
        start: i64,
    },
    /// The truncation offset is inside a batch.
    #[error("{}: offset {to} is inside the batch {base} to {end}; the log can only be truncated \
     between batches", path.display())]
    InsideBatch {
        /// The segment.
        path: PathBuf,
        /// The requested log end.
        to: i64,
        /// The first offset of the batch.
        base: i64,
        /// The offset after the batch.
        end: i64,
    },
}

impl StorageError {
    /// Whether a failed read means that stored data is damaged: it fails its checks, or the medium
    /// cannot return it.
    pub fn is_damage(&self) -> bool {
        matches!(self, StorageError::Corrupt { .. })
            || matches!(self.errno(), Some(Errno::IO | Errno::BADMSG))
    }

    /// Whether the process or the system has run out of file descriptors. The disk is not at fault.
    pub fn is_out_of_descriptors(&self) -> bool {
        matches!(self.errno(), Some(Errno::MFILE | Errno::NFILE))
    }

    /// Describes the error without the advice for the operator of a node.
    pub fn without_advice(&self) -> String {
        let mut text = self.to_string();
        match self {
            StorageError::Io { action, path, source } => {
                text = format!("cannot {action} {}: {source}", path.display());
            }
            StorageError::Corrupt { path, .. } | StorageError::Unreadable { path, .. } => {
                remove_advice(&mut text, path);
            }
            _ => {}
        }
        text
    }

    fn errno(&self) -> Option<Errno> {
        match self {
            StorageError::Io { source, .. } => Errno::from_io_error(source),
            _ => None,
        }
    }

    pub(crate) fn missing(path: &Path) -> StorageError {
        StorageError::corrupt(path, 0, "the file is missing")
    }

    /// The binary file that is not as it must be, if that is what is wrong.
    pub(crate) fn path(&self) -> Option<&Path> {
        match self {
            StorageError::Corrupt { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Makes an error of [`StorageError::Io`] from an I/O error.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
        let path = path.to_owned();
        move |source| StorageError::Io { action, path, source: Arc::new(source) }
    }

    pub(crate) fn corrupt(path: &Path, position: u64, reason: impl ToString) -> StorageError {
        StorageError::Corrupt { path: path.to_owned(), position, reason: reason.to_string() }
    }

    pub(crate) fn unreadable(
        path: &Path,
        field: impl ToString,
        reason: impl ToString,
    ) -> StorageError {
        StorageError::Unreadable {
            path: path.to_owned(),
            field: field.to_string(),
            reason: reason.to_string(),
        }
    }
}

fn descriptor_advice(error: &io::Error) -> String {
    match (Errno::from_io_error(error), getrlimit(Resource::Nofile).current) {
        (Some(Errno::MFILE), Some(limit)) => format!(
            "; the process has reached its limit of {limit} open files (RLIMIT_NOFILE): raise it \
             with `ulimit -n` or systemd's LimitNOFILE"
        ),
        (Some(Errno::NFILE), _) => {
            "; the system has reached its limit of open files: raise fs.file-max".to_owned()
        }
        _ => String::new(),
    }
}
