//! Encodings of commands, replies and snapshot items.

use bytes::Bytes;

use super::Result;

/// The encoding of a command, a reply or a snapshot item.
///
/// Encoded values are stored, so later versions of a program must still decode them. `decode` also
/// receives bytes from the network, and must give the same result on every replica.
///
/// The provided encodings are stable. Integers are big-endian. Strings and bytes are stored as they
/// are. `bool`, `Option` and `Result` start with a byte that is 1 for `true`, `Some` and `Ok`, and
/// otherwise 0. Each field of a tuple but the last starts with its length as a `u32`.
pub trait Codec: Sized {
    /// Appends the encoding to `out`, which may already hold other data.
    ///
    /// # Errors
    /// The value has no encoding.
    fn encode(&self, out: &mut Vec<u8>) -> Result<()>;

    /// Decodes exactly the bytes that `encode` appended.
    ///
    /// # Errors
    /// The bytes are not a valid encoding.
    fn decode(bytes: &[u8]) -> Result<Self>;
}

/// Gives a serde type a [`Codec`] that uses JSON: `impl Json for Command {}`. Needs the feature
/// `serde`.
#[cfg(feature = "serde")]
pub trait Json: serde::Serialize + serde::de::DeserializeOwned {}

#[cfg(feature = "serde")]
impl<T: Json> Codec for T {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        Ok(serde_json::to_writer(out, self)?)
    }

    fn decode(bytes: &[u8]) -> Result<T> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
                out.extend_from_slice(&self.to_be_bytes());
                Ok(())
            }

            fn decode(bytes: &[u8]) -> Result<$type> {
                exactly(bytes).map(<$type>::from_be_bytes)
            }
        }
    )*};
}
integers!(u32, u64, i32, i64);

macro_rules! byte_strings {
    ($($type:ty: $decode:expr),*) => {$(
        impl Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
                out.extend_from_slice(self.as_ref());
                Ok(())
            }

            fn decode(bytes: &[u8]) -> Result<$type> {
                $decode(bytes)
            }
        }
    )*};
}
byte_strings!(
    Vec<u8>: |bytes| Ok(<[u8]>::to_vec(bytes)),
    Bytes: |bytes| Ok(Bytes::copy_from_slice(bytes)),
    String: |bytes| Ok(str::from_utf8(bytes)?.to_owned())
);

impl Codec for () {
    fn encode(&self, _: &mut Vec<u8>) -> Result<()> {
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<()> {
        exactly(bytes).map(|[]| ())
    }
}

impl Codec for bool {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        out.push(u8::from(*self));
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<bool> {
        Ok(Option::<()>::decode(bytes)?.is_some())
    }
}

impl<T: Codec> Codec for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        out.push(u8::from(self.is_some()));
        self.as_ref().map_or(Ok(()), |value| value.encode(out))
    }

    fn decode(bytes: &[u8]) -> Result<Option<T>> {
        Ok(Result::<T, ()>::decode(bytes)?.ok())
    }
}

impl<T: Codec, E: Codec> Codec for Result<T, E> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        out.push(u8::from(self.is_ok()));
        match self {
            Ok(value) => value.encode(out),
            Err(error) => error.encode(out),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Result<T, E>> {
        match bytes {
            [1, value @ ..] => T::decode(value).map(Ok),
            [0, error @ ..] => E::decode(error).map(Err),
            _ => Err("expected a byte that is 0 or 1".into()),
        }
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        put_field(&self.0, out)?;
        self.1.encode(out)
    }

    fn decode(mut bytes: &[u8]) -> Result<(A, B)> {
        Ok((A::decode(take_field(&mut bytes)?)?, B::decode(bytes)?))
    }
}

impl<A: Codec, B: Codec, C: Codec> Codec for (A, B, C) {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        put_field(&self.0, out)?;
        put_field(&self.1, out)?;
        self.2.encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<(A, B, C)> {
        <(A, (B, C))>::decode(bytes).map(|(a, (b, c))| (a, b, c))
    }
}

fn exactly<const N: usize>(bytes: &[u8]) -> Result<[u8; N]> {
    bytes.try_into().map_err(|_| format!("expected {N} bytes, but found {}", bytes.len()).into())
}

/// Appends a value after its length.
pub(super) fn put_field(value: &impl Codec, out: &mut Vec<u8>) -> Result<()> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    value.encode(out)?;
    let len = u32::try_from(out.len() - start - 4)?;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
    Ok(())
}

/// Splits off a value that starts with its length.
pub(super) fn take_field<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let len = usize::try_from(u32::from_be_bytes(take(bytes)?))?;
    bytes.split_off(..len).ok_or_else(|| format!("a field of {len} bytes is incomplete").into())
}

/// Splits off a value of a fixed size.
pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N]> {
    let (value, rest) = bytes.split_first_chunk().ok_or("the data is incomplete")?;
    *bytes = rest;
    Ok(*value)
}
