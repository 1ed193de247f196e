//! One surviving metadata log, which may be damaged anywhere. It is only read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_core::NodeId;
use quorate_storage::meta_properties::MetaProperties;
use quorate_storage::survivor::SurvivingLog;
use quorate_storage::{FileSystem, LOG_DIR, LogBatch};
use quorate_wire::Uuid;
use quorate_wire::batch::Batch;
use quorate_wire::metadata::MetadataRecord;

use crate::ErrorKind::Directory;
use crate::recovery::evidence::View;
use crate::recovery::{Position, stopped_node};
use crate::replay::{Replay, files};
use crate::{OnProgress, Progress, Result};

pub(crate) struct Source {
    pub(super) path: PathBuf,
    pub(super) meta: MetaProperties,
    pub(super) log: SurvivingLog,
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
        let mut removed = BTreeSet::new();
        let report = |path: &Path, bytes: u64| progress(Progress::File { path, bytes });
        let mut visit = |batch: &LogBatch| removed.extend(removed_topics(batch.batch()));
        let log =
            SurvivingLog::read(fs, dir, &report, &mut visit).map_err(|it| Directory.error(it))?;
        let (newest, election) = (Position::from(log.newest), log.election.as_ref());
        let epoch = election.map_or(0, |state| state.epoch.0).max(newest.epoch);
        Ok(Source {
            path: dir.to_owned(),
            meta,
            end: log.end.into(),
            newest,
            highest: Position { epoch, ..newest },
            static_voters: election.map(|state| state.voters.clone()).unwrap_or_default(),
            damage: log.damage.clone(),
            removed,
            log,
        })
    }

    /// Replays the snapshot and the log up to [`Source::end`].
    pub(super) fn replay(&self, fs: &impl FileSystem, progress: OnProgress<'_>) -> Result<Replay> {
        let mut replay = Replay::new();
        if let Some(path) = self.log.snapshot_file(self.log.snapshot) {
            files::load(fs, &mut replay, path, progress)?;
        }
        // The first leader appends the bootstrap records of the 0-0 checkpoint to the log.
        if self.log.snapshot.offset.0 == 0 {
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
        if self.log.continues(replay.end) {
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
        let report = |path: &Path, bytes: u64| progress(Progress::File { path, bytes });
        let appended: Result<()> = self.log.batches(fs, &report).try_for_each(|batch| {
            if replay.is_next(batch.batch()) { replay.apply(batch.batch()) } else { Ok(()) }
        });
        appended.map_err(|error| error.next(format!("the source is {}", self.path.display())))
    }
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
