//! One network namespace per node, joined by a bridge. Clients run beside the bridge, so they reach
//! every node during a partition.

use std::fmt::Write as _;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{DelayedLink, stdout_of};
use rustix::thread::move_into_link_name_space;
use serde_json::Value;

/// The ids of the nodes.
pub const NODES: [u8; 5] = [1, 2, 3, 4, 5];

/// The last byte of the bridge's own address.
pub const HUB: u8 = 254;

pub(crate) const RAFT_PORT: u16 = 9093;

/// Creates the chain for a namespace's rules.
pub(crate) const FAULTS: &str =
    "add table faults; add chain faults input { type filter hook input priority 0; };";

/// The way in which a link fails, as seen by the receiver.
#[derive(Clone, Copy)]
pub enum Cut {
    /// All packets are dropped.
    Packets,
    /// Connections that the sender opens stall. Those that the receiver opens still work.
    Connections,
    /// Connections that the sender opens are reset, as if the receiver had died.
    Refused,
}

/// A firewall's reply to a packet that it rejects.
#[derive(Clone, Copy)]
pub(crate) enum Reject {
    Reset,
    PortUnreachable,
    Prohibited,
}

/// Returns an address from a range that is reserved for documentation.
pub(crate) fn ip(node: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, node)
}

pub fn raft_address(node: u8) -> SocketAddr {
    (ip(node), RAFT_PORT).into()
}

pub fn client_address(node: u8) -> SocketAddr {
    (ip(node), 6379).into()
}

/// Creates the namespaces. They disappear with this process, which must be confined.
pub fn create() -> Result<()> {
    let links = shell("ip -brief link show")?;
    ensure!(
        std::process::id() == 1 && links.lines().all(|line| line.starts_with("lo ")),
        "this process is not in namespaces of its own: run the check without --confined"
    );
    shell("nft --version").context("install nftables")?;
    // A private /run keeps the names of the namespaces from the host.
    shell(&format!(
        "mount -t tmpfs tmpfs /run
         ip link add name hub up type bridge
         ip address add {}/24 dev hub",
        ip(HUB)
    ))?;
    NODES.into_iter().try_for_each(add)
}

/// Creates a node's namespace, and joins it to the bridge.
pub(crate) fn add(node: u8) -> Result<()> {
    shell(&format!(
        "ip netns add node{node}
         ip link add name node{node} up master hub type veth peer name eth0 netns node{node}
         ip -n node{node} address add {}/24 dev eth0
         ip -n node{node} link set eth0 up
         ip -n node{node} link set lo up",
        ip(node)
    ))
    .map(drop)
}

/// Returns a command that runs its arguments in a node's namespace, under the same process id.
pub fn command(node: u8) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/node{node}"));
    command
}

/// Prepares a round trip for the Raft connections to a node that [`delay_from`] selects.
///
/// The node's namespace redirects them to a proxy on a second address, so the kernel needs no
/// `netem`. Their source address and port stay the same, so the rules of a partition still match.
pub fn prepare_delay(node: u8, round_trip: Duration) -> Result<()> {
    let address = raft_address(node + 100);
    let proxy = address.ip().to_string();
    stdout_of(command(node).args(["ip", "address", "add", &proxy, "dev", "lo"]))?;
    let rules = format!(
        "add table delay; add chain delay raft {{ type nat hook prerouting priority -100; }}; \
         add set delay senders {{ type ipv4_addr; }}; \
         add rule delay raft iifname eth0 ip saddr @senders tcp dport {RAFT_PORT} dnat to {proxy}"
    );
    stdout_of(command(node).args(["nft", &rules]))
        .context("a delay needs a kernel with NAT for nftables")?;
    let namespace = File::open(format!("/run/netns/node{node}"))?;
    // The proxy's threads inherit the namespace of this one.
    let starter = thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), None)?;
        DelayedLink::start(address, raft_address(node), round_trip).map(std::mem::forget)
    });
    Ok(starter.join().ok().context("the start of the proxy panicked")??)
}

/// Delays the new connections of exactly these senders. The proxy accepts them even if the node
/// is dead.
pub fn delay_from(node: u8, senders: impl IntoIterator<Item = u8>) -> Result<()> {
    let mut rules = "flush set delay senders;".to_owned();
    for sender in senders {
        write!(rules, "add element delay senders {{ {} }};", ip(sender))?;
    }
    stdout_of(command(node).args(["nft", &rules])).map(drop)
}

/// Cuts links, each given as (sender, receiver).
pub fn cut(links: &[(u8, u8)], how: Cut) -> Result<()> {
    let action = match how {
        Cut::Packets => "counter drop".to_owned(),
        Cut::Connections => format!("tcp dport {RAFT_PORT} counter drop"),
        Cut::Refused => format!("tcp dport {RAFT_PORT} counter reject with tcp reset"),
    };
    for node in all_nodes()? {
        let mut rules = FAULTS.to_owned();
        for (sender, _) in links.iter().filter(|(_, receiver)| *receiver == node) {
            write!(rules, "add rule faults input ip saddr {} {action};", ip(*sender))?;
        }
        stdout_of(command(node).args(["nft", &rules]))?;
    }
    Ok(())
}

/// Drops the packets over 1,400 bytes on one link, as a wrong MTU does, until [`heal`].
pub(crate) fn drop_large_packets(sender: u8, receiver: u8) -> Result<()> {
    cut(&[], Cut::Packets)?;
    let rule =
        format!("add rule faults input ip saddr {} meta length > 1400 counter drop", ip(sender));
    stdout_of(command(receiver).args(["nft", &rule])).map(drop)
}

/// Restores all links. Returns the number of packets that the cut stopped.
pub fn heal() -> Result<u64> {
    all_nodes()?.into_iter().map(|node| remove_faults(|| command(node))).sum()
}

/// Returns [`NODES`] and the nodes that were added later.
fn all_nodes() -> Result<Vec<u8>> {
    let names = shell("ls /run/netns")?;
    Ok(names.lines().filter_map(|name| name.strip_prefix("node")?.parse().ok()).collect())
}

/// Rejects packets for these ports of 127.0.0.1, beside the bridge.
pub(crate) fn reject_loopback(ports: &[u16], how: Reject) -> Result<()> {
    ensure!(std::process::id() == 1, "this process is not in namespaces of its own");
    let reply = match how {
        Reject::Reset => "tcp reset",
        Reject::PortUnreachable => "icmp type port-unreachable",
        Reject::Prohibited => "icmp type admin-prohibited",
    };
    let mut rules = FAULTS.to_owned();
    for port in ports {
        let packets = format!("ip daddr 127.0.0.1 tcp dport {port}");
        write!(rules, "add rule faults input {packets} counter reject with {reply};")?;
    }
    stdout_of(Command::new("nft").arg(rules)).map(drop)
}

/// Undoes [`reject_loopback`]. Returns the number of rejected packets.
pub(crate) fn heal_loopback() -> Result<u64> {
    remove_faults(|| Command::new("env"))
}

/// `enter` returns a command that runs its arguments in the namespace that has the rules.
fn remove_faults(enter: impl Fn() -> Command) -> Result<u64> {
    let listed = stdout_of(enter().args(["nft", "--json", "list", "ruleset"]))?;
    let listed: Value = serde_json::from_str(&listed)?;
    let objects = listed["nftables"].as_array().into_iter().flatten();
    let terms = objects.filter_map(|object| object["rule"]["expr"].as_array()).flatten();
    // The table is missing if the end of another cut has already removed it.
    stdout_of(enter().args(["nft", "add table faults; delete table faults"]))?;
    Ok(terms.filter_map(|term| term["counter"]["packets"].as_u64()).sum())
}

pub(crate) fn shell(script: &str) -> Result<String> {
    stdout_of(Command::new("sh").args(["-euc", script]))
}
