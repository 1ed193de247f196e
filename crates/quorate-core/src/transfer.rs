//! Leadership transfer (Raft §3.10) to a chosen voter, the *target*, with Kafka's own messages.
//!
//! 1. Appends continue until the target has shown that it runs, and holds the records that existed
//!    when the transfer began.
//! 2. The leader pauses appends: proposals wait in the open batch.
//! 3. Once the whole log is committed and the target holds it, the leader resigns, and names only
//!    the target as its successor. The other voters then wait for the longest election backoff.
//!
//! If a phase times out, the leader keeps leading and appends the waiting proposals.
//!
//! Differs from Kafka, whose leader resigns only at shutdown, in favour of the longest log.

use alloc::vec;
use core::fmt;
use core::time::Duration;

use crate::ids::{Epoch, Instant, NodeId, Offset, ReplicaKey};
use crate::message::ErrorCode;
use crate::outbox::Context;
use crate::read::Rounds;
use crate::replica::Replica;
use crate::role::Role;
use crate::wording::term;

/// A completed leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transferred {
    /// The new leader.
    pub leader: NodeId,
    /// Its epoch.
    pub epoch: Epoch,
}

impl Transferred {
    /// Creates the result of a transfer.
    pub fn new(leader: NodeId, epoch: Epoch) -> Transferred {
        Transferred { leader, epoch }
    }
}

/// The reason why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TransferError {
    /// No leader took the request.
    NoLeader,
    /// The target is not a voter. The leader stays.
    NotAVoter,
    /// Another transfer or a voter change is in progress. The leader stays.
    Busy,
    /// The target, or a majority of the voters, does not respond. The leader stays.
    NotResponding,
    /// The target did not catch up in time. The leader stays.
    NotCaughtUp {
        /// The number of records that the target lacked.
        lag: u64,
    },
    /// The leadership ended, but another voter won the election.
    OtherLeader {
        /// The winner, which can be the previous leader.
        leader: NodeId,
        /// Its epoch.
        epoch: Epoch,
    },
    /// The leader may have resigned, but no new leader became known in time.
    Unknown,
    /// The leader is a Java controller or an older release.
    Unsupported,
    /// The leader rejected the request, for example for a missing permission.
    Rejected(ErrorCode),
    /// The local node has stopped. The transfer may still complete.
    Stopped,
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TransferError::NoLeader => f.write_str("no leader is reachable: retry once one is"),
            TransferError::NotAVoter => {
                f.write_str("the target is not a voter: add it first, or choose a voter")
            }
            TransferError::Busy => {
                f.write_str("another transfer or a voter change is in progress: retry after it")
            }
            TransferError::NotResponding => f.write_str(
                "the target or a majority of the voters does not respond, so the leader stays: \
                 check that they are running and not under repair",
            ),
            TransferError::NotCaughtUp { lag } => write!(
                f,
                "the target is still {lag} records behind, so the leader stays: retry once it has \
                 caught up"
            ),
            TransferError::OtherLeader { leader, epoch } => write!(
                f,
                "the target did not win the election: node {leader} leads epoch {epoch}; check \
                 that the target is running, and retry"
            ),
            TransferError::Unknown => f.write_str(
                "the leader may have resigned, but no new leader is known yet: describe the \
                 quorum before retrying",
            ),
            TransferError::Unsupported => write!(
                f,
                "the leader is {}an older release, and cannot transfer its leadership: if the \
                 quorum tolerates a failure, restart it to elect another leader",
                term("a Java controller or ", "")
            ),
            TransferError::Rejected(error) => write!(f, "the leader rejected the request: {error}"),
            TransferError::Stopped => f.write_str("the node has stopped"),
        }
    }
}

impl core::error::Error for TransferError {}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    target: ReplicaKey,
    began: Instant,
    /// The log end when the transfer began.
    initial_end: Offset,
    /// The BeginQuorumEpoch round (`read.rs`) that proves the target and a majority reachable.
    round: u64,
    /// The deadline of the whole transfer. `deadline` is that of the current phase.
    limit: Instant,
    pub(crate) deadline: Instant,
    pub(crate) is_paused: bool,
    /// The reason that the leader gives when it resigns.
    pub(crate) reason: &'static str,
}

impl Transfer {
    /// Whether this voter is the chosen successor, and has yet to accept BeginQuorumEpoch `round`.
    pub(crate) fn awaits(&self, voter: ReplicaKey, rounds: &Rounds) -> bool {
        voter == self.target && rounds.accepted_by(voter) < self.round
    }
}

impl Replica {
    pub(crate) fn start_transfer(
        &mut self,
        now: Instant,
        to: NodeId,
        timeout: Duration,
    ) -> Result<(), TransferError> {
        let is_shutting_down = self.is_shutting_down();
        let leader = match &mut self.role {
            Role::Leader(leader) if !is_shutting_down => leader,
            _ => return Err(TransferError::NoLeader),
        };
        let target = self.voters.voters().key(to).filter(|_| to != self.config.node);
        let target = target.ok_or(TransferError::NotAVoter)?;
        match &leader.transfer {
            Some(transfer) if transfer.target == target => return Ok(()),
            Some(_) => return Err(TransferError::Busy),
            None => {}
        }
        // Complete the target's waiting Fetch: only a new one shows its current log end.
        for parked in leader.parked.iter_mut().filter(|it| it.request.replica.id == to) {
            parked.until = now;
        }
        leader.streams.end(now, to);
        leader.transfer_failure = None;
        leader.transfer = Some(Transfer {
            target,
            began: now,
            initial_end: self.log.end(),
            round: leader.rounds.join_next(),
            limit: now + timeout,
            deadline: now + timeout.min(self.config.request_timeout),
            is_paused: false,
            reason: "it transfers its leadership",
        });
        Ok(())
    }

    /// The reason why this leader gave up its latest transfer, if it did.
    pub fn transfer_failure(&self) -> Option<&TransferError> {
        match &self.role {
            Role::Leader(leader) => leader.transfer_failure.as_ref(),
            _ => None,
        }
    }

    pub(crate) fn run_transfer(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(mut transfer) = leader.transfer.take() else { return };
        let target = transfer.target;
        let is_voter = self.voters.voters().key(target.id) == Some(target);
        let responds =
            leader.rounds.is_confirmed(transfer.round) && !transfer.awaits(target, &leader.rounds);
        let has_fetched = leader.last_fetch(target.id).is_some_and(|at| at >= transfer.began);
        let (held, end) = (leader.acknowledged(target.id), self.log.end());
        if responds && !transfer.is_paused {
            transfer.deadline = transfer.limit;
            if has_fetched && held >= Some(transfer.initial_end) && leader.change.is_none() {
                transfer.is_paused = true;
                transfer.deadline = transfer.limit.min(cx.now + self.config.fetch_timeout);
            }
        }
        // With the whole log committed, no append has an unknown outcome.
        let is_ready = transfer.is_paused && held == Some(end) && self.high_watermark == Some(end);
        if is_ready && is_voter {
            return self.resign_for(cx, target, transfer.reason);
        }
        if is_voter && cx.now < transfer.deadline {
            leader.transfer = Some(transfer);
            return;
        }
        let lag = u64::try_from(end.0 - held.map_or(0, |held| held.0)).unwrap_or(0);
        leader.transfer_failure = Some(match lag {
            _ if !is_voter => TransferError::NotAVoter,
            _ if !responds => TransferError::NotResponding,
            _ if leader.change.is_some() => TransferError::Busy,
            0 => TransferError::NotResponding,
            lag => TransferError::NotCaughtUp { lag },
        });
        self.seal_open_batch(cx);
    }

    fn resign_for(&mut self, cx: &mut Context<'_>, target: ReplicaKey, reason: &'static str) {
        self.become_resigned(cx, reason);
        if let Role::Resigned(role) = &mut self.role {
            (role.preferred, role.target) = (vec![target], Some(target.id));
        }
        self.send_end_quorum_epochs(cx);
    }

    /// Whether the EndQuorumEpoch request to this voter must wait. The target of a transfer
    /// campaigns as soon as it has the request, so enough others must be ready to grant pre-votes.
    pub(crate) fn holds_end_quorum_epoch(&self, to: NodeId) -> bool {
        let Role::Resigned(role) = &self.role else { return false };
        let voters = self.voters.voters();
        let ready = voters.ids().filter(|id| *id == to || !role.unacknowledged.contains(id));
        role.target == Some(to) && ready.count() < voters.majority()
    }
}
