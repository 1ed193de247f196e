//! The commit loop, without thread or clock: what is written and synced when.
//!
//! The table of write barriers at the top of this crate is implemented here, in `log.rs` and `log/start.rs`, nowhere else.

use std::collections::VecDeque;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_core::contradiction::Contradiction;
use quorate_core::history::Committed;
use quorate_core::io::{ElectionState, WriteId};
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};

use crate::committed::CommittedFile;
use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::last_run::{self, LastRun};
use crate::log::Log;
use crate::meta_properties::MetaProperties;
use crate::presence;
use crate::quorum_state::sealed;
use crate::removed;
use crate::repair::{self, Repair};
use crate::synced::{Extent, SyncedFile};

/// The core's `Write`, with its batch encoded for storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreWrite {
    /// Replace the quorum-state file.
    ElectionState(ElectionState),
    /// Append this batch at the log end.
    Append(EncodedBatch),
    /// Truncate the log at a batch boundary.
    Truncate {
        /// The new log end.
        to: Offset,
    },
    /// Store or clear the marker that this directory was removed from the voters.
    Removed(Option<Offset>),
    /// Store that a recovery has replaced this log's quorum.
    Retired,
    /// Store or remove the fact that this log has met another history.
    Contradiction(Option<Contradiction>),
    /// Replace the log with an empty one that starts at the end of this snapshot, and delete older
    /// snapshots. The snapshot's file must exist.
    Install {
        /// The snapshot id.
        id: OffsetAndEpoch,
    },
    /// Advance the log start to the end of this snapshot, whose file must exist. Deletes older
    /// snapshots and the segments entirely below it. The segment that holds the new start is kept
    /// whole, so a restart may find an earlier log start.
    MoveStart {
        /// The snapshot, which must end at or below the log end.
        to: OffsetAndEpoch,
    },
}

impl StoreWrite {
    /// The approximate memory use of the queued write, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            StoreWrite::Append(batch) => batch.bytes.len(),
            _ => 256,
        }
    }
}

/// An encoded batch with the metadata that the log needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedBatch {
    /// The offset of its first record.
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// The epoch of the leader that created the batch.
    pub epoch: Epoch,
    /// Its largest timestamp, in milliseconds since 1970.
    pub max_timestamp: i64,
    /// Its encoding.
    pub bytes: Bytes,
}

/// Performs writes in order. An error closes it permanently.
#[derive(Debug)]
pub struct Committer<F: FileSystem> {
    fs: F,
    log_dir: PathBuf,
    log: Log<F>,
    synced: SyncedFile<F>,
    repair: Option<Repair>,
    /// The repair has no marker yet, but needs one before the replica follows a leader.
    is_awaiting_voters: bool,
    last_run: Option<LastRun>,
    failed: Option<StorageError>,
}

/// One group's worth of appends; a sync in between does no harm, a batch list without end does.
const MAX_GROUP_BYTES: usize = 32 << 20;

impl<F: FileSystem> Committer<F> {
    pub(crate) fn new(log: Log<F>, synced: SyncedFile<F>, repair: Option<Repair>) -> Committer<F> {
        let (fs, log_dir) = (log.fs().clone(), log.dir().to_owned());
        Committer {
            fs,
            log_dir,
            log,
            synced,
            repair,
            is_awaiting_voters: false,
            last_run: None,
            failed: None,
        }
    }

    pub(crate) fn repair(&self) -> Option<&Repair> {
        self.repair.as_ref()
    }

    pub(crate) fn log(&self) -> &Log<F> {
        &self.log
    }

    /// Performs the first group of writes that can share a sync: consecutive appends, or one other
    /// write. Returns the id of the last one once all are durable. The queue must not be empty.
    ///
    /// # Errors
    ///
    /// The first error closes the committer: every later call returns it and writes nothing. A
    /// failed sync is never retried, because the retry can succeed although the data is lost.
    pub fn run(
        &mut self,
        queue: &mut VecDeque<(WriteId, StoreWrite)>,
    ) -> Result<WriteId, StorageError> {
        self.unless_failed(|this| this.do_first(queue))
    }

    /// Does [`flush_lagging`](Committer::flush_lagging) and releases preallocated space. Call it
    /// when the store is idle.
    ///
    /// # Errors
    ///
    /// As [`run`](Committer::run).
    pub fn tidy(&mut self) -> Result<(), StorageError> {
        self.unless_failed(|this| this.log.tidy().and_then(|()| this.synced.sync()))
    }

    /// Writes the files that may lag behind the log: the indexes of rolled segments,
    /// `leader-epoch-checkpoint` and `quorate-synced`. Call it every few seconds.
    ///
    /// # Errors
    ///
    /// As [`run`](Committer::run).
    pub fn flush_lagging(&mut self) -> Result<(), StorageError> {
        self.unless_failed(|this| this.log.flush_lagging().and_then(|()| this.synced.sync()))
    }

    /// Checks that the store's files have not been deleted or replaced. Call it every few seconds.
    ///
    /// # Errors
    ///
    /// As [`run`](Committer::run): a missing file closes the committer like a failed write.
    pub fn check_files(&mut self) -> Result<(), StorageError> {
        self.unless_failed(|this| match presence::check(&this.fs, &this.log, &this.synced) {
            Err(error) if error.is_out_of_descriptors() => Ok(()),
            result => result.inspect_err(|_| {
                if let Err(error) = this.synced.recreate(&this.fs) {
                    tracing::error!(
                        %error,
                        "cannot record the synced position; if this directory is an older copy, \
                         do not start the node on it"
                    );
                }
            }),
        })
    }

    /// Ends the repair durably, if there is one. The writes that restore the log must be done.
    ///
    /// # Errors
    ///
    /// As [`run`](Committer::run).
    pub fn finish_repair(&mut self) -> Result<(), StorageError> {
        self.unless_failed(|this| {
            if this.repair.is_some() {
                this.synced.update(|synced| {
                    (synced.is_under_repair, synced.are_votes_unknown) = (false, false);
                })?;
                this.synced.sync()?;
                repair::remove_marker(&this.fs, &this.log_dir)?;
                (this.repair, this.is_awaiting_voters) = (None, false);
            }
            Ok(())
        })
    }

    /// Removes any stored contradiction durably, before the replica starts.
    pub(crate) fn remove_contradiction(&mut self) -> Result<(), StorageError> {
        self.unless_failed(|this| crate::contradiction::write(&this.fs, &this.log_dir, None))
    }

    /// See [`Store::await_other_voters`](crate::Store::await_other_voters). `is_new` tells that
    /// Quorate has stored no election state since the format, or since Kafka ran.
    pub(crate) fn await_other_voters(&mut self, is_new: bool) -> Result<bool, StorageError> {
        let synced = self.synced.content();
        let has_taken_part =
            |state: &ElectionState| state.voted.is_some() || state.leader.is_some();
        if synced.log.end.offset > Offset::ZERO
            || synced.is_under_repair
            || synced.election.as_ref().is_some_and(has_taken_part)
            || !(is_new || synced.are_votes_unknown)
        {
            return Ok(false);
        }
        self.unless_failed(|this| {
            this.synced.update(|synced| synced.are_votes_unknown = true)?;
            this.synced.sync()
        })?;
        (self.repair, self.is_awaiting_voters) = (Some(Repair::of_empty_log()), true);
        Ok(true)
    }

    /// Marks the directory, because a partly restored log must not pass for an intact one.
    fn begin_replacement(&mut self) -> Result<(), StorageError> {
        repair::write_marker(
            &self.fs,
            &self.log_dir,
            self.repair.insert(Repair::of_replacement()),
        )?;
        self.is_awaiting_voters = false;
        self.synced
            .update(|synced| (synced.is_under_repair, synced.are_votes_unknown) = (true, false))
    }

    /// Moves to the next epoch if a vote in the stored one may have been forgotten.
    pub(crate) fn leave_uncertain_epoch(&mut self) -> Result<(), StorageError> {
        if self.repair.as_ref().is_some_and(|repair| repair.is_vote_unknown)
            && let Some(state) = self.synced.content().election.clone()
            && let Some(epoch) = state.epoch.next()
        {
            let state = ElectionState { epoch, leader: None, voted: None, ..state };
            return self.unless_failed(|this| this.write_election(state));
        }
        Ok(())
    }

    pub(crate) fn write_election(&mut self, state: ElectionState) -> Result<(), StorageError> {
        if self.is_awaiting_voters && state.leader.is_some() {
            self.begin_replacement()?;
        }
        let sequence = self.synced.content().election_sequence.saturating_add(1);
        sealed::write(&self.fs, &self.log_dir, &state, sequence)?;
        self.synced.update(|synced| {
            synced.election = Some(state);
            synced.election_sequence = sequence;
        })?;
        self.synced.sync()?;
        let voters = self.static_voters();
        match self.last_run.take_if(|run| run.voters != voters) {
            Some(run) => self.record_run(run.meta, None),
            None => Ok(()),
        }
    }

    /// Declares `quorate-synced` to be current from now on. `stored` is the file's old content.
    pub(crate) fn record_run(
        &mut self,
        meta: MetaProperties,
        stored: Option<&LastRun>,
    ) -> Result<(), StorageError> {
        let sequence = self.synced.content().election_sequence;
        let voters = self.static_voters();
        let run = self.last_run.insert(LastRun { meta, previous: None, sequence, voters });
        if stored == Some(run) { Ok(()) } else { last_run::write(&self.fs, &self.log_dir, run) }
    }

    fn static_voters(&self) -> Vec<NodeId> {
        let election = self.synced.content().election.as_ref();
        election.map_or(Vec::new(), |state| last_run::static_voters(state).to_vec())
    }

    /// Whether [`tidy`](Committer::tidy) has something to do.
    pub fn is_untidy(&self) -> bool {
        self.failed.is_none() && (self.synced.is_dirty() || self.log.is_untidy())
    }

    /// Completes the index files, as Kafka does at shutdown.
    ///
    /// # Errors
    ///
    /// See [`run`](Committer::run).
    pub fn close(&mut self) -> Result<(), StorageError> {
        self.unless_failed(|this| this.log.close().and_then(|()| this.synced.sync()))
    }

    /// Stores the replica's last committed offset. [`close`](Committer::close) must follow.
    pub(crate) fn record_stop(
        &mut self,
        mut file: CommittedFile<F>,
        committed: Committed,
    ) -> Result<(), StorageError> {
        self.unless_failed(|this| {
            let is_stored = file.write(committed)?;
            this.synced.update(|synced| synced.has_stopped = is_stored)
        })
    }

    fn unless_failed<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let result = work(self);
        if let Err(error) = &result {
            self.failed = Some(error.clone());
        }
        result
    }

    fn do_first(
        &mut self,
        queue: &mut VecDeque<(WriteId, StoreWrite)>,
    ) -> Result<WriteId, StorageError> {
        let (mut last, first) = queue.pop_front().expect("there is a write to do");
        match first {
            StoreWrite::ElectionState(state) => self.write_election(state)?,
            StoreWrite::Removed(at) => removed::write(&self.fs, &self.log_dir, at)?,
            StoreWrite::Retired => crate::retired::write(&self.fs, &self.log_dir)?,
            StoreWrite::Contradiction(contradiction) => {
                crate::contradiction::write(&self.fs, &self.log_dir, contradiction)?;
            }
            StoreWrite::Truncate { to } => {
                self.lower_position(self.log.extent(to.min(self.log.end())))?;
                self.log.truncate(to)?;
            }
            StoreWrite::Install { id } => {
                self.log.with_snapshot(id)?;
                self.lower_position(Extent::after(id))?;
                self.log.install(id)?;
            }
            StoreWrite::MoveStart { to } => {
                self.log.move_start(to)?;
                self.record_position()?;
            }
            StoreWrite::Append(batch) => {
                let mut bytes = batch.bytes.len();
                let mut group = vec![batch];
                while bytes < MAX_GROUP_BYTES
                    && let Some((id, StoreWrite::Append(batch))) =
                        queue.pop_front_if(|(_, write)| matches!(write, StoreWrite::Append(_)))
                {
                    bytes += batch.bytes.len();
                    last = id;
                    group.push(batch);
                }
                self.log.append(&group)?;
                self.record_position()?;
            }
        }
        Ok(last)
    }

    /// Records the log end after a sync of the log.
    fn record_position(&mut self) -> Result<(), StorageError> {
        self.synced.update(|synced| synced.log = self.log.extent(self.log.end()))
    }

    /// Records durably what will remain, before records are removed on purpose.
    fn lower_position(&mut self, extent: Extent) -> Result<(), StorageError> {
        self.synced.update(|synced| synced.log = extent)?;
        self.synced.sync()
    }
}
