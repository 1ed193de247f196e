//! Linearizable reads and leadership transfers: their clients, and their requests to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::CorrelationId;
use quorate_core::message::Unreachable;
use quorate_core::transfer::{TransferError, Transferred};
use quorate_core::{Instant, Offset};
use quorate_driver::driver::{ReadError, ReadKind};
use quorate_driver::service::ReplyId;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse, api_of};

use super::network::{Fate, joined};
use super::{Happening, World};
use crate::counters::Extra;
use crate::facts::Seen;
use crate::machine::{CLUSTER, index_of, node_id};
use crate::plan::Generation;
use crate::process::{Inbound, Process};
use crate::workload::Workload;

const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// The sender of a request of an extension API.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    node: usize,
    boot: u64,
    id: CorrelationId,
    request: ExtensionRequest,
}

/// An input of the driver.
pub(crate) enum CallInput {
    Read(u64, ReadKind),
    Transfer(u64, usize),
    Request(u64, Caller, Bytes),
    Response(CorrelationId, Box<Result<ExtensionResponse, Unreachable>>),
    /// The applier has advanced.
    Applied,
}

/// The requests that a process has yet to respond to.
pub(crate) enum Pending {
    Read(u64, ReadKind),
    Transfer(usize),
    Request(Caller),
}

pub(crate) type PendingCalls = BTreeMap<ReplyId, Pending>;

#[derive(Default)]
pub(super) struct Calls {
    last: u64,
    has_reads: bool,
    /// The nodes on which a read has succeeded in the quiet phase.
    recovered: BTreeSet<usize>,
}

impl<W: Workload> World<'_, W> {
    /// Reads on the node that `pick` selects. One read in four only asks for the index.
    pub(super) fn begin_read(&mut self, pick: u64) {
        let kind = if (pick >> 32).is_multiple_of(4) { ReadKind::Index } else { ReadKind::Barrier };
        self.calls.has_reads = true;
        self.read_on(self.pick_node(pick), kind);
    }

    fn read_on(&mut self, node: usize, kind: ReadKind) {
        if self.machines[node].process.is_some() {
            let read = self.next_call();
            self.note(node, || format!("a client begins read {read}: {kind:?}"));
            self.observe(&Seen::ReadBegan { read });
            self.receive(node, Inbound::Call(CallInput::Read(read, kind)));
        }
    }

    /// Asks the node that `pick` selects to make `to` the leader.
    pub(super) fn begin_transfer(&mut self, pick: u64, to: usize) {
        let (node, number) = (self.pick_node(pick), self.next_call());
        self.note(node, || format!("a client transfers the leadership to n{}", to + 1));
        self.receive(node, Inbound::Call(CallInput::Transfer(number, to)));
    }

    fn pick_node(&self, pick: u64) -> usize {
        usize::from(pick.to_le_bytes()[0]) % self.machines.len()
    }

    fn next_call(&mut self) -> u64 {
        self.calls.last += 1;
        self.calls.last
    }

    pub(super) fn pass_call(
        &mut self,
        process: &mut Process<W::Machine>,
        input: CallInput,
        now: Instant,
    ) {
        let Process { driver, watch, .. } = process;
        match input {
            CallInput::Read(read, kind) => {
                watch.calls.insert(ReplyId::new(read), Pending::Read(read, kind));
                driver.on_linearizable_read(now, ReplyId::new(read), kind);
            }
            CallInput::Transfer(number, to) => {
                watch.calls.insert(ReplyId::new(number), Pending::Transfer(to));
                driver.on_transfer(now, ReplyId::new(number), node_id(to), TRANSFER_TIMEOUT);
            }
            CallInput::Request(number, from, frame) => {
                let decoded =
                    api_of(&frame).map(|api| ExtensionRequest::decode(api, frame, CLUSTER));
                let Some(Ok((_, Ok(request)))) = decoded else {
                    return self.fail("codec", format!("{:?} does not decode", from.request));
                };
                watch.calls.insert(ReplyId::new(number), Pending::Request(from));
                driver.on_extension_request(now, ReplyId::new(number), request);
            }
            CallInput::Response(id, response) => driver.on_extension_response(now, id, *response),
            CallInput::Applied => {}
        }
    }

    /// Carries out the driver's actions for reads and transfers. Returns whether there were any.
    pub(super) fn dispatch_calls(
        &mut self,
        node: usize,
        process: &mut Process<W::Machine>,
    ) -> bool {
        let position = process.applier.position();
        let (actions, calls) = (process.driver.actions(), &mut process.watch.calls);
        let (pending, has_requests) = (calls.len(), !actions.extension_requests.is_empty());
        for (endpoint, id, request, _) in take(&mut actions.extension_requests) {
            let from = Caller { node, boot: self.machines[node].boot, id, request };
            self.send_call(from, index_of(&endpoint));
        }
        for (id, response) in take(&mut actions.extension_responses) {
            let Some(Pending::Request(to)) = calls.remove(&id) else { panic!("{id:?} ends twice") };
            let frame = joined(&response.encode(0).expect("a response encodes"));
            match to.request.decode_response(frame) {
                Ok(response) => self.send_call_result(node, to, Ok(response)),
                Err(error) => self.fail("codec", error.to_string()),
            }
        }
        for (id, result) in take(&mut actions.read_results) {
            let Some(Pending::Read(read, kind)) = calls.remove(&id) else {
                panic!("{id:?} ends twice")
            };
            let value =
                result.map(|index| if kind == ReadKind::Barrier { position } else { index });
            self.end_read(node, read, &value);
        }
        for (id, result) in take(&mut actions.transfer_results) {
            let Some(Pending::Transfer(to)) = calls.remove(&id) else {
                panic!("{id:?} ends twice")
            };
            self.end_transfer(node, to, &result);
        }
        has_requests || calls.len() < pending
    }

    fn send_call(&mut self, from: Caller, mut to: usize) {
        let mut random = self.draw_message(from.node, to);
        if matches!(from.request, ExtensionRequest::VoterReadIndex(_)) {
            self.counters.hit_extra(Extra::ReadByVoter);
            // A name with several addresses can lead to any node.
            if self.quiet.is_none() && random.percent(10) {
                to = random.index(self.machines.len());
            }
        }
        self.note(from.node, || format!("sends {:?} to n{}", from.request, to + 1));
        if let Fate::Arrives(wait) = self.fate(from.node, to, &mut random) {
            self.after(wait, Happening::Call { to, from });
            if self.quiet.is_none() && random.per_mille(self.plan.network.doubled) {
                let more = random.below(self.plan.network.late_by.max(1));
                self.after(wait + more, Happening::Call { to, from });
            }
        }
    }

    /// A request arrives at a machine. Older generations stand for Java controllers.
    pub(super) fn on_call(&mut self, to: usize, from: Caller) {
        let machine = &self.machines[to];
        let refused_until = self.links.of(from.node, to).refused_until.max(machine.refuses_until);
        if self.links.is_cut(from.node, to, self.now) {
            return;
        }
        if machine.process.is_none() || refused_until > self.now {
            return self.send_call_result(to, from, Err(Unreachable::Refused));
        }
        if machine.generation != Generation::Newest {
            return self.send_call_result(to, from, Err(Unreachable::UnsupportedVersion));
        }
        let frame = from.request.encode(0, "raft-client", Some(CLUSTER));
        let frame = joined(&frame.expect("a request encodes"));
        let number = self.next_call();
        self.receive(to, Inbound::Call(CallInput::Request(number, from, frame)));
    }

    fn send_call_result(
        &mut self,
        node: usize,
        to: Caller,
        result: Result<ExtensionResponse, Unreachable>,
    ) {
        let mut random = self.draw_message(node, to.node);
        self.note(node, || format!("responds {result:?} to n{}", to.node + 1));
        if let Fate::Arrives(wait) = self.fate(node, to.node, &mut random) {
            let inbound = Box::new(Inbound::Call(CallInput::Response(to.id, Box::new(result))));
            self.after(wait, Happening::Deliver { node: to.node, boot: to.boot, inbound });
        }
    }

    fn end_read(&mut self, node: usize, read: u64, value: &Result<Offset, ReadError>) {
        self.note(node, || format!("read {read} ends: {value:?}"));
        self.observe(&Seen::ReadEnded { node, read, value: value.as_ref().ok().copied() });
        let facts = &self.facts.nodes[node];
        self.counters.hit_extra(match value {
            Ok(_) if facts.is_leader() => Extra::ReadOnLeader,
            Ok(_) if facts.voters().contains(&facts.key) => Extra::ReadOnFollower,
            Ok(_) => Extra::ReadOnObserver,
            Err(ReadError::Unsupported) => Extra::ReadUnsupported,
            Err(_) => Extra::ReadFailed,
        });
        let is_old = |leader: usize| self.machines[leader].generation != Generation::Newest;
        let is_due =
            *value == Err(ReadError::Unsupported) && self.facts.leader().is_some_and(is_old);
        if self.quiet.is_some() && (value.is_ok() || is_due) {
            self.calls.recovered.insert(node);
        }
    }

    /// A transfer must name the true winner, and succeed only if that is its target.
    fn end_transfer(
        &mut self,
        node: usize,
        to: usize,
        result: &Result<Transferred, TransferError>,
    ) {
        self.note(node, || format!("the transfer to n{} ends: {result:?}", to + 1));
        let (counter, leader, epoch) = match *result {
            Ok(Transferred { leader, epoch, .. }) => (Extra::Transferred, leader, epoch),
            Err(TransferError::OtherLeader { leader, epoch }) => {
                (Extra::TransferLost, leader, epoch)
            }
            Err(_) => return self.counters.hit_extra(Extra::TransferFailed),
        };
        self.counters.hit_extra(counter);
        let has_won =
            self.history.leaders().any(|it| (node_id(it.node), it.epoch) == (leader, epoch));
        if !has_won || result.is_ok() != (leader == node_id(to)) {
            self.fail("nothing-odd", format!("a transfer to n{} ends as {result:?}", to + 1));
        }
    }

    /// In the quiet phase every call must end, and a read must succeed on every node.
    pub(super) fn unsettled_calls(&mut self, running: &[usize]) -> Option<String> {
        let mut unsettled = None;
        for &node in running {
            let process = self.machines[node].process.as_ref();
            if process.is_some_and(|process| !process.watch.calls.is_empty()) {
                unsettled = Some(format!("n{} has not ended a read or a transfer", node + 1));
            } else if self.calls.has_reads && !self.calls.recovered.contains(&node) {
                self.read_on(node, ReadKind::Barrier);
                unsettled = Some(format!("no read succeeds on n{}", node + 1));
            }
        }
        unsettled
    }
}
