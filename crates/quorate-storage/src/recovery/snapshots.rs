//! Selects the snapshots that a start uses, and compares them with the log.
//!
//! A snapshot contains only committed records, so it replaces a log that lacks any of them. In that
//! case an install was interrupted, or the log has lost records, or its records were never
//! committed.
//!
//! The latest snapshot is read in full. If it is damaged, it is quarantined, and the log stands in
//! for it. That log must have all the snapshot's records, and start at 0 or at an older snapshot.
//! Otherwise the replica would lose acknowledged records, so the directory is repaired or refused.
//!
//! Differs from Kafka, which stops at any damage in the latest snapshot. It also keeps a log that ends
//! below a snapshot of an older epoch, or that has another epoch at the end of the snapshot.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_core::wording::term;
use quorate_core::{DirectoryId, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_wire::control::ControlRecord;

use super::epochs::EpochCheck;
use super::{EpochEvidence, Note, ScannedLog};
use crate::checkpoint;
use crate::error::{BEFORE_ADVICE, LEAVE, StorageError};
use crate::fs::FileSystem;
use crate::segment;
use crate::snapshot::{Snapshot, SnapshotSummary, Snapshots};

/// The snapshots that end at or above the start of the first segment.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSet {
    /// The base offset of the first segment.
    start: Offset,
    /// In ascending order. The latest has been read in full, and is intact.
    pub(crate) kept: Vec<Snapshot>,
    /// The KRaftVersion and Voters records of the latest kept snapshot.
    pub(crate) control: Vec<ControlRecord>,
    /// The damaged snapshots above the kept ones, in descending order.
    pub(crate) damaged: Vec<(OffsetAndEpoch, StorageError)>,
    /// The evidence for the logs that [`empty_log`](SnapshotSet::empty_log) returns.
    pub(crate) epoch_evidence: EpochEvidence,
}

impl SnapshotSet {
    /// No snapshots, for a log that starts at `start`.
    pub(crate) fn empty(start: Offset) -> SnapshotSet {
        SnapshotSet { start, ..SnapshotSet::default() }
    }

    /// Selects from `sorted` the snapshots for a log that starts at `start`. `check` reads a
    /// snapshot in full, and returns `None` if it has been deleted.
    ///
    /// # Errors
    ///
    /// Two snapshots contradict each other, or none has the records before the log.
    pub(crate) fn select(
        dir: &Path,
        start: Offset,
        sorted: Vec<Snapshot>,
        check: &mut dyn FnMut(OffsetAndEpoch) -> Result<Option<SnapshotSummary>, StorageError>,
    ) -> Result<SnapshotSet, StorageError> {
        let mut snapshots = SnapshotSet { kept: sorted, ..SnapshotSet::empty(start) };
        snapshots.kept.retain(|snapshot| snapshot.id.offset >= start);
        for pair in snapshots.kept.windows(2) {
            let [a, b] = pair else { continue };
            if a.id.offset == b.id.offset || a.id.epoch > b.id.epoch {
                let (a, b) = (checkpoint::file_name(a.id), checkpoint::file_name(b.id));
                let reason = format!(
                    "{a} contradicts it: the two snapshots cannot come from the same log\
                     {BEFORE_ADVICE}move away the one that was copied here"
                );
                return Err(StorageError::unreadable(&dir.join(b), "name", reason));
            }
        }
        while let Some(latest) = snapshots.latest() {
            match check(latest) {
                Ok(Some(summary)) => {
                    snapshots.control = summary.control;
                    break;
                }
                Ok(None) => {}
                Err(error @ StorageError::Corrupt { .. }) => {
                    snapshots.damaged.push((latest, error));
                }
                Err(error) => return Err(error),
            }
            snapshots.kept.pop();
        }
        if start > Offset::ZERO && snapshots.kept.is_empty() {
            let path = segment::path(dir, start, segment::LOG);
            return Err(match snapshots.damaged.pop() {
                Some((_, error)) => needed(error, &format!("the log begins at offset {start}")),
                None => StorageError::MissingSnapshot { path, start: start.0 },
            });
        }
        Ok(snapshots)
    }

    /// The latest intact snapshot.
    pub(crate) fn latest(&self) -> Option<OffsetAndEpoch> {
        self.kept.last().map(|snapshot| snapshot.id)
    }

    /// An empty log, into which the segments can be read.
    pub(crate) fn empty_log<F: FileSystem>(&self) -> ScannedLog<F> {
        self.empty_log_at(self.start)
    }

    /// Forgets the snapshots below a new log start.
    pub(super) fn move_start(&mut self, start: Offset) {
        self.start = start;
        self.kept.retain(|snapshot| snapshot.id.offset >= start);
    }

    /// As [`empty_log`](SnapshotSet::empty_log), for another start offset.
    pub(super) fn empty_log_at<F: FileSystem>(&self, start: Offset) -> ScannedLog<F> {
        let mut log = ScannedLog::starting_at(start);
        let at_start = self.kept.iter().find(|snapshot| snapshot.id.offset == start);
        log.epoch_before = at_start.map(|snapshot| snapshot.id.epoch);
        log.epoch_check = EpochCheck::new(self.epoch_evidence.clone());
        log.unaligned = self.kept.iter().map(|snapshot| snapshot.id.offset).collect();
        log
    }

    /// Skips the latest snapshots while they end inside a batch of the log, as those of Kafka
    /// 3.6 to 3.9 can, provided that the log reaches back to offset 0 or to an older snapshot.
    pub(crate) fn skip_unaligned<F: FileSystem>(
        &mut self,
        dir: &Path,
        files: &Snapshots<F>,
        log: &ScannedLog<F>,
    ) -> Result<Vec<Note>, StorageError> {
        let mut notes = Vec::new();
        while let Some((Snapshot { id, .. }, older)) = self.kept.split_last()
            && log.epoch_mismatch(*id).is_none()
            && log.mismatch(*id).is_some()
        {
            let mut check = |id| read_summary(files, id);
            let older = match SnapshotSet::select(dir, self.start, older.to_vec(), &mut check) {
                Ok(older) if older.damaged.is_empty() => older,
                Err(error @ StorageError::Io { .. }) => return Err(error),
                _ => break,
            };
            let reason = "ends inside a batch, so it is not used; the log has all its records";
            notes.push(Note::new(files.path(*id), reason));
            (self.kept, self.control) = (older.kept, older.control);
        }
        Ok(notes)
    }

    /// As [`replacement`](SnapshotSet::replacement), for a directory that cannot be repaired.
    ///
    /// # Errors
    ///
    /// Also fails if the log lacks the records of a damaged snapshot.
    pub(crate) fn replacement_without_repair<F: FileSystem>(
        &self,
        dir: &Path,
        log: &ScannedLog<F>,
    ) -> Result<Option<(OffsetAndEpoch, String)>, StorageError> {
        for (id, error) in &self.damaged {
            if let Some(why) = log.mismatch(*id) {
                return Err(needed(error.clone(), &why));
            }
        }
        self.replacement(dir, log)
    }

    /// The damage in a snapshot whose records the log does not have.
    pub(super) fn needed_damage<F: FileSystem>(
        &self,
        log: &ScannedLog<F>,
    ) -> Option<&StorageError> {
        self.damaged.iter().find(|(id, _)| log.mismatch(*id).is_some()).map(|(_, error)| error)
    }

    /// Returns the latest snapshot and the reason, if that snapshot must replace the log. Fails if
    /// a snapshot belongs to another log.
    pub(super) fn replacement<F: FileSystem>(
        &self,
        dir: &Path,
        log: &ScannedLog<F>,
    ) -> Result<Option<(OffsetAndEpoch, String)>, StorageError> {
        let Some(latest) = self.latest() else { return Ok(None) };
        let foreign = |id, why: &str| {
            let reason = format!(
                "{why}, and the log continues to offset {}: this snapshot belongs to another \
                 log{BEFORE_ADVICE}move it out of the directory",
                log.end()
            );
            Err(StorageError::unreadable(&dir.join(checkpoint::file_name(id)), "name", reason))
        };
        let Some(why) = log.mismatch(latest) else {
            // The log must match the older snapshots too. Kafka 3.9 may end one inside a batch.
            let older =
                self.kept.iter().find_map(|kept| Some((kept.id, log.epoch_mismatch(kept.id)?)));
            return older.map_or(Ok(None), |(id, why)| foreign(id, &why));
        };
        // An install never leaves this state, and the later records may have been acknowledged.
        if latest.offset < log.end()
            && log.epochs.last().is_some_and(|(last, _)| latest.epoch <= *last)
        {
            return foreign(latest, &why);
        }
        Ok(Some((latest, format!("{why}: this snapshot replaces the log"))))
    }

    /// Whether the voters of the latest snapshot lack this replica, and earlier ones had it. The
    /// core notes a removal, but a snapshot that covers it can become durable before that note.
    pub(crate) fn removes<F: FileSystem>(
        &self,
        me: ReplicaKey,
        election: Option<&ElectionState>,
        files: &Snapshots<F>,
        log: &ScannedLog<F>,
    ) -> Result<bool, StorageError> {
        let has_me = |record: &ControlRecord| has_voter(record, me);
        if self.control.iter().find_map(has_me) != Some(false) {
            return Ok(false);
        }
        let before = self.kept.iter().nth_back(1).map_or(checkpoint::BOOTSTRAP, |kept| kept.id);
        let base = match read_summary(files, before) {
            Ok(Some(summary)) => summary.control,
            Ok(None) | Err(StorageError::Corrupt { .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        let records = base.iter().chain(log.control.iter().map(|(_, record)| record));
        let was_static = log.end() > Offset::ZERO
            && election.is_some_and(|election| election.voters.contains(&me.id));
        Ok(records.filter_map(has_me).reduce(|a, b| a || b).unwrap_or(was_static))
    }
}

impl<F: FileSystem> ScannedLog<F> {
    /// Whether the log changes the voters below `end`, and does not list `me` from there on.
    pub(super) fn may_remove(&self, me: ReplicaKey, end: Offset) -> bool {
        let sets = || self.control.iter().filter_map(|(at, it)| Some((*at, has_voter(it, me)?)));
        sets().any(|(at, _)| at < end) && !sets().any(|(at, has_me)| at >= end && has_me)
    }

    /// The reason why this log lacks records of a snapshot that ends at or above its start, if any.
    fn mismatch(&self, id: OffsetAndEpoch) -> Option<String> {
        let is_inside = id.offset != self.start && self.unaligned.contains(&id.offset);
        let inside = || format!("offset {} is inside a batch of the log", id.offset);
        self.epoch_mismatch(id).or_else(|| is_inside.then(inside))
    }

    /// As [`mismatch`](ScannedLog::mismatch), but ignores the boundaries of batches.
    fn epoch_mismatch(&self, id: OffsetAndEpoch) -> Option<String> {
        let end = self.end();
        let last = self.epochs.last().map(|(last, _)| *last);
        if id.offset > end || last.is_some_and(|last| id.epoch > last) {
            let last = last.or(self.epoch_before).unwrap_or_default();
            return Some(format!("the log ends at offset {end} in epoch {last}"));
        }
        if id.offset == self.start {
            return None;
        }
        let before = Offset(id.offset.0 - 1);
        let epoch = self.epochs.iter().rfind(|(_, start)| *start <= before);
        let epoch = epoch.map(|(epoch, _)| *epoch).unwrap_or_default();
        (epoch != id.epoch).then(|| format!("the log has epoch {epoch} at offset {before}"))
    }
}

/// Reads a snapshot in full. Returns `None` if it does not exist.
pub(super) fn read_summary<F: FileSystem>(
    files: &Snapshots<F>,
    id: OffsetAndEpoch,
) -> Result<Option<SnapshotSummary>, StorageError> {
    files.open(id)?.map(|file| file.check(&mut |_| ())).transpose()
}

/// Adds to the error of a damaged snapshot that a start needs the snapshot, and why.
fn needed(error: StorageError, why: &str) -> StorageError {
    let StorageError::Corrupt { path, position, reason } = error else { return error };
    let reason = format!(
        "{reason}{BEFORE_ADVICE}{why}, so this snapshot is needed: copy the file of this name, or \
         a later snapshot of the same epoch, from another {} of this cluster; or {LEAVE}",
        term("controller", "node")
    );
    StorageError::Corrupt { path, position, reason }
}

/// Whether a Voters record lists this replica; `None` for other records.
fn has_voter(record: &ControlRecord, replica: ReplicaKey) -> Option<bool> {
    let ControlRecord::Voters(set) = record else { return None };
    Some(set.voters.iter().any(|voter| {
        voter.voter_id == replica.id.0
            && DirectoryId::from_bytes(voter.voter_directory_id.0) == replica.directory
    }))
}
