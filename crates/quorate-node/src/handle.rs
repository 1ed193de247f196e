//! The handle through which a program uses a running node.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_core::io::Snapshot;
use quorate_core::message::ReplicaDescription;
use quorate_core::{Epoch, Offset};
use quorate_driver::damage::StorageHealth;
use quorate_driver::driver::NotTaken;
use quorate_driver::{LeaderToken, Leadership, NotAppended, Outcome};
use tokio::sync::{mpsc, oneshot, watch};

/// What is asked of the driver.
pub(crate) enum Command {
    Propose { epoch: Epoch, records: Vec<Bytes>, outcome: oneshot::Sender<Outcome> },
    Resign { epoch: Epoch },
    Describe(oneshot::Sender<ReplicaDescription>),
    Snapshot(oneshot::Sender<Result<Snapshot, NotTaken>>),
    StorageHealth(oneshot::Sender<StorageHealth>),
    Shutdown,
}

/// A handle for appending to and controlling a running node. Cheap to clone; works on any runtime.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) groups: Arc<AtomicU64>,
}

/// The future outcome of an append. Dropping it does not cancel the append.
#[derive(Debug)]
pub struct Pending {
    outcome: oneshot::Receiver<Outcome>,
    epoch: Epoch,
}

impl Future for Pending {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let epoch = self.epoch;
        Pin::new(&mut self.outcome)
            .poll(context)
            .map(|outcome| outcome.unwrap_or(Outcome::OutcomeUnknown { offset: Offset(-1), epoch }))
    }
}

impl Handle {
    /// Subscribes to leader changes, in the order in which the state machine sees them. The token
    /// is withdrawn as soon as this node loses leadership or stops, even if the state machine is
    /// behind. Keep borrows of the value short: they block the node at a leader change.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Appends records atomically, in one batch. Appends through one handle keep their order.
    ///
    /// Never blocks. If the queue is full, the outcome is [`NotAppended::QueueFull`].
    pub fn append(&self, token: &LeaderToken, records: Vec<Bytes>) -> Pending {
        let (outcome, pending) = oneshot::channel();
        let epoch = token.epoch();
        let command = Command::Propose { epoch, records, outcome };
        if let Err(refused) = self.commands.try_send(command) {
            let (command, reason) = match refused {
                mpsc::error::TrySendError::Full(command) => (command, NotAppended::QueueFull),
                mpsc::error::TrySendError::Closed(command) => (command, NotAppended::Stopped),
            };
            if let Command::Propose { outcome, .. } = command {
                let _ = outcome.send(Outcome::NotAppended(reason));
            }
        }
        Pending { outcome: pending, epoch }
    }

    /// Returns the number of group commits since the start. The appends of a group share one fsync.
    pub fn durable_groups(&self) -> u64 {
        self.groups.load(Ordering::Relaxed)
    }

    /// Resigns, if this node still leads the token's epoch. It may be elected again.
    pub async fn resign(&self, token: &LeaderToken) {
        // A node that has stopped does not lead.
        let _ = self.commands.send(Command::Resign { epoch: token.epoch() }).await;
    }

    /// Returns the replica's current state, or `None` if the node has stopped.
    pub async fn describe(&self) -> Option<ReplicaDescription> {
        let (reply, description) = oneshot::channel();
        self.commands.send(Command::Describe(reply)).await.ok()?;
        description.await.ok()
    }

    /// The scrub's statistics, and any damage or repair. Returns `None` once the node has stopped.
    pub async fn storage_health(&self) -> Option<StorageHealth> {
        let (reply, health) = oneshot::channel();
        self.commands.send(Command::StorageHealth(reply)).await.ok()?;
        health.await.ok()
    }

    /// Takes a snapshot of the applied state and waits until it is durable. Returns the latest
    /// snapshot if nothing was applied after it.
    ///
    /// # Errors
    /// See [`NotTaken`].
    pub async fn snapshot(&self) -> Result<Snapshot, NotTaken> {
        let (reply, snapshot) = oneshot::channel();
        let sent = self.commands.send(Command::Snapshot(reply)).await;
        sent.map_err(|_| NotTaken::Stopped)?;
        snapshot.await.unwrap_or(Err(NotTaken::Stopped))
    }

    /// Starts a graceful shutdown. Use [`Node::stopped`](crate::Node::stopped) to wait for it.
    pub async fn shut_down(&self) {
        let _ = self.commands.send(Command::Shutdown).await;
    }
}
