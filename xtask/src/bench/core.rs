//! The core alone: what the protocol costs without disk, network and clock.
//!
//! The package `quorate-bench-core` runs three replicas in one thread. One of its programs counts
//! allocations, and the other repeats one operation under valgrind. The instruction count is the
//! difference between N and 2N repetitions, so startup does not count. It is the same on every run,
//! and `bench/core/instructions.json` has the baseline.
//!
//! The package `quorate-bench-controller` adds the controller's three bulk operations. valgrind
//! counts only the function of one of them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::{Value, json};

use super::harness::{self, Bound, Output, Report, Sample, Target, machine};
use crate::step::{cargo, output, root, succeed, target};

/// What `--help` ends with.
const ABOUT: &str = "\
A round proposes 256-byte records one by one, and ends when all three replicas know that they
are committed. It includes the caller's cost of building proposals and Fetch responses, but not
batch encoding. The programs are in the package quorate-bench-core.

The run fails if:
  - the core allocates more than once per round (for the batch's records);
  - core and caller together allocate more than once per record plus three times per round
    (for each proposal, the batch and two Fetch responses);
  - an instruction count is more than 5% above bench/core/instructions.json, or 10% for the
    controller's creation, fencing and restart (the package quorate-bench-controller).

Counting instructions needs valgrind. For a profile, run:
  callgrind_annotate target/bench-core/append.out";

/// Flags of `cargo xtask bench core`.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct Options {
    /// Accept the instruction counts as the new baseline in bench/core/instructions.json.
    #[arg(long)]
    update: bool,
}

/// Records a round.
const SIZES: [u32; 3] = [1, 64, 256];

/// So much above the count on file is a regression.
const MARGIN_PERCENT: f64 = 5.0;

/// The records of a batch go to the driver in a vector: it cannot be used again.
const MAX_ALLOCATIONS_A_ROUND: f64 = 1.0;

/// With the caller's: beside one for each record, which comes in a vector of its own, that of the core and the list of batches
/// in the Fetch answer to each of two followers.
const MAX_ALLOCATIONS_A_ROUND_BESIDE_RECORDS: f64 = 3.0;

/// What valgrind counts: the program's word for it, repetitions, and what of it is told.
const COUNTED: [(&str, u64, &str); 4] = [
    ("append", 1000, "one record proposed, written and durable at the leader"),
    ("fetch", 1000, "one Fetch that acknowledges a record and gets the next ones"),
    ("round", 1000, "one round of one record, all three replicas"),
    ("round-of-64", 250, "one round of 64 records, all three replicas"),
];

/// The controller's counts include its allocator and the C library, which differ between machines.
const CONTROLLER_MARGIN_PERCENT: f64 = 10.0;

/// Enough for a fencing in steps, and a snapshot of several batches.
const PARTITIONS: u64 = 50_000;

/// The functions of `bench-controller-instructions`, and their descriptions.
const CONTROLLER_COUNTED: [(&str, &str); 3] = [
    ("create", "creating 50,000 partitions, per partition"),
    ("fence", "fencing one of their ten brokers, per partition"),
    ("restart", "checking and loading their snapshot and log, per partition"),
];

/// Measures the core and compares it with its bounds.
pub(crate) fn run(options: &Options) -> Result<String> {
    succeed(cargo().args(["build", "--quiet", "--release", "--package", "quorate-bench-core"]))?;
    succeed(cargo().args([
        "build",
        "--quiet",
        "--release",
        "--package",
        "quorate-bench-controller",
    ]))?;
    harness::run("core", &Output::default(), |report| {
        allocations(report, &lines("bench-core-allocations", &SIZES)?)?;
        let counts = instructions()?;
        if options.update {
            update(&counts)?;
        }
        compare(report, &counts)
    })
}

fn require(report: &mut Report, name: String, most: f64, value: f64) {
    report.targets.push(Target::new(name, Bound::AtMost(most), [value]).required(true));
}

/// Reads the lines of `bench-core-allocations`: the size, the allocations of a round in the core and
/// with its caller, and the inputs that allocate.
fn allocations(report: &mut Report, lines: &[Vec<String>]) -> Result<()> {
    for (words, records) in by_size("bench-core-allocations", lines)? {
        let [_, core, all, inputs @ ..] = words else {
            bail!("bench-core-allocations says {words:?}");
        };
        let (core, all): (f64, f64) = (core.parse()?, all.parse()?);
        let sample =
            Sample::default().label("Records per round", records).label("Inputs", inputs.join(" "));
        report.add(
            "Allocations per round",
            1,
            sample.with("Core", core).with("With the caller", all),
        );
        let name = format!("The core's allocations per round of {records}");
        require(report, name, MAX_ALLOCATIONS_A_ROUND, core);
        let name = format!("All allocations per round of {records}, less one per record");
        require(report, name, MAX_ALLOCATIONS_A_ROUND_BESIDE_RECORDS, all - f64::from(records));
    }
    Ok(())
}

/// Pairs a program's lines with their sizes. A missing line would otherwise meet every bound.
fn by_size<'a>(program: &str, lines: &'a [Vec<String>]) -> Result<Vec<(&'a [String], u32)>> {
    let sizes: Vec<u32> = lines.iter().filter_map(|words| words.first()?.parse().ok()).collect();
    ensure!(sizes == SIZES, "{program} reports {sizes:?} records per round, not {SIZES:?}");
    Ok(lines.iter().map(Vec::as_slice).zip(SIZES).collect())
}

/// What a program prints, by lines and words.
fn lines(program: &str, numbers: &[u32]) -> Result<Vec<Vec<String>>> {
    let numbers = numbers.iter().map(u32::to_string);
    let printed = output(Command::new(binary(program)).args(numbers))?;
    let words = |line: &str| line.split_ascii_whitespace().map(str::to_owned).collect();
    Ok(String::from_utf8(printed)?.lines().map(words).collect())
}

fn binary(program: &str) -> PathBuf {
    target().join("release").join(program)
}

/// Instructions of each thing once.
fn instructions() -> Result<BTreeMap<&'static str, u64>> {
    let dir = target().join("bench-core");
    fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    let mut counts = BTreeMap::new();
    for (what, times, _) in COUNTED {
        let profile = dir.join(format!("{what}.out"));
        let (once, twice) = (collect(what, times, &profile)?, collect(what, 2 * times, &profile)?);
        let more = twice.checked_sub(once).context("more repetitions take fewer instructions")?;
        counts.insert(what, (more + times / 2) / times);
    }
    for (what, _) in CONTROLLER_COUNTED {
        let mut valgrind = callgrind(&dir.join(format!("{what}.out")));
        valgrind.arg(format!("--toggle-collect=bench_controller_instructions::{what}"));
        valgrind.arg(binary("bench-controller-instructions")).arg(PARTITIONS.to_string()).arg(&dir);
        let count = collected(what, &mut valgrind)? / PARTITIONS;
        ensure!(count > 0, "valgrind did not find the function {what}");
        counts.insert(what, count);
    }
    Ok(counts)
}

/// All instructions of a program that does it so many times.
fn collect(what: &str, times: u64, profile: &Path) -> Result<u64> {
    let mut valgrind = callgrind(profile);
    valgrind.arg(binary("bench-core-instructions")).args([what, &times.to_string()]);
    collected(what, &mut valgrind)
}

fn callgrind(profile: &Path) -> Command {
    let mut valgrind = Command::new("valgrind");
    valgrind
        .arg("--tool=callgrind")
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .stdin(Stdio::null());
    valgrind
}

/// Runs valgrind, and returns its count.
fn collected(what: &str, valgrind: &mut Command) -> Result<u64> {
    let ended = valgrind.output().context("valgrind does not start: apt-get install valgrind")?;
    let printed = String::from_utf8_lossy(&ended.stderr);
    ensure!(
        ended.status.success(),
        "{what} under valgrind ended with {}:\n{printed}",
        ended.status
    );
    let collected = printed.lines().find_map(|line| line.split_once("Collected :"));
    let (_, count) = collected.with_context(|| format!("valgrind counted nothing:\n{printed}"))?;
    count.trim().parse().with_context(|| format!("valgrind counted {count}"))
}

fn limits_path() -> PathBuf {
    root().join("bench/core/instructions.json")
}

/// Compares the counts with those on file.
fn compare(report: &mut Report, counts: &BTreeMap<&str, u64>) -> Result<()> {
    let path = limits_path();
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let limits: Value = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
    let (theirs, ours) = (limits["rustc"].as_str().unwrap_or("?"), rustc());
    let core = COUNTED.map(|(what, _, told)| (what, told, MARGIN_PERCENT));
    let controller = CONTROLLER_COUNTED.map(|(what, told)| (what, told, CONTROLLER_MARGIN_PERCENT));
    for (what, told, margin) in core.into_iter().chain(controller) {
        let now = *counts.get(what).context("everything is counted")?;
        let filed = limits["instructions"][what].as_u64();
        let filed = filed.with_context(|| format!("{}: no {what}", path.display()))?;
        let percent = (now as f64 / filed as f64 - 1.0) * 100.0;
        let sample = Sample::default().label("Work", told).with("Now", now as f64);
        report.add("Instructions", 1, sample.with("On file", filed as f64));
        require(report, format!("Added instructions of {what}, %"), margin, percent);
        if percent > margin {
            println!(
                "{what} takes more instructions than on file ({theirs} there, {ours} here). See \
                 `callgrind_annotate target/bench-core/{what}.out`. If the rise is intended, run \
                 `cargo xtask bench core --update` and commit the file."
            );
        } else if percent < -margin {
            println!("\n{what} has become cheaper: keep it so with --update");
        }
    }
    Ok(())
}

fn update(counts: &BTreeMap<&str, u64>) -> Result<()> {
    let path = limits_path();
    let limits = json!({ "rustc": rustc(), "instructions": counts });
    fs::write(&path, serde_json::to_string_pretty(&limits)? + "\n")
        .with_context(|| path.display().to_string())?;
    println!("\nwritten: {}", path.display());
    Ok(())
}

fn rustc() -> String {
    machine::said(&std::env::var("RUSTC").unwrap_or_else(|_| "rustc".into()), &["--version"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_allocation_a_proposal_is_too_many() {
        let found = |records: u32, core: f64, all: f64| {
            let line = |size: u32| match size == records {
                true => vec![size.to_string(), core.to_string(), all.to_string()],
                false => vec![size.to_string(), "0".to_owned(), "0".to_owned()],
            };
            let mut report = Report::default();
            allocations(&mut report, &SIZES.map(line)).expect("all sizes");
            report.targets.iter().any(Target::fails_run)
        };
        for records in SIZES {
            let a_proposal = f64::from(records);
            assert!(!found(records, 1.0, a_proposal + 3.0), "{records}");
            assert!(found(records, 1.0, 2.0 * a_proposal + 3.0), "{records}: by the caller");
            assert!(found(records, 2.0, a_proposal + 4.0), "{records}: by the core");
        }
    }

    #[test]
    fn a_size_without_a_figure_fails() {
        let words = |size: &u32| vec![size.to_string(), "1".into(), "1".into(), "1".into()];
        let all: Vec<Vec<String>> = SIZES.iter().map(words).collect();
        let is_read = |lines| allocations(&mut Report::default(), lines).is_ok();
        assert!(is_read(&all) && !is_read(&all[..0]) && !is_read(&all[1..]));
    }
}
