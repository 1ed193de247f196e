//! The checksum of ChecksumLog. Nodes of different releases compare it, so it must never change.
//!
//! It covers records instead of batches, so a range can start and end inside a batch.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use quorate_core::Offset;
use quorate_storage::StorageError;
use quorate_wire::batch::{Batch, BatchError};
use quorate_wire::crc::crc32c;

/// The size of one read. A request ends with the batch that reaches this size.
pub(crate) const READ_BYTES: usize = 1 << 20;

/// The checksum of the records up to `end`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub(crate) end: Offset,
    pub(crate) crc: u32,
}

/// Computes the checksum of a prefix of `range`. `read` returns whole batches, starting with the
/// one that contains an offset, or none if the log no longer has that offset.
pub(crate) fn of(
    range: Range<Offset>,
    read: impl Fn(Offset) -> Result<Vec<Bytes>, StorageError>,
) -> Result<Checksum, String> {
    let (mut end, mut bytes_read, mut records) = (range.start, 0, Vec::new());
    let mut batches = Vec::new().into_iter();
    while end < range.end && bytes_read < READ_BYTES {
        if batches.as_slice().is_empty() {
            batches = read(end).map_err(|error| error.to_string())?.into_iter();
        }
        let Some(bytes) = batches.next() else { break };
        bytes_read += bytes.len();
        let batch_end = append(&bytes, end.0..range.end.0, &mut records);
        let batch_end = batch_end.map_err(|error| format!("the batch at offset {end}: {error}"))?;
        end = batch_end.clamp(end, range.end);
    }
    Ok(Checksum { end, crc: crc32c(&records) })
}

/// Appends the batch's records that are in `range`. Returns the end of the batch.
fn append(bytes: &Bytes, range: Range<i64>, out: &mut Vec<u8>) -> Result<Offset, BatchError> {
    let (batch, _) = Batch::parse(bytes)?;
    for record in batch.records()? {
        let record = record?;
        if range.contains(&record.offset) {
            out.put_i64(record.offset);
            out.put_i32(batch.leader_epoch());
            out.put_u8(batch.is_control().into());
            out.put_i64(record.timestamp);
            for field in [record.key, record.value] {
                out.put_u64(field.map_or(u64::MAX, |field| field.len() as u64));
                out.put_slice(field.unwrap_or_default());
            }
        }
    }
    Ok(Offset(batch.end_offset()))
}

#[cfg(test)]
mod tests {
    use quorate_wire::batch::encode_data;

    use super::*;

    /// Computes a checksum of a log that has `per_batch` records in each batch and each read.
    fn checksum(values: &[Bytes], per_batch: usize, range: Range<i64>) -> Checksum {
        let read = |from: Offset| {
            let index = usize::try_from(from.0).unwrap() / per_batch;
            let base = i64::try_from(index * per_batch).unwrap();
            let batch = values.chunks(per_batch).nth(index);
            Ok(Vec::from_iter(batch.map(|values| encode_data(base, 1, 7, values))))
        };
        of(Offset(range.start)..Offset(range.end), read).unwrap()
    }

    #[test]
    fn only_the_records_in_the_range_count() {
        let mut values: Vec<Bytes> = (0..12).map(|n| vec![n].into()).collect();
        let expected = checksum(&values, 1, 2..9);
        assert_eq!(expected.end, Offset(9));
        (values[1], values[9]) = ("before".into(), "after".into());
        assert_eq!(checksum(&values, 5, 2..9), expected);
        values[8] = "inside".into();
        assert_ne!(checksum(&values, 5, 2..9), expected);
    }

    #[test]
    fn a_request_covers_a_bounded_prefix() {
        let values = vec![Bytes::from(vec![0; READ_BYTES / 4]); 20];
        assert_eq!(checksum(&values, 2, 0..20).end, Offset(4));
        assert_eq!(checksum(&values, 2, 18..i64::MAX).end, Offset(20));
        assert_eq!(checksum(&values, 2, 30..40).end, Offset(30));
    }
}
