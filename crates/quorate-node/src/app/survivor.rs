//! The directory of a stopped node, as the source of a recovery. It is only read.

use std::path::{Path, PathBuf};

use quorate_core::{Offset, OffsetAndEpoch};
use quorate_storage::{
    BatchFile, LOG_DIR, RealFs, SnapshotFile, Snapshots, Unsound, meta_properties, repair, reseed,
};

use super::backup::{Part, address};
use super::{Backup, BackupError};

type Result<T> = std::result::Result<T, BackupError>;

pub(super) struct Survivor {
    pub(super) dir: PathBuf,
    pub(super) cluster: String,
    log_start: Offset,
    /// The end of the records that a start would keep.
    pub(super) end: OffsetAndEpoch,
    /// The reason why it lacks records that it had synced.
    pub(super) damage: Option<String>,
}

impl Survivor {
    pub(super) fn read(dir: &Path) -> Result<Survivor> {
        let meta = meta_properties::read(&RealFs, dir)?.ok_or_else(|| {
            BackupError::Invalid(format!("{} is not the directory of a node", dir.display()))
        })?;
        reseed::check_unlocked(&RealFs, dir)?;
        let found = repair::inspect(&RealFs, dir)?;
        Ok(Survivor {
            dir: dir.to_owned(),
            cluster: meta.cluster,
            log_start: found.log_start,
            end: OffsetAndEpoch::new(found.log_end, found.last_epoch),
            damage: found.repair.filter(|repair| repair.is_damage()).map(|repair| repair.reason),
        })
    }

    /// Describes the backup that [`parts`](Survivor::parts) make.
    pub(super) fn describe(&self) -> Result<Backup> {
        let voters = repair::last_voters(&RealFs, &self.dir)?.unwrap_or_default().voters;
        let voters = voters.iter().filter_map(|it| address(it.voter_id, &it.endpoints));
        Ok(Backup::new(self.cluster.clone(), self.end, voters.collect()))
    }

    /// Returns the id of the latest sound snapshot, and its batches followed by those of the log.
    pub(super) fn parts(&self) -> Result<(OffsetAndEpoch, impl Iterator<Item = Result<Part>>)> {
        let snapshot = self.snapshot()?;
        let base = snapshot.as_ref().map(|file| file.snapshot().id).unwrap_or_default();
        let snapshot = snapshot.into_iter().flat_map(|file| file.batches());
        let snapshot = snapshot.map(|batch| Ok(Part::Snapshot(batch?.batch().clone())));

        let (mut segments, mut at) = (self.segments(base.offset)?.into_iter(), base.offset);
        let (mut file, end) = (None::<BatchFile<RealFs>>, self.end.offset);
        let mut next = move || -> Result<Option<Part>> {
            while at < end {
                let Some(current) = &mut file else {
                    let Some(path) = segments.next() else { break };
                    file = Some(BatchFile::open(&RealFs, &path, 0)?);
                    continue;
                };
                match current.next_batch() {
                    Ok(Some(batch)) if batch.base() == at => {
                        at = batch.end();
                        return Ok(Some(Part::Log(batch.batch().clone())));
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => file = None,
                    // Damage below the snapshot does no harm. Any other leaves a gap.
                    Err(error) if error.is_damage() => match current.step_over()? {
                        Unsound::Batch(_) => {}
                        _ => file = None,
                    },
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(None)
        };
        Ok((base, snapshot.chain(std::iter::from_fn(move || next().transpose()))))
    }

    fn snapshot(&self) -> Result<Option<SnapshotFile<RealFs>>> {
        let snapshots = Snapshots::new(RealFs, self.dir.join(LOG_DIR));
        let ids = snapshots.list()?.snapshots.into_iter().rev().map(|snapshot| snapshot.id);
        for id in ids.filter(|id| (self.log_start..=self.end.offset).contains(&id.offset)) {
            let Some(file) = snapshots.open(id)? else { continue };
            match file.check(&mut |_| ()) {
                Ok(_) => return Ok(Some(file)),
                Err(error) if error.is_damage() => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// The segments from the one that has `offset`, in order.
    fn segments(&self, offset: Offset) -> Result<Vec<PathBuf>> {
        let dir = self.dir.join(LOG_DIR);
        let base = |name: &str| name.strip_suffix(".log")?.parse().ok().map(Offset);
        let names = super::recovery::names(&dir)?.into_iter();
        let mut found: Vec<_> = names.filter_map(|it| Some((base(&it)?, dir.join(it)))).collect();
        found.sort_unstable();
        let first = found.partition_point(|(base, _)| *base <= offset).saturating_sub(1);
        Ok(found.into_iter().skip(first).map(|(_, path)| path).collect())
    }
}
