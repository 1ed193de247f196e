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
#[error("{message}{}", next_step.as_ref().map(|step| format!("\n  {step}")).unwrap_or_default())]
pub struct Error {
    kind: ErrorKind,
    message: String,
    next_step: Option<String>,
    /// The key whose value is invalid.
    pub(crate) key: Option<String>,
}

impl Error {
    /// Returns the class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the description of what went wrong, without the next step.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the advice for an operator.
    pub fn next_step(&self) -> Option<&str> {
        self.next_step.as_deref()
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Error {
        let message = escape(&message.to_string()).into_owned();
        Error { kind, message, next_step: None, key: None }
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
        let earlier = self.next_step.map(|it| it + "\n  ").unwrap_or_default();
        Error { next_step: Some(earlier + &escape(&step.to_string())), ..self }
    }
}
