//! The threads that work on an open directory. They are replaced when it is reopened.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_core::DirectoryId;
use quorate_core::io::WriteId;
use quorate_driver::cold::ColdReader;
use quorate_driver::driver::{Actions, Driver};
use quorate_driver::snapshot_worker::{SnapshotEvent, SnapshotWorker};
use quorate_driver::{Directory, OpenError, Retention};
use quorate_storage::fs::FileSystem;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{LogReader, Options, StorageError, Store, StoreEvent, Submitter, repair};
use tokio::sync::{mpsc, watch};

use super::clock::{Clock, wall_ms};
use super::cold::{self, FinishedReads, ReadJob, Reads};
use super::driver::Channels;
use super::snapshots::SnapshotThread;
use super::stopping::Progress;
use crate::raw::StartError;
use crate::statistics::Meters;

/// The latest report of the commit thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreState {
    pub(crate) durable: WriteId,
    pub(crate) failed: Option<StorageError>,
}

pub(crate) struct DiskThreads {
    pub(crate) store: watch::Receiver<StoreState>,
    /// Whether the commit thread must wake the driver after a write.
    pub(crate) waits_for_disk: Arc<AtomicBool>,
    pub(crate) finished_reads: FinishedReads,
    pub(crate) snapshot_events: mpsc::Receiver<SnapshotEvent>,
    reads: Reads,
    /// The threads that write, until the directory is closed.
    writers: Option<(Submitter, SnapshotThread)>,
}

impl DiskThreads {
    /// Submits the writes to the commit thread.
    pub(crate) fn submit(&self, actions: &mut Actions<Channels>) {
        let Some((submitter, _)) = &self.writers else { return };
        if std::mem::take(&mut actions.finishes_repair) {
            submitter.finish_repair();
        }
        submitter.submit(std::mem::take(&mut actions.writes));
        if let Some(committed) = actions.committed.take() {
            submitter.store_committed(committed);
        }
    }

    /// Passes on snapshot jobs and reads. The driver detects a dead thread by its closed channel.
    pub(crate) fn dispatch(&self, actions: &mut Actions<Channels>) {
        let Some((_, snapshots)) = &self.writers else { return };
        actions.snapshot_jobs.drain(..).for_each(|job| snapshots.send(job));
        let reads = actions.reads.drain(..).map(|read| ReadJob::Read(Box::new(read)));
        for job in reads.chain(actions.scrub.take().map(ReadJob::Scrub)) {
            let _ = self.reads.send(job);
        }
    }

    pub(crate) fn reads(&self) -> Reads {
        self.reads.clone()
    }

    pub(crate) fn set_committing(&self, is_committing: bool) {
        if let Some((_, snapshots)) = &self.writers {
            snapshots.set_committing(is_committing);
        }
    }

    pub(crate) fn has_died(&self) -> bool {
        self.finished_reads.is_closed()
            || (self.snapshot_events.is_closed() && self.snapshot_events.is_empty())
    }

    /// Ends the snapshot thread after its current step.
    pub(crate) fn stop_snapshots(&mut self) {
        self.snapshot_events.close();
        self.writers.iter().for_each(|(_, snapshots)| snapshots.stop());
    }

    pub(crate) fn snapshot_progress(&self) -> Progress {
        self.writers.as_ref().map_or(Progress::Ended, |(_, snapshots)| snapshots.progress())
    }

    /// Waits for the snapshot thread, finishes the submitted writes and unlocks the directory.
    pub(crate) fn close(&mut self) -> Result<(), StorageError> {
        self.stop_snapshots();
        let Some((submitter, snapshots)) = self.writers.take() else { return Ok(()) };
        snapshots.join();
        submitter.close()
    }
}

/// [`Disk::reopen`], without the type of the file system.
pub(crate) type Reopen = Box<dyn Fn(&mut Driver<Channels>) -> Result<DiskThreads, StorageError>>;

/// The parts of a node's storage that outlive an open directory.
pub(crate) struct Disk<F: FileSystem> {
    pub(crate) fs: F,
    pub(crate) options: Options,
    pub(crate) retention: Retention,
    pub(crate) clock: Clock,
    pub(crate) groups: Arc<AtomicU64>,
    pub(crate) meters: Arc<Meters>,
    /// Takes a reopened log to the apply thread.
    pub(crate) logs: std::sync::mpsc::Sender<LogReader<F>>,
}

impl<F: FileSystem> Disk<F> {
    pub(crate) fn start(&self, store: Store<F>) -> Result<DiskThreads, StartError> {
        let snapshots = store.snapshots().with_reserve_for(self.options.limits.segment_bytes);
        let (reports, state) = watch::channel(StoreState::default());
        let waits_for_disk = Arc::new(AtomicBool::new(true));
        let (is_waited_for, groups) = (waits_for_disk.clone(), self.groups.clone());
        let on_event = move |event| {
            reports.send_if_modified(|state| match event {
                StoreEvent::Durable(through) => {
                    groups.fetch_add(1, Ordering::Relaxed);
                    state.durable = state.durable.max(through);
                    is_waited_for.load(Ordering::Relaxed)
                }
                StoreEvent::Failed(error) => {
                    state.failed = Some(error);
                    true
                }
            });
        };
        let meters = self.meters.clone();
        let on_synced = move |took| meters.sync_latency.record(took);
        let (submitter, reader) = quorate_storage::start(store, on_event, on_synced)?;
        let (reads, finished_reads) = cold::start(
            ColdReader::new(reader.clone(), snapshots.clone()),
            reader.clone(),
            self.clock,
        )?;
        let (snapshot_thread, snapshot_events) =
            SnapshotThread::start(SnapshotWorker::new(reader, snapshots, self.retention))?;
        let writers = Some((submitter, snapshot_thread));
        Ok(DiskThreads {
            store: state,
            waits_for_disk,
            finished_reads,
            snapshot_events,
            reads,
            writers,
        })
    }

    /// Recovers the closed directory, and restarts the replica on it.
    pub(crate) fn reopen(
        &self,
        driver: &mut Driver<Channels>,
    ) -> Result<DiskThreads, StorageError> {
        let mut expected_id = driver.describe(self.clock.now()).key.directory;
        if let Some(new_id) = driver.new_directory_id() {
            self.change_id(expected_id, new_id)?;
            expected_id = Some(new_id);
        }
        let directory = match Directory::open(self.fs.clone(), self.options.clone()) {
            Ok(directory) if Some(directory.id()) == expected_id => directory,
            Ok(other) => return Err(self.failure(format!("directory.id is now {}", other.id()))),
            Err(OpenError::Storage(error)) => return Err(error),
            Err(error) => return Err(self.failure(error)),
        };
        for note in directory.notes() {
            tracing::warn!(target: "quorate_node::disk", "{note}");
        }
        let (recovered, store) = directory.into_parts();
        let restarted = driver.on_reopened(self.clock.now(), recovered, store.reader());
        restarted.map_err(|error| self.failure(error))?;
        let _ = self.logs.send(store.reader());
        self.start(store).map_err(|error| self.failure(error))
    }

    /// One atomic write is the whole change, because recovery keeps a log under a new directory id.
    /// After an earlier crash, the stored repair makes the next start repeat it.
    fn change_id(
        &self,
        old_id: Option<DirectoryId>,
        new_id: DirectoryId,
    ) -> Result<(), StorageError> {
        let dir = &self.options.dir;
        // A volume may have been mounted over the directory meanwhile. It has no such repair.
        let is_under_repair = repair::status(&self.fs, dir)?.is_some();
        match meta_properties::read(&self.fs, dir)? {
            Some(meta) if is_under_repair && meta.directory == old_id => {
                let meta = MetaProperties { directory: Some(new_id), ..meta };
                meta_properties::write(&self.fs, dir, &meta, wall_ms())
            }
            _ => Err(self.failure("the directory was replaced while the node was running")),
        }
    }

    fn failure(&self, reason: impl ToString) -> StorageError {
        let source = Arc::new(std::io::Error::other(reason.to_string()));
        StorageError::Io { action: "reopen", path: self.options.dir.clone(), source }
    }
}
