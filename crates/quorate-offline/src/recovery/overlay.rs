//! A read-only view of the real disk, in which some directories have fixed contents: those of a
//! bundle, or those that a running node had at one moment. It takes no lock and writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::fs::Stat;
use quorate_storage::{File, FileSystem, LOG_DIR, OpenHow, RealFs, quorum_state};

use crate::log_dir::{self, LogDir};

pub(super) const SYNCED_FILE: &str = "quorate-synced";
const MAX_SYNCED_BYTES: usize = 8192;

/// Each attempt can lose a race with the deletion of old segments.
const ATTEMPTS: usize = 5;

#[derive(Clone, Debug, Default)]
pub(super) struct Overlay {
    directories: BTreeSet<PathBuf>,
    files: BTreeMap<PathBuf, Content>,
}

/// An open file, whose length no longer changes.
#[derive(Clone, Debug)]
pub(super) enum Content {
    Memory(Bytes),
    Range { file: Arc<fs::File>, start: u64, len: u64 },
}

impl Overlay {
    /// Adds a file. Its directory then has only the files that were added.
    pub(super) fn add(&mut self, path: PathBuf, content: Content) {
        self.directories.extend(path.parent().map(Path::to_owned));
        self.files.insert(path, content);
    }

    /// Fixes the metadata log of a running node. Open files stay readable when they are deleted.
    pub(super) fn freeze(&mut self, dir: &Path) -> io::Result<()> {
        let (log, synced) = (dir.join(LOG_DIR), dir.join(SYNCED_FILE));
        if self.directories.contains(&log) || !log.try_exists()? {
            return Ok(());
        }
        // The node overwrites this file in place, and it must not be ahead of the log.
        if synced.try_exists()? {
            let mut bytes = vec![0; MAX_SYNCED_BYTES];
            let len = Content::open(&synced)?.read_at(&mut bytes, 0)?;
            bytes.truncate(len);
            self.files.insert(synced, Content::Memory(bytes.into()));
        }
        let mut opened = open_all(&log);
        for _ in 1..ATTEMPTS {
            if opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
                opened = open_all(&log);
            }
        }
        opened?.into_iter().for_each(|(path, content)| self.add(path, content));
        // The last batch may be half written.
        if let Some((_, last)) = LogDir::list(self, &log)?.segments.pop() {
            let batch = log_dir::batches(self, &last, &|_| ()).flatten().last();
            if let Some(Content::Range { len, .. }) = self.files.get_mut(&last) {
                *len = batch.map_or(0, |it| it.position() + it.bytes().len() as u64);
            }
        }
        Ok(())
    }

    /// Whether the real disk has no say about this path.
    fn hides(&self, path: &Path) -> bool {
        path.ancestors().any(|dir| self.directories.contains(dir))
    }
}

/// Whether a recovery can use this entry of a log directory. Kafka's indexes are large and sparse.
pub(super) fn is_needed(name: &str) -> bool {
    let unused = ["index", ".damaged", ".part", ".tmp", ".log.deleted", ".checkpoint.deleted"];
    !unused.iter().any(|end| name.ends_with(end))
}

/// Opens the files in an order in which none contradicts a later one.
fn open_all(log: &Path) -> io::Result<Vec<(PathBuf, Content)>> {
    let mut names = RealFs.list(log)?;
    names.retain(|name| is_needed(name) && !log.join(name).is_dir());
    names.sort_by_key(|name| (name == quorum_state::FILE_NAME, name.ends_with(".log")));
    let paths = names.into_iter().map(|name| log.join(name));
    paths.map(|path| Content::open(&path).map(|content| (path, content))).collect()
}

impl Content {
    fn open(path: &Path) -> io::Result<Content> {
        let file = fs::File::open(path)?;
        Ok(Content::Range { start: 0, len: file.metadata()?.len(), file: Arc::new(file) })
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(ErrorKind::ReadOnlyFilesystem.into())
}

impl FileSystem for Overlay {
    type File = Content;
    type Lock = ();

    fn open(&self, path: &Path, how: OpenHow) -> io::Result<Content> {
        match self.files.get(path) {
            _ if how != OpenHow::Read => read_only(),
            Some(content) => Ok(content.clone()),
            None if self.hides(path) => Err(ErrorKind::NotFound.into()),
            None => Content::open(path),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        if !self.directories.contains(path) {
            return if self.hides(path) {
                Err(ErrorKind::NotFound.into())
            } else {
                RealFs.list(path)
            };
        }
        let all = self.files.keys().chain(&self.directories);
        let names = all.filter(|it| it.parent() == Some(path)).filter_map(|it| it.file_name());
        Ok(names.map(|name| name.to_string_lossy().into_owned()).collect())
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        match self.files.get(path) {
            Some(content) => Ok(Stat::without_time(Some(content.size()?))),
            None if self.directories.contains(path) => Ok(Stat::without_time(None)),
            None if self.hides(path) => Err(ErrorKind::NotFound.into()),
            None => RealFs.stat(path),
        }
    }

    /// Even a brief lock could keep a node from starting. Callers use [`RealFs::is_locked`].
    fn lock(&self, _: &Path) -> io::Result<Option<()>> {
        Ok(Some(()))
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }
}

impl File for Content {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let rest = usize::try_from(self.size()?.saturating_sub(position)).unwrap_or(usize::MAX);
        let wanted = rest.min(buffer.len());
        let (file, start) = match self {
            Content::Range { file, start, .. } => (file, start.saturating_add(position)),
            Content::Memory(bytes) => {
                buffer[..wanted].copy_from_slice(&bytes[bytes.len() - rest..][..wanted]);
                return Ok(wanted);
            }
        };
        let mut done = 0;
        while done < wanted {
            match file.read_at(&mut buffer[done..wanted], start + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(match self {
            Content::Memory(bytes) => bytes.len() as u64,
            Content::Range { len, .. } => *len,
        })
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }

    fn write_all_at(&self, _: &[io::IoSlice<'_>], _: u64) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }

    fn set_read_only(&self) -> io::Result<()> {
        read_only()
    }
}
