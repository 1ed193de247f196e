//! The delay that producers see when a broker is lost, under Quorate and Java controllers.

mod firewall;
mod scale;

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, thread};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum, value_parser};
use quorate_system_tests::outage::{Fault, Site};
use quorate_testkit::{NodeSpec, ProcessCluster, Release, stdout_of};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

use super::controller::count;
use super::harness::{
    self, Bound, KAFKA, Output, Plot, Report, Sample, Target, machine, median, number,
};
use crate::confine;

/// Flags of `cargo xtask bench outage`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one round of Quorate alone, with 2,000 partitions in the row `scale`.
    #[arg(long, conflicts_with_all = ["systems", "rounds", "scale_rounds", "partitions"])]
    quick: bool,
    /// The controllers to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',')]
    #[arg(default_values = ["quorate", "java"])]
    systems: Vec<System>,
    /// The rows to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',')]
    #[arg(default_values = ["kill", "both", "term", "silent", "blocked", "scale"])]
    rows: Vec<Row>,
    /// The number of rounds in each row with real brokers.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of rounds in the row `scale`.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    scale_rounds: u32,
    /// The number of partitions in the row `scale`.
    #[arg(long, default_value_t = 1_000_000, value_parser = count(100))]
    partitions: usize,
    /// Measure this `quorate` instead of building it.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum System {
    Java,
    Quorate,
}

const SYSTEMS: [&str; 2] = ["Java", "Quorate"];

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Row {
    /// SIGKILL of a broker.
    Kill,
    /// SIGKILL of a broker and the active controller.
    Both,
    /// SIGTERM of a broker.
    Term,
    /// SIGSTOP of a broker. Quorate has quorate.broker.silence.timeout.ms=1500.
    Silent,
    /// SIGKILL of a broker, while a firewall drops Quorate's probes.
    Blocked,
    /// Quorate alone: the kill of a simulated broker among many partitions.
    Scale,
}

/// The name and the fault of each row with real brokers.
const ROWS: [(&str, Fault); 5] = [
    ("kill -9", Fault::Kill),
    ("kill -9, with the active controller", Fault::KillWithController),
    ("SIGTERM", Fault::Terminate),
    ("SIGSTOP", Fault::Pause),
    ("kill -9, probes blocked", Fault::Kill),
];

/// The rows that share a cluster.
const CLUSTERS: [(System, &[Row]); 4] = [
    (System::Quorate, &[Row::Kill, Row::Both, Row::Term]),
    (System::Java, &[Row::Kill, Row::Both, Row::Term, Row::Silent]),
    (System::Quorate, &[Row::Silent]),
    (System::Quorate, &[Row::Blocked]),
];

const TABLE: &str = "Loss of a broker";
const APPLIED: &str = "Out of the ISRs, ms";
/// Each client's name and figure.
const CLIENTS: [(&str, &str); 2] = [
    ("librdkafka", "Longest wait, librdkafka, ms"),
    ("Java client", "Longest wait, Java client, ms"),
];

/// Kafka's default for `broker.heartbeat.interval.ms`.
const HEARTBEAT_MS: u64 = 2000;
/// The least time between a recovery and the next fault, in which controllers connect their probes.
const REST: Duration = Duration::from_secs(2);
/// The time in which new brokers and producers compile their request handling.
const WARM_UP: Duration = Duration::from_secs(5);
/// The environment variable that gives the confined process its `quorate`.
const CONFINED: &str = "QUORATE_CONFINED_BINARY";

pub(crate) fn run(options: &Options) -> Result<String> {
    let Some(binary) = env::var_os(CONFINED).map(PathBuf::from) else {
        let binary = harness::binary(options.binary.as_ref(), || {
            crate::binary::measured("bench outage", options.quick)
        })?;
        let mut command = confine::network_only(&env::current_exe()?);
        let error = command.args(env::args_os().skip(1)).env(CONFINED, binary).exec();
        return Err(error).context("cannot start unshare: install util-linux");
    };
    let (systems, rounds, scale_rounds, partitions) = match options.quick {
        true => (&[System::Quorate][..], 1, 1, 2000),
        false => (&options.systems[..], options.rounds, options.scale_rounds, options.partitions),
    };
    harness::run("outage", &options.output, |report| {
        let mut messages = 0;
        for (system, rows) in CLUSTERS.into_iter().filter(|(it, _)| systems.contains(it)) {
            let rows = Vec::from_iter(rows.iter().copied().filter(|it| options.rows.contains(it)));
            if !rows.is_empty() {
                messages += measure(report, &binary, system, &rows, rounds)?;
            }
        }
        report.sort_rows(|row| ROWS.iter().position(|(name, _)| *name == row[0]));
        if messages > 0 {
            report.conditions.push(format!("{}, {}", machine::of_kafka(), librdkafka()?));
            let messages = number(messages as f64);
            report
                .conditions
                .push(format!("Rounds: {rounds}; {messages} messages, each read once"));
        }
        if systems.contains(&System::Java) && systems.contains(&System::Quorate) {
            judge(report, &options.rows);
        }
        if systems.contains(&System::Quorate) && options.rows.contains(&Row::Scale) {
            report.conditions.push(format!("Rounds with simulated brokers: {scale_rounds}"));
            scale::run(report, &binary, partitions, scale_rounds)?;
        }
        Ok(())
    })
}

/// Measures rows in one cluster. Returns the number of verified messages.
fn measure(
    report: &mut Report,
    binary: &Path,
    system: System,
    rows: &[Row],
    rounds: u32,
) -> Result<usize> {
    let release = Release::installed(KAFKA)?;
    let spec = match (system, rows) {
        (System::Java, _) => NodeSpec::java(&release),
        (_, [Row::Silent]) => {
            NodeSpec::quorate().properties("quorate.broker.silence.timeout.ms=1500")
        }
        _ => NodeSpec::quorate(),
    };
    let (name, is_blocked) = (SYSTEMS[system as usize], rows == [Row::Blocked]);
    let seed = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    report.add_in_dir(|report, dir| {
        let builder = ProcessCluster::builder(binary, dir).release(&release);
        let mut cluster = builder.controllers(vec![spec; 3]).format()?;
        Site::add_brokers(&mut cluster, &release)?;
        match is_blocked {
            true => firewall::start_controllers(&mut cluster)?,
            false => cluster.start_controllers()?,
        }
        let mut site = Site::start(cluster, &release)?;
        site.recover()?;
        thread::sleep(WARM_UP);
        for round in 1..=rounds {
            for &row in rows {
                let (fault_name, fault) = ROWS[row as usize];
                let delay = REST + Duration::from_millis(random.next_u64() % HEARTBEAT_MS);
                let context = || format!("{name}, {fault_name}, round {round}");
                let outage = site.lose(fault, delay).with_context(context)?;
                let mut sample = Sample::default()
                    .label("Fault", fault_name)
                    .label("Controllers", name)
                    .with("Committed, ms", ms(outage.committed))
                    .with(APPLIED, ms(outage.applied));
                for ((_, figure), wait) in CLIENTS.iter().zip(outage.waits.into_iter().flatten()) {
                    sample = sample.with(figure, ms(wait));
                }
                report.add(TABLE, round, sample);
                site.recover().with_context(context)?;
            }
        }
        if is_blocked {
            firewall::remove()?;
        }
        site.verify()
    })
}

/// Compares medians, because the two systems have independent rounds.
fn judge(report: &mut Report, rows: &[Row]) {
    let mut pairs = Vec::new();
    for (row, least) in [(Row::Kill, 20.0), (Row::Both, 10.0), (Row::Term, 1.0), (Row::Silent, 4.0)]
    {
        let figures = if row == Row::Silent { &[("ISRs", APPLIED)][..] } else { &CLIENTS };
        for (client, figure) in figures.iter().filter(|_| rows.contains(&row)) {
            let (fault, _) = ROWS[row as usize];
            let [java, ours] =
                SYSTEMS.map(|it| median(report.series(TABLE, &[fault, it], figure).values()));
            let name = format!("{fault}: {client}, times shorter");
            report.targets.push(Target::new(name, Bound::AtLeast(least), [java / ours]));
            let event = match row {
                Row::Kill => "A broker is killed",
                Row::Both => "A broker and the active controller are killed",
                _ => continue,
            };
            pairs.push((format!("{event}: {client}"), [java / 1e3, ours / 1e3]));
        }
    }
    report.plots.extend((!pairs.is_empty()).then(|| Plot::Pairs {
        name: "outage".to_owned(),
        title: "Longest wait of a producer's message (median of the rounds)".to_owned(),
        series: [format!("Kafka {KAFKA} controllers"), "Quorate".to_owned()],
        pairs,
    }));
}

/// Returns the name and version of the library that kcat uses.
fn librdkafka() -> Result<String> {
    let text = stdout_of(Command::new("kcat").arg("-V"))?;
    let version = text.split_once(", librdkafka ").and_then(|(_, rest)| rest.split(' ').next());
    Ok(format!("librdkafka {}", version.context("kcat -V does not name librdkafka")?))
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
