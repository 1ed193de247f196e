//! `cargo xtask chaos`: real brokers and clients under a random mix of all faults.
//!
//! A confined process starts the [`site`]. Each round injects up to three overlapping [`faults`]
//! from the [`schedule`], ends them, and waits until every node and partition has recovered. The
//! clients never pause, and everything that they were promised is checked at the end. Meanwhile,
//! [`plans`] move their partitions.

mod faults;
mod plans;
mod plant;
mod replicas;
mod schedule;
mod settle;
mod site;

use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use quorate_testkit::kafka::VERSIONS;

use self::faults::Injector;
use self::schedule::Schedule;
use self::site::Site;
use crate::case::{Case, Stage};
use crate::confine::{self, Confined, Users};
use crate::size::Size;

/// Brokers of 4.3 and 4.4 can commit a transaction in only some of its partitions, with any
/// controller (KAFKA-20734).
const KAFKA: &str = VERSIONS[1];

pub(crate) const CASES: &[Confined] = &[("chaos", run)];

/// The files through which the confined process gets its flags and returns its summary.
const FLAGS_FILE: &str = "flags.json";
const SUMMARY_FILE: &str = "summary.txt";

/// A run of at least this many seconds must include every kind of fault.
const LONG_RUN_SECONDS: u64 = 3000;

/// The limit for the start, the last round and the final checks together.
const OVERTIME: Duration = Duration::from_secs(3600);

/// Flags of `cargo xtask chaos`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// How long to inject faults. From 3000 on, the run must include every kind of fault.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    #[arg(default_value = "3600", default_value_if("plant", "true", "30"))]
    duration: u64,
    /// The seed of the faults. Process timing is not reproducible [default: from the clock]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// End with an unclean election, and pass only if the lost messages are reported.
    #[arg(long)]
    plant: bool,
    /// Inject nine kinds of fault once each, briefly, into a small cluster.
    #[arg(long, conflicts_with = "duration")]
    quick: bool,
    /// End as soon as every kind of fault has taken effect.
    #[arg(long, conflicts_with_all = ["duration", "plant", "quick"])]
    each_kind: bool,
}

pub(crate) fn case(Options { duration, seed, plant, quick, each_kind }: Options) -> Case {
    let duration = (!quick).then_some(duration);
    Case::with_kafka(if plant { "chaos::plant" } else { "chaos" }, KAFKA, move |stage, _| {
        let seed = seed.unwrap_or(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
        println!("chaos: seed {seed}");
        fs::write(
            stage.dir.join(FLAGS_FILE),
            serde_json::to_vec(&(duration, seed, plant, each_kind))?,
        )?;
        let limit = Duration::from_secs(duration.unwrap_or(0)) + OVERTIME;
        confine::run_within(limit, "chaos", stage, Users::OnlyRoot)
            .with_context(|| format!("seed {seed}"))?;
        Ok(format!("seed {seed}, {}", fs::read_to_string(stage.dir.join(SUMMARY_FILE))?))
    })
}

fn run(stage: &Stage) -> Result<()> {
    let flags = fs::read(stage.binary.with_file_name(FLAGS_FILE))?;
    let (duration, seed, is_planted, each_kind): (Option<u64>, u64, bool, bool) =
        serde_json::from_slice(&flags)?;
    let size = if duration.is_none() || is_planted { Size::SMALL } else { Size::REAL };
    // The planted election needs a broker that has every partition.
    let mut site =
        stage.step_for("start", || Ok((Site::start(stage, size, !is_planted)?, String::new())))?;
    let schedule = duration.map(Duration::from_secs).map_or_else(Schedule::quick, Schedule::timed);
    let start = Instant::now();
    let counts = Injector::new(&mut site, schedule, seed).run(each_kind)?;
    let seconds = start.elapsed().as_secs();
    let summary = match is_planted {
        true => plant::run(stage, &mut site)?,
        false => {
            stage.step("plans", || site.finish_plans())?;
            if duration.is_some() {
                stage.step("settle", || site.settle())?;
            }
            format!("{} faults in {seconds} s, {}", counts.total(), site.verify(stage)?)
        }
    };
    if duration >= Some(LONG_RUN_SECONDS) {
        let missing = counts.missing();
        ensure!(missing.is_empty(), "the run had no {missing:?}");
        ensure!(site.repairs > 0, "no damaged disk needed a repair");
    }
    Ok(fs::write(stage.binary.with_file_name(SUMMARY_FILE), summary)?)
}
