//! What is known of a replica from its outputs alone, and what must hold after every step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::Replica;
use quorate_core::config::{Config, Recovered};
use quorate_core::contradiction::Contradiction;
use quorate_core::ids::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_core::io::{
    Content, CorrelationId, Event, Message, Output, ProposalId, RequestId, Snapshot, SnapshotWrite,
    Timeout, Write, WriteId,
};
use quorate_core::message::{FetchOutcome, LogRange, Request, Response};
use quorate_core::read::MAX_IN_FLIGHT;
use quorate_core::repair::PROBE_OFFSET;
use quorate_rpc::client::{Origin, encode_request};
use quorate_rpc::server::{Decoded, decode_request, encode_response};
use quorate_rpc::{ApiKey, api_of, records};

use crate::rpc::context;

/// A request that left.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) id: CorrelationId,
    pub(super) to: NodeId,
    pub(super) request: Request,
}

/// A request whose response the replica may still await.
#[derive(Debug)]
struct Awaited {
    id: CorrelationId,
    to: NodeId,
    is_fetch: bool,
    /// Whether it is a BeginQuorumEpoch, which a leader also sends to confirm reads.
    is_round: bool,
    /// Whether an overlapping read had asked for a round when it was sent.
    may_overlap: bool,
}

/// Whether a request is the probe of a repair, which fetches and acknowledges nothing.
fn is_probe(request: &Request) -> bool {
    matches!(request, Request::Fetch(it) if it.offset == PROBE_OFFSET && !it.replica.id.is_replica())
}

/// So many are remembered; older ones were forgotten by the replica long since.
const MAX_SENT: usize = 64;

/// A snapshot that storage receives.
#[derive(Debug)]
pub(super) struct Receiving {
    pub(super) id: OffsetAndEpoch,
    size: u64,
    /// So many bytes have come.
    pub(super) position: u64,
}

/// The numbers that inputs are made around.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) epoch: Epoch,
    pub(super) leader: Option<NodeId>,
    voted: Option<ReplicaKey>,
    /// The batches of the log: first offset and epoch of each.
    pub(super) bounds: Vec<(Offset, Epoch)>,
    pub(super) log_start: Offset,
    /// The epoch of the record before it, if a snapshot tells.
    start_epoch: Epoch,
    pub(super) log_end: Offset,
    /// Ascending.
    pub(super) snapshots: Vec<Snapshot>,
    pub(super) receiving: Option<Receiving>,
    /// Snapshots that are complete, and storage has not said whether they are right.
    pub(super) finishing: Vec<OffsetAndEpoch>,
    pub(super) high_watermark: Offset,
    generation: u64,
    pub(super) last_write: WriteId,
    pub(super) durable: WriteId,
    pub(super) failed: bool,
    pub(super) last_request: u64,
    pub(super) last_proposal: u64,
    max_parked: usize,
}

impl Facts {
    pub(super) fn new(config: &Config, found: &Recovered, bounds: Vec<(Offset, Epoch)>) -> Facts {
        let (first, latest) = (found.snapshots.first(), found.snapshots.last());
        let at_start = first.filter(|snapshot| snapshot.id.offset == found.log_start);
        let start_epoch = at_start.map_or(Epoch(0), |snapshot| snapshot.id.epoch);
        let last = found.epochs.last().map_or(start_epoch, |(epoch, _)| *epoch);
        Facts {
            epoch: found.election.as_ref().map_or(Epoch(0), |state| state.epoch).max(last),
            leader: None,
            voted: None,
            bounds,
            log_start: found.log_start,
            start_epoch,
            log_end: found.log_end,
            snapshots: found.snapshots.clone(),
            receiving: None,
            finishing: Vec::new(),
            high_watermark: latest.map_or(Offset::ZERO, |snapshot| snapshot.id.offset),
            generation: 0,
            last_write: WriteId(0),
            durable: WriteId(0),
            failed: false,
            last_request: 0,
            last_proposal: 0,
            max_parked: config.max_parked_fetches,
        }
    }

    pub(super) fn last_epoch(&self) -> Epoch {
        self.bounds.last().map_or(self.start_epoch, |(_, epoch)| *epoch)
    }

    /// One that is not newer than the latest is ignored.
    pub(super) fn add_snapshot(&mut self, snapshot: Snapshot) {
        if self.snapshots.last().is_none_or(|latest| latest.id.offset < snapshot.id.offset) {
            self.snapshots.push(snapshot);
        }
    }
}

#[derive(Debug)]
pub(super) struct Life {
    pub(super) facts: Facts,
    pub(super) deadline: Option<(Instant, Timeout)>,
    pub(super) unanswered: BTreeMap<RequestId, ApiKey>,
    /// Those of them that offered a stream.
    pub(super) offers: BTreeSet<RequestId>,
    /// Proposals whose fate is not known.
    pub(super) proposed: BTreeSet<ProposalId>,
    pub(super) sent: VecDeque<Sent>,
    /// Oldest first.
    awaited: Vec<Awaited>,
    /// An overlapping read has begun, and its round may not have been sent yet.
    pub(super) may_overlap: bool,
    /// The contradiction from before a restart, which the replica stores again.
    pub(super) inherited: Option<Contradiction>,
    /// The epoch that listeners know.
    told: Epoch,
    pub(super) last_correlation: CorrelationId,
}

impl Life {
    pub(super) fn new(facts: Facts, deadline: Option<(Instant, Timeout)>) -> Life {
        Life {
            facts,
            deadline,
            unanswered: BTreeMap::new(),
            offers: BTreeSet::new(),
            proposed: BTreeSet::new(),
            sent: VecDeque::new(),
            awaited: Vec::new(),
            may_overlap: false,
            inherited: None,
            told: Epoch(0),
            last_correlation: CorrelationId(0),
        }
    }

    /// Takes a step's output and checks what must hold of it. `batches` came in with the step.
    pub(super) fn check(
        &mut self,
        replica: &Replica,
        now: Instant,
        output: &mut Output,
        batches: usize,
    ) {
        let proposed = self.proposed.len();
        let waiting = self.unanswered.len();
        let peers = replica.voters().len() + 8;
        let Output { writes, snapshot_writes, messages, events, deadline } = std::mem::take(output);
        assert!(writes.len() <= batches + 8, "{} writes in a step", writes.len());
        assert!(messages.len() <= waiting + 2 * peers, "{} messages in a step", messages.len());
        assert!(events.len() <= 2 * proposed + batches + 32, "{} events in a step", events.len());
        let mut writes = writes.into_iter().peekable();
        while let Some((id, write)) = writes.next() {
            assert_eq!(id, WriteId(self.facts.last_write.0 + 1), "writes are numbered in order");
            self.facts.last_write = id;
            self.on_write(write, writes.peek().map(|(_, next)| next));
        }
        assert!(snapshot_writes.len() <= 5, "{snapshot_writes:?} in a step");
        for write in snapshot_writes {
            self.on_snapshot_write(write);
        }
        for event in events {
            self.on_event(event);
        }
        for message in messages {
            match message {
                Message::Acknowledgement { id, request, .. } => {
                    assert!(replica.awaits(id), "acknowledges outside a stream");
                    assert_eq!(replica.guards().next(), None, "acknowledges under a guard");
                    self.on_request(replica, &Request::Fetch(request));
                }
                Message::Request { to, id, request } => {
                    assert!(id > self.last_correlation || !self.is_known(id), "{id:?} twice");
                    self.last_correlation = self.last_correlation.max(id);
                    self.on_request(replica, &request);
                    let is_fetch = matches!(request, Request::Fetch(_) | Request::FetchSnapshot(_))
                        && !is_probe(&request);
                    let is_round = matches!(request, Request::BeginQuorumEpoch(_));
                    let may_overlap = self.may_overlap;
                    self.awaited.push(Awaited { id, to: to.id, is_fetch, is_round, may_overlap });
                    self.sent.push_back(Sent { id, to: to.id, request });
                    if self.sent.len() > MAX_SENT {
                        self.sent.pop_front();
                    }
                }
                Message::Response { id, response } => {
                    self.offers.remove(&id);
                    let api = self.unanswered.remove(&id).expect("asked, and not answered before");
                    self.on_response(api, &response);
                }
                Message::Push { id, response } => {
                    assert!(self.offers.contains(&id), "a push without an open Fetch");
                    self.on_response(ApiKey::Fetch, &Response::Fetch(response));
                }
            }
        }
        // The round leaves in the step of the read, unless it waits for a write.
        if self.facts.durable == self.facts.last_write {
            self.may_overlap = false;
        }
        self.deadline = deadline;
        self.check_state(replica, now);
    }

    fn is_known(&self, id: CorrelationId) -> bool {
        self.awaited.iter().any(|request| request.id == id)
    }

    fn check_state(&mut self, replica: &Replica, now: Instant) {
        assert_eq!(replica.log_end(), self.facts.log_end, "the log as its writes make it");
        assert!(replica.durable_end() <= replica.log_end());
        if let Some((at, why)) = self.deadline {
            assert!(at > now || why == Timeout::Linger, "{why:?} was due and is not done");
        }
        self.awaited.retain(|request| replica.awaits(request.id));
        self.check_requests_in_flight();
        if self.facts.durable == self.facts.last_write {
            // Besides the parked Fetches, one voter change and one new target can wait for a commit.
            let waiting = &self.unanswered;
            let parked = waiting.values().filter(|api| **api == ApiKey::Fetch).count();
            let streams = self.offers.len().min(replica.voters().len());
            let is_bounded =
                parked <= self.facts.max_parked + streams && waiting.len() - parked <= 2;
            assert!(is_bounded, "{waiting:?} wait, and for no write");
        }
    }

    /// A peer has one request in flight. Only the round of an overlapping read can follow earlier
    /// rounds (`docs/protocol/reads.md`).
    fn check_requests_in_flight(&self) {
        let fetches = self.awaited.iter().filter(|request| request.is_fetch).count();
        assert!(fetches <= 1, "{fetches} Fetches at once");
        let mut by_peer: BTreeMap<NodeId, Vec<&Awaited>> = BTreeMap::new();
        for request in &self.awaited {
            by_peer.entry(request.to).or_default().push(request);
        }
        for requests in by_peer.values().filter(|requests| requests.len() > 1) {
            let are_rounds = requests.iter().all(|request| request.is_round);
            let were_requested = requests[1..].iter().all(|request| request.may_overlap);
            assert!(are_rounds && were_requested, "one request at a time to each: {requests:?}");
            assert!(requests.len() <= MAX_IN_FLIGHT, "{} rounds in flight", requests.len());
        }
    }

    fn on_epoch(&mut self, epoch: Epoch) {
        assert!(epoch >= self.facts.epoch, "epoch {epoch} after {}", self.facts.epoch);
        if epoch > self.facts.epoch {
            (self.facts.epoch, self.facts.leader, self.facts.voted) = (epoch, None, None);
        }
    }

    fn on_write(&mut self, write: Write, next: Option<&Write>) {
        let facts = &mut self.facts;
        match write {
            Write::ElectionState(state) => {
                self.on_epoch(state.epoch);
                let Facts { voted, leader, .. } = &mut self.facts;
                if state.voted.is_some() {
                    assert!(
                        voted.is_none() || *voted == state.voted,
                        "voted for {voted:?} and {:?}",
                        state.voted
                    );
                    *voted = state.voted;
                }
                if state.leader.is_some() {
                    assert!(
                        leader.is_none() || *leader == state.leader,
                        "leader {leader:?} and {:?} of {}",
                        state.leader,
                        state.epoch
                    );
                    *leader = state.leader;
                }
            }
            Write::Append(batch) => {
                assert_eq!(batch.base, facts.log_end, "a batch at the log end");
                assert!(batch.end > batch.base && batch.epoch >= facts.last_epoch(), "{batch:?}");
                assert!(batch.epoch <= facts.epoch, "{batch:?} in epoch {}", facts.epoch);
                // It checks lengths and counts of what the core makes.
                let bytes = records::encode(&batch, 1).expect("the driver can encode it");
                assert_eq!(bytes.len(), batch.encoded_len);
                if !matches!(batch.content, Content::Encoded(_)) {
                    let checked = records::check(bytes);
                    assert_eq!((checked.batches.len(), checked.rejected), (1, None), "{batch:?}");
                }
                facts.bounds.push((batch.base, batch.epoch));
                facts.log_end = batch.end;
            }
            Write::Removed(at) => {
                // A removal that a snapshot reveals is stored before the snapshot is installed.
                let end = match next {
                    Some(Write::Install { id }) => id.offset,
                    _ => facts.log_end,
                };
                assert!(at.is_none_or(|at| at < end), "removed at {at:?}")
            }
            Write::Retired | Write::Contradiction(None) => {}
            Write::Contradiction(Some(stored)) if self.inherited == Some(stored) => {}
            Write::Contradiction(Some(stored)) => {
                let log_end = OffsetAndEpoch::new(facts.log_end, facts.last_epoch());
                assert_eq!(stored.log_end, log_end, "a later log end would void it");
            }
            Write::Truncate { to } => {
                assert!(to < facts.log_end && to >= facts.high_watermark, "truncation to {to}");
                let is_bound =
                    to == facts.log_start || facts.bounds.iter().any(|(base, _)| *base == to);
                assert!(is_bound, "truncation to {to} cuts a batch in two");
                facts.bounds.retain(|(base, _)| *base < to);
                facts.log_end = to;
                facts.generation += 1;
            }
            Write::Install { id } => {
                let end = OffsetAndEpoch::new(facts.log_end, facts.last_epoch());
                assert!(id > end && id.offset > facts.high_watermark, "{id} for a log to {end}");
                facts.bounds.clear();
                (facts.log_start, facts.log_end, facts.start_epoch) =
                    (id.offset, id.offset, id.epoch);
                facts.snapshots = vec![Snapshot { id, size: 100 }];
                facts.generation += 1;
            }
            Write::MoveStart { to } => {
                assert!(facts.snapshots.iter().any(|snapshot| snapshot.id == to), "no {to}");
                assert!(facts.log_start < to.offset && to.offset <= facts.high_watermark);
                facts.bounds.retain(|(base, _)| *base >= to.offset);
                (facts.log_start, facts.start_epoch) = (to.offset, to.epoch);
                facts.snapshots.retain(|snapshot| snapshot.id.offset >= to.offset);
            }
        }
    }

    fn on_snapshot_write(&mut self, write: SnapshotWrite) {
        let facts = &mut self.facts;
        match write {
            SnapshotWrite::Begin { id, size } => {
                assert!(size > 0 && id.offset > facts.high_watermark, "{size} bytes of {id}");
                facts.receiving = Some(Receiving { id, size, position: 0 });
            }
            SnapshotWrite::Append { id, position, bytes } => {
                let receiving = facts.receiving.as_mut().expect("it has begun");
                assert_eq!((id, position), (receiving.id, receiving.position), "the next slice");
                receiving.position += u64::try_from(bytes.len()).expect("short slices");
                assert!(!bytes.is_empty() && receiving.position <= receiving.size);
            }
            SnapshotWrite::Finish { id } => {
                let receiving = facts.receiving.take().expect("it has begun");
                assert_eq!((id, receiving.position), (receiving.id, receiving.size), "all of it");
                facts.finishing.push(id);
            }
            SnapshotWrite::Abandon { id } => {
                facts.receiving.take_if(|receiving| receiving.id == id);
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::HighWatermark(offset) => {
                let known = self.facts.high_watermark;
                assert!(offset > known, "high watermark {offset} after {known}");
                assert!(offset <= self.facts.log_end, "high watermark {offset}");
                self.facts.high_watermark = offset;
            }
            Event::Leader { epoch, leader: _ } | Event::Role { epoch, .. } => {
                let known = self.told;
                assert!(known <= epoch && epoch <= self.facts.epoch, "{epoch} told after {known}");
                self.told = epoch;
            }
            Event::Appended { id, base, end, epoch } => {
                assert!(self.proposed.remove(&id), "{id:?} has its outcome");
                assert!(base < end && end <= self.facts.log_end && epoch == self.facts.epoch);
            }
            Event::NotAppended { id, .. } => {
                assert!(self.proposed.remove(&id), "{id:?} has its outcome");
            }
            Event::Truncated { to, generation } => {
                assert!(to >= self.facts.high_watermark);
                assert_eq!(generation, self.facts.generation);
            }
            Event::Installed { id, generation } => {
                assert_eq!((id.offset, generation), (self.facts.log_end, self.facts.generation));
                self.facts.high_watermark = id.offset;
            }
            Event::LogStart(to) => assert_eq!(to.offset, self.facts.log_start),
            Event::IntegrityFault(_)
            | Event::Round(_)
            | Event::Refused { .. }
            | Event::ShutDown => {}
        }
    }

    fn on_request(&self, replica: &Replica, request: &Request) {
        let epoch = match request {
            Request::Vote(request) => request.epoch,
            Request::BeginQuorumEpoch(request) => request.epoch,
            Request::EndQuorumEpoch(request) => request.epoch,
            Request::Fetch(probe) if is_probe(request) => probe.epoch,
            Request::Fetch(request) => {
                assert!(request.offset <= replica.durable_end(), "it acknowledges {request:?}");
                request.epoch
            }
            Request::FetchSnapshot(request) => {
                assert!(request.position >= 0 && request.max_bytes >= 0, "{request:?}");
                request.epoch
            }
            Request::UpdateVoter(request) => request.epoch,
            Request::AddVoter(_) | Request::RemoveVoter(_) => self.facts.epoch,
            // The edge answers it by itself.
            Request::ApiVersions => return,
            other => panic!("a replica does not send {other:?}"),
        };
        assert!(epoch <= self.facts.epoch, "{request:?} in epoch {}", self.facts.epoch);
        let version = *api_of(request).versions().end();
        let origin = Origin { client_id: "fuzz", cluster_id: "QuorateGoldenClusterAA" };
        let slices = encode_request(request, version, 1, &origin).expect("it can be sent");
        let decoded = decode_request(slices.concat().split_off(4).into(), &context());
        assert!(
            matches!(&decoded, Ok(Decoded::Request(same, _)) if same == request),
            "{decoded:?}"
        );
    }

    fn on_response(&self, api: ApiKey, response: &Response<LogRange>) {
        let request = match api {
            ApiKey::DescribeQuorum => Request::DescribeQuorum,
            ApiKey::DescribeReplica => Request::DescribeReplica,
            api => crate::rpc::example(api),
        };
        let origin = Origin { client_id: "fuzz", cluster_id: "QuorateGoldenClusterAA" };
        let version = *api.versions().end();
        let asked = encode_request(&request, version, 1, &origin).expect("it can be sent");
        let asked = decode_request(asked.concat().split_off(4).into(), &context());
        let Ok(Decoded::Request(_, format)) = asked else { panic!("our own request: {asked:?}") };
        // It fails too if the answer is one to another request.
        encode_response(format, response, vec![], &context(), 1).expect("it can be answered");
        if let Response::Fetch(fetch) = response {
            assert!(fetch.current.epoch <= self.facts.epoch);
            if let FetchOutcome::Records(range) = &fetch.outcome {
                assert!(range.from == range.to || range.from < range.to && range.from.0 >= 0);
                assert!(range.generation <= self.facts.generation);
                let is_current = range.generation == self.facts.generation;
                assert!(range.from == range.to || !is_current || range.to <= self.facts.log_end);
            }
        }
    }
}
