//! The handle through which a program uses a running node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::alarms::Alarm;
use quorate_core::io::Snapshot;
use quorate_core::message::{QuorumDescription, ReplicaDescription};
use quorate_core::transfer::{TransferError, Transferred};
use quorate_core::{Epoch, NodeId, Offset};
use quorate_driver::damage::StorageHealth;
use quorate_driver::driver::{NotTaken, ReadError, ReadKind};
use quorate_driver::{LeaderToken, Leadership, NotAppended, Outcome};
use tokio::sync::{mpsc, oneshot, watch};

use crate::pending::{self, OutcomeSender, Pending};
use crate::raw::NodeStatistics;
use crate::runtime::extension_link::Call;

/// The time that the target of a transfer has to catch up.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// The progress of all replicas on a leader, and the reason why snapshots fail.
type AppView = (Option<QuorumDescription>, Option<String>);

/// What is asked of the driver.
pub(crate) enum Command {
    Propose { epoch: Epoch, records: Vec<Bytes>, outcome: OutcomeSender },
    Resign { epoch: Epoch },
    Describe(oneshot::Sender<ReplicaDescription>),
    Snapshot(oneshot::Sender<Result<Snapshot, NotTaken>>),
    StorageHealth(oneshot::Sender<StorageHealth>),
    Statistics(oneshot::Sender<NodeStatistics>),
    AppReport { alarms: Vec<Alarm>, reply: oneshot::Sender<AppView> },
    Rival(Option<Alarm>),
    WakeService,
    Shutdown,
}

/// A handle for appending to and controlling a running node. Cheap to clone; works on any runtime.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) groups: Arc<AtomicU64>,
    pub(crate) calls: mpsc::Sender<Call>,
    pub(crate) applied: watch::Receiver<Offset>,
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
        let epoch = token.epoch();
        let (outcome, pending) = pending::channel(epoch);
        let command = Command::Propose { epoch, records, outcome };
        if let Err(refused) = self.commands.try_send(command) {
            let (command, reason) = match refused {
                mpsc::error::TrySendError::Full(command) => (command, NotAppended::QueueFull),
                mpsc::error::TrySendError::Closed(command) => (command, NotAppended::Stopped),
            };
            if let Command::Propose { outcome, .. } = command {
                outcome.send(Outcome::NotAppended(reason));
            }
        }
        pending
    }

    /// Sends the service a `ServiceEvent::Wake`, unless the node has stopped.
    pub async fn wake_service(&self) {
        drop(self.commands.send(Command::WakeService).await);
    }

    /// Sets the alarms about the application. Returns `None` once the node has stopped.
    pub(crate) async fn on_app_report(&self, alarms: Vec<Alarm>) -> Option<AppView> {
        let (reply, view) = oneshot::channel();
        self.commands.send(Command::AppReport { alarms, reply }).await.ok()?;
        view.await.ok()
    }

    /// Subscribes to the end of the last batch or snapshot that the state machine has applied.
    /// Control batches count, although the state machine never sees them. The channel closes when
    /// the node stops.
    pub fn applied(&self) -> watch::Receiver<Offset> {
        self.applied.clone()
    }

    /// Waits until the state machine has applied every record that was committed before this call.
    /// A read of its state after that is linearizable. Returns the read index.
    ///
    /// Works on the leader, followers and observers, and across leader changes. It writes nothing
    /// and does not depend on clocks: a majority of the voters confirms the leader, once for all
    /// reads that are waiting.
    ///
    /// # Errors
    /// See [`ReadError`]. The timeout is 5 s. A read can always be retried.
    pub async fn read_barrier(&self) -> Result<Offset, ReadError> {
        self.read(ReadKind::Barrier).await
    }

    /// Like [`read_barrier`](Handle::read_barrier), but does not wait for the state machine. Read
    /// only after [`applied`](Handle::applied) has reached the returned offset.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_index(&self) -> Result<Offset, ReadError> {
        self.read(ReadKind::Index).await
    }

    async fn read(&self, kind: ReadKind) -> Result<Offset, ReadError> {
        let (reply, index) = oneshot::channel();
        self.calls.send(Call::Read(kind, reply)).await.map_err(|_| ReadError::Stopped)?;
        index.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// Makes the voter `to` the leader, and waits until it is elected. Works on any node. The
    /// target can be a Java controller, but the current leader cannot.
    ///
    /// The target has 10 s to catch up. For the last records the leader pauses appends, for at
    /// most the fetch timeout. Up to one batch of them waits, and further ones end with
    /// [`NotAppended::QueueFull`]. If the leader then resigns, the waiting appends end with
    /// [`NotAppended::NotLeader`]; none has an unknown outcome.
    ///
    /// # Errors
    /// See [`TransferError`], which says whether the leader stayed.
    pub async fn transfer(&self, to: NodeId) -> Result<Transferred, TransferError> {
        let (reply, result) = oneshot::channel();
        let call = Call::Transfer { to, timeout: TRANSFER_TIMEOUT, reply };
        self.calls.send(call).await.map_err(|_| TransferError::Stopped)?;
        result.await.unwrap_or(Err(TransferError::Stopped))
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

    /// Returns the node's state and counters, or `None` once it has stopped. It waits only for the
    /// driver's thread, never for the disk or the state machine.
    pub async fn statistics(&self) -> Option<NodeStatistics> {
        let (reply, statistics) = oneshot::channel();
        self.commands.send(Command::Statistics(reply)).await.ok()?;
        statistics.await.ok()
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

    /// Starts a graceful shutdown. Use [`Node::stopped`](crate::raw::Node::stopped) to wait for it.
    pub async fn shut_down(&self) {
        let _ = self.commands.send(Command::Shutdown).await;
    }
}
