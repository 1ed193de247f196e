//! One replica with its disk and clock, and its transitions.
//!
//! Transitions are pure, so they can be cached. `node/checks.rs` has the invariants of a single
//! replica, and `rules.rs` those that span replicas.

mod checks;
mod inject;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use bytes::Bytes;
use quorate_core::guard::Guard;
use quorate_core::io::{
    CorrelationId, Event, Input, Message, NotAppended, Output, ProposalId, Reply, RequestId,
    Timeout, Write, WriteId,
};
use quorate_core::message::{
    ErrorCode, FetchOutcome, FetchResponse, LogRange, Received, Request, Response, Unreachable,
};
use quorate_core::read::ReadTicket;
use quorate_core::reasons::{LATE_FETCH, LOWER_HIGH_WATERMARK};
use quorate_core::repair::{Loss, PROBE_OFFSET};
use quorate_core::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch, Replica, ReplicaKey};

use crate::batches::{BatchId, Batches};
use crate::cluster::{Cluster, node_at};
use crate::disk::{Disk, DiskWrite};
use crate::intern::fingerprint;
use crate::scenario::Injection;

thread_local! {
    static IN_THE_CORE: Cell<bool> = const { Cell::new(false) };
}

/// Suppresses the output of panics in the core, which are reported as violations.
pub(crate) fn quieten_the_core() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let loud = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !IN_THE_CORE.get() {
                loud(info);
            }
        }));
    });
}

/// The request id of voter changes.
const TOOL: RequestId = RequestId(u64::MAX);

/// The slots of the messages in a stream, which no destination has. A late push belongs to a Fetch
/// that its receiver no longer awaits.
pub(crate) const ACKNOWLEDGEMENT: i32 = 100;
pub(crate) const PUSH: i32 = 101;
pub(crate) const LATE_PUSH: i32 = 102;

/// Added to the slot of a destination that still has an earlier round in flight.
const SECOND_ROUND: i32 = 10;

/// The result of a request.
pub(crate) type Answer = Result<Response<Received>, Unreachable>;

/// An input event for a node.
pub(crate) enum Happening<'a> {
    Request {
        from: u8,
        request: &'a Request,
        /// Whether the sender has abandoned the request.
        is_late: bool,
    },
    /// An acknowledgement in a stream.
    Acknowledgement(&'a Request),
    /// The response from this destination.
    Answer { slot: i32, answer: &'a Answer },
    /// The oldest pending write is durable.
    Durable,
    /// Advances the clock until a message is sent, but not past a role timeout.
    Tick,
    /// Advances the clock until a role timeout expires.
    Timeout,
    /// Proposes a record and seals its batch.
    Propose(u8),
    /// A client asks to add or remove a voter.
    Change(Request),
}

/// A node's action on the network.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Deed {
    /// Abandons the request to this destination.
    Forget { slot: i32 },
    /// Sends a request.
    Ask { slot: i32, to: u8, request: Request },
    /// Responds to the request with this sender and tag.
    Reply { to: u8, tag: u8, answer: Answer, is_push: bool },
}

/// A request awaiting a response. Tags distinguish requests from one sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Open {
    asker: u8,
    tag: u8,
    /// The epoch and candidate of a Vote request that is not a pre-vote.
    vote: Option<(Epoch, ReplicaKey)>,
    /// Whether the sender claims to lead the inherited epoch, which can have another leader too.
    is_contested: bool,
}

/// A leader's latest read.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Read {
    /// The offset is the highest that any replica had committed when the read began.
    Pending(ReadTicket, Offset),
    Confirmed(OffsetAndEpoch),
}

/// A running replica with all that belongs to it.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) place: u8,
    pub(crate) replica: Replica,
    now: Instant,
    deadline: Option<(Instant, Timeout)>,
    pub(crate) disk: Disk,
    pending: Vec<(WriteId, DiskWrite)>,
    /// The log as readers see it: what is durable, and what is pending on top of it.
    pub(crate) log: Vec<BatchId>,
    generation: u64,
    /// The current request to each destination, and whether it is a Fetch.
    asked: BTreeMap<i32, (CorrelationId, bool)>,
    open: Vec<Open>,
    pub(crate) role: &'static str,
    pub(crate) epoch: Epoch,
    pub(crate) leader: Option<NodeId>,
    pub(crate) high_watermark: Option<Offset>,
    /// The largest high watermark that the replica reported since its start.
    pub(crate) committed: Offset,
    /// The latest vote that this directory disclosed to a peer, even before a crash.
    pub(crate) promised: Option<(Epoch, ReplicaKey)>,
    /// The latest epoch durably recorded as led by this node before its last crash.
    led: Epoch,
    /// The protocol violation that the replica blamed on a peer during the current event.
    odd: Option<String>,
    pub(crate) read: Option<Read>,
    /// Whether storage has failed, so that the pending writes never complete.
    has_failed: bool,
}

/// Hashes only the state that affects behaviour, omitting instants and opaque ids.
impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Node {
            place,
            replica,
            now: _,
            deadline,
            disk,
            pending,
            log: _,
            generation: _,
            asked,
            open,
            role: _,
            epoch: _,
            leader: _,
            high_watermark: _,
            committed: _,
            promised,
            led,
            odd: _,
            read,
            has_failed,
        } = self;
        (place, replica, deadline.map(|(_, why)| why), disk, open, promised, led).hash(state);
        (read, has_failed).hash(state);
        pending.len().hash(state);
        pending.iter().for_each(|(_, write)| write.hash(state));
        asked.len().hash(state);
        asked.iter().for_each(|(slot, (_, is_fetch))| (slot, is_fetch).hash(state));
    }
}

impl Node {
    /// A node on its initial directory.
    pub(crate) fn new(
        place: u8,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<Node, String> {
        let disk = Disk::initial(place.into(), cluster.scenario.start, batches);
        Node::start(place, disk, None, Epoch(0), cluster, batches, deeds)
    }

    /// The node after a crash that left this directory.
    pub(crate) fn restart(
        &self,
        disk: Disk,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<Node, String> {
        let me = cluster.configs[usize::from(self.place)].node;
        let led = disk.election.iter().filter(|state| state.leader == Some(me));
        let led = led.map(|state| state.epoch).fold(self.led, Epoch::max);
        Node::start(self.place, disk, self.promised, led, cluster, batches, deeds)
    }

    fn start(
        place: u8,
        disk: Disk,
        promised: Option<(Epoch, ReplicaKey)>,
        led: Epoch,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<Node, String> {
        let config = cluster.configs[usize::from(place)].clone();
        let recovered = disk.recovered(cluster.bootstrap.clone(), batches);
        let mut output = Output::default();
        let now = Instant::default();
        let start = || Replica::start(config, recovered, now, &mut output);
        let replica = guarded(start)?.map_err(|error| format!("does not start: {error}"))?;
        let mut node = Node {
            place,
            replica,
            now,
            deadline: None,
            log: disk.log.clone(),
            disk,
            pending: Vec::new(),
            generation: 0,
            asked: BTreeMap::new(),
            open: Vec::new(),
            role: "",
            epoch: Epoch(0),
            leader: None,
            high_watermark: None,
            committed: Offset::ZERO,
            promised,
            led,
            odd: None,
            read: None,
            has_failed: false,
        };
        node.absorb(output, cluster, batches, deeds)?;
        node.load_last_batch(cluster, batches, deeds)?;
        node.check(cluster, batches)?;
        Ok(node)
    }

    /// Every directory that a crash may leave.
    pub(crate) fn after_crash(&self, batches: &Batches) -> Vec<Disk> {
        let pending: Vec<DiskWrite> = self.pending.iter().map(|(_, write)| write.clone()).collect();
        self.disk.after_crash(&pending, batches)
    }

    pub(crate) fn has_pending_writes(&self) -> bool {
        !self.pending.is_empty() && !self.has_failed
    }

    /// Describes the oldest pending write for a trace.
    pub(crate) fn oldest_pending(&self, batches: &Batches) -> String {
        match self.pending.first() {
            None => String::new(),
            Some((_, DiskWrite::ElectionState(state))) => crate::story::show_election(state),
            Some((_, DiskWrite::Append(id))) => batches.show(*id),
            Some((_, DiskWrite::Truncate(to))) => format!("truncate to {to}"),
            Some((_, DiskWrite::Removed(at))) => format!("removed from the voters at {at:?}"),
            Some((_, write @ (DiskWrite::Retired | DiskWrite::Contradiction(_)))) => {
                format!("{write:?}")
            }
        }
    }

    /// The destinations with a request in flight.
    pub(crate) fn asked(&self) -> impl Iterator<Item = i32> {
        self.asked.keys().copied()
    }

    /// The smallest tag under which no request of this asker is open.
    pub(crate) fn free_tag(&self, asker: u8) -> u8 {
        let is_free = |tag: &u8| !self.open.iter().any(|o| o.asker == asker && o.tag == *tag);
        (0..u8::MAX).find(is_free).expect("few requests are open")
    }

    /// Whether a timeout of the role lies ahead.
    pub(crate) fn has_timeout(&self) -> bool {
        self.deadline.is_some_and(|(_, why)| is_role_timeout(why) || is_passing(why))
    }

    /// Whether a minor deadline, such as a backoff, comes first.
    pub(crate) fn has_tick(&self) -> bool {
        self.deadline.is_some_and(|(_, why)| is_passing(why))
    }

    /// Returns the node's next state and collects its actions. An error is an invariant violation.
    pub(crate) fn react(
        &self,
        happening: &Happening<'_>,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<Node, String> {
        let mut node = self.clone();
        match happening {
            Happening::Request { from, request, is_late } => {
                let tag = node.free_tag(*from);
                let vote = match request {
                    Request::Vote(vote) if !vote.pre_vote => Some((vote.epoch, vote.replica)),
                    _ => None,
                };
                let is_contested =
                    batches.inherited_leader.is_some_and(|(epoch, _)| match request {
                        Request::BeginQuorumEpoch(it) => it.epoch == epoch,
                        Request::EndQuorumEpoch(it) => it.epoch == epoch,
                        _ => false,
                    });
                node.open.push(Open { asker: *from, tag, vote, is_contested });
                let id = RequestId(u64::from(*from) << 8 | u64::from(tag));
                let via = cluster.via.clone();
                let input = match (*request).clone() {
                    Request::Fetch(request) if cluster.scenario.has_streams => {
                        Input::OfferStream { id, via, request }
                    }
                    request => Input::Request { id, via, request },
                };
                node.step(input, cluster, batches, deeds)?;
                // A stale request can legitimately look invalid.
                node.odd = node.odd.filter(|_| !is_late);
            }
            Happening::Acknowledgement(request) => {
                let Request::Fetch(request) = request else { unreachable!("only a Fetch is open") };
                node.step(Input::Acknowledgement(request.clone()), cluster, batches, deeds)?;
            }
            Happening::Answer { slot, answer } => {
                let id = match *slot {
                    PUSH => node.asked.values().find(|it| it.1).map(|(id, _)| *id),
                    LATE_PUSH => Some(CorrelationId(0)),
                    _ => node.asked.remove(slot).map(|(id, _)| id),
                };
                let id = id.ok_or("receives an unexpected response")?;
                let input = match (*answer).clone() {
                    Ok(Response::Fetch(response)) if matches!(*slot, PUSH | LATE_PUSH) => {
                        Input::Push { id, response }
                    }
                    response => Input::Response { id, response },
                };
                node.step(input, cluster, batches, deeds)?;
                // Unlike on a connection, a push can be overtaken here by a later one.
                node.odd.take_if(|odd| *slot == PUSH && odd.contains(LOWER_HIGH_WATERMARK));
            }
            Happening::Durable => {
                let (through, write) = node.pending.remove(0);
                node.disk.apply(&write, batches);
                node.step(Input::Durable { through }, cluster, batches, deeds)?;
            }
            Happening::Tick => {
                let before = deeds.len();
                while deeds.len() == before
                    && let Some((at, why)) = node.deadline
                    && is_passing(why)
                {
                    node.now = node.now.max(at);
                    node.step(Input::Tick, cluster, batches, deeds)?;
                }
            }
            Happening::Timeout => {
                while let Some((at, why)) = node.deadline
                    && (is_role_timeout(why) || is_passing(why))
                {
                    node.now = node.now.max(at);
                    node.step(Input::Tick, cluster, batches, deeds)?;
                    // A voter's wait for its turn to campaign is part of the fetch timeout.
                    let view = node.replica.describe(node.now);
                    let awaits_turn = why == Timeout::Fetch && view.role == "follower";
                    let is_next = |(_, why)| why == Timeout::Fetch;
                    if is_role_timeout(why) && !(awaits_turn && node.deadline.is_some_and(is_next))
                    {
                        break;
                    }
                }
            }
            Happening::Change(request) => {
                let (via, request) = (cluster.via.clone(), request.clone());
                node.step(Input::Request { id: TOOL, via, request }, cluster, batches, deeds)?;
            }
            Happening::Propose(number) => {
                let records = vec![Bytes::from(format!("p{number}"))];
                let id = ProposalId(u64::from(*number));
                let epoch = node.epoch;
                node.step(Input::Propose { id, epoch, records }, cluster, batches, deeds)?;
                while let Some((at, Timeout::Linger)) = node.deadline {
                    node.now = node.now.max(at);
                    node.step(Input::Tick, cluster, batches, deeds)?;
                }
            }
        }
        node.check(cluster, batches)?;
        Ok(node)
    }

    /// Supplies the batch that the replica compares with its leader's, if it needs one.
    fn load_last_batch(
        &mut self,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<(), String> {
        let Some(offset) = self.replica.batch_to_compare() else { return Ok(()) };
        let batch = self.log.iter().map(|id| batches.get(*id)).find(|batch| offset < batch.end);
        let batch = batch.ok_or_else(|| format!("compares {offset}, which is not in its log"))?;
        self.step(Input::LastBatch(Some(batch.bytes.clone())), cluster, batches, deeds).map(drop)
    }

    fn step(
        &mut self,
        input: Input,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<Reply, String> {
        if matches!(
            input,
            Input::Response { response: Ok(Response::Fetch(_)), .. } | Input::Push { .. }
        ) {
            self.load_last_batch(cluster, batches, deeds)?;
        }
        let mut output = Output { deadline: self.deadline, ..Output::default() };
        let before: Vec<Guard> = self.replica.guards().collect();
        let mut reach = cluster.reach.borrow_mut();
        reach.guards.extend(&before);
        let step = |input| self.replica.step(self.now, input, &mut output);
        let reply = guarded(|| reach.count(input, step))?;
        for guard in before {
            self.check_guard(guard, &output)?;
        }
        self.absorb(output, cluster, batches, deeds)?;
        Ok(reply)
    }

    /// Does what a driver does with the output of a step.
    fn absorb(
        &mut self,
        output: Output,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<(), String> {
        self.deadline = output.deadline;
        self.disk.loss = self.replica.guards().find_map(|guard| match guard {
            Guard::Repair(loss) => Some(loss),
            _ => None,
        });
        if self.disk.loss.is_none() {
            self.disk.undamaged_log.clear();
        }
        // The log start never moves here, so no replica needs a snapshot.
        if let Some(write) = output.snapshot_writes.first() {
            return Err(format!("receives a snapshot that does not exist: {write:?}"));
        }
        for (id, write) in output.writes {
            self.submit(id, write, batches)?;
        }
        for event in output.events {
            match event {
                Event::HighWatermark(offset) if offset <= self.committed => {
                    return Err(format!(
                        "moves its high watermark from {} to {offset}",
                        self.committed
                    ));
                }
                Event::HighWatermark(offset) => self.committed = offset,
                Event::Truncated { generation, .. } => self.generation = generation,
                Event::IntegrityFault(_)
                    if cluster.scenario.has(|event| event == Injection::Contradict) => {}
                Event::IntegrityFault(fault) => {
                    return Err(format!("reports lost committed data: {fault}"));
                }
                // The leader rightly warns that a damaged voter's offset has gone back.
                Event::Refused { what, .. }
                    if what.contains(LATE_FETCH)
                        && cluster.scenario.has(|it| {
                            matches!(it, Injection::Damage(Loss::Records) | Injection::Reopen)
                        }) => {}
                // The inherited epoch can really have two leaders.
                Event::Refused { .. }
                    if batches.inherited_leader.is_some_and(|(epoch, _)| epoch == self.epoch) => {}
                Event::Refused { peer, what } => {
                    self.odd =
                        Some(format!("rejects a message from a correct peer ({peer:?}): {what}"));
                }
                // A proposal waits during a transfer, and is rejected when the leader resigns.
                Event::NotAppended { reason: NotAppended::NotLeader { .. }, .. }
                    if cluster.scenario.has(|it| matches!(it, Injection::TransferTo(_))) => {}
                Event::NotAppended { id, reason } => {
                    return Err(format!("a leader does not append {id:?}: {reason:?}"));
                }
                Event::Installed { id, .. } | Event::LogStart(id) => {
                    return Err(format!("starts its log at {id}, where no snapshot exists"));
                }
                Event::Leader { .. } | Event::Appended { .. } | Event::Role { .. } => {}
                Event::Round(_) | Event::ShutDown => {}
            }
        }
        self.forget(cluster, deeds)?;
        for message in output.messages {
            match message {
                Message::Acknowledgement { to, request, .. } => {
                    let request = Request::Fetch(request);
                    self.check_request(&request, true, cluster, batches)?;
                    let to = u8::try_from(node_at(&to.endpoint)).expect("few nodes");
                    deeds.push(Deed::Ask { slot: ACKNOWLEDGEMENT, to, request });
                }
                Message::Request { to, id, request } => {
                    let overlaps = matches!(request, Request::BeginQuorumEpoch(_))
                        && self.asked.get(&to.id.0).is_some_and(|it| self.replica.awaits(it.0));
                    let slot = to.id.0 + if overlaps { SECOND_ROUND } else { 0 };
                    // A request may leave and be forgotten in one step, by a change of the role.
                    if self.asked.remove(&slot).is_some() {
                        deeds.push(Deed::Forget { slot });
                    }
                    self.check_request(&request, false, cluster, batches)?;
                    let is_fetch =
                        matches!(&request, Request::Fetch(it) if it.offset != PROBE_OFFSET);
                    self.asked.insert(slot, (id, is_fetch));
                    let node = u8::try_from(node_at(&to.endpoint)).expect("few nodes");
                    deeds.push(Deed::Ask { slot, to: node, request });
                }
                // Nobody does anything about it.
                Message::Response { id: TOOL, .. } => {}
                Message::Response { id, response } => {
                    deeds.push(self.reply(id, response, false, batches)?);
                }
                Message::Push { id, response } => {
                    deeds.push(self.reply(id, Response::Fetch(response), true, batches)?);
                }
            }
        }
        self.forget(cluster, deeds)
    }

    fn reply(
        &mut self,
        id: RequestId,
        response: Response<LogRange>,
        is_push: bool,
        batches: &Batches,
    ) -> Result<Deed, String> {
        let (asker, tag) = (u8::try_from(id.0 >> 8), u8::try_from(id.0 & 0xff));
        let (Ok(to), Ok(tag)) = (asker, tag) else {
            return Err(format!("responds to the unknown request {id:?}"));
        };
        let place = self.open.iter().position(|open| open.asker == to && open.tag == tag);
        let Some(place) = place else {
            return Err(format!("responds twice to a request from node {to}"));
        };
        let open = if is_push { self.open[place].clone() } else { self.open.remove(place) };
        self.check_response(&open, &response)?;
        let answer = self.filled(response, batches);
        Ok(Deed::Reply { to, tag, answer, is_push })
    }

    fn submit(&mut self, id: WriteId, write: Write, batches: &mut Batches) -> Result<(), String> {
        let end = batches.end(&self.log);
        let write = match write {
            Write::ElectionState(state) => DiskWrite::ElectionState(state),
            Write::Removed(at) => DiskWrite::Removed(at),
            Write::Retired => DiskWrite::Retired,
            Write::Contradiction(contradiction) => DiskWrite::Contradiction(contradiction),
            Write::Append(batch) => {
                if batch.base != end {
                    return Err(format!("appends at {} to a log that ends at {end}", batch.base));
                }
                DiskWrite::Append(batches.intern(batch))
            }
            Write::Truncate { to } => {
                if to < self.committed {
                    let committed = self.committed;
                    return Err(format!(
                        "truncates its log to {to}, below its high watermark {committed}"
                    ));
                }
                if batches.below(&self.log, to).is_none() {
                    return Err(format!("truncates inside a batch, at {to}"));
                }
                DiskWrite::Truncate(to)
            }
            Write::Install { id } | Write::MoveStart { to: id } => {
                return Err(format!("starts its log at {id}, where no snapshot exists"));
            }
        };
        // Readers see writes at once.
        let mut view = Disk { log: std::mem::take(&mut self.log), ..Disk::default() };
        view.apply(&write, batches);
        self.log = view.log;
        self.pending.push((id, write));
        Ok(())
    }

    /// Drops abandoned requests, and checks that a late result has no effect.
    fn forget(&mut self, cluster: &Cluster, deeds: &mut Vec<Deed>) -> Result<(), String> {
        let forgotten: Vec<(i32, CorrelationId)> = self
            .asked
            .iter()
            .filter(|(_, (id, _))| !self.replica.awaits(*id))
            .map(|(slot, (id, _))| (*slot, *id))
            .collect();
        for (slot, id) in forgotten {
            self.asked.remove(&slot);
            deeds.push(Deed::Forget { slot });
            let mut replica = self.replica.clone();
            let mut output = Output::default();
            let input = Input::Response { id, response: Err(Unreachable::Reset) };
            guarded(|| replica.step(self.now, input, &mut output))?;
            // A replica that finds no server ready draws a random number in each step. The hash
            // omits that. Only the faults of a scenario lead there.
            let has_faults = self.disk.loss.is_some() || !cluster.scenario.script.is_empty();
            let is_same = replica == self.replica
                || has_faults && fingerprint(&replica) == fingerprint(&self.replica);
            if !is_same || !output.writes.is_empty() || !output.messages.is_empty() {
                return Err("reacts to the response to an abandoned request".into());
            }
        }
        Ok(())
    }

    /// Attaches the records to a response.
    fn filled(&self, response: Response<LogRange>, batches: &Batches) -> Answer {
        Ok(match response {
            Response::Vote(answer) => Response::Vote(answer),
            Response::BeginQuorumEpoch(answer) => Response::BeginQuorumEpoch(answer),
            Response::EndQuorumEpoch(answer) => Response::EndQuorumEpoch(answer),
            Response::UpdateVoter(answer) => Response::UpdateVoter(answer),
            Response::AddVoter(outcome) => Response::AddVoter(outcome),
            Response::RemoveVoter(outcome) => Response::RemoveVoter(outcome),
            Response::ApiVersions(levels) => Response::ApiVersions(levels),
            Response::Fetch(fetch) => {
                let FetchResponse { mut error, current, mut high_watermark, log_start, outcome } =
                    fetch;
                let outcome = match outcome {
                    FetchOutcome::Diverging(at) => FetchOutcome::Diverging(at),
                    FetchOutcome::Snapshot(at) => FetchOutcome::Snapshot(at),
                    FetchOutcome::Records(range) => {
                        let mut received = Received::default();
                        if range.generation == self.generation {
                            let log = self.log.iter().map(|id| batches.get(*id));
                            let within =
                                log.filter(|batch| range.from < batch.end && batch.end <= range.to);
                            received.batches = within.cloned().collect();
                        } else {
                            error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
                            high_watermark = None;
                        }
                        FetchOutcome::Records(received)
                    }
                };
                Response::Fetch(FetchResponse {
                    error,
                    current,
                    high_watermark,
                    log_start,
                    outcome,
                })
            }
            Response::TopLevel(error) => return Err(Unreachable::TopLevel(error)),
            other => return Err(unexpected(&other)),
        })
    }
}

/// Tools' requests are not part of an exploration.
fn unexpected(_: &Response<LogRange>) -> Unreachable {
    Unreachable::Malformed
}

/// Whether a deadline is a role timeout, which counts towards the bound.
fn is_role_timeout(why: Timeout) -> bool {
    matches!(why, Timeout::Election | Timeout::Fetch | Timeout::CheckQuorum | Timeout::StuckWrite)
}

/// Whether a deadline is a recurring minor one. All other deadlines are effectively infinite.
fn is_passing(why: Timeout) -> bool {
    matches!(why, Timeout::Linger | Timeout::BeginQuorumEpoch | Timeout::Backoff)
}

/// Runs the core, and converts a panic into a violation.
fn guarded<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    IN_THE_CORE.set(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IN_THE_CORE.set(false);
    result.map_err(|payload| {
        let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| payload.downcast_ref::<String>().cloned());
        format!("panics: {}", text.unwrap_or_default())
    })
}
