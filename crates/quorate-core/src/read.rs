//! The confirmed read index (Raft §6.4). `docs/protocol/reads.md` has the safety argument.
//!
//! A leader confirms a read with a *round*: BeginQuorumEpoch requests that are created after the
//! read began, and that a majority accepts. A Fetch never counts, because it may have been created
//! before the read. These responses do not count for check-quorum, because a voter whose disk is
//! stuck still sends them.
//!
//! Differs from Kafka, which has no linearizable reads.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::command::Reply;
use crate::guard::Permission;
use crate::ids::{Epoch, NodeId, Offset, ReplicaKey};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::voters::VoterSet;

/// Stands for all reads that began before it was issued. See [`Replica::begin_read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadTicket {
    epoch: Epoch,
    round: u64,
    /// The high watermark at the time of issue, if a record of the epoch was committed by then.
    index: Option<Offset>,
}

/// The progress of a [`ReadTicket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    voters: BTreeMap<NodeId, VoterRounds>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct VoterRounds {
    key: ReplicaKey,
    /// The round that this voter confirms by accepting its one request in flight.
    sent: u64,
    accepted: u64,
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

    /// Counts the response to the request that was in flight to this voter.
    pub(crate) fn on_accepted(&mut self, key: ReplicaKey) {
        if let Some(voter) = self.voters.get_mut(&key.id).filter(|voter| voter.key == key) {
            voter.accepted = voter.sent;
        }
    }

    fn on_sent(&mut self, key: ReplicaKey) {
        self.sent = self.requested;
        let accepted = self.accepted_by(key);
        self.voters.insert(key.id, VoterRounds { key, sent: self.sent, accepted });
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
    pub(crate) fn start_read(&mut self) -> Reply {
        let Role::Leader(leader) = &mut self.role else { return Reply::Declined };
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

    pub(crate) fn note_read_index(&mut self, epoch: Epoch, index: Offset) -> Reply {
        match &mut self.role {
            Role::Follower(role) if epoch == self.epoch && index > self.committed => {
                role.read_index = role.read_index.max(Some(index));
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
    /// delays nothing.
    pub(crate) fn run_rounds(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let (me, voters) = (self.config.key(), self.voters.voters());
        leader.rounds.count(me, voters);
        let rounds = &leader.rounds;
        let is_needed = |key: &ReplicaKey| {
            let is_awaited = leader.transfer.as_ref().is_some_and(|it| it.awaits(*key, rounds));
            is_awaited || (rounds.is_pending() && rounds.accepted_by(*key) < rounds.requested)
        };
        let ready = voters.ids().filter(|id| *id != me.id && self.outbox.is_ready(*id));
        let keys: Vec<_> = ready.filter_map(|id| voters.key(id)).filter(is_needed).collect();
        for key in keys {
            if self.send_begin_quorum_epoch(cx, key.id)
                && let Role::Leader(leader) = &mut self.role
            {
                leader.rounds.on_sent(key);
            }
        }
    }

    /// Commits up to the latest read index, if a record of the leader's epoch proves that the log
    /// is a prefix of the leader's.
    pub(crate) fn commit_read_index(&mut self, cx: &mut Context<'_>) {
        if let Role::Follower(role) = &self.role
            && let Some(index) = role.read_index
            && self.log.last_epoch() == self.epoch
            && self.record_to_compare().is_none()
            && self.may(Permission::Replicate)
        {
            let known = index.min(self.log.end());
            if known > self.committed {
                self.set_high_watermark(cx, known);
            }
        }
    }
}
