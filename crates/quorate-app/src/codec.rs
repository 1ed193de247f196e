//! Encodings of commands, replies and snapshot items.

#[cfg(feature = "serde")]
mod compact;
#[cfg(feature = "serde")]
mod exact;
#[cfg(feature = "serde")]
mod json;
mod standard;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::iter;

#[cfg(feature = "serde")]
pub use self::{compact::Compact, json::Json};
use super::Result;

/// The rules that `Json` follows, which depend on where the bytes are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Restores a value exactly or fails.
    Exact,
    /// Entries of format 1. Older releases apply them too, so every result equals theirs.
    Format1Log,
    /// Snapshots of format 1, and calls from the application's methods, where an error would stop
    /// every replica. Accepts what older releases accept, but parses floats exactly.
    Lenient,
    /// Calls from elsewhere in a program. Encodes exactly, but may be decoding old data.
    Outside,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Outside) };
}

/// Runs `call` with `mode` set on this thread. An argument would not reach a `Json` type inside a
/// user's own [`Codec`].
pub(super) fn with_mode<T>(mode: Mode, call: impl FnOnce() -> T) -> T {
    struct Restore(Mode);

    impl Drop for Restore {
        fn drop(&mut self) {
            MODE.set(self.0);
        }
    }

    let _restore = Restore(MODE.replace(mode));
    call()
}

/// The encoding of a command, a reply or a snapshot item.
///
/// Encoded values are stored, so later versions of a program must still decode them. `decode` also
/// receives bytes from the network, and must give the same result on every replica.
///
/// The provided encodings are stable, and restore a value exactly or fail. A *field* is a value
/// after its length as a `u32`.
///
/// | Type | Encoding |
/// |---|---|
/// | Integers, `f32`, `f64`, `char` | Big-endian. `usize` and `isize` have 64 bits, and `char` has 32. |
/// | `String`, `Box<str>`, `Arc<str>`, `Bytes`, `Vec<u8>` | The bytes as they are |
/// | `()` | Nothing |
/// | `bool`, `Option`, `Result` | 1 for `true`, `Some` and `Ok`, otherwise 0; then any value |
/// | Tuples of 2 to 12 | Each value but the last as a field, then the last |
/// | Arrays, `Vec`, `VecDeque`, `Box<[T]>`, `Arc<[T]>` | Each element as a field. Floats and integers of a fixed width have no length. |
/// | `BTreeSet`, `BTreeMap` | Each key as a field, and any value as a field after it |
/// | `HashSet`, `HashMap` | The same, in the order of the encoded keys |
/// | `Duration`, `SystemTime` | Nanoseconds as a `u128`; a time counts from 1970 |
/// | `IpAddr`, `Ipv4Addr`, `Ipv6Addr` | 4 or 16 bytes |
/// | `Arc<T>` | As `T` |
/// | `Epoch`, `Offset`, `SessionId` | As their number. In a serde type, store that number, the field `0`. |
///
/// With the feature `serde`, `Json` and `Compact` cover your own types.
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

    /// Encodes the elements of a sequence. Numbers override it, which keeps `Vec<u8>` raw bytes.
    #[doc(hidden)]
    fn __encode_elements(items: &[Self], out: &mut Vec<u8>) -> Result<()> {
        encode_fields(items, out)
    }

    /// Reverses `__encode_elements`.
    #[doc(hidden)]
    fn __decode_elements(bytes: &[u8]) -> Result<Vec<Self>> {
        decode_fields(bytes).collect()
    }
}

fn encode_fields<'a, T: Codec + 'a>(
    items: impl IntoIterator<Item = &'a T>,
    out: &mut Vec<u8>,
) -> Result<()> {
    items.into_iter().try_for_each(|item| put_field(item, out))
}

/// Each item takes at least four bytes, so the input bounds their number. Stop at the first error.
fn decode_fields<T: Codec>(mut bytes: &[u8]) -> impl Iterator<Item = Result<T>> {
    iter::from_fn(move || (!bytes.is_empty()).then(|| T::decode(take_field(&mut bytes)?)))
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
