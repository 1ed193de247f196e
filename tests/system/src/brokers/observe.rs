//! Probes and early fencings, as the kernel and the nodes' logs show them.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use quorate_testkit::{Node, ProcessCluster, TIMEOUT, matching_lines, wait_for};

/// The value of the column `st` in /proc/net/tcp.
const ESTABLISHED: &str = "01";

/// Returns the socket inodes of one node's open connections to another node's port.
pub(crate) fn connections(cluster: &mut ProcessCluster, from: i32, to: i32) -> Result<Vec<u64>> {
    let port = format!(":{:04X}", cluster.port(to)?);
    let process = cluster.process(from)?;
    process.check()?;
    let dir = PathBuf::from(format!("/proc/{}", process.id()));
    let files = fs::read_dir(dir.join("fd"))?.filter_map(|it| fs::read_link(it.ok()?.path()).ok());
    let files: BTreeSet<PathBuf> = files.collect();
    let table = fs::read_to_string(dir.join("net/tcp"))?;
    let inodes = table.lines().filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [_, _, remote, state, _, _, _, _, _, inode, ..] = columns[..] else { return None };
        let is_open = state == ESTABLISHED && remote.ends_with(&port);
        let is_own = || files.contains(&PathBuf::from(format!("socket:[{inode}]")));
        inode.parse().ok().filter(|_| is_open && is_own())
    });
    Ok(BTreeSet::from_iter(inodes).into_iter().collect())
}

/// Waits until a controller has exactly one connection to a broker, and returns its inode.
pub(crate) fn wait_for_probe(cluster: &mut ProcessCluster, from: i32, broker: i32) -> Result<u64> {
    wait_for(&format!("controller {from} to probe broker {broker}"), TIMEOUT, || {
        let open = connections(cluster, from, broker)?;
        Ok(open.first().copied().filter(|_| open.len() == 1))
    })
}

/// Waits until every running Quorate controller probes a broker.
pub(crate) fn wait_for_probes(cluster: &mut ProcessCluster, broker: i32) -> Result<()> {
    let ours = cluster.controllers().filter(|node| node.is_running() && !node.is_java());
    let ours: Vec<i32> = ours.map(|node| node.id).collect();
    ours.into_iter().try_for_each(|id| wait_for_probe(cluster, id, broker).map(drop))
}

/// Returns the controllers' log lines with this text about a broker, oldest first.
pub(crate) fn reports(cluster: &ProcessCluster, text: &str, broker: i32) -> Result<Vec<String>> {
    let field = format!("broker={broker}");
    let wanted = |line: &str| line.contains(text) && line.split(' ').any(|word| word == field);
    let lines = cluster.controllers().map(|node| matching_lines(&node.log(), wanted));
    let mut lines = lines.collect::<Result<Vec<_>>>()?.concat();
    lines.sort();
    Ok(lines)
}

/// The early fencings of a broker that are logged from now on.
pub(crate) struct EarlyFencings {
    broker: i32,
    earlier: usize,
}

impl EarlyFencings {
    const TEXT: &str = "fenced broker early";

    pub(crate) fn watch(cluster: &ProcessCluster, broker: i32) -> Result<EarlyFencings> {
        Ok(EarlyFencings { broker, earlier: reports(cluster, Self::TEXT, broker)?.len() })
    }

    pub(crate) fn lines(&self, cluster: &ProcessCluster) -> Result<Vec<String>> {
        Ok(reports(cluster, Self::TEXT, self.broker)?.split_off(self.earlier))
    }

    /// Waits for an early fencing, which must have this evidence.
    pub(crate) fn expect(&self, cluster: &ProcessCluster, evidence: &str) -> Result<()> {
        let what = format!("a controller to log an early fencing of broker {}", self.broker);
        let line = wait_for(&what, TIMEOUT, || Ok(self.lines(cluster)?.into_iter().next()))?;
        let field = format!("evidence={evidence}");
        ensure!(line.replace('"', "").contains(&field), "expected {field}, found: {line}");
        Ok(())
    }
}

/// Counts the registrations of a broker that were rejected because its id was in use.
pub(crate) fn rejected_registrations(broker: &Node) -> Result<usize> {
    Ok(matching_lines(&broker.log(), |line| line.contains("DUPLICATE_BROKER_REGISTRATION"))?.len())
}

/// Fails if a broker has ever had to wait for its predecessor's session.
pub(crate) fn check_registered_at_once(broker: &Node) -> Result<()> {
    let count = rejected_registrations(broker)?;
    ensure!(count == 0, "{} was rejected {count} times as a duplicate", broker.name());
    Ok(())
}

/// Returns the lines from the threads of a broker that accept and read inbound connections.
pub(crate) fn listener_lines(broker: &Node) -> Result<Vec<String>> {
    let threads = ["[data-plane-kafka-network-thread-", "[data-plane-kafka-socket-acceptor-"];
    matching_lines(&broker.log(), |line| threads.iter().any(|thread| line.contains(thread)))
}

/// Fails if a broker has logged anything about an inbound connection.
pub(crate) fn check_quiet(cluster: &ProcessCluster) -> Result<()> {
    cluster.brokers().try_for_each(|broker| {
        let lines = listener_lines(broker)?;
        ensure!(lines.is_empty(), "the listener of {} logged: {}", broker.name(), lines[0]);
        Ok(())
    })
}
