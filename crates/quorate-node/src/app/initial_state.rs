//! Lets a cluster begin with a database that already has data.
//!
//! That data is in no record of the log, so a new node must get a snapshot. A sole voter's log
//! therefore begins with one. Several first voters compare their states through the log's first
//! batch, and take a snapshot after it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_app::Machine;
use quorate_core::io::ElectionState;
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_driver::{Directory, StateMachine as _};
use quorate_rpc::records::control_out;
use quorate_storage::{LOG_DIR, RealFs, quorum_state};
use tokio::sync::watch;

use super::backup::write_snapshot;
use super::{App, BackupError, FormatError, StartError, StateError, Status};
use crate::raw::Handle;

/// The position of a state that precedes its cluster's log.
pub(super) const POSITION: OffsetAndEpoch = OffsetAndEpoch { offset: Offset(1), epoch: Epoch(1) };

/// Exists while one of several first voters has data that is in no snapshot of its cluster.
const MARKER_FILE: &str = "quorate-initial-state";
const SNAPSHOT_BACKOFF: Duration = Duration::from_secs(10);
/// Exists while the node has the warning `unverified-state`. Only release 0.1.5 creates it.
const UNVERIFIED_FILE: &str = "quorate-unverified-state";
const UNVERIFIED_POLL: Duration = Duration::from_millis(200);
/// The first write of a cluster in memory waits at most this long for the view of the empty state.
const VIEW_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the directory, and the marker if the node must call [`snapshot_after_first_batch`].
pub(super) fn adopt<A: App>(
    mut directory: Directory<RealFs>,
    machine: &mut Machine<A>,
) -> Result<(Directory<RealFs>, Option<PathBuf>), StartError> {
    machine.limit_initial_view(VIEW_TIMEOUT);
    let (fs, options) = directory.opened_with();
    let (dir, marker) = (options.dir.clone(), options.dir.join(MARKER_FILE));
    let is_new = !directory.has_data_records() && !directory.bootstrap_records().is_empty();
    if (is_new || marker.exists()) && machine.examine_initial_state()? {
        let is_unused = machine.resumes_at().is_some_and(|at| at.offset == Offset::ZERO);
        if is_new && is_unused && directory.voters().is_some_and(|voters| voters.len() == 1) {
            let is_written = write_first_snapshot(directory, machine).map_err(|error| {
                StateError::Open(format!("cannot write the snapshot of its initial data: {error}"))
            })?;
            directory = Directory::open(fs, options)?;
            if is_written {
                machine.resume_after(POSITION)?;
                return Ok((directory, None));
            }
        }
        let created = File::create(&marker).and_then(|_| File::open(&dir)?.sync_all());
        created.map_err(|source| FormatError::Io { dir, source })?;
    }
    Ok((directory, marker.exists().then_some(marker)))
}

/// Returns `false` if the log has already begun. The next opening installs the snapshot.
fn write_first_snapshot<A: App>(
    directory: Directory<RealFs>,
    machine: &mut Machine<A>,
) -> Result<bool, BackupError> {
    let log_dir = directory.opened_with().1.dir.join(LOG_DIR);
    let (recovered, store) = directory.into_parts();
    if recovered.log_end > Offset::ZERO {
        return Ok(false);
    }
    if recovered.election.is_none_or(|election| election.epoch < POSITION.epoch) {
        let election = ElectionState {
            epoch: POSITION.epoch,
            leader: None,
            voted: None,
            kraft_version: KRaftVersion(1),
            voters: Vec::new(),
        };
        quorum_state::write(&RealFs, &log_dir, &election)?;
    }
    let mut file = store.snapshots().create(POSITION)?;
    let is_state = |it: &&ControlRecord| {
        matches!(it, ControlRecord::KRaftVersion(_) | ControlRecord::Voters(_))
    };
    let control = recovered.bootstrap.iter().filter(is_state).map(control_out).collect();
    let records = machine.first_snapshot().map(|it| Ok(vec![it.map_err(BackupError::Invalid)?]));
    write_snapshot(POSITION, control, records, |batch| Ok(file.append(batch)?))?;
    file.freeze()?;
    Ok(true)
}

/// A failure raises the usual alarm.
pub(super) async fn snapshot_after_first_batch(
    marker: PathBuf,
    handle: Handle,
    mut status: watch::Receiver<Status>,
) {
    if status.wait_for(|status| status.format > 1).await.is_err() {
        return;
    }
    while handle.snapshot().await.is_err() {
        tokio::time::sleep(SNAPSHOT_BACKOFF).await;
    }
    // If the file stays, the next start takes another snapshot.
    drop(tokio::task::spawn_blocking(|| fs::remove_file(marker)).await);
}

/// Restores the warning `unverified-state` of a state on disk, and returns the task that removes its
/// file. The comparison cannot be repeated once that state has applied a command.
pub(super) fn remember_doubt<A: App>(
    dir: &Path,
    machine: &Machine<A>,
) -> Option<impl Future<Output = ()> + use<A>> {
    let is_used = machine.resumes_at()?.offset > Offset::ZERO;
    let marker = dir.join(UNVERIFIED_FILE);
    if !marker.exists() {
        return None;
    }
    let reports = machine.reports();
    reports.set_unverified(is_used);
    Some(async move {
        while reports.is_unverified() {
            tokio::time::sleep(UNVERIFIED_POLL).await;
        }
        drop(tokio::task::spawn_blocking(|| fs::remove_file(marker)).await);
    })
}
