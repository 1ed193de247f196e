//! `cargo xtask lost-host`: a lost leader host is replaced early, and nothing else is (ADR 24).
//!
//! Each condition runs twice at the same time, in namespaces of its own: with the binary under test,
//! and with a baseline that does not probe. The first may not have more elections. As a control, each
//! run also loses its leader's host, which the first must notice and the baseline must not.

mod conditions;
mod links;
mod quorum;

use std::path::PathBuf;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::case::{Case, Stage};
use crate::confine::{self, Confined, Users};

pub(crate) const CASES: &[Confined] = &[
    ("paused-leader", conditions::paused_leader),
    ("throttled", conditions::throttled),
    ("packet-loss", conditions::packet_loss),
    ("jitter", conditions::jitter),
    ("saturated", conditions::saturated),
    ("saturated-by-leader", conditions::saturated_by_leader),
    ("short-gaps", conditions::short_gaps),
    ("short-sessions", conditions::short_sessions),
];

/// The files, beside the binary, through which a confined process gets its task and reports.
const TASK: &str = "task.json";
const OUTCOME: &str = "outcome.json";

/// Flags of `cargo xtask lost-host`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run only these conditions.
    #[arg(value_parser = CASES.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    conditions: Vec<String>,
    /// The duration of each condition.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(20..=1500))]
    seconds: u64,
    /// A release without probes to compare with [default: the same binary, with the probes off].
    #[arg(long, value_name = "PATH")]
    baseline_binary: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
enum Probes {
    On,
    Off,
    /// The binary does not know the switch.
    Missing,
}

#[derive(Deserialize, Serialize)]
struct Task {
    probes: Probes,
    seconds: u64,
}

#[derive(Deserialize, Serialize)]
struct Outcome {
    elections: i32,
    /// The pre-vote rounds that a false hint has started.
    false_rounds: usize,
    /// The time from the loss of the host to the next leader, in the control.
    failover_ms: u128,
    /// The measurement which shows that the condition took effect.
    effect: String,
}

pub(crate) fn case(options: Options) -> Case {
    Case::new("lost-host", move |stage| compare(stage, &options))
}

fn compare(stage: &Stage, options: &Options) -> Result<String> {
    let mut names: Vec<_> = CASES.iter().map(|(name, _)| *name).collect();
    if !options.conditions.is_empty() {
        names.retain(|name| options.conditions.iter().any(|selected| selected == name));
    }
    thread::scope(|scope| {
        let start = |name, is_baseline| scope.spawn(move || run(stage, options, name, is_baseline));
        let runs: Vec<_> =
            names.iter().map(|&name| (name, [start(name, false), start(name, true)])).collect();
        let mut failures = Vec::new();
        for (name, pair) in runs {
            let [tested, baseline] = pair.map(|run| run.join().expect("a run panicked"));
            if let Err(error) = judge(name, tested, baseline) {
                failures.push(format!("{name}: {error:#}"));
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("; "));
        Ok(format!("no more elections than the baseline under {}", names.join(", ")))
    })
}

fn run(stage: &Stage, options: &Options, name: &str, is_baseline: bool) -> Result<Outcome> {
    let mut stage = stage.within(name).within(if is_baseline { "baseline" } else { "tested" });
    let probes = match &options.baseline_binary {
        _ if !is_baseline => Probes::On,
        None => Probes::Off,
        Some(binary) => {
            stage.binary = binary.canonicalize().with_context(|| binary.display().to_string())?;
            Probes::Missing
        }
    };
    fs::create_dir_all(&stage.dir)?;
    fs::write(
        stage.dir.join(TASK),
        serde_json::to_vec(&Task { probes, seconds: options.seconds })?,
    )?;
    confine::run(name, &stage, Users::OnlyRoot)?;
    Ok(serde_json::from_slice(&fs::read(stage.dir.join(OUTCOME))?)?)
}

fn judge(name: &str, tested: Result<Outcome>, baseline: Result<Outcome>) -> Result<()> {
    let Outcome { elections, false_rounds, failover_ms, effect } = tested?;
    let baseline = baseline.context("the baseline")?;
    println!(
        "lost-host: {name} ({effect}): {elections} elections (baseline {}), {false_rounds} rounds \
         after false hints; control: a new leader after {failover_ms} ms (baseline {})",
        baseline.elections, baseline.failover_ms
    );
    ensure!(
        elections <= baseline.elections,
        "{elections} elections, against {}",
        baseline.elections
    );
    Ok(())
}
