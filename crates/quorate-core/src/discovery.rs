//! The search for voters that no longer listen at their recorded addresses.
//!
//! Only a leader can change the voter set, so a quorum whose majority has moved cannot repair it
//! without first electing one. After a failed pre-vote, a voter therefore probes whether each
//! bootstrap server is one of the voters that did not respond. It then requests votes at the
//! addresses that it has found, and UpdateRaftVoter repairs the voter set as after any other move.
//!
//! An *identity probe* is a pre-vote request, which every KRaft node checks against its cluster id,
//! node id and directory id. It is marked by omitting the sender's directory id, and its result
//! never counts as a vote. A found address cannot affect safety, because the receiver of each later
//! request checks the same three ids. A server's name may resolve to several nodes, so one server
//! can be the address of several voters.
//!
//! Differs from Kafka, which requests votes only at the recorded addresses.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use crate::address::Attempts;
use crate::ids::{Endpoint, Endpoints, NodeId, ReplicaKey};
use crate::io::Destination;
use crate::message::{ErrorCode, Request, Unreachable, VoteRequest, VoteResponse, VoterAnswer};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;

/// The state of the search. Servers are indexes into the configured bootstrap servers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Discovery {
    /// The remaining probes, as (server, voter). Only a server's first probe can be in flight.
    probes: BTreeSet<(usize, ReplicaKey)>,
    found: BTreeMap<NodeId, Found>,
    /// For `address.rs`. They outlast an epoch, because a failed handover causes an election.
    pub(crate) handovers: Attempts,
}

/// A voter that has responded at a bootstrap server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Found {
    voter: ReplicaKey,
    server: usize,
    /// The voter set's address when the voter was found. A change to it invalidates this entry.
    recorded: Option<Endpoint>,
}

/// Whether a Vote request is an identity probe.
pub(crate) fn is_probe(request: &VoteRequest) -> bool {
    let names_directory = request.voter.is_some_and(|voter| voter.directory.is_some());
    request.pre_vote && names_directory && request.replica.directory.is_none()
}

impl Replica {
    /// Returns the address at which this replica has found a voter, if that differs from the
    /// address in the voter set.
    pub fn discovered_endpoint(&self, id: NodeId) -> Option<&Endpoint> {
        let found = self.discovery.found.get(&id)?;
        let is_current = self.voters().key(id) == Some(found.voter)
            && self.recorded_endpoint(id) == found.recorded.as_ref();
        self.config.bootstrap_servers.get(found.server).filter(|_| is_current)
    }

    pub(crate) fn voter_endpoint(&self, id: NodeId) -> Option<&Endpoint> {
        self.discovered_endpoint(id).or_else(|| self.recorded_endpoint(id))
    }

    fn recorded_endpoint(&self, id: NodeId) -> Option<&Endpoint> {
        self.voters().endpoint(id, &self.config.default_listener)
    }

    /// Whether `endpoints` have the address that the voter set records for `id`.
    pub(crate) fn is_recorded_address(&self, id: NodeId, endpoints: &Endpoints) -> bool {
        let address = endpoints.get(&self.config.default_listener);
        address.is_some() && address == self.recorded_endpoint(id)
    }

    /// Starts a search for the voters that did not respond in the pre-vote that is ending. Static
    /// voters have no directory id to verify, and their addresses are configured.
    pub(crate) fn search_for_voters(&mut self) {
        let Some(round) = &self.last_round else { return };
        let (missing, present): (Vec<_>, Vec<_>) =
            round.answers.iter().partition(|(_, response)| is_missing(response));
        let own = self.config.endpoints.get(&self.config.default_listener);
        let taken: Vec<_> = present.iter().map(|(id, _)| self.recorded_endpoint(**id)).collect();
        let mut probes = BTreeSet::new();
        for voter in missing.iter().filter_map(|(id, _)| self.voters().key(**id)) {
            let servers = self.config.bootstrap_servers.iter().map(Some).enumerate();
            let untried = servers.filter(|(_, server)| {
                *server != own
                    && *server != self.recorded_endpoint(voter.id)
                    && !taken.contains(server)
            });
            if voter.directory.is_some() {
                probes.extend(untried.map(|(index, _)| (index, voter)));
            }
        }
        // The role is about to change, which cancels the probes in flight.
        self.discovery.probes = probes;
    }

    /// Sends the next probe to each bootstrap server that has none in flight.
    #[inline]
    pub(crate) fn send_identity_probes(&mut self, cx: &mut Context<'_>) {
        if !self.discovery.probes.is_empty() {
            self.probe_servers(cx);
        }
    }

    #[cold]
    fn probe_servers(&mut self, cx: &mut Context<'_>) {
        if self.leading_epoch().is_some() || self.responding_leader().is_some() {
            // The remaining voters find the leader through their own bootstrap servers.
            return self.discovery.probes.clear();
        }
        for (server, endpoint) in self.config.bootstrap_servers.clone().into_iter().enumerate() {
            let id = self.probe_id(server);
            let Some(voter) = self.next_probe(server).filter(|_| self.outbox.is_ready(id)) else {
                continue;
            };
            self.send_identity_probe(cx, voter, (id, endpoint), self.config.request_timeout);
        }
    }

    pub(crate) fn send_identity_probe(
        &mut self,
        cx: &mut Context<'_>,
        voter: ReplicaKey,
        (id, endpoint): (NodeId, Endpoint),
        timeout: Duration,
    ) {
        let probe = Request::Vote(VoteRequest {
            voter: Some(voter),
            replica: ReplicaKey::new(self.config.node, None),
            epoch: self.epoch,
            log_end: self.log.end_and_epoch(),
            pre_vote: true,
        });
        self.outbox.request(cx, Destination { id, endpoint }, probe, timeout);
    }

    /// Handles the outcome of a probe: the error code in its response, or the reason for none.
    pub(crate) fn on_identity_probe(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        outcome: Result<ErrorCode, Unreachable>,
    ) {
        let mut servers = 0..self.config.bootstrap_servers.len();
        let Some(server) = servers.find(|server| self.probe_id(*server) == from) else {
            return self.on_endpoint_probe(cx, from, outcome);
        };
        let Some(voter) = self.next_probe(server) else { return };
        let error = outcome.ok();
        if !matches!(error, Some(ErrorCode::NONE | ErrorCode::INVALID_VOTER_KEY)) {
            return self.discovery.probes.retain(|(probed, _)| *probed != server);
        }
        self.discovery.probes.remove(&(server, voter));
        if error == Some(ErrorCode::NONE) {
            let recorded = self.recorded_endpoint(voter.id).cloned();
            let (found, voters) = (&mut self.discovery.found, self.voters.voters());
            found.retain(|id, _| voters.find(*id).is_some());
            found.insert(voter.id, Found { voter, server, recorded });
        }
    }

    /// Follows a leader that a probed server names, if this replica's voter set lacks it. All the
    /// voters that this replica knows may have been replaced, and it sends no Fetch to a bootstrap
    /// server while one pre-vote follows another. After a recovery, the server could be a retired
    /// Java node, so it is not trusted.
    pub(crate) fn follow_unknown_leader(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: &VoteResponse,
    ) {
        let VoteResponse { error, current, .. } = response;
        if matches!(self.role, Role::Prospective(_) | Role::Follower(_))
            && *error == ErrorCode::INVALID_VOTER_KEY
            && !self.is_recovered()
            && current.endpoint.is_some()
            && current.leader.is_some_and(|id| self.voters().find(id).is_none())
        {
            let _ = self.check_response(cx, from, *error, current);
        }
    }

    /// Returns to a voter's recorded address, because a request did not reach the voter.
    pub(crate) fn forget_discovered(&mut self, id: NodeId) {
        self.discovery.found.remove(&id);
    }

    fn next_probe(&self, server: usize) -> Option<ReplicaKey> {
        let mut probes = self.discovery.probes.iter();
        probes.find(|(probed, _)| *probed == server).map(|(_, voter)| *voter)
    }

    /// A probe's destination id. It differs from the bootstrap server's own, so that a silent
    /// server does not delay leader discovery. Higher indexes are for `rpc/endpoint_probe.rs`.
    pub(crate) fn probe_id(&self, server: usize) -> NodeId {
        let index = self.config.bootstrap_servers.len() + server;
        NodeId(i32::try_from(index).map_or(i32::MIN, |index| (-2i32).saturating_sub(index)))
    }
}

fn is_missing(response: &VoterAnswer) -> bool {
    match response {
        VoterAnswer::None | VoterAnswer::Unreachable(_) => true,
        VoterAnswer::Refused { error, .. } => *error != ErrorCode::NONE,
        VoterAnswer::Granted => false,
    }
}
