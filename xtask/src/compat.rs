//! `cargo xtask compat`: programs and data directories of the baseline release still work.

mod api;
mod flags;
mod json;
mod reexports;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::stdout_of;

use crate::case::Case;
use crate::step::{cargo, root, step, succeed, target};

/// The release whose interfaces and stored data every later release supports.
const BASELINE: &str = "4ab4841";

/// Flags of `cargo xtask compat`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The parts to check.
    #[arg(value_enum, default_values = ["flags", "json", "upgrade", "api"])]
    parts: Vec<Part>,
    /// The commit to compare with.
    #[arg(long, default_value = BASELINE, value_name = "COMMIT")]
    baseline: String,
    /// A binary of that commit, to use instead of building one.
    #[arg(long, value_name = "PATH")]
    baseline_binary: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Part {
    /// Commands, flags, their values and environment variables.
    Flags,
    /// JSON fields and exit codes.
    Json,
    /// Data directories, and a rolling upgrade and downgrade under load.
    Upgrade,
    /// The public Rust API, with cargo-semver-checks.
    Api,
}

/// Runs the selected parts, up to the first that fails.
pub(crate) fn run(options: &Options) -> Result<String> {
    let source = baseline_source(&options.baseline)?;
    let with_binaries = |check: fn(&Path, &Path, &Path) -> Result<String>| {
        let old = match &options.baseline_binary {
            Some(path) => path.canonicalize().with_context(|| path.display().to_string())?,
            None => build(&source)?,
        };
        Case::new("compat", move |stage| check(&old, &stage.binary, &stage.dir)).run()
    };
    let mut results = Vec::new();
    for part in &options.parts {
        step("compat", &format!("{part:?}").to_lowercase(), || {
            let result = match part {
                Part::Flags => with_binaries(|old, new, _| flags::check(old, new)),
                Part::Json => with_binaries(json::check),
                Part::Upgrade => with_binaries(upgrade::check),
                Part::Api => api::check(&source),
            };
            result.inspect(|result| results.push(result.clone()))
        })?;
    }
    Ok(format!("against {}: {}", options.baseline, results.join("; ")))
}

/// Extracts a commit's tree below `target`, once.
fn baseline_source(commit: &str) -> Result<PathBuf> {
    let git = |args: &[&str]| stdout_of(Command::new("git").current_dir(root()).args(args));
    let hash =
        git(&["rev-parse", "--verify", &format!("{commit}^{{commit}}")]).with_context(|| {
            format!("no commit {commit}; in a shallow clone, run git fetch --unshallow")
        })?;
    let dir = target().join("compat");
    let source = dir.join(hash.trim());
    if !source.exists() {
        fs::create_dir_all(&dir)?;
        let work = tempfile::tempdir_in(&dir)?;
        let archive = work.path().join("source.tar");
        git(&["archive", "--prefix=source/", "--output", &archive.to_string_lossy(), hash.trim()])?;
        succeed(Command::new("tar").arg("-xf").arg(archive).current_dir(&work))?;
        fs::rename(work.path().join("source"), &source)?;
    }
    Ok(source)
}

/// Builds the baseline's binary without optimization, which is faster overall.
fn build(source: &Path) -> Result<PathBuf> {
    let mut build = cargo();
    build.args(["build", "--quiet", "--locked", "--package", "quorate", "--target-dir", "target"]);
    succeed(build.args(["--config", "profile.dev.package.'*'.opt-level=0"]).current_dir(source))?;
    Ok(source.join("target/debug/quorate"))
}
