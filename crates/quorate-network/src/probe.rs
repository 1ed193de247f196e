//! Watches another process through an idle connection to one of its listeners.
//!
//! A host closes the connections of a process that dies, and then refuses new ones. A firewall can
//! refuse connections too, but it does not first close an idle one. A probe never sends data.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_core::Endpoint;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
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
/// The time after the peer's close in which a refusal counts.
const PROOF_WINDOW: Duration = Duration::from_secs(1);
/// The time between attempts in that window. It doubles whenever one succeeds.
const PROOF_INTERVAL: Duration = Duration::from_millis(20);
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
    /// The peer closed the connection, and its address then refused a new one.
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
    claims: Claims,
}

/// The number of probes whose endpoints resolve to each address.
type Claims = watch::Sender<BTreeMap<SocketAddr, usize>>;

/// One probe's part of the [`Claims`].
struct Claim<'a> {
    claims: &'a Claims,
    addresses: BTreeSet<SocketAddr>,
}

impl Claim<'_> {
    fn replace(&mut self, addresses: BTreeSet<SocketAddr>) {
        self.claims.send_if_modified(|counts| {
            for old in self.addresses.difference(&addresses) {
                let rest = counts.remove(old).filter(|count| *count > 1);
                counts.extend(rest.map(|count| (*old, count - 1)));
            }
            let mut is_newly_shared = false;
            for new in addresses.difference(&self.addresses) {
                is_newly_shared |= *counts.entry(*new).and_modify(|it| *it += 1).or_insert(1) == 2;
            }
            is_newly_shared
        });
        self.addresses = addresses;
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.replace(BTreeSet::new());
    }
}

impl Probe {
    /// Creates a probe for another process. Siblings skip an address that several of them resolve to,
    /// because it cannot show the death of each.
    pub fn sibling(&self) -> Probe {
        Probe { claims: self.claims.clone(), ..Probe::default() }
    }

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
        let mut claim = Claim { claims: &self.claims, addresses: BTreeSet::new() };
        loop {
            let mut next = self.search(&endpoints, &resolver, &mut claim, None).await;
            let mut search_after = MIN_RECHECK;
            while let Some((mut stream, address, is_first)) = next.take() {
                self.set(ProbeState::Open);
                let (opened, at_most) =
                    (Instant::now(), if is_first { REFRESH } else { search_after });
                let is_closed = self.hold(&mut stream, address, at_most).await;
                if opened.elapsed() >= STABLE {
                    (backoff, attempts) = (MIN_BACKOFF, IMMEDIATE_ATTEMPTS);
                }
                if !is_closed {
                    // A name can move. And Kafka binds its listeners after its unfencing, so a search
                    // can end at a load balancer, which accepts connections whatever the broker does.
                    search_after = (search_after * 2).min(REFRESH);
                    next = self.search(&endpoints, &resolver, &mut claim, Some(address)).await;
                    continue;
                }
                self.set(ProbeState::Unreachable);
                let Some(left) = attempts.checked_sub(1) else { break };
                attempts = left;
                next = self.reconnect(address, &refused).await.map(|it| (it, address, is_first));
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Waits until the connection must be replaced. Returns whether the peer has ended it.
    async fn hold(&self, stream: &mut TcpStream, address: SocketAddr, at_most: Duration) -> bool {
        let (opened, mut claims) = (Instant::now(), self.claims.subscribe());
        let recheck = async {
            sleep_until(opened + MIN_RECHECK).await;
            self.recheck.notified().await;
        };
        tokio::select! {
            biased;
            _ = claims.wait_for(|counts| counts.get(&address) > Some(&1)) => false,
            // A Kafka listener never speaks first, so data ends the connection too.
            _ = stream.read_u8() => true,
            () = recheck => false,
            () = sleep(at_most) => false,
        }
    }

    /// Looks for a refusal after the peer's close. Without one, returns the latest connection, at the
    /// end of the window or as soon as the peer ends that too.
    ///
    /// A host closes a dead process's sockets one by one, while reconnecting clients fill its listen
    /// queue. An attempt can then get no response, or succeed without ever being reset. Attempts
    /// overlap, because a round trip can take longer than their interval.
    async fn reconnect(&self, address: SocketAddr, refused: &Notify) -> Option<TcpStream> {
        let (mut due, mut interval) = (Instant::now(), PROOF_INTERVAL);
        let (end, mut attempts, mut open) = (due + PROOF_WINDOW, JoinSet::new(), None::<TcpStream>);
        loop {
            tokio::select! {
                biased;
                Some(Ok(result)) = attempts.join_next() => match result {
                    Ok(stream) => {
                        (open, interval) = (Some(stream), (interval * 2).min(PROOF_WINDOW));
                        self.set(ProbeState::Open);
                    }
                    Err(io::ErrorKind::ConnectionRefused) => {
                        self.set(ProbeState::Refused { address, since: std::time::Instant::now() });
                        refused.notify_one();
                        return None;
                    }
                    Err(_) => {}
                },
                Some(_) = async { Some(open.as_ref()?.peek(&mut [0]).await) } => return open,
                () = sleep_until(end) => return open,
                () = sleep_until(due) => {
                    attempts.spawn(async move { connect(address).await.map_err(|it| it.kind()) });
                    due = Instant::now() + interval;
                }
            }
        }
    }

    /// Connects to the first address that accepts, and returns whether it is the first of all.
    /// Loopback addresses come last: on another host, they belong to another process.
    async fn search(
        &self,
        endpoints: &[Endpoint],
        resolver: &Resolver,
        claim: &mut Claim<'_>,
        current: Option<SocketAddr>,
    ) -> Option<(TcpStream, SocketAddr, bool)> {
        let mut addresses = Vec::new();
        for endpoint in endpoints {
            let found = resolver.resolve(endpoint, Instant::now() + TIMEOUT).await;
            addresses.extend(found.into_iter().flatten().take(2));
        }
        addresses.retain(|address| !address.ip().is_unspecified());
        addresses.sort_by_key(|address| address.ip().to_canonical().is_loopback());
        addresses.truncate(MAX_ADDRESSES);
        claim.replace(addresses.iter().copied().collect());
        if current.is_some_and(|current| !addresses.contains(&current)) {
            self.set(ProbeState::Unreachable);
        }
        for (index, address) in addresses.into_iter().enumerate() {
            let is_own = self.claims.borrow().get(&address) == Some(&1);
            if is_own && let Ok(stream) = connect(address).await {
                return Some((stream, address, index == 0));
            } else if current == Some(address) {
                self.set(ProbeState::Unreachable);
            }
        }
        None
    }

    fn set(&self, state: ProbeState) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }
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
