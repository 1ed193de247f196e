//! A cursor over the bytes of one message.

use bytes::{Buf, Bytes};

use super::{Ctx, MAX_ARRAY_ELEMENTS, MAX_STRING_LEN, MAX_TAGS, Wire};
use crate::error::{DecodeError, DecodeErrorKind};

/// How many bytes of elements a byte of input may become, and what is free beyond that. Elements as
/// senders really fill them become three times as large at most, empty ones up to 24 times.
const BUDGET_FACTOR: usize = 16;
const BUDGET_FREE: usize = 64 * 1024;

/// A bounds-checked cursor for decoding a message.
#[derive(Debug)]
pub struct Reader {
    bytes: Bytes,
    position: usize,
    /// Where reading stops: the end of the bytes, or of the tagged field at hand.
    end: usize,
    /// How much memory elements may still take.
    budget: usize,
}

impl Reader {
    /// Reads from the start of `bytes`.
    pub fn new(bytes: Bytes) -> Reader {
        let end = bytes.len();
        let budget = end.saturating_mul(BUDGET_FACTOR).saturating_add(BUDGET_FREE);
        Reader { bytes, position: 0, end, budget }
    }

    /// Sets the memory that the array elements and unknown tags read from now on may take. The
    /// default is 16 times the size of the input.
    pub fn set_budget(&mut self, bytes: usize) {
        self.budget = bytes;
    }

    /// Returns the unread bytes.
    pub fn into_rest(mut self) -> Bytes {
        self.bytes.advance(self.position);
        self.bytes
    }

    /// The number of bytes remaining.
    pub fn left(&self) -> usize {
        self.end - self.position
    }

    /// Creates an error at the current position.
    pub fn error(&self, kind: DecodeErrorKind) -> DecodeError {
        DecodeError::new(kind, self.position)
    }

    /// Creates the error for a null in a non-nullable field.
    pub fn null(&self) -> DecodeError {
        self.error(DecodeErrorKind::Null)
    }

    /// Creates the error for a tag that `version` does not define.
    pub fn tag_not_in_version(&self, tag: u32, version: i16) -> DecodeError {
        self.error(DecodeErrorKind::TagNotInVersion { tag, version })
    }

    /// Reads `N` bytes.
    ///
    /// # Errors
    /// If too few bytes remain.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let found = self.bytes.get(self.position..self.end).and_then(<[u8]>::first_chunk);
        let found = *found.ok_or_else(|| self.truncated(N))?;
        self.position += N;
        Ok(found)
    }

    /// Reads `len` bytes without copying them.
    ///
    /// # Errors
    /// If too few bytes remain.
    pub fn take(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        let from = self.advance(len)?;
        Ok(self.bytes.slice(from..self.position))
    }

    /// Skips `len` bytes.
    ///
    /// # Errors
    /// If too few bytes remain.
    pub fn skip(&mut self, len: usize) -> Result<(), DecodeError> {
        self.advance(len).map(|_| ())
    }

    /// Reads an unsigned varint of up to five bytes. Accepts non-minimal encodings, as Kafka does.
    ///
    /// # Errors
    /// If the varint is unterminated or overflows 32 bits.
    #[inline]
    pub fn uvarint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array()?;
            let bits = u32::from(byte & 0x7f);
            if shift == 28 && byte > 0x0f {
                return Err(self.error(DecodeErrorKind::VarintTooLong));
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.error(DecodeErrorKind::VarintTooLong))
    }

    /// The length of an array or byte field; absent for null.
    ///
    /// # Errors
    /// If the length itself does not decode.
    #[inline]
    pub(super) fn length(&mut self, ctx: Ctx) -> Result<Option<usize>, DecodeError> {
        if ctx.flexible {
            let len = self.uvarint()?;
            return Ok(len.checked_sub(1).map(|len| usize::try_from(len).unwrap_or(usize::MAX)));
        }
        // Any negative length means null, as for Java.
        Ok(usize::try_from(i32::from_be_bytes(self.array()?)).ok())
    }

    /// Reads an array length, or `None` for null. Each element needs at least one remaining byte.
    ///
    /// # Errors
    /// If the length is malformed, or exceeds [`MAX_ARRAY_ELEMENTS`] or the remaining bytes.
    #[inline]
    pub fn array_length(&mut self, ctx: Ctx) -> Result<Option<usize>, DecodeError> {
        let Some(count) = self.length(ctx)? else { return Ok(None) };
        if count > MAX_ARRAY_ELEMENTS {
            return Err(self.error(DecodeErrorKind::TooManyElements { count }));
        }
        if count > self.left() {
            return Err(self.truncated(count));
        }
        Ok(Some(count))
    }

    /// A string; absent for null.
    pub(super) fn string(&mut self, ctx: Ctx) -> Result<Option<String>, DecodeError> {
        let len = match ctx.flexible {
            true => self.length(ctx)?,
            false => usize::try_from(i16::from_be_bytes(self.array()?)).ok(),
        };
        let Some(len) = len else { return Ok(None) };
        if len > MAX_STRING_LEN {
            return Err(self.error(DecodeErrorKind::StringTooLong { len }));
        }
        let from = self.advance(len)?;
        let text = self.bytes.get(from..self.position).map(core::str::from_utf8);
        match text {
            Some(Ok(text)) => Ok(Some(text.to_owned())),
            _ => Err(DecodeError::new(DecodeErrorKind::Utf8, from)),
        }
    }

    /// Takes the memory of one element off the budget.
    #[inline]
    pub(super) fn charge(&mut self, size: usize) -> Result<(), DecodeError> {
        self.budget = self
            .budget
            .checked_sub(size)
            .ok_or_else(|| DecodeError::new(DecodeErrorKind::Memory, self.position))?;
        Ok(())
    }

    /// Reads the number of tagged fields.
    ///
    /// # Errors
    /// If the count exceeds [`MAX_TAGS`] or the remaining bytes.
    #[inline]
    pub fn tag_count(&mut self) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.uvarint()?).unwrap_or(usize::MAX);
        if count > MAX_TAGS {
            return Err(self.error(DecodeErrorKind::TooManyTags { count }));
        }
        match count > self.left() {
            true => Err(self.truncated(count)),
            false => Ok(count),
        }
    }

    /// Reads the tag and size of a tagged field.
    ///
    /// # Errors
    /// If either is malformed, or the size exceeds the remaining bytes.
    pub fn tag(&mut self) -> Result<(u32, usize), DecodeError> {
        let tag = self.uvarint()?;
        let size = usize::try_from(self.uvarint()?).unwrap_or(usize::MAX);
        match size > self.left() {
            true => Err(self.truncated(size)),
            false => Ok((tag, size)),
        }
    }

    /// Reads the value of a known tagged field, which must occupy exactly `size` bytes.
    ///
    /// Differs from Kafka, which ignores the declared size of a known tag.
    ///
    /// # Errors
    /// If the value is malformed or its size differs from `size`.
    pub fn tagged<T: Wire>(&mut self, ctx: Ctx, tag: u32, size: usize) -> Result<T, DecodeError> {
        let outer = self.end;
        if size > self.left() {
            return Err(self.truncated(size));
        }
        self.end = self.position + size;
        let value = T::read(ctx, self).map_err(|error| match error.kind {
            DecodeErrorKind::Truncated { .. } => {
                DecodeError { kind: DecodeErrorKind::TagSize { tag }, ..error }
            }
            _ => error,
        })?;
        if self.left() > 0 {
            return Err(self.error(DecodeErrorKind::TagSize { tag }));
        }
        self.end = outer;
        Ok(value)
    }

    fn advance(&mut self, len: usize) -> Result<usize, DecodeError> {
        if len > self.left() {
            return Err(self.truncated(len));
        }
        let from = self.position;
        self.position += len;
        Ok(from)
    }

    #[cold]
    fn truncated(&self, needed: usize) -> DecodeError {
        self.error(DecodeErrorKind::Truncated { needed, left: self.left() })
    }
}
