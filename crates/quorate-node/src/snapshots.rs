//! The thread of the [`SnapshotWorker`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use quorate_driver::snapshot_worker::{
    SnapshotEvent, SnapshotJob, SnapshotWorker, pause_after_batch,
};
use quorate_storage::fs::FileSystem;
use tokio::sync::mpsc as async_mpsc;

use crate::clock::wall_ms;

/// The number of unread events at which the thread waits for the driver.
const MAX_EVENTS: usize = 64;

/// The driver's handle to the thread.
pub(crate) struct SnapshotThread {
    jobs: mpsc::Sender<SnapshotJob>,
    is_committing: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl SnapshotThread {
    pub(crate) fn start<F: FileSystem>(
        worker: SnapshotWorker<F>,
    ) -> std::io::Result<(SnapshotThread, async_mpsc::Receiver<SnapshotEvent>)> {
        // The driver bounds the jobs: one snapshot and one chunk at a time.
        let (jobs, inbox) = mpsc::channel();
        let (events, receiver) = async_mpsc::channel(MAX_EVENTS);
        let is_committing = Arc::new(AtomicBool::new(false));
        let thread = thread::Builder::new().name("quorate-snapshot".to_owned()).spawn({
            let is_committing = is_committing.clone();
            move || run(worker, &inbox, &events, &is_committing)
        })?;
        Ok((SnapshotThread { jobs, is_committing, thread }, receiver))
    }

    pub(crate) fn send(&self, job: SnapshotJob) {
        // The driver detects a dead thread by its closed event channel.
        let _ = self.jobs.send(job);
    }

    pub(crate) fn set_committing(&self, is_committing: bool) {
        self.is_committing.store(is_committing, Ordering::Relaxed);
    }

    /// Ends the thread after its current step. Incomplete files are deleted.
    pub(crate) fn stop(self, events: &mut async_mpsc::Receiver<SnapshotEvent>) {
        events.close();
        drop(self.jobs);
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
    }
}

fn run<F: FileSystem>(
    mut worker: SnapshotWorker<F>,
    jobs: &mpsc::Receiver<SnapshotJob>,
    events: &async_mpsc::Sender<SnapshotEvent>,
    is_committing: &AtomicBool,
) {
    let mut is_broken = false;
    while !is_broken && !events.is_closed() {
        let job = match worker.is_writing() {
            true => jobs.try_recv(),
            false => jobs.recv().map_err(TryRecvError::from),
        };
        if matches!(job, Err(TryRecvError::Disconnected)) {
            return;
        }
        let (began, writes_batch) = (Instant::now(), job.is_err());
        worker.step(wall_ms(), job.ok(), |event| {
            is_broken |= matches!(event, SnapshotEvent::Broken(_));
            let _ = events.blocking_send(event);
        });
        if writes_batch && worker.is_writing() && is_committing.load(Ordering::Relaxed) {
            thread::sleep(pause_after_batch(began.elapsed()));
        }
    }
}
