//! What CI runs. It writes nothing to the tree.

pub(crate) mod dependencies;
mod lengths;

use std::time::Instant;

use anyhow::Result;
use clap::{Args, ValueEnum};

use crate::case::name_of;
use crate::step::{cargo, step, succeed, target};

/// Flags of `cargo xtask ci`.
#[derive(Args)]
pub(crate) struct Options {
    /// The steps to run [default: all].
    steps: Vec<Step>,
}

/// The fastest steps come first.
#[derive(Clone, Copy, ValueEnum)]
enum Step {
    Format,
    Lengths,
    Locks,
    Licences,
    Duplicates,
    Clippy,
    Tests,
    Docs,
}

/// The manifest of what benchmarks measure beside.
const FLOOR: &str = "bench/floor/Cargo.toml";
/// The manifest of the store on openraft. Only `bench kv` compiles it, and runs its clippy.
pub(crate) const OPENRAFT: &str = "bench/openraft/Cargo.toml";
/// The manifests of the workspaces besides the main one.
const OTHER_WORKSPACES: [&str; 3] = [FLOOR, OPENRAFT, crate::sqlite::MANIFEST];

/// Runs the steps in order, up to the first that fails.
pub(crate) fn run(options: &Options) -> Result<String> {
    let start = Instant::now();
    let steps = if options.steps.is_empty() { Step::value_variants() } else { &options.steps };
    for selected in steps {
        step("ci", &name_of(selected), || match selected {
            Step::Format => format(),
            Step::Lengths => lengths::check(),
            Step::Locks => dependencies::check_locks(),
            Step::Licences => dependencies::check_licences(),
            Step::Duplicates => dependencies::check_duplicates(),
            Step::Clippy => clippy(),
            Step::Tests => tests(),
            Step::Docs => docs(),
        })?;
    }
    Ok(format!("{} steps in {:.0} s", steps.len(), start.elapsed().as_secs_f64()))
}

fn format() -> Result<String> {
    succeed(cargo().args(["fmt", "--all", "--check"]))?;
    for manifest in OTHER_WORKSPACES {
        succeed(cargo().args(["fmt", "--manifest-path", manifest, "--check"]))?;
    }
    Ok(String::new())
}

fn clippy() -> Result<String> {
    let mut clippy = cargo();
    clippy.args(["clippy", "--locked", "--workspace", "--all-targets"]);
    clippy.args(["--features=quorate-fuzz/libfuzzer", "--", "-D", "warnings"]);
    // Nothing is linked, so that libFuzzer need not be built.
    succeed(clippy.env("CUSTOM_LIBFUZZER_PATH", "/libfuzzer.a"))?;
    let mut floor = cargo();
    floor.args(["clippy", "--locked", "--manifest-path", FLOOR, "--target-dir"]);
    succeed(floor.arg(target().join("bench-floor")).args(["--", "-D", "warnings"]))?;
    Ok(String::new())
}

fn tests() -> Result<String> {
    succeed(cargo().args(["test", "--locked", "--workspace"]))?;
    Ok(String::new())
}

fn docs() -> Result<String> {
    let mut doc = cargo();
    doc.env("RUSTDOCFLAGS", "-D warnings").args(["doc", "--locked", "--workspace", "--no-deps"]);
    succeed(doc.args(["--features", "quorate-sim/controller"]))?;
    Ok(String::new())
}
