//! The directory of a stopped node, as the source of a recovery. It is only read.

use std::path::{Path, PathBuf};

use quorate_core::OffsetAndEpoch;
use quorate_storage::survivor::SurvivingLog;
use quorate_storage::{RealFs, SnapshotFile, meta_properties, reseed};

use super::backup::{Part, address};
use super::{Backup, BackupError};

type Result<T> = std::result::Result<T, BackupError>;

pub(super) struct Survivor {
    pub(super) dir: PathBuf,
    pub(super) log: SurvivingLog,
    cluster: String,
}

impl Survivor {
    pub(super) fn read(dir: &Path) -> Result<Survivor> {
        let meta = meta_properties::read(&RealFs, dir)?.ok_or_else(|| {
            BackupError::Invalid(format!("{} is not the directory of a node", dir.display()))
        })?;
        reseed::check_unlocked(&RealFs, dir)?;
        let mut log = SurvivingLog::read(&RealFs, dir, &ignore_progress, &mut |_| ())?;
        // For example, a missing permission must not count as lost records.
        match log.start_error.take() {
            Some(error) => Err(error.into()),
            None => Ok(Survivor { dir: dir.to_owned(), log, cluster: meta.cluster }),
        }
    }

    /// Checks that one cluster has written this log and an `older` or equal one.
    pub(super) fn check_same_history(&self, older: &Survivor) -> Result<()> {
        let (first, second) = (self.dir.display(), older.dir.display());
        if self.cluster != older.cluster {
            return Err(BackupError::Invalid(format!(
                "{first} belongs to cluster {:?}, but {second} to {:?}; check both paths",
                self.cluster, older.cluster
            )));
        }
        match self.log.conflict(&older.log) {
            None => Ok(()),
            Some(offset) => Err(BackupError::Invalid(format!(
                "{first} and {second} have different histories at or below offset {offset}: two \
                 clusters have used this name; leave out the wrong directory, or move it away"
            ))),
        }
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.log.damage.iter().map(move |damage| format!("{}: {damage}", self.dir.display()))
    }

    /// Describes the backup that [`parts`](Survivor::parts) make.
    pub(super) fn describe(&self) -> Result<Backup> {
        let voters = self.log.voters(&RealFs)?.unwrap_or_default().voters;
        let voters = voters.iter().filter_map(|it| address(it.voter_id, &it.endpoints));
        Ok(Backup::new(self.cluster.clone(), self.log.end, voters.collect()))
    }

    /// Returns the batches of the snapshot `base`, followed by those of the log.
    pub(super) fn parts(&self, base: OffsetAndEpoch) -> Result<impl Iterator<Item = Result<Part>>> {
        let open = |path: &PathBuf| -> Result<SnapshotFile<RealFs>> {
            let gone = || BackupError::Damaged(format!("{} has disappeared", path.display()));
            SnapshotFile::open(&RealFs, path)?.ok_or_else(gone)
        };
        let snapshot = self.log.snapshot_file(base).map(open).transpose()?;
        let snapshot = snapshot.into_iter().flat_map(|file| file.batches());
        let snapshot =
            snapshot.map(|batch| -> Result<Part> { Ok(Part::Snapshot(batch?.batch().clone())) });
        let mut at = base;
        let log = self.log.batches(&RealFs, &ignore_progress).filter(move |batch| {
            let is_next = batch.base() == at.offset && batch.epoch() >= at.epoch;
            if is_next {
                at = OffsetAndEpoch::new(batch.end(), batch.epoch());
            }
            is_next
        });
        Ok(snapshot.chain(log.map(|batch| Ok(Part::Log(batch.batch().clone())))))
    }
}

fn ignore_progress(_: &Path, _: u64) {}
