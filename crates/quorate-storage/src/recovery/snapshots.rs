//! The snapshots of a directory at its start, and what they and the log say of each other.
//!
//! A snapshot has committed records alone, so a log that lacks one of them is replaced by it: this was under way, or the log
//! has lost what it had, or what it has instead was never committed.
//!
//! The latest snapshot is read whole. If it is damaged, a log that has all its records serves as well, if it begins at 0
//! or an older snapshot has what was before: the damaged file is set aside, under a name that neither Kafka nor we look
//! at, since the medium may be failing and somebody may want to see it. Otherwise the directory is repaired or refused: with less than
//! was in the snapshot, this replica would go back behind what it has acknowledged.
//!
//! Differs from Kafka: it stops at any damage in the latest snapshot; and it keeps a log that ends below a snapshot of an older
//! epoch, or has another epoch before its end.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_core::{DirectoryId, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_wire::control::ControlRecord;

use super::{EpochCheck, Found, Note, Witness};
use crate::checkpoint;
use crate::error::{LEAVE, StorageError};
use crate::fs::FileSystem;
use crate::segment;
use crate::snapshot::{Snapshot, SnapshotSummary, Snapshots};

/// The snapshots that end at or above the start of the first segment.
#[derive(Debug, Default)]
pub(crate) struct Standing {
    /// Where the first segment begins.
    start: Offset,
    /// Ascending. The last one was read, and is whole.
    pub(crate) kept: Vec<Snapshot>,
    /// The KRaftVersion and Voters records of the last one.
    pub(crate) control: Vec<ControlRecord>,
    /// Later than the last one, and damaged; the latest first.
    pub(crate) damaged: Vec<(OffsetAndEpoch, StorageError)>,
    /// Checks the epochs of the logs that are read beside these snapshots.
    pub(crate) witness: Witness,
}

impl Standing {
    /// No snapshots beside a log that begins here.
    pub(crate) fn none(start: Offset) -> Standing {
        Standing { start, ..Standing::default() }
    }

    /// Looks at the snapshots of a directory, ascending, whose first segment begins at `start`. `check` reads one; it gives
    /// nothing if that has vanished.
    ///
    /// # Errors
    ///
    /// Snapshots that contradict each other, and a log whose beginning nothing has.
    pub(crate) fn find(
        dir: &Path,
        start: Offset,
        snapshots: Vec<Snapshot>,
        check: &mut dyn FnMut(OffsetAndEpoch) -> Result<Option<SnapshotSummary>, StorageError>,
    ) -> Result<Standing, StorageError> {
        let mut standing = Standing { kept: snapshots, ..Standing::none(start) };
        standing.kept.retain(|snapshot| snapshot.id.offset >= start);
        for pair in standing.kept.windows(2) {
            let [a, b] = pair else { continue };
            if a.id.offset == b.id.offset || a.id.epoch > b.id.epoch {
                let (a, b) = (checkpoint::file_name(a.id), checkpoint::file_name(b.id));
                let reason = format!(
                    "{a} contradicts it: the two snapshots cannot come from the same log; \
                     remove the one that was copied here manually"
                );
                return Err(StorageError::unreadable(&dir.join(b), "name", reason));
            }
        }
        while let Some(latest) = standing.latest() {
            match check(latest) {
                Ok(Some(summary)) => {
                    standing.control = summary.control;
                    break;
                }
                Ok(None) => {}
                Err(error @ StorageError::Corrupt { .. }) => {
                    standing.damaged.push((latest, error));
                }
                Err(error) => return Err(error),
            }
            standing.kept.pop();
        }
        if start > Offset::ZERO && standing.kept.is_empty() {
            let path = segment::path(dir, start, segment::LOG);
            return Err(match standing.damaged.pop() {
                Some((_, error)) => needed(error, &format!("the log begins at offset {start}")),
                None => StorageError::MissingSnapshot { path, start: start.0 },
            });
        }
        Ok(standing)
    }

    /// The latest snapshot that is whole.
    pub(crate) fn latest(&self) -> Option<OffsetAndEpoch> {
        self.kept.last().map(|snapshot| snapshot.id)
    }

    /// Nothing yet of the log beside these snapshots.
    pub(crate) fn log<F: FileSystem>(&self) -> Found<F> {
        self.log_from(self.start)
    }

    /// Forgets the snapshots below a new log start.
    pub(super) fn move_start(&mut self, start: Offset) {
        self.start = start;
        self.kept.retain(|snapshot| snapshot.id.offset >= start);
    }

    /// An unread log that starts at `start`.
    pub(super) fn log_from<F: FileSystem>(&self, start: Offset) -> Found<F> {
        let mut found = Found::starting_at(start);
        let at_start = self.kept.iter().find(|snapshot| snapshot.id.offset == start);
        found.epoch_before = at_start.map(|snapshot| snapshot.id.epoch);
        found.epoch_check = EpochCheck::new(self.witness.clone());
        found.unaligned = self.kept.iter().map(|snapshot| snapshot.id.offset).collect();
        found
    }

    /// Passes over the latest snapshots while they end inside a batch of the log, as those of Kafka
    /// 3.6 to 3.9 can, provided that the log reaches back to offset 0 or to an older snapshot.
    pub(crate) fn skip_unaligned<F: FileSystem>(
        &mut self,
        dir: &Path,
        files: &Snapshots<F>,
        found: &Found<F>,
    ) -> Result<Vec<Note>, StorageError> {
        let mut notes = Vec::new();
        while let Some((Snapshot { id, .. }, older)) = self.kept.split_last()
            && found.differs(*id).is_none()
            && found.lacks(*id).is_some()
        {
            let mut check = |id| files.open(id)?.map(|file| file.check(&mut |_| ())).transpose();
            let older = match Standing::find(dir, self.start, older.to_vec(), &mut check) {
                Ok(older) if older.damaged.is_empty() => older,
                Err(error @ StorageError::Io { .. }) => return Err(error),
                _ => break,
            };
            let reason = "ends inside a batch, so it is not used; the log has all its records";
            notes.push(Note::odd(files.path(*id), reason));
            (self.kept, self.control) = (older.kept, older.control);
        }
        Ok(notes)
    }

    /// Compares the log, as far as it is good, with the snapshots. Gives the latest if it is to replace the log, and why.
    ///
    /// # Errors
    ///
    /// A damaged snapshot that the log cannot stand in for.
    pub(crate) fn judge<F: FileSystem>(
        &self,
        dir: &Path,
        found: &Found<F>,
    ) -> Result<Option<(OffsetAndEpoch, String)>, StorageError> {
        for (id, error) in &self.damaged {
            if let Some(why) = found.lacks(*id) {
                return Err(needed(error.clone(), &why));
            }
        }
        self.replacement(dir, found)
    }

    /// The damage in a snapshot whose records the log does not have.
    pub(super) fn needed_damage<F: FileSystem>(&self, found: &Found<F>) -> Option<&StorageError> {
        self.damaged.iter().find(|(id, _)| found.lacks(*id).is_some()).map(|(_, error)| error)
    }

    /// As [`judge`](Standing::judge), but ignores damaged snapshots.
    pub(super) fn replacement<F: FileSystem>(
        &self,
        dir: &Path,
        found: &Found<F>,
    ) -> Result<Option<(OffsetAndEpoch, String)>, StorageError> {
        let Some(latest) = self.latest() else { return Ok(None) };
        let foreign = |id, why: &str| {
            let reason = format!(
                "{why}, and the log continues to offset {}: this snapshot belongs to another \
                 log; move it out of the directory",
                found.end()
            );
            Err(StorageError::unreadable(&dir.join(checkpoint::file_name(id)), "name", reason))
        };
        let Some(why) = found.lacks(latest) else {
            // A log that has all of the latest has all of the older ones, of which Kafka 3.9 may have ended one inside a batch.
            let older = self.kept.iter().find_map(|kept| Some((kept.id, found.differs(kept.id)?)));
            return older.map_or(Ok(None), |(id, why)| foreign(id, &why));
        };
        // No install leaves this behind, and what the log has beyond may have been acknowledged.
        if latest.offset < found.end()
            && found.epochs.last().is_some_and(|(last, _)| latest.epoch <= *last)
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
        found: &Found<F>,
    ) -> Result<bool, StorageError> {
        let has_me = |record: &ControlRecord| has_voter(record, me);
        if self.control.iter().find_map(has_me) != Some(false) {
            return Ok(false);
        }
        let before = self.kept.iter().nth_back(1).map_or(checkpoint::BOOTSTRAP, |kept| kept.id);
        let base = match files.open(before)?.map(|file| file.check(&mut |_| ())) {
            Some(Ok(summary)) => summary.control,
            None | Some(Err(StorageError::Corrupt { .. })) => Vec::new(),
            Some(Err(error)) => return Err(error),
        };
        let records = base.iter().chain(found.control.iter().map(|(_, record)| record));
        let was_static = found.end() > Offset::ZERO
            && election.is_some_and(|election| election.voters.contains(&me.id));
        Ok(records.filter_map(has_me).reduce(|a, b| a || b).unwrap_or(was_static))
    }
}

impl<F: FileSystem> Found<F> {
    /// Whether the log changes the voters below `end`, and does not list `me` from there on.
    pub(super) fn may_remove(&self, me: ReplicaKey, end: Offset) -> bool {
        let sets = || self.control.iter().filter_map(|(at, it)| Some((*at, has_voter(it, me)?)));
        sets().any(|(at, _)| at < end) && !sets().any(|(at, has_me)| at >= end && has_me)
    }

    /// Why this log does not have all that is in a snapshot which ends at or above its start; `None` if it has.
    fn lacks(&self, id: OffsetAndEpoch) -> Option<String> {
        let is_inside = id.offset != self.start && self.unaligned.contains(&id.offset);
        let inside = || format!("offset {} is inside a batch of the log", id.offset);
        self.differs(id).or_else(|| is_inside.then(inside))
    }

    /// The same by offsets and epochs alone, wherever batches end.
    fn differs(&self, id: OffsetAndEpoch) -> Option<String> {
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

fn needed(error: StorageError, why: &str) -> StorageError {
    let StorageError::Corrupt { path, position, reason } = error else { return error };
    let reason = format!(
        "{reason}; {why}, so this snapshot is needed: copy the file of this name, or a later snapshot of the same epoch, \
         from another controller of this cluster; or {LEAVE}"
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
