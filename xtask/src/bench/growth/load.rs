//! A quorum of `quorate run --workload` processes; the one that leads appends, and measures.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, ProcessCluster, usage};

use super::crowd::{Crowd, Observers};
use crate::bench::commit::generator::{Generators, failed, number};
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

/// Starts all nodes, which are down, and `crowd` of observers beside them; ends all after one measurement.
pub(super) fn measure(
    quorum: &mut ProcessCluster,
    load: &Load,
    crowd: Option<&Crowd>,
) -> Result<Sample> {
    let Load { spec, window, warm_up, rest } = load;
    let (seconds, warm) = (window.as_secs_f64(), warm_up.as_secs_f64());
    let generators = start(quorum, &format!("{spec},seconds={seconds},warmup={warm}"))?;
    let usages = || generators.pids.iter().map(|&pid| usage::of(pid)).collect::<Result<Vec<_>>>();
    let mut observers = crowd.map(|crowd| crowd.start(quorum)).transpose()?;
    let mut look = || observers.as_mut().map(Observers::look).transpose();
    generators.wait_for("begins", *warm_up, || quorum.check())?;
    let served_before = look()?;
    let (from, before) = (Instant::now(), usages()?);
    generators.wait_for("ends", *window, || quorum.check())?;
    let (elapsed, after) = (from.elapsed().as_secs_f64(), usages()?);
    let served = served_before.zip(look()?);
    // Afterwards: what is committed in between counts as lacking.
    let known = quorum.wait_for_leader(0)?;
    let report = generators.report(|| quorum.check())?;
    drop(observers);
    let mut rested_mib = f64::NAN;
    if let Some(rest) = rest {
        thread::sleep(*rest);
        quorum.check()?;
        rested_mib = mib(quorum.most_resident_kib()?);
    }
    quorum.kill_all();
    let figure = |path| number(&report, path);
    let cpu: Vec<f64> =
        before.iter().zip(&after).map(|(b, a)| a.cpu_seconds - b.cpu_seconds).collect();
    let leader = usize::try_from(known.leader - 1)?;
    let commits_per_second = figure("/records_per_second")?;
    ensure!(commits_per_second > 0.0, "nothing was committed: {report}");
    let sample = Sample::default()
        .with(RATE, commits_per_second)
        .with(P50, figure("/latency_us/p50")? / 1e3)
        .with(P99, figure("/latency_us/p99")? / 1e3)
        .with(CPU, cpu.iter().sum::<f64>() * 1e6 / figure("/records")?)
        .with(LEADER_CPU, cpu[leader] / elapsed * 100.0)
        .with(LEADER_MIB, mib(after[leader].resident_kib))
        .with("MiB idle after the load", rested_mib)
        .with(FAILED, failed(&report)?);
    match served {
        Some((before, now)) => now.since(&before, known.high_watermark, sample),
        None => Ok(sample),
    }
}

/// Appends until the log has so many records, and ends all at once, whatever they are at.
pub(super) fn fill(quorum: &mut ProcessCluster, records: u32) -> Result<()> {
    // As few in a batch as a busy leader has: what a start reads is batches. And all in a second, where that can be, so that not
    // many more come before it is seen that there are enough.
    let _output =
        start(quorum, &format!("rate={records},inflight=8192,size=32,batch=64,seconds=3600"))?;
    let deadline = Instant::now() + FILL;
    loop {
        let high_watermark = quorum.describe()?.map_or(0, |now| now.high_watermark);
        if high_watermark >= i64::from(records) {
            quorum.kill_all();
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "only {high_watermark} of {records} records in {FILL:?}"
        );
        thread::sleep(Duration::from_millis(5));
    }
}

/// How long a log may take to be filled.
const FILL: Duration = Duration::from_secs(900);

/// Starts all nodes with a workload.
fn start(quorum: &mut ProcessCluster, spec: &str) -> Result<Generators> {
    for id in (1..).take(quorum.nodes().count()) {
        quorum.replace(id, NodeSpec::quorate().args(&["--workload", spec]))?;
    }
    Generators::start(quorum)
}
