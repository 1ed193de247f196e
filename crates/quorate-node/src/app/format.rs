//! Creates the directory of a new node.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::voters::{Voter, VoterSet};
use quorate_core::{DirectoryId, Endpoints, ListenerName, NodeId};
use quorate_driver::random_directory_id;
use quorate_rpc::records::control_out;
use quorate_storage::fs::FileSystem as _;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{LOG_DIR, RealFs, checkpoint};
use quorate_wire::batch::encode_control;

use super::error::parse_address;
use super::{FormatError, LISTENER};
use crate::clock::wall_ms;

/// Prepares the directory of node `node` in the cluster named `cluster`. Call it once, when the
/// node is created, and finish with a method of [`Format`].
///
/// Never format a directory just because it is empty. After the loss of a disk, that would create a
/// second cluster, or a voter that has forgotten its records. Use [`Format::joining`] then.
pub fn format(dir: impl Into<PathBuf>, cluster: &str, node: i32) -> Format {
    Format { dir: dir.into(), cluster: cluster.to_owned(), node: NodeId(node) }
}

/// A directory that is about to be formatted. See [`format()`].
#[derive(Debug)]
#[must_use = "call `standalone`, `voters` or `joining`"]
pub struct Format {
    dir: PathBuf,
    cluster: String,
    node: NodeId,
}

impl Format {
    /// Creates a cluster with this node as its only voter. Other nodes will reach it at `address`.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn standalone(self, address: impl AsRef<str>) -> Result<(), FormatError> {
        let id = self.random_id()?;
        let voters = VoterSet::new([(self.node, voter(id, address.as_ref())?)]);
        self.write(id, voters)
    }

    /// Creates a cluster with these voters, each an id and a `host:port`. Pass the same list on
    /// each of them.
    ///
    /// **Never repeat this on a wiped or replaced disk.** The node would vote without the records
    /// that it has acknowledged, which can lose them. Use [`joining`](Format::joining).
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn voters(
        self,
        voters: impl IntoIterator<Item = (i32, impl AsRef<str>)>,
    ) -> Result<(), FormatError> {
        let voters = voters.into_iter().map(|(id, address)| {
            Ok((NodeId(id), voter(initial_directory_id(NodeId(id)), address.as_ref())?))
        });
        let voters = VoterSet::new(voters.collect::<Result<Vec<_>, FormatError>>()?)
            .filter(|voters| voters.ids().all(NodeId::is_replica))
            .ok_or_else(|| invalid("the ids of the voters must differ and must not be negative"))?;
        if voters.find(self.node).is_none() {
            let node = self.node;
            return Err(invalid(format!("node {node} is not among the voters; use `joining`")));
        }
        let id = initial_directory_id(self.node);
        self.write(id, Some(voters))
    }

    /// Prepares a node that joins an existing cluster as an observer: a new node, or one whose disk
    /// was replaced. [`Replicated::add_voter`](super::Replicated::add_voter) makes it a voter.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn joining(self) -> Result<(), FormatError> {
        let id = self.random_id()?;
        self.write(id, None)
    }

    fn random_id(&self) -> Result<DirectoryId, FormatError> {
        random_directory_id().map_err(|source| self.io(source))
    }

    fn io(&self, source: io::Error) -> FormatError {
        FormatError::Io { dir: self.dir.clone(), source }
    }

    /// Writes `meta.properties` last, so that an interrupted format can be repeated.
    fn write(self, id: DirectoryId, voters: Option<VoterSet>) -> Result<(), FormatError> {
        self.check()?;
        let log_dir = self.dir.join(LOG_DIR);
        create_dirs(&log_dir).map_err(|source| self.io(source))?;
        if is_used(&log_dir).map_err(|source| self.io(source))? {
            return Err(FormatError::NotEmpty(self.dir));
        }
        let now_ms = wall_ms();
        let mut first = vec![
            ControlRecord::SnapshotHeader { last_contained_log_timestamp: now_ms },
            ControlRecord::KRaftVersion(KRaftVersion(1)),
        ];
        first.extend(voters.map(ControlRecord::Voters));
        let footer_offset = i64::try_from(first.len()).unwrap_or_default();
        let mut batches = Vec::new();
        for (offset, records) in [(0, first), (footer_offset, vec![ControlRecord::SnapshotFooter])]
        {
            let records: Vec<_> = records.iter().map(control_out).collect();
            batches.push(encode_control(offset, 0, now_ms, &records).map_err(invalid)?);
        }
        checkpoint::write(&RealFs, &log_dir, checkpoint::BOOTSTRAP, &batches)?;
        let meta = MetaProperties { cluster: self.cluster, node: self.node, directory: Some(id) };
        Ok(meta_properties::write(&RealFs, &self.dir, &meta, now_ms)?)
    }

    fn check(&self) -> Result<(), FormatError> {
        let Format { dir, cluster, node } = self;
        if !(1..=255).contains(&cluster.len()) || !cluster.bytes().all(|b| b.is_ascii_graphic()) {
            let rule = "must have 1 to 255 ASCII characters, without spaces";
            return Err(invalid(format!("the cluster id {cluster:?} {rule}")));
        }
        if !node.is_replica() {
            return Err(invalid(format!("the node id {node} is negative")));
        }
        match meta_properties::read(&RealFs, dir)? {
            Some(MetaProperties { cluster, node, .. }) => {
                Err(FormatError::AlreadyFormatted { dir: dir.clone(), cluster, node: node.0 })
            }
            None => Ok(()),
        }
    }
}

fn invalid(reason: impl ToString) -> FormatError {
    FormatError::Invalid(reason.to_string())
}

/// The directory id of an initial voter. Every node derives the same one, so that the list of
/// voters needs no ids. Nodes of different releases must agree on it.
fn initial_directory_id(node: NodeId) -> DirectoryId {
    let mut bytes = *b"Quorate init\0\0\0\0";
    bytes[12..].copy_from_slice(&node.0.to_be_bytes());
    DirectoryId::from_bytes(bytes).expect("the id is not zero")
}

fn voter(directory: DirectoryId, address: &str) -> Result<Voter, FormatError> {
    Ok(Voter {
        directory: Some(directory),
        endpoints: Endpoints::from([(ListenerName::new(LISTENER), parse_address(address)?)]),
        kraft_versions: KRaftVersion::SUPPORTED,
    })
}

/// Creates a directory and its parents, each durably.
fn create_dirs(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    create_dirs(parent)?;
    RealFs.create_dir(dir).and_then(|()| RealFs.sync_dir(parent))
}

/// Whether the log directory holds more than an interrupted format leaves behind.
fn is_used(log_dir: &Path) -> io::Result<bool> {
    let own = checkpoint::file_name(checkpoint::BOOTSTRAP);
    let own = own.trim_end_matches(".checkpoint");
    for entry in fs::read_dir(log_dir)? {
        if !entry?.file_name().to_string_lossy().starts_with(own) {
            return Ok(true);
        }
    }
    Ok(false)
}
