//! A follower's requests about its own entry in the voter set: UpdateRaftVoter, and AddRaftVoter or
//! RemoveRaftVoter to auto-join (KIP-853, KIP-1186).
//!
//! They go to [`Destination::LEADER`], concurrently with Fetch. Differs from Kafka, where a
//! follower does not fetch until it has the response, and a joining replica learns nothing until
//! its fetch timeout has passed.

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
    /// Whether the quorum is dynamic, and no voter set that this replica knows to be committed has
    /// ever had it.
    pub fn is_newcomer(&self) -> bool {
        self.voters.kraft_version().is_reconfigurable()
            && self.removed_at.is_none()
            && !self.voters.voters_at(self.committed).contains(&self.config.key())
    }

    /// Whether this replica adds itself to the voters, and that is not committed yet.
    pub fn is_joining(&self) -> bool {
        self.config.auto_join && self.is_newcomer()
    }

    /// Sends the request that updates or adds this replica's voter entry, if one is due.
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

    /// When the next such request is due. `None` if no change is needed or none can be sent now.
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
            // A removed voter does not auto-join, and an uncommitted removal may be undone.
            return self.config.auto_join
                && is_recorded
                && !role.is_behind
                && !self.was_voter
                && self.removed_at.is_none();
        }
        // Each new leader needs a static voter's directory id and versions to raise kraft.version.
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
            // First remove the entry with this node's previous directory id.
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
        // An older leader does not support the request at kraft.version 0, and does not need it.
        let is_accepted =
            matches!(response.error, ErrorCode::NONE | ErrorCode::UNSUPPORTED_VERSION);
        if let Role::Follower(role) = &mut self.role
            && is_accepted
        {
            role.has_updated_leader = true;
        }
        Handled::Done
    }

    /// Reports unexpected auto-join errors. The replica learns of success from the Voters record.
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
