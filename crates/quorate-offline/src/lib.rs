//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! The logic of the `quorate` commands that work beside a node: formatting, reading the metadata,
//! backups, disaster recovery, and the checks before a migration or a forced repair.
//!
//! The files that it reads and writes stay compatible.
//!
//! Functions take a [`FileSystem`](quorate_storage::FileSystem) and print nothing. They report
//! [`Progress`] through a callback, and fail with an [`Error`] whose next step is in terms of the
//! command. Only the code that touches files is generic, and the caller instantiates it.

pub mod clock;
pub mod directories;
mod error;
pub mod format;
mod log_dir;
pub mod migrate;
pub mod recovery;
pub mod repair;
pub mod replay;
pub mod secrets;

use std::path::Path;

pub use error::{Error, ErrorKind, Problem, Result};

/// The state of a long operation. It is reported often, so the callback must limit its output.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub enum Progress<'a> {
    /// A file has been read up to `bytes`.
    File { path: &'a Path, bytes: u64 },
    /// An inventory has read `done` of a directory's entries, and `bytes` of their segments.
    Directory { path: &'a Path, done: usize, total: usize, bytes: u64 },
    /// The leader has sent a part of its "log" in offsets, or of its "snapshot" in bytes.
    Download { what: &'static str, done: i64, total: i64 },
}

/// A callback for [`Progress`].
pub type OnProgress<'a> = &'a dyn Fn(Progress<'_>);
