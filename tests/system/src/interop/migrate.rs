//! `cargo xtask interop migrate`: follows `docs/operating/migrate.md` from Java controllers to
//! Quorate and back, while clients produce and consume.

mod combined;
mod in_place;
mod view;
pub(super) mod zookeeper;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::logs;
use quorate_testkit::{Node, ProcessCluster, TIMEOUT, wait_for};
use serde_json::Value;

use super::audit;
use crate::case::{Case, name_of};

const AUTHORIZER: &str = "super.users=User:ANONYMOUS\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

const ALL_RUNS: [(&str, Quorum); 6] = [
    (VERSIONS[0], Quorum::Dynamic),
    (VERSIONS[1], Quorum::Static),
    (VERSIONS[2], Quorum::Dynamic),
    (VERSIONS[0], Quorum::Combined),
    (VERSIONS[1], Quorum::Combined),
    (VERSIONS[2], Quorum::Secured),
];

/// Flags of `cargo xtask interop migrate`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// Run once, with this release of Apache Kafka [default: the newest].
    #[arg(long)]
    version: Option<String>,
    /// Run once, with this kind of quorum [default: dynamic].
    #[arg(long)]
    quorum: Option<Quorum>,
    /// Run once, with one broker under load instead of three.
    #[arg(long)]
    quick: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Quorum {
    Dynamic,
    Static,
    /// One static voter that is also the broker. Needs Kafka 4.1 or newer.
    Combined,
    /// Static, with SASL_SSL, JKS stores and JAAS files.
    Secured,
}

pub(super) fn cases(options: &Options) -> Vec<Case> {
    let runs = match (options.version.as_deref(), options.quorum, options.quick) {
        (None, None, false) => ALL_RUNS.to_vec(),
        (version, quorum, _) => {
            vec![(version.unwrap_or(VERSIONS[0]), quorum.unwrap_or(Quorum::Dynamic))]
        }
    };
    let brokers: &'static [i32] = if options.quick { &[11] } else { &[11, 12, 13] };
    let cases = runs.into_iter().map(|(version, quorum)| {
        let name = format!("interop::migrate::{}", name_of(&quorum));
        Case::with_kafka(&name, version, move |stage, release| {
            let messages = match quorum {
                Quorum::Combined => combined::run(stage, release)?,
                Quorum::Secured => {
                    let messages = super::security::migrate::run(stage, release)?;
                    return Ok(format!("to Quorate and back, with {messages} messages"));
                }
                _ => in_place::run(stage, release, quorum, brokers)?,
            };
            Ok(format!(
                "to Quorate and back with equal metadata, {messages} messages, none lost or \
                 duplicated, no live broker fenced"
            ))
        })
    });
    cases.collect()
}

/// Returns whether `quorate migrate check` succeeded, and its report.
fn migrate_check(binary: &Path, node: &Node, overrides: &[&str]) -> Result<(bool, Value)> {
    let mut command = Command::new(binary);
    command.args(["migrate", "check", "--json"]).arg(node.config());
    command.args(overrides.iter().flat_map(|setting| ["--override", setting]));
    let output = quorate_testkit::run(&mut command, TIMEOUT)?;
    let report = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    Ok((output.status.success(), report))
}

/// Waits for the runbook's condition for stopping one of three voters.
fn wait_until_healthy(cluster: &mut ProcessCluster) -> Result<()> {
    wait_for("the quorum to tolerate a failure", TIMEOUT, || {
        cluster.wait_for_voters()?;
        let quorum: Value =
            serde_json::from_str(&cluster.run_quorum_command(&["describe", "--json"])?)?;
        let has_id = quorum["clusterId"] == cluster.cluster_id();
        Ok((has_id && quorum["membership"]["toleratedFailures"] == 1).then_some(()))
    })
}

/// Stops the cluster. Checks that the controllers have the same log, and that no node had a fault.
fn finish(check: &str, cluster: &mut ProcessCluster) -> Result<()> {
    logs::compare_committed(cluster)?;
    cluster.check()?;
    cluster.kill_all();
    super::say_errors(check, cluster)?;
    cluster.nodes().try_for_each(audit::check_faults)
}
