//! The checks of `Json` and `Compact`: a serde value is restored exactly, or the codec fails.
//!
//! Encoding reads its output back, and compares the two values by their [`fingerprint`]. Decoding
//! bounds the depth in a [`reader`], and rejects the [`fields`] that the type ignores.

mod fields;
mod fingerprint;
mod reader;
mod sorted;

use std::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::fingerprint::fingerprint;
pub(super) use self::reader::Reader;
use self::sorted::Sorted;
use crate::Result;

/// A self-describing format.
pub(super) trait Format {
    const NAME: &str;
    /// Whether serde treats it as human-readable. Such a format has only finite floats.
    const IS_TEXT: bool;
    /// Deeply nested arrays, which no field accepts without changing its value.
    const POISON: &[u8];

    fn write(value: &impl Serialize, out: &mut Vec<u8>) -> Result<()>;

    /// Decodes all of `bytes`. Also returns whether the type may have ignored a part.
    fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, bool)>;

    /// Classifies a valid encoding.
    fn kind(value: &[u8]) -> Kind;

    /// Splits a valid array into its elements, or a map into keys and values in turn.
    fn children(value: &[u8]) -> impl Iterator<Item = &[u8]>;

    /// Describes a key for a message.
    fn show(key: &[u8]) -> Option<String>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Map,
    Array,
    Text,
    Other,
}

pub(super) fn encode<F: Format, T>(value: &T, out: &mut Vec<u8>) -> Result<()>
where
    T: Serialize + DeserializeOwned,
{
    let start = out.len();
    write_and_compare::<F, T>(value, out).map_err(|error| {
        out.truncate(start);
        format!("{} cannot store this {}: {error}", F::NAME, type_name::<T>()).into()
    })
}

fn write_and_compare<F: Format, T>(value: &T, out: &mut Vec<u8>) -> Result<()>
where
    T: Serialize + DeserializeOwned,
{
    // This comes first because it bounds the depth.
    let expected = fingerprint(value, F::IS_TEXT)?;
    let start = out.len();
    F::write(&Sorted(value), out)?;
    let (restored, _) =
        F::read::<T>(&out[start..]).map_err(|error| format!("it would not decode: {error}"))?;
    if fingerprint(&restored, F::IS_TEXT)? != expected {
        return Err("it would decode as another value; look for `Some(None)`, `Some(())`, or \
                    untagged variants that look alike"
            .into());
    }
    Ok(())
}

pub(super) fn decode<F: Format, T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let (value, may_have_ignored) = F::read(bytes)?;
    if may_have_ignored {
        fields::check::<F, T>(bytes, &value)?;
    }
    Ok(value)
}

/// The nesting at a place in a value.
#[derive(Clone, Copy, Default)]
struct Depth {
    containers: u8,
    /// The options and newtypes since the last container. They consume no input.
    wrappers: u8,
}

impl Depth {
    fn in_container(self) -> Result<Depth, &'static str> {
        match self.containers {
            ..128 => Ok(Depth { containers: self.containers + 1, wrappers: 0 }),
            _ => Err("the value is nested more than 128 levels deep"),
        }
    }

    fn in_wrapper(self) -> Result<Depth, &'static str> {
        match self.wrappers {
            ..16 => Ok(Depth { wrappers: self.wrappers + 1, ..self }),
            _ => Err("more than 16 options or newtypes are nested directly"),
        }
    }
}
