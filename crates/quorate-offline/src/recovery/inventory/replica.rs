//! Reads a replica as its broker does at the next start, one batch at a time.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use quorate_storage::{FileSystem, StorageError};
use quorate_wire::Uuid;

use super::{Replica, cannot_read};
use crate::log_dir::{self, LogDir};
use crate::recovery::unusable;
use crate::{ErrorKind, Result, clock};

const MAX_TEXT_BYTES: u64 = 64 << 20;
/// A client can write any id. No controller has issued a higher one than this.
const MAX_PRODUCER_ID: i64 = 1 << 60;

/// The entries of an offset checkpoint, by the name of the replica's directory.
type Offsets = BTreeMap<String, i64>;

/// Receives the size of each batch that has been read.
type OnBatch<'a> = &'a dyn Fn(u64);

/// A broker's data directory, with the checkpoints that cover all its replicas.
pub(super) struct Reader<'a, F> {
    fs: &'a F,
    dir: &'a Path,
    had_clean_shutdown: bool,
    recovery_points: Offsets,
    start_offsets: Offsets,
    /// The offsets below which compaction may have removed messages.
    cleaned_offsets: Offsets,
}

/// The content after the last valid batch of a segment.
#[derive(PartialEq)]
enum Tail {
    Nothing,
    Zeros,
    Invalid,
}

impl<'a, F: FileSystem> Reader<'a, F> {
    pub(super) fn open(fs: &'a F, dir: &'a Path) -> Result<Self> {
        Ok(Reader {
            fs,
            dir,
            had_clean_shutdown: fs.stat(&dir.join(".kafka_cleanshutdown")).is_ok(),
            recovery_points: read_offsets(fs, &dir.join("recovery-point-offset-checkpoint"))?,
            start_offsets: read_offsets(fs, &dir.join("log-start-offset-checkpoint"))?,
            cleaned_offsets: read_offsets(fs, &dir.join("cleaner-offset-checkpoint"))?,
        })
    }

    /// Like [`Reader::read`]. A running broker deletes segments and whole replicas, and its last
    /// batch may be half written.
    pub(super) fn read_live(
        &self,
        name: &str,
        topic: &str,
        partition: i32,
        on_batch: OnBatch<'_>,
    ) -> Result<Option<Replica>> {
        let read = || self.read(name, topic, partition, on_batch);
        match read().or_else(|_| read()).or_else(|_| read()) {
            Err(_) if self.fs.stat(&self.dir.join(name)).is_err() => Ok(None),
            result => Ok(result?.map(|replica| Replica { damage: Vec::new(), ..replica })),
        }
    }

    /// Returns `None` for a directory that its broker had only begun to create.
    pub(super) fn read(
        &self,
        name: &str,
        topic: &str,
        partition: i32,
        on_batch: OnBatch<'_>,
    ) -> Result<Option<Replica>> {
        let (fs, dir) = (self.fs, &self.dir.join(name));
        let log = LogDir::list(fs, dir).map_err(|error| cannot_read(dir, &error))?;
        let mut replica = Replica {
            topic: topic.to_owned(),
            partition,
            local_start_offset: log.segments.first().map_or(0, |(base, _)| *base),
            checkpointed_start_offset: self.start_offsets.get(name).copied(),
            ..Replica::default()
        };
        // The batches supply the epochs that a damaged checkpoint lacks.
        let checkpoint = read_text(fs, &dir.join("leader-epoch-checkpoint"))?;
        let entries = checkpoint.lines().skip(2).filter_map(|line| line.split_once(' '));
        let entries =
            entries.filter_map(|(epoch, at)| Some((epoch.parse().ok()?, at.parse().ok()?)));
        replica.epochs = entries.collect();
        let declared = checkpoint.lines().nth(1).and_then(|line| line.parse().ok());
        if !checkpoint.is_empty() && declared != Some(replica.epochs.len()) {
            replica.damage.push("leader-epoch-checkpoint is malformed".to_owned());
        }
        self.read_segments(name, &log.segments, &mut replica, on_batch)?;

        let path = dir.join("partition.metadata");
        let text = read_text(fs, &path)?;
        let id = text
            .lines()
            .find_map(|line| line.strip_prefix("topic_id:")?.trim().parse::<Uuid>().ok());
        match id.filter(|id| *id != Uuid::ZERO) {
            Some(id) => Ok(Some(Replica { topic_id: id.to_string(), ..replica })),
            None if replica.end_offset == 0 => Ok(None),
            None => Err(ErrorKind::Directory
                .error(format!("{} has no topic id", path.display()))
                .next("copy that file from another replica of the partition")),
        }
    }

    /// After a crash, Kafka checks each segment from the one that holds the recovery point. It
    /// truncates at the first invalid batch, and deletes the later segments.
    fn read_segments(
        &self,
        name: &str,
        segments: &[(i64, PathBuf)],
        replica: &mut Replica,
        on_batch: OnBatch<'_>,
    ) -> Result<()> {
        let entry = |offsets: &Offsets| offsets.get(name).copied().unwrap_or(0);
        let synced = if self.had_clean_shutdown { i64::MAX } else { entry(&self.recovery_points) };
        let first_unsynced = segments.iter().rposition(|(base, _)| *base <= synced).unwrap_or(0);
        // The latest batches have the producer ids, even if they are synced.
        let has_batch =
            |path| log_dir::batches(self.fs, path, &|_| ()).next().is_some_and(|it| it.is_ok());
        let last_used = segments.iter().rposition(|(_, path)| has_batch(path));
        let first = first_unsynced.min(last_used.unwrap_or(0));
        for (index, (base, path)) in segments.iter().enumerate().skip(first) {
            let (file, end) = (path.file_name().unwrap_or_default().display(), replica.end_offset);
            if index <= first_unsynced || *base <= entry(&self.cleaned_offsets) {
                replica.end_offset = end.max(*base);
            } else if *base > end {
                // Kafka does not notice a segment that has lost whole batches, and keeps the gap.
                replica.damage.push(format!(
                    "the offsets from {end} up to {file} are missing, unless they were compacted"
                ));
            }
            let tail = read_segment(self.fs, path, replica, on_batch)?;
            let is_checked = index >= first_unsynced;
            // Only the active segment is preallocated.
            let is_short = segments.get(index + 1).is_some_and(|it| it.0 > replica.end_offset);
            let hides_batches = is_checked && (is_short || Some(index) < last_used);
            if tail == Tail::Invalid || tail == Tail::Zeros && hides_batches {
                let end = replica.end_offset;
                replica.damage.push(format!("{file} is unreadable from offset {end}"));
            }
            if is_checked && tail != Tail::Nothing {
                break;
            }
        }
        Ok(())
    }
}

/// Reads up to the first invalid batch.
fn read_segment(
    fs: &impl FileSystem,
    path: &Path,
    replica: &mut Replica,
    on_batch: OnBatch<'_>,
) -> Result<Tail> {
    let stat = fs.stat(path).map_err(|error| cannot_read(path, &error))?;
    let mut valid_bytes = 0;
    replica.modified_ms = clock::to_ms(stat.modified);
    for batch in log_dir::batches(fs, path, &|_| ()) {
        let batch = match batch.map_err(|rest| rest.error) {
            Ok(batch) => batch,
            Err(StorageError::Corrupt { .. }) => return Ok(Tail::Invalid),
            Err(error) => return Err(unusable(error)),
        };
        let size = batch.batch().bytes().len() as u64;
        valid_bytes += size;
        on_batch(size);
        replica.end_offset = replica.end_offset.max(batch.end().0);
        let producer = Some(batch.batch().header().producer_id);
        let producer = producer.filter(|id| (0..=MAX_PRODUCER_ID).contains(id));
        replica.producer_id = replica.producer_id.max(producer);
        if replica.epochs.last().is_none_or(|(last, _)| *last < batch.epoch().0) {
            replica.epochs.push((batch.epoch().0, batch.base().0));
        }
    }
    Ok(if valid_bytes < stat.len { Tail::Zeros } else { Tail::Nothing })
}

/// Kafka ignores the whole file if it is malformed.
fn read_offsets(fs: &impl FileSystem, path: &Path) -> Result<Offsets> {
    let text = read_text(fs, path)?;
    let entries = text.lines().skip(2).map(|line| {
        let (topic, rest) = line.split_once(' ')?;
        let (partition, offset) = rest.split_once(' ')?;
        Some((format!("{topic}-{partition}"), offset.parse().ok()?))
    });
    let declared = text.strip_prefix("0\n").and_then(|rest| rest.lines().next()?.parse().ok());
    let offsets: Option<Offsets> = entries.collect();
    Ok(offsets.filter(|it| declared == Some(it.len())).unwrap_or_default())
}

/// A missing file reads as empty.
fn read_text(fs: &impl FileSystem, path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    match log_dir::reader(fs, path)
        .and_then(|file| file.take(MAX_TEXT_BYTES).read_to_end(&mut bytes))
    {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(cannot_read(path, &error)),
        _ => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}
