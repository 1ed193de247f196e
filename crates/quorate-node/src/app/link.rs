//! The state that callers, the apply thread and the sender share.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use quorate_app::{Deadlines, Output, Proposal, Update, WriteError, Writer};
use quorate_core::voters::VoterSet;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use quorate_driver::driver::StopReason;
use tokio::sync::{Notify, Semaphore, oneshot};

use super::status::Published;
use super::{Status, Stopped};
use crate::runtime::clock::Clock;

/// The memory of unfinished writes at which further ones wait.
const MAX_PENDING_BYTES: u32 = 32 << 20;
/// The memory of a write besides its record.
const WRITE_OVERHEAD: u32 = 512;

type Outcome<R> = Result<(Offset, Output<R>), WriteError>;

/// The caller of a write, and the memory that the write has reserved.
pub(super) struct Waiter<R>(oneshot::Sender<Outcome<R>>, u32);

pub(super) struct Link<R> {
    writer: Mutex<Writer<Waiter<R>, R>>,
    /// Outcomes that are being [delivered](Link::deliver).
    undelivered: Mutex<VecDeque<(Waiter<R>, Outcome<R>)>>,
    capacity: Semaphore,
    failure: OnceLock<String>,
    /// Whether a majority of the voters has another digest.
    is_outvoted: AtomicBool,
    pub(super) serves_when_outvoted: bool,
    /// Set once the application is open.
    pub(super) deadlines: OnceLock<Deadlines>,
    pub(super) clock: Clock,
    pub(super) timeout: Duration,
    pub(super) status: Published,
    /// Wakes the sender when there are unsent writes.
    pub(super) unsent: Notify,
    /// Wakes the sender when the voters may have changed.
    pub(super) control: Notify,
    /// Asks the sender to shut the node down.
    pub(super) stop: Notify,
}

impl<R> Link<R> {
    pub(super) fn new(id: NodeId, writer: Writer<Waiter<R>, R>, timeout: Duration) -> Link<R> {
        Link {
            writer: Mutex::new(writer),
            undelivered: Mutex::default(),
            capacity: Semaphore::new(MAX_PENDING_BYTES as usize),
            failure: OnceLock::new(),
            is_outvoted: AtomicBool::new(false),
            serves_when_outvoted: false,
            deadlines: OnceLock::new(),
            clock: Clock::start(),
            timeout,
            status: Published::new(Status::new(id)),
            unsent: Notify::new(),
            control: Notify::new(),
            stop: Notify::new(),
        }
    }

    /// Waits for memory, queues a write and waits for its end.
    pub(super) async fn write(&self, proposal: Proposal) -> Outcome<R> {
        if self.refuses_clients() {
            return Err(WriteError::Diverged);
        }
        let bytes = u32::try_from(proposal.size()).unwrap_or(u32::MAX);
        let bytes = bytes.saturating_add(WRITE_OVERHEAD).min(MAX_PENDING_BYTES);
        // The memory is in use until the write ends, even if its caller stops waiting.
        self.capacity.acquire_many(bytes).await.map_err(|_| WriteError::Stopped)?.forget();
        let (reply, outcome) = oneshot::channel();
        self.update(|writer| {
            writer.submit(proposal, self.clock.now() + self.timeout, Waiter(reply, bytes));
        });
        let outcome = outcome.await;
        self.deliver();
        if self.refuses_clients() {
            return Err(WriteError::Unknown);
        }
        outcome.unwrap_or(Err(WriteError::Unknown))
    }

    /// Records the nodes that outnumber this one with another digest.
    pub(super) fn set_rivals(&self, rivals: &[i32]) {
        let voters = &self.status.current().voters;
        let against = voters.iter().filter(|id| rivals.contains(id)).count();
        self.is_outvoted.store(against > voters.len() / 2, Relaxed);
    }

    pub(super) fn refuses_clients(&self) -> bool {
        !self.serves_when_outvoted && self.is_outvoted.load(Relaxed)
    }

    /// Fails the writes that have not been queued yet, and all later ones.
    pub(super) fn refuse_writes(&self) {
        self.capacity.close();
    }

    /// Locks the writer, for a call that neither ends nor queues a write.
    pub(super) fn writer(&self) -> MutexGuard<'_, Writer<Waiter<R>, R>> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the writer, then wakes the sender and the callers of finished writes.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Writer<Waiter<R>, R>) -> T) -> T {
        let mut writer = self.writer();
        let result = change(&mut writer);
        let (finished, has_unsent) = (writer.take_finished(), writer.has_work(Epoch(i32::MAX)));
        drop(writer);
        if has_unsent {
            self.unsent.notify_one();
        }
        if !finished.is_empty() {
            let freed = finished.iter().map(|(Waiter(_, bytes), _)| *bytes as usize).sum();
            self.undelivered.lock().unwrap_or_else(PoisonError::into_inner).extend(finished);
            self.deliver();
            self.capacity.add_permits(freed);
        }
        result
    }

    /// Wakes the callers of finished writes, until none is left.
    ///
    /// Waking a task costs a system call from another thread, but nothing from the task's runtime.
    /// A caller that has been woken therefore helps. Nothing depends on that help, because a
    /// caller's runtime can be blocked.
    fn deliver(&self) {
        let next = || self.undelivered.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        while let Some((Waiter(reply, _), outcome)) = next() {
            drop(reply.send(outcome));
        }
    }

    /// Runs on the apply thread.
    pub(super) fn on_update(&self, update: Update<R>) {
        match &update {
            Update::Applied(end, _) => self.set_applied(end.offset),
            Update::Control(end) | Update::Loaded(end) => {
                self.set_applied(end.offset);
                self.control.notify_one();
            }
            Update::Level(level) => {
                self.status.change(|status| {
                    (status.format, status.lowest_version) = (level.format, level.lowest);
                });
            }
            Update::Failed(error) => {
                tracing::error!(?error, "the application failed, and the node stops");
                self.failure.get_or_init(|| error.clone());
                self.stop.notify_one();
            }
        }
        self.update(|writer| writer.on_update(update));
    }

    pub(super) fn set_resumed(&self, position: Option<OffsetAndEpoch>) {
        self.set_applied(position.map_or(Offset::ZERO, |position| position.offset));
    }

    fn set_applied(&self, applied: Offset) {
        self.status.change(|status| (status.applied, status.time) = (applied, self.time()));
    }

    pub(super) fn time(&self) -> Duration {
        self.deadlines.get().map_or(Duration::ZERO, Deadlines::time)
    }

    pub(super) fn set_voters(&self, voters: &VoterSet) {
        let voters: Vec<_> = voters.ids().map(|id| id.0).collect();
        self.status
            .change_if(|status| std::mem::replace(&mut status.voters, voters) != status.voters);
    }

    /// Publishes the end of the node.
    pub(super) fn on_stopped(&self, reason: StopReason, blocked_call: Option<&str>) -> Stopped {
        let stopped = match (reason, self.failure.get()) {
            // A damaged snapshot also fails the load, but the storage error says why.
            (StopReason::StorageFailed(error), _) => Stopped::Storage(error),
            (_, Some(error)) => Stopped::App(error.clone()),
            (StopReason::ShutDown, None) => Stopped::ShutDown,
            (StopReason::Died, None) => {
                blocked_call.map_or(Stopped::Died, |call| Stopped::Blocked(call.to_owned()))
            }
        };
        self.update(Writer::stop);
        self.status.change(|status| {
            (status.leader, status.stopped) = (None, Some(stopped.clone()));
        });
        self.status.close();
        stopped
    }
}
