//! Reading batches one after another from a file, each checked.

use std::ops::Range;
use std::path::Path;
use std::{fmt, io};

use bytes::Bytes;
use quorate_core::{Epoch, Offset};
use quorate_wire::batch::{Batch, BatchError, BatchHeader, HEADER_LEN, control_records};
use quorate_wire::control::ControlRecord;

use crate::checkpoint::MAX_BATCH_BYTES;
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};

/// A complete batch of a log or checkpoint, with a valid CRC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    position: u64,
    batch: Batch,
}

impl LogBatch {
    /// The offset of its first record.
    pub fn base(&self) -> Offset {
        Offset(self.batch.base_offset())
    }

    /// The offset after its last record.
    pub fn end(&self) -> Offset {
        Offset(self.batch.end_offset())
    }

    /// The epoch of the leader that created the batch.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.batch.leader_epoch())
    }

    /// The byte position of the batch in its file.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The batch itself.
    pub fn batch(&self) -> &Batch {
        &self.batch
    }

    /// Its encoding.
    pub fn bytes(&self) -> &Bytes {
        self.batch.bytes()
    }
}

/// Reads the batches of a file one after another.
pub(crate) struct Scan<'a, F> {
    file: &'a F,
    path: &'a Path,
    /// Where the next batch begins.
    position: u64,
    end: u64,
    /// What was read ahead, from `position` on.
    ahead: Bytes,
    chunk: usize,
    /// No batch may be longer than this, in bytes.
    max_batch: usize,
}

/// How much is read at once.
const CHUNK: usize = 1 << 20;

impl<'a, F: File> Scan<'a, F> {
    /// Reads from one position, where a batch begins, to another, where one ends.
    pub(crate) fn new(file: &'a F, path: &'a Path, position: u64, end: u64) -> Scan<'a, F> {
        let (ahead, chunk, max_batch) = (Bytes::new(), CHUNK, usize::MAX);
        Scan { file, path, position, end, ahead, chunk, max_batch }
    }

    /// Refuses longer batches, before memory is taken for one.
    pub(crate) fn with_batches_up_to(mut self, max_batch: usize) -> Scan<'a, F> {
        self.max_batch = max_batch;
        self
    }

    /// Reads smaller pieces at once: what is wanted is about this large.
    pub(crate) fn in_pieces_of(mut self, bytes: usize) -> Scan<'a, F> {
        self.chunk = bytes.clamp(4096, CHUNK);
        self
    }

    /// Where the next batch begins.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The next batch, `None` at the end. After an error the scan stays where it is.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if there is no whole batch with the right CRC; those of the disk.
    pub(crate) fn next(&mut self) -> Result<Option<LogBatch>, StorageError> {
        self.parse_next(Batch::parse)
    }

    /// The next batch, whatever its CRC says.
    pub(crate) fn next_unchecked(&mut self) -> Result<Option<LogBatch>, StorageError> {
        self.parse_next(Batch::parse_unchecked)
    }

    fn parse_next(
        &mut self,
        parse: fn(&Bytes) -> Result<(Batch, Bytes), BatchError>,
    ) -> Result<Option<LogBatch>, StorageError> {
        if self.position >= self.end {
            return Ok(None);
        }
        if self.ahead.len() < HEADER_LEN {
            self.read_ahead(self.chunk)?;
        }
        let header = BatchHeader::parse(&self.ahead).map_err(|error| self.corrupt(&error))?;
        let len = header.total_len();
        if len > self.max_batch {
            let reason =
                format!("a batch of {len} bytes exceeds the size limit ({})", self.max_batch);
            return Err(StorageError::corrupt(self.path, self.position, reason));
        }
        if len > self.ahead.len() {
            let left = self.end - self.position;
            if len as u64 > left {
                let available = usize::try_from(left).unwrap_or(usize::MAX);
                return Err(self.corrupt(&BatchError::Incomplete { needed: len, available }));
            }
            // The part of a batch at the end of a read is read again. Among large batches that
            // would be much of the file, so those are read one by one, each with the next header.
            let is_large = len > self.chunk / 8;
            self.read_ahead(if is_large { len + HEADER_LEN } else { self.chunk })?;
        }
        let (batch, rest) = parse(&self.ahead).map_err(|error| self.corrupt(&error))?;
        let position = self.position;
        self.position += batch.bytes().len() as u64;
        self.ahead = rest;
        Ok(Some(LogBatch { position, batch }))
    }

    /// After an error, beside a writer: reads anew what was no batch. Whether there is something else by now.
    pub(crate) fn has_changed(&mut self, end: u64) -> Result<bool, StorageError> {
        let was = std::mem::take(&mut self.ahead);
        let grew = end > self.end;
        self.end = self.end.max(end);
        self.read_ahead(was.len().max(HEADER_LEN))?;
        Ok(grew || self.ahead != was)
    }

    /// The control records of a batch of this file, with their offsets.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if one does not decode, or its offset has no place in the batch: what it says would
    /// count from there on.
    pub(crate) fn control_records(
        &self,
        batch: &LogBatch,
    ) -> Result<Vec<(Offset, ControlRecord)>, StorageError> {
        let records =
            control_records(&batch.batch).map_err(|error| self.bad_records(batch, error))?;
        let mut next = batch.base().0;
        for (offset, _) in &records {
            if *offset < next || *offset >= batch.end().0 {
                return Err(self.bad_records(batch, "offsets do not ascend within the batch"));
            }
            next = *offset + 1;
        }
        Ok(records.into_iter().map(|(offset, record)| (Offset(offset), record)).collect())
    }

    /// The values of a data batch of this file.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if a record does not decode, or has no value.
    pub(crate) fn values(&self, batch: &LogBatch) -> Result<Vec<Bytes>, StorageError> {
        let records = batch.batch.records().map_err(|error| self.bad_records(batch, error))?;
        records
            .map(|record| {
                let record = record.map_err(|error| self.bad_records(batch, error))?;
                match record.value {
                    Some(value) => Ok(batch.bytes().slice_ref(value)),
                    None => Err(self.bad_records(batch, "a record has no value")),
                }
            })
            .collect()
    }

    fn bad_records(&self, batch: &LogBatch, reason: impl ToString) -> StorageError {
        StorageError::corrupt(self.path, batch.position, reason)
    }

    fn corrupt(&self, error: &BatchError) -> StorageError {
        StorageError::corrupt(self.path, self.position, error)
    }

    fn read_ahead(&mut self, wanted: usize) -> Result<(), StorageError> {
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let mut buffer = vec![0; wanted.min(left)];
        let n = self
            .file
            .read_at(&mut buffer, self.position)
            .map_err(StorageError::io("read", self.path))?;
        buffer.truncate(n);
        self.ahead = Bytes::from(buffer);
        Ok(())
    }
}

/// Searches part of a damaged file for the first batch with a valid CRC and, if given, this base
/// offset. Returns its position.
pub(crate) fn find_batch<F: File>(
    file: &F,
    path: &Path,
    within: Range<u64>,
    base: Option<Offset>,
) -> Result<Option<u64>, StorageError> {
    const PIECE: usize = 64 << 10;
    const MAGIC_POSITION: usize = 16;
    let end = zeros_from(file, path, within.start, within.end)?;
    let mut buffer = vec![0; PIECE + HEADER_LEN - 1];
    for start in (within.start..end).step_by(PIECE) {
        let len = file.read_at(&mut buffer, start).map_err(StorageError::io("read", path))?;
        for (position, header) in (start..end).zip(buffer[..len].windows(HEADER_LEN)) {
            let is_candidate = header[MAGIC_POSITION] == 2
                && BatchHeader::parse(header).is_ok_and(|header| {
                    base.is_none_or(|base| base.0 == header.base_offset)
                        && header.total_len() <= MAX_BATCH_BYTES
                });
            if is_candidate {
                match Scan::new(file, path, position, within.end).in_pieces_of(0).next() {
                    Ok(Some(_)) => return Ok(Some(position)),
                    Ok(None) | Err(StorageError::Corrupt { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }
    Ok(None)
}

/// Opens a file for reading, and returns it with its size.
pub(crate) fn open_with_size<F: FileSystem>(
    fs: &F,
    path: &Path,
) -> Result<(F::File, u64), StorageError> {
    let file = fs.open(path, OpenHow::Read).map_err(StorageError::io("open", path))?;
    let size = file.size().map_err(StorageError::io("read", path))?;
    Ok((file, size))
}

/// Like [`open_with_size`], but returns `None` if the file does not exist.
pub(crate) fn open_if_there<F: FileSystem>(
    fs: &F,
    path: &Path,
) -> Result<Option<(F::File, u64)>, StorageError> {
    let file = match fs.open(path, OpenHow::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(StorageError::io("open", path))?,
    };
    let size = file.size().map_err(StorageError::io("read", path))?;
    Ok(Some((file, size)))
}

/// The end of the data from `position` on, without preallocated space. A run of zeros that is
/// shorter than a batch header counts as data.
pub(crate) fn data_end<F: File>(
    file: &F,
    path: &Path,
    position: u64,
    size: u64,
) -> Result<u64, StorageError> {
    let zeros = zeros_from(file, path, position, size)?;
    Ok(if size - zeros < HEADER_LEN as u64 { size } else { zeros })
}

/// The position of the trailing zeros in this part of a file; `to` if there are none.
pub(crate) fn zeros_from<F: File>(
    file: &F,
    path: &Path,
    from: u64,
    to: u64,
) -> Result<u64, StorageError> {
    const PIECE: usize = 64 << 10;
    static ZEROS: [u8; PIECE] = [0; PIECE];
    let mut end = to;
    let mut buffer = vec![0; PIECE];
    while end > from {
        let wanted = usize::try_from(end - from).unwrap_or(usize::MAX).min(buffer.len());
        let piece = buffer.get_mut(..wanted).unwrap_or_default();
        let start = end - piece.len() as u64;
        let n = file.read_at(piece, start).map_err(StorageError::io("read", path))?;
        // Beyond what was read the file has become shorter, and has nothing.
        let read = piece.get(..n).unwrap_or_default();
        if Some(read) == ZEROS.get(..n) {
            end = start;
            continue;
        }
        if let Some(last) = read.iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(end)
}

impl<F> fmt::Debug for Scan<'_, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scan of {} at {}", self.path.display(), self.position)
    }
}
