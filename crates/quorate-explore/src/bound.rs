//! The bounds of an exploration: the quorum size and the number of faults.

/// The limits of an exploration. Every event order within them is checked.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// The name used on the command line.
    pub name: &'static str,
    /// The number of voters. Node ids start at 0.
    pub voters: usize,
    /// The number of observers.
    pub observers: usize,
    /// Whether voters come from the configuration (`kraft.version` 0) rather than the bootstrap
    /// checkpoint (`kraft.version` 1).
    pub static_voters: bool,
    /// The last epoch that any replica may enter.
    pub epochs: i32,
    /// The maximum total number of election, fetch and check-quorum timeouts.
    pub timeouts: u8,
    /// The number of nodes, from node 0, whose timeouts can expire. The rest only vote and follow.
    pub campaigners: usize,
    /// The maximum number of proposed records.
    pub proposals: u8,
    /// The maximum number of AddVoter requests.
    pub adds: u8,
    /// The maximum number of RemoveVoter requests.
    pub removes: u8,
    /// The maximum number of crashes. Each can lose unsynced writes.
    pub crashes: u8,
    /// The maximum number of message losses reported to the requester, which can then retry. Silent
    /// loss, delay and reordering do not count towards it.
    pub losses: u8,
    /// The maximum number of stale requests, sent in an earlier role, in flight from one node to
    /// another. If it is exceeded, only the newest is kept.
    pub late: usize,
    /// The maximum number of delayed messages and slow disks. A delayed event happens at any later
    /// point or never; other events happen immediately, in a fixed order. With `None`, every event
    /// can be delayed.
    pub delays: Option<u8>,
    /// Whether leaderless voters ask a neighbour for the leader. Observers always do.
    pub searching: bool,
}

/// Three voters, three elections, two records, and a crash in between.
pub(crate) const CI: Bound = Bound {
    name: "ci",
    voters: 3,
    observers: 0,
    static_voters: false,
    epochs: 3,
    timeouts: 3,
    campaigners: 2,
    proposals: 2,
    adds: 0,
    removes: 0,
    crashes: 1,
    losses: 0,
    late: 1,
    delays: Some(1),
    searching: false,
};

/// The predefined bounds.
pub const BOUNDS: &[Bound] = &[
    CI,
    // Fewer elections and more reordering.
    Bound { name: "large", epochs: 2, timeouts: 2, delays: Some(2), ..CI },
    // Static voters. Only the writes of each disk are ordered.
    Bound {
        name: "two-voters",
        voters: 2,
        static_voters: true,
        epochs: 2,
        timeouts: 2,
        proposals: 1,
        losses: 1,
        delays: None,
        ..CI
    },
    // The observer looks for the leader by itself.
    Bound { name: "observer", voters: 2, observers: 1, epochs: 2, timeouts: 2, losses: 1, ..CI },
    // Adds a third voter and removes any voter, around an election and a crash.
    Bound {
        name: "membership",
        voters: 2,
        observers: 1,
        epochs: 2,
        timeouts: 2,
        proposals: 0,
        adds: 1,
        removes: 1,
        ..CI
    },
];

impl Bound {
    /// Looks up a predefined bound.
    pub fn named(name: &str) -> Option<&'static Bound> {
        BOUNDS.iter().find(|bound| bound.name == name)
    }

    /// The total number of nodes.
    pub fn nodes(&self) -> usize {
        self.voters + self.observers
    }
}
