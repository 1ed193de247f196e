//! Lets a cluster begin with a database that already has data.
//!
//! That data is in no record of the log, so a new node must get a snapshot. A sole voter's log
//! therefore begins with one. Several first voters compare their states through the log's first
//! batch, and take a snapshot after it.

use quorate_core::io::ElectionState;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_driver::app::Machine;
use quorate_driver::{Directory, StateMachine as _};
use quorate_rpc::records::control_out;
use quorate_storage::{LOG_DIR, RealFs, quorum_state};
use tokio::sync::watch;

use super::backup::write_snapshot;
use super::format::initial_directory_id;
use super::{App, BackupError, StartError, StateError, Status};
use crate::Handle;

/// The position of a state that precedes its cluster's log.
pub(super) const POSITION: OffsetAndEpoch = OffsetAndEpoch { offset: Offset(1), epoch: Epoch(1) };

/// Returns the directory, and whether the node must call [`snapshot_after_first_batch`].
pub(super) fn adopt<A: App>(
    directory: Directory<RealFs>,
    machine: &mut Machine<A>,
) -> Result<(Directory<RealFs>, bool), StartError> {
    let is_new = !directory.has_data_records() && !directory.bootstrap_records().is_empty();
    let is_first_voter = is_new || directory.id() == initial_directory_id(directory.node());
    if !is_first_voter || !machine.examine_initial_state() {
        return Ok((directory, false));
    }
    let is_unused = machine.resumes_at().is_some_and(|at| at.offset == Offset::ZERO);
    if !is_new || !is_unused || directory.voters().is_none_or(|voters| voters.len() > 1) {
        return Ok((directory, true));
    }
    let (fs, options) = directory.opened_with();
    let is_written = write_first_snapshot(directory, machine).map_err(|error| {
        StateError::Open(format!("cannot take a snapshot of its initial data: {error}"))
    })?;
    if is_written {
        machine.resume_after(POSITION)?;
    }
    Ok((Directory::open(fs, options)?, !is_written))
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
            kraft_version: quorate_core::message::KRaftVersion(1),
            voters: Vec::new(),
        };
        quorum_state::write(&RealFs, &log_dir, &election)?;
    }
    let mut file = store.snapshots().create(POSITION)?;
    let control = recovered.bootstrap.iter().map(control_out).collect();
    let records = machine.first_snapshot().map(|it| Ok(vec![it.map_err(BackupError::Invalid)?]));
    write_snapshot(POSITION, control, records, |batch| Ok(file.append(batch)?))?;
    file.freeze()?;
    Ok(true)
}

/// A failure raises the usual alarm.
pub(super) async fn snapshot_after_first_batch(
    handle: Handle,
    mut status: watch::Receiver<Status>,
) {
    let has_begun = status.wait_for(|status| status.format > 1).await.is_ok();
    if has_begun {
        drop(handle.snapshot().await);
    }
}
