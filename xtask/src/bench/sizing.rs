//! How the controller's time and memory grow, one dimension at a time, on three controllers.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use quorate_testkit::NodeSpec;

use super::controller::PROPERTIES;
use super::harness::{self, Bound, Output, Report, Sample, Target, mib, ms, number, ratios};
use crate::load::{FIRST_BROKER, Load, count};

/// Flags of `cargo xtask bench sizing`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one round of two tiny sizes in each dimension.
    #[arg(long, conflicts_with_all = ["sizes", "partitions", "rounds"])]
    quick: bool,
    /// The dimensions to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',')]
    #[arg(default_values = ["partitions", "topics", "topic-size", "brokers", "acls", "clients"])]
    only: Vec<Dimension>,
    /// The sizes to measure, in ascending order [default: depends on the dimension].
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', value_parser = count(1))]
    #[arg(requires = "only")]
    sizes: Option<Vec<usize>>,
    /// The number of partitions for `topic-size` and `clients`. `brokers` has a tenth of them.
    #[arg(long, default_value_t = 500_000, value_parser = count(100))]
    partitions: usize,
    /// The number of rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    measured: harness::Measured,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Dimension {
    /// Partitions in topics of 100: creation, fencing, the AlterPartition storm and a restart.
    Partitions,
    /// Topics of one partition.
    Topics,
    /// Partitions per topic, with a constant total.
    TopicSize,
    /// Brokers that fetch the log.
    Brokers,
    /// ACLs, with the authorizer enabled.
    Acls,
    /// Concurrent clients that overload the controller, with a constant total of work.
    Clients,
}

impl Dimension {
    fn has_constant_work(self) -> bool {
        matches!(self, Dimension::TopicSize | Dimension::Clients)
    }

    /// Returns the name, the default sizes and those of `--quick`.
    fn describe(self) -> (&'static str, &'static [usize], &'static [usize]) {
        match self {
            Dimension::Partitions => ("Partitions", &[50_000, 500_000, 5_000_000], &[200, 2000]),
            Dimension::Topics => ("Topics", &[5000, 50_000, 500_000], &[50, 500]),
            Dimension::TopicSize => ("Topic size", &[5, 50, 500, 5000, 50_000], &[600, 6000]),
            Dimension::Brokers => ("Fetching brokers", &[10, 100, 1000], &[3, 30]),
            Dimension::Acls => ("ACLs", &[1000, 10_000, 100_000], &[100, 1000]),
            Dimension::Clients => ("Clients", &[10, 100, 1000], &[5, 50]),
        }
    }
}

/// The most that a cost per item may grow in a tenfold step.
const LIMIT: f64 = 1.5;

const CREATE: &str = "Create, µs/item";
const FENCE: &str = "Fence, µs/item";
const STORM: &str = "AlterPartition, µs/item";
const RESTART: &str = "Restart, µs/item";
const DELIVER: &str = "Create and fetch, µs/item";
const AUTHORIZED: &str = "CreateTopics, µs/request";
const TIMES: [&str; 6] = [CREATE, FENCE, STORM, RESTART, DELIVER, AUTHORIZED];
const MEMORY: &str = "Memory, bytes/item";

/// Controllers and brokers are super users. Only forwarded requests look up the ACLs.
const AUTHORIZER: &str = "super.users=User:ANONYMOUS\nallow.everyone.if.no.acl.found=true\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

pub(crate) fn run(options: &Options) -> Result<String> {
    let binary = options.measured.binary("bench sizing", options.quick)?;
    let (partitions, rounds) =
        if options.quick { (6000, 1) } else { (options.partitions, options.rounds) };
    harness::run("sizing", &options.output, |report| {
        for &dimension in &options.only {
            let (name, full, quick) = dimension.describe();
            let sizes =
                options.sizes.as_deref().unwrap_or(if options.quick { quick } else { full });
            let mut times = Vec::new();
            for (round, &size) in (1..=rounds).flat_map(|it| std::iter::repeat(it).zip(sizes)) {
                let label = number(size as f64);
                println!("bench sizing: {name}, round {round}, {label} ...");
                let sample =
                    report.in_dir(|dir| measure(&binary, dir, dimension, size, partitions));
                let sample = sample.with_context(|| format!("{name}: {label}"))?;
                times = TIMES.into_iter().filter(|it| sample.get(it).is_finite()).collect();
                report.add(name, round, sample.label(name, label));
            }
            judge(report, name, sizes, &[&times[..], &[MEMORY]].concat());
            if !dimension.has_constant_work() {
                let with_fixed_costs = times.iter().filter(|it| **it == DELIVER).chain([&MEMORY]);
                with_fixed_costs.for_each(|figure| judge_marginal(report, name, sizes, figure));
            }
        }
        Ok(())
    })
}

/// Adds a target for each figure and step. A step that is not tenfold is scaled to one that is.
fn judge(report: &mut Report, table: &str, sizes: &[usize], figures: &[&str]) {
    for step in sizes.windows(2) {
        let [from, to] = [step[0], step[1]].map(|size| number(size as f64));
        let decades = (step[1] as f64 / step[0] as f64).log10();
        for figure in figures {
            let of = |size: &str| report.series(table, &[size], figure);
            let growth =
                ratios(&of(&to), &of(&from)).into_iter().map(|it| it.powf(decades.recip()));
            let name = format!("{table}, {from} to {to}: growth of \"{figure}\"");
            report.targets.push(Target::new(name, Bound::AtMost(LIMIT), growth));
        }
    }
}

/// Fixed costs make a cost per item fall with the size, and can hide its growth. This compares the
/// cost of the items that one step adds with that of the step before.
fn judge_marginal(report: &mut Report, table: &str, sizes: &[usize], figure: &str) {
    for steps in sizes.windows(3) {
        let totals = [0, 1, 2].map(|at| {
            let size = steps[at] as f64;
            let per_item = report.series(table, &[&number(size)], figure).into_values();
            (size, Vec::from_iter(per_item.map(|cost| cost * size)))
        });
        let marginal = |step: usize, round: usize| {
            let ((from, before), (to, after)) = (&totals[step], &totals[step + 1]);
            let cost = (after[round] - before[round]) / (to - from);
            if cost > 0.0 { cost } else { f64::NAN }
        };
        let decades = (totals[2].0 / totals[1].0).log10();
        let growth = (0..totals[0].1.len())
            .map(|round| (marginal(1, round) / marginal(0, round)).powf(decades.recip()));
        let [from, to] = [totals[0].0, totals[2].0].map(number);
        let name = format!("{table}, {from} to {to}: marginal growth of \"{figure}\"");
        report.targets.push(Target::new(name, Bound::AtMost(LIMIT), growth));
    }
}

fn measure(
    binary: &Path,
    dir: &Path,
    dimension: Dimension,
    size: usize,
    partitions: usize,
) -> Result<Sample> {
    let authorizer = if dimension == Dimension::Acls { AUTHORIZER } else { "" };
    let spec = NodeSpec::quorate().properties(PROPERTIES).properties(authorizer);
    let brokers = if dimension == Dimension::Brokers { size } else { 10 };
    let mut load = Load::start(binary, dir, &vec![spec; 3], brokers)?;
    let leader = load.leader()?;
    let empty_kib = load.cluster.usage(leader)?.resident_kib;
    let items = if dimension.has_constant_work() { partitions } else { size };
    let per_item = |seconds: f64| seconds * 1e6 / items as f64;
    let (mut sample, mut usage) = (Sample::default(), None);
    sample = match dimension {
        Dimension::Brokers => {
            load.start_fetching()?;
            let start = Instant::now();
            load.fill(partitions / 10, 100, 1)?;
            load.wait_for_brokers()?;
            sample.with(DELIVER, per_item(start.elapsed().as_secs_f64()))
        }
        Dimension::Acls => {
            let created = load.create_acls("team", size)?.seconds;
            usage = Some(load.cluster.usage(leader)?);
            let requests = partitions / 100;
            let each = load.create_forwarded(requests, 64)?.seconds * 1e6 / requests as f64;
            load.shrink_to(0)?;
            sample.with(CREATE, per_item(created)).with(AUTHORIZED, each)
        }
        Dimension::Clients => {
            sample.with(CREATE, per_item(load.fill_singly(items, 100, size)?.seconds))
        }
        Dimension::Partitions => sample.with(CREATE, per_item(load.fill(items, 100, 1)?.seconds)),
        Dimension::Topics => sample.with(CREATE, per_item(load.fill(items, 1, 1)?.seconds)),
        Dimension::TopicSize => sample.with(CREATE, per_item(load.fill(items, size, 1)?.seconds)),
    };
    // Many fetching brokers never leave a controller idle.
    if dimension != Dimension::Brokers {
        load.settle()?;
    }
    // Before the verification, whose fetches need memory too.
    let usage = usage.map_or_else(|| load.cluster.usage(leader), Ok)?;
    let grown = usage.peak_kib.saturating_sub(empty_kib) as f64 * 1024.0;
    load.verify()?;
    if matches!(dimension, Dimension::Partitions | Dimension::Topics | Dimension::TopicSize) {
        let fenced = load.remove_broker(FIRST_BROKER, false)?;
        load.unfence(FIRST_BROKER)?;
        load.settle()?;
        let storm = load.expand_isrs()?;
        load.verify()?;
        let per_change = |seconds: f64| seconds * 1e6 / fenced.partitions as f64;
        sample = sample
            .with(FENCE, per_change(fenced.elapsed.as_secs_f64()))
            .with(STORM, per_change(storm.seconds))
            .with("Heartbeat wait, ms", ms(fenced.longest_wait));
    }
    sample = sample
        .with(MEMORY, grown / items as f64)
        .with("Resident MiB", mib(usage.resident_kib))
        .with("Peak MiB", mib(load.cluster.usage(leader)?.peak_kib))
        .with("Disk MiB", load.disk_mib(leader)?);
    if dimension == Dimension::Partitions {
        load.settle()?;
        sample = sample.with(RESTART, per_item(load.restart()?.as_secs_f64()));
    }
    load.finish().map(|_| sample)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_applies_to_each_tenfold_step() {
        let is_met = |size: usize, cost: f64| {
            let mut report = Report::default();
            for (size, cost) in [(5, 10.0), (size, cost)] {
                report.add("T", 1, Sample::default().label("Size", size).with(CREATE, cost));
            }
            judge(&mut report, "T", &[5, size], &[CREATE]);
            !report.targets.pop().expect("one step").required(true).fails_run()
        };
        assert!(is_met(50, 14.9) && !is_met(50, 15.1));
        assert!(is_met(500, 22.0) && !is_met(500, 23.0));
    }

    #[test]
    fn a_fixed_cost_does_not_hide_quadratic_growth() {
        let is_met = |total: fn(f64) -> f64| {
            let mut report = Report::default();
            for size in [1.0, 10.0, 100.0] {
                let sample = Sample::default().label("Size", number(size));
                report.add("T", 1, sample.with(MEMORY, total(size) / size));
            }
            judge_marginal(&mut report, "T", &[1, 10, 100], MEMORY);
            !report.targets.pop().expect("one target").required(true).fails_run()
        };
        assert!(is_met(|size| 1e6 + size) && !is_met(|size| 1e6 + size * size));
    }
}
