//! `cargo xtask half-dead`: voters and real brokers that are neither healthy nor dead.
//!
//! `table` checks that every fault that clients or ISRs show is reported. `failover` checks that
//! the controller fences a stalled broker, and no healthy one. `stops` stops a
//! broker while another one is stalled, or will be busy. `knowledge` checks that decisions use what
//! `doctor` has found. `pairs` draws two overlapping faults from the table, and judges what `doctor` and `can-stop` say.

mod failover;
mod knowledge;
mod pairs;
mod site;
mod stops;
mod table;

use clap::Args;
use quorate_testkit::kafka::VERSIONS;

use self::table::Victim;
use crate::binary;
use crate::case::Case;
use crate::confine::{self, Confined, Users};

const KAFKA: &str = VERSIONS[0];

pub(crate) const CASES: &[Confined] = &[
    ("short", table::short),
    ("leading-voter", |stage| table::column(stage, Victim::LeadingVoter)),
    ("following-voter", |stage| table::column(stage, Victim::FollowingVoter)),
    ("leading-broker", |stage| table::column(stage, Victim::LeadingBroker)),
    ("following-broker", |stage| table::column(stage, Victim::FollowingBroker)),
    ("failover", failover::under_quorate),
    ("no-failover", failover::under_java),
    ("stalled-copy", stops::beside_a_stalled_broker),
    ("broken-link", knowledge::broken_link),
    ("stalled-drain", knowledge::stalled_drain),
    ("failed-disk", knowledge::failed_disk),
    ("busy-broker", stops::busy_under_quorate),
    ("busy-broker-java", stops::busy_under_java),
    ("no-false-alarm", failover::no_false_alarm),
    (pairs::NAME, pairs::run),
];

/// Flags of `cargo xtask half-dead`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only these cases.
    #[arg(value_parser = CASES.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    cases: Vec<String>,
    /// The first seed of `pairs`. Process timing is not reproducible.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// The number of seeds that `pairs` runs.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let is_selected =
        |name: &&str| options.cases.is_empty() || options.cases.iter().any(|case| case == name);
    let cases = CASES.iter().map(|(name, _)| *name).filter(is_selected).map(|name| {
        let seeds = options.seed..options.seed.saturating_add(options.count);
        Case::with_kafka(&format!("half-dead::{name}"), KAFKA, move |stage, _| {
            if name == pairs::NAME {
                return pairs::run_seeds(stage, seeds.clone());
            }
            confine::run(name, stage, Users::OnlyRoot).map(|()| "every step passed".to_owned())
        })
    });
    cases.map(|case| case.built_by(binary::debug)).collect()
}
