//! The actions of a [service](crate::service): ordered appends, and calls to the replica.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::io::{Event, Input, NotAppended, ProposalId, RequestId};
use quorate_core::message::{KRaftVersion, LogRange, Response, Via};
use quorate_core::{Endpoint, Epoch, Instant, NodeId};
use quorate_rpc::ApiKey;
use quorate_rpc::server::{AnswerFormat, Decoded, ServerContext, decode_request, encode_response};
use quorate_rpc::service::MAX_RAFT_REQUEST_BYTES;
use quorate_wire::frame::SIZE_LEN;

use super::{Driver, Replies, TARGET};
use crate::apply::Notice;
use crate::service::{CallError, CallId, ServiceAction, ServiceInput, ServiceRequest, Ticket};

/// Proposal ids from here on are the service's. Other appends count from 1.
const FIRST_PROPOSAL: u64 = 1 << 63;

/// The APIs that a service can pass to the replica.
const CALLABLE: [ApiKey; 4] =
    [ApiKey::DescribeQuorum, ApiKey::AddRaftVoter, ApiKey::RemoveRaftVoter, ApiKey::UpdateFeatures];

/// A request from the service to the leader. Report its result as a [`ServiceInput::Response`].
#[derive(Debug)]
pub struct LeaderCall {
    /// The id of the call.
    pub call: CallId,
    /// The leader's endpoint.
    pub endpoint: Endpoint,
    /// The API key.
    pub api: ApiKey,
    /// The API version.
    pub version: i16,
    /// The request body, without a header.
    pub body: Bytes,
}

#[derive(Default)]
pub(super) struct ServiceState {
    /// Appends that the replica has not accepted yet. The host's back-pressure bounds them.
    waiting: VecDeque<(Ticket, Epoch, Vec<Bytes>)>,
    /// Whether the first waiting append found the replica's queue full.
    pub(super) is_blocked: bool,
    /// The latest epoch in which an append was rejected.
    failed_epoch: Option<Epoch>,
    /// Appends in the replica's open batch.
    proposed: BTreeMap<ProposalId, Ticket>,
    proposals: u64,
    calls: BTreeMap<RequestId, (CallId, AnswerFormat, ServerContext)>,
    reported_version: Option<KRaftVersion>,
    reported_voters: Vec<NodeId>,
    has_reported_catch_up: bool,
}

impl<R: Replies> Driver<R> {
    /// Passes a request, or the result of a [`LeaderCall`], to the service.
    pub fn on_service_input(&mut self, input: ServiceInput) {
        let version = self.replica.kraft_version();
        if self.service.reported_version.replace(version) != Some(version) {
            self.notices.push(Notice::Service(ServiceInput::KRaftVersion(version)));
        }
        if !self.replica.voters().ids().eq(self.service.reported_voters.iter().copied()) {
            self.service.reported_voters = self.replica.voters().ids().collect();
            let voters = ServiceInput::Voters(self.service.reported_voters.clone());
            self.notices.push(Notice::Service(voters));
        }
        self.notices.push(Notice::Service(input));
    }

    /// Carries out an action of the service. Pass all actions, in order.
    pub fn on_service_action(
        &mut self,
        now: Instant,
        action: ServiceAction,
        context: &ServerContext,
    ) {
        match action {
            ServiceAction::Append { ticket, epoch, records } => {
                self.service.waiting.push_back((ticket, epoch, records));
                self.propose_waiting(now);
            }
            ServiceAction::Reply { id, response } => {
                self.actions.service_responses.push((id, response))
            }
            ServiceAction::CallRaft { call, request } => {
                self.call_replica(now, call, &request, context)
            }
            ServiceAction::CallLeader { call, api, version, body } => {
                let Some(endpoint) = self.replica.leader_endpoint().cloned() else {
                    return self.end_call(call, Err(CallError::NoLeader));
                };
                self.actions.leader_calls.push(LeaderCall { call, endpoint, api, version, body });
            }
            ServiceAction::PublishFeatures(features) => self.actions.features = Some(features),
            ServiceAction::WorkStarted { epoch } => self.on_work_started(now, epoch),
            ServiceAction::WorkFinished => self.on_work_finished(now),
            ServiceAction::Resign { epoch } => self.on_resign(now, epoch),
        }
    }

    /// Retries blocked appends if the events from index `first` on can have freed capacity.
    pub(super) fn unblock_service(&mut self, now: Instant, first: usize) {
        if self.service.is_blocked && frees_capacity(&self.output.events[first..]) {
            self.service.is_blocked = false;
            self.propose_waiting(now);
        }
    }

    /// Tells the applier the first high watermark. No event reports one that equals the end of
    /// the snapshot.
    pub(super) fn report_catch_up(&mut self) {
        if !self.service.has_reported_catch_up
            && let Some(at) = self.replica.quorum_high_watermark()
        {
            self.service.has_reported_catch_up = true;
            self.notices.push(Notice::CatchUp(at));
        }
    }

    pub(super) fn notify_service(&mut self, event: &Event) {
        match *event {
            Event::Appended { id, base, end, .. } => {
                if let Some(ticket) = self.service.proposed.remove(&id) {
                    self.on_service_input(ServiceInput::Appended { ticket, offsets: base..end });
                }
            }
            // The open batch is dropped only when the leadership ends, which the service hears of.
            Event::NotAppended { id, .. } => {
                self.service.proposed.remove(&id);
            }
            _ => {}
        }
    }

    /// Passes a response of the replica to the service, if the service sent the request.
    pub(super) fn respond_to_service(&mut self, id: RequestId, response: &Response<LogRange>) {
        let Some((call, format, context)) = self.service.calls.remove(&id) else { return };
        let frame = encode_response(format, response, Vec::new(), &context, self.wall_ms);
        self.end_call(call, frame.map(without_size).map_err(invalid));
    }

    /// Proposes waiting appends in order, so that the log holds a prefix of them.
    pub(super) fn propose_waiting(&mut self, now: Instant) {
        while !self.service.is_blocked
            && !self.handover.holds_appends()
            && let Some((ticket, epoch, records)) = self.service.waiting.pop_front()
        {
            if self.service.failed_epoch == Some(epoch) {
                continue;
            }
            let id = ProposalId(FIRST_PROPOSAL + self.service.proposals);
            self.service.proposals += 1;
            let first = self.output.events.len();
            self.step(now, Input::Propose { id, epoch, records: records.clone() });
            let events = &self.output.events[first..];
            let rejection = events.iter().find_map(|event| match event {
                Event::NotAppended { id: rejected, reason } if *rejected == id => Some(reason),
                _ => None,
            });
            match rejection {
                None => {
                    self.service.proposed.insert(id, ticket);
                }
                Some(NotAppended::QueueFull) => {
                    self.service.is_blocked = !frees_capacity(events);
                    self.service.waiting.push_front((ticket, epoch, records));
                }
                Some(NotAppended::NotLeader { .. }) => self.service.failed_epoch = Some(epoch),
                Some(reason) => {
                    tracing::error!(target: TARGET, ?reason, "resigning: a service append was rejected");
                    self.service.failed_epoch = Some(epoch);
                    self.on_resign(now, epoch);
                }
            }
        }
    }

    fn call_replica(
        &mut self,
        now: Instant,
        call: CallId,
        request: &ServiceRequest,
        context: &ServerContext,
    ) {
        let (api, bytes) = (request.api(), request.frame().len());
        let not_callable = || invalid(format_args!("{} cannot be forwarded", api.name()));
        let decoded = if !CALLABLE.contains(&api) {
            Err(not_callable())
        } else if bytes > MAX_RAFT_REQUEST_BYTES {
            Err(invalid(format_args!("{bytes} bytes exceed the limit of {MAX_RAFT_REQUEST_BYTES}")))
        } else {
            decode_request(request.frame().clone(), context).map_err(invalid)
        };
        let via = Via(request.context().listener.clone());
        match decoded {
            Ok(Decoded::Request(request, format)) => {
                self.last_request += 1;
                let id = RequestId(self.last_request);
                self.service.calls.insert(id, (call, format, context.clone()));
                self.step(now, Input::Request { id, via, request });
            }
            Ok(Decoded::Answer(frame)) => self.end_call(call, Ok(without_size(frame))),
            Ok(Decoded::Snapshot(..)) => self.end_call(call, Err(not_callable())),
            Err(error) => self.end_call(call, Err(error)),
        }
    }

    fn end_call(&mut self, call: CallId, response: Result<Bytes, CallError>) {
        self.on_service_input(ServiceInput::Response { call, response });
    }
}

fn frees_capacity(events: &[Event]) -> bool {
    events.iter().any(|event| matches!(event, Event::HighWatermark(_) | Event::Leader { .. }))
}

fn without_size(frame: Vec<Bytes>) -> Bytes {
    Bytes::from(frame.concat()).slice(SIZE_LEN..)
}

fn invalid(reason: impl ToString) -> CallError {
    CallError::Invalid(reason.to_string())
}
