//! `cargo xtask interop target`: a reassignment target in the log of a mixed quorum.
//!
//! Two Quorate voters and a Java voter wait for a fourth node. The Java voter loads a snapshot and
//! follows a log that both carry the target. Then it leads, which cancels the target for good.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use quorate_core::message::ControlRecord;
use quorate_rpc::records::control_in;
use quorate_testkit::logs::{self, Log};
use quorate_testkit::{End, NodeSpec, ProcessCluster, Release, TIMEOUT, stdout_of, wait_for};
use quorate_wire::batch::control_records;

use super::{BROKER_VERSIONS, say_errors};
use crate::case::{Case, LONG_ELECTION_TIMEOUT, Stage};
use crate::voters::{reassign, transfer, wait_for_target};

/// Flags of `cargo xtask interop target`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The Kafka releases to test.
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', default_values_t = BROKER_VERSIONS.map(str::to_owned))]
    versions: Vec<String>,
}

const QUORATE: [i32; 2] = [1, 2];
const JAVA: i32 = 3;
/// The node that the reassignment waits for.
const LATE: i32 = 4;
const TARGET: [i32; 4] = [1, 2, JAVA, LATE];

pub(super) fn cases(options: &Options) -> Vec<Case> {
    super::per_release("interop::target", &options.versions, run)
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    let (ours, java) = (NodeSpec::quorate(), NodeSpec::java(release));
    // Leaders change only on request, even if a busy machine stalls a node.
    let patient = "controller.quorum.fetch.timeout.ms=20000";
    let specs = [ours.clone(), ours.clone(), java, ours].map(|spec| spec.properties(patient));
    let builder = stage.builder().properties(LONG_ELECTION_TIMEOUT);
    let quorum = &mut builder.controllers(specs).initial_voters(3).format()?;

    stage.step("the target survives the command and a restart of all nodes", || {
        quorum.end_empty_wait(&QUORATE)?;
        QUORATE.into_iter().try_for_each(|id| quorum.start(id))?;
        quorum.wait_for_leader(0)?;
        let command = reassign(quorum, "1,2,3,4")?;
        wait_for_target(quorum, Some(&TARGET))?;
        command.end(End::Kill)?;
        restart_from_snapshots(quorum, &stage.binary)?;
        wait_for_target(quorum, Some(&TARGET))?;
        Ok(String::new())
    })?;
    stage.step("Java loads a snapshot with the target", || {
        quorum.start(JAVA)?;
        quorum.wait_for_voters()?;
        ensure!(snapshot_has_target(quorum, JAVA)?, "Java's snapshot is not the leader's");
        Ok(String::new())
    })?;
    stage.step("Java follows a leader that restates the target", || {
        let leader = quorum.wait_for_leader(0)?.leader;
        let next = QUORATE.into_iter().find(|id| *id != leader).context("another voter")?;
        transfer::to_voter(quorum, next)?;
        wait_for_target(quorum, Some(&TARGET))?;
        Ok(format!("{} equal bytes", logs::compare_committed(quorum)?.bytes))
    })?;
    stage.step("a Java leader cancels the target", || {
        quorum.wait_for_voters()?;
        let epoch = transfer::to_voter(quorum, JAVA)?;
        logs::compare_committed(quorum)?;
        quorum.end(JAVA, End::Terminate)?;
        quorum.wait_for_leader(epoch)?;
        wait_for_target(quorum, None)?;
        Ok(String::new())
    })?;
    stage.step("the old record in a snapshot does not revive it", || {
        restart_from_snapshots(quorum, &stage.binary)?;
        ensure!(snapshot_has_target(quorum, QUORATE[0])?, "the snapshot lacks the old record");
        quorum.start(LATE)?;
        // The new node has caught up, so a leader with the target would add it.
        let end = Log::load(&quorum.node(QUORATE[0])?.log_dir())?.end();
        let log_dir = quorum.node(LATE)?.log_dir();
        wait_for("the new node to catch up", TIMEOUT, || {
            quorum.check()?;
            Ok(Some(Log::load(&log_dir)?.end()).filter(|now| *now > end))
        })?;
        wait_for_target(quorum, None)?;
        let voters = quorum.wait_for_leader(0)?.voters;
        ensure!(voters == [1, 2, JAVA], "the voters became {voters:?}");
        Ok(String::new())
    })?;
    quorum.kill_all();
    say_errors(&stage.name, quorum)?;
    Ok("Java loaded, followed and cancelled a target".to_owned())
}

/// Has both Quorate voters take a snapshot of the leader's whole log, then kills and restarts them.
fn restart_from_snapshots(quorum: &mut ProcessCluster, binary: &Path) -> Result<()> {
    let before = quorum.wait_for_leader(0)?;
    let end = before.log_ends.iter().copied().max().context("no voters")?;
    wait_for("the commit of the leader's log", TIMEOUT, || {
        Ok(quorum.describe()?.filter(|now| now.high_watermark >= end))
    })?;
    logs::compare_committed(quorum)?;
    for id in QUORATE {
        let node = quorum.node(id)?;
        wait_for("a snapshot of the committed log", TIMEOUT, || {
            let mut command = std::process::Command::new(binary);
            command.args(["snapshot", "create", "--bootstrap-controller", &node.endpoint()]);
            // A follower may not have applied anything yet.
            if stdout_of(&mut command).is_err() {
                return Ok(None);
            }
            let latest = logs::latest_snapshot(&node.log_dir())?;
            Ok(latest.filter(|it| it.id.offset.0 >= end))
        })?;
    }
    QUORATE.into_iter().try_for_each(|id| quorum.end(id, End::Kill))?;
    QUORATE.into_iter().try_for_each(|id| quorum.start(id))?;
    quorum.wait_for_leader(before.epoch).map(drop)
}

/// Returns whether the Voters record in a node's latest snapshot has a target.
fn snapshot_has_target(quorum: &ProcessCluster, id: i32) -> Result<bool> {
    let log_dir = quorum.node(id)?.log_dir();
    let latest =
        logs::latest_snapshot(&log_dir)?.with_context(|| format!("no snapshot on {id}"))?;
    let mut control = Vec::new();
    for batch in latest.batches() {
        control.extend(control_records(&batch?)?);
    }
    let mut control = control.into_iter().map(|(_, record)| control_in(record));
    Ok(control.any(|it| matches!(it, Ok(ControlRecord::Voters(set)) if set.target().is_some())))
}
