//! Checks a metadata log directory without changing it, and reports any damage and its effect at
//! startup.
//!
//! The check uses the recovery code, so the report matches what startup does. It takes no lock: if
//! a node is running, a write in progress can look torn.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_core::{Epoch, Offset, OffsetAndEpoch};

use crate::checkpoint::{self, BOOTSTRAP_FILE};
use crate::epoch_checkpoint;
use crate::error::StorageError;
use crate::fs::{FileSystem, OpenHow};
use crate::log_files::{BatchFile, Unsound};
use crate::meta_properties;
use crate::partition_metadata;
use crate::quorum_state;
use crate::recovery::{self, Cut, Evidence, Found, Note, Standing, Survey, Witness, Zeros};
use crate::removed;
use crate::repair;
use crate::scan::LogBatch;
use crate::segment;
use crate::snapshot::{Snapshot, SnapshotFile, SnapshotSummary, Snapshots};
use crate::store::{LOCK_FILE, LOG_DIR, check_epochs, last_epoch, not_formatted};

/// The result of verifying a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The damage found. Empty if the directory is intact.
    pub damage: Vec<Damage>,
    /// Findings that are not damage.
    pub remarks: Vec<String>,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The end of the intact part of the log.
    pub log_end: Offset,
    /// The snapshots of the log directory, the 0-0 checkpoint among them, in ascending order.
    pub snapshots: Vec<VerifiedSnapshot>,
    /// The `bootstrap.checkpoint` in the data directory.
    pub bootstrap: Option<VerifiedSnapshot>,
    /// The snapshot loaded at startup, provided that the directory is accepted. If `None`, only the
    /// log is used.
    pub latest_snapshot: Option<OffsetAndEpoch>,
    /// The number of checkpoints read.
    pub checkpoints: usize,
    /// The number of valid batches in segments and checkpoints.
    pub batches: u64,
    /// The number of records in those batches.
    pub records: u64,
    /// The size of those batches in bytes.
    pub bytes: u64,
}

/// The result of verifying a snapshot or bootstrap checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedSnapshot {
    /// The file.
    pub path: PathBuf,
    /// The snapshot's id and size.
    pub snapshot: Snapshot,
    /// A summary of the contents, or the position and cause of the damage.
    pub contents: Result<SnapshotContents, (u64, String)>,
}

/// A summary of a valid snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotContents {
    /// The number of batches.
    pub batches: u64,
    /// The number of data records, excluding control records.
    pub records: u64,
    /// The append time of the last log record that the snapshot covers, in milliseconds since 1970.
    pub last_contained_log_timestamp: i64,
}

/// Damage found in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// The byte position, where applicable.
    pub position: Option<u64>,
    /// For a segment, the actual or expected offset at that position.
    pub offset: Option<Offset>,
    /// A description of the problem.
    pub reason: String,
    /// The action taken on damage at startup.
    pub at_start: AtStart,
}

/// The action taken on damage at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtStart {
    /// The log is truncated at the damage.
    Cuts(Loss),
    /// The node refuses to start.
    Refuses,
    /// The file is rebuilt from the log or, if the path is the log directory, the log is repaired
    /// from a leader. See [`repair::inspect`].
    Repairs,
    /// The file is quarantined, and the node starts without it.
    SetsAside,
    /// The damage is ignored.
    Ignores,
}

/// The data that a truncation would remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The log end after the truncation.
    pub end: Offset,
    /// The number of bytes removed from this segment and later ones.
    pub bytes: u64,
    /// The end of the last readable batch after the damage, if any.
    pub readable_to: Option<Offset>,
}

/// The progress of reading a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress<'a> {
    /// The file.
    pub path: &'a Path,
    /// The number of bytes read.
    pub bytes: u64,
}

/// Verifies a metadata log directory, or a `__cluster_metadata-0` directory by itself. Calls
/// `progress` for every batch.
///
/// # Errors
///
/// An I/O error. Damage is reported in the result, not as an error.
pub fn verify<F: FileSystem>(
    fs: &F,
    dir: &Path,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<Verified, StorageError> {
    let is_log_dir = dir.file_name().is_some_and(|name| name == LOG_DIR);
    let above = match dir.parent().filter(|_| is_log_dir) {
        Some(above) if above.as_os_str().is_empty() => Path::new("."),
        Some(above) => above,
        None => dir,
    };
    // Not opened: a process that closes the file loses the lock that it may have on it. Of a log directory that stands
    // alone nobody knows.
    let was_closed = fs.list(above).is_ok_and(|names| {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        has(meta_properties::FILE_NAME) && !has(LOCK_FILE)
    });
    let log_dir = if is_log_dir { dir.to_owned() } else { dir.join(LOG_DIR) };
    // Errors in these files are reported below.
    let meta = meta_properties::read(fs, above).ok().flatten();
    let read_evidence = || Evidence::read(fs, &log_dir, meta.as_ref()).ok();
    let evidence = read_evidence();
    let found = Verified::default();
    let mut looking =
        Looking { fs, was_closed, has_data: false, evidence, is_confirmed: false, found, progress };
    if is_log_dir {
        looking.log_dir(dir)?;
        looking.apply_survey(dir, read_evidence())?;
        return Ok(looking.found);
    }
    match meta_properties::read(fs, dir) {
        Ok(Some(_)) => {}
        Ok(None) => looking.refused(not_formatted(fs, dir))?,
        Err(error) => looking.refused(error)?,
    }
    let names = fs.list(dir).map_err(StorageError::io("list", dir))?;
    let bootstrap = match SnapshotFile::open(fs, &dir.join(BOOTSTRAP_FILE))? {
        Some(file) => {
            let read = looking.checkpoint(&file)?;
            looking.found.bootstrap = Some(VerifiedSnapshot::new(&file, &read));
            read.err()
        }
        None => None,
    };
    if names.iter().any(|name| name == LOG_DIR) {
        looking.log_dir(&log_dir)?;
    }
    looking.apply_survey(&log_dir, read_evidence())?;
    match bootstrap {
        Some(error) if looking.has_data => looking.corrupt(error, AtStart::Ignores)?,
        Some(error) => looking.refused(checkpoint::needed(error))?,
        None => {}
    }
    if names.iter().any(|name| name == LOCK_FILE) {
        let path = dir.join(LOCK_FILE);
        looking.found.remarks.push(format!(
            "{} exists: either a node has this directory open, and its latest write may look \
             torn, or a node was killed",
            path.display()
        ));
    }
    Ok(looking.found)
}

/// A look in progress.
struct Looking<'a, F> {
    fs: &'a F,
    /// There is no lock file: nobody has the directory open, and whoever had it has closed it.
    was_closed: bool,
    /// A state machine has records here, in the log, a snapshot or the 0-0 checkpoint: a start does without
    /// `bootstrap.checkpoint`.
    has_data: bool,
    evidence: Option<Evidence>,
    /// The log has everything that `evidence` expects.
    is_confirmed: bool,
    found: Verified,
    progress: &'a mut dyn FnMut(Progress<'_>),
}

impl<F: FileSystem> Looking<'_, F> {
    fn damage(&mut self, path: &Path, reason: impl Into<String>, at_start: AtStart) {
        let (path, reason) = (path.to_owned(), reason.into());
        self.found.damage.push(Damage { path, position: None, offset: None, reason, at_start });
    }

    /// Takes an error that a start would end with. One of the disk ends the look too.
    fn refused(&mut self, error: StorageError) -> Result<(), StorageError> {
        self.corrupt(error, AtStart::Refuses)
    }

    /// Takes an error, and what a start makes of it.
    fn corrupt(&mut self, error: StorageError, at_start: AtStart) -> Result<(), StorageError> {
        let (path, position, reason) = match error {
            StorageError::Io { .. } => return Err(error),
            StorageError::Corrupt { path, position, reason } => (path, Some(position), reason),
            StorageError::Unreadable { path, field, reason } => {
                (path, None, format!("{field}: {reason}"))
            }
            StorageError::Foreign { ref path, field, .. } => {
                (path.clone(), None, format!("{field}: {error}"))
            }
            StorageError::HalfFormatted { ref dir, .. } | StorageError::Unformatted { ref dir } => {
                (dir.join(meta_properties::FILE_NAME), None, error.to_string())
            }
            StorageError::MissingSnapshot { ref path, .. } => {
                (path.clone(), None, error.to_string())
            }
            other => {
                self.found.remarks.push(other.to_string());
                return Ok(());
            }
        };
        self.found.damage.push(Damage { path, position, offset: None, reason, at_start });
        Ok(())
    }

    fn log_dir(&mut self, dir: &Path) -> Result<(), StorageError> {
        let election = match quorum_state::read(self.fs, dir) {
            Ok(election) => election,
            Err(error) => {
                self.refused(error)?;
                None
            }
        };
        if let Err(error) = partition_metadata::check(self.fs, dir) {
            self.refused(error)?;
        }
        match removed::read(self.fs, dir) {
            Ok(Some(at)) => self.found.remarks.push(format!(
                "{}: this node was removed from the voters by the record at offset {at}, and \
                 does not rejoin automatically",
                dir.join(removed::FILE_NAME).display()
            )),
            Ok(None) => {}
            Err(error) => self.refused(error)?,
        }
        let mut names = self.fs.list(dir).map_err(StorageError::io("list", dir))?;
        names.sort_unstable();
        let mut notes = Vec::new();
        if let Err(error) = recovery::check_names(dir, &names, &mut notes) {
            self.refused(error)?;
        }
        self.found.remarks.extend(notes.iter().map(Note::to_string));
        let standing = self.snapshots(dir, &names)?;
        let epochs = self.log(dir, &names, standing)?;
        let latest = self.found.latest_snapshot;
        self.has_data |= latest.is_some();
        // A node that runs may have gone on to another epoch while all that was read.
        let election = quorum_state::read(self.fs, dir).ok().flatten().or(election);
        match (election, last_epoch(&epochs, latest)) {
            (Some(_), last)
                if self.evidence.as_ref().is_some_and(|it| it.is_election_behind(last)) => {}
            (Some(election), _) => {
                if let Err(error) = check_epochs(dir, election.epoch, &epochs, latest) {
                    self.refused(error)?;
                }
            }
            (None, Some(_)) if self.evidence.as_ref().is_some_and(|it| it.is_election_restored) => {
            }
            (None, Some(last)) if !names.iter().any(|name| name == quorum_state::FILE_NAME) => {
                self.found.remarks.push(Note::no_election(dir, last).to_string());
            }
            (None, _) => {}
        }
        Ok(())
    }

    /// Corrects the findings for damage that a start repairs or that a snapshot covers.
    fn apply_survey(&mut self, dir: &Path, evidence: Option<Evidence>) -> Result<(), StorageError> {
        let is_sound = self.is_confirmed && self.found.damage.is_empty();
        let Some(evidence) = evidence.filter(|_| !is_sound) else { return Ok(()) };
        let names = repair::names(self.fs, dir)?;
        let mut survey = match Survey::new(self.fs, dir, &names, &evidence, OpenHow::Read) {
            Ok(survey) if survey.damage().is_some() || survey.covered.is_some() => survey,
            Err(error) if !self.found.is_refused() => return self.refused(error),
            _ => return Ok(()),
        };
        let extent = survey.extent();
        (self.found.log_start, self.found.log_end) = (extent.start, extent.end.offset);
        self.found.latest_snapshot = survey.standing.latest();
        let mut is_cut_reported = false;
        for damage in &mut self.found.damage {
            match &mut damage.at_start {
                AtStart::Cuts(loss) if survey.covered.is_none() => {
                    loss.end = extent.end.offset;
                    is_cut_reported |=
                        survey.found.cut.as_ref().map(|cut| cut.position) == damage.position;
                }
                AtStart::Cuts(_) => damage.at_start = AtStart::SetsAside,
                AtStart::Refuses if is_repairable(&damage.path) => {
                    // The rest is advice for a directory that is refused.
                    damage.reason.truncate(damage.reason.find("; ").unwrap_or(usize::MAX));
                    damage.at_start = AtStart::SetsAside;
                }
                _ => {}
            }
        }
        if let Some(mut cut) = survey.found.cut.take().filter(|_| !is_cut_reported) {
            if let Some((base, _)) = survey.covered.and_then(|covered| covered.split)
                && cut.base == survey.found.start()
            {
                cut.base = base;
            }
            self.cut(dir, &bases(&names, segment::LOG), cut, survey.found.end())?;
        }
        let is_explained = self
            .found
            .damage
            .iter()
            .any(|damage| matches!(damage.at_start, AtStart::Cuts(_) | AtStart::SetsAside));
        if let Some(repair) = survey.repair.filter(|it| !is_explained && !it.is_log_intact) {
            let reason = repair.reason.trim_start_matches(&format!("{}: ", dir.display()));
            self.damage(dir, reason, AtStart::Repairs);
        }
        Ok(())
    }

    /// Reports the damage at which a start truncates the log.
    fn cut(
        &mut self,
        dir: &Path,
        bases: &BTreeSet<Offset>,
        cut: Cut,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let loss = self.loss(dir, bases, &cut)?;
        self.found.damage.push(Damage {
            path: segment::path(dir, cut.base, segment::LOG),
            position: Some(cut.position),
            offset: Some(offset),
            reason: cut.reason,
            at_start: AtStart::Cuts(loss),
        });
        Ok(())
    }

    /// Reads all checkpoints, each once, and takes those of use as a start does.
    fn snapshots(&mut self, dir: &Path, names: &[String]) -> Result<Standing, StorageError> {
        let start = bases(names, segment::LOG).first().copied().unwrap_or_default();
        let files = Snapshots::new(self.fs.clone(), dir);
        let mut read: BTreeMap<OffsetAndEpoch, Result<SnapshotSummary, StorageError>> =
            BTreeMap::new();
        let mut list = Vec::new();
        for id in names.iter().filter_map(|name| checkpoint::parse_file_name(name)) {
            let Some(file) = files.open(id)? else { continue };
            let summary = self.checkpoint(&file)?;
            self.found.snapshots.push(VerifiedSnapshot::new(&file, &summary));
            match id {
                checkpoint::BOOTSTRAP => {
                    self.has_data |= summary.as_ref().is_ok_and(|summary| summary.records > 0);
                }
                _ => list.push(file.snapshot()),
            }
            read.insert(id, summary);
        }
        list.sort_unstable_by_key(|snapshot| (snapshot.id.offset, snapshot.id.epoch));
        self.found
            .snapshots
            .sort_by_key(|found| (found.snapshot.id.offset, found.snapshot.id.epoch));
        let standing = Standing::find(dir, start, list, &mut |id| match read.get(&id) {
            Some(summary) => summary.clone().map(Some),
            None => Ok(None),
        });
        let is_looked_at = |id: OffsetAndEpoch, standing: &Standing| match id {
            checkpoint::BOOTSTRAP => standing.latest().is_none(),
            id => standing.damaged.iter().any(|(damaged, _)| *damaged == id),
        };
        let (standing, refused) = match standing {
            Ok(standing) => (standing, None),
            Err(error) => (Standing::none(start), Some(error)),
        };
        for (id, summary) in read {
            let Err(error) = summary else { continue };
            match (id, &refused) {
                // It is told below, or when the log is read.
                (_, Some(refused)) if refused.path() == Some(files.path(id).as_path()) => {}
                (checkpoint::BOOTSTRAP, None) if is_looked_at(id, &standing) => {
                    self.refused(checkpoint::needed(error))?;
                }
                (_, None) if is_looked_at(id, &standing) => {}
                _ => self.corrupt(error, AtStart::Ignores)?,
            }
        }
        refused.map_or(Ok(()), |error| self.refused(error))?;
        Ok(standing)
    }

    /// Reads a checkpoint: header first, footer last, offsets from 0 on. What is wrong with it is the inner error.
    fn checkpoint(
        &mut self,
        file: &SnapshotFile<F>,
    ) -> Result<Result<SnapshotSummary, StorageError>, StorageError> {
        self.found.checkpoints += 1;
        let Looking { found, progress, .. } = self;
        let read = file.check(&mut |batch| {
            found.count(batch);
            let bytes = batch.position() + batch.bytes().len() as u64;
            progress(Progress { path: file.path(), bytes });
        });
        match read {
            Err(error) if !matches!(error, StorageError::Corrupt { .. }) => Err(error),
            read => Ok(read),
        }
    }

    /// Reads the segments as a start does. Returns the epochs of the log as it is then.
    fn log(
        &mut self,
        dir: &Path,
        names: &[String],
        mut standing: Standing,
    ) -> Result<Vec<(Epoch, Offset)>, StorageError> {
        let bases_found = bases(names, segment::LOG);
        for base in bases_found.difference(&bases(names, segment::INDEX)) {
            self.found.remarks.push(format!(
                "{} is missing: Quorate rebuilds it at startup, but Kafka would truncate \
                 damage in this segment incorrectly",
                segment::path(dir, *base, segment::INDEX).display()
            ));
        }
        standing.witness = Witness::read(self.fs, dir, self.evidence.as_ref())?;
        let before = self.found.clone();
        let (mut log, mut is_refused) = self.segments(dir, &bases_found, &standing)?;
        if !log.are_epochs_confirmed() {
            (self.found, standing.witness) = (before, standing.witness.strict());
            (log, is_refused) = self.segments(dir, &bases_found, &standing)?;
        }
        let skipped = standing.skip_unaligned(dir, &Snapshots::new(self.fs.clone(), dir), &log)?;
        self.found.remarks.extend(skipped.iter().map(Note::to_string));
        self.found.latest_snapshot = standing.latest();
        self.is_confirmed = self
            .evidence
            .as_ref()
            .is_some_and(|evidence| evidence.confirms(&log, standing.latest()));
        let replacement = match is_refused {
            true => self.not_judged(&standing, None)?,
            false => self.replacement(dir, &standing, &log)?,
        };
        (self.found.log_start, self.found.log_end) = match replacement {
            Some(id) => (id.offset, id.offset),
            None => (log.start(), log.end()),
        };
        for zeros in &log.zeros {
            self.zeros(zeros);
        }
        if let Some(cut) = log.cut.take() {
            self.cut(dir, &bases_found, cut, log.end())?;
        }
        if replacement.is_some() {
            return Ok(Vec::new());
        }
        self.epoch_checkpoint(dir, &log.epochs)?;
        Ok(log.epochs)
    }

    /// Reads and counts the batches. Also returns whether a start would refuse one.
    fn segments(
        &mut self,
        dir: &Path,
        bases: &BTreeSet<Offset>,
        standing: &Standing,
    ) -> Result<(Found<F>, bool), StorageError> {
        let mut log: Found<F> = standing.log();
        let mut not_raft = Vec::new();
        let mut is_refused = false;
        for base in bases {
            if log.is_cut() {
                break;
            }
            let Looking { fs, found, progress, has_data, .. } = self;
            let mut seen = |path: &Path, batch: &LogBatch| {
                found.count(batch);
                *has_data |= !batch.batch().is_control();
                let bytes = batch.position() + batch.bytes().len() as u64;
                progress(Progress { path, bytes });
                if let Err(error) = batch.batch().raft_check() {
                    not_raft.push(Damage {
                        path: path.to_owned(),
                        position: Some(batch.position()),
                        offset: Some(batch.base()),
                        reason: format!("{error}; Kafka's log reader stops at it"),
                        at_start: AtStart::Ignores,
                    });
                }
            };
            if let Err(error) = log.read_segment(*fs, dir, *base, OpenHow::Read, &mut seen) {
                self.refused(error)?;
                is_refused = true;
                break;
            }
        }
        self.found.damage.append(&mut not_raft);
        Ok((log, is_refused))
    }

    /// The snapshot that takes the place of the log at a start; and what becomes of damaged ones.
    fn replacement(
        &mut self,
        dir: &Path,
        standing: &Standing,
        log: &Found<F>,
    ) -> Result<Option<OffsetAndEpoch>, StorageError> {
        let path = |id| dir.join(checkpoint::file_name(id));
        match standing.judge(dir, log) {
            Ok(replacement) => {
                for (_, error) in &standing.damaged {
                    self.corrupt(error.clone(), AtStart::SetsAside)?;
                }
                if let Some((id, why)) = &replacement {
                    self.found.remarks.push(format!("{}: {why}", path(*id).display()));
                }
                Ok(replacement.map(|(id, _)| id))
            }
            Err(error) => {
                self.not_judged(standing, error.path())?;
                self.refused(error)?;
                Ok(None)
            }
        }
    }

    /// Damaged snapshots that a start does not come to, all but this one.
    fn not_judged(
        &mut self,
        standing: &Standing,
        but: Option<&Path>,
    ) -> Result<Option<OffsetAndEpoch>, StorageError> {
        for (_, error) in standing.damaged.iter().filter(|(_, error)| error.path() != but) {
            self.corrupt(error.clone(), AtStart::Ignores)?;
        }
        Ok(None)
    }

    /// Zeros at the end of a segment are room for more, unless whoever made it had the time to give it back.
    fn zeros(&mut self, zeros: &Zeros) {
        let Zeros { path, position, end, len } = zeros;
        let reason = format!("{len} zero bytes follow the last batch");
        if self.was_closed {
            let loss = Loss { end: self.found.log_end, bytes: 0, readable_to: None };
            self.found.damage.push(Damage {
                path: path.clone(),
                position: Some(*position),
                offset: Some(*end),
                reason,
                at_start: AtStart::Cuts(loss),
            });
        } else {
            self.found.remarks.push(format!(
                "{}, position {position}: {reason}: this is preallocated space, which is \
                 truncated at startup",
                path.display()
            ));
        }
    }

    /// What goes if the log is cut there: everything behind, in this segment and the later ones.
    fn loss(&self, dir: &Path, bases: &BTreeSet<Offset>, cut: &Cut) -> Result<Loss, StorageError> {
        let mut loss = Loss { end: self.found.log_end, bytes: 0, readable_to: None };
        for base in bases.range(cut.base..) {
            let from = if *base == cut.base { cut.position } else { 0 };
            let path = segment::path(dir, *base, segment::LOG);
            let mut file = BatchFile::open(self.fs, &path, from)?;
            loss.bytes += file.written_to()?.saturating_sub(from);
            loop {
                match file.next_batch() {
                    Ok(Some(batch)) => loss.readable_to = loss.readable_to.max(Some(batch.end())),
                    Ok(None) => break,
                    Err(StorageError::Corrupt { .. }) => match file.step_over()? {
                        Unsound::Batch(_) => {}
                        Unsound::CutShort | Unsound::NoBatch => break,
                    },
                    Err(error) => return Err(error),
                }
            }
        }
        loss.readable_to = loss.readable_to.filter(|end| *end > loss.end);
        Ok(loss)
    }

    /// Kafka believes this file, so it must not contradict the log.
    fn epoch_checkpoint(
        &mut self,
        dir: &Path,
        epochs: &[(Epoch, Offset)],
    ) -> Result<(), StorageError> {
        let path = epoch_checkpoint::path(dir);
        let Verified { log_start, log_end, latest_snapshot, .. } = self.found;
        let reason = match epoch_checkpoint::read(self.fs, dir)? {
            Ok(mut entries) => {
                // An epoch is recorded before its first batch is appended.
                entries.pop_if(|(_, start)| *start == log_end);
                if epoch_checkpoint::follows(&entries, epochs, log_start, latest_snapshot) {
                    return Ok(());
                }
                "its epochs differ from the log's, and Kafka would trust this file".to_owned()
            }
            Err(reason) => reason,
        };
        self.damage(&path, reason, AtStart::Repairs);
        Ok(())
    }
}

/// Whether a leader can make up for the loss of this file.
fn is_repairable(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == quorum_state::FILE_NAME
        || segment::parse_name(&name).is_some()
        || checkpoint::parse_file_name(&name).is_some_and(|id| id != checkpoint::BOOTSTRAP)
}

/// The base offsets of the segments that have a file of this kind.
fn bases(names: &[String], suffix: &str) -> BTreeSet<Offset> {
    let parsed = names.iter().filter_map(|name| segment::parse_name(name));
    parsed.filter(|(_, found)| *found == suffix).map(|(base, _)| base).collect()
}

impl VerifiedSnapshot {
    fn new<F: FileSystem>(
        file: &SnapshotFile<F>,
        summary: &Result<SnapshotSummary, StorageError>,
    ) -> VerifiedSnapshot {
        let contents = match summary {
            Ok(summary) => Ok(SnapshotContents {
                batches: summary.batches,
                records: summary.records,
                last_contained_log_timestamp: summary.header.last_contained_log_timestamp,
            }),
            Err(StorageError::Corrupt { position, reason, .. }) => Err((*position, reason.clone())),
            Err(error) => Err((0, error.to_string())),
        };
        VerifiedSnapshot { path: file.path().to_owned(), snapshot: file.snapshot(), contents }
    }
}

impl Verified {
    /// Whether a node would refuse to start on this directory.
    pub fn is_refused(&self) -> bool {
        self.damage.iter().any(|damage| damage.at_start == AtStart::Refuses)
    }

    fn count(&mut self, batch: &LogBatch) {
        self.batches += 1;
        self.records += u64::try_from(batch.batch().record_count()).unwrap_or(0);
        self.bytes += batch.bytes().len() as u64;
    }
}
