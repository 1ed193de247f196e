//! The records of a batch, read where they lie.
//!
//! ```text
//! length varint, of what follows; attributes int8; timestampDelta varlong; offsetDelta varint;
//! keyLength varint (-1 for null), key; valueLength varint (-1 for null), value;
//! headerCount varint, headers: keyLength varint, key, valueLength varint (-1 for null), value
//! ```

use super::{Batch, BatchError, HEADER_LEN};

/// One record, borrowed from its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// The record's offset.
    pub offset: i64,
    /// The offset relative to the batch's base offset.
    pub offset_delta: i32,
    /// The timestamp, in Unix milliseconds.
    pub timestamp: i64,
    /// The timestamp relative to the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Unused by Kafka.
    pub attributes: i8,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    headers: &'a [u8],
    header_count: i32,
}

impl<'a> RecordView<'a> {
    /// Iterates over the headers, which were validated when the record was read.
    pub fn headers(&self) -> Headers<'a> {
        let mut cursor = Cursor { bytes: self.headers, position: 0 };
        // Past the count, which was read before.
        let _ = cursor.varint();
        Headers { cursor, left: self.header_count }
    }

    /// The number of headers.
    pub fn header_count(&self) -> i32 {
        self.header_count
    }

    /// The headers with their count, as they lie.
    pub(super) fn raw_headers(&self) -> &'a [u8] {
        self.headers
    }
}

/// A record header: a key and an optional value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header<'a> {
    /// The key; UTF-8 by convention.
    pub key: &'a [u8],
    /// The value.
    pub value: Option<&'a [u8]>,
}

/// See [`RecordView::headers`].
#[derive(Debug, Clone)]
pub struct Headers<'a> {
    cursor: Cursor<'a>,
    left: i32,
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        self.left = self.left.checked_sub(1).filter(|left| *left >= 0)?;
        self.cursor.header().ok()
    }
}

/// See [`Batch::records`].
#[derive(Debug, Clone)]
pub struct Records<'a> {
    batch: &'a Batch,
    cursor: Cursor<'a>,
    index: usize,
    /// How many are still to come; -1 once all is said.
    left: i32,
}

impl<'a> Records<'a> {
    pub(super) fn new(batch: &'a Batch) -> Records<'a> {
        Records {
            batch,
            cursor: Cursor { bytes: batch.bytes(), position: HEADER_LEN },
            index: 0,
            left: batch.record_count(),
        }
    }

    /// Like [`Iterator::next`], but faster, for only the offset and the value. Null counts as empty.
    #[inline(always)]
    pub fn next_value(&mut self) -> Option<Result<(i64, &'a [u8]), BatchError>> {
        if let Some(plain) = self.next_plain() {
            return Some(Ok(plain));
        }
        Some(self.next()?.map(|record| (record.offset, record.value.unwrap_or_default())))
    }

    /// Reads the next record only if it has the form in which KRaft writes data: its index as its
    /// offset delta, a value that is not empty, and nothing else. Returns its offset and value.
    #[inline(always)]
    pub(super) fn next_plain(&mut self) -> Option<(i64, &'a [u8])> {
        const NULL: u8 = 1;
        let (length, rest) = small_varint(self.cursor.rest())?;
        let (body, rest) = rest.split_at_checked(length as usize)?;
        // The attributes and the timestamp delta come first, and the number of headers last.
        let [0, 0, body @ .., 0] = body else { return None };
        let (delta, [NULL, body @ ..]) = small_varint(body)? else { return None };
        let (value_len @ 1.., value) = small_varint(body)? else { return None };
        let header = self.batch.header();
        let is_next = self.left > 0
            && delta as usize == self.index
            && delta.cast_signed() <= header.last_offset_delta;
        if !is_next || value.len() != value_len as usize {
            return None;
        }
        let offset = header.base_offset.checked_add(delta.into())?;
        self.cursor.position = self.cursor.bytes.len() - rest.len();
        self.index += 1;
        self.left -= 1;
        Some((offset, value))
    }

    fn record(&mut self) -> Result<RecordView<'a>, BatchError> {
        let start = self.cursor.position;
        read_record(self.batch, &mut self.cursor).map_err(|reason| BatchError::Record {
            index: self.index,
            position: start,
            reason,
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordView<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.left {
            ..0 => None,
            0 => {
                self.left = -1;
                let count = self.batch.record_count();
                match self.cursor.left() {
                    0 => None,
                    left => Some(Err(BatchError::Surplus { left, count })),
                }
            }
            _ => {
                let record = self.record();
                self.index += 1;
                self.left = if record.is_ok() { self.left - 1 } else { -1 };
                Some(record)
            }
        }
    }
}

/// Splits off a varint that has at most three bytes and is not negative.
#[inline(always)]
fn small_varint(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let bits = |byte: &u8| u32::from(byte & 0x7f);
    let (zigzag, rest) = match bytes {
        [low @ 0..0x80, rest @ ..] => (bits(low), rest),
        [low, high @ 0..0x80, rest @ ..] => (bits(low) | bits(high) << 7, rest),
        [low, middle, high @ 0..0x80, rest @ ..] => {
            (bits(low) | bits(middle) << 7 | bits(high) << 14, rest)
        }
        _ => return None,
    };
    (zigzag & 1 == 0).then_some((zigzag >> 1, rest))
}

type Reason = &'static str;

fn read_record<'a>(batch: &Batch, outer: &mut Cursor<'a>) -> Result<RecordView<'a>, Reason> {
    let length = usize::try_from(outer.varint()?).map_err(|_| "negative record length")?;
    let mut cursor = Cursor { bytes: outer.take(length)?, position: 0 };
    let attributes = i8::from_be_bytes([cursor.byte()?]);
    let timestamp_delta = cursor.varlong()?;
    let offset_delta = cursor.varint()?;
    let key = cursor.nullable()?;
    let value = cursor.nullable()?;
    let headers = cursor.rest();
    let header_count = cursor.varint()?;
    if header_count < 0 {
        return Err("negative header count");
    }
    for _ in 0..header_count {
        cursor.header()?;
    }
    if cursor.left() > 0 {
        return Err("the record length does not match its contents");
    }
    let header = batch.header();
    let offset =
        header.base_offset.checked_add(offset_delta.into()).ok_or("offset out of range")?;
    let timestamp = match header.is_log_append_time() {
        true => header.max_timestamp,
        // Java's sum wraps too.
        false => header.base_timestamp.wrapping_add(timestamp_delta),
    };
    Ok(RecordView {
        offset,
        offset_delta,
        timestamp,
        timestamp_delta,
        attributes,
        key,
        value,
        headers,
        header_count,
    })
}

/// Reads off the front of a slice, and never past its end.
#[derive(Debug, Clone)]
struct Cursor<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Cursor<'a> {
    #[inline]
    fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.position..).unwrap_or_default()
    }

    fn left(&self) -> usize {
        self.rest().len()
    }

    fn byte(&mut self) -> Result<u8, Reason> {
        let byte = self.rest().first().copied().ok_or("truncated record")?;
        self.position += 1;
        Ok(byte)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], Reason> {
        let taken = self.rest().get(..len).ok_or("a length exceeds the remaining bytes")?;
        self.position += len;
        Ok(taken)
    }

    fn nullable(&mut self) -> Result<Option<&'a [u8]>, Reason> {
        match usize::try_from(self.varint()?) {
            // Any negative length is null, as for Java.
            Err(_) => Ok(None),
            Ok(len) => self.take(len).map(Some),
        }
    }

    fn header(&mut self) -> Result<Header<'a>, Reason> {
        let key = self.nullable()?.ok_or("a header has no key")?;
        Ok(Header { key, value: self.nullable()? })
    }

    #[inline]
    fn varint(&mut self) -> Result<i32, Reason> {
        let raw = self.unsigned(5)?;
        let raw = u32::try_from(raw).map_err(|_| "varint overflow")?;
        let magnitude = i32::try_from(raw >> 1).map_err(|_| "varint overflow")?;
        Ok(if raw & 1 == 0 { magnitude } else { !magnitude })
    }

    fn varlong(&mut self) -> Result<i64, Reason> {
        let raw = self.unsigned(10)?;
        let magnitude = i64::try_from(raw >> 1).map_err(|_| "varint overflow")?;
        Ok(if raw & 1 == 0 { magnitude } else { !magnitude })
    }

    #[inline]
    fn unsigned(&mut self, max_bytes: u32) -> Result<u64, Reason> {
        let mut value = 0u64;
        for index in 0..max_bytes {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            let shift = 7 * index;
            if bits.checked_shl(shift).is_none_or(|shifted| shifted >> shift != bits) {
                return Err("varint overflow");
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err("unterminated varint")
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::batch::encode_data;

    /// Counts the leading plain records, and compares each with the result of the full reader.
    fn count_plain(bytes: Bytes) -> usize {
        let Ok((batch, _)) = Batch::parse_unchecked(&bytes) else { return 0 };
        let mut plain = Records::new(&batch);
        let mut full = Records::new(&batch);
        while let Some((offset, value)) = plain.next_plain() {
            let record = full.next().unwrap().unwrap();
            assert_eq!((record.offset, record.value), (offset, Some(value)));
            assert_eq!((record.key, record.timestamp_delta, record.headers), (None, 0, &[0][..]));
            assert_eq!(usize::try_from(record.offset_delta), Ok(full.index - 1));
            assert!(!value.is_empty() && record.offset <= batch.last_offset());
        }
        let count = plain.index;
        assert!(plain.eq(full));
        count
    }

    #[test]
    fn a_plain_record_is_read_like_any_other() {
        let batch = |lens: &[usize]| {
            encode_data(7, 1, 0, &lens.iter().map(|len| vec![1; *len].into()).collect::<Vec<_>>())
        };
        assert_eq!(count_plain(batch(&[1, 57, 58, 63, 64, 8191, 8192, 1 << 20, 1])), 7);
        assert_eq!(count_plain(batch(&[1; 8200])), 8200);

        let valid = batch(&[1, 64, 2]);
        for at in 0..valid.len() {
            for byte in 0..=u8::MAX {
                count_plain([&valid[..at], &[byte], &valid[at + 1..]].concat().into());
            }
        }
    }
}
