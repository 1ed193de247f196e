//! Runs an [`App`] as a service.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::message::ErrorCode;
use quorate_core::{Epoch, OffsetAndEpoch};
use quorate_rpc::ApiKey;
use quorate_wire::message::EnvelopeResponse;

use super::forward::{Forward, put_rejection};
use super::state::State;
use super::{App, Applied, SharedState, StateError, record};
use crate::service::{ApiSpec, Authorizer, Context, Service, ServiceEvent, ServiceRequest};
use crate::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};

/// The number of writers that a leader remembers in one epoch. It resigns rather than forget one.
const MAX_WRITERS: usize = 1 << 16;
/// The largest batch, and space for the lengths of its records.
const MAX_REQUEST_BYTES: usize = 9 << 20;

/// A change that a [`Machine`] reports, after readers can see it.
#[derive(Debug)]
#[non_exhaustive]
pub enum Update<R> {
    /// A batch that ends here was applied, with the results of this node's writes in it.
    Applied(OffsetAndEpoch, Vec<Applied<R>>),
    /// A batch of control records ends here. It may have changed the voters.
    Control(OffsetAndEpoch),
    /// A snapshot was loaded.
    Loaded(OffsetAndEpoch),
    /// The application failed. The machine ignores all later input, and the node must stop.
    Failed(String),
}

/// The service that applies an [`App`]'s commands and, on the leader, appends forwarded writes.
pub struct Machine<A: App> {
    state: State<A>,
    writer: u64,
    report: Box<dyn FnMut(Update<A::Reply>) + Send>,
    authorizer: Option<Arc<dyn Authorizer>>,
    has_failed: bool,
    /// The last epoch that this node led.
    led: Option<Epoch>,
    /// The number of each writer's last request that was appended in that epoch.
    forwarded: BTreeMap<u64, u64>,
}

impl<A: App> Machine<A> {
    /// Opens the application. `writer` is the id of this node's [`Writer`](super::Writer), and
    /// `log_has` is [`Directory::has_position`](crate::Directory::has_position).
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn open(
        app: A,
        cluster: &str,
        writer: u64,
        log_has: impl FnOnce(OffsetAndEpoch) -> bool,
        report: impl FnMut(Update<A::Reply>) + Send + 'static,
    ) -> Result<Machine<A>, StateError> {
        Ok(Machine {
            state: State::open(app, cluster, log_has)?,
            writer,
            report: Box::new(report),
            authorizer: None,
            has_failed: false,
            led: None,
            forwarded: BTreeMap::new(),
        })
    }

    /// Sets the authorizer of all requests. It sees forwarded writes as [`ApiKey::Envelope`].
    #[must_use]
    pub fn with_authorizer(self, authorizer: Option<Arc<dyn Authorizer>>) -> Machine<A> {
        Machine { authorizer, ..self }
    }

    /// Returns read access to the application.
    pub fn state(&self) -> SharedState<A> {
        self.state.shared.clone()
    }

    /// Returns the records of a snapshot of the current state, unless the application has failed.
    pub fn records(&self) -> Option<SnapshotRecords> {
        self.state.snapshot()
    }

    fn run(&mut self, step: impl FnOnce(&mut State<A>) -> Result<Update<A::Reply>, String>) {
        if !self.has_failed {
            let update = step(&mut self.state);
            self.has_failed = update.is_err();
            (self.report)(update.unwrap_or_else(Update::Failed));
        }
    }

    /// Appends the valid records of a request once, and returns the list of the others.
    fn append(
        &mut self,
        request: &ServiceRequest,
        cx: &mut Context<'_>,
    ) -> Result<Vec<u8>, ErrorCode> {
        if let Some(authorizer) = &self.authorizer {
            authorizer.authorize(request.api(), request.context())?;
        }
        let envelope = request.decode().map_err(|_| ErrorCode::INVALID_REQUEST)?;
        let forward = Forward::decode(&envelope).map_err(|_| ErrorCode::INVALID_REQUEST)?;
        if forward.cluster != self.state.cluster {
            return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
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
                true => record::validate::<A::Command>(&record),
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

impl<A: App> StateMachine for Machine<A> {
    fn apply(&mut self, batch: &CommittedBatch) {
        let (end, writer) = (OffsetAndEpoch::new(batch.end_offset(), batch.epoch()), self.writer);
        self.run(|state| Ok(Update::Applied(end, state.apply(batch, writer)?)));
    }

    fn skip_control_batch(&mut self, end: OffsetAndEpoch) {
        self.run(|state| state.skip(end).map(|()| Update::Control(end)));
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        let id = snapshot.id();
        self.run(|state| state.load(id, snapshot).map(|()| Update::Loaded(id)));
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        self.records()
    }

    fn resumes_at(&self) -> Option<OffsetAndEpoch> {
        self.state.resumed
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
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

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        let ServiceEvent::Request { id, request } = event else { return };
        let mut response = EnvelopeResponse::default();
        match self.append(&request, cx) {
            Ok(rejections) => response.response_data = Some(rejections.into()),
            Err(error) => response.error_code = error.0,
        }
        // The writer learns of the commit from its own log, so the response does not wait for it.
        match request.response_format().encode(&response) {
            Ok(response) => cx.reply(id, response),
            Err(_) => cx.close(id),
        }
    }
}
