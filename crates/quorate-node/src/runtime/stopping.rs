//! Ends the threads that run the state machine's code, which may never return.
//!
//! A thread cannot be killed. If one is blocked, the node reports its stop without it, and keeps
//! the directory locked until it ends. So no new node can start beside a thread that may yet write
//! a snapshot, or commit to the state machine's own files.

use std::thread;
use std::time::{Duration, Instant};

use quorate_driver::driver::StopReason;

use super::apply::ApplyThread;
use super::disk::DiskThreads;

/// The longest wait without progress. It starts at the stop, however old the current task is.
const TIMEOUT: Duration = Duration::from_secs(15);
const MIN_PAUSE: Duration = Duration::from_micros(200);
const MAX_PAUSE: Duration = Duration::from_millis(50);
/// A longer sleep means that the whole process did not run, which is not the thread's fault.
const MAX_COUNTED: Duration = Duration::from_secs(1);

/// The state of a thread that was told to stop.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Progress {
    Ended,
    /// It waits for nothing but the disk.
    OnDisk,
    /// It advances if this number changes.
    At(u64),
}

/// The threads of a stopped node, one of which is blocked.
pub(crate) struct Abandoned {
    /// A description of the call that has not returned.
    pub(crate) call: &'static str,
    apply: ApplyThread,
    disk: DiskThreads,
}

impl Abandoned {
    /// Waits without a limit, and closes the directory.
    pub(crate) fn close(mut self) {
        self.apply.join();
        match self.disk.close() {
            Ok(()) => {
                tracing::info!(target: "quorate_node::stopping", "the blocked call has returned, and the directory is closed")
            }
            Err(error) => {
                tracing::warn!(target: "quorate_node::stopping", %error, "cannot close the directory of a stopped node")
            }
        }
    }
}

/// Ends the threads and closes the directory, unless a thread is blocked.
pub(crate) fn close(
    apply: ApplyThread,
    mut disk: DiskThreads,
    reason: StopReason,
) -> (StopReason, Option<Abandoned>) {
    apply.stop();
    disk.stop_snapshots();
    let mut waited = Duration::ZERO;
    let call = if !ends(&mut waited, || apply.progress()) {
        "a call of the state machine"
    } else if !ends(&mut waited, || disk.snapshot_progress()) {
        "the iterator of a snapshot"
    } else {
        apply.join();
        return match (disk.close(), reason) {
            (Err(error), StopReason::ShutDown) => (StopReason::StorageFailed(error), None),
            (_, reason) => (reason, None),
        };
    };
    tracing::error!(target: "quorate_node::stopping",
        call,
        timeout_ms = TIMEOUT.as_millis(),
        "stopping without a blocked thread: the directory stays locked until the call returns or \
         the process exits"
    );
    let reason = if matches!(reason, StopReason::ShutDown) { StopReason::Died } else { reason };
    (reason, Some(Abandoned { call, apply, disk }))
}

/// Ends the snapshot thread. Returns false if it is blocked.
pub(crate) fn stop_snapshots(disk: &mut DiskThreads) -> bool {
    disk.stop_snapshots();
    let mut waited = Duration::ZERO;
    ends(&mut waited, || disk.snapshot_progress())
}

/// Waits until a thread has ended, or `waited` has reached the timeout. Progress resets `waited`.
fn ends(waited: &mut Duration, progress: impl Fn() -> Progress) -> bool {
    let (began, mut last) = (Instant::now(), progress());
    while last != Progress::Ended && *waited < TIMEOUT {
        let slept = Instant::now();
        thread::sleep((began.elapsed() / 8).clamp(MIN_PAUSE, MAX_PAUSE));
        *waited += slept.elapsed().min(MAX_COUNTED);
        let before = std::mem::replace(&mut last, progress());
        if last == Progress::OnDisk || (last != before && last != Progress::Ended) {
            *waited = Duration::ZERO;
        }
    }
    last == Progress::Ended
}
