//! `cargo xtask search`: runs the suite `search` for a given time, one test after another.
//!
//! Half of the time goes to checks with new seeds, and half to the others. In each half, the test
//! that has waited longest comes first.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use quorate_system_tests::checks::Check;
use rustix::process::{Pid, Signal, kill_process};

use super::{Commit, Suite, select};

/// No check uses more seeds than this in one run.
const SEEDS_PER_RUN: u64 = 10_000;

/// A test counts as hung after this time, plus twice the time that its line states.
const HANG_MINUTES: u64 = 30;

/// The exit code of cargo-nextest after a failed test. Its other errors say nothing about a test.
const TEST_FAILED: i32 = 100;

/// Flags of `cargo xtask search`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// How long to search, after the builds that all checks share.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// Run only the tests whose names contain one of these words.
    words: Vec<String>,
}

impl Options {
    pub(super) fn lasting(minutes: u32) -> Options {
        Options { minutes, words: Vec::new() }
    }
}

/// Chooses the tests.
#[derive(Default)]
struct Queue {
    tests: Vec<(String, Check)>,
    /// The Unix time in seconds at which each test last started, also in earlier searches.
    started: BTreeMap<String, u64>,
    /// The time spent on the tests without and with a seed.
    spent: [Duration; 2],
    /// Orders the tests that have never run, so that new machines do not all start alike.
    order: RandomState,
}

impl Queue {
    fn next(&self, left: Duration) -> Option<(String, Check)> {
        let fitting = self.tests.iter().filter(|(_, check)| check.minutes * 60 < left.as_secs());
        let next = fitting.min_by_key(|(name, check)| {
            (
                self.spent[usize::from(check.is_seeded())],
                self.started.get(name),
                self.order.hash_one(name),
            )
        });
        next.cloned()
    }

    /// Returns the test's first seed. Each start has a later second, and so new seeds, even on a
    /// machine that knows nothing of earlier searches.
    fn start(&mut self, name: &str, commit_seed: u64, now: u64) -> u64 {
        let second = self.started.values().max().map_or(now, |last| now.max(last + 1));
        self.started.insert(name.to_owned(), second);
        commit_seed + second * SEEDS_PER_RUN
    }
}

pub(crate) fn run(options: &Options) -> Result<String> {
    let (commit, mut queue) = (
        Commit::current()?,
        Queue { tests: select("search", &options.words)?, ..Queue::default() },
    );
    let limit = Duration::from_secs(u64::from(options.minutes) * 60);
    ensure!(queue.next(limit).is_some(), "no selected test fits in {} minutes", options.minutes);
    let mut suite = Suite::prepare("search")?;
    suite.prepare_kafka()?;
    let history = suite.dir.join("started.json");
    if let Ok(text) = fs::read(&history) {
        let problem = || format!("cannot parse {}; delete it", history.display());
        queue.started = serde_json::from_slice(&text).with_context(problem)?;
    }
    let (deadline, mut passed, mut findings) = (Instant::now() + limit, 0, Vec::new());
    let mut stopped = String::new();
    while let Some((name, check)) = queue.next(deadline.saturating_duration_since(Instant::now())) {
        let seed = queue.start(&name, commit.seed()?, UNIX_EPOCH.elapsed()?.as_secs());
        fs::write(history.with_extension("tmp"), serde_json::to_vec(&queue.started)?)?;
        fs::rename(history.with_extension("tmp"), &history)?;
        let command = check.command.replace("SEED", &seed.to_string());
        println!("search: {name} (cargo xtask {command}) ...");
        let (start, log) = (Instant::now(), suite.dir.join(format!("{seed}.log")));
        let overdue = start + Duration::from_secs((HANG_MINUTES + 2 * check.minutes) * 60);
        let mut nextest = suite.nextest(seed);
        let status =
            run_until(nextest.args(["--", "--exact", &name]), deadline.min(overdue), &log)?;
        let seconds = start.elapsed().as_secs();
        queue.spent[usize::from(check.is_seeded())] += start.elapsed();
        let outcome = match status.map(|status| status.code()) {
            Some(Some(0)) => {
                passed += 1;
                fs::remove_file(log)?;
                continue;
            }
            None if deadline < overdue => {
                stopped = format!("; {name} was stopped after {seconds} s, see {}", log.display());
                break;
            }
            None => "did not end",
            Some(Some(TEST_FAILED)) => "failed",
            Some(_) => bail!("cargo-nextest could not run {name}: see {}", log.display()),
        };
        println!("{}search: {name} {outcome}", String::from_utf8_lossy(&fs::read(&log)?));
        findings.push(format!("{name} {outcome} (cargo xtask {command}; see {})", log.display()));
        // One finding for each test is enough.
        queue.tests.retain(|(other, _)| *other != name);
    }
    suite.print_slowest()?;
    let never = queue.tests.iter().filter(|(name, _)| !queue.started.contains_key(name)).count();
    let summary =
        format!("{passed} runs passed on {commit}; {never} tests have never started here{stopped}");
    ensure!(findings.is_empty(), "{}; {summary}", findings.join(", "));
    ensure!(passed > 0, "no test finished, so give it more time; {summary}");
    Ok(summary)
}

/// Returns `None` if it had to stop the command.
fn run_until(command: &mut Command, deadline: Instant, log: &Path) -> Result<Option<ExitStatus>> {
    let log = File::create(log).with_context(|| log.display().to_string())?;
    let mut child = command.stdout(log.try_clone()?).stderr(log).spawn()?;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    // cargo-nextest passes the signal on to its test.
    kill_process(Pid::from_child(&child), Signal::TERM)?;
    child.wait()?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn the_longest_waiting_test_that_fits_comes_first_and_both_halves_get_time() {
        let test = |name: &str, command, minutes| {
            (name.to_owned(), Check { suite: "search", command, minutes })
        };
        let tests = vec![
            test("a", "x", 0),
            test("b", "x", 0),
            test("long", "x", 30),
            test("sim", "x SEED", 0),
        ];
        let mut queue = Queue { tests, ..Queue::default() };
        for name in ["b", "a", "sim"] {
            queue.start(name, 0, 7);
        }
        assert_eq!(queue.next(HOUR).unwrap().0, "long");
        assert_eq!(queue.next(HOUR / 2).unwrap().0, "b");
        queue.spent[0] = HOUR;
        assert_eq!(queue.next(HOUR).unwrap().0, "sim");
        assert!(queue.next(Duration::ZERO).is_none());
    }

    #[test]
    fn seeds_are_new_after_a_lost_history_and_when_the_clock_goes_back() {
        let mut queue = Queue::default();
        let seeds = [100, 100, 50].map(|now| queue.start("a", 5, now));
        let seeds = [&seeds[..], &[Queue::default().start("a", 5, 200)]].concat();
        assert!(seeds.windows(2).all(|pair| pair[0] + SEEDS_PER_RUN <= pair[1]), "{seeds:?}");
    }

    #[test]
    fn a_misspelled_word_is_an_error() {
        assert_eq!(select("search", &["scenario-moves".into()]).unwrap().len(), 1);
        assert!(select("search", &["brokers".into(), "borkers".into()]).is_err());
    }
}
