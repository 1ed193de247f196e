//! The operations available to a service while it handles an event.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use quorate_core::message::KRaftVersion;
use quorate_core::{Instant, NodeId, Offset};
use quorate_wire::EncodeError;
use quorate_wire::message::Request;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::writer::Writer;
use super::{CallId, Features, HostConfig, ReplyId, ServiceAction, ServiceRequest, Ticket};

/// The size of a record batch header.
const BATCH_OVERHEAD: usize = 61;

/// The reason why nothing was appended. The service must leave its state unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// This node does not lead, or the service has resigned.
    #[error("this node is not the leader")]
    NotLeader,
    /// There are no records, or one of them has no bytes.
    #[error("an append needs at least one record, and a record at least one byte")]
    Empty,
    /// The records do not fit into one batch.
    #[error("records of {bytes} bytes exceed the batch limit of {limit} bytes")]
    TooLarge {
        /// The size of the records, with [`Context::RECORD_OVERHEAD`] for each.
        bytes: usize,
        /// [`Context::max_append_bytes`].
        limit: usize,
    },
}

/// The part of the host that outlives an event and that a [`Context`] changes.
pub(super) struct State {
    pub(super) writer: Option<Writer>,
    pub(super) actions: Vec<ServiceAction>,
    pub(super) kraft_version: KRaftVersion,
    pub(super) voters: Vec<NodeId>,
    pub(super) failover_timeout_at: Instant,
    /// The rest of this round's budget, or `None` once that is exceeded.
    pub(super) budget: Cell<Option<usize>>,
    config: HostConfig,
    random: Xoshiro256PlusPlus,
    last_id: u64,
}

impl State {
    pub(super) fn new(config: HostConfig) -> State {
        State {
            writer: None,
            actions: Vec::new(),
            kraft_version: KRaftVersion(0),
            voters: Vec::new(),
            failover_timeout_at: Instant::default(),
            budget: Cell::new(None),
            random: Xoshiro256PlusPlus::from_seed(config.seed),
            config,
            last_id: 0,
        }
    }

    pub(super) fn capacity(&self) -> usize {
        let used = self.writer.as_ref().map_or(0, |writer| writer.bytes);
        self.config.max_uncommitted_bytes.max(1).saturating_sub(used)
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.budget.get().is_none()
    }

    pub(super) fn stop_leading(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.abandon(&mut self.actions);
        }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

/// A service's access to the clock, the log and its clients. No method blocks.
pub struct Context<'a> {
    pub(super) now: Instant,
    pub(super) state: &'a mut State,
}

impl Context<'_> {
    /// An upper bound of the bytes that a batch adds to each record.
    pub const RECORD_OVERHEAD: usize = 19;

    /// The node's monotonic time at the start of this event.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The time in milliseconds since 1970, for timestamps in records. It can move backwards.
    pub fn wall_ms(&self) -> i64 {
        match self.state.config.wall_clock {
            Some(clock) => clock(),
            None => self.now.since_start().as_millis().try_into().unwrap_or(i64::MAX),
        }
    }

    /// The time by which the fetch timeout would have replaced the last leader whose host was silent.
    /// It is in the future after an early election. Clients do not notice the loss any sooner.
    pub fn failover_timeout_at(&self) -> Instant {
        self.state.failover_timeout_at
    }

    /// Returns a random number. It is not suitable for secrets.
    pub fn random(&mut self) -> u64 {
        self.state.random.next_u64()
    }

    /// The `kraft.version` level in this node's log, as of the last request or response.
    pub fn kraft_version(&self) -> KRaftVersion {
        self.state.kraft_version
    }

    /// The ids of the latest voter set, committed or not, as of the last request or response.
    pub fn voters(&self) -> &[NodeId] {
        &self.state.voters
    }

    /// A lower bound of the offset of the next record, or `None` unless the service leads.
    ///
    /// It is above the offset of every committed data record of earlier epochs, and grows with
    /// each appended record. The true offset can be higher, because control records overtake
    /// appends. [`ServiceEvent::Appended`](super::ServiceEvent::Appended) reports it.
    pub fn next_offset(&self) -> Option<Offset> {
        self.state.writer.as_ref().map(|writer| writer.next_offset)
    }

    /// The size limit of one append, counting [`Context::RECORD_OVERHEAD`] for each record.
    pub fn max_append_bytes(&self) -> usize {
        self.state.config.max_batch_bytes.saturating_sub(BATCH_OVERHEAD)
    }

    /// The bytes that can be appended before back-pressure starts.
    ///
    /// An append beyond it still succeeds. While it is zero, ticks and requests without priority
    /// wait for commits.
    pub fn append_capacity(&self) -> usize {
        self.state.capacity()
    }

    /// Counts work against the [budget](super::Service::round_budget) of this round.
    pub fn spend(&self, work: usize) {
        self.state.budget.update(|rest| rest?.checked_sub(work));
    }

    /// Whether this round is within its budget, and there is no back-pressure. Otherwise, a priority
    /// request should leave its long work to a tick.
    pub fn may_start_work(&self) -> bool {
        !self.state.is_over_budget() && self.state.capacity() > 0
    }

    /// Appends records in one batch, after all earlier appends of the service.
    ///
    /// # Errors
    /// See [`AppendError`]. An error does not affect the leadership or later appends.
    pub fn append(&mut self, records: Vec<Bytes>) -> Result<Ticket, AppendError> {
        let (limit, ticket) = (self.max_append_bytes(), Ticket(self.state.next_id()));
        let writer = self.state.writer.as_mut().ok_or(AppendError::NotLeader)?;
        if records.is_empty() || records.iter().any(Bytes::is_empty) {
            return Err(AppendError::Empty);
        }
        let bytes = records.iter().map(|record| record.len() + Self::RECORD_OVERHEAD).sum();
        if bytes > limit {
            return Err(AppendError::TooLarge { bytes, limit });
        }
        writer.append(ticket, records.len(), bytes);
        self.state.actions.push(ServiceAction::Append { ticket, epoch: writer.epoch, records });
        Ok(ticket)
    }

    /// Sends a response now. It must not depend on uncommitted state. Encode it with
    /// [`ResponseFormat::encode`](super::ResponseFormat::encode).
    pub fn reply(&mut self, id: ReplyId, response: Bytes) {
        self.state.actions.push(ServiceAction::Reply { id, response: Some(response) });
    }

    /// Sends a response once all appends so far are committed and applied.
    ///
    /// If the service does not lead, or stops leading first, the result of `fallback` is sent
    /// instead; `None` closes the connection. The appends may still be committed in that case.
    pub fn reply_when_committed(
        &mut self,
        id: ReplyId,
        response: Bytes,
        fallback: impl FnOnce() -> Option<Bytes> + Send + 'static,
    ) {
        let Some(writer) = &mut self.state.writer else {
            return self.state.actions.push(ServiceAction::Reply { id, response: fallback() });
        };
        if let Some(response) = writer.hold(id, response, Box::new(fallback)) {
            self.reply(id, response);
        }
    }

    /// Closes the connection of a request instead of responding.
    pub fn close(&mut self, id: ReplyId) {
        self.state.actions.push(ServiceAction::Reply { id, response: None });
    }

    /// Passes a DescribeQuorum, AddRaftVoter, RemoveRaftVoter or UpdateFeatures request to this
    /// node's Raft layer. The response has the correlation id of the request.
    pub fn call_raft(&mut self, request: ServiceRequest) -> CallId {
        let call = CallId(self.state.next_id());
        self.state.actions.push(ServiceAction::CallRaft { call, request });
        call
    }

    /// Sends a request to the current leader, on a connection of its own, without retries.
    ///
    /// # Errors
    /// `version` cannot carry the request.
    pub fn call_leader<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<CallId, EncodeError> {
        let mut body = BytesMut::new();
        request.encode(version, &mut body)?;
        let (call, body) = (CallId(self.state.next_id()), body.freeze());
        self.state.actions.push(ServiceAction::CallLeader { call, api: R::API, version, body });
        Ok(call)
    }

    /// Replaces the features in ApiVersions responses.
    pub fn publish_features(&mut self, features: Features) {
        self.state.actions.push(ServiceAction::PublishFeatures(features));
    }

    /// Gives up the leadership. Held responses get their fallback, and
    /// [`leader_changed`](crate::StateMachine::leader_changed) is called right after this event.
    pub fn resign(&mut self) {
        if let Some(writer) = &self.state.writer {
            self.state.actions.push(ServiceAction::Resign { epoch: writer.epoch });
            self.state.stop_leading();
        }
    }
}
