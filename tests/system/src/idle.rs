//! What a node of an idle quorum costs: three voters with a leader and nothing to do, watched through `/proc`.
//!
//! A wake-up is a voluntary context switch of any of its threads. The bounds are those of the issue that asked for
//! them: they are far from what is measured, so that a busy machine does not decide.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use quorate_testkit::usage::Usage;
use quorate_testkit::{NO_IDLE_WRITES, NodeSpec, ProcessCluster};

use crate::case::{Case, Stage};

/// Flags of `cargo xtask idle`.
#[derive(Args)]
pub(crate) struct Options {
    /// The duration of the measurement.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

/// Of one core.
const MAX_CPU_PERCENT: f64 = 1.0;
const MAX_WAKE_UPS_PER_SECOND: f64 = 20.0;
/// By default the active controller commits two NoOpRecords a second (KIP-835). Each may add ten.
const MAX_WAKE_UPS_WITH_NO_OPS: f64 = MAX_WAKE_UPS_PER_SECOND + 2.0 * 10.0;
/// Each follower probes the leader's host ten times a second. It wakes up for the response, and up to
/// twice for its timer. The leader wakes up once for each probe.
const PROBE_WAKE_UPS: f64 = 3.0 * 10.0;

/// The first election and what follows it.
const SETTLING: Duration = Duration::from_secs(3);

/// Runs three voters without a workload and watches them, with and without idle writes and probes.
pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let seconds = options.seconds;
    let case = |name, properties: String, max_wake_ups| {
        Case::new(name, move |stage| measure(stage, seconds, &properties, max_wake_ups))
    };
    let quiet = format!("{NO_IDLE_WRITES}quorate.leader.host.probe.enable=false");
    vec![
        case("idle::default", String::new(), MAX_WAKE_UPS_WITH_NO_OPS + PROBE_WAKE_UPS),
        case("idle::no-idle-writes", quiet, MAX_WAKE_UPS_PER_SECOND),
    ]
}

fn measure(stage: &Stage, seconds: u64, properties: &str, max_wake_ups: f64) -> Result<String> {
    let mut cluster =
        stage.builder().controllers(vec![NodeSpec::quorate(); 3]).properties(properties).start()?;
    let leader = cluster.wait_for_leader(0)?.leader;
    thread::sleep(SETTLING);
    let before = readings(&cluster)?;
    let start = Instant::now();
    thread::sleep(Duration::from_secs(seconds));
    let seconds = start.elapsed().as_secs_f64();
    let after = readings(&cluster)?;
    let mut worst = (0.0_f64, 0.0_f64, 0_u64);
    for (node, (before, after)) in (1..).zip(before.iter().zip(&after)) {
        let cpu = (after.cpu_seconds - before.cpu_seconds) / seconds * 100.0;
        let wake_ups = (after.switches - before.switches) as f64 / seconds;
        let role = if node == leader { "leader" } else { "follower" };
        println!(
            "idle: node {node} ({role}): {cpu:.2} % of a core, {wake_ups:.1} wake-ups/s, {:.1} MiB resident",
            after.resident_kib as f64 / 1024.0
        );
        worst = (worst.0.max(cpu), worst.1.max(wake_ups), worst.2.max(after.resident_kib));
    }
    let figures = format!(
        "cpu_percent={:.2} wake_ups_per_second={:.1} resident_mib={:.1} (the most of any node)",
        worst.0,
        worst.1,
        worst.2 as f64 / 1024.0
    );
    if worst.0 >= MAX_CPU_PERCENT || worst.1 >= max_wake_ups {
        bail!("{figures}; at most {MAX_CPU_PERCENT} % and {max_wake_ups} are allowed");
    }
    Ok(figures)
}

fn readings(cluster: &ProcessCluster) -> Result<Vec<Usage>> {
    cluster.nodes().map(|node| cluster.usage(node.id)).collect()
}
