//! `cargo xtask kafka-tests`: runs Kafka's integration tests, unmodified, against Quorate.
//!
//! The unit of work is a test method with all its variants. A method that fails with Quorate also
//! runs with an external Java controller. The Java code and the lists are in `xtask/kafka-tests`.

mod jvm;
mod lists;
mod results;
mod verdict;

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_testkit::matching_lines;

use self::jvm::{Controller, Harness, Jvm};
use self::lists::{Reasons, Test};
use self::results::{Run, Store};
use self::verdict::Verdict;
use crate::binary;
use crate::step::target;

const CHECK: &str = "kafka-tests";

/// Flags of `cargo xtask kafka-tests`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run only the tests whose CLASS.METHOD contains one of these words.
    words: Vec<String>,
    /// Run a subset that takes about two minutes.
    #[arg(long)]
    quick: bool,
    /// Run every fourth test, starting at the remainder of this number.
    #[arg(long, value_name = "N")]
    quarter: Option<usize>,
    /// Keep earlier results, and run only the tests that are missing or failed unexpectedly.
    #[arg(long)]
    resume: bool,
    /// The number of tests to run at once. Each job needs about 2 GiB of memory.
    #[arg(long, default_value = "2")]
    jobs: NonZeroUsize,
    /// Run every test with a Java controller too, not only those that fail with Quorate.
    #[arg(long)]
    full_baseline: bool,
    /// List the selected tests instead of running them.
    #[arg(long)]
    list: bool,
    /// Download the jars and exit. No later step needs the network.
    #[arg(long, exclusive = true)]
    download: bool,
}

pub(crate) fn run(options: &Options) -> Result<String> {
    let libs = jvm::download()?;
    if options.download {
        return Ok(format!("the jars are in {}", libs.display()));
    }
    let store = Store::open(target().join(CHECK))?;
    let harness = Harness::compile(&libs, store.dir())?;
    let all = harness.discover(&lists::read("classes.txt")?)?;
    let reasons = Reasons::parse(&lists::read("inapplicable.txt")?, &all)?;
    let tests = if options.quick { lists::named(&all, &lists::read("quick.txt")?)? } else { all };
    let mut tests = lists::matching(tests, &options.words)?;
    if let Some(quarter) = options.quarter {
        tests = tests.into_iter().skip(quarter % 4).step_by(4).collect();
    }
    if options.list {
        tests.iter().for_each(|test| println!("{test}"));
        return Ok(format!("{} test methods listed", tests.len()));
    }

    let (quorate, java) = (harness.quorate(&binary::debug(CHECK)?)?, harness.java());
    if !options.resume {
        for test in &tests {
            store.remove(&quorate, test)?;
            store.remove(&java, test)?;
        }
    }
    let runner = Runner { harness: &harness, store: &store, reasons: &reasons, jobs: options.jobs };
    runner.run_all(&quorate, &tests)?;
    let mut baseline = Vec::new();
    for test in &tests {
        if options.full_baseline || store.load(&quorate, test)?.is_some_and(|run| run.failed()) {
            baseline.push(test.clone());
        }
    }
    runner.run_all(&java, &baseline)?;

    let mut verdict = Verdict::default();
    for test in &tests {
        let ours = store.load(&quorate, test)?.unwrap_or_default();
        verdict.other_builds += usize::from(ours.build != quorate.build);
        verdict.add(test, &ours, &store.load(&java, test)?.unwrap_or_default(), &reasons);
    }
    verdict.print();
    ensure!(verdict.is_pass(), "{verdict}; the logs are in {}", store.dir().display());
    Ok(verdict.to_string())
}

struct Runner<'a> {
    harness: &'a Harness,
    store: &'a Store,
    reasons: &'a Reasons,
    jobs: NonZeroUsize,
}

impl Runner<'_> {
    /// Runs the tests that have no expected result in the store yet.
    fn run_all(&self, controller: &Controller, tests: &[Test]) -> Result<()> {
        let mut pending = Vec::new();
        for test in tests {
            let run = self.store.load(controller, test)?;
            let is_pending = run.is_none_or(|run| match run.crash {
                // A crash stands until the binary changes.
                Some(_) => run.build != controller.build,
                None => self.unexpected(controller, test, &run).is_some(),
            });
            if is_pending {
                pending.push(test);
            }
        }
        let (next, done) = (AtomicUsize::new(0), AtomicUsize::new(tests.len() - pending.len()));
        let job = || {
            let mut jvm = None;
            while let Some(test) = pending.get(next.fetch_add(1, Ordering::Relaxed)) {
                let start = Instant::now();
                let run = self.run_one(&mut jvm, controller, test)?;
                self.store.save(controller, test, &run)?;
                println!(
                    "{CHECK}: {} {}/{} {test}: {}, {:.1} s",
                    controller.name,
                    done.fetch_add(1, Ordering::Relaxed) + 1,
                    tests.len(),
                    run.summary(),
                    start.elapsed().as_secs_f64()
                );
            }
            Ok(())
        };
        thread::scope(|scope| {
            let count = self.jobs.get().min(pending.len());
            let jobs: Vec<_> = (0..count).map(|_| scope.spawn(job)).collect();
            jobs.into_iter().try_for_each(|job| job.join().expect("a job panicked"))
        })
    }

    /// Repeats a test once after an unexpected failure, because Kafka's tests have fixed timeouts.
    fn run_one(&self, idle: &mut Option<Jvm>, controller: &Controller, test: &Test) -> Result<Run> {
        let mut run = Run { build: controller.build, ..Run::default() };
        for attempt in 1..=2 {
            let mut jvm = idle.take().map_or_else(|| self.harness.start(controller), Ok)?;
            run.variants = jvm.run(test);
            let log = self.store.path(controller, test, &format!("{attempt}.log"));
            jvm.move_log(&log)?;
            run.crash = matching_lines(&log, results::is_crash)?.pop();
            if run.crash.is_some() {
                break;
            }
            // An unexpected failure can leave threads behind, so its JVM is not reused.
            let Some(failure) = self.unexpected(controller, test, &run) else {
                *idle = jvm.is_usable().then_some(jvm);
                break;
            };
            run.first_failure.get_or_insert(failure);
        }
        Ok(run)
    }

    fn unexpected(&self, controller: &Controller, test: &Test, run: &Run) -> Option<String> {
        // The listed failures are Quorate's. Java may word them differently.
        if controller.name == jvm::JAVA && self.reasons.lists(test) {
            return None;
        }
        run.failures().find(|failure| self.reasons.find(test, failure).is_none()).map(str::to_owned)
    }
}
