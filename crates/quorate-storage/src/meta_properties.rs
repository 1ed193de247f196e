//! `meta.properties`, which identifies a directory's cluster and node.
//!
//! Formatting writes this file last, so its presence shows that formatting finished. The cluster id
//! is an arbitrary string, compared exactly.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_core::wording::term;
use quorate_core::{DirectoryId, NodeId};
use quorate_wire::Uuid;
use time::UtcDateTime;

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::{properties, small_file};

/// The file's name in each log directory.
pub const FILE_NAME: &str = "meta.properties";

/// The contents of `meta.properties`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// `cluster.id`.
    pub cluster: String,
    /// `node.id`.
    pub node: NodeId,
    /// `directory.id`, which formatters before Kafka 3.7 omit. At kraft.version 0, a node generates
    /// a missing id and rewrites the file. At kraft.version 1, the id cannot be regenerated.
    pub directory: Option<DirectoryId>,
}

/// Reads the file from a metadata log directory, or returns `None` if it does not exist.
///
/// # Errors
///
/// The version is not 1, a field is missing or invalid, or the directory id is reserved.
pub fn read<F: FileSystem>(fs: &F, dir: &Path) -> Result<Option<MetaProperties>, StorageError> {
    let path = path(dir);
    small_file::read(fs, &path)?.map(|content| parse(&content, &path)).transpose()
}

/// Replaces the file durably. `now_ms`, milliseconds since 1970, goes into its comment.
///
/// # Errors
///
/// An I/O error.
pub fn write<F: FileSystem>(
    fs: &F,
    dir: &Path,
    meta: &MetaProperties,
    now_ms: i64,
) -> Result<(), StorageError> {
    small_file::replace(fs, &path(dir), format(meta, now_ms).as_bytes())
}

/// Kafka's text form of a uuid: URL-safe base64, 22 characters, or 24 with padding.
pub fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    // Java takes all of the padding or none.
    let whole = !text.ends_with('=') || text.len() == 24;
    text.parse().ok().filter(|_| whole).map(|Uuid(bytes)| bytes)
}

/// Whether Kafka reserves this id: the high half is zero and the signed low half is below 100.
pub fn is_reserved(directory: &[u8; 16]) -> bool {
    let bits = u128::from_be_bytes(*directory);
    // The low half is signed in Java, so those with the top bit set are reserved too.
    bits >> 64 == 0 && (bits < 100 || bits >> 63 == 1)
}

fn path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// `format` refuses a directory with a log whose identity it cannot restore.
const RESTORE: &str = "move only this file aside, and follow the error of the next start";

fn parse(content: &[u8], path: &Path) -> Result<MetaProperties, StorageError> {
    let refuse = |field: &str, reason: String| StorageError::unreadable(path, field, reason);
    let fields = properties::parse_latin1(content)
        .map_err(|error| refuse(&format!("line {}", error.line), error.to_string()))?;
    let fields: BTreeMap<_, _> = fields.into_iter().map(|field| (field.key, field.value)).collect();
    let missing = |name: &str| {
        let cause = if fields.is_empty() { " because the file is empty" } else { "" };
        refuse(name, format!("is missing{cause}; {RESTORE}"))
    };
    let field = |name: &str| fields.get(name).ok_or_else(|| missing(name));
    match fields.get("version").map(|version| version.trim()) {
        Some("1") => {}
        None if fields.is_empty() => return Err(missing("node.id")),
        None if !fields.contains_key("broker.id") => return Err(missing("version")),
        None | Some("0") => {
            let reason = term(
                "version 0 belongs to a broker in ZooKeeper mode; check that metadata.log.dir or \
                 log.dirs names the controller's directory",
                "version 0 belongs to a broker in ZooKeeper mode; check the path",
            );
            return Err(refuse("version", reason.to_owned()));
        }
        Some(other) => {
            let reason =
                format!("{other:?} is not supported (expected 1); a newer release wrote it");
            return Err(refuse("version", reason));
        }
    }
    let cluster = field("cluster.id")?.clone();
    let node = field("node.id")?;
    let node = match node.trim().parse::<i32>() {
        Ok(id) if id >= 0 => NodeId(id),
        _ => return Err(refuse("node.id", format!("{node:?} is not a valid node id"))),
    };
    let directory = match fields.get("directory.id") {
        None => None,
        Some(text) => {
            let bytes = parse_uuid(text.trim()).ok_or_else(|| {
                refuse("directory.id", format!("{text:?} is not a base64 UUID of 16 bytes"))
            })?;
            if is_reserved(&bytes) {
                let reason = format!(
                    "{text} is reserved; remove the line if the quorum is static, or {RESTORE}"
                );
                return Err(refuse("directory.id", reason));
            }
            DirectoryId::from_bytes(bytes)
        }
    };
    Ok(MetaProperties { cluster, node, directory })
}

/// As Kafka writes it: two comment lines, and the keys in the order of its hash map.
pub(crate) fn format(meta: &MetaProperties, now_ms: i64) -> String {
    let MetaProperties { cluster, node, directory } = meta;
    let directory = match directory {
        Some(directory) => format!("directory.id={directory}\n"),
        None => String::new(),
    };
    format!(
        "#\n#{}\nnode.id={node}\n{directory}version=1\ncluster.id={}\n",
        java_date(now_ms),
        escape(cluster)
    )
}

/// A value as `java.util.Properties` stores it.
fn escape(value: &str) -> String {
    let mut out = String::new();
    for (i, c) in value.chars().enumerate() {
        match c {
            ' ' if i == 0 => out.push_str("\\ "),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\u{c}' => out.push_str("\\f"),
            '\\' | '=' | ':' | '#' | '!' => out.extend(['\\', c]),
            ' '..='~' => out.push(c),
            _ => {
                let mut units = [0; 2];
                for unit in c.encode_utf16(&mut units) {
                    out.push_str(&format!("\\u{unit:04X}"));
                }
            }
        }
    }
    out
}

/// A time as `java.util.Date` prints it in UTC: `Thu Jan 01 00:00:00 UTC 2026`.
fn java_date(now_ms: i64) -> String {
    let at = UtcDateTime::from_unix_timestamp(now_ms.div_euclid(1000));
    let at = at.unwrap_or(UtcDateTime::UNIX_EPOCH);
    let (weekday, month) = (at.weekday().to_string(), at.month().to_string());
    let (day, (hour, minute, second), year) = (at.day(), at.as_hms(), at.year());
    format!("{weekday:.3} {month:.3} {day:02} {hour:02}:{minute:02}:{second:02} UTC {year}")
}
