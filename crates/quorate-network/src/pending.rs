//! The connections that have not authenticated yet.
//!
//! They take no slot from an authenticated connection. When their share is full, a new connection
//! replaces an old one, so that stalled handshakes cannot keep a voter out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use tokio::sync::oneshot;

/// An address with fewer handshakes than this does not stand out.
const FEW: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Pending {
    /// The connections of each address, oldest first. Dropping a sender closes its connection.
    by_address: HashMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
    len: usize,
}

impl Pending {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Adds a connection, whose id must exceed all earlier ones.
    pub(crate) fn insert(&mut self, address: IpAddr, id: u64, close: oneshot::Sender<()>) {
        self.by_address.entry(address).or_default().insert(id, close);
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, address: IpAddr, id: u64) {
        let Some(connections) = self.by_address.get_mut(&address) else { return };
        self.len -= usize::from(connections.remove(&id).is_some());
        if connections.is_empty() {
            self.by_address.remove(&address);
        }
    }

    /// Closes the oldest connection of the address that has the most. Returns that address.
    pub(crate) fn evict(&mut self) -> Option<IpAddr> {
        let candidates = self.by_address.iter().filter_map(|(address, connections)| {
            Some((connections.len() / FEW, Reverse(*connections.keys().next()?), *address))
        });
        let (_, Reverse(id), address) = candidates.max()?;
        self.remove(address, id);
        Some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_evicts_its_own_oldest_connections_first() {
        let [voter, flood] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut pending = Pending::default();
        pending.insert(voter, 0, oneshot::channel().0);
        (1..=10).for_each(|id| pending.insert(flood, id, oneshot::channel().0));
        assert_eq!([(); 4].map(|()| pending.evict().unwrap()), [flood, flood, flood, voter]);
        assert!(pending.by_address[&flood].keys().copied().eq(4..=10));
        pending.remove(flood, 1);
        assert_eq!((pending.len(), pending.by_address.len()), (7, 1));
    }
}
