//! One surviving metadata log, which may be damaged anywhere. It is only read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_core::NodeId;
use quorate_storage::meta_properties::MetaProperties;
use quorate_storage::{FileSystem, LOG_DIR, LogBatch, SnapshotFile, quorum_state, repair};
use quorate_wire::Uuid;
use quorate_wire::batch::Batch;
use quorate_wire::metadata::MetadataRecord;

use crate::ErrorKind::Directory;
use crate::log_dir::{self, LogDir};
use crate::recovery::evidence::View;
use crate::recovery::{Position, stopped_node};
use crate::replay::{Replay, files};
use crate::{Error, OnProgress, Progress, Result};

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
    /// The topics whose removal is in a readable batch, even one that the snapshot covers.
    pub(super) removed: BTreeSet<Uuid>,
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
    pub(crate) fn read(
        fs: &impl FileSystem,
        dir: &Path,
        progress: OnProgress<'_>,
    ) -> Result<Source> {
        let step = format!("use the directory that contains meta.properties and {LOG_DIR}");
        let meta = stopped_node(fs, dir, &step)?;
        let log = LogDir::metadata(fs, dir).map_err(|it| Error { kind: Directory, ..it })?;
        let mut source = Source {
            path: dir.to_owned(),
            meta,
            snapshot: Position::default(),
            end: Position::default(),
            newest: Position::default(),
            highest: Position::default(),
            static_voters: Vec::new(),
            damage: Vec::new(),
            removed: BTreeSet::new(),
            snapshot_file: None,
            segments: log.segments.iter().map(|(_, path)| path.clone()).collect(),
            epoch_limit: i32::MAX,
            batches: Vec::new(),
        };
        match quorum_state::read(fs, &log.path) {
            Ok(Some(state)) => {
                (source.epoch_limit, source.highest.epoch) = (state.epoch.0, state.epoch.0);
                source.static_voters = state.voters;
            }
            Ok(None) => source.damage.push("there is no quorum-state file".to_owned()),
            Err(error) => source.damage.push(error.without_advice()),
        }
        source.find_snapshot(fs, &log, progress);
        source.index(fs, progress);
        // Quorate records what it has synced, which reveals a log that was shortened.
        if let Some(repair) = repair::inspect(fs, dir).ok().and_then(|found| found.repair)
            && !repair.is_log_intact
            && log.path != dir
        {
            source.newest = source.newest.max(repair.synced.map(Into::into).unwrap_or_default());
            if source.damage.is_empty() {
                source.damage.push(repair.reason);
            }
        }
        source.highest.cover(source.newest);
        Ok(source)
    }

    fn find_snapshot(&mut self, fs: &impl FileSystem, log: &LogDir, progress: OnProgress<'_>) {
        for &(id, ref path) in &log.snapshots {
            self.newest = self.newest.max(id.into());
            let mut report =
                |at: &LogBatch| progress(Progress::File { path, bytes: at.position() });
            let checked = SnapshotFile::open(fs, path)
                .and_then(|file| file.map(|it| it.check(&mut report)).transpose());
            match checked {
                Ok(Some(_)) => {
                    (self.snapshot, self.snapshot_file) = (id.into(), Some(path.clone()));
                    return;
                }
                Ok(None) => {}
                Err(error) => self.damage.push(error.without_advice()),
            }
        }
    }

    fn index(&mut self, fs: &impl FileSystem, progress: OnProgress<'_>) {
        let (mut batches, mut end) = (Vec::<Entry>::new(), self.snapshot);
        let (mut damage, mut removed) = (Vec::new(), BTreeSet::new());
        let _ = self.scan(fs, progress, &mut damage, &mut |batch| {
            removed.extend(removed_topics(batch.batch()));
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
        (self.batches, self.end, self.removed) = (batches, end, removed);
    }

    /// Visits each readable batch. `damage` receives the first problem of each segment.
    fn scan(
        &self,
        fs: &impl FileSystem,
        progress: OnProgress<'_>,
        damage: &mut Vec<String>,
        visit: &mut dyn FnMut(&LogBatch) -> Result<()>,
    ) -> Result<()> {
        for path in &self.segments {
            let mut problem = None;
            for batch in log_dir::batches(fs, path, progress) {
                match batch {
                    // The checksum does not cover the epoch.
                    Ok(batch) if batch.epoch().0 > self.epoch_limit => {
                        let (path, base) = (path.display(), batch.base());
                        problem.get_or_insert(format!(
                            "{path}: the epoch at offset {base} exceeds that of quorum-state"
                        ));
                    }
                    Ok(batch) => visit(&batch)?,
                    Err(rest) => problem = problem.or(Some(rest.error.without_advice())),
                }
            }
            damage.extend(problem);
        }
        Ok(())
    }

    /// Replays the snapshot and the log up to [`Source::end`].
    pub(super) fn replay(&self, fs: &impl FileSystem, progress: OnProgress<'_>) -> Result<Replay> {
        let mut replay = Replay::new();
        if let Some(path) = &self.snapshot_file {
            files::load(fs, &mut replay, path, progress)?;
        }
        // The first leader appends the bootstrap records of the 0-0 checkpoint to the log.
        if self.snapshot.offset == 0 {
            replay.image = Default::default();
        }
        self.append_to(fs, &mut replay, progress)?;
        Ok(replay)
    }

    /// The topics in this log.
    pub(in crate::recovery) fn view(&self, fs: &impl FileSystem, progress: OnProgress<'_>) -> View {
        let replay = self.replay(fs, progress).and_then(Replay::finish).ok();
        let is_intact = self.damage.is_empty() && self.newest <= self.end;
        View::new(self.end, is_intact, replay.as_ref().map(Replay::metadata), &self.removed)
    }

    /// Continues another source's replay, if this log has its last batch and the next one. By
    /// Raft's log matching property, the two logs are then the same up to there.
    pub(super) fn extend(
        &self,
        fs: &impl FileSystem,
        replay: &mut Replay,
        progress: OnProgress<'_>,
    ) -> Result<bool> {
        let end = Position::from(replay.end);
        let follows = |pair: &[Entry]| match pair {
            [last, next] => last.end == end && next.base == end.offset,
            _ => false,
        };
        if self.batches.windows(2).any(follows) {
            self.append_to(fs, replay, progress)?;
        }
        Ok(end != replay.end.into())
    }

    fn append_to(
        &self,
        fs: &impl FileSystem,
        replay: &mut Replay,
        progress: OnProgress<'_>,
    ) -> Result<()> {
        let appended = self.scan(fs, progress, &mut Vec::new(), &mut |batch| {
            if replay.is_next(batch.batch()) { replay.apply(batch.batch()) } else { Ok(()) }
        });
        appended.map_err(|error| error.next(format!("the source is {}", self.path.display())))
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

fn removed_topics(batch: &Batch) -> impl Iterator<Item = Uuid> {
    let records = batch.records().into_iter().flatten().filter(|_| !batch.is_control());
    // The record holds only an id, so most others need not be decoded.
    let values = records.map_while(Result::ok).filter_map(|it| it.value).filter(|it| it.len() < 24);
    values.filter_map(|value| match MetadataRecord::decode(batch.bytes().slice_ref(value)) {
        Ok((MetadataRecord::RemoveTopic(record), _)) => Some(record.topic_id),
        _ => None,
    })
}
