//! Decides what recovery keeps, and whether synced data was lost. Removes no record.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_core::{Offset, OffsetAndEpoch};

use super::{Cut, Evidence, Found, Note, Standing, Witness, check_names};
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::repair::Repair;
use crate::scan::{Scan, find_batch};
use crate::snapshot::Snapshots;
use crate::store::{check_epochs, last_epoch};
use crate::synced::Extent;
use crate::{quorum_state, segment};

/// The plan for recovering a log directory.
#[derive(Debug)]
pub(crate) struct Survey<F: FileSystem> {
    /// The base offsets of the segments, except the orphans.
    pub(super) bases: Vec<Offset>,
    /// Segments that are unusable because no snapshot has the records before them.
    pub(super) orphans: Vec<Offset>,
    pub(crate) standing: Standing,
    pub(crate) found: Found<F>,
    /// Damage below the latest snapshot. `found` starts behind it.
    pub(crate) covered: Option<Covered>,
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
pub(crate) struct Covered {
    pub(super) damage: Cut,
    /// The segment and position of the new log start, if that is inside a segment.
    pub(crate) split: Option<(Offset, u64)>,
}

impl<F: FileSystem> Survey<F> {
    /// Reads the log directory `dir`, whose sorted file names are `names`.
    pub(crate) fn new(
        fs: &F,
        dir: &Path,
        names: &[String],
        evidence: &Evidence,
        how: OpenHow,
    ) -> Result<Survey<F>, StorageError> {
        let mut notes = Vec::new();
        let mut bases = check_names(dir, names, &mut notes)?;
        let files = Snapshots::new(fs.clone(), dir);
        let snapshots = if names.is_empty() { Vec::new() } else { files.list()?.snapshots };
        let find = |start| {
            Standing::find(dir, start, snapshots.clone(), &mut |id| {
                files.open(id)?.map(|file| file.check(&mut |_| ())).transpose()
            })
        };
        let mut orphans = Vec::new();
        let mut standing = match find(bases.first().copied().unwrap_or_default()) {
            Err(StorageError::MissingSnapshot { .. } | StorageError::Corrupt { .. })
                if evidence.is_tracked() =>
            {
                orphans = std::mem::take(&mut bases);
                find(Offset::ZERO)?
            }
            standing => standing?,
        };
        standing.witness = Witness::read(fs, dir, Some(evidence))?;
        let mut found = standing.log().read(fs, dir, &bases, how)?;
        if !found.are_epochs_confirmed() {
            standing.witness = standing.witness.strict();
            // The first read has removed the zeros, and must remain the one to report them.
            let zeros = std::mem::take(&mut found.zeros);
            found = Found { zeros, ..standing.log().read(fs, dir, &bases, how)? };
        }
        if let altered @ Some(_) = evidence.altered_epoch(&found) {
            found = Found { altered, ..standing.log() }.read(fs, dir, &bases, how)?;
        }
        // Nothing can confirm a provisional batch in a part of the log.
        standing.witness = standing.witness.strict();
        notes.extend(standing.skip_unaligned(dir, &files, &found)?);
        let mut survey = Survey {
            bases,
            orphans,
            standing,
            found,
            covered: None,
            replacement: None,
            election: None,
            is_election_damaged: false,
            repair: evidence.repair(),
            notes,
        };
        survey.skip_covered_damage(fs, dir, evidence)?;
        survey.replacement = match evidence.is_tracked() {
            true => survey.standing.replacement(dir, &survey.found)?,
            false => survey.standing.judge(dir, &survey.found)?,
        };
        if let Some(reason) = survey.loss(dir, evidence) {
            survey.add_repair(Repair::new(&reason, evidence.synced_end(), false));
        }
        survey.check_election(dir, evidence)?;
        Ok(survey)
    }

    /// The repair, unless the log is intact and only `quorum-state` was deleted.
    pub(crate) fn damage(&self) -> Option<&Repair> {
        self.repair.as_ref().filter(|repair| !repair.is_log_intact)
    }

    /// The log after recovery.
    pub(crate) fn extent(&self) -> Extent {
        let is_empty = self.replacement.is_some() || self.found.start == self.found.end();
        match self.standing.latest().filter(|_| is_empty) {
            Some(id) => Extent::after(id),
            None => Extent::new(self.found.start, self.found.end(), &self.found.epochs),
        }
    }

    /// Whether an interrupted write explains the unreadable part of the log.
    pub(super) fn is_torn(&self, evidence: &Evidence) -> bool {
        evidence.is_position_current()
            && evidence.synced_end().is_some_and(|synced| synced.offset <= self.found.end())
            && self.bases.last().is_none_or(|last| *last <= self.found.end())
    }

    /// Continues behind damage that lies below the latest snapshot.
    fn skip_covered_damage(
        &mut self,
        fs: &F,
        dir: &Path,
        evidence: &Evidence,
    ) -> Result<(), StorageError> {
        let Some(snapshot) = self.standing.latest() else { return Ok(()) };
        if !self.found.is_cut() || self.found.end() >= snapshot.offset || self.is_torn(evidence) {
            return Ok(());
        }
        if let Some(rest) = self.read_from_snapshot(fs, dir, snapshot)? {
            self.standing.move_start(rest.start);
            let split = rest.split;
            let damage = std::mem::replace(&mut self.found, rest).cut;
            self.covered = damage.map(|damage| Covered { damage, split });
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
    ) -> Result<Option<Found<F>>, StorageError> {
        const MAX_CANDIDATES: usize = 8;
        let index = self.bases.partition_point(|base| *base <= snapshot.offset).saturating_sub(1);
        let mut bases = self.bases[index..].to_vec();
        let Some(&base) = bases.first() else { return Ok(None) };
        if base > self.found.end() {
            let rest = self.standing.log_from(base).read(fs, dir, &bases, OpenHow::Read)?;
            if rest.end() >= snapshot.offset {
                return Ok(Some(rest));
            }
        }
        let path = segment::path(dir, base, segment::LOG);
        let file = fs.open(&path, OpenHow::Read).map_err(StorageError::io("open", &path))?;
        let size = file.size().map_err(StorageError::io("read", &path))?;
        bases[0] = snapshot.offset;
        let mut from = 0;
        for _ in 0..MAX_CANDIDATES {
            let Some(position) = find_batch(&file, &path, from..size, Some(snapshot.offset))?
            else {
                break;
            };
            let rest = self.standing.log_from(snapshot.offset);
            let rest = Found { split: Some((base, position)), ..rest };
            let rest = rest.read(fs, dir, &bases, OpenHow::Read)?;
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
        if let Some(error) = self.standing.needed_damage(&self.found) {
            return Some(format!("{error}; the log does not have this snapshot's records"));
        }
        if let Some(start) = self.orphans.first() {
            return Some(format!(
                "{}: the log starts at offset {start}, and no snapshot has the records before it",
                dir.display()
            ));
        }
        let end = self.extent().end.offset;
        let place = match &self.found.cut {
            Some(Cut { base, position, reason }) => {
                let path = segment::path(dir, *base, segment::LOG);
                format!("{}, position {position}: {reason};", path.display())
            }
            None => format!("{}:", dir.display()),
        };
        // A segment is synced before the next one is created.
        let rolled = self.bases.last().copied().filter(|last| self.found.is_cut() && *last > end);
        let synced = evidence.synced_end().map(|synced| synced.offset);
        let synced = synced.filter(|_| !evidence.is_reached(&self.found, self.standing.latest()));
        if let Some(synced) = synced.max(rolled) {
            return Some(format!(
                "{place} the log is readable up to offset {end}, but was synced up to {synced}"
            ));
        }
        // A valid batch is no torn write, unless it is known to lie above the synced position.
        let is_out_of_order =
            self.found.is_out_of_order && !self.is_torn(evidence) && self.found.end() >= end;
        if is_out_of_order || self.found.altered.is_some_and(|altered| altered >= end) {
            return Some(format!("{place} the log is readable up to offset {end}"));
        }
        // Only the installation of a snapshot removes the last segment of a used directory.
        let is_emptied =
            self.bases.is_empty() && self.standing.latest().is_none() && evidence.has_started;
        is_emptied.then(|| format!("{place} all log segments are missing"))
    }

    fn check_election(&mut self, dir: &Path, evidence: &Evidence) -> Result<(), StorageError> {
        let epochs = if self.replacement.is_some() { &[] } else { self.found.epochs.as_slice() };
        let last = last_epoch(epochs, self.standing.latest());
        self.election = evidence.election(last);
        if let Some(election) = &self.election {
            check_epochs(dir, election.epoch, epochs, self.standing.latest())?;
        }
        if let Some(damage) = evidence.election_damage(last) {
            self.is_election_damaged = true;
            if evidence.is_election_damage_ordinary() && self.damage().is_none() {
                self.repair = Some(Repair::of_votes());
                return Ok(());
            }
            let path = dir.join(quorum_state::FILE_NAME);
            let damage = format!("{damage}, so this replica may have forgotten a vote");
            let reason = format!("{} {damage}", path.display());
            self.add_repair(Repair::new(&reason, evidence.synced_end(), true));
            self.notes.push(Note::odd(path, damage));
        } else if let (None, Some(last)) = (&self.election, last) {
            self.notes.push(Note::no_election(dir, last));
        }
        Ok(())
    }

    fn add_repair(&mut self, new: Repair) {
        self.repair = self.repair.take().into_iter().chain([new]).reduce(Repair::merge);
    }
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
