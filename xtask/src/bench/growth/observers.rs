//! The effect of observers on the leader's commits. Their clients share the machine with it.

use anyhow::Result;

use super::crowd::{CLIENT_CPU, Crowd, LAG, TIMED_OUT, WAIT};
use super::load::{self, FAILED, LEADER_CPU, LEADER_MIB, Load, P50, P99, RATE};
use super::{Bench, CHECK, Pressure};
use crate::bench::harness::{self, Bound, Plot, Report, Target, median, number, ratios};

/// The row that the targets apply to.
const MANY: &str = "2,000";

/// All observers connect from one address.
const PROPERTIES: &str = "max.connections=8192\nmax.connections.per.ip=8192\n";

pub(super) fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let (binary, rate) =
        (harness::build(CHECK, "quorate-bench-growth", "observers")?, f64::from(bench.plan.rate));
    for pressure in &bench.plan.loads {
        let (plot, name, spec) = match pressure {
            Pressure::Closed => ("closed", "64 in flight".to_owned(), "inflight=64".to_owned()),
            Pressure::One => ("one", "1 in flight".to_owned(), "inflight=1".to_owned()),
            Pressure::Rate => {
                ("rate", format!("{} records/s", number(rate)), format!("rate={rate}"))
            }
        };
        let table = format!("Observers, {name}");
        let load =
            Load { warm_up: bench.plan.gathering, ..bench.load(&format!("{spec},size=256")) };
        for round in 1..=bench.plan.rounds {
            for &count in [0].iter().chain(&bench.plan.observers) {
                let crowd = (count > 0).then(|| Crowd { binary: binary.clone(), count });
                let sample = report.in_dir(|dir| {
                    load::measure(&mut bench.quorum(dir, 3, PROPERTIES)?, &load, crowd.as_ref())
                })?;
                report.add(&table, round, sample.label("Observers", number(count.into())));
            }
        }
        let targets = judge(report, &table, (*pressure == Pressure::Rate).then_some(rate));
        report.targets.extend(targets);
        let panels: [&[_]; 4] = [&[RATE], &[P50, P99], &[LEADER_CPU, CLIENT_CPU], &[LEADER_MIB]];
        report.plots.push(Plot::lines(&format!("growth-observers-{plot}"), &table, &panels));
    }
    Ok(())
}

/// At a sustainable `rate`, throughput can hardly fall, so latency, lag and waits are limited too.
fn judge(report: &Report, table: &str, rate: Option<f64>) -> Vec<Target> {
    let (with, without) =
        (|it| report.series(table, &[MANY], it), |it| report.series(table, &["0"], it));
    if with(RATE).is_empty() {
        return Vec::new();
    }
    let name = |what| format!("{MANY} {}: {what}", table.to_lowercase());
    let most = |figure| with(figure).into_values().fold(f64::NAN, f64::max);
    let at_most = |what, most, value| Target::new(name(what), Bound::AtMost(most), [value]);
    let relative = ratios(&with(RATE), &without(RATE));
    let failed = with(FAILED).values().chain(without(FAILED).values()).sum();
    let mut targets = vec![
        Target::new(name("commits/s, relative to none"), Bound::AtLeast(0.75), relative),
        at_most("failed records", 0.0, failed),
    ];
    if let Some(rate) = rate {
        let excess = median(with(P99).values()) - 2.0 * median(without(P99).values());
        targets.extend([
            at_most("p99 ms, less twice that with none", 5.0, excess),
            at_most("lag, s", 2.0, median(with(LAG).values()) / rate),
            at_most("longest wait, ms", 2000.0, most(WAIT)),
            at_most("timeouts/s", 0.0, most(TIMED_OUT)),
        ]);
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::harness::Sample;

    #[test]
    fn each_figure_can_miss_a_target() {
        let is_met = |rate, figure, value: f64| {
            let zeros = [FAILED, LAG, WAIT, TIMED_OUT].into_iter();
            let good = zeros.fold(Sample::default(), |sample, name| sample.with(name, 0.0));
            let (good, mut report) = (good.with(RATE, 100.0).with(P99, 3.0), Report::default());
            report.add("T", 1, good.clone().label("Observers", 0));
            report.add("T", 1, good.with(figure, value).label("Observers", MANY));
            let targets = judge(&report, "T", rate).into_iter();
            !targets.map(|target| target.required(true)).any(|target| target.fails_run())
        };
        assert!(
            is_met(None, RATE, 75.0) && !is_met(None, RATE, 74.0) && !is_met(None, FAILED, 1.0)
        );
        for (figure, limit) in [(P99, 11.0), (LAG, 2000.0), (WAIT, 2000.0), (TIMED_OUT, 0.0)] {
            assert!(is_met(Some(1000.0), figure, limit) && is_met(None, figure, 1e6), "{figure}");
            assert!(!is_met(Some(1000.0), figure, limit + 0.1), "{figure}");
        }
    }
}
