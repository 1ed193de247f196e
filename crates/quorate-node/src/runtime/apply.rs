//! The thread of the [`Applier`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_core::{Instant, Offset};
use quorate_driver::apply::{Applier, ApplyQueue, Report, Task};
use quorate_driver::driver::StopReason;
use quorate_driver::service::{Service, ServiceHost};
use quorate_storage::fs::FileSystem;
use quorate_storage::{LogReader, StorageError};
use tokio::sync::{mpsc, watch};

use super::clock::Clock;
use super::leadership::Publisher;
use super::service_link::ServiceMessage;
use super::stopping::Progress;
use crate::statistics::Meters;

/// The service handles queued requests for this long before their actions are sent. Their appends
/// then share one wake-up of the driver and one sync. A longer round takes the requests of all clients,
/// so that this thread, the disk and the sockets wait for each other instead of working at once.
const ROUND: Duration = Duration::from_micros(250);
/// After a slow task, a round may last for the task's time divided by this. Otherwise requests would
/// queue behind one task each. That wait slows the writers down, and so keeps the delay of a slow
/// leader below the limit at which it hands over.
const TASK_TO_ROUND: u32 = 10;

/// The driver's handle to the thread.
pub(crate) struct ApplyThread {
    shared: Arc<Shared>,
    loaded_batches: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    queue: ApplyQueue,
    /// The time at which the waiting thread should wake up.
    due: Option<Instant>,
    is_waiting: bool,
    is_stopping: bool,
    failure: Option<StorageError>,
}

impl ApplyThread {
    pub(crate) fn start<S: Service, F: FileSystem>(
        applier: Applier<ServiceHost<S>, F>,
        logs: Receiver<LogReader<F>>,
        queue: ApplyQueue,
        (clock, meters): (Clock, Arc<Meters>),
        leadership: Publisher,
        actions: mpsc::UnboundedSender<ServiceMessage>,
        applied: watch::Sender<Offset>,
    ) -> std::io::Result<(ApplyThread, mpsc::UnboundedReceiver<Report>)> {
        // It holds at most one snapshot, one result per request from the driver, and reports of
        // damage, after each of which the applier pauses.
        let (reports, receiver) = mpsc::unbounded_channel();
        let state =
            State { queue, due: None, is_waiting: false, is_stopping: false, failure: None };
        let state = Mutex::new(state);
        let shared = Arc::new(Shared { state, changed: Condvar::new() });
        let loaded_batches = applier.loaded_batches();
        let worker = Worker {
            shared: shared.clone(),
            applier,
            logs,
            clock,
            meters,
            leadership,
            reports,
            actions,
            applied,
        };
        let thread =
            thread::Builder::new().name("quorate-apply".to_owned()).spawn(|| worker.run())?;
        Ok((ApplyThread { shared, loaded_batches, thread }, receiver))
    }

    /// Updates the queue, and wakes the thread if it has work.
    pub(crate) fn feed(&self, now: Instant, update: impl FnOnce(&mut ApplyQueue)) {
        let mut state = self.shared.lock();
        update(&mut state.queue);
        let has_work = state.queue.has_work();
        if has_work {
            state.due = Some(state.due.map_or(now, |due| due.min(now)));
        }
        // A notification is a system call, even if nobody waits.
        let must_wake = has_work && std::mem::take(&mut state.is_waiting);
        drop(state);
        if must_wake {
            self.shared.changed.notify_one();
        }
    }

    /// The time for which the thread has been due to wake up.
    pub(crate) fn overdue(&self, now: Instant) -> Option<Duration> {
        self.shared.lock().due.filter(|due| *due <= now).map(|due| now.since(due))
    }

    /// The reason why the thread has ended on its own, if it has.
    pub(crate) fn failure(&self) -> Option<StopReason> {
        self.thread.is_finished().then(|| {
            self.shared.lock().failure.clone().map_or(StopReason::Died, StopReason::StorageFailed)
        })
    }

    /// Ends the thread after its current task.
    pub(crate) fn stop(&self) {
        self.shared.lock().is_stopping = true;
        self.shared.changed.notify_one();
    }

    pub(crate) fn progress(&self) -> Progress {
        match self.thread.is_finished() {
            true => Progress::Ended,
            false => Progress::At(self.loaded_batches.load(Ordering::Relaxed)),
        }
    }

    pub(crate) fn join(self) {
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

struct Worker<S, F: FileSystem> {
    shared: Arc<Shared>,
    applier: Applier<ServiceHost<S>, F>,
    /// The logs of a reopened directory.
    logs: Receiver<LogReader<F>>,
    clock: Clock,
    meters: Arc<Meters>,
    leadership: Publisher,
    reports: mpsc::UnboundedSender<Report>,
    actions: mpsc::UnboundedSender<ServiceMessage>,
    applied: watch::Sender<Offset>,
}

impl<S: Service, F: FileSystem> Worker<S, F> {
    fn run(mut self) {
        while let Some((now, task)) = self.wait() {
            self.meters.apply.begin(now);
            if let Some(log) = self.logs.try_iter().last() {
                self.applier.set_log(log);
            }
            match task.map_or(Ok(None), |task| self.applier.run(now, task)) {
                Ok(Some(Report::Leader(change))) => self.leadership.publish(change),
                Ok(Some(Report::Loaded(id))) => {
                    self.meters.loaded_snapshots.fetch_add(1, Ordering::Relaxed);
                    let ms = self.clock.now().since(now).as_millis();
                    tracing::info!(target: "quorate_node::apply", snapshot = %id, ms, "the state machine has loaded a snapshot");
                }
                Ok(Some(report @ (Report::Taken(_) | Report::Damaged(_)))) => {
                    drop(self.reports.send(report))
                }
                Ok(_) => {}
                Err(error) => {
                    self.shared.lock().failure = Some(error);
                    return;
                }
            }
            let has_failed = self.applier.state_machine().service().has_replay_failed();
            self.meters.has_replay_failed.store(has_failed, Ordering::Relaxed);
            let position = self.applier.position();
            self.applied.send_if_modified(|at| std::mem::replace(at, position) != position);
            // Responses that the task released do not wait for the next request to be handled.
            self.send_actions();
            self.serve_after_task(now);
            self.send_actions();
            self.meters.apply.end(self.clock.now());
        }
    }

    fn serve_after_task(&mut self, began: Instant) {
        let ended = self.clock.now();
        let round = ended.since(began) / TASK_TO_ROUND;
        if round <= ROUND {
            return self.poll_service(began, ROUND);
        }
        self.meters.slow_task.record(ended, ended.since(began));
        // The requests that arrived during a slow task must not wait for the next one too. But a
        // service that has lost the leadership should know that before it responds.
        let mut state = self.shared.lock();
        let mut delivered_at = began;
        if !state.queue.has_leader_change() {
            delivered_at = self.clock.now();
            state.queue.deliver(self.applier.state_machine_mut());
        }
        drop(state);
        self.poll_service(delivered_at, round);
    }

    /// Runs the service until it has no work at `now`, when it got its inputs, or for one round.
    fn poll_service(&mut self, now: Instant, round: Duration) {
        let mut until = None;
        while self.applier.state_machine().deadline().is_some_and(|at| at <= now) {
            let began = self.clock.now();
            if began >= *until.get_or_insert(began + round) {
                return;
            }
            self.meters.service.begin(began);
            self.applier.state_machine_mut().poll(now);
            let ended = self.clock.now();
            self.meters.service.end(ended);
            self.meters.service_latency.record(ended.since(began));
        }
        // Under back-pressure nothing is due, but a poll still drops abandoned requests.
        self.applier.state_machine_mut().poll(now);
    }

    fn send_actions(&mut self) {
        let actions: Vec<_> = self.applier.state_machine_mut().take_actions().collect();
        if !actions.is_empty() {
            drop(self.actions.send(ServiceMessage::Actions(actions)));
        }
    }

    /// Waits for a task, or for work of the service. Returns `None` when the thread must stop.
    fn wait(&mut self) -> Option<(Instant, Option<Task>)> {
        let mut state = self.shared.lock();
        while !state.is_stopping {
            let now = self.clock.now();
            state.queue.deliver(self.applier.state_machine_mut());
            let task = self.applier.next_task(now, &mut state.queue);
            let service = self.applier.state_machine().deadline();
            if task.is_some() || service.is_some_and(|at| at <= now) {
                state.due = None;
                return Some((now, task));
            }
            let due = self.applier.deadline().into_iter().chain(service).min();
            state.due = due.map(|at| at.max(now));
            state.is_waiting = true;
            state = match due {
                Some(at) => {
                    let woken = self.shared.changed.wait_timeout(state, at.since(now));
                    woken.unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.shared.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            };
            state.is_waiting = false;
        }
        None
    }
}
