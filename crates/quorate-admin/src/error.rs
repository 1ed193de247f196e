//! The error type of all operations.

use std::fmt;

use quorate_core::Endpoint;
use quorate_core::wording::term;
use quorate_network::{ClientError, ConnectError};
use quorate_rpc::create_snapshot::SnapshotAnswer;

/// The result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The connection failed, or the node did not respond in time.
    Unreachable,
    /// The node or the cluster does not support the request.
    Unsupported,
    /// The response cannot be decoded.
    Protocol,
    /// Some nodes respond, but none of them is the leader.
    NoLeader,
    /// The request is not valid in the current state of the quorum or node.
    Rejected,
    /// A safety check failed. [`VoterChange::force`](crate::VoterChange::force) overrides it.
    Unsafe,
    /// The timeout passed while the operation was waiting for a condition.
    TimedOut,
    /// The request was sent and may still take effect.
    OutcomeUnknown,
    /// The tokio runtime for a blocking call could not be started.
    Runtime,
    /// TLS or SASL failed, the security protocols differ, or the authorizer denied the request.
    /// It is not retried.
    Denied,
}

/// A failed operation. `Display` writes the message, then the next step on an indented line.
#[derive(Clone, Debug)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    next_step: Option<String>,
    snapshot: Option<Box<SnapshotAnswer>>,
    may_be_running: bool,
    pub(crate) detail: Option<Detail>,
}

/// A cause that needs other advice than the rest of its [`ErrorKind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    /// The host name did not resolve.
    Unresolved,
    /// The client has authenticated, but the authorizer denied the request.
    Unauthorized,
    /// The address is a broker's listener.
    Broker,
}

impl Error {
    /// Returns the class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the description of what went wrong.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns advice for an operator, in terms of the `quorate` command.
    pub fn next_step(&self) -> Option<&str> {
        self.next_step.as_deref()
    }

    /// Returns the response with which a node rejected [`create_snapshot`](crate::create_snapshot).
    pub fn snapshot_response(&self) -> Option<&SnapshotAnswer> {
        self.snapshot.as_deref()
    }

    /// Returns whether the node began TLS or SASL, or responded, before the failure. It must not be
    /// treated as absent then, even if the kind is [`ErrorKind::Unreachable`].
    pub fn may_be_running(&self) -> bool {
        self.may_be_running || matches!(self.kind, ErrorKind::Denied | ErrorKind::Protocol)
    }

    pub(crate) fn unauthorized(message: String) -> Error {
        Error { detail: Some(Detail::Unauthorized), ..ErrorKind::Denied.error(message) }
    }

    /// A broker listens only once it has had a controller, so the quorum must not count as absent.
    pub(crate) fn broker(endpoint: &Endpoint) -> Error {
        let message = format!("{endpoint}: this is a broker's listener, not a controller's");
        let error = ErrorKind::Unreachable.error(message).next(term(
            "use the addresses in the broker's controller.quorum.bootstrap.servers or \
             controller.quorum.voters",
            "use the addresses of the voters",
        ));
        Error { detail: Some(Detail::Broker), ..error.of_running_node() }
    }

    pub(crate) fn of_running_node(self) -> Error {
        Error { may_be_running: true, ..self }
    }

    pub(crate) fn first_line(&self) -> &str {
        self.message.lines().next().unwrap_or_default()
    }

    pub(crate) fn next(self, step: impl Into<String>) -> Error {
        Error { next_step: Some(step.into()), ..self }
    }

    pub(crate) fn with_snapshot_response(self, response: SnapshotAnswer) -> Error {
        Error { snapshot: Some(Box::new(response)), ..self }
    }
}

impl ErrorKind {
    pub(crate) fn error(self, message: impl Into<String>) -> Error {
        Error {
            kind: self,
            message: message.into(),
            next_step: None,
            snapshot: None,
            may_be_running: false,
            detail: None,
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        match &error {
            ClientError::Unreachable { endpoint, reason } => {
                // The reason for a failed connect already starts with the address.
                let prefix = format!("{endpoint}: ");
                let reason = reason.trim_start_matches(&prefix);
                ErrorKind::Unreachable.error(format!("{prefix}{reason}"))
            }
            ClientError::Unsupported { .. } | ClientError::Encode { .. } => {
                ErrorKind::Unsupported.error(error.to_string())
            }
            ClientError::Decode { .. } => ErrorKind::Protocol.error(error.to_string()),
        }
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Error {
        let may_be_running = error.may_be_running();
        let detail = error.is_unresolved().then_some(Detail::Unresolved);
        let error = match error.is_authentication() {
            true => ErrorKind::Denied.error(error.to_string()),
            false => ClientError::from(error).into(),
        };
        Error { may_be_running, detail, ..error }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.next_step.iter().try_for_each(|step| write!(f, "\n  {step}"))
    }
}

impl std::error::Error for Error {}

/// Escapes the control characters in a message from a node, so that it is safe to print.
pub(crate) fn printable(text: &str) -> String {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.into() };
    text.chars().map(escape).collect()
}
