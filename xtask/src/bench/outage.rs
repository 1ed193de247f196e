//! The delay that clients see when a broker is lost, under Quorate and Java controllers.

mod figures;
mod firewall;
mod librdkafka;
mod reads;
mod scale;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use quorate_system_tests::outage::{Fault, Setup, Site};
use quorate_system_tests::random::Random;
use quorate_system_tests::size::Size;
use quorate_testkit::{NodeSpec, ProcessCluster, Release};

pub(super) use self::figures::STAGES;
use super::controller::JVM;
use super::harness::{self, Earlier, KAFKA, Output, Report, machine, ms, number};
use crate::confine;
use crate::load::count;

/// Flags of `cargo xtask bench outage`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one small round of Quorate alone, in every row but `heap`.
    #[arg(long, conflicts_with_all = ["systems", "rounds", "other_rounds", "scale_rounds", "partitions"])]
    quick: bool,
    /// Give real brokers 12 partitions and 8 idle connections, instead of 3,000 and 4,000.
    #[arg(long)]
    small: bool,
    /// Keep the brokers' data on disk, use a current librdkafka, and time each killed broker's return.
    #[arg(long)]
    disk: bool,
    /// The controllers to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',')]
    #[arg(default_values = ["quorate", "java"])]
    systems: Vec<System>,
    /// The rows to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',')]
    #[arg(default_value = "kill,tuned,heap,both,term,silent,blocked,scale,reads")]
    #[arg(default_value_if("disk", "true", "kill,term"))]
    rows: Vec<Row>,
    /// The number of rounds in the rows `kill` and `tuned`, and in all with `--disk`.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The number of rounds in the other rows that lose a real broker.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    other_rounds: u32,
    /// The number of rounds in the row `scale`.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    scale_rounds: u32,
    /// The number of partitions in the row `scale`.
    #[arg(long, default_value_t = 1_000_000, value_parser = count(100))]
    partitions: usize,
    /// The time between two messages of each producer.
    #[arg(long, default_value_t = 25, value_parser = value_parser!(u64).range(1..=75))]
    pause_ms: u64,
    /// More JVM options for the brokers.
    #[arg(long, value_name = "OPTIONS", default_value = "", allow_hyphen_values = true)]
    broker_opts: String,
    /// Take the rows that this run does not measure from the `--json` file of an earlier run.
    #[arg(long, value_name = "FILE")]
    merge: Vec<PathBuf>,
    #[command(flatten)]
    measured: harness::Measured,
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
    /// The same, with replica.fetch.backoff.ms=100 and replica.fetch.wait.max.ms=100.
    Tuned,
    /// Quorate alone: SIGKILL of a broker with a fully touched heap of 6 GiB.
    Heap,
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
    /// No fault: how often a client reads a config without its own change.
    Reads,
}

/// The name and the fault of each row that loses a real broker.
const ROWS: [(&str, Fault); 7] = [
    ("kill -9", Fault::Kill),
    ("kill -9, tuned brokers", Fault::Kill),
    ("kill -9, 6 GiB heap", Fault::Kill),
    ("kill -9, with the active controller", Fault::KillWithController),
    ("SIGTERM", Fault::Terminate),
    ("SIGSTOP, silence timeout 1.5 s on Quorate", Fault::Pause),
    ("kill -9, probes blocked", Fault::Kill),
];

/// The rows that share their brokers.
const CLUSTERS: [&[Row]; 2] =
    [&[Row::Kill, Row::Heap, Row::Both, Row::Term, Row::Silent, Row::Blocked], &[Row::Tuned]];

/// The name of the report with `--disk`.
pub(super) const ON_DISK: &str = "outage-on-disk";
/// With the default of 300 s, few returns would meet an election in their first seconds.
const FREQUENT_ELECTIONS: &str = "leader.imbalance.check.interval.seconds=5";

const TUNED: &str = "replica.fetch.backoff.ms=100\nreplica.fetch.wait.max.ms=100";
/// The heap of Kafka's start script.
const HEAP: &str = "-Xms1g -Xmx1g";
const LARGE_HEAP: &str = "-Xms6g -Xmx6g -XX:+AlwaysPreTouch";
/// The lost broker never lives long enough to gain from the optimizing compiler.
const QUICK_START: &str = "-XX:TieredStopAtLevel=1";

/// Kafka's default for `broker.heartbeat.interval.ms`.
const HEARTBEAT_MS: usize = 2000;
/// The least time between a recovery and the next fault, in which every broker sends a heartbeat.
const REST: Duration = Duration::from_secs(2);
/// The time in which new brokers and clients compile their request handling.
const WARM_UP: Duration = Duration::from_secs(10);
/// The environment variable that gives the confined process its `quorate`.
const CONFINED: &str = "QUORATE_CONFINED_BINARY";

pub(crate) fn run(options: &Options) -> Result<String> {
    // The confined process cannot download it.
    let librdkafka = options.disk.then(librdkafka::current).transpose()?;
    let Some(binary) = env::var_os(CONFINED).map(PathBuf::from) else {
        let binary = options.measured.binary("bench outage", options.quick)?;
        let mut command = confine::network_only(&env::current_exe()?);
        let error = command.args(env::args_os().skip(1)).env(CONFINED, binary).exec();
        return Err(error).context("cannot start unshare: install util-linux");
    };
    let (systems, scale_rounds, partitions) = match options.quick {
        true => (&[System::Quorate][..], 1, 2000),
        false => (&options.systems[..], options.scale_rounds, options.partitions),
    };
    let earlier = options.merge.iter().map(|it| Earlier::read(it)).collect::<Result<Vec<_>>>()?;
    let size = if options.quick || options.small { Size::SMALL } else { Size::REAL };
    let pause = Duration::from_millis(options.pause_ms);
    let setup = Setup { size, pause, is_on_disk: options.disk, librdkafka };
    harness::run(if options.disk { ON_DISK } else { "outage" }, &options.output, |report| {
        let mut bench = Bench { options, binary, setup, messages: 0, failures: Vec::new() };
        if options.rows.iter().any(|row| *row != Row::Scale) {
            let client = librdkafka::version(bench.setup.librdkafka.as_deref())?;
            report.conditions.push(format!("{}, {client}", machine::of_kafka()));
        }
        for rows in CLUSTERS {
            bench.measure_rows(report, systems, rows);
        }
        if bench.messages > 0 {
            let [partitions, connections, messages] =
                [size.partitions, size.connections, bench.messages].map(|it| number(it as f64));
            let [most, others] = [Row::Kill, Row::Both].map(|it| bench.rounds(System::Quorate, it));
            let rounds = match most == others {
                true => most.to_string(),
                false => format!("{most} for `kill` and `tuned`, otherwise {others}"),
            };
            report.conditions.push(format!(
                "{partitions} partitions and {connections} idle connections per broker, with data \
                 {}. {} messages a second. Rounds: {rounds}; {messages} messages, each read once",
                if options.disk { "on disk" } else { "in memory" },
                2000 / options.pause_ms
            ));
        }
        if systems.contains(&System::Quorate) && options.rows.contains(&Row::Scale) {
            report.conditions.push(format!("Rounds with simulated brokers: {scale_rounds}"));
            bench.check("scale", scale::run(report, &bench.binary, partitions, scale_rounds));
        }
        for &system in systems.iter().filter(|_| options.rows.contains(&Row::Reads)) {
            // A failed row keeps its directory.
            report.dir.set_extension(bench.failures.len().to_string());
            bench.check("reads", reads::run(report, &bench.binary, system, options.quick));
        }
        earlier.into_iter().for_each(|earlier| report.merge(earlier));
        report.sort_rows(|row| {
            let fault = ROWS.iter().position(|(name, _)| *name == row[0]);
            (fault.unwrap_or(ROWS.len()), row.contains(&SYSTEMS[System::Java as usize]))
        });
        figures::judge(report, options.disk);
        reads::judge(report);
        ensure!(bench.failures.is_empty(), "{}", bench.failures.join("; "));
        Ok(())
    })
}

struct Bench<'a> {
    options: &'a Options,
    binary: PathBuf,
    setup: Setup,
    /// The number of verified messages.
    messages: usize,
    failures: Vec<String>,
}

impl Bench<'_> {
    /// Notes a failure, which ends the run only after the other rows.
    fn check<T>(&mut self, what: &str, result: Result<T>) -> Option<T> {
        if let Err(error) = &result {
            println!("bench outage: {what} failed: {error:#}");
            self.failures.push(format!("{what}: {error:#}"));
        }
        result.ok()
    }

    fn rounds(&self, system: System, row: Row) -> u32 {
        match row {
            Row::Heap | Row::Blocked if system == System::Java => 0,
            _ if self.options.quick => u32::from(row != Row::Heap),
            _ if self.options.disk => self.options.rounds,
            Row::Kill | Row::Tuned => self.options.rounds,
            _ => self.options.other_rounds,
        }
    }

    /// Measures rows with the same brokers. The row after a failure gets a new cluster.
    fn measure_rows(&mut self, report: &mut Report, systems: &[System], rows: &[Row]) {
        let mut site = None;
        for &system in systems {
            // The next row can keep the controllers of the previous one.
            let mut is_plain = false;
            for &row in rows {
                if !self.options.rows.contains(&row) || self.rounds(system, row) == 0 {
                    continue;
                }
                let was_plain = is_plain;
                is_plain = system == System::Java || !matches!(row, Row::Silent | Row::Blocked);
                let result = self.measure(report, site, system, row, !(was_plain && is_plain));
                let name = format!("{}, {}", ROWS[row as usize].0, SYSTEMS[system as usize]);
                site = self.check(&name, result);
            }
        }
        if let Some(site) = site {
            let dir = site.cluster.dir().to_owned();
            let result = site.verify().and_then(|it| Ok(fs::remove_dir_all(&dir).map(|()| it)?));
            self.messages +=
                self.check(&format!("verifying {}", dir.display()), result).unwrap_or(0);
        }
    }

    fn measure(
        &self,
        report: &mut Report,
        site: Option<Site>,
        system: System,
        row: Row,
        needs_switch: bool,
    ) -> Result<Site> {
        let (release, mut start) = (Release::installed(KAFKA)?, Instant::now());
        let elections = if self.options.disk { FREQUENT_ELECTIONS } else { "" };
        let controller = controller(&release, system, row).properties(elections);
        let broker = Site::broker(&release).properties(if row == Row::Tuned { TUNED } else { "" });
        let broker = broker.kafka_opts(JVM).kafka_opts(HEAP).kafka_opts(&self.options.broker_opts);
        let victim = broker.clone().kafka_opts(QUICK_START);
        let victim = victim.kafka_opts(if row == Row::Heap { LARGE_HEAP } else { "" });
        // Real brokers do not take the CPU from the controllers, or from another broker's exit.
        let survivor = broker.within(Command::new("nice").args(["-n", "5"]));
        let needs_switch = (needs_switch && site.is_some()) || row == Row::Blocked;
        let mut rest = if site.is_none() { WARM_UP } else { REST };
        let mut site = site.map(Ok).unwrap_or_else(|| {
            let dir = report.dir.with_extension(self.failures.len().to_string());
            println!("bench outage: starting a cluster in {}", dir.display());
            let builder = ProcessCluster::builder(&self.binary, &dir).release(&release);
            let cluster = builder.controllers(vec![controller.clone(); 3]).format()?;
            Site::start(cluster, &release, &self.setup, &survivor, &victim)
        })?;
        if row == Row::Blocked {
            firewall::add(&site.cluster)?;
        }
        if needs_switch {
            site.switch_controllers(&controller)?;
        }
        let mut random = Random::new(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
        for round in 1..=self.rounds(system, row) {
            let context = format!("round {round}, see {}", site.cluster.dir().display());
            let has_probes = system == System::Quorate && row != Row::Blocked;
            site.prepare(&victim, has_probes).context(context.clone())?;
            println!("bench outage: ready for round {round} after {:.0?}", start.elapsed());
            let delay = rest + Duration::from_millis(random.below(HEARTBEAT_MS) as u64);
            let outage = site.lose(ROWS[row as usize].1, delay).context(context.clone())?;
            figures::add(report, system, row, round, &outage);
            if self.options.disk && row == Row::Kill {
                let comeback = site.bring_back(&victim).context(context)?;
                figures::add_return(report, system, round, &comeback);
            }
            report.save()?;
            (start, rest) = (Instant::now(), REST);
        }
        if row == Row::Blocked {
            firewall::remove()?;
        }
        Ok(site)
    }
}

fn controller(release: &Release, system: System, row: Row) -> NodeSpec {
    match (system, row) {
        (System::Java, _) => NodeSpec::java(release).kafka_opts(JVM).kafka_opts(HEAP),
        (_, Row::Silent) => {
            NodeSpec::quorate().properties("quorate.broker.silence.timeout.ms=1500")
        }
        _ => NodeSpec::quorate(),
    }
}
