//! The tables, targets and plot of the rows that lose a real broker.

use std::time::Duration;

use quorate_system_tests::outage::{Comeback, Fault, Outage};

use super::{ROWS, Row, SYSTEMS, System, ms};
use crate::bench::harness::{Bound, Plot, Report, Sample, Target, median};

const WAITS: &str = "Longest wait after the loss of a broker, ms";
const CLIENTS: [&str; 4] = ["librdkafka", "Java producer", "Consumer", "Transaction"];

const TIMELINE: &str = "Time from the signal, ms";
const KNOWN: &str = "Brokers know";
const DETECTION: &str = "Last close to fenced";
pub(in crate::bench) const STAGES: [&str; 11] = [
    "First close",
    "Last close",
    "Fenced",
    "Last ISR change",
    KNOWN,
    "Brokers applied",
    "First ack",
    "All partitions ack",
    "CPU, brokers",
    "CPU, controllers",
    "CPU, clients",
];

const RETURN: &str = "Return, automatic election";
const RETURN_TIMELINE: &str = "Time from the broker's return, ms";
const RETURN_STAGES: [&str; 3] = ["In all ISRs", "First election", "Last election"];
const BEFORE: &str = "Before the fault";

fn sample(event: &str, system: System, names: &[&str], times: &[Duration]) -> Sample {
    let empty =
        Sample::default().label("Fault", event).label("Controllers", SYSTEMS[system as usize]);
    names.iter().zip(times).fold(empty, |all, (name, time)| all.with(name, ms(*time)))
}

/// Adds the figures of one return.
pub(super) fn add_return(report: &mut Report, system: System, round: u32, it: &Comeback) {
    report.add(
        WAITS,
        round,
        sample(RETURN, system, &CLIENTS, &it.waits).with(BEFORE, ms(it.usual)),
    );
    report.add(RETURN_TIMELINE, round, sample(RETURN, system, &RETURN_STAGES, &it.stages));
}

/// Adds the figures of one round.
pub(super) fn add(report: &mut Report, system: System, row: Row, round: u32, outage: &Outage) {
    let (name, fault) = ROWS[row as usize];
    let sample = |names: &[&str], times: &[_]| sample(name, system, names, times);
    let metadata = [outage.fenced, outage.committed, outage.known, outage.applied];
    let timeline = match &outage.clients {
        Some(it) => {
            report.add(WAITS, round, sample(&CLIENTS, &it.waits).with(BEFORE, ms(it.usual)));
            let detection = ms(outage.fenced) - ms(it.closed[1]);
            sample(&STAGES, &[&it.closed[..], &metadata, &it.acknowledged, &it.cpu].concat())
                .with(DETECTION, (fault != Fault::Terminate).then_some(detection))
        }
        None => sample(&STAGES[2..], &metadata),
    };
    let position = outage.probe_rank.map(|rank| rank * 100.0);
    report.add(TIMELINE, round, timeline.with("Probe position, %", position));
}

/// Compares medians and extremes, because the two systems have independent rounds.
pub(super) fn judge(report: &mut Report, is_on_disk: bool) {
    let values = |table, row: Row, figure| {
        let series = |system| report.series(table, &[ROWS[row as usize].0, system], figure);
        SYSTEMS.map(|system| Vec::from_iter(series(system).into_values()))
    };
    let (mut targets, mut pairs) = (Vec::new(), Vec::new());
    let mut target = |row: Row, name: String, bound, value| {
        targets.push(Target::new(format!("{}: {name}", ROWS[row as usize].0), bound, [value]));
    };
    for row in [Row::Kill, Row::Tuned, Row::Heap] {
        let [_, ours] = values(TIMELINE, row, DETECTION);
        if let Some(worst) = ours.into_iter().reduce(f64::max) {
            target(row, "last close to fenced, worst ms".to_owned(), Bound::AtMost(300.0), worst);
        }
    }
    for (row, table, figures, least, has_worst) in [
        (Row::Kill, WAITS, &CLIENTS[..], 5.0, true),
        (Row::Tuned, WAITS, &CLIENTS, 20.0, true),
        (Row::Both, WAITS, &CLIENTS[..2], 10.0, false),
        (Row::Term, WAITS, &CLIENTS[..2], 1.0, false),
        (Row::Silent, TIMELINE, &[KNOWN], 4.0, false),
    ] {
        for &figure in figures {
            let [java, ours] = values(table, row, figure);
            let fastest = java.iter().copied().reduce(f64::min);
            let Some((fastest, worst)) = fastest.zip(ours.iter().copied().reduce(f64::max)) else {
                continue;
            };
            let rounds = [&java, &ours].map(|all| all.iter().map(|ms| ms / 1e3).collect());
            let (java, ours) = (median(&java), median(&ours));
            target(row, format!("{figure}, times shorter"), Bound::AtLeast(least), java / ours);
            if !has_worst {
                continue;
            }
            let name = format!("{figure}, worst round / Java's fastest");
            target(row, name, Bound::AtMost(1.0), worst / fastest);
            if row == Row::Kill {
                pairs.push((figure.to_owned(), rounds));
            }
        }
    }
    let [kill, stop] = [Row::Kill, Row::Term].map(|row| ROWS[row as usize].0);
    for (event, base, most) in [(kill, stop, 1.25), (RETURN, kill, 1.0)] {
        for client in CLIENTS[..2].iter().filter(|_| is_on_disk) {
            let series =
                |it| report.series(WAITS, &[it, SYSTEMS[System::Quorate as usize]], client);
            let [waits, others] = [event, base].map(|it| Vec::from_iter(series(it).into_values()));
            if !waits.is_empty() && !others.is_empty() {
                let ratio = median(&waits) / median(&others);
                targets.push(Target::new(
                    format!("{event} / {base}: {client}"),
                    Bound::AtMost(most),
                    [ratio],
                ));
            }
        }
    }
    report.targets.extend(targets);
    report.plots.extend((is_on_disk && !pairs.is_empty()).then(|| Plot::Pairs {
        name: "outage".to_owned(),
        title: "Longest wait after a broker is killed (median and range)".to_owned(),
        series: ["Kafka".to_owned(), "Quorate".to_owned()],
        pairs,
    }));
}
