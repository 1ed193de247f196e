//! The JSON codec.
//!
//! serde_json's floats can be off by a bit, and entries of format 1 must keep those values. Its
//! feature `float_roundtrip` would change them in the whole program, so it stays off. Instead, each
//! float is parsed again from its text.

use std::cell::Cell;
use std::iter;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::exact::{self, Format, Kind, Reader};
use super::{Codec, MODE, Mode};
use crate::Result;

/// Gives a serde type a [`Codec`] that uses JSON: `impl Json for Command {}`. Needs the feature
/// `serde`. [`Compact`](super::Compact) is smaller, and stores every float.
///
/// A value is restored exactly, or the codec fails:
///
/// - Encoding reads its output back, and fails if anything that `Serialize` shows has changed. That
///   rejects NaN and infinite floats, `Some(None)`, `Some(())`, and more than 127 levels of nesting.
/// - Decoding fails at a field that the type would ignore, even in a flattened, tagged or untagged
///   type. `default`, `alias` and `skip_serializing_if` work as usual. The search ends after 256
///   different fields that the type reads but does not write back. Such a field counts as unknown if
///   it is never written and accepts any JSON.
///
/// A `HashMap` or `HashSet` is written in a fixed order, unless it is flattened.
///
/// Entries of stored format 1 have none of these checks, so that all releases apply them alike.
/// The checks are for the node's commands, replies and snapshots. Your own calls of `decode` ignore
/// unknown fields, and those of `encode` check nothing inside an [`App`](crate::App)'s methods.
pub trait Json: Serialize + DeserializeOwned {}

impl<T: Json> Codec for T {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        match MODE.get() {
            Mode::Exact | Mode::Outside => exact::encode::<JsonText, T>(self, out),
            Mode::Lenient => {
                exact::encode::<JsonText, T>(self, out).or_else(|_| JsonText::write(self, out))
            }
            Mode::Format1Log => JsonText::write(self, out),
        }
    }

    fn decode(bytes: &[u8]) -> Result<T> {
        let plain = || Ok(serde_json::from_slice(bytes)?);
        match MODE.get() {
            Mode::Exact => exact::decode::<JsonText, T>(bytes),
            Mode::Format1Log => plain(),
            // Plain serde_json accepts more, such as any depth in an ignored field.
            Mode::Lenient | Mode::Outside => {
                JsonText::read(bytes).map(|it| it.0).or_else(|_| plain())
            }
        }
    }
}

struct JsonText;

impl Format for JsonText {
    const NAME: &str = "JSON";
    const IS_TEXT: bool = true;
    const POISON: &[u8] = br#"[[[[[[[["?"]]]]]]]]"#;

    fn write(value: &impl Serialize, out: &mut Vec<u8>) -> Result<()> {
        Ok(serde_json::to_writer(out, value)?)
    }

    fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, bool)> {
        let rest = Cell::new(bytes);
        let mut from = serde_json::Deserializer::from_slice(bytes);
        let read =
            Reader::for_text(&|value, is_f32| next_float(&rest, value, is_f32)).read(&mut from)?;
        from.end()?;
        Ok(read)
    }

    fn kind(value: &[u8]) -> Kind {
        match value.trim_ascii_start().first() {
            Some(b'{') => Kind::Map,
            Some(b'[') => Kind::Array,
            Some(b'"') => Kind::Text,
            _ => Kind::Other,
        }
    }

    fn children(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
        token(&mut rest);
        iter::from_fn(move || {
            skip_separators(&mut rest);
            let (start, mut depth) = (rest, 0_usize);
            loop {
                match token(&mut rest)? {
                    b"{" | b"[" => depth += 1,
                    b"}" | b"]" => depth = depth.checked_sub(1)?,
                    _ => {}
                }
                if depth == 0 {
                    return start.get(..start.len() - rest.len());
                }
            }
        })
    }

    fn show(key: &[u8]) -> Option<String> {
        serde_json::from_slice(key).ok()
    }
}

/// Finds the text that serde_json has parsed as `value`, and parses it exactly. Floats arrive in the
/// order of the input, but a 128-bit integer or a raw value can lie in between.
fn next_float(input: &Cell<&[u8]>, value: f64, is_f32: bool) -> Option<f64> {
    let mut rest = input.get();
    let is_value = |other: f64| other.to_bits() == value.to_bits();
    let exact = iter::from_fn(|| token(&mut rest)).find_map(|token| {
        let is_number = matches!(token, [b'-' | b'0'..=b'9', ..]);
        let text = is_number.then(|| str::from_utf8(token).ok()).flatten()?;
        if text != "-0" && (text.parse::<u64>().is_ok() || text.parse::<i64>().is_ok()) {
            return None;
        }
        let exact = if is_f32 { text.parse::<f32>().map(f64::from) } else { text.parse() }.ok()?;
        (is_value(exact) || serde_json::from_str(text).is_ok_and(is_value)).then_some(exact)
    });
    input.set(rest);
    exact.filter(|exact| exact.is_finite())
}

fn is_separator(byte: &u8) -> bool {
    matches!(byte, b',' | b':' | b' ' | b'\t' | b'\r' | b'\n')
}

fn skip_separators(rest: &mut &[u8]) {
    while rest.first().is_some_and(is_separator) {
        *rest = &rest[1..];
    }
}

/// Splits off a bracket, a string, a number or a word. serde_json has checked the syntax.
fn token<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    skip_separators(rest);
    let len = match rest.first()? {
        b'{' | b'}' | b'[' | b']' => 1,
        b'"' => {
            let mut at = 1;
            while *rest.get(at)? != b'"' {
                at += if rest[at] == b'\\' { 2 } else { 1 };
            }
            at + 1
        }
        _ => rest.iter().take_while(|it| !is_separator(it) && !b"}]".contains(it)).count(),
    };
    rest.split_off(..len)
}
