//! The plan file: a version line, a line of JSON, the snapshot, and a CRC-32C of all of these.

use std::io::Read as _;
use std::path::Path;

use bytes::Bytes;
use quorate_storage::FileSystem;
use quorate_wire::crc::crc32c;
use serde::{Deserialize, Serialize};

use super::Position;
use crate::ErrorKind::{Damaged, Invalid, Io};
use crate::{ErrorKind, Result, log_dir};

const MAGIC: &[u8] = b"quorate-recovery-plan 1\n";

/// The identity and the voters of the new quorum.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Manifest {
    /// Hexadecimal. It becomes part of the names of the files that are moved aside.
    pub id: String,
    pub created_ms: i64,
    pub cluster_id: String,
    /// The id of the snapshot.
    pub start: Position,
    /// The end of the newest log that the operator has considered. `None` for a restore.
    pub newest_log: Option<Position>,
    pub kraft_version: i16,
    pub listener: String,
    pub voters: Vec<NewVoter>,
}

/// A voter of the new quorum.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct NewVoter {
    pub id: i32,
    pub directory_id: String,
    pub address: String,
}

/// Everything that a node needs to install a plan.
#[allow(missing_docs)]
pub struct PlanFile {
    pub manifest: Manifest,
    pub snapshot: Bytes,
}

impl PlanFile {
    /// Returns the content of the file, which includes the cluster's credentials.
    pub fn encode(&self) -> Vec<u8> {
        let manifest = serde_json::to_vec(&self.manifest).expect("a manifest has no map");
        let mut bytes = [MAGIC, &manifest, b"\n", &self.snapshot].concat();
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// Reads and verifies a plan.
    pub fn read(fs: &impl FileSystem, path: &Path) -> Result<PlanFile> {
        let invalid = |kind: ErrorKind, reason: &str| {
            kind.error(format!("{} {reason}", path.display()))
                .next("copy the file that `quorate recover` or `restore` wrote with --output")
        };
        if !fs.stat(path).is_ok_and(|it| it.is_file) {
            return Err(invalid(Invalid, "is not a file"));
        }
        let mut bytes = Vec::new();
        let read = log_dir::reader(fs, path).and_then(|mut file| file.read_to_end(&mut bytes));
        read.map_err(|it| Io.error(format!("cannot read {}: {it}", path.display())))?;
        let bytes = Bytes::from(bytes);
        if !bytes.starts_with(MAGIC) {
            return Err(invalid(Invalid, "is not a recovery plan of this release"));
        }
        let checked =
            bytes.split_last_chunk().filter(|(it, crc)| crc32c(it).to_be_bytes() == **crc);
        let parsed = checked.and_then(|(content, _)| {
            let mut parts = content.strip_prefix(MAGIC)?.splitn(2, |byte| *byte == b'\n');
            let manifest: Manifest = serde_json::from_slice(parts.next()?).ok()?;
            let is_valid = manifest.id.len() == 16 && u64::from_str_radix(&manifest.id, 16).is_ok();
            is_valid.then_some(PlanFile { manifest, snapshot: bytes.slice_ref(parts.next()?) })
        });
        parsed.ok_or_else(|| invalid(Damaged, "is damaged or incomplete"))
    }
}
