//! Faults of a node's link that act on packets. A TCP proxy would acknowledge segments itself.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_testkit::{TIMEOUT, stdout_of};
use rustix::thread::move_into_link_name_space;
use socket2::SockRef;

use crate::network::{self, FAULTS, shell};

/// Drops the incoming packets that match an expression of nftables, until [`network::heal`].
pub(super) fn drop_incoming(node: u8, packets: &str) -> Result<()> {
    let rules = format!("{FAULTS} add rule faults input {packets} counter drop");
    stdout_of(network::command(node).args(["nft", &rules])).map(drop)
}

/// Drops all packets in both directions from one instant on, until [`network::heal`].
pub(super) fn isolate(node: u8) -> Result<()> {
    let rules = format!(
        "{FAULTS} add rule faults input counter drop; \
         add chain faults output {{ type filter hook output priority 0; }}; \
         add rule faults output counter drop"
    );
    stdout_of(network::command(node).args(["nft", &rules])).map(drop)
}

/// Delays each packet of both directions by `ms`, give or take `jitter_ms`. The link then passes
/// through two tap devices and a program, so the kernel needs no `netem`.
pub(super) fn delay(dir: &Path, node: u8, ms: u32, jitter_ms: u32) -> Result<()> {
    shell("command -v vde_switch; command -v wirefilter")
        .context("install vde-switch and vde-wirefilter")?;
    // The programs end with the confined process. A socket's path must be short.
    shell(&format!(
        "ip link add name side{node} up type bridge
         ip tuntap add near{node} mode tap
         ip tuntap add far{node} mode tap
         ip link set node{node} master side{node}
         ip link set near{node} up master side{node}
         ip link set far{node} up master hub
         exec </dev/null >'{}/wire{node}.log' 2>&1
         vde_switch --daemon --hub --tap near{node} --sock /run/wire{node}
         timeout 60 sh -c 'until [ -S /run/wire{node}/ctl ]; do sleep 0.1; done'
         setsid -f sh -c 'sleep infinity |
             wirefilter -v /run/wire{node}:tap://far{node} -d {ms}+{jitter_ms}'",
        dir.display()
    ))
    .map(drop)
}

/// Limits the rate towards a node, behind a queue of 400 ms. Call [`delay`] first, or else the
/// senders' kernel sees the queue and keeps it short.
pub(super) fn limit_rate(node: u8) -> Result<()> {
    shell(&format!("tc qdisc add dev node{node} root tbf rate 4mbit burst 4kb latency 400ms"))
        .map(drop)
}

/// Returns how often [`limit_rate`] has held a packet back.
pub(super) fn delayed_packets(node: u8) -> Result<u64> {
    let printed = shell(&format!("tc -statistics -json qdisc show dev node{node}"))?;
    let queues: serde_json::Value = serde_json::from_str(&printed)?;
    queues[0]["overlimits"].as_u64().context(printed)
}

/// Opens a connection, and returns a function that sends on it at full speed for a time.
pub(super) fn transfer(from: u8, to: u8) -> Result<impl FnOnce(Duration) -> Result<()> + use<>> {
    let listener = within(to, || TcpListener::bind((network::ip(to), 0)))?;
    let mut sender = within(from, || TcpStream::connect(listener.local_addr()?))?;
    // Unlike BBR, Reno fills any queue. It is always available.
    SockRef::from(&sender).set_tcp_congestion(b"reno")?;
    // Unsent data must not prolong the transfer.
    SockRef::from(&sender).set_linger(Some(Duration::ZERO))?;
    sender.set_write_timeout(Some(Duration::from_millis(100)))?;
    let (mut receiver, _) = listener.accept()?;
    thread::spawn(move || io::copy(&mut receiver, &mut io::sink()));
    Ok(move |time| {
        let end = Instant::now() + time;
        while Instant::now() < end {
            match sender.write(&[0; 1 << 16]) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    })
}

/// Measures the time to connect.
pub(super) fn round_trip(from: u8, to: u8) -> Result<Duration> {
    within(from, || {
        let began = Instant::now();
        TcpStream::connect_timeout(&network::raft_address(to), TIMEOUT)?;
        Ok(began.elapsed())
    })
}

fn within<T: Send>(node: u8, work: impl FnOnce() -> io::Result<T> + Send) -> Result<T> {
    let namespace = File::open(format!("/run/netns/node{node}"))?;
    let enter = || {
        move_into_link_name_space(namespace.as_fd(), None)?;
        work()
    };
    Ok(thread::scope(|scope| scope.spawn(enter).join()).expect("a thread panicked")?)
}
