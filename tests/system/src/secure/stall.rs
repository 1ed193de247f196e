//! Stalled handshakes at every voter, from the voters' own address.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use quorate_security::rustls::ClientConnection;
use quorate_security::tls::ClientTls;
use quorate_testkit::{Description, End, Probe, TIMEOUT, wait_for};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{audit, failed_appends, loaded_voter, pki, wait_for_log, wait_for_progress};
use crate::case::{LONG_FETCH_TIMEOUT, Stage};

const STALLED: usize = 2000;

/// How many halves of the ClientHello the connections send, in turn. A whole one costs the node a
/// signature. With many more of those, this would measure the CPU instead of the limits.
const HALVES: [usize; 10] = [0, 1, 0, 1, 0, 1, 0, 1, 0, 2];

/// With `room`, the nodes hold all stalled connections until their deadline. Without, the share for
/// handshakes is always full, and each new connection displaces another.
pub(super) fn run(stage: &Stage, room: bool, is_quick: bool) -> Result<String> {
    let limit = getrlimit(Resource::Nofile).maximum;
    ensure!(limit.is_none_or(|files| files >= 10_000), "`ulimit -Hn` must be at least 10000");
    setrlimit(Resource::Nofile, Rlimit { current: limit, maximum: limit })?;
    // Only the full form has the machine to itself, and can rely on the default timeout.
    let builder = super::builder(stage)
        .properties(if is_quick { LONG_FETCH_TIMEOUT } else { "" })
        .properties(&format!("max.connections={}", if room { 6000 } else { 1000 }));
    let (mut cluster, ca) = pki::format(builder, &stage.dir, vec![loaded_voter(); 3])?;
    cluster.start_controllers()?;
    let before = wait_for_progress(&mut cluster)?;
    let failed_before = failed_appends(&cluster)?;

    // New connections wait behind the flood. Only the voters' should have to.
    let (follower, other) = (before.leader % 3 + 1, (before.leader + 1) % 3 + 1);
    let mut probes =
        [cluster.probe(other)?, cluster.probe(before.leader)?, cluster.probe(follower)?];
    probes.iter_mut().try_for_each(|probe| probe.describe().map(drop))?;

    let tls = ClientTls::new(&pki::client_settings(&ca.issue("flood")?, ca.pem()))?;
    let mut hello = Vec::new();
    ClientConnection::new(tls.config(), tls.server_name("127.0.0.1")?)?.write_tls(&mut hello)?;
    let floods: Vec<_> =
        cluster.nodes().map(|node| Flood::start(node.port(), hello.clone())).collect();
    let held = floods.iter().map(Flood::wait_until_full).collect::<Result<Vec<_>>>()?;
    ensure!(!room || held == [STALLED; 3], "the voters hold only {held:?} connections");
    if !room {
        wait_for_log(&cluster, "WARN", "too many unfinished handshakes")?;
    }
    // The full form outlasts the fetch timeout and the deadline for a handshake.
    thread::sleep(Duration::from_secs(if is_quick { 3 } else { 25 }));

    wait_until_fetching(&mut probes)?;
    cluster.end(follower, End::Kill)?;
    let start = Instant::now();
    cluster.start(follower)?;
    let now = wait_until_fetching(&mut probes)?;
    ensure!(now.epoch == before.epoch, "there was an election between {before:?} and {now:?}");
    let rejoined = start.elapsed().as_secs_f64();
    let failed = failed_appends(&cluster)? - failed_before;
    ensure!(failed == 0, "{failed} appends failed");

    // An election needs new connections between all voters.
    floods.iter().try_for_each(|flood| flood.wait_until_full().map(drop))?;
    let start = Instant::now();
    cluster.end(before.leader, End::Kill)?;
    probes.swap(1, 2);
    wait_for("a new leader", TIMEOUT, || Ok(describe(&mut probes)))?;
    cluster.start(before.leader)?;
    wait_until_fetching(&mut probes)?;
    let recovered = start.elapsed().as_secs_f64();

    let opened = floods.into_iter().map(Flood::stop).sum::<Result<usize>>()?;
    Ok(format!(
        "{opened} stalled handshakes, no election; a follower rejoined in \
         {rejoined:.1} s, a killed leader in {recovered:.1} s; {}",
        audit(cluster)?
    ))
}

/// The description by the first probe that reaches a leader with a commit.
fn describe(probes: &mut [Probe]) -> Option<Description> {
    let leader = probes.iter_mut().find_map(|probe| probe.describe().ok().flatten());
    leader.filter(|now| now.high_watermark >= 0)
}

/// Like [`wait_for_progress`], on connections that are already open.
fn wait_until_fetching(probes: &mut [Probe]) -> Result<Description> {
    let end = wait_for("a leader", TIMEOUT, || Ok(describe(probes)))?.log_ends.into_iter().max();
    wait_for("all voters to fetch new records", TIMEOUT, || {
        Ok(describe(probes).filter(|now| now.log_ends.iter().copied().min() > end))
    })
}

/// A thread that replaces, every second, the connections that one node has closed.
struct Flood {
    /// After each complete refill, the number of connections that are still open.
    held: Receiver<usize>,
    stop: mpsc::Sender<()>,
    thread: thread::JoinHandle<usize>,
}

impl Flood {
    fn start(port: u16, hello: Vec<u8>) -> Flood {
        let (report, held) = mpsc::channel();
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let (mut streams, mut opened) = (Vec::new(), 0);
            loop {
                while streams.len() < STALLED
                    && let Ok(stream) =
                        open(port, &hello[..hello.len() * HALVES[opened % HALVES.len()] / 2])
                {
                    streams.push(stream);
                    opened += 1;
                }
                let is_full = streams.len() == STALLED;
                if stopped.recv_timeout(Duration::from_secs(1)) != Err(RecvTimeoutError::Timeout) {
                    return opened;
                }
                streams.retain(is_open);
                if is_full {
                    let _ = report.send(streams.len());
                }
            }
        });
        Flood { held, stop, thread }
    }

    /// Waits for the next refill. Returns the most connections held since the last call.
    fn wait_until_full(&self) -> Result<usize> {
        let earlier = self.held.try_iter().max().unwrap_or(0);
        let next = self.held.recv_timeout(TIMEOUT).context("a node accepts no more connections")?;
        Ok(earlier.max(next))
    }

    /// Returns the number of connections that were opened.
    fn stop(self) -> Result<usize> {
        drop(self.stop);
        self.thread.join().map_err(|_| anyhow!("a flood panicked"))
    }
}

fn open(port: u16, bytes: &[u8]) -> std::io::Result<TcpStream> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
    stream.write_all(bytes)?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

fn is_open(mut stream: &TcpStream) -> bool {
    loop {
        match stream.read(&mut [0; 4096]) {
            Ok(0) => return false,
            Ok(_) => {}
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
    }
}
