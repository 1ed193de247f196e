//! The thread of the [`Driver`]: it passes in what arrives on channels and carries out the actions.

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::Instant;
use quorate_core::io::{CorrelationId, Snapshot};
use quorate_core::message::Response;
use quorate_driver::apply::Report;
use quorate_driver::apply::alarms::ApplyState;
use quorate_driver::driver::{ApplyActivity, Driver, NotTaken, Replies, StopReason};
use quorate_driver::snapshot_worker::SnapshotEvent;
use quorate_driver::{NotAppended, Outcome};
use quorate_network::{HostReport, Incoming, Listener, PeerEvent, Peers, Reply, SnapshotWanted};
use quorate_rpc::create_snapshot::SnapshotAnswer;
use quorate_rpc::diagnostics;
use quorate_rpc::extension::ExtensionRequest;
use quorate_rpc::server::{ServerContext, describe_replica};
use quorate_rpc::stream::Mark;
use quorate_wire::message::ReplicaDiagnostics;
use tokio::sync::{mpsc, oneshot, watch};

use super::apply::ApplyThread;
use super::clock::{Clock, wall_ms};
use super::cold::FinishedRead;
use super::diagnosis::Diagnosis;
use super::disk::{DiskThreads, Reopen, StoreState};
use super::extension_link::{ExtensionLink, LinkInput};
use super::monitor::Monitor;
use super::service_link::{ServiceLink, ServiceMessage};
use super::stopping::{self, Abandoned};
use crate::handle::Command;
use crate::pending::{self, OutcomeSender};
use crate::security::authentication_alarm;
use crate::statistics::{Meters, NodeStatistics};

/// The number of inputs taken from one channel in one turn.
const MAX_INPUTS: usize = 4096;

/// The least number of callers for which the driver yields. On a saturated machine, a yield can
/// cost a time slice.
const MANY_APPENDS: usize = 16;
/// The time after which the driver stops yielding. One lost time slice exceeds it.
const MAX_YIELD: Duration = Duration::from_micros(250);

/// The reply tokens of a node.
pub(crate) struct Channels;

impl Replies for Channels {
    type Request = Reply;
    type Append = OutcomeSender;
    type Snapshot = oneshot::Sender<Result<Snapshot, NotTaken>>;
    type CreateSnapshot = oneshot::Sender<SnapshotAnswer>;

    fn is_request_closed(reply: &Reply) -> bool {
        reply.is_closed()
    }

    fn mark(reply: &Reply) -> Option<Mark> {
        reply.mark()
    }

    fn for_push(reply: &Reply) -> Option<Reply> {
        reply.for_push()
    }

    fn is_snapshot_closed(reply: &Self::Snapshot) -> bool {
        reply.is_closed()
    }

    fn is_create_snapshot_closed(reply: &Self::CreateSnapshot) -> bool {
        reply.is_closed()
    }
}

pub(crate) struct DriverThread {
    pub(crate) driver: Driver<Channels>,
    pub(crate) clock: Clock,
    pub(crate) disk: DiskThreads,
    pub(crate) reopen: Reopen,
    pub(crate) requests: mpsc::Receiver<Incoming>,
    pub(crate) snapshot_requests: mpsc::Receiver<SnapshotWanted>,
    pub(crate) peers: Peers,
    pub(crate) peer_events: mpsc::Receiver<PeerEvent>,
    pub(crate) fetch_progress: watch::Receiver<Option<CorrelationId>>,
    pub(crate) monitor: Monitor,
    pub(crate) meters: Arc<Meters>,
    pub(crate) was_damaged_at_start: bool,
    pub(crate) commands: mpsc::Receiver<Command>,
    /// The number of appends in this turn.
    pub(crate) appends: usize,
    /// The number of appends that were committed together, until a turn has new ones.
    pub(crate) committed_appends: usize,
    pub(crate) apply_thread: ApplyThread,
    pub(crate) reports: mpsc::UnboundedReceiver<Report>,
    pub(crate) service: ServiceLink,
    pub(crate) extensions: ExtensionLink,
    pub(crate) diagnosis: Diagnosis,
    pub(crate) context: watch::Sender<ServerContext>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) security: crate::security::Security,
}

impl DriverThread {
    /// Runs until the node has stopped, and closes the directory unless a thread is blocked.
    pub(crate) async fn run(mut self) -> (StopReason, Option<Abandoned>) {
        loop {
            self.flush();
            self.serve_observers().await;
            if self.driver.must_reopen() {
                match self.driver.new_directory_id() {
                    Some(directory_id) => tracing::warn!(target: "quorate_node::driver",
                        %directory_id,
                        "this directory was empty, but the cluster exists: joining as a new disk"
                    ),
                    None => tracing::warn!(target: "quorate_node::driver",
                        "reopening the damaged directory, to repair it from the leader"
                    ),
                }
                if !stopping::stop_snapshots(&mut self.disk) {
                    return self.close(StopReason::Died);
                }
                match self.disk.close().and_then(|()| (self.reopen)(&mut self.driver)) {
                    Ok(disk) => self.disk = disk,
                    Err(error) => return self.close(StopReason::StorageFailed(error)),
                }
                continue;
            }
            self.watch_disk();
            let now = self.clock.now();
            if let Some(reason) = self.thread_failure() {
                self.driver.stop_at(now, reason);
            }
            if let Some(reason) = self.driver.stopped(now) {
                return self.close(reason);
            }
            self.meters.driver.end(now);
            self.wait().await;
            self.meters.driver.begin(self.clock.now());
            self.drain();
        }
    }

    /// Waits for the deadline or an input, and passes that input in.
    async fn wait(&mut self) {
        let now = self.clock.now();
        let next_check = self.monitor.check_disk(now, self.driver.replica());
        let deadline = next_check.into_iter().fold(self.driver.deadline(now), Ord::min);
        tokio::select! {
            Ok(()) = self.disk.store.changed() => {}
            Some(incoming) = self.requests.recv() => self.refresh().on_request(incoming),
            Some(event) = self.peer_events.recv() => self.refresh().on_peer_event(event),
            Ok(()) = self.fetch_progress.changed() => self.on_fetch_progress(),
            report = self.peers.host_report() => self.refresh().on_host_report(report),
            Some(command) = self.commands.recv() => self.refresh().on_command(command),
            Some(event) = self.disk.snapshot_events.recv() => self.refresh().on_snapshot_event(event),
            Some(message) = self.service.messages.recv() => self.refresh().on_service(message),
            input = self.extensions.next(self.driver.waits_for_applier()) => {
                self.refresh().on_extension(input);
            }
            Some(read) = self.disk.finished_reads.recv() => self.on_read(read),
            // The channel closes when the apply thread fails, which must end the wait too.
            report = self.reports.recv(), if !self.driver.is_stopping() => {
                report.into_iter().for_each(|report| self.on_report(report));
            }
            Some(request) = self.snapshot_requests.recv() => self.on_create_snapshot(request),
            () = self.clock.sleep_until(deadline) => {}
        }
    }

    /// Passes in the other inputs that have arrived.
    fn drain(&mut self) {
        self.refresh();
        self.take(|this| this.peer_events.try_recv().ok(), Self::on_peer_event);
        self.take(|this| this.requests.try_recv().ok(), Self::on_request);
        self.take(|this| this.service.messages.try_recv().ok(), Self::on_service);
        self.take_commands();
        self.take(|this| this.extensions.try_next(), Self::on_extension);
        self.take(|this| this.disk.finished_reads.try_recv().ok(), Self::on_read);
        self.take(|this| this.disk.snapshot_events.try_recv().ok(), Self::on_snapshot_event);
        self.take(|this| this.reports.try_recv().ok(), Self::on_report);
        self.take(|this| this.snapshot_requests.try_recv().ok(), Self::on_create_snapshot);
    }

    /// Callers whose appends have just committed often append again, one by one. The first of those
    /// wakes this thread, which can preempt the caller. Yielding lets the rest join the batch.
    fn take_commands(&mut self) {
        self.take(|this| this.commands.try_recv().ok(), Self::on_command);
        let (mut before, mut until) = (0, None);
        let expected = Some(self.committed_appends).filter(|count| *count >= MANY_APPENDS);
        while self.appends > before && Some(self.appends) < expected {
            let now = self.clock.now();
            if now >= *until.get_or_insert(now + MAX_YIELD) {
                break;
            }
            before = self.appends;
            std::thread::yield_now();
            self.take(|this| this.commands.try_recv().ok(), Self::on_command);
        }
        if std::mem::take(&mut self.appends) > 0 {
            self.committed_appends = 0;
        }
    }

    fn take<T>(&mut self, next: impl Fn(&mut Self) -> Option<T>, handle: impl Fn(&mut Self, T)) {
        for _ in 0..MAX_INPUTS {
            let Some(input) = next(self) else { break };
            handle(self, input);
        }
    }

    /// Passes in the wall clock time and the store's progress, which change without a wake-up.
    fn refresh(&mut self) -> &mut Self {
        self.driver.set_wall_ms(wall_ms());
        let StoreState { durable, failed } = self.disk.store.borrow_and_update().clone();
        let now = self.clock.now();
        self.driver.on_durable(now, durable);
        if let Some(error) = failed {
            self.driver.on_storage_failed(now, error);
        }
        self
    }

    fn on_request(&mut self, incoming: Incoming) {
        let Incoming { via, peer, request, reply } = incoming;
        self.peers.on_request(peer, &request);
        self.driver.on_request(self.clock.now(), via, request, reply);
    }

    fn on_peer_event(&mut self, event: PeerEvent) {
        match event {
            PeerEvent::Response { id, to, response } => {
                self.driver.on_response(self.clock.now(), to, id, response);
            }
            PeerEvent::Push { id, response } => self.driver.on_push(self.clock.now(), id, response),
            PeerEvent::Closed { to } => {
                tracing::debug!(target: "quorate_node::driver", peer = %to, "the peer closed its connection")
            }
        }
    }

    fn on_host_report(&mut self, report: HostReport) {
        self.driver.on_leader_host(self.clock.now(), report.epoch, report.is_silent);
    }

    fn on_fetch_progress(&mut self) {
        if let Some(id) = *self.fetch_progress.borrow_and_update() {
            self.driver.on_fetch_progress(self.clock.now(), id);
        }
    }

    fn on_command(&mut self, command: Command) {
        let now = self.clock.now();
        match command {
            Command::Propose { epoch, records, outcome } => {
                self.appends += 1;
                self.driver.on_append(now, epoch, records, outcome);
            }
            Command::Resign { epoch } => self.driver.on_resign(now, epoch),
            Command::Describe(reply) => drop(reply.send(self.driver.describe(now))),
            Command::Snapshot(reply) => self.driver.on_snapshot_request(reply),
            Command::StorageHealth(reply) => drop(reply.send(self.driver.storage_health())),
            Command::Statistics(reply) => drop(reply.send(self.statistics(now))),
            Command::AppReport { alarms, reply } => {
                drop(reply.send(self.driver.on_app_report(now, alarms)));
            }
            Command::Rival(alarm) => self.driver.set_rival(alarm),
            Command::WakeService => {
                self.driver.on_service_input(quorate_driver::service::ServiceInput::Wake);
            }
            Command::Shutdown => {
                self.monitor.on_shutdown(now);
                self.driver.on_shutdown(now);
            }
        }
    }

    fn statistics(&mut self, now: Instant) -> NodeStatistics {
        let description = self.driver.describe(now);
        let diagnostics = diagnostics::encode(self.diagnostics(now));
        NodeStatistics {
            view: describe_replica(&description, Some(diagnostics), &self.context.borrow()),
            raft: self.driver.statistics(now),
            storage: self.driver.storage_health(),
            was_damaged_at_start: self.was_damaged_at_start,
            is_stopping: self.driver.is_stopping() || self.monitor.is_shutting_down(),
            applied: self.extensions.applied(),
            sync_latency: self.meters.sync_latency.clone(),
            service_latency: self.meters.service_latency.clone(),
            loaded_snapshots: self.meters.loaded_snapshots.load(Ordering::Relaxed),
            driver_busy: self.meters.driver.total(),
            apply_busy: self.meters.apply.total(),
            apply_task_age: self.apply_task_age(now),
            outbound: self.peers.traffic(),
            inbound: self.listeners.iter().map(|it| (it.name().clone(), it.traffic())).collect(),
        }
    }

    /// The diagnostics that need no login, because the HTTP pages show them too.
    fn diagnostics(&self, now: Instant) -> ReplicaDiagnostics {
        let node = self.driver.replica().id();
        let mut diagnostics = self.driver.diagnostics(now);
        let alarms = authentication_alarm(node, &self.peers).into_iter();
        let alarms = alarms.chain(self.apply_state(now).alarms(node));
        diagnostics.alarms.extend(alarms.map(diagnostics::describe_alarm));
        diagnostics.links = Some(self.peers.links());
        if let Some(bytes) = self.driver.storage_health().free_bytes {
            diagnostics.free_bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        }
        if let Some(left) = self.security.certificate_time_left() {
            diagnostics.certificate_left_ms = i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
        }
        diagnostics
    }

    /// The encoded diagnostics for a client that may describe the cluster.
    fn client_diagnostics(&self) -> Bytes {
        let mut diagnostics = self.diagnostics(self.clock.now());
        self.security.describe(&mut diagnostics, self.driver.replica().id());
        diagnostics.has_found_damage =
            self.was_damaged_at_start || self.driver.storage_health().damage_found > 0;
        diagnostics::encode(diagnostics)
    }

    fn apply_task_age(&self, now: Instant) -> Option<Duration> {
        self.meters.apply.task_age(now).or_else(|| self.apply_thread.overdue(now))
    }

    /// Passes in the apply thread's progress, which changes without a wake-up.
    fn observe_applier(&mut self, now: Instant) {
        let round_age = self.meters.service.task_age(now).unwrap_or_default();
        let task_age = self.apply_task_age(now).unwrap_or_default();
        self.driver.on_apply_activity(ApplyActivity {
            task_age,
            round_age,
            previous_task: self.meters.slow_task.before(now, task_age),
            in_service: self.meters.service.total() + round_age,
            has_replay_failed: self.meters.has_replay_failed.load(Ordering::Relaxed),
        });
        self.driver.on_applied(self.extensions.applied());
    }

    fn apply_state(&self, now: Instant) -> ApplyState {
        let snapshot = self.driver.replica().snapshots().last();
        ApplyState {
            task_age: self.apply_task_age(now),
            is_loading: snapshot.is_some_and(|it| it.id.offset > self.extensions.peek_applied()),
            has_replay_failed: self.meters.has_replay_failed.load(Ordering::Relaxed),
        }
    }

    fn on_service(&mut self, message: ServiceMessage) {
        self.service.on_message(message, &mut self.driver, &self.context.borrow());
    }

    fn on_extension(&mut self, input: LinkInput) {
        if matches!(
            input,
            LinkInput::Request(ExtensionRequest::DescribeApply | ExtensionRequest::CheckFitness, _)
        ) {
            self.observe_applier(self.clock.now());
        }
        match input {
            LinkInput::Request(ExtensionRequest::ProbePeers, reply) => {
                self.diagnosis.probe(self.driver.replica(), &self.peers, reply);
            }
            LinkInput::Request(ExtensionRequest::ChecksumLog { start, end }, reply) => {
                let view = self.driver.describe(self.clock.now());
                self.diagnosis.checksum(&view, start..end, self.disk.reads(), reply);
            }
            input => self.extensions.pass_in(self.clock.now(), input, &mut self.driver),
        }
    }

    fn on_read(&mut self, finished: FinishedRead) {
        match finished {
            FinishedRead::Read(read, took) => self.driver.on_read(self.clock.now(), *read, took),
            FinishedRead::Scrub(result) => self.driver.on_scrubbed(self.clock.now(), result),
        }
    }

    fn on_snapshot_event(&mut self, event: SnapshotEvent) {
        self.driver.on_snapshot_event(self.clock.now(), event);
    }

    fn on_report(&mut self, report: Report) {
        match report {
            Report::Taken(taken) => self.driver.on_taken(self.clock.now(), taken),
            Report::Damaged(damage) => self.driver.on_damage(self.clock.now(), damage),
            _ => {}
        }
    }

    fn on_create_snapshot(&mut self, request: SnapshotWanted) {
        let SnapshotWanted { peer, wish: request, reply } = request;
        tracing::debug!(target: "quorate_node::driver", %peer, ?request, "CreateSnapshot request");
        self.driver.on_create_snapshot(self.clock.now(), request, reply);
    }

    fn flush(&mut self) {
        // The disk is the slowest part of a commit, so it starts first.
        self.driver.tick(self.clock.now());
        self.submit_writes();
        let now = self.clock.now();
        self.observe_applier(now);
        self.driver.flush(now);
        self.monitor.observe(self.driver.replica(), self.driver.is_stopping());
        self.dispatch();
        self.peers.probe_host(self.driver.leader_to_probe(now));
        if self.driver.can_feed() {
            self.apply_thread.feed(self.clock.now(), |queue| self.driver.feed(queue));
        }
        self.disk.set_committing(self.driver.is_committing());
    }

    fn submit_writes(&mut self) {
        let has_writes = !self.driver.actions().writes.is_empty();
        self.disk.submit(self.driver.actions());
        if !has_writes {
            return;
        }
        // ApiVersions reports kraft.version, which an append or a truncation can change.
        let version = self.driver.replica().kraft_version();
        self.context.send_if_modified(|context| {
            std::mem::replace(&mut context.kraft_version, version) != version
        });
    }

    /// Carries out the driver's actions. A send fails only if its receiver no longer waits.
    fn dispatch(&mut self) {
        self.submit_writes();
        let mut responses = self.driver.actions().responses.iter();
        let describes = responses.any(|(_, it, _)| matches!(it, Response::DescribeReplica(_)));
        let diagnostics = describes.then(|| self.client_diagnostics());
        for (to, id, request) in self.driver.actions().acknowledgements.drain(..) {
            self.peers.acknowledge(to.id, id, request);
        }
        let mut requests = std::mem::take(&mut self.driver.actions().requests);
        for (to, id, request) in requests.drain(..) {
            self.peers.send(&to, id, request, self.driver.offers_stream(to.id));
        }
        let actions = self.driver.actions();
        actions.requests = requests;
        self.disk.dispatch(actions);
        for (reply, response, mut records) in actions.responses.drain(..) {
            if let Response::DescribeReplica(_) = response {
                records.extend(diagnostics.clone());
            }
            reply.send(response, records);
        }
        self.service.dispatch(actions);
        self.extensions.dispatch(actions);
        if !actions.outcomes.is_empty() {
            let outcomes = actions.outcomes.iter();
            self.committed_appends =
                outcomes.filter(|(_, it)| matches!(it, Outcome::Committed { .. })).count();
        }
        pending::send_all(actions.outcomes.drain(..));
        send_all(&mut actions.snapshot_results);
        send_all(&mut actions.snapshot_responses);
    }

    async fn serve_observers(&mut self) {
        let began = self.clock.now();
        let has_served = self.driver.serve_observers(began);
        self.dispatch();
        if has_served {
            // The connections write now, so that their time counts towards the round.
            tokio::task::yield_now().await;
            self.driver.on_observers_served(began, self.clock.now());
        }
    }

    /// Asks the commit thread for a wake-up if the replica waits for a write.
    fn watch_disk(&mut self) {
        let waits = self.driver.waits_for_disk();
        self.disk.waits_for_disk.store(waits, Ordering::Relaxed);
        // A write may have finished before the flag was set. The channel's lock orders the two.
        if waits && self.disk.store.borrow().durable > self.driver.durable() {
            self.disk.store.mark_changed();
        }
    }

    fn thread_failure(&self) -> Option<StopReason> {
        self.apply_thread.failure().or(self.disk.has_died().then_some(StopReason::Died))
    }

    /// Stops the inputs, gives every caller a result, and closes the directory.
    fn close(mut self, reason: StopReason) -> (StopReason, Option<Abandoned>) {
        self.monitor.on_stopped(self.clock.now(), self.driver.replica());
        self.listeners.clear();
        self.commands.close();
        while let Ok(command) = self.commands.try_recv() {
            if let Command::Propose { outcome, .. } = command {
                outcome.send(Outcome::NotAppended(NotAppended::Stopped));
            }
        }
        self.driver.close();
        self.dispatch();
        stopping::close(self.apply_thread, self.disk, reason)
    }
}

fn send_all<T>(results: &mut Vec<(oneshot::Sender<T>, T)>) {
    for (reply, result) in results.drain(..) {
        let _ = reply.send(result);
    }
}
