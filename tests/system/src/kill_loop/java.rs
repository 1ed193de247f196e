//! `--corrupt --kafka VERSION`: repair in a quorum with Apache Kafka.
//!
//! Node 1 alternates between Quorate and Kafka on one directory. Node 3 is the one that is damaged.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use quorate_core::NodeId;
use quorate_storage::{Options, RealFs, RollLimits, Store, repair};
use quorate_testkit::logs::{self, Log};
use quorate_testkit::{
    End, NO_IDLE_WRITES, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, wait_for,
};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::SeedableRng;

use crate::damage::Damage;

const SHARED: i32 = 1;
const VICTIM: i32 = 3;

const JAVA_LEADER: &str = "metadata.max.idle.interval.ms=50\n\
    metadata.log.max.record.bytes.between.snapshots=4096\n";

pub(super) fn run(
    binary: &Path,
    dir: &Path,
    version: &str,
    rounds: u32,
    seed: u64,
) -> Result<String> {
    let release = Release::installed(version)?;
    let java = NodeSpec::java(&release).properties(SMALL_JVM);
    let follower = NodeSpec::quorate().properties("quorate.campaign=never");
    let leader = NodeSpec::quorate().args(&["--workload", "inflight=200,size=64,rate=500"]);
    let specs = [leader, follower.clone(), follower.clone()];
    let builder = ProcessCluster::builder(binary, dir).release(&release);
    let mut cluster = builder.controllers(specs).format()?;
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);

    truncate_with_kafka(&mut cluster, &java)?;
    cluster.replace(SHARED, java.clone().properties(JAVA_LEADER))?;
    cluster.replace(2, follower.clone())?;
    cluster.replace(VICTIM, follower)?;
    cluster.start_controllers()?;
    cluster.wait_for_voters()?;
    // Steps of five visit all kinds, and mix log and quorum-state damage in a short run.
    let kinds = Damage::ALL.into_iter().cycle().skip(5).step_by(5);
    let mut repairs = 0;
    for (round, damage) in (1..=rounds).zip(kinds) {
        cluster.end(VICTIM, End::Kill)?;
        let damage = damage.apply(&cluster.node(VICTIM)?.log_dir(), &mut random)?;
        let is_under_repair = recover(&cluster, VICTIM)?;
        repair_from_kafka(&mut cluster).with_context(|| format!("round {round}, {damage:?}"))?;
        repairs += u32::from(is_under_repair);
        println!("kill-loop: round {round}/{rounds}: {damage:?}, repair={is_under_repair}");
    }
    ensure!(repairs > 0, "no round needed a repair");
    let snapshot =
        wait_for("a snapshot by Kafka", TIMEOUT, || Ok(log(&cluster, SHARED)?.snapshots.pop()))?;
    snapshot.batches().try_for_each(|batch| batch.map(drop))?;
    cluster.kill_all();
    ensure!(!recover(&cluster, SHARED)?, "false alarm after Kafka led and took snapshots");

    Damage::RecordAt(log(&cluster, 2)?.end() / 2)
        .apply(&cluster.node(2)?.log_dir(), &mut random)?;
    ensure!(recover(&cluster, 2)?, "the damage was not noticed");
    check_refusal(&mut cluster, 2, java)?;
    Ok(format!("rounds={rounds} repairs={repairs} false_alarms=0 refused_by_kafka=true"))
}

/// Leaves Quorate with synced but uncommitted records, which Kafka then truncates.
fn truncate_with_kafka(cluster: &mut ProcessCluster, java: &NodeSpec) -> Result<()> {
    cluster.start_controllers()?;
    cluster.wait_for_voters()?;
    let mut committed = 0;
    for id in [2, VICTIM] {
        cluster.end(id, End::Kill)?;
        cluster.replace(id, NodeSpec::quorate().properties(NO_IDLE_WRITES))?;
        committed = committed.max(log(cluster, id)?.end());
    }
    wait_for("uncommitted records", TIMEOUT, || {
        Ok((log(cluster, SHARED)?.end() > committed + 50).then_some(()))
    })?;
    cluster.end(SHARED, End::Kill)?;
    ensure!(!recover(cluster, SHARED)?, "false alarm after a kill");
    let synced = log(cluster, SHARED)?.end();
    [2, VICTIM].into_iter().try_for_each(|id| cluster.start(id))?;
    cluster.wait_for_leader(0)?;
    cluster.replace(SHARED, java.clone().properties(NO_IDLE_WRITES))?;
    cluster.start(SHARED)?;
    // Kafka must end up with the longest log, since the others will not campaign.
    wait_for("all logs to be equal", TIMEOUT, || {
        let has_started =
            fs::read_to_string(cluster.node(SHARED)?.log())?.contains("Kafka Server started");
        let now = cluster.describe()?.filter(|_| has_started);
        if now.is_none_or(|now| now.log_ends != [now.high_watermark; 3]) {
            return Ok(None);
        }
        cluster.kill_all();
        // A record, such as Kafka's registration, can arrive between the description and the kill.
        let longest = log(cluster, 2)?.end().max(log(cluster, VICTIM)?.end());
        if log(cluster, SHARED)?.end() < longest {
            cluster.start_controllers()?;
            return Ok(None);
        }
        Ok(Some(()))
    })?;
    let end = log(cluster, SHARED)?.end();
    ensure!(end < synced, "Kafka did not truncate: the log ends at {end}, before at {synced}");
    ensure!(!recover(cluster, SHARED)?, "false alarm after Kafka truncated {synced} to {end}");
    println!("kill-loop: no false alarm after Kafka truncated the log from {synced} to {end}");
    Ok(())
}

fn repair_from_kafka(cluster: &mut ProcessCluster) -> Result<()> {
    let before = cluster.wait_for_leader(0)?;
    ensure!(before.leader == SHARED, "Kafka is not the leader: {before:?}");
    let committed = before.high_watermark;
    cluster.start(VICTIM)?;
    let ours = wait_for("the repair", TIMEOUT, || {
        cluster.check()?;
        if repair::status(&RealFs, &cluster.node(VICTIM)?.data())?.is_some() {
            return Ok(None);
        }
        Ok(Some(log(cluster, VICTIM)?).filter(|log| log.end() > committed))
    })?;
    logs::compare(&[&ours, &log(cluster, SHARED)?], committed).map(drop)
}

/// Kafka must exit on a directory under repair, and leave it under repair.
fn check_refusal(cluster: &mut ProcessCluster, id: i32, java: NodeSpec) -> Result<()> {
    let (data, output) = (cluster.node(id)?.data(), cluster.node(id)?.log());
    let before = repair::inspect(&RealFs, &data)?;
    fs::rename(&output, output.with_extension("quorate.log"))?;
    cluster.replace(id, java)?;
    cluster.start(id)?;
    let status = cluster.node_mut(id)?.take_process()?.wait(TIMEOUT)?;
    let names_marker = fs::read_to_string(&output)?.contains("quorate-under-repair");
    ensure!(!status.success() && names_marker, "Kafka ended with {status}: {}", output.display());
    ensure!(repair::inspect(&RealFs, &data)? == before, "Kafka changed the directory");
    Ok(())
}

/// Runs recovery on a stopped node's directory. Returns whether it is under repair.
fn recover(cluster: &ProcessCluster, id: i32) -> Result<bool> {
    let dir = cluster.node(id)?.data();
    let options = Options { dir, node: NodeId(id), limits: RollLimits::default() };
    Ok(Store::open(RealFs, options)?.store.repair().is_some())
}

fn log(cluster: &ProcessCluster, id: i32) -> Result<Log> {
    Log::load(&cluster.node(id)?.log_dir())
}
