//! The MessagePack codec.

use std::iter;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Codec;
use super::exact::{self, Format, Kind, Reader};
use crate::Result;

/// A serde value with a binary [`Codec`]. Needs the feature `serde`. [`compact_codec!`] gives your
/// own type that codec without the wrapper.
///
/// Like [`Json`](super::Json), it restores a value exactly or fails, and rejects unknown fields. It
/// also stores NaN, infinite floats, and maps with any type of key.
///
/// The format is stable. It is [MessagePack](https://msgpack.org), so other languages can read it:
///
/// | Rust | MessagePack |
/// |---|---|
/// | Integer | The shortest integer; for 128 bits, 16 big-endian bytes as binary |
/// | `f32`, `f64` | Float of that width |
/// | `None`, `()` | Nil |
/// | `Some(value)`, newtype struct | The value |
/// | Sequence, tuple | Array. For binary, use `Bytes` or `serde_bytes` instead of `Vec<u8>`. |
/// | Struct | Map from the names of its fields |
/// | Enum | The variant's name, or a map from that name to the variant's data |
/// | `HashMap`, `HashSet` | Map or array, ordered by the encoded keys unless it is flattened |
///
/// [`compact_codec!`]: crate::compact_codec
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Compact<T>(pub T);

impl<T: Serialize + DeserializeOwned> Compact<T> {
    /// Appends the encoding of a borrowed value to `out`.
    ///
    /// # Errors
    /// The value would not be restored exactly.
    pub fn encode_value(value: &T, out: &mut Vec<u8>) -> Result<()> {
        exact::encode::<MessagePack, T>(value, out)
    }
}

impl<T: Serialize + DeserializeOwned> Codec for Compact<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        Compact::encode_value(&self.0, out)
    }

    fn decode(bytes: &[u8]) -> Result<Compact<T>> {
        exact::decode::<MessagePack, T>(bytes).map(Compact)
    }
}

/// Gives serde types the codec of [`Compact`]: `compact_codec!(Command, Reply);`. Needs the feature
/// `serde`.
#[macro_export]
macro_rules! compact_codec {
    ($($type:ty),+ $(,)?) => {$(
        impl $crate::Codec for $type {
            fn encode(&self, out: &mut ::std::vec::Vec<u8>) -> $crate::Result<()> {
                $crate::Compact::encode_value(self, out)
            }

            fn decode(bytes: &[u8]) -> $crate::Result<Self> {
                <$crate::Compact<Self> as $crate::Codec>::decode(bytes).map(|it| it.0)
            }
        }
    )+};
}

struct MessagePack;

impl Format for MessagePack {
    const NAME: &str = "MessagePack";
    const IS_TEXT: bool = false;
    const POISON: &[u8] = b"\x91\x91\x91\x91\x91\x91\x91\x91\xa1?";

    fn write(value: &impl Serialize, out: &mut Vec<u8>) -> Result<()> {
        Ok(rmp_serde::encode::write_named(out, value)?)
    }

    fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, bool)> {
        // This also proves each length before the type reserves memory for it.
        let mut rest = bytes;
        if value(&mut rest).is_none() || !rest.is_empty() {
            return Err("the bytes are not one complete MessagePack value".into());
        }
        Ok(Reader::default().read(&mut rmp_serde::Deserializer::from_read_ref(bytes))?)
    }

    fn kind(mut value: &[u8]) -> Kind {
        head(&mut value).map_or(Kind::Other, |(kind, _)| kind)
    }

    fn children(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
        head(&mut rest);
        iter::from_fn(move || value(&mut rest))
    }

    fn show(key: &[u8]) -> Option<String> {
        rmp_serde::from_slice(key).ok()
    }
}

/// Splits off one value, without recursion.
fn value<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (start, mut missing) = (*rest, 1_usize);
    while missing > 0 {
        missing = (missing - 1).checked_add(head(rest)?.1)?;
    }
    start.get(..start.len() - rest.len())
}

/// Skips a scalar, or the header of a container. Returns its kind and the number of its children.
fn head(rest: &mut &[u8]) -> Option<(Kind, usize)> {
    let marker = *rest.split_off_first()?;
    let mut length = |width: usize| {
        Some(rest.split_off(..width)?.iter().fold(0, |len, byte| len << 8 | usize::from(*byte)))
    };
    let (kind, len) = match marker {
        0x00..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0..=0xff => (Kind::Other, 0),
        0x80..=0x8f => (Kind::Map, usize::from(marker & 0x0f)),
        0x90..=0x9f => (Kind::Array, usize::from(marker & 0x0f)),
        0xa0..=0xbf => (Kind::Text, usize::from(marker & 0x1f)),
        0xc4..=0xc6 => (Kind::Other, length(1 << (marker - 0xc4))?),
        0xca | 0xcb => (Kind::Other, 4 << (marker - 0xca)),
        0xcc..=0xd3 => (Kind::Other, 1 << (marker & 3)),
        0xd9..=0xdb => (Kind::Text, length(1 << (marker - 0xd9))?),
        0xdc | 0xdd => (Kind::Array, length(2 << (marker - 0xdc))?),
        0xde | 0xdf => (Kind::Map, length(2 << (marker - 0xde))?),
        // Extension types are not part of the format.
        0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => return None,
    };
    match kind {
        Kind::Map => Some((kind, len.checked_mul(2)?)),
        Kind::Array => Some((kind, len)),
        Kind::Text | Kind::Other => rest.split_off(..len).map(|_| (kind, 0)),
    }
}
