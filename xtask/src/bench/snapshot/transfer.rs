//! A snapshot to a follower that has lost its disk, while records are committed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_testkit::End;

use super::nodes::{Cluster, Latency, NODES, PATIENCE, RECORD_BYTES, files, window};
use super::{CHECK, Found, Plan, mib, rate, spread};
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

/// One transfer; times are from the start of the follower.
struct Round {
    /// From the first slice to the last.
    download: Duration,
    /// To the last slice.
    received: Duration,
    /// The log is replaced.
    installed: Duration,
    /// The state machine has it.
    loaded: Duration,
    /// All committed since has come, but for what is on its way.
    caught_up: Duration,
    copied: Duration,
    leader_mib: f64,
    follower_mib: f64,
    /// At a rate, and one at a time.
    before: (Latency, Latency),
    during: (Latency, Latency),
    /// While `cp` copies the file to the same disk.
    copying: (Latency, Latency),
}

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

    let mut found = Found::default();
    for id in NODES {
        cluster.reset_peak(id)?;
    }
    let made = cluster.snapshots(&NODES)?;
    let making = window(&mut cluster, leader)?;
    let mut seconds = Vec::new();
    let mut peak = 0.0_f64;
    for (id, said) in NODES.iter().zip(&made) {
        seconds.push(said.seconds("/made/seconds")?.as_secs_f64());
        peak = peak.max(cluster.peak_mib(*id)?);
    }
    let size = made.first().context("no snapshot")?.figure("/made/size")?;
    println!("{CHECK}: three nodes made {:.0} MiB each in {} s", mib(size), spread(&seconds, 1));
    found.hold(peak <= MOST_MIB, || format!("a node that made a snapshot had {peak:.0} MiB"));
    // For a minute a log begins no later than at the snapshot before the latest.
    cluster.snapshots(&NODES)?;
    for (id, said) in NODES.iter().zip(&made) {
        let begins = said.figure("/snapshot/offset")?;
        cluster.wait(*id, "a later log start", |said| Ok(said.number("log_start")? >= begins))?;
    }

    let mut rounds = Vec::new();
    for number in 1..=plan.rounds {
        let round = transfer(&mut cluster, leader, plan)?;
        println!(
            "{CHECK}: transfer {number} of {}: {:.0} MB/s, cp {:.0} MB/s, caught up after {:.1} s",
            plan.rounds,
            rate(size, round.download),
            rate(size, round.copied),
            round.caught_up.as_secs_f64(),
        );
        rounds.push(round);
    }
    cluster.ask(leader, "stop")?;
    let said = cluster.level(leader)?;
    let (failed, committed) = (said.number("failed")?, said.number("committed")?);
    found.hold(failed == 0, || format!("{failed} records failed: {:?}", said.at("/reason")));
    found.hold(said.number("next")? == committed, || {
        format!("{committed} records were acknowledged, and other ones applied: {said:?}")
    });
    let mut elections = 0;
    for id in NODES {
        let other = cluster.describe(id)?;
        elections = elections.max(other.number("epoch")? - epoch);
        found.hold(other.state()? == said.state()?, || {
            format!("node {id} has {other:?}, the leader {said:?}")
        });
    }
    found.hold(elections == 0, || format!("{elections} elections"));
    for (name, of) in [
        ("leader", (|round| round.leader_mib) as fn(&Round) -> f64),
        ("follower", |round| round.follower_mib),
    ] {
        let most = rounds.iter().map(of).fold(0.0, f64::max);
        found.hold(most <= MOST_MIB, || format!("the {name} had {most:.0} MiB"));
    }

    found.tables = vec![
        making_table(size, plan, &seconds, peak, &idle, &making),
        rounds_table(size, &rounds),
        latency_table(&rounds),
    ];
    let of = |figure: fn(&Round) -> f64| rounds.iter().map(figure).collect::<Vec<f64>>();
    let ratio = of(|round| round.copied.as_secs_f64() / round.download.as_secs_f64());
    let p99 = of(|round| round.during.0.p99 / round.before.0.p99);
    let beside_cp = of(|round| round.copying.0.p99 / round.before.0.p99);
    let peak = of(|round| round.leader_mib.max(round.follower_mib)).into_iter().fold(0.0, f64::max);
    found.figures.push(format!(
        "{:.0} MiB at {} MB/s, {} of cp's speed, p99 of commits {} of that without ({} while cp runs), {peak:.0} MiB of memory, {elections} elections, \
         {committed} records acknowledged and all found",
        mib(size),
        spread(&rounds.iter().map(|round| rate(size, round.download)).collect::<Vec<_>>(), 0),
        spread(&ratio, 2),
        spread(&p99, 1),
        spread(&beside_cp, 1),
    ));
    Ok(found)
}

/// A follower dies, loses its directory, and is started again.
fn transfer(cluster: &mut Cluster, leader: i32, plan: &Plan) -> Result<Round> {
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
    let copied = copy(&latest(&cluster.log_dir(leader)?)?, &data.join("copy"))?;
    let copying = window(cluster, leader)?;
    Ok(Round {
        download: received - first.unwrap_or_default(),
        received,
        installed: installed.context("nothing was installed")?,
        loaded: loaded.context("nothing was loaded")?,
        caught_up,
        copied,
        leader_mib,
        follower_mib,
        before,
        during,
        copying,
    })
}

fn latest(log_dir: &Path) -> Result<PathBuf> {
    let mut names = files(log_dir)?.into_iter().map(|(name, _)| name);
    let last = names.rfind(|name| name.ends_with(".checkpoint"));
    Ok(log_dir.join(last.context("no snapshot")?))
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

fn making_table(
    size: u64,
    plan: &Plan,
    seconds: &[f64],
    peak: f64,
    idle: &(Latency, Latency),
    making: &(Latency, Latency),
) -> String {
    let speed: Vec<f64> = seconds.iter().map(|seconds| size as f64 / 1e6 / seconds).collect();
    let mut text = format!(
        "Three nodes make a snapshot of {:.0} MiB at once, {} records/s: {} s, {} MB/s, peak {peak:.0} MiB.\n\n",
        mib(size),
        plan.rate,
        spread(seconds, 1),
        spread(&speed, 0),
    );
    text.push_str(LATENCIES);
    text.push_str(&latencies("without", &[*idle]));
    text.push_str(&latencies("meanwhile", &[*making]));
    text
}

fn rounds_table(size: u64, rounds: &[Round]) -> String {
    let of = |figure: &dyn Fn(&Round) -> f64, decimals| {
        spread(&rounds.iter().map(figure).collect::<Vec<f64>>(), decimals)
    };
    let seconds = |at: fn(&Round) -> Duration| of(&|round| at(round).as_secs_f64(), 2);
    let rows = [
        ("download, MB/s", of(&|round| rate(size, round.download), 0)),
        ("`cp` of the file, with a sync, MB/s", of(&|round| rate(size, round.copied), 0)),
        (
            "download, of cp's speed",
            of(&|round| round.copied.as_secs_f64() / round.download.as_secs_f64(), 2),
        ),
        ("start to the last slice, s", seconds(|round| round.received)),
        (
            "start to installed (verified, durable, log replaced), s",
            seconds(|round| round.installed),
        ),
        ("start to loaded by the state machine, s", seconds(|round| round.loaded)),
        ("start to caught up, s", seconds(|round| round.caught_up)),
        ("peak of the leader, MiB", of(&|round| round.leader_mib, 0)),
        ("peak of the follower, MiB", of(&|round| round.follower_mib, 0)),
    ];
    let mut text = format!(
        "{:.0} MiB to a follower without a log, {} times; the leader's file is in the page cache.\n\n| figure | measured |\n|---|--:|\n",
        mib(size),
        rounds.len()
    );
    for (name, figure) in rows {
        text.push_str(&format!("| {name} | {figure} |\n"));
    }
    text
}

fn latency_table(rounds: &[Round]) -> String {
    let mut text = "Commits of the other two meanwhile, in ms.\n\n".to_owned();
    text.push_str(LATENCIES);
    for (name, of) in [
        ("before", (|round| round.before) as fn(&Round) -> (Latency, Latency)),
        ("during", |round| round.during),
        ("while `cp` writes to the same disk", |round| round.copying),
    ] {
        text.push_str(&latencies(name, &rounds.iter().map(of).collect::<Vec<_>>()));
    }
    text
}

const LATENCIES: &str = "| commits | p50 at the rate | p99 | most | p50 of one at a time | p99 | most | records |\n\
                         |---|--:|--:|--:|--:|--:|--:|--:|\n";

fn latencies(name: &str, windows: &[(Latency, Latency)]) -> String {
    let of = |figure: fn(&(Latency, Latency)) -> f64| {
        spread(&windows.iter().map(figure).collect::<Vec<f64>>(), 2)
    };
    let records: u64 = windows.iter().map(|(rate, probe)| rate.records + probe.records).sum();
    format!(
        "| {name} | {} | {} | {} | {} | {} | {} | {records} |\n",
        of(|window| window.0.p50),
        of(|window| window.0.p99),
        of(|window| window.0.most),
        of(|window| window.1.p50),
        of(|window| window.1.p99),
        of(|window| window.1.most),
    )
}
