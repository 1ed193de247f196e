//! Large snapshots: how fast they are made, sent and loaded, what that costs beside, and that logs stay small.
//!
//! - [`transfer`]: one goes to a follower that has lost its disk, while records are committed;
//! - [`bounded`]: the log directory over millions of records;
//! - [`start`]: a node's start with a snapshot and a log, from a disk whose cache is empty;
//! - [`nodes`]: three processes of `bench/snapshot`, whose state is not in memory.

mod bounded;
mod nodes;
mod start;
mod transfer;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};

use super::harness::{self, Output, Sample};

/// Flags of `cargo xtask bench snapshot`.
#[derive(Args, Clone)]
pub(crate) struct Options {
    /// The snapshot size, such as 1GiB or 64MiB.
    #[arg(long, value_name = "BYTES", default_value = "1GiB", value_parser = bytes)]
    size: u64,
    /// The size of the log after the snapshot, for the startup measurement.
    #[arg(long, value_name = "BYTES", default_value = "200MiB", value_parser = bytes)]
    log: u64,
    /// What to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',', default_values = ["transfer", "bounded", "start"])]
    what: Vec<What>,
    /// The number of snapshot transfers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of startups.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    starts: u32,
    /// The number of records appended in the retention measurement.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    records: u32,
    /// Records per second while a snapshot is created and transferred.
    #[arg(long, value_name = "PER-SECOND", default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Smoke test: small sizes and one short round each.
    #[arg(long)]
    quick: bool,
    /// Runs this `snapshot-node` instead of building it.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum What {
    /// Snapshot transfer to an empty follower, under load.
    Transfer,
    /// The size of the log directory under retention.
    Bounded,
    /// Startup with a large snapshot.
    Start,
}

const CHECK: &str = "bench snapshot";

/// Measures, prints the tables, and fails where something that has to hold does not; how long things take fails nothing.
pub(crate) fn run(options: &Options) -> Result<String> {
    let plan = plan(options.clone());
    let binary = harness::binary(options.binary.as_ref(), || {
        harness::build(CHECK, "quorate-bench-snapshot", "snapshot-node")
    })?;
    harness::run("snapshot", &options.output, |report| {
        for what in &options.what {
            let samples = report.in_dir(|dir| match what {
                What::Transfer => transfer::run(&binary, dir, &plan),
                What::Bounded => bounded::run(&binary, dir, &plan),
                What::Start => start::run(&binary, dir, &plan),
            })?;
            samples.into_iter().for_each(|(table, round, sample)| report.add(table, round, sample));
        }
        Ok(())
    })
}

/// Samples with their table and round.
type Found = Vec<(&'static str, u32, Sample)>;

/// Starts a sample about this many bytes.
fn sample(bytes: u64) -> Sample {
    Sample::default().label("Size", format!("{:.0} MiB", mib(bytes)))
}

/// Applies `--quick` to the other flags.
fn plan(options: Options) -> Options {
    if !options.quick {
        return options;
    }
    Options { size: 48 << 20, log: 8 << 20, rounds: 1, starts: 1, records: 300_000, ..options }
}

/// `1GiB`, `64MiB`, `4096`.
fn bytes(text: &str) -> Result<u64> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let shift = match unit {
        "" => 0,
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        _ => bail!("give a number and KiB, MiB or GiB"),
    };
    let number: u64 = number.parse()?;
    let bytes = number.checked_mul(1 << shift).filter(|bytes| *bytes <= 1 << 40);
    let bytes = bytes.context("a TiB at the most")?;
    ensure!(bytes > 0, "a byte at the least");
    Ok(bytes)
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Decimal megabytes a second.
fn rate(bytes: u64, took: Duration) -> f64 {
    bytes as f64 / 1e6 / took.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_their_unit() {
        for (text, wanted) in
            [("4096", 4096), ("3KiB", 3 << 10), ("64MiB", 64 << 20), ("1GiB", 1 << 30)]
        {
            assert_eq!(bytes(text).expect(text), wanted);
        }
        for text in ["", "GiB", "1GB", "0", "-1", "1 GiB", "99999999999999999999", "2000GiB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }
}
