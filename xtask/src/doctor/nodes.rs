//! Nodes that are down, damaged or formatted wrongly.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, Process, ProcessCluster, Release, SMALL_JVM, stdout_of};

use super::KAFKA;
use super::quorum::{Stage, followers, start};

pub(super) fn voters_down(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3))?;
    let mut doctor = stage.doctor(&cluster);
    cluster.end(3, End::Kill)?;
    doctor.names(&[("voter-down", 3)], &["Start node 3", "2 of 3 voters active"])?;
    cluster.end(2, End::Kill)?;
    let texts = ["1 of 3 voters", "voters (2, 3)", "gone for good, use `quorate recover`"];
    doctor.names(&[("majority-down", -1)], &texts)?;
    // With a timeout, the command confirms a problem before it reports it.
    let (code, out, err) = doctor.with("--timeout=1").run()?;
    ensure!(
        code == Some(1) && out.contains("majority-down") && err.contains("lasts"),
        "{out}{err}"
    );
    let (code, _, err) = doctor.with("--timeout=0").with("--verify-logs").run()?;
    ensure!(code == Some(1) && err.contains("no two Quorate nodes"), "one log passes: {err}");
    cluster.kill_all();
    doctor.names(&[("no-controller", -1)], &["refused"])?;
    cluster.start_controllers()?;
    doctor.finds_nothing().map(drop)
}

pub(super) fn wrong_cluster_id(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3).cluster_id("ours"))?;
    cluster.end(3, End::Kill)?;
    let node = cluster.node(3)?;
    fs::remove_dir_all(node.data())?;
    let format = ["format", "-t", "other", "--no-initial-controllers", "-c"];
    stdout_of(Command::new(&stage.binary).args(format).arg(node.config()))?;
    cluster.start(3)?;
    let texts = ["belongs to cluster other, not ours", "quorate info"];
    stage.doctor(&cluster).names(&[("cluster-id-mismatch", 3)], &texts).map(drop)
}

pub(super) fn replaced_disk(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3))?;
    let mut doctor = stage.doctor(&cluster);
    let replace = |cluster: &mut ProcessCluster, id| {
        cluster.end(id, End::Kill)?;
        cluster.lose_disk(id)?;
        cluster.start(id)
    };
    replace(&mut cluster, 3)?;
    let steps = ["`quorate quorum remove 3`, then `quorate quorum add 3`"];
    doctor.names(&[("replaced-directory", 3)], &steps)?;
    cluster.run_quorum_command(&["remove", "3"])?;
    cluster.run_quorum_command(&["add", "3"])?;
    doctor.finds_nothing()?;
    replace(&mut cluster, 2)?;
    replace(&mut cluster, 3)?;
    let expected = [("replaced-directory", 2), ("replaced-directory", 3), ("majority-down", -1)];
    doctor.names(&expected, &["original directory", "quorate recover"]).map(drop)
}

/// The command is given only one follower of each quorum.
pub(super) fn two_clusters(stage: &Stage) -> Result<()> {
    let (mut clusters, mut addresses) = (Vec::new(), Vec::new());
    for name in ["first", "second"] {
        let builder = ProcessCluster::builder(&stage.binary, &stage.dir.join(name));
        let mut cluster =
            start(builder.controllers(vec![NodeSpec::quorate(); 3]).cluster_id("id"))?;
        let [follower, _] = followers(cluster.wait_for_leader(0)?.leader);
        addresses.push(cluster.node(follower)?.endpoint());
        clusters.push(cluster);
    }
    let texts = ["two leaders with one cluster id", "keep its directories"];
    stage.doctor_at(&addresses.join(",")).names(&[("two-histories", -1)], &texts).map(drop)
}

/// strace holds each sync of the leader at its system call.
pub(super) fn stalled_disk(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3))?;
    let mut doctor = stage.doctor(&cluster);
    let leader = cluster.wait_for_leader(0)?.leader;
    let mut strace = Command::new("strace");
    strace.args(["-f", "-e", "trace=fsync,fdatasync"]);
    strace.args(["-e", "inject=fsync,fdatasync:delay_enter=1000s"]);
    strace.args(["-p", &cluster.process(leader)?.id().to_string()]);
    let stall = Process::start("strace", &mut strace, &stage.dir.join("strace.log"))?;
    doctor.names(&[("stalled-disk", leader)], &["for a write or sync to finish", "iostat"])?;
    stall.end(End::Kill)?;
    doctor.finds_nothing().map(drop)
}

/// The repair of a lost election state cannot finish while a voter is down.
pub(super) fn under_repair(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(5))?;
    let mut doctor = stage.doctor(&cluster);
    cluster.end(4, End::Kill)?;
    cluster.end(5, End::Kill)?;
    fs::remove_file(cluster.node(4)?.log_dir().join("quorum-state"))?;
    cluster.start(4)?;
    doctor.names(&[("under-repair", 4), ("voter-down", 5)], &["Keep this node running"])?;
    cluster.end(3, End::Kill)?;
    let expected = [("no-leader", -1), ("under-repair", 4), ("voter-down", 3), ("voter-down", 5)];
    doctor.names(&expected, &["a voter under repair cannot vote"])?;
    cluster.start_controllers()?;
    doctor.finds_nothing().map(drop)
}

pub(super) fn with_java(stage: &Stage) -> Result<()> {
    let java = NodeSpec::java(&Release::installed(KAFKA)?).properties(SMALL_JVM);
    // An old metadata.version makes the command read the registrations from the Java leader.
    let mut cluster = start(stage.voters(2).controllers([java]).metadata_version("4.0"))?;
    let mut doctor = stage.doctor(&cluster);
    let note = format!("the node at {} runs Apache Kafka", cluster.node(3)?.endpoint());
    doctor.with("--verify-logs").names(&[], &[&note, "Log of node 1", "Log of node 2"])?;
    cluster.run_quorum_command(&["transfer", "--to=3"])?;
    let report = doctor.names(&[], &["Node 3 leads", &note])?;
    ensure!(report["notes"].as_array().map(Vec::len) == Some(1), "a check was left out: {report}");
    cluster.end(1, End::Kill)?;
    doctor.names(&[("voter-down", 1)], &[&note])?;
    cluster.end(2, End::Kill)?;
    doctor.names(&[("no-leader", -1)], &["Kafka controllers", "no response from"])?;
    cluster.start_controllers()?;
    doctor.finds_nothing()?;
    cluster.end(3, End::Kill)?;
    doctor.names(&[("voter-down", 3)], &[]).map(drop)
}
