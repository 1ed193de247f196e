//! The `kv` processes: three voters and two observers at first.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, Process, Signal, wait_for};
use redis_protocol::resp2::types::OwnedFrame;

use crate::kv::{Client, Layout, Member, Status};
use crate::network::{self, NODES};

/// Frequent snapshots, so that restarted and partitioned nodes load and download them.
const FLAGS: [&str; 4] = ["--snapshot-bytes", "65536", "--timeout-ms", "4000"];

pub(super) struct Cluster {
    layout: Layout,
    running: BTreeMap<u8, Process>,
}

impl Cluster {
    pub(super) fn start(binary: &Path, dir: &Path) -> Result<Cluster> {
        let member = |id| Member {
            id,
            raft: network::raft_address(id),
            client: network::client_address(id),
        };
        let layout = Layout::format(binary, dir, NODES.map(member).to_vec(), 3)?;
        let mut cluster = Cluster { layout, running: BTreeMap::new() };
        NODES.into_iter().try_for_each(|node| cluster.restart(node))?;
        Ok(cluster)
    }

    pub(super) fn restart(&mut self, node: u8) -> Result<()> {
        let process = self.layout.start(node, Some(network::command(node)), &FLAGS)?;
        self.running.insert(node, process);
        Ok(())
    }

    pub(super) fn kill(&mut self, node: u8) -> Result<()> {
        self.running.remove(&node).context("the node is not running")?.end(End::Kill).map(drop)
    }

    pub(super) fn signal(&mut self, node: u8, signal: Signal) -> Result<()> {
        self.running.get_mut(&node).context("the node is not running")?.signal(signal)
    }

    /// Waits until all nodes agree on the leader and the voters, and each serves a write and a read.
    pub(super) fn wait_until_healthy(&mut self) -> Result<Status> {
        let mut views = Vec::new();
        let healthy = wait_for("a healthy cluster", Duration::from_secs(90), || {
            self.running.values_mut().try_for_each(Process::check)?;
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

fn serves(node: u8) -> Result<()> {
    let mut client = connect(node, Duration::from_secs(5))?;
    client.ok("SET health 1")?;
    let read = client.call("GET health")?;
    ensure!(read == OwnedFrame::BulkString("1".into()), "{read:?}");
    Ok(())
}
