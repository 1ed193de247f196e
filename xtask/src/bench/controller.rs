//! The controller at a million partitions: Quorate and Apache Kafka under the same load.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use quorate_testkit::{NodeSpec, Release, Signal, stdout_of};

use super::harness::{
    self, Bound, KAFKA, Output, Plot, Report, Sample, Target, best, machine, median, mib, ms,
    number, ratios,
};
use crate::load::{FIRST_BROKER, Load, count};

/// Flags of `cargo xtask bench controller`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one round of Quorate alone, with 2,000 partitions.
    #[arg(long, conflicts_with_all = ["systems", "partitions", "topics", "rounds"])]
    quick: bool,
    /// The systems to measure. Ratios use the better Java system of each round.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',')]
    #[arg(default_values = ["quorate", "java", "java-no-linger"])]
    systems: Vec<System>,
    /// The rows to measure.
    #[arg(long, value_enum, value_name = "NAMES", value_delimiter = ',')]
    #[arg(default_values = ["create", "memory", "fence", "restart", "failover", "topics"])]
    rows: Vec<Row>,
    /// The number of partitions, each with three replicas.
    #[arg(long, default_value_t = 1_000_000, value_parser = count(100))]
    partitions: usize,
    /// The number of partitions in each topic.
    #[arg(long, default_value_t = 100, value_parser = count(1))]
    per_topic: usize,
    /// The number of requests in flight in the `create` row.
    #[arg(long, default_value_t = 1, value_parser = count(1))]
    in_flight: usize,
    /// The number of CreateTopics requests in the `topics` row.
    #[arg(long, default_value_t = 100_000, value_parser = count(1))]
    topics: usize,
    /// The number of rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Also measure this `quorate`, such as the last release, and compare the two in each round.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    #[command(flatten)]
    measured: harness::Measured,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum System {
    Quorate,
    /// Apache Kafka with its default linger of 25 ms.
    Java,
    /// Apache Kafka with `controller.quorum.append.linger.ms=0`.
    JavaNoLinger,
    #[value(skip)]
    Baseline,
}

impl System {
    fn is_java(self) -> bool {
        matches!(self, System::Java | System::JavaNoLinger)
    }
}

const NAMES: [&str; 4] = ["Quorate", "Java", "Java, linger 0", "Baseline"];

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Row {
    /// Creating the partitions.
    Create,
    /// Resident and peak memory, and Java's live heap.
    Memory,
    /// Fencing one broker of ten, and the longest wait of another broker's heartbeat.
    Fence,
    /// From a start after SIGKILL to the first acknowledged write.
    Restart,
    /// From SIGKILL of the active one of three controllers to the first acknowledged write.
    Failover,
    /// CreateTopics with 64 requests in flight.
    Topics,
}

const TABLE: &str = "Controller";
const CREATE: &str = "Create partitions, s";
const FENCE: &str = "Fence one broker of ten, s";
const WAIT: &str = "Longest heartbeat wait meanwhile, ms";
const RESTART: &str = "Restart after SIGKILL, s";
const FAILOVER: &str = "Failover after SIGKILL, ms";
const HEAP: &str = "Live heap, MiB";
const RESIDENT: &str = "Resident memory, MiB";
const PEAK: &str = "Peak memory, MiB";
const RATE: &str = "CreateTopics/s";
const CPU: &str = "CPU per CreateTopics, µs";

/// A periodic leader election would add work to whichever measurement is running.
pub(super) const PROPERTIES: &str = "auto.leader.rebalance.enable=false";

/// The options of Kafka's start script, with a 4 GB heap. They override those for test JVMs. At the
/// default level, Java would log a line for every partition.
pub(super) const JVM: &str = "-Xms4g -Xmx4g -XX:-UseSerialGC -XX:+UseG1GC -XX:TieredStopAtLevel=4 \
    -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:MaxInlineLevel=15 \
    -Dorg.slf4j.simpleLogger.defaultLogLevel=warn";

pub(crate) fn run(options: &Options) -> Result<String> {
    let (systems, partitions, topics, rounds) = match options.quick {
        true => (&[System::Quorate][..], 2000, 500, 1),
        false => (&options.systems[..], options.partitions, options.topics, options.rounds),
    };
    let mut systems = systems.to_vec();
    if let Some(baseline) = &options.baseline {
        ensure!(baseline.is_file(), "--baseline {} is not a file", baseline.display());
        ensure!(systems.contains(&System::Quorate), "--baseline needs quorate in --systems");
        systems.insert(0, System::Baseline);
    }
    let has_java = systems.iter().any(|system| system.is_java());
    let release = has_java.then(|| Release::installed(KAFKA)).transpose()?;
    let binary = options.measured.binary("bench controller", options.quick)?;
    let bench = Bench { options, binary, release, partitions, topics };
    harness::run("controller", &options.output, |report| {
        report.conditions.extend(has_java.then(machine::of_kafka));
        report.conditions.push(format!(
            "{} partitions in topics of {}, 10 brokers, {} CreateTopics requests, rounds: {rounds}",
            number(partitions as f64),
            options.per_topic,
            number(topics as f64),
        ));
        for round in 1..=rounds {
            for &system in &systems {
                let name = NAMES[system as usize];
                println!("bench controller: round {round}, {name} ...");
                let sample = bench.measure(report, system).context(name)?;
                report.add(TABLE, round, sample.label("System", name));
            }
            // A system can gain or lose from the one before it.
            systems.reverse();
        }
        if options.baseline.is_some() {
            compare_with_baseline(report, rounds);
        }
        if has_java && systems.contains(&System::Quorate) {
            judge(report, &options.rows);
        }
        Ok(())
    })
}

fn compare_with_baseline(report: &mut Report, rounds: u32) {
    for figure in [CREATE, RESIDENT, PEAK, FENCE, WAIT, RESTART, FAILOVER, RATE, CPU] {
        let series = |system: System| report.series(TABLE, &[NAMES[system as usize]], figure);
        let values = ratios(&series(System::Quorate), &series(System::Baseline));
        for (round, ratio) in (1..=rounds).zip(values).filter(|(_, ratio)| ratio.is_finite()) {
            let sample = Sample::default().label("Figure", figure).with("Ratio", ratio);
            report.add("Quorate / baseline", round, sample);
        }
    }
}

fn judge(report: &mut Report, rows: &[Row]) {
    use Bound::{AtLeast, AtMost};
    let mut bars = Vec::new();
    for (row, name, figure, bound) in [
        (Row::Create, "Create partitions, times faster", CREATE, AtLeast(7.0)),
        (Row::Fence, "Fence a broker, times faster", FENCE, AtLeast(10.0)),
        (Row::Fence, "Heartbeat wait, times shorter", WAIT, AtLeast(100.0)),
        (Row::Restart, "Restart, times faster", RESTART, AtLeast(10.0)),
        (Row::Failover, "Failover, times faster", FAILOVER, AtLeast(30.0)),
        (Row::Memory, "Resident memory / Java's live heap", RESIDENT, AtMost(0.5)),
        (Row::Memory, "Peak memory / Java's live heap", PEAK, AtMost(0.75)),
        (Row::Topics, "CreateTopics, times the rate", RATE, AtLeast(4.0)),
        (Row::Topics, "CreateTopics, times less CPU", CPU, AtLeast(5.0)),
    ] {
        if !rows.contains(&row) {
            continue;
        }
        let ours = report.series(TABLE, &NAMES[..1], figure);
        let java = |figure| [1, 2].map(|index| report.series(TABLE, &[NAMES[index]], figure));
        let values = match figure {
            RESIDENT | PEAK => ratios(&ours, &best(java(HEAP), f64::min)),
            RATE => ratios(&ours, &best(java(RATE), f64::max)),
            _ => ratios(&best(java(figure), f64::min), &ours),
        };
        if row != Row::Memory && figure != WAIT && median(&values).is_finite() {
            bars.push((name.to_owned(), median(&values)));
        }
        report.targets.push(Target::new(name, bound, values));
    }
    let (name, title) = ("controller".to_owned(), format!("Quorate against Apache Kafka {KAFKA}"));
    report.plots.extend((!bars.is_empty()).then_some(Plot::Bars { name, title, bars }));
}

struct Bench<'a> {
    options: &'a Options,
    binary: PathBuf,
    release: Option<Release>,
    partitions: usize,
    topics: usize,
}

impl Bench<'_> {
    /// Takes the measurements that the chosen rows need. Each starts new controllers.
    fn measure(&self, report: &Report, system: System) -> Result<Sample> {
        let mut sample = Sample::default();
        if [Row::Create, Row::Memory, Row::Fence, Row::Restart].iter().any(|row| self.has(*row)) {
            sample =
                report.in_dir(|dir| self.single(system, dir, sample).context("one controller"))?;
        }
        if self.has(Row::Failover) {
            sample = report.in_dir(|dir| self.failover(system, dir, sample).context("failover"))?;
        }
        if self.has(Row::Topics) {
            sample =
                report.in_dir(|dir| self.create_topics(system, dir, sample).context("topics"))?;
        }
        Ok(sample)
    }

    fn has(&self, row: Row) -> bool {
        self.options.rows.contains(&row)
    }

    fn start(&self, system: System, dir: &Path, controllers: usize) -> Result<Load> {
        let release = if system.is_java() { self.release.as_ref() } else { None };
        let spec = match release {
            None => quorate(),
            Some(release) => {
                let linger = if system == System::Java { 25 } else { 0 };
                let linger = format!("controller.quorum.append.linger.ms={linger}");
                NodeSpec::java(release).kafka_opts(JVM).properties(PROPERTIES).properties(&linger)
            }
        };
        let binary = match &self.options.baseline {
            Some(baseline) if system == System::Baseline => &baseline.canonicalize()?,
            _ => &self.binary,
        };
        Load::start(binary, dir, &vec![spec; controllers], 10)
    }

    fn single(&self, system: System, dir: &Path, mut sample: Sample) -> Result<Sample> {
        let mut load = self.start(system, dir, 1)?;
        let created =
            load.fill_warm(self.partitions, self.options.per_topic, self.options.in_flight)?;
        sample = sample.with(CREATE, created.seconds).with("Its CPU time, s", created.cpu_seconds);
        if self.has(Row::Memory) {
            load.settle()?;
            sample = sample.with(RESIDENT, mib(load.cluster.usage(1)?.resident_kib));
            if system.is_java() {
                sample = sample.with(HEAP, live_heap(load.cluster.process(1)?.id())?);
            }
        }
        if self.has(Row::Fence) {
            load.settle()?;
            let fenced = load.remove_broker(FIRST_BROKER, false)?;
            ensure!(fenced.partitions > 0, "the fenced broker had no replicas");
            sample = sample
                .with(FENCE, fenced.elapsed.as_secs_f64())
                .with("Of that, until fenced, s", fenced.confirmed.as_secs_f64())
                .with("Partitions changed", fenced.partitions as f64)
                .with(WAIT, ms(fenced.longest_wait));
        }
        load.settle()?;
        let peak_kib = load.cluster.usage(1)?.peak_kib;
        if self.has(Row::Restart) {
            sample = sample.with(RESTART, load.restart()?.as_secs_f64());
        }
        // Java has no request for a snapshot. This comes last, so that it affects no other row.
        if self.has(Row::Memory) && !system.is_java() {
            if self.has(Row::Fence) {
                load.unfence(FIRST_BROKER)?;
                load.expand_isrs()?;
            }
            load.settle()?;
            load.fence_during_snapshot(1, FIRST_BROKER)?;
        }
        sample = sample.with(PEAK, mib(peak_kib.max(load.cluster.usage(1)?.peak_kib)));
        load.finish().map(|_| sample)
    }

    fn failover(&self, system: System, dir: &Path, sample: Sample) -> Result<Sample> {
        let mut load = self.start(system, dir, 3)?;
        load.fill(self.partitions, self.options.per_topic, 1)?;
        // Only the failover is measured here, so an election during the creation is accepted.
        load.first_write(Instant::now())?;
        load.cluster.wait_for_voters()?;
        load.settle()?;
        let leader = load.leader()?;
        // Ending the process would also wait until the kernel has freed its memory.
        let mut process = load.cluster.node_mut(leader)?.take_process()?;
        let start = Instant::now();
        process.signal(Signal::KILL)?;
        let elapsed = load.first_write(start)?;
        load.verify_state()?;
        load.finish().map(|_| sample.with(FAILOVER, ms(elapsed)))
    }

    fn create_topics(&self, system: System, dir: &Path, sample: Sample) -> Result<Sample> {
        let mut load = self.start(system, dir, 1)?;
        // Half as many topics warm the controller up.
        load.fill_singly(self.topics / 2, 1, 64)?;
        load.shrink_to(0)?;
        load.settle()?;
        let (cost, count) = (load.fill_singly(self.topics, 1, 64)?, self.topics as f64);
        load.verify()?;
        load.finish()?;
        Ok(sample.with(RATE, count / cost.seconds).with(CPU, cost.cpu_seconds * 1e6 / count))
    }
}

/// Specifies a Quorate controller that logs as little as Java does.
pub(super) fn quorate() -> NodeSpec {
    NodeSpec::quorate().args(&["--log", "warn"]).properties(PROPERTIES)
}

/// Returns the size of the objects that survive a full collection, in MiB.
fn live_heap(pid: u32) -> Result<f64> {
    let histogram = stdout_of(Command::new("jcmd").args([&pid.to_string(), "GC.class_histogram"]))
        .context("measuring Java's live heap needs jcmd, which is part of the JDK")?;
    let total = histogram.lines().find_map(|line| line.strip_prefix("Total"));
    let bytes = total.and_then(|total| total.split_whitespace().nth(1));
    Ok(mib(bytes.context("jcmd printed no total")?.parse::<u64>()? / 1024))
}
