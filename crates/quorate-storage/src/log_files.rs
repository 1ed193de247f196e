//! Reading a log without opening it for writing: for tools and tests. Takes no lock, changes nothing, and
//! may run beside a live node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::Offset;
use quorate_wire::batch::{BatchError, BatchHeader, HEADER_LEN};

use crate::checkpoint;
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::scan::{LogBatch, Scan, data_end, zeros_from};
use crate::segment;

/// A batch and the file that it is in.
#[derive(Clone, Debug)]
pub struct FoundBatch {
    /// The segment.
    pub path: Arc<PathBuf>,
    /// The batch, with its position.
    pub batch: LogBatch,
}

/// Iterates in order over the batches of all segments in a log directory (`__cluster_metadata-0`).
/// The iterator ends after its first error. A torn write at the log end is an error, even if the
/// write is still in progress. Trailing zeros are preallocated space.
///
/// # Errors
///
/// The directory cannot be listed.
pub fn read_log<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<LogFiles<F>, StorageError> {
    let names = fs.list(log_dir).map_err(StorageError::io("list", log_dir))?;
    let mut bases = segment::bases(&names, segment::LOG);
    bases.sort_unstable();
    bases.reverse();
    Ok(LogFiles { fs: fs.clone(), dir: log_dir.to_owned(), later: bases, current: None })
}

/// See [`read_log`].
#[derive(Debug)]
pub struct LogFiles<F: FileSystem> {
    fs: F,
    dir: PathBuf,
    /// Segments to come, the next one last.
    later: Vec<Offset>,
    current: Option<BatchFile<F>>,
}

/// A sequential reader of the batches in a segment or checkpoint file.
#[derive(Debug)]
pub struct BatchFile<F: FileSystem> {
    path: Arc<PathBuf>,
    file: Arc<F::File>,
    /// Of a segment, where zeros began that ended it when it was opened: they are room for more, and whoever writes there
    /// meanwhile is not followed.
    written: Option<u64>,
    /// Where those that were read ahead end.
    position: u64,
    /// Batches that were read ahead, the next one last.
    ahead: Vec<LogBatch>,
}

/// The data found in place of a valid batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unsound {
    /// A whole batch with a wrong CRC.
    Batch(LogBatch),
    /// The file ends inside a batch.
    CutShort,
    /// The bytes do not form a batch.
    NoBatch,
}

/// How many batches are read ahead at most, and when no more are for their size.
const AHEAD: usize = 256;
/// Below the size of a read, so that the rest of that read does not cause a second one.
const AHEAD_BYTES: u64 = 896 << 10;

/// How often places are read again that a writer changes meanwhile, before what is read of the file is enough.
pub(crate) const MAX_RETRIES: u32 = 20;

impl<F: FileSystem> Iterator for LogFiles<F> {
    type Item = Result<FoundBatch, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        let result = self.advance();
        if !matches!(result, Ok(Some(_))) {
            self.later.clear();
            self.current = None;
        }
        result.transpose()
    }
}

impl<F: FileSystem> LogFiles<F> {
    fn advance(&mut self) -> Result<Option<FoundBatch>, StorageError> {
        loop {
            if let Some(current) = &mut self.current
                && let Some(batch) = current.next_batch()?
            {
                return Ok(Some(FoundBatch { path: current.path.clone(), batch }));
            }
            let Some(base) = self.later.pop() else { return Ok(None) };
            if let Some(before) = &self.current {
                before.ends_with_a_batch()?;
            }
            let path = segment::path(&self.dir, base, segment::LOG);
            self.current = Some(BatchFile::open(&self.fs, &path, 0)?);
        }
    }
}

impl<F: FileSystem> BatchFile<F> {
    /// Opens a file for reading from `position`, which must be the start of a batch.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn open(fs: &F, path: &Path, position: u64) -> Result<BatchFile<F>, StorageError> {
        let file = fs.open(path, OpenHow::Read).map_err(StorageError::io("open", path))?;
        let written = match path.extension().is_some_and(|suffix| suffix == segment::LOG) {
            true => {
                let size = file.size().map_err(StorageError::io("read", path))?;
                Some(zeros_from(&file, path, 0, size)?)
            }
            false => None,
        };
        let batches = BatchFile::from_file(Arc::new(path.to_owned()), Arc::new(file), position);
        Ok(BatchFile { written, ..batches })
    }

    /// Reads a checkpoint that is open already.
    pub(crate) fn from_file(path: Arc<PathBuf>, file: Arc<F::File>, position: u64) -> BatchFile<F> {
        BatchFile { path, file, written: None, position, ahead: Vec::new() }
    }

    /// Returns the current file size in bytes.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn size(&self) -> Result<u64, StorageError> {
        self.file.size().map_err(StorageError::io("read", &self.path))
    }

    /// The end of the data from the next batch on, without preallocated space. With `truncated_at`,
    /// the file counts as ending there.
    pub(crate) fn written_to(&self, truncated_at: Option<u64>) -> Result<u64, StorageError> {
        let size = self.size()?.min(truncated_at.unwrap_or(u64::MAX));
        data_end(&*self.file, &self.path, self.position(), size)
    }

    /// The position of the next batch or, after an error, of the unreadable data.
    pub fn position(&self) -> u64 {
        self.ahead.last().map_or(self.position, LogBatch::position)
    }

    /// Reads the next batch. Returns `None` at the end of the file, or if the rest of a segment is
    /// zeros. An error leaves the position unchanged.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if the batch is incomplete or fails its CRC check, or an I/O
    /// error.
    pub fn next_batch(&mut self) -> Result<Option<LogBatch>, StorageError> {
        if self.ahead.is_empty() {
            self.read_ahead()?;
        }
        Ok(self.ahead.pop())
    }

    /// Classifies the data that caused an error, and skips it if it is a complete batch.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn step_over(&mut self) -> Result<Unsound, StorageError> {
        let end = self.size()?;
        let mut header = vec![0; HEADER_LEN];
        let n = self
            .file
            .read_at(&mut header, self.position)
            .map_err(StorageError::io("read", &self.path))?;
        header.truncate(n);
        match BatchHeader::parse(&header) {
            Err(BatchError::Incomplete { .. }) => return Ok(Unsound::CutShort),
            Err(_) => return Ok(Unsound::NoBatch),
            Ok(header) if header.total_len() as u64 > end.saturating_sub(self.position) => {
                return Ok(Unsound::CutShort);
            }
            Ok(_) => {}
        }
        let mut scan = Scan::new(&*self.file, &self.path, self.position, end);
        match scan.next_unchecked()? {
            Some(batch) => {
                self.position += batch.bytes().len() as u64;
                Ok(Unsound::Batch(batch))
            }
            None => Ok(Unsound::CutShort),
        }
    }

    /// An error, if zeros are behind the last batch: in front of a later segment they may be in the place of batches.
    fn ends_with_a_batch(&self) -> Result<(), StorageError> {
        if self.size()? > self.position() {
            let reason = "the segment ends in zeros, but is not the last one";
            return Err(StorageError::corrupt(&self.path, self.position(), reason));
        }
        Ok(())
    }

    fn read_ahead(&mut self) -> Result<(), StorageError> {
        if self.written.is_some_and(|written| self.position >= written) {
            return Ok(());
        }
        let end = self.size()?;
        let mut scan = Scan::new(&*self.file, &self.path, self.position, end);
        if self.written.is_none() {
            scan = scan.with_batches_up_to(checkpoint::MAX_BATCH_BYTES);
        }
        let start = self.position;
        let mut retries = 0;
        while self.ahead.len() < AHEAD && self.position - start < AHEAD_BYTES {
            match scan.next() {
                Ok(Some(batch)) => {
                    self.position = batch.position() + batch.bytes().len() as u64;
                    self.ahead.push(batch);
                }
                Ok(None) => break,
                // It comes again once all before it is read.
                Err(_) if !self.ahead.is_empty() => break,
                // Beside a writer this part may have been written since it was read.
                Err(StorageError::Corrupt { .. })
                    if self.written.is_some() && scan.has_changed(self.size()?)? =>
                {
                    retries += 1;
                    // Its writer is faster than this reader.
                    if retries == MAX_RETRIES {
                        break;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        self.ahead.reverse();
        Ok(())
    }
}
