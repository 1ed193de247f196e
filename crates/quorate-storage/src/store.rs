//! Opening a directory: who owns it, what it holds, and a store that can write to it.

use std::path::{Path, PathBuf};

use quorate_core::contradiction::Contradiction;
use quorate_core::history::Committed;
use quorate_core::io::ElectionState;
use quorate_core::wording::term;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use quorate_wire::control::ControlRecord;

use crate::checkpoint::{BOOTSTRAP_FILE, Checkpoint};
use crate::commit::Committer;
use crate::committed::CommittedFile;
use crate::error::{BEFORE_ADVICE, LEAVE, StorageError};
use crate::fs::FileSystem;
use crate::log::RollLimits;
use crate::meta_properties::{self, MetaProperties};
use crate::partition_metadata;
use crate::quorum_state;
use crate::reader::LogReader;
use crate::recovery::{self, Evidence, Note};
use crate::repair::Repair;
use crate::snapshot::{Snapshot, Snapshots};

/// The directory of the metadata log in a metadata log directory.
pub const LOG_DIR: &str = "__cluster_metadata-0";

/// The options for [`Store::open`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The metadata log directory, which has `meta.properties`.
    pub dir: PathBuf,
    /// The configured `node.id`.
    pub node: NodeId,
    /// The limits at which segments are rolled.
    pub limits: RollLimits,
}

/// The state of a directory after recovery. All of it is durable.
#[derive(Debug)]
pub struct Opened<F: FileSystem> {
    /// The directory's identity.
    pub meta: MetaProperties,
    /// The quorum-state file; absent before the first election.
    pub election: Option<ElectionState>,
    /// The offset of the Voters record that removed this directory, if any.
    pub removed_at: Option<Offset>,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The log end.
    pub log_end: Offset,
    /// Each epoch in the log with its first offset, ascending.
    pub epochs: Vec<(Epoch, Offset)>,
    /// The KRaftVersion and Voters records of the log with their offsets, ascending, from the end
    /// of the latest snapshot on.
    pub control: Vec<(Offset, ControlRecord)>,
    /// The snapshots that end at or above the log start, in ascending order. The latest has been
    /// read in full, and ends at or below the log end.
    pub snapshots: Vec<Snapshot>,
    /// The KRaftVersion and Voters records of the latest snapshot, which are in effect at its end.
    pub snapshot_control: Vec<ControlRecord>,
    /// The 0-0 checkpoint; absent in directories formatted by Kafka before 4.4 without initial
    /// voters, and not read where there is a snapshot.
    pub bootstrap: Option<Checkpoint>,
    /// Whether a recovery has replaced this log's quorum.
    pub is_retired: bool,
    /// The stored committed offset.
    pub committed: Committed,
    /// The stored contradiction, if it still holds for this log.
    pub contradiction: Option<Contradiction>,
    /// The anomalies and truncations found during recovery, for logging.
    pub notes: Vec<Note>,
    /// The open store.
    pub store: Store<F>,
}

/// An open directory, locked until the store is closed or dropped.
#[derive(Debug)]
pub struct Store<F: FileSystem> {
    fs: F,
    dir: PathBuf,
    committer: Committer<F>,
    leader_changes: Vec<(Offset, ControlRecord)>,
    /// The election state, if any, was not written by Quorate.
    is_new: bool,
    lock: F::Lock,
}

impl<F: FileSystem> Store<F> {
    /// Opens a metadata log directory for writing: checks its identity, locks it and recovers the
    /// log.
    ///
    /// If synced data is damaged or missing, the directory opens under repair with the part that is
    /// intact. Check [`repair`](Store::repair) before letting the replica vote.
    ///
    /// # Errors
    ///
    /// The directory is unformatted, belongs to another node, is locked, or has an invalid file
    /// that cannot be recovered safely.
    pub fn open(fs: F, options: Options) -> Result<Opened<F>, StorageError> {
        let Options { dir, node, limits } = options;
        let meta = check_formatted(&fs, &dir, node)?;
        let lock = lock(&fs, &dir)?;
        let log_dir = dir.join(LOG_DIR);
        fs.create_dir(&log_dir).map_err(StorageError::io("create", &log_dir))?;
        // A process before this one may have been killed between a change and its sync. What is
        // found now is relied on from here, so it must outlast a power cut.
        fs.sync_dir(&dir).map_err(StorageError::io("sync", &dir))?;
        fs.sync_dir(&log_dir).map_err(StorageError::io("sync", &log_dir))?;
        let is_retired = crate::retired::exists(&fs, &log_dir)?;
        let evidence = Evidence::read(&fs, &log_dir, Some(&meta))?;
        partition_metadata::check(&fs, &log_dir)?;
        let recovered = recovery::recover(&fs, &dir, limits, &meta, &evidence)?;
        partition_metadata::write_if_missing(&fs, &log_dir)?;
        if evidence.is_election_restored {
            tracing::info!("quorum-state was missing, and was restored from quorate-synced");
        }
        match recovered.committer.repair() {
            Some(Repair { is_log_intact: true, reason, .. }) => {
                tracing::info!(%reason, "this node votes again once all voters report their epoch");
            }
            Some(Repair { reason, .. }) => {
                tracing::warn!(%reason, "the directory needs a repair from the leader");
            }
            None => {}
        }
        let leader_changes = recovered.leader_changes;
        let is_new = !evidence.has_own_election();
        let snapshot_end = recovered.snapshots.last().map_or(Offset::ZERO, |it| it.id.offset);
        let reader = LogReader::new(recovered.committer.log());
        let mut committed = CommittedFile::new(fs.clone(), &log_dir, reader).read(snapshot_end)?;
        committed.is_exact &= evidence.has_stopped();
        let log = recovered.committer.log();
        let contradiction =
            crate::contradiction::recover(&fs, &log_dir, log.extent(log.end()).end)?;
        Ok(Opened {
            meta,
            election: recovered.election,
            removed_at: recovered.removed_at,
            log_start: recovered.log_start,
            log_end: recovered.committer.log().end(),
            epochs: recovered.epochs,
            control: recovered.control,
            snapshots: recovered.snapshots,
            snapshot_control: recovered.snapshot_control,
            bootstrap: recovered.bootstrap,
            is_retired,
            committed,
            contradiction,
            notes: recovered.notes,
            store: Store { committer: recovered.committer, fs, dir, leader_changes, is_new, lock },
        })
    }

    /// The repair in progress. While there is one, the replica must not vote or campaign.
    pub fn repair(&self) -> Option<&Repair> {
        self.committer.repair()
    }

    /// Treats the directory as one that may replace a lost one, if it has no records and its replica
    /// has not taken part in a quorum. Returns whether that is so. The replica must then start with
    /// [`Loss::Unknown`](quorate_core::repair::Loss::Unknown), and must not be the only voter.
    ///
    /// Kafka can start on the directory until an election state with a leader is written.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn await_other_voters(&mut self) -> Result<bool, StorageError> {
        self.committer.await_other_voters(self.is_new)
    }

    /// Removes any stored contradiction, because the operator has chosen a history.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn release_contradiction(&mut self) -> Result<(), StorageError> {
        self.committer.remove_contradiction()
    }

    /// That record, after the first one of the unbroken run of records with the same voters.
    pub fn leader_changes(&self) -> &[(Offset, ControlRecord)] {
        &self.leader_changes
    }

    /// Ends the repair without restoring the log, and closes the store. The replica then votes with
    /// the records it has left, which can erase acknowledged records on other voters.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn accept_loss(mut self) -> Result<(), StorageError> {
        self.committed_file().remove()?;
        self.release_contradiction()?;
        self.committer.leave_uncertain_epoch()?;
        self.committer.finish_repair()?;
        self.close()
    }

    /// Returns the committer, which performs the writes.
    pub fn committer(&mut self) -> &mut Committer<F> {
        &mut self.committer
    }

    /// Returns a log reader that can run concurrently with the commit thread.
    pub fn reader(&self) -> LogReader<F> {
        LogReader::new(self.committer.log())
    }

    /// Returns the writer of the committed offset, which can run concurrently with the commit
    /// thread. Use one at a time.
    pub fn committed_file(&self) -> CommittedFile<F> {
        CommittedFile::new(self.fs.clone(), &self.dir.join(LOG_DIR), self.reader())
    }

    /// Returns access to the snapshots, which can be used concurrently with the commit thread.
    pub fn snapshots(&self) -> Snapshots<F> {
        Snapshots::new(self.fs.clone(), self.dir.join(LOG_DIR))
    }

    /// The metadata log directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Stores the last committed offset of a replica that has stopped, and closes the store.
    ///
    /// # Errors
    ///
    /// See [`close`](Store::close).
    pub fn close_at(mut self, committed: Committed) -> Result<(), StorageError> {
        if committed.offset > Offset::ZERO {
            self.committer.record_stop(self.committed_file(), committed)?;
        }
        self.close()
    }

    /// Completes the index files and removes the lock file, as Kafka does at shutdown, and releases
    /// the directory.
    ///
    /// # Errors
    ///
    /// An I/O error. The directory remains consistent.
    pub fn close(mut self) -> Result<(), StorageError> {
        self.committer.close()?;
        let path = self.dir.join(LOCK_FILE);
        self.fs.remove(&path).map_err(StorageError::io("remove", &path))?;
        // Only now: whoever gets the lock of a file that is gone tries again.
        drop(self.lock);
        Ok(())
    }
}

/// Each epoch is recorded in quorum-state before its first batch. Where it is not, either the file is older
/// than the log, and a vote may be forgotten, or a batch's epoch is damaged, and could win elections.
///
/// Differs from Kafka: it goes on in the log's epoch.
pub(crate) fn check_epochs(
    log_dir: &Path,
    election: Epoch,
    epochs: &[(Epoch, Offset)],
    latest: Option<OffsetAndEpoch>,
) -> Result<(), StorageError> {
    let what = match (epochs.last(), latest) {
        (Some((last, start)), _) if *last > election => {
            format!("epoch {last}, which the log has from offset {start} on")
        }
        (_, Some(latest)) if latest.epoch > election => {
            format!("that of the snapshot {latest} (move it away if it was copied here)")
        }
        _ => return Ok(()),
    };
    let reason = format!(
        "{election} is below {what}: either this file was restored from an older backup, or \
         that batch is damaged{BEFORE_ADVICE}{LEAVE}"
    );
    let path = log_dir.join(quorum_state::FILE_NAME);
    Err(StorageError::unreadable(&path, "leaderEpoch", reason))
}

/// The latest epoch that a directory has records of.
pub(crate) fn last_epoch(
    epochs: &[(Epoch, Offset)],
    latest: Option<OffsetAndEpoch>,
) -> Option<Epoch> {
    epochs.last().map(|(last, _)| *last).max(latest.map(|latest| latest.epoch))
}

pub(crate) const LOCK_FILE: &str = ".lock";

pub(crate) fn lock<F: FileSystem>(fs: &F, dir: &Path) -> Result<F::Lock, StorageError> {
    let path = dir.join(LOCK_FILE);
    let lock = fs.lock(&path).map_err(StorageError::io("lock", &path))?;
    lock.ok_or(StorageError::Locked { path })
}

/// Reads `meta.properties`, or says what the directory is instead.
fn check_formatted<F: FileSystem>(
    fs: &F,
    dir: &Path,
    node: NodeId,
) -> Result<MetaProperties, StorageError> {
    let path = dir.join(meta_properties::FILE_NAME);
    let meta = read_identity(fs, dir)?;
    if meta.node != node {
        return Err(StorageError::Foreign {
            path,
            field: "node.id",
            found: meta.node.to_string(),
            expected: node.to_string(),
            next: term(
                "this is another node's directory; correct node.id or metadata.log.dir in the configuration",
                "this is another node's directory; correct the node id or the path",
            ),
        });
    }
    Ok(meta)
}

/// Reads the identity of a directory whose format or installation is complete.
pub(crate) fn read_identity<F: FileSystem>(
    fs: &F,
    dir: &Path,
) -> Result<MetaProperties, StorageError> {
    crate::reseed::check_finished(fs, dir)?;
    meta_properties::read(fs, dir)?.ok_or_else(|| not_formatted(fs, dir))
}

/// Lists a directory in arbitrary order. A missing directory is empty.
pub(crate) fn list_if_there<F: FileSystem>(
    fs: &F,
    dir: &Path,
) -> Result<Vec<String>, StorageError> {
    match fs.list(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(StorageError::io("list", dir)),
    }
}

fn not_formatted<F: FileSystem>(fs: &F, dir: &Path) -> StorageError {
    let (own, log) = match (list_if_there(fs, dir), list_if_there(fs, &dir.join(LOG_DIR))) {
        (Ok(own), Ok(log)) => (own, log),
        (Err(error), _) | (_, Err(error)) => return error,
    };
    let bootstrap = crate::checkpoint::file_name(crate::checkpoint::BOOTSTRAP);
    let has_state = |name: &&String| {
        let is_snapshot = name.ends_with(".checkpoint") && **name != bootstrap;
        is_snapshot || name.ends_with(".log") || *name == quorum_state::FILE_NAME
    };
    let dir = dir.to_owned();
    if let Some(name) = log.iter().find(has_state) {
        let next = match crate::last_identity(fs, &dir) {
            Ok(Some(_)) => term(
                "a node has run here; `quorate format --no-initial-controllers --ignore-formatted` \
                 with its cluster id restores that file and keeps the log",
                "a node has run here; keep the directory, and join the other voters from an empty one",
            ),
            _ => LEAVE,
        };
        return StorageError::HalfFormatted { dir, found: format!("{LOG_DIR}/{name}"), next };
    }
    let leftover = own.iter().find(|name| *name == BOOTSTRAP_FILE || *name == LOG_DIR);
    if let Some(name) = leftover {
        return StorageError::HalfFormatted {
            dir,
            found: name.clone(),
            next: term(
                "formatting did not finish; run `quorate format` again",
                "formatting did not finish; format the directory again",
            ),
        };
    }
    StorageError::Unformatted { dir }
}
