//! A disk that changes while it is read.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use crate::mem_fs::MemFs;
use crate::{File, FileSystem, OpenHow};

pub(super) const WAIT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
pub(super) struct Interrupted {
    pub(super) disk: MemFs,
    /// Files that are listed but gone, as beside Kafka's own cleaner.
    pub(super) vanished: &'static [&'static str],
    pub(super) at_next_read: Arc<Mutex<Option<mpsc::Sender<Resume>>>>,
}

type Resume = mpsc::Sender<()>;

impl Interrupted {
    pub(super) fn new(disk: MemFs) -> Interrupted {
        Interrupted { disk, vanished: &[], at_next_read: Arc::default() }
    }

    /// The next read sends a channel, and waits for a message on it.
    pub(super) fn pause_next_read(&self) -> mpsc::Receiver<Resume> {
        let (interruption, interrupted) = mpsc::channel();
        *self.at_next_read.lock().unwrap() = Some(interruption);
        interrupted
    }
}

#[derive(Debug)]
pub(super) struct InterruptedFile(crate::mem_fs::MemFile, Interrupted);

impl FileSystem for Interrupted {
    type File = InterruptedFile;
    type Lock = crate::mem_fs::MemLock;

    fn open(&self, path: &Path, how: OpenHow) -> io::Result<InterruptedFile> {
        Ok(InterruptedFile(self.disk.open(path, how)?, self.clone()))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = self.disk.list(path)?;
        names.extend(self.vanished.iter().map(ToString::to_string));
        Ok(names)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>> {
        self.disk.lock(path)
    }
}

impl File for InterruptedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let interruption = self.1.at_next_read.lock().unwrap().take();
        if let Some(interruption) = interruption {
            let (done, wait) = mpsc::channel();
            interruption.send(done).unwrap();
            wait.recv_timeout(WAIT).unwrap();
        }
        self.0.read_at(buffer, position)
    }

    fn write_all_at(&self, slices: &[io::IoSlice<'_>], position: u64) -> io::Result<()> {
        self.0.write_all_at(slices, position)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        self.0.allocate(from, to)
    }

    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.0.drop_cache()
    }

    fn set_read_only(&self) -> io::Result<()> {
        self.0.set_read_only()
    }
}
