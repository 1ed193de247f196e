//! `cargo xtask interop founder`: a voter is wiped and formatted as a new cluster. A real broker
//! must keep running, and the intact voters must go on without a command.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::logs::Log;
use quorate_testkit::{End, NodeSpec, Release, SMALL_JVM, TIMEOUT, wait_for};

use super::BROKER_VERSIONS;
use crate::brokers::KafkaCluster;
use crate::case::{Case, Stage};
use crate::step::step;

const BROKER: i32 = 11;
const SOLE_VOTER_ALARM: &str = "so it keeps its log and does not lead";

pub(super) fn cases() -> Vec<Case> {
    let broker = Case::with_kafka("interop::founder::broker", BROKER_VERSIONS[0], beside_broker);
    let observer =
        Case::with_kafka("interop::founder::java-observer", BROKER_VERSIONS[0], observer_of_java);
    let voters = BROKER_VERSIONS
        .map(|version| Case::with_kafka("interop::founder::java-voter", version, voter_of_java));
    [broker, observer].into_iter().chain(voters).collect()
}

/// The voter that starts first after the founder, if all were stopped.
#[derive(Clone, Copy, Debug)]
enum Start {
    BesideRunningVoters,
    FormerLeaderFirst,
    FormerFollowerFirst,
}

fn beside_broker(stage: &Stage, release: &Release) -> Result<String> {
    let builder = stage.builder().controllers(vec![NodeSpec::quorate(); 3]);
    let builder = builder.properties("controller.quorum.auto.join.enable=true");
    let spec = NodeSpec::broker(release, 1);
    let mut cluster = KafkaCluster::with_brokers(builder, release, &[BROKER], &spec)?;
    cluster.create_with_tool("kept", &BROKER.to_string())?;
    // A founder in the brokers' own epoch can mislead them, so the quorum must be further on.
    while cluster.wait_for_voters()?.epoch < 6 {
        let before = cluster.wait_for_leader(0)?;
        cluster.fail_over(&before, None, || Ok(()))?;
    }
    let starts = [Start::BesideRunningVoters, Start::FormerLeaderFirst, Start::FormerFollowerFirst];
    for start in starts {
        step(&stage.name, &format!("{start:?}"), || wipe_follower(&mut cluster, start))?;
    }
    for entry in fs::read_dir(cluster.node(BROKER)?.data())? {
        let name = entry?.file_name();
        ensure!(!name.to_string_lossy().ends_with("-stray"), "the broker has set {name:?} aside");
    }
    Ok("three founders were stopped, and the broker kept running".into())
}

fn wipe_follower(cluster: &mut KafkaCluster, start: Start) -> Result<String> {
    let before = cluster.wait_for_voters()?;
    let followers: Vec<i32> = (1..=3).filter(|id| *id != before.leader).collect();
    let (founder, follower) = (followers[0], followers[1]);
    let stopped = match start {
        Start::BesideRunningVoters => vec![],
        Start::FormerLeaderFirst => vec![before.leader, follower],
        Start::FormerFollowerFirst => vec![follower, before.leader],
    };
    // A paused follower cannot react to the kill of its leader, which would change their roles.
    stopped.iter().try_for_each(|id| cluster.pause(*id))?;
    stopped.iter().chain([&founder]).try_for_each(|id| cluster.end(*id, End::Kill))?;
    cluster.lose_disk_to_standalone(founder)?;
    cluster.rotate_output(founder)?;
    cluster.start(founder)?;
    cluster.wait_for_log(founder, ": leader epoch=1")?;
    if let Some(&first) = stopped.first() {
        cluster.rotate_output(first)?;
        cluster.start(first)?;
        // By then it has sent the founder its EndQuorumEpoch, if any, and its pre-vote request.
        cluster.wait_for_log(first, "directory id differs from the voter set")?;
    } else {
        cluster.wait_for_log(founder, SOLE_VOTER_ALARM)?;
    }
    cluster.end(founder, End::Terminate)?;
    cluster.start(founder)?;
    stopped.iter().skip(1).try_for_each(|id| cluster.start(*id))?;
    cluster.wait_for_log(founder, SOLE_VOTER_ALARM)?;

    let log = Log::load(&cluster.node(founder)?.log_dir())?;
    let led = log.intact_batches().last().context("the founder has no log")?.leader_epoch();
    ensure!(led < before.epoch, "the founder has led epoch {led}, after {before:?}");
    cluster.create_with_tool(&format!("{start:?}"), &BROKER.to_string())?;
    cluster.tools().succeeds("kafka-topics --list", &["kept", &format!("{start:?}")])?;
    cluster.check().context("the broker must keep running")?;

    cluster.end(founder, End::Terminate)?;
    cluster.lose_disk(founder)?;
    cluster.start(founder)?;
    let directory = cluster.directory(founder)?;
    cluster.wait_for_log(follower, &directory)?;
    Ok(format!("node {founder} has led no epoch after {led}, beside epoch {}", before.epoch))
}

fn observer_of_java(stage: &Stage, release: &Release) -> Result<String> {
    java_founder(stage, release, 1, "separate quorums wrote two histories")
}

/// Kafka must reject the identity probe, or the voter would halt.
fn voter_of_java(stage: &Stage, release: &Release) -> Result<String> {
    java_founder(stage, release, 2, "node 1 leads another history")
}

/// The second log is longer and its epoch is not lower, so only a comparison of batches can tell.
fn java_founder(stage: &Stage, release: &Release, voters: usize, alarm: &str) -> Result<String> {
    let java = NodeSpec::java(release).properties(SMALL_JVM);
    let builder = stage.builder().controllers([java, NodeSpec::quorate()]).initial_voters(voters);
    let mut cluster = builder.properties("metadata.max.idle.interval.ms=50").start()?;
    let log_dir = cluster.node(2)?.log_dir();
    wait_for("the stored offset", TIMEOUT, || {
        Ok(log_dir.join("quorate-committed").exists().then_some(()))
    })?;
    cluster.end(2, End::Terminate)?;
    cluster.end(1, End::Kill)?;
    let log = Log::load(&log_dir)?;
    let epoch = log.intact_batches().last().context("node 2 has no log")?.leader_epoch();
    let end = log.end();
    cluster.lose_disk_to_standalone(1)?;
    cluster.start(1)?;
    // Node 2 may have started an election that is not in its log.
    while voters > 1 && cluster.wait_for_leader(0)?.epoch <= epoch + 1 {
        cluster.end(1, End::Kill)?;
        cluster.start(1)?;
    }
    wait_for("a longer log", TIMEOUT, || {
        Ok(cluster.describe()?.filter(|now| now.high_watermark > end))
    })?;
    cluster.start(2)?;
    cluster.wait_for_log(2, alarm)?;
    ensure!(Log::load(&log_dir)?.end() == end, "node 2 has changed its log");
    Ok(format!("node 2 keeps its {end} records"))
}
