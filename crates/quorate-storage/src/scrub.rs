//! Rereads the latest snapshot and the log in small steps, to find damage before the data is needed.

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_wire::batch::BatchHeader;

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::reader::LogReader;
use crate::snapshot::{CheckedSnapshot, Snapshots};

/// A step continues in the next segment, so that small segments do not cost a step each. This
/// limit bounds the files that one step opens.
const MAX_SEGMENTS_PER_STEP: usize = 32;

/// A scrub of an open store. It has no clock: the caller sets the rate. Steps block on the disk.
#[derive(Debug)]
pub struct Scrubber<F: FileSystem> {
    log: LogReader<F>,
    snapshots: Snapshots<F>,
    /// The snapshot being read, and the next position in it.
    snapshot: Option<(CheckedSnapshot<F>, u64)>,
    /// Set once this pass is done with the snapshot.
    cursor: Option<Cursor>,
}

#[derive(Clone, Copy, Debug)]
struct Cursor {
    next: Offset,
    /// The log end when the pass reached the log. A busy log would otherwise never be finished.
    end: Offset,
    /// The page cache has been dropped for the segments below this offset.
    uncached_to: Offset,
}

/// The result of [`Scrubber::step`].
#[derive(Clone, Debug)]
pub enum ScrubStep {
    /// The data read in this step is sound.
    Checked {
        /// The number of bytes read.
        bytes: u64,
    },
    /// Everything has been read. The next step starts over.
    PassComplete,
    /// The log is damaged. The pass continues with the next segment.
    DamagedLog {
        /// The first offset that cannot be read.
        offset: Offset,
        /// The file, position and cause.
        error: StorageError,
    },
    /// The snapshot is damaged or missing. The pass continues with the log.
    DamagedSnapshot {
        /// The snapshot.
        id: OffsetAndEpoch,
        /// The file, position and cause.
        error: StorageError,
    },
}

impl<F: FileSystem> Scrubber<F> {
    /// Creates a scrubber for a store's log and snapshots.
    pub fn new(log: LogReader<F>, snapshots: Snapshots<F>) -> Scrubber<F> {
        Scrubber { log, snapshots, snapshot: None, cursor: None }
    }

    /// Checks about `max_bytes`, bypassing the page cache. A pass covers `snapshot` and then the
    /// log from `log_start` on. Both may change between steps.
    ///
    /// # Errors
    ///
    /// An I/O error that is not damage, such as a lack of file descriptors. Retry later.
    pub fn step(
        &mut self,
        log_start: Offset,
        snapshot: Option<OffsetAndEpoch>,
        max_bytes: usize,
    ) -> Result<ScrubStep, StorageError> {
        let start = Cursor { next: log_start, end: self.log.end(), uncached_to: Offset::ZERO };
        let (None, Some(id)) = (self.cursor, snapshot) else {
            return self.check_log(self.cursor.unwrap_or(start), log_start, max_bytes);
        };
        let step = match self.check_snapshot(id, max_bytes.max(1)) {
            Ok(bytes) => ScrubStep::Checked { bytes },
            Err(error) if error.is_damage() => ScrubStep::DamagedSnapshot { id, error },
            Err(error) => return Err(error),
        };
        if self.snapshot.is_none() {
            self.cursor = Some(start);
        }
        Ok(step)
    }

    /// Leaves `self.snapshot` set only if there is more to read.
    fn check_snapshot(&mut self, id: OffsetAndEpoch, max: usize) -> Result<u64, StorageError> {
        let (mut file, position) = match self.snapshot.take() {
            // Starting over for every new snapshot could keep the scrub from the log forever.
            Some((file, _)) if file.snapshot().id != id => return Ok(0),
            Some(reading) => reading,
            None => {
                let file = self.snapshots.open(id)?;
                let file = file.ok_or_else(|| StorageError::missing(&self.snapshots.path(id)))?;
                file.drop_cache()?;
                (file.checked(), 0)
            }
        };
        let bytes = file.read_at(position, max)?.len() as u64;
        if position + bytes < file.snapshot().size {
            self.snapshot = Some((file, position + bytes));
        }
        Ok(bytes)
    }

    fn check_log(
        &mut self,
        mut cursor: Cursor,
        log_start: Offset,
        max_bytes: usize,
    ) -> Result<ScrubStep, StorageError> {
        let mut bytes = 0;
        for _ in 0..MAX_SEGMENTS_PER_STEP {
            let rest = self.log.rest_of_segment(cursor.next.max(log_start));
            let Some(rest) = rest.filter(|rest| rest.start < cursor.end) else {
                if bytes > 0 {
                    break;
                }
                self.cursor = None;
                return Ok(ScrubStep::PassComplete);
            };
            let is_cached = rest.start >= cursor.uncached_to;
            (cursor.next, cursor.uncached_to) = (rest.end, rest.end);
            let read = self.log.read_batches(rest.start, rest.end, max_bytes - bytes, is_cached);
            let batches = match read {
                Ok(batches) => batches,
                Err(error) if error.is_damage() => {
                    self.cursor = Some(cursor);
                    return Ok(ScrubStep::DamagedLog { offset: rest.start, error });
                }
                Err(error) => return Err(error),
            };
            if let Some(Ok(last)) = batches.last().map(|batch| BatchHeader::parse(batch)) {
                cursor.next = Offset(last.end_offset());
            }
            self.cursor = Some(cursor);
            bytes += batches.iter().map(Bytes::len).sum::<usize>();
            if cursor.next < rest.end || bytes >= max_bytes {
                break;
            }
        }
        Ok(ScrubStep::Checked { bytes: bytes as u64 })
    }
}
