//! Watches another process through an idle connection to one of its listeners.
//!
//! A host closes the connections of a process that dies, and then refuses new ones. A firewall can
//! refuse connections too, but it does not first close an idle one. A probe never sends data.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_core::Endpoint;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Resolver;

const TIMEOUT: Duration = Duration::from_secs(1);
/// The age at which a connection is replaced, so that no NAT table or idle timeout drops it.
const REFRESH: Duration = Duration::from_secs(60);
/// The age below which [`Probe::recheck`] does not replace a connection.
const MIN_RECHECK: Duration = Duration::from_secs(1);
/// A connection that lasts this long resets the backoff and the immediate attempts.
const STABLE: Duration = Duration::from_secs(1);
/// A dying process can accept a connection just before its listener closes.
const IMMEDIATE_ATTEMPTS: u32 = 3;
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The most addresses that one search tries.
const MAX_ADDRESSES: usize = 8;

/// The latest result of a [`Probe`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbeState {
    /// No listener can be reached, which proves nothing.
    #[default]
    Unreachable,
    /// A connection is open.
    Open,
    /// The peer closed the connection, and its address refused the next one.
    Refused {
        /// The address.
        address: SocketAddr,
        /// The time of the refusal.
        since: std::time::Instant,
    },
}

/// The probe of one process.
#[derive(Debug, Default)]
pub struct Probe {
    state: Mutex<ProbeState>,
    recheck: Notify,
}

impl Probe {
    /// Returns the current state.
    pub fn state(&self) -> ProbeState {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks for a new connection, because an open one does not show that its peer is still there.
    pub fn recheck(&self) {
        self.recheck.notify_one();
    }

    /// Probes the first of `endpoints` that accepts a connection, until the future is dropped.
    /// Each refusal that counts is signalled to `refused`.
    pub async fn run(
        self: Arc<Self>,
        endpoints: Vec<Endpoint>,
        resolver: Resolver,
        refused: Arc<Notify>,
    ) {
        let (mut backoff, mut attempts) = (MIN_BACKOFF, IMMEDIATE_ATTEMPTS);
        loop {
            let mut next = search(&endpoints, &resolver).await;
            let mut search_after = MIN_RECHECK;
            while let Some((mut stream, address, is_first)) = next.take() {
                self.set(ProbeState::Open);
                let opened = Instant::now();
                let is_closed =
                    self.hold(&mut stream, if is_first { REFRESH } else { search_after }).await;
                if opened.elapsed() >= STABLE {
                    (backoff, attempts) = (MIN_BACKOFF, IMMEDIATE_ATTEMPTS);
                }
                if is_closed {
                    self.set(ProbeState::Unreachable);
                    let Some(left) = attempts.checked_sub(1) else { break };
                    attempts = left;
                } else if !is_first {
                    // Kafka binds its listeners after its unfencing, so the first search can end
                    // at a load balancer, which accepts connections whatever the broker does.
                    search_after = (search_after * 2).min(REFRESH);
                    next = search(&endpoints, &resolver).await;
                    if next.is_none() {
                        self.set(ProbeState::Unreachable);
                    }
                    continue;
                }
                match connect(address).await {
                    Ok(stream) => next = Some((stream, address, is_first)),
                    Err(error) if is_closed && error.kind() == io::ErrorKind::ConnectionRefused => {
                        self.set(ProbeState::Refused { address, since: std::time::Instant::now() });
                        refused.notify_one();
                    }
                    // A connection that arrives while the listener closes is reset.
                    Err(error) if is_closed && error.kind() == io::ErrorKind::ConnectionReset => {
                        next = Some((stream, address, is_first));
                    }
                    Err(_) => self.set(ProbeState::Unreachable),
                }
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Waits until the connection must be replaced. Returns whether the peer has ended it.
    async fn hold(&self, stream: &mut TcpStream, at_most: Duration) -> bool {
        let opened = Instant::now();
        let recheck = async {
            sleep_until(opened + MIN_RECHECK).await;
            self.recheck.notified().await;
        };
        tokio::select! {
            biased;
            // A Kafka listener never speaks first, so data ends the connection too.
            _ = stream.read_u8() => true,
            () = recheck => false,
            () = sleep(at_most) => false,
        }
    }

    fn set(&self, state: ProbeState) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }
}

/// Connects to the first address that accepts, and returns whether it is the first of all. Loopback
/// addresses come last: on another host, they belong to another process.
async fn search(
    endpoints: &[Endpoint],
    resolver: &Resolver,
) -> Option<(TcpStream, SocketAddr, bool)> {
    let mut addresses = Vec::new();
    for endpoint in endpoints {
        let found = resolver.resolve(endpoint, Instant::now() + TIMEOUT).await;
        addresses.extend(found.into_iter().flatten().take(2));
    }
    addresses.retain(|address| !address.ip().is_unspecified());
    addresses.sort_by_key(|address| address.ip().to_canonical().is_loopback());
    for (index, address) in addresses.into_iter().take(MAX_ADDRESSES).enumerate() {
        if let Ok(stream) = connect(address).await {
            return Some((stream, address, index == 0));
        }
    }
    None
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = timeout(TIMEOUT, TcpStream::connect(address)).await??;
    // Linux can connect a socket to itself, which would take the port from a restarting process.
    if stream.local_addr()? == address {
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(stream)
}
