//! The planner of partition moves: its plans beside those of Kafka's tool, and its cost at scale.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use clap::Args;
use quorate_testkit::Release;
use serde::Deserialize;

use super::harness::{self, Bound, KAFKA, Output, Report, Sample, Target, machine, mib, number};
use crate::step::{output, root, succeed};

/// Brokers and partitions. The first size has a target for its CPU time.
const SIZES: [[u32; 2]; 2] = [[200, 60_000], [2_000, 600_000]];

/// Flags of `cargo xtask bench balance`.
#[derive(Args)]
pub(crate) struct Options {
    /// Leave out the largest layout.
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    output: Output,
}

/// The output of `quorate-bench-balance score`.
#[derive(Deserialize)]
struct Scores {
    /// The name of each measure, and its limit for every layout.
    limits: [(String, f64); 7],
    /// The limit for the median of the last measure.
    median: f64,
    quorate: Vec<[f64; 7]>,
    kafka: Vec<[f64; 7]>,
}

/// Scores both planners, and times Quorate's.
pub(crate) fn run(options: &Options) -> Result<String> {
    let (release, name) = (Release::installed(KAFKA)?, "quorate-bench-balance");
    let program = harness::build("bench balance", name, name)?;
    harness::run("balance", &options.output, |report| {
        report.conditions.push(machine::of_kafka());
        compare(report, &program, &release)?;
        let sizes = if options.quick { &SIZES[..1] } else { &SIZES };
        sizes.iter().try_for_each(|&size| scale(report, &program, size))
    })
}

fn compare(report: &mut Report, program: &Path, release: &Release) -> Result<()> {
    let scores: Scores = report.in_dir(|dir| {
        let (layouts, plans) = (dir.join("layouts.json"), dir.join("kafka.json"));
        fs::write(&layouts, output(Command::new(program).arg("layouts"))?)?;
        let source = root().join("bench/balance/Generate.java");
        succeed(release.jvm().args([&source, &layouts, &plans]))?;
        Ok(serde_json::from_slice(&output(Command::new(program).arg("score").arg(plans))?)?)
    })?;
    for (planner, layouts) in [("Quorate", &scores.quorate), ("Kafka", &scores.kafka)] {
        for (round, values) in (1..).zip(layouts) {
            let mut sample = Sample::default().label("Planner", planner);
            for ((name, _), &value) in scores.limits.iter().zip(values) {
                sample = sample.with(name, value);
            }
            report.add("Plans", round, sample);
        }
    }
    for (index, (name, limit)) in scores.limits.iter().enumerate() {
        let worst = scores.quorate.iter().map(|values| values[index]).reduce(f64::max);
        let target = Target::new(format!("{name}, worst layout"), Bound::AtMost(*limit), worst);
        report.targets.push(target.required(true));
    }
    let [.., (name, _)] = scores.limits;
    let copied = scores.quorate.iter().map(|&[.., copied]| copied);
    report.targets.push(Target::new(name, Bound::AtMost(scores.median), copied).required(true));
    Ok(())
}

fn scale(report: &mut Report, program: &Path, size: [u32; 2]) -> Result<()> {
    let printed = output(Command::new(program).arg("scale").args(size.map(|it| it.to_string())))?;
    let (seconds, peak_kib, moves): (f64, u64, f64) = serde_json::from_slice(&printed)?;
    let [brokers, partitions] = size.map(|it| number(it.into()));
    let sample = Sample::default().label("Brokers", brokers).label("Partitions", &partitions);
    let sample = sample.with("CPU s", seconds).with("Peak MiB", mib(peak_kib));
    report.add("Planning", 1, sample.with("Moves", moves));
    if size == SIZES[0] {
        let name = format!("CPU seconds for {partitions} partitions");
        report.targets.push(Target::new(name, Bound::AtMost(10.0), [seconds]));
    }
    Ok(())
}
