//! Records in the log: commits and latency, start and memory over its size; and the start of an empty node.

use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use quorate_testkit::End;
use quorate_testkit::logs::Log;

use super::load::{self, LEADER_MIB, Load, P50, P99, RATE, fill};
use super::{Bench, start};
use crate::bench::harness::{Bound, Plot, Report, Sample, Target, number};

/// The first election, or a load, and what follows it.
const SETTLING: Duration = Duration::from_secs(3);

/// Later than any epoch that a fresh quorum comes to, twice.
const EPOCHS: [i32; 2] = [1000, 2000];

const TABLE: &str = "Log length";
const AFTER_KILL: &str = "Startup after SIGKILL, ms";
const AFTER_TERM: &str = "After SIGTERM, ms";
const STARTED_MIB: &str = "MiB after startup";

pub(super) fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let empty = |dir: &Path| start::measure(&mut bench.quorum(dir, 3, "")?, EPOCHS[0], End::Kill);
    let count = if bench.plan.quick { 2 } else { bench.plan.rounds.max(5) };
    let starts = (0..count).map(|_| Ok(report.in_dir(empty)?.vote_ms));
    let starts = starts.collect::<Result<Vec<f64>>>()?;
    let idle_kib = report.in_dir(|dir| {
        let mut quorum = bench.quorum(dir, 3, "")?;
        quorum.start_controllers()?;
        quorum.wait_for_leader(0)?;
        thread::sleep(SETTLING);
        quorum.most_resident_kib()
    })?;
    report.targets.extend([
        Target::new("An empty node's startup to its first vote, ms", Bound::AtMost(50.0), starts),
        Target::new("An idle node's memory, MB", Bound::AtMost(20.0), [idle_kib as f64 * 1024e-6]),
    ]);
    for round in 1..=bench.plan.rounds {
        for &records in &bench.plan.records {
            let sample = report.in_dir(|dir| point(bench, dir, records))?;
            report.add(TABLE, round, sample.label("Records", number(records.into())));
        }
    }
    let start: [&[_]; 2] = [&[AFTER_KILL, AFTER_TERM], &[STARTED_MIB, LEADER_MIB]];
    report.plots.push(Plot::lines("growth-records-commits", TABLE, &[&[RATE], &[P50, P99]]));
    report.plots.push(Plot::lines("growth-records-start", TABLE, &start));
    Ok(())
}

fn point(bench: &Bench, dir: &Path, records: u32) -> Result<Sample> {
    let mut quorum = bench.quorum(dir, 3, "")?;
    fill(&mut quorum, records)?;
    let segments = Log::open(&quorum.node(1)?.log_dir())?.segments;
    let bytes: u64 = segments.iter().map(|(_, file)| file.size).sum();
    // Filling ends with SIGKILL, and the first start with SIGTERM.
    let after_kill = start::measure(&mut quorum, EPOCHS[0], End::Terminate)?;
    let after_term = start::measure(&mut quorum, EPOCHS[1], End::Kill)?;
    let load = Load { rest: Some(SETTLING), ..bench.load("inflight=64,size=256") };
    Ok(load::measure(&mut quorum, &load, None)?
        .with(AFTER_KILL, after_kill.vote_ms)
        .with(AFTER_TERM, after_term.vote_ms)
        .with(STARTED_MIB, after_kill.mib)
        .with("Log MB", bytes as f64 / 1e6))
}
