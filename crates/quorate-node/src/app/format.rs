//! Creates the directory of a new node.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_app::Level;
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::voters::{Voter, VoterSet};
use quorate_core::{DirectoryId, Endpoints, ListenerName, NodeId};
use quorate_driver::random_directory_id;
use quorate_rpc::records::control_out;
use quorate_storage::format::{self, Contents, WriteError};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{LOG_DIR, RealFs, StorageError, reseed};

use super::error::parse_address;
use super::{FormatError, InvalidAddress, LISTENER};
use crate::runtime::clock::wall_ms;

/// Prepares the directory of node `node` in the cluster named `cluster`. Call it once, when the
/// node is created, and finish with a method of [`Format`].
///
/// Never format a directory just because it is empty. After the loss of a disk, that would create a
/// second cluster, or two disks with one identity. Use [`Format::joining`] then,
/// or let [`Builder::create_or_join`](super::Builder::create_or_join) decide.
pub fn format(dir: impl Into<PathBuf>, cluster: &str, node: i32) -> Format {
    Format {
        dir: dir.into(),
        cluster: cluster.to_owned(),
        node: NodeId(node),
        is_under_repair: false,
    }
}

/// A directory that is about to be formatted. See [`format()`].
#[derive(Debug)]
#[must_use = "call `standalone`, `voters` or `joining`"]
pub struct Format {
    dir: PathBuf,
    cluster: String,
    node: NodeId,
    is_under_repair: bool,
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
    /// each of them. The cluster begins once all of them run. A list of one has the effect of
    /// [`standalone`](Format::standalone).
    ///
    /// **Never repeat this on a wiped or replaced disk.** The node would take the identity of its
    /// old disk, and writes can be lost if that disk returns. Use [`joining`](Format::joining).
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn voters(
        self,
        voters: impl IntoIterator<Item = (i32, impl AsRef<str>)>,
    ) -> Result<(), FormatError> {
        let addresses = Vec::from_iter(voters);
        let voters = addresses.iter().map(|(id, address)| {
            Ok((NodeId(*id), voter(initial_directory_id(NodeId(*id)), address.as_ref())?))
        });
        let voters = VoterSet::new(voters.collect::<Result<Vec<_>, FormatError>>()?)
            .filter(|voters| voters.ids().all(NodeId::is_replica))
            .ok_or_else(|| invalid("the ids of the voters must differ and must not be negative"))?;
        if voters.find(self.node).is_none() {
            let node = self.node;
            return Err(invalid(format!("node {node} is not among the voters; use `joining`")));
        }
        // No other node needs a sole voter's id in advance. A derived one would let a wiped node
        // pass for the voter that it once was. Only a repair takes that identity on purpose.
        if voters.len() == 1 && !self.is_under_repair {
            return self.standalone(&addresses[0].1);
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

    /// Keeps the node from voting until a leader has restored its log.
    pub(super) fn under_repair(self, is_under_repair: bool) -> Format {
        Format { is_under_repair, ..self }
    }

    fn random_id(&self) -> Result<DirectoryId, FormatError> {
        random_directory_id().map_err(|source| self.io(source))
    }

    fn io(&self, source: io::Error) -> FormatError {
        FormatError::Io { dir: self.dir.clone(), source }
    }

    fn write(self, id: DirectoryId, voters: Option<VoterSet>) -> Result<(), FormatError> {
        self.check()?;
        let created = format::create_dirs(&RealFs, &self.dir)
            .and_then(|()| format::create_dirs(&RealFs, &self.dir.join(LOG_DIR)));
        match created.and_then(|()| format::leftovers(&RealFs, &self.dir)) {
            Ok(leftovers) if leftovers.is_empty() => {}
            Ok(_) => return Err(FormatError::NotEmpty(self.dir)),
            Err(StorageError::Io { source, .. }) => {
                return Err(self.io(Arc::try_unwrap(source).unwrap_or_else(io::Error::other)));
            }
            Err(error) => return Err(error.into()),
        }
        let mut control = vec![ControlRecord::KRaftVersion(KRaftVersion(1))];
        let data =
            Vec::from_iter((voters.is_some() && !self.is_under_repair).then(Level::of_new_cluster));
        control.extend(voters.map(ControlRecord::Voters));
        let contents = Contents {
            meta: MetaProperties { cluster: self.cluster, node: self.node, directory: Some(id) },
            bootstrap_file: None,
            checkpoint: Some((control.iter().map(control_out).collect(), data)),
            is_under_repair: self.is_under_repair,
        };
        format::write(&RealFs, &self.dir, contents, wall_ms()).map_err(|error| match error {
            WriteError::Content(error) => invalid(error),
            WriteError::Storage(error) => error.into(),
        })
    }

    pub(super) fn check(&self) -> Result<(), FormatError> {
        let dir = &self.dir;
        check_identity(&self.cluster, self.node).map_err(FormatError::Invalid)?;
        reseed::check_finished(&RealFs, dir)
            .map_err(|_| FormatError::UnfinishedRecovery(dir.clone()))?;
        match meta_properties::read(&RealFs, dir)? {
            Some(MetaProperties { cluster, node, .. }) => {
                Err(FormatError::AlreadyFormatted { dir: dir.clone(), cluster, node: node.0 })
            }
            None => Ok(()),
        }
    }
}

pub(super) fn check_identity(cluster: &str, node: NodeId) -> Result<(), String> {
    if !(1..=255).contains(&cluster.len()) || !cluster.bytes().all(|b| b.is_ascii_graphic()) {
        let rule = "must have 1 to 255 ASCII characters, without spaces";
        return Err(format!("the cluster id {cluster:?} {rule}"));
    }
    if !node.is_replica() {
        return Err(format!("the node id {node} is negative"));
    }
    Ok(())
}

fn invalid(reason: impl ToString) -> FormatError {
    FormatError::Invalid(reason.to_string())
}

/// The directory id of an initial voter. Every node derives the same one, so that the list of
/// voters needs no ids. Nodes of different releases must agree on it.
pub(super) fn initial_directory_id(node: NodeId) -> DirectoryId {
    let mut bytes = *b"Quorate init\0\0\0\0";
    bytes[12..].copy_from_slice(&node.0.to_be_bytes());
    DirectoryId::from_bytes(bytes).expect("the id is not zero")
}

pub(super) fn voter(directory: DirectoryId, address: &str) -> Result<Voter, InvalidAddress> {
    Ok(Voter {
        directory: Some(directory),
        endpoints: Endpoints::from([(ListenerName::new(LISTENER), parse_address(address)?)]),
        kraft_versions: KRaftVersion::SUPPORTED,
    })
}
