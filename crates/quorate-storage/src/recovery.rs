//! Recovery: turns the files that a crash left into a log without gaps.
//!
//! Every batch of every segment is read. The log ends before the first batch that is damaged,
//! leaves a gap in the offsets or has an impossible epoch, unless a snapshot covers that batch. If
//! the log does not reach the latest snapshot, the snapshot replaces it, which completes an
//! interrupted install.
//!
//! A start uses the modules in this order. [`verify`](crate::verify) shares the first six.
//!
//! | Module | Job |
//! |---|---|
//! | [`evidence`] | Reads the small files that record which data was durable |
//! | [`file_names`] | Finds the segments, rejects invalid names and removes leftover files |
//! | [`snapshots`] | Selects the snapshots, and compares them with the log |
//! | [`scanned_log`] | Reads the segments up to the first damage |
//! | [`epochs`] | Checks the epoch of each batch |
//! | [`plan`] | Decides which data to keep, and whether synced data was lost |
//! | [`truncation`] | Quarantines and truncates the damaged part of the log |
//! | [`indexes`] | Rebuilds the index files and `leader-epoch-checkpoint` |
//!
//! Differs from Kafka, which checks neither offsets nor epochs. Without an index file it truncates one
//! segment but keeps the later ones, which leaves a gap in the log.

use std::path::Path;

use quorate_core::io::ElectionState;
use quorate_core::{Epoch, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_wire::control::ControlRecord;

use crate::checkpoint::{self, Checkpoint};
use crate::commit::Committer;
use crate::error::StorageError;
use crate::fs::{FileSystem, OpenHow};
use crate::last_run::{self, LastRun};
use crate::log::{Log, RollLimits, replace_segments};
use crate::meta_properties::MetaProperties;
use crate::quorum_state::sealed::StoredElection;
use crate::segment::Segment;
use crate::snapshot::{Snapshot, Snapshots};
use crate::store::LOG_DIR;
use crate::synced::SyncedFile;
use crate::{quarantine, quorum_state, removed, repair};

mod epochs;
mod evidence;
mod file_names;
mod indexes;
mod note;
mod plan;
mod scanned_log;
mod snapshots;
mod truncation;

pub(crate) use epochs::EpochEvidence;
pub(crate) use evidence::Evidence;
pub(crate) use file_names::check_names;
pub use note::Note;
pub(crate) use plan::RecoveryPlan;
pub(crate) use scanned_log::{LogDamage, ScannedLog, TrailingZeros};
pub(crate) use snapshots::SnapshotSet;

/// The result of recovery. [`Opened`](crate::Opened) describes the fields.
#[derive(Debug)]
pub(crate) struct Recovered<F: FileSystem> {
    pub(crate) committer: Committer<F>,
    pub(crate) election: Option<ElectionState>,
    pub(crate) log_start: Offset,
    pub(crate) epochs: Vec<(Epoch, Offset)>,
    pub(crate) control: Vec<(Offset, ControlRecord)>,
    pub(crate) leader_changes: Vec<(Offset, ControlRecord)>,
    pub(crate) snapshots: Vec<Snapshot>,
    pub(crate) snapshot_control: Vec<ControlRecord>,
    pub(crate) bootstrap: Option<Checkpoint>,
    pub(crate) removed_at: Option<Offset>,
    pub(crate) notes: Vec<Note>,
}

/// Recovers the log of the data directory `data_dir`, which the caller has locked.
///
/// The order of the steps is safe for a crash at any point. A directory that is refused loses no
/// record and no snapshot.
pub(crate) fn recover<F: FileSystem>(
    fs: &F,
    data_dir: &Path,
    limits: RollLimits,
    meta: &MetaProperties,
    evidence: &Evidence,
) -> Result<Recovered<F>, StorageError> {
    // 1. Read the directory, and refuse it or plan its recovery.
    let dir = &data_dir.join(LOG_DIR);
    let removed_at = removed::read(fs, dir)?;
    let names = repair::names(fs, dir)?;
    let files = Snapshots::new(fs.clone(), dir);
    let mut plan = RecoveryPlan::new(fs, dir, &names, evidence, OpenHow::Write)?;
    let latest = plan.snapshots.latest();
    // Any snapshot includes the records of the bootstrap checkpoint.
    let bootstrap = match latest {
        None => {
            checkpoint::read(fs, &files.path(checkpoint::BOOTSTRAP)).map_err(checkpoint::needed)?
        }
        Some(_) => None,
    };
    file_names::remove_leftovers(fs, dir, &names, &plan.bases)?;

    // 2. Record a new identity and any loss, before the signs of the loss are removed.
    if let Some(run) = evidence.last_run.as_ref().filter(|run| run.meta != *meta) {
        // The proof must hold for `quorate-synced` both before and after it gets the new identity.
        let run = LastRun { meta: meta.clone(), previous: run.meta.directory, ..run.clone() };
        last_run::write(fs, dir, &run)?;
    }
    if let Some(repair) = plan.log_repair().filter(|_| plan.repair != evidence.marker) {
        repair::write_marker(fs, dir, repair)?;
    }

    // 3. If a snapshot covers the damage, quarantine the start of the log and begin again.
    if let Some(covered) = &plan.covered {
        let note = truncation::quarantine_prefix(fs, dir, &plan.bases, covered, plan.log.start)?;
        drop(plan);
        let evidence = Evidence::read(fs, dir, Some(meta))?;
        let mut recovered = recover(fs, data_dir, limits, meta, &evidence)?;
        recovered.notes.push(note);
        return Ok(recovered);
    }

    // 4. Quarantine the unusable files, and truncate the log at the damage.
    for base in plan.orphans.iter().rev() {
        quarantine::segment(fs, dir, *base)?;
    }
    if plan.is_election_damaged && !matches!(evidence.election, StoredElection::Missing) {
        quarantine::tail(fs, &dir.join(quorum_state::FILE_NAME), 0)?;
    }
    let removed_at = match removed_at {
        None => record_removal(fs, dir, meta, &plan)?,
        recorded => recorded,
    };
    for (id, error) in &plan.snapshots.damaged {
        quarantine::snapshot(fs, dir, *id)?;
        plan.notes.push(Note::quarantined_snapshot(files.path(*id), error));
    }
    let synced = plan.synced(evidence);
    let checkpointed = indexes::rebuild_epoch_checkpoint(fs, dir, &mut plan)?;
    truncation::truncate(fs, dir, evidence, &mut plan)?;

    // 5. Complete an interrupted install, or create the first segment. Rebuild the indexes.
    if let Some((id, reason)) = plan.replacement.take() {
        // The snapshot may end below the synced position of the log that it replaces.
        SyncedFile::create(fs, data_dir, meta, synced.clone())?;
        plan.notes.push(Note::new(files.path(id), reason));
        replace_log(fs, dir, id, &mut plan)?;
    }
    if plan.log.segments.is_empty() {
        plan.log.segments.push(Segment::create(fs, dir, Offset::ZERO)?);
        fs.sync_dir(dir).map_err(StorageError::io("sync", dir))?;
    }
    files.remove_below(plan.log.start)?;
    indexes::rebuild_segment_indexes(fs, dir, &plan.log.segments)?;

    // 6. Write `quorate-synced`, and only then `quorum-state`: a checksum in that file declares
    // the synced position to be current.
    let control = plan.log.control_since(latest);
    let leader_changes = plan.log.leader_changes();
    let ScannedLog { start, segments, epochs, .. } = plan.log;
    let log = Log::new(fs.clone(), dir.to_owned(), limits, segments, epochs.clone(), checkpointed)
        .after_snapshot(latest);
    let mut committer =
        Committer::new(log, SyncedFile::create(fs, data_dir, meta, synced)?, plan.repair);
    let has_valid_checksum = matches!(evidence.election, StoredElection::Sealed(..))
        && !plan.is_election_damaged
        && !evidence.is_election_restored;
    if let Some(state) = plan.election.clone().filter(|_| !has_valid_checksum) {
        committer.write_election(state)?;
    }
    committer.record_run(meta.clone(), evidence.last_run.as_ref())?;
    Ok(Recovered {
        committer,
        election: plan.election,
        log_start: start,
        epochs,
        control,
        leader_changes,
        snapshots: plan.snapshots.kept,
        snapshot_control: plan.snapshots.control,
        bootstrap,
        removed_at,
        notes: plan.notes,
    })
}

/// Writes `removed-voter` if the latest snapshot removes this replica from the voters. Returns the
/// recorded offset.
fn record_removal<F: FileSystem>(
    fs: &F,
    dir: &Path,
    meta: &MetaProperties,
    plan: &RecoveryPlan<F>,
) -> Result<Option<Offset>, StorageError> {
    let me = ReplicaKey::new(meta.node, meta.directory);
    let files = Snapshots::new(fs.clone(), dir);
    if let Some(id) = plan.snapshots.latest()
        && (plan.replacement.is_some() || plan.log.may_remove(me, id.offset))
        && plan.snapshots.removes(me, plan.election.as_ref(), &files, &plan.log)?
    {
        let removed_at = Some(Offset(id.offset.0 - 1));
        removed::write(fs, dir, removed_at)?;
        return Ok(removed_at);
    }
    Ok(None)
}

/// Replaces the log with an empty one that starts at the snapshot `id`.
fn replace_log<F: FileSystem>(
    fs: &F,
    dir: &Path,
    id: OffsetAndEpoch,
    plan: &mut RecoveryPlan<F>,
) -> Result<(), StorageError> {
    let bases: Vec<Offset> = plan.log.segments.iter().map(|segment| segment.base).collect();
    plan.log = ScannedLog::starting_at(id.offset);
    plan.log.segments.push(replace_segments(fs, dir, &bases, id.offset)?);
    plan.snapshots.kept.retain(|snapshot| snapshot.id == id);
    Ok(())
}
