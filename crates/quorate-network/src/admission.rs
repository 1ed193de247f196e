//! The table of inbound connections, and the rules that [`Limits`](crate::Limits) documents.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::wording::term;
use quorate_core::{ListenerName, NodeId};
use tokio::sync::{Notify, oneshot};

use crate::pending::Pending;

/// The idle time after which a client may lose its slot. Brokers send heartbeats every 2 s.
const MIN_IDLE: Duration = Duration::from_secs(3);
/// The time for which Kafka lets a leader hold a Fetch request.
const FETCH_WAIT: Duration = Duration::from_millis(500);
const DEFAULT_RESERVE: usize = 64;
/// Bounds the memory of handshakes, however high the connection limit is.
const MAX_PENDING: usize = 3000;

/// A connection limit that has been reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exceeded {
    Address(usize),
    Listener(usize),
    Total(usize),
    Rate(u32),
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("too many connections ")?;
        match self {
            Exceeded::Address(limit) => {
                let name = term("max.connections.per.ip or its override", "the limit per address");
                write!(f, "from this address ({name} is {limit})")
            }
            Exceeded::Listener(limit) => {
                write!(f, "on this listener (its {} is {limit})", term("max.connections", "limit"))
            }
            Exceeded::Total(limit) => {
                let name = term("max.connections", "`NodeConfig::limits`");
                write!(f, "({name} and the limit on open files allow {limit})")
            }
            Exceeded::Rate(limit) => {
                let name = term("max.connection.creation.rate", "the limit");
                write!(f, "per second ({name} is {limit})")
            }
        }
    }
}

/// A rate limit that allows a burst of one second.
#[derive(Clone, Debug)]
pub(crate) struct Rate {
    per_second: u32,
    used_until: Option<Instant>,
}

impl Rate {
    pub(crate) fn new(per_second: u32) -> Rate {
        Rate { per_second, used_until: None }
    }

    /// Returns the value of `used_until` after one more connection.
    fn next(&self, now: Instant) -> Result<Instant, Exceeded> {
        const SECOND: Duration = Duration::from_secs(1);
        let next = self.used_until.map_or(now, |at| at.max(now)) + SECOND / self.per_second.max(1);
        if next <= now + SECOND { Ok(next) } else { Err(Exceeded::Rate(self.per_second)) }
    }
}

#[derive(Debug)]
struct Entry {
    address: IpAddr,
    listener: ListenerName,
    /// The node that the client id of the first request names.
    replica: Option<NodeId>,
    /// The node that this client id names, also on a broker's connections other than for Fetch.
    node: Option<NodeId>,
    opened: Instant,
    last_request: Instant,
    has_sent_request: bool,
    is_busy: bool,
    last_active: Instant,
    /// Dropping this closes the connection.
    _close: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) max_total: usize,
    max_per_address: usize,
    pub(crate) max_reserve: usize,
    pub(crate) address_limits: HashMap<IpAddr, usize>,
    pub(crate) listener_limits: HashMap<ListenerName, usize>,
    /// Each rate applies to one listener, or to all together.
    pub(crate) rates: Vec<(Option<ListenerName>, Rate)>,
    pub(crate) voters: Vec<NodeId>,
    /// Connections that count towards the limits.
    admitted: BTreeMap<u64, Entry>,
    /// Connections beyond a limit: voters, and clients that wait for a slot.
    reserve: BTreeMap<u64, Entry>,
    pub(crate) pending: Pending,
    by_address: HashMap<IpAddr, usize>,
    by_listener: HashMap<ListenerName, usize>,
    last_id: u64,
    /// Notified when a connection of a node closes.
    pub(crate) node_closed: Arc<Notify>,
}

/// The open connections whose client id names one node.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NodeConnections {
    /// The time at which the oldest was opened.
    pub opened: Instant,
    /// The time of the last request, or later if the node had to wait for a Fetch response.
    pub last_heard: Instant,
    /// Whether one of them belongs to the node's Raft client.
    pub has_raft_client: bool,
}

impl Table {
    pub(crate) fn new(max_total: usize, max_per_address: usize) -> Table {
        Table { max_total, max_per_address, max_reserve: DEFAULT_RESERVE, ..Table::default() }
    }

    /// Returns a table with these limits, and without connections.
    pub(crate) fn settings(&self) -> Table {
        Table {
            address_limits: self.address_limits.clone(),
            listener_limits: self.listener_limits.clone(),
            rates: self.rates.clone(),
            ..Table::new(self.max_total, self.max_per_address)
        }
    }

    pub(crate) fn apply(&mut self, settings: Table) {
        (self.max_total, self.max_per_address) = (settings.max_total, settings.max_per_address);
        self.address_limits = settings.address_limits;
        self.listener_limits = settings.listener_limits;
        self.rates = settings.rates;
    }

    pub(crate) fn len(&self) -> usize {
        self.admitted.len() + self.reserve.len() + self.pending.len()
    }

    /// Adds a connection that must authenticate first. Returns its id, and the address of the
    /// connection that it replaces, if any.
    #[cfg_attr(not(feature = "security"), allow(dead_code))]
    pub(crate) fn open_pending(
        &mut self,
        address: IpAddr,
        close: oneshot::Sender<()>,
    ) -> Result<(u64, Option<IpAddr>), Exceeded> {
        if *self.address_limits.get(&address).unwrap_or(&self.max_per_address) == 0 {
            return Err(Exceeded::Address(0));
        }
        let free = self.max_total.saturating_sub(self.admitted.len());
        let share = free.min(self.max_total / 2).min(MAX_PENDING).max(self.max_reserve).max(1);
        let mut evicted = None;
        while self.pending.len() >= share {
            evicted = self.pending.evict();
        }
        self.last_id += 1;
        self.pending.insert(address, self.last_id, close);
        Ok((self.last_id, evicted))
    }

    /// Adds a connection. Returns its id, and the limit that put it into the reserve, if any.
    pub(crate) fn open(
        &mut self,
        now: Instant,
        address: IpAddr,
        listener: ListenerName,
        close: oneshot::Sender<()>,
    ) -> Result<(u64, Option<Exceeded>), Exceeded> {
        let entry = Entry {
            address: address.to_canonical(),
            listener,
            replica: None,
            node: None,
            opened: now,
            last_request: now,
            has_sent_request: false,
            is_busy: false,
            last_active: now,
            _close: close,
        };
        self.last_id += 1;
        let (id, exceeded) = (self.last_id, self.exceeded(&entry));
        match exceeded {
            None => self.admit(id, entry),
            // A limit of 0 is access control, which a client id must not get around.
            Some(limit @ Exceeded::Address(max)) if max == 0 || self.voters.is_empty() => {
                return Err(limit);
            }
            Some(limit) => {
                if self.reserve.len() >= self.max_reserve {
                    // A connection without a request may still turn out to be a voter's.
                    let (&victim, _) = (self.reserve.iter())
                        .min_by_key(|(_, e)| (self.is_voter(e), !e.has_sent_request, e.last_active))
                        .ok_or(limit)?;
                    self.close(victim);
                }
                self.reserve.insert(id, entry);
            }
        }
        Ok((id, exceeded))
    }

    /// Decides whether the first request of a connection may be served now.
    pub(crate) fn start(
        &mut self,
        now: Instant,
        id: u64,
        replica: Option<NodeId>,
    ) -> Result<(), Exceeded> {
        let closed = Exceeded::Total(self.max_total);
        let entry = self.entry(id).ok_or(closed)?;
        (entry.replica, entry.has_sent_request) = (replica, true);
        let listener = entry.listener.clone();
        let slot = self.promote(now, id);
        if replica.is_some_and(|replica| self.voters.contains(&replica)) {
            return Ok(());
        }
        slot?;
        let applies = |scope: &Option<ListenerName>| scope.as_ref().is_none_or(|l| *l == listener);
        for (_, rate) in self.rates.iter().filter(|(scope, _)| applies(scope)) {
            rate.next(now)?;
        }
        for (_, rate) in self.rates.iter_mut().filter(|(scope, _)| applies(scope)) {
            rate.used_until = rate.next(now).ok();
        }
        Ok(())
    }

    pub(crate) fn set_busy(&mut self, now: Instant, id: u64, is_busy: bool) {
        if let Some(entry) = self.entry(id) {
            (entry.is_busy, entry.last_active) = (is_busy, now);
            if is_busy {
                entry.last_request = now;
            }
        }
    }

    pub(crate) fn set_node(&mut self, id: u64, node: Option<NodeId>) {
        if let Some(entry) = self.entry(id) {
            entry.node = node;
        }
    }

    pub(crate) fn nodes(&self, now: Instant) -> BTreeMap<NodeId, NodeConnections> {
        let mut nodes = BTreeMap::new();
        for entry in self.admitted.values().chain(self.reserve.values()) {
            let Some(node) = entry.node else { continue };
            let (opened, has_raft_client) = (entry.opened, entry.replica.is_some());
            let responded = if entry.is_busy && has_raft_client { now } else { entry.last_active };
            let due = responded.checked_sub(FETCH_WAIT).unwrap_or(opened);
            let last_heard = entry.last_request.max(due);
            let all = nodes.entry(node).or_insert(NodeConnections {
                opened,
                last_heard,
                has_raft_client,
            });
            (all.opened, all.last_heard) = (all.opened.min(opened), all.last_heard.max(last_heard));
            all.has_raft_client |= has_raft_client;
        }
        nodes
    }

    pub(crate) fn close(&mut self, id: u64) {
        if self.entry(id).is_some_and(|entry| entry.node.is_some()) {
            self.node_closed.notify_one();
        }
        self.reserve.remove(&id);
        let Some(entry) = self.admitted.remove(&id) else { return };
        self.by_listener.entry(entry.listener).and_modify(|count| *count -= 1);
        if let Some(count @ 2..) = self.by_address.remove(&entry.address) {
            self.by_address.insert(entry.address, count - 1);
        }
    }

    /// Closes the client connection that has been idle longest. Returns whether there was one.
    pub(crate) fn close_idlest(&mut self, now: Instant) -> bool {
        let idle = self.admitted.iter().filter(|(_, e)| !e.is_busy && !self.is_voter(e));
        match idle.min_by_key(|(_, entry)| entry.last_active) {
            Some((&id, entry)) if entry.last_active + MIN_IDLE <= now => {
                self.close(id);
                true
            }
            _ => false,
        }
    }

    /// Moves a connection out of the reserve, if it is there.
    fn promote(&mut self, now: Instant, id: u64) -> Result<(), Exceeded> {
        match self.reserve.get(&id).and_then(|entry| self.exceeded(entry)) {
            Some(Exceeded::Total(_)) if self.close_idlest(now) => {}
            Some(limit) => return Err(limit),
            None => {}
        }
        if let Some(entry) = self.reserve.remove(&id) {
            self.admit(id, entry);
        }
        Ok(())
    }

    fn admit(&mut self, id: u64, entry: Entry) {
        *self.by_address.entry(entry.address).or_default() += 1;
        *self.by_listener.entry(entry.listener.clone()).or_default() += 1;
        self.admitted.insert(id, entry);
    }

    fn exceeded(&self, Entry { address, listener, .. }: &Entry) -> Option<Exceeded> {
        let per_address = *self.address_limits.get(address).unwrap_or(&self.max_per_address);
        let per_listener = *self.listener_limits.get(listener).unwrap_or(&usize::MAX);
        if *self.by_address.get(address).unwrap_or(&0) >= per_address {
            Some(Exceeded::Address(per_address))
        } else if *self.by_listener.get(listener).unwrap_or(&0) >= per_listener {
            Some(Exceeded::Listener(per_listener))
        } else {
            (self.admitted.len() >= self.max_total).then_some(Exceeded::Total(self.max_total))
        }
    }

    fn entry(&mut self, id: u64) -> Option<&mut Entry> {
        self.admitted.get_mut(&id).or_else(|| self.reserve.get_mut(&id))
    }

    fn is_voter(&self, entry: &Entry) -> bool {
        entry.replica.is_some_and(|replica| self.voters.contains(&replica))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTER: Option<NodeId> = Some(NodeId(2));
    const BROKER: Option<NodeId> = Some(NodeId(101));

    fn table(max_total: usize, max_per_address: usize) -> (Table, Instant) {
        let table = Table::new(max_total, max_per_address);
        (Table { voters: vec![NodeId(2)], max_reserve: 3, ..table }, Instant::now())
    }

    /// Opens a connection and sends its first request. Ids count from 1.
    fn connect(
        table: &mut Table,
        now: Instant,
        (address, listener): (&str, &str),
        replica: Option<NodeId>,
    ) -> Result<(), Exceeded> {
        let (address, listener) = (address.parse().unwrap(), ListenerName::new(listener));
        let (id, _) = table.open(now, address, listener, oneshot::channel().0)?;
        table.start(now, id, replica)
    }

    const A: (&str, &str) = ("127.0.0.1", "A");
    const B: (&str, &str) = ("127.0.0.2", "B");

    #[test]
    fn only_idle_clients_lose_their_slot_and_the_idlest_first() {
        let (mut table, now) = table(4, 9);
        for replica in [VOTER, BROKER, None, None] {
            connect(&mut table, now, A, replica).unwrap();
        }
        table.set_busy(now, 2, true);
        table.set_busy(now + MIN_IDLE, 3, false);
        assert_eq!(connect(&mut table, now, A, None), Err(Exceeded::Total(4)));
        assert_eq!(table.start(now + MIN_IDLE * 2, 5, None), Ok(()));
        assert!(table.admitted.keys().eq(&[1, 2, 3, 5]));
        (1..=5).for_each(|id| table.close(id));
        assert!(table.len() == 0 && table.by_address.is_empty());
    }

    #[test]
    fn a_voter_stays_in_the_bounded_reserve_while_clients_pass_through_it() {
        for (mut table, now) in [table(1, 9), table(9, 1)] {
            connect(&mut table, now, A, None).unwrap();
            connect(&mut table, now, A, VOTER).unwrap();
            assert!((0..20).all(|_| connect(&mut table, now, A, BROKER).is_err()));
            assert!(table.entry(2).is_some());
            assert!((0..20).all(|_| connect(&mut table, now, A, VOTER).is_ok()));
            assert_eq!(table.len(), 4);
        }
    }

    #[test]
    fn an_allow_list_also_applies_to_voters_and_mapped_addresses() {
        let (mut table, now) = table(9, 0);
        table.address_limits.insert(A.0.parse().unwrap(), 1);
        assert_eq!(connect(&mut table, now, ("::ffff:127.0.0.1", "A"), None), Ok(()));
        assert_eq!(connect(&mut table, now, A, None), Err(Exceeded::Address(1)));
        assert_eq!(connect(&mut table, now, B, VOTER), Err(Exceeded::Address(0)));
    }

    #[test]
    fn a_client_waits_for_a_slot_of_its_own_listener() {
        let (mut table, now) = table(9, 9);
        table.listener_limits.insert(ListenerName::new("A"), 1);
        let results = [A, A, B].map(|from| connect(&mut table, now, from, None));
        assert_eq!(results, [Ok(()), Err(Exceeded::Listener(1)), Ok(())]);
        table.close(1);
        assert_eq!(table.start(now, 2, None), Ok(()));
    }

    #[test]
    fn creation_rates_delay_clients_but_not_voters() {
        let (mut table, now) = table(9, 9);
        table.rates = vec![(None, Rate::new(2)), (Some(ListenerName::new("A")), Rate::new(1))];
        let results = [A, A, B, B].map(|from| connect(&mut table, now, from, None));
        assert_eq!(results, [Ok(()), Err(Exceeded::Rate(1)), Ok(()), Err(Exceeded::Rate(2))]);
        assert_eq!(connect(&mut table, now, A, VOTER), Ok(()));
        assert_eq!(table.start(now + Duration::from_secs(1), 2, None), Ok(()));
    }
}
