//! The codecs of standard types. [`Codec`] documents the encodings.
//!
//! `Box<T>` has none, because a program may have its own for a box of its own type.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, Hash};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_core::{Epoch, Offset};

use super::{Codec, decode_fields, encode_fields, put_field, take_field};
use crate::{Result, SessionId};

impl Codec for u8 {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        out.push(*self);
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<u8> {
        exactly(bytes).map(|[byte]| byte)
    }

    fn __encode_elements(items: &[u8], out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(items);
        Ok(())
    }

    fn __decode_elements(bytes: &[u8]) -> Result<Vec<u8>> {
        Ok(bytes.to_vec())
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
                out.extend_from_slice(&self.to_be_bytes());
                Ok(())
            }

            fn decode(bytes: &[u8]) -> Result<$type> {
                exactly(bytes).map(<$type>::from_be_bytes)
            }

            fn __encode_elements(items: &[$type], out: &mut Vec<u8>) -> Result<()> {
                items.iter().try_for_each(|item| item.encode(out))
            }

            fn __decode_elements(bytes: &[u8]) -> Result<Vec<$type>> {
                bytes.chunks(size_of::<$type>()).map(<$type>::decode).collect()
            }
        }
    )*};
}
numbers!(u16, u32, u64, u128, i8, i16, i32, i64, i128, f32, f64);

/// Types that are stored as another type.
macro_rules! converted {
    ($($type:ty as $stored:ty: |$value:ident| $encode:expr, |$decoded:pat_param| $decode:expr;)*) => {$(
        impl Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
                let $value = self;
                <$stored>::encode(&$encode, out)
            }

            fn decode(bytes: &[u8]) -> Result<$type> {
                let $decoded = <$stored>::decode(bytes)?;
                Ok($decode)
            }
        }
    )*};
}
converted! {
    bool as Option<()>: |it| it.then_some(()), |it| it.is_some();
    usize as u64: |it| u64::try_from(*it)?, |it| it.try_into()?;
    isize as i64: |it| i64::try_from(*it)?, |it| it.try_into()?;
    char as u32: |it| u32::from(*it), |it| it.try_into()?;
    Epoch as i32: |epoch| epoch.0, |number| Epoch(number);
    Offset as i64: |offset| offset.0, |number| Offset(number);
    SessionId as u64: |id| id.0, |number| SessionId(number);
    Ipv4Addr as u32: |it| it.to_bits(), |it| it.into();
    Ipv6Addr as u128: |it| it.to_bits(), |it| it.into();
    Duration as u128: |it| it.as_nanos(), |nanos| {
        Duration::new((nanos / 1_000_000_000).try_into()?, (nanos % 1_000_000_000).try_into()?)
    };
    SystemTime as Duration: |it| it.duration_since(UNIX_EPOCH)?, |it| {
        UNIX_EPOCH.checked_add(it).ok_or("the time is out of range")?
    };
}

impl Codec for IpAddr {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        match self {
            IpAddr::V4(address) => address.encode(out),
            IpAddr::V6(address) => address.encode(out),
        }
    }

    fn decode(bytes: &[u8]) -> Result<IpAddr> {
        match bytes.len() {
            4 => Ipv4Addr::decode(bytes).map(IpAddr::V4),
            _ => Ipv6Addr::decode(bytes).map(IpAddr::V6),
        }
    }
}

macro_rules! strings {
    ($($type:ty),*) => {$(
        impl Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
                u8::__encode_elements(self.as_bytes(), out)
            }

            fn decode(bytes: &[u8]) -> Result<$type> {
                Ok(str::from_utf8(bytes)?.into())
            }
        }
    )*};
}
strings!(String, Box<str>, Arc<str>);

impl Codec for Bytes {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        u8::__encode_elements(self, out)
    }

    fn decode(bytes: &[u8]) -> Result<Bytes> {
        Ok(Bytes::copy_from_slice(bytes))
    }
}

impl Codec for () {
    fn encode(&self, _: &mut Vec<u8>) -> Result<()> {
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<()> {
        exactly(bytes).map(|[]| ())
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

impl<T: Codec> Codec for Arc<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        T::encode(self, out)
    }

    fn decode(bytes: &[u8]) -> Result<Arc<T>> {
        T::decode(bytes).map(Arc::new)
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $first_value:ident $($type:ident $value:ident)*) => {
        impl<$first: Codec, $($type: Codec,)* Z: Codec> Codec for ($first, $($type,)* Z) {
            fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
                let ($first_value, $($value,)* last) = self;
                put_field($first_value, out)?;
                $(put_field($value, out)?;)*
                last.encode(out)
            }

            fn decode(mut bytes: &[u8]) -> Result<Self> {
                Ok((
                    $first::decode(take_field(&mut bytes)?)?,
                    $($type::decode(take_field(&mut bytes)?)?,)*
                    Z::decode(bytes)?,
                ))
            }
        }
        tuples!($($type $value)*);
    };
}
tuples!(A a B b C c D d E e F f G g H h I i J j K k);

macro_rules! sequences {
    ($($type:ty),*) => {$(
        impl<T: Codec> Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
                T::__encode_elements(self, out)
            }

            fn decode(bytes: &[u8]) -> Result<$type> {
                T::__decode_elements(bytes).map(Into::into)
            }
        }
    )*};
}
sequences!(Vec<T>, Box<[T]>, Arc<[T]>);

impl<T: Codec> Codec for VecDeque<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        let (front, back) = self.as_slices();
        T::__encode_elements(front, out)?;
        T::__encode_elements(back, out)
    }

    fn decode(bytes: &[u8]) -> Result<VecDeque<T>> {
        T::__decode_elements(bytes).map(Into::into)
    }
}

impl<T: Codec, const N: usize> Codec for [T; N] {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        T::__encode_elements(self, out)
    }

    fn decode(bytes: &[u8]) -> Result<[T; N]> {
        let array = Self::try_from(T::__decode_elements(bytes)?);
        array.map_err(|items| format!("expected {N} elements, but found {}", items.len()).into())
    }
}

impl<T: Codec + Ord> Codec for BTreeSet<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        encode_fields(self, out)
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let mut set = BTreeSet::new();
        decode_fields(bytes).try_for_each(|item| is_new(set.insert(item?))).map(|()| set)
    }
}

impl<T: Codec + Eq + Hash, S: BuildHasher + Default> Codec for HashSet<T, S> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        encode_sorted(self.iter().map(|item| (item, ())), out, |(), _| Ok(()))
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let mut set = HashSet::default();
        decode_fields(bytes).try_for_each(|item| is_new(set.insert(item?))).map(|()| set)
    }
}

impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        self.iter().try_for_each(|(key, value)| {
            put_field(key, out)?;
            put_field(value, out)
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let mut map = BTreeMap::new();
        decode_entries(bytes, |key, value| map.insert(key, value)).map(|()| map)
    }
}

impl<K: Codec + Eq + Hash, V: Codec, S: BuildHasher + Default> Codec for HashMap<K, V, S> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        encode_sorted(self.iter(), out, put_field)
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let mut map = HashMap::default();
        decode_entries(bytes, |key, value| map.insert(key, value)).map(|()| map)
    }
}

/// Appends the entries of a hash table in the order of their encoded keys.
fn encode_sorted<'a, K: Codec + 'a, V>(
    entries: impl Iterator<Item = (&'a K, V)>,
    out: &mut Vec<u8>,
    put_value: impl Fn(V, &mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    let mut sorted = Vec::new();
    for (key, value) in entries {
        let mut encoded = Vec::new();
        key.encode(&mut encoded)?;
        sorted.push((encoded, value));
    }
    sorted.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    sorted.into_iter().try_for_each(|(key, value)| {
        put_field(&key, out)?;
        put_value(value, out)
    })
}

fn decode_entries<K: Codec, V: Codec>(
    mut bytes: &[u8],
    mut insert: impl FnMut(K, V) -> Option<V>,
) -> Result<()> {
    while !bytes.is_empty() {
        let key = K::decode(take_field(&mut bytes)?)?;
        is_new(insert(key, V::decode(take_field(&mut bytes)?)?).is_none())?;
    }
    Ok(())
}

fn is_new(is_new: bool) -> Result<()> {
    is_new.then_some(()).ok_or_else(|| "a key occurs twice".into())
}

fn exactly<const N: usize>(bytes: &[u8]) -> Result<[u8; N]> {
    bytes.try_into().map_err(|_| format!("expected {N} bytes, but found {}", bytes.len()).into())
}
