//! Disk reads for responses: batches below the log tail, and snapshot chunks.

mod chunks;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Instant;
use quorate_core::io::Snapshot;
use quorate_core::message::{LogRange, Response, SnapshotRange};
use quorate_storage::fs::FileSystem;
use quorate_storage::{CheckedSnapshot, LogReader, Scrubber, Snapshots, StorageError, checkpoint};

use self::chunks::UnsentChunks;
use crate::damage::{Damage, Place, ScrubJob, Scrubbed};

const TARGET: &str = "quorate_node::cold";

const MAX_OPEN_SNAPSHOTS: usize = 16;

/// The time for which a snapshot stays open after a read.
const OPEN_FOR: Duration = Duration::from_secs(60);

/// A response that waits for a disk read. `T` is its reply token.
pub struct ColdRead<T> {
    pub(crate) source: Source,
    pub(crate) response: Response<LogRange>,
    pub(crate) reply: T,
    pub(crate) is_observer: bool,
    /// The batches or the chunk, after a successful read.
    pub(crate) records: Option<Vec<Bytes>>,
    pub(crate) damage: Option<Box<Damage>>,
}

impl<T> ColdRead<T> {
    /// The reply token.
    pub fn reply(&self) -> &T {
        &self.reply
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Log(LogRange),
    Snapshot(SnapshotRange),
}

/// Carries out [`ColdRead`]s. It blocks on the disk.
pub struct ColdReader<F: FileSystem> {
    log: LogReader<F>,
    snapshots: Snapshots<F>,
    /// Open snapshots, least recently read first. They stay readable after they are deleted.
    files: Vec<(Instant, CheckedSnapshot<F>)>,
    unsent: UnsentChunks,
    scrubber: Scrubber<F>,
    /// The last failed read. Fetchers retry, but the error is logged once.
    failed: Option<Source>,
}

impl<F: FileSystem> ColdReader<F> {
    /// Creates a reader for a directory's log and snapshots.
    pub fn new(log: LogReader<F>, snapshots: Snapshots<F>) -> ColdReader<F> {
        let scrubber = Scrubber::new(log.clone(), snapshots.clone());
        ColdReader {
            log,
            snapshots,
            scrubber,
            files: Vec::new(),
            unsent: UnsentChunks::default(),
            failed: None,
        }
    }

    /// Reads the data. Pass `read` to [`Driver::on_read`](crate::driver::Driver::on_read)
    /// afterwards, whatever the result.
    ///
    /// # Errors
    /// The data is unreadable. The error has been logged, or is damage that the driver will heal.
    pub fn read<T>(&mut self, now: Instant, read: &mut ColdRead<T>) -> Result<(), StorageError> {
        self.close_idle(now);
        let result = match read.source {
            Source::Log(LogRange { from, to, max_bytes, .. }) => {
                self.log.read(from, to, usize::try_from(max_bytes).unwrap_or(usize::MAX)).map(Some)
            }
            Source::Snapshot(range) if read.is_observer => {
                let len = range.len.min(self.unsent.allowance());
                let chunk = self.read_chunk(now, SnapshotRange { len, ..range });
                chunk.map(|chunk| Some(vec![self.unsent.track(chunk?)]))
            }
            Source::Snapshot(range) => self.read_chunk(now, range).map(|chunk| Some(vec![chunk?])),
        };
        read.damage = find_damage(read.source, &result).map(Box::new);
        if let Err(error) = &result
            && read.damage.is_none()
            && self.failed.replace(read.source) != Some(read.source)
        {
            log_failure(read.source, error);
        }
        read.records = result?;
        Ok(())
    }

    /// Checks the next part of the directory.
    pub fn scrub(&mut self, job: ScrubJob) -> Scrubbed {
        Scrubbed(self.scrubber.step(job.log_start, job.snapshot, job.max_bytes))
    }

    /// The time at which to call [`ColdReader::close_idle`].
    pub fn deadline(&self) -> Option<Instant> {
        self.files.first().map(|(used, _)| *used + OPEN_FOR)
    }

    /// Closes the snapshots that are no longer being fetched.
    pub fn close_idle(&mut self, now: Instant) {
        self.files.retain(|(used, _)| now.since(*used) < OPEN_FOR);
    }

    /// Closes the snapshots that were deleted, which frees their space.
    pub fn close_deleted(&mut self) {
        self.files.retain(|(_, file)| !matches!(self.snapshots.open(file.snapshot().id), Ok(None)));
    }

    /// Returns `None` if the snapshot is missing or differs from the one that the core knows.
    fn read_chunk(
        &mut self,
        now: Instant,
        range: SnapshotRange,
    ) -> Result<Option<Bytes>, StorageError> {
        let known = Snapshot { id: range.id, size: range.size };
        let mut file = match self.files.iter().position(|(_, file)| file.snapshot() == known) {
            Some(index) => self.files.remove(index).1,
            None => match self.snapshots.open(range.id)? {
                Some(file) if file.snapshot() == known => file.checked(),
                _ => return Ok(None),
            },
        };
        let len = usize::try_from(range.len).unwrap_or(usize::MAX);
        let bytes = file.read_at(range.position, len)?;
        if self.files.len() >= MAX_OPEN_SNAPSHOTS {
            self.files.remove(0);
        }
        self.files.push((now, file));
        Ok(Some(bytes))
    }
}

fn find_damage(
    source: Source,
    result: &Result<Option<Vec<Bytes>>, StorageError>,
) -> Option<Damage> {
    match (source, result) {
        (Source::Log(range), Err(error)) => Damage::of(Place::Log(range.from), error),
        (Source::Snapshot(range), Err(error)) => Damage::of(Place::Snapshot(range.id), error),
        // The driver ignores this if retention has deleted the snapshot.
        (Source::Snapshot(SnapshotRange { id, size, .. }), Ok(None)) => {
            let path = checkpoint::file_name(id).into();
            let reason = format!("the snapshot is missing, or no longer has {size} bytes");
            Damage::of(Place::Snapshot(id), &StorageError::Corrupt { path, position: 0, reason })
        }
        (_, Ok(_)) => None,
    }
}

fn log_failure(source: Source, error: &StorageError) {
    match source {
        Source::Log(LogRange { from, .. }) => tracing::error!(
            target: TARGET, %error, %from, "cannot serve a Fetch; the fetcher will retry"
        ),
        Source::Snapshot(SnapshotRange { id, position, .. }) => tracing::error!(
            target: TARGET, %error, snapshot = %id, position,
            "cannot serve a FetchSnapshot; the fetcher will retry"
        ),
    }
}
