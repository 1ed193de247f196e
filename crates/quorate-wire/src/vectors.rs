//! Checks the codec against golden vectors: bytes encoded by Kafka, paired with their decoded form.
//!
//! A file holds one JSON object per line, as described in `testdata/wire/README.md`. Each vector is
//! decoded, encoded and truncated at every byte. Unsupported messages are skipped and counted.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;

use crate::codec::Message;
use crate::control;
use crate::message;
use crate::metadata;

mod batches;
mod frames;
mod messages;
mod schema;

pub(crate) use schema::Schema;

/// The result of checking a vector file.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of vectors that passed.
    pub passed: usize,
    /// A description of each failure.
    pub failed: Vec<String>,
    /// The number of skipped vectors, by message name.
    pub left_out: BTreeMap<String, usize>,
    /// Vectors that Kafka accepts and this codec deliberately rejects. They count as passed.
    pub stricter: Vec<String>,
}

impl Report {
    /// The total number of skipped vectors.
    pub fn left_out_count(&self) -> usize {
        self.left_out.values().sum()
    }

    /// Adds the results of another file.
    pub fn merge(&mut self, other: Report) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.stricter.extend(other.stricter);
        for (message, count) in other.left_out {
            *self.left_out.entry(message).or_default() += count;
        }
    }
}

/// Checks every line of a file.
// This function and the lookups are `#[inline]`, so that only a caller compiles the JSON code of
// every message.
#[inline]
pub fn check_file(text: &str) -> Report {
    check_lines(text, schema_named)
}

fn check_lines(text: &str, schema_named: Lookup) -> Report {
    let mut report = Report::default();
    for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let parsed = serde_json::from_str::<Value>(line);
        let name = match &parsed {
            Ok(line) => format!("line {}: {}", index + 1, title(line)),
            Err(_) => format!("line {}", index + 1),
        };
        let parsed = parsed.map_err(|error| error.to_string());
        match parsed.and_then(|line| check_line(&line, schema_named)) {
            Ok(Outcome::Passed) => report.passed += 1,
            Ok(Outcome::Stricter(why)) => {
                report.passed += 1;
                report.stricter.push(format!("{name}: {why}"));
            }
            Ok(Outcome::LeftOut(what)) => *report.left_out.entry(what).or_default() += 1,
            Err(why) => report.failed.push(format!("{name}: {why}")),
        }
    }
    report
}

/// What a line that did not fail came to.
enum Outcome {
    Passed,
    Stricter(String),
    LeftOut(String),
}

type Checked = Result<Outcome, String>;

fn check_line(line: &Value, schema_named: Lookup) -> Checked {
    if line.get("kind").is_some() {
        return batches::check(line);
    }
    let name = string(line, "message")?;
    let Some(schema) = schema_named(name) else { return Ok(Outcome::LeftOut(name.to_owned())) };
    let direction = line.get("direction").and_then(Value::as_str);
    let java = line.get("java").is_some();
    match (direction, java) {
        (Some(_), _) => frames::check(&schema, line),
        (None, true) => messages::check_edge(&schema, line),
        (None, false) => messages::check_plain(&schema, line),
    }
}

type Lookup = fn(&str) -> Option<Schema>;

/// Finds the message type with Kafka's name.
#[inline]
fn schema_named(name: &str) -> Option<Schema> {
    macro_rules! others {
        ($($module:ident::{$($message:ident),*}),* $(,)?) => {
            match name {
                $($($module::$message::NAME => Some(Schema::of::<$module::$message>()),)*)*
                _ => message::schema_named(name).or_else(|| metadata::schema_named(name)),
            }
        };
    }
    others! {
        message::{RequestHeader, ResponseHeader, DefaultPrincipalData, QuorumStateData},
        control::{
            LeaderChangeMessage, SnapshotHeaderRecord, SnapshotFooterRecord,
            KRaftVersionRecord, VotersRecord
        },
    }
}

fn title(line: &Value) -> String {
    let part = |key| line.get(key).and_then(Value::as_str);
    let name = part("message").or(part("name")).unwrap_or("?");
    let version = line.get("version").map(|version| format!(" v{version}")).unwrap_or_default();
    let variant = part("variant").or(part("note")).map(|variant| format!(" ({variant})"));
    format!("{name}{version}{}", variant.unwrap_or_default())
}

/// Compares two values, and shows both if they differ.
fn same<T: PartialEq + core::fmt::Debug>(what: &str, ours: &T, theirs: &T) -> Result<(), String> {
    match ours == theirs {
        true => Ok(()),
        false => Err(format!("{what}: ours {ours:?}, Kafka's {theirs:?}")),
    }
}

fn same_bytes(what: &str, ours: &[u8], theirs: &[u8]) -> Result<(), String> {
    match ours == theirs {
        true => Ok(()),
        false => Err(format!("{what}: ours {}, Kafka's {}", to_hex(ours), to_hex(theirs))),
    }
}

fn member<'a>(line: &'a Value, name: &str) -> Result<&'a Value, String> {
    line.get(name).ok_or_else(|| format!("the line has no `{name}`"))
}

fn string<'a>(line: &'a Value, name: &str) -> Result<&'a str, String> {
    member(line, name)?.as_str().ok_or_else(|| format!("`{name}` is not a string"))
}

fn int16(line: &Value, name: &str) -> Result<i16, String> {
    let number = member(line, name)?.as_i64().and_then(|number| i16::try_from(number).ok());
    number.ok_or_else(|| format!("`{name}` is not an int16"))
}

fn hex(line: &Value, name: &str) -> Result<Bytes, String> {
    from_hex(string(line, name)?).ok_or_else(|| format!("`{name}` is not hex"))
}

fn from_hex(text: &str) -> Option<Bytes> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit =
        |digit: u8| char::from(digit).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect()
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
