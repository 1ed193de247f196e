//! Decides which data recovery keeps, and whether synced data was lost. Removes no record.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};

use super::snapshots::read_summary;
use super::{EpochEvidence, Evidence, LogDamage, Note, ScannedLog, SnapshotSet, check_names};
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::repair::Repair;
use crate::scan::{Scan, find_batch, open_with_size};
use crate::snapshot::Snapshots;
use crate::store::{check_epochs, last_epoch};
use crate::synced::{Extent, Synced};
use crate::{quorum_state, segment};

/// The plan for recovering a log directory.
#[derive(Debug)]
pub(crate) struct RecoveryPlan<F: FileSystem> {
    /// The base offsets of the segments, except the orphans.
    pub(super) bases: Vec<Offset>,
    /// Segments that are unusable because no snapshot has the records before them.
    pub(super) orphans: Vec<Offset>,
    pub(crate) snapshots: SnapshotSet,
    pub(crate) log: ScannedLog<F>,
    /// Damage below the latest snapshot. `log` starts after it.
    pub(crate) covered: Option<CoveredDamage>,
    /// The snapshot that replaces the log, and why.
    pub(super) replacement: Option<(OffsetAndEpoch, String)>,
    pub(super) election: Option<ElectionState>,
    pub(super) is_election_damaged: bool,
    /// The repair in progress, including the damage found now.
    pub(crate) repair: Option<Repair>,
    pub(super) notes: Vec<Note>,
}

/// Damage that costs only a prefix of the log.
#[derive(Debug)]
pub(crate) struct CoveredDamage {
    pub(super) damage: LogDamage,
    /// The segment and position of the new log start, if that is inside a segment.
    pub(crate) split: Option<(Offset, u64)>,
}

impl<F: FileSystem> RecoveryPlan<F> {
    /// Reads the log directory `dir`, whose sorted file names are `names`.
    pub(crate) fn new(
        fs: &F,
        dir: &Path,
        names: &[String],
        evidence: &Evidence,
        how: OpenHow,
    ) -> Result<RecoveryPlan<F>, StorageError> {
        let mut notes = Vec::new();
        let mut bases = check_names(dir, names, &mut notes)?;
        let files = Snapshots::new(fs.clone(), dir);
        let sorted = if names.is_empty() { Vec::new() } else { files.list()?.snapshots };
        let select = |start| {
            SnapshotSet::select(dir, start, sorted.clone(), &mut |id| read_summary(&files, id))
        };
        let mut orphans = Vec::new();
        let mut snapshots = match select(bases.first().copied().unwrap_or_default()) {
            Err(StorageError::MissingSnapshot { .. } | StorageError::Corrupt { .. })
                if evidence.is_tracked() =>
            {
                orphans = std::mem::take(&mut bases);
                select(Offset::ZERO)?
            }
            snapshots => snapshots?,
        };
        snapshots.epoch_evidence = EpochEvidence::read(fs, dir, Some(evidence))?;
        let mut log = read_log(snapshots.empty_log(), fs, dir, &bases, how)?;
        if !log.are_epochs_confirmed() {
            snapshots.epoch_evidence = snapshots.epoch_evidence.strict();
            // The first read has removed the zeros, and must remain the one to report them.
            let zeros = std::mem::take(&mut log.zeros);
            log = ScannedLog { zeros, ..read_log(snapshots.empty_log(), fs, dir, &bases, how)? };
        }
        if let altered @ Some(_) = evidence.altered_epoch(&log) {
            log = read_log(ScannedLog { altered, ..snapshots.empty_log() }, fs, dir, &bases, how)?;
        }
        // Nothing can confirm a provisional batch in a part of the log.
        snapshots.epoch_evidence = snapshots.epoch_evidence.strict();
        notes.extend(snapshots.skip_unaligned(dir, &files, &log)?);
        let mut plan = RecoveryPlan {
            bases,
            orphans,
            snapshots,
            log,
            covered: None,
            replacement: None,
            election: None,
            is_election_damaged: false,
            repair: evidence.repair(),
            notes,
        };
        plan.skip_covered_damage(fs, dir, evidence)?;
        plan.replacement = match evidence.is_tracked() {
            true => plan.snapshots.replacement(dir, &plan.log)?,
            false => plan.snapshots.replacement_without_repair(dir, &plan.log)?,
        };
        if let Some(reason) = plan.loss(dir, evidence) {
            plan.add_repair(Repair::new(&reason, evidence.synced_end(), false));
        }
        plan.check_election(dir, evidence)?;
        Ok(plan)
    }

    /// The repair, unless the log is intact and only `quorum-state` was deleted.
    pub(crate) fn log_repair(&self) -> Option<&Repair> {
        self.repair.as_ref().filter(|repair| !repair.is_log_intact)
    }

    /// The log after recovery.
    pub(crate) fn extent(&self) -> Extent {
        let is_empty = self.replacement.is_some() || self.log.start == self.log.end();
        match self.snapshots.latest().filter(|_| is_empty) {
            Some(id) => Extent::after(id),
            None => Extent::new(self.log.start, self.log.end(), &self.log.epochs),
        }
    }

    /// The epochs of the log after recovery.
    pub(super) fn epochs(&self) -> &[(Epoch, Offset)] {
        if self.replacement.is_some() { &[] } else { &self.log.epochs }
    }

    /// The contents of `quorate-synced` after recovery.
    pub(super) fn synced(&self, evidence: &Evidence) -> Synced {
        Synced {
            log: self.extent(),
            election: self.election.clone(),
            election_sequence: evidence.election_sequence(),
            is_under_repair: self.log_repair().is_some(),
            are_votes_unknown: self.repair.is_some() && self.log_repair().is_none(),
            has_stopped: false,
        }
    }

    /// Whether an interrupted write explains the unreadable part of the log.
    pub(super) fn is_torn(&self, evidence: &Evidence) -> bool {
        evidence.is_position_current()
            && evidence.synced_end().is_some_and(|synced| synced.offset <= self.log.end())
            && self.bases.last().is_none_or(|last| *last <= self.log.end())
    }

    /// Continues after damage that lies below the latest snapshot.
    fn skip_covered_damage(
        &mut self,
        fs: &F,
        dir: &Path,
        evidence: &Evidence,
    ) -> Result<(), StorageError> {
        let Some(snapshot) = self.snapshots.latest() else { return Ok(()) };
        if !self.log.is_damaged() || self.log.end() >= snapshot.offset || self.is_torn(evidence) {
            return Ok(());
        }
        if let Some(rest) = self.read_from_snapshot(fs, dir, snapshot)? {
            self.snapshots.move_start(rest.start);
            let split = rest.split;
            let damage = std::mem::replace(&mut self.log, rest).damage;
            self.covered = damage.map(|damage| CoveredDamage { damage, split });
        }
        Ok(())
    }

    /// Reads the log from the segment in which the snapshot ends or, if that segment is damaged,
    /// from the first batch after the snapshot.
    fn read_from_snapshot(
        &self,
        fs: &F,
        dir: &Path,
        snapshot: OffsetAndEpoch,
    ) -> Result<Option<ScannedLog<F>>, StorageError> {
        const MAX_CANDIDATES: usize = 8;
        let index = self.bases.partition_point(|base| *base <= snapshot.offset).saturating_sub(1);
        let mut bases = self.bases[index..].to_vec();
        let Some(&base) = bases.first() else { return Ok(None) };
        if base > self.log.end() {
            let rest = read_log(self.snapshots.empty_log_at(base), fs, dir, &bases, OpenHow::Read)?;
            if rest.end() >= snapshot.offset {
                return Ok(Some(rest));
            }
        }
        let path = segment::path(dir, base, segment::LOG);
        let (file, size) = open_with_size(fs, &path)?;
        bases[0] = snapshot.offset;
        let mut from = 0;
        for _ in 0..MAX_CANDIDATES {
            let Some(position) = find_batch(&file, &path, from..size, Some(snapshot.offset))?
            else {
                break;
            };
            let rest = self.snapshots.empty_log_at(snapshot.offset);
            let rest = ScannedLog { split: Some((base, position)), ..rest };
            let rest = read_log(rest, fs, dir, &bases, OpenHow::Read)?;
            // An earlier batch with an altered offset also matches, but no batch follows it.
            if rest.batches > 1
                || counted_offset(&file, &path, base, position)?
                    .is_none_or(|offset| offset == snapshot.offset)
            {
                return Ok(Some(rest));
            }
            from = position + 1;
        }
        Ok(None)
    }

    /// Describes the loss of synced records, if there is one.
    fn loss(&self, dir: &Path, evidence: &Evidence) -> Option<String> {
        if let Some(error) = self.snapshots.needed_damage(&self.log) {
            return Some(format!("{error}; the log does not have this snapshot's records"));
        }
        if let Some(start) = self.orphans.first() {
            return Some(format!(
                "{}: the log starts at offset {start}, and no snapshot has the records before it",
                dir.display()
            ));
        }
        let end = self.extent().end.offset;
        let place = match &self.log.damage {
            Some(LogDamage { base, position, reason }) => {
                let path = segment::path(dir, *base, segment::LOG);
                format!("{}, position {position}: {reason};", path.display())
            }
            None => format!("{}:", dir.display()),
        };
        // A segment is synced before the next one is created.
        let rolled = self.bases.last().copied().filter(|last| self.log.is_damaged() && *last > end);
        let synced = evidence.synced_end().map(|synced| synced.offset);
        let synced =
            synced.filter(|_| !evidence.has_synced_records(&self.log, self.snapshots.latest()));
        if let Some(synced) = synced.max(rolled) {
            return Some(format!(
                "{place} the log is readable up to offset {end}, but was synced up to {synced}"
            ));
        }
        // A valid batch is no torn write, unless it is known to lie above the synced position.
        let is_out_of_order =
            self.log.is_out_of_order && !self.is_torn(evidence) && self.log.end() >= end;
        if is_out_of_order || self.log.altered.is_some_and(|altered| altered >= end) {
            return Some(format!("{place} the log is readable up to offset {end}"));
        }
        // Only the installation of a snapshot removes the last segment of a used directory.
        let is_emptied =
            self.bases.is_empty() && self.snapshots.latest().is_none() && evidence.has_started;
        is_emptied.then(|| format!("{place} all log segments are missing"))
    }

    fn check_election(&mut self, dir: &Path, evidence: &Evidence) -> Result<(), StorageError> {
        let last = last_epoch(self.epochs(), self.snapshots.latest());
        self.election = evidence.election(last);
        if let Some(election) = &self.election {
            check_epochs(dir, election.epoch, self.epochs(), self.snapshots.latest())?;
        }
        if let Some(damage) = evidence.election_damage(last) {
            self.is_election_damaged = true;
            if evidence.is_election_damage_ordinary() && self.log_repair().is_none() {
                self.repair = Some(Repair::of_votes());
                return Ok(());
            }
            let path = dir.join(quorum_state::FILE_NAME);
            let damage = format!("{damage}, so this replica may have forgotten a vote");
            let reason = format!("{} {damage}", path.display());
            self.add_repair(Repair::new(&reason, evidence.synced_end(), true));
            self.notes.push(Note::new(path, damage));
        } else if let (None, Some(last)) = (&self.election, last) {
            self.notes.push(Note::missing_quorum_state(dir, last));
        }
        Ok(())
    }

    fn add_repair(&mut self, new: Repair) {
        self.repair = self.repair.take().into_iter().chain([new]).reduce(Repair::merge);
    }
}

/// Reads the segments `bases` into the empty `log`.
fn read_log<F: FileSystem>(
    mut log: ScannedLog<F>,
    fs: &F,
    dir: &Path,
    bases: &[Offset],
    how: OpenHow,
) -> Result<ScannedLog<F>, StorageError> {
    log.read(fs, dir, bases, how, &mut |_, _| ())?;
    Ok(log)
}

/// The offset of the batch at `position` in the segment `base`, counted from the batches before it.
/// The CRC covers a batch's offset count, but not its base offset. Returns `None` if the previous
/// batch is unreadable.
fn counted_offset(
    file: &impl File,
    path: &Path,
    base: Offset,
    position: u64,
) -> Result<Option<Offset>, StorageError> {
    let mut scan = Scan::new(file, path, 0, position);
    let mut next = Some(base);
    while scan.position() < position {
        match scan.next() {
            Ok(Some(batch)) => {
                let count = batch.end().0 - batch.base().0;
                next = Some(Offset(next.unwrap_or(batch.base()).0.saturating_add(count)));
            }
            Ok(None) | Err(StorageError::Corrupt { .. }) => {
                let sound = find_batch(file, path, scan.position() + 1..position, None)?;
                scan = Scan::new(file, path, sound.unwrap_or(position), position);
                next = None;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(next)
}
