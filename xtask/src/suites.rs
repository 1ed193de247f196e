//! The suites of `tests/checks.txt` that follow the gate. Both build their binaries first, and run
//! their checks with cargo-nextest.

pub(crate) mod release;
pub(crate) mod search;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_system_tests::checks::{self, Check};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{Release, stdout_of};

use crate::binary;
use crate::step::{cargo, output, remove_package_variables, root, succeed, target};

/// Flags of `cargo xtask nightly`.
#[derive(clap::Args)]
pub(crate) struct NightlyOptions {
    /// How long to search.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
}

/// A failed release suite does not stop the search.
pub(crate) fn nightly(options: &NightlyOptions) -> Result<String> {
    let release = release::run(&release::Options::default()).context("release");
    let search = search::run(&search::Options::lasting(options.minutes)).context("search");
    match (release, search) {
        (Err(release), Err(search)) => Err(search.context(format!("{release:#}"))),
        (release, search) => Ok(format!("{}; {}", release?, search?)),
    }
}

/// Returns the tests of a suite whose names contain one of the words, or all without words.
fn select(suite: &str, words: &[String]) -> Result<Vec<(String, Check)>> {
    let mut tests = Vec::new();
    for check in checks::all().filter(|check| check.suite == suite) {
        tests.extend(check.tests()?.into_iter().map(|(name, _)| (name, check)));
    }
    for word in words {
        let is_known = tests.iter().any(|(name, _)| name.contains(word));
        ensure!(is_known, "no test of {suite} contains {word:?}; see tests/checks.txt");
    }
    tests.retain(|(name, _)| words.is_empty() || words.iter().any(|word| name.contains(word)));
    Ok(tests)
}

/// The checkout under test.
#[derive(PartialEq)]
struct Commit {
    hash: String,
    has_changes: bool,
}

impl Commit {
    fn current() -> Result<Commit> {
        let git = |words: &[&str]| stdout_of(Command::new("git").args(words).current_dir(root()));
        Ok(Commit {
            hash: git(&["rev-parse", "--short=12", "HEAD"])?.trim().to_owned(),
            has_changes: !git(&["--no-optional-locks", "status", "--porcelain"])?.is_empty(),
        })
    }

    /// Returns a number below 2^48.
    fn seed(&self) -> Result<u64> {
        Ok(u64::from_str_radix(self.hash.get(..12).context("the hash is too short")?, 16)?)
    }
}

impl std::fmt::Display for Commit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let changes = if self.has_changes { " with uncommitted changes" } else { "" };
        write!(f, "commit {}{changes}", self.hash)
    }
}

/// One run of a suite: its directory, and the environment of its commands.
struct Suite {
    dir: PathBuf,
    variables: Vec<(&'static str, OsString)>,
}

impl Suite {
    /// Builds as `.ci/run` does, so that the gate's results are reused.
    fn prepare(name: &str) -> Result<Suite> {
        let dir = target().join("suites").join(name);
        fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
        let times = dir.join("times.txt");
        fs::write(&times, "")?;
        let tools = [target().join("tools/bin"), target().join("tools/compose/bin")];
        let path = std::env::var_os("PATH").unwrap_or_default();
        let variables = vec![
            ("PATH", std::env::join_paths(tools.into_iter().chain(std::env::split_paths(&path)))?),
            ("CARGO_INCREMENTAL", "0".into()),
            ("CARGO_PROFILE_DEV_DEBUG", "none".into()),
            ("QUORATE_TIMES", times.into()),
            (binary::TOOLS_OVERRIDE, target().join("sim").into()),
        ];
        let mut suite = Suite { dir, variables };
        output(cargo().args(["nextest", "--version"]).envs(suite.variables.clone()))
            .context("cannot run cargo-nextest; `.ci/suite` installs it and the other tools")?;
        let mut power_cut = suite.timed("cargo");
        binary::build_debug(&mut power_cut, "quorate", "quorate/power-cut");
        suite.build(&mut power_cut, "debug", binary::POWER_CUT_OVERRIDE)?;
        let mut checked = suite.timed("cargo");
        checked.args(binary::BUILD_TOOLS).arg("--package=quorate");
        suite.build(&mut checked, "sim", binary::OVERRIDE)?;
        succeed(suite.timed("cargo").args([
            "test",
            "--locked",
            "--workspace",
            "--no-run",
            "--quiet",
        ]))?;
        Ok(suite)
    }

    /// Downloads Kafka, and writes the archives from which its JVMs start faster.
    fn prepare_kafka(&mut self) -> Result<()> {
        VERSIONS.iter().try_for_each(|version| Release::install(version).map(drop))?;
        let archives = target().join("class-archives");
        succeed(self.timed(".ci/archive-classes").arg(&archives).args(VERSIONS))?;
        self.variables.push(("QUORATE_CLASS_ARCHIVES", archives.into()));
        Ok(())
    }

    /// Builds `quorate` with a profile. The checks get a copy, which no later build replaces.
    fn build(
        &mut self,
        command: &mut Command,
        profile: &str,
        variable: &'static str,
    ) -> Result<()> {
        succeed(command)?;
        let copy = self.dir.join(variable.to_lowercase());
        fs::copy(target().join(profile).join("quorate"), &copy)?;
        self.variables.push((variable, copy.into()));
        Ok(())
    }

    /// Returns a command whose times are recorded.
    fn timed(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(root().join(".ci/timed"));
        remove_package_variables(&mut command);
        command.arg(program.as_ref()).current_dir(root()).envs(self.variables.clone());
        command
    }

    /// Returns a command that runs checks. Its wrapper records their times.
    fn nextest(&self, seed: u64) -> Command {
        let mut nextest = cargo();
        // The whole workspace gives the dependencies the features of the gate's build.
        nextest.args(["nextest", "run", "--locked", "--workspace", "--test=checks"]);
        nextest.args(["--profile=long", "--run-ignored=only", "--no-tests=fail"]);
        nextest.envs(self.variables.clone());
        nextest.env(checks::SEED_VARIABLE, seed.to_string());
        nextest
    }

    fn print_slowest(&self) -> Result<()> {
        succeed(&mut self.timed("--slowest"))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    #[test]
    fn every_check_is_a_valid_command() {
        for check in quorate_system_tests::checks::all() {
            let words = ["xtask".to_owned()].into_iter().chain(check.arguments());
            assert!(crate::Check::try_parse_from(words).is_ok(), "{}", check.command);
        }
    }
}
