//! The errors of formatting, starting and running a node.

use std::path::PathBuf;

use quorate_admin::ErrorKind;
use quorate_app::StateError;
use quorate_core::Endpoint;
use quorate_driver::OpenError;
use quorate_storage::{StorageError, backup};

/// The reason why a directory was not formatted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The directory has an identity already. Nothing was changed.
    #[error(
        "{} is already formatted, for node {node} of cluster {cluster:?}; check the path, the \
         cluster's name and the node id",
        dir.display()
    )]
    AlreadyFormatted {
        /// The directory.
        dir: PathBuf,
        /// Its cluster id.
        cluster: String,
        /// Its node id.
        node: i32,
    },
    /// The directory has lost its identity, but holds a log or a vote. Nothing was changed.
    #[error(
        "{} has no meta.properties, but a node has used it before; keep it, and join the other \
         voters from an empty directory with `Format::joining`",
        .0.display()
    )]
    NotEmpty(PathBuf),
    /// A [`Recovery`](super::Recovery) was interrupted. Nothing was changed.
    #[error("a restore or a recovery of {} did not finish; repeat it", .0.display())]
    UnfinishedRecovery(PathBuf),
    /// The cluster id, a node id or the list of voters is invalid.
    #[error("cannot format: {0}")]
    Invalid(String),
    /// An address is invalid.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    /// A file cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The directory cannot be created or listed.
    #[error("cannot format {}: {source}", dir.display())]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The directory is not formatted.
    #[error(
        "{} is not formatted; check the path and the mount, or call `app::format` if this is a \
         new node",
        .0.display()
    )]
    NotFormatted(PathBuf),
    /// A setting of the builder is missing or out of range.
    #[error("cannot start: {0}")]
    Setting(String),
    /// An address is invalid.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    /// The directory cannot be opened, for example because another node has locked it.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The application's state on disk cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The listener or the threads cannot start.
    #[error(transparent)]
    Node(#[from] crate::raw::StartError),
    /// The directory cannot be formatted, is another node's, or has an unfinished recovery.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The directory is empty, and a silent peer may have the cluster. Nothing was changed.
    #[error(
        "cannot tell whether the cluster exists: {reason}; start that peer and try again, or leave \
         it out of `peers`, which need not name the listed voters"
    )]
    Undecided {
        /// The peer's address, and the failure.
        reason: String,
    },
    /// This node was [recovered](super::Recovery) and has no later write, and a peer is a voter of
    /// another recovery of the cluster. Both would accept writes.
    #[error(
        "node {node} at {address} is a voter of another recovery of this cluster, and this node \
         has no write since its own. Move this node's directory and any other state aside, and let \
         it join with an empty directory. To keep this recovery instead, first stop the other nodes. If \
         both nodes have failed to start, start only one of them again"
    )]
    OtherRecovery {
        /// The peer's id.
        node: i32,
        /// Its address.
        address: String,
    },
}

/// The reason why a backup, a restore or a recovery has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// A file or a directory is of the wrong kind or cluster, or an argument is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A backup or a log is damaged or incomplete, or comes from a later release.
    #[error("{0}")]
    Damaged(String),
    /// A backup cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// A node of the old cluster is running, or may be. Nothing was changed.
    #[error(
        "a node of this cluster may be running at {address}: {reason}; stop all nodes first, or \
         check the TLS and SASL settings"
    )]
    Running {
        /// The node's address.
        address: String,
        /// The evidence.
        reason: String,
    },
    /// This backup was restored into the directory before, or the directory was recovered up to
    /// this offset. Nothing was changed.
    #[error(
        "{} already has this backup or recovery, and may have later commands; start the node, or \
         move the directory away to go back again",
        .0.display()
    )]
    AlreadyRestored(PathBuf),
    /// An address is invalid.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    /// The leader cannot be found or read.
    #[error(transparent)]
    Download(#[from] quorate_admin::Error),
    /// A node's directory is locked, or cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Another file cannot be read or written.
    #[error("cannot use {}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}

impl From<backup::Error> for BackupError {
    fn from(backup::Error { kind, message, next_step }: backup::Error) -> BackupError {
        let text = next_step.into_iter().fold(message, |text, step| format!("{text}; {step}"));
        match kind {
            backup::ErrorKind::Io => BackupError::Unreadable(text),
            backup::ErrorKind::Invalid => BackupError::Invalid(text),
            backup::ErrorKind::Damaged => BackupError::Damaged(text),
        }
    }
}

/// The reason why a node has stopped.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Stopped {
    /// A shutdown was requested.
    #[error("the node was shut down")]
    ShutDown,
    /// The application returned an error or panicked. The text has its message.
    #[error("the application failed: {0}")]
    App(String),
    /// The log or a snapshot cannot be read or written.
    #[error("storage failed: {0}")]
    Storage(StorageError),
    /// A thread of the node panicked.
    #[error("a thread of the node panicked; its message is on stderr")]
    Died,
    /// The node has stopped, but the application had not returned 15 seconds later. The text
    /// describes the call. No data is lost, and the process can exit.
    #[error(
        "the node has stopped, but {0} has not returned; the directory stays locked until it \
         does, or until the process exits"
    )]
    Blocked(String),
}

/// The reason why a voter was not added or removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VoterError {
    /// The address is invalid.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    /// The change is unsafe, was rejected or timed out.
    #[error(transparent)]
    Change(#[from] quorate_admin::Error),
}

impl VoterError {
    /// Whether the change may still be committed.
    pub fn is_unknown(&self) -> bool {
        matches!(self, VoterError::Change(error) if error.kind() == ErrorKind::OutcomeUnknown)
    }
}

/// An address that is not `host:port`.
#[derive(Clone, Debug, thiserror::Error)]
#[error("invalid address {0:?}: expected HOST:PORT, with an IPv6 address in brackets")]
pub struct InvalidAddress(String);

pub(super) fn parse_address(address: &str) -> Result<Endpoint, InvalidAddress> {
    let parsed = address.rsplit_once(':').and_then(|(host, port)| {
        let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = in_brackets.or((!host.contains(':')).then_some(host))?;
        let is_name = |c: char| c.is_ascii_alphanumeric() || "-._:%".contains(c);
        let is_valid = (1..=255).contains(&host.len()) && host.chars().all(is_name);
        Some(Endpoint::new(host, port.parse().ok().filter(|_| is_valid)?))
    });
    parsed.ok_or_else(|| InvalidAddress(address.to_owned()))
}
