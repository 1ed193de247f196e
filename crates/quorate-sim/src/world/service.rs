//! Connects a service to its driver, as a node does, and to its simulated clients.

use std::mem::take;
use std::net::Ipv4Addr;

use quorate_driver::service::{RequestContext, ServiceInput, ServiceRequest};
use quorate_rpc::server::describe_replica;
use quorate_wire::message::DescribeReplicaResponse;

use super::{Draw, Happening, World};
use crate::clock::Micros;
use crate::facts::Seen;
use crate::machine::listener;
use crate::process::{Inbound, Process};
use crate::service::{ClientEvent, Effect};
use crate::workload::Workload;

impl<W: Workload> World<'_, W> {
    /// Moves queued inputs to the service. The applier does this before it selects a task.
    pub(super) fn feed_service(&mut self, process: &mut Process<W::Machine>) {
        if let Some(service) = &self.service {
            (service.host)(process.applier.state_machine_mut()).feed(&mut process.apply_queue);
        }
    }

    /// Runs one round of the service, and returns the time of the next one. A round takes time, so
    /// requests and faults can arrive between the steps of a long operation.
    pub(super) fn poll_service(
        &mut self,
        node: usize,
        process: &mut Process<W::Machine>,
    ) -> Option<Micros> {
        let (host, now) = (self.service.as_ref()?.host, self.local(node, process));
        let (actions, deadline) = host(process.applier.state_machine_mut()).round(now);
        for action in &actions {
            self.observe(&Seen::Service { node, action });
        }
        if !actions.is_empty() {
            self.send_to_driver(node, Inbound::ServiceActions(actions));
        }
        let (from, to) = self.plan.wake;
        let earliest = self.now + self.draw(Draw::Apply, node, self.events).within(from, to);
        deadline.map(|at| self.when(node, process, at).max(earliest))
    }

    pub(super) fn dispatch_service(&mut self, node: usize, process: &mut Process<W::Machine>) {
        for (id, frame) in take(&mut process.driver.actions().service_responses) {
            self.digest.add_bytes(frame.as_deref().unwrap_or_default());
            self.notify_clients(ClientEvent::Response { node, id, frame });
        }
        for call in take(&mut process.driver.actions().leader_calls) {
            self.notify_clients(ClientEvent::LeaderCall { node, call });
        }
    }

    pub(super) fn notify_clients(&mut self, event: ClientEvent<'_>) {
        let Some(service) = &mut self.service else { return };
        for effect in service.clients.handle(&self.facts, event) {
            match effect {
                Effect::Timer(at) => self.at(at, Happening::Clients),
                Effect::Request { node, id, frame } => {
                    let process = self.machines[node].process.as_ref().expect("the node is up");
                    let (address, now) = (Ipv4Addr::LOCALHOST.into(), self.local(node, process));
                    let context = RequestContext::anonymous(listener(), address, now);
                    let request = ServiceRequest::parse(frame, context).expect("a valid header");
                    let input = ServiceInput::Request { id, request };
                    self.receive(node, Inbound::Service(Box::new(input)));
                }
                Effect::Input { node, input } => {
                    self.receive(node, Inbound::Service(Box::new(input)));
                }
                Effect::Fault(action) => self.act(action),
                Effect::Survey => {
                    let views = (0..self.machines.len()).map(|node| self.view(node)).collect();
                    self.notify_clients(ClientEvent::Views(views));
                }
                Effect::Count(counter) => self.counters.hit_extra(counter),
                Effect::Note { node, text } => self.note(node, || text),
                Effect::Violation { checker, .. } if self.plan.is_silent(checker) => {}
                Effect::Violation { checker, what } => self.fail(checker, what),
            }
        }
    }

    /// Returns a node's response to DescribeReplica, if it would send one now.
    fn view(&self, node: usize) -> Option<DescribeReplicaResponse> {
        let machine = &self.machines[node];
        if machine.paused_until > self.now {
            return None;
        }
        let process = machine.process.as_ref()?;
        let now = self.local(node, process);
        let description = process.driver.replica().describe(now);
        let diagnostics = quorate_rpc::diagnostics::encode(process.driver.diagnostics(now));
        Some(describe_replica(&description, Some(diagnostics), &process.context))
    }

    /// Describes what the service and its clients have yet to recover in the quiet phase.
    pub(super) fn unsettled_service(&self) -> Option<String> {
        self.service.as_ref()?.clients.unsettled(&self.running())
    }
}
