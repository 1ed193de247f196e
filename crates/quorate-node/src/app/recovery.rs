//! Starts a cluster again from a backup, or from the directories that are left. ADR 21 has the
//! reasons.

mod from_state;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use quorate_admin::existence::{Mode, decide, survey};
use quorate_app::history::{Truncation, TruncationError};
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::retired::{RECOVERY_EPOCH_MARGIN, RECOVERY_OFFSET_MARGIN};
use quorate_core::voters::VoterSet;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use quorate_network::Connector;
use quorate_rpc::records::control_out;
use quorate_storage::backup::Reader;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::reseed::{self, Seed};
use quorate_storage::{
    FileSystem as _, LOG_DIR, RealFs, Snapshots, checkpoint, format, quorum_state, read_log,
};

use super::backup::{history_records, records, unblock, values, write_snapshot};
use super::error::parse_address;
use super::format::{check_identity, voter};
use super::survivor::Survivor;
use super::{Backup, BackupError};
use crate::runtime::clock::wall_ms;

type Result<T> = std::result::Result<T, BackupError>;

/// The copy of the best log, from which an interrupted recovery continues. It is not truncated, so
/// the next attempt can have another end offset.
const STAGED_FILE: &str = "quorate-recovery.backup";
/// The length of the part of a tag that identifies the backup.
const TAG_PREFIX_LEN: usize = 16;
/// 2026-01-01, in milliseconds since 1970.
const CLOCK_ORIGIN_MS: i64 = 1_767_225_600_000;

/// Replaces a cluster that is lost for good. It makes **one** stopped node the only voter of a new
/// cluster with the old state and sessions. All other nodes then join with empty directories.
///
/// Nothing is deleted: the node's old log is moved aside. If the call is interrupted, the node does
/// not start until it is repeated. Nodes that return with an older log are rejected.
#[derive(Debug)]
#[must_use = "call `restore` or `recover`"]
pub struct Recovery {
    dir: PathBuf,
    node: NodeId,
    address: String,
    cluster: Option<String>,
    sources: Vec<PathBuf>,
    peers: Vec<String>,
    connector: Connector,
    end: Option<Offset>,
    is_dry_run: bool,
    last_applied: Option<super::Context>,
}

/// The result of a [`Recovery`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The name of the new cluster.
    pub cluster: String,
    /// The backup file, or the directory with the most recent log.
    pub source: PathBuf,
    /// The new cluster has the commands below this offset. Any later ones are lost.
    pub end: Offset,
    /// The offset at which the source ends. It exceeds `end` only with [`Recovery::end_offset`].
    pub source_end: Offset,
    /// The number of commands from `end` to `source_end`, including retries and refused ones.
    pub dropped_commands: u64,
    /// The offset at which its log continues, far above all earlier offsets and session ids.
    pub start: Offset,
    /// The place to which the node's old log was moved. Delete it once you no longer need it.
    pub old_log: Option<PathBuf>,
    /// Facts that suggest a better source, such as damage to a log.
    pub warnings: Vec<String>,
}

impl Recovery {
    /// Prepares the directory of node `node`, which may be missing, empty or the node's old one.
    /// Other nodes will reach the node at `address`.
    pub fn new(dir: impl Into<PathBuf>, node: i32, address: impl AsRef<str>) -> Recovery {
        Recovery {
            dir: dir.into(),
            node: NodeId(node),
            address: address.as_ref().to_owned(),
            cluster: None,
            sources: Vec::new(),
            peers: Vec::new(),
            connector: Connector::default(),
            end: None,
            is_dry_run: false,
            last_applied: None,
        }
    }

    /// Adds the directory of another stopped node, or a copy of it, to those that
    /// [`recover`](Recovery::recover) compares. It is only read.
    pub fn source(mut self, dir: impl Into<PathBuf>) -> Recovery {
        self.sources.push(dir.into());
        self
    }

    /// Gives the new cluster another name. That makes a separate copy, for example to test a
    /// backup, so the old cluster may keep running.
    pub fn cluster(self, name: &str) -> Recovery {
        Recovery { cluster: Some(name.to_owned()), ..self }
    }

    /// Adds addresses at which the old cluster could be running, besides those of its voters.
    pub fn peers(mut self, addresses: impl IntoIterator<Item = impl AsRef<str>>) -> Recovery {
        self.peers.extend(addresses.into_iter().map(|address| address.as_ref().to_owned()));
        self
    }

    /// Sets how to connect to those addresses. The default is plaintext.
    pub fn connector(self, connector: Connector) -> Recovery {
        Recovery { connector, ..self }
    }

    /// Connects to those addresses with mutual TLS.
    #[cfg(feature = "security")]
    pub fn tls(self, tls: super::Tls) -> Recovery {
        self.connector(tls.connector)
    }

    /// Drops the command at `end` and **all later ones**, to get past a command that stops the
    /// nodes ("cannot apply offset N") or was a mistake. The source keeps them, and [`Recovered`]
    /// counts them.
    ///
    /// If the source does not reach `end`, or has it only inside a snapshot, the recovery fails
    /// with [`BackupError::Invalid`] and changes nothing.
    pub fn end_offset(self, end: Offset) -> Recovery {
        Recovery { end: Some(end), ..self }
    }

    /// If set, everything is read and checked, and nothing is changed.
    pub fn dry_run(self, is_dry_run: bool) -> Recovery {
        Recovery { is_dry_run, ..self }
    }

    /// Restores a [backup](super::Replicated::backup). The commands after it are lost.
    ///
    /// # Errors
    /// See [`BackupError`]. A damaged file or a running node is found before anything is changed.
    pub async fn restore(self, file: impl Into<PathBuf>) -> Result<Recovered> {
        let file = file.into();
        unblock(self.dir.clone(), move || self.restore_blocking(&file)).await
    }

    /// Continues from the most recent log among this node's and those of the
    /// [sources](Recovery::source). Commands that only the other nodes had are lost. Commands with
    /// an unknown outcome may take effect.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn recover(self) -> Result<Recovered> {
        unblock(self.dir.clone(), move || self.recover_blocking()).await
    }

    /// Whether the first data record in a node's directory is that of an application.
    pub fn is_of_application(dir: &Path) -> bool {
        let log_dir = dir.join(LOG_DIR);
        let snapshots = Snapshots::new(RealFs, &log_dir);
        let latest = snapshots.list().ok().and_then(|mut list| list.snapshots.pop());
        let snapshot = latest.and_then(|latest| snapshots.open(latest.id).ok()?);
        let snapshot = snapshot.into_iter().flat_map(|file| file.batches().flatten());
        let log = read_log(&RealFs, &log_dir).into_iter().flatten().flatten().map(|it| it.batch);
        let first = snapshot.chain(log).find(|batch| !batch.batch().is_control());
        first.is_some_and(|batch| values(batch.batch()).is_ok())
    }

    fn restore_blocking(&self, file: &Path) -> Result<Recovered> {
        let (backup, reader) = Backup::open(file)?;
        let mut result = self.check(&backup, file)?;
        self.check_not_repeated(&backup.sha256[..TAG_PREFIX_LEN])?;
        self.check_end(records(&reader), &mut result)?;
        result.warnings.extend(self.later_log(&backup));
        if !self.is_dry_run {
            self.remove_staged()?;
            self.install(&backup, &reader, &mut result)?;
        }
        Ok(result)
    }

    fn later_log(&self, backup: &Backup) -> Option<String> {
        let (dir, end) = (self.dir.display(), Survivor::read(&self.dir).ok()?.log.end.offset);
        (end > backup.end).then(|| format!("{dir} has a later log, which ends at offset {end}"))
    }

    fn recover_blocking(&self) -> Result<Recovered> {
        if self.end.is_some() {
            self.check_not_repeated("")?;
        }
        let staged = self.dir.join(STAGED_FILE);
        let is_interrupted = reseed::check_finished(&RealFs, &self.dir).is_err();
        let mut result = match is_interrupted && staged.exists() {
            true => {
                let (backup, reader) = Backup::open(&staged)?;
                let mut result = self.check(&backup, &staged)?;
                self.check_end(records(&reader), &mut result)?;
                result
            }
            false => self.stage(&staged)?,
        };
        if !self.is_dry_run {
            let (backup, reader) = Backup::open(&staged)?;
            self.install(&backup, &reader, &mut result)?;
            self.remove_staged()?;
        }
        Ok(result)
    }

    /// Copies the best log to the file `staged`.
    fn stage(&self, staged: &Path) -> Result<Recovered> {
        let own = self.has_identity()?.then_some(&self.dir);
        let all = own.into_iter().chain(&self.sources).map(|dir| Survivor::read(dir));
        let mut all = all.collect::<Result<Vec<_>>>()?;
        // As in an election.
        all.sort_by_key(|it| Reverse(it.log.end));
        for (index, older) in all.iter().enumerate() {
            all[..index].iter().try_for_each(|newer| newer.check_same_history(older))?;
        }
        // Of equal logs, the first one that reaches back to the end offset is chosen.
        let end = self.end.unwrap_or(Offset(i64::MAX));
        let equal = all.iter().filter(|it| it.log.end == all[0].log.end);
        let equal = equal.map(|it| (it, it.log.base_for(&RealFs, end)));
        let best = equal.min_by_key(|(_, base)| base.offset.max(end));
        let (best, base) =
            best.filter(|(it, _)| it.log.end.offset > Offset::ZERO).ok_or_else(|| {
                let (dir, next) = (self.dir.display(), "add a source, or restore a backup");
                BackupError::Invalid(format!("neither {dir} nor any source has records; {next}"))
            })?;
        let backup = best.describe()?;
        let mut result = self.check(&backup, &best.dir)?;
        result.warnings.extend(all.iter().flat_map(Survivor::warnings));
        self.check_end(history_records(base, best.parts(base)?), &mut result)?;
        let parts = best.parts(base)?;
        if self.is_dry_run {
            backup.write(io::sink(), staged, base, parts)?;
        } else {
            format::create_dirs(&RealFs, &self.dir)?;
            backup.save(staged, base, parts)?;
        }
        Ok(result)
    }

    /// Checks that the directory is free and that the old cluster is not running.
    fn check(&self, backup: &Backup, source: &Path) -> Result<Recovered> {
        let (dir, node) = (self.dir.display(), self.node);
        let cluster = self.cluster.as_ref().unwrap_or(&backup.cluster).clone();
        check_identity(&cluster, node).map_err(BackupError::Invalid)?;
        reseed::check_unlocked(&RealFs, &self.dir)?;
        if let Some(meta) = meta_properties::read(&RealFs, &self.dir)?
            && (&meta.cluster, meta.node) != (&cluster, node)
        {
            return Err(BackupError::Invalid(format!(
                "{dir} belongs to node {} of cluster {:?}, not to node {node} of {cluster:?}; \
                 check the path and the id",
                meta.node, meta.cluster
            )));
        }
        let old = backup.voters.iter().filter(|_| cluster == backup.cluster).map(|(_, at)| at);
        let addresses = old.chain(&self.peers).chain([&self.address]);
        let addresses = addresses.map(|it| Ok(parse_address(it)?)).collect::<Result<Vec<_>>>()?;
        let reports = async { Ok(survey(&self.connector, &cluster, &addresses, &[]).await) };
        let decision = decide(Mode::Recovery, &quorate_admin::block_on(reports)?);
        if let Some(cause) = decision.causes.into_iter().next() {
            let address = cause.name().to_string();
            return Err(BackupError::Running { address, reason: cause.reason });
        }
        let start = self.start(backup)?.offset;
        let (source, end) = (source.to_owned(), backup.end);
        Ok(Recovered {
            cluster,
            source,
            end,
            source_end: end,
            dropped_commands: 0,
            start,
            old_log: None,
            warnings: Vec::new(),
        })
    }

    /// Checks that a history can end at the end offset, if there is one, and reports what is dropped.
    fn check_end(
        &self,
        history: impl Iterator<Item = Result<Vec<Bytes>>>,
        result: &mut Recovered,
    ) -> Result<()> {
        let Some(end) = self.end else { return Ok(()) };
        let mut truncation = Truncation::new(end);
        result.end = end;
        for records in history {
            truncation.rewrite(records?).map_err(|error| cannot_end(result, error))?;
        }
        result.dropped_commands = truncation.dropped();
        Ok(())
    }

    /// Refuses to go back to the same point again, which would drop all commands since then.
    fn check_not_repeated(&self, tag_prefix: &str) -> Result<()> {
        let is_same = reseed::marker(&RealFs, &self.dir)?.is_some_and(|it| {
            it.tag.starts_with(tag_prefix) && it.tag.ends_with(&self.tag_suffix())
        });
        match is_same && self.has_identity()? {
            true => Err(BackupError::AlreadyRestored(self.dir.clone())),
            false => Ok(()),
        }
    }

    fn tag_suffix(&self) -> String {
        self.end.map_or_else(String::new, |end| format!("to{}", end.0))
    }

    /// The id of the new cluster's first snapshot. It also exceeds the logs in the directory, which
    /// may be from a later recovery than the backup.
    fn start(&self, backup: &Backup) -> Result<OffsetAndEpoch> {
        let (mut offset, mut epoch) = (backup.end, backup.epoch);
        let logs = names(&self.dir)?.into_iter().filter(|name| name.starts_with(LOG_DIR));
        for log in logs.map(|name| self.dir.join(name)).filter(|log| log.is_dir()) {
            for id in names(&log)?.iter().filter_map(|name| checkpoint::parse_file_name(name)) {
                (offset, epoch) = (offset.max(id.offset), epoch.max(id.epoch));
            }
            if let Ok(Some(election)) = quorum_state::read(&RealFs, &log) {
                epoch = epoch.max(election.epoch);
            }
        }
        advance(OffsetAndEpoch::new(offset, epoch), wall_ms()).ok_or_else(|| {
            let reason = "is too high to be advanced; check the source, and this machine's clock";
            BackupError::Invalid(format!("offset {offset} in epoch {epoch} {reason}"))
        })
    }

    fn install(&self, backup: &Backup, reader: &Reader, result: &mut Recovered) -> Result<()> {
        let (start, now_ms) = (self.start(backup)?, wall_ms());
        let id = crate::raw::random_directory_id().map_err(|source| self.io(source))?;
        let voters = VoterSet::default().with(self.node, voter(id, &self.address)?);
        let version = KRaftVersion(1);
        let control = [ControlRecord::KRaftVersion(version), ControlRecord::Voters(voters)];
        let cluster = result.cluster.clone();
        let meta = MetaProperties { cluster, node: self.node, directory: Some(id) };
        let seed = Seed::new(meta, start, Bytes::new(), version);
        // Each attempt has its own tag, so it moves aside whatever an interrupted one has left.
        let attempt = id.as_bytes()[..4].iter().map(|byte| format!("{byte:02x}"));
        let tag = backup.sha256[..TAG_PREFIX_LEN].to_owned()
            + &attempt.collect::<String>()
            + &self.tag_suffix();
        let mut truncation = self.end.map(Truncation::new);
        let kept = records(reader).map(|records| match &mut truncation {
            Some(truncation) => truncation.rewrite(records?).map_err(|it| cannot_end(result, it)),
            None => records,
        });
        format::create_dirs(&RealFs, &self.dir)?;
        reseed::install_with(&RealFs, &self.dir, &tag, &seed, now_ms, |log_dir| -> Result<()> {
            let mut file = Snapshots::new(RealFs, log_dir).create(start)?;
            let control = control.iter().map(control_out).collect();
            write_snapshot(start, control, kept, |batch| Ok(file.append(batch)?))?;
            Ok(file.freeze().map(drop)?)
        })?;
        result.start = start.offset;
        result.old_log = reseed::old_log_path(&RealFs, &self.dir, &tag)?;
        Ok(())
    }

    fn has_identity(&self) -> Result<bool> {
        Ok(meta_properties::read(&RealFs, &self.dir)?.is_some())
    }

    fn remove_staged(&self) -> Result<()> {
        match fs::remove_file(self.dir.join(STAGED_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.io(error)),
            _ => Ok(()),
        }
    }

    fn io(&self, source: io::Error) -> BackupError {
        BackupError::Io { path: self.dir.clone(), source }
    }
}

fn cannot_end(result: &Recovered, error: TruncationError) -> BackupError {
    let failed = format!("cannot end {} at offset {}", result.source.display(), result.end);
    match error {
        TruncationError::StartsAt(start) => BackupError::Invalid(format!(
            "{failed}: it has the commands below offset {start} only as a snapshot; use an earlier \
             backup, or a directory with an earlier snapshot"
        )),
        TruncationError::EndsAt(end) => BackupError::Invalid(format!(
            "{failed}: that log ends at offset {end}; check the offset, or use a source that has it"
        )),
        TruncationError::Damaged(reason) => BackupError::Damaged(format!("{failed}: {reason}")),
    }
}

/// Adds the margins by which nodes recognize an older log. The offset also grows by a million a
/// second, so two restores of one backup do not share offsets, although neither knows of the other.
/// The epoch grows by one a minute, so the nodes of the earlier one lose elections.
fn advance(highest: OffsetAndEpoch, now_ms: i64) -> Option<OffsetAndEpoch> {
    let generation = highest.offset.0 / RECOVERY_OFFSET_MARGIN + 2;
    let elapsed = now_ms.saturating_sub(CLOCK_ORIGIN_MS).max(0).checked_mul(1000)?;
    let offset = generation.checked_mul(RECOVERY_OFFSET_MARGIN)?.checked_add(elapsed)?;
    let minutes = i32::try_from(elapsed / 60_000_000).ok()?;
    let epoch = highest.epoch.0.checked_add(RECOVERY_EPOCH_MARGIN)?.checked_add(minutes)?;
    let has_space = offset <= i64::MAX - RECOVERY_OFFSET_MARGIN
        && epoch <= Epoch::MAX.0 - RECOVERY_EPOCH_MARGIN;
    has_space.then(|| OffsetAndEpoch::new(Offset(offset), Epoch(epoch)))
}

/// Lists a directory that need not exist.
fn names(dir: &Path) -> Result<Vec<String>> {
    match RealFs.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(|source| BackupError::Io { path: dir.to_owned(), source }),
    }
}
