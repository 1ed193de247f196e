//! The thread of the [`Applier`].

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use quorate_core::Instant;
use quorate_driver::apply::{Applier, ApplyQueue, Report, Taken, Task};
use quorate_driver::driver::StopReason;
use quorate_driver::{Leadership, StateMachine};
use quorate_storage::StorageError;
use quorate_storage::fs::FileSystem;
use tokio::sync::{mpsc, watch};

use crate::clock::Clock;

/// The driver's handle to the thread.
pub(crate) struct ApplyThread {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    queue: ApplyQueue,
    is_stopping: bool,
    failure: Option<StorageError>,
}

impl ApplyThread {
    pub(crate) fn start<M: StateMachine, F: FileSystem>(
        applier: Applier<M, F>,
        queue: ApplyQueue,
        clock: Clock,
        leadership: watch::Sender<Leadership>,
    ) -> std::io::Result<(ApplyThread, mpsc::UnboundedReceiver<Taken>)> {
        // It holds at most one snapshot, and one result per request from the driver.
        let (taken, receiver) = mpsc::unbounded_channel();
        let state = Mutex::new(State { queue, is_stopping: false, failure: None });
        let shared = Arc::new(Shared { state, changed: Condvar::new() });
        let worker = Worker { shared: shared.clone(), applier, clock, leadership, taken };
        let thread =
            thread::Builder::new().name("quorate-apply".to_owned()).spawn(|| worker.run())?;
        Ok((ApplyThread { shared, thread }, receiver))
    }

    /// Updates the queue, and wakes the thread if it has work.
    pub(crate) fn feed(&self, update: impl FnOnce(&mut ApplyQueue)) {
        let mut state = self.shared.lock();
        update(&mut state.queue);
        let has_work = state.queue.has_work();
        drop(state);
        if has_work {
            self.shared.changed.notify_one();
        }
    }

    /// The reason why the thread has ended on its own, if it has.
    pub(crate) fn failure(&self) -> Option<StopReason> {
        self.thread.is_finished().then(|| {
            self.shared.lock().failure.clone().map_or(StopReason::Died, StopReason::StorageFailed)
        })
    }

    /// Ends the thread after its current task.
    pub(crate) fn stop(self) {
        self.shared.lock().is_stopping = true;
        self.shared.changed.notify_one();
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Worker<M, F: FileSystem> {
    shared: Arc<Shared>,
    applier: Applier<M, F>,
    clock: Clock,
    leadership: watch::Sender<Leadership>,
    taken: mpsc::UnboundedSender<Taken>,
}

impl<M: StateMachine, F: FileSystem> Worker<M, F> {
    fn run(mut self) {
        while let Some((now, task)) = self.wait() {
            match self.applier.run(now, task) {
                Ok(Some(Report::Leader(change))) => {
                    self.leadership.send_replace(change);
                }
                Ok(Some(Report::Loaded(id))) => {
                    let ms = self.clock.now().since(now).as_millis();
                    tracing::info!(snapshot = %id, ms, "the state machine has loaded a snapshot");
                }
                Ok(Some(Report::Taken(taken))) => drop(self.taken.send(taken)),
                Ok(_) => {}
                Err(error) => {
                    self.shared.lock().failure = Some(error);
                    return;
                }
            }
        }
    }

    /// Waits for the next task. Returns `None` when the thread must stop.
    fn wait(&mut self) -> Option<(Instant, Task)> {
        let mut state = self.shared.lock();
        while !state.is_stopping {
            let now = self.clock.now();
            if let Some(task) = self.applier.next_task(now, &mut state.queue) {
                return Some((now, task));
            }
            state = match self.applier.deadline() {
                Some(at) => {
                    let woken = self.shared.changed.wait_timeout(state, at.since(now));
                    woken.unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.shared.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            };
        }
        None
    }
}
