//! The `kv` processes: three voters and two observers at first. They run `kv-faulty`, and the odd
//! ones start with their state on disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, Process, matching_lines, wait_for};
use redis_protocol::resp2::types::OwnedFrame;

use super::stalls::HANG;
use crate::faults::{self, Cluster as _};
use crate::kv::{Client, Layout, Member, Status};
use crate::network::{self, NODES};

/// Frequent snapshots, so that restarted and partitioned nodes load and download them.
const FLAGS: [&str; 4] = ["--snapshot-bytes", "65536", "--timeout-ms", "4000"];

pub(super) struct Cluster {
    layout: Layout,
    binary: PathBuf,
    /// The nodes that are not upgraded yet, with their binary.
    pub(super) old: BTreeMap<u8, PathBuf>,
    dir: PathBuf,
    running: BTreeMap<u8, Process>,
    /// Whether the latest shutdown left a blocked call behind.
    pub(super) was_blocked: bool,
}

impl faults::Cluster for Cluster {
    type Id = u8;

    const EXIT_TIMEOUT: Duration = HANG;

    fn ids(&self) -> Vec<u8> {
        NODES.into()
    }

    fn data_dir(&self, node: u8) -> Result<PathBuf> {
        Ok(self.dir.join(format!("node{node}")))
    }

    fn process(&mut self, node: u8) -> Result<&mut Process> {
        self.running.get_mut(&node).context("the node is not running")
    }

    fn take_process(&mut self, node: u8, _: End) -> Result<Process> {
        self.running.remove(&node).context("the node is not running")
    }

    fn restart_all(&mut self, nodes: &[u8]) -> Result<()> {
        for &node in nodes {
            let mut command = network::command(node);
            command.env("KV_FAULTS", self.app_dir(node));
            self.layout.set_binary(self.old.get(&node).unwrap_or(&self.binary));
            self.running.insert(node, self.layout.start(node, Some(command), &FLAGS)?);
        }
        Ok(())
    }

    /// A shutdown may fail only because it left a blocked call behind.
    fn check_exit(&mut self, node: u8, how: End, status: ExitStatus) -> Result<()> {
        if how == End::Kill {
            return Ok(());
        }
        let log = self.dir.join(format!("node{node}.log"));
        let errors = matching_lines(&log, |line| line.starts_with("error: "))?;
        self.was_blocked = status.code() == Some(1)
            && errors.last().is_some_and(|line| line.contains("has not returned"));
        ensure!(
            status.success() || self.was_blocked,
            "node {node} ended with {status}: {errors:?}"
        );
        Ok(())
    }
}

impl Cluster {
    pub(super) fn start(binary: &Path, old: Option<&Path>, dir: &Path) -> Result<Cluster> {
        let member = |id| Member {
            id,
            raft: network::raft_address(id),
            client: network::client_address(id),
        };
        let layout = Layout::format(old.unwrap_or(binary), dir, NODES.map(member).to_vec(), 3)?;
        let (dir, running) = (dir.to_owned(), BTreeMap::new());
        let old = old.into_iter().flat_map(|it| NODES.map(|node| (node, it.to_owned()))).collect();
        let mut cluster =
            Cluster { layout, binary: binary.to_owned(), old, dir, running, was_blocked: false };
        for node in NODES {
            fs::create_dir(cluster.app_dir(node))?;
            cluster.reset_state(node, node % 2 == 1)?;
            cluster.restart_all(&[node])?;
        }
        Ok(cluster)
    }

    /// Fails if a node has exited.
    pub(super) fn check(&mut self) -> Result<()> {
        self.running.values_mut().try_for_each(Process::check)
    }

    /// Prepares a node whose disk was wiped.
    pub(super) fn format(&self, node: u8, is_on_disk: bool) -> Result<()> {
        self.layout.format_empty_disk(node)?;
        self.reset_state(node, is_on_disk)
    }

    /// Empties the application's state of a stopped node.
    pub(super) fn reset_state(&self, node: u8, is_on_disk: bool) -> Result<()> {
        let journal = self.app_dir(node).join("journal");
        Ok(if is_on_disk { fs::write(journal, "") } else { remove(&journal) }?)
    }

    pub(super) fn is_on_disk(&self, node: u8) -> bool {
        self.app_dir(node).join("journal").exists()
    }

    pub(super) fn set_fault(&self, node: u8, fault: &str) -> Result<()> {
        let dir = self.app_dir(node);
        remove(&dir.join("hit"))?;
        fs::write(dir.join("next"), fault)?;
        Ok(fs::rename(dir.join("next"), dir.join("fault"))?)
    }

    pub(super) fn end_fault(&self, node: u8) -> Result<()> {
        Ok(fs::remove_file(self.app_dir(node).join("fault"))?)
    }

    /// Whether the application has called the method of its fault.
    pub(super) fn was_hit(&self, node: u8) -> bool {
        self.app_dir(node).join("hit").exists()
    }

    pub(super) fn has_logged(&self, node: u8, text: &str) -> Result<bool> {
        let log = self.dir.join(format!("node{node}.log"));
        Ok(!matching_lines(&log, |line| line.contains(text))?.is_empty())
    }

    fn app_dir(&self, node: u8) -> PathBuf {
        self.dir.join(format!("app{node}"))
    }

    /// Waits until all nodes agree on the leader and the voters, and each serves a write and a read.
    pub(super) fn wait_until_healthy(&mut self) -> Result<Status> {
        let mut views = Vec::new();
        let healthy = wait_for("a healthy cluster", HANG, || {
            self.check()?;
            views = NODES.map(status).to_vec();
            let Some(view) = views[0].clone().filter(|view| view.leader.is_some()) else {
                return Ok(None);
            };
            let agreed = views.iter().all(|other| *other == views[0]);
            Ok((agreed && NODES.into_iter().all(|node| serves(node).is_ok())).then_some(view))
        });
        healthy.with_context(|| format!("the nodes report {views:?}"))
    }
}

/// Returns a node's view of the cluster, if it responds.
pub(super) fn status(node: u8) -> Option<Status> {
    connect(node, Duration::from_secs(1)).and_then(|mut client| client.status()).ok()
}

pub(super) fn connect(node: u8, timeout: Duration) -> Result<Client> {
    Client::connect(network::client_address(node), timeout)
}

fn remove(path: &Path) -> io::Result<()> {
    if path.exists() { fs::remove_file(path) } else { Ok(()) }
}

fn serves(node: u8) -> Result<()> {
    let mut client = connect(node, Duration::from_secs(5))?;
    client.ok("SET health 1")?;
    let read = client.call("GET health")?;
    ensure!(read == OwnedFrame::BulkString("1".into()), "{read:?}");
    Ok(())
}
