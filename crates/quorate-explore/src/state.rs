//! The global state: replicas, disks, messages in flight, history and the fault budget used.

use std::hash::Hasher;

use crate::intern::{Fingerprint, Twice};

/// The maximum number of nodes.
pub(crate) const MAX_NODES: usize = 4;

/// A global state, as ids of its interned parts.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) nodes: [u32; MAX_NODES],
    pub(crate) history: u32,
    pub(crate) spent: Spent,
    /// One bit per node, set while its disk is slow. Cleared when it has no pending writes.
    pub(crate) slow_disks: u8,
    /// Items by number, ascending; one may be there twice.
    pub(crate) bag: Vec<u32>,
}

/// How much of the bound is used up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Spent {
    pub(crate) timeouts: u8,
    pub(crate) proposals: u8,
    pub(crate) adds: u8,
    pub(crate) removes: u8,
    pub(crate) crashes: u8,
    pub(crate) losses: u8,
    pub(crate) delays: u8,
    /// The number of the script's events that have happened.
    pub(crate) injected: u8,
}

/// An RPC in one of its three stages. A held message arrives at any later point or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Item {
    /// A request in flight. A late request was abandoned, and its response is dropped.
    Request { from: u8, slot: i32, to: u8, request: u32, is_late: bool, is_held: bool },
    /// A delivered request awaiting a response, identified by its sender and tag.
    Waiting { from: u8, slot: i32, to: u8, tag: u8, is_late: bool },
    /// A response in flight.
    Answer { from: u8, to: u8, slot: i32, answer: u32, is_held: bool },
}

/// A transition of the global state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Delivers a request or response.
    Deliver(u32),
    /// Delays the next message.
    HoldBack(u32),
    /// Loses an RPC at any stage, and reports the loss to the requester.
    Lose { asker: u8, slot: i8 },
    /// Completes a node's oldest pending write.
    Durable(u8),
    /// Delays a node's pending writes.
    SlowDown(u8),
    /// Advances a node's clock to a deadline other than a role timeout.
    Tick(u8),
    /// Expires a node's role timeout.
    Timeout(u8),
    /// A leader is given a record.
    Propose(u8),
    /// A tool asks a leader to add this node to the voters.
    Add { leader: u8, who: u8 },
    /// A tool asks a leader to remove this node from the voters.
    Remove { leader: u8, who: u8 },
    /// A node crashes, keeps one of the directories that are possible then, and restarts.
    Crash { node: u8, way: u8 },
    /// The script's next event happens to a node.
    Inject(u8),
}

impl State {
    /// What tells this state from others.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let Spent { timeouts, proposals, adds, removes, crashes, losses, delays, injected } =
            self.spent;
        let spent = [timeouts, proposals, crashes, losses, delays, self.slow_disks, adds, removes];
        let [a, b, c, d] = self.nodes.map(u64::from);
        let mut hash = Twice::default();
        hash.write_u64(a << 32 | b);
        hash.write_u64(c << 32 | d);
        hash.write_u64(u64::from_le_bytes(spent));
        hash.write_u64(u64::from(injected) << 32 | u64::from(self.history));
        self.bag.iter().for_each(|number| hash.write_u32(*number));
        hash.fingerprint()
    }

    pub(crate) fn add(&mut self, item: u32) {
        let place = self.bag.partition_point(|other| *other < item);
        self.bag.insert(place, item);
    }

    /// Takes one of these items out; whether there was one.
    pub(crate) fn remove(&mut self, item: u32) -> bool {
        let place = self.bag.binary_search(&item);
        if let Ok(place) = place {
            self.bag.remove(place);
        }
        place.is_ok()
    }
}
