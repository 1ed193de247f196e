//! `cargo xtask doctor`: stages each cause with real processes, and checks the diagnosis.
//!
//! Each case runs in namespaces in which only its own addresses can be reached and
//! only `localhost` resolves.

mod agreement;
mod brokers;
mod disagreements;
mod logs;
mod network;
mod nodes;
mod quorum;
mod registrations;
mod security;
mod settings;

use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use quorate_testkit::stdout_of;

use crate::binary;
use crate::case::{Case, Stage};
use crate::confine::{self, Confined, Users};

const KAFKA: &str = "4.4.0";
const JAVA: &str = "java";
const DENIED_BROKER: &str = "denied-broker";

pub(crate) const CASES: &[Confined] = &[
    ("healthy", logs::healthy_under_load),
    ("logs-differ", logs::differ),
    ("voters-down", nodes::voters_down),
    ("cluster-id", nodes::wrong_cluster_id),
    ("replaced-disk", nodes::replaced_disk),
    ("two-clusters", nodes::two_clusters),
    ("two-static-clusters", nodes::two_static_clusters),
    ("stalled-apply", nodes::stalled_apply),
    ("stalled-disk", nodes::stalled_disk),
    ("under-repair", nodes::under_repair),
    ("partitions", network::partitions),
    ("addresses", network::wrong_addresses),
    ("loopback", network::advertised_loopback),
    ("mistyped", network::mistyped_address),
    ("wildcards", network::wildcards),
    ("unknown-name", network::unknown_name),
    ("vanished-hosts", network::vanished_hosts),
    ("broken-resolver", network::broken_resolver),
    ("client-security", security::client),
    ("peer-security", security::peers),
    ("registrations", registrations::stale),
    ("brokers", brokers::early_fencings),
    ("broker-faults", brokers::faults),
    ("settings", settings::differ),
    ("restarting-voter", disagreements::restarting_voter),
    ("longer-list", disagreements::longer_list),
    ("one-of-five", disagreements::one_of_five),
    ("lists-block-election", disagreements::lists_block_election),
    ("low-disk-space", nodes::low_disk_space),
    ("super-users", security::denied_fake_broker),
    (DENIED_BROKER, security::denied_broker),
    (JAVA, nodes::with_java),
];

/// Flags of `cargo xtask doctor`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only these cases.
    #[arg(value_parser = CASES.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    cases: Vec<String>,
    /// Leave out the cases with Apache Kafka.
    #[arg(long, conflicts_with = "cases")]
    quick: bool,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let is_selected = |name: &&str| match options.cases.is_empty() {
        true => !options.quick || ![JAVA, DENIED_BROKER].contains(name),
        false => options.cases.iter().any(|case| case == name),
    };
    let cases = CASES.iter().map(|(name, _)| *name).filter(is_selected).map(|name| match name {
        JAVA | DENIED_BROKER => {
            Case::with_kafka(&format!("doctor::{name}"), KAFKA, move |stage, _| {
                confined(name, stage)
            })
        }
        _ => Case::new(format!("doctor::{name}"), move |stage| confined(name, stage)),
    });
    cases.map(|case| case.built_by(binary::debug)).collect()
}

fn confined(name: &str, stage: &Stage) -> Result<String> {
    stdout_of(Command::new("strace").arg("-V")).context("install strace")?;
    confine::run(name, stage, Users::OnlyRoot)?;
    Ok("diagnosed correctly".to_owned())
}
