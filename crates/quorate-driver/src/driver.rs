//! The Raft half of the event loop: the replica, the log tail and all pending requests.
//!
//! One turn of the loop:
//!
//! 1. Wait for an input or the [deadline](Driver::deadline), and [set](Driver::set_wall_ms) the
//!    wall clock time.
//! 2. Pass in the inputs that have arrived, through the `on_*` methods.
//! 3. Call [`Driver::flush`], carry out the [actions](Driver::actions) and [feed](Driver::feed) the
//!    apply queue.
//! 4. Call [`Driver::serve_observers`] and carry out the actions again.
//! 5. Reopen the directory if the driver [asks for that](Driver::must_reopen).
//! 6. [Close](Driver::close) the driver if it has [stopped](Driver::stopped).

mod actions;
mod alarms;
mod attendance;
#[cfg(test)]
mod divergence_tests;
mod download;
mod extension;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod forwarding_tests;
mod handover;
mod healing;
mod history;
mod lag;
mod logging;
mod observers;
mod reads;
mod responses;
mod served;
mod service;
mod snapshot_requests;
mod snapshots;
mod spares;
mod statistics;
mod transfers;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::config::{Config, Recovered};
use quorate_core::io::{
    CorrelationId, Event, Input, Message, Output, Reply, RequestId, StorageTrouble, Timeout, Write,
    WriteId,
};
use quorate_core::message::{
    FetchOutcome, FetchResponse, Received, ReplicaDescription, Response, Unreachable,
};
use quorate_core::{Epoch, Instant, NodeId, Offset, Replica, StartError};
use quorate_storage::fs::FileSystem;
use quorate_storage::{LogReader, StorageError};

pub use self::actions::{Actions, Replies, Step};
use self::alarms::Alarms;
use self::attendance::Attendance;
use self::extension::Calls;
use self::handover::Handover;
use self::healing::HealthState;
use self::history::HistoryState;
pub use self::lag::ApplyActivity;
use self::lag::Lag;
use self::logging::TARGET;
use self::observers::{AppendPattern, Observers};
use self::reads::Reads;
pub use self::reads::{ReadError, ReadKind};
use self::responses::PendingRequest;
pub use self::service::LeaderCall;
use self::service::ServiceState;
pub use self::snapshot_requests::NotTaken;
use self::snapshots::SnapshotState;
use self::spares::Spares;
pub use self::spares::{PolicyError, PolicySetting, VoterPolicy};
use self::statistics::Recorder;
pub use self::statistics::{Election, RaftStatistics};
use self::transfers::Transfers;
use crate::apply::{ApplyQueue, Notice};
use crate::cold::ColdRead;
use crate::service::ServiceInput;
use crate::{LeaderToken, Leadership, Limits, Log, NotAppended, Outcome, Proposals};

/// The time that a node with failed storage stays up to notify peers and clients.
const FAILURE_GRACE: Duration = Duration::from_secs(1);

/// The time for the last responses to leave after a shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(50);

/// The configuration of a [`Driver`].
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// The replica's configuration.
    pub core: Config,
    /// The limits of the event loop.
    pub limits: Limits,
    /// Whether to copy each step of the replica to [`Actions::steps`].
    pub records_steps: bool,
    /// See [`Directory::formatted_ms`](crate::Directory::formatted_ms).
    pub formatted_ms: Option<i64>,
    /// The pool from which this node, while it leads, replaces dead voters.
    pub voter_policy: Option<VoterPolicy>,
}

impl DriverConfig {
    /// Creates a configuration with the default limits.
    pub fn new(core: Config) -> DriverConfig {
        let limits = Limits::default();
        DriverConfig { core, limits, records_steps: false, formatted_ms: None, voter_policy: None }
    }
}

/// The reason why a node has stopped.
#[derive(Clone, Debug)]
pub enum StopReason {
    /// A shutdown was requested.
    ShutDown,
    /// Its storage failed. It acknowledged nothing after that.
    StorageFailed(StorageError),
    /// Its state machine or driver panicked, or the state machine did not return in time for the
    /// stop.
    Died,
}

/// Runs a replica without threads, sockets or a clock. The [module](self) gives the order of calls.
pub struct Driver<R: Replies> {
    replica: Replica,
    /// Messages and events stay here until the next flush.
    output: Output,
    actions: Actions<R>,
    limits: Limits,
    records_steps: bool,
    fetch_timeout: Duration,
    wall_ms: i64,
    log: Log,
    /// Checks whether a batch starts at an offset below the tail.
    is_boundary_on_disk: Box<dyn Fn(Offset) -> Result<bool, StorageError> + Send>,
    committed: Offset,
    durable: WriteId,
    proposals: Proposals<R::Append>,
    requests: BTreeMap<RequestId, PendingRequest<R::Request>>,
    last_request: u64,
    reads_in_flight: usize,
    observers: Observers<R::Request, ColdRead<R::Request>>,
    appends: AppendPattern,
    alarms: Alarms,
    snapshots: SnapshotState<R>,
    health: HealthState,
    history: HistoryState,
    service: ServiceState,
    calls: Calls,
    reads: Reads,
    transfers: Transfers,
    handover: Handover,
    lag: Lag,
    spares: Option<Box<Spares>>,
    recorder: Recorder,
    /// Notices for the next [`Driver::feed`].
    notices: Vec<Notice>,
    /// Whether the high watermark or the durable end has moved since the last [`Driver::feed`].
    has_advanced: bool,
    stopping: Option<(Instant, StopReason)>,
    /// The offset of the voter set that was logged last.
    logged_voters: Option<Offset>,
}

impl<R: Replies> Driver<R> {
    /// Starts a replica at time zero, and creates the queue for its applier. Flush before the
    /// first wait.
    ///
    /// # Errors
    /// The configuration does not match the recovered state.
    pub fn start<F: FileSystem>(
        config: DriverConfig,
        recovered: Recovered,
        reader: LogReader<F>,
        wall_ms: i64,
    ) -> Result<(Driver<R>, ApplyQueue), StartError> {
        let DriverConfig { mut core, limits, records_steps, formatted_ms, voter_policy } = config;
        // An idle leader holds a Fetch for this long. Its response must arrive before either timeout.
        let longest_wait = core.fetch_timeout.min(core.request_timeout) / 2;
        let fetch_timeout = core.fetch_timeout;
        core.fetch_max_wait = core.fetch_max_wait.min(longest_wait);
        let now = Instant::default();
        let election = recovered.election.as_ref();
        let leader = election.and_then(|state| Some((state.epoch, state.leader?)));
        let log = Log::new(recovered.log_end, limits.tail_bytes);
        let latest = recovered.snapshots.last().map(|snapshot| snapshot.id);
        let (calls, handover) = (Calls::new(&core), Handover::new(core.shutdown_timeout));
        let lag = Lag::new(&core, limits.apply_lag);
        let spares = voter_policy.map(|policy| Spares::new(policy, &core));
        let attendance = Attendance::new(&core, spares.as_deref().map(Spares::delay));
        let alarms = Alarms::new(leader, formatted_ms, wall_ms, attendance);
        let mut output = Output::default();
        let health = HealthState::new(limits, recovered.loss, now);
        let replica = Replica::start(core, recovered, now, &mut output)?;
        let mut driver = Driver {
            replica,
            output,
            actions: Actions::default(),
            limits,
            records_steps,
            fetch_timeout,
            wall_ms,
            log,
            history: HistoryState::new(reader.clone()),
            is_boundary_on_disk: healing::boundary_check(reader),
            committed: latest.map_or(Offset::ZERO, |latest| latest.offset),
            durable: WriteId::default(),
            proposals: Proposals::default(),
            requests: BTreeMap::new(),
            last_request: 0,
            reads_in_flight: 0,
            observers: Observers::new(limits),
            appends: AppendPattern::default(),
            alarms,
            snapshots: SnapshotState::new(limits, now),
            health,
            service: ServiceState::default(),
            calls,
            reads: Reads::default(),
            transfers: Transfers::default(),
            handover,
            lag,
            spares,
            recorder: Recorder::default(),
            notices: Vec::new(),
            has_advanced: false,
            stopping: None,
            logged_voters: None,
        };
        driver.finish_step(now, None, 0, 0);
        driver.load_last_batch(now);
        let mut queue = ApplyQueue::new(limits, latest);
        // A state machine that resumes does not load the snapshot, whose size delays the next one.
        if let Some(latest) = driver.replica.snapshots().last() {
            queue.push(Notice::SnapshotWritten(latest.size));
        }
        Ok((driver, queue))
    }

    /// The replica.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The actions that have not been carried out yet.
    pub fn actions(&mut self) -> &mut Actions<R> {
        &mut self.actions
    }

    /// Sets the timestamp of new batches, in milliseconds since 1970.
    pub fn set_wall_ms(&mut self, wall_ms: i64) {
        self.wall_ms = wall_ms;
    }

    /// Describes the replica, including the rate of a snapshot download.
    pub fn describe(&self, now: Instant) -> ReplicaDescription {
        let mut description = self.replica.describe(now);
        self.snapshots.describe_downloads(now, &mut description);
        description
    }

    /// The time of the next turn, unless an input arrives first.
    pub fn deadline(&self, now: Instant) -> Instant {
        let spares = self.spares.as_deref().and_then(Spares::deadline);
        let core = self.output.deadline.map(|(at, _)| at);
        let stop = self.stopping.as_ref().map(|(at, _)| *at);
        let (health, store) = (self.health.deadline(), self.store_deadline());
        let others = [spares, core, stop, health, store, self.observer_deadline(now)];
        let clients = [self.reads.deadline(), self.transfers.deadline(), self.handover.deadline()];
        others.into_iter().chain(clients).flatten().fold(self.snapshots.deadline(), Instant::min)
    }

    /// The replica's own deadline and its purpose.
    pub fn replica_deadline(&self) -> Option<(Instant, Timeout)> {
        self.output.deadline
    }

    /// Whether a completed write must wake the driver. If not, report it with the next input.
    pub fn waits_for_disk(&mut self) -> bool {
        self.replica.waits_for_disk()
    }

    /// The last write that was reported as durable.
    pub fn durable(&self) -> WriteId {
        self.durable
    }

    /// Whether the log has uncommitted records.
    pub fn is_committing(&self) -> bool {
        self.committed < self.replica.log_end()
    }

    /// Reports that all writes up to and including `through` are durable. Repeats are ignored.
    pub fn on_durable(&mut self, now: Instant, through: WriteId) {
        if through > self.durable {
            self.durable = through;
            self.log.on_durable(through);
            self.step(now, Input::Durable { through });
            self.has_advanced = true;
        }
    }

    /// Reports a failed write. The replica resigns, and the driver stops after a grace period.
    pub fn on_storage_failed(&mut self, now: Instant, error: StorageError) {
        if self.stopping.is_none() {
            tracing::error!(
                target: TARGET, %error,
                "storage failed: this node resigns, acknowledges no further writes, and stops"
            );
            self.step(now, Input::Storage(StorageTrouble::Failed));
            self.stop_at(now + FAILURE_GRACE, StopReason::StorageFailed(error));
        }
    }

    /// Passes in a peer's response, or the reason why there is none.
    pub fn on_response(
        &mut self,
        now: Instant,
        from: NodeId,
        id: CorrelationId,
        response: Result<Response<Received>, Unreachable>,
    ) {
        // A repair needs the leader's response to a probe. It must not end under an id that is
        // about to change, even if a shutdown prevents the reopening.
        let response = match response {
            Ok(Response::Fetch(_))
                if self.new_directory_id().is_some()
                    && self.replica.responding_leader().is_some() =>
            {
                Err(Unreachable::TimedOut)
            }
            other => other,
        };
        // A late response describes an earlier log, and the replica ignores it.
        let response = match response {
            Ok(response) if self.replica.awaits(id) => self.check_divergence(now, from, response),
            other => other,
        };
        match &response {
            Ok(Response::Fetch(_)) => self.load_last_batch(now),
            Ok(Response::FetchSnapshot(chunk)) => self.load_snapshot_voters(now, chunk),
            _ => {}
        }
        self.step(now, Input::Response { id, response });
    }

    /// Passes in a response that leaves a Fetch open.
    pub fn on_push(&mut self, now: Instant, id: CorrelationId, response: FetchResponse<Received>) {
        // Reopening waits for an idle disk, which a busy stream never leaves. A repair must not end
        // under an id that is about to change.
        if self.wants_reopen() || self.new_directory_id().is_some() {
            self.step(now, Input::Response { id, response: Err(Unreachable::TimedOut) });
            return;
        }
        self.load_last_batch(now);
        self.step(now, Input::Push { id, response });
    }

    /// Whether a Fetch to this node offers a stream.
    pub fn offers_stream(&self, to: NodeId) -> bool {
        self.limits.pipelining && !self.wants_reopen() && self.replica.offers_stream(to)
    }

    /// Reports that more of a Fetch response has arrived. See [`Input::FetchProgress`].
    pub fn on_fetch_progress(&mut self, now: Instant, id: CorrelationId) {
        self.step(now, Input::FetchProgress(id));
    }

    /// The epoch and the leader whose host this node should probe.
    pub fn leader_to_probe(&self, now: Instant) -> Option<(Epoch, NodeId)> {
        if self.limits.host_probes { self.replica.leader_to_probe(now) } else { None }
    }

    /// Reports a result of those probes. See [`Input::LeaderHost`].
    pub fn on_leader_host(&mut self, now: Instant, epoch: Epoch, is_silent: bool) {
        let reply = self.step(now, Input::LeaderHost { epoch, is_silent });
        if is_silent && reply == Reply::Done {
            let timeout_at = now + self.fetch_timeout;
            self.on_service_input(ServiceInput::LeaderHostSilent { timeout_at });
        }
    }

    /// Appends records in one batch, if the replica leads `epoch`.
    pub fn on_append(&mut self, now: Instant, epoch: Epoch, records: Vec<Bytes>, reply: R::Append) {
        if self.service.is_blocked {
            // Otherwise a stream of small appends could starve the service.
            return self
                .actions
                .outcomes
                .push((reply, Outcome::NotAppended(NotAppended::QueueFull)));
        }
        let id = self.proposals.add(reply);
        self.step(now, Input::Propose { id, epoch, records });
    }

    /// Resigns, if the replica leads `epoch`.
    pub fn on_resign(&mut self, now: Instant, epoch: Epoch) {
        self.step(now, Input::Resign { epoch });
    }

    /// Runs the replica's expired timers, which seals the batch that this turn's appends share.
    /// [`Driver::flush`] does this too. Call it first to submit the writes sooner.
    pub fn tick(&mut self, now: Instant) {
        while let Some((at, timeout)) = self.output.deadline
            && at <= now
        {
            self.step(now, Input::Tick);
            if timeout != Timeout::Linger {
                break;
            }
        }
    }

    /// Runs all expired timers and turns the replica's messages and events into actions.
    pub fn flush(&mut self, now: Instant) {
        self.tick(now);
        self.run_health_timers(now);
        self.run_lag(now);
        self.run_spares(now);
        self.run_transfers(now);
        self.run_handover(now);
        self.run_reads(now);
        let mut messages = mem::take(&mut self.output.messages);
        for message in messages.drain(..) {
            match message {
                Message::Request { to, id, request } => {
                    self.actions.requests.push((to, id, request))
                }
                Message::Response { id, response } => self.route_response(now, id, response),
                Message::Push { id, response } => self.push(now, id, Response::Fetch(response)),
                Message::Acknowledgement { to, id, request } => {
                    self.actions.acknowledgements.push((to, id, request));
                }
            }
        }
        // Both lists are put back to reuse their allocations, so handlers must not step the replica.
        self.output.messages = messages;
        let mut events = mem::take(&mut self.output.events);
        for event in events.drain(..) {
            self.on_event(now, event);
        }
        self.output.events = events;
        self.alarms.check(now, &mut self.replica, &mut self.snapshots);
        self.recorder.observe(now, &self.replica, self.committed);
        self.run_snapshot_timers(now);
        self.store_committed(now);
    }

    /// Whether [`Driver::feed`] has anything to pass on.
    pub fn can_feed(&self) -> bool {
        self.has_advanced || !self.notices.is_empty()
    }

    /// Passes committed batches, leader changes and snapshot requests to the applier's queue.
    pub fn feed(&mut self, queue: &mut ApplyQueue) {
        for notice in self.notices.drain(..) {
            queue.push(notice);
        }
        queue.advance(self.log.tail(), self.committed, self.replica.durable_end());
        self.has_advanced = false;
    }

    /// Schedules the stop, unless one is scheduled already.
    pub fn stop_at(&mut self, at: Instant, reason: StopReason) {
        self.stopping.get_or_insert((at, reason));
    }

    /// Whether a stop is scheduled.
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// The reason to end the loop, once the grace period is over.
    pub fn stopped(&self, now: Instant) -> Option<StopReason> {
        self.stopping.as_ref().filter(|(at, _)| *at <= now).map(|(_, reason)| reason.clone())
    }

    /// Ends all pending requests of the program. Their results are the last actions.
    pub fn close(&mut self) {
        self.actions.outcomes.extend(self.proposals.on_stopped());
        self.snapshots.requests.stop(&mut self.actions);
        self.stop_reads();
        self.stop_transfers();
        self.store_final_committed();
    }

    /// Gives the replica an input. Only a restart takes another way, so a recording is complete.
    fn step(&mut self, now: Instant, input: Input) -> Reply {
        let recorded = self.records_steps.then(|| input.clone());
        let (messages, events) = (self.output.messages.len(), self.output.events.len());
        let reply = self.replica.step(now, input, &mut self.output);
        self.finish_step(now, recorded, messages, events);
        self.report_catch_up();
        self.unblock_service(now, events);
        reply
    }

    /// Queues the writes of a step. `messages` and `events` count the output of earlier steps.
    fn finish_step(&mut self, now: Instant, input: Option<Input>, messages: usize, events: usize) {
        let recorded = self.records_steps.then(|| Output {
            writes: self.output.writes.clone(),
            snapshot_writes: self.output.snapshot_writes.clone(),
            messages: self.output.messages[messages..].to_vec(),
            events: self.output.events[events..].to_vec(),
            deadline: self.output.deadline,
        });
        let writes = self.actions.writes.len();
        self.queue_writes(now);
        self.queue_snapshot_writes(now);
        if let Some(output) = recorded {
            let writes = self.actions.writes[writes..].to_vec();
            self.actions.steps.push(Step { now, input, output, writes });
        }
    }

    fn queue_writes(&mut self, now: Instant) {
        if self.output.writes.is_empty() {
            return;
        }
        for (id, write) in self.output.writes.drain(..) {
            if let Write::Removed(Some(offset)) = write {
                tracing::info!(
                    target: TARGET, %offset,
                    "this node was removed from the voters, and does not rejoin until it is \
                     added again"
                );
            }
            self.recorder.on_write(now, &write);
            let write = self.log.submit(id, write, self.wall_ms);
            self.alarms.on_write(&write);
            self.actions.writes.push((id, write));
        }
        self.appends.on_append(now);
        let offset = self.replica.voters_offset();
        if mem::replace(&mut self.logged_voters, offset) != offset {
            let (voters, offset) = (self.replica.voters(), offset.map(|offset| offset.0));
            let reassigning_to = self
                .replica
                .target()
                .map(|ids| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
            tracing::info!(target: TARGET, %voters, offset, reassigning_to, "the voter set changed");
        }
    }

    /// Rejects a response that would truncate the log inside a batch. Logs diverge only between
    /// batches.
    fn check_divergence(
        &mut self,
        now: Instant,
        from: NodeId,
        response: Response<Received>,
    ) -> Result<Response<Received>, Unreachable> {
        if let Response::Fetch(fetch) = &response
            && let FetchOutcome::Diverging(diverging) = fetch.outcome
        {
            let target = self.replica.truncation_target(diverging);
            // The core handles targets outside the log or among committed records. A target below
            // the tail is rare and costs a read of a few kilobytes, so it is checked here.
            let in_tail = self.log.tail().is_boundary(target);
            let is_boundary = target >= self.replica.log_end()
                || target.0 <= 0
                || target < self.replica.protected_end()
                || in_tail
                    .or_else(|| self.check_boundary_on_disk(now, target))
                    .ok_or(Unreachable::Malformed)?;
            if !is_boundary {
                let what = format!(
                    "the log would be truncated inside a batch, at {target}: {from} says that the \
                     logs diverge at {diverging}"
                );
                self.on_event(now, Event::Refused { peer: None, what });
                return Err(Unreachable::Malformed);
            }
        }
        Ok(response)
    }

    fn on_event(&mut self, now: Instant, event: Event) {
        logging::log_event(&self.replica, &event);
        self.alarms.on_event(now, &event);
        self.recorder.on_event(now, self.wall_ms, &event);
        self.notify_service(&event);
        match event {
            Event::HighWatermark(high_watermark) => {
                self.committed = high_watermark;
                self.has_advanced = true;
                if !self.is_committing() {
                    self.appends.on_idle(now);
                }
                self.actions.outcomes.extend(self.proposals.on_committed(high_watermark));
            }
            Event::Leader { epoch, leader } => {
                let token = (leader == Some(self.replica.id())).then(|| LeaderToken::new(epoch));
                if token.is_none() {
                    self.actions.outcomes.extend(self.proposals.on_leadership_lost());
                }
                let leadership = Leadership { epoch, leader, token };
                self.notices.push(Notice::Leader { at: self.committed, leadership });
            }
            Event::Appended { id, base, end, epoch } => {
                self.proposals.on_appended(id, base, end, epoch);
            }
            Event::NotAppended { id, reason } => {
                self.actions.outcomes.extend(self.proposals.on_not_appended(id, reason.into()));
            }
            Event::Installed { id, .. } => {
                self.committed = id.offset;
                self.notices.push(Notice::Install(id));
            }
            Event::ShutDown => self.stop_at(now + SHUTDOWN_GRACE, StopReason::ShutDown),
            Event::Truncated { .. }
            | Event::LogStart(_)
            | Event::Role { .. }
            | Event::Round(_)
            | Event::IntegrityFault(_)
            | Event::Refused { .. } => {}
        }
    }
}
