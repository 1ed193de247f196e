//! How fast records commit: closed loops of N records in flight, and open loops at a rate.
//!
//! [`floor`], [`quorate`] and [`kafka`] each measure one system once, from empty directories. The
//! systems alternate within a round, and each runs alone.

mod floor;
pub(super) mod generator;
mod kafka;
mod plan;
mod quorate;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use quorate_testkit::Release;

use self::generator::Window;
use self::plan::{Load, Plan, Who};
use super::harness::{self, KAFKA, Output, Sample, machine};

/// Flags of `cargo xtask bench commit`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one 1-second round without Kafka, with 1 and 64 records in flight.
    #[arg(long)]
    quick: bool,
    /// What to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',', default_values = ["floor", "quorate", "quorate-unbatched", "quorate-tls", "kafka"])]
    systems: Vec<Who>,
    /// The numbers of records in flight for the closed-loop runs.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', default_values_t = [1, 16, 64, 256, 1024], value_parser = clap::value_parser!(u32).range(1..=100_000))]
    inflight: Vec<u32>,
    /// The number of rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The duration of each measurement, in seconds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// The warm-up time before each measurement.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    warm_up: f64,
    /// The record size in bytes.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(32..=1 << 20))]
    record_bytes: u32,
    /// The maximum number of records per Quorate append [default: all that are due].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    batch: Option<u32>,
    /// Records per second for the open-loop runs [default: 100,20000,60000 with Kafka, else none].
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rates: Option<Vec<u32>>,
    /// Rounds for Kafka [default: 1].
    #[arg(long, value_name = "ROUNDS")]
    kafka_rounds: Option<u32>,
    /// The duration of a Kafka run, in seconds. Its metrics cover more than the last minute.
    #[arg(long, value_name = "SECONDS", default_value_t = 95, value_parser = clap::value_parser!(u64).range(35..=3600))]
    kafka_seconds: u64,
    #[command(flatten)]
    measured: harness::Measured,
    /// Also measure this earlier `quorate` in the closed loop, and check for regressions.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

const CHECK: &str = "bench commit";

const RATE: &str = "Commits/s";
const P50: &str = "p50 ms";
const P75: &str = "p75 ms";
const P99: &str = "p99 ms";
const P999: &str = "p99.9 ms";
const PER_FSYNC: &str = "Records/fsync";
const CPU: &str = "CPU µs/commit";
const MEMORY: &str = "MiB";
const FAILED: &str = "Failed";

/// Measures, and prints the tables.
pub(crate) fn run(options: &Options) -> Result<String> {
    let plan = Plan::new(options)?;
    let has = |all: &[Who]| plan.rows.iter().any(|row| all.contains(&row.who));
    let kafka = has(&[Who::Kafka, Who::KafkaNoLinger]).then(|| Release::installed(KAFKA));
    let kafka = kafka.transpose()?;
    let floor = has(&[Who::Floor]).then(floor::build).transpose()?;
    let quorate = has(&[Who::Quorate, Who::Unbatched, Who::Tls])
        .then(|| options.measured.binary(CHECK, options.quick))
        .transpose()?;
    let baseline = options.baseline.as_ref().map(|path| path.canonicalize());
    let baseline = baseline.transpose().context("--baseline")?;
    let bench = Bench { plan, floor, quorate, baseline, kafka };
    harness::run("commit", &options.output, |report| {
        report.conditions.extend(bench.kafka.is_some().then(machine::of_kafka));
        let rows = &bench.plan.rows;
        for round in 1..=rows.iter().map(|row| row.rounds).max().unwrap_or(0) {
            for row in rows.iter().filter(|row| round <= row.rounds) {
                let (who, load) = (row.who, row.load);
                let sample = report.in_dir(|dir| {
                    let sample = bench.once(who, load, dir)?;
                    check(&sample, load).map(|()| sample)
                });
                let sample = sample.with_context(|| format!("{load}, {}", who.name()))?;
                let sample = sample.label("Load", load).label("System", who.name());
                report.add(load.table(), round, sample);
            }
        }
        plan::judge(report);
        Ok(())
    })
}

/// Fails if nothing was committed, or if records failed in a closed loop.
fn check(sample: &Sample, load: Load) -> Result<()> {
    ensure!(sample.get(RATE) > 0.0, "nothing was committed within the window");
    let failed = sample.get(FAILED);
    ensure!(matches!(load, Load::Open(_)) || failed == 0.0, "{failed} records failed");
    Ok(())
}

/// The plan, and the programs that it needs.
struct Bench {
    plan: Plan,
    floor: Option<PathBuf>,
    quorate: Option<PathBuf>,
    baseline: Option<PathBuf>,
    kafka: Option<Release>,
}

impl Bench {
    fn once(&self, who: Who, load: Load, dir: &Path) -> Result<Sample> {
        let batch = if who == Who::Unbatched { Some(1) } else { self.plan.window.batch };
        let window = Window { length: self.plan.length(who), batch, ..self.plan.window };
        let (Load::Closed(number) | Load::Open(number)) = load;
        match who {
            Who::Floor => {
                floor::measure(self.floor.as_ref().context("no floor")?, dir, number, &window)
            }
            Who::Kafka | Who::KafkaNoLinger => {
                let linger =
                    if who == Who::Kafka { "" } else { "controller.quorum.append.linger.ms=0" };
                kafka::measure(
                    self.kafka.as_ref().context("no Kafka")?,
                    dir,
                    number,
                    linger,
                    &window,
                )
            }
            Who::Quorate | Who::Unbatched | Who::Tls | Who::Baseline => {
                let binary = if who == Who::Baseline { &self.baseline } else { &self.quorate };
                let binary = binary.as_ref().context("no binary")?;
                quorate::measure(binary, dir, load, &window, who == Who::Tls)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_or_broken_loop_fails_the_run() {
        let passes = |rate: f64, failed: f64, load| {
            check(&Sample::default().with(RATE, rate).with(FAILED, failed), load).is_ok()
        };
        assert!(passes(1.0, 0.0, Load::Closed(1)) && passes(1.0, 1.0, Load::Open(1)));
        assert!(!passes(1.0, 1.0, Load::Closed(1)));
        assert!(!passes(0.0, 0.0, Load::Open(1)) && !passes(f64::NAN, 0.0, Load::Open(1)));
    }
}
