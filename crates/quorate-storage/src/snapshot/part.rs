//! A snapshot that is not whole yet, under a name that a start removes.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::OffsetAndEpoch;

use super::{Snapshot, checkpoint, remove_if_there, small_file};
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};

/// So many bytes wait for a sync at most. With more of them, the file system's journal would hold up the log's sync too.
const SYNC_BYTES: u64 = 4 << 20;

/// So many bytes are written at once, as `cp` does. For more of them Linux takes larger pieces of memory, which a virtual
/// machine may have given back to its host, and gets again at a tenth of the speed.
const WRITE_BYTES: usize = 128 << 10;

/// A file `…-….checkpoint.part`. It is removed when it is dropped before it is frozen.
#[derive(Debug)]
pub(super) struct Part<F: FileSystem> {
    fs: F,
    id: OffsetAndEpoch,
    path: PathBuf,
    file: Arc<F::File>,
    len: u64,
    synced: u64,
    reserve_bytes: u64,
    is_frozen: bool,
    /// The first error. A sync that is tried again may succeed without the data.
    failed: Option<StorageError>,
}

impl<F: FileSystem> Part<F> {
    pub(super) fn create(
        fs: &F,
        log_dir: &Path,
        id: OffsetAndEpoch,
        reserve_bytes: u64,
    ) -> Result<Part<F>, StorageError> {
        assert!(id != checkpoint::BOOTSTRAP, "a snapshot contains a record");
        // One process has the directory, and a start removes what the one before has left.
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let part = format!("-{}.checkpoint.part", NEXT.fetch_add(1, Ordering::Relaxed));
        let path = log_dir.join(checkpoint::file_name(id).replace(".checkpoint", &part));
        let file = fs.open(&path, OpenHow::Truncate).map_err(StorageError::io("create", &path))?;
        let (fs, file) = (fs.clone(), Arc::new(file));
        Ok(Part {
            fs,
            id,
            path,
            file,
            len: 0,
            synced: 0,
            reserve_bytes,
            is_frozen: false,
            failed: None,
        })
    }

    pub(super) fn id(&self) -> OffsetAndEpoch {
        self.id
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn file(&self) -> &Arc<F::File> {
        &self.file
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.unless_failed(|part| {
            part.check_space(bytes.len() as u64)?;
            let start = part.len;
            for piece in bytes.chunks(WRITE_BYTES) {
                part.file
                    .write_all_at(&[IoSlice::new(piece)], part.len)
                    .map_err(StorageError::io("write", &part.path))?;
                part.len += piece.len() as u64;
            }
            // The disk is at it while the next bytes come.
            part.file.expect_sync(start, part.len);
            if part.len - part.synced >= SYNC_BYTES {
                part.sync()?;
            }
            Ok(())
        })
    }

    pub(super) fn freeze(mut self) -> Result<Snapshot, StorageError> {
        let path = self.path.with_file_name(checkpoint::file_name(self.id));
        self.unless_failed(|part| {
            part.sync()?;
            // As Kafka leaves it. Whether the mode outlasts a crash does not matter.
            part.file.set_read_only().map_err(StorageError::io("make read-only", &part.path))?;
            part.fs.rename(&part.path, &path).map_err(StorageError::io("rename to", &path))?;
            part.is_frozen = true;
            small_file::sync_parent(&part.fs, &path)
        })?;
        Ok(Snapshot { id: self.id, size: self.len })
    }

    /// A failed append stops the node, whereas a failed snapshot is retried. But only a snapshot
    /// lets the log shrink, so a small one needs to leave no more than its own size.
    fn check_space(&self, more: u64) -> Result<(), StorageError> {
        let reserve = self.reserve_bytes.min(self.len + more);
        let dir = self.path.parent().filter(|_| reserve > 0);
        let Some(free) = dir.and_then(|dir| self.fs.free_bytes(dir)) else { return Ok(()) };
        if free >= more + reserve {
            return Ok(());
        }
        let reason =
            format!("the disk has only {free} bytes free, of which {reserve} are kept for the log");
        Err(StorageError::io("write", &self.path)(io::Error::new(
            io::ErrorKind::StorageFull,
            reason,
        )))
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.file.sync_data().map_err(StorageError::io("sync", &self.path))?;
        self.synced = self.len;
        Ok(())
    }

    fn unless_failed(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let result = work(self);
        self.failed = result.as_ref().err().cloned();
        result
    }
}

impl<F: FileSystem> Drop for Part<F> {
    fn drop(&mut self) {
        if !self.is_frozen
            && let Err(error) = remove_if_there(&self.fs, &self.path)
        {
            tracing::debug!(%error, "cannot remove a partial snapshot; the next start removes it");
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Offset};

    use super::*;
    use crate::RealFs;
    use crate::snapshot::Snapshots;

    /// A file with holes: gigabytes that take no room.
    #[test]
    fn positions_beyond_32_bits_are_written_and_read() {
        let dir = tempfile::tempdir().unwrap();
        let id = OffsetAndEpoch::new(Offset(9), Epoch(1));
        let mut part = Part::create(&RealFs, dir.path(), id, 0).unwrap();
        for around in [1 << 31, 1 << 32] {
            (part.len, part.synced) = (around - 4, around - 4);
            part.append(b"overflow").unwrap();
            assert_eq!(part.len(), around + 4);
        }
        let end = (1 << 32) + 4;
        assert_eq!(part.freeze().unwrap(), Snapshot { id, size: end });
        let file = Snapshots::new(RealFs, dir.path()).open(id).unwrap().unwrap();
        assert_eq!(file.snapshot().size, end);
        for around in [1 << 31, 1 << 32] {
            assert_eq!(file.read_at(around - 4, 8).unwrap(), "overflow");
            assert_eq!(file.read_at(around, 4).unwrap(), "flow");
        }
        assert_eq!(file.read_at((1 << 31) + 4, 4).unwrap(), vec![0; 4], "a hole");
        assert_eq!(file.read_at(end - 3, 1 << 20).unwrap(), "low", "cut at the end");
        assert_eq!(file.read_at(end, 8).unwrap(), "");
        assert_eq!(file.read_at(u64::MAX, 8).unwrap(), "");
        let largest = file.read_at(0, usize::MAX).unwrap();
        assert_eq!(largest.len(), super::super::SnapshotFile::<RealFs>::MAX_SLICE_BYTES);
    }
}
