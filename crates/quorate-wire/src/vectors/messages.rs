//! Bodies of messages, control records and metadata records; and odd encodings with Java's verdict.

use bytes::{Bytes, BytesMut};
use serde_json::Value;

use super::{Checked, Outcome, Schema, hex, int16, member, same, same_bytes, string};
use crate::codec::UnknownTags;
use crate::control::{self, ControlRecord};
use crate::message::{ApiKey, request_header_version, response_header_version};
use crate::metadata::{self, MetadataRecord};

/// Checks a line with bytes and the JSON that Kafka gives for them.
pub(super) fn check_plain(schema: &Schema, line: &Value) -> Checked {
    let version = int16(line, "version")?;
    if !schema.versions.contains(&version) {
        return Ok(Outcome::LeftOut(format!("{} v{version}", schema.name)));
    }
    let bytes = hex(line, "hex")?;
    if let Some(flexible) = line.get("flexible").and_then(Value::as_bool) {
        same("flexible", &(schema.ctx)(version).flexible, &flexible)?;
    }
    both_ways(schema, version, &bytes, member(line, "json")?, line.get("unknownTags"))?;
    prefixes(schema, version, &bytes)?;
    key(schema, line)?;
    header_version(schema, version, line)?;
    control(line, version, &bytes)?;
    framed(line, version, &bytes)?;
    Ok(Outcome::Passed)
}

/// Decodes and encodes, in one piece and vectored, and compares the computed size.
pub(super) fn both_ways(
    schema: &Schema,
    version: i16,
    bytes: &Bytes,
    json: &Value,
    unknown: Option<&Value>,
) -> Result<(), String> {
    let decoded =
        (schema.decode_exact)(version, bytes.clone()).map_err(|error| error.to_string())?;
    same("decoded", &decoded.json(version), json)?;

    let mut built = (schema.from_json)(version, json).map_err(|error| error.to_string())?;
    for tag in unknown.and_then(Value::as_array).into_iter().flatten() {
        let path: Vec<&str> = string(tag, "path")?.split('/').skip(1).collect();
        let tags: &mut UnknownTags = built
            .tags_at(&path)
            .ok_or_else(|| format!("nothing keeps unknown tags at {path:?}"))?;
        let number = member(tag, "tag")?.as_u64().and_then(|number| u32::try_from(number).ok());
        tags.push(number.ok_or("a tag is not a number")?, hex(tag, "hex")?);
    }
    if !built.equals(&*decoded) {
        return Err("the message built from JSON differs from the decoded message".into());
    }
    let mut encoded = BytesMut::new();
    built.append_to(version, &mut encoded).map_err(|error| error.to_string())?;
    same_bytes("encoded", &encoded, bytes)?;
    let len = built.size(version).map_err(|error| error.to_string())?;
    same("computed length", &len, &bytes.len())?;
    let parts = built.parts(version).map_err(|error| error.to_string())?;
    same_bytes("encoded for a vectored write", &parts.concat(), bytes)
}

/// Whatever is cut short must be refused.
fn prefixes(schema: &Schema, version: i16, bytes: &Bytes) -> Result<(), String> {
    let taken =
        (0..bytes.len()).find(|len| (schema.decode)(version, &mut bytes.slice(..*len)).is_ok());
    taken.map_or(Ok(()), |len| Err(format!("decodes when cut after {len} bytes")))
}

fn key(schema: &Schema, line: &Value) -> Result<(), String> {
    let key = line.get("apiKey").or(line.get("controlType")).and_then(Value::as_i64);
    same("key", &schema.key.map(i64::from), &key)
}

fn header_version(schema: &Schema, version: i16, line: &Value) -> Result<(), String> {
    let Some(expected) = line.get("headerVersion").and_then(Value::as_i64) else { return Ok(()) };
    let api = schema.key.and_then(ApiKey::from_code).ok_or("no API has this key")?;
    let ours = match schema.name.ends_with("Request") {
        true => request_header_version(api, version),
        false => response_header_version(api, version),
    };
    same("header version", &i64::from(ours), &expected)
}

/// A control record's key; the value is always read at version 0.
fn control(line: &Value, version: i16, value: &Bytes) -> Result<(), String> {
    if line.get("keyHex").is_none() {
        return Ok(());
    }
    let key = hex(line, "keyHex")?;
    let type_code = control::decode_key(&key).map_err(|error| error.to_string())?;
    same("type in the key", &type_code, &int16(line, "controlType")?)?;
    if version > 0 {
        return Ok(());
    }
    let record = ControlRecord::decode(&key, value.clone()).map_err(|error| error.to_string())?;
    same_bytes("key", &record.key(), &key)?;
    let mut encoded = BytesMut::new();
    record.encode_value(&mut encoded).map_err(|error| error.to_string())?;
    same_bytes("control record", &encoded, value)
}

/// A metadata record's frame.
fn framed(line: &Value, version: i16, body: &Bytes) -> Result<(), String> {
    if line.get("framedHex").is_none() {
        return Ok(());
    }
    let framed = hex(line, "framedHex")?;
    let (_, _, inner) = metadata::split(framed.clone()).map_err(|error| error.to_string())?;
    same_bytes("what the frame holds", &inner, body)?;
    let (record, found) =
        MetadataRecord::decode(framed.clone()).map_err(|error| error.to_string())?;
    same("version in the frame", &found, &version)?;
    let encoded = record.encode(version).map_err(|error| error.to_string())?;
    same_bytes("framed", &encoded, &framed)?;
    match (0..framed.len()).find(|len| MetadataRecord::decode(framed.slice(..*len)).is_ok()) {
        None => Ok(()),
        Some(len) => Err(format!("the frame decodes when cut after {len} bytes")),
    }
}

/// Checks a line with odd bytes and what Java's reader says of them.
pub(super) fn check_edge(schema: &Schema, line: &Value) -> Checked {
    let version = int16(line, "version")?;
    let mut bytes = hex(line, "hex")?;
    let decoded = (schema.decode)(version, &mut bytes);
    match (string(line, "java")?, decoded) {
        ("ok", Ok(message)) => {
            same("decoded", &message.json(version), member(line, "json")?)?;
            let left = member(line, "bytesLeft")?.as_u64();
            same("bytes left", &u64::try_from(bytes.len()).ok(), &left)?;
            Ok(Outcome::Passed)
        }
        ("error", Err(_)) => Ok(Outcome::Passed),
        ("ok", Err(error)) if error.is_stricter_than_java() => {
            Ok(Outcome::Stricter(error.to_string()))
        }
        ("ok", Err(error)) => Err(format!("rejected input that Kafka accepts: {error}")),
        ("error", Ok(_)) => {
            Err(format!("accepted input that Kafka rejects: {}", string(line, "error")?))
        }
        (other, _) => Err(format!("`java` is {other}")),
    }
}
