//! Checks a metadata log directory without changing it, and reports any damage and its effect at
//! startup.
//!
//! The check uses the recovery code, so the report matches what startup does. It takes no lock: if
//! a node is running, a write in progress can look torn.

use std::path::Path;

use crate::checkpoint::{self, BOOTSTRAP_FILE};
use crate::error::{StorageError, remove_advice};
use crate::fs::{FileSystem, OpenHow};
use crate::recovery::{self, Evidence, Note, RecoveryPlan, TrailingZeros};
use crate::scan::LogBatch;
use crate::snapshot::SnapshotFile;
use crate::store::{LOCK_FILE, LOG_DIR, check_epochs, last_epoch, read_identity};
use crate::{meta_properties, partition_metadata, quorum_state, removed, repair, segment};

mod log;
mod report;
mod snapshots;

pub use report::{AtStart, Damage, Loss, Progress, SnapshotContents, Verified, VerifiedSnapshot};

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
    let (data_dir, log_dir) = match dir.parent().filter(|_| is_log_dir) {
        Some(parent) if parent.as_os_str().is_empty() => (Path::new("."), dir.to_owned()),
        Some(parent) => (parent, dir.to_owned()),
        None => (dir, dir.join(LOG_DIR)),
    };
    // The lock file is not opened, because closing it would release this process's own lock.
    let was_closed = fs.list(data_dir).is_ok_and(|names| {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        has(meta_properties::FILE_NAME) && !has(LOCK_FILE)
    });
    // Errors in these files are reported below.
    let meta = meta_properties::read(fs, data_dir).ok().flatten();
    let read_evidence = || Evidence::read(fs, &log_dir, meta.as_ref()).ok();
    let mut verifier = Verifier {
        fs,
        was_closed,
        has_data: false,
        evidence: read_evidence(),
        is_confirmed: false,
        truncated_zeros: Vec::new(),
        report: Verified::default(),
        progress,
    };
    if is_log_dir {
        verifier.check_log_dir(dir)?;
        verifier.apply_plan(dir, read_evidence())?;
        return Ok(verifier.report);
    }
    verifier.check(read_identity(fs, dir))?;
    let names = fs.list(dir).map_err(StorageError::io("list", dir))?;
    let bootstrap = match SnapshotFile::open(fs, &dir.join(BOOTSTRAP_FILE))? {
        Some(file) => {
            let (verified, summary) = verifier.read_checkpoint(&file)?;
            verifier.report.bootstrap = Some(verified);
            summary.err()
        }
        None => None,
    };
    if names.iter().any(|name| name == LOG_DIR) {
        verifier.check_log_dir(&log_dir)?;
    }
    verifier.apply_plan(&log_dir, read_evidence())?;
    match bootstrap {
        Some(error) if verifier.has_data => verifier.add_error(error, AtStart::Ignores)?,
        Some(error) => verifier.add_refusal(checkpoint::needed(error))?,
        None => {}
    }
    if names.iter().any(|name| name == LOCK_FILE) {
        let path = dir.join(LOCK_FILE);
        verifier.report.remarks.push(format!(
            "{} exists: either a node has this directory open, and its latest write may look \
             torn, or a node was killed",
            path.display()
        ));
    }
    Ok(verifier.report)
}

/// The state of one call of [`verify`].
struct Verifier<'a, F> {
    fs: &'a F,
    /// The data directory has no lock file, so the last node closed it cleanly.
    was_closed: bool,
    /// The log, a snapshot or the 0-0 checkpoint has data records, so a start does not need
    /// `bootstrap.checkpoint`.
    has_data: bool,
    evidence: Option<Evidence>,
    /// The log has everything that `evidence` expects.
    is_confirmed: bool,
    /// The zeros that a start truncates in its first read of the log. They are no part of the loss
    /// from damage that a later read finds.
    truncated_zeros: Vec<TrailingZeros>,
    report: Verified,
    progress: &'a mut dyn FnMut(Progress<'_>),
}

impl<F: FileSystem> Verifier<'_, F> {
    fn add_damage(&mut self, path: &Path, reason: impl Into<String>, at_start: AtStart) {
        let (path, reason) = (path.to_owned(), reason.into());
        self.report.damage.push(Damage { path, position: None, offset: None, reason, at_start });
    }

    /// Returns the value of a step that a start also takes, or reports its error as a refusal.
    fn check<T>(&mut self, result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
        result.map(Some).or_else(|error| self.add_refusal(error).map(|()| None))
    }

    fn add_refusal(&mut self, error: StorageError) -> Result<(), StorageError> {
        self.add_error(error, AtStart::Refuses)
    }

    /// Reports an error as damage. An I/O error is returned instead, and ends the verification.
    fn add_error(&mut self, error: StorageError, at_start: AtStart) -> Result<(), StorageError> {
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
                self.report.remarks.push(other.to_string());
                return Ok(());
            }
        };
        self.report.damage.push(Damage { path, position, offset: None, reason, at_start });
        Ok(())
    }

    fn check_log_dir(&mut self, dir: &Path) -> Result<(), StorageError> {
        let election = self.check(quorum_state::read(self.fs, dir))?.flatten();
        self.check(partition_metadata::check(self.fs, dir))?;
        if let Some(at) = self.check(removed::read(self.fs, dir))?.flatten() {
            self.report.remarks.push(format!(
                "{}: this node was removed from the voters by the record at offset {at}, and \
                 does not rejoin automatically",
                dir.join(removed::FILE_NAME).display()
            ));
        }
        let mut names = self.fs.list(dir).map_err(StorageError::io("list", dir))?;
        names.sort_unstable();
        let mut notes = Vec::new();
        self.check(recovery::check_names(dir, &names, &mut notes))?;
        self.report.remarks.extend(notes.iter().map(Note::to_string));
        let snapshots = self.check_snapshots(dir, &names)?;
        let epochs = self.check_log(dir, &names, snapshots)?;
        let latest = self.report.latest_snapshot;
        self.has_data |= latest.is_some();
        // A running node may have entered a later epoch while the log was read.
        let election = quorum_state::read(self.fs, dir).ok().flatten().or(election);
        let last = last_epoch(&epochs, latest);
        let evidence = self.evidence.as_ref();
        if let Some(election) = election {
            if !evidence.is_some_and(|evidence| evidence.is_election_behind(last)) {
                self.check(check_epochs(dir, election.epoch, &epochs, latest))?;
            }
        } else if let Some(last) = last
            && !evidence.is_some_and(|evidence| evidence.is_election_restored)
            && !names.iter().any(|name| name == quorum_state::FILE_NAME)
        {
            self.report.remarks.push(Note::missing_quorum_state(dir, last).to_string());
        }
        Ok(())
    }

    /// Corrects the findings for damage that a start repairs or that a snapshot covers.
    fn apply_plan(&mut self, dir: &Path, evidence: Option<Evidence>) -> Result<(), StorageError> {
        let is_sound = self.is_confirmed && self.report.damage.is_empty();
        let Some(evidence) = evidence.filter(|_| !is_sound) else { return Ok(()) };
        let names = repair::names(self.fs, dir)?;
        let mut plan = match RecoveryPlan::new(self.fs, dir, &names, &evidence, OpenHow::Read) {
            Ok(plan) if plan.log_repair().is_some() || plan.covered.is_some() => plan,
            Err(error) if !self.report.is_refused() => return self.add_refusal(error),
            _ => return Ok(()),
        };
        let extent = plan.extent();
        (self.report.log_start, self.report.log_end) = (extent.start, extent.end.offset);
        self.report.latest_snapshot = plan.snapshots.latest();
        let mut is_truncation_reported = false;
        for damage in &mut self.report.damage {
            match &mut damage.at_start {
                AtStart::Cuts(loss) if plan.covered.is_none() => {
                    loss.end = extent.end.offset;
                    is_truncation_reported |=
                        plan.log.damage.as_ref().map(|it| it.position) == damage.position;
                }
                AtStart::Cuts(_) => damage.at_start = AtStart::SetsAside,
                AtStart::Refuses if is_repairable(&damage.path) => {
                    // The start repairs the file, so the operator need not act.
                    remove_advice(&mut damage.reason, &damage.path);
                    damage.at_start = AtStart::SetsAside;
                }
                _ => {}
            }
        }
        if let Some(mut damage) = plan.log.damage.take().filter(|_| !is_truncation_reported) {
            if let Some((base, _)) = plan.covered.and_then(|covered| covered.split)
                && damage.base == plan.log.start
            {
                damage.base = base;
            }
            let bases = segment::bases(&names, segment::LOG);
            self.add_truncation(dir, &bases, damage, plan.log.end())?;
        }
        let is_explained = self
            .report
            .damage
            .iter()
            .any(|damage| matches!(damage.at_start, AtStart::Cuts(_) | AtStart::SetsAside));
        if let Some(repair) = plan.repair.filter(|it| !is_explained && !it.is_log_intact) {
            let reason = repair.reason.trim_start_matches(&format!("{}: ", dir.display()));
            self.add_damage(dir, reason, AtStart::Repairs);
        }
        Ok(())
    }

    /// Counts a valid batch of the file `path`, and reports the progress.
    fn count(&mut self, path: &Path, batch: &LogBatch) {
        let len = batch.bytes().len() as u64;
        self.report.batches += 1;
        self.report.records += u64::try_from(batch.batch().record_count()).unwrap_or(0);
        self.report.bytes += len;
        (self.progress)(Progress { path, bytes: batch.position() + len });
    }
}

/// Whether a leader can make up for the loss of this file.
fn is_repairable(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == quorum_state::FILE_NAME
        || segment::parse_name(&name).is_some()
        || checkpoint::parse_file_name(&name).is_some_and(|id| id != checkpoint::BOOTSTRAP)
}
