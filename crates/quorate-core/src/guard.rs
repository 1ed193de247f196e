//! The conditions that keep a replica from taking full part in the quorum, and what each permits.
//!
//! Raft assumes that a voter keeps its disk, and that all voters share one history. A *guard* is
//! active while one of these assumptions is in doubt. Its own module decides when it begins and
//! ends, and `Guard::permits` decides what the replica may do meanwhile. The rules of KIP-595
//! still apply to everything that is permitted.

#[cfg(test)]
mod tests;

use crate::contradiction::Refusal;
use crate::ids::Instant;
use crate::message::{Request, VoteRequest};
use crate::repair::Loss;
use crate::replica::Replica;

/// A condition that restricts a replica. Several can be active at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Guard {
    /// A write failed, so no further vote or record can become durable.
    StorageFailed,
    /// The leader's log contradicts committed records, of which this may be the only copy.
    IntegrityFault,
    /// Synced data was lost (`repair.rs`), so a vote could elect a leader that lacks committed
    /// records. A replica that also lost its epoch may be following a leader that it helped to
    /// depose, and must not help that leader to commit or to serve reads.
    Repair(Loss),
    /// Disaster recovery has replaced this replica's quorum with a new one (`retired.rs`).
    Retired,
    /// `controller.quorum.voters` was edited (`voter_list.rs`). The replica protects its log from
    /// truncation. If the list only grew, an election also needs a majority of the previous voters.
    ChangedVoterList,
    /// The leader may have another history (`history.rs`, `voter_list.rs`), and this replica has
    /// not yet compared their logs.
    UnverifiedHistory,
    /// The log is empty and no bootstrap server has responded (`identity.rs`). A campaign could
    /// create a second quorum beside an existing one.
    AwaitingBootstrap,
    /// The leader contradicts committed records, and has not shown yet whether it is one of the
    /// voters (`contradiction.rs`). If it is, this replica must halt.
    UnidentifiedLeader,
    /// The leader of this epoch has another history, or cannot prove that it has not. The replica
    /// treats it as silent.
    RefusedLeader,
    /// A sole voter has met another quorum. If it led again, it would use that quorum's epoch.
    ContradictedSoleVoter,
}

/// An action that a [`Guard`], such as failed storage or lost data, can forbid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Send requests. A resigned leader sends EndQuorumEpoch even without this permission.
    Replicate,
    /// Fetch from the leader and accept its records and high watermark. Name that leader to the
    /// application, which forwards to it, and to other fetchers.
    Follow,
    /// Fetch under its own id, so that its offset counts towards the high watermark.
    Acknowledge,
    /// Accept BeginQuorumEpoch, which confirms the leader's reads (`read.rs`).
    Confirm,
    /// Grant votes and pre-votes.
    Vote,
    /// Start an election, with a pre-vote.
    Campaign,
    /// Continue a stored candidacy after a restart, without a new pre-vote.
    Resume,
    /// Request to become a voter (auto-join), or to update its own voter entry.
    Join,
    /// Request a read index, and complete a linearizable read.
    Read,
    /// Take a later epoch from a request, and so pass it on to the peers of another history.
    Learn,
}

impl Guard {
    /// Every guard, the most restrictive first.
    pub const ALL: [Guard; 13] = [
        Guard::StorageFailed,
        Guard::Retired,
        Guard::IntegrityFault,
        Guard::UnidentifiedLeader,
        Guard::Repair(Loss::Unknown),
        Guard::Repair(Loss::ElectionState),
        Guard::Repair(Loss::Votes),
        Guard::Repair(Loss::Records),
        Guard::RefusedLeader,
        Guard::ContradictedSoleVoter,
        Guard::UnverifiedHistory,
        Guard::AwaitingBootstrap,
        Guard::ChangedVoterList,
    ];

    /// The table of guards against permissions.
    #[rustfmt::skip]
    #[inline(always)]
    fn permits(self, permission: Permission) -> bool {
        let (yes, no) = (true, false);
        let row = match self {
            //                               Replicate Follow Acknowledge Confirm Vote Campaign Resume Join Read Learn
            Guard::StorageFailed         => [no,       no,    no,         no,     no,  no,      no,    no,  no,  no],
            Guard::IntegrityFault        => [no,       no,    no,         yes,    no,  no,      no,    no,  no,  no],
            Guard::UnidentifiedLeader    => [yes,      no,    no,         no,     no,  no,      no,    no,  no,  yes],
            Guard::RefusedLeader         => [yes,      no,    no,         no,     yes, yes,     yes,   no,  no,  yes],
            Guard::ContradictedSoleVoter => [yes,      yes,   yes,        yes,    yes, no,      no,    no,  yes, yes],
            Guard::Repair(Loss::Records) => [yes,      yes,   yes,        yes,    no,  no,      no,    no,  yes, yes],
            Guard::Repair(_)             => [yes,      yes,   no,         no,     no,  no,      no,    no,  yes, yes],
            Guard::UnverifiedHistory     => [yes,      yes,   no,         yes,    yes, yes,     no,    yes, no,  yes],
            Guard::Retired               => [no,       no,    no,         no,     no,  no,      no,    no,  no,  yes],
            Guard::AwaitingBootstrap     => [yes,      yes,   yes,        yes,    yes, no,      yes,   yes, yes, yes],
            Guard::ChangedVoterList      => [yes,      yes,   yes,        yes,    yes, yes,     yes,   yes, yes, yes],
        };
        row[permission as usize]
    }
}

impl Replica {
    /// The active guards, which are the reasons for all that this replica may not do.
    pub fn guards(&self) -> impl Iterator<Item = Guard> {
        Guard::ALL.into_iter().filter(|guard| self.has_guard(|active| active == *guard))
    }

    /// Whether an active guard passes `test`.
    #[inline(always)]
    pub(crate) fn has_guard(&self, test: impl Fn(Guard) -> bool) -> bool {
        test(Guard::StorageFailed) && self.storage_failed
            || test(Guard::IntegrityFault) && self.integrity_fault.is_some()
            || self.repair.as_ref().is_some_and(|repair| test(Guard::Repair(repair.loss)))
            || test(Guard::Retired) && self.retirement.is_retired
            || test(Guard::ChangedVoterList) && self.list_change.is_some()
            || test(Guard::UnverifiedHistory)
                && (self.record_to_compare().is_some() || self.snapshot_to_check().is_some())
            || test(Guard::AwaitingBootstrap) && self.awaits_bootstrap()
            || self.dispute.refusal.as_ref().is_some_and(|refusal| match refusal {
                Refusal::Unidentified { .. } => test(Guard::UnidentifiedLeader),
                Refusal::Foreign(_) | Refusal::Incomparable(_) => test(Guard::RefusedLeader),
            })
            || test(Guard::ContradictedSoleVoter)
                && self.dispute.stored.is_some()
                && self.is_only_voter()
    }

    /// Whether every active guard permits an action. Inlining leaves only the relevant tests.
    #[inline(always)]
    pub(crate) fn may(&self, permission: Permission) -> bool {
        !self.has_guard(
            #[inline(always)]
            |guard| !guard.permits(permission),
        )
    }

    /// Applies [`Permission::Vote`], with two exceptions. A voter with an empty directory grants
    /// pre-votes to empty logs, to report that it has no records (`repair/empty.rs`). A static
    /// voter rejects a candidate that its list does not have, or has only just gained.
    pub(crate) fn may_vote_for(&self, request: &VoteRequest) -> bool {
        let is_confirmation = self.confirms_empty_log(request) && self.may(Permission::Replicate);
        (self.may(Permission::Vote) || is_confirmation) && self.list_admits(request)
    }

    /// Applies [`Permission::Learn`] to a request.
    #[inline]
    pub(crate) fn ignores_epoch_of(&self, request: &Request) -> bool {
        let epoch = match request {
            // An identity probe changes nothing, and its sender may be waiting to halt or go on.
            Request::Vote(vote) if !crate::discovery::is_probe(vote) => vote.epoch,
            Request::BeginQuorumEpoch(begin) => begin.epoch,
            Request::EndQuorumEpoch(end) => end.epoch,
            _ => return false,
        };
        epoch > self.epoch && !self.may(Permission::Learn)
    }

    /// Whether no guard keeps this replica from serving reads.
    pub fn may_read(&self) -> bool {
        self.may(Permission::Read)
    }

    /// Whether this replica can start an election now. With a stuck write, it would have to resign
    /// as soon as it had won.
    pub(crate) fn can_campaign(&self, now: Instant) -> bool {
        self.config.campaigns
            && self.may(Permission::Campaign)
            && self.is_eligible()
            && self.epoch.next().is_some()
            && self.stuck_deadline().is_none_or(|at| at > now)
    }
}
