//! Kills voters under load, and checks that no acknowledged record is lost.
//!
//! Three `quorate run --workload` processes append through whoever leads, and say on their stdout what became
//! of each record. *Acknowledged* is what we have read as such: a line that a killed process did not get out
//! whole does not count. With `--power-cut` the processes are a test build that keeps unsynced writes in
//! memory, so that SIGKILL loses them.
//!
//! - `rounds`: what is killed when;
//! - [`crate::damage`] and `java`: the disk faults of `--corrupt`, and its run with Apache Kafka;
//! - `output`: the lines that the processes print;
//! - `history` and `elections`: what was promised, checked as it comes in and after each kill;
//! - `disk` and `verdict`: the logs and snapshots, and what must be in them;
//! - `plant`: copies of the tree with a fault in it, which the loop has to find.

mod disk;
mod elections;
mod failure;
mod history;
mod java;
pub mod lines;
mod output;
mod plant;
mod rounds;
mod verdict;

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::binary;
use crate::faults::Injector;
use crate::random::Random;
use crate::step::target;
use failure::Found;
use plant::Plant;
use quorate_testkit::{NO_SNAPSHOTS, NodeSpec, ProcessCluster, Release};
use rounds::{Figures, Loop, NODES};

/// Flags of `cargo xtask kill-loop`.
#[derive(Args)]
pub struct Options {
    /// The number of rounds.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Simulate power loss: SIGKILL also discards unsynced writes.
    #[arg(long)]
    power_cut: bool,
    /// Take frequent snapshots and delete old segments. Checks that snapshots agree across nodes
    /// and hold the last acknowledged record of each key.
    #[arg(long, conflicts_with = "plant")]
    snapshots: bool,
    /// In each round, damage one voter's files while another lags, and await the repair.
    #[arg(long, conflicts_with_all = ["plant", "power_cut", "snapshots"])]
    corrupt: bool,
    /// Delete quorum-state before every start, and stop nodes with SIGTERM in half of the rounds.
    #[arg(long, conflicts_with_all = ["corrupt", "plant"])]
    delete_quorum_state: bool,
    /// List the voters in controller.quorum.voters.
    #[arg(long = "static", conflicts_with = "corrupt")]
    is_static: bool,
    /// Run one voter instead of three.
    #[arg(long, conflicts_with_all = ["corrupt", "plant", "snapshots"])]
    sole_voter: bool,
    /// Run this Apache Kafka release on the directories at the end, and then Quorate again. With
    /// --corrupt: repair from a leader that runs it, and check that it refuses a directory under
    /// repair and causes no false alarm.
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["plant", "power_cut", "snapshots"])]
    kafka: Option<String>,
    /// The random seed for victims and pauses. Process timing is not reproducible.
    #[arg(long)]
    seed: Option<u64>,
    /// Build with this fault, simulate power loss, and expect the check to detect it.
    #[arg(long, value_name = "NAME")]
    plant: Option<Plant>,
    /// Keep directories and logs after a successful run.
    #[arg(long)]
    keep: bool,
}

impl Options {
    /// The check's name in its last line.
    pub fn name(&self) -> String {
        let name = match self.plant {
            Some(plant) => format!("kill-loop plant {plant}"),
            None if self.power_cut => "kill-loop power-cut".to_owned(),
            None if self.corrupt && self.kafka.is_some() => "kill-loop corrupt kafka".to_owned(),
            None if self.corrupt => "kill-loop corrupt".to_owned(),
            None => "kill-loop".to_owned(),
        };
        let flags = [
            (self.snapshots, " snapshots"),
            (self.delete_quorum_state, " delete-quorum-state"),
            (self.is_static, " static"),
            (self.sole_voter, " sole-voter"),
        ];
        flags.into_iter().filter(|(is_set, _)| *is_set).fold(name, |name, (_, word)| name + word)
    }
}

/// Small, so that segments roll every few seconds.
const SEGMENT_BYTES: u32 = 128 << 10;

/// So small that a node that is down for a second finds its place in the log gone.
const SMALL_SNAPSHOTS: &str = "internal.metadata.log.segment.bytes=32768\n\
                               metadata.log.max.record.bytes.between.snapshots=100000\n\
                               metadata.max.retention.bytes=200000\n\
                               controller.quorum.fetch.snapshot.max.bytes=16384\n";

/// Builds, runs the rounds, judges, and cleans up if all is well.
pub fn run(options: &Options) -> Result<String> {
    let binary = match options.plant {
        Some(plant) => plant::build(plant)?,
        None if options.power_cut => binary::power_cut("kill-loop")?,
        None => binary::release("kill-loop")?,
    };
    let seed = options.seed.unwrap_or_else(clock_seed);
    let dir = target().join("kill-loop").join(format!("{}-{seed}", std::process::id()));
    println!("kill-loop: seed {seed}, directories and logs in {}", dir.display());
    if let Some(version) = options.kafka.as_ref().filter(|_| options.corrupt) {
        let figures = java::run(&binary, &dir, version, options.rounds, seed)?;
        clean_up(&dir, options.keep)?;
        return Ok(figures);
    }
    let mut rounds_done = 0;
    let result = judge(options, &binary, seed, &dir, &mut rounds_done);
    let keep = options.keep || (result.is_err() && options.plant.is_none());
    match (options.plant, result) {
        (None, Ok(figures)) => {
            clean_up(&dir, keep)?;
            Ok(figures.to_string())
        }
        (None, Err(error)) => {
            bail!("round {}: {error:#}; seed {seed}, see {}", rounds_done + 1, dir.display())
        }
        (Some(_), Err(error)) => {
            let found: Found = error.downcast()?;
            // A busy machine causes these too.
            if ["progress", "settle"].contains(&found.check) {
                bail!("a timeout is no detection: {found}; seed {seed}, see {}", dir.display());
            }
            println!("kill-loop: {found}");
            clean_up(&dir, keep)?;
            Ok(format!("caught in round {} by {}", rounds_done + 1, found.check))
        }
        (Some(_), Ok(figures)) => {
            bail!("not caught: {figures}; seed {seed}, see {}", dir.display())
        }
    }
}

fn judge(
    options: &Options,
    binary: &Path,
    seed: u64,
    dir: &Path,
    rounds_done: &mut u32,
) -> Result<Figures> {
    let properties = match options.snapshots {
        _ if options.corrupt => rounds::corrupt::PROPERTIES.to_owned(),
        // Kafka logs an error for a small segment size.
        _ if options.kafka.is_some() => String::new(),
        true => SMALL_SNAPSHOTS.to_owned(),
        false => format!("internal.metadata.log.segment.bytes={SEGMENT_BYTES}\n"),
    };
    let kafka = options.kafka.as_deref().map(Release::installed).transpose()?;
    let mut builder = ProcessCluster::builder(binary, dir)
        .controllers(vec![NodeSpec::quorate(); if options.sole_voter { 1 } else { NODES }])
        .static_voters(options.is_static)
        .properties(NO_SNAPSHOTS)
        .properties(&properties);
    if let Some(release) = &kafka {
        builder = builder.release(release);
    }
    let mut random = Random::new(seed);
    let mut looping = Loop::start(builder.format()?, random.fork(), options)?;
    let mut faults = Injector::new("kill-loop", &mut looping, random);
    for round in 1..=options.rounds {
        match options.corrupt {
            true => rounds::corrupt::round(&mut faults, round, options.rounds)?,
            false => rounds::round(&mut faults, round, options.rounds)?,
        }
        *rounds_done = round;
    }
    looping.finish(kafka.as_ref())
}

fn clean_up(dir: &PathBuf, keep: bool) -> Result<()> {
    if !keep {
        std::fs::remove_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    Ok(())
}

/// Another seed for each run.
fn clock_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::from(now.subsec_nanos()) ^ (now.as_secs() << 20)
}
