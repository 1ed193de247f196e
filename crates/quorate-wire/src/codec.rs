//! Kafka's encodings and the traits behind `#[derive(Wire)]` (KIP-482).
//!
//! Encoding takes two passes: [`Wire::wire_len`] validates the value and returns its exact size, so
//! [`Wire::write`] cannot fail. Decoding takes one pass, and byte fields share the input [`Bytes`].
//!
//! Memory use is proportional to the input. Each length is checked against the remaining bytes
//! before allocating, and decoded elements count against a budget.

use core::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};

use crate::error::{DecodeError, DecodeErrorKind, EncodeError};

mod pre_encoded;
mod reader;
mod tags;
mod values;
mod writer;

pub use pre_encoded::PreEncoded;
pub use reader::Reader;
pub use tags::UnknownTags;
pub use values::{Records, Uuid};
pub use writer::{Writer, tag_count_len, tag_len, uvarint_len};

/// Derives the encoding of a message or nested struct. Declare the fields in wire order. They
/// accept these `#[wire(...)]` attributes:
///
/// - `since = N`, `until = N`: the first and last version with the field, inclusive;
/// - `tag = N`: a tagged field, which is omitted when it has its default value;
/// - `default = EXPR`: the value of an absent field, instead of [`Default`];
/// - `ignorable`: omitted in versions that lack the field. Without this attribute, encoding a
///   non-default value at such a version fails;
/// - `nullable_since = N`: an [`Option`] that must not be null before version N;
/// - `never_flexible`: uses the non-compact encoding even in flexible versions;
/// - `name = "..."`: the JSON name, if it is not the field name in camel case;
/// - `unknown`: stores unknown tagged fields, which are otherwise dropped.
///
/// A top-level message also takes `versions = A..=B`, `flexible = A..` and `key = N` on the struct.
/// Field versions refer to the enclosing message. The derived [`Default`] uses the schema defaults.
pub use quorate_wire_derive::Wire;

/// The maximum number of elements in an array, as in Kafka 4.4.
pub const MAX_ARRAY_ELEMENTS: usize = 1_000_000;

/// The maximum number of tagged fields in a struct, as in Kafka 4.4.
pub const MAX_TAGS: usize = 10_000;

/// The maximum length of a string in UTF-8 bytes. It also applies to compact strings.
pub const MAX_STRING_LEN: usize = 32_767;

/// What is reserved for what surrounds the records in a vectored write; it grows beyond if it must.
pub(crate) const HEAD_CAPACITY: usize = 1024;

/// The version that a message is encoded at; nested structs share their message's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ctx {
    /// The message's version.
    pub version: i16,
    /// Whether lengths are compact and structs end in tagged fields.
    pub flexible: bool,
}

impl Ctx {
    /// Returns the same version with the non-flexible encoding.
    pub fn rigid(self) -> Ctx {
        Ctx { flexible: false, ..self }
    }
}

/// A value with a Kafka wire encoding.
pub trait Wire: Sized {
    /// The exact size in bytes.
    ///
    /// # Errors
    /// If the value cannot be represented at this version, or exceeds a size limit.
    fn wire_len(&self, ctx: Ctx) -> Result<usize, EncodeError>;

    /// Writes the value. Call this only after [`Wire::wire_len`] has succeeded.
    fn write(&self, ctx: Ctx, writer: &mut Writer);

    /// Reads a value.
    ///
    /// # Errors
    /// If the input is malformed. The error names the field and byte position.
    fn read(ctx: Ctx, reader: &mut Reader) -> Result<Self, DecodeError>;
}

/// A value that can be null on the wire. The default methods encode a struct, which is prefixed
/// with `ff` for null and `01` otherwise.
pub trait Nullable: Wire {
    /// As [`Wire::wire_len`].
    ///
    /// # Errors
    /// As [`Wire::wire_len`].
    fn nullable_len(value: Option<&Self>, ctx: Ctx) -> Result<usize, EncodeError> {
        value.map_or(Ok(1), |value| Ok(1 + value.wire_len(ctx)?))
    }

    /// As [`Wire::write`].
    fn write_nullable(value: Option<&Self>, ctx: Ctx, writer: &mut Writer) {
        match value {
            None => (-1i8).write(ctx, writer),
            Some(value) => {
                1i8.write(ctx, writer);
                value.write(ctx, writer);
            }
        }
    }

    /// As [`Wire::read`].
    ///
    /// # Errors
    /// As [`Wire::read`].
    fn read_nullable(ctx: Ctx, reader: &mut Reader) -> Result<Option<Self>, DecodeError> {
        match i8::read(ctx, reader)? {
            ..0 => Ok(None),
            _ => Self::read(ctx, reader).map(Some),
        }
    }
}

/// A top-level message: the body of a request, response or record.
pub trait Message: Wire + Default {
    /// Kafka's name, such as `VoteRequest`.
    const NAME: &'static str;
    /// The API key of a request or response, or the type of a control or metadata record.
    const KEY: Option<i16>;
    /// The versions that the codec supports.
    const VERSIONS: RangeInclusive<i16>;
    /// The first flexible version; [`i16::MAX`] if there is none.
    const FLEXIBLE_SINCE: i16;

    /// Returns the encoding context for `version`.
    fn ctx(version: i16) -> Ctx {
        Ctx { version, flexible: version >= Self::FLEXIBLE_SINCE }
    }

    /// The exact size in bytes at `version`.
    ///
    /// # Errors
    /// If `version` is unsupported, or lacks a non-ignorable field that has a non-default value.
    fn encoded_len(&self, version: i16) -> Result<usize, EncodeError> {
        check_version::<Self>(version)
            .map_err(|()| EncodeError::unsupported("", version))
            .and_then(|()| self.wire_len(Self::ctx(version)))
            .map_err(|error| error.of(Self::NAME))
    }

    /// Appends the encoded message to `buf`.
    ///
    /// # Errors
    /// See [`Message::encoded_len`]. On error, `buf` is unchanged.
    fn encode(&self, version: i16, buf: &mut BytesMut) -> Result<(), EncodeError> {
        let len = self.encoded_len(version)?;
        buf.reserve(len);
        let before = buf.len();
        let mut writer = Writer::contiguous(core::mem::take(buf));
        self.write(Self::ctx(version), &mut writer);
        *buf = writer.into_buf();
        assert_eq!(buf.len() - before, len, "{} v{version}: length", Self::NAME);
        Ok(())
    }

    /// Encodes the message as buffers for a vectored write, without copying its [`Records`].
    ///
    /// # Errors
    /// As [`Message::encoded_len`].
    fn encode_vectored(&self, version: i16) -> Result<Vec<Bytes>, EncodeError> {
        let len = self.encoded_len(version)?;
        let mut writer = Writer::vectored(BytesMut::with_capacity(len.min(HEAD_CAPACITY)));
        self.write(Self::ctx(version), &mut writer);
        let parts = writer.into_parts();
        let written: usize = parts.iter().map(Bytes::len).sum();
        assert_eq!(written, len, "{} v{version}: length", Self::NAME);
        Ok(parts)
    }

    /// Decodes a message and advances `bytes` past it.
    ///
    /// # Errors
    /// If the input is malformed. The error names the field and position, and `bytes` is unchanged.
    fn decode(version: i16, bytes: &mut Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes.clone());
        let message = read_message(version, &mut reader)?;
        *bytes = reader.into_rest();
        Ok(message)
    }

    /// Decodes a message that must consume all of `bytes`.
    ///
    /// # Errors
    /// If [`Message::decode`] fails, or there are trailing bytes.
    fn decode_exact(version: i16, bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let message = read_message(version, &mut reader)?;
        match reader.left() {
            0 => Ok(message),
            left => Err(reader.error(DecodeErrorKind::TrailingBytes { left }).of(Self::NAME)),
        }
    }
}

#[inline]
fn read_message<M: Message>(version: i16, reader: &mut Reader) -> Result<M, DecodeError> {
    check_version::<M>(version)
        .map_err(|()| reader.error(DecodeErrorKind::UnsupportedVersion { version }))
        .and_then(|()| M::read(M::ctx(version), reader))
        .map_err(|error| error.of(M::NAME))
}

fn check_version<M: Message>(version: i16) -> Result<(), ()> {
    M::VERSIONS.contains(&version).then_some(()).ok_or(())
}
