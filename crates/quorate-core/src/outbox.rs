//! Holds each message until the writes that it depends on are durable, and tracks requests.
//!
//! What must be durable first, and where that is enforced:
//!
//! | Output | Waits for | Where |
//! |---|---|---|
//! | Any message with an epoch | The election state | [`Outbox::respond`], [`Outbox::request`] |
//! | A Fetch request | All writes so far, since it acknowledges the log | `Outbox::request` |
//! | An acknowledgement in a stream | Nothing: it names the durable end | `stream/follower.rs` |
//! | Records in a Fetch response | The election state, **not** the log | `Outbox::respond` |
//! | The leader's own count towards the high watermark | Its log | `Log::durable_end` |
//!
//! Each destination has at most one request in flight (KIP-595). At most one Fetch or FetchSnapshot
//! is in flight overall, because two responses could append the same offsets twice. Only the
//! rounds of `read.rs` can overlap, and the outbox then tracks the latest.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use crate::ids::{Instant, NodeId};
use crate::io::{CorrelationId, Destination, Message, Output, RequestId, Timeout, Write, WriteId};
use crate::message::{FetchResponse, LogRange, Request, Response};
use crate::repair::PROBE_OFFSET;
use crate::stream::Acknowledged;

/// The current time and the accumulated output of one `Replica::step`.
pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) output: &'a mut Output,
    /// The index in `output.writes` of this step's election state write, if any.
    pub(crate) election_write: Option<usize>,
}

impl Context<'_> {
    pub(crate) fn new(now: Instant, output: &mut Output) -> Context<'_> {
        Context { now, output, election_write: None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Outbox {
    last_write: WriteId,
    last_election: WriteId,
    durable: WriteId,
    /// Writes that are not durable yet, each with the time at which it was issued.
    unfinished: VecDeque<(WriteId, Instant)>,
    /// Messages with the write that they wait for, in the order of the writes.
    held: VecDeque<(WriteId, Message)>,
    last_correlation: u64,
    slots: BTreeMap<NodeId, Slot>,
    /// The moving average of the write latency.
    write_time: Duration,
    /// The shortest round trip time measured in the current role, if any.
    min_round_trip: Option<Duration>,
    /// The round trip estimate from the previous role, used until `min_round_trip` is known.
    previous_round_trip: Duration,
}

/// The state of a destination. One that has no entry is ready.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Slot {
    /// A request is pending. Its timeout starts at `sent`, which is `None` while it is held.
    Awaiting {
        id: CorrelationId,
        kind: RequestKind,
        timeout: Duration,
        sent: Option<Instant>,
        /// Set once a push has arrived. `sent` is then the time of the last push.
        stream: Option<Acknowledged>,
    },
    BackingOff {
        until: Instant,
    },
    /// The destination is healthy, but the next request is delayed for throttling.
    Pausing {
        until: Instant,
    },
}

/// A request that has received its response or has failed.
pub(crate) struct Completed {
    pub(crate) by: NodeId,
    pub(crate) kind: RequestKind,
    /// When the request was sent. `None` if it was still held for a write.
    pub(crate) sent: Option<Instant>,
    pub(crate) stream: Option<Acknowledged>,
}

/// The kind of an outgoing request, which selects the handler for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RequestKind {
    Vote,
    BeginQuorumEpoch,
    EndQuorumEpoch,
    Fetch,
    /// A Fetch that was sent before a snapshot replaced the log.
    StaleFetch,
    FetchSnapshot,
    ApiVersions,
    UpdateVoter,
    RepairProbe,
    IdentityProbe,
    /// See `retired.rs`.
    LogCheck,
    /// AddRaftVoter or RemoveRaftVoter, sent to auto-join.
    Join,
}

impl RequestKind {
    /// Whether this is a Fetch or FetchSnapshot, of which only one may be in flight.
    pub(crate) fn is_fetch(self) -> bool {
        matches!(self, RequestKind::Fetch | RequestKind::StaleFetch | RequestKind::FetchSnapshot)
    }
}

/// Gives equivalent states the same hash. Write ids are relative to the last durable write.
/// Correlation ids are omitted, because the destination already identifies a request.
impl Hash for Outbox {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Outbox {
            last_write,
            last_election,
            durable,
            unfinished,
            held,
            last_correlation: _,
            slots,
            write_time: _,
            min_round_trip: _,
            previous_round_trip: _,
        } = self;
        let ahead = |write: &WriteId| write.0.saturating_sub(durable.0);
        (ahead(last_write), ahead(last_election), unfinished.len(), held.len()).hash(state);
        for (write, message) in held {
            ahead(write).hash(state);
            match message {
                Message::Request { to, id: _, request } => (to, request).hash(state),
                Message::Response { id, response } => (id, response).hash(state),
                Message::Push { id, response } => (id, "push", response).hash(state),
                Message::Acknowledgement { .. } => unreachable!("it waits for no write"),
            }
        }
        slots.len().hash(state);
        for (to, slot) in slots {
            to.hash(state);
            match slot {
                Slot::Awaiting { id: _, kind, timeout: _, sent, stream } => {
                    (0, kind, sent.is_some(), stream).hash(state)
                }
                Slot::BackingOff { until: _ } => 1.hash(state),
                Slot::Pausing { until: _ } => 2.hash(state),
            }
        }
    }
}

impl Outbox {
    /// An empty outbox that reuses no correlation id.
    pub(crate) fn restarted(&self) -> Outbox {
        Outbox { last_correlation: self.last_correlation, ..Outbox::default() }
    }

    /// See `invariants.rs`.
    pub(crate) fn assert_invariants(&self) {
        assert!(self.last_election <= self.last_write, "the election state is one of the writes");
        assert_eq!(
            self.durable.0 + self.unfinished.len() as u64,
            self.last_write.0,
            "every write is durable or pending"
        );
        let awaited = self.held.iter().map(|(write, _)| *write);
        assert!(awaited.clone().is_sorted(), "held messages leave in the order of their writes");
        assert!(
            awaited.into_iter().all(|write| self.durable < write && write <= self.last_write),
            "a message is held only for a pending write"
        );
        let fetches = self
            .slots
            .values()
            .filter(|slot| matches!(slot, Slot::Awaiting { kind, .. } if kind.is_fetch()));
        assert!(fetches.count() <= 1, "two Fetches could append the same offsets twice");
    }

    pub(crate) fn last_write(&self) -> WriteId {
        self.last_write
    }

    /// Numbers a write and hands it to storage.
    pub(crate) fn write(&mut self, cx: &mut Context<'_>, write: Write) -> WriteId {
        let id = WriteId(self.last_write.0 + 1);
        self.last_write = id;
        if matches!(write, Write::ElectionState(_)) {
            self.last_election = id;
        }
        self.unfinished.push_back((id, cx.now));
        cx.output.writes.push((id, write));
        id
    }

    /// Sends a response once the latest election state, which it may reveal, is durable.
    pub(crate) fn respond(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        response: Response<LogRange>,
    ) {
        self.send_after(cx, self.last_election, Message::Response { id, response });
    }

    /// Sends a push, under the same condition as a [response](Outbox::respond).
    pub(crate) fn push(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        response: FetchResponse<LogRange>,
    ) {
        self.send_after(cx, self.last_election, Message::Push { id, response });
    }

    /// Sends a response that depends on no write, so admin clients get it despite a stuck disk.
    pub(crate) fn respond_now(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        response: Response<LogRange>,
    ) {
        cx.output.messages.push(Message::Response { id, response });
    }

    /// Sends a request to a [ready](Outbox::is_ready) destination, held as the module describes.
    pub(crate) fn request(
        &mut self,
        cx: &mut Context<'_>,
        to: Destination,
        request: Request,
        timeout: Duration,
    ) {
        let (kind, after) = match &request {
            Request::Fetch(fetch) if fetch.offset == PROBE_OFFSET => {
                (RequestKind::RepairProbe, self.last_election)
            }
            Request::Vote(vote) if crate::retired::is_log_check(vote) => {
                (RequestKind::LogCheck, self.last_election)
            }
            Request::Vote(vote) if crate::discovery::is_probe(vote) => {
                (RequestKind::IdentityProbe, self.last_election)
            }
            Request::Vote(_) => (RequestKind::Vote, self.last_election),
            Request::BeginQuorumEpoch(_) => (RequestKind::BeginQuorumEpoch, self.last_election),
            Request::EndQuorumEpoch(_) => (RequestKind::EndQuorumEpoch, self.last_election),
            Request::Fetch(_) => (RequestKind::Fetch, self.last_write),
            // Unlike Fetch, FetchSnapshot acknowledges no records, so it need not wait for the log.
            Request::FetchSnapshot(_) => (RequestKind::FetchSnapshot, self.last_election),
            Request::ApiVersions => (RequestKind::ApiVersions, self.last_election),
            Request::UpdateVoter(_) => (RequestKind::UpdateVoter, self.last_election),
            Request::AddVoter(_) | Request::RemoveVoter(_) => {
                (RequestKind::Join, self.last_election)
            }
            Request::DescribeQuorum
            | Request::DescribeReplica
            | Request::UpdateKRaftVersion(_)
            | Request::AlterQuorum(_) => {
                unreachable!("a replica does not send {request:?}")
            }
        };
        self.last_correlation += 1;
        let id = CorrelationId(self.last_correlation);
        self.slots.insert(to.id, Slot::Awaiting { id, kind, timeout, sent: None, stream: None });
        self.send_after(cx, after, Message::Request { to, id, request });
    }

    pub(crate) fn last_request(&self) -> CorrelationId {
        CorrelationId(self.last_correlation)
    }

    fn send_after(&mut self, cx: &mut Context<'_>, write: WriteId, message: Message) {
        if write <= self.durable {
            self.send(cx, message);
        } else {
            let place = self.held.partition_point(|(held, _)| *held <= write);
            self.held.insert(place, (write, message));
        }
    }

    fn send(&mut self, cx: &mut Context<'_>, message: Message) {
        if let Message::Request { to, .. } = &message
            && let Some(Slot::Awaiting { sent, .. }) = self.slots.get_mut(&to.id)
        {
            *sent = Some(cx.now);
        }
        cx.output.messages.push(message);
    }

    /// Sends the messages that waited for writes up to `through`. `is_sample` means that the report
    /// was not delayed, and so is a valid sample of the write latency.
    pub(crate) fn on_durable(&mut self, cx: &mut Context<'_>, through: WriteId, is_sample: bool) {
        assert!(through <= self.last_write, "{through:?} was never requested");
        self.durable = self.durable.max(through);
        while let Some((id, since)) = self.unfinished.front().copied() {
            if id > through {
                break;
            }
            if is_sample {
                // A moving average over eight writes or so.
                self.write_time = (self.write_time * 7 + cx.now.since(since)) / 8;
            }
            self.unfinished.pop_front();
        }
        while self.held.front().is_some_and(|(id, _)| *id <= through) {
            if let Some((_, message)) = self.held.pop_front() {
                self.send(cx, message);
            }
        }
    }

    /// The moving average of the time from issuing a write until it is reported durable.
    pub(crate) fn write_time(&self) -> Duration {
        self.write_time
    }

    /// Records the round trip time of a response that the peer did not delay on purpose.
    pub(crate) fn note_round_trip(&mut self, time: Duration) {
        self.min_round_trip =
            Some(self.min_round_trip.map_or(time, |min_round_trip| min_round_trip.min(time)));
    }

    /// Estimates the network round trip as the shortest sample, since samples can include waiting.
    pub(crate) fn round_trip(&self) -> Duration {
        self.min_round_trip.unwrap_or(self.previous_round_trip)
    }

    pub(crate) fn holds_messages(&self) -> bool {
        !self.held.is_empty()
    }

    /// When the oldest write that is not durable yet was issued.
    pub(crate) fn oldest_unfinished(&self) -> Option<Instant> {
        self.unfinished.front().map(|(_, since)| *since)
    }

    /// Drops all sent and held requests and all backoffs. A new role must ignore the responses to
    /// the previous role's requests (KIP-595).
    pub(crate) fn forget_requests(&mut self) {
        self.slots.clear();
        self.previous_round_trip = self.round_trip();
        self.min_round_trip = None;
        self.held.retain(|(_, message)| !matches!(message, Message::Request { .. }));
    }

    /// Ignores the response to the request in flight, and frees the destination for a new request.
    pub(crate) fn forget_request(&mut self, to: NodeId) {
        self.slots.remove(&to);
    }

    /// Removes and returns the request with this id, unless it has timed out or was dropped.
    pub(crate) fn take(&mut self, completed: CorrelationId) -> Option<Completed> {
        let completed = self.slots.iter().find_map(|(to, slot)| match slot {
            Slot::Awaiting { id, kind, sent, stream, .. } if *id == completed => {
                Some(Completed { by: *to, kind: *kind, sent: *sent, stream: *stream })
            }
            _ => None,
        })?;
        self.slots.remove(&completed.by);
        Some(completed)
    }

    /// Awaits the next message of a Fetch that was [taken](Outbox::take) for a push.
    pub(crate) fn keep_open(
        &mut self,
        now: Instant,
        (to, id): (NodeId, CorrelationId),
        timeout: Duration,
        stream: Acknowledged,
    ) {
        let (kind, sent, stream) = (RequestKind::Fetch, Some(now), Some(stream));
        self.slots.insert(to, Slot::Awaiting { id, kind, timeout, sent, stream });
    }

    /// The Fetch that this leader keeps open.
    pub(crate) fn stream(&mut self, leader: NodeId) -> Option<(CorrelationId, &mut Acknowledged)> {
        match self.slots.get_mut(&leader)? {
            Slot::Awaiting { id, kind: RequestKind::Fetch, stream, .. } => {
                Some((*id, stream.as_mut()?))
            }
            _ => None,
        }
    }

    pub(crate) fn awaits(&self, id: CorrelationId) -> bool {
        self.slots
            .values()
            .any(|slot| matches!(slot, Slot::Awaiting { id: awaited, .. } if *awaited == id))
    }

    /// Postpones the timeout of a request in flight, and returns its destination.
    pub(crate) fn extend_timeout(&mut self, of: CorrelationId, until: Instant) -> Option<NodeId> {
        self.slots.iter_mut().find_map(|(to, slot)| match slot {
            Slot::Awaiting { id, timeout, sent: Some(sent), .. } if *id == of => {
                *timeout = until.since(*sent).max(*timeout);
                Some(*to)
            }
            _ => None,
        })
    }

    /// Marks any Fetch in flight as stale, so that its response is ignored.
    pub(crate) fn invalidate_fetch(&mut self) {
        for slot in self.slots.values_mut() {
            if let Slot::Awaiting { kind: kind @ RequestKind::Fetch, .. } = slot {
                *kind = RequestKind::StaleFetch;
            }
        }
    }

    pub(crate) fn end_backoff(&mut self, to: NodeId) {
        if self.is_backing_off(to) {
            self.slots.remove(&to);
        }
    }

    pub(crate) fn back_off(&mut self, to: NodeId, until: Instant) {
        self.slots.insert(to, Slot::BackingOff { until });
    }

    pub(crate) fn pause(&mut self, to: NodeId, until: Instant) {
        self.slots.insert(to, Slot::Pausing { until });
    }

    /// Ends a destination's pause, but not a backoff.
    pub(crate) fn end_pause(&mut self, to: NodeId) {
        if matches!(self.slots.get(&to), Some(Slot::Pausing { .. })) {
            self.slots.remove(&to);
        }
    }

    pub(crate) fn is_ready(&self, to: NodeId) -> bool {
        !self.slots.contains_key(&to)
    }

    pub(crate) fn is_backing_off(&self, to: NodeId) -> bool {
        matches!(self.slots.get(&to), Some(Slot::BackingOff { .. }))
    }

    /// Whether a request is pending, other than an identity probe or one from `rpc/own_voter.rs`.
    pub(crate) fn is_awaiting(&self) -> bool {
        let awaited = |(to, slot): (&NodeId, &Slot)| {
            *to != Destination::LEADER
                && matches!(slot, Slot::Awaiting { kind, .. } if *kind != RequestKind::IdentityProbe)
        };
        self.slots.iter().any(awaited)
    }

    pub(crate) fn is_fetching(&self) -> bool {
        self.slots
            .values()
            .any(|slot| matches!(slot, Slot::Awaiting { kind, .. } if kind.is_fetch()))
    }

    /// Ends expired backoffs and pauses, and removes and returns the requests that timed out.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<(NodeId, RequestKind)> {
        let mut timed_out = Vec::new();
        self.slots.retain(|to, slot| match slot {
            Slot::Awaiting { kind, timeout, sent: Some(sent), .. } if *sent + *timeout <= now => {
                timed_out.push((*to, *kind));
                false
            }
            Slot::BackingOff { until } | Slot::Pausing { until } => *until > now,
            Slot::Awaiting { .. } => true,
        });
        timed_out
    }

    /// The earliest time at which a request times out, or a backoff or pause ends.
    pub(crate) fn deadline(&self) -> Option<(Instant, Timeout)> {
        self.slots
            .values()
            .filter_map(|slot| match slot {
                Slot::Awaiting { timeout, sent, .. } => {
                    sent.map(|at| (at + *timeout, Timeout::Request))
                }
                Slot::BackingOff { until } | Slot::Pausing { until } => {
                    Some((*until, Timeout::Backoff))
                }
            })
            .min()
    }
}
