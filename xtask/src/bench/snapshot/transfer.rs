//! A snapshot to a follower that has lost its disk, while records are committed.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, logs};

use super::nodes::{Cluster, Made, NODES, PATIENCE, RECORD_BYTES, Window, follower_of};
use super::{CHECK, Found, Options, rate, sample};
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

pub(super) fn run(binary: &Path, dir: &Path, plan: &Options) -> Result<Found> {
    // All but the latest snapshot goes, and the log before it.
    let flags = ["--retention-bytes", "1"].map(str::to_owned);
    let mut cluster = Cluster::start(binary, dir, &flags)?;
    let leader = cluster.leader()?;
    cluster.bulk(leader, 1000)?;
    cluster.snapshots(&NODES)?;
    cluster.fill(leader, plan.size)?;
    let epoch = cluster.describe(leader)?.epoch;
    cluster.tell(leader, &format!("rate {} {RECORD_BYTES}", plan.rate))?;
    thread::sleep(SETTLING);
    cluster.window(leader)?;
    thread::sleep(window_length(plan));
    let idle = cluster.window(leader)?;

    for id in NODES {
        cluster.reset_peak(id)?;
    }
    let made = cluster.snapshots(&NODES)?;
    let making = cluster.window(leader)?;
    let size = made[0].size;
    let mut found =
        vec![latency("Without a snapshot", 1, idle), latency("During creation", 1, making)];
    for (node, (id, &Made { took, .. })) in (1..).zip(NODES.iter().zip(&made)) {
        let peak = cluster.peak_mib(*id)?;
        ensure!(peak <= MOST_MIB, "a node that made a snapshot had {peak:.0} MiB");
        let sample =
            sample(size).with("Time, s", took.as_secs_f64()).with("MB/s", rate(size, took));
        found.push(("Creation on three nodes at once", node, sample.with("Peak MiB", peak)));
    }
    // For a minute a log begins no later than at the snapshot before the latest.
    cluster.snapshots(&NODES)?;
    for (id, made) in NODES.iter().zip(&made) {
        cluster.wait(*id, "a later log start", |said| said.log_start >= made.offset)?;
    }

    for round in 1..=plan.rounds {
        println!("{CHECK}: transfer {round} of {} ...", plan.rounds);
        found.extend(transfer(&mut cluster, leader, plan, size, round)?);
    }
    cluster.tell(leader, "stop")?;
    let all = cluster.check_states(leader)?;
    ensure!(all.iter().all(|said| said.epoch == epoch), "an election after epoch {epoch}: {all:?}");
    let said = cluster.describe(leader)?;
    ensure!(said.next == said.committed, "other records were applied than acknowledged: {said:?}");
    Ok(found)
}

/// How long commits are measured while nothing else goes on.
fn window_length(plan: &Options) -> Duration {
    Duration::from_secs(if plan.quick { 1 } else { 10 })
}

/// A follower dies, loses its directory, and is started again.
fn transfer(
    cluster: &mut Cluster,
    leader: i32,
    plan: &Options,
    size: u64,
    round: u32,
) -> Result<Found> {
    let follower = follower_of(leader);
    cluster.nodes.end(follower, End::Kill)?;
    let data = cluster.nodes.node(follower)?.data();
    fs::remove_dir_all(&data).with_context(|| data.display().to_string())?;
    cluster.format(follower)?;
    // What others have left for the disk to do is not ours to measure.
    rustix::fs::sync();
    thread::sleep(SETTLING);
    cluster.window(leader)?;
    thread::sleep(window_length(plan) / 2);
    let before = cluster.window(leader)?;
    cluster.reset_peak(leader)?;
    let start = Instant::now();
    cluster.start_node(follower)?;
    let (mut first, mut received, mut installed, mut loaded) = (None, None, None, None);
    let close = u64::from(plan.rate) as f64 * CLOSE;
    let caught_up = loop {
        let said = cluster.describe(follower)?;
        let now = start.elapsed();
        if let Some(download) = &said.download {
            first.get_or_insert(now);
            if download.size == Some(download.position) {
                received.get_or_insert(now);
            }
        }
        if said.log_start > 0 {
            received.get_or_insert(now);
            installed.get_or_insert(now);
        }
        if said.is_loaded {
            loaded.get_or_insert(now);
            let lacks = cluster.describe(leader)?.next as f64 - said.next as f64;
            if lacks <= close {
                break start.elapsed();
            }
        }
        ensure!(now <= PATIENCE, "node {follower} does not catch up: {said:?}");
        thread::sleep(LOOK_EVERY);
    };
    let during = cluster.window(leader)?;
    let (leader_mib, follower_mib) = (cluster.peak_mib(leader)?, cluster.peak_mib(follower)?);
    let received = received.context("no slice was seen")?;
    // What the load has put off meanwhile is not the copy's.
    thread::sleep(SETTLING);
    cluster.window(leader)?;
    let latest = logs::latest_snapshot(&cluster.log_dir(leader)?)?.context("no snapshot")?;
    let copied = copy(&latest.file.path, &data.join("copy"))?;
    let copying = cluster.window(leader)?;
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
fn latency(phase: &str, round: u32, window: Window) -> (&'static str, u32, Sample) {
    let sample = Sample::default()
        .label("Phase", phase)
        .with("p50", window.rate.p50_ms)
        .with("p99", window.rate.p99_ms)
        .with("Max", window.rate.max_ms)
        .with("Sequential p50", window.probe.p50_ms)
        .with("Sequential p99", window.probe.p99_ms)
        .with("Records", window.rate.records + window.probe.records);
    ("Commit latency, ms", round, sample)
}
