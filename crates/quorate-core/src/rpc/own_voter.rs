//! What a follower wants the voter set to say of itself: that it listens elsewhere now, or that it is a voter at all
//! (KIP-853, KIP-1186).
//!
//! It goes to the leader as [`Destination::LEADER`], beside the Fetches. Differs from Kafka, where a follower does not fetch
//! until it is answered, and a joining one is told nothing before its fetch timeout has passed.

use alloc::format;

use super::Handled;
use crate::guard::Permission;
use crate::ids::Instant;
use crate::io::Destination;
use crate::message::{
    AddVoterRequest, Changed, ErrorCode, KRaftVersion, Request, UpdateVoterRequest,
    UpdateVoterResponse,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;

impl Replica {
    /// Tells the leader, if there is something to tell and it is time.
    pub(super) fn send_own_voter(&mut self, cx: &mut Context<'_>) {
        if self.own_voter_deadline().is_none_or(|at| at > cx.now) {
            return;
        }
        let Some(request) = self.own_change() else { return };
        let retry_at = cx.now + self.config.fetch_timeout / 4;
        let Role::Follower(role) = &mut self.role else { return };
        role.update_voter_at = retry_at;
        let endpoint = role.fallback.as_ref().or(role.endpoints.get(&self.config.default_listener));
        let Some(endpoint) = endpoint.or_else(|| role.endpoints.values().next()) else { return };
        let to = Destination { id: Destination::LEADER, endpoint: endpoint.clone() };
        self.outbox.request(cx, to, request, self.config.request_timeout);
    }

    /// When the leader may be told, if there is something to tell and no answer is awaited.
    pub(crate) fn own_voter_deadline(&self) -> Option<Instant> {
        let Role::Follower(role) = &self.role else { return None };
        if self.voters.is_own_entry_current() {
            return None;
        }
        let may_send = self.may(Permission::Join)
            && !self.is_shutting_down()
            && role.has_fetched()
            && self.outbox.is_ready(Destination::LEADER);
        let is_static = !self.voters.kraft_version().is_reconfigurable();
        let at = if is_static {
            role.update_voter_at.max(role.static_update_at)
        } else {
            role.update_voter_at
        };
        (may_send && self.has_own_change()).then_some(at)
    }

    fn has_own_change(&self) -> bool {
        let Role::Follower(role) = &self.role else { return false };
        let is_recorded = self.voters.kraft_version().is_reconfigurable();
        if !self.is_voter() {
            // Whoever was removed on purpose waits until somebody adds it, and one whose removal is not committed may be a voter.
            return self.config.auto_join
                && is_recorded
                && !role.is_behind
                && !self.was_voter
                && self.removed_at.is_none();
        }
        // Static voters introduce themselves to each new leader, which needs that to raise kraft.version.
        is_recorded || !role.has_updated_leader
    }

    fn own_change(&self) -> Option<Request> {
        let voter = self.config.key();
        let endpoints = self.config.endpoints.clone();
        if self.is_voter() {
            let kraft_versions = KRaftVersion::SUPPORTED;
            let request =
                UpdateVoterRequest { epoch: self.epoch, voter, endpoints, kraft_versions };
            return Some(Request::UpdateVoter(request));
        }
        Some(match self.voters.voters().key(voter.id) {
            // This node had another disk.
            Some(before) => Request::RemoveVoter(before),
            None => {
                Request::AddVoter(AddVoterRequest { voter, endpoints, ack_when_committed: false })
            }
        })
    }

    pub(super) fn on_update_voter_response(
        &mut self,
        cx: &mut Context<'_>,
        response: &UpdateVoterResponse,
    ) -> Handled {
        let Some(from) = self.other_leader() else { return Handled::Done };
        match self.check_response(cx, from, response.error, &response.current) {
            Handled::Continue => {}
            handled => return handled,
        }
        // An old leader knows nothing of it below kraft.version 1, and need not.
        let is_taken = matches!(response.error, ErrorCode::NONE | ErrorCode::UNSUPPORTED_VERSION);
        if let Role::Follower(role) = &mut self.role
            && is_taken
        {
            role.has_updated_leader = true;
        }
        Handled::Done
    }

    /// The answer to a wish to join; what has become of it shows in the log.
    pub(super) fn on_join_response(&mut self, cx: &mut Context<'_>, outcome: &Changed) -> Handled {
        let is_usual = matches!(
            outcome.error,
            ErrorCode::NONE
                | ErrorCode::REQUEST_TIMED_OUT
                | ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::BROKER_NOT_AVAILABLE
                | ErrorCode::DUPLICATE_VOTER
                | ErrorCode::VOTER_NOT_FOUND
        );
        if !is_usual {
            let why = outcome.message.as_deref().unwrap_or_default();
            let what = format!(
                "the leader rejected this node's request to join the voters with {}: {why}",
                outcome.error
            );
            let leader = self.leader();
            self.report_invalid(cx, leader, what);
        }
        Handled::Done
    }
}
