//! `cargo xtask partitions`: the memory of three controllers that hold a million partitions.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::logs::Snapshot;
use quorate_testkit::{End, NodeSpec, TIMEOUT, stdout_of, wait_for};
use quorate_wire::metadata::MetadataRecord;

use crate::brokers::requests::configure_broker;
use crate::case::{Case, LONG_FETCH_TIMEOUT, Stage};
use crate::interop::history::Image;
use crate::load::{FIRST_BROKER, Load, count};

const FULL_COUNT: usize = 1_000_000;
const LIMIT_MIB: u64 = 500;
/// The one of the ten brokers that stops sending heartbeats.
const FENCED: i32 = FIRST_BROKER + 9;

/// Flags of `cargo xtask partitions`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of partitions, each with three replicas.
    #[arg(long, default_value_t = FULL_COUNT, value_parser = count(1))]
    count: usize,
    /// The number of partitions in each topic.
    #[arg(long, default_value_t = 100, value_parser = count(1))]
    per_topic: usize,
}

/// Creates the partitions, fences a broker, takes snapshots, restarts a controller and runs a plan.
pub(crate) fn case(options: Options) -> Case {
    Case::new("partitions", move |stage| measure(&options, stage))
}

fn measure(options: &Options, stage: &Stage) -> Result<String> {
    // Only the full form has the machine to itself, and can rely on the default timeout.
    let timeout = if options.count < FULL_COUNT { LONG_FETCH_TIMEOUT } else { "" };
    let controllers = vec![NodeSpec::quorate().properties(timeout); 3];
    let mut load = Load::start(&stage.binary, &stage.dir, &controllers, 10)?;
    // A fetch from offset 0 would later get a snapshot, which could hide a fencing.
    load.catch_up()?;
    let leader = load.leader()?;
    let standby = leader % 3 + 1;
    let mut run = Run { stage, load, peak_mib: 0 };
    let mut slowest = Duration::ZERO;

    run.step("create topics", |load| {
        load.fill(options.count, options.per_topic, 1)?;
        Ok(format!("{} topics", options.count.div_ceil(options.per_topic)))
    })?;
    run.step("fence a broker", |load| {
        slowest = load.expire_broker(FENCED)?;
        Ok(format!("broker {FENCED}"))
    })?;
    run.step("give a verdict", |load| {
        let mut doctor = Command::new(&stage.binary);
        doctor.args(["doctor", "--timeout=0", "--bootstrap-controller", &load.cluster.bootstrap()]);
        let wait = load.longest_wait(|load| {
            // After a change, the controller counts all partitions again.
            configure_broker(&load.cluster, FIRST_BROKER, "log.retention.ms", Some("1000"))?;
            wait_for("doctor to count the missing copies", TIMEOUT, || {
                let printed =
                    String::from_utf8(quorate_testkit::run(&mut doctor, TIMEOUT)?.stdout)?;
                Ok(printed.contains("lack a copy").then_some(()))
            })
        })?;
        Ok(format!("longest heartbeat wait {} ms", wait.as_millis()))
    })?;
    let verify = |snapshot| check_snapshot(&snapshot, options.count);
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

    run.load.catch_up()?;
    let slowest = slowest.max(run.load.finish()?);
    Ok(format!(
        "{} partitions with 3 replicas, peak {} MiB resident (limit {LIMIT_MIB}), \
         slowest heartbeat {} ms, no election, no live broker fenced",
        options.count,
        run.peak_mib,
        slowest.as_millis()
    ))
}

struct Run<'a> {
    stage: &'a Stage,
    load: Load,
    peak_mib: u64,
}

impl Run<'_> {
    /// Runs a step, then checks the epoch and each controller's peak resident memory (VmHWM).
    fn step(&mut self, name: &str, work: impl FnOnce(&mut Load) -> Result<String>) -> Result<()> {
        self.stage.step(name, || {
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

/// Checks a snapshot's partitions. Each ISR must also keep the order of the replicas.
fn check_snapshot(snapshot: &Snapshot, count: usize) -> Result<String> {
    let mut image = Image::default();
    for (offset, value) in (0..).zip(snapshot.values()) {
        image.replay(offset, MetadataRecord::decode(value?)?.0)?;
    }
    let affected = image.check_partitions(count, Some(FENCED))?;
    for partition in image.partitions.values() {
        let live = partition.replicas.iter().filter(|&&id| id != FENCED);
        ensure!(partition.isr.iter().eq(live), "the ISR is out of order: {partition:?}");
    }
    Ok(format!("{count} partitions, {affected} with a smaller ISR"))
}
