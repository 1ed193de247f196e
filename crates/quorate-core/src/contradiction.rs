//! Handles a leader of another history. The replica either halts, or continues without that
//! leader. `docs/protocol/two-histories.md` has the rules and the argument.
//!
//! Differs from Kafka, whose replicas follow every leader of a later epoch.

mod alarm;

use crate::guard::Permission;
use crate::ids::{Endpoint, Endpoints, NodeId, Offset, OffsetAndEpoch};
use crate::io::{IntegrityFault, Write};
use crate::message::{ErrorCode, Unreachable, VoteResponse};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::rpc::Handled;

pub use self::alarm::{FILE_NAME, RELEASE_VARIABLE};

/// The stored fact that a replica has met a leader of another history (rule 3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Contradiction {
    /// A random number, by which an operator releases this contradiction and no later one.
    pub id: u32,
    /// The leader whose log differs.
    pub leader: NodeId,
    /// The contradiction is void once the log has grown beyond this end.
    pub log_end: OffsetAndEpoch,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Dispute {
    pub(crate) stored: Option<Contradiction>,
    pub(crate) refusal: Option<Refusal>,
    /// A contradiction is the cause of the replica's integrity fault.
    has_halted: bool,
}

/// The reason why a replica that has not halted does not follow a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Refusal {
    /// The leader contradicts the log, and an identity probe must show whether it is a voter.
    Unidentified { fault: IntegrityFault, endpoint: Endpoint },
    /// The leader contradicts the log, and is not one of the voters.
    Foreign(IntegrityFault),
    /// A contradiction is stored, and this leader cannot prove that it has the same history.
    Incomparable(NodeId),
}

impl Dispute {
    /// Ends the refusal of the previous epoch's leader. A probe continues, because any candidate's
    /// request could otherwise end the wait for proof.
    pub(crate) fn on_new_epoch(&mut self) {
        self.refusal.take_if(|refusal| !matches!(refusal, Refusal::Unidentified { .. }));
    }
}

/// The outcome of rule 2, as far as it needs no probe.
enum Verdict {
    Halt,
    Probe,
    GoOn,
}

impl Replica {
    /// The contradiction that holds for this log. It is written, unless storage has failed.
    pub fn contradiction(&self) -> Option<Contradiction> {
        self.dispute.stored
    }

    /// Whether this replica has evidence of another history, and so may have the only copy of its
    /// own.
    pub fn knows_other_history(&self) -> bool {
        self.dispute.stored.is_some()
            || self.dispute.refusal.is_some()
            || self.integrity_fault.is_some()
    }

    /// Stops a sole voter that hears of a leader for which it cannot have voted (rule 1). It would
    /// otherwise elect itself in that leader's next epoch, and the brokers would follow it.
    #[cold]
    pub(crate) fn on_unelected_leader(&mut self, cx: &mut Context<'_>, leader: NodeId) {
        // A replica under repair may have lost the records that added the other voters.
        let has_own_history = self.log.end() > Offset::ZERO && self.repair.is_none();
        if !self.is_only_voter() || !has_own_history {
            return;
        }
        self.store_contradiction(cx, leader);
        if matches!(self.role, Role::Leader(_)) {
            self.become_resigned(cx, "another quorum has a leader");
        }
    }

    /// Refuses a leader whose log lacks a record that this replica knows to be committed (rule 2).
    /// `at` is where the logs diverge.
    #[cold]
    pub(crate) fn on_contradiction(&mut self, cx: &mut Context<'_>, at: OffsetAndEpoch) -> Handled {
        self.note_refused_leader("lacks records that this node knows to be committed");
        let Some(fault) = self.fault_at(at) else { return Handled::BackOff };
        self.history.distrust();
        match self.judge(&fault) {
            Verdict::Halt => self.halt(cx, fault),
            Verdict::GoOn => self.go_on(cx, fault),
            Verdict::Probe => self.identify(cx, fault),
        }
        // No Fetch follows. A backoff would only delay the probe or the pre-vote.
        Handled::Done
    }

    fn judge(&self, fault: &IntegrityFault) -> Verdict {
        let has_quorum = self.voters_offset().is_some() && self.is_voter() && !self.is_only_voter();
        // A leader announces itself only to its voters, so this may be the node that was wiped.
        let is_announced = matches!(&self.role, Role::Follower(role) if role.is_announced);
        if !has_quorum || is_announced {
            return Verdict::Halt;
        }
        if self.voters().find(fault.leader).is_some() {
            return Verdict::Probe;
        }
        // Only in a comparison does a leader report the end of its whole log.
        let is_shorter =
            self.comparison().is_some() && fault.diverging.offset < fault.high_watermark;
        if is_shorter { Verdict::GoOn } else { Verdict::Halt }
    }

    fn halt(&mut self, cx: &mut Context<'_>, fault: IntegrityFault) {
        self.store_contradiction(cx, fault.leader);
        self.dispute.refusal = None;
        self.dispute.has_halted = true;
        // A pre-vote that is still in flight must not make this replica a candidate.
        self.outbox.forget_requests();
        self.enter_integrity_fault(cx, fault);
    }

    /// Starts to ask whether the leader has the directory that the voter set records.
    fn identify(&mut self, cx: &mut Context<'_>, fault: IntegrityFault) {
        let Role::Follower(role) = &self.role else { unreachable!("only a follower has a fault") };
        let leader = self.leader_destination(role).expect("a follower has its leader's endpoint");
        // An earlier contradiction keeps its leader, or the probe's proof would remove it.
        if self.dispute.stored.is_none() {
            self.store_contradiction(cx, fault.leader);
        }
        self.refuse(Refusal::Unidentified { fault, endpoint: leader.endpoint });
    }

    /// Treats a foreign leader as silent, and campaigns without waiting for the fetch timeout.
    fn go_on(&mut self, cx: &mut Context<'_>, fault: IntegrityFault) {
        self.raise(cx.now, self.describe_foreign_leader(&fault));
        if fault.epoch < self.epoch {
            self.dispute.refusal = None;
            return;
        }
        self.refuse(Refusal::Foreign(fault));
        if let Role::Follower(role) = &mut self.role {
            role.fetch_deadline = role.fetch_deadline.min(cx.now);
        }
    }

    /// Stops following the leader of this epoch.
    pub(crate) fn refuse(&mut self, refusal: Refusal) {
        self.dispute.refusal = Some(refusal);
        if let Role::Follower(role) = &mut self.role {
            role.on_silent();
        }
    }

    fn store_contradiction(&mut self, cx: &mut Context<'_>, leader: NodeId) {
        // The id stays, so that a release still applies after the node has restarted.
        let id = match self.dispute.stored {
            Some(earlier) => earlier.id,
            None => self.rng.number(),
        };
        let log_end = self.log.end_and_epoch();
        self.set_contradiction(cx, Some(Contradiction { id, leader, log_end }));
    }

    /// Stores or removes the contradiction, unless that changes nothing.
    #[inline]
    pub(crate) fn set_contradiction(
        &mut self,
        cx: &mut Context<'_>,
        contradiction: Option<Contradiction>,
    ) {
        if self.dispute.stored == contradiction {
            return;
        }
        self.dispute.stored = contradiction;
        if !self.storage_failed {
            // A later epoch of this step must not replace an election state ahead of this write.
            cx.election_write = None;
            self.outbox.write(cx, Write::Contradiction(contradiction));
        }
    }

    /// Whether the leader has announced its recorded address, while this replica knows it by
    /// another. Two quorums with the same node ids can elect the same id in the same epoch, and a
    /// response can name the wrong one of the two.
    pub(crate) fn follows_other_address(&self, leader: NodeId, announced: &Endpoints) -> bool {
        let followed = match &self.role {
            Role::Follower(role) => &role.endpoints,
            Role::Prospective(role) if !role.endpoints.is_empty() => &role.endpoints,
            _ => return false,
        };
        // No Fetch could tell the records of one such leader from those of the other.
        let has_taken_records = self.log.end_and_epoch().epoch == self.epoch;
        !has_taken_records
            && self.may(Permission::Learn)
            && self.is_recorded_address(leader, announced)
            && !self.is_recorded_address(leader, followed)
    }

    /// Follows the leader at its recorded address, and compares their logs again. A contradiction
    /// by the node at the other address must not halt this replica.
    #[cold]
    pub(crate) fn follow_recorded_address(
        &mut self,
        cx: &mut Context<'_>,
        leader: NodeId,
        endpoints: Endpoints,
        reason: &'static str,
    ) {
        self.dispute.refusal = None;
        self.become_follower(cx, self.epoch, leader, endpoints, reason);
    }

    /// Handles BeginQuorumEpoch or EndQuorumEpoch from the leader of the current epoch.
    pub(crate) fn on_leader_announced(&mut self, cx: &mut Context<'_>, is_addressed: bool) {
        if let Some(Refusal::Unidentified { fault, .. } | Refusal::Foreign(fault)) =
            &self.dispute.refusal
            && fault.epoch == self.epoch
        {
            return self.halt(cx, fault.clone());
        }
        // A leader that has named this directory and needs no comparison is one of the voters.
        if let Role::Follower(role) = &mut self.role {
            let is_unverified =
                role.comparison.as_ref().is_some_and(|pending| !pending.is_repeated);
            role.is_announced |= !is_addressed || is_unverified;
        }
    }

    /// Stops probing a node that leads again in a later epoch, because it is compared again.
    ///
    /// Any other later leader waits for one more probe. It may have only a snapshot to offer, which
    /// this replica refuses until the probe's proof has removed the stored contradiction.
    pub(crate) fn end_leader_probe(&mut self, leader: NodeId) {
        if let Some(Refusal::Unidentified { fault, .. }) = &self.dispute.refusal
            && fault.leader == leader
            && fault.epoch < self.epoch
        {
            self.dispute.refusal = None;
        }
    }

    /// Sends the identity probe for a contradicting leader, unless one is in flight.
    #[inline]
    pub(crate) fn send_leader_probe(&mut self, cx: &mut Context<'_>) {
        if let Some(Refusal::Unidentified { fault, endpoint }) = &self.dispute.refusal
            && self.outbox.is_ready(fault.leader)
        {
            let voter = self.voters().key(fault.leader).expect("the voters cannot have changed");
            let to = (fault.leader, endpoint.clone());
            self.send_identity_probe(cx, voter, to, self.config.request_timeout);
        }
    }

    /// Handles the outcome of that probe.
    #[cold]
    pub(crate) fn on_leader_probe(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Result<&VoteResponse, Unreachable>,
    ) {
        let Some(Refusal::Unidentified { fault, .. }) = self.dispute.refusal.clone() else {
            return;
        };
        let has_later_leader = matches!(self.role, Role::Follower(_)) && fault.epoch < self.epoch;
        match outcome {
            Ok(response) if response.error == ErrorCode::INVALID_VOTER_KEY => {
                // The majority may need this voter, so it must take its own leader's snapshot.
                if self.dispute.stored.is_some_and(|stored| stored.leader == fault.leader) {
                    self.set_contradiction(cx, None);
                }
                self.go_on(cx, fault);
            }
            // The contradiction stays stored, so the later leader must prove its history.
            _ if has_later_leader => self.dispute.refusal = None,
            Ok(response) if response.error == ErrorCode::NONE => self.halt(cx, fault),
            // Kafka 3.9 has no pre-vote, so it can never be identified.
            Err(
                Unreachable::UnsupportedVersion
                | Unreachable::TopLevel(ErrorCode::UNSUPPORTED_VERSION),
            ) => self.halt(cx, fault),
            _ => {
                self.outbox.back_off(fault.leader, cx.now + self.config.retry_backoff);
                // Kafka rejects a probe from an earlier epoch before it checks the recipient.
                if let Ok(response) = outcome {
                    self.check_response(cx, fault.leader, response.error, &response.current);
                }
            }
        }
    }
}
