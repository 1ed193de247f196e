//! Dispatch and checks that all RPCs share. Each submodule sends, serves and completes one RPC.

mod add_voter;
mod alter_quorum;
mod begin_quorum_epoch;
mod describe;
mod end_quorum_epoch;
mod endpoint_probe;
mod fetch;
mod fetch_snapshot;
mod own_copy;
mod own_voter;
mod remove_voter;
mod update_kraft_version;
mod update_voter;
mod vote;
mod voter_change;
mod voter_errors;

use alloc::format;
use alloc::string::String;
use core::time::Duration;

pub(crate) use self::endpoint_probe::EndpointProbes;
pub(crate) use self::fetch::{MAX_RECORD_BYTES, max_wait};
pub use self::own_copy::OWN_COPY_READER;
use crate::guard::Permission;
use crate::ids::{Endpoints, Epoch, Instant, NodeId, Offset, ReplicaKey};
use crate::io::{CorrelationId, Destination, RequestId};
use crate::message::{CurrentLeader, ErrorCode, Received, Response, Unreachable, Via};
use crate::outbox::{Completed, Context, RequestKind};
use crate::reasons::{CLAIMS_TO_LEAD, NAMED_AS_LEADER};
use crate::replica::Replica;
use crate::retired::REJECTION;
use crate::role::Role;
use crate::stream::Acknowledged;

/// The state that a Fetch changes: epoch, leader, log end, log generation, high watermark, and
/// whether a comparison is pending.
type Progress = (Epoch, Option<NodeId>, Offset, u64, Option<Offset>, bool);

/// The result of handling a response, or of the checks that all responses share.
pub(crate) enum Handled {
    /// The response is handled. The next request to the peer needs no backoff.
    Done,
    /// The response made no progress. The next request to the peer waits for a backoff.
    BackOff,
    /// The shared checks passed. The RPC's own handler processes the error code and payload.
    Continue,
}

impl Replica {
    /// Sends the requests that are due in the current role.
    pub(crate) fn send_requests(&mut self, cx: &mut Context<'_>) {
        if !self.may(Permission::Replicate) && !matches!(self.role, Role::Resigned(_)) {
            return;
        }
        self.send_repair_probes(cx);
        self.send_identity_probes(cx);
        self.send_leader_probe(cx);
        self.send_own_voter(cx);
        match &self.role {
            Role::Prospective(_) | Role::Candidate(_) => self.send_votes(cx),
            Role::Leader(leader) => {
                if leader.reassignment.is_some() || leader.target_request.is_some() {
                    self.continue_reassignment(cx);
                }
                self.send_begin_quorum_epochs(cx);
                if let Role::Leader(leader) = &self.role
                    && (leader.rounds.is_pending() || leader.transfer.is_some())
                {
                    self.run_rounds(cx);
                    self.run_transfer(cx);
                }
            }
            Role::Resigned(_) => self.send_end_quorum_epochs(cx),
            Role::Follower(_) | Role::Unattached(_)
                if self.may_fetch_at.is_none_or(|at| at <= cx.now) =>
            {
                self.send_fetch(cx)
            }
            Role::Follower(_) | Role::Unattached(_) => {}
        }
    }

    /// Handles the response to an outgoing request, or the request's failure. A push leaves its
    /// Fetch open.
    pub(crate) fn on_response(
        &mut self,
        cx: &mut Context<'_>,
        id: CorrelationId,
        response: Result<Response<Received>, Unreachable>,
        is_push: bool,
    ) {
        // Ignore the response if its request timed out or was sent in an earlier role.
        let completed = self.outbox.take(id).or_else(|| self.earlier_round(id));
        let Some(Completed { by: from, kind, sent, stream }) = completed else {
            return;
        };
        if let Ok(Response::TopLevel(REJECTION)) | Err(Unreachable::TopLevel(REJECTION)) = response
        {
            return self.on_rejected(cx, from, kind);
        }
        let in_stream = is_push || stream.is_some();
        let mut stays_open = false;
        let before = self.progress();
        let may_be_held = !matches!(&self.role, Role::Follower(role) if !role.allows_long_poll());
        let handled = match self.screen_response(from, response) {
            // Failed storage cannot persist new state, so only stop retrying EndQuorumEpoch.
            Ok(_) if self.storage_failed => {
                if let Role::Resigned(role) = &mut self.role {
                    role.unacknowledged.remove(&from);
                }
                return;
            }
            Ok(response) => {
                self.unreachable.remove(&from);
                match (kind, response) {
                    (_, Response::TopLevel(error)) => {
                        return self.on_unreachable(cx, from, kind, Unreachable::TopLevel(error));
                    }
                    (RequestKind::Vote, Response::Vote(response)) => {
                        self.on_vote_response(cx, from, response)
                    }
                    (RequestKind::BeginQuorumEpoch, Response::BeginQuorumEpoch(response)) => {
                        self.on_begin_quorum_epoch_response(cx, (from, id), &response)
                    }
                    (RequestKind::EndQuorumEpoch, Response::EndQuorumEpoch(response)) => {
                        self.on_end_quorum_epoch_response(cx, from, &response)
                    }
                    (RequestKind::Fetch, Response::Fetch(response)) => {
                        if in_stream && self.is_gap(&response) {
                            return self.outbox.pause(from, cx.now + self.config.retry_backoff);
                        }
                        stays_open = is_push && response.error == ErrorCode::NONE;
                        self.on_fetch_response(cx, from, response)
                    }
                    (RequestKind::StaleFetch, Response::Fetch(_)) => return,
                    (RequestKind::FetchSnapshot, Response::FetchSnapshot(response)) => {
                        self.on_fetch_snapshot_response(cx, from, response)
                    }
                    (RequestKind::RepairProbe, Response::Fetch(response)) => {
                        return self.on_repair_probe_response(cx, from, &response);
                    }
                    (RequestKind::IdentityProbe, Response::Vote(response)) if from.is_replica() => {
                        return self.on_leader_probe(cx, Ok(&response));
                    }
                    (RequestKind::IdentityProbe, Response::Vote(response)) => {
                        self.on_identity_probe(cx, from, Ok(response.error));
                        return self.follow_unknown_leader(cx, from, &response);
                    }
                    (RequestKind::LogCheck, Response::Vote(_)) => Handled::BackOff,
                    (RequestKind::ApiVersions, Response::ApiVersions(supported)) => {
                        self.on_api_versions_response(cx, from, supported)
                    }
                    (RequestKind::UpdateVoter, Response::UpdateVoter(response)) => {
                        self.on_update_voter_response(cx, &response)
                    }
                    (
                        RequestKind::Join,
                        Response::AddVoter(outcome) | Response::RemoveVoter(outcome),
                    ) => self.on_join_response(cx, &outcome),
                    _ => return self.on_unreachable(cx, from, kind, Unreachable::Malformed),
                }
            }
            Err(unreachable) => return self.on_unreachable(cx, from, kind, unreachable),
        };
        // Sample the round trip time, except where the leader may have delayed the response on
        // purpose, as for a long-polling Fetch. A snapshot chunk's time mostly reflects its size.
        let is_sample = match kind {
            RequestKind::Fetch if in_stream => false,
            RequestKind::Fetch => !may_be_held || self.has_progressed(&before),
            RequestKind::FetchSnapshot | RequestKind::Join => false,
            _ => true,
        };
        if let Some(sent) = sent
            && is_sample
        {
            self.outbox.note_round_trip(cx.now.since(sent));
        }
        if self.epoch > before.0 {
            self.throttle_epochs(cx.now);
        }
        if matches!(handled, Handled::BackOff) {
            // Back off longer during leader discovery: an election takes time to produce a leader.
            let is_search = kind.is_fetch() && self.leader() != Some(from);
            let search_backoff =
                if is_search { self.config.election_timeout / 10 } else { Duration::ZERO };
            self.outbox.back_off(from, cx.now + self.config.retry_backoff.max(search_backoff));
        } else if stays_open && self.epoch == before.0 && self.offers_stream(from) {
            let offset = stream.map_or(before.2, |last| last.offset);
            let stream = Acknowledged {
                offset,
                is_due: stream.is_none_or(|last| last.is_due) || self.progress() == before,
            };
            self.outbox.keep_open(cx.now, (from, id), self.config.request_timeout, stream);
        } else if kind == RequestKind::Fetch {
            let retry_at = sent.map_or(cx.now, |sent| sent + self.config.retry_backoff);
            let is_idle = retry_at > cx.now && self.progress() == before;
            self.throttle_fetches(from, retry_at, is_idle);
        }
    }

    /// Limits Fetches to one per retry backoff while responses keep raising the epoch. The usual
    /// backoff cannot do this, because an epoch change clears it.
    fn throttle_epochs(&mut self, now: Instant) {
        let backoff = self.config.retry_backoff;
        self.may_fetch_at = Some(match self.may_fetch_at {
            Some(last) if now.since(last) < backoff => last + backoff,
            _ => now,
        });
    }

    fn progress(&self) -> Progress {
        let (log, compares) = (&self.log, self.comparison().is_some());
        (self.epoch, self.leader(), log.end(), log.generation(), self.high_watermark, compares)
    }

    /// Whether the log or high watermark has changed since `before`, under the same leader.
    fn has_progressed(&self, before: &Progress) -> bool {
        let now = self.progress();
        (now.0, now.1) == (before.0, before.1) && now != *before
    }

    /// Limits Fetches to one per retry backoff if the leader keeps responding at once with nothing
    /// new (`is_idle`), instead of waiting for records.
    ///
    /// Differs from Kafka, which then fetches thousands of times a second.
    fn throttle_fetches(&mut self, from: NodeId, retry_at: Instant, is_idle: bool) {
        let Role::Follower(role) = &mut self.role else {
            return;
        };
        if role.leader != from {
            return;
        }
        let was_idle = core::mem::replace(&mut role.was_idle, is_idle);
        // One such response is normal: the leader's state changed, or its Fetch queue was full.
        if was_idle && is_idle {
            self.outbox.pause(from, retry_at);
        }
    }

    /// The epoch, leader and leader endpoint to report in a response on the listener `via`.
    fn current_leader(&self, via: &Via) -> CurrentLeader {
        let leader = self.leader();
        let endpoint = leader.and_then(|leader| {
            let known = match &self.role {
                Role::Leader(_) | Role::Resigned(_) => self.config.endpoints.get(&via.0),
                Role::Follower(role) => role.endpoints.get(&via.0),
                Role::Prospective(role) => role.endpoints.get(&via.0),
                Role::Unattached(_) | Role::Candidate(_) => None,
            };
            // A response teaches only the default listener's endpoint, so also try the voter set.
            known.or_else(|| self.voters.voters().endpoint(leader, &via.0)).cloned()
        });
        // Differs from Kafka: omit a leader that has no known endpoint and is not a voter. A Java
        // replica exits if neither the response nor its voter set has the leader's endpoint.
        let is_voter = |leader: &NodeId| self.voters.voters().find(*leader).is_some();
        let leader = leader.filter(|leader| endpoint.is_some() || is_voter(leader));
        CurrentLeader { epoch: self.epoch, leader, endpoint }
    }

    /// Like `current_leader`, but never names `sender`, whose request shows that it is not leading.
    ///
    /// Differs from Kafka: a Java replica that lost its disk exits if it is named as the leader.
    fn current_leader_for(&self, sender: NodeId, via: &Via) -> CurrentLeader {
        let current = self.current_leader(via);
        match current.leader == Some(sender) {
            true => CurrentLeader { leader: None, endpoint: None, ..current },
            false => current,
        }
    }

    /// Runs the role-independent checks of Vote, BeginQuorumEpoch and EndQuorumEpoch requests.
    fn check_epoch_and_sender(&self, sender: NodeId, epoch: Epoch) -> Result<(), Refusal> {
        if epoch < self.epoch {
            return Err(Refusal::Partition(ErrorCode::FENCED_LEADER_EPOCH));
        }
        if !sender.is_replica() {
            return Err(Refusal::Partition(ErrorCode::INVALID_REQUEST));
        }
        // Differs from Kafka, where a request with the receiver's own id, or an epoch near the
        // int32 maximum, stops the replica or its whole quorum. Here it changes no state.
        if sender == self.config.node {
            return Err(Refusal::Invalid(format!(
                "a request in epoch {epoch} uses this node's own id"
            )));
        }
        if !self.epoch.may_jump_to(epoch) {
            let ours = self.epoch;
            let what = format!("epoch {epoch} is too far ahead of this node's epoch {ours}");
            return Err(Refusal::Invalid(what));
        }
        Ok(())
    }

    /// Reports a request that no correct peer sends, and rejects it as a whole.
    fn reject_invalid(&mut self, cx: &mut Context<'_>, id: RequestId, from: NodeId, what: String) {
        self.report_invalid(cx, Some(from), what);
        self.outbox.respond(cx, id, Response::TopLevel(ErrorCode::INVALID_REQUEST));
    }

    /// Whether the voter key in a request, if it has one, matches this replica (KIP-853).
    fn is_addressed(&self, voter: Option<ReplicaKey>) -> bool {
        voter.is_none_or(|voter| {
            voter.id == self.config.node
                && voter.directory.is_none_or(|directory| directory == self.config.directory)
        })
    }

    /// Follows the sender of BeginQuorumEpoch or EndQuorumEpoch, unless another node leads.
    fn learn_leader(
        &mut self,
        cx: &mut Context<'_>,
        epoch: Epoch,
        leader: NodeId,
        endpoints: &Endpoints,
        recipient: Option<ReplicaKey>,
        reason: &'static str,
    ) -> Result<(), Refusal> {
        if epoch == self.epoch
            && let Some(known) = self.leader()
            && known != leader
        {
            self.raise_conflicting_leader(cx.now, epoch, leader);
            if known == self.config.node {
                self.on_unelected_leader(cx, leader);
            }
            return Err(Refusal::Invalid(format!(
                "node {leader} {CLAIMS_TO_LEAD} {epoch}, whose leader is node {known}"
            )));
        }
        let endpoints = if endpoints.contains_key(&self.config.default_listener) {
            endpoints.clone()
        } else {
            self.known_endpoints(leader)
        };
        let is_addressed = self.is_addressed(recipient);
        if epoch == self.epoch && self.follows_other_address(leader, &endpoints) {
            self.follow_recorded_address(cx, leader, endpoints, reason);
        } else {
            let is_trusted = is_addressed && self.trusts(leader);
            let has_new_role = self.maybe_follow(cx, epoch, Some(leader), endpoints, reason);
            // In the same role, the Fetch of a repeated comparison may be in flight.
            if is_trusted && has_new_role {
                self.end_comparison();
            }
        }
        self.on_leader_announced(cx, is_addressed);
        Ok(())
    }

    /// Changes role on learning a higher epoch or, unless this replica has led the current one,
    /// more endpoints of its leader. A leader without an endpoint changes nothing in the same
    /// epoch. Returns whether there was a transition.
    fn maybe_follow(
        &mut self,
        cx: &mut Context<'_>,
        epoch: Epoch,
        leader: Option<NodeId>,
        endpoints: Endpoints,
        reason: &'static str,
    ) -> bool {
        if let Some(leader) = leader
            && epoch > self.epoch
        {
            self.on_unelected_leader(cx, leader);
        }
        let stored = match &self.role {
            Role::Unattached(_) | Role::Candidate(_) => Some(0),
            Role::Prospective(role) => Some(role.endpoints.len()),
            Role::Follower(role) => Some(role.endpoints.len()),
            Role::Leader(_) | Role::Resigned(_) => None,
        };
        match leader {
            Some(leader) if !endpoints.is_empty() => {
                let is_new =
                    epoch > self.epoch || stored.is_some_and(|stored| endpoints.len() > stored);
                if is_new {
                    self.become_follower(cx, epoch, leader, endpoints, reason);
                }
                is_new
            }
            leader => {
                let is_new = epoch > self.epoch;
                if is_new {
                    self.become_unattached(cx, epoch, leader, reason);
                }
                is_new
            }
        }
    }

    /// Handles the error, epoch and leader of a response, in any role.
    ///
    /// Differs from Kafka, which exits on a contradictory leader or INVALID_REQUEST, and retries at
    /// once after a response that makes no progress. Here all of these cause a backoff.
    pub(crate) fn check_response(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        error: ErrorCode,
        current: &CurrentLeader,
    ) -> Handled {
        if error == ErrorCode::INVALID_VOTER_KEY {
            self.forget_discovered(from);
        }
        if current.epoch < self.epoch || error == ErrorCode::UNKNOWN_LEADER_EPOCH {
            self.send_pre_vote_to_unknown_leader(cx, current);
            return Handled::BackOff;
        }
        if !self.epoch.may_jump_to(current.epoch) {
            let Some(next) = self.epoch.step_towards(current.epoch, current.leader.is_some())
            else {
                self.report_invalid(
                    cx,
                    Some(from),
                    format!("epoch {} is out of range", current.epoch),
                );
                return Handled::BackOff;
            };
            if next < current.epoch {
                self.become_unattached(cx, next, None, "a peer is in a much later epoch");
                return Handled::Done;
            }
        }
        let names_self = current.leader == Some(self.config.node);
        if names_self && self.is_election_state_lost() {
            // This replica led that epoch before it lost its state. The others elect a successor.
            return Handled::BackOff;
        }
        let contradicts = current.epoch == self.epoch
            && current.leader.is_some()
            && self.leader().is_some()
            && self.leader() != current.leader;
        if contradicts && let Some(other) = current.leader {
            self.raise_conflicting_leader(cx.now, current.epoch, other);
        }
        if contradicts || (names_self && !matches!(self.role, Role::Leader(_) | Role::Resigned(_)))
        {
            let (epoch, leader) = (current.epoch, current.leader.unwrap_or(self.config.node));
            let what =
                format!("the response wrongly names node {leader} {NAMED_AS_LEADER} {epoch}");
            self.report_invalid(cx, Some(from), what);
            return Handled::BackOff;
        }
        if names_self && current.epoch > self.epoch {
            self.report_invalid(
                cx,
                Some(from),
                format!("the response names this node {NAMED_AS_LEADER} {}", current.epoch),
            );
            return Handled::BackOff;
        }
        // Differs from Kafka: a candidate believes only the leader itself that its epoch has one, so
        // that a voter with a wrong view cannot abort every election. The leader's response must
        // count, because a candidate outside the leader's voter set gets no BeginQuorumEpoch.
        let is_second_hand = matches!(self.role, Role::Candidate(_))
            && current.epoch == self.epoch
            && current.leader.is_some_and(|leader| leader != from);
        if is_second_hand {
            return if error == ErrorCode::NONE { Handled::Continue } else { Handled::BackOff };
        }
        let must_move = current.epoch > self.epoch
            || error == ErrorCode::FENCED_LEADER_EPOCH
            || error == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        if must_move {
            let endpoints = self.endpoints_of(current);
            let moved = self.maybe_follow(
                cx,
                current.epoch,
                current.leader,
                endpoints,
                "learned from a response",
            );
            return if moved { Handled::Done } else { Handled::BackOff };
        }
        let is_leaderless = matches!(self.role, Role::Unattached(_) | Role::Candidate(_))
            || matches!(&self.role, Role::Prospective(role) if role.leader.is_none());
        if current.leader.is_some() && is_leaderless {
            let endpoints = self.endpoints_of(current);
            self.maybe_follow(
                cx,
                current.epoch,
                current.leader,
                endpoints,
                "learned from a response",
            );
            return if error == ErrorCode::NONE { Handled::Continue } else { Handled::Done };
        }
        if error == ErrorCode::BROKER_NOT_AVAILABLE || error == ErrorCode::INVALID_VOTER_KEY {
            return Handled::BackOff;
        }
        if error == ErrorCode::INVALID_REQUEST {
            self.report_invalid(cx, Some(from), "the peer responded with INVALID_REQUEST".into());
            return Handled::BackOff;
        }
        Handled::Continue
    }

    /// The endpoints of the leader that a response names, from the response or the voter set.
    fn endpoints_of(&self, current: &CurrentLeader) -> Endpoints {
        match (current.leader, &current.endpoint) {
            (Some(_), Some(endpoint)) => {
                Endpoints::from([(self.config.default_listener.clone(), endpoint.clone())])
            }
            (Some(leader), None) => self.known_endpoints(leader),
            (None, _) => Endpoints::new(),
        }
    }

    /// A voter as a destination, under the default listener.
    pub(crate) fn voter_destination(&self, id: NodeId) -> Option<Destination> {
        Some(Destination { id, endpoint: self.voter_endpoint(id)?.clone() })
    }
}

enum Refusal {
    /// An ordinary error for the partition.
    Partition(ErrorCode),
    /// No correct peer sends this request. It gets a top-level error, and the text is logged.
    Invalid(alloc::string::String),
}
