//! `cargo xtask partitions`: the memory of three controllers that hold a million partitions.

mod files;

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, TIMEOUT, wait_for};

use self::files::Fencings;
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

/// Creates the partitions, fences a broker, takes snapshots and restarts a controller.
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
        wait_for("the session to expire", TIMEOUT, || {
            load.cluster.check()?;
            thread::sleep(Duration::from_millis(500));
            fencings.update(&log_dir)?;
            Ok(fencings.found.first().map(|(id, offset)| format!("broker {id} at offset {offset}")))
        })
    })?;
    let verify = |path: PathBuf| {
        let affected = files::check_snapshot(&path, options.count, FENCED)?;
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
