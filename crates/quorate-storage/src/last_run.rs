//! The `quorate-last-run.deleted` file: proof that no other program has run on the directory.
//!
//! Kafka and earlier Quorate releases remove every `*.deleted` file when they open the log, before
//! they write an election state. While this file exists, `quorate-synced` is therefore current. It
//! also keeps the facts that start scripts delete with `meta.properties` and `quorum-state`.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_core::{DirectoryId, NodeId};
use serde_json::{Value, json};

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::meta_properties::{self, MetaProperties};
use crate::small_file;
use crate::store::LOG_DIR;

pub(crate) const FILE_NAME: &str = "quorate-last-run.deleted";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastRun {
    /// The identity under which `quorate-synced` was written.
    pub(crate) meta: MetaProperties,
    /// The directory id before a new format, until `quorate-synced` has the new one.
    pub(crate) previous: Option<DirectoryId>,
    /// A `quorate-synced` with a lower election sequence number is from an earlier run.
    pub(crate) sequence: u64,
    /// The static voters in `quorum-state`.
    pub(crate) voters: Vec<NodeId>,
}

impl LastRun {
    /// Whether the node with this identity wrote the file. A format can change the directory id.
    pub(crate) fn is_of(&self, meta: &MetaProperties) -> bool {
        (&self.meta.cluster, self.meta.node) == (&meta.cluster, meta.node)
    }
}

/// The voters of an election state that the file keeps. A dynamic quorum has them in its log.
pub(crate) fn static_voters(state: &ElectionState) -> &[NodeId] {
    if state.kraft_version.is_reconfigurable() { &[] } else { &state.voters }
}

/// Reads the file. A damaged one proves nothing, and counts as missing.
pub(crate) fn read<F: FileSystem>(fs: &F, log_dir: &Path) -> Result<Option<LastRun>, StorageError> {
    match small_file::read(fs, &log_dir.join(FILE_NAME)) {
        Ok(content) => Ok(content.as_deref().and_then(parse)),
        Err(error @ StorageError::Io { .. }) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Replaces the file durably.
pub(crate) fn write<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
    run: &LastRun,
) -> Result<(), StorageError> {
    let fields = json!({
        "clusterId": run.meta.cluster,
        "nodeId": run.meta.node.0,
        "directoryId": run.meta.directory.map(|id| id.to_string()),
        "previousDirectoryId": run.previous.map(|id| id.to_string()),
        "sequence": run.sequence,
        "voters": run.voters.iter().map(|id| id.0).collect::<Value>(),
    });
    small_file::replace(fs, &log_dir.join(FILE_NAME), format!("{fields}\n").as_bytes())
}

/// Returns the identity with which Quorate last ran on the data directory `dir`, unless another
/// program has run there since.
///
/// # Errors
///
/// An I/O error.
pub fn last_identity<F: FileSystem>(
    fs: &F,
    dir: &Path,
) -> Result<Option<MetaProperties>, StorageError> {
    Ok(read(fs, &dir.join(LOG_DIR))?.map(|run| run.meta))
}

fn parse(content: &[u8]) -> Option<LastRun> {
    let fields: Value = serde_json::from_slice(content).ok()?;
    let node = |value: &Value| Some(NodeId(i32::try_from(value.as_i64()?).ok()?));
    let id = |value: &Value| DirectoryId::from_bytes(meta_properties::parse_uuid(value.as_str()?)?);
    let directory = id(&fields["directoryId"]);
    let cluster = fields["clusterId"].as_str()?.to_owned();
    Some(LastRun {
        meta: MetaProperties { cluster, node: node(&fields["nodeId"])?, directory },
        previous: id(&fields["previousDirectoryId"]),
        sequence: fields["sequence"].as_u64()?,
        voters: fields["voters"].as_array()?.iter().map(node).collect::<Option<_>>()?,
    })
}
