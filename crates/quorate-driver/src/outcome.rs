//! What became of an append.

use quorate_core::{Epoch, NodeId, Offset};

/// The outcome of an append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The records are committed. They survive any failure that leaves a majority of disks intact.
    Committed {
        /// The first record's offset; the others follow.
        offset: Offset,
        /// The epoch.
        epoch: Epoch,
    },
    /// None of the records was or will be appended.
    NotAppended(NotAppended),
    /// The records were appended, but this node lost its leadership before it saw them committed.
    /// They may still be committed, atomically and at most once, at this offset and epoch.
    OutcomeUnknown {
        /// The first record's offset, or -1 if the node failed before reporting it.
        offset: Offset,
        /// The epoch.
        epoch: Epoch,
    },
}

/// The reason why records were not appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAppended {
    /// This node does not lead the token's epoch.
    #[error("not the leader: epoch {epoch} has {}", match leader { Some(id) => format!("leader {id}"), None => "no known leader".to_owned() })]
    NotLeader {
        /// The current epoch.
        epoch: Epoch,
        /// Its leader, once known.
        leader: Option<NodeId>,
    },
    /// The limit on pending appends has been reached.
    #[error("queue full: wait for earlier appends, then try again")]
    QueueFull,
    /// The records do not fit one batch.
    #[error("too large: {bytes} bytes exceed the batch limit of {limit}")]
    TooLarge {
        /// The encoded size of the records in bytes.
        bytes: usize,
        /// The batch size limit in bytes.
        limit: usize,
    },
    /// There were no records, or one of them was empty.
    #[error("there are no records, or a record is empty")]
    Empty,
    /// The node has stopped, or is about to.
    #[error("the node is stopping")]
    Stopped,
}

impl From<quorate_core::io::NotAppended> for NotAppended {
    fn from(reason: quorate_core::io::NotAppended) -> NotAppended {
        use quorate_core::io::NotAppended as Core;
        match reason {
            Core::NotLeader { epoch, leader } => NotAppended::NotLeader { epoch, leader },
            Core::QueueFull => NotAppended::QueueFull,
            Core::TooLarge { bytes, limit } => NotAppended::TooLarge { bytes, limit },
            Core::Empty => NotAppended::Empty,
        }
    }
}
