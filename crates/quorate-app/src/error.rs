//! The errors of writes and of a state on disk.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::Offset;

use super::codec::{Mode, with_mode};
use super::{Result, SessionId};

/// The reason why a write has no reply. [`is_unknown`](WriteError::is_unknown) tells whether it is
/// safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The command is in no log, because no leader took it before the timeout.
    #[error(
        "not appended: no leader took the write in time; check that a majority of the voters is \
         running, then try again"
    )]
    Unavailable,
    /// The command is in no log, because this node has stopped.
    #[error("not appended: this node has stopped")]
    Stopped,
    /// The command does not fit into a batch.
    #[error("not appended: a record of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The size of the record with the command.
        bytes: usize,
        /// The limit that follows from `max_batch_bytes`.
        limit: usize,
    },
    /// The command cannot be encoded, or its encoding cannot be decoded.
    #[error("not appended: invalid command: {0}")]
    Invalid(String),
    /// The leader refused the command, for example because this node is not authorized.
    #[error("not appended: the leader rejected the write: {0}")]
    Rejected(String),
    /// The command was sent to a leader, but this node did not apply it before it timed out,
    /// stopped or loaded a snapshot. It may have been applied or may still be, at most once.
    #[error("the outcome is unknown: the command may be applied once; use a session to retry it")]
    Unknown,
    /// The session was evicted or never existed. An earlier attempt may have been applied.
    #[error(
        "session {0} has expired, and an earlier attempt may have been applied; open a new session"
    )]
    SessionExpired(SessionId),
    /// The session has moved on to a later command. An earlier attempt may have been applied.
    #[error("the session has already applied sequence {latest}, and keeps only its reply")]
    Superseded {
        /// The last sequence number of the session.
        latest: u64,
    },
    /// An earlier attempt was applied, but its reply is not available.
    #[error(
        "the command was already applied, but its reply was too large to keep, or cannot be \
         encoded and decoded"
    )]
    ReplyNotKept,
    /// Not every node has the version that the command [requires](super::App::required_version).
    #[error(
        "not applied: the command requires version {required} of the application on every node, \
         but {cause}; upgrade and start all nodes, or stop the observers that you no longer need, \
         which then count for {} s more",
        crate::OBSERVER_TIMEOUT.as_secs()
    )]
    VersionTooLow {
        /// The version that the command requires.
        required: u32,
        /// The lowest version among the nodes, if it is known.
        lowest: Option<u32>,
        /// A text that names the nodes in the way, as the leader saw them a few seconds ago.
        cause: String,
    },
    /// A majority of the voters has another [digest](super::App::digest) than this node.
    #[error("not appended: this node's state differs from that of most voters; use another node")]
    Diverged,
}

impl WriteError {
    /// Whether the command may have taken effect, or may do so later. If not, this call had no
    /// effect and can be repeated.
    pub fn is_unknown(&self) -> bool {
        use WriteError::{ReplyNotKept, SessionExpired, Superseded, Unknown};
        matches!(self, Unknown | SessionExpired(_) | Superseded { .. } | ReplyNotKept)
    }
}

/// The reason why a node cannot resume from a state on disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// [`App::open`](super::App::open) failed, or returned invalid entries.
    #[error("cannot open the application's state: {0}")]
    Open(String),
    /// The state belongs to another cluster.
    #[error(
        "the application's state belongs to cluster {state:?}, but the log to cluster {log:?}; \
         check both paths"
    )]
    OtherCluster {
        /// The cluster id of the state.
        state: String,
        /// The cluster id of the log.
        log: String,
    },
    /// The log does not have the records that the state has applied.
    #[error(
        "the application's state has applied the log up to offset {applied}, but this log ends \
         before that or has other records there; check both paths, or move the state away so \
         that the node rebuilds it"
    )]
    AheadOfLog {
        /// The end of the records that the state has applied.
        applied: Offset,
    },
}

/// Calls code of the application. It may use a codec for data of its own, which an earlier release
/// may have written, so the strict rules apply only where the library itself asks for them.
pub(super) fn as_application<T>(call: impl FnOnce() -> T) -> T {
    with_mode(Mode::Lenient, call)
}

/// Calls the application, and turns its error or panic into a message.
pub(super) fn guarded<T>(call: impl FnOnce() -> Result<T>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(|| as_application(call))) {
        Ok(result) => result.map_err(|error| {
            let causes = std::iter::successors(error.source(), |cause| cause.source());
            causes.fold(error.to_string(), |text, cause| match cause.to_string() {
                cause if text.contains(&cause) => text,
                cause => format!("{text}: {cause}"),
            })
        }),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            Err(format!("panicked: {}", text.unwrap_or("no message")))
        }
    }
}
