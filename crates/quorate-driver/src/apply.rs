//! The state machine's half of the event loop: snapshots, committed batches and leader changes,
//! each once and in log order.
//!
//! The driver fills an [`ApplyQueue`] and never waits for the [`Applier`]. An applier that falls
//! behind reads batches from disk. [`Applier::next_task`] is quick and needs the queue;
//! [`Applier::run`] can be slow and does not.

pub mod alarms;
mod queue;
#[cfg(test)]
pub(crate) mod tests;
mod trigger;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, Instant, Offset, OffsetAndEpoch};
use quorate_storage::fs::FileSystem;
use quorate_storage::{LogReader, Snapshots, StorageError, checkpoint};
use quorate_wire::batch::batches;

pub use self::queue::ApplyQueue;
use self::queue::QueuedBatch;
pub(crate) use self::queue::{Notice, Requester};
pub use self::trigger::SnapshotTriggers;
use self::trigger::Trigger;
use crate::damage::{Damage, Place};
use crate::snapshots::load_snapshot;
use crate::{CommittedBatch, Leadership, SnapshotRecords, StateMachine};

const TARGET: &str = "quorate_node::apply";

/// A later snapshot can replace the one to be loaded. The driver reports that within this time.
const MISSING_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
const LOAD_BACKOFF: Duration = Duration::from_millis(10);
const READ_BACKOFF: Duration = Duration::from_millis(1);
const DAMAGE_BACKOFF: Duration = Duration::from_millis(500);

/// One unit of work: a disk read, or at most one call of the state machine.
#[must_use = "run the task before asking for the next one"]
pub struct Task(Work);

enum Work {
    Bootstrap,
    Leader(Leadership),
    Load { id: OffsetAndEpoch, since: Instant },
    Snapshot { by: Option<Requester>, last_local: u64 },
    Apply(Bytes),
    Read { to: Offset, max_bytes: usize },
}

/// The result of a [`Task`].
pub enum Report {
    /// The state machine received the bootstrap records.
    Bootstrapped,
    /// The state machine applied a batch.
    Applied(CommittedBatch),
    /// The state machine learned of a leader change.
    Leader(Leadership),
    /// The state machine loaded a snapshot.
    Loaded(OffsetAndEpoch),
    /// Batches were read from disk.
    Read,
    /// Pass this to [`Driver::on_taken`](crate::driver::Driver::on_taken).
    Taken(Taken),
    /// The next batch is damaged, and the applier waits for a sound copy. Pass this to
    /// [`Driver::on_damage`](crate::driver::Driver::on_damage).
    Damaged(Damage),
}

/// The result of asking the state machine for a snapshot.
pub struct Taken {
    pub(crate) capture: Capture,
    /// The number of the last local request that preceded the attempt.
    pub(crate) last_local: u64,
}

pub(crate) enum Capture {
    Snapshot {
        id: OffsetAndEpoch,
        /// The timestamp of the last batch that the snapshot contains.
        timestamp: i64,
        records: SnapshotRecords,
        /// Whether a CreateSnapshot request was pending.
        is_remote: bool,
    },
    /// Nothing was applied since the last snapshot, which ends here.
    NothingNew(Offset),
    /// The state machine returned no snapshot.
    Declined,
}

/// Runs a state machine without threads or a clock. It blocks on the disk.
pub struct Applier<M, F: FileSystem> {
    state_machine: M,
    log: LogReader<F>,
    snapshots: Snapshots<F>,
    bootstrap: Vec<Bytes>,
    trigger: Trigger,
    /// The batches that follow the position.
    ready: VecDeque<QueuedBatch>,
    /// The snapshot to load, and the time of the first attempt.
    loading: Option<(OffsetAndEpoch, Instant)>,
    /// The end of the backoff after a read or load that found nothing.
    retry_at: Option<Instant>,
    position: Offset,
    /// The epoch of the record before the position.
    epoch: Epoch,
    /// The timestamp of the last applied batch.
    timestamp: i64,
    /// Whether the state is on disk, where it must not overtake the durable log.
    is_persistent: bool,
    /// The bytes of log that a resumed state skipped. They count towards the next snapshot.
    skipped_bytes: usize,
    loaded_batches: Arc<AtomicU64>,
}

impl<M: StateMachine, F: FileSystem> Applier<M, F> {
    /// Creates an applier at time zero for a state machine that is empty or that
    /// [resumes](StateMachine::resumes_at). `bootstrap` holds the directory's
    /// [bootstrap records](crate::Directory::bootstrap_records).
    pub fn new(
        state_machine: M,
        log: LogReader<F>,
        snapshots: Snapshots<F>,
        bootstrap: Vec<Bytes>,
        triggers: SnapshotTriggers,
    ) -> Applier<M, F> {
        let resumed = state_machine.resumes_at();
        let skipped_bytes = resumed.map_or(0, |_| size_from(&log, Offset::ZERO));
        Applier {
            state_machine,
            log,
            snapshots,
            bootstrap,
            trigger: Trigger::new(triggers, Offset::ZERO, Instant::default()),
            ready: VecDeque::new(),
            loading: None,
            retry_at: None,
            position: resumed.map_or(Offset::ZERO, |at| at.offset),
            epoch: resumed.map_or(Epoch(0), |at| at.epoch),
            timestamp: -1,
            is_persistent: resumed.is_some(),
            skipped_bytes,
            loaded_batches: Arc::default(),
        }
    }

    /// The state machine.
    pub fn state_machine(&self) -> &M {
        &self.state_machine
    }

    /// The state machine, for work between tasks.
    pub fn state_machine_mut(&mut self) -> &mut M {
        &mut self.state_machine
    }

    /// Replaces the log after the directory was reopened.
    pub fn set_log(&mut self, log: LogReader<F>) {
        self.log = log;
    }

    /// The end of the last batch or snapshot that was applied. Control batches count.
    pub fn position(&self) -> Offset {
        self.position
    }

    /// The number of snapshot batches that the state machine has read. It shows another thread
    /// that a long load advances.
    pub fn loaded_batches(&self) -> Arc<AtomicU64> {
        self.loaded_batches.clone()
    }

    /// Selects the next task. Without one, wait until the queue [has work](ApplyQueue::has_work)
    /// or the [deadline](Applier::deadline) has passed.
    pub fn next_task(&mut self, now: Instant, queue: &mut ApplyQueue) -> Option<Task> {
        queue.position = self.position;
        self.trigger.is_scaled = queue.limits.scales_snapshot_interval;
        self.trigger.times_only_small = queue.limits.times_only_small_snapshots;
        if queue.catch_up.take_if(|at| *at <= self.position).is_some() {
            self.state_machine.caught_up();
        }
        if let Some(size) = queue.snapshot_size.take() {
            self.trigger.on_written(size);
        }
        if let Some(has_failed) = queue.snapshot_failed.take() {
            self.trigger.on_ended(!has_failed, now);
        }
        self.retry_at.take_if(|at| *at <= now);
        if let Some(id) = queue.load.filter(|_| self.skipped_bytes > 0) {
            self.skipped_bytes = size_from(&self.log, id.offset);
        }
        // A repair can install a snapshot that the state machine has already passed.
        if let Some(id) = queue.load.take().filter(|id| id.offset > self.position) {
            self.ready.clear();
            (self.loading, self.retry_at) = (Some((id, now)), None);
        }
        if self.ready.is_empty() && self.loading.is_none() {
            let is_held = self.is_persistent && !queue.is_next_durable(self.position);
            self.ready.extend(if is_held { None } else { queue.pop(self.position) });
        }
        self.select(now, queue).map(Task)
    }

    /// The time at which an idle applier has a task even if its queue does not change.
    pub fn deadline(&self) -> Option<Instant> {
        self.retry_at.or_else(|| self.trigger.due(self.position))
    }

    /// Runs the task that was selected last.
    ///
    /// # Errors
    /// A snapshot is unreadable, or a batch for another reason than damage. The error has been
    /// logged, and the node must stop.
    pub fn run(&mut self, now: Instant, task: Task) -> Result<Option<Report>, StorageError> {
        match task.0 {
            Work::Bootstrap => {
                self.state_machine.bootstrap(&std::mem::take(&mut self.bootstrap));
                Ok(Some(Report::Bootstrapped))
            }
            Work::Leader(leadership) => {
                self.state_machine.leader_changed(&leadership);
                Ok(Some(Report::Leader(leadership)))
            }
            Work::Load { id, since } => self.load(now, id, since).inspect_err(|error| {
                tracing::error!(
                    target: TARGET, %error, snapshot = %id,
                    "the state machine stops: its snapshot cannot be read"
                );
            }),
            Work::Snapshot { by, last_local } => {
                let capture = self.take_snapshot(now, by);
                Ok(capture.map(|capture| Report::Taken(Taken { capture, last_local })))
            }
            Work::Apply(bytes) => Ok(self.apply(now, bytes).map(Report::Applied)),
            Work::Read { to, max_bytes } => self.read(now, to, max_bytes).inspect_err(|error| {
                tracing::error!(
                    target: TARGET, %error,
                    "the state machine stops: a committed batch cannot be read"
                );
            }),
        }
    }

    fn select(&mut self, now: Instant, queue: &mut ApplyQueue) -> Option<Work> {
        if !self.bootstrap.is_empty() {
            return Some(Work::Bootstrap);
        }
        // A leader change precedes every batch that ends beyond its offset.
        let next_end = self.ready.front().map_or(self.position.plus(1), |batch| batch.end);
        if let Some((_, leadership)) = queue.leaders.pop_front_if(|(at, _)| *at < next_end) {
            return Some(Work::Leader(leadership));
        }
        if self.retry_at.is_some() {
            return None;
        }
        if let Some((id, since)) = self.loading {
            return Some(Work::Load { id, since });
        }
        let is_requested = queue.requester.is_some() && !self.trigger.is_writing();
        if is_requested || self.trigger.due(self.position).is_some_and(|due| due <= now) {
            return Some(Work::Snapshot {
                by: queue.requester.take(),
                last_local: queue.last_local,
            });
        }
        if let Some(batch) = self.ready.pop_front() {
            return Some(Work::Apply(batch.bytes));
        }
        let to = queue.batches.front().map_or(queue.readable, |batch| batch.base);
        (self.position < to).then_some(Work::Read { to, max_bytes: queue.limits.apply_read_bytes })
    }

    fn apply(&mut self, now: Instant, bytes: Bytes) -> Option<CommittedBatch> {
        let batch = batches(bytes).next()?.ok()?;
        self.position = Offset(batch.end_offset());
        (self.epoch, self.timestamp) = (Epoch(batch.leader_epoch()), batch.max_timestamp());
        self.trigger.on_applied(batch.bytes().len(), now);
        self.trigger.on_applied(std::mem::take(&mut self.skipped_bytes), now);
        let Some(batch) = CommittedBatch::new(batch) else {
            self.state_machine.skip_control_batch(OffsetAndEpoch::new(self.position, self.epoch));
            return None;
        };
        self.state_machine.apply(&batch);
        Some(batch)
    }

    fn read(
        &mut self,
        now: Instant,
        to: Offset,
        max_bytes: usize,
    ) -> Result<Option<Report>, StorageError> {
        let found = match self.log.read(self.position, to, max_bytes) {
            Ok(found) => found,
            Err(error) => {
                let damage = Damage::of(Place::Unapplied(self.position), &error).ok_or(error)?;
                self.retry_at = Some(now + DAMAGE_BACKOFF);
                return Ok(Some(Report::Damaged(damage)));
            }
        };
        self.ready.extend(found.into_iter().map_while(QueuedBatch::new));
        if self.ready.is_empty() {
            // A segment has just been rolled, or a snapshot has replaced the log.
            self.retry_at = Some(now + READ_BACKOFF);
            return Ok(None);
        }
        Ok(Some(Report::Read))
    }

    fn load(
        &mut self,
        now: Instant,
        id: OffsetAndEpoch,
        since: Instant,
    ) -> Result<Option<Report>, StorageError> {
        let count = || _ = self.loaded_batches.fetch_add(1, Ordering::Relaxed);
        let Some(size) = load_snapshot(&self.snapshots, id, &mut self.state_machine, count)? else {
            if now.since(since) > MISSING_SNAPSHOT_TIMEOUT {
                let path = checkpoint::file_name(id).into();
                return Err(StorageError::MissingSnapshot { path, start: id.offset.0 });
            }
            self.retry_at = Some(now + LOAD_BACKOFF);
            return Ok(None);
        };
        (self.position, self.epoch, self.loading) = (id.offset, id.epoch, None);
        self.trigger.on_loaded(id.offset, size, now);
        Ok(Some(Report::Loaded(id)))
    }

    /// Takes a snapshot. It satisfies all pending snapshot requests, whatever triggered it.
    fn take_snapshot(&mut self, now: Instant, by: Option<Requester>) -> Option<Capture> {
        if !self.trigger.has_advanced(self.position) {
            return by.map(|_| Capture::NothingNew(self.position));
        }
        let Some(records) = self.state_machine.snapshot() else {
            self.trigger.on_declined(now);
            return by.map(|_| Capture::Declined);
        };
        self.trigger.on_taken(self.position, now);
        let id = OffsetAndEpoch::new(self.position, self.epoch);
        let is_remote = by == Some(Requester::Remote);
        Some(Capture::Snapshot { id, timestamp: self.timestamp, records, is_remote })
    }
}

fn size_from<F: FileSystem>(log: &LogReader<F>, offset: Offset) -> usize {
    usize::try_from(log.size_from(offset)).unwrap_or(usize::MAX)
}
