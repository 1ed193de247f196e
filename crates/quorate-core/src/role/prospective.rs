//! Prospective: requests pre-votes (KIP-996). Candidate uses the same `Tally`.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::{Download, HostHint};
use crate::ids::{Endpoints, Instant, NodeId};
use crate::voters::VoterSet;

/// Keeps the last known leader, in order to follow it again if the pre-vote is lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Prospective {
    pub(crate) leader: Option<NodeId>,
    /// The endpoints of `leader`, or empty if they are unknown.
    pub(crate) endpoints: Endpoints,
    pub(crate) tally: Tally,
    pub(crate) election_deadline: Instant,
    pub(crate) early: Option<EarlyRound>,
    /// The leader's rejection ends this round, and begins the grace period (`grace.rs`).
    pub(crate) offers_grace: bool,
    /// The paused download, which the follower gets back if it returns to `leader`.
    pub(crate) download: Option<Box<Download>>,
    /// How often the round has restarted for another voter's pre-vote; see `turns.rs`.
    pub(crate) restarts: u32,
}

/// A pre-vote round that EndQuorumEpoch or a hint started before the fetch timeout
/// (`hints.rs`). Holds the follower state to restore if the round is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct EarlyRound {
    pub(crate) fetch_deadline: Instant,
    /// The number of consecutive early rounds, including this one.
    pub(crate) rounds: u32,
    /// The leader sent EndQuorumEpoch. If false, there was only a hint, and it may be alive.
    pub(crate) handed_over: bool,
    pub(crate) host: HostHint,
}

impl Prospective {
    /// Handles EndQuorumEpoch during a pre-vote. If the round is lost, the retry comes soon,
    /// because the backoff from earlier refused connections is reset.
    pub(crate) fn on_handed_over(&mut self, fetch_deadline: Instant) {
        let rounds = self.early.filter(|early| early.handed_over).map_or(1, |early| early.rounds);
        self.early =
            Some(EarlyRound { fetch_deadline, rounds, handed_over: true, host: HostHint::None });
        self.offers_grace = false;
    }

    /// Whether only a hint started this round, so that the leader may be alive.
    pub(crate) fn is_hinted(&self) -> bool {
        self.early.is_some_and(|early| !early.handed_over)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.tally.is_lost()
    }
}

/// The votes of one round, over the voter set at its start. `None` means no response yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Tally(BTreeMap<NodeId, Option<bool>>);

impl Tally {
    /// Starts a round in which `me`, if it is a voter, votes for itself.
    pub(crate) fn new(me: NodeId, voters: &VoterSet) -> Tally {
        Tally(voters.ids().map(|id| (id, (id == me).then_some(true))).collect())
    }

    /// Records a response. Nodes outside this round's voter set are ignored.
    pub(crate) fn record(&mut self, voter: NodeId, granted: bool) {
        if let Some(vote) = self.0.get_mut(&voter) {
            *vote = Some(granted);
        }
    }

    fn majority(&self) -> usize {
        self.0.len() / 2 + 1
    }

    pub(crate) fn is_won(&self) -> bool {
        self.granted().count() >= self.majority()
    }

    /// Whether no majority is possible any more.
    pub(crate) fn is_lost(&self) -> bool {
        let possible = self.0.values().filter(|vote| **vote != Some(false)).count();
        possible < self.majority()
    }

    /// Whether the voters that rejected this replica are enough to elect another candidate.
    pub(crate) fn is_rejected_by_majority(&self) -> bool {
        self.0.values().filter(|vote| **vote == Some(false)).count() >= self.majority()
    }

    pub(crate) fn has_rejected(&self, voter: NodeId) -> bool {
        self.0.get(&voter) == Some(&Some(false))
    }

    pub(crate) fn granted(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(|(_, vote)| **vote == Some(true)).map(|(id, _)| *id)
    }

    pub(crate) fn undecided(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(|(_, vote)| vote.is_none()).map(|(id, _)| *id)
    }
}
