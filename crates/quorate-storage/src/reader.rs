//! Cold reads: batches that only the disk has, read beside the commit thread.
//!
//! A batch's CRC covers neither its offset nor its epoch: both are compared with what the log knows of them.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Epoch, Offset};
use quorate_wire::batch::BatchHeader;

use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::log::{Log, Shared};
use crate::scan::{LogBatch, Scan, find_batch};
use crate::segment;

/// How far a read searches behind damage: two batches of the largest size and an index interval.
const SEARCH_BYTES: u64 = 17 << 20;

/// Reads the log of an open store. Blocks on the disk, so it belongs on a thread of its own.
#[derive(Clone, Debug)]
pub struct LogReader<F: FileSystem> {
    fs: F,
    shared: Arc<Shared<F>>,
    dir: PathBuf,
}

impl<F: FileSystem> LogReader<F> {
    pub(crate) fn new(log: &Log<F>) -> LogReader<F> {
        LogReader { fs: log.fs().clone(), shared: log.shared().clone(), dir: log.dir().to_owned() }
    }

    /// The batch that contains this offset, if it is in the log and readable.
    pub fn batch_at(&self, offset: Offset) -> Option<Bytes> {
        self.read(offset, Offset(i64::MAX), 0).ok()?.pop()
    }

    /// Reads whole batches below `to`, starting with the one that contains `from`. Returns the
    /// first batch if it has been written, and at most `max_bytes` beyond it. A read stops at the
    /// end of a segment. It returns nothing if the log was truncated concurrently, because the
    /// caller's log generation is then stale.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] if a batch has changed since it was written, or an I/O error.
    pub fn read(
        &self,
        from: Offset,
        to: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, StorageError> {
        self.read_batches(from, to, max_bytes, false)
    }

    /// As [`read`](LogReader::read), optionally after dropping the segment from the page cache.
    pub(crate) fn read_batches(
        &self,
        from: Offset,
        to: Offset,
        max_bytes: usize,
        drop_cache: bool,
    ) -> Result<Vec<Bytes>, StorageError> {
        let (file, path, position, size, generation, places) = {
            let segments = self.shared.read();
            let Some(segment) = segments.list.get(segments.holding(from)) else {
                return Ok(Vec::new());
            };
            if from < segment.base || from >= segment.end {
                return Ok(Vec::new());
            }
            let path = segment::path(&self.dir, segment.base, segment::LOG);
            let entry = segment.entry_before(from);
            let position = entry.map_or(0, |(_, position)| position);
            let first = segments.epochs.partition_point(|(_, start)| *start <= segment.base);
            let places = Places {
                epochs: segments.epochs.iter().skip(first.saturating_sub(1)).copied().collect(),
                next: entry.is_none().then_some(segment.base),
                first_end: entry.map(|(last, _)| last.plus(1)),
            };
            (segment.file.clone(), path, position, segment.size, segments.generation, places)
        };
        let result = self.open(file, &path, from).and_then(|file| {
            let Some(file) = file else { return Ok(Vec::new()) };
            if drop_cache {
                file.drop_cache().map_err(StorageError::io("read", &path))?;
            }
            let read = |position, places| {
                let scan = Scan::new(&*file, &path, position, size);
                let mut scan = scan.in_pieces_of(max_bytes.saturating_add(8192));
                collect(&mut scan, &path, places, from, to, max_bytes)
            };
            let result = read(position, places.clone());
            // The scan starts at an index entry, so the damage may lie before the wanted batch.
            if let Err(StorageError::Corrupt { position: damage, .. }) = &result {
                let nearby = damage + 1..size.min(damage + SEARCH_BYTES);
                if let Some(position) = find_batch(&*file, &path, nearby, Some(from))? {
                    return read(position, Places { next: Some(from), first_end: None, ..places });
                }
            }
            result
        });
        if self.shared.read().generation != generation {
            return Ok(Vec::new());
        }
        result
    }

    /// Opens the segment that holds `offset` if necessary; `None` if it has just left the log.
    fn open(
        &self,
        file: Option<Arc<F::File>>,
        path: &Path,
        offset: Offset,
    ) -> Result<Option<Arc<F::File>>, StorageError> {
        if file.is_some() {
            return Ok(file);
        }
        match self.fs.open(path, OpenHow::Read) {
            Ok(file) => Ok(Some(Arc::new(file))),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let segments = self.shared.read();
                let has_left = segments.is_installing || offset < segments.list[0].base;
                if has_left { Ok(None) } else { Err(StorageError::missing(path)) }
            }
            Err(error) => Err(StorageError::io("open", path)(error)),
        }
    }

    pub(crate) fn start(&self) -> Offset {
        self.shared.read().list.first().map_or(Offset::ZERO, |segment| segment.base)
    }

    pub(crate) fn end(&self) -> Offset {
        self.shared.read().list.last().map_or(Offset::ZERO, |segment| segment.end)
    }

    /// The offsets from `from` on in the first segment that has any.
    pub(crate) fn rest_of_segment(&self, from: Offset) -> Option<Range<Offset>> {
        let segments = self.shared.read();
        let segment = segments.list.get(segments.holding(from))?;
        Some(from.max(segment.base)..segment.end).filter(|rest| !rest.is_empty())
    }
}

impl<F: FileSystem> LogReader<F> {
    /// The total size in bytes of the segments that are not entirely below this offset.
    pub fn size_from(&self, offset: Offset) -> u64 {
        let segments = self.shared.read();
        let first = segments.holding(offset);
        segments.list.iter().skip(first).map(|segment| segment.size).sum()
    }

    /// Whether the log can be truncated at this offset: it is the start of a batch, or the log end.
    ///
    /// # Errors
    ///
    /// See [`read`](LogReader::read).
    pub fn is_boundary(&self, offset: Offset) -> Result<bool, StorageError> {
        let end = self.shared.read().list.last().map(|segment| segment.end);
        if Some(offset) == end {
            return Ok(true);
        }
        let found = self.read(offset, Offset(i64::MAX), 0)?;
        let first = found.first().and_then(|bytes| BatchHeader::parse(bytes).ok());
        Ok(first.is_some_and(|header| header.base_offset == offset.0))
    }
}

/// Where batches belong.
#[derive(Clone)]
struct Places {
    /// Each epoch with its first offset, ascending.
    epochs: Vec<(Epoch, Offset)>,
    /// Where the next batch begins, or else where it ends.
    next: Option<Offset>,
    first_end: Option<Offset>,
}

impl Places {
    /// Whether a batch is where it belongs.
    fn check(&mut self, batch: &LogBatch) -> Result<(), String> {
        let (base, end, epoch) = (batch.base(), batch.end(), batch.epoch());
        if let Some(next) = self.next
            && base != next
        {
            return Err(format!("the batch begins at offset {base}, not {next}"));
        }
        if let Some(due) = self.first_end.take()
            && end != due
        {
            return Err(format!("the batch ends at offset {end}, not {due}"));
        }
        self.next = Some(end);
        let due = self.epochs.iter().rfind(|(_, start)| *start <= base);
        match due {
            Some((due, _)) if *due != epoch => Err(format!(
                "the batch has epoch {epoch}, but the log has epoch {due} at that offset"
            )),
            _ => Ok(()),
        }
    }
}

fn collect<F: File>(
    scan: &mut Scan<'_, F>,
    path: &Path,
    mut places: Places,
    from: Offset,
    to: Offset,
    max_bytes: usize,
) -> Result<Vec<Bytes>, StorageError> {
    let mut batches = Vec::new();
    let mut bytes = 0;
    loop {
        let next = scan.next().and_then(|next| match next {
            Some(batch) => match places.check(&batch) {
                Ok(()) => Ok(Some(batch)),
                Err(reason) => Err(StorageError::corrupt(path, batch.position(), reason)),
            },
            None => Ok(None),
        });
        let batch = match next {
            Ok(Some(batch)) => batch,
            Ok(None) if batches.is_empty() => {
                let reason = format!("offset {from} is missing");
                return Err(StorageError::corrupt(path, scan.position(), reason));
            }
            Ok(None) => break,
            // It comes again when it is the first to be read.
            Err(_) if !batches.is_empty() => break,
            Err(error) => return Err(error),
        };
        if batch.end() <= from {
            continue;
        }
        bytes += batch.bytes().len();
        if batch.end() > to || (!batches.is_empty() && bytes > max_bytes) {
            break;
        }
        batches.push(batch.bytes().clone());
        if batch.end() == to {
            break;
        }
    }
    Ok(batches)
}
