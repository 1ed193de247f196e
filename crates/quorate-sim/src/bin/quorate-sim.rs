//! The simulator's command; `cargo xtask sim` builds and runs it.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Parser;
use quorate_sim::app::{self, Apps, Chain, leases};
#[cfg(feature = "controller")]
use quorate_sim::controller::{self, Controllers, incidents};
use quorate_sim::scenarios::{self, Scenario};
use quorate_sim::statistics::Statistics;
use quorate_sim::workload::{Ledger, Workload};
use quorate_sim::{Failure, checkers, runner, story};

/// Runs seeded clusters on a simulated clock, network and disk, and checks invariants after every
/// event.
#[derive(Parser)]
#[command(name = "cargo xtask sim")]
struct Options {
    /// The scenario to run (see `--list`), or `all` for each in turn.
    #[arg(long, default_value = "default")]
    scenario: String,
    /// The number of seeds to run.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first of these seeds.
    #[arg(long, value_name = "SEED", default_value_t = 0, conflicts_with_all = ["seed", "resume"])]
    first_seed: u64,
    /// Runs only this seed.
    #[arg(long, conflicts_with = "seeds", value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    seed: Option<u64>,
    /// Stops as soon as each rare event of the scenario has occurred in 1% of `--seeds`, and fails
    /// if that never happens.
    #[arg(long, conflicts_with_all = ["seed", "resume", "against"])]
    until_covered: bool,
    /// The number of seeds to run in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Disables a checker, to see whether another finds the same fault. Can be repeated.
    #[arg(long, value_name = "CHECKER")]
    without: Vec<String>,
    /// Lists the scenarios and the checkers.
    #[arg(long)]
    list: bool,
    /// Prints every event in the run of `--seed`.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Prints the faults, findings and actions in the run of `--seed`, and in its reference run. Only
    /// the scenarios `incidents` and `incidents-real-timers` have them.
    #[arg(long, requires = "seed")]
    timeline: bool,
    /// Saves progress to this file, and resumes from it.
    #[arg(long)]
    resume: Option<PathBuf>,
    /// Also runs each seed with another build of this program, such as a debug build, and compares
    /// the results.
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["resume", "trace"])]
    against: Option<PathBuf>,
    /// Does not shrink a failure to a short counterexample.
    #[arg(long)]
    no_shrink: bool,
    /// The directory for failure traces.
    #[arg(long, default_value = "target/sim")]
    stories: PathBuf,
}

fn main() -> ExitCode {
    let options = Options::parse();
    match run(&options) {
        Ok(Ok(figures)) => {
            println!("PASS sim: {figures}");
            ExitCode::SUCCESS
        }
        Ok(Err(finding)) => {
            println!("FAIL sim: {finding}");
            ExitCode::FAILURE
        }
        Err(error) => {
            println!("FAIL sim: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<Result<String, String>> {
    let (all, names) = (scenarios::ALL.to_vec(), checkers::names());
    let (all, names) =
        ([&all[..], &[app::SCENARIO, leases::SCENARIO]].concat(), [&names, app::CHECKERS].concat());
    #[cfg(feature = "controller")]
    let (all, names) = (
        [
            &all[..],
            &[
                controller::SCENARIO,
                controller::FENCING,
                controller::MOVES,
                controller::IMPAIRED,
                controller::DISKS,
                incidents::SCENARIO,
                incidents::REAL_TIMERS,
            ],
        ]
        .concat(),
        [&names, controller::CHECKERS].concat(),
    );
    if options.list {
        for scenario in &all {
            let source = scenario.row.map(|row| format!(" ({row})")).unwrap_or_default();
            println!("{:<24} {}{source}", scenario.name, scenario.about);
        }
        for name in &names {
            println!("checker {name}");
        }
        return Ok(Ok(format!("{} scenarios, {} checkers", all.len(), names.len())));
    }
    let known = [names.as_slice(), checkers::OTHER_VOICES].concat();
    if let Some(name) = options.without.iter().find(|name| !known.contains(&name.as_str())) {
        bail!("no checker is named {name}; there are {}", known.join(", "));
    }
    if options.first_seed.checked_add(options.seeds).is_none() {
        bail!("--first-seed {} leaves fewer than {} seeds", options.first_seed, options.seeds);
    }
    if options.scenario != ALL {
        return run_scenario(options, &options.scenario);
    }
    if options.resume.is_some() {
        bail!("--resume needs one scenario, not {ALL}");
    }
    let mut findings = Vec::new();
    for scenario in all.iter().filter(|scenario| !scenario.name.starts_with(INCIDENTS)) {
        match run_scenario(options, scenario.name)? {
            Ok(figures) => println!("sim: {figures}"),
            Err(finding) => findings.push(format!("{}: {finding}", scenario.name)),
        }
    }
    Ok(match findings.is_empty() {
        true => Ok("all scenarios".to_owned()),
        false => Err(findings.join("; ")),
    })
}

/// The name that selects every scenario, except those whose seeds take seconds.
const ALL: &str = "all";
/// The prefix of their names.
const INCIDENTS: &str = "incidents";

fn run_scenario(options: &Options, name: &str) -> Result<Result<String, String>> {
    if name == leases::SCENARIO.name {
        return simulate(options, &leases::SCENARIO, &leases::workload());
    }
    if name == app::SCENARIO.name {
        return simulate(options, &app::SCENARIO, &Apps::new(Chain::default, |number| number));
    }
    #[cfg(feature = "controller")]
    for scenario in [&incidents::SCENARIO, &incidents::REAL_TIMERS] {
        if name == scenario.name {
            return simulate_incidents(options, scenario);
        }
    }
    if ["controller", "fencing", "moves", "impaired", "disks"].contains(&name) {
        #[cfg(feature = "controller")]
        return simulate(
            options,
            match name {
                "fencing" => &controller::FENCING,
                "moves" => &controller::MOVES,
                "disks" => &controller::DISKS,
                "impaired" => &controller::IMPAIRED,
                _ => &controller::SCENARIO,
            },
            &Controllers::of(name),
        );
        #[cfg(not(feature = "controller"))]
        bail!("this build lacks the controller scenario; build with --features controller");
    }
    let scenario = scenarios::find(name)
        .with_context(|| format!("no scenario is named {name}; --list names them"))?;
    simulate(options, scenario, &Ledger)
}

/// Adds the timeline of a failure, and the judgement over all seeds.
#[cfg(feature = "controller")]
fn simulate_incidents(
    options: &Options,
    scenario: &'static Scenario,
) -> Result<Result<String, String>> {
    let workload = incidents::Incidents::of(scenario);
    let result = simulate(options, scenario, &workload)?;
    // After a failure, the last run is the shrunk one.
    let has_shrunk = result.is_err() && !options.no_shrink && options.without.is_empty();
    if options.timeline || has_shrunk {
        print!("{}", workload.timeline(options.timeline));
    }
    if result.is_err() {
        return Ok(result);
    }
    let comparisons = workload.comparisons();
    print!("{}", comparisons.table());
    Ok(comparisons.check().and(result))
}

fn simulate(
    options: &Options,
    scenario: &'static Scenario,
    workload: &impl Workload,
) -> Result<Result<String, String>> {
    if let Some(other) = &options.against {
        return compare(options, scenario, other, workload);
    }
    if let Some(seed) = options.seed {
        return one(options, scenario, seed, workload);
    }
    let how = runner::Options { jobs: options.jobs, silent: &options.without };
    let resume = options.resume.as_deref();
    let ((statistics, failed), spent) = if options.until_covered {
        run_until_covered(options, scenario, how, workload)?
    } else {
        runner::run_many_from(options.first_seed, scenario, options.seeds, how, resume, workload)?
    };
    if options.scenario != ALL {
        print!("{}", statistics.table());
    }
    match failed {
        Some((seed, failure)) => Ok(Err(report(options, scenario, seed, &failure, workload)?)),
        None => {
            // What hardly ever happens is hardly ever checked.
            let rare = statistics.rare(scenario.name);
            if (options.until_covered || statistics.runs >= ENOUGH) && !rare.is_empty() {
                return Ok(Err(format!("in less than 1 % of the seeds: {}", rare.join(", "))));
            }
            Ok(Ok(format!("{}: {}", scenario.name, statistics.summary(spent))))
        }
    }
}

/// From so many seeds on, everything that a scenario is there to provoke has to show in one of a
/// hundred.
const ENOUGH: u64 = 1000;

/// The number of seeds after which `--until-covered` looks at the counters.
const GROUP: u64 = 20;

/// Runs seeds until the remaining ones could not change the verdict of the 1% rule.
fn run_until_covered(
    options: &Options,
    scenario: &'static Scenario,
    how: runner::Options<'_>,
    workload: &impl Workload,
) -> Result<(runner::Ended, Duration)> {
    let (start, mut statistics) = (Instant::now(), Statistics::default());
    loop {
        let first = options.first_seed + statistics.runs;
        let seeds = first..first + GROUP.min(options.seeds - statistics.runs);
        let (more, failed) = runner::run_seeds(scenario, seeds, how, workload)?;
        statistics.merge(&more);
        let at_worst = Statistics { runs: options.seeds, ..statistics.clone() };
        let is_covered = at_worst.rare(scenario.name).is_empty();
        if failed.is_some() || is_covered || statistics.runs == options.seeds {
            return Ok(((statistics, failed), start.elapsed()));
        }
    }
}

fn one(
    options: &Options,
    scenario: &'static Scenario,
    seed: u64,
    workload: &impl Workload,
) -> Result<Result<String, String>> {
    let start = Instant::now();
    let how = runner::Options { jobs: 1, silent: &options.without };
    let (statistics, failed) = runner::run_seeds(scenario, seed..seed + 1, how, workload)?;
    let spent = start.elapsed();
    if options.trace {
        story::print(&scenario.draw(seed), seed, workload);
    }
    match failed {
        Some((seed, failure)) => Ok(Err(report(options, scenario, seed, &failure, workload)?)),
        None => Ok(Ok(format!("{} seed {seed}: {}", scenario.name, statistics.summary(spent)))),
    }
}

/// Whether another build, in a process of its own, gives the same runs.
fn compare(
    options: &Options,
    scenario: &'static Scenario,
    other: &Path,
    workload: &impl Workload,
) -> Result<Result<String, String>> {
    let first = options.first_seed;
    let seeds = options.seed.map_or(first..first + options.seeds, |seed| seed..seed + 1);
    let how = runner::Options { jobs: 1, silent: &options.without };
    for seed in seeds.clone() {
        let (statistics, failed) = runner::run_seeds(scenario, seed..seed + 1, how, workload)?;
        if let Some((seed, failure)) = failed {
            return Ok(Err(report(options, scenario, seed, &failure, workload)?));
        }
        let output = Command::new(other)
            .args(["--scenario", scenario.name, "--seed", &seed.to_string()])
            .output()
            .with_context(|| other.display().to_string())?;
        let said = String::from_utf8_lossy(&output.stdout);
        let digest = format!("digest {:016x}", statistics.digest);
        let last = said.lines().last().unwrap_or("nothing");
        if !last.starts_with("PASS") || !last.ends_with(&digest) {
            return Ok(Err(format!(
                "seed {seed}: {digest} here, but {} says: {last}",
                other.display()
            )));
        }
    }
    let count = seeds.end - seeds.start;
    Ok(Ok(format!("{}: {count} seeds give the same digests in {}", scenario.name, other.display())))
}

/// Writes the story of a failure, and says how to replay it.
fn report(
    options: &Options,
    scenario: &'static Scenario,
    seed: u64,
    failure: &Failure,
    workload: &impl Workload,
) -> Result<String> {
    let name = scenario.name;
    if !options.no_shrink && options.without.is_empty() {
        let folder = options.stories.join(seed.to_string());
        let told = story::write(scenario, seed, failure, &folder, workload)?;
        println!("sim: the story, {told}, is in {}", folder.display());
    }
    Ok(format!(
        "seed {seed} checker {}: {} (replay: cargo xtask sim --scenario {name} --seed {seed})",
        failure.checker, failure.what
    ))
}
