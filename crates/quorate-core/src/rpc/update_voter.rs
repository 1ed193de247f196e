//! UpdateRaftVoter: a voter reports its endpoints and kraft.version range to its leader (KIP-853).

use super::add_voter::is_valid_voter;
use super::endpoint_probe::PendingUpdate;
use crate::ids::{Endpoint, Instant};
use crate::io::RequestId;
use crate::message::{ErrorCode, Response, UpdateVoterRequest, UpdateVoterResponse, Via};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::voters::Voter;

impl Replica {
    /// Handles UpdateRaftVoter. The response waits for the probe of a new endpoint, but not for the
    /// commit, because no other voter change can begin before the commit anyway.
    pub(crate) fn on_update_voter(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        via: &Via,
        request: UpdateVoterRequest,
    ) {
        let update = PendingUpdate { id, via: via.clone(), request };
        match self.new_endpoint(&update.request).cloned() {
            Some(endpoint) if self.check_update(cx.now, &update.request).is_ok() => {
                self.probe_endpoint(cx, update, endpoint);
            }
            _ => self.complete_update(cx, &update),
        }
    }

    /// Returns the voter's default endpoint, unless the leader already has it.
    fn new_endpoint<'a>(&self, request: &'a UpdateVoterRequest) -> Option<&'a Endpoint> {
        let Role::Leader(leader) = &self.role else { return None };
        let listener = &self.config.default_listener;
        let is_static = !self.voters.kraft_version().is_reconfigurable();
        let known =
            [Some(self.voters.voters()), leader.volatile_voters.as_ref().filter(|_| is_static)];
        let mut known = known.into_iter().flatten();
        let endpoint = request.endpoints.get(listener)?;
        known
            .all(|set| set.endpoint(request.voter.id, listener) != Some(endpoint))
            .then_some(endpoint)
    }

    /// Applies an update after its endpoint was tested. It is validated again, as time has passed.
    pub(super) fn complete_update(&mut self, cx: &mut Context<'_>, update: &PendingUpdate) {
        let checked = self.check_update(cx.now, &update.request);
        if checked.is_ok() {
            self.update_voter(cx, update.request.clone());
        }
        self.respond_to_update(cx, update, checked.err().unwrap_or(ErrorCode::NONE));
    }

    pub(super) fn respond_to_update(
        &mut self,
        cx: &mut Context<'_>,
        update: &PendingUpdate,
        error: ErrorCode,
    ) {
        let response = UpdateVoterResponse { error, current: self.current_leader(&update.via) };
        self.outbox.respond(cx, update.id, Response::UpdateVoter(response));
    }

    /// Validates an update, in Kafka's order of checks.
    fn check_update(&self, now: Instant, request: &UpdateVoterRequest) -> Result<(), ErrorCode> {
        self.check_leader(request.epoch)?;
        let (voter, (least, most)) = (request.voter, request.kraft_versions);
        if !is_valid_voter(&voter)
            || least.0 < 0
            || most < least
            || !request.endpoints.contains_key(&self.config.default_listener)
        {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let high_watermark = self.check_may_change().map_err(|refused| refused.error)?;
        let version = self.voters.kraft_version();
        if version.is_reconfigurable() {
            self.check_voters_committed(high_watermark).map_err(|refused| refused.error)?;
        }
        if version < least || most < version {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        // Differs from Kafka, where the leader exits on a request with its own node id.
        if voter.id == self.config.node || !self.voters.voters().contains(&voter) {
            return Err(ErrorCode::VOTER_NOT_FOUND);
        }
        let must_wait = match &self.role {
            // Differs from Kafka, which trusts any directory id and may record a nonexistent voter.
            Role::Leader(leader) if !version.is_reconfigurable() => {
                leader.fetch_directory(voter.id).is_some_and(|known| voter.directory != Some(known))
            }
            _ => {
                self.voters.voters().find(voter.id) != Some(&entry(request.clone()))
                    && self.is_endpoint_in_use(now, voter.id)
            }
        };
        if must_wait { Err(ErrorCode::REQUEST_TIMED_OUT) } else { Ok(()) }
    }

    fn update_voter(&mut self, cx: &mut Context<'_>, request: UpdateVoterRequest) {
        let (voter, updated) = (request.voter, entry(request));
        let voters = self.voters.voters();
        if !self.voters.kraft_version().is_reconfigurable() {
            if let Role::Leader(leader) = &mut self.role {
                let volatile_voters = leader.volatile_voters.as_ref().unwrap_or(voters);
                leader.volatile_voters = Some(volatile_voters.with_updated(voter.id, updated));
            }
        } else if voters.find(voter.id) != Some(&updated) {
            let voters = voters.with_updated(voter.id, updated);
            self.append_voters(cx, None, voters);
        }
        let deadline = cx.now + self.config.check_quorum_timeout();
        if let Role::Leader(leader) = &mut self.role {
            leader.note_contact(voter, self.voters.voters(), deadline);
        }
    }
}

fn entry(UpdateVoterRequest { voter, endpoints, kraft_versions, .. }: UpdateVoterRequest) -> Voter {
    Voter { directory: voter.directory, endpoints, kraft_versions }
}
