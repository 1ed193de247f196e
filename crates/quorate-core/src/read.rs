//! The confirmed read index (Raft §6.4). `docs/protocol/reads.md` has the safety argument.
//!
//! A leader confirms a read with a *round*: BeginQuorumEpoch requests that are created after the
//! read began, and that a majority accepts. A Fetch never counts, because it may have been created
//! before the read. These responses do not count for check-quorum, because a voter whose disk is
//! stuck still sends them.
//!
//! With up to three voters, the request of a follower can take the place of the round.
//!
//! Differs from Kafka, which has no linearizable reads.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use crate::guard::Permission;
use crate::ids::{Epoch, NodeId, Offset, ReplicaKey};
use crate::io::{CorrelationId, Reply};
use crate::outbox::{Completed, Context, RequestKind};
use crate::replica::Replica;
use crate::role::Role;
use crate::voters::VoterSet;

/// The number of rounds or ReadIndex requests that can be in flight to one node.
pub const MAX_IN_FLIGHT: usize = 32;

/// The state of a voter when it created a ReadIndex request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Requester {
    /// The follower's id and directory id.
    pub key: ReplicaKey,
    /// The follower's epoch.
    pub epoch: Epoch,
    /// The leader that it follows in that epoch.
    pub leader: NodeId,
    /// The end of its log.
    pub log_end: Offset,
}

/// Stands for all reads that began before it was issued. See
/// [`Input::BeginRead`](crate::io::Input::BeginRead).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadTicket {
    epoch: Epoch,
    round: u64,
    /// The high watermark at the time of issue, if a record of the epoch was committed by then.
    index: Option<Offset>,
}

/// The progress of a [`ReadTicket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadState {
    /// The leader waits for a majority, or for the first commit of its epoch.
    Pending,
    /// Every record that was committed before the ticket was issued is below this offset.
    Confirmed(Offset),
    /// The replica no longer leads the ticket's epoch.
    Lost,
}

/// A leader's read confirmation rounds, numbered from 1.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Rounds {
    /// The latest round that a read or a leadership transfer waits for.
    requested: u64,
    /// The latest round for which a request was created.
    sent: u64,
    /// The latest round that a majority has accepted.
    confirmed: u64,
    /// Whether the next step also sends the round to voters that have one in flight.
    overlaps: bool,
    voters: BTreeMap<NodeId, VoterRounds>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct VoterRounds {
    key: ReplicaKey,
    /// The requests without a response, oldest first.
    sent: Vec<Sent>,
    accepted: u64,
}

/// A request, and the round that a voter confirms by accepting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sent {
    id: CorrelationId,
    round: u64,
}

/// Omits the id, like the hash of the outbox.
impl Hash for Sent {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.round.hash(state);
    }
}

impl Rounds {
    /// Requests and returns a round that is not sent yet, and so can confirm a read that begins now.
    pub(crate) fn join_next(&mut self) -> u64 {
        // A sole voter confirms a round without sending it.
        self.requested = self.sent.max(self.confirmed) + 1;
        self.requested
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.confirmed < self.requested
    }

    pub(crate) fn is_confirmed(&self, round: u64) -> bool {
        self.confirmed >= round
    }

    pub(crate) fn accepted_by(&self, key: ReplicaKey) -> u64 {
        self.voters.get(&key.id).filter(|voter| voter.key == key).map_or(0, |voter| voter.accepted)
    }

    /// Counts a response for the round of its own request, which covers the earlier requests.
    pub(crate) fn on_accepted(&mut self, key: ReplicaKey, id: CorrelationId) {
        if let Some(voter) = self.voters.get_mut(&key.id).filter(|voter| voter.key == key)
            && let Some(place) = voter.sent.iter().position(|sent| sent.id == id)
        {
            voter.accepted = voter.sent[place].round;
            voter.sent.drain(..=place);
        }
    }

    /// Records a request. `is_alone` says that the earlier ones to this voter have ended.
    pub(crate) fn on_sent(&mut self, key: ReplicaKey, id: CorrelationId, is_alone: bool) {
        if self.requested == 0 {
            return;
        }
        self.sent = self.requested;
        let (round, voter) = (self.sent, self.voter(key));
        if is_alone {
            voter.sent.clear();
        }
        voter.sent.push(Sent { id, round });
    }

    /// A voter's entry. Another directory inherits nothing.
    fn voter(&mut self, key: ReplicaKey) -> &mut VoterRounds {
        let new = || VoterRounds { key, sent: Vec::new(), accepted: 0 };
        let voter = self.voters.entry(key.id).or_insert_with(new);
        if voter.key != key {
            *voter = new();
        }
        voter
    }

    /// Advances `confirmed`. Like a commit, this needs a majority of the latest voter set, which
    /// may exclude the leader.
    fn count(&mut self, me: ReplicaKey, voters: &VoterSet) {
        self.voters.retain(|id, _| voters.find(*id).is_some());
        let others = voters.ids().filter(|id| *id != me.id).filter_map(|id| voters.key(id));
        let mut rounds: Vec<u64> = others.map(|key| self.accepted_by(key)).collect();
        if voters.contains(&me) {
            rounds.push(self.requested);
        }
        rounds.sort_unstable_by(|a, b| b.cmp(a));
        let round = rounds.get(voters.majority() - 1).copied().unwrap_or(0);
        self.confirmed = self.confirmed.max(round);
    }
}

impl Replica {
    pub(crate) fn start_read(&mut self, overlaps: bool) -> Reply {
        let Role::Leader(leader) = &mut self.role else { return Reply::Declined };
        leader.rounds.overlaps = overlaps;
        let round = leader.rounds.join_next();
        Reply::Read(ReadTicket { epoch: self.epoch, round, index: self.high_watermark })
    }

    /// The progress of a ticket. Tickets are confirmed in the order of their issue.
    pub fn read_state(&self, ticket: &ReadTicket) -> ReadState {
        match &self.role {
            Role::Leader(leader) if ticket.epoch == self.epoch => {
                match ticket.index.or(self.high_watermark) {
                    Some(index) if leader.rounds.is_confirmed(ticket.round) => {
                        ReadState::Confirmed(index)
                    }
                    _ => ReadState::Pending,
                }
            }
            _ => ReadState::Lost,
        }
    }

    /// Describes this follower for a ReadIndex request that it creates now, unless it may be unaware
    /// of a vote that was cast in its name.
    pub fn requester(&self) -> Option<Requester> {
        let Role::Follower(role) = &self.role else { return None };
        let knows_votes = !self.has_guard(|_| true)
            && self.voters.kraft_version().is_reconfigurable()
            && self.voters.is_own_entry_current();
        (knows_votes && self.log.last_epoch() == self.epoch).then(|| Requester {
            key: self.config.key(),
            epoch: self.epoch,
            leader: role.leader,
            log_end: self.log.end(),
        })
    }

    /// Returns the index for the reads of this request alone, if its sender and this leader are a
    /// majority. Otherwise they need a round.
    pub fn index_for(&self, sender: &Requester) -> Option<Offset> {
        let Role::Leader(leader) = &self.role else { return None };
        let (me, voters) = (self.config.key(), self.voters.voters());
        let follows = (sender.epoch, sender.leader) == (self.epoch, me.id)
            && sender.log_end <= self.log.end();
        let is_voter = sender.key.id != me.id && voters.contains(&sender.key);
        let is_majority = is_voter && voters.contains(&me) && voters.majority() <= 2;
        let is_original = self.voters.voters_offset().is_some_and(|at| at < sender.log_end)
            && !leader.identities.suspects(sender.key.id);
        self.high_watermark.filter(|_| follows && is_majority && is_original)
    }

    /// Finds a request that is in flight ahead of the one that the outbox tracks.
    pub(crate) fn earlier_round(&self, id: CorrelationId) -> Option<Completed> {
        let Role::Leader(leader) = &self.role else { return None };
        let has_id = |voter: &NodeId| self.rounds_in_flight(*voter).iter().any(|it| it.id == id);
        let by = leader.rounds.voters.keys().copied().find(has_id)?;
        Some(Completed { by, kind: RequestKind::BeginQuorumEpoch, sent: None, stream: None })
    }

    /// The requests to a voter. All of them end when the latest one ends, or when one fails.
    fn rounds_in_flight(&self, voter: NodeId) -> &[Sent] {
        let Role::Leader(leader) = &self.role else { return &[] };
        let sent = leader.rounds.voters.get(&voter).map_or(&[][..], |voter| &voter.sent);
        if sent.last().is_some_and(|latest| self.outbox.awaits(latest.id)) { sent } else { &[] }
    }

    pub(crate) fn on_read_index(
        &mut self,
        cx: &mut Context<'_>,
        epoch: Epoch,
        index: Offset,
    ) -> Reply {
        match &mut self.role {
            Role::Follower(role) if epoch == self.epoch && index > self.committed => {
                role.read_index = role.read_index.max(Some(index));
                self.commit_read_index(cx);
                Reply::Done
            }
            _ => Reply::Declined,
        }
    }

    /// The current epoch and its leader. The leader is `None` if unknown or this replica resigned.
    pub fn epoch_and_leader(&self) -> (Epoch, Option<NodeId>) {
        (self.epoch, self.leader().filter(|_| !matches!(self.role, Role::Resigned(_))))
    }

    /// Sends the pending round to each voter that has no request in flight, so that a silent voter
    /// delays nothing. An overlapping round also goes to the others.
    pub(crate) fn run_rounds(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let (me, voters) = (self.config.key(), self.voters.voters());
        leader.rounds.count(me, voters);
        let overlaps = core::mem::take(&mut leader.rounds.overlaps);
        let Role::Leader(leader) = &self.role else { return };
        let rounds = &leader.rounds;
        let is_needed = |key: &ReplicaKey| {
            let is_awaited = leader.transfer.as_ref().is_some_and(|it| it.awaits(*key, rounds));
            is_awaited || (rounds.is_pending() && rounds.accepted_by(*key) < rounds.requested)
        };
        let has_capacity = |id: NodeId| {
            self.outbox.is_ready(id)
                || overlaps && (1..MAX_IN_FLIGHT).contains(&self.rounds_in_flight(id).len())
        };
        let ready = voters.ids().filter(|id| *id != me.id && has_capacity(*id));
        let keys: Vec<_> = ready.filter_map(|id| voters.key(id)).filter(is_needed).collect();
        for key in keys {
            self.send_begin_quorum_epoch(cx, key.id);
        }
    }

    /// Commits up to the latest read index, if a record of the leader's epoch proves that the log
    /// is a prefix of the leader's.
    fn commit_read_index(&mut self, cx: &mut Context<'_>) {
        if let Role::Follower(role) = &self.role
            && let Some(index) = role.read_index
            && self.log.last_epoch() == self.epoch
            && self.may(Permission::Read)
        {
            let known = index.min(self.log.end());
            if known > self.committed {
                self.set_high_watermark(cx, known);
            }
        }
    }
}
