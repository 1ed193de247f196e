//! Snapshots: checkpoint files named by the offset at which they end and the epoch of the record before it (KIP-630).
//!
//! Invariant: a file with the name of a snapshot is whole, at any moment and after any crash. It is written under another
//! name, synced, and only then renamed. Nothing here touches the log, so all of it may run beside the commit thread,
//! on a thread that no vote waits for.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_wire::control::{ControlRecord, SnapshotHeaderRecord};

use crate::checkpoint::{self, Order};
use crate::error::StorageError;
use crate::fs::{File, FileSystem};
use crate::log_files::BatchFile;
use crate::scan::{LogBatch, open_if_there};
use crate::small_file;

mod checked;
mod content;
mod part;

pub use checked::CheckedSnapshot;
pub use content::{ContentBatches, ContentError, SnapshotContent};
use part::Part;
pub use quorate_core::io::Snapshot;

/// A snapshot leaves space for this many log segments, up to `MAX_RESERVE_BYTES`.
const RESERVED_SEGMENTS: u64 = 4;
const MAX_RESERVE_BYTES: u64 = 32 << 20;

/// Creates, reads and removes the snapshots of a log directory. All state is on disk, so clones can
/// be used on any thread. Do not write two snapshots with the same id concurrently.
#[derive(Clone, Debug)]
pub struct Snapshots<F> {
    fs: F,
    log_dir: PathBuf,
    reserve_bytes: u64,
}

/// The result of [`Snapshots::list`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotList {
    /// Ascending by offset, then epoch; without the 0-0 checkpoint.
    pub snapshots: Vec<Snapshot>,
    /// The 0-0 checkpoint, which comes from formatting and is not a snapshot of the log.
    pub bootstrap: Option<Snapshot>,
}

/// A summary of a valid snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotSummary {
    /// The snapshot's id and size.
    pub snapshot: Snapshot,
    /// Its first record; empty for a `bootstrap.checkpoint` that has none.
    pub header: SnapshotHeaderRecord,
    /// The last KRaftVersion record and then the last Voters record, where present.
    pub control: Vec<ControlRecord>,
    /// The number of batches.
    pub batches: u64,
    /// The number of data records, excluding control records.
    pub records: u64,
}

impl<F: FileSystem> Snapshots<F> {
    /// The snapshots in this log directory (`__cluster_metadata-0`).
    pub fn new(fs: F, log_dir: impl Into<PathBuf>) -> Snapshots<F> {
        Snapshots { fs, log_dir: log_dir.into(), reserve_bytes: 0 }
    }

    /// Makes new snapshots fail before they take the last space of a log with such segments.
    #[must_use]
    pub fn with_reserve_for(self, segment_bytes: u64) -> Snapshots<F> {
        let reserve_bytes = segment_bytes.saturating_mul(RESERVED_SEGMENTS).min(MAX_RESERVE_BYTES);
        Snapshots { reserve_bytes, ..self }
    }

    /// The space that snapshots leave to the log.
    pub fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    /// The free space of the disk, if it is known.
    pub fn free_bytes(&self) -> Option<u64> {
        self.fs.free_bytes(&self.log_dir)
    }

    /// Starts a local snapshot. It is not visible until [`SnapshotWriter::freeze`].
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn create(&self, id: OffsetAndEpoch) -> Result<SnapshotWriter<F>, StorageError> {
        Ok(SnapshotWriter { part: Part::create(&self.fs, &self.log_dir, id, self.reserve_bytes)? })
    }

    /// Starts receiving a snapshot of the size that the leader reports.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn receive(
        &self,
        id: OffsetAndEpoch,
        size: u64,
    ) -> Result<SnapshotReceiver<F>, StorageError> {
        Ok(SnapshotReceiver {
            part: Part::create(&self.fs, &self.log_dir, id, self.reserve_bytes)?,
            size,
        })
    }

    /// Opens a snapshot for reading; `None` if there is none. It stays readable when its file is
    /// removed.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn open(&self, id: OffsetAndEpoch) -> Result<Option<SnapshotFile<F>>, StorageError> {
        SnapshotFile::open(&self.fs, &self.path(id))
    }

    /// Lists the snapshots without reading their contents.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn list(&self) -> Result<SnapshotList, StorageError> {
        let names = self.fs.list(&self.log_dir).map_err(StorageError::io("list", &self.log_dir))?;
        let mut list = SnapshotList::default();
        for id in names.iter().filter_map(|name| checkpoint::parse_file_name(name)) {
            // One that was removed meanwhile is not there.
            let Some(file) = self.open(id)? else { continue };
            match id == checkpoint::BOOTSTRAP {
                true => list.bootstrap = Some(file.snapshot),
                false => list.snapshots.push(file.snapshot),
            }
        }
        list.snapshots.sort_unstable_by_key(|snapshot| (snapshot.id.offset, snapshot.id.epoch));
        Ok(list)
    }

    /// Reads a snapshot's header, which has the timestamp of the last batch that it covers. Returns
    /// `None` if the snapshot does not exist.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if the first batch has no valid header, or an I/O error.
    pub fn header(&self, id: OffsetAndEpoch) -> Result<Option<SnapshotHeaderRecord>, StorageError> {
        let Some(file) = self.open(id)? else { return Ok(None) };
        let mut batches = file.batches();
        match batches.next_with_control()? {
            Some((_, control)) => Ok(header_of(&control).cloned()),
            None => Ok(None),
        }
    }

    /// Removes a snapshot durably, if it exists.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn remove(&self, id: OffsetAndEpoch) -> Result<(), StorageError> {
        let path = self.path(id);
        remove_if_there(&self.fs, &path)?;
        small_file::sync_parent(&self.fs, &path)
    }

    /// Renames a damaged snapshot to `*.damaged`, durably, if it exists.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn quarantine(&self, id: OffsetAndEpoch) -> Result<(), StorageError> {
        match self.open(id)? {
            Some(_) => crate::quarantine::snapshot(&self.fs, &self.log_dir, id),
            None => Ok(()),
        }
    }

    /// Removes all snapshots that end below this offset, the 0-0 checkpoint too, oldest first and not durably: whoever
    /// comes back finds only those that are worth nothing.
    pub(crate) fn remove_below(&self, offset: Offset) -> Result<(), StorageError> {
        let names = self.fs.list(&self.log_dir).map_err(StorageError::io("list", &self.log_dir))?;
        let mut ids: Vec<OffsetAndEpoch> =
            names.iter().filter_map(|name| checkpoint::parse_file_name(name)).collect();
        ids.retain(|id| id.offset < offset);
        ids.sort_unstable_by_key(|id| (id.offset, id.epoch));
        ids.iter().try_for_each(|id| remove_if_there(&self.fs, &self.path(*id)))
    }

    pub(crate) fn path(&self, id: OffsetAndEpoch) -> PathBuf {
        self.log_dir.join(checkpoint::file_name(id))
    }
}

/// Removes a file; somebody may have been faster.
pub(crate) fn remove_if_there<F: FileSystem>(fs: &F, path: &Path) -> Result<(), StorageError> {
    match fs.remove(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(StorageError::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}

/// A local snapshot that is being written. Dropping it before it is frozen deletes the file.
#[derive(Debug)]
pub struct SnapshotWriter<F: FileSystem> {
    part: Part<F>,
}

impl<F: FileSystem> SnapshotWriter<F> {
    /// Writes the next batch. Syncs every few MiB to keep each sync short.
    ///
    /// # Errors
    ///
    /// An I/O error. After the first error, the snapshot cannot be frozen.
    pub fn append(&mut self, batch: &[u8]) -> Result<(), StorageError> {
        self.part.append(batch)
    }

    /// The number of bytes written.
    pub fn size(&self) -> u64 {
        self.part.len()
    }

    /// Makes the snapshot durable under its name, read-only. An older file of that name is
    /// replaced.
    ///
    /// # Errors
    ///
    /// As [`append`](SnapshotWriter::append).
    pub fn freeze(self) -> Result<Snapshot, StorageError> {
        self.part.freeze()
    }
}

/// A snapshot that is being received. Dropping it before it is finished deletes the file.
#[derive(Debug)]
pub struct SnapshotReceiver<F: FileSystem> {
    part: Part<F>,
    size: u64,
}

impl<F: FileSystem> SnapshotReceiver<F> {
    /// Stores the next chunk, which need not align with batches. Returns the number of bytes stored
    /// so far, which may not be durable yet.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if the chunk does not start at the end of the previous one, or
    /// exceeds the snapshot's size. An I/O error, which is permanent.
    pub fn append(&mut self, position: u64, bytes: &[u8]) -> Result<u64, StorageError> {
        let stored = self.part.len();
        if position != stored {
            let reason =
                format!("a chunk begins at byte {position}, but {stored} bytes are stored");
            return Err(StorageError::corrupt(self.part.path(), stored, reason));
        }
        if bytes.len() as u64 > self.size.saturating_sub(stored) {
            let reason = format!("the chunk ends beyond the {} bytes of the snapshot", self.size);
            return Err(StorageError::corrupt(self.part.path(), stored, reason));
        }
        self.part.append(bytes)?;
        Ok(self.part.len())
    }

    /// The number of bytes stored.
    pub fn stored(&self) -> u64 {
        self.part.len()
    }

    /// Reads the whole file back and verifies it.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if the snapshot is incomplete or invalid, or an I/O error.
    pub fn verify(self) -> Result<VerifiedSnapshot<F>, StorageError> {
        let stored = self.part.len();
        if stored != self.size {
            let reason = format!("{stored} of {} bytes are stored", self.size);
            return Err(StorageError::corrupt(self.part.path(), stored, reason));
        }
        let snapshot = Snapshot { id: self.part.id(), size: stored };
        let path = Arc::new(self.part.path().to_owned());
        let file: SnapshotFile<F> = SnapshotFile { path, file: self.part.file().clone(), snapshot };
        let summary = file.check(&mut |_| ())?;
        Ok(VerifiedSnapshot { part: self.part, summary })
    }
}

/// A received and verified snapshot that still has its temporary name. Dropping it before it is
/// frozen deletes the file.
#[derive(Debug)]
pub struct VerifiedSnapshot<F: FileSystem> {
    part: Part<F>,
    summary: SnapshotSummary,
}

impl<F: FileSystem> VerifiedSnapshot<F> {
    /// A summary of the contents.
    pub fn summary(&self) -> &SnapshotSummary {
        &self.summary
    }

    /// Makes the snapshot durable under its name, read-only. An older file of that name is
    /// replaced.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn freeze(self) -> Result<Snapshot, StorageError> {
        self.part.freeze()
    }
}

/// An open snapshot.
#[derive(Debug)]
pub struct SnapshotFile<F: FileSystem> {
    path: Arc<PathBuf>,
    file: Arc<F::File>,
    snapshot: Snapshot,
}

impl<F: FileSystem> Clone for SnapshotFile<F> {
    fn clone(&self) -> SnapshotFile<F> {
        let (path, file) = (self.path.clone(), self.file.clone());
        SnapshotFile { path, file, snapshot: self.snapshot }
    }
}

impl<F: FileSystem> SnapshotFile<F> {
    /// The size limit of a chunk, regardless of the requested size.
    pub const MAX_SLICE_BYTES: usize = 8 << 20;

    /// Opens a checkpoint by path, or returns `None` if it does not exist. A name without an id is
    /// treated as 0-0.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn open(fs: &F, path: &Path) -> Result<Option<SnapshotFile<F>>, StorageError> {
        let Some((file, size)) = open_if_there(fs, path)? else { return Ok(None) };
        let name = path.file_name().map(|name| name.to_string_lossy());
        let id = name.and_then(|name| checkpoint::parse_file_name(&name));
        let snapshot = Snapshot { id: id.unwrap_or(checkpoint::BOOTSTRAP), size };
        Ok(Some(SnapshotFile { path: Arc::new(path.to_owned()), file: Arc::new(file), snapshot }))
    }

    /// The path at which the file was opened.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The snapshot's id and size.
    pub fn snapshot(&self) -> Snapshot {
        self.snapshot
    }

    /// Reads a chunk, limited by the requested size,
    /// [`MAX_SLICE_BYTES`](SnapshotFile::MAX_SLICE_BYTES) and the end of the file. The chunk is
    /// empty at or beyond the end.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn read_at(&self, position: u64, max_bytes: usize) -> Result<Bytes, StorageError> {
        let left = self.snapshot.size.saturating_sub(position);
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        let mut slice = vec![0; left.min(max_bytes).min(Self::MAX_SLICE_BYTES)];
        let n = self
            .file
            .read_at(&mut slice, position)
            .map_err(StorageError::io("read", &self.path))?;
        if n < slice.len() {
            let reason =
                format!("the file no longer has its original {} bytes", self.snapshot.size);
            return Err(StorageError::corrupt(&self.path, position + n as u64, reason));
        }
        Ok(Bytes::from(slice))
    }

    /// Iterates over the batches, checking their CRCs and offsets, and that the header comes first
    /// and the footer last. Holds only a few batches in memory.
    pub fn batches(&self) -> SnapshotBatches<F> {
        let file = BatchFile::from_file(self.path.clone(), self.file.clone(), 0);
        let (path, size) = (self.path.clone(), self.snapshot.size);
        let order = Order::of(&path);
        SnapshotBatches { file, path, size, order, has_ended: false }
    }

    /// Reads and verifies the whole snapshot, passing each batch to `seen`.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] with the position of the first problem, or an I/O error.
    pub fn check(&self, seen: &mut dyn FnMut(&LogBatch)) -> Result<SnapshotSummary, StorageError> {
        let mut batches = self.batches();
        let (mut header, mut version, mut voters) = (None, None, None);
        let (mut count, mut records) = (0, 0);
        while let Some((batch, control)) = batches.next_with_control()? {
            count += 1;
            if !batch.batch().is_control() {
                records += u64::try_from(batch.batch().record_count()).unwrap_or(0);
            }
            if header.is_none() {
                header = header_of(&control).cloned();
            }
            for record in control {
                match record {
                    ControlRecord::KRaftVersion(_) => version = Some(record),
                    ControlRecord::Voters(_) => voters = Some(record),
                    _ => {}
                }
            }
            seen(&batch);
        }
        let header = match header {
            Some(header) => header,
            None if batches.order.is_bare() => SnapshotHeaderRecord::default(),
            None => {
                return Err(StorageError::corrupt(&self.path, 0, "there is no snapshot header"));
            }
        };
        let control = version.into_iter().chain(voters).collect();
        Ok(SnapshotSummary { snapshot: self.snapshot, header, control, batches: count, records })
    }
}

fn header_of(control: &[ControlRecord]) -> Option<&SnapshotHeaderRecord> {
    match control.first() {
        Some(ControlRecord::SnapshotHeader(header)) => Some(header),
        _ => None,
    }
}

/// The batches of a snapshot, one after another. The iterator ends after its first error.
#[derive(Debug)]
pub struct SnapshotBatches<F: FileSystem> {
    file: BatchFile<F>,
    path: Arc<PathBuf>,
    size: u64,
    order: Order,
    has_ended: bool,
}

impl<F: FileSystem> Iterator for SnapshotBatches<F> {
    type Item = Result<LogBatch, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_with_control().map(|found| found.map(|(batch, _)| batch)).transpose()
    }
}

impl<F: FileSystem> SnapshotBatches<F> {
    /// The next batch and its control records.
    pub(crate) fn next_with_control(
        &mut self,
    ) -> Result<Option<(LogBatch, Vec<ControlRecord>)>, StorageError> {
        if self.has_ended {
            return Ok(None);
        }
        let found = self.read_next();
        self.has_ended = !matches!(found, Ok(Some(_)));
        found
    }

    fn read_next(&mut self) -> Result<Option<(LogBatch, Vec<ControlRecord>)>, StorageError> {
        let Some(batch) = self.file.next_batch()? else {
            return match self.order.end() {
                Ok(()) => Ok(None),
                Err(reason) => Err(StorageError::corrupt(&self.path, self.size, reason)),
            };
        };
        match self.order.add(&batch) {
            Ok(control) => Ok(Some((batch, control))),
            Err(reason) => Err(StorageError::corrupt(&self.path, batch.position(), reason)),
        }
    }
}
