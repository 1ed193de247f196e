//! The interface between a run and the simulated clients of a service.

// Only the controller uses all of it.
#![cfg_attr(not(feature = "controller"), allow(dead_code))]

use bytes::Bytes;
use quorate_core::Instant;
use quorate_driver::apply::ApplyQueue;
use quorate_driver::driver::LeaderCall;
use quorate_driver::service::{ReplyId, Service, ServiceAction, ServiceHost, ServiceInput};
use quorate_wire::message::DescribeReplicaResponse;

use crate::clock::Micros;
use crate::counters::Extra;
use crate::facts::{Facts, Seen};
use crate::plan::Action;

/// The part of a run that exists only if its state machines are services.
pub struct Simulation<M> {
    pub(crate) clients: Box<dyn Clients<M>>,
    pub(crate) host: fn(&mut M) -> &mut dyn Host,
}

/// A [`ServiceHost`] of any service.
pub(crate) trait Host {
    fn feed(&mut self, queue: &mut ApplyQueue);

    /// Polls once. Returns the actions so far and the next deadline.
    fn round(&mut self, now: Instant) -> (Vec<ServiceAction>, Option<Instant>);
}

impl<S: Service> Host for ServiceHost<S> {
    fn feed(&mut self, queue: &mut ApplyQueue) {
        queue.deliver(self);
    }

    fn round(&mut self, now: Instant) -> (Vec<ServiceAction>, Option<Instant>) {
        self.poll(now);
        (self.take_actions().collect(), self.deadline())
    }
}

/// The clients of a service, with their own network, faults and checkers.
pub(crate) trait Clients<M> {
    /// Creates the state machine of a node that starts.
    fn start(&mut self, node: usize) -> M;

    /// Handles an event. The facts include it already.
    fn handle(&mut self, facts: &Facts, event: ClientEvent<'_>) -> Vec<Effect>;

    /// Describes what has yet to recover in the quiet phase. `nodes` are those that must be up.
    fn unsettled(&self, nodes: &[usize]) -> Option<String>;

    /// The time that the service needs for that, beyond the recovery of the quorum.
    fn settling_time(&self) -> Micros {
        0
    }
}

pub(crate) enum ClientEvent<'a> {
    /// The run begins.
    Begin { is_traced: bool },
    /// The time of an [`Effect::Timer`] has come.
    Timer,
    /// An [`Action::Propose`] without records. The clients derive an operation from its `pick`, so
    /// the shrinker can remove operations like any other entry of the schedule.
    Operation(u64),
    /// The Raft checkers have seen this.
    Seen(&'a Seen<'a>),
    /// A node sends a response, or closes the connection.
    Response { node: usize, id: ReplyId, frame: Option<Bytes> },
    /// A node's service sends a request to its leader.
    LeaderCall { node: usize, call: LeaderCall },
    /// A node's applier has just failed on a file that the run has damaged. The node will stop.
    ApplyFailed { node: usize },
    /// The result of [`Effect::Survey`]. A node that is down or paused has no view.
    Views(Vec<Option<DescribeReplicaResponse>>),
}

/// An effect of the clients on the run. Requests, inputs and faults follow only from a timer.
pub(crate) enum Effect {
    Timer(Micros),
    /// A request frame arrives at a running node.
    Request {
        node: usize,
        id: ReplyId,
        frame: Bytes,
    },
    /// Another input arrives at the service of a running node.
    Input {
        node: usize,
        input: ServiceInput,
    },
    Fault(Action),
    /// Asks every node to describe itself.
    Survey,
    Count(Extra),
    Note {
        node: usize,
        text: String,
    },
    Violation {
        checker: &'static str,
        what: String,
    },
}
