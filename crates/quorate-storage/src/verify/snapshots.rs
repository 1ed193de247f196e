//! Verifies the snapshots and bootstrap checkpoints.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_core::OffsetAndEpoch;

use super::{AtStart, SnapshotContents, VerifiedSnapshot, Verifier};
use crate::checkpoint::{self, BOOTSTRAP};
use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::recovery::{ScannedLog, SnapshotSet};
use crate::segment;
use crate::snapshot::{SnapshotFile, SnapshotSummary, Snapshots};

/// The summary of a checkpoint, or its damage.
type Summary = Result<SnapshotSummary, StorageError>;

impl<F: FileSystem> Verifier<'_, F> {
    /// Reads every checkpoint of the log directory once, and selects the snapshots as a start does.
    pub(super) fn check_snapshots(
        &mut self,
        dir: &Path,
        names: &[String],
    ) -> Result<SnapshotSet, StorageError> {
        let files = Snapshots::new(self.fs.clone(), dir);
        let mut summaries = BTreeMap::new();
        for id in names.iter().filter_map(|name| checkpoint::parse_file_name(name)) {
            let Some(file) = files.open(id)? else { continue };
            let (verified, summary) = self.read_checkpoint(&file)?;
            self.report.snapshots.push(verified);
            self.has_data |= id == BOOTSTRAP && summary.as_ref().is_ok_and(|it| it.records > 0);
            summaries.insert(id, summary);
        }
        self.report.snapshots.sort_by_key(|it| (it.snapshot.id.offset, it.snapshot.id.epoch));
        let sorted = self.report.snapshots.iter().map(|it| it.snapshot);
        let sorted = sorted.filter(|snapshot| snapshot.id != BOOTSTRAP).collect();
        let start = segment::bases(names, segment::LOG).first().copied().unwrap_or_default();
        let mut summary_of = |id| summaries.get(&id).cloned().transpose();
        let selected = SnapshotSet::select(dir, start, sorted, &mut summary_of);
        for (id, summary) in summaries {
            let Err(error) = summary else { continue };
            match &selected {
                // Reported below, as the refusal.
                Err(refusal) if refusal.path() == Some(files.path(id).as_path()) => {}
                // Reported once the log has been read.
                Ok(selected) if selected.damaged.iter().any(|(damaged, _)| *damaged == id) => {}
                Ok(selected) if id == BOOTSTRAP && selected.latest().is_none() => {
                    self.add_refusal(checkpoint::needed(error))?;
                }
                _ => self.add_error(error, AtStart::Ignores)?,
            }
        }
        Ok(self.check(selected)?.unwrap_or_else(|| SnapshotSet::empty(start)))
    }

    /// Reads a checkpoint in full. Damage is part of the result, and not an error.
    pub(super) fn read_checkpoint(
        &mut self,
        file: &SnapshotFile<F>,
    ) -> Result<(VerifiedSnapshot, Summary), StorageError> {
        self.report.checkpoints += 1;
        let summary = file.check(&mut |batch| self.count(file.path(), batch));
        let contents = match &summary {
            Ok(summary) => Ok(SnapshotContents {
                batches: summary.batches,
                records: summary.records,
                last_contained_log_timestamp: summary.header.last_contained_log_timestamp,
            }),
            Err(StorageError::Corrupt { position, reason, .. }) => Err((*position, reason.clone())),
            Err(error) => return Err(error.clone()),
        };
        let path = file.path().to_owned();
        Ok((VerifiedSnapshot { path, snapshot: file.snapshot(), contents }, summary))
    }

    /// Reports the damaged snapshots that a start reads. Returns the snapshot that replaces the
    /// log, if any.
    pub(super) fn compare_with_snapshots(
        &mut self,
        dir: &Path,
        snapshots: &SnapshotSet,
        log: &ScannedLog<F>,
    ) -> Result<Option<OffsetAndEpoch>, StorageError> {
        match snapshots.replacement_without_repair(dir, log) {
            Ok(replacement) => {
                for (_, error) in &snapshots.damaged {
                    self.add_error(error.clone(), AtStart::SetsAside)?;
                }
                if let Some((id, why)) = &replacement {
                    let path = dir.join(checkpoint::file_name(*id));
                    self.report.remarks.push(format!("{}: {why}", path.display()));
                }
                Ok(replacement.map(|(id, _)| id))
            }
            Err(error) => {
                self.add_ignored_snapshots(snapshots, error.path())?;
                self.add_refusal(error)?;
                Ok(None)
            }
        }
    }

    /// Reports the damaged snapshots of a refused directory, except the one that is the cause.
    pub(super) fn add_ignored_snapshots(
        &mut self,
        snapshots: &SnapshotSet,
        cause: Option<&Path>,
    ) -> Result<(), StorageError> {
        for (_, error) in snapshots.damaged.iter().filter(|(_, error)| error.path() != cause) {
            self.add_error(error.clone(), AtStart::Ignores)?;
        }
        Ok(())
    }
}
