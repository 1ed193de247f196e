//! AddRaftVoter: an observer becomes a voter (KIP-853; v1 KIP-1186). The leader first *probes* the
//! observer with ApiVersions, to learn which levels of kraft.version it supports.

use alloc::format;

use super::{Handled, voter_errors};
use crate::ids::{NodeId, ReplicaKey};
use crate::io::{Destination, RequestId};
use crate::message::{AddVoterRequest, Changed, ErrorCode, KRaftVersion, Request, Unreachable};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{Change, ChangeKind, Role, Stage};
use crate::voters::Voter;

impl Replica {
    /// Handles AddRaftVoter from an admin client, or from an observer that auto-joins.
    pub(crate) fn on_add_voter(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        request: AddVoterRequest,
    ) {
        let client = Some((id, ChangeKind::Add));
        if let Err(refused) = self.check_leads().and_then(|()| self.begin_add(cx, client, request))
        {
            self.respond_to_change(cx, client, refused);
        }
    }

    /// Validates an addition, in Kafka's order of checks, and sends ApiVersions to the new voter.
    pub(crate) fn begin_add(
        &mut self,
        cx: &mut Context<'_>,
        client: Option<(RequestId, ChangeKind)>,
        request: AddVoterRequest,
    ) -> Result<(), Changed> {
        let voter = request.voter;
        if !is_valid_voter(&voter) {
            return Err(voter_errors::invalid_voter(true));
        }
        let listener = &self.config.default_listener;
        let Some(endpoint) = request.endpoints.get(listener).cloned() else {
            return Err(voter_errors::missing_endpoint(&request.endpoints, listener));
        };
        self.check_change(true)?;
        if self.voters.voters().key(voter.id).is_some() {
            return Err(voter_errors::duplicate_voter(voter, self.voters.voters()));
        }
        if !self.outbox.is_ready(voter.id) {
            let message =
                format!("a request to {voter} is still in flight or backing off: try again");
            return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        let timeout = self.config.request_timeout;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let stage = Stage::Probe(request);
        leader.change = Some(Change { client, deadline: cx.now + timeout, stage });
        self.outbox.request(
            cx,
            Destination { id: voter.id, endpoint },
            Request::ApiVersions,
            timeout,
        );
        Ok(())
    }

    /// Appends the new voter set if the new voter supports the kraft.version and has caught up.
    pub(super) fn on_api_versions_response(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        supported: Option<(KRaftVersion, KRaftVersion)>,
    ) -> Handled {
        let Some((change, request)) = self.take_probe(from) else { return Handled::Done };
        let voter = request.voter;
        let version = self.voters.kraft_version();
        let refused = match supported {
            Some((least, most)) if least <= version && version <= most => None,
            Some((least, most)) => Some(format!(
                "{voter} supports kraft.version {} to {}, but the cluster is at {}: run a \
                 compatible release on that node",
                least.0, most.0, version.0
            )),
            None => Some(format!(
                "{voter} cannot be a voter: its endpoint is a broker's listener, or does not \
                 report which levels of kraft.version it supports"
            )),
        };
        if let Some(message) = refused {
            let refused = Changed::refused(ErrorCode::INVALID_REQUEST, message);
            self.respond_to_change(cx, change.client, refused);
            return Handled::Done;
        }
        // Differs from Kafka, which accepts an observer that last fetched an hour ago. Adding a
        // dead voter could leave the quorum without a majority.
        let window = self.liveness_window(cx.now);
        if !matches!(&self.role, Role::Leader(leader) if leader.is_caught_up(&voter, &window)) {
            let message = format!(
                "{voter} has not caught up with the log, or is not fetching as an observer \
                 with this directory id: start it, and check its lag with DescribeQuorum"
            );
            let refused = Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message);
            self.respond_to_change(cx, change.client, refused);
            return Handled::Done;
        }
        let added = Voter {
            directory: voter.directory,
            endpoints: request.endpoints,
            kraft_versions: supported.unwrap_or_default(),
        };
        let voters = self.voters.voters().with(voter.id, added);
        // An auto-joining replica gets its response before the commit, which may need its Fetch.
        let client = change.client.filter(|_| request.ack_when_committed);
        self.append_voters(cx, client, voters);
        if change.client.is_some() && client.is_none() {
            self.respond_to_change(cx, change.client, Changed::DONE);
        }
        Handled::Done
    }

    /// Fails the addition because the ApiVersions request to the new voter failed.
    pub(crate) fn on_api_versions_failed(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        why: Unreachable,
    ) {
        if let Some((change, request)) = self.take_probe(from) {
            let message = format!(
                "the ApiVersions request to {} failed ({why:?}): check that the node is \
                 running and that the leader can reach its endpoint",
                request.voter
            );
            let refused = Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message);
            self.respond_to_change(cx, change.client, refused);
        }
    }

    /// Takes the addition that awaits an ApiVersions response from `from`, if it is still pending.
    fn take_probe(&mut self, from: NodeId) -> Option<(Change, AddVoterRequest)> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let is_probed = |change: &mut Change| matches!(&change.stage, Stage::Probe(request) if request.voter.id == from);
        let change = leader.change.take_if(is_probed)?;
        match change.stage.clone() {
            Stage::Probe(request) => Some((change, request)),
            Stage::Appended(_) => None,
        }
    }
}

/// Whether the key has a non-negative node id and a directory id.
pub(super) fn is_valid_voter(voter: &ReplicaKey) -> bool {
    voter.id.is_replica() && voter.directory.is_some()
}
