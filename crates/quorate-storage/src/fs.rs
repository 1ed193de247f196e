//! The file system interface that storage uses.
//!
//! There are three implementations. `RealFs` is the real disk. `MemFs`, for tests and the
//! simulator, is in memory and can lose unsynced data. `PowerCutFs`, for test builds only, holds
//! unsynced writes back from the real disk so that `kill -9` acts as a power cut.
//!
//! After a crash, each file has its content as of the last [`File::sync_data`], plus any part of
//! later writes. Each directory has its entries as of the last [`FileSystem::sync_dir`], plus any
//! later changes. Nothing else is guaranteed; in particular, files are not ordered with each other.
//!
//! A failed [`File::sync_data`] may lose writes permanently, although reads return them until
//! [`File::drop_cache`]. After a failed [`FileSystem::sync_dir`], the file system no longer changes
//! until the machine restarts.

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::time::SystemTime;

/// A file system.
pub trait FileSystem: Clone + Debug + Send + Sync + 'static {
    /// An open file.
    type File: File;
    /// Holds a lock until it is dropped.
    type Lock: Debug + Send + 'static;

    /// Opens a file.
    fn open(&self, path: &Path, how: OpenHow) -> io::Result<Self::File>;
    /// Renames `from` to `to`, replacing any existing file. Durable once the directory is synced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Durable once the directory is synced.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory, closed to other users, unless it exists. Durable once its parent is
    /// synced.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Like [`create_dir`](FileSystem::create_dir), for a directory above the data. Other users may
    /// need to pass through it.
    fn create_parent_dir(&self, path: &Path) -> io::Result<()> {
        self.create_dir(path)
    }
    /// Makes the entries of a directory durable: files created, renamed and removed.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Lists a directory in arbitrary order. Entries removed concurrently may or may not appear.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Takes the lock that a JVM takes on this file, creating it: an fcntl write lock over the
    /// whole file. `None` if another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>>;
    /// Whether `path` still names this open file. The default only checks that the path exists.
    fn is_same_file(&self, path: &Path, _file: &Self::File) -> io::Result<bool> {
        self.open(path, OpenHow::Read).map(|_| true)
    }
    /// When a file was last written or copied here, in milliseconds since 1970, if that is known.
    fn changed_ms(&self, _path: &Path) -> Option<i64> {
        None
    }
    /// The space that this process can still use on the disk of a directory, if that is known.
    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        None
    }
    /// Describes a path, following symbolic links. The default has no modification times.
    fn stat(&self, path: &Path) -> io::Result<Stat> {
        let is_dir = self.list(path).is_ok();
        Ok(Stat::without_time(if is_dir {
            None
        } else {
            Some(self.open(path, OpenHow::Read)?.size()?)
        }))
    }
}

/// The result of [`FileSystem::stat`]. A pipe or a device is neither a directory nor a file.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Stat {
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Whether it is a regular file.
    pub is_file: bool,
    /// Its size in bytes.
    pub len: u64,
    /// The time of its last change.
    pub modified: SystemTime,
}

impl Stat {
    /// Describes a file of this length, or else a directory.
    pub fn without_time(len: Option<u64>) -> Stat {
        let (is_dir, is_file) = (len.is_none(), len.is_some());
        Stat { is_dir, is_file, len: len.unwrap_or(0), modified: SystemTime::UNIX_EPOCH }
    }
}

/// The mode in which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenHow {
    /// Open an existing file for reading.
    Read,
    /// Open an existing file for reading and writing.
    Write,
    /// Open a file for reading and writing, creating it if necessary.
    Create,
    /// Like `Create`, but also truncate the file to zero length.
    Truncate,
}

/// An open file. All reads and writes name their position.
pub trait File: Debug + Send + Sync + 'static {
    /// Reads up to the length of `buffer` at a position. Returns 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all of these slices, one after another, at a position.
    fn write_all_at(&self, slices: &[io::IoSlice<'_>], position: u64) -> io::Result<()>;
    /// Truncates or extends the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Extends the file to this length with zeros, and allocates disk space for them. A failure can
    /// leave the file partly extended.
    fn allocate(&self, from: u64, to: u64) -> io::Result<()>;
    /// Returns the file size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Makes content and length durable (fdatasync).
    fn sync_data(&self) -> io::Result<()>;
    /// Hints that this range will be synced soon, so that writeback can start. Does not wait for
    /// it.
    fn expect_sync(&self, _from: u64, _to: u64) {}
    /// Evicts the file's clean pages from the cache, so that the next reads come from the disk.
    fn drop_cache(&self) -> io::Result<()>;
    /// Makes the file read-only for everybody (mode 0400, as Kafka's checkpoints).
    fn set_read_only(&self) -> io::Result<()>;
}
