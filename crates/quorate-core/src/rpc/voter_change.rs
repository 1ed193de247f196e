//! The leader's handling of voter changes: one change at a time, of one voter each (KIP-853).
//!
//! A new voter set takes effect when its record is appended, and a majority of the new set commits
//! it. Validation, the append and the update of the voter history happen in one step.
//! `docs/protocol/membership.md` explains why any two majorities overlap.
//!
//! **A voter change, from end to end.** `admin/change.rs` checks that it is safe and sends it to
//! the leader. `core/rpc/add_voter.rs` and this module validate it and append the voter set, which
//! takes effect at once. The response follows the commit. A follower's updates of its own entry are
//! in `core/rpc/own_voter.rs`, the search for moved voters in `core/discovery.rs`, and reassignment
//! in `core/rpc/alter_quorum.rs`. A leader that doubts its own address hands over in
//! `core/address.rs`.

use alloc::format;
use alloc::string::String;
use alloc::vec;

use super::voter_errors;
use crate::ids::{Instant, Offset};
use crate::io::RequestId;
use crate::message::{Changed, ControlRecord, ErrorCode, Response, VoterChanges};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{Change, ChangeKind, Role, Stage, Window};
use crate::voters::VoterSet;

/// The error text for a change that was appended, but whose outcome is unknown.
const MAY_STILL_COMMIT: &str = "the new voter set is in this leader's log and may still be committed: check with \
 DescribeQuorum before retrying";

impl Replica {
    /// The period in which a replica must have fetched to count as alive.
    pub(crate) fn liveness_window(&self, now: Instant) -> Window {
        Window { now, time: self.config.check_quorum_timeout() }
    }

    /// Like `check_leader`, for admin requests, which carry no epoch and need an error message.
    pub(crate) fn check_leads(&self) -> Result<(), Changed> {
        self.check_leader(self.epoch).map_err(|error| {
            let message = match self.other_leader() {
                Some(leader) => {
                    format!("this node is not the leader (current leader: node {leader})")
                }
                None if error == ErrorCode::BROKER_NOT_AVAILABLE => {
                    "the leader is shutting down: retry with the next leader".into()
                }
                None => "this node is not the leader, and no leader is known".into(),
            };
            Changed::refused(error, message)
        })
    }

    /// Checks that no voter change or leadership transfer is in progress, and returns the high
    /// watermark. That is known only once a record of this epoch is committed, after which every
    /// change by an earlier leader is either committed or can never be.
    pub(crate) fn check_may_change(&self) -> Result<Offset, Changed> {
        let Role::Leader(leader) = &self.role else {
            return self.check_leads().map(|()| Offset(0));
        };
        if leader.change.is_some() {
            let message = "another voter change is in progress: wait for it to finish";
            return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        if leader.is_paused() {
            let message = "a leadership transfer is in progress: retry after it";
            return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        self.high_watermark.ok_or_else(|| {
            let message =
                "this leader has not committed a record of its epoch yet: try again in a moment";
            Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message)
        })
    }

    /// Runs the checks that precede every voter addition and removal, in Kafka's order.
    pub(crate) fn check_change(&self, is_addition: bool) -> Result<(), Changed> {
        let high_watermark = self.check_may_change()?;
        if !self.voters.kraft_version().is_reconfigurable() {
            return Err(voter_errors::static_quorum(is_addition));
        }
        self.check_voters_committed(high_watermark)
    }

    /// Checks that the latest voter set is committed, so that at most one change is uncommitted.
    pub(crate) fn check_voters_committed(&self, high_watermark: Offset) -> Result<(), Changed> {
        match self.voters.voters_offset() {
            Some(at) if at < high_watermark => Ok(()),
            _ => {
                let message = "the last voter change is not committed yet: wait for it, and check that a \
                 majority of the voters is running";
                Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message))
            }
        }
    }

    /// Appends a new voter set, which takes effect at once. The response awaits the commit.
    pub(crate) fn append_voters(
        &mut self,
        cx: &mut Context<'_>,
        client: Option<(RequestId, ChangeKind)>,
        voters: VoterSet,
    ) {
        let at = self.append_control(cx, vec![ControlRecord::Voters(voters)]);
        self.await_commit(cx.now, client, at);
        // After a removal, the smaller majority may already have stored a higher offset.
        self.advance_high_watermark(cx);
    }

    pub(crate) fn await_commit(
        &mut self,
        now: Instant,
        client: Option<(RequestId, ChangeKind)>,
        at: Offset,
    ) {
        let deadline = now + self.config.request_timeout;
        if let Role::Leader(leader) = &mut self.role {
            leader.change = Some(Change { client, deadline, stage: Stage::Appended(at) });
        }
    }

    /// Completes the pending voter change if its record is below the new high watermark.
    pub(crate) fn settle_change(&mut self, cx: &mut Context<'_>, high_watermark: Offset) {
        let Role::Leader(leader) = &mut self.role else { return };
        let is_done = |change: &mut Change| matches!(change.stage, Stage::Appended(at) if at < high_watermark);
        if let Some(change) = leader.change.take_if(is_done) {
            self.respond_to_change(cx, change.client, Changed::DONE);
        }
    }

    /// Times out the pending voter change. If its record was appended, it may still be committed,
    /// and it blocks the next change until then.
    pub(crate) fn expire_change(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(change) = leader.change.take_if(|change| change.deadline <= cx.now) else {
            return;
        };
        let message = match &change.stage {
            Stage::Probe(request) => {
                format!("the ApiVersions request to {} timed out", request.voter)
            }
            Stage::Appended(_) => {
                format!(
                    "the change has not reached a majority of the new voters yet: \
                 {MAY_STILL_COMMIT}"
                )
            }
        };
        let outcome = Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message);
        self.respond_to_change(cx, change.client, outcome);
    }

    /// Fails the pending voter change because this replica is no longer the leader.
    pub(crate) fn fail_change(&mut self, cx: &mut Context<'_>, change: Option<Change>) {
        let Some(change) = change else { return };
        let message = match change.stage {
            Stage::Probe(_) => {
                "this node stopped leading the quorum before it changed anything".into()
            }
            Stage::Appended(_) => {
                format!("this node stopped leading the quorum: {MAY_STILL_COMMIT}")
            }
        };
        let outcome = Changed::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, message);
        self.respond_to_change(cx, change.client, outcome);
    }

    /// Reports a change's outcome to its client, or else to the reassignment. The response waits
    /// for no write, because it promises nothing beyond what is committed.
    pub(crate) fn respond_to_change(
        &mut self,
        cx: &mut Context<'_>,
        client: Option<(RequestId, ChangeKind)>,
        outcome: Changed,
    ) {
        let Some((id, kind)) = client else {
            return self.note_reassignment(cx.now, outcome);
        };
        let response = match kind {
            ChangeKind::Add => Response::AddVoter(outcome),
            ChangeKind::Remove => Response::RemoveVoter(outcome),
            ChangeKind::KRaftVersion => Response::UpdateKRaftVersion(outcome),
            ChangeKind::Target => Response::AlterQuorum(outcome),
        };
        self.outbox.respond_now(cx, id, response);
    }

    /// Whether this leader's removal from the voters is committed, so that it must resign.
    ///
    /// Differs from Kafka, where the leader keeps leading if its removal commits after the timeout.
    pub(crate) fn is_removed(&self) -> bool {
        !self.is_voter()
            && matches!((self.voters.voters_offset(), self.high_watermark), (Some(at), Some(committed)) if at < committed)
    }

    /// Scans the newly committed voter sets, from offset `from`, for this replica's addition or
    /// removal. A removal is persisted, so that the replica does not rejoin automatically.
    ///
    /// Differs from Kafka, where a controller with auto-join rejoins at once (KAFKA-19850).
    pub(crate) fn learn_membership(&mut self, cx: &mut Context<'_>, from: Offset) {
        if self.voters.voters_offset().is_none_or(|latest| latest < from) {
            return;
        }
        let me = self.config.key();
        let (mut was_voter, mut removed_at) = (self.was_voter, self.removed_at);
        for (offset, voters) in self.voters.recorded_in(from, self.committed) {
            if voters.contains(&me) {
                (was_voter, removed_at) = (true, None);
            } else if was_voter {
                (was_voter, removed_at) = (false, Some(offset));
            }
        }
        self.was_voter = was_voter;
        if removed_at != self.removed_at {
            self.removed_at = removed_at;
            self.outbox.write(cx, crate::io::Write::Removed(removed_at));
        }
    }

    /// The committed voter set, if the high watermark is known and the latest set differs from it.
    pub(crate) fn committed_voters(&self) -> Option<VoterSet> {
        let (at, committed) = (self.voters.voters_offset()?, self.high_watermark?);
        let before = self.voters.voters_at(committed);
        // Compare only the voters: a `VoterSet` also holds the ids that a reassignment is to reach.
        (at >= committed && before.iter().ne(self.voters.voters().iter())).then(|| before.clone())
    }

    /// Describes the leader's pending voter change, its reassignment and the observers it can add.
    pub(crate) fn voter_changes(&self, now: Instant) -> Option<VoterChanges> {
        let Role::Leader(leader) = &self.role else { return None };
        let under_way = leader.change.as_ref().map(|change| -> String {
            match &change.stage {
                Stage::Probe(request) => {
                    format!("requesting the supported versions of {}", request.voter)
                }
                Stage::Appended(at) => {
                    format!("waiting for the voter set at offset {at} to be committed")
                }
            }
        });
        let reassignment = leader.reassignment.as_ref();
        let candidates = leader.candidates(self.liveness_window(now));
        Some(VoterChanges {
            under_way,
            target: reassignment.map(|reassignment| reassignment.target.clone()),
            waits_for: reassignment.and_then(|reassignment| reassignment.waits_for.clone()),
            observers: candidates.map(|(key, endpoints)| (key, endpoints.clone())).collect(),
        })
    }
}
