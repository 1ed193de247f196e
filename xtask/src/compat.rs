//! `cargo xtask compat`: the programs, scripts and clusters of the last release still work.

mod api;
mod flags;
mod json;
mod library;
mod reexports;
mod removals;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_system_tests::interop::upgrade_during_plans;
use quorate_testkit::stdout_of;

use crate::case::Case;
use crate::scratch::cargo_in;
use crate::step::{root, step, succeed, target};

/// The version and commit of the last release. Older ones upgrade through it, and the `old_releases`
/// tests open their stored data.
const LAST_RELEASE: (&str, &str) = ("0.1.5", "1029f77a");

/// Flags of `cargo xtask compat`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The parts to check.
    #[arg(value_enum, default_values = ["flags", "json", "upgrade", "library", "api"])]
    parts: Vec<Part>,
    /// The version or commit to compare with.
    #[arg(long, value_name = "VERSION|COMMIT", default_value = LAST_RELEASE.0)]
    baseline: String,
    /// A binary of the baseline, to use instead of building one.
    #[arg(long, value_name = "PATH")]
    baseline_binary: Option<PathBuf>,
    /// For flags and json: use the baseline's recording in testdata, instead of its binary.
    #[arg(long, conflicts_with = "baseline_binary")]
    recorded: bool,
    /// For flags and json: write that recording.
    #[arg(long, conflicts_with = "recorded")]
    record: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Part {
    /// Commands, flags, their values and environment variables.
    Flags,
    /// JSON fields and exit codes.
    Json,
    /// Data directories, and a rolling upgrade and downgrade under load.
    Upgrade,
    /// The same while real brokers are drained. It needs Java.
    KafkaPlan,
    /// A rolling upgrade of programs that embed the library, then a backup and a restore.
    Library,
    /// The Rust API of `quorate-node`, with cargo-semver-checks.
    Api,
}

/// Both take a binary, a directory to work in, and the directory of the recording.
type Record = fn(&Path, &Path, &Path) -> Result<()>;
type Compare = fn(&Path, &Path, &Path) -> Result<String>;

/// Runs the selected parts, up to the first that fails.
pub(crate) fn run(options: &Options) -> Result<String> {
    let baseline = options.baseline.as_str();
    let is_last_release = baseline == LAST_RELEASE.0 || baseline == LAST_RELEASE.1;
    let (name, commit) = if is_last_release { LAST_RELEASE } else { (baseline, baseline) };
    let old = || match &options.baseline_binary {
        Some(path) => path.canonicalize().with_context(|| path.display().to_string()),
        None => build(&baseline_source(commit)?),
    };
    let with_recording = |record: Record, check: Compare| {
        let old = (!options.recorded).then(old).transpose()?;
        let kept = root().join("testdata").join(commit);
        let kept = (options.recorded || options.record).then_some(kept);
        let case = Case::new("compat", move |stage| {
            let recording = kept.clone().unwrap_or_else(|| stage.dir.join("recording"));
            if let Some(old) = &old {
                fs::create_dir_all(&recording)?;
                record(old, &stage.dir.join("old"), &recording).context("the baseline")?;
            }
            check(&stage.binary, &stage.dir.join("new"), &recording)
        });
        case.run()
    };
    let mut results = Vec::new();
    for part in &options.parts {
        step("compat", &format!("{part:?} against {name}").to_lowercase(), || {
            let result = match part {
                Part::Flags => with_recording(flags::record, flags::check),
                Part::Json => with_recording(json::record, json::check),
                Part::Upgrade => {
                    let old = old()?;
                    Case::new("compat", move |it| upgrade::check(&old, &it.binary, &it.dir)).run()
                }
                Part::KafkaPlan => upgrade_during_plans(old()?).run(),
                Part::Library => library::check(&baseline_source(commit)?),
                Part::Api => api::check(&baseline_source(commit)?),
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
    let output = source.join("target");
    let mut build = cargo_in(source, &output)?;
    build.args(["build", "--quiet", "--locked", "--package", "quorate"]);
    succeed(build.args(["--config", "profile.dev.package.'*'.opt-level=0"]))?;
    Ok(output.join("debug/quorate"))
}
