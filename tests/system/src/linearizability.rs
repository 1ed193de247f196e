//! Checks that `examples/kv` is linearizable under faults.
//!
//! This process builds the programs, and runs a copy of itself in namespaces without a route to the
//! outside. The copy creates the [`network`], injects `faults` while the `clients` record a
//! `history` for each key, and leaves a summary. Porcupine then checks the histories.

mod clients;
mod cluster;
mod delay;
mod faults;
mod history;
mod stalls;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{process, thread};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use quorate_testkit::Process;
use serde::{Deserialize, Serialize};

use self::cluster::Cluster;
use self::faults::{Injector, Kind};
use self::history::Keys;
use crate::case::name_of;
use crate::faults::Counts;
use crate::network;
use crate::random::Random;
use crate::step::{output, step, target};
use crate::{confine, go, kv};

const CHECK: &str = "linearizability";

/// `kv` with the faults of its application.
const BINARY: &str = "kv-faulty";

/// The patch of `--plant`.
const PLANT: &str = "read-unconfirmed";

/// The fewest completed operations per second of a run, on average. Clients attempt about 300.
const MIN_RATE: u64 = 30;

/// Flags of `cargo xtask linearizability`.
#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    plan: Plan,
    /// The seed of the faults and the operations [default: from the clock].
    #[arg(long)]
    seed: Option<u64>,
    /// Patch out the confirmation of reads, and pass only if Porcupine rejects a history.
    #[arg(long)]
    plant: bool,
    /// Check this `kv-faulty` instead of building it.
    #[arg(long, value_name = "FILE", conflicts_with = "plant")]
    binary: Option<PathBuf>,
    /// The directory of the run, for the confined copy of this process.
    #[arg(long, hide = true, requires_all = ["binary", "seed"])]
    confined: Option<PathBuf>,
}

/// The faults of a run.
#[derive(Args, Default)]
struct Plan {
    /// How long to inject faults. A shorter run continues until it has tried every kind of fault.
    #[arg(long, value_name = "SECONDS", default_value_t = 1200, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    duration: u64,
    /// For a busy machine: of the application's faults inject only a blocked `apply`, do not shut
    /// that node down, and check no time limit.
    #[arg(long)]
    quick: bool,
    /// Inject only these faults.
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    only: Vec<Kind>,
    /// Add this round trip between the nodes. Clients are not delayed.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=100))]
    round_trip_ms: Option<u64>,
    /// Begin with this earlier `kv-faulty`, and upgrade one node after every second fault.
    #[arg(long, value_name = "FILE")]
    upgrade_from: Option<PathBuf>,
}

/// The result of the confined process.
#[derive(Default, Deserialize, Serialize)]
struct Summary {
    seconds: u64,
    operations: Counts,
    faults: Counts,
    /// The reason for which the run ended early.
    error: Option<String>,
}

/// The output of `xtask/porcupine`.
#[derive(Deserialize)]
struct Verdict {
    histories: u64,
    operations: u64,
    illegal: Vec<String>,
    timed_out: Vec<String>,
    slowest_ms: u64,
}

pub fn run(options: &Options) -> Result<String> {
    if let (Some(dir), Some(binary), Some(seed)) =
        (&options.confined, &options.binary, options.seed)
    {
        let mut summary = Summary::default();
        let result = record(dir, binary, seed, &options.plan, &mut summary);
        summary.error = result.err().map(|error| format!("{error:#}"));
        fs::write(dir.join("summary.json"), serde_json::to_vec(&summary)?)?;
        // The parent prints the verdict.
        process::exit(0);
    }
    let seed = options.seed.unwrap_or(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
    let checker = go::build("xtask/porcupine")?.join("porcupine");
    let binary = match &options.binary {
        Some(path) => path.canonicalize().with_context(|| path.display().to_string())?,
        None if options.plant => crate::planted::binary(CHECK, PLANT, BINARY, "")?,
        None => kv::build(CHECK, "dev")?.with_file_name(BINARY),
    };
    let dir = target().join(CHECK).join(format!("{seed}-{}", process::id()));
    fs::create_dir_all(dir.join("tmp")).with_context(|| dir.display().to_string())?;
    println!("{CHECK}: seed {seed}, in {}", dir.display());
    let figures = run_confined(&dir, &binary, seed, &options.plan)
        .and_then(|summary| judge(&summary, &check(&checker, &dir)?, &options.plan, options.plant))
        .with_context(|| format!("seed {seed}, see {}", dir.display()))?;
    // A rejected history is worth a look.
    if !options.plant {
        fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
    }
    Ok(format!("seed {seed}, {figures}"))
}

fn run_confined(dir: &Path, binary: &Path, seed: u64, plan: &Plan) -> Result<Summary> {
    let duration = plan.duration;
    confine::check(&dir.join("tmp"))?;
    // Nodes restart throughout the run, and a rebuild must not change what they run.
    fs::copy(binary, dir.join("kv")).with_context(|| binary.display().to_string())?;
    let xtask = std::env::current_exe()?;
    let xtask = xtask.to_str().context("the path of xtask is not UTF-8")?;
    let mut command = confine::command(xtask, &dir.join("tmp"));
    command.args([CHECK, "--seed", &seed.to_string(), "--duration", &duration.to_string()]);
    command.args(plan.quick.then_some("--quick"));
    command.args(plan.round_trip_ms.map(|ms| format!("--round-trip-ms={ms}")));
    if let Some(old) = &plan.upgrade_from {
        fs::copy(old, dir.join("kv-old")).with_context(|| old.display().to_string())?;
        command.arg("--upgrade-from").arg(dir.join("kv-old"));
    }
    command.args(plan.only.iter().map(|kind| format!("--only={}", name_of(kind))));
    command.arg("--binary").arg(dir.join("kv")).arg("--confined").arg(dir).stdin(Stdio::null());
    let status = Process::spawn(CHECK, &mut command)?.wait(Duration::from_secs(duration + 1200))?;
    ensure!(status.success(), "the confined process ended with {status}");
    Ok(serde_json::from_slice(&fs::read(dir.join("summary.json"))?)?)
}

/// Runs the cluster and its clients. This is the work of the confined process.
fn record(dir: &Path, binary: &Path, seed: u64, plan: &Plan, summary: &mut Summary) -> Result<()> {
    network::create()?;
    plan.round_trip_ms.map_or(Ok(()), delay::start)?;
    let mut cluster = Cluster::start(binary, plan.upgrade_from.as_deref(), dir)?;
    cluster.wait_until_healthy()?;
    plan.round_trip_ms.map_or(Ok(()), delay::check)?;
    let keys = Keys::new(&dir.join("histories"))?;
    let mut random = Random::new(seed);
    let (start, stop) = (Instant::now(), AtomicBool::new(false));
    let result = thread::scope(|scope| {
        let clients = clients::spawn(scope, &keys, &stop, &mut random);
        let injector = Injector::new(&mut cluster, plan, random, &mut summary.faults);
        let injected = injector.run(&stop);
        stop.store(true, Ordering::Relaxed);
        let joined = clients.into_iter().map(|client| client.join().expect("a client panicked"));
        joined.fold(injected, Result::and)
    });
    summary.seconds = start.elapsed().as_secs();
    summary.operations = keys.counts();
    result?;
    clients::read_everything(&keys)
}

fn check(checker: &Path, dir: &Path) -> Result<Verdict> {
    let mut printed = Vec::new();
    fs::create_dir_all(dir.join("histories"))?;
    step(CHECK, "Porcupine", || {
        printed = output(Command::new(checker).arg(dir.join("histories")))?;
        Ok(String::new())
    })?;
    serde_json::from_slice(&printed).context("cannot parse Porcupine's verdict")
}

fn judge(summary: &Summary, verdict: &Verdict, plan: &Plan, planted: bool) -> Result<String> {
    println!("{CHECK}: operations: {}", summary.operations);
    println!("{CHECK}: faults: {}", summary.faults);
    match (verdict.illegal.first(), &summary.error) {
        (Some(file), _) if !planted => bail!("a history is not linearizable: open {file}"),
        (_, Some(error)) => bail!("{error}"),
        (Some(file), None) => return Ok(format!("Porcupine caught the planted fault: {file}")),
        (None, None) => {}
    }
    ensure!(verdict.timed_out.is_empty(), "Porcupine timed out on {:?}", verdict.timed_out);
    ensure!(!planted, "Porcupine accepted every history despite {PLANT}");
    let count = |name: &str| {
        summary.operations.0.get(name).or(summary.faults.0.get(name)).copied().unwrap_or(0)
    };
    for name in history::required().into_iter().chain(plan.required()) {
        ensure!(count(&name) > 0, "the run proves too little: it never saw \"{name}\"");
    }
    let (completed, needed) = (count(history::COMPLETED), MIN_RATE * summary.seconds);
    ensure!(completed >= needed, "only {completed} operations completed; {needed} are needed");
    let recorded = completed + count(history::OPEN);
    ensure!(verdict.operations >= recorded, "Porcupine saw {} of {recorded}", verdict.operations);
    Ok(format!(
        "{} s, {} operations ({} with unknown outcomes) in {} linearizable histories, {} faults, \
         {} deposed leaders within reach of clients; with a stalled application, writes paused \
         for up to {} ms and a shutdown took up to {} ms; slowest check {} ms",
        summary.seconds,
        verdict.operations,
        count(history::OPEN),
        verdict.histories,
        plan.kinds().iter().map(|kind| count(&name_of(kind))).sum::<u64>(),
        count(faults::DEPOSED),
        count(faults::WRITE_PAUSE_MS),
        count(faults::SHUTDOWN_MS),
        verdict.slowest_ms,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges a passing run after a change.
    fn judged(planted: bool, change: impl FnOnce(&mut Summary, &mut Verdict)) -> Result<String> {
        let counts =
            |names: Vec<String>| Counts(names.into_iter().map(|name| (name, 100)).collect());
        let plan = Plan::default();
        let (operations, faults) = (counts(history::required()), counts(plan.required()));
        let mut summary = Summary { seconds: 1, operations, faults, error: None };
        let (illegal, timed_out) = (Vec::new(), Vec::new());
        let mut verdict =
            Verdict { histories: 1, operations: 100, illegal, timed_out, slowest_ms: 0 };
        change(&mut summary, &mut verdict);
        judge(&summary, &verdict, &plan, planted)
    }

    #[test]
    fn only_a_complete_and_linearizable_run_passes() {
        assert!(judged(false, |_, _| {}).is_ok());
        assert!(judged(false, |_, verdict| verdict.illegal.push("a".into())).is_err());
        assert!(judged(false, |_, verdict| verdict.timed_out.push("a".into())).is_err());
        assert!(judged(false, |_, verdict| verdict.operations = 99).is_err());
        assert!(judged(false, |summary, _| summary.seconds = 60).is_err());
        assert!(judged(false, |summary, _| summary.error = Some("a node exited".into())).is_err());
        assert!(judged(false, |summary, _| drop(summary.faults.0.pop_first())).is_err());
    }

    #[test]
    fn only_a_rejected_history_catches_the_planted_fault() {
        assert!(judged(true, |_, verdict| verdict.illegal.push("a".into())).is_ok());
        assert!(judged(true, |_, verdict| verdict.timed_out.push("a".into())).is_err());
        assert!(judged(true, |_, _| {}).is_err());
    }
}
