//! `cargo xtask nightly`: runs the suite `nightly` of `tests/checks.txt` with cargo-nextest.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;
use quorate_system_tests::checks::{self, Check};

use crate::step::{cargo, output};

/// Flags of `cargo xtask nightly`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the checks that contain one of these words.
    words: Vec<String>,
    /// List the checks instead of running them.
    #[arg(long)]
    list: bool,
}

/// Runs the selected checks. A failure does not stop the others.
pub(crate) fn run(options: &Options) -> Result<String> {
    let checks = select(&options.words)?;
    if options.list {
        checks.iter().for_each(|check| println!("cargo xtask {}", check.command));
        return Ok(format!("{} checks listed", checks.len()));
    }
    output(cargo().args(["nextest", "--version"]))
        .context("install cargo-nextest: cargo install --locked cargo-nextest")?;
    let start = Instant::now();
    // Without Kafka, the checks that need it fail and say so. The others still run.
    Command::new(std::env::current_exe()?).args(["kafka", "get"]).status()?;
    let mut nextest = cargo();
    nextest.args(["nextest", "run", "--locked", "--package", "xtask", "--test", "checks"]);
    nextest.args(["--profile", "nightly", "--run-ignored", "only", "--", "--exact"]);
    for check in &checks {
        nextest.args(check.tests()?.into_iter().map(|(name, _)| name));
    }
    ensure!(nextest.status()?.success(), "the summary above names the tests that failed");
    Ok(format!("{} checks in {} s", checks.len(), start.elapsed().as_secs()))
}

fn select(words: &[String]) -> Result<Vec<Check>> {
    let nightly = || checks::all().filter(|check| check.suite == "nightly");
    for word in words {
        let is_known = nightly().any(|check| check.command.contains(word));
        ensure!(is_known, "no check contains {word:?}; --list names them");
    }
    let is_selected =
        |check: &Check| words.is_empty() || words.iter().any(|it| check.command.contains(it));
    Ok(nightly().filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn every_check_is_a_valid_command() {
        for Check { command, .. } in checks::all() {
            let words = ["xtask"].into_iter().chain(command.split(' '));
            assert!(crate::Check::try_parse_from(words).is_ok(), "{command}");
        }
    }

    #[test]
    fn words_select_checks_and_a_misspelled_one_is_an_error() {
        let selected = select(&["brokers".into()]).unwrap();
        assert!(selected.iter().map(|check| check.command).eq(["interop brokers"]));
        assert!(select(&["brokers".into(), "borkers".into()]).is_err());
    }
}
