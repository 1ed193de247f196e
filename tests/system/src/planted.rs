//! `cargo xtask planted`: proof that the checks detect bugs.
//!
//! Each patch in `xtask/planted` introduces one bug. A copy of the source gets all of them behind
//! switches, and is built once. "Planted bugs" in `docs/testing.md` describes the format.

mod detect;
mod patch;
mod switches;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use quorate_testkit::stdout_of;

use self::detect::Detector;
use self::patch::{Check, Patch};
use crate::binary;
use crate::scratch::{Files, Scratch, cargo_in, write_script};
use crate::step::{output, root, step, succeed, target};

const CHECK: &str = "planted";

/// The whole set must include this many bugs that need over [`RARE_SEEDS`] seeds.
const RARE_BUGS: usize = 8;
const RARE_SEEDS: u64 = 20;

/// Flags of `cargo xtask planted`.
#[derive(clap::Args)]
pub struct Options {
    /// Look only for the bugs with these names.
    names: Vec<String>,
    /// The number of bugs to look for at once.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// List the bugs.
    #[arg(long)]
    list: bool,
    /// Only check that every patch applies, and that its test exists.
    #[arg(long)]
    check: bool,
}

pub fn run(options: &Options) -> Result<String> {
    let start = Instant::now();
    let all = read_patches()?;
    for name in &options.names {
        ensure!(all.iter().any(|it| it.name == *name), "no bug is named {name}; --list names them");
    }
    let is_whole = options.names.is_empty();
    let patches: Vec<_> =
        all.iter().filter(|it| is_whole || options.names.contains(&it.name)).collect();
    if options.list {
        patches.iter().for_each(|patch| println!("{:<40} {}", patch.name, patch.description));
        return Ok(format!("{} patches", patches.len()));
    }
    let files = with_switches(&all)?;
    patches.iter().try_for_each(|patch| check_test_exists(patch))?;
    if options.check {
        return Ok(format!("{} patches apply", patches.len()));
    }

    let copy = Scratch::open(CHECK, &files)?;
    let detector = build(&copy, &patches)?;
    let mut failures = Vec::new();
    if is_whole {
        step(CHECK, "digests without a bug", || compare_digests(&detector))?;
        failures.extend(unproven_checkers(&detector, &all)?);
    }
    let (mut rare, built) = (0, start.elapsed().as_secs());
    for result in detect_all(&detector, patches.clone(), options.jobs) {
        match result {
            Ok(seeds) => rare += usize::from(seeds > RARE_SEEDS),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    if is_whole && rare < RARE_BUGS {
        failures.push(format!("only {rare} bugs need over {RARE_SEEDS} seeds; {RARE_BUGS} should"));
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(format!(
        "{} bugs detected, each with a control, {rare} after more than {RARE_SEEDS} seeds; {} s, of \
         which {built} s for the builds",
        patches.len(),
        start.elapsed().as_secs()
    ))
}

/// Builds a debug binary of the workspace, and returns a script that runs it with a bug.
pub fn binary(check: &str, bug: &str, name: &str, features: &str) -> Result<PathBuf> {
    let patches = read_patches()?;
    ensure!(patches.iter().any(|patch| patch.name == bug), "no bug is named {bug}");
    let copy = Scratch::open(CHECK, &with_switches(&patches)?)?;
    let dir = target().join(CHECK).join(bug);
    step(check, "build", || {
        succeed(binary::build_debug(&mut cargo_in(&copy.source, &dir)?, name, features))?;
        Ok(String::new())
    })?;
    let (script, built) = (dir.join(name), dir.join("debug").join(name));
    write_script(
        &script,
        &format!("{}={bug} exec '{}' \"$@\"", switches::VARIABLE, built.display()),
    )?;
    Ok(script)
}

fn read_patches() -> Result<Vec<Patch>> {
    Patch::all(&root().join("xtask/planted"))
}

fn with_switches(patches: &[Patch]) -> Result<Files> {
    let read = |file: &Path| Ok(fs::read_to_string(root().join(file))?);
    let mut files = switches::insert(patches, read)?;
    let invariants = Path::new("crates/quorate-core/src/invariants.rs");
    let switched = switches::without_invariants(patches, &read(invariants)?)?;
    ensure!(files.insert(invariants.into(), switched).is_none(), "a patch changes an invariant");
    Ok(files)
}

fn check_test_exists(patch: &Patch) -> Result<()> {
    let Check::Test { package, function } = &patch.check else { return Ok(()) };
    let mut grep = Command::new("git");
    grep.args([
        "grep",
        "--untracked",
        "-qF",
        &format!("fn {function}("),
        "--",
        &format!("*/{package}/*"),
    ]);
    succeed(grep.current_dir(root()))
        .with_context(|| format!("{}: {package} has no test named {function}", patch.name))
}

/// Builds only the programs that these bugs need.
fn build(copy: &Scratch, patches: &[&Patch]) -> Result<Detector> {
    let dir = target().join(CHECK).join("target");
    let mut detector = Detector::default();
    let is_test = |patch: &&Patch| matches!(patch.check, Check::Test { .. });
    if patches.iter().any(|patch| !is_test(patch) || patch.explore.is_some()) {
        step(CHECK, "build the simulator and the explorer", || {
            succeed(cargo_in(&copy.source, &dir)?.args(binary::BUILD_TOOLS)).map(|()| String::new())
        })?;
        detector.tools = dir.join("sim");
    }
    if patches.iter().any(is_test) {
        step(CHECK, "build the tests", || {
            let mut build = cargo_in(&copy.source, &dir)?;
            build.args(["test", "--quiet", "--locked", "--workspace", "--tests", "--no-run"]);
            build.args(["--exclude=xtask", "--exclude=quorate-system-tests"]);
            let messages = output(build.arg("--message-format=json-render-diagnostics"))?;
            detector.add_tests(&messages).map(|()| String::new())
        })?;
    }
    Ok(detector)
}

/// Checks that the switches change nothing while they are off.
fn compare_digests(detector: &Detector) -> Result<String> {
    let mut sim = Command::new(binary::tool("quorate-sim")?);
    sim.args(["--scenario=all", "--seeds=1", "--against"]).arg(detector.tools.join("quorate-sim"));
    succeed(sim.env_remove(switches::VARIABLE)).map(|()| String::new())
}

/// Every checker of the simulator must be the only one to detect some bug.
fn unproven_checkers(detector: &Detector, patches: &[Patch]) -> Result<Vec<String>> {
    let listed = stdout_of(Command::new(detector.tools.join("quorate-sim")).arg("--list"))?;
    let mut checkers: Vec<_> =
        listed.lines().filter_map(|it| it.strip_prefix("checker ")).collect();
    ensure!(!checkers.is_empty(), "the simulator lists no checkers");
    for patch in patches {
        if let Check::Simulator { only: Some(only), .. } = &patch.check {
            checkers.retain(|checker| checker != only);
        }
    }
    Ok(checkers.iter().map(|checker| format!("no patch has `Only: {checker}`")).collect())
}

/// Prints the check and the time of each bug, and returns the number of seeds that each needed.
fn detect_all(detector: &Detector, mut patches: Vec<&Patch>, jobs: u8) -> Vec<Result<u64>> {
    // The longest searches start first, so that all jobs end together.
    patches.sort_by_key(|patch| match patch.check {
        Check::Simulator { cap, .. } => Reverse(cap),
        Check::Test { .. } => Reverse(RARE_SEEDS),
    });
    let total = patches.len();
    let queue = Mutex::new((1..).zip(patches));
    let next = || queue.lock().expect("no panic holds the lock").next();
    let detect = |(number, patch): (usize, &Patch)| {
        let start = Instant::now();
        let result = detector.detect(patch);
        let outcome =
            result.as_ref().map_or_else(|it| format!("FAILED: {it:#}"), |it| it.check.clone());
        let seconds = start.elapsed().as_secs_f64();
        println!("{CHECK}: {number:>3}/{total} {seconds:>6.1} s  {}: {outcome}", patch.name);
        result.map(|detection| detection.seeds).with_context(|| patch.name.clone())
    };
    thread::scope(|scope| {
        let job = || std::iter::from_fn(next).map(detect).collect::<Vec<_>>();
        let jobs: Vec<_> = (0..jobs).map(|_| scope.spawn(job)).collect();
        jobs.into_iter().flat_map(|job| job.join().expect("a job panicked")).collect()
    })
}
