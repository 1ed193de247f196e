//! Verifies the segments and `leader-epoch-checkpoint`.

use std::path::Path;

use quorate_core::{Epoch, Offset};

use super::{AtStart, Damage, Loss, Verified, Verifier};
use crate::error::StorageError;
use crate::fs::{FileSystem, OpenHow};
use crate::log_files::{BatchFile, Unsound};
use crate::recovery::{EpochEvidence, LogDamage, Note, ScannedLog, SnapshotSet, TrailingZeros};
use crate::snapshot::Snapshots;
use crate::{epoch_checkpoint, segment};

impl<F: FileSystem> Verifier<'_, F> {
    /// Reads the segments as a start does. Returns the epochs of the recovered log.
    pub(super) fn check_log(
        &mut self,
        dir: &Path,
        names: &[String],
        mut snapshots: SnapshotSet,
    ) -> Result<Vec<(Epoch, Offset)>, StorageError> {
        let bases = segment::bases(names, segment::LOG);
        let indexed = segment::bases(names, segment::INDEX);
        for base in bases.iter().filter(|base| indexed.binary_search(base).is_err()) {
            self.report.remarks.push(format!(
                "{} is missing: Quorate rebuilds it at startup, but Kafka would truncate \
                 damage in this segment incorrectly",
                segment::path(dir, *base, segment::INDEX).display()
            ));
        }
        snapshots.epoch_evidence = EpochEvidence::read(self.fs, dir, self.evidence.as_ref())?;
        let before = self.report.clone();
        let (mut log, mut is_refused) = self.read_segments(dir, &bases, &snapshots)?;
        self.truncated_zeros.clone_from(&log.zeros);
        if !log.are_epochs_confirmed() {
            (self.report, snapshots.epoch_evidence) = (before, snapshots.epoch_evidence.strict());
            (log, is_refused) = self.read_segments(dir, &bases, &snapshots)?;
        }
        let skipped = snapshots.skip_unaligned(dir, &Snapshots::new(self.fs.clone(), dir), &log)?;
        self.report.remarks.extend(skipped.iter().map(Note::to_string));
        self.report.latest_snapshot = snapshots.latest();
        self.is_confirmed = self
            .evidence
            .as_ref()
            .is_some_and(|evidence| evidence.confirms(&log, snapshots.latest()));
        let replacement = match is_refused {
            true => self.add_ignored_snapshots(&snapshots, None).map(|()| None)?,
            false => self.compare_with_snapshots(dir, &snapshots, &log)?,
        };
        (self.report.log_start, self.report.log_end) = match replacement {
            Some(id) => (id.offset, id.offset),
            None => (log.start, log.end()),
        };
        for zeros in &log.zeros {
            self.add_zeros(zeros);
        }
        if let Some(damage) = log.damage.take() {
            self.add_truncation(dir, &bases, damage, log.end())?;
        }
        if replacement.is_some() {
            return Ok(Vec::new());
        }
        self.check_epoch_checkpoint(dir, &log.epochs)?;
        Ok(log.epochs)
    }

    /// Reads and counts the batches. Also returns whether a start would refuse one.
    fn read_segments(
        &mut self,
        dir: &Path,
        bases: &[Offset],
        snapshots: &SnapshotSet,
    ) -> Result<(ScannedLog<F>, bool), StorageError> {
        let mut log = snapshots.empty_log();
        let mut not_raft = Vec::new();
        let read = log.read(self.fs, dir, bases, OpenHow::Read, &mut |path, batch| {
            self.count(path, batch);
            self.has_data |= !batch.batch().is_control();
            if let Err(error) = batch.batch().raft_check() {
                not_raft.push(Damage {
                    path: path.to_owned(),
                    position: Some(batch.position()),
                    offset: Some(batch.base()),
                    reason: format!("{error}; Kafka's log reader stops at it"),
                    at_start: AtStart::Ignores,
                });
            }
        });
        let is_refused = self.check(read)?.is_none();
        self.report.damage.append(&mut not_raft);
        Ok((log, is_refused))
    }

    /// Trailing zeros are preallocated space. They are damage only after a clean shutdown, which
    /// truncates that space.
    fn add_zeros(&mut self, zeros: &TrailingZeros) {
        let TrailingZeros { path, position, end, len } = zeros;
        let reason = format!("{len} zero bytes follow the last batch");
        if self.was_closed {
            let loss = Loss { end: self.report.log_end, bytes: 0, readable_to: None };
            self.report.damage.push(Damage {
                path: path.clone(),
                position: Some(*position),
                offset: Some(*end),
                reason,
                at_start: AtStart::Cuts(loss),
            });
        } else {
            self.report.remarks.push(format!(
                "{}, position {position}: {reason}: this is preallocated space, which is \
                 truncated at startup",
                path.display()
            ));
        }
    }

    /// Reports the damage at which a start truncates the log.
    pub(super) fn add_truncation(
        &mut self,
        dir: &Path,
        bases: &[Offset],
        damage: LogDamage,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let loss = self.loss(dir, bases, &damage)?;
        self.report.damage.push(Damage {
            path: segment::path(dir, damage.base, segment::LOG),
            position: Some(damage.position),
            offset: Some(offset),
            reason: damage.reason,
            at_start: AtStart::Cuts(loss),
        });
        Ok(())
    }

    /// Measures the data after the damage, in its segment and in the later ones.
    fn loss(&self, dir: &Path, bases: &[Offset], damage: &LogDamage) -> Result<Loss, StorageError> {
        let mut loss = Loss { end: self.report.log_end, bytes: 0, readable_to: None };
        for base in bases.iter().filter(|base| **base >= damage.base) {
            let from = if *base == damage.base { damage.position } else { 0 };
            let path = segment::path(dir, *base, segment::LOG);
            let mut file = BatchFile::open(self.fs, &path, from)?;
            let zeros = self.truncated_zeros.iter().find(|zeros| zeros.path == path);
            loss.bytes += file.written_to(zeros.map(|zeros| zeros.position))?.saturating_sub(from);
            loop {
                match file.next_batch() {
                    Ok(Some(batch)) => loss.readable_to = loss.readable_to.max(Some(batch.end())),
                    Ok(None) => break,
                    Err(StorageError::Corrupt { .. }) => match file.step_over()? {
                        Unsound::Batch(_) => {}
                        Unsound::CutShort | Unsound::NoBatch => break,
                    },
                    Err(error) => return Err(error),
                }
            }
        }
        loss.readable_to = loss.readable_to.filter(|end| *end > loss.end);
        Ok(loss)
    }

    /// Kafka trusts this file, so it must not contradict the log.
    fn check_epoch_checkpoint(
        &mut self,
        dir: &Path,
        epochs: &[(Epoch, Offset)],
    ) -> Result<(), StorageError> {
        let path = epoch_checkpoint::path(dir);
        let Verified { log_start, log_end, latest_snapshot, .. } = self.report;
        let reason = match epoch_checkpoint::read(self.fs, dir)? {
            Ok(mut entries) => {
                // An epoch is recorded before its first batch is appended.
                entries.pop_if(|(_, start)| *start == log_end);
                if epoch_checkpoint::follows(&entries, epochs, log_start, latest_snapshot) {
                    return Ok(());
                }
                "its epochs differ from the log's, and Kafka would trust this file".to_owned()
            }
            Err(reason) => reason,
        };
        self.add_damage(&path, reason, AtStart::Repairs);
        Ok(())
    }
}
