//! Disk work on snapshots, kept apart from the log so that it delays no vote or append.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorate_core::io::{Input, Snapshot, SnapshotWrite};
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_storage::fs::FileSystem;
use quorate_storage::{LogReader, Snapshots, StorageError};

use crate::{OwnSnapshot, Retention, SnapshotLane, SnapshotRecords, Written};

pub(crate) const TARGET: &str = "quorate_node::snapshots";

/// A job from the driver.
pub enum SnapshotJob {
    /// Start writing a snapshot of the local state machine.
    Create(OwnSnapshot),
    /// Drop the records of an obsolete snapshot. This can be too slow for the driver.
    Drop(SnapshotRecords),
    /// Store part of a snapshot from the leader.
    Receive(SnapshotWrite),
    /// Delete a local snapshot that the replica did not accept, or has forgotten.
    Discard(OffsetAndEpoch),
    /// Find the new log start. See [`Retention::clean`].
    Clean {
        /// The replica's snapshots, oldest first.
        known: Vec<Snapshot>,
        /// The lowest offset from which a fetcher needs the log.
        keep: Option<Offset>,
        /// The highest allowed log start.
        at_most: Offset,
    },
    /// Verify this snapshot, and then move the log start to it regardless of retention.
    Reclaim(OffsetAndEpoch),
}

/// A result for [`Driver::on_snapshot_event`](crate::driver::Driver::on_snapshot_event).
#[derive(Debug)]
pub enum SnapshotEvent {
    /// An input for the replica.
    Input(Input),
    /// A local snapshot could not be written, for the given reason.
    Failed(OffsetAndEpoch, String),
    /// A [`SnapshotJob::Drop`] is done.
    Dropped,
    /// Retention would delete the snapshots that end below this offset, but for a fetcher.
    Expired(Offset),
    /// A retention check could not read a snapshot.
    CleanFailed(StorageError),
    /// The directory cannot be synced. Do not use the worker again.
    Broken(StorageError),
    /// The free space of the disk has changed.
    Space {
        /// The free space of the disk.
        free_bytes: u64,
        /// The space that snapshots must leave to the log.
        reserve_bytes: u64,
    },
}

/// Creates and receives snapshots, and checks retention. It blocks on the disk.
pub struct SnapshotWorker<F: FileSystem> {
    lane: SnapshotLane<F>,
    log: LogReader<F>,
    retention: Retention,
    wall_ms: Arc<AtomicI64>,
    free_bytes: Option<u64>,
}

impl<F: FileSystem> SnapshotWorker<F> {
    /// Creates a worker for a directory's log and snapshots.
    pub fn new(log: LogReader<F>, snapshots: Snapshots<F>, retention: Retention) -> Self {
        let wall_ms = Arc::new(AtomicI64::new(0));
        let time = wall_ms.clone();
        let lane = SnapshotLane::new(snapshots, move || time.load(Ordering::Relaxed));
        SnapshotWorker { lane, log, retention, wall_ms, free_bytes: None }
    }

    /// Measures the free space. Call it after each step, and about once a second.
    pub fn check_space(&mut self) -> Option<SnapshotEvent> {
        let snapshots = self.lane.snapshots();
        let (free_bytes, reserve_bytes) = (snapshots.free_bytes()?, snapshots.reserve_bytes());
        let has_changed = self.free_bytes.replace(free_bytes) != Some(free_bytes);
        has_changed.then_some(SnapshotEvent::Space { free_bytes, reserve_bytes })
    }

    /// Whether a local snapshot is incomplete, so that [`SnapshotWorker::step`] has work without a
    /// job.
    pub fn is_writing(&self) -> bool {
        self.lane.is_writing()
    }

    /// Runs a job or, without one, writes one batch of the local snapshot. `wall_ms` is the time
    /// in milliseconds since 1970.
    pub fn step(
        &mut self,
        wall_ms: i64,
        job: Option<SnapshotJob>,
        mut emit: impl FnMut(SnapshotEvent),
    ) {
        self.wall_ms.store(wall_ms, Ordering::Relaxed);
        // Acknowledge a chunk first, so that the next one is fetched while this one is written.
        if let Some(SnapshotJob::Receive(SnapshotWrite::Append { id, position, bytes })) = &job {
            let through = position.saturating_add(u64::try_from(bytes.len()).unwrap_or(u64::MAX));
            emit(SnapshotEvent::Input(Input::SnapshotStored { id: *id, through }));
        }
        let result = match job {
            Some(job) => self.run(wall_ms, job, &mut emit),
            None => self.write_batch(),
        };
        if let Some(event) = result.transpose() {
            emit(event.unwrap_or_else(SnapshotEvent::Broken));
        }
    }

    fn run(
        &mut self,
        wall_ms: i64,
        job: SnapshotJob,
        emit: &mut impl FnMut(SnapshotEvent),
    ) -> Result<Option<SnapshotEvent>, StorageError> {
        Ok(match job {
            SnapshotJob::Create(own) => {
                let id = own.content.id;
                self.lane.begin(own).err().map(|error| SnapshotEvent::Failed(id, error.to_string()))
            }
            SnapshotJob::Drop(records) => {
                drop(records);
                Some(SnapshotEvent::Dropped)
            }
            SnapshotJob::Receive(write) => match self.lane.receive(write)? {
                Some(Input::SnapshotStored { .. }) => None,
                input => input.map(SnapshotEvent::Input),
            },
            SnapshotJob::Discard(id) => {
                self.lane.discard(id)?;
                None
            }
            SnapshotJob::Reclaim(to) => {
                let file = self.lane.snapshots().open(to).transpose();
                file.map(|file| match file.and_then(|file| file.check(&mut |_| ())) {
                    Ok(_) => SnapshotEvent::Input(Input::MoveLogStart { to }),
                    Err(error) => SnapshotEvent::CleanFailed(error),
                })
            }
            SnapshotJob::Clean { known, keep, at_most } => {
                let cleaned = self.clean(wall_ms, &known, keep, at_most, emit);
                cleaned.err().map(SnapshotEvent::CleanFailed)
            }
        })
    }

    fn clean(
        &self,
        wall_ms: i64,
        known: &[Snapshot],
        keep: Option<Offset>,
        at_most: Offset,
        emit: &mut impl FnMut(SnapshotEvent),
    ) -> Result<(), StorageError> {
        let find_start = |keep, at_most| {
            self.retention.clean(self.lane.snapshots(), &self.log, known, keep, at_most, wall_ms)
        };
        if let Some(to) = find_start(keep, at_most)? {
            emit(SnapshotEvent::Input(Input::MoveLogStart { to }));
        }
        if keep.is_some()
            && let Some(to) = find_start(None, Offset(i64::MAX))?
        {
            emit(SnapshotEvent::Expired(to.offset));
        }
        Ok(())
    }

    fn write_batch(&mut self) -> Result<Option<SnapshotEvent>, StorageError> {
        Ok(match self.lane.write_some()? {
            Written::Nothing | Written::Some => None,
            Written::Frozen(snapshot) => {
                Some(SnapshotEvent::Input(Input::SnapshotFrozen { snapshot }))
            }
            Written::Failed { id, reason } => Some(SnapshotEvent::Failed(id, reason)),
        })
    }
}

/// The pause after a batch of a local snapshot while the log has uncommitted records. It leaves
/// three quarters of the disk's time to the log.
pub fn pause_after_batch(took: Duration) -> Duration {
    took.saturating_mul(3).min(Duration::from_millis(200))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::Epoch;

    use super::*;
    use crate::apply::tests::store;

    #[test]
    fn each_chunk_is_acknowledged_once_and_before_its_write_fails() {
        let store = store();
        let mut worker =
            SnapshotWorker::new(store.reader(), store.snapshots(), Retention::default());
        let id = OffsetAndEpoch::new(Offset(9), Epoch(1));
        let chunk =
            |position, text| SnapshotWrite::Append { id, position, bytes: Bytes::from(text) };
        let begin = SnapshotWrite::Begin { id, size: 99 };
        let mut seen = Vec::new();
        for write in [begin, chunk(0, "abc"), chunk(3, "d"), chunk(7, "e")] {
            worker.step(0, Some(SnapshotJob::Receive(write)), |event| match event {
                SnapshotEvent::Input(input) => seen.push(input),
                other => panic!("{other:?}"),
            });
        }
        assert_eq!(seen[..3], [3, 4, 8].map(|through| Input::SnapshotStored { id, through }));
        assert!(matches!(seen[3..], [Input::SnapshotReceived { result: Err(_), .. }]), "{seen:?}");
    }
}
