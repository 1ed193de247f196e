//! `cargo xtask partitions`: the memory of three controllers that hold a million partitions.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::logs::{Log, Snapshot, decode};
use quorate_testkit::{End, NodeSpec, TIMEOUT, stdout_of, wait_for};
use quorate_wire::Uuid;
use quorate_wire::metadata::MetadataRecord;

use crate::case::{Case, LONG_FETCH_TIMEOUT, Stage};
use crate::load::{FIRST_BROKER, Load};
use crate::step::step;

const CHECK: &str = "partitions";
const FULL_COUNT: i32 = 1_000_000;
const LIMIT_MIB: u64 = 500;
/// The one of the ten brokers that stops sending heartbeats.
const FENCED: i32 = FIRST_BROKER + 9;

/// Flags of `cargo xtask partitions`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of partitions, each with three replicas.
    #[arg(long, default_value_t = FULL_COUNT, value_parser = clap::value_parser!(i32).range(1..))]
    count: i32,
    /// The number of partitions in each topic.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(1..))]
    per_topic: i32,
}

/// Creates the partitions, fences a broker, takes snapshots, restarts a controller and runs a plan.
pub(crate) fn case(options: Options) -> Case {
    Case::new(CHECK, move |stage| measure(&options, stage))
}

fn measure(options: &Options, stage: &Stage) -> Result<String> {
    // Only the full form has the machine to itself, and can rely on the default timeout.
    let timeout = if options.count < FULL_COUNT { LONG_FETCH_TIMEOUT } else { "" };
    let builder = stage.builder().properties(timeout);
    let mut load = Load::start(builder.controllers(vec![NodeSpec::quorate(); 3]).format()?, 10)?;
    let leader = load.leader()?;
    let log_dir = load.cluster.node(leader)?.log_dir();
    let standby = leader % 3 + 1;
    let mut run = Run { load, peak_mib: 0 };
    let mut fencings = Fencings::default();

    run.step("create topics", |load| {
        let topics = load.plan(options.count.try_into()?, options.per_topic.try_into()?);
        load.create(&topics)?;
        Ok(format!("{} topics", topics.len()))
    })?;
    let stopped_at = run.load.cluster.wait_for_leader(0)?.high_watermark;
    let slowest = run.load.silence(FENCED)?;
    run.step("fence a broker", |load| {
        wait_for("the broker to be fenced and in no ISR", TIMEOUT, || {
            load.cluster.check()?;
            thread::sleep(Duration::from_millis(500));
            fencings.update(&log_dir)?;
            let fencing = fencings.found.first().filter(|_| fencings.isrs.is_empty());
            Ok(fencing.map(|(id, offset)| format!("broker {id} at offset {offset}")))
        })
    })?;
    let verify = |snapshot: Snapshot| {
        let affected = check_snapshot(&snapshot, options.count)?;
        Ok(format!("{} partitions, {affected} with a smaller ISR", options.count))
    };
    run.step("take snapshots", |load| {
        load.snapshot(standby)?;
        verify(load.snapshot(leader)?)
    })?;
    run.step("restart a standby", |load| {
        load.cluster.end(standby, End::Kill)?;
        load.cluster.start(standby)?;
        verify(load.snapshot(standby)?)
    })?;

    run.step("run a plan", |load| {
        let controllers = ["--bootstrap-controller", &load.cluster.bootstrap()];
        let quorate = |line: &str| {
            stdout_of(Command::new(&stage.binary).args(line.split(' ')).args(controllers))
        };
        let wait = load.longest_wait(|_| {
            quorate(&format!("broker drain {FENCED} --yes"))?;
            wait_for("running moves", TIMEOUT, || {
                Ok((!quorate("moves")?.contains(" 0 running")).then_some(()))
            })?;
            quorate("moves cancel").map(drop)
        })?;
        Ok(format!("longest heartbeat wait {} ms", wait.as_millis()))
    })?;

    let slowest = slowest.max(run.load.finish()?);
    fencings.update(&log_dir)?;
    for (id, offset) in fencings.found {
        ensure!(
            id == FENCED && offset >= stopped_at,
            "live broker {id} was fenced at offset {offset}"
        );
    }
    Ok(format!(
        "{} partitions with 3 replicas, peak {} MiB resident (limit {LIMIT_MIB}), \
         slowest heartbeat {} ms, no election, no live broker fenced",
        options.count,
        run.peak_mib,
        slowest.as_millis()
    ))
}

struct Run {
    load: Load,
    peak_mib: u64,
}

impl Run {
    /// Runs a step, then checks the epoch and each controller's peak resident memory (VmHWM).
    fn step(&mut self, name: &str, work: impl FnOnce(&mut Load) -> Result<String>) -> Result<()> {
        step(CHECK, name, || {
            let summary = work(&mut self.load)?;
            self.load.cluster.wait_for_voters()?;
            self.load.check_epoch()?;
            let mut peaks = Vec::new();
            for id in self.load.cluster.running() {
                let peak = self.load.cluster.usage(id)?.peak_kib / 1024;
                ensure!(peak < LIMIT_MIB, "controller {id} reached {peak} MiB (limit {LIMIT_MIB})");
                self.peak_mib = self.peak_mib.max(peak);
                peaks.push(peak);
            }
            Ok(format!("{summary}, peaks {peaks:?} MiB"))
        })
    }
}

/// The fencing records of a log, decoded incrementally from offset 0.
#[derive(Default)]
struct Fencings {
    end: i64,
    /// The broker id and the offset of each record.
    found: Vec<(i32, i64)>,
    /// The partitions whose ISR contains [`FENCED`].
    isrs: HashSet<(Uuid, i32)>,
}

impl Fencings {
    fn update(&mut self, log_dir: &Path) -> Result<()> {
        let (log, from) = (Log::open(log_dir)?, self.end);
        ensure!(log.start <= from, "the log no longer holds offset {from}");
        for batch in log.intact_batches().filter(|batch| batch.base_offset() >= from) {
            for (offset, (record, _)) in (self.end..).zip(decode(&batch)?) {
                match record {
                    MetadataRecord::BrokerRegistrationChange(change) if change.fenced == 1 => {
                        self.found.push((change.broker_id, offset));
                    }
                    MetadataRecord::Partition(new) if new.isr.contains(&FENCED) => {
                        self.isrs.insert((new.topic_id, new.partition_id));
                    }
                    MetadataRecord::PartitionChange(change)
                        if change.isr.as_ref().is_some_and(|isr| !isr.contains(&FENCED)) =>
                    {
                        self.isrs.remove(&(change.topic_id, change.partition_id));
                    }
                    _ => {}
                }
            }
            self.end = batch.end_offset();
        }
        Ok(())
    }
}

/// Checks that a snapshot has `count` partitions with three replicas and a leader, and that exactly
/// the fenced broker is missing from the ISRs. Returns the number of that broker's replicas.
fn check_snapshot(snapshot: &Snapshot, count: i32) -> Result<usize> {
    let (mut sizes, mut affected) = (BTreeMap::new(), 0);
    for value in snapshot.values() {
        let (record, _) = MetadataRecord::decode(value?)?;
        let MetadataRecord::Partition(partition) = record else { continue };
        let size = sizes.entry(partition.topic_id).or_insert(0);
        let live = partition.replicas.iter().filter(|&&id| id != FENCED);
        ensure!(
            partition.partition_id == *size
                && partition.replicas.len() == 3
                && partition.isr.iter().eq(live)
                && partition.isr.contains(&partition.leader),
            "unexpected state with broker {FENCED} fenced: {partition:?}"
        );
        *size += 1;
        affected += usize::from(partition.replicas.contains(&FENCED));
    }
    let found: i32 = sizes.values().sum();
    ensure!(found == count, "snapshot {} has {found} partitions, expected {count}", snapshot.id);
    Ok(affected)
}
