//! `cargo xtask secure`: three Quorate voters with TLS under load, and certificate paths.

mod chains;
mod migrate;
pub mod pki;
mod revoke;
mod rotate;
mod stall;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, ValueEnum};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::logs;
use quorate_testkit::{
    ClusterBuilder, Description, NO_SNAPSHOTS, NodeSpec, ProcessCluster, TIMEOUT, matching_lines,
    wait_for,
};

use crate::case::{Case, Stage};

/// The leader's workload.
const WORKLOAD: [&str; 2] = ["--workload", "inflight=16,size=100,rate=500"];

/// Flags of `cargo xtask secure`.
#[derive(Args)]
pub(crate) struct Options {
    /// The scenarios to run.
    #[arg(value_enum, default_values = ["rotate", "revoke", "migrate", "stall", "chains"])]
    scenarios: Vec<Scenario>,
    /// Uses shorter floods and no Java, so it leaves out `chains`.
    #[arg(long)]
    quick: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scenario {
    /// Replaces the CA and all certificates, with no election and no failed request.
    Rotate,
    /// Revokes clients by a file and by a distribution point, with no election.
    Revoke,
    /// Follows docs/operating/enable-tls.md in a dynamic and a static quorum.
    Migrate,
    /// Keeps 2,000 handshakes stalled at each voter, and restarts voters meanwhile.
    Stall,
    /// Compares the verdicts on generated certificate chains with the JDK's.
    Chains,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let is_quick = options.quick;
    let migrate = |name, is_static| match is_quick {
        true => Case::new(name, move |stage| migrate::run(stage, None, is_static)),
        false => Case::with_kafka(name, VERSIONS[0], move |stage, release| {
            migrate::run(stage, Some(release.clone()), is_static)
        }),
    };
    let stall =
        |name, holds_all| Case::new(name, move |stage| stall::run(stage, holds_all, is_quick));
    let cases = options.scenarios.iter().flat_map(|scenario| match scenario {
        Scenario::Rotate => vec![Case::new("secure::rotate", rotate::run)],
        Scenario::Revoke => vec![Case::new("secure::revoke", revoke::run)],
        Scenario::Chains if is_quick => Vec::new(),
        Scenario::Chains => vec![Case::with_kafka("secure::chains", VERSIONS[0], chains::run)],
        Scenario::Migrate => vec![
            migrate("secure::migrate::dynamic", false),
            migrate("secure::migrate::static", true),
        ],
        Scenario::Stall => {
            vec![stall("secure::stall::held", true), stall("secure::stall::evicted", false)]
        }
    });
    cases.collect()
}

fn builder(stage: &Stage) -> ClusterBuilder {
    stage.builder().properties(NO_SNAPSHOTS)
}

fn loaded_voter() -> NodeSpec {
    NodeSpec::quorate().args(&WORKLOAD)
}

/// Waits until every voter has a record that is appended from now on, so all of them are fetching.
fn wait_for_progress(cluster: &mut ProcessCluster) -> Result<Description> {
    let end = cluster.wait_for_leader(0)?.log_ends.into_iter().max();
    wait_for("all voters to fetch new records", TIMEOUT, || {
        Ok(cluster.describe()?.filter(|now| now.log_ends.iter().copied().min() > end))
    })
}

/// The number of appends that the nodes have reported as rejected or of unknown outcome.
fn failed_appends(cluster: &ProcessCluster) -> Result<usize> {
    let failed = |line: &str| line.starts_with("notappended ") || line.starts_with("unknown ");
    cluster.controllers().map(|node| Ok(matching_lines(&node.log(), failed)?.len())).sum()
}

/// Stops the cluster. Checks that the logs agree, and hold every acknowledged record.
fn audit(mut cluster: ProcessCluster) -> Result<String> {
    logs::compare_committed(&mut cluster)?;
    let leader = cluster.wait_for_leader(0)?.leader;
    cluster.kill_all();
    let outputs: Vec<PathBuf> = cluster.controllers().map(|node| node.log()).collect();
    let count = logs::check_acknowledged(&outputs, &cluster.node(leader)?.log_dir())?;
    Ok(format!("{count} acknowledged records are all in the log"))
}

fn wait_for_log(cluster: &ProcessCluster, level: &str, text: &str) -> Result<()> {
    cluster.controllers().try_for_each(|node| {
        wait_for(&format!("{} to log {text:?}", node.name()), TIMEOUT, || {
            let lines =
                matching_lines(&node.log(), |line| line.contains(level) && line.contains(text))?;
            Ok(lines.first().map(drop))
        })
    })
}
