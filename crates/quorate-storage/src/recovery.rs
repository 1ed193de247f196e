//! Recovery: from whatever a crash left to a log without holes.
//!
//! Every batch of every segment is read. The log ends before the first batch that is damaged, leaves
//! a gap in the offsets or has an impossible epoch, unless a snapshot covers that batch. If the log
//! does not reach the latest snapshot, the snapshot replaces it, which completes an interrupted
//! install.
//!
//! `survey` decides whether synced data was lost. This file applies the result in an order that is
//! safe at every crash: the repair marker, the quarantine, the truncation, and `quorate-synced`.
//!
//! Differs from Kafka: it checks neither offsets nor epochs, and without an index file it cuts one segment but
//! keeps the later ones, so that the log has a hole.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use quorate_core::io::ElectionState;
use quorate_core::{Epoch, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_wire::batch::HEADER_LEN;
use quorate_wire::control::ControlRecord;

use crate::checkpoint::{self, Checkpoint};
use crate::commit::Committer;
use crate::epoch_checkpoint;
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::last_run::{self, LastRun};
use crate::log::{Log, RollLimits, add_epoch, replace_segments, write_index};
use crate::log_files::MAX_RETRIES;
use crate::meta_properties::MetaProperties;
use crate::quarantine;
use crate::quorum_state::sealed::StoredElection;
use crate::removed;
use crate::repair;
use crate::scan::{LogBatch, Scan, find_batch, zeros_from};
use crate::segment::{self, BatchPlace, Segment};
use crate::small_file;
use crate::snapshot::{Snapshot, Snapshots, remove_if_there};
use crate::store::{LOG_DIR, last_epoch};
use crate::synced::{Synced, SyncedFile};

mod epochs;
mod evidence;
mod snapshots;
mod survey;

pub(crate) use epochs::Witness;
use epochs::{EpochCheck, Opening};
pub(crate) use evidence::Evidence;
pub(crate) use snapshots::Standing;
use survey::Covered;
pub(crate) use survey::Survey;

/// An anomaly found during recovery that does not prevent the store from opening.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The file.
    pub path: PathBuf,
    /// The byte position, where applicable.
    pub position: u64,
    /// The anomaly and the action taken.
    pub reason: String,
    /// The number of bytes truncated from this file and later ones.
    pub bytes_lost: u64,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, position {}: {}", self.path.display(), self.position, self.reason)?;
        if self.bytes_lost > 0 {
            write!(f, "; the log is truncated there by {} bytes", self.bytes_lost)?;
        }
        Ok(())
    }
}

impl Note {
    /// Whether damaged data was quarantined.
    pub fn is_damage(&self) -> bool {
        self.reason.contains(" .damaged file")
    }

    fn odd(path: PathBuf, reason: impl ToString) -> Note {
        Note { path, position: 0, reason: reason.to_string(), bytes_lost: 0 }
    }

    fn zeros(Zeros { path, position, len, .. }: Zeros) -> Note {
        let reason = format!(
            "{len} zero bytes follow the last batch and were truncated; preallocation or a \
             power cut leaves them when a node does not stop cleanly"
        );
        Note { path, position, reason, bytes_lost: 0 }
    }

    /// This snapshot is damaged, and was set aside.
    fn set_aside(path: PathBuf, error: &StorageError) -> Note {
        let (position, found) = match error {
            StorageError::Corrupt { position, reason, .. } => (*position, reason.clone()),
            error => (0, error.to_string()),
        };
        let reason =
            format!("{found}; the snapshot was quarantined as a .damaged file: check the disk");
        Note { path, position, reason, bytes_lost: 0 }
    }

    pub(crate) fn no_election(log_dir: &Path, last: Epoch) -> Note {
        let reason = format!(
            "is missing, though the log has epoch {last}: if it was removed, this replica may have \
             forgotten a vote"
        );
        Note::odd(log_dir.join(crate::quorum_state::FILE_NAME), reason)
    }
}

/// A log that was recovered.
#[derive(Debug)]
pub(crate) struct Recovered<F: FileSystem> {
    pub(crate) committer: Committer<F>,
    pub(crate) election: Option<ElectionState>,
    pub(crate) log_start: Offset,
    pub(crate) epochs: Vec<(Epoch, Offset)>,
    /// Of the log, from the end of the latest snapshot on.
    pub(crate) control: Vec<(Offset, ControlRecord)>,
    pub(crate) last_leader_change: Option<(Offset, ControlRecord)>,
    /// Ascending.
    pub(crate) snapshots: Vec<Snapshot>,
    /// The KRaftVersion and Voters records of the latest.
    pub(crate) snapshot_control: Vec<ControlRecord>,
    /// The 0-0 checkpoint, unless there is a snapshot.
    pub(crate) bootstrap: Option<Checkpoint>,
    pub(crate) removed_at: Option<Offset>,
    pub(crate) notes: Vec<Note>,
}

/// Recovers the log in this directory, which nobody else may have open. Whatever is refused is refused before a record
/// or a snapshot goes.
pub(crate) fn recover<F: FileSystem>(
    fs: &F,
    data_dir: &Path,
    limits: RollLimits,
    meta: &MetaProperties,
    evidence: &Evidence,
) -> Result<Recovered<F>, StorageError> {
    let dir = &data_dir.join(LOG_DIR);
    let mut removed_at = removed::read(fs, dir)?;
    let names = repair::names(fs, dir)?;
    let files = Snapshots::new(fs.clone(), dir);
    let survey = Survey::new(fs, dir, &names, evidence, OpenHow::Write)?;
    // Where there is a snapshot, what a formatter wrote has long been read, and is in it.
    let bootstrap = match survey.standing.latest() {
        None => {
            checkpoint::read(fs, &files.path(checkpoint::BOOTSTRAP)).map_err(checkpoint::needed)?
        }
        Some(_) => None,
    };
    remove_leftovers(fs, dir, &names, &survey.bases)?;
    if let Some(run) = evidence.last_run.as_ref().filter(|run| run.meta != *meta) {
        // The proof must hold for `quorate-synced` both before and after it gets the new identity.
        let run = LastRun { meta: meta.clone(), previous: run.meta.directory, ..run.clone() };
        last_run::write(fs, dir, &run)?;
    }
    if let Some(repair) = survey.damage().filter(|_| survey.repair != evidence.marker) {
        repair::write_marker(fs, dir, repair)?;
    }
    if let Some(covered) = &survey.covered {
        let note = drop_prefix(fs, dir, &survey.bases, covered, survey.found.start)?;
        drop(survey);
        let evidence = Evidence::read(fs, dir, Some(meta))?;
        let mut recovered = recover(fs, data_dir, limits, meta, &evidence)?;
        recovered.notes.push(note);
        return Ok(recovered);
    }
    for base in survey.orphans.iter().rev() {
        quarantine::segment(fs, dir, *base)?;
    }
    if survey.is_election_damaged && !matches!(evidence.election, StoredElection::Missing) {
        quarantine::tail(fs, &dir.join(crate::quorum_state::FILE_NAME), 0)?;
    }
    let synced = Synced {
        log: survey.extent(),
        election: survey.election.clone(),
        election_sequence: evidence.election_sequence(),
        is_under_repair: survey.damage().is_some(),
        are_votes_unknown: survey.repair.is_some() && survey.damage().is_none(),
    };
    let is_torn = survey.is_torn(evidence);
    let is_sealed = matches!(evidence.election, StoredElection::Sealed(..))
        && !survey.is_election_damaged
        && !evidence.is_election_restored;
    let Survey { bases, mut standing, mut found, replacement, election, repair, mut notes, .. } =
        survey;
    let me = ReplicaKey::new(meta.node, meta.directory);
    if let (Some(id), None) = (standing.latest(), removed_at)
        && (replacement.is_some() || found.may_remove(me, id.offset))
        && standing.removes(me, election.as_ref(), &files, &found)?
    {
        removed_at = Some(Offset(id.offset.0 - 1));
        removed::write(fs, dir, removed_at)?;
    }
    for (id, error) in &standing.damaged {
        quarantine::snapshot(fs, dir, *id)?;
        notes.push(Note::set_aside(files.path(*id), error));
    }
    let checkpointed = match &replacement {
        Some(_) => empty_checkpoint(fs, dir)?,
        None => repair_checkpoint(fs, dir, &found, standing.latest(), &mut notes)?,
    };
    notes.extend(std::mem::take(&mut found.zeros).into_iter().map(Note::zeros));
    cut(fs, dir, &bases, &mut found, is_torn, &mut notes)?;
    if let Some((id, why)) = replacement {
        // The snapshot may end below the synced position of the log that it replaces.
        SyncedFile::create(fs, data_dir, meta, synced.clone())?;
        notes.push(Note::odd(files.path(id), why));
        let bases: Vec<Offset> = found.segments.iter().map(|segment| segment.base).collect();
        found = Found::starting_at(id.offset);
        found.segments.push(replace_segments(fs, dir, &bases, id.offset)?);
        standing.kept.retain(|snapshot| snapshot.id == id);
    }
    if found.segments.is_empty() {
        found.segments.push(Segment::create(fs, dir, Offset::ZERO)?);
        fs.sync_dir(dir).map_err(StorageError::io("sync", dir))?;
    }
    files.remove_below(found.start)?;
    for segment in &found.segments {
        let path = segment::path(dir, segment.base, segment::INDEX);
        repair_index(fs, &path, &segment.index_content())?;
        let path = segment::path(dir, segment.base, segment::TIME_INDEX);
        repair_index(fs, &path, &segment.time_index_content())?;
    }
    let since = standing.latest().map_or(Offset::ZERO, |latest| latest.offset);
    let Found { start, segments, epochs, mut control, .. } = found;
    let is_change = |record: &ControlRecord| matches!(record, ControlRecord::LeaderChange(_));
    let last_leader_change = control.iter().rfind(|(_, record)| is_change(record)).cloned();
    control.retain(|(offset, record)| *offset >= since && !is_change(record));
    let log = Log::new(fs.clone(), dir.to_owned(), limits, segments, epochs.clone(), checkpointed)
        .after_snapshot(standing.latest());
    let mut committer =
        Committer::new(log, SyncedFile::create(fs, data_dir, meta, synced)?, repair);
    // Last: a checksum in `quorum-state` declares the synced position to be current.
    if let Some(state) = election.clone().filter(|_| !is_sealed) {
        committer.write_election(state)?;
    }
    committer.record_run(meta.clone(), evidence.last_run.as_ref())?;
    Ok(Recovered {
        committer,
        election,
        log_start: start,
        epochs,
        control,
        last_leader_change,
        snapshots: standing.kept,
        snapshot_control: standing.control,
        bootstrap,
        removed_at,
        notes,
    })
}

/// Quarantines the log below `start`. Recovery after a crash in here finds the same start.
fn drop_prefix<F: FileSystem>(
    fs: &F,
    dir: &Path,
    bases: &[Offset],
    covered: &Covered,
    start: Offset,
) -> Result<Note, StorageError> {
    let path = |base| segment::path(dir, base, segment::LOG);
    if let Some((base, position)) = covered.split {
        quarantine::copy(fs, &path(base), position, &path(start))?;
    }
    for base in bases.iter().filter(|base| **base < start) {
        quarantine::segment(fs, dir, *base)?;
    }
    let Cut { base, position, reason } = &covered.damage;
    let reason = format!(
        "{reason}; a snapshot covers the damage, so the log below offset {start} was quarantined \
         in .damaged files: check the disk"
    );
    Ok(Note { path: path(*base), position: *position, reason, bytes_lost: 0 })
}

/// Finds the segments, and refuses names that cannot be. Changes nothing.
pub(crate) fn check_names(
    dir: &Path,
    names: &[String],
    notes: &mut Vec<Note>,
) -> Result<Vec<Offset>, StorageError> {
    let mut bases = Vec::new();
    for name in names {
        let path = dir.join(name);
        if let Some(id) = checkpoint::parse_file_name(name) {
            // Whatever a snapshot contains was written in an epoch, and epochs begin at 1.
            if id != checkpoint::BOOTSTRAP && (id.offset < Offset(1) || id.epoch < Epoch(1)) {
                let reason =
                    "the name is not a valid snapshot id; move the file out of the directory";
                return Err(StorageError::unreadable(&path, "name", reason));
            }
        } else if name.contains(".checkpoint") && !is_leftover_checkpoint(name) {
            notes
                .push(Note::odd(path, "is not a valid checkpoint name, and Kafka would not start"));
        } else if name.ends_with(".swap") && name != repair::MARKER_FILE {
            let reason = "this file belongs to log compaction, but the metadata log is never compacted; \
             move it out of the directory";
            return Err(StorageError::unreadable(&path, "name", reason));
        } else if let Some((base, segment::LOG)) = segment::parse_name(name) {
            bases.push(base);
        }
    }
    Ok(bases)
}

/// `…-….checkpoint.deleted` and `…-…-….checkpoint.part`.
fn is_leftover_checkpoint(name: &str) -> bool {
    let Some((id, suffix)) = name.split_once(".checkpoint.") else { return false };
    let id = id.get(..31).unwrap_or("");
    matches!(suffix, "deleted" | "part")
        && checkpoint::parse_file_name(&format!("{id}.checkpoint")).is_some()
}

/// Removes what Kafka removes at its start: unfinished and deleted files, indexes without a log.
fn remove_leftovers<F: FileSystem>(
    fs: &F,
    dir: &Path,
    names: &[String],
    bases: &[Offset],
) -> Result<(), StorageError> {
    let tmp = [
        crate::quorum_state::FILE_NAME,
        epoch_checkpoint::FILE_NAME,
        crate::partition_metadata::FILE_NAME,
        removed::FILE_NAME,
        last_run::FILE_NAME,
        repair::MARKER_FILE,
        quarantine::COPY,
    ];
    for name in names {
        let is_orphan = match segment::parse_name(name) {
            Some((base, segment::INDEX | segment::TIME_INDEX)) => {
                bases.binary_search(&base).is_err()
            }
            _ => false,
        };
        let is_tmp = name.strip_suffix(".tmp").is_some_and(|name| tmp.contains(&name));
        let is_deleted = name.ends_with(".cleaned")
            || name.ends_with(".deleted")
                && !name.contains(".checkpoint")
                && name != last_run::FILE_NAME;
        if is_orphan || is_tmp || is_deleted || is_leftover_checkpoint(name) {
            remove_if_there(fs, &dir.join(name))?;
        }
    }
    Ok(())
}

/// What reading the segments has found so far.
#[derive(Debug)]
pub(crate) struct Found<F: FileSystem> {
    start: Offset,
    segments: Vec<Segment<F>>,
    pub(crate) epochs: Vec<(Epoch, Offset)>,
    control: Vec<(Offset, ControlRecord)>,
    epoch_check: EpochCheck,
    /// What ends a segment and is no batch.
    pub(crate) zeros: Vec<Zeros>,
    /// Where the log is no longer good and why. Nothing is read after that.
    pub(crate) cut: Option<Cut>,
    /// The cut is at a valid batch or segment that is out of order.
    is_out_of_order: bool,
    /// The epoch of the record before the start, where a snapshot tells.
    epoch_before: Option<Epoch>,
    /// Offsets at which a snapshot ends, and no batch so far does.
    unaligned: BTreeSet<Offset>,
    /// The entries of `epochs` that consist of one batch.
    single_batch_epochs: Vec<(Epoch, Offset)>,
    batches: u64,
    /// The offset of a batch whose epoch is known to be wrong.
    altered: Option<Offset>,
    /// The segment and position of the first batch, if the log starts inside a segment.
    split: Option<(Offset, u64)>,
}

/// The end of a segment, if that is zeros.
#[derive(Clone, Debug)]
pub(crate) struct Zeros {
    pub(crate) path: PathBuf,
    pub(crate) position: u64,
    /// The log end there.
    pub(crate) end: Offset,
    pub(crate) len: u64,
}

#[derive(Debug)]
pub(crate) struct Cut {
    /// In the segment that begins here.
    pub(crate) base: Offset,
    pub(crate) position: u64,
    pub(crate) reason: String,
}

/// Why a whole batch with the right CRC cannot be the next one.
enum Misfit {
    Offset(String),
    Epoch(String),
}

impl<F: FileSystem> Found<F> {
    /// Nothing yet of a log whose first segment begins here.
    pub(crate) fn starting_at(start: Offset) -> Found<F> {
        Found {
            start,
            segments: Vec::new(),
            epochs: Vec::new(),
            control: Vec::new(),
            epoch_check: EpochCheck::default(),
            zeros: Vec::new(),
            cut: None,
            is_out_of_order: false,
            epoch_before: None,
            unaligned: BTreeSet::new(),
            single_batch_epochs: Vec::new(),
            batches: 0,
            altered: None,
            split: None,
        }
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut.is_some()
    }

    /// Where the log begins.
    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// The log end, as far as the log is good.
    pub(crate) fn end(&self) -> Offset {
        self.segments.last().map_or(self.start, |segment| segment.end)
    }

    fn last_epoch(&self, snapshot: Option<OffsetAndEpoch>) -> Option<Epoch> {
        last_epoch(&self.epochs, snapshot)
    }

    /// Whether there is a segment, and nothing but whole batches.
    fn ends_cleanly(&self) -> bool {
        !self.segments.is_empty() && !self.is_cut() && self.zeros.is_empty()
    }

    /// Reads these segments up to the first damage.
    fn read(
        mut self,
        fs: &F,
        dir: &Path,
        bases: &[Offset],
        how: OpenHow,
    ) -> Result<Found<F>, StorageError> {
        for base in bases {
            if !self.is_cut() {
                self.read_segment(fs, dir, *base, how, &mut |_, _| ())?;
            }
        }
        Ok(self)
    }

    /// Reads the next segment, up to where it is no longer good. `seen` gets every batch that is.
    pub(crate) fn read_segment(
        &mut self,
        fs: &F,
        dir: &Path,
        base: Offset,
        how: OpenHow,
        seen: &mut dyn FnMut(&Path, &LogBatch),
    ) -> Result<(), StorageError> {
        let end = self.end();
        if base != end {
            let reason = format!("the segment before it ends at offset {end}");
            self.cut = Some(Cut { base, position: 0, reason });
            self.is_out_of_order = true;
            return Ok(());
        }
        let (name, first) = self.split.filter(|_| base == self.start).unwrap_or((base, 0));
        let path = segment::path(dir, name, segment::LOG);
        let file = fs.open(&path, how).map_err(StorageError::io("open", &path))?;
        if how == OpenHow::Write {
            // What is found now is relied on from here, so it must be what the medium has: a process before this one may
            // have been killed before its sync, or have seen it fail, after which the cache shows what was lost.
            file.sync_data().map_err(StorageError::io("sync", &path))?;
            file.drop_cache().map_err(StorageError::io("read", &path))?;
        }
        let size = file.size().map_err(StorageError::io("read", &path))?;
        let mut segment = Segment::<F>::new(base, file);
        segment.size = first;
        let file = segment.open_file();
        let mut scan = Scan::new(&*file, &path, first, size);
        let written = zeros_from(&*file, &path, 0, size)?;
        let mut retries = 0;
        loop {
            let position = segment.size;
            if position >= written {
                self.end_with_zeros(&segment, &path, size, how)?;
                break;
            }
            let reason = match scan.next() {
                Ok(None) => break,
                Ok(Some(batch)) => {
                    let records = scan.control_records(&batch)?;
                    let added = self.add_batch(&mut segment, &batch, records);
                    self.is_out_of_order = added.is_err();
                    match added {
                        Ok(()) => {
                            seen(&path, &batch);
                            continue;
                        }
                        Err(Misfit::Offset(reason)) => reason,
                        Err(Misfit::Epoch(reason)) => {
                            self.cut_epoch(segment, position, reason);
                            return Ok(());
                        }
                    }
                }
                // Beside a writer this part may have been written since it was read.
                Err(StorageError::Corrupt { .. })
                    if how == OpenHow::Read
                        && scan.has_changed(
                            file.size().map_err(StorageError::io("read", &path))?,
                        )? =>
                {
                    retries += 1;
                    // Its writer is faster than this reader.
                    if retries == MAX_RETRIES {
                        break;
                    }
                    continue;
                }
                Err(StorageError::Corrupt { reason, .. }) => reason,
                Err(error) => return Err(error),
            };
            self.cut = Some(Cut { base, position, reason });
            break;
        }
        segment::push(&mut self.segments, segment);
        Ok(())
    }

    /// What is behind the last batch of this segment is zeros, if anything: room for more.
    fn end_with_zeros(
        &mut self,
        segment: &Segment<F>,
        path: &Path,
        size: u64,
        how: OpenHow,
    ) -> Result<(), StorageError> {
        let (position, end) = (segment.size, segment.end);
        if position < size {
            if how == OpenHow::Write {
                let file = segment.open_file();
                file.set_len(position).map_err(StorageError::io("cut", path))?;
                file.sync_data().map_err(StorageError::io("sync", path))?;
            }
            self.zeros.push(Zeros { path: path.to_owned(), position, end, len: size - position });
        }
        Ok(())
    }

    /// Takes the next batch, or says why it cannot be the next one.
    fn add_batch(
        &mut self,
        segment: &mut Segment<F>,
        batch: &LogBatch,
        records: Vec<(Offset, ControlRecord)>,
    ) -> Result<(), Misfit> {
        let (base, end) = (batch.base(), batch.end());
        if base != segment.end {
            let reason = format!("the batch begins at offset {base}, not {}", segment.end);
            return Err(Misfit::Offset(reason));
        }
        if end.0 - segment.base.0 > i64::from(i32::MAX) {
            let reason = format!("offset {end} is too far from the segment's base offset");
            return Err(Misfit::Offset(reason));
        }
        if self.altered == Some(base) {
            let reason = format!("the batch's epoch has changed to {}", batch.epoch());
            return Err(Misfit::Offset(reason));
        }
        let opens = matches!(records.first(), Some((_, ControlRecord::LeaderChange(_))));
        let last = self.epochs.last().map(|(last, _)| *last);
        let before = last.or(self.epoch_before).unwrap_or_default();
        self.epoch_check.add(before, batch.epoch(), base, opens).map_err(Misfit::Epoch)?;
        self.batches += 1;
        if last == Some(batch.epoch()) {
            self.single_batch_epochs.pop_if(|(epoch, _)| *epoch == batch.epoch());
        } else {
            self.single_batch_epochs.push((batch.epoch(), base));
        }
        self.epoch_check.opening = (opens || before != batch.epoch()).then_some(Opening {
            segment: segment.base,
            offset: base,
            position: batch.position(),
        });
        add_epoch(&mut self.epochs, batch.epoch(), base);
        self.unaligned.remove(&end);
        self.control.extend(records.into_iter().filter(|(_, record)| {
            use ControlRecord::{KRaftVersion, LeaderChange, Voters};
            matches!(record, KRaftVersion(_) | Voters(_) | LeaderChange(_))
        }));
        segment.add(BatchPlace {
            end,
            max_timestamp: batch.batch().max_timestamp(),
            position: batch.position(),
            len: batch.bytes().len() as u64,
        });
        Ok(())
    }
}

/// Truncates the log at the damage, durably, later segments first. Quarantines everything that is
/// removed, except a torn tail without a readable batch.
fn cut<F: FileSystem>(
    fs: &F,
    dir: &Path,
    bases: &[Offset],
    found: &mut Found<F>,
    is_torn: bool,
    notes: &mut Vec<Note>,
) -> Result<(), StorageError> {
    let Some(Cut { base, position, mut reason }) = found.cut.take() else { return Ok(()) };
    let kept: BTreeSet<Offset> = found.segments.iter().map(|segment| segment.base).collect();
    let mut bytes_lost = 0;
    let gone: Vec<Offset> = bases.iter().copied().filter(|base| !kept.contains(base)).collect();
    for base in gone.iter().rev() {
        let path = segment::path(dir, *base, segment::LOG);
        let file = fs.open(&path, OpenHow::Read).map_err(StorageError::io("open", &path))?;
        let size = file.size().map_err(StorageError::io("read", &path))?;
        bytes_lost += written_to(&file, &path, 0, size)?;
        quarantine::segment(fs, dir, *base)?;
    }
    let mut is_quarantined = !gone.is_empty();
    if let Some(segment) = found.segments.iter().find(|segment| segment.base == base) {
        let (path, file) = (segment::path(dir, base, segment::LOG), segment.open_file());
        let size = file.size().map_err(StorageError::io("read", &path))?;
        bytes_lost += written_to(&*file, &path, position, size)? - position;
        if !is_torn || find_batch(&*file, &path, position..size, None)?.is_some() {
            quarantine::tail(fs, &path, position)?;
            is_quarantined = true;
        }
        file.set_len(position).map_err(StorageError::io("truncate", &path))?;
        file.sync_data().map_err(StorageError::io("sync", &path))?;
    }
    if is_quarantined {
        reason.push_str("; the rest was quarantined in .damaged files");
    }
    notes.push(Note { path: segment::path(dir, base, segment::LOG), position, reason, bytes_lost });
    Ok(())
}

/// Where that ends which was written from this position on: room for more does not count, but whoever ends with a few
/// zeros may have written them.
pub(crate) fn written_to<F: File>(
    file: &F,
    path: &Path,
    position: u64,
    size: u64,
) -> Result<u64, StorageError> {
    let zeros = zeros_from(file, path, position, size)?;
    Ok(if size - zeros < HEADER_LEN as u64 { size } else { zeros })
}

/// Makes sure that `leader-epoch-checkpoint` names no epoch at all. Returns what it says then.
fn empty_checkpoint<F: FileSystem>(
    fs: &F,
    dir: &Path,
) -> Result<Vec<(Epoch, Offset)>, StorageError> {
    if epoch_checkpoint::read(fs, dir)? != Ok(Vec::new()) {
        let content = epoch_checkpoint::format(&[]);
        small_file::replace(fs, &epoch_checkpoint::path(dir), content.as_bytes())?;
    }
    Ok(Vec::new())
}

/// Makes sure that `leader-epoch-checkpoint` names no epoch that the log does not have. Returns what it
/// says then.
fn repair_checkpoint<F: FileSystem>(
    fs: &F,
    dir: &Path,
    found: &Found<F>,
    snapshot: Option<OffsetAndEpoch>,
    notes: &mut Vec<Note>,
) -> Result<Vec<(Epoch, Offset)>, StorageError> {
    let (path, epochs) = (epoch_checkpoint::path(dir), &found.epochs);
    let reason = match epoch_checkpoint::read(fs, dir)? {
        // Behind the log: it is brought up to date when there is time.
        Ok(entries) if epoch_checkpoint::follows(&entries, epochs, found.start, snapshot) => {
            return Ok(entries);
        }
        Ok(_) => "its epochs differ from the log's".to_owned(),
        Err(reason) => reason,
    };
    small_file::replace(fs, &path, epoch_checkpoint::format(epochs).as_bytes())?;
    notes.push(Note::odd(path, format!("{reason}; rebuilt from the log")));
    Ok(epochs.clone())
}

/// Writes an index file anew unless it has just this content.
fn repair_index<F: FileSystem>(fs: &F, path: &Path, content: &[u8]) -> Result<(), StorageError> {
    if let Ok(file) = fs.open(path, OpenHow::Read)
        && file.size().is_ok_and(|len| len == content.len() as u64)
    {
        let mut there = vec![0; content.len()];
        if file.read_at(&mut there, 0).is_ok_and(|n| n == content.len()) && there == content {
            return Ok(());
        }
    }
    write_index(fs, path, content)
}
