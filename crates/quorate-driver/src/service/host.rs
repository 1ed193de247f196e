//! The event queue of a service: ordering, priorities and back-pressure.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use quorate_core::message::KRaftVersion;
use quorate_core::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch};
use quorate_rpc::ApiKey;

use super::context::State;
use super::writer::Writer;
use super::{
    CallError, CallId, Context, Features, ReplyId, Service, ServiceEvent, ServiceRequest, Ticket,
};
use crate::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};

/// The limits and the random seed of a [`ServiceHost`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HostConfig {
    /// The size limit of a batch. It must not exceed the replica's.
    pub max_batch_bytes: usize,
    /// The size of uncommitted appends and held responses at which back-pressure starts.
    pub max_uncommitted_bytes: usize,
    /// The seed of [`Context::random`]. It must differ between nodes and between starts.
    pub seed: [u8; 32],
    /// The source of [`Context::wall_ms`]. Without one, the host starts at the beginning of 1970.
    pub wall_clock: Option<fn() -> i64>,
}

impl HostConfig {
    /// Creates a configuration with batches of up to 8 MiB and back-pressure at 4 MiB. A response
    /// waits for all earlier appends, so a higher limit delays priority requests under load.
    pub fn new(seed: [u8; 32]) -> HostConfig {
        HostConfig {
            max_batch_bytes: 8 << 20,
            max_uncommitted_bytes: 4 << 20,
            seed,
            wall_clock: None,
        }
    }

    /// Like [`new`](HostConfig::new), with a seed from the operating system.
    ///
    /// # Errors
    /// The operating system provides no random bytes.
    pub fn with_random_seed() -> std::io::Result<HostConfig> {
        crate::random::bytes().map(HostConfig::new)
    }
}

/// An input of a [`ServiceHost`].
#[derive(Debug)]
#[non_exhaustive]
pub enum ServiceInput {
    /// A request for one of the service's APIs. The caller bounds the number of open requests.
    Request {
        /// Returned in [`ServiceAction::Reply`].
        id: ReplyId,
        /// The request.
        request: ServiceRequest,
    },
    /// The records of a [`ServiceAction::Append`] are in the leader's log.
    Appended {
        /// The ticket of the append.
        ticket: Ticket,
        /// The offsets of the records.
        offsets: Range<Offset>,
    },
    /// The result of a [`ServiceAction::CallRaft`] or [`ServiceAction::CallLeader`].
    Response {
        /// The id of the call.
        call: CallId,
        /// The response header and body, without the size prefix.
        response: Result<Bytes, CallError>,
    },
    /// The `kraft.version` level in the log.
    KRaftVersion(KRaftVersion),
    /// The ids of the latest voter set, committed or not.
    Voters(Vec<NodeId>),
    /// Causes a [`ServiceEvent::Wake`]. The caller bounds their number.
    Wake,
    /// Sets [`Context::failover_timeout_at`].
    LeaderHostSilent {
        /// The time at which the fetch timeout would have ended.
        timeout_at: Instant,
    },
}

/// An action that the owner of a [`ServiceHost`] carries out, in order.
#[derive(Debug)]
#[non_exhaustive]
pub enum ServiceAction {
    /// Append records in one batch. If that fails, drop the epoch's later appends and resign.
    Append {
        /// Returned in [`ServiceInput::Appended`].
        ticket: Ticket,
        /// The epoch in which the service leads.
        epoch: Epoch,
        /// The record values.
        records: Vec<Bytes>,
    },
    /// Respond to a request.
    Reply {
        /// The id of the request.
        id: ReplyId,
        /// The response header and body, without the size prefix. `None` closes the connection.
        response: Option<Bytes>,
    },
    /// Pass a request to the local replica.
    CallRaft {
        /// Returned in [`ServiceInput::Response`].
        call: CallId,
        /// The request.
        request: ServiceRequest,
    },
    /// Send a request to the leader.
    CallLeader {
        /// Returned in [`ServiceInput::Response`].
        call: CallId,
        /// The API key.
        api: ApiKey,
        /// The API version.
        version: i16,
        /// The request body, without a header.
        body: Bytes,
    },
    /// Report these features in ApiVersions responses.
    PublishFeatures(Features),
    /// The service has begun [unfinished work](Service::has_unfinished_work), with the appends
    /// that follow this action.
    WorkStarted {
        /// The epoch in which the service leads.
        epoch: Epoch,
    },
    /// That work is finished and committed. The end of the epoch ends it without this action.
    WorkFinished,
    /// Resign, if the replica still leads this epoch.
    Resign {
        /// The epoch.
        epoch: Epoch,
    },
}

/// Runs a [`Service`] without I/O, threads or a clock.
///
/// Deliver the log through the [`StateMachine`] methods and everything else through
/// [`push`](ServiceHost::push). Call [`poll`](ServiceHost::poll) when the
/// [`deadline`](ServiceHost::deadline) has passed. After any of these, carry out the
/// [actions](ServiceHost::take_actions).
pub struct ServiceHost<S> {
    service: S,
    state: State,
    /// The end of the last data batch or snapshot.
    applied: Offset,
    priority_apis: Vec<ApiKey>,
    /// Activation, offsets and responses. These precede requests.
    internal: VecDeque<ServiceEvent>,
    priority: VecDeque<ServiceEvent>,
    normal: VecDeque<ServiceEvent>,
    /// Whether a tick has used up the last round, so that a request comes before the next tick.
    is_request_next: bool,
}

impl<S: Service> ServiceHost<S> {
    /// Creates a host for a service that has not applied anything yet.
    pub fn new(service: S, config: HostConfig) -> ServiceHost<S> {
        let priority = service.apis().into_iter().filter(|spec| spec.is_priority);
        ServiceHost {
            priority_apis: priority.map(|spec| spec.api).collect(),
            service,
            state: State::new(config),
            applied: Offset::ZERO,
            internal: VecDeque::new(),
            priority: VecDeque::new(),
            normal: VecDeque::new(),
            is_request_next: false,
        }
    }

    /// The service.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// Queues an input for [`poll`](ServiceHost::poll).
    pub fn push(&mut self, input: ServiceInput) {
        match input {
            ServiceInput::Request { id, request } => {
                let is_priority = self.priority_apis.contains(&request.api());
                let queue = if is_priority { &mut self.priority } else { &mut self.normal };
                queue.push_back(ServiceEvent::Request { id, request });
            }
            ServiceInput::Appended { ticket, offsets } => {
                if let Some(writer) = &mut self.state.writer
                    && writer.on_appended(ticket, offsets.end)
                {
                    release(writer, self.applied, &mut self.state.actions);
                    self.internal.push_back(ServiceEvent::Appended { ticket, offsets });
                }
            }
            ServiceInput::Response { call, response } => {
                self.internal.push_back(ServiceEvent::Response { call, response });
            }
            ServiceInput::KRaftVersion(version) => self.state.kraft_version = version,
            ServiceInput::Voters(voters) => self.state.voters = voters,
            ServiceInput::LeaderHostSilent { timeout_at } => {
                self.state.failover_timeout_at = timeout_at;
            }
            ServiceInput::Wake => self.internal.push_back(ServiceEvent::Wake),
        }
    }

    /// The time from which [`poll`](ServiceHost::poll) has work. It can be in the past.
    pub fn deadline(&self) -> Option<Instant> {
        let at_once = Some(Instant::default());
        if !self.internal.is_empty() || !self.priority.is_empty() {
            at_once
        } else if self.state.capacity() == 0 {
            None
        } else if !self.normal.is_empty() {
            at_once
        } else {
            self.service.deadline()
        }
    }

    /// Runs one round: all internal events and priority requests, a tick if it is due, and one
    /// other request. The last two wait if the round has exceeded its
    /// [budget](Service::round_budget). Push the inputs that arrived before `now` first, so that a
    /// timeout never overtakes the heartbeat that would have reset it.
    pub fn poll(&mut self, now: Instant) {
        self.state.budget.set(Some(self.service.round_budget()));
        while let Some(event) = self.internal.pop_front().or_else(|| self.priority.pop_front()) {
            self.handle(now, event);
        }
        // A client that timed out sends its request again, so handling the old copy only adds load.
        // Priority requests are exempt: a late heartbeat still shows that its sender is alive.
        while let Some(ServiceEvent::Request { id, request }) = self.normal.front()
            && request.is_abandoned()
        {
            self.state.actions.push(ServiceAction::Reply { id: *id, response: None });
            self.normal.pop_front();
        }
        if self.state.capacity() == 0 || self.state.is_over_budget() {
            return;
        }
        let skips_tick = std::mem::take(&mut self.is_request_next) && !self.normal.is_empty();
        if !skips_tick && self.service.deadline().is_some_and(|deadline| deadline <= now) {
            self.handle(now, ServiceEvent::Tick);
        }
        if self.state.is_over_budget() {
            self.is_request_next = true;
            return;
        }
        // Even if the tick used up the capacity: a long operation must not starve requests.
        if let Some(event) = self.normal.pop_front() {
            self.handle(now, event);
        }
    }

    /// Removes and returns the actions so far, in order.
    pub fn take_actions(&mut self) -> impl Iterator<Item = ServiceAction> + '_ {
        self.state.actions.drain(..)
    }

    fn handle(&mut self, now: Instant, event: ServiceEvent) {
        let (led, first_action) = (self.leading_epoch(), self.state.actions.len());
        self.service.handle(event, &mut Context { now, state: &mut self.state });
        if let State { writer: Some(writer), actions, .. } = &mut self.state {
            let (was_busy, epoch) = (writer.is_busy(), writer.epoch);
            writer.set_working(self.service.has_unfinished_work());
            match (was_busy, writer.is_busy()) {
                (false, true) => actions.insert(first_action, ServiceAction::WorkStarted { epoch }),
                (true, false) => actions.push(ServiceAction::WorkFinished),
                _ => {}
            }
        }
        if let (Some(epoch), None) = (led, self.leading_epoch()) {
            self.leader_changed(&Leadership { epoch, leader: None, token: None });
        }
    }

    fn leading_epoch(&self) -> Option<Epoch> {
        self.state.writer.as_ref().map(|writer| writer.epoch)
    }
}

/// Sends the responses, and reports the end of the work, that a commit completes.
fn release(writer: &mut Writer, committed: Offset, actions: &mut Vec<ServiceAction>) {
    let was_busy = writer.is_busy();
    writer.release(committed, actions);
    if was_busy && !writer.is_busy() {
        actions.push(ServiceAction::WorkFinished);
    }
}

impl<S: Service> StateMachine for ServiceHost<S> {
    fn apply(&mut self, batch: &CommittedBatch) {
        assert!(
            self.leading_epoch().is_none_or(|epoch| epoch == batch.epoch()),
            "a leader applies only batches of its own epoch"
        );
        self.service.apply(batch);
        self.applied = batch.end_offset();
        if let Some(writer) = &mut self.state.writer {
            release(writer, self.applied, &mut self.state.actions);
        }
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        assert!(self.state.writer.is_none(), "a leader does not load snapshots");
        self.applied = snapshot.id().offset;
        self.service.load(snapshot);
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        self.service.snapshot()
    }

    fn bootstrap(&mut self, records: &[Bytes]) {
        self.service.bootstrap(records);
    }

    fn skip_control_batch(&mut self, end: OffsetAndEpoch) {
        self.service.skip_control_batch(end);
    }

    fn resumes_at(&self) -> Option<OffsetAndEpoch> {
        self.service.resumes_at()
    }

    fn caught_up(&mut self) {
        self.service.caught_up();
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
        self.state.stop_leading();
        self.internal.retain(|event| matches!(event, ServiceEvent::Response { .. }));
        if let Some(token) = &leadership.token {
            self.state.writer = Some(Writer::new(token.epoch(), self.applied));
            self.internal.push_front(ServiceEvent::Activated);
        }
        self.service.leader_changed(leadership);
    }
}
