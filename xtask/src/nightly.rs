//! `cargo xtask nightly`: runs the suite `nightly` of `tests/checks.txt` with cargo-nextest.
//!
//! Each test has a nextest process of its own, and each attempt goes into the [`journal`] of the
//! [`code`] under test. A later run continues with the tests that have not passed.

mod code;
mod journal;
mod summary;

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use quorate_system_tests::checks::{self, Check};

use self::code::Code;
use self::journal::{Attempt, History, Journal};
use crate::duration;
use crate::step::{cargo, output, succeed, target};

/// Flags of `cargo xtask nightly`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only these commands, or else the checks that contain one of these words.
    words: Vec<String>,
    /// List the checks instead of running them.
    #[arg(long, conflicts_with_all = ["status", "budget", "again"])]
    list: bool,
    /// Show the state of each test on this commit, and run nothing. Fails unless all have passed.
    #[arg(long, conflicts_with_all = ["budget", "again"])]
    status: bool,
    /// Start no further test after this time, such as 90m or 2h. The running test finishes.
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    budget: Option<Duration>,
    /// Also run the tests that have already passed on this commit.
    #[arg(long)]
    again: bool,
}

/// The exit code of cargo-nextest after a failed test. Its other errors say nothing about a test.
const TEST_FAILED: i32 = 100;

/// Runs the selected tests that have not passed yet. A failure does not stop the others.
pub(crate) fn run(options: &Options) -> Result<String> {
    let deadline = options.budget.map(|budget| Instant::now() + budget);
    let checks = select(&options.words)?;
    if options.list {
        checks.iter().for_each(|check| println!("cargo xtask {}", check.command));
        return Ok(format!("{} checks listed", checks.len()));
    }
    let mut tests = Vec::new();
    for check in &checks {
        tests.extend(check.tests()?.into_iter().map(|(name, _)| name));
    }
    let (base, code) = (target().join("nightly"), Code::current()?);
    if options.status {
        let history = History::read(&base, &code)?;
        print!("{}{}", summary::listing(&history, &tests), summary::details(&history, &tests));
        return summary::verdict(&history, &tests, &code);
    }

    let mut journal = Journal::open(&base, &code)?;
    let pending = pending(journal.history(), &tests, options.again);
    println!("nightly: {} of {} tests to run on {code}", pending.len(), tests.len());
    println!("nightly: journal and logs in {}", journal.history().dir().display());
    if !code.changes.is_empty() {
        println!(
            "nightly: a run on uncommitted changes cannot be resumed, and counts for no commit"
        );
    }
    if !pending.is_empty() {
        prepare()?;
    }
    let outcome = run_tests(&mut journal, &pending, deadline, |test, log, lock| {
        check_unchanged(&code)?;
        let has_passed = run_test(test, log, lock)?;
        // A failure is recorded in any case, because it may have left the files that differ.
        if has_passed {
            check_unchanged(&code)?;
        }
        Ok(has_passed)
    });
    print!("{}", summary::details(journal.history(), &tests));
    outcome?;
    summary::verdict(journal.history(), &tests, &code)
}

/// Returns the tests to run. Those with fewer attempts come first, so that a long test that keeps
/// failing does not use up the budget of every run.
fn pending<'a>(history: &History, tests: &'a [String], again: bool) -> Vec<&'a str> {
    let tests = tests.iter().map(String::as_str);
    let mut pending: Vec<_> = tests.filter(|test| again || !history.has_passed(test)).collect();
    pending.sort_by_key(|test| history.attempts(test).len());
    pending
}

/// Downloads and builds what the tests share, so that a build error is not a failure of each.
fn prepare() -> Result<()> {
    output(cargo().args(["nextest", "--version"]))
        .context("install cargo-nextest: cargo install --locked cargo-nextest")?;
    // Without Kafka, the checks that need it fail and say so. The others still run.
    Command::new(std::env::current_exe()?).args(["kafka", "get"]).status()?;
    succeed(nextest().arg("--no-run"))
}

/// Records an attempt at each test, until the deadline. `run` gets the test, its log file and
/// its lock, and returns whether the test passed.
fn run_tests(
    journal: &mut Journal,
    tests: &[&str],
    deadline: Option<Instant>,
    mut run: impl FnMut(&str, &Path, File) -> Result<bool>,
) -> Result<()> {
    for (index, test) in tests.iter().enumerate() {
        let start = Instant::now();
        if deadline.is_some_and(|deadline| start >= deadline) {
            println!("nightly: the budget is used up, with {} tests left", tests.len() - index);
            break;
        }
        let Some(lock) = journal.start(test)? else {
            println!("nightly: {} of {}: {test} is left to another run", index + 1, tests.len());
            continue;
        };
        let number = journal.history().attempts(test).len();
        println!("nightly: {} of {}: {test}, attempt {number} ...", index + 1, tests.len());
        let has_passed = run(test, &journal.history().log(test, number), lock.try_clone()?)?;
        let seconds = start.elapsed().as_secs();
        let attempt =
            if has_passed { Attempt::Passed { seconds } } else { Attempt::Failed { seconds } };
        journal.record(test, attempt)?;
    }
    Ok(())
}

fn run_test(test: &str, log: &Path, lock: File) -> Result<bool> {
    let file = File::create(log).with_context(|| log.display().to_string())?;
    let mut nextest = nextest();
    nextest.args(["--run-ignored", "only", "--no-tests", "fail", "--", "--exact", test]);
    // If only this process is killed, nextest holds the lock until its test has ended.
    let status = nextest.stdin(lock).stdout(file.try_clone()?).stderr(file).status()?;
    io::copy(&mut File::open(log)?, &mut io::stdout())?;
    match status.code() {
        Some(0) => Ok(true),
        Some(TEST_FAILED) => Ok(false),
        _ => bail!("cargo-nextest ended with {status} at {test}: see {}", log.display()),
    }
}

/// Selects the whole workspace, which gives the dependencies the features of the gate's build.
fn nextest() -> Command {
    let mut nextest = cargo();
    nextest.args(["nextest", "run", "--locked", "--workspace", "--test", "checks"]);
    nextest.args(["--profile", "nightly"]);
    nextest
}

/// Tests build from the checkout, so a result counts only if the code has stayed the same.
fn check_unchanged(code: &Code) -> Result<()> {
    if code.changes.is_empty() {
        let now = Code::current()?;
        ensure!(now == *code, "the code changed from {code} to {now}: restore it to continue");
    }
    Ok(())
}

fn select(words: &[String]) -> Result<Vec<Check>> {
    let nightly = || checks::all().filter(|check| check.suite == "nightly");
    for word in words {
        let is_known = nightly().any(|check| check.command.contains(word));
        ensure!(is_known, "no check contains {word:?}; --list names them");
    }
    let has_name = |check: &Check, word: &str| check.command.split(' ').next() == Some(word);
    let matches = |check: &Check, word: &str| match nightly().any(|it| has_name(&it, word)) {
        true => has_name(check, word),
        false => check.command.contains(word),
    };
    let is_selected = |check: &Check| words.is_empty() || words.iter().any(|it| matches(check, it));
    Ok(nightly().filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::journal::tests::{FAILED, PASSED, code, journal};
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
        let selected = select(&["demotion".into()]).unwrap();
        assert!(selected.iter().map(|check| check.command).eq(["interop demotion"]));
        assert_eq!(select(&["fencing".into()]).unwrap().len(), 1);
        assert!(select(&["brokers".into(), "borkers".into()]).is_err());
    }

    #[test]
    fn a_stopped_run_continues_with_the_tests_that_have_not_passed() -> Result<()> {
        let (base, code) = (tempfile::tempdir()?, code("a"));
        let tests = ["passes", "fails", "stopped", "last"].map(str::to_owned);
        let mut first = journal(base.path(), &code, &[]);
        let all = pending(first.history(), &tests, false);
        let outcome = run_tests(&mut first, &all, None, |test, _, _| {
            ensure!(test != "stopped");
            Ok(test == "passes")
        });
        assert!(outcome.is_err());

        let second = journal(base.path(), &code, &[]);
        assert_eq!(pending(second.history(), &tests, false), ["last", "fails", "stopped"]);
        assert_eq!(pending(second.history(), &tests, true).len(), 4);
        Ok(())
    }

    #[test]
    fn no_test_starts_after_the_deadline() -> Result<()> {
        let base = tempfile::tempdir()?;
        let mut journal = journal(base.path(), &code("a"), &[("x", FAILED), ("y", PASSED)]);
        run_tests(&mut journal, &["x"], Some(Instant::now()), |_, _, _| Ok(true))?;
        assert_eq!(journal.history().attempts("x"), [FAILED]);
        let later = Instant::now() + Duration::from_secs(3600);
        run_tests(&mut journal, &["x"], Some(later), |_, _, _| Ok(true))?;
        assert!(journal.history().has_passed("x"));
        Ok(())
    }

    #[test]
    fn every_test_has_a_log_of_its_own() -> Result<()> {
        let history = History::read(tempfile::tempdir()?.path(), &code("a"))?;
        let mut logs = std::collections::BTreeSet::new();
        for check in select(&[])? {
            for (test, _) in check.tests()? {
                let log = history.log(&test, 1);
                assert!(log.parent() == Some(history.dir()) && logs.insert(log), "{test}");
            }
        }
        Ok(())
    }
}
