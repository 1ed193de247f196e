//! A firewall between controllers and brokers. They share an address, so the rule recognizes the
//! controllers by their group id.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_system_tests::outage::CONTROLLER_GROUP as GROUP;
use quorate_testkit::{ProcessCluster, stdout_of};

/// Drops the controllers' packets to the brokers' listeners.
pub(super) fn add(cluster: &ProcessCluster) -> Result<()> {
    let links = stdout_of(Command::new("ip").args(["-brief", "link", "show"]))?;
    let is_confined = links.lines().all(|line| line.starts_with("lo "));
    ensure!(is_confined, "this process is not in a network namespace of its own: {links}");
    let ports: Vec<String> = cluster.brokers().map(|node| node.port().to_string()).collect();
    nft(&format!(
        "add table probes; add chain probes output {{ type filter hook output priority 0; }}; \
         add rule probes output meta skgid {GROUP} tcp dport {{ {} }} counter drop",
        ports.join(", ")
    ))
    .map(drop)
}

/// Removes the rule. Fails if it has stopped no probe.
pub(super) fn remove() -> Result<()> {
    let rules = nft("list table probes")?;
    ensure!(!rules.contains("counter packets 0 "), "the firewall saw no probe: {rules}");
    nft("delete table probes").map(drop)
}

fn nft(script: &str) -> Result<String> {
    stdout_of(Command::new("nft").arg(script)).context("blocking the probes needs nftables")
}
