//! Record batches (magic 2), as stored in logs and snapshots and sent in Fetch responses.
//!
//! ```text
//!  0 baseOffset            int64    23 lastOffsetDelta  int32
//!  8 batchLength           int32    27 baseTimestamp    int64
//! 12 partitionLeaderEpoch  int32    35 maxTimestamp     int64
//! 16 magic                 int8     43 producerId       int64
//! 17 crc                   uint32   51 producerEpoch    int16
//! 21 attributes            int16    53 baseSequence     int32
//!                                   57 recordCount      int32   61 records
//! ```
//!
//! `batchLength` counts from byte 12, and the CRC covers byte 21 to the end. [`Batch::parse`]
//! validates both. Records are read in place, without copying.

use bytes::Bytes;
use thiserror::Error;

use crate::control::ControlRecord;
use crate::crc::crc32c;
use crate::error::DecodeError;

mod builder;
mod records;

pub use builder::{control_batch_len, data_batch_len, encode_control, encode_data, record_len};
pub use records::{Header, Headers, RecordView, Records};

/// The size of a batch header in bytes.
pub const HEADER_LEN: usize = 61;

/// What batchLength does not count.
const LENGTH_BASE: usize = 12;

const MAGIC: i8 = 2;
const CRC_FROM: usize = 21;

const COMPRESSION_MASK: i16 = 0x07;
const LOG_APPEND_TIME: i16 = 0x08;
const CONTROL: i16 = 0x20;

/// An error in a batch or in one of its records.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BatchError {
    /// The batch is truncated. This is expected at the end of a Fetch response, and at the end of a
    /// log after a crash.
    #[error("truncated batch: expected {needed} bytes, found {available}")]
    Incomplete {
        /// The size of the batch, or of a header if the header is also truncated.
        needed: usize,
        /// The number of bytes available.
        available: usize,
    },
    /// `batchLength` is too small to hold a header.
    #[error("batchLength {length} is below the minimum batch size")]
    TooSmall {
        /// The stored `batchLength`.
        length: i32,
    },
    /// The batch format is not version 2.
    #[error("unsupported magic {magic} (expected 2)")]
    BadMagic {
        /// The stored magic byte.
        magic: i8,
    },
    /// The checksum does not match, so the batch is corrupt.
    #[error("stored CRC {stored:#010x}, computed {computed:#010x}")]
    BadCrc {
        /// The CRC in the header.
        stored: u32,
        /// The CRC computed from the contents.
        computed: u32,
    },
    /// The offsets are negative or overflow.
    #[error("invalid offset range: base offset {base}, lastOffsetDelta {delta}")]
    Offsets {
        /// baseOffset.
        base: i64,
        /// lastOffsetDelta.
        delta: i32,
    },
    /// recordCount is negative.
    #[error("recordCount {count} is negative")]
    Count {
        /// recordCount.
        count: i32,
    },
    /// The records are compressed. Differs from Kafka: compression is unsupported, because KRaft
    /// never writes compressed batches.
    #[error("the records are compressed with {0}")]
    Compressed(Compression),
    /// A record cannot be decoded.
    #[error("record {index} at byte {position}: {reason}")]
    Record {
        /// The zero-based index of the record.
        index: usize,
        /// The record's byte position in the batch.
        position: usize,
        /// The cause of the error.
        reason: &'static str,
    },
    /// Bytes are left after the last record.
    #[error("{left} bytes are left after the last of {count} records")]
    Surplus {
        /// The number of trailing bytes.
        left: usize,
        /// recordCount.
        count: i32,
    },
    /// The batch is well formed, but would crash Kafka's Raft reader. See [`Batch::raft_check`].
    #[error("record {index} is not allowed in a metadata log: {reason}")]
    NotRaft {
        /// The zero-based index of the record.
        index: usize,
        /// The rule that the record violates.
        reason: &'static str,
    },
    /// A control record cannot be decoded.
    #[error("control record {index}: {source}")]
    Control {
        /// The zero-based index of the record.
        index: usize,
        /// The cause of the error.
        source: DecodeError,
    },
}

/// The compression codec of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// Uncompressed.
    None,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
    /// An unknown codec id.
    Unknown(u8),
}

impl core::fmt::Display for Compression {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Compression::None => f.write_str("none"),
            Compression::Gzip => f.write_str("gzip"),
            Compression::Snappy => f.write_str("snappy"),
            Compression::Lz4 => f.write_str("lz4"),
            Compression::Zstd => f.write_str("zstd"),
            Compression::Unknown(code) => write!(f, "codec {code}"),
        }
    }
}

/// A batch header. Parsing validates its length, magic, offsets and count, but not its CRC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record.
    pub base_offset: i64,
    /// The length from byte 12 to the end; at least 49.
    pub batch_length: i32,
    /// The epoch of the leader that wrote the batch.
    pub partition_leader_epoch: i32,
    /// Always 2.
    pub magic: i8,
    /// CRC-32C of byte 21 to the end.
    pub crc: u32,
    /// Compression and the bits for timestamps, transactions and control records.
    pub attributes: i16,
    /// The last record's offset minus the base offset.
    pub last_offset_delta: i32,
    /// The first record's timestamp, in Unix milliseconds.
    pub base_timestamp: i64,
    /// The largest record timestamp, in Unix milliseconds.
    pub max_timestamp: i64,
    /// -1 in metadata logs.
    pub producer_id: i64,
    /// -1 in metadata logs.
    pub producer_epoch: i16,
    /// -1 in metadata logs.
    pub base_sequence: i32,
    /// The number of records.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses a batch header. `bytes` does not need to include the records.
    ///
    /// # Errors
    /// If the length, magic, offsets or count are invalid. A truncated header returns
    /// [`BatchError::Incomplete`], unless its length or magic is already known to be invalid.
    pub fn parse(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
        let incomplete = BatchError::Incomplete { needed: HEADER_LEN, available: bytes.len() };
        let Some(batch_length) = field(bytes, 8).map(i32::from_be_bytes) else {
            return Err(incomplete);
        };
        if total_len(batch_length).is_none_or(|len| len < HEADER_LEN) {
            return Err(BatchError::TooSmall { length: batch_length });
        }
        let Some(magic) = field(bytes, 16).map(i8::from_be_bytes) else {
            return Err(incomplete);
        };
        if magic != MAGIC {
            return Err(BatchError::BadMagic { magic });
        }
        let header = Self::fields(bytes).ok_or(incomplete)?;
        let (base, delta) = (header.base_offset, header.last_offset_delta);
        let end = base.checked_add(delta.into()).and_then(|last| last.checked_add(1));
        if base < 0 || delta < 0 || end.is_none() {
            return Err(BatchError::Offsets { base, delta });
        }
        if header.record_count < 0 {
            return Err(BatchError::Count { count: header.record_count });
        }
        Ok(header)
    }

    fn fields(bytes: &[u8]) -> Option<BatchHeader> {
        Some(BatchHeader {
            base_offset: field(bytes, 0).map(i64::from_be_bytes)?,
            batch_length: field(bytes, 8).map(i32::from_be_bytes)?,
            partition_leader_epoch: field(bytes, 12).map(i32::from_be_bytes)?,
            magic: field(bytes, 16).map(i8::from_be_bytes)?,
            crc: field(bytes, 17).map(u32::from_be_bytes)?,
            attributes: field(bytes, 21).map(i16::from_be_bytes)?,
            last_offset_delta: field(bytes, 23).map(i32::from_be_bytes)?,
            base_timestamp: field(bytes, 27).map(i64::from_be_bytes)?,
            max_timestamp: field(bytes, 35).map(i64::from_be_bytes)?,
            producer_id: field(bytes, 43).map(i64::from_be_bytes)?,
            producer_epoch: field(bytes, 51).map(i16::from_be_bytes)?,
            base_sequence: field(bytes, 53).map(i32::from_be_bytes)?,
            record_count: field(bytes, 57).map(i32::from_be_bytes)?,
        })
    }

    /// The size of the whole batch.
    pub fn total_len(&self) -> usize {
        total_len(self.batch_length).expect("parse has checked it")
    }

    /// The offset of the last record.
    pub fn last_offset(&self) -> i64 {
        self.base_offset + i64::from(self.last_offset_delta)
    }

    /// The offset after the last record.
    pub fn end_offset(&self) -> i64 {
        self.last_offset() + 1
    }

    /// Whether this is a control batch.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// The compression codec.
    pub fn compression(&self) -> Compression {
        match self.attributes & COMPRESSION_MASK {
            0 => Compression::None,
            1 => Compression::Gzip,
            2 => Compression::Snappy,
            3 => Compression::Lz4,
            4 => Compression::Zstd,
            other => Compression::Unknown(u8::try_from(other).unwrap_or(u8::MAX)),
        }
    }

    /// Whether the timestamp type is LogAppendTime, in which case all records use `max_timestamp`.
    pub fn is_log_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME != 0
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// `None` if no batch can have this length.
fn total_len(batch_length: i32) -> Option<usize> {
    usize::try_from(batch_length).ok()?.checked_add(LENGTH_BASE)
}

/// A complete record batch. Its CRC is verified unless it came from [`Batch::parse_unchecked`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

impl Batch {
    /// Parses the first batch in `bytes` without copying, and returns it with the remaining bytes.
    ///
    /// # Errors
    /// If the batch is truncated, or its header or CRC is invalid. The records are not validated.
    pub fn parse(bytes: &Bytes) -> Result<(Batch, Bytes), BatchError> {
        let (batch, rest) = Batch::parse_unchecked(bytes)?;
        let (stored, computed) = (batch.header.crc, batch.computed_crc());
        match stored == computed {
            true => Ok((batch, rest)),
            false => Err(BatchError::BadCrc { stored, computed }),
        }
    }

    /// Like [`Batch::parse`], but skips the CRC check so that tools can display corrupt batches.
    ///
    /// # Errors
    /// If the batch is truncated or its header is invalid.
    pub fn parse_unchecked(bytes: &Bytes) -> Result<(Batch, Bytes), BatchError> {
        let header = BatchHeader::parse(bytes)?;
        let needed = header.total_len();
        if needed > bytes.len() {
            return Err(BatchError::Incomplete { needed, available: bytes.len() });
        }
        let mut whole = bytes.clone();
        let rest = whole.split_off(needed);
        Ok((Batch { header, bytes: whole }, rest))
    }

    fn computed_crc(&self) -> u32 {
        crc32c(self.bytes.get(CRC_FROM..).unwrap_or_default())
    }

    /// The batch header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The encoded batch, including its header.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The encoded batch, including its header.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// The offset of the first record.
    pub fn base_offset(&self) -> i64 {
        self.header.base_offset
    }

    /// The offset of the last record.
    pub fn last_offset(&self) -> i64 {
        self.header.last_offset()
    }

    /// The offset after the last record.
    pub fn end_offset(&self) -> i64 {
        self.header.end_offset()
    }

    /// The epoch of the leader that wrote the batch.
    pub fn leader_epoch(&self) -> i32 {
        self.header.partition_leader_epoch
    }

    /// Whether this is a control batch.
    pub fn is_control(&self) -> bool {
        self.header.is_control()
    }

    /// The compression codec.
    pub fn compression(&self) -> Compression {
        self.header.compression()
    }

    /// The record count in the header.
    pub fn record_count(&self) -> i32 {
        self.header.record_count
    }

    /// The first record's timestamp, in Unix milliseconds.
    pub fn base_timestamp(&self) -> i64 {
        self.header.base_timestamp
    }

    /// The largest record timestamp, in Unix milliseconds.
    pub fn max_timestamp(&self) -> i64 {
        self.header.max_timestamp
    }

    /// Iterates over the records, stopping after the first error. Trailing bytes are reported as a
    /// final error.
    ///
    /// # Errors
    /// If the records are compressed.
    pub fn records(&self) -> Result<Records<'_>, BatchError> {
        match self.compression() {
            Compression::None => Ok(Records::new(self)),
            other => Err(BatchError::Compressed(other)),
        }
    }

    /// Checks that Kafka's Raft reader accepts the batch. A Java node exits at the first record
    /// that its reader rejects, committed or not, so never append a batch that fails this check.
    ///
    /// Differs from Kafka: compression, trailing bytes and non-increasing offsets are also
    /// rejected. KRaft never writes them.
    ///
    /// # Errors
    /// The first violation found.
    pub fn raft_check(&self) -> Result<(), BatchError> {
        if self.record_count() == 0 {
            return Err(BatchError::NotRaft { index: 0, reason: "the batch is empty" });
        }
        let mut next_delta: i32 = 0;
        let mut records = self.records()?;
        // In a data batch, a plain record meets all rules below.
        while !self.is_control() && records.next_plain().is_some() {
            next_delta += 1;
        }
        for (index, record) in (next_delta.cast_unsigned() as usize..).zip(records) {
            let record = record?;
            let refuse = |reason| Err(BatchError::NotRaft { index, reason });
            if record.offset_delta < next_delta
                || record.offset_delta > self.header.last_offset_delta
            {
                return refuse("offsets do not ascend within the batch");
            }
            next_delta = record.offset_delta.saturating_add(1);
            if record.timestamp_delta != 0 {
                return refuse("a timestamp delta other than 0");
            }
            if record.raw_headers() != [0] {
                return refuse("headers");
            }
            match (self.is_control(), record.key, record.value) {
                (false, Some(_), _) => return refuse("a key"),
                (false, None, None) => return refuse("no value"),
                (true, None, _) => return refuse("a control record without a key"),
                (true, _, None) => return refuse("a control record without a value"),
                (_, _, Some([])) => return refuse("an empty value"),
                (true, Some(_), Some(_)) => {
                    self.control_record(index, &record)?;
                }
                (false, None, Some(_)) => {}
            }
        }
        Ok(())
    }

    fn control_record(
        &self,
        index: usize,
        record: &RecordView<'_>,
    ) -> Result<ControlRecord, BatchError> {
        let value = self.bytes.slice_ref(record.value.unwrap_or_default());
        ControlRecord::decode(record.key.unwrap_or_default(), value)
            .map_err(|source| BatchError::Control { index, source })
    }
}

/// Decodes a batch's control records with their offsets. Returns an empty list for a data batch.
///
/// # Errors
/// If the batch is compressed, or a record cannot be decoded.
pub fn control_records(batch: &Batch) -> Result<Vec<(i64, ControlRecord)>, BatchError> {
    let mut found = Vec::new();
    if batch.is_control() {
        for (index, record) in batch.records()?.enumerate() {
            let record = record?;
            found.push((record.offset, batch.control_record(index, &record)?));
        }
    }
    Ok(found)
}

/// Iterates over the batches in `bytes`, stopping after the first error.
pub fn batches(bytes: Bytes) -> Batches {
    Batches { rest: bytes, position: 0 }
}

/// See [`batches`].
#[derive(Debug, Clone)]
pub struct Batches {
    rest: Bytes,
    position: usize,
}

impl Batches {
    /// The byte position of the next batch or, after an error, of the invalid batch.
    pub fn position(&self) -> usize {
        self.position
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let parsed = Batch::parse(&self.rest);
        match parsed {
            Ok((batch, rest)) => {
                self.position += batch.bytes.len();
                self.rest = rest;
                Some(Ok(batch))
            }
            Err(error) => {
                self.rest = Bytes::new();
                Some(Err(error))
            }
        }
    }
}
