//! The thread of the [`SnapshotWorker`].

mod view;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_driver::OwnSnapshot;
use quorate_driver::snapshot_worker::{
    SnapshotEvent, SnapshotJob, SnapshotWorker, pause_after_batch,
};
use quorate_storage::fs::FileSystem;
use tokio::sync::mpsc as async_mpsc;

use self::view::View;
use super::clock::wall_ms;
use super::stopping::Progress;

/// The number of unread events at which the thread waits for the driver.
const MAX_EVENTS: usize = 64;
/// How often an idle thread measures the free space.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The driver's handle to the thread.
pub(crate) struct SnapshotThread {
    /// The thread has only a weak reference, so it ends when this handle is dropped.
    jobs: Arc<Jobs>,
    flags: Arc<Flags>,
    thread: JoinHandle<()>,
}

/// Carries a job, or `None` to wake the thread.
type Jobs = mpsc::Sender<Option<SnapshotJob>>;

#[derive(Default)]
struct Flags {
    is_committing: AtomicBool,
    /// Whether the thread works on files, and does not wait for the state machine's code.
    is_on_disk: AtomicBool,
}

impl SnapshotThread {
    pub(crate) fn start<F: FileSystem>(
        worker: SnapshotWorker<F>,
    ) -> std::io::Result<(SnapshotThread, async_mpsc::Receiver<SnapshotEvent>)> {
        // The driver bounds the jobs: one snapshot and one chunk at a time.
        let (jobs, inbox) = mpsc::channel();
        let (events, receiver) = async_mpsc::channel(MAX_EVENTS);
        let (jobs, flags) = (Arc::new(jobs), Arc::new(Flags::default()));
        let thread = thread::Builder::new().name("quorate-snapshot".to_owned()).spawn({
            let (wake, flags) = (Arc::downgrade(&jobs), flags.clone());
            move || run(worker, &inbox, &wake, &events, &flags)
        })?;
        Ok((SnapshotThread { jobs, flags, thread }, receiver))
    }

    pub(crate) fn send(&self, job: SnapshotJob) {
        // The driver detects a dead thread by its closed event channel.
        let _ = self.jobs.send(Some(job));
    }

    pub(crate) fn set_committing(&self, is_committing: bool) {
        self.flags.is_committing.store(is_committing, Ordering::Relaxed);
    }

    /// Ends the thread after its current step. Close its events first. Incomplete files are
    /// deleted.
    pub(crate) fn stop(&self) {
        let _ = self.jobs.send(None);
    }

    pub(crate) fn progress(&self) -> Progress {
        if self.thread.is_finished() {
            Progress::Ended
        } else if self.flags.is_on_disk.load(Ordering::Relaxed) {
            Progress::OnDisk
        } else {
            Progress::At(0)
        }
    }

    pub(crate) fn join(self) {
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
    }
}

fn run<F: FileSystem>(
    mut worker: SnapshotWorker<F>,
    jobs: &mpsc::Receiver<Option<SnapshotJob>>,
    wake: &Weak<Jobs>,
    events: &async_mpsc::Sender<SnapshotEvent>,
    flags: &Flags,
) {
    let (mut is_broken, mut view) = (false, None::<View>);
    while !is_broken && !events.is_closed() {
        if let Some(event) = worker.check_space() {
            let _ = events.blocking_send(event);
        }
        let message = match worker.is_writing() && view.as_ref().is_none_or(View::is_ready) {
            true => jobs.try_recv(),
            false => match jobs.recv_timeout(SPACE_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => continue,
                message => message.map_err(|_| TryRecvError::Disconnected),
            },
        };
        let job = match message {
            Ok(Some(SnapshotJob::Create(OwnSnapshot { content, records }))) => {
                let wake = wake.clone();
                match View::start(records, move || drop(wake.upgrade().map(|it| it.send(None)))) {
                    Ok((started, records)) => {
                        view = Some(started);
                        Some(SnapshotJob::Create(OwnSnapshot { content, records }))
                    }
                    Err(error) => {
                        let reason = format!("cannot start a thread: {error}");
                        let _ = events.blocking_send(SnapshotEvent::Failed(content.id, reason));
                        continue;
                    }
                }
            }
            Ok(Some(job)) => Some(job),
            Ok(None) => continue,
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => return,
        };
        let (began, writes_batch) = (Instant::now(), job.is_none());
        flags.is_on_disk.store(!matches!(job, Some(SnapshotJob::Drop(_))), Ordering::Relaxed);
        worker.step(wall_ms(), job, |event| {
            is_broken |= matches!(event, SnapshotEvent::Broken(_));
            let _ = events.blocking_send(event);
        });
        flags.is_on_disk.store(false, Ordering::Relaxed);
        if writes_batch && worker.is_writing() {
            let took = began.elapsed() + view.as_ref().map_or(Duration::ZERO, View::take_time);
            if flags.is_committing.load(Ordering::Relaxed) {
                thread::sleep(pause_after_batch(took));
            }
        }
    }
}
