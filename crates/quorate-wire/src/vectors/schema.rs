//! A message type as a value, so that the checks are compiled once instead of once per type.

use core::any::Any;
use core::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use serde_json::Value;

use crate::codec::{Ctx, Message, UnknownTags};
use crate::error::{DecodeError, EncodeError};
use crate::json::{Json, JsonError, from_json, to_json};

type Decoded = Result<Box<dyn Body>, DecodeError>;
type Converted = Result<Box<dyn Body>, JsonError>;

/// The constants and constructors of a [`Message`].
pub(crate) struct Schema {
    pub(super) name: &'static str,
    pub(super) key: Option<i16>,
    pub(super) versions: RangeInclusive<i16>,
    pub(super) ctx: fn(i16) -> Ctx,
    pub(super) decode: fn(i16, &mut Bytes) -> Decoded,
    pub(super) decode_exact: fn(i16, Bytes) -> Decoded,
    pub(super) from_json: fn(i16, &Value) -> Converted,
}

impl Schema {
    pub(crate) fn of<M: Message + Json + PartialEq + 'static>() -> Schema {
        Schema {
            name: M::NAME,
            key: M::KEY,
            versions: M::VERSIONS,
            ctx: M::ctx,
            decode: |version, bytes| Ok(Box::new(M::decode(version, bytes)?)),
            decode_exact: |version, bytes| Ok(Box::new(M::decode_exact(version, bytes)?)),
            from_json: |version, json| Ok(Box::new(from_json::<M>(version, json)?)),
        }
    }
}

/// The methods of a [`Message`] of any type.
pub(super) trait Body: Any {
    fn equals(&self, other: &dyn Any) -> bool;
    fn json(&self, version: i16) -> Value;
    fn tags_at(&mut self, path: &[&str]) -> Option<&mut UnknownTags>;
    fn size(&self, version: i16) -> Result<usize, EncodeError>;
    fn append_to(&self, version: i16, buf: &mut BytesMut) -> Result<(), EncodeError>;
    fn parts(&self, version: i16) -> Result<Vec<Bytes>, EncodeError>;
}

impl<M: Message + Json + PartialEq + 'static> Body for M {
    fn equals(&self, other: &dyn Any) -> bool {
        matches!(other.downcast_ref::<M>(), Some(other) if *self == *other)
    }

    fn json(&self, version: i16) -> Value {
        to_json(self, version)
    }

    fn tags_at(&mut self, path: &[&str]) -> Option<&mut UnknownTags> {
        self.unknown_tags_at(path)
    }

    fn size(&self, version: i16) -> Result<usize, EncodeError> {
        self.encoded_len(version)
    }

    fn append_to(&self, version: i16, buf: &mut BytesMut) -> Result<(), EncodeError> {
        self.encode(version, buf)
    }

    fn parts(&self, version: i16) -> Result<Vec<Bytes>, EncodeError> {
        self.encode_vectored(version)
    }
}
