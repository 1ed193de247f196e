//! The status of a node, and its publication.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{Epoch, NodeId, Offset};
use tokio::sync::watch;

use super::Stopped;

/// A node's own view of its cluster. It can be behind that of other nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// This node's id.
    pub id: i32,
    /// The current epoch.
    pub epoch: Epoch,
    /// The id of its leader, once known. It stays while no majority can elect another, so ask
    /// [`Metrics::is_ready`](super::Metrics::is_ready) whether that leader works.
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

    /// Whether this node leads, as far as it knows. For work that only the leader may do, use
    /// [`while_leading`](super::Replicated::while_leading).
    pub fn is_leader(&self) -> bool {
        self.leader == Some(self.id)
    }
}

/// The current status, and the channel of its subscribers.
pub(super) struct Published {
    /// A subscriber's code runs under the channel's lock, and may ask for the status. So the node
    /// reads this copy, whose lock is never held while a thread waits.
    current: Mutex<Status>,
    /// `None` once the node has stopped, which ends every wait for a change.
    sender: Mutex<Option<watch::Sender<Status>>>,
    receiver: watch::Receiver<Status>,
}

impl Published {
    pub(super) fn new(status: Status) -> Published {
        let (sender, receiver) = watch::channel(status.clone());
        Published { current: Mutex::new(status), sender: Mutex::new(Some(sender)), receiver }
    }

    pub(super) fn current(&self) -> MutexGuard<'_, Status> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Status> {
        let mut receiver = self.receiver.clone();
        receiver.mark_unchanged();
        receiver
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Status)) {
        self.change_if(|status| {
            change(status);
            true
        });
    }

    /// Notifies the subscribers only if `change` returns true.
    pub(super) fn change_if(&self, change: impl FnOnce(&mut Status) -> bool) {
        let is_changed = change(&mut self.current());
        if is_changed && let Some(sender) = &*self.sender() {
            sender.send_modify(|published| published.clone_from(&self.current()));
        }
    }

    pub(super) fn close(&self) {
        self.sender().take();
    }

    fn sender(&self) -> MutexGuard<'_, Option<watch::Sender<Status>>> {
        self.sender.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
