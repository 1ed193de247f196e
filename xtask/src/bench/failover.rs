//! How long a quorum has no leader: from the signal that ends one to the first commit of the next.
//!
//! - [`rounds`]: quorums of three of either make, whose leader ends by SIGKILL or SIGTERM, round after round;
//! - [`watch`]: the two that are left, asked every millisecond whether they lead and have committed.
//!
//! All systems run with their defaults, and so with the same timeouts: 1 s for elections, 2 s for Fetch. The measure is the
//! same for all; for a Quorate leader the first acknowledgement of a record is dated too.

mod rounds;
mod watch;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use quorate_testkit::End;

use self::rounds::{Rounds, Side, System};
use super::harness::{self, Bound, KAFKA, Output, Report, Sample, Target, machine, median, ms};
use crate::binary;

/// Flags of `cargo xtask bench failover`.
#[derive(Args)]
pub(crate) struct Options {
    /// The number of leader failures per signal, in a quorum of only Quorate nodes.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of leader failures per signal and implementation, in quorums with Java nodes.
    #[arg(long, value_name = "ROUNDS", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    java_rounds: u32,
    /// The quorums to measure. java1 and java2 are mixed quorums with one and two Java nodes.
    /// `paused` is three Quorate nodes under load whose leader gets SIGSTOP.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', default_values = SYSTEMS.map(|system| system.name).into_iter().chain([PAUSED]))]
    systems: Vec<String>,
    /// Smoke test: three rounds with only Quorate nodes.
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    output: Output,
}

/// The system whose leader gets SIGSTOP, which leaves its connections open.
const PAUSED: &str = "paused";

/// The system whose nodes use mutual TLS.
const TLS: &str = "quorate-tls";

const SYSTEMS: [System; 8] = {
    use Side::{Java, Quorate};
    let (one_java, two_java) = ([Java, Quorate, Quorate], [Quorate, Java, Java]);
    [
        System::new("quorate", "three Quorate", [Quorate; 3]),
        System::new(TLS, "three Quorate, mutual TLS", [Quorate; 3]),
        System::new("quorate-no-hints", "three Quorate, hints off", [Quorate; 3]),
        System::new("kafka", "three Apache Kafka 4.4.0", [Java; 3]),
        System::new("java1", "one Kafka, two Quorate", one_java),
        System::new("java1-no-hints", "one Kafka, two Quorate, hints off", one_java),
        System::new("java2", "two Kafka, one Quorate", two_java),
        System::new("java2-no-hints", "two Kafka, one Quorate, hints off", two_java),
    ]
};

const TABLE: &str = "Time without a leader";
const COMMIT: &str = "First commit, ms";
const EPOCHS: &str = "Epochs";

/// Runs every system in turn, and prints the tables.
pub(crate) fn run(options: &Options) -> Result<String> {
    let quick = ["quorate", TLS, PAUSED].map(str::to_owned);
    let names: &[String] = if options.quick { &quick } else { &options.systems };
    let systems = names.iter().filter(|name| *name != PAUSED).map(|name| find(name));
    let systems = systems.collect::<Result<Vec<System>>>()?;
    let binary = binary::release("bench failover")?;
    let count = |has_java| match (options.quick, has_java) {
        (true, _) => 3,
        (false, true) => options.java_rounds,
        (false, false) => options.rounds,
    };
    harness::run("failover", &options.output, |report| {
        report.conditions.extend(systems.iter().any(System::has_java).then(machine::of_kafka));
        for system in &systems {
            let samples =
                report.in_dir(|dir| ends(*system, count(system.has_java()), &binary, dir));
            for (round, sample) in samples.context(system.name)? {
                report.add(TABLE, round, sample);
            }
        }
        systems.iter().for_each(|system| judge(report, system));
        if names.iter().any(|name| name == PAUSED) {
            let pauses = report.in_dir(|dir| pauses(count(false), &binary, dir));
            judge_pauses(report, &pauses.context(PAUSED)?);
        }
        Ok(())
    })
}

fn find(name: &str) -> Result<System> {
    let found = SYSTEMS.into_iter().find(|system| system.name == name);
    let known = SYSTEMS.map(|system| system.name).join(", ");
    found.with_context(|| format!("no system is named {name}; there are {known}"))
}

fn ends(system: System, count: u32, binary: &Path, dir: &Path) -> Result<Vec<(u32, Sample)>> {
    let mut quorum = Rounds::start(system, rounds::WORKLOAD, binary, dir)?;
    let mut samples = Vec::new();
    for round in 1..=count {
        println!("bench failover: {}, round {round} of {count} ...", system.name);
        for side in system.sides() {
            for how in [End::Kill, End::Terminate] {
                samples.push((round, quorum.round(how, side)?));
            }
        }
    }
    let (pre_votes, votes) = quorum.finish()?;
    println!("bench failover: Quorate ran {pre_votes} pre-vote rounds and {votes} vote rounds");
    Ok(samples)
}

/// Returns each round's time until the next leader's first commit, and its number of elections.
fn pauses(count: u32, binary: &Path, dir: &Path) -> Result<Vec<(Duration, i32)>> {
    let mut quorum = Rounds::start(SYSTEMS[0], "rate=200,inflight=8,size=100", binary, dir)?;
    let pause = |round| {
        println!("bench failover: {PAUSED}, round {round} of {count} ...");
        quorum.pause_leader()
    };
    let pauses = (1..=count).map(pause).collect::<Result<_>>()?;
    quorum.finish().map(|_| pauses)
}

fn sample(quorum: &str, event: &str, commit: Duration, epochs: i32) -> Sample {
    let sample = Sample::default().label("Quorum", quorum).label("Leader, signal", event);
    sample.with(COMMIT, ms(commit)).with(EPOCHS, f64::from(epochs))
}

fn event(side: Side, how: End) -> String {
    format!("{side:?}, {}", if how == End::Kill { "SIGKILL" } else { "SIGTERM" })
}

fn judge(report: &mut Report, system: &System) {
    for side in system.sides() {
        for how in [End::Kill, End::Terminate] {
            let event = event(side, how);
            let of = |name: &str, figure| match find(name) {
                Ok(it) => report.series(TABLE, &[it.about, &event], figure).into_values().collect(),
                Err(_) => Vec::new(),
            };
            let times = of(system.name, COMMIT);
            let mut targets = Vec::new();
            let mut add = |what: &str, most, values: &[f64], required| {
                let name = format!("{}; {event}: {what}", system.about);
                let target = Target::new(name, Bound::AtMost(most), values.to_vec());
                targets.push(target.required(required));
            };
            if system.name == "quorate" {
                add("ms", if how == End::Kill { 100.0 } else { 50.0 }, &times, false);
            }
            if !system.has_java() && how == End::Terminate {
                let most = of(system.name, EPOCHS).into_iter().fold(f64::NAN, f64::max);
                add("most epochs", 1.0, &[most], true);
            } else if !system.has_java() && system.has_hints() {
                // Far above a failover on a closed connection, and far below the fetch timeout.
                add("ms, if the closed connection is noticed", 1000.0, &times, true);
            }
            let plaintext = median(&of("quorate", COMMIT));
            if system.name == TLS && plaintext.is_finite() {
                add("median / that of plaintext", 2.0, &[median(&times) / plaintext], false);
            }
            // The margin is for election timeouts, which are random.
            let limit = median(&of(&format!("{}-no-hints", system.name), COMMIT)) * 1.1 + 20.0;
            if limit.is_finite() {
                add("ms, against no hints plus 10% and 20 ms", limit.round(), &times, false);
            }
            report.targets.extend(targets);
        }
    }
}

fn judge_pauses(report: &mut Report, pauses: &[(Duration, i32)]) {
    for (round, &(time, epochs)) in (1..).zip(pauses) {
        report.add(TABLE, round, sample(SYSTEMS[0].about, "Quorate, SIGSTOP", time, epochs));
    }
    let single = pauses.iter().filter(|(_, epochs)| *epochs == 1).count();
    let share = single as f64 / pauses.len() as f64;
    let targets = [
        Target::new("SIGSTOP: share with one election", Bound::AtLeast(0.96), [share]),
        // The default fetch timeout plus 100 ms.
        Target::new("SIGSTOP: ms", Bound::AtMost(2100.0), pauses.iter().map(|it| ms(it.0))),
    ];
    // In fewer rounds, a miss can be noise.
    report.targets.extend(targets.map(|target| target.required(pauses.len() >= 50)));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges rounds of SIGKILL by their time, and rounds of SIGTERM by their epochs.
    fn passes(name: &str, kill_ms: &[u64], term_epochs: &[i32]) -> bool {
        let (system, mut report) = (find(name).expect(name), Report::default());
        let kills = kill_ms.iter().map(|&ms| (End::Kill, ms, 2));
        let terms = term_epochs.iter().map(|&epochs| (End::Terminate, 20, epochs));
        for (round, (how, ms, epochs)) in (1..).zip(kills.chain(terms)) {
            let (event, time) = (event(Side::Quorate, how), Duration::from_millis(ms));
            report.add(TABLE, round, sample(system.about, &event, time, epochs));
        }
        judge(&mut report, &system);
        !report.targets.iter().any(Target::fails_run)
    }

    #[test]
    fn a_second_epoch_or_an_unnoticed_death_fails_a_quorate_quorum() {
        assert!(passes("quorate", &[20, 1001], &[1]));
        assert!(!passes("quorate", &[20], &[1, 1, 2]) && passes("java1", &[20], &[1, 1, 2]));
        assert!(!passes("quorate", &[20, 1001, 1900], &[1]));
        assert!(passes("quorate-no-hints", &[1900], &[1]) && passes("java2", &[1900], &[1]));
    }

    #[test]
    fn a_full_run_of_pauses_must_meet_both_targets() {
        let passes = |ms, splits| {
            let pause = |round| (Duration::from_millis(ms), 1 + i32::from(round < splits));
            let mut report = Report::default();
            judge_pauses(&mut report, &(0..50).map(pause).collect::<Vec<_>>());
            !report.targets.iter().any(Target::fails_run)
        };
        assert_eq!([passes(2100, 2), passes(2100, 3), passes(2101, 0)], [true, false, false]);
    }
}
