//! `cargo xtask secure`: three Quorate voters with TLS, under load.

mod migrate;
pub mod pki;
mod rotate;
mod stall;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use quorate_testkit::{
    ClusterBuilder, Description, NO_SNAPSHOTS, NodeSpec, ProcessCluster, TIMEOUT, matching_lines,
    wait_for,
};

use crate::binary;
use crate::interop::logs;
use crate::step::{step, target};

const CHECK: &str = "secure";

/// The leader's workload.
const WORKLOAD: [&str; 2] = ["--workload", "inflight=16,size=100,rate=500"];

/// Flags of `cargo xtask secure`.
#[derive(Args)]
pub struct Options {
    /// The scenarios to run.
    #[arg(value_enum, default_values = ["rotate", "migrate", "stall"])]
    scenarios: Vec<Scenario>,
    /// Uses no Java nodes, and shorter floods.
    #[arg(long)]
    quick: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scenario {
    /// Replaces the CA and all certificates, with no election and no failed request.
    Rotate,
    /// Follows docs/operating/enable-tls.md in a dynamic and a static quorum.
    Migrate,
    /// Keeps 2,000 handshakes stalled at each voter, and restarts voters meanwhile.
    Stall,
}

pub fn run(options: &Options) -> Result<String> {
    let binary = binary::release(CHECK)?;
    let dir = target().join(CHECK).join(std::process::id().to_string());
    println!("{CHECK}: directories and logs in {}", dir.display());
    let mut passed = Vec::new();
    let mut case = |name: &'static str, run: &dyn Fn(&Case) -> Result<String>| {
        let case = Case { binary: binary.clone(), dir: dir.join(name), quick: options.quick };
        fs::create_dir_all(&case.dir).with_context(|| case.dir.display().to_string())?;
        passed.push(name);
        step(CHECK, name, || run(&case))
    };
    for scenario in &options.scenarios {
        match scenario {
            Scenario::Rotate => case("rotate", &rotate::run)?,
            Scenario::Migrate => {
                case("migrate-dynamic", &|case| migrate::run(case, false))?;
                case("migrate-static", &|case| migrate::run(case, true))?;
            }
            Scenario::Stall => {
                case("stall-held", &|case| stall::run(case, true))?;
                case("stall-evicted", &|case| stall::run(case, false))?;
            }
        }
    }
    fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
    Ok(passed.join(", "))
}

/// One run of a scenario.
struct Case {
    binary: PathBuf,
    dir: PathBuf,
    quick: bool,
}

impl Case {
    fn cluster(&self) -> ClusterBuilder {
        ProcessCluster::builder(&self.binary, &self.dir).properties(NO_SNAPSHOTS)
    }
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
