//! Proof that the simulator finds faults: each patch of a folder plants one in a copy of the tree, and seeds run
//! until a checker speaks. A few faults show in no cluster: those are for tests to find.
//!
//! The head of a patch says how it is to be found (`docs/testing.md`). One without a head is looked for
//! everywhere: in the default scenario, in all others, in the exhaustive search.

mod patch;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::scratch::{self, Scratch};
use crate::step::{cargo, output, root, step, succeed, target};
use patch::Patch;

/// Flags of `cargo xtask planted`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the patches with these names.
    names: Vec<String>,
    /// The directory of patches [default: xtask/planted].
    #[arg(long, value_name = "FOLDER")]
    dir: Option<PathBuf>,
    /// The number of seeds to run in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Lists the patches.
    #[arg(long)]
    list: bool,
    /// Only check that every patch applies.
    #[arg(long)]
    check: bool,
}

/// What the project's own folder owes: so many faults, and so many that more than [`RARE`] seeds are needed for.
const FAULTS: usize = 30;
const RARE_FAULTS: usize = 8;
const RARE: u64 = 20;

/// Seeds for a patch that does not say how many, in the default scenario and in each other.
const CAP: u64 = 2000;
const CAP_ELSEWHERE: u64 = 100;

/// Ends a search that hangs. On a busy machine, a healthy one can take many minutes.
const TIMEOUT: Duration = Duration::from_secs(3600);

pub(crate) fn run(options: &Options) -> Result<String> {
    let start = Instant::now();
    // Patches are applied from within the copy.
    let folder = options.dir.as_ref().map(std::path::absolute).transpose()?;
    let folder = folder.unwrap_or_else(scratch::planted);
    let mut patches = Patch::all(&folder)?;
    for name in &options.names {
        if !patches.iter().any(|patch| patch.name == *name) {
            bail!("{} has no {name}.patch; --list names them", folder.display());
        }
    }
    let is_whole = options.names.is_empty() && options.dir.is_none();
    patches.retain(|patch| options.names.is_empty() || options.names.contains(&patch.name));
    if options.list {
        for patch in &patches {
            println!("{:<40} {}", patch.name, patch.fault);
        }
        return Ok(format!("{} patches", patches.len()));
    }
    let scratch = Scratch::open()?;
    step("planted", "apply", || apply_all(&scratch, &patches))?;
    if options.check {
        return Ok(format!("{} patches apply", patches.len()));
    }
    patches.sort_by_cached_key(Patch::build_order);
    let lists = Lists::read(&scratch)?;
    let (mut rows, mut wrong) = (Vec::new(), Vec::new());
    for (index, patch) in patches.iter().enumerate() {
        let name = format!("{} of {}: {}", index + 1, patches.len(), patch.name);
        // A fault that is not found does not keep the others from being looked for.
        let _ = step("planted", &name, || {
            let found = look_for(&scratch, patch, options.jobs, &lists.scenarios);
            let told = found.as_ref().map(Found::to_string).map_err(|error| {
                println!("planted: {}: {error:#}", patch.name);
                wrong.push(format!("{}: {error:#}", patch.name));
                anyhow::anyhow!("not found")
            });
            rows.push((patch, found));
            told
        });
    }
    scratch.restore()?;
    let table = table(&rows);
    println!("\n{table}");
    let file = target().join("planted").join("table.md");
    std::fs::write(&file, table).with_context(|| file.display().to_string())?;
    if is_whole {
        wrong.extend(owed(&rows, &lists.checkers));
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("; "));
    let rare = rows.iter().filter(|(_, found)| is_rare(found)).count();
    let explored = rows.iter().filter(|(patch, _)| patch.explore.is_some()).count();
    let only = rows.iter().filter(|(patch, _)| patch.only.is_some()).count();
    Ok(format!(
        "{} of {} caught, {rare} in more than {RARE} seeds, {only} by a checker that alone sees them in a seed, {explored} by explore too, {:.0} s",
        rows.len(),
        rows.len(),
        start.elapsed().as_secs_f64()
    ))
}

/// A patch that no longer applies is made anew: what it planted is no longer looked for otherwise.
fn apply_all(scratch: &Scratch, patches: &[Patch]) -> Result<String> {
    scratch.restore()?;
    let stale: Vec<&str> = patches
        .iter()
        .filter(|patch| scratch.fits(&patch.path).is_err())
        .map(|patch| patch.name.as_str())
        .collect();
    ensure!(stale.is_empty(), "no longer apply: {}", stale.join(", "));
    Ok(format!("{} patches", patches.len()))
}

/// What the simulator knows.
struct Lists {
    scenarios: Vec<String>,
    checkers: Vec<String>,
}

impl Lists {
    fn read(scratch: &Scratch) -> Result<Lists> {
        let sim = build(scratch, "quorate-sim", "controller")?;
        let listed = output(Command::new(sim).arg("--list"))?;
        let listed = String::from_utf8_lossy(&listed);
        let first = |line: &str| line.split_whitespace().next().map(str::to_owned);
        let checkers: Vec<String> =
            listed.lines().filter_map(|line| first(line.strip_prefix("checker ")?)).collect();
        let scenarios = listed
            .lines()
            .filter(|line| !line.starts_with("checker ") && !line.starts_with("PASS "))
            .filter_map(first)
            .collect();
        ensure!(!checkers.is_empty(), "the simulator lists no checkers");
        Ok(Lists { scenarios, checkers })
    }
}

/// How a fault was found.
#[derive(Debug)]
struct Found {
    scenario: String,
    /// Seeds that it took, and those that it might take.
    seeds: u64,
    cap: u64,
    checker: String,
    /// What the exhaustive search said, if it was asked.
    explored: Option<String>,
}

impl std::fmt::Display for Found {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.cap {
            0 => write!(f, "{}: {}", self.scenario, self.checker),
            cap => write!(f, "{} of {cap} seeds ({}), {}", self.seeds, self.scenario, self.checker),
        }
    }
}

fn is_rare(found: &Result<Found>) -> bool {
    found.as_ref().is_ok_and(|found| found.seeds > RARE)
}

fn look_for(scratch: &Scratch, patch: &Patch, jobs: usize, scenarios: &[String]) -> Result<Found> {
    scratch.restore()?;
    scratch.apply(&patch.path)?;
    if let Some(tests) = &patch.test {
        return test(scratch, tests);
    }
    let features = if patch.needs_controller() { "controller" } else { "" };
    let sim = build(scratch, "quorate-sim", features)?;
    let mut found = match (&patch.scenario, patch.cap) {
        (None, None) => anywhere(scratch, &sim, jobs, scenarios)?,
        (scenario, cap) => {
            let scenario = scenario.as_deref().unwrap_or("default");
            let cap = cap.unwrap_or(CAP);
            let found = seeds(&sim, scenario, cap, jobs)?;
            found.with_context(|| format!("not caught in {cap} seeds of {scenario}"))?
        }
    };
    if let Some(only) = &patch.only {
        alone(&sim, &mut found, only)?;
    }
    if let Some(bound) = &patch.explore {
        let explore = build(scratch, "quorate-explore", "")?;
        found.explored = Some(explored(&explore, bound)?.with_context(|| {
            format!("the exhaustive search does not find it within the bound {bound}")
        })?);
    }
    Ok(found)
}

/// Looks for a seed in which this checker speaks, and were it silent nobody would.
fn alone(sim: &Path, found: &mut Found, only: &str) -> Result<()> {
    for seed in found.seeds - 1..found.cap {
        let speaks = one(sim, &found.scenario, seed, None)?;
        if speaks.as_deref() == Some(only) && one(sim, &found.scenario, seed, Some(only))?.is_none()
        {
            (found.seeds, found.checker) = (seed + 1, only.to_owned());
            return Ok(());
        }
    }
    bail!(
        "{} speaks in {} seeds, {only} alone in none of {}",
        found.checker,
        found.seeds,
        found.cap
    )
}

/// Everywhere, one after the other.
fn anywhere(scratch: &Scratch, sim: &Path, jobs: usize, scenarios: &[String]) -> Result<Found> {
    for scenario in scenarios {
        let cap = if scenario == "default" { CAP } else { CAP_ELSEWHERE };
        if let Some(found) = seeds(sim, scenario, cap, jobs)? {
            return Ok(found);
        }
    }
    let explore = build(scratch, "quorate-explore", "")?;
    let Some(rule) = explored(&explore, "ci")? else {
        bail!(
            "not caught in {CAP} seeds of default, {CAP_ELSEWHERE} of each other scenario, nor by explore"
        );
    };
    let scenario = "explore ci".to_owned();
    Ok(Found { scenario, seeds: 0, cap: 0, checker: rule.clone(), explored: Some(rule) })
}

/// The first of these tests that fails; one has to.
fn test(scratch: &Scratch, tests: &str) -> Result<Found> {
    let command = || {
        let mut test = in_copy(scratch, "test");
        test.args(tests.split_whitespace());
        test
    };
    // What does not compile has found nothing.
    succeed(command().arg("--no-run"))?;
    let said = printed(&mut command())?;
    let is_failure =
        |line: &str| Some(line.strip_prefix("test ")?.strip_suffix(" ... FAILED")?.to_owned());
    let Some(checker) = said.lines().find_map(is_failure) else {
        bail!("no test fails: {tests}");
    };
    Ok(Found { scenario: "test".to_owned(), seeds: 0, cap: 0, checker, explored: None })
}

/// Builds the binary that is named after its package.
fn build(scratch: &Scratch, package: &str, features: &str) -> Result<PathBuf> {
    let arguments = ["--quiet", "--package", package, "--bin", package, "--features", features];
    succeed(in_copy(scratch, "build").args(["--profile", "sim"]).args(arguments))?;
    Ok(scratch.target().join("sim").join(package))
}

/// What cargo does in the copy.
fn in_copy(scratch: &Scratch, what: &str) -> Command {
    let mut command = cargo();
    command.args([what, "--locked"]);
    command.arg("--target-dir").arg(scratch.target()).current_dir(scratch.source());
    // What the fault leaves unused is no news.
    command.env("RUSTFLAGS", "-Awarnings");
    // A fault is a few lines: what they do not touch is not compiled again.
    command.env("CARGO_INCREMENTAL", "1").env("CARGO_PROFILE_SIM_CODEGEN_UNITS", "256");
    command.env("CARGO_PROFILE_DEV_DEBUG", "none");
    command
}

/// The first seed that fails, if one does.
fn seeds(sim: &Path, scenario: &str, cap: u64, jobs: usize) -> Result<Option<Found>> {
    let mut command = Command::new(sim);
    command.args(["--scenario", scenario, "--no-shrink"]);
    command.arg("--seeds").arg(cap.to_string()).arg("--jobs").arg(jobs.to_string());
    Ok(failed(command)?.map(|(seed, checker)| Found {
        scenario: scenario.to_owned(),
        seeds: seed + 1,
        cap,
        checker,
        explored: None,
    }))
}

/// Which checker speaks in a seed, if one does.
fn one(sim: &Path, scenario: &str, seed: u64, without: Option<&str>) -> Result<Option<String>> {
    let mut command = Command::new(sim);
    command.args(["--scenario", scenario, "--no-shrink", "--seed", &seed.to_string()]);
    if let Some(checker) = without {
        command.args(["--without", checker]);
    }
    Ok(failed(command)?.map(|(_, checker)| checker))
}

/// The seed that fails, and the checker that speaks.
fn failed(command: Command) -> Result<Option<(u64, String)>> {
    let said = last_line(command)?;
    if said.starts_with("PASS ") {
        return Ok(None);
    }
    let words: Vec<&str> = said.split_whitespace().collect();
    let ["FAIL", "sim:", "seed", seed, "checker", checker, ..] = words.as_slice() else {
        bail!("the simulator says: {said}");
    };
    let seed = seed.parse().with_context(|| said.clone())?;
    Ok(Some((seed, checker.trim_end_matches(':').to_owned())))
}

/// The rule that the exhaustive search finds broken, if it does.
fn explored(explore: &Path, bound: &str) -> Result<Option<String>> {
    let mut command = Command::new(explore);
    command.args(["--bound", bound]);
    let said = last_line(command)?;
    if said.starts_with("PASS ") {
        return Ok(None);
    }
    let rule = said.strip_prefix("FAIL explore: ").with_context(|| format!("it says: {said}"))?;
    Ok(Some(rule.split([':', ';']).next().unwrap_or(rule).to_owned()))
}

/// The verdict of a search, which is the last thing that it says.
fn last_line(mut command: Command) -> Result<String> {
    let text = printed(command.current_dir(root()))?;
    let last = text.lines().rfind(|line| line.starts_with("PASS ") || line.starts_with("FAIL "));
    last.map(str::to_owned).with_context(|| format!("{command:?} ended without a verdict"))
}

/// What a command prints, however it ends; it is given up when it takes too long.
fn printed(command: &mut Command) -> Result<String> {
    let ended = quorate_testkit::run(command, TIMEOUT).with_context(|| format!("{command:?}"))?;
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

/// What the folder as a whole lacks.
fn owed(rows: &[(&Patch, Result<Found>)], checkers: &[String]) -> Vec<String> {
    let mut lacks = Vec::new();
    if rows.len() < FAULTS {
        lacks.push(format!("{} faults, {FAULTS} are due", rows.len()));
    }
    let rare = rows.iter().filter(|(_, found)| is_rare(found)).count();
    if rare < RARE_FAULTS {
        lacks.push(format!("{rare} need more than {RARE} seeds, {RARE_FAULTS} are due"));
    }
    let is_alone =
        |checker: &&String| rows.iter().any(|(patch, _)| patch.only.as_ref() == Some(checker));
    let idle: Vec<&str> =
        checkers.iter().filter(|checker| !is_alone(checker)).map(String::as_str).collect();
    if !idle.is_empty() {
        lacks.push(format!("alone catch nothing: {}", idle.join(", ")));
    }
    lacks
}

/// As Markdown.
fn table(rows: &[(&Patch, Result<Found>)]) -> String {
    let mut table = String::from(
        "| Planted fault | Row | Scenario | Seeds | Cap | Caught by | Alone | Explore |\n|---|---|---|---|---|---|---|---|\n",
    );
    for (patch, found) in rows {
        let row = patch.row.as_deref().unwrap_or("");
        let _ = match found {
            Ok(found) => writeln!(
                table,
                "| {} | {row} | {} | {} | {} | {} | {} | {} |",
                patch.name,
                found.scenario,
                found.seeds,
                found.cap,
                found.checker,
                if patch.only.is_some() { "yes" } else { "" },
                found.explored.as_deref().unwrap_or("")
            ),
            Err(error) => {
                writeln!(table, "| {} | {row} | NOT CAUGHT: {error:#} | | | | | |", patch.name)
            }
        };
    }
    table
}
