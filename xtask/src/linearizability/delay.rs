//! A round trip between the nodes, which needs no `netem` in the kernel.
//!
//! Each node's namespace redirects incoming Raft connections to a proxy on a second address. Their
//! source address and port stay the same, so the rules of a partition still match.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{DelayedLink, Process, stdout_of};

use super::{CHECK, cluster};
use crate::network::{self, NODES};

fn proxy_address(node: u8) -> SocketAddr {
    network::raft_address(node + 100)
}

/// Starts a copy of this program as the proxy of each node.
pub(super) fn start(dir: &Path, ms: u64) -> Result<Vec<Process>> {
    let mut proxies = Vec::new();
    for node in NODES {
        let (ip, port) = (proxy_address(node).ip().to_string(), proxy_address(node).port());
        stdout_of(network::command(node).args(["ip", "address", "add", &ip, "dev", "lo"]))?;
        let rules = format!(
            "add table delay; add chain delay raft {{ type nat hook prerouting priority -100; }}; \
             add rule delay raft iifname eth0 tcp dport {port} dnat to {ip}"
        );
        stdout_of(network::command(node).args(["nft", &rules]))
            .context("--round-trip-ms needs a kernel with NAT for nftables")?;
        let (name, mut proxy) = (format!("proxy{node}"), network::command(node));
        proxy.arg(std::env::current_exe()?).arg(CHECK);
        proxy.args([format!("--round-trip-ms={ms}"), format!("--proxy-of={node}")]);
        proxies.push(Process::start(&name, &mut proxy, &dir.join(format!("{name}.log")))?);
    }
    Ok(proxies)
}

/// Runs a node's proxy until this process is killed.
pub(super) fn serve(node: u8, ms: u64) -> Result<String> {
    let round_trip = Duration::from_millis(ms);
    let _link = DelayedLink::start(proxy_address(node), network::raft_address(node), round_trip)?;
    loop {
        thread::park();
    }
}

/// Fails if a write on a healthy cluster takes less than a round trip.
pub(super) fn check(ms: u64) -> Result<()> {
    for node in NODES {
        let mut client = cluster::connect(node, Duration::from_secs(10))?;
        let start = Instant::now();
        client.ok("SET health 1")?;
        let took = start.elapsed();
        ensure!(
            took >= Duration::from_millis(ms),
            "a write on node {node} took {took:?}, less than {ms} ms: the nodes bypass the proxies"
        );
    }
    Ok(())
}
