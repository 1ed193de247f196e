//! The status of a node.

use std::time::Duration;

use quorate_core::{Epoch, NodeId, Offset};

use super::Stopped;

/// A node's own view of its cluster. It can be behind that of other nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// This node's id.
    pub id: i32,
    /// The current epoch.
    pub epoch: Epoch,
    /// The id of its leader, once known.
    pub leader: Option<i32>,
    /// The ids of the voters, in ascending order.
    pub voters: Vec<i32>,
    /// The offset below which this node has applied the log.
    pub applied: Offset,
    /// The [replicated clock](super::Context::time) in the applied state. Inside a read,
    /// [`status`](super::Replicated::status) gives the time of the state being read. While there is a
    /// deadline, it advances at least once a second, so a remaining time can appear that much longer.
    pub time: Duration,
    /// The stored format of the applied state. See [`Builder::max_format`](super::Builder::max_format).
    pub format: u8,
    /// The lowest [version](super::App::version) among the voters and the running observers, once
    /// all of them have reported theirs. It rises only while all voters are running.
    pub lowest_version: Option<u32>,
    /// The offset at which this node's [digest](super::App::digest) began to differ from the others.
    pub diverged_at: Option<Offset>,
    /// The reason why the last snapshot failed. The log grows until one succeeds.
    pub snapshot_error: Option<String>,
    /// The reason why this node has stopped, if it has.
    pub stopped: Option<Stopped>,
}

impl Status {
    pub(crate) fn new(id: NodeId) -> Status {
        Status {
            id: id.0,
            epoch: Epoch(0),
            leader: None,
            voters: Vec::new(),
            applied: Offset::ZERO,
            time: Duration::ZERO,
            format: 1,
            lowest_version: None,
            diverged_at: None,
            snapshot_error: None,
            stopped: None,
        }
    }

    /// Whether this node leads, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.leader == Some(self.id)
    }
}
