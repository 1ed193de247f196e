//! A log that has survived the loss of its quorum, and may be damaged anywhere. It is only read.

use std::path::{Path, PathBuf};

use quorate_core::io::ElectionState;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::control::VotersRecord;

use crate::log_dir::{self, LogDir};
use crate::{FileSystem, LogBatch, SnapshotFile, StorageError, quorum_state, repair};

/// Receives a file, and the bytes read from it so far.
pub type OnProgress<'a> = &'a dyn Fn(&Path, u64);

/// An index of the readable parts of a log.
#[derive(Debug)]
pub struct SurvivingLog {
    /// The latest intact snapshot, or zero.
    pub snapshot: OffsetAndEpoch,
    /// The end of the batches that follow the snapshot without a gap.
    pub end: OffsetAndEpoch,
    /// The newest position of which there is a trace, even beyond damage.
    pub newest: OffsetAndEpoch,
    /// The content of quorum-state, whose epoch no batch can exceed.
    pub election: Option<ElectionState>,
    /// Descriptions of what is unreadable or missing.
    pub damage: Vec<String>,
    /// The reason why a start would refuse the directory.
    pub start_error: Option<StorageError>,
    /// Without the damaged snapshots that follow the latest intact one.
    files: LogDir,
    /// The readable batches, in ascending order.
    entries: Vec<Entry>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    base: Offset,
    end: OffsetAndEpoch,
    crc: u32,
}

impl SurvivingLog {
    /// Reads a data directory, or a log that an earlier recovery moved aside. `visit` gets each
    /// readable batch of the log. Fails only if the directory cannot be listed.
    pub fn read(
        fs: &impl FileSystem,
        dir: &Path,
        progress: OnProgress<'_>,
        visit: &mut dyn FnMut(&LogBatch),
    ) -> Result<SurvivingLog, StorageError> {
        let mut log = SurvivingLog {
            snapshot: OffsetAndEpoch::default(),
            end: OffsetAndEpoch::default(),
            newest: OffsetAndEpoch::default(),
            election: None,
            damage: Vec::new(),
            start_error: None,
            files: LogDir::metadata(fs, dir)?,
            entries: Vec::new(),
        };
        match quorum_state::read(fs, &log.files.path) {
            Ok(Some(state)) => log.election = Some(state),
            Ok(None) => log.damage.push("there is no quorum-state file".to_owned()),
            Err(error) => log.damage.push(error.without_advice()),
        }
        log.find_snapshot(fs, progress);
        log.index(fs, progress, visit);
        if log.files.path != dir {
            // Quorate records what it has synced, which reveals a log that was shortened.
            match repair::inspect(fs, dir).map(|found| found.repair) {
                Ok(Some(repair)) if !repair.is_log_intact => {
                    log.newest = log.newest.max(repair.synced.unwrap_or_default());
                    if log.damage.is_empty() {
                        log.damage.push(repair.reason);
                    }
                }
                Ok(_) => {}
                Err(error) => log.start_error = Some(error),
            }
        }
        Ok(log)
    }

    fn find_snapshot(&mut self, fs: &impl FileSystem, progress: OnProgress<'_>) {
        while let Some((id, path)) = self.files.snapshots.first() {
            self.newest = self.newest.max(*id);
            match check_snapshot(fs, path, progress) {
                Ok(true) => {
                    self.snapshot = *id;
                    return;
                }
                Ok(false) => {}
                Err(error) => self.damage.push(error.without_advice()),
            }
            self.files.snapshots.remove(0);
        }
    }

    fn index(
        &mut self,
        fs: &impl FileSystem,
        progress: OnProgress<'_>,
        visit: &mut dyn FnMut(&LogBatch),
    ) {
        let (mut entries, mut end, mut damage) = (Vec::<Entry>::new(), self.snapshot, Vec::new());
        for (_, path) in &self.files.segments {
            let mut first_problem = None;
            for batch in self.segment(fs, path, progress) {
                let batch = match batch {
                    Ok(batch) => batch,
                    Err(problem) => {
                        first_problem.get_or_insert(problem);
                        continue;
                    }
                };
                visit(&batch);
                let entry = Entry {
                    base: batch.base(),
                    end: OffsetAndEpoch::new(batch.end(), batch.epoch()),
                    crc: batch.batch().header().crc,
                };
                // A snapshot of Kafka 3.6 to 3.9 can end inside a batch.
                let has_snapshot_end = end == self.snapshot
                    && entry.end.epoch == end.epoch
                    && (entry.base..entry.end.offset).contains(&end.offset);
                if has_snapshot_end || entry.follows(end) {
                    end = entry.end;
                }
                if entries.last().is_none_or(|last| last.end.offset <= entry.base) {
                    entries.push(entry);
                }
            }
            damage.extend(first_problem);
        }
        let last = entries.last().map(|last| last.end).unwrap_or_default();
        if damage.is_empty() && last > end {
            let (offset, epoch) = (end.offset.0, end.epoch.0);
            damage.push(format!(
                "the records that follow offset {offset} in epoch {epoch} are missing"
            ));
        }
        self.damage.append(&mut damage);
        self.newest = self.newest.max(end).max(last);
        (self.entries, self.end) = (entries, end);
    }

    fn segment<F: FileSystem>(
        &self,
        fs: &F,
        path: &Path,
        progress: OnProgress<'_>,
    ) -> impl Iterator<Item = Result<LogBatch, String>> {
        let limit = self.election.as_ref().map(|state| state.epoch);
        log_dir::batches(fs, path, progress).map(move |batch| match batch {
            // The checksum does not cover the epoch.
            Ok(batch) if limit.is_some_and(|limit| batch.epoch() > limit) => {
                let (path, base) = (path.display(), batch.base());
                Err(format!("{path}: the epoch at offset {base} exceeds that of quorum-state"))
            }
            Ok(batch) => Ok(batch),
            Err(rest) => Err(rest.error.without_advice()),
        })
    }

    /// Reads all readable batches, including those below the snapshot and beyond a gap.
    pub fn batches<'a, F: FileSystem>(
        &'a self,
        fs: &'a F,
        progress: OnProgress<'a>,
    ) -> impl Iterator<Item = LogBatch> {
        let segments = self.files.segments.iter();
        segments.flat_map(move |(_, path)| self.segment(fs, path, progress)).flatten()
    }

    /// The file of the snapshot `id`. A log that starts at zero needs none.
    pub fn snapshot_file(&self, id: OffsetAndEpoch) -> Option<&PathBuf> {
        self.files.snapshots.iter().find(|(found, _)| *found == id).map(|(_, path)| path)
    }

    /// Among zero and the intact snapshots from which the log leads to its end, returns the latest
    /// one that does not exceed `offset`. If all exceed it, returns the earliest.
    pub fn base_for(&self, fs: &impl FileSystem, offset: Offset) -> OffsetAndEpoch {
        let ids = self.files.snapshots.iter().map(|(id, _)| *id);
        let step = |at, entry: &Entry| if entry.follows(at) { entry.end } else { at };
        let is_intact = |path: &PathBuf| check_snapshot(fs, path, &|_, _| ()).unwrap_or(false);
        let mut base = self.snapshot;
        for id in ids.chain([OffsetAndEpoch::default()]) {
            if base.offset > offset.max(id.offset)
                && self.entries.iter().fold(id, step) == self.end
                && self.snapshot_file(id).is_none_or(is_intact)
            {
                base = id;
            }
        }
        base
    }

    /// Returns the newest readable voter set.
    pub fn voters(&self, fs: &impl FileSystem) -> Result<Option<VotersRecord>, StorageError> {
        repair::last_voters_in(fs, &self.files.path)
    }

    /// Whether this log has both the batch that ends at `end` and the next one.
    pub fn continues(&self, end: OffsetAndEpoch) -> bool {
        self.entries.windows(2).any(|pair| pair[0].end == end && pair[1].base == end.offset)
    }

    /// The epoch of the record before `offset`, if this log still has it.
    pub fn epoch_below(&self, offset: Offset) -> Option<Epoch> {
        if offset == self.snapshot.offset {
            return Some(self.snapshot.epoch);
        }
        self.entry_below(offset).map(|entry| entry.end.epoch)
    }

    /// Returns an offset at or below which the logs differ in a way that one quorum cannot cause.
    /// `older` must not have a later end than this log.
    pub fn conflict(&self, older: &SurvivingLog) -> Option<Offset> {
        let differs = |theirs: &&Entry| {
            self.entry_below(theirs.end.offset)
                .is_some_and(|ours| ours.end.epoch == theirs.end.epoch && ours.crc != theirs.crc)
        };
        // A snapshot holds only committed records, which every later log must have.
        let committed = older.snapshot;
        let drops_committed = committed.offset > self.end.offset
            || self.epoch_below(committed.offset).is_some_and(|epoch| epoch != committed.epoch);
        let first = older.entries.iter().find(differs).map(|entry| entry.base);
        first.or(drops_committed.then_some(committed.offset))
    }

    fn entry_below(&self, offset: Offset) -> Option<&Entry> {
        let at = self.entries.partition_point(|entry| entry.end.offset < offset);
        self.entries.get(at).filter(|entry| entry.base < offset)
    }
}

impl Entry {
    fn follows(&self, end: OffsetAndEpoch) -> bool {
        self.base == end.offset && self.end.epoch >= end.epoch
    }
}

/// Verifies a snapshot, and returns whether it exists.
fn check_snapshot(
    fs: &impl FileSystem,
    path: &Path,
    progress: OnProgress<'_>,
) -> Result<bool, StorageError> {
    let Some(file) = SnapshotFile::open(fs, path)? else { return Ok(false) };
    file.check(&mut |batch| progress(path, batch.position())).map(|_| true)
}
