//! One surviving metadata log, which may be damaged anywhere. It is only read.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use quorate_core::NodeId;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{
    BatchFile, FileSystem as _, LOG_DIR, LogBatch, RealFs, SnapshotFile, StorageError, Unsound,
    checkpoint, quorum_state, repair, reseed,
};

use crate::commands::log::progress::Meter;
use crate::failure::{Exit, Failure};
use crate::recovery::{Position, failure, unusable};
use crate::replay::{Replay, files};

pub(crate) struct Source {
    pub(super) path: PathBuf,
    pub(super) meta: MetaProperties,
    /// The latest intact snapshot, or zero.
    pub(super) snapshot: Position,
    /// The end of the batches that follow the snapshot without a gap.
    pub(crate) end: Position,
    /// The newest position of which there is a trace, even beyond damage.
    pub(super) newest: Position,
    /// The highest epoch and offset in any file.
    pub(crate) highest: Position,
    pub(super) static_voters: Vec<NodeId>,
    pub(super) damage: Vec<String>,
    snapshot_file: Option<PathBuf>,
    segments: Vec<PathBuf>,
    /// The epoch in quorum-state, which no batch can exceed.
    epoch_limit: i32,
    /// The readable batches, in ascending order.
    batches: Vec<Entry>,
}

#[derive(Clone, Copy)]
struct Entry {
    base: i64,
    end: Position,
    crc: u32,
}

impl Source {
    /// Reads a metadata log directory, or a log that an earlier recovery moved aside.
    pub(crate) fn read(dir: &Path) -> Result<Source, Failure> {
        let meta = meta_properties::read(&RealFs, dir).map_err(unusable)?.ok_or_else(|| {
            failure(format!("{} has no meta.properties", dir.display()))
                .next(format!("use the directory that contains meta.properties and {LOG_DIR}"))
                .exit(Exit::Directory)
        })?;
        reseed::check_unlocked(&RealFs, dir).map_err(unusable)?;
        let log_dir = Some(dir.join(LOG_DIR)).filter(|it| it.exists()).unwrap_or(dir.to_owned());
        let mut names = RealFs.list(&log_dir).map_err(|error| {
            failure(format!("cannot list {}: {error}", log_dir.display())).exit(Exit::Directory)
        })?;
        names.sort_unstable();
        let segments = names.iter().filter(|name| segment_base(name).is_some());
        let mut source = Source {
            path: dir.to_owned(),
            meta,
            snapshot: Position::default(),
            end: Position::default(),
            newest: Position::default(),
            highest: Position::default(),
            static_voters: Vec::new(),
            damage: Vec::new(),
            snapshot_file: None,
            segments: segments.map(|name| log_dir.join(name)).collect(),
            epoch_limit: i32::MAX,
            batches: Vec::new(),
        };
        match quorum_state::read(&RealFs, &log_dir) {
            Ok(Some(state)) => {
                (source.epoch_limit, source.highest.epoch) = (state.epoch.0, state.epoch.0);
                source.static_voters = state.voters;
            }
            Ok(None) => source.damage.push("there is no quorum-state file".to_owned()),
            Err(error) => source.damage.push(summary(&error)),
        }
        source.find_snapshot(&log_dir, &names);
        source.index();
        // Quorate records what it has synced, which reveals a log that was shortened.
        if let Some(repair) = repair::inspect(&RealFs, dir).ok().and_then(|found| found.repair)
            && !repair.is_log_intact
            && log_dir != dir
        {
            source.newest = source.newest.max(repair.synced.map(Into::into).unwrap_or_default());
            if source.damage.is_empty() {
                source.damage.push(repair.reason);
            }
        }
        source.highest.cover(source.newest);
        Ok(source)
    }

    fn find_snapshot(&mut self, log_dir: &Path, names: &[String]) {
        let mut ids: Vec<_> =
            names.iter().filter_map(|it| checkpoint::parse_file_name(it)).collect();
        ids.sort_unstable_by_key(|id| Reverse(id.offset));
        let mut meter = Meter::new(true);
        for id in ids {
            self.newest = self.newest.max(id.into());
            let path = log_dir.join(checkpoint::file_name(id));
            let checked = SnapshotFile::open(&RealFs, &path).and_then(|file| {
                file.map(|it| it.check(&mut |batch| meter.at(&path, batch.position()))).transpose()
            });
            match checked {
                Ok(Some(_)) => {
                    (self.snapshot, self.snapshot_file) = (id.into(), Some(path));
                    return;
                }
                Ok(None) => {}
                Err(error) => self.damage.push(summary(&error)),
            }
        }
    }

    fn index(&mut self) {
        let (mut batches, mut end) = (Vec::<Entry>::new(), self.snapshot);
        let mut damage = Vec::new();
        let _ = self.scan(&mut damage, |batch| {
            let entry = entry(batch);
            // A snapshot of Kafka 3.6 to 3.9 can end inside a batch.
            let has_snapshot_end = end == self.snapshot
                && entry.end.epoch == end.epoch
                && (entry.base..entry.end.offset).contains(&end.offset);
            if has_snapshot_end || entry.base == end.offset && entry.end.epoch >= end.epoch {
                end = entry.end;
            }
            if batches.last().is_none_or(|last| last.end.offset <= entry.base) {
                batches.push(entry);
            }
            Ok(())
        });
        let last = batches.last().map(|last| last.end).unwrap_or_default();
        if damage.is_empty() && last > end {
            damage.push(format!("the records that follow {end} are missing"));
        }
        self.damage.append(&mut damage);
        self.newest = self.newest.max(end).max(last);
        (self.batches, self.end) = (batches, end);
    }

    /// Visits each readable batch. `damage` receives the first problem of each segment.
    fn scan(
        &self,
        damage: &mut Vec<String>,
        mut visit: impl FnMut(&LogBatch) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut meter = Meter::new(true);
        for path in &self.segments {
            let mut problem = None;
            let mut file = BatchFile::open(&RealFs, path, 0);
            while let Ok(reader) = &mut file {
                match reader.next_batch() {
                    Ok(None) => break,
                    // The checksum does not cover the epoch.
                    Ok(Some(batch)) if batch.epoch().0 > self.epoch_limit => {
                        let (path, base) = (path.display(), batch.base());
                        problem.get_or_insert(format!(
                            "{path}: the epoch at offset {base} exceeds that of quorum-state"
                        ));
                    }
                    Ok(Some(batch)) => visit(&batch)?,
                    Err(error) => {
                        problem.get_or_insert(summary(&error));
                        if !matches!(reader.step_over(), Ok(Unsound::Batch(_))) {
                            break;
                        }
                    }
                }
                meter.at(path, reader.position());
            }
            damage.extend(problem.or(file.err().as_ref().map(summary)));
        }
        Ok(())
    }

    /// Replays the snapshot and the log up to [`Source::end`].
    pub(super) fn replay(&self) -> Result<Replay, Failure> {
        let mut replay = Replay::new();
        if let Some(path) = &self.snapshot_file {
            files::load(&RealFs, &mut replay, path, &mut Meter::new(true))?;
        }
        // The first leader appends the bootstrap records of the 0-0 checkpoint to the log.
        if self.snapshot.offset == 0 {
            replay.image = Default::default();
        }
        self.append_to(&mut replay)?;
        Ok(replay)
    }

    /// Continues another source's replay, if this log has its last batch and the next one. By
    /// Raft's log matching property, the two logs are then the same up to there.
    pub(super) fn extend(&self, replay: &mut Replay) -> Result<bool, Failure> {
        let end = Position::from(replay.end);
        let follows = |pair: &[Entry]| match pair {
            [last, next] => last.end == end && next.base == end.offset,
            _ => false,
        };
        if self.batches.windows(2).any(follows) {
            self.append_to(replay)?;
        }
        Ok(end != replay.end.into())
    }

    fn append_to(&self, replay: &mut Replay) -> Result<(), Failure> {
        let appended = self.scan(&mut Vec::new(), |batch| {
            if replay.is_next(batch.batch()) { replay.apply(batch.batch()) } else { Ok(()) }
        });
        appended.map_err(|failure| failure.next(format!("the source is {}", self.path.display())))
    }

    /// The epoch of the record before `offset`, if this log still has it.
    pub(super) fn epoch_below(&self, offset: i64) -> Option<i32> {
        if offset == self.snapshot.offset {
            return Some(self.snapshot.epoch);
        }
        self.batch_below(offset).map(|entry| entry.end.epoch)
    }

    /// The first offset at which both logs have different batches of one epoch.
    pub(super) fn first_conflict(&self, other: &Source) -> Option<i64> {
        let conflicts = |theirs: &&Entry| {
            self.batch_below(theirs.end.offset)
                .is_some_and(|ours| ours.end.epoch == theirs.end.epoch && ours.crc != theirs.crc)
        };
        other.batches.iter().find(conflicts).map(|entry| entry.base)
    }

    fn batch_below(&self, offset: i64) -> Option<&Entry> {
        let at = self.batches.partition_point(|entry| entry.end.offset < offset);
        self.batches.get(at).filter(|entry| entry.base < offset)
    }
}

fn entry(batch: &LogBatch) -> Entry {
    let end = Position { epoch: batch.epoch().0, offset: batch.end().0 };
    Entry { base: batch.base().0, end, crc: batch.batch().header().crc }
}

/// The base offset in the name of a log segment.
pub(crate) fn segment_base(name: &str) -> Option<i64> {
    name.strip_suffix(".log").filter(|digits| digits.len() == 20)?.parse().ok()
}

/// Drops the advice, which is meant for a quorum that still works.
fn summary(error: &StorageError) -> String {
    error.to_string().split("; ").next().unwrap_or_default().to_owned()
}
