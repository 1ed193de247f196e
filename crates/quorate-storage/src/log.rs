//! The log: segments in a row, without holes.
//!
//! Invariant: what is in memory is what is on disk, so a reader that looks here first never meets bytes
//! that were cut. One thread appends and truncates; any number of readers share the segments with it.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::batch::{Batch, BatchHeader, control_records};
use quorate_wire::control::ControlRecord;

use crate::commit::EncodedBatch;
use crate::epoch_checkpoint;
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::scan::{Scan, find_batch};
use crate::segment::{self, BatchPlace, Segment};
use crate::small_file;
use crate::snapshot::remove_if_there;
use crate::synced::Extent;

mod preallocation;
mod start;

use preallocation::Pace;
pub(crate) use start::replace_segments;

/// The limits at which a segment is rolled, and its preallocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RollLimits {
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u64,
    /// `metadata.log.segment.ms`.
    pub segment_ms: u64,
    /// `quorate.log.preallocate.bytes`: the step by which the active segment is preallocated while
    /// appends are frequent.
    pub preallocate_bytes: u64,
}

impl Default for RollLimits {
    /// Kafka's defaults: 1 GiB, seven days. Room is made for 4 MiB.
    fn default() -> RollLimits {
        let week = 7 * 24 * 60 * 60 * 1000;
        RollLimits { segment_bytes: 1 << 30, segment_ms: week, preallocate_bytes: 4 << 20 }
    }
}

/// The log as the commit thread has it.
#[derive(Debug)]
pub(crate) struct Log<F: FileSystem> {
    fs: F,
    dir: PathBuf,
    limits: RollLimits,
    shared: Arc<Shared<F>>,
    /// What `leader-epoch-checkpoint` says.
    checkpointed: Vec<(Epoch, Offset)>,
    /// The epoch of the snapshot that the log continues, while the log is empty.
    snapshot_epoch: Epoch,
    /// Rolled segments whose index files are not written yet.
    unindexed: Vec<Offset>,
    pace: Pace,
    /// The file system has given no room for this segment.
    has_no_room: bool,
    /// The position up to which the active file was filled with zeros.
    filled: u64,
    /// The active file was made shorter since its last sync.
    is_cut_unsynced: bool,
}

/// What the commit thread and the readers share.
#[derive(Debug)]
pub(crate) struct Shared<F: FileSystem> {
    segments: RwLock<Segments<F>>,
}

#[derive(Debug)]
pub(crate) struct Segments<F: FileSystem> {
    /// Ascending and without holes; the last one is written to. Never empty.
    pub(crate) list: Vec<Segment<F>>,
    /// Each epoch with its first offset, ascending.
    pub(crate) epochs: Vec<(Epoch, Offset)>,
    /// Counts truncations. What a reader read counts only if this is the same afterwards.
    pub(crate) generation: u64,
    /// A snapshot is being installed, so the files in `list` may be gone.
    pub(crate) is_installing: bool,
}

impl<F: FileSystem> Shared<F> {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Segments<F>> {
        self.segments.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Segments<F>> {
        self.segments.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<F: FileSystem> Segments<F> {
    fn active(&self) -> &Segment<F> {
        self.list.last().expect("a log has a segment")
    }

    fn active_mut(&mut self) -> &mut Segment<F> {
        self.list.last_mut().expect("a log has a segment")
    }

    /// The index of the segment that holds this offset, or would.
    pub(crate) fn holding(&self, offset: Offset) -> usize {
        self.list.partition_point(|segment| segment.base <= offset).saturating_sub(1)
    }
}

impl<F: FileSystem> Log<F> {
    pub(crate) fn new(
        fs: F,
        dir: PathBuf,
        limits: RollLimits,
        segments: Vec<Segment<F>>,
        epochs: Vec<(Epoch, Offset)>,
        checkpointed: Vec<(Epoch, Offset)>,
    ) -> Log<F> {
        assert!(!segments.is_empty(), "a log has a segment");
        let segments =
            RwLock::new(Segments { list: segments, epochs, generation: 0, is_installing: false });
        let shared = Arc::new(Shared { segments });
        Log {
            fs,
            dir,
            limits,
            shared,
            checkpointed,
            snapshot_epoch: Epoch(0),
            unindexed: Vec::new(),
            pace: Pace::default(),
            has_no_room: false,
            filled: 0,
            is_cut_unsynced: false,
        }
    }

    pub(crate) fn after_snapshot(self, latest: Option<OffsetAndEpoch>) -> Log<F> {
        Log { snapshot_epoch: latest.map(|id| id.epoch).unwrap_or_default(), ..self }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared<F>> {
        &self.shared
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn end(&self) -> Offset {
        self.shared.read().active().end
    }

    pub(crate) fn fs(&self) -> &F {
        &self.fs
    }

    /// Describes the log below `end`.
    pub(crate) fn extent(&self, end: Offset) -> Extent {
        let segments = self.shared.read();
        Extent::new(segments.list[0].base, end, &segments.epochs)
    }

    /// Writes these batches and syncs them once, except where a segment is rolled in between, and
    /// before an irregular batch.
    pub(crate) fn append(&mut self, batches: &[EncodedBatch]) -> Result<(), StorageError> {
        self.pace.count(batches.last().map_or(0, |batch| batch.max_timestamp));
        let mut rest = batches;
        while !rest.is_empty() {
            let fit = self.count_fitting(rest);
            let Some(now) = rest.get(..fit).filter(|_| fit > 0) else {
                self.roll()?;
                continue;
            };
            let mut count = self.count_regular(now);
            if count == 0 {
                self.checkpoint_before(&now[0])?;
                count = 1;
            }
            self.write_to_active(&now[..count])?;
            rest = &rest[count..];
        }
        self.sync_active()
    }

    /// Counts the batches up to the first irregular one: a LeaderChange record that does not begin
    /// its epoch, or another batch that does. Kafka 3.0 to 3.5 wrote such batches.
    fn count_regular(&self, batches: &[EncodedBatch]) -> usize {
        let last = self.shared.read().epochs.last().map(|(last, _)| *last);
        let mut last = last.unwrap_or(self.snapshot_epoch);
        let is_regular = |batch: &&EncodedBatch| {
            let before = std::mem::replace(&mut last, batch.epoch);
            before == Epoch(0) || is_leader_change(batch) == (before != batch.epoch)
        };
        batches.iter().take_while(is_regular).count()
    }

    /// Records the epoch of an irregular batch durably before the batch is appended. Recovery
    /// would otherwise take that epoch for damage.
    fn checkpoint_before(&mut self, batch: &EncodedBatch) -> Result<(), StorageError> {
        self.sync_active()?;
        let mut epochs = self.shared.read().epochs.clone();
        add_epoch(&mut epochs, batch.epoch, batch.base);
        self.write_checkpoint(epochs)?;
        self.sync_dir()
    }

    /// Cuts the log so that it ends here.
    pub(crate) fn truncate(&mut self, to: Offset) -> Result<(), StorageError> {
        let (position, gone) = self.find_cut(to)?;
        let reopened = {
            let segments = self.shared.read();
            segments.list[segments.holding(to)].reopen(&self.fs, &self.dir)?
        };
        let kept = |epochs: &[(Epoch, Offset)]| {
            epochs.iter().copied().filter(|(_, start)| *start < to).collect::<Vec<_>>()
        };
        if self.checkpointed.iter().any(|(_, start)| *start >= to) {
            let epochs = kept(&self.shared.read().epochs);
            self.write_checkpoint(epochs)?;
            small_file::sync_parent(&self.fs, &epoch_checkpoint::path(&self.dir))?;
        }
        let (file, shrinks) = {
            // Before a file changes: readers that are under way will find that the generation moved on.
            let mut segments = self.shared.write();
            segments.generation += 1;
            segments.epochs = kept(&segments.epochs);
            let keep = segments.list.len() - gone.len();
            segments.list.truncate(keep);
            let active = segments.active_mut();
            active.file = Some(reopened);
            let shrinks = position < active.file_len;
            active.truncate(to, position);
            (active.open_file(), shrinks)
        };
        self.unindexed.retain(|base| !gone.contains(base));
        for base in gone.iter().rev() {
            remove_segment(&self.fs, &self.dir, *base)?;
            // One at a time: recovery takes a gap between segments for lost data.
            self.sync_dir()?;
        }
        if shrinks {
            let path = self.active_path();
            file.set_len(position).map_err(StorageError::io("cut", &path))?;
            file.sync_data().map_err(StorageError::io("sync", &path))?;
        }
        Ok(())
    }

    pub(crate) fn is_untidy(&self) -> bool {
        let segments = self.shared.read();
        !self.unindexed.is_empty()
            || self.checkpointed != segments.epochs
            || segments.active().size < segments.active().file_len
    }

    pub(crate) fn tidy(&mut self) -> Result<(), StorageError> {
        self.give_room_back()?;
        self.flush_lagging()
    }

    /// Writes the indexes of rolled segments and `leader-epoch-checkpoint`.
    pub(crate) fn flush_lagging(&mut self) -> Result<(), StorageError> {
        while let Some(base) = self.unindexed.pop() {
            self.write_indexes(base)?;
        }
        let epochs = self.shared.read().epochs.clone();
        if self.checkpointed != epochs {
            self.write_checkpoint(epochs)?;
        }
        Ok(())
    }

    pub(crate) fn close(&mut self) -> Result<(), StorageError> {
        let active = self.shared.read().active().base;
        self.unindexed.push(active);
        self.tidy()?;
        // Zeros behind a log that was closed are damage.
        if self.is_cut_unsynced { self.sync_active() } else { Ok(()) }
    }

    /// How many of these batches the active segment takes: none if it is to be rolled first.
    fn count_fitting(&self, batches: &[EncodedBatch]) -> usize {
        let segments = self.shared.read();
        let active = segments.active();
        let mut size = active.size;
        let mut first_timestamp = active.first_timestamp;
        let mut count = 0;
        for batch in batches {
            let first = *first_timestamp.get_or_insert(batch.max_timestamp);
            let age = u64::try_from(batch.max_timestamp.saturating_sub(first)).unwrap_or(0);
            let full = size + batch.bytes.len() as u64 > self.limits.segment_bytes
                || age > self.limits.segment_ms
                || batch.end.0 - active.base.0 > i64::from(i32::MAX);
            // However large, a batch has room in an empty segment.
            if full && size > 0 {
                break;
            }
            size += batch.bytes.len() as u64;
            count += 1;
        }
        count
    }

    fn write_to_active(&mut self, batches: &[EncodedBatch]) -> Result<(), StorageError> {
        let (file, start) = {
            let segments = self.shared.read();
            let active = segments.active();
            let mut end = active.end;
            for batch in batches {
                assert_eq!(batch.base, end, "a batch is appended at the log end");
                assert!(batch.end > batch.base, "a batch has a record");
                end = batch.end;
            }
            (active.open_file(), active.size)
        };
        let end = start + batches.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>();
        self.make_room(&file, end)?;
        let slices = batches.iter().map(|batch| &batch.bytes[..]).chain(self.zeros(start..end));
        let slices: Vec<_> = slices.map(IoSlice::new).collect();
        if let Err(error) = file.write_all_at(&slices, start) {
            return Err(StorageError::io("write", &self.active_path())(error));
        }
        let mut segments = self.shared.write();
        for batch in batches {
            let active = segments.active_mut();
            active.add(BatchPlace {
                end: batch.end,
                max_timestamp: batch.max_timestamp,
                position: active.size,
                len: batch.bytes.len() as u64,
            });
            add_epoch(&mut segments.epochs, batch.epoch, batch.base);
        }
        Ok(())
    }

    fn sync_active(&mut self) -> Result<(), StorageError> {
        let file = self.shared.read().active().open_file();
        file.sync_data().map_err(|error| StorageError::io("sync", &self.active_path())(error))?;
        self.is_cut_unsynced = false;
        Ok(())
    }

    fn roll(&mut self) -> Result<(), StorageError> {
        self.give_room_back()?;
        self.sync_active()?;
        let (old, end) = {
            let segments = self.shared.read();
            (segments.active().base, segments.active().end)
        };
        let segment = Segment::create(&self.fs, &self.dir, end)?;
        self.sync_dir()?;
        segment::push(&mut self.shared.write().list, segment);
        self.has_no_room = false;
        self.unindexed.push(old);
        Ok(())
    }

    /// Where the log is to be cut: the position in the segment that stays last, and the segments after it.
    fn find_cut(&self, to: Offset) -> Result<(u64, Vec<Offset>), StorageError> {
        let (file, path, segment_base, start, size, gone) = {
            let segments = self.shared.read();
            let index = segments.holding(to);
            let segment = segments.list.get(index).expect("a log has a segment");
            assert!(to >= segment.base, "the log is cut at or above its start");
            assert!(to <= segments.active().end, "the log is cut at or below its end");
            let gone = segments.list.iter().skip(index + 1).map(|segment| segment.base).collect();
            if to == segment.end {
                return Ok((segment.size, gone));
            }
            let path = segment::path(&self.dir, segment.base, segment::LOG);
            let start = (segment.position_before(to), segment.entry_before(to));
            (segment.reopen(&self.fs, &self.dir)?, path, segment.base, start, segment.size, gone)
        };
        if to == segment_base {
            return Ok((0, gone));
        }
        let (mut position, entry) = start;
        let mut next = entry.is_none().then_some(segment_base);
        let mut scan = Scan::new(&*file, &path, position, size);
        while next != Some(to) {
            let batch = match scan.next() {
                Err(StorageError::Corrupt { .. }) => None,
                other => other?,
            };
            // No CRC covers the offsets of a batch.
            let batch = batch.filter(|batch| match next {
                Some(next) => batch.base() == next,
                None => entry.is_some_and(|(last, _)| batch.end() == last.plus(1)),
            });
            let Some(batch) = batch else {
                if entry == Some((to, position)) {
                    break;
                }
                // Damage before the offset must not close the store: the node can still heal it.
                let found = find_batch(&*file, &path, position + 1..size, Some(to))?;
                let reason = format!("the log is damaged, and offset {to} is missing");
                position = found.ok_or_else(|| StorageError::corrupt(&path, position, reason))?;
                break;
            };
            if batch.base() == to {
                break;
            }
            if batch.end() > to {
                let (base, end) = (batch.base().0, batch.end().0);
                return Err(StorageError::InsideBatch { path, to: to.0, base, end });
            }
            (position, next) = (scan.position(), Some(batch.end()));
        }
        Ok((position, gone))
    }

    fn write_checkpoint(&mut self, epochs: Vec<(Epoch, Offset)>) -> Result<(), StorageError> {
        let path = epoch_checkpoint::path(&self.dir);
        small_file::replace_unsynced(
            &self.fs,
            &path,
            epoch_checkpoint::format(&epochs).as_bytes(),
        )?;
        self.checkpointed = epochs;
        Ok(())
    }

    fn write_indexes(&self, base: Offset) -> Result<(), StorageError> {
        let (index, time_index) = {
            let segments = self.shared.read();
            let found = segments.list.iter().find(|segment| segment.base == base);
            let Some(segment) = found else { return Ok(()) };
            (segment.index_content(), segment.time_index_content())
        };
        write_index(&self.fs, &segment::path(&self.dir, base, segment::INDEX), &index)?;
        write_index(&self.fs, &segment::path(&self.dir, base, segment::TIME_INDEX), &time_index)
    }

    fn active_path(&self) -> PathBuf {
        segment::path(&self.dir, self.shared.read().active().base, segment::LOG)
    }

    fn sync_dir(&self) -> Result<(), StorageError> {
        self.fs.sync_dir(&self.dir).map_err(StorageError::io("sync", &self.dir))
    }
}

fn is_leader_change(batch: &EncodedBatch) -> bool {
    BatchHeader::parse(&batch.bytes).is_ok_and(|header| header.is_control())
        && Batch::parse_unchecked(&batch.bytes)
            .and_then(|(batch, _)| control_records(&batch))
            .is_ok_and(|records| {
                matches!(records.first(), Some((_, ControlRecord::LeaderChange(_))))
            })
}

/// Notes the epoch of the batch at this offset, if it is new.
pub(crate) fn add_epoch(epochs: &mut Vec<(Epoch, Offset)>, epoch: Epoch, base: Offset) {
    match epochs.last() {
        Some((last, _)) if *last == epoch => {}
        Some((last, _)) => {
            assert!(*last < epoch, "epochs never decrease");
            epochs.push((epoch, base));
        }
        None => epochs.push((epoch, base)),
    }
}

/// Writes an index file, not durably: it is never trusted.
pub(crate) fn write_index<F: FileSystem>(
    fs: &F,
    path: &Path,
    content: &[u8],
) -> Result<(), StorageError> {
    let file = fs.open(path, OpenHow::Truncate).map_err(StorageError::io("create", path))?;
    if content.is_empty() {
        return Ok(());
    }
    file.write_all_at(&[IoSlice::new(content)], 0).map_err(StorageError::io("write", path))
}

/// Removes the files of a segment, the log itself first: without it, Kafka removes the others.
pub(crate) fn remove_segment<F: FileSystem>(
    fs: &F,
    dir: &Path,
    base: Offset,
) -> Result<(), StorageError> {
    use segment::{INDEX, LOG, PRODUCER_SNAPSHOT, TIME_INDEX};
    for suffix in [LOG, INDEX, TIME_INDEX, PRODUCER_SNAPSHOT] {
        remove_if_there(fs, &segment::path(dir, base, suffix))?;
    }
    Ok(())
}
