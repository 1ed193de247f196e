//! What a snapshot is made of: a header, the records of the state machine, a footer (KIP-630, KIP-853).
//!
//! ```text
//! control batch   SnapshotHeader; with kraft.version 1 KRaftVersion, and Voters where a voter set is known
//! data batches    the state, as it is handed over
//! control batch   SnapshotFooter
//! ```
//!
//! Offsets count from 0 through the file. Every batch bears the epoch of the snapshot, and is made when it is asked for: a
//! state of any size takes the memory of one batch.

use std::fmt;
use std::iter::Fuse;

use bytes::Bytes;
use quorate_core::OffsetAndEpoch;
use quorate_wire::EncodeError;
use quorate_wire::batch::{HEADER_LEN, encode_control, encode_data, record_len};
use quorate_wire::control::{ControlRecord, SnapshotFooterRecord, SnapshotHeaderRecord};

/// The metadata of a snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotContent {
    /// The snapshot's exclusive end offset, and the epoch of the preceding record.
    pub id: OffsetAndEpoch,
    /// The append time of the last batch that the snapshot covers, in milliseconds since 1970.
    pub last_contained_log_timestamp: i64,
    /// The KRaftVersion record, followed by the Voters record if a voter set is known at the
    /// snapshot's end. Empty at kraft.version 0.
    pub control: Vec<ControlRecord>,
}

/// The reason why records cannot be written as a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContentError {
    /// A record is empty, which Kafka's reader rejects.
    #[error("record {index} of the state machine's snapshot is empty")]
    Empty {
        /// The zero-based index of the record.
        index: u64,
    },
    /// A record is too large for a Kafka batch.
    #[error(
        "record {index} of the state machine's snapshot has {len} bytes, more than {}",
        SnapshotContent::MAX_RECORD_BYTES
    )]
    TooLarge {
        /// The zero-based index of the record.
        index: u64,
        /// Its size, in bytes.
        len: usize,
    },
    /// A control record has a field that is too long.
    #[error(transparent)]
    Control(#[from] EncodeError),
}

impl SnapshotContent {
    /// The size limit of a record, such that a batch of one record fits into Kafka's 8 MiB.
    pub const MAX_RECORD_BYTES: usize = (8 << 20) - 128;

    /// Encodes the snapshot batch by batch. `now_ms` supplies the timestamps, in milliseconds since
    /// 1970. The iterator ends after its first error.
    pub fn batches<R, C>(self, records: R, now_ms: C) -> ContentBatches<R::IntoIter, C>
    where
        R: IntoIterator<Item = Bytes>,
        C: FnMut() -> i64,
    {
        let header = ControlRecord::SnapshotHeader(SnapshotHeaderRecord {
            version: 0,
            last_contained_log_timestamp: self.last_contained_log_timestamp,
            unknown: Default::default(),
        });
        let first = std::iter::once(header).chain(self.control).collect();
        ContentBatches {
            epoch: self.id.epoch.0,
            records: records.into_iter().fuse(),
            held: None,
            now_ms,
            next: Next::First(first),
            end: 0,
            taken: 0,
        }
    }
}

/// A batch is closed before it becomes longer than this by a further record, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// A batch has no more records.
const BATCH_RECORDS: usize = 16 << 10;

/// See [`SnapshotContent::batches`].
pub struct ContentBatches<R, C> {
    epoch: i32,
    records: Fuse<R>,
    /// A record that did not fit into the batch before.
    held: Option<Bytes>,
    now_ms: C,
    next: Next,
    /// The offset of the next record.
    end: i64,
    /// How many data records there were.
    taken: u64,
}

enum Next {
    First(Vec<ControlRecord>),
    Data,
    Nothing,
}

impl<R: Iterator<Item = Bytes>, C: FnMut() -> i64> Iterator for ContentBatches<R, C> {
    type Item = Result<Bytes, ContentError>;

    fn next(&mut self) -> Option<Self::Item> {
        let batch = match std::mem::replace(&mut self.next, Next::Nothing) {
            Next::First(control) => {
                self.next = Next::Data;
                self.control(&control)
            }
            Next::Data => self.gather().and_then(|values| match values.is_empty() {
                true => self.control(&[ControlRecord::SnapshotFooter(SnapshotFooterRecord {
                    version: 0,
                    unknown: Default::default(),
                })]),
                false => {
                    self.next = Next::Data;
                    Ok(self.data(&values))
                }
            }),
            Next::Nothing => return None,
        };
        if batch.is_err() {
            self.next = Next::Nothing;
        }
        Some(batch)
    }
}

impl<R: Iterator<Item = Bytes>, C: FnMut() -> i64> ContentBatches<R, C> {
    /// The values of the next data batch; none if there are no more.
    fn gather(&mut self) -> Result<Vec<Bytes>, ContentError> {
        let mut values = Vec::new();
        let mut len = HEADER_LEN;
        while values.len() < BATCH_RECORDS {
            let Some(value) = self.held.take().or_else(|| self.records.next()) else { break };
            let index = self.taken;
            if value.is_empty() {
                return Err(ContentError::Empty { index });
            }
            if value.len() > SnapshotContent::MAX_RECORD_BYTES {
                return Err(ContentError::TooLarge { index, len: value.len() });
            }
            let delta = i32::try_from(values.len()).unwrap_or(i32::MAX);
            len += record_len(delta, value.len());
            if len > BATCH_BYTES && !values.is_empty() {
                self.held = Some(value);
                break;
            }
            self.taken += 1;
            values.push(value);
        }
        Ok(values)
    }

    fn data(&mut self, values: &[Bytes]) -> Bytes {
        let batch = encode_data(self.end, self.epoch, (self.now_ms)(), values);
        self.advance(values.len());
        batch
    }

    fn control(&mut self, records: &[ControlRecord]) -> Result<Bytes, ContentError> {
        let batch = encode_control(self.end, self.epoch, (self.now_ms)(), records)?;
        self.advance(records.len());
        Ok(batch)
    }

    fn advance(&mut self, records: usize) {
        self.end = self.end.saturating_add(i64::try_from(records).unwrap_or(i64::MAX));
    }
}

impl<R, C> fmt::Debug for ContentBatches<R, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ContentBatches of epoch {} at {}", self.epoch, self.end)
    }
}
