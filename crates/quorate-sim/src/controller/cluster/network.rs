//! Carries requests to the controllers and responses back, with delay, loss, timeouts and retries.
//!
//! Partitions between controllers do not apply here, so clients still reach an isolated leader.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use quorate_core::Offset;
use quorate_driver::driver::LeaderCall;
use quorate_driver::service::{CallError, CallId, ReplyId, ServiceInput};
use quorate_wire::{Message, Uuid};

use super::{Cluster, Timer};
use crate::clock::{MS, Micros, SECOND};
use crate::controller::checkers::producer_ids;
use crate::controller::checkers::responses::{self, Window};
use crate::controller::rpc::{Body, Request, Response, code};
use crate::counters::Extra;
use crate::facts::Facts;
use crate::machine::index_of;
use crate::plan;
use crate::service::Effect;

const REQUEST_TIMEOUT: Micros = SECOND;
const RETRY_BACKOFF: Micros = 50 * MS;

/// A connection with at most one request in flight. A broker, named by its index, has four.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Caller {
    Heartbeat(usize),
    AlterPartition(usize),
    ProducerIds(usize),
    Directories(usize),
    Admin(u64),
    Operator,
    /// The two commands of the scenario `incidents`. Their judges check the responses.
    Doctor,
    Command,
    Controller(usize, CallId),
}

impl Caller {
    fn broker(self) -> Option<usize> {
        match self {
            Caller::Heartbeat(it)
            | Caller::AlterPartition(it)
            | Caller::ProducerIds(it)
            | Caller::Directories(it) => Some(it),
            _ => None,
        }
    }
}

/// One transmission of a request.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    caller: Caller,
    /// The correlation id, unique in the run.
    id: i32,
    node: usize,
    request: Rc<Request>,
}

pub(super) enum Packet {
    Request(Attempt),
    /// `None` is a closed connection.
    Response(Attempt, Option<(Bytes, Response)>),
}

/// A request that a service has yet to respond to.
struct Open {
    attempt: Attempt,
    arrival: Micros,
    applied: Offset,
    has_appended: bool,
}

pub(super) struct Network {
    faults: plan::Network,
    /// The latest attempt of each caller that waits, and the time at which it gives up.
    calls: BTreeMap<Caller, (Attempt, Micros)>,
    /// The node that last served each caller.
    connections: BTreeMap<Caller, usize>,
    open: BTreeMap<ReplyId, Open>,
    last_id: i32,
}

impl Network {
    pub(super) fn new(faults: plan::Network) -> Network {
        let (calls, connections, open) = Default::default();
        Network { faults, calls, connections, open, last_id: 0 }
    }

    pub(super) fn is_busy(&self, caller: Caller) -> bool {
        self.calls.contains_key(&caller)
    }

    pub(super) fn on_appended(&mut self, id: ReplyId) {
        self.open.entry(id).and_modify(|open| open.has_appended = true);
    }

    /// The brokers and incarnations whose registration requests are open at a node.
    fn registering(&self, node: usize) -> Vec<(i32, Uuid)> {
        let at_node = self.open.values().filter(|open| open.attempt.node == node);
        let registration = |open: &Open| match &open.attempt.request.body {
            Body::Register(it) => Some((it.broker_id, it.incarnation_id)),
            _ => None,
        };
        at_node.filter_map(registration).collect()
    }

    /// Forgets the calls of a broker that stops. Its requests in flight still arrive.
    pub(super) fn cancel_calls(&mut self, broker: usize) {
        self.calls.retain(|caller, _| caller.broker() != Some(broker));
    }
}

impl Cluster {
    /// Sends a request, unless the caller still waits for an earlier one.
    pub(super) fn call(&mut self, facts: &Facts, caller: Caller, request: impl Into<Rc<Request>>) {
        if self.network.is_busy(caller) {
            return;
        }
        let node = (self.network.connections.remove(&caller))
            .or_else(|| facts.leader().filter(|_| self.is_quiet() || self.random.percent(85)))
            .unwrap_or_else(|| self.random.index(facts.nodes.len()));
        self.network.last_id += 1;
        let attempt = Attempt { caller, id: self.network.last_id, node, request: request.into() };
        let timeout = match caller {
            Caller::Heartbeat(_) => 2 * self.settings.heartbeat_interval,
            _ => REQUEST_TIMEOUT,
        };
        self.network.calls.insert(caller, (attempt.clone(), self.now + timeout));
        self.transmit(Packet::Request(attempt));
    }

    /// Carries the only request that a controller sends to its leader.
    pub(super) fn register_controller(&mut self, facts: &Facts, node: usize, call: LeaderCall) {
        let LeaderCall { call, endpoint, version, body, .. } = call;
        let body = Message::decode_exact(version, body).expect("a ControllerRegistration request");
        let request = Request::new(version, Body::RegisterController(body));
        let caller = Caller::Controller(node, call);
        self.network.connections.insert(caller, index_of(&endpoint));
        self.call(facts, caller, request);
    }

    /// Handles the calls whose timeout or backoff has passed.
    pub(super) fn retry_calls(&mut self, facts: &Facts) {
        let now = self.now;
        let due: Vec<_> = self.network.calls.extract_if(.., |_, (_, at)| *at <= now).collect();
        for (caller, (attempt, _)) in due {
            match caller {
                Caller::Heartbeat(broker) => self.brokers[broker].next_heartbeat = 0,
                Caller::Controller(node, call) => {
                    let response = Err(CallError::Unreachable("timed out".to_owned()));
                    let input = ServiceInput::Response { call, response };
                    self.effects.push(Effect::Input { node, input });
                }
                _ => self.call(facts, caller, attempt.request),
            }
        }
    }

    fn transmit(&mut self, packet: Packet) {
        let (Packet::Request(attempt) | Packet::Response(attempt, _)) = &packet;
        let faults = self.network.faults;
        let mut delay = self.random.within(faults.latency.0, faults.latency.1);
        if !self.is_quiet() {
            let outage = attempt.caller.broker().map(|it| self.brokers[it].outages.controller);
            if outage > Some(self.now) || self.random.per_mille(faults.lost) {
                return;
            }
            if self.random.per_mille(faults.late) {
                delay += self.random.below(faults.late_by);
            }
        }
        self.after(delay, Timer::Arrival(packet));
    }

    pub(super) fn on_packet(&mut self, facts: &Facts, packet: Packet) {
        match packet {
            Packet::Request(attempt) if facts.nodes[attempt.node].is_up => {
                let (node, frame) = (attempt.node, attempt.request.encode(attempt.id));
                let id = ReplyId::new(attempt.id.unsigned_abs().into());
                self.note(node, || format!("request {}: {:?}", attempt.id, attempt.request));
                if let Body::Register(request) = &attempt.request.body {
                    self.on_registration_request(request);
                }
                let (arrival, applied) = (self.now, self.applied[node]);
                let open = Open { attempt, arrival, applied, has_appended: false };
                self.network.open.insert(id, open);
                self.effects.push(Effect::Request { node, id, frame });
            }
            Packet::Request(attempt) => self.transmit(Packet::Response(attempt, None)),
            Packet::Response(attempt, response) => self.on_response(&attempt, response),
        }
    }

    /// Checks a response as it leaves its node, and sends it.
    pub(super) fn on_reply(
        &mut self,
        facts: &Facts,
        node: usize,
        id: ReplyId,
        frame: Option<Bytes>,
    ) {
        let open = self.network.open.remove(&id).expect("a service responds once to a request");
        let attempt = open.attempt;
        let decoded =
            frame.ok_or_else(|| "the connection is closed".to_owned()).and_then(|frame| {
                Ok((frame.clone(), attempt.request.decode_response(attempt.id, frame)?))
            });
        let (frame, response) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => return self.verify("codec", Err(format!("{error}: {attempt:?}"))),
        };
        self.note(node, || format!("response {}: {response:?}", attempt.id));
        let (start, end, node_id) = (open.applied, facts.committed_end(), facts.nodes[node].id.0);
        let registering = self.network.registering(node);
        let (timeline, nodes) = (&self.timeline, facts.nodes.len());
        let window = Window { timeline, start, end, node_id, nodes, registering };
        if !matches!(attempt.caller, Caller::Doctor | Caller::Command) {
            self.verify(responses::NAME, window.check(&attempt.request.body, &response));
        }
        match &response {
            _ if response.has(code::INELIGIBLE_REPLICA) => self.count(Extra::IneligibleReplica),
            _ if !response.has(code::NONE) => {}
            Response::ProducerIds(block) => {
                let result = self.producer_ids.check(block);
                self.verify(producer_ids::NAME, result);
                self.count(Extra::ProducerIds);
            }
            Response::AlterPartition(it) => {
                let results = it.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|it| ((topic.topic_id, it.partition_index), it))
                });
                let before = Rc::clone(self.timeline.at(start));
                for (key, new) in results.filter(|(_, it)| it.error_code == code::NONE) {
                    let old = before.partitions.get(&key).map_or(0, |old| old.isr.len());
                    self.count(if new.isr.len() < old {
                        Extra::IsrShrink
                    } else {
                        Extra::IsrExpand
                    });
                }
            }
            Response::AssignDirectories(_) => self.count(Extra::DirectoriesAssigned),
            Response::DescribeQuorum(_) => self.count(Extra::ForwardedToRaft),
            Response::RegisterController(_) => self.count(Extra::ControllerRegistered),
            _ => {}
        }
        if open.has_appended && response.has(code::NOT_CONTROLLER) {
            self.count(Extra::HeldResponseFailed);
        }
        self.transmit(Packet::Response(attempt, Some((frame, response))));
    }

    fn on_response(&mut self, attempt: &Attempt, response: Option<(Bytes, Response)>) {
        let caller = attempt.caller;
        let call = self.network.calls.get_mut(&caller);
        let Some((_, retry_at)) = call.filter(|(last, _)| last.id == attempt.id) else { return };
        match (caller, response) {
            (Caller::Controller(node, call), Some((frame, _))) => {
                self.network.calls.remove(&caller);
                let input = ServiceInput::Response { call, response: Ok(frame) };
                self.effects.push(Effect::Input { node, input });
            }
            (_, Some((_, response))) if !response.has(code::NOT_CONTROLLER) => {
                self.network.calls.remove(&caller);
                self.network.connections.insert(caller, attempt.node);
                if let Some(broker) = caller.broker() {
                    self.on_broker_response(broker, &response);
                } else if let Some(run) = &mut self.incidents {
                    run.on_response(caller, response);
                }
            }
            _ => *retry_at = self.now + RETRY_BACKOFF,
        }
    }

    /// Closes the connections of a node whose process has ended.
    pub(super) fn disconnect(&mut self, node: usize) {
        let Network { calls, open, .. } = &mut self.network;
        calls.retain(|caller, _| !matches!(caller, Caller::Controller(from, _) if *from == node));
        let closed: Vec<_> = open.extract_if(.., |_, open| open.attempt.node == node).collect();
        for (_, open) in closed {
            self.transmit(Packet::Response(open.attempt, None));
        }
    }

    /// Only recent heartbeats may be in flight, and requests of controllers outside `nodes`.
    pub(super) fn check_requests_ended(&self, nodes: &[usize]) -> Result<(), String> {
        let old = self.network.open.values().filter(|it| it.arrival + REQUEST_TIMEOUT < self.now);
        let waiting = self.network.calls.values().filter(|(it, _)| match it.caller {
            Caller::Heartbeat(_) | Caller::Doctor => false,
            Caller::Controller(node, _) => nodes.contains(&node),
            _ => true,
        });
        match old.map(|open| &open.attempt).chain(waiting.map(|(attempt, _)| attempt)).next() {
            Some(attempt) => Err(format!("a request has not ended: {attempt:?}")),
            None => Ok(()),
        }
    }
}
