//! Runs an [`App`] as a service.

mod start;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::ErrorCode;
use quorate_core::{Epoch, Instant, Offset, OffsetAndEpoch};
use quorate_driver::failure;
use quorate_driver::service::{
    ApiSpec, Authorizer, Context, Service, ServiceEvent, ServiceRequest,
};
use quorate_driver::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};
use quorate_rpc::ApiKey;
use quorate_wire::message::{EnvelopeRequest, EnvelopeResponse};

use super::clock::Stamper;
use super::forward::{Forward, put_rejection};
use super::state::State;
use super::{
    App, Applied, Deadlines, Level, Reports, SharedState, StateError, header, record, reports,
    versions,
};

/// The number of writers that a leader remembers in one epoch. It resigns rather than forget one.
/// Each start of a node counts as up to 32 writers, one for each request that it has in flight.
const MAX_WRITERS: usize = 1 << 16;
/// The largest batch, and space for the lengths of its records.
const MAX_REQUEST_BYTES: usize = 9 << 20;

/// A change that a [`Machine`] reports, after readers can see it.
#[derive(Debug)]
pub enum Update<R> {
    /// A batch that ends here was applied, with the results of this node's writes in it.
    Applied(OffsetAndEpoch, Vec<Applied<R>>),
    /// A batch of control records ends here. It may have changed the voters.
    Control(OffsetAndEpoch),
    /// A snapshot was loaded.
    Loaded(OffsetAndEpoch),
    /// The application failed. The machine ignores all later input, and the node must stop.
    Failed(String),
    /// The level has changed. It precedes the update of the batch or snapshot that changed it.
    Level(Level),
}

/// The service that applies an [`App`]'s commands and, on the leader, appends forwarded writes.
pub struct Machine<A: App> {
    state: State<A>,
    reports: Reports,
    writer: u64,
    report: Box<dyn FnMut(Update<A::Reply>) + Send>,
    authorizer: Option<Arc<dyn Authorizer>>,
    has_failed: bool,
    /// Whether the directory was formatted for a new cluster, and no data record is applied.
    is_log_empty: bool,
    /// The last epoch that this node led.
    led: Option<Epoch>,
    /// The epoch of the first batch of control records since the start.
    first_epoch: Option<Epoch>,
    /// The number of each writer's last request that was appended in that epoch.
    forwarded: BTreeMap<u64, u64>,
    /// Exists while this node leads.
    stamper: Option<Stamper>,
    initial_view_timeout: Option<Duration>,
}

impl<A: App> Machine<A> {
    /// Opens the application. `writer` is the id of this node's [`Writer`](super::Writer), and
    /// `log_has` is [`Directory::has_position`](quorate_driver::Directory::has_position).
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn open(
        app: A,
        cluster: &str,
        writer: u64,
        log_has: impl FnOnce(OffsetAndEpoch) -> bool,
        mut report: impl FnMut(Update<A::Reply>) + Send + 'static,
    ) -> Result<Machine<A>, StateError> {
        let state = State::open(app, cluster, log_has)?;
        if state.level != Level::FIRST {
            report(Update::Level(state.level));
        }
        Ok(Machine {
            reports: Reports::new(cluster, state.version, state.level),
            state,
            writer,
            report: Box::new(report),
            authorizer: None,
            has_failed: false,
            is_log_empty: false,
            led: None,
            first_epoch: None,
            forwarded: BTreeMap::new(),
            stamper: None,
            initial_view_timeout: None,
        })
    }

    /// Sets the authorizer of all requests. It sees forwarded writes as [`ApiKey::Envelope`], and
    /// the nodes' reports of their versions and digests as [`ApiKey::Fetch`].
    #[must_use]
    pub fn with_authorizer(self, authorizer: Option<Arc<dyn Authorizer>>) -> Machine<A> {
        Machine { authorizer, ..self }
    }

    /// Returns read access to the application.
    pub fn state(&self) -> SharedState<A> {
        self.state.shared.clone()
    }

    /// Returns the versions and digests that this node reports and receives.
    pub fn reports(&self) -> Reports {
        self.reports.clone()
    }

    /// Returns the applied time and the alarms about deadlines.
    pub fn deadlines(&self) -> Deadlines {
        self.state.deadlines.clone()
    }

    /// Returns the records of a snapshot of the current state, unless the application has failed.
    pub fn records(&self) -> Option<SnapshotRecords> {
        // New nodes and backups would copy a wrong state, and the log could no longer correct it.
        match self.reports.divergence().filter(|it| !it.majority.is_empty()) {
            Some(_) => Some(Box::new(failure("the state has diverged").into_iter())),
            None => self.state.snapshot(),
        }
    }

    fn run(&mut self, step: impl FnOnce(&mut State<A>) -> Result<Update<A::Reply>, String>) {
        if !self.has_failed {
            let update = step(&mut self.state);
            self.has_failed = update.is_err();
            self.is_log_empty &= matches!(update, Ok(Update::Control(_)));
            if self.has_failed {
                // The log moves on, so neither a read nor a snapshot may see this state.
                self.state.shared.close();
            }
            if self.state.deadline.is_some() && self.state.level.format < 3 {
                self.reports.on_deadline();
            }
            if matches!(update, Ok(Update::Applied(..) | Update::Loaded(_)))
                && self.reports.on_changed(self.state.level)
            {
                (self.report)(Update::Level(self.state.level));
            }
            (self.report)(update.unwrap_or_else(Update::Failed));
        }
    }

    /// Takes the digest at the end of a batch, where a state on disk is committed.
    fn take_digest(&self, end: Offset) {
        if let Some(digest) = self.state.shared.read(header::try_digest).flatten() {
            self.reports.on_digest(end, digest);
        }
    }

    /// Appends a stamp, if the clock runs.
    fn stamp(&mut self, cx: &mut Context<'_>) {
        let stamp = self.stamper.as_mut().and_then(|stamper| stamper.stamp(cx.now()));
        append_own(Vec::from_iter(stamp), cx);
    }

    /// Returns the data of the response to a report or to forwarded writes.
    fn serve(
        &mut self,
        request: &ServiceRequest,
        cx: &mut Context<'_>,
    ) -> Result<Vec<u8>, ErrorCode> {
        let envelope = request.decode::<EnvelopeRequest>();
        let has_header = |header: &[u8]| {
            envelope.as_ref().is_ok_and(|envelope| envelope.request_data.starts_with(header))
        };
        let is_report = has_header(&reports::HEADER);
        let is_for_versions = has_header(&versions::HEADER);
        if let Some(authorizer) = &self.authorizer {
            // A replica that may not write must still report its version.
            let api = if is_report || is_for_versions { ApiKey::Fetch } else { request.api() };
            authorizer.authorize(api, request.context())?;
        }
        let envelope = envelope.map_err(|_| ErrorCode::INVALID_REQUEST)?;
        let response = if is_report {
            self.reports.on_report(cx.now(), &envelope)
        } else if is_for_versions {
            self.reports.on_versions_request(&envelope)
        } else {
            return self.append(&envelope, cx);
        };
        response.map_err(|_| ErrorCode::INVALID_REQUEST)
    }

    /// Appends the valid records of a request once, and returns the list of the others.
    fn append(
        &mut self,
        envelope: &EnvelopeRequest,
        cx: &mut Context<'_>,
    ) -> Result<Vec<u8>, ErrorCode> {
        let forward = Forward::decode(envelope).map_err(|_| ErrorCode::INVALID_REQUEST)?;
        if forward.cluster != self.state.cluster {
            return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        // The writer repeats the request.
        if self.reports.is_starting() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if self.forwarded.len() >= MAX_WRITERS {
            cx.resign();
        }
        if self.has_failed || cx.next_offset().is_none() || self.led != Some(forward.epoch) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let (limit, mut rejections) = (cx.max_append_bytes(), Vec::new());
        let (mut appends, mut free) = (Vec::<Vec<_>>::new(), 0);
        for (index, record) in forward.records.into_iter().enumerate() {
            let bytes = record.len() + Context::RECORD_OVERHEAD;
            let checked = match bytes <= limit {
                true => {
                    record::validate::<A::Command>(&record, self.state.level, self.state.version)
                }
                false => Err(format!("{bytes} bytes exceed the batch limit of {limit} bytes")),
            };
            if let Err(reason) = checked {
                put_rejection(index, &reason, &mut rejections)
                    .map_err(|_| ErrorCode::INVALID_REQUEST)?;
                continue;
            }
            match appends.last_mut() {
                Some(append) if bytes <= free => append.push(record),
                _ => {
                    appends.push(vec![record]);
                    free = limit;
                }
            }
            free -= bytes;
        }
        if !appends.is_empty() {
            self.stamp(cx);
        }
        let last = self.forwarded.entry(forward.writer).or_default();
        if forward.number > *last {
            *last = forward.number;
            for records in appends {
                cx.append(records).expect("a leader takes valid records within the limit");
            }
        }
        Ok(rejections)
    }
}

fn append_own(records: Vec<Bytes>, cx: &mut Context<'_>) {
    if !records.is_empty() && cx.next_offset().is_some() {
        cx.append(records).expect("a leader takes a few small records");
    }
}

impl<A: App> StateMachine for Machine<A> {
    fn apply(&mut self, batch: &CommittedBatch) {
        let (end, writer) = (OffsetAndEpoch::new(batch.end_offset(), batch.epoch()), self.writer);
        self.run(|state| Ok(Update::Applied(end, state.apply(batch, writer)?)));
        if std::mem::take(&mut self.state.is_digest_due) {
            self.take_digest(end.offset);
        }
    }

    fn bootstrap(&mut self, records: &[Bytes]) {
        let is_empty = self.state.resumed.is_none_or(|at| at.offset == Offset::ZERO);
        if is_empty && records == [Level::of_new_cluster()] {
            self.is_log_empty = true;
            self.reports.set_new(true);
        }
    }

    fn skip_control_batch(&mut self, end: OffsetAndEpoch) {
        self.first_epoch.get_or_insert(end.epoch);
        self.run(|state| state.skip(end).map(|()| Update::Control(end)));
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        let id = snapshot.id();
        // A matching digest ends the doubt too, on another thread.
        self.state.is_unverified = self.reports.is_unverified();
        self.run(|state| super::history::load(state, id, snapshot).map(|()| Update::Loaded(id)));
        if !self.state.is_unverified {
            self.reports.set_unverified(false);
        }
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        self.records()
    }

    fn resumes_at(&self) -> Option<OffsetAndEpoch> {
        self.state.resumed
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
        // Only the first leader knows that its cluster is new. This disk may replace a lost one.
        // But the initial states on disk can be compared only before the first command.
        if self.first_epoch.is_some_and(|first| first < leadership.epoch)
            && self.state.own_origin.is_none()
        {
            self.reports.set_new(false);
        }
        let same = self.stamper.take().filter(|stamper| stamper.epoch == leadership.epoch);
        self.stamper = leadership.token.as_ref().map(|it| same.unwrap_or(Stamper::new(it.epoch())));
        if leadership.token.is_some() && self.led != Some(leadership.epoch) {
            self.led = Some(leadership.epoch);
            self.forwarded.clear();
        }
    }
}

impl<A: App> Service for Machine<A> {
    fn apis(&self) -> Vec<ApiSpec> {
        vec![ApiSpec::new(ApiKey::Envelope).limit(MAX_REQUEST_BYTES)]
    }

    fn authorizer(&self) -> Option<Arc<dyn Authorizer>> {
        self.authorizer.clone()
    }

    fn deadline(&self) -> Option<Instant> {
        let deadline =
            self.state.deadline.filter(|_| self.state.level.format > 2 && !self.has_failed)?;
        self.stamper.as_ref()?.next_tick(&self.state.header.clock, deadline)
    }

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        let (id, request) = match event {
            ServiceEvent::Request { id, request } => (id, request),
            ServiceEvent::Activated if self.reports.is_new_cluster() => {
                return append_own(self.first_records(), cx);
            }
            ServiceEvent::Activated if self.is_log_empty => return self.reports.upgrade_format(),
            ServiceEvent::Tick => {
                if let Some(stamper) = &mut self.stamper {
                    stamper.began.get_or_insert(cx.now());
                    self.reports.begin_stamping(stamper.epoch);
                }
                return self.stamp(cx);
            }
            ServiceEvent::Wake => return append_own(self.reports.replace_queued(Vec::new()), cx),
            _ => return,
        };
        let mut response = EnvelopeResponse::default();
        match self.serve(&request, cx) {
            Ok(data) => response.response_data = Some(data.into()),
            Err(error) => response.error_code = error.0,
        }
        // The writer learns of the commit from its own log, so the response does not wait for it.
        match request.response_format().encode(&response) {
            Ok(response) => cx.reply(id, response),
            Err(_) => cx.close(id),
        }
    }
}
