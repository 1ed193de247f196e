//! Snapshot chunks for other replicas, cut from batches that have just passed their checks.

use bytes::Bytes;
use quorate_core::Offset;

use super::{Snapshot, SnapshotFile};
use crate::checkpoint::{MAX_BATCH_BYTES, Order};
use crate::error::StorageError;
use crate::fs::{File, FileSystem};
use crate::scan::{LogBatch, Scan};

/// An open snapshot whose reads return only verified bytes. Keeps one batch in memory.
#[derive(Debug)]
pub struct CheckedSnapshot<F: FileSystem> {
    file: SnapshotFile<F>,
    /// The position and base offset of each batch read so far, and of the next one.
    starts: Vec<(u64, Offset)>,
    order: Order,
    current: Option<LogBatch>,
}

impl<F: FileSystem> SnapshotFile<F> {
    /// Returns a reader that verifies every chunk.
    pub fn checked(self) -> CheckedSnapshot<F> {
        let order = Order::of(&self.path);
        CheckedSnapshot { file: self, starts: vec![(0, Offset::ZERO)], order, current: None }
    }

    /// Makes the next reads come from the medium.
    pub(crate) fn drop_cache(&self) -> Result<(), StorageError> {
        self.file.drop_cache().map_err(StorageError::io("read", &self.path))
    }
}

impl<F: FileSystem> CheckedSnapshot<F> {
    /// The snapshot's id and size.
    pub fn snapshot(&self) -> Snapshot {
        self.file.snapshot
    }

    /// Reads a chunk like [`SnapshotFile::read_at`].
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if a batch that overlaps the chunk, or one before it that has not
    /// been read yet, is damaged; or an I/O error.
    pub fn read_at(&mut self, position: u64, max_bytes: usize) -> Result<Bytes, StorageError> {
        let size = self.file.snapshot.size;
        let len = usize::try_from(size.saturating_sub(position)).unwrap_or(usize::MAX);
        let len = len.min(max_bytes).min(SnapshotFile::<F>::MAX_SLICE_BYTES);
        let mut chunk = Vec::with_capacity(len);
        while chunk.len() < len {
            let at = position + chunk.len() as u64;
            let rest = self.current.as_ref().and_then(|batch| {
                batch.bytes().get(usize::try_from(at.checked_sub(batch.position())?).ok()?..)
            });
            match rest {
                Some(rest) if !rest.is_empty() => {
                    chunk.extend_from_slice(&rest[..rest.len().min(len - chunk.len())]);
                }
                _ => self.current = Some(self.read_batch_towards(at)?),
            }
        }
        if self.starts.last().is_some_and(|(next, _)| *next == size) {
            self.order.end().map_err(|why| StorageError::corrupt(&self.file.path, size, why))?;
        }
        Ok(chunk.into())
    }

    /// Reads the last batch that is known to start at or before `position`.
    fn read_batch_towards(&mut self, position: u64) -> Result<LogBatch, StorageError> {
        let count = self.starts.partition_point(|(start, _)| *start <= position);
        let (start, base) = self.starts[count - 1];
        let SnapshotFile { file, path, snapshot } = &self.file;
        let corrupt = |reason: String| StorageError::corrupt(path, start, reason);
        let scan = Scan::new(&**file, path, start, snapshot.size);
        let mut scan = scan.with_batches_up_to(MAX_BATCH_BYTES).in_pieces_of(0);
        let batch = scan.next()?.ok_or_else(|| corrupt("the file ends early".to_owned()))?;
        match self.starts.get(count) {
            None => {
                self.order.add(&batch).map_err(corrupt)?;
                self.starts.push((scan.position(), batch.end()));
            }
            Some((next, _)) if (batch.base(), scan.position()) == (base, *next) => {}
            Some(_) => return Err(corrupt("the batch has changed since it was read".to_owned())),
        }
        Ok(batch)
    }
}
