//! `cargo xtask release`: the checks that a release needs besides the gate.

use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_system_tests::checks::{self, RELEASE};

use super::{Commit, Suite, select};
use crate::binary;

/// Flags of `cargo xtask release`.
#[derive(clap::Args, Default)]
pub(crate) struct Options {
    /// The part to run [default: both]. Only `cluster` needs Java.
    #[arg(value_parser = RELEASE)]
    part: Option<String>,
    /// Run only the tests whose names contain one of these words. That does not count as a pass of
    /// the part.
    #[arg(long, value_name = "WORD", requires = "part", num_args = 1..)]
    only: Vec<String>,
    /// List the checks instead of running them.
    #[arg(long, conflicts_with = "only")]
    list: bool,
}

/// A failed part does not stop the other one.
pub(crate) fn run(options: &Options) -> Result<String> {
    let parts = options.part.as_deref().map_or(RELEASE.to_vec(), |part| vec![part]);
    if options.list {
        let checks: Vec<_> = checks::all().filter(|check| parts.contains(&check.suite)).collect();
        checks.iter().for_each(|check| println!("{:<8} {}", check.suite, check.command));
        return Ok(format!("{} checks listed", checks.len()));
    }
    let commit = Commit::current()?;
    let seed = commit.seed()?;
    println!("release: {commit}, seed {seed}");
    let (mut results, mut has_passed) = (Vec::new(), true);
    for part in parts {
        let start = Instant::now();
        let result = run_part(part, seed, &options.only);
        has_passed &= result.is_ok();
        let outcome =
            result.map_or_else(|error| format!("failed ({error:#})"), |()| "passed".into());
        let scope = if options.only.is_empty() { "part" } else { "only some tests of part" };
        results.push(format!("{scope} {part} {outcome} in {} s", start.elapsed().as_secs()));
    }
    let (summary, now) =
        (format!("{}; {commit}, seed {seed}", results.join("; ")), Commit::current()?);
    ensure!(has_passed, summary);
    // Some checks build from the checkout.
    ensure!(now == commit, "{summary}; but the checkout is now {now}, so the run does not count");
    Ok(summary)
}

fn run_part(part: &str, seed: u64, words: &[String]) -> Result<()> {
    select(part, words)?;
    let mut suite = Suite::prepare(part)?;
    if part == "cluster" {
        suite.prepare_kafka()?;
        let mut package = suite.timed("cargo");
        suite.build(
            package.args(["build", "--locked", "--profile=lto"]),
            "lto",
            binary::OVERRIDE,
        )?;
    }
    let status = suite.nextest(seed).arg(format!("-Etest(/^{part}::/)")).args(words).status()?;
    suite.print_slowest()?;
    ensure!(status.success(), "cargo-nextest ended with {status}; its summary names the tests");
    Ok(())
}
