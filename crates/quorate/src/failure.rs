//! What a command says when it does not do what it was asked, and with which exit code.
//!
//! A message has one to three lines: what is wrong with which file, key or value, and what to do next.

use std::fmt;
use std::process::ExitCode;

use quorate_node::app::BackupError;

/// Why the process ends, as scripts see it. The numbers are part of the interface; `--help` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The arguments or the configuration are wrong, or the command could not do its work.
    Refused = 1,
    /// The directory is unformatted, another node's, in use, or damaged beyond use.
    Directory = 2,
    /// A write or a sync failed while the node ran; the store is closed.
    Storage = 3,
    /// Something that must not happen did.
    Internal = 4,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

/// The end of a command that failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// The text after `error: `. Empty if the command has already reported the failure.
    pub(crate) message: String,
}

impl Failure {
    /// A failure with the exit code 1.
    pub(crate) fn new(message: impl Into<String>) -> Failure {
        Failure { exit: Exit::Refused, message: message.into() }
    }

    /// The same message with another exit code.
    pub(crate) fn exit(mut self, exit: Exit) -> Failure {
        self.exit = exit;
        self
    }

    /// The same failure with a line that says what to do next.
    pub(crate) fn next(mut self, step: impl fmt::Display) -> Failure {
        self.message = format!("{}\n  {step}", self.message);
        self
    }
}

/// Ends a command that has already printed its problems: the failure has no message.
pub(crate) fn fail_silently_if(has_problems: bool) -> Result<(), Failure> {
    if has_problems { Err(Failure::new("")) } else { Ok(()) }
}

impl From<quorate_admin::Error> for Failure {
    fn from(error: quorate_admin::Error) -> Failure {
        let is_internal = error.kind() == quorate_admin::ErrorKind::Runtime;
        let exit = if is_internal { Exit::Internal } else { Exit::Refused };
        Failure { exit, message: error.to_string() }
    }
}

impl From<quorate_server::Error> for Failure {
    fn from(error: quorate_server::Error) -> Failure {
        let exit = match error.kind() {
            quorate_server::ErrorKind::Config => Exit::Refused,
            quorate_server::ErrorKind::Directory => Exit::Directory,
            _ => Exit::Internal,
        };
        Failure { exit, message: error.to_string() }
    }
}

impl From<quorate_offline::Error> for Failure {
    fn from(error: quorate_offline::Error) -> Failure {
        use quorate_offline::ErrorKind;
        let exit = match error.kind {
            ErrorKind::Directory | ErrorKind::Locked => Exit::Directory,
            ErrorKind::Internal => Exit::Internal,
            _ => Exit::Refused,
        };
        Failure { exit, message: error.to_string() }
    }
}

impl From<quorate_maintenance::Refusal> for Failure {
    fn from(refusal: quorate_maintenance::Refusal) -> Failure {
        Failure::new(refusal.to_string())
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Failure {
        let is_directory = matches!(error, BackupError::Storage(_));
        let exit = if is_directory { Exit::Directory } else { Exit::Refused };
        Failure { exit, message: error.to_string() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Only indented lines start a new line, so outside text cannot pose as another message.
        let lines: Vec<_> = self.message.split("\n  ").map(quorate_server::text::escape).collect();
        write!(f, "error: {}", lines.join("\n  "))
    }
}

impl std::error::Error for Failure {}
