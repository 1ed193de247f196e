//! Nodes that are down, damaged or formatted wrongly.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    ClusterBuilder, End, NodeSpec, Process, ProcessCluster, Release, SMALL_JVM, TIMEOUT, free_port,
    run, stdout_of, wait_for,
};

use super::KAFKA;
use super::quorum::{followers, start};
use crate::case::Stage;

pub(super) fn voters_down(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3))?;
    let outdated = format!("{},127.0.0.1:{}", cluster.bootstrap(), free_port()?);
    let texts = ["Every voter responds at another address", "node 3 at "];
    stage.doctor_at(&outdated).names(&[("not-examined", -1)], &texts)?;
    let mut doctor = stage.doctor(&cluster);
    cluster.end(3, End::Kill)?;
    doctor.names(&[("voter-down", 3)], &["Start node 3", "2 of 3 voters active"])?;
    let texts = ["Every running voter responds at another address", "node 2 at "];
    stage.doctor_at(&outdated).names(&[("voter-down", 3), ("not-examined", -1)], &texts)?;
    cluster.end(2, End::Kill)?;
    let texts = ["1 of 3 voters", "voters (2, 3)", "gone for good, use `quorate recover`"];
    doctor.names(&[("majority-down", -1)], &texts)?;
    // With a timeout, the command confirms a problem before it reports it.
    doctor.with("--timeout=1").fails_with(&["majority-down", "lasts"])?;
    doctor.with("--timeout=0").with("--verify-logs").fails_with(&["no two Quorate nodes"])?;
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
    stage.doctor(&cluster).names(&[("cluster-id-mismatch", 3)], &texts)?;
    stage.doctor(&cluster).describe_shows(0, &texts[..1])?;
    let foreign = cluster.node(3)?.endpoint();
    stage.doctor_at(&foreign).describe_shows(1, &["because the cluster ids differ"])?;
    wait_for_log(&cluster, &[3], "differ (INCONSISTENT_CLUSTER_ID)")?;
    wait_for_log(&cluster, &[1, 2], &format!("and the node at {foreign} differ"))?;
    // One node of each cluster is left, and the order of the addresses must not matter.
    cluster.end(2, End::Kill)?;
    let mut addresses: Vec<_> = cluster.controllers().map(|node| node.endpoint()).collect();
    let ours = format!("{} belongs to cluster ours", addresses[0]);
    let other = format!("{} belongs to cluster other", addresses[2]);
    for _ in 0..2 {
        let expected = [("cluster-id-mismatch", -1), ("majority-down", -1)];
        stage.doctor_at(&addresses.join(",")).names(&expected, &[&ours, &other, "1 of 3"])?;
        addresses.reverse();
    }
    Ok(())
}

/// Waits until one of the nodes has logged a text.
fn wait_for_log(cluster: &ProcessCluster, ids: &[i32], text: &str) -> Result<()> {
    wait_for(text, TIMEOUT, || {
        let logs = ids.iter().map(|id| Ok(fs::read_to_string(cluster.node(*id)?.log())?));
        Ok(logs.collect::<Result<String>>()?.contains(text).then_some(()))
    })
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
    // For a moment, the leader counts both the old and the new process as running.
    let twins = ["duplicate-node-id"];
    doctor.passing(&twins).names(&[("replaced-directory", 3)], &steps)?;
    cluster.run_quorum_command(&["remove", "3"])?;
    cluster.run_quorum_command(&["add", "3"])?;
    doctor.passing(&twins).finds_nothing()?;
    // The others keep naming the former leader, at whose address a node still responds.
    wait_for("the transfer", TIMEOUT, || {
        let output = run(&mut cluster.quorum_command(&["transfer", "--to=3"]), TIMEOUT)?;
        Ok(output.status.success().then_some(()))
    })?;
    replace(&mut cluster, 2)?;
    replace(&mut cluster, 3)?;
    let expected = [("replaced-directory", 2), ("replaced-directory", 3), ("majority-down", -1)];
    doctor.passing(&twins).names(&expected, &["original directory", "quorate recover"])?;
    doctor.describe_shows(1, &["2 of 3 voters run with other directories, so the majority is lost"])
}

pub(super) fn two_clusters(stage: &Stage) -> Result<()> {
    two_quorums(stage, |builder| builder.controllers(vec![NodeSpec::quorate(); 3]))
}

/// Node 1 normally wins epoch 1 in both quorums, so that only the addresses tell them apart.
pub(super) fn two_static_clusters(stage: &Stage) -> Result<()> {
    let slow = NodeSpec::quorate().properties("controller.quorum.election.timeout.ms=15000");
    let specs = [NodeSpec::quorate(), slow.clone(), slow];
    two_quorums(stage, |builder| builder.controllers(specs.clone()).static_voters(true))
}

/// The command is given only one follower of each quorum.
fn two_quorums(stage: &Stage, plan: impl Fn(ClusterBuilder) -> ClusterBuilder) -> Result<()> {
    let (mut clusters, mut addresses) = (Vec::new(), Vec::new());
    let mut texts = vec!["two histories with one cluster id".into(), "keep its directories".into()];
    texts.push("the brokers and partitions were not judged".into());
    for name in ["first", "second"] {
        let builder = ProcessCluster::builder(&stage.binary, &stage.dir.join(name));
        let mut cluster = start(plan(builder).cluster_id("id"))?;
        let [follower, _] = followers(cluster.wait_for_leader(0)?.leader);
        addresses.push(cluster.node(follower)?.endpoint());
        texts.push(format!("voters 1, 2, 3: node 1 at {} (log end", cluster.node(1)?.endpoint()));
        clusters.push(cluster);
    }
    let texts: Vec<_> = texts.iter().map(String::as_str).collect();
    let mut doctor = stage.doctor_at(&addresses.join(","));
    // During an election in one quorum, its nodes look like strays of the other.
    doctor.passing(&["duplicate-node-id", "replaced-directory"]);
    doctor.names(&[("two-histories", -1)], &texts)?;
    doctor.describe_shows(1, &texts[..1])?;
    let (_, out, _) = doctor.with("--timeout=0").run()?;
    ensure!(!(out.contains("two-histories") && out.contains("leads epoch")), "one side: {out}");
    Ok(())
}

/// strace keeps the leader's apply thread from waking up, so the leader hands over.
pub(super) fn stalled_apply(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3))?;
    let mut doctor = stage.doctor(&cluster);
    let first = cluster.wait_for_leader(0)?;
    let leader = first.leader;
    let threads = fs::read_dir(format!("/proc/{}/task", cluster.process(leader)?.id()))?;
    let is_apply = |thread: &fs::DirEntry| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|it| it.trim() == "quorate-apply")
    };
    let thread = threads.flatten().find(is_apply).context("no apply thread")?;
    let mut strace = Command::new("strace");
    strace.args(["-e", "trace=futex", "-e", "inject=futex:delay_exit=1000s", "-p"]);
    strace.arg(thread.file_name());
    let stall = Process::start("strace", &mut strace, &stage.dir.join("strace.log"))?;
    cluster.wait_for_leader(first.epoch)?;
    doctor.names(&[("stalled-apply", leader)], &["made no progress", "quorum transfer"])?;
    stall.end(End::Kill)?;
    doctor.finds_nothing().map(drop)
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
    fs::write(cluster.node(4)?.log_dir().join("quorum-state"), "")?;
    cluster.start(4)?;
    doctor.names(&[("under-repair", 4), ("voter-down", 5)], &["Keep this node running"])?;
    let texts = ["node 4 is under repair", "every voter must report", "Tolerated:      0: 3 of 5"];
    doctor.describe_shows(0, &texts)?;
    cluster.end(3, End::Kill)?;
    let expected = [("no-leader", -1), ("under-repair", 4), ("voter-down", 3), ("voter-down", 5)];
    doctor.names(&expected, &["a voter under repair cannot vote"])?;
    cluster.start_controllers()?;
    doctor.describe_shows(0, &["Tolerated:      2"])?;
    doctor.finds_nothing().map(drop)
}

/// The voters' directories are on one small file system.
pub(super) fn low_disk_space(stage: &Stage) -> Result<()> {
    let stage = &stage.within("small");
    fs::create_dir_all(&stage.dir)?;
    let mount = |options: &str| {
        stdout_of(
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(&stage.dir),
        )
    };
    mount("size=200m")?;
    let cluster = start(stage.voters(3))?;
    let mut doctor = stage.doctor(&cluster);
    let expected = [1, 2, 3].map(|id| ("low-disk-space", id));
    let report = doctor.names(&expected, &["MiB of free disk space, and should have 256 MiB"])?;
    // The page's sample can be from before the controller became active.
    wait_for("a leader that is ready despite the warning", TIMEOUT, || {
        let (status, _) = doctor.outputs(&report)?.page.context("no page")?;
        Ok((status["ready"] == true && status["verdict"] == "warning").then_some(()))
    })?;
    doctor.describe_shows(0, &["FailuresTolerated:      1", "low-disk-space: node 3 has only"])?;
    mount("remount,size=1g")?;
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
    wait_for("a report of a Java leader, with only its own limits", TIMEOUT, || {
        let report = doctor.names(&[], &[&note])?;
        if report["leaderId"] != 3 {
            // An election on a busy machine has moved the leadership.
            run(&mut cluster.quorum_command(&["transfer", "--to=3"]), TIMEOUT)?;
            return Ok(None);
        }
        let notes = report["notes"].to_string();
        let limits = [
            "settings of voter 3 were not compared",
            "voters that keep dropping out were not checked",
            "and failed directories, were not checked: the leader is a Java controller",
        ];
        let is_complete = report["notes"].as_array().map(Vec::len) == Some(1 + limits.len());
        Ok((is_complete && limits.iter().all(|text| notes.contains(text))).then_some(()))
    })?;
    cluster.end(1, End::Kill)?;
    doctor.names(&[("voter-down", 1)], &[&note])?;
    cluster.end(2, End::Kill)?;
    doctor.names(&[("no-leader", -1)], &["Kafka controllers", "no response from"])?;
    cluster.start_controllers()?;
    doctor.finds_nothing()?;
    cluster.end(3, End::Kill)?;
    doctor.names(&[("voter-down", 3)], &[]).map(drop)
}
