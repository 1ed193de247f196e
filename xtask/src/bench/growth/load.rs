//! A quorum of `quorate run --workload` processes; the one that leads appends, and measures.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::usage::Usage;
use quorate_testkit::{NodeSpec, ProcessCluster, Tail, wait_for};
use serde_json::Value;

use super::crowd::Crowd;
use crate::bench::commit::generator::{failed, number};
use crate::bench::harness::{Sample, mib};

pub(super) const RATE: &str = "Commits/s";
pub(super) const P50: &str = "p50 ms";
pub(super) const P99: &str = "p99 ms";
/// The CPU time of all voters.
pub(super) const CPU: &str = "CPU µs/commit";
pub(super) const LEADER_CPU: &str = "Leader CPU %";
pub(super) const LEADER_MIB: &str = "Leader MiB";
pub(super) const FAILED: &str = "Failed";

/// What is appended, and how it is measured.
#[derive(Clone, Debug)]
pub(super) struct Load {
    /// `inflight=64,size=256`.
    pub(super) spec: String,
    pub(super) window: Duration,
    pub(super) warm_up: Duration,
    /// How long all do nothing afterwards, until their memory is looked at once more.
    pub(super) rest: Option<Duration>,
}

/// How long an election may take, or what the load leaves to be done.
const PATIENCE: Duration = Duration::from_secs(60);

/// Starts all nodes, which are down, and `crowd` of observers beside them; ends all after one measurement.
pub(super) fn measure(
    quorum: &mut ProcessCluster,
    load: &Load,
    crowd: Option<&Crowd>,
) -> Result<Sample> {
    let Load { spec, window, warm_up, rest } = load;
    let (seconds, warm) = (window.as_secs_f64(), warm_up.as_secs_f64());
    let mut lines = start(quorum, &format!("{spec},seconds={seconds},warmup={warm}"))?;
    let mut observers = crowd.map(|crowd| crowd.start(quorum)).transpose()?;
    let leader = lines.wait_for(quorum, "begins", PATIENCE + *warm_up)?;
    let served = observers.as_mut().map(|observers| observers.look()).transpose()?;
    let (from, before) = (Instant::now(), usages(quorum)?);
    lines.wait_for(quorum, "ends", PATIENCE + *window)?;
    let (elapsed, after) = (from.elapsed().as_secs_f64(), usages(quorum)?);
    let served = match (observers.as_mut(), served) {
        (Some(observers), Some(before)) => {
            let now = observers.look()?;
            // Afterwards: what is committed in between counts as lacking.
            let known = wait_for("a high watermark", PATIENCE, || quorum.describe())?;
            Some((before, now, known.high_watermark))
        }
        _ => None,
    };
    let (_, report) = lines.next(quorum, PATIENCE)?;
    drop(observers);
    let mut rested_mib = f64::NAN;
    if let Some(rest) = rest {
        thread::sleep(*rest);
        quorum.check()?;
        rested_mib = mib(quorum.most_resident_kib()?);
    }
    quorum.kill_all();
    let report: Value =
        serde_json::from_str(&report).with_context(|| format!("no report: {report:?}"))?;
    if let Some(why) = report["ended_early"].as_str() {
        bail!("the measurement ended early: {why}");
    }
    let figure = |path| number(&report, path);
    let cpu: f64 =
        before.iter().zip(&after).map(|((_, b), (_, a))| a.cpu_seconds - b.cpu_seconds).sum();
    let of_leader = |usages: &[(i32, Usage)]| {
        let found = usages.iter().find(|(id, _)| *id == leader);
        found.map(|(_, usage)| *usage).context("the leader is none of them")
    };
    let (leader_before, leader_after) = (of_leader(&before)?, of_leader(&after)?);
    let commits_per_second = figure("/records_per_second")?;
    ensure!(commits_per_second > 0.0, "nothing was committed: {report}");
    let leader_cpu = leader_after.cpu_seconds - leader_before.cpu_seconds;
    let sample = Sample::default()
        .with(RATE, commits_per_second)
        .with(P50, figure("/latency_us/p50")? / 1e3)
        .with(P99, figure("/latency_us/p99")? / 1e3)
        .with(CPU, cpu * 1e6 / figure("/records")?)
        .with(LEADER_CPU, leader_cpu / elapsed * 100.0)
        .with(LEADER_MIB, mib(leader_after.resident_kib))
        .with("MiB idle after the load", rested_mib)
        .with(FAILED, failed(&report)?);
    match served {
        Some((before, now, high_watermark)) => now.since(&before, high_watermark, sample),
        None => Ok(sample),
    }
}

/// Appends until the log has so many records, and ends all at once, whatever they are at.
pub(super) fn fill(quorum: &mut ProcessCluster, records: u32) -> Result<()> {
    // As few in a batch as a busy leader has: what a start reads is batches. And all in a second, where that can be, so that not
    // many more come before it is seen that there are enough.
    start(quorum, &format!("rate={records},inflight=8192,size=32,batch=64,seconds=3600"))?;
    let deadline = Instant::now() + FILL;
    loop {
        let high_watermark = quorum.describe()?.map_or(0, |now| now.high_watermark);
        if high_watermark >= i64::from(records) {
            quorum.kill_all();
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!("only {high_watermark} records of {records} within {} s", FILL.as_secs());
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// How long a log may take to be filled.
const FILL: Duration = Duration::from_secs(900);

/// Starts all nodes with a workload.
fn start(quorum: &mut ProcessCluster, spec: &str) -> Result<Lines> {
    let mut lines = Lines::default();
    for id in ids(quorum) {
        quorum.replace(id, NodeSpec::quorate().args(&["--workload", spec]))?;
        lines.logs.push((id, Tail::open(&quorum.node(id)?.log())?));
        quorum.start(id)?;
    }
    Ok(lines)
}

pub(super) fn ids(quorum: &ProcessCluster) -> Vec<i32> {
    quorum.nodes().map(|node| node.id).collect()
}

fn usages(quorum: &ProcessCluster) -> Result<Vec<(i32, Usage)>> {
    ids(quorum).into_iter().map(|id| Ok((id, quorum.usage(id)?))).collect()
}

/// What the workloads print into the logs of their nodes, from the last start on.
#[derive(Default)]
struct Lines {
    logs: Vec<(i32, Tail)>,
}

impl Lines {
    /// The next line of a workload, and whose it is.
    fn next(&mut self, quorum: &mut ProcessCluster, patience: Duration) -> Result<(i32, String)> {
        let deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            for (node, log) in &mut self.logs {
                while let Some(line) = log.next_line()? {
                    if line == "begins" || line == "ends" || line.starts_with('{') {
                        return Ok((*node, line));
                    }
                }
            }
            quorum.check()?;
            thread::sleep(Duration::from_millis(5));
        }
        bail!("no workload said anything for {} s", patience.as_secs())
    }

    fn wait_for(
        &mut self,
        quorum: &mut ProcessCluster,
        wanted: &str,
        patience: Duration,
    ) -> Result<i32> {
        match self.next(quorum, patience)? {
            (node, line) if line == wanted => Ok(node),
            (_, line) => bail!("the leader says {line:?} instead of {wanted:?}"),
        }
    }
}
