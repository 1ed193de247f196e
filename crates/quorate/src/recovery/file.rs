//! The plan file: a version line, a line of JSON, the snapshot, and a CRC-32C of all of these.

use std::io::{ErrorKind, Write as _};
use std::path::Path;

use bytes::Bytes;
use quorate_wire::crc::crc32c;
use serde::{Deserialize, Serialize};

use super::{Position, failure};
use crate::failure::Failure;

const MAGIC: &[u8] = b"quorate-recovery-plan 1\n";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    /// Hexadecimal. It becomes part of the names of the files that are moved aside.
    pub(crate) id: String,
    pub(crate) created_ms: i64,
    pub(crate) cluster_id: String,
    /// The id of the snapshot.
    pub(crate) start: Position,
    /// The end of the newest log that the operator has considered. `None` for a restore.
    pub(crate) newest_log: Option<Position>,
    pub(crate) kraft_version: i16,
    pub(crate) listener: String,
    pub(crate) voters: Vec<NewVoter>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewVoter {
    pub(crate) id: i32,
    pub(crate) directory_id: String,
    pub(crate) address: String,
}

pub(crate) struct PlanFile {
    pub(crate) manifest: Manifest,
    pub(crate) snapshot: Bytes,
}

impl PlanFile {
    /// Never replaces a file: some nodes may already have installed it.
    pub(crate) fn write(&self, path: &Path) -> Result<(), Failure> {
        let manifest = serde_json::to_vec(&self.manifest).map_err(failure)?;
        let mut bytes = [MAGIC, &manifest, b"\n", &self.snapshot].concat();
        bytes.extend(crc32c(&bytes).to_be_bytes());
        write_new(path, &bytes)
    }

    pub(crate) fn read(path: &Path) -> Result<PlanFile, Failure> {
        let invalid = |reason: &str| {
            failure(format!("{} {reason}", path.display()))
                .next("copy the file that `quorate recover` or `restore` wrote with --output")
        };
        if !path.is_file() {
            return Err(invalid("is not a file"));
        }
        let bytes = std::fs::read(path).map(Bytes::from);
        let bytes = bytes.map_err(|it| failure(format!("cannot read {}: {it}", path.display())))?;
        if !bytes.starts_with(MAGIC) {
            return Err(invalid("is not a recovery plan of this release"));
        }
        let checked =
            bytes.split_last_chunk().filter(|(it, crc)| crc32c(it).to_be_bytes() == **crc);
        let parsed = checked.and_then(|(content, _)| {
            let mut parts = content.strip_prefix(MAGIC)?.splitn(2, |byte| *byte == b'\n');
            let manifest: Manifest = serde_json::from_slice(parts.next()?).ok()?;
            let is_valid = manifest.id.len() == 16 && u64::from_str_radix(&manifest.id, 16).is_ok();
            is_valid.then_some(PlanFile { manifest, snapshot: bytes.slice_ref(parts.next()?) })
        });
        parsed.ok_or_else(|| invalid("is damaged or incomplete"))
    }
}

/// Creates a file atomically and durably, readable only by its owner.
pub(crate) fn write_new(path: &Path, content: &[u8]) -> Result<(), Failure> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let written = tempfile::NamedTempFile::new_in(dir).and_then(|mut file| {
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        std::fs::File::open(dir)?.sync_all()
    });
    written.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => failure(format!("{} already exists", path.display()))
            .next("it may be from an earlier recovery or rehearsal; choose another --output"),
        _ => failure(format!("cannot write {}: {error}", path.display())),
    })
}
