//! UpdateRaftVoter: a voter tells its leader where it listens and what it supports (KIP-853).

use super::add_voter::is_valid_voter;
use crate::io::RequestId;
use crate::message::{Changed, ErrorCode, Response, UpdateVoterRequest, UpdateVoterResponse, Via};
use crate::outbox::Turn;
use crate::replica::Replica;
use crate::role::Role;
use crate::voters::Voter;

impl Replica {
    /// Answers without waiting for the commit: until then no other change begins in any case.
    pub(crate) fn on_update_voter(
        &mut self,
        turn: &mut Turn<'_>,
        id: RequestId,
        via: &Via,
        request: UpdateVoterRequest,
    ) {
        let checked = self.check_leader(request.epoch);
        let updated = checked
            .and_then(|()| self.update_voter(turn, request).map_err(|refused| refused.error));
        let error = updated.err().unwrap_or(ErrorCode::NONE);
        let response = UpdateVoterResponse { error, current: self.current_leader(via) };
        self.outbox.answer(turn, id, Response::UpdateVoter(response));
    }

    /// In Kafka's order.
    fn update_voter(
        &mut self,
        turn: &mut Turn<'_>,
        request: UpdateVoterRequest,
    ) -> Result<(), Changed> {
        let UpdateVoterRequest { epoch: _, voter, endpoints, kraft_versions } = request;
        let (least, most) = kraft_versions;
        let invalid = |message: &str| Err(Changed::refused(ErrorCode::INVALID_REQUEST, message));
        if !is_valid_voter(&voter) {
            return invalid("a non-negative node id and a directory id are required");
        }
        if least.0 < 0 || most < least {
            return invalid("the supported kraft.version range is invalid");
        }
        if !endpoints.contains_key(&self.config.default_listener) {
            return invalid("the endpoint of the controller listener is missing");
        }
        let high_watermark = self.check_may_change()?;
        let version = self.voters.kraft_version();
        if version.is_reconfigurable() {
            self.check_voters_committed(high_watermark)?;
        }
        if version < least || most < version {
            return invalid("the voter does not support the current kraft.version");
        }
        // Differs from Kafka, which stops where somebody speaks in the leader's own name.
        if voter.id == self.config.node || !self.voters.voters().contains(&voter) {
            return Err(Changed::refused(ErrorCode::VOTER_NOT_FOUND, "there is no such voter"));
        }
        let updated = Voter { directory: voter.directory, endpoints, kraft_versions };
        let voters = self.voters.voters();
        if !version.is_reconfigurable() {
            if let Role::Leader(leader) = &mut self.role {
                // Differs from Kafka, which believes anybody, and then records voters that nobody is.
                if leader.fetches_with(voter.id).is_some_and(|known| voter.directory != Some(known))
                {
                    let message = "the voter is fetching with a different directory id";
                    return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
                }
                let introduced = leader.introduced.as_ref().unwrap_or(voters);
                leader.introduced = Some(introduced.with_updated(voter.id, updated));
            }
        } else if voters.find(voter.id) != Some(&updated) {
            if self.is_endpoint_in_use(turn.now, voter.id) {
                let message = "the process at the recorded endpoint may still be running";
                return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
            }
            let voters = voters.with_updated(voter.id, updated);
            self.append_voters(turn, None, voters);
        }
        let deadline = turn.now + self.config.check_quorum_timeout();
        if let Role::Leader(leader) = &mut self.role {
            leader.on_heard(voter, self.voters.voters(), deadline);
        }
        Ok(())
    }
}
