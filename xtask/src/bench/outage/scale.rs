//! The kill of a simulated broker among a million partitions, against a requested fencing.

use std::path::Path;

use anyhow::Result;

use super::ms;
use crate::bench::controller::quorate;
use crate::bench::harness::{Bound, Report, Sample, Target, number, ratios};
use crate::load::{FIRST_BROKER, Load};

const TABLE: &str = "One broker of ten";
const PER_TOPIC: usize = 100;
const FIRST: &str = "Kill to first move, ms";
const LAST: &str = "Kill to last ISR change, ms";
const REQUESTED: &str = "Request to last ISR change, ms";
const WAIT: &str = "Longest heartbeat wait, ms";

pub(super) fn run(
    report: &mut Report,
    binary: &Path,
    partitions: usize,
    rounds: u32,
) -> Result<()> {
    let start = |dir: &Path| -> Result<Load> {
        let mut load = Load::start(binary, dir, &[quorate()], 10)?;
        load.fill_warm(partitions, PER_TOPIC, 1)?;
        load.settle().map(|()| load)
    };
    let label = number(partitions as f64);
    for round in 1..=rounds {
        let requested = report.in_dir(|dir| start(dir)?.remove_broker(FIRST_BROKER, false))?;
        let (killed, wait) = report.in_dir(|dir| start(dir)?.kill_broker(FIRST_BROKER))?;
        let sample = Sample::default()
            .label("Partitions", &label)
            .with(FIRST, ms(killed.first_move))
            .with("Kill to last move, ms", ms(killed.last_move))
            .with("Kill to fenced, ms", ms(killed.fenced))
            .with(LAST, ms(killed.last_change))
            .with("Request to fenced, ms", ms(requested.confirmed))
            .with(REQUESTED, ms(requested.elapsed))
            .with(WAIT, ms(wait.max(requested.longest_wait)));
        report.add(TABLE, round, sample);
    }
    let [first, last, requested, waits] =
        [FIRST, LAST, REQUESTED, WAIT].map(|figure| report.series(TABLE, &[&label], figure));
    report.targets.extend([
        Target::new(FIRST, Bound::AtMost(100.0), first.into_values()),
        Target::new(
            "Kill / request, to the last ISR change",
            Bound::AtMost(1.3),
            ratios(&last, &requested),
        ),
        Target::new(WAIT, Bound::AtMost(300.0), waits.into_values().reduce(f64::max)),
    ]);
    Ok(())
}
