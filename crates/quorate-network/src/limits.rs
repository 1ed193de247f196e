//! Limits on connections and buffers, shared by all listeners of a process.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use quorate_core::ListenerName;
use tracing::{debug, warn};

use crate::frame::Budget;
use crate::warn::Complaints;

/// Bounds that all listeners of a process share.
#[derive(Clone, Debug)]
pub struct Limits(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    max_connections: usize,
    max_connections_per_ip: usize,
    requests: Budget,
    answers: Budget,
    open: Mutex<Open>,
    complaints: Complaints,
}

#[derive(Debug, Default)]
struct Open {
    total: usize,
    by_ip: HashMap<IpAddr, usize>,
}

impl Limits {
    /// Limits the connections in total and per address, and the bytes of requests being read and of
    /// responses being written. A request of up to 4 KiB uses its connection's own buffer and is
    /// not counted. A service gets separate byte budgets of the same sizes.
    pub fn new(
        max_connections: usize,
        max_connections_per_ip: usize,
        request_bytes: usize,
        answer_bytes: usize,
    ) -> Limits {
        Limits(Arc::new(Shared {
            max_connections,
            max_connections_per_ip,
            requests: Budget::new(request_bytes),
            answers: Budget::new(answer_bytes),
            open: Mutex::default(),
            complaints: Complaints::default(),
        }))
    }

    /// The connection limit.
    pub fn max_connections(&self) -> usize {
        self.0.max_connections
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        self.0.open.lock().unwrap_or_else(PoisonError::into_inner).total
    }

    pub(crate) fn requests(&self) -> &Budget {
        &self.0.requests
    }

    pub(crate) fn responses(&self) -> &Budget {
        &self.0.answers
    }

    pub(crate) fn admit(&self, peer: IpAddr) -> Result<Admission, &'static str> {
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.total >= self.0.max_connections {
            return Err("too many connections (max.connections)");
        }
        let from_peer = open.by_ip.entry(peer).or_default();
        if *from_peer >= self.0.max_connections_per_ip {
            return Err("too many connections from its address (max.connections.per.ip)");
        }
        *from_peer += 1;
        open.total += 1;
        Ok(Admission { limits: self.clone(), peer })
    }

    pub(crate) fn warn_accept_failed(&self, listener: &ListenerName, error: &io::Error) {
        // No peer is at fault, so the unspecified address is the rate limit's key.
        if self.0.complaints.admit(IpAddr::from([0; 4]), Instant::now()).is_some() {
            warn!(%listener, %error, "cannot accept connections");
        }
    }

    pub(crate) fn complain(&self, listener: &ListenerName, peer: SocketAddr, reason: &str) {
        match self.0.complaints.admit(peer.ip(), Instant::now()) {
            Some(0) => warn!(%listener, %peer, "connection closed: {reason}"),
            Some(withheld) => {
                warn!(%listener, %peer, withheld, "connection closed: {reason}");
            }
            None => debug!(%listener, %peer, "connection closed: {reason}"),
        }
    }
}

/// A connection's slot in the [`Limits`], released on drop.
pub(crate) struct Admission {
    limits: Limits,
    peer: IpAddr,
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut open = self.limits.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.total -= 1;
        if let Some(from_peer) = open.by_ip.get_mut(&self.peer) {
            *from_peer -= 1;
            if *from_peer == 0 {
                open.by_ip.remove(&self.peer);
            }
        }
    }
}
