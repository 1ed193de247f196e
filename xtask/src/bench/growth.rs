//! How the log scales with its length, observers, voters and record size.

mod crowd;
mod load;
mod observers;
mod records;
mod start;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use quorate_testkit::{NO_SNAPSHOTS, NodeSpec, ProcessCluster};

use self::load::{CPU, Load, P50, P99, RATE};
use super::harness::{self, Output, Plot, Report, number};
use crate::binary;
use crate::step::root;

/// Flags of `cargo xtask bench growth`.
#[derive(Args, Clone)]
pub(crate) struct Options {
    /// Smoke test: small sizes and one short round each.
    #[arg(long)]
    quick: bool,
    /// What to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',', default_values = ["records", "observers", "voters", "sizes"])]
    only: Vec<Sweep>,
    /// The log lengths to measure, in records.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', default_values_t = [10_000, 100_000, 1_000_000, 10_000_000], value_parser = clap::value_parser!(u32).range(1..=1_000_000_000))]
    records: Vec<u32>,
    /// The observer counts to measure. Zero is always included.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', default_values_t = [10, 100, 500, 1000, 2000], value_parser = clap::value_parser!(u32).range(1..=4000))]
    observers: Vec<u32>,
    /// The loads under which to measure observers.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',', default_values = ["closed", "one", "rate"])]
    loads: Vec<Pressure>,
    /// The time for observers to connect and catch up before the measurement.
    #[arg(long, value_name = "SECONDS", default_value = "3", value_parser = seconds)]
    gathering: Duration,
    /// Records per second for the `rate` load.
    #[arg(long, value_name = "PER-SECOND", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// The number of voters.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', default_values_t = [1, 3, 5, 7], value_parser = clap::value_parser!(u32).range(1..=15))]
    voters: Vec<u32>,
    /// The record size in bytes.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', default_values_t = [64, 256, 1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20], value_parser = clap::value_parser!(u32).range(32..=1 << 20))]
    sizes: Vec<u32>,
    /// The number of rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The duration of each measurement, in seconds.
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: Duration,
    /// Measures this `quorate` instead of building it.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
    /// The output directory for plots [default: target/bench/plots].
    #[arg(long, value_name = "DIR", conflicts_with = "record")]
    out: Option<PathBuf>,
}

/// What grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Sweep {
    /// The log length, and the startup time of an empty node.
    Records,
    /// Observers of one leader.
    Observers,
    /// The number of voters.
    Voters,
    /// The record size in bytes.
    Sizes,
}

/// How a leader with observers is kept busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Pressure {
    /// 64 records in flight.
    Closed,
    /// One record in flight.
    One,
    /// A fixed rate.
    Rate,
}

const CHECK: &str = "bench growth";

/// Measures, prints the tables, and draws the plots.
pub(crate) fn run(options: &Options) -> Result<String> {
    let binary = harness::binary(options.binary.as_ref(), || binary::release(CHECK))?;
    let bench = Bench { binary, plan: plan(options.clone()) };
    harness::run("growth", &options.output, |report| {
        report
            .conditions
            .push("By default three voters, and 64 records of 256 bytes in flight".into());
        if let Some(out) = &options.out {
            report.plot_dir = root().join(out);
        }
        options.only.iter().try_for_each(|sweep| match sweep {
            Sweep::Records => records::run(&bench, report),
            Sweep::Observers => observers::run(&bench, report),
            Sweep::Voters => voters(&bench, report),
            Sweep::Sizes => sizes(&bench, report),
        })
    })
}

fn voters(bench: &Bench, report: &mut Report) -> Result<()> {
    let load = bench.load("inflight=64,size=256");
    for round in 1..=bench.plan.rounds {
        for &voters in &bench.plan.voters {
            let sample = report
                .in_dir(|dir| load::measure(&mut bench.quorum(dir, voters, "")?, &load, None))?;
            report.add("Voters", round, sample.label("Voters", voters));
        }
    }
    report.plots.push(Plot::lines("growth-voters", "Voters", &[&[RATE], &[P50, P99], &[CPU]]));
    Ok(())
}

fn sizes(bench: &Bench, report: &mut Report) -> Result<()> {
    let table = "Record size";
    for round in 1..=bench.plan.rounds {
        for &size in &bench.plan.sizes {
            // Half of the limits on uncommitted bytes (64 MiB) and on a batch (8 MiB).
            let (in_flight, batch) = (((32 << 20) / size).min(64), ((4 << 20) / size).clamp(1, 64));
            let load = bench.load(&format!("inflight={in_flight},size={size},batch={batch}"));
            let sample =
                report.in_dir(|dir| load::measure(&mut bench.quorum(dir, 3, "")?, &load, None))?;
            let speed = sample.get(RATE) * f64::from(size) / 1e6;
            let sample = sample.with("MB/s", speed).with("In flight", f64::from(in_flight));
            report.add(table, round, sample.label("Bytes", number(size.into())));
        }
    }
    report.plots.push(Plot::lines("growth-sizes", table, &[&[RATE], &["MB/s"], &[P50, P99]]));
    Ok(())
}

fn seconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// Applies `--quick` to the other flags.
fn plan(options: Options) -> Options {
    if !options.quick {
        return options;
    }
    Options {
        records: vec![10_000],
        observers: vec![10],
        voters: vec![1],
        sizes: vec![64],
        rounds: 1,
        seconds: Duration::from_millis(500),
        gathering: Duration::from_millis(500),
        ..options
    }
}

struct Bench {
    binary: PathBuf,
    plan: Options,
}

impl Bench {
    fn load(&self, spec: &str) -> Load {
        let warm_up = Duration::from_millis(if self.plan.quick { 200 } else { 1000 });
        Load { spec: spec.to_owned(), window: self.plan.seconds, warm_up, rest: None }
    }

    /// So many voters, formatted. `properties` are lines for the configuration of all.
    fn quorum(&self, dir: &Path, voters: u32, properties: &str) -> Result<ProcessCluster> {
        ProcessCluster::builder(&self.binary, dir)
            .controllers((0..voters).map(|_| NodeSpec::quorate()))
            .properties(NO_SNAPSHOTS)
            .properties(properties)
            .format()
    }
}
