//! A running node with a typed state machine.

use std::borrow::Borrow;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_admin::{Admin, VoterChange};
use quorate_app::{Output, Proposal, Reports, SharedState};
use quorate_core::Offset;
use quorate_wire::message::Listener;
use tokio::sync::watch;

use super::barrier::Barriers;
use super::error::parse_address;
use super::link::Link;
use super::{App, Builder, Result, Status, Stopped, VoterError, WriteError};
use crate::raw::{Node, NotTaken};

/// A running replica of an [`App`]. Cheap to clone. Dropping the last clone shuts the node down in
/// the background.
///
/// Every method works on every node: the leader, a follower or an observer. The guide says
/// [which of them block or wait](super::guide::commands#blocking-and-waiting).
pub struct Replicated<A: App>(pub(super) Arc<Inner<A>>);

pub(super) struct Inner<A: App> {
    pub(super) node: Arc<Node>,
    pub(super) link: Arc<Link<A::Reply>>,
    pub(super) state: SharedState<A>,
    pub(super) reports: Reports,
    pub(super) barriers: Barriers,
    pub(super) admin: Admin,
    pub(super) readiness: std::sync::Mutex<crate::readiness::Readiness>,
    pub(super) open_session: Proposal,
    /// Whether this node prevents the switch to format 2.
    pub(super) keeps_format_1: bool,
}

/// The result of a command that is committed, and applied on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written<R> {
    /// The result of [`App::apply`].
    pub reply: R,
    /// The offset of the command, or of its retry. See [`Replicated::read_at_least`].
    /// [`Status::applied`] is an end offset, so a node has applied the command once that is greater.
    pub offset: Offset,
}

impl<A: App> Replicated<A> {
    /// Prepares a node on a [formatted](super::format()) directory, which holds its id.
    pub fn builder(dir: impl Into<PathBuf>) -> Builder<A> {
        Builder::new(dir.into())
    }

    /// Replicates a command, and returns its reply once this node has applied it.
    ///
    /// The write goes to the leader, follows it through elections, and is applied at most once.
    /// Concurrent writes share batches and have no defined order. The call waits while 32 MiB of
    /// writes are unfinished, and then for up to the [timeout](Builder::timeout). Dropping the
    /// future does not cancel the write.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn write(
        &self,
        command: impl Borrow<A::Command>,
    ) -> Result<Written<A::Reply>, WriteError> {
        self.submit(Proposal::of::<A>(command.borrow(), None)?).await
    }

    pub(super) async fn submit(&self, command: Proposal) -> Result<Written<A::Reply>, WriteError> {
        if self.check(&command).is_err() {
            self.wait_for_level().await?;
            self.check(&command)?;
        }
        match self.0.link.write(command).await? {
            (offset, Output::Reply(reply)) => Ok(Written { reply, offset }),
            _ => Err(WriteError::Unknown),
        }
    }

    /// Keeps a command out of the log while a node may be unable to read it. The replicas check the
    /// version again when they apply the command.
    fn check(&self, command: &Proposal) -> Result<(), WriteError> {
        let status = self.0.link.status.current();
        let Status { id, format, lowest_version: lowest, .. } = *status;
        drop(status);
        if format == 1 {
            command.check_format_1::<A::Command>()?;
        }
        match command.required() {
            required if required <= lowest.unwrap_or(0) => Ok(()),
            required => Err(self.0.reports.version_refusal(id, required, lowest)),
        }
    }

    /// Catches up, and gives the nodes until the timeout to agree on a format and a version.
    ///
    /// Format 1 is no reason to stop waiting: a new cluster shows it too, until its first record.
    async fn wait_for_level(&self) -> Result<(), WriteError> {
        let mut has_caught_up = false;
        let current = async {
            self.0.barriers.wait(self.0.node.handle()).await.ok()?;
            has_caught_up = true;
            let is_settled = |it: &Status| it.lowest_version.is_some() || self.0.keeps_format_1;
            self.watch().wait_for(|it| is_settled(it) || it.stopped.is_some()).await.ok().map(drop)
        };
        match tokio::time::timeout(self.0.link.timeout, current).await {
            Ok(None) => Err(WriteError::Stopped),
            Err(_) if !has_caught_up => Err(WriteError::Unavailable),
            _ => Ok(()),
        }
    }

    /// Makes a running observer a voter. It waits until the node has caught up and the change is
    /// committed. `address` is the node's advertised `host:port`.
    ///
    /// The call fails after 30 seconds in which the node has neither advanced in its snapshot
    /// download nor gained on the log. It succeeds for a node that is a voter at `address` already.
    ///
    /// # Errors
    /// See [`VoterError`].
    pub async fn add_voter(&self, id: i32, address: impl AsRef<str>) -> Result<(), VoterError> {
        let endpoint = parse_address(address.as_ref())?;
        let listener =
            Listener { host: endpoint.host.to_string(), port: endpoint.port, ..Default::default() };
        Ok(self.0.admin.change_voter(VoterChange::add(id).listener(Some(listener))).await?)
    }

    /// Removes a voter, which may be down or may be the leader. It refuses a change after which the
    /// running voters would not be a majority. It succeeds for a node that is no voter, so it can be
    /// repeated. A removed node that keeps running is an observer.
    ///
    /// # Errors
    /// See [`VoterError`].
    pub async fn remove_voter(&self, id: i32) -> Result<(), VoterError> {
        Ok(self.0.admin.change_voter(VoterChange::remove(id).allow_absent()).await?)
    }

    /// Returns a client of this cluster, for descriptions, reassignments and forced changes.
    pub fn admin(&self) -> Admin {
        self.0.admin.clone()
    }

    /// Returns this node's current status. It does not wait.
    pub fn status(&self) -> Status {
        // Readers see a batch before its status is published.
        Status { time: self.0.link.time(), ..self.0.link.status.current().clone() }
    }

    /// Subscribes to the status, which changes with every applied batch. Keep borrows of the value
    /// short, because they block the node.
    ///
    /// The channel closes after the status with [`stopped`](Status::stopped), so `changed` and
    /// `wait_for` then fail. A node that is cut off does not close it: see the guide's
    /// [recipe](super::guide::coordination#watching-for-changes).
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.0.link.status.subscribe()
    }

    /// The addresses that the node has bound.
    pub fn local_addresses(&self) -> &[SocketAddr] {
        &self.0.node.addresses
    }

    /// Takes a snapshot now, and returns its end offset once it is durable.
    ///
    /// # Errors
    /// See [`NotTaken`].
    pub async fn snapshot(&self) -> Result<Offset, NotTaken> {
        Ok(self.0.node.handle().snapshot().await?.id.offset)
    }

    /// Stops the node, for all clones, and waits until its directory is closed and the application
    /// is dropped. New writes fail with [`WriteError::Stopped`], and unfinished ones get five seconds
    /// to finish. A leader then hands over to another voter.
    ///
    /// # Errors
    /// The node failed, before or during the shutdown, or the application is
    /// [blocked](Stopped::Blocked). At the default settings, the latter is known within 30 seconds.
    pub async fn shutdown(&self) -> Result<(), Stopped> {
        self.0.link.refuse_writes();
        self.0.link.stop.notify_one();
        match self.stopped().await {
            Stopped::ShutDown => Ok(()),
            failure => Err(failure),
        }
    }

    /// Waits until the node has stopped, after a shutdown or a failure.
    pub async fn stopped(&self) -> Stopped {
        self.report_stop().await
    }

    /// Ends all writes at once, as a crash would.
    pub(crate) fn abandon_writes(&self) {
        self.0.link.update(quorate_app::Writer::stop);
    }

    /// Returns a future that publishes the node's end. It does not keep the node running.
    pub(super) fn report_stop(&self) -> impl Future<Output = Stopped> + use<A> {
        let (node, link) = (self.0.node.clone(), self.0.link.clone());
        async move { link.on_stopped(node.stopped().await, node.blocked_call()) }
    }
}

impl<A: App> Drop for Inner<A> {
    fn drop(&mut self) {
        self.link.stop.notify_one();
    }
}

impl<A: App> Clone for Replicated<A> {
    fn clone(&self) -> Replicated<A> {
        Replicated(self.0.clone())
    }
}

impl<A: App> fmt::Debug for Replicated<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replicated").field(&self.status()).finish()
    }
}
