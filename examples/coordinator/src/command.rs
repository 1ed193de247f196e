//! The commands in the log, and their replies.

use quorate_node::app::Json;
use serde::{Deserialize, Serialize};

/// A change of the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Sets a key. The reply is its new revision.
    Put {
        /// The key.
        key: String,
        /// Its new value.
        value: String,
        /// The revision that the key must have, or 0 if it must not exist.
        expected: Option<u64>,
        /// The lease whose end deletes the key.
        lease: Option<u64>,
    },
    /// Deletes a key. The reply is the revision of the deletion.
    Delete {
        /// The key.
        key: String,
    },
    /// Creates a lease. The reply is its id, which is also a fencing token.
    Grant {
        /// Its length in milliseconds.
        length_ms: u32,
    },
    /// Lets a lease begin again. The reply is its id.
    Renew {
        /// Its id.
        lease: u64,
    },
    /// Ends a lease now. The reply is its id.
    Revoke {
        /// Its id.
        lease: u64,
    },
    /// Sets [`LEADER_KEY`](crate::LEADER_KEY), for the leader's task.
    Announce {
        /// The epoch for which the task runs.
        epoch: i32,
        /// The new value.
        value: String,
    },
}

impl Json for Command {}

/// A revision or the id of a lease, or the reason why nothing has changed.
pub type Reply = Result<u64, Refusal>;

/// The reason why a command has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The key has this revision, and not the expected one. 0 stands for no key.
    OtherRevision(u64),
    /// The key does not exist.
    NoKey,
    /// The lease has ended, or has never existed.
    NoLease,
    /// Another leader has appended the command.
    Deposed,
}

impl Json for Refusal {}
