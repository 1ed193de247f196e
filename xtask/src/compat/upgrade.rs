//! Moves running quorums between the baseline and this build, on the same directories.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::logs;
use quorate_testkit::{
    End, NodeSpec, ProcessCluster, TIMEOUT, matching_lines, stdout_of, wait_for,
};

const VOTERS: [i32; 3] = [1, 2, 3];

/// Short segments, and leftovers of a Java controller's file that the baseline accepts.
const PROPERTIES: &str = "metadata.log.segment.ms=1000
metric.reporters=com.example.Reporter
kafka.metrics.reporters=com.example.Reporter
security.providers=com.example.Provider
config.providers=vault
config.providers.vault.class=com.example.Vault
ssl.key.password=${vault:key}";

/// Checks a dynamic and a static quorum.
pub(super) fn check(old: &Path, new: &Path, dir: &Path) -> Result<String> {
    let mut records = 0;
    for (name, is_static) in [("dynamic", false), ("static", true)] {
        let spec =
            NodeSpec::quorate().args(&["--workload", "inflight=8,size=100,rate=300,keys=50"]);
        let mut cluster = ProcessCluster::builder(old, &dir.join(name))
            .controllers(vec![spec; VOTERS.len()])
            .static_voters(is_static)
            .properties(PROPERTIES)
            .format()?;
        records += upgrade(&mut cluster, old, new).with_context(|| format!("a {name} quorum"))?;
    }
    Ok(format!("{records} acknowledged records kept through upgrades and downgrades"))
}

fn upgrade(cluster: &mut ProcessCluster, old: &Path, new: &Path) -> Result<usize> {
    cluster.start_controllers()?;
    wait_for_commits(cluster)?;
    roll(cluster, new, old).context("the rolling upgrade")?;
    roll(cluster, old, new).context("the rolling downgrade")?;

    // With all nodes down, no leader could restore records that a new node failed to read.
    cluster.kill_all();
    VOTERS.iter().try_for_each(|&id| start(cluster, id, new))?;
    wait_for_commits(cluster)?;
    logs::compare_committed(cluster)?;
    let acknowledged = cluster.dir().join("acknowledged");
    std::fs::write(&acknowledged, acknowledgements(cluster)?.join("\n"))?;
    cluster.wait_for_voters()?;
    cluster.end_all()?;
    let mut count = 0;
    for node in cluster.controllers() {
        count = logs::check_acknowledged(std::slice::from_ref(&acknowledged), &node.log_dir())?;
        stdout_of(Command::new(new).args(["log", "verify"]).arg(node.data()))?;
        let alarms = matching_lines(&node.log(), |line| line.contains(" ERROR "))?;
        ensure!(alarms.is_empty(), "{} logged {alarms:?}", node.name());
    }
    Ok(count)
}

/// Restarts one node at a time, each from a new snapshot, and uses the other release's tools on it.
fn roll(cluster: &mut ProcessCluster, to: &Path, from: &Path) -> Result<()> {
    for id in VOTERS {
        let bootstrap = format!("--bootstrap-controller={}", cluster.node(id)?.endpoint());
        stdout_of(Command::new(to).args(["snapshot", "create", &bootstrap]))?;
        cluster.end(id, if id == 2 { End::Kill } else { End::Terminate })?;
        wait_for_commits(cluster)?;
        start(cluster, id, to)?;
        cluster.wait_for_voters()?;
        stdout_of(Command::new(from).args(["quorum", "describe", &bootstrap]))?;
    }
    Ok(())
}

fn start(cluster: &mut ProcessCluster, id: i32, binary: &Path) -> Result<()> {
    cluster.node_mut(id)?.set_binary(binary);
    cluster.start(id)
}

fn wait_for_commits(cluster: &mut ProcessCluster) -> Result<()> {
    let wanted = acknowledgements(cluster)?.len() + 100;
    wait_for("more acknowledged records", TIMEOUT, || {
        cluster.check()?;
        Ok((acknowledgements(cluster)?.len() >= wanted).then_some(()))
    })
}

fn acknowledgements(cluster: &ProcessCluster) -> Result<Vec<String>> {
    let logs: Vec<PathBuf> = cluster.controllers().map(|node| node.log()).collect();
    let lines = logs.iter().map(|log| matching_lines(log, |line| line.starts_with("ack ")));
    Ok(lines.collect::<Result<Vec<_>>>()?.concat())
}
