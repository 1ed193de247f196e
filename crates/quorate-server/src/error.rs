//! The error type of configuration and startup.

use std::fmt::Display;

use crate::text::escape;

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The configuration is invalid, or a listener cannot be bound.
    Config,
    /// The directory is unformatted, belongs to another node, is in use or is corrupt.
    Directory,
    /// The operating system refused a resource, or there is a bug.
    Internal,
}

/// An error for an operator. It names the file, key or value, and usually the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    pub(crate) message: String,
    /// The key whose value is invalid.
    pub(crate) key: Option<String>,
}

impl Error {
    /// Returns the class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Error {
        Error { kind, message: escape(&message.to_string()).into_owned(), key: None }
    }

    pub(crate) fn config(message: impl Display) -> Error {
        Error::new(ErrorKind::Config, message)
    }

    pub(crate) fn internal(message: impl Display) -> Error {
        Error::new(ErrorKind::Internal, message)
    }

    pub(crate) fn about(self, key: &str) -> Error {
        Error { key: Some(key.to_owned()), ..self }
    }

    /// Appends the next step on an indented line.
    pub(crate) fn next(self, step: impl Display) -> Error {
        Error { message: format!("{}\n  {}", self.message, escape(&step.to_string())), ..self }
    }
}
