//! A view of the real disk that keeps all changes in memory, and takes no locks.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_storage::{File, FileSystem, OpenHow, RealFile, RealFs};
use rustix::fs::{Access, access};
use rustix::io::Errno;

/// Clones share their changes. A change fails if this user could not make it on the real disk.
#[derive(Clone, Debug, Default)]
pub(super) struct ScratchFs(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The files that were opened for writing or renamed. `None` is a removed file.
    files: BTreeMap<PathBuf, Option<ScratchFile>>,
    /// The first listing of each directory. A running node may add files later.
    listings: BTreeMap<PathBuf, Vec<String>>,
    new_dirs: BTreeSet<PathBuf>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ScratchFile(Arc<Mutex<Content>>);

/// The unchanged beginning of a real file, followed by bytes in memory.
#[derive(Debug, Default)]
struct Content {
    real: Option<RealFile>,
    real_len: u64,
    rest: Vec<u8>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A path that is not on the real disk is one of ours, and is writable.
fn check_writable(path: &Path) -> io::Result<()> {
    match access(path, Access::WRITE_OK) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(io::Error::new(
            ErrorKind::PermissionDenied,
            format!(
                "this user cannot write to {} ({error}); run this command and Quorate as its owner",
                path.display()
            ),
        )),
    }
}

fn check_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), check_writable)
}

fn to_index(position: u64) -> io::Result<usize> {
    usize::try_from(position).map_err(io::Error::other)
}

impl State {
    fn find(&self, path: &Path) -> io::Result<ScratchFile> {
        if let Some(file) = self.files.get(path) {
            return file.clone().ok_or_else(|| ErrorKind::NotFound.into());
        }
        let real = RealFs.open(path, OpenHow::Read)?;
        let content = Content { real_len: real.size()?, real: Some(real), rest: Vec::new() };
        Ok(ScratchFile(Arc::new(Mutex::new(content))))
    }
}

impl FileSystem for ScratchFs {
    type File = ScratchFile;
    type Lock = ();

    fn open(&self, path: &Path, how: OpenHow) -> io::Result<ScratchFile> {
        let mut state = lock(&self.0);
        let file = match (state.find(path), how) {
            (found, OpenHow::Read) => return found,
            (Err(error), OpenHow::Create | OpenHow::Truncate)
                if error.kind() == ErrorKind::NotFound =>
            {
                check_parent(path)?;
                ScratchFile::default()
            }
            (found, _) if state.files.contains_key(path) => found?,
            (found, _) => check_writable(path).and(found)?,
        };
        if how == OpenHow::Truncate {
            file.set_len(0)?;
        }
        state.files.insert(path.to_owned(), Some(file.clone()));
        Ok(file)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let file = lock(&self.0).find(from)?;
        check_parent(to)?;
        self.remove(from)?;
        lock(&self.0).files.insert(to.to_owned(), Some(file));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = lock(&self.0);
        // A file can be removed without the permission to read it.
        if let Err(error) = state.find(path)
            && error.kind() == ErrorKind::NotFound
        {
            return Err(error);
        }
        check_parent(path)?;
        state.files.insert(path.to_owned(), None);
        Ok(())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if !path.exists() {
            check_parent(path)?;
            let mut state = lock(&self.0);
            state.listings.entry(path.to_owned()).or_default();
            state.new_dirs.insert(path.to_owned());
        }
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut state = lock(&self.0);
        let listed = match state.listings.entry(path.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(RealFs.list(path)?),
        };
        let mut names: BTreeSet<String> = listed.iter().cloned().collect();
        let files = state.files.iter().map(|(path, file)| (path, file.is_some()));
        let changes = files.chain(state.new_dirs.iter().map(|dir| (dir, true)));
        for (changed, exists) in changes.filter(|(changed, _)| changed.parent() == Some(path)) {
            let name = changed.file_name().unwrap_or_default().to_string_lossy().into_owned();
            match exists {
                true => names.insert(name),
                false => names.remove(&name),
            };
        }
        Ok(names.into_iter().collect())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<()>> {
        check_parent(path)?;
        check_writable(path).map(Some)
    }
}

impl Content {
    /// Reads the unchanged part. A running node may have shortened the file; the rest is then zeros.
    fn read_real(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let read = self.real.as_ref().map_or(Ok(0), |real| real.read_at(buffer, position))?;
        buffer[read..].fill(0);
        Ok(())
    }
}

impl File for ScratchFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let content = lock(&self.0);
        let real = to_index(content.real_len.saturating_sub(position))?.min(buffer.len());
        let (first, second) = buffer.split_at_mut(real);
        content.read_real(first, position)?;
        let skipped = to_index(position.saturating_sub(content.real_len))?;
        let rest = content.rest.get(skipped..).unwrap_or_default();
        let count = rest.len().min(second.len());
        second[..count].copy_from_slice(&rest[..count]);
        Ok(real + count)
    }

    fn write_all_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut content = lock(&self.0);
        if position < content.real_len {
            let mut copy = vec![0; to_index(content.real_len - position)?];
            content.read_real(&mut copy, position)?;
            content.rest.splice(..0, copy);
            content.real_len = position;
        }
        let mut at = to_index(position - content.real_len)?;
        for slice in slices {
            let end = at + slice.len();
            if end > content.rest.len() {
                content.rest.resize(end, 0);
            }
            content.rest[at..end].copy_from_slice(slice);
            at = end;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut content = lock(&self.0);
        content.real_len = content.real_len.min(len);
        let rest = to_index(len - content.real_len)?;
        content.rest.resize(rest, 0);
        Ok(())
    }

    fn allocate(&self, _: u64, to: u64) -> io::Result<()> {
        self.set_len(to)
    }

    fn size(&self) -> io::Result<u64> {
        let content = lock(&self.0);
        Ok(content.real_len + content.rest.len() as u64)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_read_only(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_visible_but_do_not_reach_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new, sub] = ["old", "new", "sub"].map(|name| dir.path().join(name));
        std::fs::write(&old, "abcdefgh").unwrap();
        let fs = ScratchFs::default();
        let file = fs.open(&old, OpenHow::Write).unwrap();
        file.set_len(6).unwrap();
        file.write_all_at(&[IoSlice::new(b"1"), IoSlice::new(b"2")], 7).unwrap();
        file.write_all_at(&[IoSlice::new(b"X")], 4).unwrap();
        fs.rename(&old, &new).unwrap();
        fs.create_dir(&sub).unwrap();
        fs.open(&sub.join("file"), OpenHow::Create).unwrap();

        let mut buffer = [9; 16];
        let count = fs.open(&new, OpenHow::Read).unwrap().read_at(&mut buffer, 1).unwrap();
        assert_eq!(buffer[..count], *b"bcdXf\x0012");
        assert_eq!(fs.open(&old, OpenHow::Write).unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(fs.list(dir.path()).unwrap(), ["new", "sub"]);
        assert_eq!(fs.list(&sub).unwrap(), ["file"]);
        assert_eq!(RealFs.list(dir.path()).unwrap(), ["old"]);
        assert_eq!(std::fs::read(&old).unwrap(), b"abcdefgh");
    }
}
