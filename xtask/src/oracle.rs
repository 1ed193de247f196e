//! `cargo xtask oracle`: sends the same seeded requests to a Java controller and to Quorate, and
//! compares each response and the records that each request writes.
//!
//! One pair of controllers runs per configuration. The pair is upgraded through every
//! `metadata.version` and emptied before each sequence, so a sequence can be replayed alone.

mod batches;
mod call;
mod compare;
mod controller;
mod decisions;
mod deliberate;
mod generate;
mod mask;
mod padding;
mod pair;
mod placement;
mod report;
mod reset;
mod state;

use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::Value;

use self::call::Call;
use self::generate::{Generator, corrupts_java};
use self::pair::{Configuration, Pair};
use self::report::Report;
use crate::binary;
use crate::step::{step, target};

const CLUSTER_ID: &str = "b3JhY2xlLWNsdXN0ZXItMQ";
/// The levels of `metadata.version` that Kafka 4.4 supports.
const OLDEST: i64 = 7;
const NEWEST: i64 = 33;
const SEQUENCE_LENGTH: usize = 100;
/// The most replays that shortening one sequence may take.
const SHRINK_ATTEMPTS: usize = 80;

/// Flags of `cargo xtask oracle`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of requests to compare.
    #[arg(long, default_value_t = 50_000)]
    requests: usize,
    /// The seed of the first sequence.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run only this configuration.
    #[arg(long)]
    configuration: Option<Configuration>,
    /// The levels of metadata.version, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(i64).range(OLDEST..=NEWEST))]
    levels: Vec<i64>,
    /// Run only the sequence of --seed.
    #[arg(long, requires_all = ["configuration", "levels"])]
    replay: bool,
    /// Compare the authorizers' logs for a scripted series of requests instead.
    #[arg(long, conflicts_with_all = ["requests", "configuration", "levels"])]
    decisions: bool,
    /// The number of failing sequences to shorten. For the others, the last request is printed.
    #[arg(long, default_value_t = 3)]
    shrink: usize,
    /// Where to put the controllers' data and logs, which are kept after a failure [default: target].
    #[arg(long)]
    dir: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<String> {
    let binary = binary::release("oracle")?;
    let parent = options.dir.clone().unwrap_or_else(target);
    let dir = tempfile::Builder::new().prefix("oracle-").tempdir_in(parent)?.keep();
    println!("oracle: data and logs are in {}", dir.display());
    if options.decisions {
        let summary = decisions::run(&binary, &dir, options.seed)?;
        std::fs::remove_dir_all(dir)?;
        return Ok(summary);
    }
    let configurations =
        options.configuration.map_or(Configuration::value_variants().to_vec(), |one| vec![one]);
    let mut levels = options.levels.clone();
    if levels.is_empty() {
        // A quarter of the requests run at the newest level.
        levels.extend((OLDEST..NEWEST).chain([NEWEST; 9]));
    }
    levels.sort_unstable();
    let share = options.requests.div_ceil(configurations.len() * levels.len());
    let report = Mutex::new(Report::default());
    let run_pair = |configuration| {
        let mut pair = Pair::start(&binary, &dir, configuration, false)?;
        let (mut seed, mut sent, mut goal) = (options.seed, 0, 0);
        for &level in &levels {
            pair.upgrade(level)?;
            goal += if options.replay { 1 } else { share };
            while sent < goal {
                sent += run_sequence(&mut pair, seed, options, &report)
                    .with_context(|| replay_command(&pair, seed))?;
                seed = seed.wrapping_add(1);
            }
        }
        match configuration {
            _ if options.replay => Ok(String::new()),
            Configuration::Plain => {
                padding::check(&mut pair)?;
                placement::check(&mut pair)
            }
            Configuration::Secured => batches::check(&mut pair),
        }
    };
    let result = std::thread::scope(|scope| {
        let start =
            |it: Configuration| scope.spawn(move || step("oracle", it.name(), || run_pair(it)));
        let threads: Vec<_> = configurations.into_iter().map(start).collect();
        threads
            .into_iter()
            .try_for_each(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let report = report.into_inner().unwrap_or_else(PoisonError::into_inner);
    report.print();
    result?;
    ensure!(report.failures.is_empty(), "{} kinds of difference", report.failures.len());
    report.check_coverage()?;
    std::fs::remove_dir_all(dir)?;
    Ok(report.summary())
}

/// Runs one sequence until it is complete or the metadata has diverged, and returns its length.
fn run_sequence(
    pair: &mut Pair,
    seed: u64,
    options: &Options,
    report: &Mutex<Report>,
) -> Result<usize> {
    pair.reset()?;
    let generator = Generator::new(seed, pair.configuration, pair.level);
    let mut opening = generator.opening().into_iter();
    let (mut calls, mut found) = (Vec::new(), Vec::new());
    while calls.len() < SEQUENCE_LENGTH {
        let call = opening.next().unwrap_or_else(|| generator.next(&pair.java.state)).trimmed()?;
        if corrupts_java(&call, &pair.java.state) {
            report.lock().unwrap_or_else(PoisonError::into_inner).count_withheld(&call);
            continue;
        }
        let verdict = pair.compare(&call)?;
        let mut report = report.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = report.count(&call, pair.level, &verdict);
        calls.push(call);
        if let Some(failure) = verdict.failure.filter(|_| is_new) {
            found.push((failure, calls.len(), report.failures.len() <= options.shrink));
        }
        if verdict.has_diverged {
            break;
        }
    }
    for (failure, end, is_shrunk) in found {
        let shown = match is_shrunk {
            true => shrink(calls[..end].to_vec(), |calls| pair.reproduces(calls, &failure.kind))?,
            false => calls[end - 1..end].to_vec(),
        };
        let requests: String = shown.iter().map(|call| format!("  > {call}\n")).collect();
        let replay = replay_command(pair, seed);
        println!("DIFFERENCE {}\n{}\n{requests}  {replay}", failure.kind, failure.details);
    }
    Ok(calls.len())
}

fn replay_command(pair: &Pair, seed: u64) -> String {
    let (name, level) = (pair.configuration.name(), pair.level);
    format!("cargo xtask oracle --replay --configuration {name} --levels {level} --seed {seed}")
}

/// Removes ever smaller chunks before the last request, as long as the sequence still fails.
fn shrink(
    mut calls: Vec<Call>,
    mut fails: impl FnMut(&[Call]) -> Result<bool>,
) -> Result<Vec<Call>> {
    let (mut chunk, mut end) = (calls.len(), calls.len() - 1);
    for _ in 0..SHRINK_ATTEMPTS {
        if end == 0 {
            (chunk, end) = (chunk.min(calls.len()) / 2, calls.len() - 1);
        }
        if chunk == 0 {
            break;
        }
        let start = end.saturating_sub(chunk);
        let shorter = [&calls[..start], &calls[end..]].concat();
        if fails(&shorter)? {
            calls = shorter;
        }
        end = start;
    }
    Ok(calls)
}

/// Shorthands for reading JSON. A missing member reads as empty or zero.
trait View {
    fn list(&self) -> &[Value];
    fn text(&self) -> &str;
    fn int(&self) -> i64;
    /// Returns the members of this name at any depth.
    fn all(&self, name: &str) -> Vec<&Value>;
}

impl View for Value {
    fn list(&self) -> &[Value] {
        self.as_array().map_or(&[], Vec::as_slice)
    }

    fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }

    fn int(&self) -> i64 {
        self.as_i64().unwrap_or_default()
    }

    fn all(&self, name: &str) -> Vec<&Value> {
        let (mut found, mut pending) = (Vec::new(), vec![self]);
        while let Some(value) = pending.pop() {
            if let Value::Object(members) = value {
                found.extend(members.get(name));
                pending.extend(members.values());
            } else if let Value::Array(elements) = value {
                pending.extend(elements);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::message::ApiKey;

    use super::*;

    #[test]
    fn shrinking_keeps_only_the_requests_that_the_failure_needs() {
        let calls = (0..100).map(|index| Call::new(ApiKey::Vote, index.into())).collect();
        let fails =
            |calls: &[Call]| Ok([3, 58].iter().all(|n| calls.iter().any(|it| it.body == *n)));
        let left: Vec<_> = shrink(calls, fails).unwrap().iter().map(|it| it.body.int()).collect();
        assert_eq!(left, [3, 58, 99]);
    }
}
