//! A field that is encoded once and written many times.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{Ctx, Message, Reader, Wire, Writer};
use crate::{DecodeError, EncodeError};

/// A shared value with the encoding of `T`. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub struct PreEncoded<T>(Arc<(T, Vec<(Ctx, Bytes)>)>);

impl<T: Wire> PreEncoded<T> {
    /// Encodes `value` at each version of `M` that can represent it.
    pub fn new<M: Message>(value: T) -> Self {
        let encodings = M::VERSIONS.map(M::ctx).filter_map(|ctx| {
            let mut writer = Writer::contiguous(BytesMut::with_capacity(value.wire_len(ctx).ok()?));
            value.write(ctx, &mut writer);
            Some((ctx, writer.into_buf().freeze()))
        });
        let encodings = encodings.collect();
        PreEncoded(Arc::new((value, encodings)))
    }

    pub(crate) fn value(&self) -> &T {
        &self.0.0
    }

    fn bytes(&self, ctx: Ctx) -> Option<&Bytes> {
        self.0.1.iter().find(|(own, _)| *own == ctx).map(|(_, bytes)| bytes)
    }
}

/// Wraps a value that is written only once, without encoding it.
impl<T> From<T> for PreEncoded<T> {
    fn from(value: T) -> Self {
        PreEncoded(Arc::new((value, Vec::new())))
    }
}

impl<T: PartialEq> PartialEq for PreEncoded<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.0 == other.0.0
    }
}

impl<T: Wire> Wire for PreEncoded<T> {
    fn wire_len(&self, ctx: Ctx) -> Result<usize, EncodeError> {
        self.bytes(ctx).map_or_else(|| self.value().wire_len(ctx), |bytes| Ok(bytes.len()))
    }

    fn write(&self, ctx: Ctx, writer: &mut Writer) {
        match self.bytes(ctx) {
            Some(bytes) => writer.slice(bytes),
            None => self.value().write(ctx, writer),
        }
    }

    fn read(ctx: Ctx, reader: &mut Reader) -> Result<Self, DecodeError> {
        T::read(ctx, reader).map(Self::from)
    }
}
