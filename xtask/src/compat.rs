//! `cargo xtask compat`: programs and data directories of every release still work.

mod api;
mod flags;
mod json;
mod library;
mod reexports;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::stdout_of;

use crate::case::Case;
use crate::step::{cargo, root, step, succeed, target};

/// The version and commit of each release. Later ones support their interfaces and stored data.
const RELEASES: [(&str, &str); 3] =
    [("0.1.0", "4ab4841"), ("0.1.1", "db4b96c"), ("0.1.2", "48033233")];

/// Flags of `cargo xtask compat`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The parts to check.
    #[arg(value_enum, default_values = ["flags", "json", "upgrade", "library", "api"])]
    parts: Vec<Part>,
    /// The version or commit to compare with [default: every release].
    #[arg(long, value_name = "VERSION|COMMIT")]
    baseline: Option<String>,
    /// A binary of the baseline, to use instead of building one. The default baseline is then 0.1.0.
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
    /// A rolling upgrade of programs that embed the library, then a backup and a restore.
    Library,
    /// The public Rust API, with cargo-semver-checks.
    Api,
}

/// Runs the selected parts against each baseline, up to the first that fails.
pub(crate) fn run(options: &Options) -> Result<String> {
    let baselines = match (&options.baseline, &options.baseline_binary) {
        (Some(baseline), _) => vec![baseline.as_str()],
        (None, Some(_)) => vec![RELEASES[0].0],
        (None, None) => RELEASES.map(|(version, _)| version).into(),
    };
    let results = baselines.into_iter().map(|baseline| compare(options, baseline));
    Ok(results.collect::<Result<Vec<_>>>()?.join("; "))
}

fn compare(options: &Options, baseline: &str) -> Result<String> {
    let release = RELEASES.into_iter().find(|it| it.0 == baseline || it.1 == baseline);
    let (name, commit) = release.unwrap_or((baseline, baseline));
    let source = baseline_source(commit)?;
    let with_binaries = |check: fn(&Path, &Path, &Path) -> Result<String>| {
        let old = match &options.baseline_binary {
            Some(path) => path.canonicalize().with_context(|| path.display().to_string())?,
            None => build(&source)?,
        };
        Case::new("compat", move |stage| check(&old, &stage.binary, &stage.dir)).run()
    };
    let mut results = Vec::new();
    for part in &options.parts {
        step("compat", &format!("{part:?} against {name}").to_lowercase(), || {
            let result = match part {
                Part::Flags => with_binaries(|old, new, _| flags::check(old, new)),
                Part::Json => with_binaries(json::check),
                Part::Upgrade => with_binaries(upgrade::check),
                Part::Library => library::check(&source),
                Part::Api => api::check(&source),
            };
            result.inspect(|result| results.push(result.clone()))
        })?;
    }
    Ok(format!("against {name}: {}", results.join("; ")))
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
    copy_dependencies(source)?;
    let mut build = cargo();
    build.args(["build", "--quiet", "--locked", "--package", "quorate", "--target-dir", "target"]);
    succeed(build.args(["--config", "profile.dev.package.'*'.opt-level=0"]).current_dir(source))?;
    Ok(source.join("target/debug/quorate"))
}

/// Starts the baseline's target directory from the manual's debug build, if there is one.
///
/// Quorate's own crates lose their fingerprints, so that they are rebuilt. Cargo identifies them by
/// version and relative path, and would take today's code for the baseline's.
fn copy_dependencies(source: &Path) -> Result<()> {
    let (built, target) = (crate::manual::run_target().join("debug"), source.join("target"));
    if !built.exists() || target.exists() {
        return Ok(());
    }
    let copy = tempfile::tempdir_in(source)?;
    let debug = copy.path().join("debug");
    fs::create_dir(&debug)?;
    let mut cp = Command::new("cp");
    succeed(cp.args(["-a", ".fingerprint", "build", "deps"]).arg(&debug).current_dir(built))?;
    for entry in fs::read_dir(debug.join(".fingerprint"))? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("quorate") {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(fs::rename(copy.keep(), target)?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_gate_upgrades_from_the_latest_release() {
        let [.., (latest, _)] = super::RELEASES;
        let command = format!("compat flags json upgrade --baseline {latest}");
        let mut checks = quorate_system_tests::checks::all();
        assert!(checks.any(|it| it.suite == "package" && it.command == command), "{command}");
    }
}
