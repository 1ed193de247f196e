//! The network: real bytes over links that delay, lose, double, reorder and cut.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use quorate_core::io::{CorrelationId, Destination};
use quorate_core::message::Received;
use quorate_core::message::{LogRange, Request, Response, Unreachable};
use quorate_rpc::client::{Origin, decode_response, encode_request};
use quorate_rpc::server::{ServerContext, encode_response};
use quorate_rpc::stream::{Mark, is_push, mark_push, mark_request};
use quorate_rpc::{ApiKey, api_of};
use quorate_wire::frame::SIZE_LEN;

use super::members::is_tool;
use super::{Draw, Flight, Happening, World, micros};
use crate::clock::Micros;
use crate::counters::{Count, Extra};
use crate::machine::{Asker, CLUSTER, index_of};
use crate::process::{Inbound, Reply};
use crate::random::Random;
use crate::trace::{self, What};
use crate::workload::Workload;

/// The state of all links.
#[derive(Debug)]
pub(super) struct Links {
    nodes: usize,
    links: Vec<Link>,
    /// The bit set of the nodes that a procedure has cut off from the others.
    pub(super) side: u64,
}

/// What one node's messages to another go through.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) cut_until: Micros,
    pub(super) slow_until: Micros,
    pub(super) slow_by: Micros,
    /// The second node accepts no connection of the first until then.
    pub(super) refused_until: Micros,
    /// Counts the connections that the first node opened to the second.
    pub(super) connection: u64,
    /// Stands for the current connection. A reset replaces it.
    pub(super) socket: Rc<()>,
    /// Counts messages.
    messages: u64,
    /// When the last of those that were sent so far arrives.
    last_arrival: Micros,
}

impl Links {
    pub(super) fn new(nodes: usize) -> Links {
        Links { nodes, links: (0..nodes * nodes).map(|_| Link::default()).collect(), side: 0 }
    }

    pub(super) fn of(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.nodes + to]
    }

    pub(super) fn is_cut(&self, from: usize, to: usize, now: Micros) -> bool {
        self.links[from * self.nodes + to].cut_until > now
            || (self.side >> (from % 64) ^ self.side >> (to % 64)) & 1 == 1
    }

    pub(super) fn heal(&mut self) {
        for link in &mut self.links {
            link.cut_until = 0;
            link.slow_until = 0;
            link.refused_until = 0;
        }
    }
}

/// What becomes of a message.
pub(super) enum Fate {
    Arrives(Micros),
    Lost,
}

impl<W: Workload> World<'_, W> {
    pub(super) fn draw_message(&mut self, from: usize, to: usize) -> Random {
        let link = self.links.of(from, to);
        link.messages += 1;
        let n = link.messages;
        self.draw(Draw::Message, from * 16 + to, n)
    }

    pub(super) fn fate(&mut self, from: usize, to: usize, random: &mut Random) -> Fate {
        if self.links.is_cut(from, to, self.now) {
            return Fate::Lost;
        }
        let network = &self.plan.network;
        let mut wait = random.within(network.latency.0, network.latency.1);
        if self.quiet.is_none() {
            if random.per_mille(network.lost) {
                self.count(Count::Lost);
                return Fate::Lost;
            }
            if random.per_mille(network.late) {
                wait += random.below(network.late_by);
                self.count(Count::Late);
            }
            let now = self.now;
            let link = self.links.of(from, to);
            if link.slow_until > now {
                wait += link.slow_by;
            }
        }
        let arrival = self.now + wait;
        let link = self.links.of(from, to);
        if arrival < link.last_arrival {
            self.count(Count::Reordered);
        } else {
            link.last_arrival = arrival;
        }
        Fate::Arrives(wait)
    }

    /// A request leaves.
    pub(super) fn ask(
        &mut self,
        node: usize,
        destination: &Destination,
        id: CorrelationId,
        request: &Request,
        mark: Option<Mark>,
    ) {
        let to = index_of(&destination.endpoint);
        let boot = self.machines[node].boot;
        let api = api_of(request);
        let ours = *api.versions().end();
        let highest = |index: usize| self.machines[index].generation.highest(api.code(), ours);
        let version = highest(node).min(highest(to));
        // No flight has the id 0, so the loss of an acknowledgement fails no request.
        let flight = if mark == Some(Mark::Acknowledgement) { CorrelationId(0) } else { id };
        let asker = Asker { node, boot, id: flight, api, version };
        let mut random = self.draw_message(node, to);
        let connection = self.links.of(node, to).connection;
        if mark != Some(Mark::Acknowledgement) {
            self.flights.insert((node, boot, id), Flight { to, connection, last_push: 0 });
        }
        let origin = Origin { client_id: "raft-client", cluster_id: CLUSTER };
        let correlation = i32::try_from(flight.0).unwrap_or(0);
        let Ok(mut slices) = encode_request(request, version, correlation, &origin) else {
            let frame = Err(Unreachable::UnsupportedVersion);
            return self.after(20, Happening::Answer { to: asker, from: to, frame });
        };
        if version < ours {
            self.count(Count::OldVersion);
        } else if let (Some(mark), ApiKey::Fetch) = (mark, api) {
            mark_request(&mut slices, mark);
        }
        let frame = joined(&slices);
        if matches!(request, Request::Fetch(_)) {
            self.history.fetches.push((self.now, node, to));
            self.last_fetch.insert(node, (to, frame.clone(), asker));
        }
        let fate = self.fate(node, to, &mut random);
        self.trace.tell(self.now, node, || What::Sends {
            to,
            text: trace::request(request),
            lost: matches!(fate, Fate::Lost),
        });
        match fate {
            Fate::Lost => self.never(asker, to, &mut random),
            Fate::Arrives(wait) => {
                let is_reset = random.per_mille(self.plan.network.reset);
                let is_doubled = random.per_mille(self.plan.network.doubled);
                let more = random.below(self.plan.network.late_by.max(1));
                let copy = frame.clone();
                self.after(wait, Happening::Request { to, frame, from: asker });
                if self.quiet.is_some() {
                    return;
                }
                if is_doubled {
                    self.count(Count::Doubled);
                    self.after(wait + more, Happening::Request { to, frame: copy, from: asker });
                }
                if is_reset {
                    self.reset(node, to);
                }
            }
        }
    }

    /// A request or its answer is lost: the asker learns it from the network, or from its own clock.
    fn never(&mut self, asker: Asker, from: usize, random: &mut Random) {
        let timeout = micros(self.plan.timeouts.request);
        let (wait, why) = match random.below(3) {
            0 => (random.below(timeout), Unreachable::Reset),
            1 => (timeout, Unreachable::TimedOut),
            _ => return,
        };
        self.after(wait, Happening::Answer { to: asker, from, frame: Err(why) });
    }

    /// The connection from one node to another is reset: the answers on it are lost.
    pub(super) fn reset(&mut self, from: usize, to: usize) {
        self.count(Count::ResetConnection);
        let link = self.links.of(from, to);
        link.connection += 1;
        link.socket = Rc::default();
        let connection = link.connection;
        let boot = self.machines[from].boot;
        let lost: Vec<CorrelationId> = self
            .flights
            .range((from, boot, CorrelationId(0))..=(from, boot, CorrelationId(u64::MAX)))
            .filter(|(_, flight)| flight.to == to && flight.connection < connection)
            .map(|((_, _, id), _)| *id)
            .collect();
        for id in lost {
            let api = ApiKey::Vote;
            let asker = Asker { node: from, boot, id, api, version: 0 };
            let frame = Err(Unreachable::Reset);
            self.after(30, Happening::Answer { to: asker, from: to, frame });
        }
    }

    /// A request arrives at a machine.
    pub(super) fn on_request(&mut self, to: usize, frame: Bytes, from: Asker) {
        let mut random = self.draw_message(to, from.node);
        if self.links.is_cut(from.node, to, self.now) {
            return self.never(from, to, &mut random);
        }
        let is_alive = self.machines[to].process.is_some();
        let refused_until =
            self.links.of(from.node, to).refused_until.max(self.machines[to].refuses_until);
        let refuses = refused_until > self.now;
        if is_alive && !refuses {
            return self.receive(to, Inbound::Request { frame, from });
        }
        // The machine answers for the process that is gone, if it runs itself.
        if !is_alive && random.percent(self.plan.network.silent) {
            return self.never(from, to, &mut random);
        }
        self.count(if is_alive { Count::RefusedAlive } else { Count::RefusedConnection });
        match self.fate(to, from.node, &mut random) {
            Fate::Arrives(wait) => {
                let frame = Err(Unreachable::Refused);
                self.after(wait, Happening::Answer { to: from, from: to, frame });
            }
            Fate::Lost => self.never(from, to, &mut random),
        }
    }

    /// An answer leaves.
    pub(super) fn respond(
        &mut self,
        node: usize,
        context: &ServerContext,
        reply: &Reply,
        response: &Response<LogRange>,
        records: Vec<Bytes>,
    ) {
        let to = reply.to;
        let wall = self.machines[node].clock.wall_ms(self.now);
        let encoded = encode_response(reply.format, response, records, context, wall);
        let mut slices = match encoded {
            Ok(slices) => slices,
            Err(error) => return self.fail("codec", error.to_string()),
        };
        if reply.is_push {
            mark_push(&mut slices);
        }
        let text = || trace::sent_response(response);
        self.send_answer(node, to, joined(&slices), text);
    }

    pub(super) fn send_answer(
        &mut self,
        node: usize,
        to: Asker,
        frame: Bytes,
        text: impl FnOnce() -> String,
    ) {
        if is_tool(&to) {
            return self.on_tool_answer(to, frame);
        }
        let mut random = self.draw_message(node, to.node);
        let fate = self.fate(node, to.node, &mut random);
        let lost = matches!(fate, Fate::Lost);
        let is_push = to.api == ApiKey::Fetch && is_push(&frame);
        self.trace.tell(self.now, node, || What::Sends { to: to.node, text: text(), lost });
        match fate {
            Fate::Lost => {
                if is_push {
                    self.counters.hit_extra(Extra::PushLost);
                }
                self.never(to, node, &mut random);
            }
            Fate::Arrives(mut wait) => {
                // A stream keeps its order, but lost and doubled pushes leave gaps and repeats.
                if let Some(flight) = self.flights.get_mut(&(to.node, to.boot, to.id)) {
                    wait = wait.max(flight.last_push.saturating_sub(self.now));
                    if is_push {
                        flight.last_push = self.now + wait;
                    }
                }
                self.after(wait, Happening::Answer { to, from: node, frame: Ok(frame) });
            }
        }
    }

    /// An answer, or the news that there is none, reaches who asked.
    pub(super) fn on_answer(&mut self, to: Asker, from: usize, frame: Result<Bytes, Unreachable>) {
        if !self.machines[to.node].is_up(to.boot) {
            return;
        }
        let is_bytes = frame.is_ok();
        if is_bytes && self.links.is_cut(from, to.node, self.now) {
            let mut random = self.draw_message(from, to.node);
            return self.never(to, from, &mut random);
        }
        let Some(flight) = self.flights.get(&(to.node, to.boot, to.id)).copied() else {
            if is_bytes {
                self.count(Count::LateAnswer);
            }
            return;
        };
        // Nobody reads from a connection that was reset.
        if is_bytes && flight.connection < self.links.of(to.node, from).connection {
            return;
        }
        let stays_open = to.api == ApiKey::Fetch && frame.as_ref().is_ok_and(is_push);
        if !stays_open {
            self.flights.remove(&(to.node, to.boot, to.id));
        }
        let wall = self.machines[to.node].clock.wall_ms(self.now);
        let response = match frame {
            Ok(frame) => {
                self.digest.add_bytes(&frame);
                decode_response(to.api, to.version, frame, wall)
            }
            Err(why) => Err(why),
        };
        if let Err(Unreachable::Malformed) = response {
            return self.fail("codec", format!("an answer to {:?} does not decode", to.api));
        }
        self.trace.tell(self.now, to.node, || What::Hears { from, text: trace::answer(&response) });
        let inbound = |response: Result<Response<Received>, Unreachable>| match response {
            Ok(Response::Fetch(response)) if stays_open => Inbound::Push { id: to.id, response },
            response => Inbound::Answer { from, id: to.id, response },
        };
        let mut random = self.draw(Draw::Fault, to.node, self.events);
        if self.quiet.is_none() && random.per_mille(self.plan.network.doubled) {
            self.counters.hit_extra(Extra::ResponseDoubled);
            let inbound = Box::new(inbound(response.clone()));
            let wait = random.below(self.plan.network.late_by);
            self.after(wait, Happening::Deliver { node: to.node, boot: to.boot, inbound });
        }
        self.receive(to.node, inbound(response));
    }
}

/// A frame as it arrives, without its length.
pub(super) fn joined(slices: &[Bytes]) -> Bytes {
    let mut frame = BytesMut::with_capacity(slices.iter().map(Bytes::len).sum());
    for slice in slices {
        frame.extend_from_slice(slice);
    }
    frame.freeze().split_off(SIZE_LEN)
}
