//! Snapshots between the directory and the state machine: how they are read into it, and which ones are kept.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::Snapshot;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_storage::fs::FileSystem;
use quorate_storage::{LogBatch, LogReader, SnapshotFile, Snapshots, StorageError};

use crate::state_machine::StateMachine;

/// An iterator over a snapshot's data records. It holds only a few batches in memory.
///
/// A record keeps the buffer of its whole batch alive, so copy the bytes that the state keeps.
pub struct SnapshotReader<'a> {
    id: OffsetAndEpoch,
    last_contained_log_timestamp: i64,
    batches: &'a mut dyn Iterator<Item = Result<Vec<Bytes>, StorageError>>,
    records: std::vec::IntoIter<Bytes>,
    failed: Option<StorageError>,
}

impl<'a> SnapshotReader<'a> {
    /// Creates a reader from batches of records, for the driver and tests. It ends at the first
    /// error.
    pub fn new(
        id: OffsetAndEpoch,
        last_contained_log_timestamp: i64,
        batches: &'a mut dyn Iterator<Item = Result<Vec<Bytes>, StorageError>>,
    ) -> SnapshotReader<'a> {
        let records = Vec::new().into_iter();
        SnapshotReader { id, last_contained_log_timestamp, batches, records, failed: None }
    }

    /// The snapshot's exclusive end offset, and the epoch of the preceding record.
    pub fn id(&self) -> OffsetAndEpoch {
        self.id
    }

    /// The append time of the last log record that the snapshot covers, in milliseconds since 1970.
    pub fn last_contained_log_timestamp(&self) -> i64 {
        self.last_contained_log_timestamp
    }

    /// Why the records ended early, if they did.
    fn into_result(self) -> Result<(), StorageError> {
        self.failed.map_or(Ok(()), Err)
    }
}

impl Iterator for SnapshotReader<'_> {
    type Item = Bytes;

    #[inline]
    fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(record) = self.records.next() {
                return Some(record);
            }
            if self.failed.is_some() {
                return None;
            }
            match self.batches.next()? {
                Ok(records) => self.records = records.into_iter(),
                Err(error) => self.failed = Some(error),
            }
        }
    }
}

impl fmt::Debug for SnapshotReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SnapshotReader of {}", self.id)
    }
}

/// Loads a snapshot into a state machine. Returns the size of the file, or `None` if the
/// snapshot does not exist. `on_batch` is called for each batch that is read.
///
/// # Errors
/// An I/O error or a corrupt file. The state machine may have loaded part of the snapshot.
pub fn load_snapshot<F: FileSystem>(
    snapshots: &Snapshots<F>,
    id: OffsetAndEpoch,
    state_machine: &mut impl StateMachine,
    on_batch: impl Fn(),
) -> Result<Option<u64>, StorageError> {
    // Open first: what is open stays readable.
    let Some(file) = snapshots.open(id)? else { return Ok(None) };
    let Some(header) = snapshots.header(id)? else { return Ok(None) };
    let mut batches = file.batches().inspect(|_| on_batch()).map(|batch| values(&file, &batch?));
    let mut reader = SnapshotReader::new(id, header.last_contained_log_timestamp, &mut batches);
    state_machine.load(&mut reader);
    reader.into_result().map(|()| Some(file.snapshot().size))
}

/// The values of a batch, none of a control batch.
fn values<F: FileSystem>(
    file: &SnapshotFile<F>,
    batch: &LogBatch,
) -> Result<Vec<Bytes>, StorageError> {
    if batch.batch().is_control() {
        return Ok(Vec::new());
    }
    let records = batch.batch().records().and_then(|mut records| {
        // The reader of the file has checked the count.
        let mut values = Vec::with_capacity(batch.batch().record_count().try_into().unwrap_or(0));
        while let Some(record) = records.next_value() {
            values.push(batch.bytes().slice_ref(record?.1));
        }
        Ok(values)
    });
    records.map_err(|error| StorageError::Corrupt {
        path: file.path().to_owned(),
        position: batch.position(),
        reason: error.to_string(),
    })
}

/// The retention limits for the log and for snapshots before the latest (KIP-630).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Retention {
    /// `metadata.max.retention.bytes`: the size limit of the log and snapshots together, or `None`
    /// for no limit. If the latest snapshot alone exceeds it, little else is kept. The previous
    /// snapshot and the log after it are kept for a minute regardless of size.
    pub bytes: Option<u64>,
    /// `metadata.max.retention.ms`: the age limit of a snapshot's last record, or `None` for no
    /// limit.
    pub age: Option<Duration>,
}

/// Takes the place of [`Retention::bytes`], twice, where there is none.
const MOST_FOR_FETCHERS: u64 = 1 << 30;

/// The space for fetchers, as a multiple of a snapshot's size. Four parts are the snapshots on each
/// side of a fetcher and the two latest. The others are log. A fetcher that outruns the writes lags
/// by at most the age of its snapshot plus that snapshot's size, and as much log may be behind it.
const SNAPSHOTS_FOR_FETCHERS: u64 = 8;

impl Retention {
    /// The size of the log and snapshots up to which fetchers keep what they need.
    fn most_for_fetchers(&self, known: &[Snapshot]) -> u64 {
        let sizes = known.first().into_iter().chain(known.last()).map(|snapshot| snapshot.size);
        let log = self.bytes.map_or(MOST_FOR_FETCHERS, |bytes| bytes.saturating_mul(2));
        log.saturating_add(sizes.max().unwrap_or(0).saturating_mul(SNAPSHOTS_FOR_FETCHERS))
    }

    /// Returns the snapshot at which the log should start, if older ones can be deleted.
    ///
    /// `known` is in ascending order. `keep` is the lowest offset from which a fetcher needs the
    /// log. It is kept while the total size is within twice [`Retention::bytes`] (1 GiB if unset)
    /// plus eight times the oldest or the latest snapshot, whichever is larger. The log start never
    /// exceeds `at_most`.
    ///
    /// This method blocks on the disk to read the headers of the oldest snapshots.
    ///
    /// # Errors
    /// An I/O error.
    pub fn clean<F: FileSystem>(
        &self,
        snapshots: &Snapshots<F>,
        log: &LogReader<F>,
        known: &[Snapshot],
        keep: Option<Offset>,
        at_most: Offset,
        now_ms: i64,
    ) -> Result<Option<OffsetAndEpoch>, StorageError> {
        let mut to = None;
        let mut snapshot_bytes: u64 = known.iter().map(|snapshot| snapshot.size).sum();
        let most = self.most_for_fetchers(known);
        let mut is_by_size = true;
        for pair in known.windows(2) {
            let [oldest, next] = pair else { continue };
            if next.id.offset > at_most {
                break;
            }
            let start = to.map_or(Offset::ZERO, |to: OffsetAndEpoch| to.offset);
            let used = snapshot_bytes.saturating_add(log.size_from(start));
            if used <= most && keep.is_some_and(|keep| next.id.offset > keep) {
                break;
            }
            // First by size, then by age, as Kafka does.
            is_by_size = is_by_size && self.bytes.is_some_and(|bytes| used > bytes);
            if !is_by_size && !self.is_too_old(snapshots, *oldest, now_ms)? {
                break;
            }
            snapshot_bytes -= oldest.size;
            to = Some(next.id);
        }
        Ok(to)
    }

    fn is_too_old<F: FileSystem>(
        &self,
        snapshots: &Snapshots<F>,
        snapshot: Snapshot,
        now_ms: i64,
    ) -> Result<bool, StorageError> {
        let Some(age) = self.age else { return Ok(false) };
        let header = match snapshots.header(snapshot.id) {
            // It is of no use to anybody, and must not keep the log from being cleaned.
            Err(StorageError::Corrupt { .. }) => return Ok(true),
            header => header?,
        };
        let Some(header) = header else { return Ok(false) };
        let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        Ok(now_ms.saturating_sub(header.last_contained_log_timestamp) > age)
    }
}
