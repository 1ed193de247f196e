//! A snapshot to a follower that has lost its disk, while records are committed.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::{End, logs};

use super::nodes::{Cluster, Latency, NODES, PATIENCE, RECORD_BYTES, window};
use super::{CHECK, Found, Plan, rate, sample};
use crate::bench::harness::Sample;
use crate::step::succeed;

/// What a node may need while it makes, sends, receives and loads a snapshot of any size, in MiB: 16 of batches that were
/// appended of late (`NodeConfig::tail_bytes`), 16 of batches that wait for the state machine, a dozen slices, answers and
/// batches of a MiB each, and 10 of a node that does nothing. The rest is room for the allocator.
const MOST_MIB: f64 = 96.0;

/// Before the first measurement, and after a follower was killed.
const SETTLING: Duration = Duration::from_secs(2);
/// Between two looks at a follower that receives.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// A follower has caught up that lacks less than this time's records.
const CLOSE: f64 = 0.05;

pub(super) fn run(binary: &Path, dir: &Path, plan: &Plan) -> Result<Found> {
    // All but the latest snapshot goes, and the log before it.
    let flags = ["--retention-bytes", "1"].map(str::to_owned);
    let mut cluster = Cluster::start(binary, dir, &flags)?;
    let leader = cluster.leader()?;
    cluster.bulk(leader, 1000)?;
    cluster.snapshots(&NODES)?;
    cluster.fill(leader, plan.size)?;
    let epoch = cluster.describe(leader)?.number("epoch")?;
    cluster.ask(leader, &format!("rate {} {RECORD_BYTES}", plan.rate))?;
    thread::sleep(SETTLING);
    window(&mut cluster, leader)?;
    thread::sleep(plan.window);
    let idle = window(&mut cluster, leader)?;

    for id in NODES {
        cluster.reset_peak(id)?;
    }
    let made = cluster.snapshots(&NODES)?;
    let making = window(&mut cluster, leader)?;
    let size = made.first().context("no snapshot")?.figure("/made/size")?;
    let mut found =
        vec![latency("Without a snapshot", 1, idle), latency("During creation", 1, making)];
    for (node, (id, said)) in (1..).zip(NODES.iter().zip(&made)) {
        let (took, peak) = (said.seconds("/made/seconds")?, cluster.peak_mib(*id)?);
        ensure!(peak <= MOST_MIB, "a node that made a snapshot had {peak:.0} MiB");
        let sample =
            sample(size).with("Time, s", took.as_secs_f64()).with("MB/s", rate(size, took));
        found.push(("Creation on three nodes at once", node, sample.with("Peak MiB", peak)));
    }
    // For a minute a log begins no later than at the snapshot before the latest.
    cluster.snapshots(&NODES)?;
    for (id, said) in NODES.iter().zip(&made) {
        let begins = said.figure("/snapshot/offset")?;
        cluster.wait(*id, "a later log start", |said| Ok(said.number("log_start")? >= begins))?;
    }

    for round in 1..=plan.rounds {
        println!("{CHECK}: transfer {round} of {} ...", plan.rounds);
        found.extend(transfer(&mut cluster, leader, plan, size, round)?);
    }
    cluster.ask(leader, "stop")?;
    let said = cluster.level(leader)?;
    let (failed, committed) = (said.number("failed")?, said.number("committed")?);
    ensure!(failed == 0, "{failed} records failed: {:?}", said.at("/reason"));
    ensure!(
        said.number("next")? == committed,
        "{committed} records were acknowledged, and other ones applied: {said:?}"
    );
    let mut elections = 0;
    for id in NODES {
        let other = cluster.describe(id)?;
        elections = elections.max(other.number("epoch")? - epoch);
        ensure!(other.state()? == said.state()?, "node {id} has {other:?}, the leader {said:?}");
    }
    ensure!(elections == 0, "{elections} elections");
    Ok(found)
}

/// A follower dies, loses its directory, and is started again.
fn transfer(
    cluster: &mut Cluster,
    leader: i32,
    plan: &Plan,
    size: u64,
    round: u32,
) -> Result<Found> {
    let follower = NODES.into_iter().find(|id| *id != leader).context("no follower")?;
    cluster.nodes.end(follower, End::Kill)?;
    let data = cluster.nodes.node(follower)?.data();
    fs::remove_dir_all(&data).with_context(|| data.display().to_string())?;
    cluster.format(follower)?;
    // What others have left for the disk to do is not ours to measure.
    rustix::fs::sync();
    thread::sleep(SETTLING);
    window(cluster, leader)?;
    thread::sleep(plan.window / 2);
    let before = window(cluster, leader)?;
    cluster.reset_peak(leader)?;
    let start = Instant::now();
    cluster.start_node(follower)?;
    let (mut first, mut received, mut installed, mut loaded) = (None, None, None, None);
    let close = u64::from(plan.rate) as f64 * CLOSE;
    let caught_up = loop {
        let said = cluster.describe(follower)?;
        let now = start.elapsed();
        let download = said.at("/download")?;
        if !download.is_null() {
            first.get_or_insert(now);
            if !download["size"].is_null() && download["size"] == download["position"] {
                received.get_or_insert(now);
            }
        }
        if said.number("log_start")? > 0 {
            received.get_or_insert(now);
            installed.get_or_insert(now);
        }
        if !said.at("/loaded")?.is_null() {
            loaded.get_or_insert(now);
            let lacks =
                cluster.describe(leader)?.number("next")? as f64 - said.number("next")? as f64;
            if lacks <= close {
                break start.elapsed();
            }
        }
        if now > PATIENCE {
            bail!("node {follower} does not catch up: {said:?}");
        }
        thread::sleep(LOOK_EVERY);
    };
    let during = window(cluster, leader)?;
    let (leader_mib, follower_mib) = (cluster.peak_mib(leader)?, cluster.peak_mib(follower)?);
    let received = received.context("no slice was seen")?;
    // What the load has put off meanwhile is not the copy's.
    thread::sleep(SETTLING);
    window(cluster, leader)?;
    let latest = logs::latest_snapshot(&cluster.log_dir(leader)?)?.context("no snapshot")?;
    let copied = copy(&latest.file.path, &data.join("copy"))?;
    let copying = window(cluster, leader)?;
    ensure!(leader_mib <= MOST_MIB, "the leader had {leader_mib:.0} MiB");
    ensure!(follower_mib <= MOST_MIB, "the follower had {follower_mib:.0} MiB");
    let download = received - first.unwrap_or_default();
    let (installed, loaded) = installed.zip(loaded).context("nothing was installed and loaded")?;
    let sample = sample(size)
        .with("Download, MB/s", rate(size, download))
        .with("`cp` and sync, MB/s", rate(size, copied))
        .with("Download speed relative to `cp`", copied.div_duration_f64(download))
        .with("Startup to last chunk, s", received.as_secs_f64())
        .with("Startup to snapshot installed, s", installed.as_secs_f64())
        .with("Startup to snapshot loaded, s", loaded.as_secs_f64())
        .with("Startup to caught up, s", caught_up.as_secs_f64())
        .with("Peak leader memory, MiB", leader_mib)
        .with("Peak follower memory, MiB", follower_mib);
    Ok(vec![
        ("Transfer to an empty follower", round, sample),
        latency("Before transfer", round, before),
        latency("During transfer", round, during),
        latency("During `cp` to the same disk", round, copying),
    ])
}

/// What `cp` and a sync of the copy take. The file was just sent, so it is in the page cache.
fn copy(from: &Path, to: &Path) -> Result<Duration> {
    let start = Instant::now();
    succeed(Command::new("cp").arg(from).arg(to))?;
    File::open(to).and_then(|copy| copy.sync_all()).with_context(|| to.display().to_string())?;
    let took = start.elapsed();
    fs::remove_file(to).with_context(|| to.display().to_string())?;
    Ok(took)
}

/// Reports the latencies of the load at a fixed rate, and of the sequential client.
fn latency(
    phase: &str,
    round: u32,
    (load, one): (Latency, Latency),
) -> (&'static str, u32, Sample) {
    let sample = Sample::default()
        .label("Phase", phase)
        .with("p50", load.p50)
        .with("p99", load.p99)
        .with("Max", load.most)
        .with("Sequential p50", one.p50)
        .with("Sequential p99", one.p99)
        .with("Records", (load.records + one.records) as f64);
    ("Commit latency, ms", round, sample)
}
