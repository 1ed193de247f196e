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
use quorate_system_tests::interop::upgrade_during_plans;
use quorate_testkit::stdout_of;

use crate::case::Case;
use crate::scratch::cargo_in;
use crate::step::{root, step, succeed, target};

/// The version and commit of each release. Later ones support their interfaces and stored data.
const RELEASES: [(&str, &str); 5] = [
    ("0.1.0", "4ab4841"),
    ("0.1.1", "db4b96c"),
    ("0.1.2", "48033233"),
    ("0.1.3", "4a9a00e3"),
    ("0.1.4", "d33b4485"),
];

/// Flags of `cargo xtask compat`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The parts to check.
    #[arg(value_enum, default_values = ["flags", "json", "upgrade", "library", "api"])]
    parts: Vec<Part>,
    /// The version or commit to compare with [default: every release].
    #[arg(long, value_name = "VERSION|COMMIT", required_if_eq("parts", "kafka-plan"))]
    baseline: Option<String>,
    /// A binary of the baseline, to use instead of building one. The default baseline is then 0.1.0.
    #[arg(long, value_name = "PATH")]
    baseline_binary: Option<PathBuf>,
    /// For flags and json: use the baseline's recording in testdata, instead of its binary.
    #[arg(long, requires = "baseline", conflicts_with = "baseline_binary")]
    recorded: bool,
    /// For flags and json: write that recording.
    #[arg(long, requires = "baseline", conflicts_with = "recorded")]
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
    /// The same while real brokers are drained. It needs Java, and a baseline from 0.1.3 on.
    KafkaPlan,
    /// A rolling upgrade of programs that embed the library, then a backup and a restore.
    Library,
    /// The public Rust API, with cargo-semver-checks.
    Api,
}

/// Both take a binary, a directory to work in, and the directory of the recording.
type Record = fn(&Path, &Path, &Path) -> Result<()>;
type Compare = fn(&Path, &Path, &Path) -> Result<String>;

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

#[cfg(test)]
mod tests {
    #[test]
    fn the_gate_and_the_release_compare_with_the_latest_release() {
        let [.., (latest, _)] = super::RELEASES;
        for (suite, parts) in
            [("package", "flags json --recorded "), ("code", ""), ("cluster", "kafka-plan ")]
        {
            let command = format!("compat {parts}--baseline {latest}");
            let mut checks = quorate_system_tests::checks::all();
            assert!(checks.any(|it| it.suite == suite && it.command == command), "{command}");
        }
    }
}
