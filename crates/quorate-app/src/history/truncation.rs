//! Ends a history at an offset.

use bytes::Bytes;
use quorate_core::Offset;
use quorate_driver::CommittedBatch;
use quorate_wire::batch::{Batch, encode_data};

use super::{BEGIN, END, PREFIX_LEN, add_part, kind, log_batch, parse, position};
use crate::record::{Body, Record};

/// Rewrites the records of a history, so that it has only the commands below an offset.
///
/// No later position remains, not even the start of an earlier recovery. Otherwise a state on disk
/// that has the dropped commands would count as being within the history.
#[derive(Debug, Default)]
pub struct Truncation {
    end: Offset,
    /// The offset of the innermost snapshot so far.
    base: Offset,
    /// The highest offset in the histories that are kept.
    reached: Offset,
    /// The number of histories that are kept and have not ended.
    depth: usize,
    parts: Vec<u8>,
    dropped: u64,
}

/// The reason why a history cannot end at an offset.
#[derive(Debug, PartialEq, Eq)]
pub enum TruncationError {
    /// The history starts with a snapshot at this later offset.
    StartsAt(Offset),
    /// The log ends at this earlier offset, or an earlier recovery ended it there.
    EndsAt(Offset),
    /// A record is invalid.
    Damaged(String),
}

impl Truncation {
    /// Drops the record at `end` and all later ones.
    pub fn new(end: Offset) -> Truncation {
        Truncation { end, ..Truncation::default() }
    }

    /// The number of commands dropped so far.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Takes the next records of the history, and returns those that replace them.
    pub fn rewrite(&mut self, records: Vec<Bytes>) -> Result<Vec<Bytes>, TruncationError> {
        let mut kept = Vec::new();
        for record in records {
            match kind(&record) {
                Some(BEGIN) => {
                    let invalid = || TruncationError::Damaged("a position is invalid".to_owned());
                    self.base = position(&record[PREFIX_LEN..]).ok_or_else(invalid)?.offset;
                    if self.base <= self.end {
                        self.reached = self.reached.max(self.base);
                        self.depth += 1;
                        kept.push(record);
                    }
                }
                _ if self.base > self.end => return Err(TruncationError::StartsAt(self.base)),
                None => kept.push(record),
                Some(END) if self.depth == 0 => {}
                Some(END) if self.depth == 1 && self.reached < self.end => {
                    return Err(TruncationError::EndsAt(self.reached));
                }
                Some(END) => {
                    self.depth -= 1;
                    kept.push(record);
                }
                Some(_) => {
                    let batch = self.on_part(&record).map_err(TruncationError::Damaged)?;
                    kept.extend(batch.iter().flat_map(log_batch));
                }
            }
        }
        Ok(kept)
    }

    /// Returns what remains of a batch, once it is complete.
    fn on_part(&mut self, record: &[u8]) -> Result<Option<Batch>, String> {
        let Some(batch) = add_part(&mut self.parts, record)? else { return Ok(None) };
        self.reached = self.reached.max(Offset(batch.end_offset()));
        if batch.end_offset() <= self.end.0 {
            return Ok(Some(batch));
        }
        let Some(batch) = CommittedBatch::new(batch) else { return Ok(None) };
        let (base, mut values) = (batch.base_offset().0, Vec::new());
        for ((offset, value), expected) in batch.records().zip(base..=i64::MAX) {
            if offset >= self.end {
                self.dropped += u64::from(is_command(value));
            } else if offset.0 == expected && !value.is_empty() {
                values.push(Bytes::copy_from_slice(value));
            } else {
                return Err(format!("the record at offset {offset} is invalid"));
            }
        }
        if values.is_empty() {
            return Ok(None);
        }
        // Commands are applied one at a time, and these keep their offsets, epoch and timestamp.
        parse(&encode_data(base, batch.epoch().0, batch.timestamp(), &values)).map(Some)
    }
}

fn is_command(record: &[u8]) -> bool {
    Record::parse(record)
        .is_ok_and(|it| matches!(it.body, Body::Command(_) | Body::SessionCommand { .. }))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, OffsetAndEpoch};

    use super::*;
    use crate::history::{begin, end};

    /// A snapshot at `base`, and a batch with one record for each of the letters.
    fn history(base: i64, snapshot: &[Bytes], letters: &str) -> Vec<Bytes> {
        let mut records = vec![begin(OffsetAndEpoch::new(Offset(base), Epoch(3)))];
        records.extend_from_slice(snapshot);
        let values: Vec<_> = letters.bytes().map(|letter| Bytes::from(vec![letter])).collect();
        if !values.is_empty() {
            records.extend(log_batch(&parse(&encode_data(base, 4, 1234, &values)).unwrap()));
        }
        records.push(end());
        records
    }

    #[test]
    fn a_nested_history_ends_at_any_offset_of_its_logs() {
        let inner = |letters| history(10, &[Bytes::from_static(b"state")], letters);
        let outer = |letters| history(100, &inner("abc"), letters);
        for (offset, expected) in [
            (9, Err(TruncationError::StartsAt(Offset(10)))),
            (10, Ok(inner(""))),
            (12, Ok(inner("ab"))),
            (13, Ok(inner("abc"))),
            (14, Err(TruncationError::EndsAt(Offset(13)))),
            (100, Ok(outer(""))),
            (101, Ok(outer("d"))),
            (102, Ok(outer("de"))),
            (103, Err(TruncationError::EndsAt(Offset(102)))),
        ] {
            assert_eq!(Truncation::new(Offset(offset)).rewrite(outer("de")), expected, "{offset}");
        }
    }
}
