//! The plan file: a version line, a line of JSON, the snapshot, and a CRC-32C of all of these.

use std::io::Read as _;
use std::path::Path;

use bytes::Bytes;
use quorate_storage::FileSystem;
use quorate_wire::crc::crc32c;
use serde::{Deserialize, Serialize};

use super::Position;
use super::cleanup::Suspended;
use super::late::Basis;
use crate::ErrorKind::{Damaged, Invalid, Io};
use crate::{Error, ErrorKind, Result, log_dir};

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
    /// A plan of release 0.1.1 lacks it.
    pub(super) basis: Option<Basis>,
    pub snapshot: Bytes,
}

/// The line of JSON. Release 0.1.1 reads it as a [`Manifest`].
#[derive(Serialize, Deserialize)]
struct Header<M, B> {
    #[serde(flatten)]
    manifest: M,
    basis: Option<B>,
}

impl PlanFile {
    /// The topics whose retention and compaction the plan suspends.
    pub fn suspended(&self) -> &[Suspended] {
        self.basis.as_ref().map_or(&[], |basis| &basis.history.suspended)
    }

    /// Whether an installation can compare a broker's disk with the plan.
    pub fn can_compare_disks(&self) -> bool {
        self.basis.is_some()
    }

    /// Returns the content of the file, which includes the cluster's credentials.
    pub fn encode(&self) -> Vec<u8> {
        let header = Header { manifest: &self.manifest, basis: self.basis.as_ref() };
        let header = serde_json::to_vec(&header).expect("all keys are strings");
        let mut bytes = [MAGIC, &header, b"\n", &self.snapshot].concat();
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// Reads and verifies a plan.
    pub fn read(fs: &impl FileSystem, path: &Path) -> Result<PlanFile> {
        if !fs.stat(path).is_ok_and(|it| it.is_file) {
            return Err(invalid(path, Invalid, "is not a file"));
        }
        let mut bytes = Vec::new();
        let read = log_dir::reader(fs, path).and_then(|mut file| file.read_to_end(&mut bytes));
        read.map_err(|it| Io.error(format!("cannot read {}: {it}", path.display())))?;
        PlanFile::decode(bytes.into(), path)
    }

    /// Verifies the content of a plan. Errors say that it comes from `path`.
    pub fn decode(bytes: Bytes, path: &Path) -> Result<PlanFile> {
        if !bytes.starts_with(MAGIC) {
            return Err(invalid(path, Invalid, "is not a recovery plan of this release"));
        }
        let checked =
            bytes.split_last_chunk().filter(|(it, crc)| crc32c(it).to_be_bytes() == **crc);
        let parsed = checked.and_then(|(content, _)| {
            let mut parts = content.strip_prefix(MAGIC)?.splitn(2, |byte| *byte == b'\n');
            let Header::<Manifest, _> { manifest, basis } =
                serde_json::from_slice(parts.next()?).ok()?;
            let is_valid = manifest.id.len() == 16 && u64::from_str_radix(&manifest.id, 16).is_ok();
            is_valid.then_some(PlanFile {
                manifest,
                basis,
                snapshot: bytes.slice_ref(parts.next()?),
            })
        });
        parsed.ok_or_else(|| invalid(path, Damaged, "is damaged or incomplete"))
    }
}

fn invalid(path: &Path, kind: ErrorKind, reason: &str) -> Error {
    kind.error(format!("{} {reason}", path.display()))
        .next("copy the file that `quorate recover` or `restore` wrote with --output")
}
