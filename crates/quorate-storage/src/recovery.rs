//! Recovery: from whatever a crash left to a log without holes.
//!
//! Every batch of every segment is read. The log ends before the first one that is damaged, leaves a gap
//! in the offsets, or bears an epoch that cannot follow; what comes after is cut off, durably, before
//! anything else happens. If the log then does not reach the latest snapshot, it is replaced by that: so an install that a
//! crash has interrupted is done again.
//!
//! Differs from Kafka: it checks neither offsets nor epochs, and without an index file it cuts one segment but
//! keeps the later ones, so that the log has a hole.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use quorate_core::io::ElectionState;
use quorate_core::{Epoch, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_wire::batch::HEADER_LEN;
use quorate_wire::control::ControlRecord;

use crate::checkpoint::{self, Checkpoint};
use crate::epoch_checkpoint;
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::log::{Log, RollLimits, add_epoch, remove_segment, replace_segments, write_index};
use crate::log_files::MAX_RETRIES;
use crate::removed;
use crate::scan::{LogBatch, Scan, zeros_from};
use crate::segment::{self, BatchPlace, Segment};
use crate::small_file;
use crate::snapshot::{Snapshot, Snapshots, remove_if_there};
use crate::store::check_epochs;

mod snapshots;

pub(crate) use snapshots::Standing;

/// Something that was odd about a directory. None of it keeps a store from opening.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The file.
    pub path: PathBuf,
    /// The byte at which it shows, where that makes sense.
    pub position: u64,
    /// What was odd, and what was done.
    pub reason: String,
    /// How many bytes of the log were cut off, in this file and the later ones.
    pub bytes_lost: u64,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, position {}: {}", self.path.display(), self.position, self.reason)?;
        if self.bytes_lost > 0 {
            write!(f, "; the log is cut there and {} bytes are lost", self.bytes_lost)?;
        }
        Ok(())
    }
}

impl Note {
    fn odd(path: PathBuf, reason: impl ToString) -> Note {
        Note { path, position: 0, reason: reason.to_string(), bytes_lost: 0 }
    }

    fn zeros(Zeros { path, position, len, .. }: Zeros) -> Note {
        let reason = format!(
            "{len} zero bytes are behind the last batch: room for more, from a node that was not stopped, or what a \
             power cut has left of writes that nobody was told of; they are cut off"
        );
        Note { path, position, reason, bytes_lost: 0 }
    }

    /// This snapshot is damaged, and was set aside.
    fn set_aside(path: PathBuf, error: &StorageError) -> Note {
        let (position, found) = match error {
            StorageError::Corrupt { position, reason, .. } => (*position, reason.clone()),
            error => (0, error.to_string()),
        };
        let reason = format!(
            "{found}; the log has all that was in this snapshot, which is now named as damaged and \
             not looked at any more: look at the disk, and remove the file when nobody wants to see it"
        );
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
    pub(crate) log: Log<F>,
    pub(crate) log_start: Offset,
    pub(crate) epochs: Vec<(Epoch, Offset)>,
    /// Of the log, from the end of the latest snapshot on.
    pub(crate) control: Vec<(Offset, ControlRecord)>,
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
    dir: &Path,
    limits: RollLimits,
    me: ReplicaKey,
    election: Option<&ElectionState>,
) -> Result<Recovered<F>, StorageError> {
    let mut removed_at = removed::read(fs, dir)?;
    let mut names = fs.list(dir).map_err(StorageError::io("list", dir))?;
    names.sort_unstable();
    let mut notes = Vec::new();
    let bases = check_names(dir, &names, &mut notes)?;
    let files = Snapshots::new(fs.clone(), dir);
    let start = bases.first().copied().unwrap_or_default();
    let mut standing =
        Standing::find(dir, start, files.list()?.snapshots, &mut |id| match files.open(id)? {
            Some(file) => file.check(&mut |_| ()).map(Some),
            None => Ok(None),
        })?;
    // Where there is a snapshot, what a formatter wrote has long been read, and is in it.
    let bootstrap = match standing.latest() {
        None => {
            checkpoint::read(fs, &files.path(checkpoint::BOOTSTRAP)).map_err(checkpoint::needed)?
        }
        Some(_) => None,
    };
    remove_leftovers(fs, dir, &names, &bases)?;

    let mut found: Found<F> = standing.log();
    for base in &bases {
        if !found.is_cut() {
            found.read_segment(fs, dir, *base, OpenHow::Write, &mut |_, _| ())?;
        }
    }
    let replacement = standing.judge(dir, &found)?;
    if let Some(election) = election {
        let epochs = if replacement.is_some() { &[] } else { found.epochs.as_slice() };
        check_epochs(dir, election.epoch, epochs, standing.latest())?;
    }
    if let (Some((id, _)), None) = (&replacement, removed_at)
        && standing.removes(me, election, &files, &found)?
    {
        removed_at = Some(Offset(id.offset.0 - 1));
        removed::write(fs, dir, removed_at)?;
    }
    for (id, error) in &standing.damaged {
        let (path, aside) = (files.path(*id), dir.join(damaged_name(*id)));
        fs.rename(&path, &aside).map_err(StorageError::io("rename", &path))?;
        notes.push(Note::set_aside(path, error));
    }
    let checkpointed = match &replacement {
        Some(_) => empty_checkpoint(fs, dir)?,
        None => repair_checkpoint(fs, dir, &found.epochs, start, &mut notes)?,
    };
    notes.extend(std::mem::take(&mut found.zeros).into_iter().map(Note::zeros));
    cut(fs, dir, &bases, &mut found, &mut notes)?;
    if let Some((id, why)) = replacement {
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
    control.retain(|(offset, _)| *offset >= since);
    let log = Log::new(fs.clone(), dir.to_owned(), limits, segments, epochs.clone(), checkpointed);
    Ok(Recovered {
        log,
        log_start: start,
        epochs,
        control,
        snapshots: standing.kept,
        snapshot_control: standing.control,
        bootstrap,
        removed_at,
        notes,
    })
}

/// What a damaged snapshot is renamed to. Neither Kafka nor a start of ours looks at such a file.
pub(crate) fn damaged_name(id: OffsetAndEpoch) -> String {
    checkpoint::file_name(id).replace(".checkpoint", ".damaged")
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
                let reason = "no snapshot ends there; move it away";
                return Err(StorageError::unreadable(&path, "name", reason));
            }
        } else if name.contains(".checkpoint") && !is_leftover_checkpoint(name) {
            notes.push(Note::odd(
                path,
                "is not named as a checkpoint is, and Kafka would not start",
            ));
        } else if name.ends_with(".swap") {
            let reason = "a log that is never compacted has no such file; move it away";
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
            || name.ends_with(".deleted") && !name.contains(".checkpoint");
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
    /// The last batch so far, if it opens an epoch.
    opening: Option<Opening>,
    /// What ends a segment and is no batch.
    pub(crate) zeros: Vec<Zeros>,
    /// Where the log is no longer good and why. Nothing is read after that.
    pub(crate) cut: Option<Cut>,
    /// The epoch of the record before the start, where a snapshot tells.
    epoch_before: Option<Epoch>,
    /// Offsets at which a snapshot ends, and no batch so far does.
    unaligned: BTreeSet<Offset>,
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

/// Where a batch is that opens an epoch.
#[derive(Clone, Copy, Debug)]
struct Opening {
    segment: Offset,
    offset: Offset,
    position: u64,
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
            opening: None,
            zeros: Vec::new(),
            cut: None,
            epoch_before: None,
            unaligned: BTreeSet::new(),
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
            return Ok(());
        }
        let path = segment::path(dir, base, segment::LOG);
        let file = fs.open(&path, how).map_err(StorageError::io("open", &path))?;
        if how == OpenHow::Write {
            // What is found now is relied on from here, so it must be what the medium has: a process before this one may
            // have been killed before its sync, or have seen it fail, after which the cache shows what was lost.
            file.sync_data().map_err(StorageError::io("sync", &path))?;
            file.drop_cache().map_err(StorageError::io("read", &path))?;
        }
        let size = file.size().map_err(StorageError::io("read", &path))?;
        let mut segment = Segment::<F>::new(base, file);
        let file = segment.file.clone();
        let mut scan = Scan::new(&*file, &path, 0, size);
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
                    match self.add_batch(&mut segment, &batch, records) {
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
        self.segments.push(segment);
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
                segment.file.set_len(position).map_err(StorageError::io("cut", path))?;
                segment.file.sync_data().map_err(StorageError::io("sync", path))?;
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
            let reason = format!("offset {end} is too far from the segment's first");
            return Err(Misfit::Offset(reason));
        }
        let opens = matches!(records.first(), Some((_, ControlRecord::LeaderChange(_))));
        self.check_epoch(batch.epoch(), opens)?;
        self.opening = opens.then_some(Opening {
            segment: segment.base,
            offset: base,
            position: batch.position(),
        });
        add_epoch(&mut self.epochs, batch.epoch(), base);
        self.unaligned.remove(&end);
        self.control.extend(records.into_iter().filter(|(_, record)| {
            matches!(record, ControlRecord::KRaftVersion(_) | ControlRecord::Voters(_))
        }));
        segment.add(BatchPlace {
            end,
            max_timestamp: batch.batch().max_timestamp(),
            position: batch.position(),
            len: batch.bytes().len() as u64,
        });
        Ok(())
    }

    /// The CRC does not cover the epoch, so a wrong bit in it shows only in what surrounds it: each epoch
    /// begins with its leader's record, and only there.
    fn check_epoch(&self, epoch: Epoch, opens: bool) -> Result<(), Misfit> {
        let last = self.epochs.last().map(|(last, _)| *last).or(self.epoch_before);
        let last = last.unwrap_or_default();
        let reason = match epoch.cmp(&last) {
            _ if epoch < Epoch(1) => format!("the batch is of epoch {epoch}, which has no leader"),
            Ordering::Less => format!("the batch is of epoch {epoch}, after one of epoch {last}"),
            Ordering::Equal if opens => {
                format!("a leader begins epoch {epoch}, but the batch before is of that epoch")
            }
            Ordering::Greater if !opens && last > Epoch(0) => {
                format!("epoch {epoch} follows epoch {last} without its leader's record")
            }
            _ => return Ok(()),
        };
        Err(Misfit::Epoch(reason))
    }

    /// Cuts the log at this batch, whose epoch does not fit. If the batch before it opens an epoch, that
    /// one may as well be the wrong one, and a log that ends with an epoch that never was could win an
    /// election: it goes too.
    fn cut_epoch(&mut self, mut segment: Segment<F>, position: u64, reason: String) {
        let Some(opening) = self.opening.take() else {
            self.cut = Some(Cut { base: segment.base, position, reason });
            self.segments.push(segment);
            return;
        };
        if segment.base == opening.segment {
            segment.truncate(opening.offset, opening.position);
            self.segments.push(segment);
        } else if let Some(before) = self.segments.last_mut() {
            before.truncate(opening.offset, opening.position);
        }
        self.epochs.retain(|(_, start)| *start < opening.offset);
        self.control.retain(|(offset, _)| *offset < opening.offset);
        let reason = format!("this batch opens an epoch, but after it {reason}");
        self.cut = Some(Cut { base: opening.segment, position: opening.position, reason });
    }
}

/// Cuts the log where it is no longer good, durably: later segments first, so that there never is a hole.
fn cut<F: FileSystem>(
    fs: &F,
    dir: &Path,
    bases: &[Offset],
    found: &mut Found<F>,
    notes: &mut Vec<Note>,
) -> Result<(), StorageError> {
    let Some(Cut { base, position, reason }) = found.cut.take() else { return Ok(()) };
    let kept: BTreeSet<Offset> = found.segments.iter().map(|segment| segment.base).collect();
    let mut bytes_lost = 0;
    let gone: Vec<Offset> = bases.iter().copied().filter(|base| !kept.contains(base)).collect();
    for base in gone.iter().rev() {
        let path = segment::path(dir, *base, segment::LOG);
        let file = fs.open(&path, OpenHow::Read).map_err(StorageError::io("open", &path))?;
        let size = file.size().map_err(StorageError::io("read", &path))?;
        bytes_lost += written_to(&file, &path, 0, size)?;
        remove_segment(fs, dir, *base)?;
    }
    if !gone.is_empty() {
        fs.sync_dir(dir).map_err(StorageError::io("sync", dir))?;
    }
    if let Some(segment) = found.segments.iter().find(|segment| segment.base == base) {
        let path = segment::path(dir, base, segment::LOG);
        let size = segment.file.size().map_err(StorageError::io("read", &path))?;
        bytes_lost += written_to(&*segment.file, &path, position, size)? - position;
        segment.file.set_len(position).map_err(StorageError::io("cut", &path))?;
        segment.file.sync_data().map_err(StorageError::io("sync", &path))?;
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
    epochs: &[(Epoch, Offset)],
    start: Offset,
    notes: &mut Vec<Note>,
) -> Result<Vec<(Epoch, Offset)>, StorageError> {
    let path = epoch_checkpoint::path(dir);
    let reason = match epoch_checkpoint::read(fs, dir)? {
        // Behind the log: it is brought up to date when there is time.
        Ok(entries) if epoch_checkpoint::follows(&entries, epochs, start) => return Ok(entries),
        Ok(_) => "it has other epochs than the log".to_owned(),
        Err(reason) => reason,
    };
    small_file::replace(fs, &path, epoch_checkpoint::format(epochs).as_bytes())?;
    notes.push(Note::odd(path, format!("{reason}; written anew from the log")));
    Ok(epochs.to_vec())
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
