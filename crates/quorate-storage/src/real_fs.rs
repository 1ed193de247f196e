//! The real disk.

use std::collections::HashSet;
use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
#[cfg(target_os = "linux")]
use std::num::NonZeroU64;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::FlockOperation;
use rustix::process::{FlockType, fcntl_getlk};

use crate::checkpoint::BOOTSTRAP_FILE;
use crate::fs::{File, FileSystem, OpenHow, Stat};

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealFs;

/// A file on the real disk.
#[derive(Debug)]
pub struct RealFile(fs::File);

/// An fcntl lock. It ends when this value is dropped, and also, by the rules of POSIX, when this
/// process closes any other descriptor of the same file: nothing else may open a lock file.
#[derive(Debug)]
pub struct RealLock {
    file: fs::File,
    inode: (u64, u64),
}

/// The lock files that this process holds, by device and inode. An fcntl lock does not exclude its own
/// process, and opening a held lock file only to look at it would drop the lock on close.
static HELD: Mutex<Option<HashSet<(u64, u64)>>> = Mutex::new(None);

/// To give back the blocks of a file takes ext4 half a second for a GiB. Smaller ones, `.lock` among them, are just removed:
/// to close that would let go of the lock.
const LARGE: u64 = 1 << 20;

/// Whether the disk can do without the blocks of this file for a moment.
fn has_room(file: &fs::File) -> bool {
    const ROOM: u64 = 256 << 20;
    rustix::fs::fstatvfs(file).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= ROOM)
}

/// Whoever closes a removed file last waits for its blocks. After a while that is one thread, and nobody on the way of a commit.
fn close_later(file: fs::File) {
    const WHILE: Duration = Duration::from_millis(100);
    const MOST_FILES: usize = 8;
    static CLOSER: LazyLock<SyncSender<(Instant, fs::File)>> = LazyLock::new(|| {
        let (sender, files) = sync_channel::<(Instant, fs::File)>(MOST_FILES);
        let _ = thread::Builder::new().name("quorate-close".to_owned()).spawn(move || {
            for (removed, _file) in files {
                thread::sleep(WHILE.saturating_sub(removed.elapsed()));
            }
        });
        sender
    });
    // Without the thread, or behind too many, it is closed here.
    let _ = CLOSER.try_send((Instant::now(), file));
}

impl RealFs {
    /// Whether a process holds the lock on this file. It neither creates nor locks the file.
    pub fn is_locked(&self, path: &Path) -> io::Result<bool> {
        let mut held = held();
        let found = fs::metadata(path).and_then(|it| {
            let is_ours = held.get_or_insert_default().contains(&(it.dev(), it.ino()));
            Ok(is_ours
                || fcntl_getlk(fs::File::open(path)?, &FlockType::WriteLock.into())?.is_some())
        });
        let missing = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory];
        found.or_else(|error| if missing.contains(&error.kind()) { Ok(false) } else { Err(error) })
    }
}

impl FileSystem for RealFs {
    type File = RealFile;
    type Lock = RealLock;

    fn open(&self, path: &Path, how: OpenHow) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        // Only this file has records and is outside the log directory, in one that may be open.
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        options.read(true).mode(if name.starts_with(BOOTSTRAP_FILE) { 0o640 } else { 0o644 });
        match how {
            OpenHow::Read => &mut options,
            OpenHow::Write => options.write(true),
            OpenHow::Create => options.write(true).create(true).truncate(false),
            OpenHow::Truncate => options.write(true).create(true).truncate(true),
        };
        options.open(path).map(RealFile)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let is_large = fs::symlink_metadata(path).is_ok_and(|it| it.is_file() && it.len() >= LARGE);
        let file = if is_large { fs::File::open(path).ok() } else { None };
        fs::remove_file(path)?;
        if let Some(file) = file.filter(has_room) {
            close_later(file);
        }
        Ok(())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        // The umask decides for the group, which containers with changing user ids rely on.
        create_dir(path, 0o770)
    }

    fn create_parent_dir(&self, path: &Path) -> io::Result<()> {
        create_dir(path, 0o777)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // On Apple's systems this is F_FULLFSYNC.
        fs::File::open(path)?.sync_all()
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        fs::read_dir(path)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn is_same_file(&self, path: &Path, file: &RealFile) -> io::Result<bool> {
        let (named, open) = (fs::metadata(path)?, file.0.metadata()?);
        Ok((named.dev(), named.ino()) == (open.dev(), open.ino()))
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        // Some file systems report no size at all.
        let disk = rustix::fs::statvfs(dir).ok().filter(|disk| disk.f_blocks > 0)?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn changed_ms(&self, path: &Path) -> Option<i64> {
        // Unlike the modification time, the change time is not preserved by a copy.
        let file = fs::metadata(path).ok()?;
        file.ctime().checked_mul(1000)?.checked_add(file.ctime_nsec() / 1_000_000)
    }

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        let found = fs::metadata(path)?;
        let (is_dir, is_file) = (found.is_dir(), found.is_file());
        Ok(Stat { is_dir, is_file, len: found.len(), modified: found.modified()? })
    }

    fn lock(&self, path: &Path) -> io::Result<Option<RealLock>> {
        let mut held = held();
        let held = held.get_or_insert_default();
        loop {
            if let Ok(there) = fs::metadata(path)
                && held.contains(&(there.dev(), there.ino()))
            {
                return Ok(None);
            }
            let file = OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o644)
                .open(path)?;
            match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => {}
                Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
            // Whoever held it before removes the file while it still holds the lock, so the lock may be on a file
            // that nobody will find any more.
            let ours = file.metadata()?;
            let inode = (ours.dev(), ours.ino());
            match fs::metadata(path) {
                Ok(there) if (there.dev(), there.ino()) == inode => {
                    held.insert(inode);
                    return Ok(Some(RealLock { file, inode }));
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Unlike a later `chmod`, this keeps an inherited setgid bit and leaves an existing directory alone.
fn create_dir(path: &Path, mode: u32) -> io::Result<()> {
    match fs::DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        result => result,
    }
}

impl Drop for RealLock {
    fn drop(&mut self) {
        let mut held = held();
        // Closing would unlock it too, but only after the entry is gone.
        let _ = rustix::fs::fcntl_lock(&self.file, FlockOperation::Unlock);
        held.get_or_insert_default().remove(&self.inode);
    }
}

fn held() -> MutexGuard<'static, Option<HashSet<(u64, u64)>>> {
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

impl File for RealFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            let rest = buffer.get_mut(done..).unwrap_or_default();
            match self.0.read_at(rest, position + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_all_at(&self, slices: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
        let mut rest: Vec<IoSlice<'_>> = slices.to_vec();
        let mut rest = rest.as_mut_slice();
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let some = rest.get(..MAX_SLICES).unwrap_or(rest);
            match rustix::io::pwritev(&self.0, some, position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    position += n as u64;
                    IoSlice::advance_slices(&mut rest, n);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        use rustix::fs::FallocateFlags;
        let len = to.saturating_sub(from);
        loop {
            match rustix::fs::fallocate(&self.0, FallocateFlags::empty(), from, len) {
                Err(rustix::io::Errno::INTR) => {}
                result => return Ok(result?),
            }
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn allocate(&self, _from: u64, _to: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        // On Apple's systems this is F_FULLFSYNC, which unlike fsync flushes the drive's cache. A
        // file system without it returns an error; there is no fallback to a weaker call.
        self.0.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn expect_sync(&self, from: u64, to: u64) {
        // What is to be dropped has to be written first, and Linux begins with that at once; what waits to be written it
        // does not drop.
        if let Some(len) = NonZeroU64::new(to.saturating_sub(from)) {
            let _ = rustix::fs::fadvise(&self.0, from, Some(len), rustix::fs::Advice::DontNeed);
        }
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self) -> io::Result<()> {
        use rustix::io::Errno;
        match rustix::fs::fadvise(&self.0, 0, None, rustix::fs::Advice::DontNeed) {
            // A file system that keeps nothing, or a kernel that takes no advice.
            Ok(()) | Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    // macOS has no such call. The guide's limits ask for a reboot after a failed sync there.
    #[cfg(not(target_os = "linux"))]
    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_read_only(&self) -> io::Result<()> {
        self.0.set_permissions(fs::Permissions::from_mode(0o400))
    }
}

/// Linux takes no more slices in one call (IOV_MAX).
const MAX_SLICES: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_excludes_its_own_process_and_ends_with_its_value() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let lock = RealFs.lock(&path).unwrap();
        assert!(lock.is_some());
        assert!(RealFs.lock(&path).unwrap().is_none());
        drop(lock);
        assert!(RealFs.lock(&path).unwrap().is_some());
    }

    #[test]
    fn slices_beyond_the_systems_limit_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealFs.open(&dir.path().join("f"), OpenHow::Create).unwrap();
        let parts: Vec<[u8; 2]> = (0..3000u16)
            .map(|i| [u8::try_from(i % 251).unwrap(), u8::try_from(i % 13).unwrap()])
            .collect();
        let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        file.write_all_at(&slices, 5).unwrap();
        let mut back = vec![0; 6005];
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 6005);
        assert_eq!(back[5..], parts.concat());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn room_is_zeros_behind_what_is_there() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealFs.open(&dir.path().join("f"), OpenHow::Create).unwrap();
        file.write_all_at(&[IoSlice::new(b"abc")], 0).unwrap();
        file.allocate(3, 5000).unwrap();
        assert_eq!(file.size().unwrap(), 5000);
        assert!(file.0.metadata().unwrap().blocks() * 512 >= 5000, "no hole");
        let mut back = vec![1; 6000];
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 5000);
        assert_eq!(&back[..3], b"abc");
        assert!(back[3..5000].iter().all(|byte| *byte == 0));
    }

    // Whether something is synced shows only when the power goes; that the kernel was asked shows where it cannot.
    #[test]
    fn syncs_reach_the_kernel() {
        let invalid = Some(rustix::io::Errno::INVAL.raw_os_error());
        let null = RealFs.open(Path::new("/dev/null"), OpenHow::Write).unwrap();
        assert_eq!(null.sync_data().unwrap_err().raw_os_error(), invalid);
        assert_eq!(RealFs.sync_dir(Path::new("/proc")).unwrap_err().raw_os_error(), invalid);
        let dir = tempfile::tempdir().unwrap();
        RealFs.sync_dir(dir.path()).unwrap();
        RealFs.open(&dir.path().join("f"), OpenHow::Create).unwrap().sync_data().unwrap();
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn advice_about_the_cache_reaches_the_kernel() {
        use rustix::fs::{CWD, FileType, Mode, mknodat};
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
        let pipe = RealFs.open(&pipe, OpenHow::Write).unwrap();
        let illegal = Some(rustix::io::Errno::SPIPE.raw_os_error());
        assert_eq!(pipe.drop_cache().unwrap_err().raw_os_error(), illegal);

        // What waits to be written is never dropped.
        let file = RealFs.open(&dir.path().join("f"), OpenHow::Create).unwrap();
        file.write_all_at(&[IoSlice::new(b"kept")], 0).unwrap();
        file.expect_sync(0, 4);
        file.expect_sync(4, 4);
        file.drop_cache().unwrap();
        let mut back = [0; 4];
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 4);
        assert_eq!(&back, b"kept");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn large_files_that_go_are_all_closed_and_by_one_thread() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        for _ in 0..200 {
            fs::File::create(&path).unwrap().set_len(LARGE).unwrap();
            RealFs.remove(&path).unwrap();
        }
        let list = |dir| fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path());
        let names = list("/proc/self/task").flat_map(|task| fs::read_to_string(task.join("comm")));
        assert!(names.filter(|name| name.trim() == "quorate-close").count() <= 1);
        let start = Instant::now();
        while list("/proc/self/fd").flat_map(fs::read_link).any(|to| to.starts_with(dir.path())) {
            assert!(start.elapsed() < Duration::from_secs(60), "they stay open");
            thread::sleep(Duration::from_millis(20));
        }
    }
}
