//! The measurements, their rounds and the targets.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;

use super::generator::Window;
use super::{Options, P50, P99, RATE};
use crate::bench::harness::{Bound, Report, Sample, Target, number, ratios};

/// A system in a table. Most have a name in `--systems`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Who {
    /// A minimal model of replication, with preallocated files: the physical limit.
    Floor,
    Quorate,
    /// Quorate with one call per record. It is skipped at 1 in flight.
    #[value(name = "quorate-unbatched")]
    Unbatched,
    /// Quorate with mutual TLS between the voters.
    #[value(name = "quorate-tls")]
    Tls,
    Kafka,
    #[value(skip)]
    KafkaNoLinger,
    #[value(skip)]
    Baseline,
}

impl Who {
    pub(super) fn name(self) -> &'static str {
        match self {
            Who::Floor => "preallocated floor",
            Who::Quorate => "Quorate",
            Who::Unbatched => "Quorate, unbatched",
            Who::Tls => "Quorate, mutual TLS",
            Who::Baseline => "baseline",
            Who::Kafka => "Kafka",
            Who::KafkaNoLinger => "Kafka, linger 0",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// This many records are always in flight.
    Closed(u32),
    /// This many records arrive per second.
    Open(u32),
}

impl Load {
    pub(super) fn table(self) -> &'static str {
        if matches!(self, Load::Closed(_)) { "Closed loop" } else { "Fixed rate" }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Load::Closed(in_flight) => write!(f, "{in_flight} in flight"),
            Load::Open(rate) => write!(f, "{} records/s", number(f64::from(*rate))),
        }
    }
}

pub(super) struct Row {
    pub(super) who: Who,
    pub(super) load: Load,
    pub(super) rounds: u32,
}

pub(super) struct Plan {
    /// In their order within a round, which keeps the two sides of a ratio close in time.
    pub(super) rows: Vec<Row>,
    pub(super) window: Window,
    kafka_length: Duration,
}

impl Plan {
    pub(super) fn new(options: &Options) -> Result<Plan> {
        let Options { quick, record_bytes, batch, .. } = *options;
        let (in_flight, rounds, warm_up, seconds) = match quick {
            true => (&[1, 64][..], 1, 0.3, 1),
            false => (&options.inflight[..], options.rounds, options.warm_up, options.seconds),
        };
        let warm_up = Duration::try_from_secs_f64(warm_up)
            .with_context(|| format!("--warm-up {warm_up}: give seconds"))?;
        let has = |system| options.systems.contains(&system);
        let has_kafka = has(Who::Kafka) && !quick;
        let mut rows = Vec::new();
        let mut add = |who, load, rounds, is_measured: bool| {
            rows.extend(is_measured.then_some(Row { who, load, rounds }));
        };
        for &count in in_flight {
            let load = Load::Closed(count);
            add(Who::Floor, load, rounds, has(Who::Floor));
            add(Who::Unbatched, load, rounds, has(Who::Unbatched) && count > 1);
            add(Who::Quorate, load, rounds, has(Who::Quorate));
            add(Who::Baseline, load, rounds, options.baseline.is_some());
            add(Who::Tls, load, rounds, has(Who::Tls));
        }
        let default: &[u32] = if has_kafka { &[100, 20_000, 60_000] } else { &[] };
        for &rate in options.rates.as_deref().filter(|_| !quick).unwrap_or(default) {
            let (load, kafka_rounds) = (Load::Open(rate), options.kafka_rounds.unwrap_or(1));
            add(Who::Quorate, load, rounds, has(Who::Quorate));
            add(Who::KafkaNoLinger, load, kafka_rounds, has_kafka);
            add(Who::Kafka, load, kafka_rounds, has_kafka);
        }
        Ok(Plan {
            rows,
            window: Window { record_bytes, batch, warm_up, length: Duration::from_secs(seconds) },
            kafka_length: Duration::from_secs(options.kafka_seconds),
        })
    }

    /// Returns the duration of one measurement.
    pub(super) fn length(&self, who: Who) -> Duration {
        let is_kafka = matches!(who, Who::Kafka | Who::KafkaNoLinger);
        if is_kafka { self.kafka_length } else { self.window.length }
    }
}

/// Adds the ratios to the preallocated floor, and the targets whose two sides were measured.
pub(super) fn judge(report: &mut Report) {
    use Bound::{AtLeast, AtMost};
    use Who::{Baseline, Floor, Quorate, Tls, Unbatched};
    let divide = |report: &Report, figure, load: Load, who: Who, over: Who| {
        let of = |who: Who| report.series(load.table(), &[&load.to_string(), who.name()], figure);
        ratios(&of(who), &of(over))
    };
    for load in [1, 64, 256].map(Load::Closed) {
        for who in [Quorate, Unbatched] {
            let [rate, p50, p99] =
                [RATE, P50, P99].map(|figure| divide(report, figure, load, who, Floor));
            for (round, index) in (1..).zip(0..rate.len()) {
                let sample = Sample::default().label("Load", load).label("System", who.name());
                let sample = sample.with(RATE, rate[index]).with("p50", p50[index]);
                let sample = sample.with("p99", p99[index]);
                report.add("Relative to the preallocated floor", round, sample);
            }
        }
    }
    for (figure, in_flight, who, over, bound) in [
        (RATE, &[64][..], Tls, Quorate, AtLeast(0.85)),
        (RATE, &[64, 256], Unbatched, Quorate, AtLeast(0.9)),
        // The margin is for noise.
        (P50, &[1], Quorate, Baseline, AtMost(1.05)),
        (RATE, &[64, 256], Quorate, Baseline, AtLeast(0.95)),
    ] {
        for load in in_flight.iter().copied().map(Load::Closed) {
            let values = divide(report, figure, load, who, over);
            let figure = figure.trim_end_matches(" ms");
            let name = format!("{figure} at {load}: {} / {}", who.name(), over.name());
            report.targets.extend((!values.is_empty()).then(|| Target::new(name, bound, values)));
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn plan(flags: &str) -> Plan {
        let line = Line::try_parse_from(["bench"].into_iter().chain(flags.split_whitespace()));
        Plan::new(&line.expect(flags).options).expect(flags)
    }

    #[test]
    fn only_the_named_systems_are_measured() {
        let rows = |flags, load| -> Vec<(Who, u32)> {
            let rows = plan(flags).rows.into_iter().filter(|row| row.load == load);
            rows.map(|row| (row.who, row.rounds)).collect()
        };
        let open = [(Who::Quorate, 5), (Who::KafkaNoLinger, 1), (Who::Kafka, 1)];
        assert_eq!(rows("", Load::Open(100)), open);
        let two = "--systems floor,quorate --rounds 2";
        assert_eq!(rows(two, Load::Closed(64)), [(Who::Floor, 2), (Who::Quorate, 2)]);
        assert!(
            rows(two, Load::Open(100)).is_empty() && rows("--quick", Load::Open(100)).is_empty()
        );
    }
}
