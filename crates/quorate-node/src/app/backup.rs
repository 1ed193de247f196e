//! Backup files: the latest snapshot of a cluster, and the log after it.
//!
//! **A backup of an application, from end to end.** This module copies the log with
//! `admin/download.rs` into the file of `storage/backup.rs`. `node/app/recovery.rs` turns the
//! backup into one snapshot, which `app/history.rs` replays.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, iter};

use bytes::Bytes;
use quorate_admin::download::{Download, SnapshotCursor, Source};
use quorate_admin::{Admin, QuorumDescription};
use quorate_app::history;
use quorate_core::{Endpoint, Epoch, Offset, OffsetAndEpoch};
use quorate_storage::backup::{Reader, Writer};
use quorate_storage::{RealFs, SnapshotContent, backup as frame};
use quorate_wire::batch::Batch;
use quorate_wire::control::ControlRecord;
use quorate_wire::message::Listener;
use serde_json::{Value, json};

use super::{App, BackupError, LISTENER, Replicated};
use crate::runtime::clock::wall_ms;

type Result<T> = std::result::Result<T, BackupError>;

/// The time for which a backup starts again after elections and lost connections.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// A description of a verified backup file. [`Recovery::restore`](super::Recovery::restore) and
/// `quorate restore` read such a file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backup {
    /// The name of the cluster.
    pub cluster: String,
    /// The backup has every command below this offset, and the sessions.
    pub end: Offset,
    /// The epoch of its last record.
    pub epoch: Epoch,
    /// The time of the backup, in milliseconds since 1970.
    pub created_ms: i64,
    /// The ids and addresses of the voters at that time.
    pub voters: Vec<(i32, String)>,
    /// The size of the file.
    pub bytes: u64,
    /// The SHA-256 checksum that ends the file, in hexadecimal.
    pub sha256: String,
}

/// A batch of a snapshot, or of the log that follows it.
pub(super) enum Part {
    Snapshot(Batch),
    /// One record of a snapshot.
    Record(Bytes),
    Log(Batch),
}

impl<A: App> Replicated<A> {
    /// Saves everything that is committed to a file, which only its owner can read. The file
    /// appears, or replaces an earlier one, once it is complete, synced and verified.
    ///
    /// It copies the leader's latest snapshot and log, without calling the application or holding
    /// the state in memory. Dropping the future does not cancel the backup.
    ///
    /// A node that has met a leader of another history may have the only copy of its own, so it
    /// saves the records that it knows to be committed instead.
    ///
    /// # Errors
    /// There is no leader for 30 seconds, or the file cannot be written.
    pub async fn backup(&self, file: impl Into<PathBuf>) -> Result<Backup> {
        let (admin, file) = (self.admin(), file.into());
        let statistics = self.0.node.handle().statistics().await;
        // The client's first address is this node's own.
        let has_own_history = statistics.is_some_and(|node| node.raft.knows_other_history);
        let source = if has_own_history { Source::FirstNode } else { Source::Leader };
        unblock(file.clone(), move || Backup::download(&admin, source, RETRY_TIMEOUT, &file)).await
    }
}

impl Backup {
    /// Reads a whole backup file, and checks its checksums. It blocks.
    ///
    /// # Errors
    /// The file is unreadable, damaged or incomplete, or is not the backup of an application.
    pub fn verify(file: impl AsRef<Path>) -> Result<Backup> {
        Ok(Backup::open(file.as_ref())?.0)
    }

    /// Whether a file claims to be the backup of an application, and not that of a controller.
    pub fn is_of_application(file: &Path) -> bool {
        Reader::open(&RealFs, file).is_ok_and(|reader| header(&reader)["application"] == true)
    }

    /// The blocking form of [`Replicated::backup`], for a tool.
    pub fn download(
        admin: &Admin,
        source: Source,
        timeout: Duration,
        file: &Path,
    ) -> Result<Backup> {
        source.read(admin, timeout, |leader, from| Backup::fetch(leader, from, file))
    }

    fn fetch(leader: &QuorumDescription, from: &mut Download, file: &Path) -> Result<Backup> {
        let view = from.view()?;
        let base = view.latest_snapshot.map_or_else(OffsetAndEpoch::default, |it| {
            OffsetAndEpoch::new(Offset(it.end_offset), Epoch(it.epoch))
        });
        // A leader's high watermark lies in its own epoch.
        let end = Offset(leader.partition.high_watermark).max(base.offset);
        let end = OffsetAndEpoch::new(end, Epoch(leader.partition.leader_epoch));
        let voters = view.voters.iter().filter_map(|it| address(it.voter_id, &it.endpoints));
        let mut snapshot = (base.offset > Offset::ZERO).then(|| SnapshotCursor::new(base));
        let (mut at, mut fetched) = (base, Vec::new().into_iter());
        let mut next = || -> Result<Option<Part>> {
            if let Some(cursor) = &mut snapshot {
                match from.snapshot_batch(cursor)? {
                    Some(batch) => return Ok(Some(Part::Snapshot(batch))),
                    None => snapshot = None,
                }
            }
            if fetched.len() == 0 && at.offset < end.offset {
                fetched = from.fetch_log(at, end.offset)?.into_iter();
            }
            Ok(fetched.next().inspect(|batch| at = end_of(batch)).map(Part::Log))
        };
        let backup = Backup::new(view.cluster_id, end, voters.collect());
        backup.save(file, base, iter::from_fn(|| next().transpose()))
    }

    /// Describes a backup that is not written yet.
    pub(super) fn new(cluster: String, end: OffsetAndEpoch, voters: Vec<(i32, String)>) -> Backup {
        let (epoch, end, sha256) = (end.epoch, end.offset, String::new());
        Backup { cluster, end, epoch, created_ms: wall_ms(), voters, bytes: 0, sha256 }
    }

    /// Writes the file atomically and durably.
    pub(super) fn save(
        &self,
        file: &Path,
        base: OffsetAndEpoch,
        parts: impl Iterator<Item = Result<Part>>,
    ) -> Result<Backup> {
        let failed = |source| BackupError::Io { path: file.to_owned(), source };
        if fs::symlink_metadata(file).is_ok_and(|it| !it.is_file()) {
            return Err(BackupError::Invalid(format!("{} is not a regular file", file.display())));
        }
        let dir = file.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
        let random = crate::raw::random_directory_id().map_err(failed)?;
        let part = dir.join(format!(".quorate-backup-{random}"));
        let out = File::options().write(true).create_new(true).mode(0o600).open(&part);
        let saved = out.map_err(failed).and_then(|out| {
            self.write(&out, file, base, parts)?;
            out.sync_all().map_err(failed)?;
            let backup = Backup::verify(&part)?;
            fs::rename(&part, file).and_then(|()| File::open(dir)?.sync_all()).map_err(failed)?;
            Ok(backup)
        });
        saved.inspect_err(|_| drop(fs::remove_file(&part)))
    }

    /// Encodes the backup, and checks that the parts lead from `base` to its end.
    pub(super) fn write(
        &self,
        out: impl io::Write,
        file: &Path,
        base: OffsetAndEpoch,
        parts: impl Iterator<Item = Result<Part>>,
    ) -> Result<()> {
        let failed = |source| BackupError::Io { path: file.to_owned(), source };
        let (voters, addresses): (Vec<_>, Vec<_>) = self.voters.iter().cloned().unzip();
        let header = json!({
            "application": true,
            "clusterId": self.cluster,
            "endOffset": self.end.0,
            "epoch": self.epoch.0,
            "leaderEpoch": self.epoch.0,
            "createdMs": self.created_ms,
            "kraftVersion": 1,
            "voters": voters,
            "addresses": addresses,
        });
        let mut out = Writer::new(out, &header.to_string()).map_err(failed)?;
        let (mut at, end) = (base, OffsetAndEpoch::new(self.end, self.epoch));
        let gap = |at| BackupError::Damaged(format!("the log does not lead from {at} to {end}"));
        let parts = parts.map(|part| {
            match &part {
                Ok(Part::Log(batch)) if batch.base_offset() == at.offset.0 => at = end_of(batch),
                Ok(Part::Log(_)) => return Err(gap(at)),
                _ => {}
            }
            part
        });
        let records = history_records(base, parts);
        write_snapshot(end, Vec::new(), records, |batch| out.put(batch).map_err(failed))?;
        if at != end {
            return Err(gap(at));
        }
        out.finish().map_err(failed)
    }

    /// Verifies a file, and keeps it open.
    pub(super) fn open(file: &Path) -> Result<(Backup, Reader)> {
        let reader = Reader::open(&RealFs, file)?;
        let (sha256, header) = (reader.verify(&|_| ())?, header(&reader));
        if header.is_object() && header["application"] != true {
            let (file, next) = (file.display(), "name a backup of the application");
            return Err(BackupError::Invalid(format!(
                "{file} has a controller's metadata; {next}"
            )));
        }
        let parse = || {
            let small = |value: &Value| i32::try_from(value.as_i64()?).ok();
            let voters = header["voters"].as_array()?.iter().zip(header["addresses"].as_array()?);
            let voters = voters.map(|(id, at)| Some((small(id)?, at.as_str()?.to_owned())));
            Some(Backup {
                cluster: header["clusterId"].as_str()?.to_owned(),
                end: Offset(header["endOffset"].as_i64().filter(|end| *end > 0)?),
                epoch: Epoch(small(&header["epoch"]).filter(|epoch| *epoch >= 0)?),
                created_ms: header["createdMs"].as_i64()?,
                voters: voters.collect::<Option<_>>()?,
                bytes: reader.bytes,
                sha256,
            })
        };
        let backup = parse().ok_or_else(|| frame::Error::damaged(file, "invalid header"))?;
        records(&reader).try_for_each(|records| records.map(drop))?;
        Ok((backup, reader))
    }
}

/// The data records that a backup of these parts has, batch by batch.
pub(super) fn history_records(
    base: OffsetAndEpoch,
    parts: impl Iterator<Item = Result<Part>>,
) -> impl Iterator<Item = Result<Vec<Bytes>>> {
    let records = parts.map(|part| match part? {
        Part::Snapshot(batch) => values(&batch),
        Part::Record(record) => Ok(vec![record]),
        Part::Log(batch) => values(&batch).map(|_| history::log_batch(&batch)),
    });
    let [first, last] = [history::begin(base), history::end()].map(|it| Ok(vec![it]));
    iter::once(first).chain(records).chain([last])
}

/// The data records of a backup, batch by batch.
pub(super) fn records(backup: &Reader) -> impl Iterator<Item = Result<Vec<Bytes>>> {
    backup.batches(|_| ()).map(|batch| values(&batch?))
}

/// Encodes a snapshot. After an error in `records`, it writes no footer.
pub(super) fn write_snapshot(
    id: OffsetAndEpoch,
    control: Vec<ControlRecord>,
    records: impl Iterator<Item = Result<Vec<Bytes>>>,
    mut put: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let (failure, now_ms) = (std::cell::Cell::new(None), wall_ms());
    let records = records.map_while(|it| it.map_err(|error| failure.set(Some(error))).ok());
    let content = SnapshotContent { id, last_contained_log_timestamp: now_ms, control };
    for batch in content.batches(records.flatten(), || now_ms) {
        failure.take().map_or(Ok(()), Err)?;
        put(&batch.map_err(|error| BackupError::Damaged(error.to_string()))?)?;
    }
    Ok(())
}

/// Runs blocking work on `path` off the runtime's threads.
pub(super) async fn unblock<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| BackupError::Io { path, source: error.into() })?
}

/// The id and the `host:port` of a voter.
pub(super) fn address(id: i32, listeners: &[Listener]) -> Option<(i32, String)> {
    let listener = listeners.iter().find(|listener| listener.name == LISTENER)?;
    Some((id, Endpoint::new(&listener.host, listener.port).to_string()))
}

fn header(backup: &Reader) -> Value {
    serde_json::from_slice(&backup.header).unwrap_or_default()
}

fn end_of(batch: &Batch) -> OffsetAndEpoch {
    OffsetAndEpoch::new(Offset(batch.end_offset()), Epoch(batch.leader_epoch()))
}

/// The data records of a batch.
pub(super) fn values(batch: &Batch) -> Result<Vec<Bytes>> {
    let damaged = |error| BackupError::Damaged(format!("a batch is invalid: {error}"));
    let records = batch.records().map_err(damaged)?.filter(|_| !batch.is_control());
    let values = records.map(|record| match record.map_err(damaged)?.value {
        Some(value) if history::is_app_record(value) => Ok(batch.bytes().slice_ref(value)),
        _ => Err(BackupError::Invalid("these records were not written by an App".to_owned())),
    });
    values.collect()
}
