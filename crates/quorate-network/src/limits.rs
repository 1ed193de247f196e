//! Limits on connections and buffers, shared by all listeners of a process.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::{ListenerName, NodeId};
use quorate_wire::message::{DescribedRejection, RequestHeader};
use tokio::sync::{Notify, oneshot};
use tracing::{debug, warn};

use crate::admission::{Exceeded, NodeConnections, Rate, Table};
use crate::frame::Budget;
use crate::rejections::Rejections;
use crate::warn::Warnings;
use crate::warn::logged;

/// How often a waiting connection checks for a free slot.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The connection and memory limits of a node's listeners. Clones share all state and settings.
///
/// A connection beyond a limit enters a small reserve, and its first request decides what happens:
///
/// - A [voter](Limits::set_voters) is served, so that clients cannot stop the quorum.
/// - A client beyond the limit for its address is disconnected.
/// - Any other client waits. At the total limit, it replaces the client that has been idle longest,
///   once that one has been idle for 3 seconds.
///
/// When the reserve is full, the client that has waited longest is disconnected.
///
/// With TLS or SASL, these rules apply once a connection has authenticated. Until then it is one of
/// at most half as many connections as the total limit allows, of which the oldest makes room.
#[derive(Clone, Debug)]
pub struct Limits(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    requests: Budget,
    answers: Budget,
    table: Mutex<Table>,
    rejections: Rejections,
    warnings: Warnings,
    limit_warnings: Warnings,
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
            requests: Budget::new(request_bytes),
            answers: Budget::new(answer_bytes),
            table: Mutex::new(Table::new(max_connections, max_connections_per_ip)),
            rejections: Rejections::default(),
            limit_warnings: Warnings::default(),
            warnings: Warnings::default(),
        }))
    }

    /// Overrides the per-address limit for one address (`max.connections.per.ip.overrides`). An
    /// address whose limit is 0 cannot connect, even as a voter.
    pub fn set_address_limit(&self, address: IpAddr, max_connections: usize) {
        self.table().address_limits.insert(address.to_canonical(), max_connections);
    }

    /// Limits the connections of one listener (`listener.name.NAME.max.connections`).
    pub fn set_listener_limit(&self, listener: ListenerName, max_connections: usize) {
        self.table().listener_limits.insert(listener, max_connections);
    }

    /// Limits new client connections per second (`max.connection.creation.rate`), on one listener
    /// or on all together. At least one per second is served.
    pub fn set_creation_rate(&self, listener: Option<ListenerName>, per_second: u32) {
        let rates = &mut self.table().rates;
        rates.retain(|(scope, _)| *scope != listener);
        rates.push((listener, Rate::new(per_second)));
    }

    /// Sets the number of connections allowed beyond the limits. The default is 64.
    pub fn set_reserve(&self, connections: usize) {
        self.table().max_reserve = connections;
    }

    /// Takes over the connection limits and rates of `other`. No open connection is closed.
    pub fn replace_connection_limits(&self, other: &Limits) {
        let settings = other.table().settings();
        self.table().apply(settings);
    }

    /// Sets the current voters. A running node does this itself. A voter is recognized by the
    /// client id `raft-client-ID`, which Kafka and Quorate send. This is not authentication.
    pub fn set_voters(&self, voters: impl IntoIterator<Item = NodeId>) {
        self.table().voters = voters.into_iter().collect();
    }

    /// The connection limit.
    pub fn max_connections(&self) -> usize {
        self.table().max_total
    }

    /// The number of open connections, including those in the reserve.
    pub fn connections(&self) -> usize {
        self.table().len()
    }

    /// Returns the open connections by node. Kafka's client ids are `ID` and `raft-client-ID`.
    pub fn node_connections(&self) -> BTreeMap<NodeId, NodeConnections> {
        self.table().nodes(Instant::now())
    }

    /// Returns the signal that one of these connections has closed.
    pub fn node_closed(&self) -> Arc<Notify> {
        self.table().node_closed.clone()
    }

    /// Returns the failed logins and the refused Fetch requests since the last call.
    pub fn take_rejections(&self) -> Vec<DescribedRejection> {
        self.0.rejections.take()
    }

    pub(crate) fn rejections(&self) -> &Rejections {
        &self.0.rejections
    }

    pub(crate) fn requests(&self) -> &Budget {
        &self.0.requests
    }

    pub(crate) fn responses(&self) -> &Budget {
        &self.0.answers
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a connection. The receiver completes when it must close to free its slot.
    pub(crate) fn admit(
        &self,
        listener: &ListenerName,
        peer: SocketAddr,
    ) -> Result<(Admission, oneshot::Receiver<()>), Exceeded> {
        let (close, evicted) = oneshot::channel();
        let (id, exceeded) =
            self.table().open(Instant::now(), peer.ip(), listener.clone(), close)?;
        if let Some(limit) = exceeded {
            self.warn_exceeded(listener, peer, limit);
        }
        Ok((Admission { limits: self.clone(), id, is_in_reserve: exceeded.is_some() }, evicted))
    }

    /// Registers a connection that must authenticate before it is [admitted](Limits::admit).
    #[cfg(feature = "security")]
    pub(crate) fn admit_pending(
        &self,
        listener: &ListenerName,
        peer: SocketAddr,
    ) -> Result<(PendingSlot, oneshot::Receiver<()>), Exceeded> {
        let (address, (close, evicted)) = (peer.ip().to_canonical(), oneshot::channel());
        let (id, victim) = self.table().open_pending(address, close)?;
        if let Some(address) = victim
            && self.0.limit_warnings.admit(IpAddr::from([0; 16])).is_some()
        {
            warn!(listener = logged(listener), %address, "too many unfinished handshakes; the oldest are closed");
        }
        let slot = PendingSlot { limits: self.clone(), address, id, has_evicted: victim.is_some() };
        Ok((slot, evicted))
    }

    fn warn_exceeded(&self, listener: &ListenerName, peer: SocketAddr, limit: Exceeded) {
        let key = if let Exceeded::Address(_) = limit { peer.ip() } else { IpAddr::from([0; 4]) };
        if self.0.limit_warnings.admit(key).is_some() {
            warn!(listener = logged(listener), %peer, "{limit}; clients are delayed or disconnected");
        }
    }

    pub(crate) fn on_accept_failed(&self, listener: &ListenerName, error: &io::Error) {
        // The usual cause is a lack of file descriptors.
        if self.table().pending.evict().is_none() {
            self.table().close_idlest(Instant::now());
        }
        // No peer is at fault, so the unspecified address is the rate limit's key.
        if self.0.warnings.admit(IpAddr::from([0; 4])).is_some() {
            warn!(listener = logged(listener), %error, "cannot accept connections; check `ulimit -n`");
        }
    }

    pub(crate) fn complain(&self, listener: &ListenerName, peer: SocketAddr, reason: &str) {
        match self.0.warnings.admit(peer.ip()) {
            Some(0) => warn!(listener = logged(listener), %peer, "connection closed: {reason}"),
            Some(suppressed) => {
                warn!(listener = logged(listener), %peer, suppressed, "connection closed: {reason}");
            }
            None => debug!(listener = logged(listener), %peer, "connection closed: {reason}"),
        }
    }
}

/// The slot of a connection that has not authenticated, released on drop.
#[cfg(feature = "security")]
pub(crate) struct PendingSlot {
    limits: Limits,
    address: IpAddr,
    id: u64,
    /// Whether another connection was closed to make room.
    pub(crate) has_evicted: bool,
}

#[cfg(feature = "security")]
impl Drop for PendingSlot {
    fn drop(&mut self) {
        self.limits.table().pending.remove(self.address, self.id);
    }
}

/// A connection's slot in the [`Limits`], released on drop.
pub(crate) struct Admission {
    limits: Limits,
    id: u64,
    /// Whether the connection was beyond a limit when it was accepted.
    pub(crate) is_in_reserve: bool,
}

impl Admission {
    /// Waits until the connection's first request may be served.
    pub(crate) async fn start(
        &self,
        mut request: Bytes,
        listener: &ListenerName,
        peer: SocketAddr,
    ) -> Result<(), Exceeded> {
        let client_id = RequestHeader::read(&mut request).ok().and_then(|header| header.client_id);
        let client_id = client_id.unwrap_or_default();
        let replica = client_id.strip_prefix("raft-client-").and_then(|id| id.parse().ok());
        let node = replica.or_else(|| client_id.parse().ok());
        self.limits.table().set_node(self.id, node.map(NodeId));
        loop {
            let result = self.limits.table().start(Instant::now(), self.id, replica.map(NodeId));
            match result {
                Ok(()) | Err(Exceeded::Address(_)) => return result,
                Err(limit) => self.limits.warn_exceeded(listener, peer, limit),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Records the start or the end of a request.
    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.limits.table().set_busy(Instant::now(), self.id, is_busy);
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.limits.table().close(self.id);
    }
}
