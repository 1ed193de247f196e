//! The small files that tell recovery what must be in a directory.
//!
//! **A start after a start script, from end to end.** This module restores a deleted `quorum-state`
//! if `storage/last_run.rs` proves that its copy is current. Otherwise `core/repair.rs` asks the
//! voters for their epochs. `core/voter_list.rs` keeps the log after a change of the static voters.
//! For `migrate check`, `server/dry_run.rs` takes the same steps without changing a file.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_core::message::KRaftVersion;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};

use super::ScannedLog;
use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::last_run::{self, LastRun};
use crate::meta_properties::MetaProperties;
use crate::quorum_state::sealed::{self, StoredElection};
use crate::repair::{self, Repair};
use crate::synced::{self, Extent, Stored, Synced};
use crate::{epoch_checkpoint, partition_metadata, small_file};

/// The contents of `quorate-synced`, `quorum-state` and the two markers.
#[derive(Debug)]
pub(crate) struct Evidence {
    stored: Stored,
    pub(super) election: StoredElection,
    /// `election` comes from `quorate-synced`, because the file was deleted.
    pub(crate) is_election_restored: bool,
    pub(super) marker: Option<Repair>,
    /// The record of the last run, if it proves that `stored` is current.
    pub(super) last_run: Option<LastRun>,
    /// `partition.metadata` exists, so a node has started here and created a segment.
    pub(super) has_started: bool,
    /// The last epoch in `leader-epoch-checkpoint`.
    checkpointed: Option<Epoch>,
}

impl Evidence {
    /// Reads the files. Without `meta` the log directory stands alone.
    pub(crate) fn read<F: FileSystem>(
        fs: &F,
        log_dir: &Path,
        meta: Option<&MetaProperties>,
    ) -> Result<Evidence, StorageError> {
        // Read first: beside a running node, the other files must not be older than these.
        let (stored, last_run) = match meta.zip(log_dir.parent()) {
            Some((meta, dir)) => read_synced(fs, dir, log_dir, meta)?,
            None => (Stored::Missing, None),
        };
        let marker = repair::read_marker(fs, log_dir)?;
        let has_started =
            small_file::read(fs, &log_dir.join(partition_metadata::FILE_NAME))?.is_some();
        let entries = epoch_checkpoint::read(fs, log_dir)?.unwrap_or_default();
        let checkpointed = entries.last().map(|(epoch, _)| *epoch);
        let mut election = sealed::read(fs, log_dir)?;
        let mut is_election_restored = false;
        if let (StoredElection::Missing, Stored::Valid(synced), Some(run)) =
            (&election, &stored, &last_run)
            && let Some(copy) = &synced.election
        {
            let state = ElectionState { voters: run.voters.clone(), ..copy.clone() };
            election = StoredElection::Sealed(state, synced.election_sequence);
            is_election_restored = true;
        }
        let evidence = Evidence {
            stored,
            election,
            is_election_restored,
            marker,
            last_run,
            has_started,
            checkpointed,
        };
        match &evidence.election {
            StoredElection::Unreadable(error) if !evidence.is_tracked() => Err(error.clone()),
            _ => Ok(evidence),
        }
    }

    /// Whether the directory is known to have been sound once. Otherwise it may be an incomplete
    /// copy, which is better refused than quarantined.
    pub(super) fn is_tracked(&self) -> bool {
        self.stored != Stored::Missing || self.marker.is_some() || self.has_own_election()
    }

    /// Whether Quorate wrote the election state.
    pub(crate) fn has_own_election(&self) -> bool {
        matches!(self.election, StoredElection::Sealed(..))
    }

    /// Whether the last process on this directory stored its committed offset as it stopped.
    pub(crate) fn has_stopped(&self) -> bool {
        self.last_run.is_some() && self.synced().is_some_and(|synced| synced.has_stopped)
    }

    pub(super) fn synced(&self) -> Option<&Synced> {
        match &self.stored {
            Stored::Valid(synced) => Some(synced),
            Stored::Missing | Stored::Damaged => None,
        }
    }

    pub(super) fn synced_end(&self) -> Option<OffsetAndEpoch> {
        self.synced().map(|synced| synced.log.end)
    }

    /// The epoch in which Kafka, or a build without `quorate-synced`, left the directory.
    fn foreign_epoch(&self) -> Option<Epoch> {
        match &self.election {
            StoredElection::Plain(state) => Some(state.epoch),
            _ => None,
        }
    }

    /// Whether the last process to write the log kept the synced position up to date.
    pub(super) fn is_position_current(&self) -> bool {
        self.synced().is_some() && self.foreign_epoch().is_none() && !self.is_writer_unknown()
    }

    /// Whether the only sign that Kafka has run here could have been in a deleted `quorum-state`.
    fn is_writer_unknown(&self) -> bool {
        matches!(self.election, StoredElection::Missing) && self.last_run.is_none()
    }

    /// Whether the log or the latest snapshot accounts for everything that was synced.
    pub(super) fn has_synced_records<F: FileSystem>(
        &self,
        log: &ScannedLog<F>,
        snapshot: Option<OffsetAndEpoch>,
    ) -> bool {
        let Some(synced) = self.synced_end() else { return true };
        if snapshot.is_some_and(|id| id.offset >= synced.offset) {
            return true;
        }
        let epoch = log.last_epoch(snapshot).unwrap_or_default();
        if log.end() >= synced.offset && epoch >= synced.epoch {
            return true;
        }
        // Another implementation truncates without lowering the position, but only for the leader
        // of a later epoch. It leaves either a clean log end or records of that epoch.
        let has_later_records = epoch > synced.epoch && synced.epoch > Epoch(0);
        match self.foreign_epoch() {
            Some(foreign) => has_later_records || foreign > synced.epoch && log.ends_cleanly(),
            None => has_later_records && (log.ends_cleanly() || self.is_writer_unknown()),
        }
    }

    /// The offset of a batch whose epoch was altered. Neighbouring batches reveal such damage
    /// unless the batch is the only one of its epoch.
    pub(super) fn altered_epoch<F: FileSystem>(&self, log: &ScannedLog<F>) -> Option<Offset> {
        let synced = self.synced().filter(|_| self.is_position_current())?.log;
        let extent = Extent::new(log.start, log.end().min(synced.end.offset), &log.epochs);
        let is_impossible = |epoch: Epoch| match &self.election {
            StoredElection::Sealed(state, _) => epoch > state.epoch && !self.is_election_stale(),
            _ => false,
        };
        let mut candidates = log.single_batch_epochs.iter().filter(|(_, at)| *at < log.end());
        let altered =
            candidates.find(|(epoch, at)| synced.differs_at(&extent, *at) || is_impossible(*epoch));
        altered.map(|(_, at)| *at)
    }

    /// Describes the damage to `quorum-state`, given the last epoch of the log and snapshots.
    pub(super) fn election_damage(&self, last: Option<Epoch>) -> Option<&'static str> {
        match self.election {
            StoredElection::Missing if self.has_joined_an_epoch(last) => Some("is missing"),
            StoredElection::Altered => Some("does not match its checksum"),
            StoredElection::Unreadable(_) => Some("is unreadable"),
            _ if self.is_election_behind(last) => Some("is older than the log"),
            _ => self.is_election_stale().then_some("is older than the last one written"),
        }
    }

    /// Whether Kafka appended a batch of a later epoch than its own (KAFKA-18723). The checkpoint
    /// rules out that the batch's epoch was altered.
    pub(crate) fn is_election_behind(&self, last: Option<Epoch>) -> bool {
        self.foreign_epoch().is_some_and(|epoch| last > Some(epoch) && last == self.checkpointed)
    }

    /// Whether a start script or Kafka explains the damage to `quorum-state`. Kafka writes an older
    /// state if it starts without the file.
    pub(super) fn is_election_damage_ordinary(&self) -> bool {
        // Without `partition.metadata` the whole log directory was deleted.
        self.has_started
            && matches!(self.election, StoredElection::Missing | StoredElection::Plain(_))
    }

    /// The stored election state or, if that is damaged, the best lower bound.
    pub(super) fn election(&self, last: Option<Epoch>) -> Option<ElectionState> {
        if self.election_damage(last).is_none() {
            return match &self.election {
                StoredElection::Plain(state) | StoredElection::Sealed(state, _) => {
                    Some(state.clone())
                }
                _ => None,
            };
        }
        let epoch = last.unwrap_or_default();
        let copy = self.election_copy().filter(|copy| copy.epoch >= epoch).cloned();
        let (kraft_version, voters) = (KRaftVersion(0), Vec::new());
        copy.or(Some(ElectionState { epoch, leader: None, voted: None, kraft_version, voters }))
    }

    /// The highest sequence number that `quorum-state` has had.
    pub(super) fn election_sequence(&self) -> u64 {
        let copy = self.synced().map_or(0, |synced| synced.election_sequence);
        match self.election {
            StoredElection::Sealed(_, sequence) => sequence.max(copy),
            _ => copy,
        }
    }

    /// The repair that the marker or `quorate-synced` calls for, whatever the log contains.
    pub(super) fn repair(&self) -> Option<Repair> {
        let reason = match &self.stored {
            Stored::Damaged => Some("quorate-synced is unreadable, so the log cannot be checked"),
            Stored::Valid(synced) if synced.is_under_repair && self.marker.is_none() => {
                Some("the marker of an unfinished repair was deleted")
            }
            _ => None,
        };
        let new = reason.map(|reason| Repair::new(reason, None, true));
        let votes =
            self.synced().filter(|it| it.are_votes_unknown).map(|it| match it.log.end.offset {
                Offset::ZERO => Repair::of_empty_log(),
                _ => Repair::of_votes(),
            });
        self.marker.clone().into_iter().chain(new).chain(votes).reduce(Repair::merge)
    }

    /// Whether the files agree with a log that was read without errors.
    pub(crate) fn confirms<F: FileSystem>(
        &self,
        log: &ScannedLog<F>,
        snapshot: Option<OffsetAndEpoch>,
    ) -> bool {
        self.repair().is_none()
            && !log.segments.is_empty()
            && self.has_synced_records(log, snapshot)
            && self.altered_epoch(log).is_none()
            && self.election_damage(log.last_epoch(snapshot)).is_none()
    }

    /// Records that were copied into a new directory do not count: it cannot have voted.
    fn has_joined_an_epoch(&self, last: Option<Epoch>) -> bool {
        let has_joined =
            |synced: &Synced| synced.election.is_some() || last > Some(synced.log.end.epoch);
        self.synced().is_some_and(has_joined) || self.has_started && self.is_writer_unknown()
    }

    fn election_copy(&self) -> Option<&ElectionState> {
        self.synced()?.election.as_ref()
    }

    fn is_election_stale(&self) -> bool {
        // Kafka may drop the vote once it knows the leader; either one prevents a second vote.
        let progress =
            |state: &ElectionState| (state.epoch, state.voted.is_some() || state.leader.is_some());
        match (&self.election, self.election_copy()) {
            (StoredElection::Sealed(state, sequence), Some(copy)) => {
                *sequence < self.election_sequence() || state.epoch < copy.epoch
            }
            (StoredElection::Plain(state), Some(copy)) => progress(state) < progress(copy),
            _ => false,
        }
    }
}

/// Reads `quorate-synced`, and the record of the last run if that belongs to it.
fn read_synced<F: FileSystem>(
    fs: &F,
    dir: &Path,
    log_dir: &Path,
    meta: &MetaProperties,
) -> Result<(Stored, Option<LastRun>), StorageError> {
    if let Some(mut run) = last_run::read(fs, log_dir)?.filter(|run| run.is_of(meta)) {
        for directory in [run.meta.directory].into_iter().chain(run.previous.map(Some)) {
            run.meta.directory = directory;
            if let Stored::Valid(synced) = synced::read(fs, dir, &run.meta)? {
                let is_current = synced.election_sequence >= run.sequence;
                return Ok((Stored::Valid(synced), is_current.then_some(run)));
            }
        }
    }
    Ok((synced::read(fs, dir, meta)?, None))
}
