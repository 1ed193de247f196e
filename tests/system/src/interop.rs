//! Quorate with Apache Kafka's controllers, brokers and tools.
//!
//! A process that stops without being told to fails the case, whatever the case is about.

mod admin;
pub mod audit;
mod brokers;
mod creation;
mod dump_log;
mod eligibility;
mod empty_replica;
mod founder;
pub(crate) mod history;
mod inherit;
mod inspect;
mod migrate;
mod mixed;
mod moves;
mod mutations;
mod reassignment;
mod resize;
mod security;
mod slow_link;
mod snapshots;
mod spares;
mod target;
mod tools;
mod voters;

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Subcommand;
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{ProcessCluster, Release};

pub use self::moves::upgrade::upgrade_during_plans;
use crate::case::{Case, Stage};

/// The newest and the oldest supported release.
const BROKER_VERSIONS: [&str; 2] = [VERSIONS[0], VERSIONS[VERSIONS.len() - 1]];

/// Flags of `cargo xtask interop`.
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "only clap creates the options")]
pub(crate) enum Options {
    /// Three brokers under load, while they are rolled and the active controller is killed.
    Brokers(brokers::Options),
    /// Kafka's command-line tools, and bad input, against a Quorate leader.
    Tools(tools::Options),
    /// Partition leaders after a lost log directory, and after a kill of every process.
    Eligibility,
    /// An empty replica that a Java controller has left in the ELR is not elected.
    EmptyReplica,
    /// `quorate broker demote` and `promote`, under load and with a Java voter.
    Demotion,
    /// A rolling restart that only `quorate broker can-stop --wait` paces.
    CanStop,
    /// `quorate topic elect` brings offline partitions back, under Quorate and Java.
    Elect,
    /// A reassignment below the minimum ISR keeps its acks=1 messages.
    Reassignment,
    /// Plans of moves: under load and faults, under a Java successor, and their rate.
    Moves(moves::Options),
    /// Quorate takes over a cluster from a Java controller, and hands it back.
    Inherit(inherit::Options),
    /// `quorate metadata` and `quorate migrate check` against a running Java controller.
    Inspect(inspect::Options),
    /// The migration runbook under load. Without flags, covers every release and kind of quorum.
    Migrate(migrate::Options),
    /// A rolling upgrade of brokers under Quorate controllers, and then of metadata.version.
    Upgrade,
    /// A Kafka 3.9 cluster leaves ZooKeeper, switches to Quorate and back, and upgrades its brokers.
    Zookeeper,
    /// A Quorate voter that never campaigns among Java controllers, with a broker attached.
    Follow(mixed::Options),
    /// A Quorate leader with Java followers, and leader changes in both directions.
    Lead(mixed::LeadOptions),
    /// Mutual TLS with each store type, and each SASL mechanism, in a mixed quorum with a broker.
    Security(security::Options),
    /// Snapshot transfers between Java and Quorate nodes, in both directions.
    Snapshots(snapshots::Options),
    /// Spares replace dead voters under a broker, and a Java voter leads in the middle of a swap.
    Spares,
    /// A reassignment target in a log and a snapshot for Java, and its end under a Java leader.
    Target(target::Options),
    /// Voter changes of each implementation under a leader of the other.
    Voters(voters::Options),
    /// Empty Quorate voters create a cluster with empty Java voters, or say why they cannot.
    Creation,
    /// A static quorum with a Java voter grows and shrinks.
    Resize,
    /// A wiped voter that is formatted as a new cluster stops neither the quorum nor a broker.
    Founder,
    /// Mutated frames against a quorum of Quorate nodes.
    Mutations(mutations::Options),
    /// A Quorate voter catches up from a Java leader over a link of 250 kB/s.
    SlowLink(slow_link::Options),
}

pub(crate) fn cases(options: Options) -> Vec<Case> {
    match options {
        Options::Brokers(options) => brokers::cases(&options),
        Options::Tools(options) => tools::cases(&options),
        Options::Reassignment => vec![reassignment::case()],
        Options::Demotion => brokers::demotion::cases(),
        Options::Elect => brokers::elect::cases(),
        Options::CanStop => brokers::can_stop::cases(),
        Options::Moves(options) => moves::cases(&options),
        Options::Inherit(options) => inherit::cases(&options),
        Options::Inspect(options) => inspect::cases(&options),
        Options::Migrate(options) => migrate::cases(&options),
        Options::Follow(options) => mixed::follow_cases(&options),
        Options::Lead(options) => mixed::lead_cases(&options),
        Options::Security(options) => security::cases(&options),
        Options::Snapshots(options) => snapshots::cases(&options),
        Options::Creation => creation::cases(),
        Options::Resize => resize::cases(),
        Options::Founder => founder::cases(),
        Options::Spares => spares::cases(),
        Options::Target(options) => target::cases(&options),
        Options::Voters(options) => voters::cases(&options),
        Options::SlowLink(options) => slow_link::cases(&options),
        Options::Eligibility => vec![eligibility::case()],
        Options::EmptyReplica => vec![empty_replica::case()],
        Options::Zookeeper => vec![migrate::zookeeper::case()],
        Options::Upgrade => vec![brokers::upgrade::case()],
        Options::Mutations(options) => vec![mutations::case(options)],
    }
}

/// Returns one case for each Kafka release.
fn per_release(
    name: &str,
    versions: &[String],
    work: impl Fn(&Stage, &Release) -> Result<String> + Copy + Send + 'static,
) -> Vec<Case> {
    versions.iter().map(|version| Case::with_kafka(name, version, work)).collect()
}

/// The kind of quorum, as the name of a case has it.
fn quorum_kind(is_static: bool) -> &'static str {
    if is_static { "static" } else { "dynamic" }
}

/// What Java calls an error, each kind once: no reason to fail, and good to know.
fn say_errors(check: &str, quorum: &ProcessCluster) -> Result<()> {
    let errors = quorum.java_errors()?;
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    for line in &errors {
        let text = line.split_once("ERROR ").map_or(line.as_str(), |(_, text)| text);
        let kind = text.chars().filter(|c| !c.is_ascii_digit()).take(110).collect();
        *kinds.entry(kind).or_default() += 1;
    }
    println!("{check}: {} lines of errors in Java's logs", errors.len());
    for (kind, count) in kinds {
        println!("  {count} {kind}");
    }
    Ok(())
}
