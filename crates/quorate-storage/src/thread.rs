//! The commit thread: group commit off the driver's thread.
//!
//! Appends that pile up during one sync share the next. Whoever submits never waits.

mod committed;

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_core::history::Committed;
use quorate_core::io::WriteId;

use self::committed::{LatestCommitted, Stopper};
use crate::commit::{Committer, StoreWrite};
use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::reader::LogReader;
use crate::store::Store;

/// A report from the commit thread.
#[derive(Clone, Debug)]
pub enum StoreEvent {
    /// Every write up to and including this one is on stable media.
    Durable(WriteId),
    /// A write or sync failed. Nothing more is written or reported.
    Failed(StorageError),
}

/// Hands writes to the commit thread. Dropping it stops the thread as [`close`](Submitter::close)
/// does, without waiting.
#[derive(Debug)]
pub struct Submitter {
    lane: Arc<Lane>,
    thread: Option<JoinHandle<Result<(), StorageError>>>,
}

/// How many bytes may wait. The core bounds what it asks for far below this, so more is a bug.
const MAX_QUEUED_BYTES: usize = 2 << 30;

/// How long the disk must be idle before index files and the epoch checkpoint are written.
const TIDY_AFTER: Duration = Duration::from_secs(1);

/// How often the files are checked and the lagging ones written, whether or not the disk is idle.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);

/// Starts a store's commit thread. `on_event` runs on that thread and should return quickly.
/// `on_synced` gets the duration of each group of writes, including its sync.
///
/// # Errors
///
/// The thread cannot be spawned.
pub fn start<F: FileSystem>(
    store: Store<F>,
    on_event: impl Fn(StoreEvent) + Send + 'static,
    on_synced: impl Fn(Duration) + Send + 'static,
) -> Result<(Submitter, LogReader<F>), StorageError> {
    let reader = store.reader();
    let lane = Arc::new(Lane::default());
    let dir = store.dir().to_owned();
    let thread = thread::Builder::new()
        .name("quorate-commit".to_owned())
        .spawn({
            let lane = lane.clone();
            move || commit(store, &lane, on_event, on_synced)
        })
        .map_err(StorageError::io("start the commit thread for", &dir))?;
    Ok((Submitter { lane, thread: Some(thread) }, reader))
}

impl Submitter {
    /// Queues writes, after all earlier ones. Returns at once.
    pub fn submit(&self, writes: Vec<(WriteId, StoreWrite)>) {
        if writes.is_empty() {
            return;
        }
        let mut queue = self.lane.lock();
        if queue.failed {
            return;
        }
        queue.bytes += writes.iter().map(|(_, write)| write.bytes()).sum::<usize>();
        assert!(queue.bytes <= MAX_QUEUED_BYTES, "the core bounds what waits for the disk");
        queue.writes.extend(writes);
        drop(queue);
        self.lane.changed.notify_one();
    }

    /// Queues the end of the repair, after all earlier writes. It is durable before any later write
    /// begins, and has no event of its own. Returns at once.
    pub fn finish_repair(&self) {
        let mut queue = self.lane.lock();
        let earlier = queue.writes.len();
        queue.finish_repair_after.get_or_insert(earlier);
        drop(queue);
        self.lane.changed.notify_one();
    }

    /// Has the committed offset stored, without delaying any write. Returns at once.
    pub fn store_committed(&self, committed: Committed) {
        self.lane.committed.set(committed);
    }

    /// The approximate number of submitted bytes that are not durable yet.
    pub fn queued_bytes(&self) -> usize {
        self.lane.lock().bytes
    }

    /// Finishes all submitted writes, closes the store, removes the lock and stops the thread.
    /// Blocks until then; the events of the last writes are delivered first.
    ///
    /// # Errors
    ///
    /// The error that closed the store, if any.
    pub fn close(mut self) -> Result<(), StorageError> {
        self.lane.stop();
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(result)) => result,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
            None => Ok(()),
        }
    }
}

impl Drop for Submitter {
    fn drop(&mut self) {
        self.lane.stop();
    }
}

/// What the driver's thread and the commit thread share.
#[derive(Debug, Default)]
struct Lane {
    queue: Mutex<Queue>,
    changed: Condvar,
    committed: LatestCommitted,
}

#[derive(Debug, Default)]
struct Queue {
    writes: Vec<(WriteId, StoreWrite)>,
    bytes: usize,
    /// The number of queued writes that precede the end of the repair.
    finish_repair_after: Option<usize>,
    /// A failed write of the committed offset.
    error: Option<StorageError>,
    stopping: bool,
    failed: bool,
}

impl Queue {
    /// Takes the queued writes, but none behind the end of a repair.
    fn take(&mut self) -> Vec<(WriteId, StoreWrite)> {
        match &mut self.finish_repair_after {
            _ if self.error.is_some() => Vec::new(),
            Some(count) => self.writes.drain(..std::mem::take(count)).collect(),
            None => std::mem::take(&mut self.writes),
        }
    }
}

impl Lane {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stop(&self) {
        self.lock().stopping = true;
        self.changed.notify_one();
    }

    /// Waits for work until `deadline`.
    fn next(&self, deadline: Instant) -> Next {
        let mut queue = self.lock();
        loop {
            if let Some(error) = queue.error.take() {
                return Next::Fail(error);
            }
            let writes = queue.take();
            if !writes.is_empty() {
                return Next::Writes(writes);
            }
            if queue.finish_repair_after.take().is_some() {
                return Next::FinishRepair;
            }
            if queue.stopping {
                return Next::Stop;
            }
            let Some(wait) = deadline.checked_duration_since(Instant::now()) else {
                return Next::Timeout;
            };
            queue =
                self.changed.wait_timeout(queue, wait).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// So many bytes are done; takes what waits.
    fn take_more(&self, done: usize) -> Vec<(WriteId, StoreWrite)> {
        let mut queue = self.lock();
        queue.bytes -= done;
        queue.take()
    }

    /// From now on nothing is queued.
    fn fail(&self) {
        let mut queue = self.lock();
        queue.failed = true;
        queue.bytes = 0;
        queue.writes = Vec::new();
    }
}

enum Next {
    Writes(Vec<(WriteId, StoreWrite)>),
    FinishRepair,
    Fail(StorageError),
    Timeout,
    Stop,
}

fn commit<F: FileSystem>(
    mut store: Store<F>,
    lane: &Lane,
    on_event: impl Fn(StoreEvent),
    on_synced: impl Fn(Duration),
) -> Result<(), StorageError> {
    let file = store.committed_file();
    let store_committed = || {
        let error = lane.committed.store_until_stopped(file).err();
        lane.lock().error = error;
        lane.changed.notify_one();
    };
    thread::scope(|scope| {
        let _stopper = Stopper(&lane.committed);
        thread::Builder::new()
            .name("quorate-offset".to_owned())
            .spawn_scoped(scope, store_committed)
            .map_err(StorageError::io("start a thread for", store.dir()))
            .and_then(|_| commit_until_stopped(store.committer(), lane, &on_event, on_synced))
            .inspect_err(|error| {
                lane.fail();
                tracing::error!(%error, "the store is closed after a storage failure");
                on_event(StoreEvent::Failed(error.clone()));
            })
    })?;
    lane.lock().error.take().map_or(Ok(()), Err)?;
    store.close_at(lane.committed.get())
}

fn commit_until_stopped<F: FileSystem>(
    committer: &mut Committer<F>,
    lane: &Lane,
    on_event: &impl Fn(StoreEvent),
    on_synced: impl Fn(Duration),
) -> Result<(), StorageError> {
    let mut queue = VecDeque::new();
    let mut sizes = VecDeque::new();
    let mut maintenance = Instant::now() + MAINTENANCE_INTERVAL;
    loop {
        let is_untidy = committer.is_untidy();
        let deadline = if is_untidy { Instant::now() + TIDY_AFTER } else { maintenance };
        let mut writes = match lane.next(deadline) {
            Next::Writes(writes) => writes,
            Next::FinishRepair => {
                committer.finish_repair()?;
                continue;
            }
            Next::Timeout => {
                committer.check_files()?;
                committer.tidy()?;
                maintenance = Instant::now() + MAINTENANCE_INTERVAL;
                continue;
            }
            // A deleted directory has a better message.
            Next::Fail(error) => return committer.check_files().and(Err(error)),
            Next::Stop => return committer.check_files(),
        };
        while !writes.is_empty() || !queue.is_empty() {
            sizes.extend(writes.iter().map(|(_, write)| write.bytes()));
            queue.extend(writes);
            let began = Instant::now();
            let through = committer.run(&mut queue)?;
            let done = sizes.len() - queue.len();
            // What came in meanwhile may share the next sync with what is left.
            writes = lane.take_more(sizes.drain(..done).sum());
            on_event(StoreEvent::Durable(through));
            let now = Instant::now();
            on_synced(now - began);
            if now >= maintenance {
                committer.check_files()?;
                committer.flush_lagging()?;
                maintenance = Instant::now() + MAINTENANCE_INTERVAL;
            }
        }
    }
}
