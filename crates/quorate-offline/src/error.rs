//! The error type of all operations.

use std::fmt::Display;

use quorate_metadata::ApplyError;
use quorate_storage::{StorageError, backup};

/// The result of an operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An option or the configuration is invalid, or a path names the wrong kind of file.
    Invalid,
    /// A file cannot be read or written.
    Io,
    /// The metadata, a backup or a plan is damaged, incomplete, or from a later release.
    Damaged,
    /// The inputs belong to different clusters, nodes, histories or plans.
    Mismatch,
    /// A running process has locked a directory.
    Locked,
    /// A data directory cannot be used.
    Directory,
    /// A controller that must be stopped responds, or may be running.
    Running,
    /// The operation could lose data, and the operator has not accepted that.
    Unsafe,
    /// A request to the quorum failed.
    Remote,
    /// The operating system refused a resource, or there is a bug.
    Internal,
}

/// A failed operation. `Display` writes the message, then the next step on an indented line.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}{}", next_step.as_ref().map(|step| format!("\n  {step}")).unwrap_or_default())]
pub struct Error {
    /// The class of the error.
    pub kind: ErrorKind,
    /// The description of what went wrong.
    pub message: String,
    /// Advice for the operator.
    pub next_step: Option<String>,
}

impl ErrorKind {
    pub(crate) fn error(self, message: impl Display) -> Error {
        Error { kind: self, message: message.to_string(), next_step: None }
    }
}

impl Error {
    /// Adds a line of advice.
    pub(crate) fn next(self, step: impl Display) -> Error {
        let earlier = self.next_step.map(|it| it + "\n  ").unwrap_or_default();
        Error { next_step: Some(format!("{earlier}{step}")), ..self }
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Error {
        match error {
            StorageError::Io { .. } => ErrorKind::Io.error(error),
            _ => ErrorKind::Damaged.error(error),
        }
    }
}

impl From<backup::Error> for Error {
    fn from(error: backup::Error) -> Error {
        let kind = match error.kind {
            backup::ErrorKind::Io => ErrorKind::Io,
            backup::ErrorKind::Invalid => ErrorKind::Invalid,
            backup::ErrorKind::Damaged => ErrorKind::Damaged,
        };
        Error { next_step: error.next_step.map(str::to_owned), ..kind.error(error.message) }
    }
}

impl From<ApplyError> for Error {
    fn from(error: ApplyError) -> Error {
        ErrorKind::Damaged
            .error(format!("cannot replay the metadata: {error}"))
            .next("Quorate reads the records of Kafka up to 4.4; `quorate log dump` shows this one")
    }
}

impl From<quorate_admin::Error> for Error {
    fn from(error: quorate_admin::Error) -> Error {
        let kind = match error.kind() {
            quorate_admin::ErrorKind::Runtime => ErrorKind::Internal,
            _ => ErrorKind::Remote,
        };
        Error { next_step: error.next_step().map(str::to_owned), ..kind.error(error.message()) }
    }
}

impl From<quorate_server::Error> for Error {
    fn from(error: quorate_server::Error) -> Error {
        let kind = match error.kind() {
            quorate_server::ErrorKind::Config => ErrorKind::Invalid,
            quorate_server::ErrorKind::Directory => ErrorKind::Directory,
            _ => ErrorKind::Internal,
        };
        Error { next_step: error.next_step().map(str::to_owned), ..kind.error(error.message()) }
    }
}

/// An entry in the report of a check.
#[derive(Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Problem {
    pub message: String,
    pub next_step: String,
}

impl Problem {
    /// Uses `step` if the error has no next step of its own.
    pub(crate) fn new(error: Error, step: &str) -> Problem {
        Problem { message: error.message, next_step: error.next_step.unwrap_or(step.to_owned()) }
    }
}

impl From<quorate_server::Error> for Problem {
    fn from(error: quorate_server::Error) -> Problem {
        Problem::new(error.into(), "correct the file")
    }
}
