//! The service: it applies the log to the image, and passes events to the domains.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Epoch, Instant, Offset, OffsetAndEpoch};
use quorate_driver::service::{ApiSpec, Authorizer, Context, Features, Service, ServiceEvent};
use quorate_driver::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};
use quorate_metadata::features::LATEST_PRODUCTION;
use quorate_metadata::{ApplyError, BootstrapRecords, MetadataImage};
use quorate_wire::message::DescribedRejection;
use tracing::{error, info, warn};

use crate::activation::{Activation, Role};
use crate::configs::connection_limits::ConnectionLimits;
use crate::controllers::Registrar;
use crate::features::UnsupportedLevel;
use crate::monitor::{BrokerMonitor, Monitor};
use crate::overview::{Overview, Reporter};
use crate::partitions::FalseClaims;
use crate::request::Requests;
use crate::turn::Turn;
use crate::{
    BootstrapError, ControllerConfig, CredentialView, Loggers, apis, census, configs,
    describe_brokers, features, quorum,
};

/// The role of a controller, and counts of its committed metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statistics {
    /// Whether this node is the active controller.
    pub is_active: bool,
    /// Whether a record could not be replayed. All counts are then zero.
    pub has_failed: bool,
    /// The number of registered brokers that are not fenced.
    pub active_brokers: usize,
    /// The number of registered brokers that are fenced.
    pub fenced_brokers: usize,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of partitions without a leader.
    pub offline_partitions: usize,
}

type StatisticsCallback = Box<dyn FnMut(&Statistics) + Send>;

/// A KRaft controller. It is active while its node leads, and a standby otherwise.
///
/// A record that cannot be replayed does not stop the node. The node keeps replicating and voting,
/// but takes no snapshots and does not become active. Neither does it become active while a
/// committed feature level is above its range.
pub struct Controller {
    config: ControllerConfig,
    image: MetadataImage,
    /// The end of the last applied batch or loaded snapshot.
    applied: Option<OffsetAndEpoch>,
    has_caught_up: bool,
    leadership: Leadership,
    role: Role,
    activation: Activation,
    registrar: Registrar,
    requests: Requests,
    credentials: Option<CredentialView>,
    connection_limits: Option<ConnectionLimits>,
    /// The offset of the feature levels that were last published.
    features_offset: Option<Offset>,
    reported: Statistics,
    on_active: Box<dyn FnMut(Epoch) + Send>,
    on_statistics: StatisticsCallback,
    on_unsupported: Option<Box<dyn FnOnce(UnsupportedLevel) + Send>>,
    reporter: Option<Reporter>,
}

impl Controller {
    /// Creates a standby controller with an empty image.
    pub fn new(config: ControllerConfig) -> Controller {
        Controller {
            requests: Requests::new(&config),
            config,
            image: MetadataImage::default(),
            applied: None,
            has_caught_up: false,
            leadership: Leadership::default(),
            role: Role::Standby,
            activation: Activation::new(),
            registrar: Registrar::default(),
            credentials: None,
            connection_limits: None,
            features_offset: None,
            reported: Statistics::default(),
            on_active: Box::new(|_| {}),
            on_statistics: Box::new(|_| {}),
            on_unsupported: None,
            reporter: None,
        }
    }

    /// Sets the records to append if this node leads a log without a `metadata.version`. Without
    /// records, the cluster starts at the latest production version, as in Kafka.
    ///
    /// [`StateMachine::bootstrap`] sets them too, but cannot report an error.
    ///
    /// # Errors
    /// A record does not decode, or the `metadata.version` is missing or unknown.
    pub fn set_bootstrap_records(&mut self, records: &[Bytes]) -> Result<(), BootstrapError> {
        let records = match records {
            [] => BootstrapRecords::of(LATEST_PRODUCTION),
            _ => BootstrapRecords::new(records, configs::static_min_insync_replicas(&self.config))?,
        };
        self.activation.bootstrap = crate::kafka3::check_bootstrap(&self.config, records);
        Ok(())
    }

    /// Sets a callback that runs once in each epoch that this node leads, when its activation
    /// records, if any, are committed. Others may append through the node's handle from then on.
    /// It runs on the apply thread, also if the image has failed, and must not block.
    pub fn on_active(&mut self, callback: impl FnMut(Epoch) + Send + 'static) {
        self.on_active = Box::new(callback);
    }

    /// Sets a callback for changes of the statistics. It runs on the apply thread and must not
    /// block.
    pub fn on_statistics(&mut self, callback: impl FnMut(&Statistics) + Send + 'static) {
        self.on_statistics = Box::new(callback);
    }

    /// Sets a callback that gets an [`Overview`] after changes, at most four times per second. It
    /// runs on the apply thread and must not block.
    pub fn on_overview(&mut self, callback: impl FnMut(Overview) + Send + 'static) {
        self.reporter = Some(Reporter::new(Box::new(callback)));
    }

    /// Sets a callback for a committed feature level above this node's range. It runs on the apply
    /// thread, and not before the node has caught up, because a later record may lower the level.
    pub fn on_unsupported_level(
        &mut self,
        callback: impl FnOnce(UnsupportedLevel) + Send + 'static,
    ) {
        self.on_unsupported = Some(Box::new(callback));
    }

    /// Lets clients read and change log levels. By default, the controller lists no loggers.
    pub fn set_loggers(&mut self, loggers: Box<dyn Loggers>) {
        self.requests.loggers = Some(loggers);
    }

    /// Lets the controller fence brokers before their sessions end, unless that is turned off.
    pub fn set_broker_monitor(&mut self, monitor: Box<dyn BrokerMonitor>) {
        let (early, session) = (&self.config.early_fencing, self.config.broker_session_timeout);
        if early.silence_timeout.is_some_and(|timeout| !early.is_enabled || timeout >= session) {
            warn!(
                "quorate.broker.silence.timeout.ms has no effect: it must be below \
                 broker.session.timeout.ms, and needs quorate.broker.early.fencing.enable=true"
            );
        }
        self.requests.monitor = early.is_enabled.then(|| Monitor::new(monitor));
    }

    /// Sets a function that runs long computations on another thread. By default, they block.
    pub fn set_worker(&mut self, worker: crate::balance::Worker) {
        self.requests.worker = Some(worker);
    }

    /// Lets plans and healing read the brokers' disks. By default, they count as unreadable.
    pub fn set_disk_reader(&mut self, reader: crate::balance::DiskReader) {
        self.requests.disk_reader = Some(reader);
    }

    /// Sets a function that returns the listeners' new rejections. It must not block.
    pub fn set_rejection_source(
        &mut self,
        source: impl FnMut() -> Vec<DescribedRejection> + Send + 'static,
    ) {
        self.requests.health.source = Some(Box::new(source));
    }

    /// Keeps `view` up to date, so that listeners can check SCRAM logins.
    pub fn publish_credentials(&mut self, view: CredentialView) {
        self.credentials = Some(view);
    }

    /// Sets a callback that gets all committed `max.connection*` configs for this node whenever one
    /// changes, from the time that the node has caught up. The values are not validated. It runs on
    /// the apply thread and must not block.
    pub fn on_connection_limits(
        &mut self,
        callback: impl FnMut(&BTreeMap<String, String>) + Send + 'static,
    ) {
        self.connection_limits =
            Some(ConnectionLimits::new(self.config.node.0, Box::new(callback)));
    }

    /// Returns the reason why this node would not become active after it has replayed `image`.
    pub fn check_activation(&self, image: &MetadataImage) -> Result<(), String> {
        self.activation.check(image)
    }

    /// The metadata image.
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Returns the current statistics, in constant time.
    pub fn statistics(&self) -> Statistics {
        let committed = self.image.committed_summary();
        let has_failed = self.image.failure().is_some();
        Statistics {
            is_active: matches!(self.role, Role::Active(_)) && !has_failed,
            has_failed,
            active_brokers: committed.broker_count() - committed.fenced_broker_count(),
            fenced_brokers: committed.fenced_broker_count(),
            topics: committed.topic_count(),
            partitions: committed.partition_count(),
            offline_partitions: committed.offline_partition_count(),
        }
    }

    fn report_statistics(&mut self) {
        let statistics = self.statistics();
        if statistics != self.reported {
            (self.on_statistics)(&statistics);
            self.reported = statistics;
            self.on_overview_changed();
        }
    }

    fn on_overview_changed(&mut self) {
        self.reporter.iter_mut().for_each(Reporter::on_change);
    }

    fn count(&mut self, now: Instant, event: &ServiceEvent) {
        self.requests.counters.events += 1;
        if let ServiceEvent::Request { request, .. } = event {
            self.requests.counters.queue_time.record(now.since(request.context().arrival));
            self.on_overview_changed();
        }
    }

    fn report_overview(&mut self, now: Instant) {
        if let Some(reporter) = &mut self.reporter
            && reporter.deadline().is_some_and(|due| due <= now)
        {
            let (statistics, requests) = (self.reported.clone(), &mut self.requests);
            let (config, image) = (&self.config, &self.image);
            reporter
                .report(now, Overview::new(now, config, statistics, image, &self.role, requests));
            // An incident becomes a finding, or ends, without any record.
            if requests.health.incidents.is_any_open()
                || requests.health.elections.alarm().is_some()
            {
                reporter.on_change();
            }
        }
    }

    /// Gives the authorizer the committed ACLs. An old or empty set could lack a DENY, so it gets
    /// none during the replay at startup, or after a record has failed. The same holds for the
    /// credentials and the connection limits.
    fn publish_committed(&mut self) {
        let committed = self.image.committed_summary();
        let is_loaded = self.has_caught_up && committed.metadata_version().is_some();
        if let Some(limits) = self.connection_limits.as_mut().filter(|_| is_loaded) {
            limits.report_changes(&self.image);
        }
        if let Some(monitor) = self.requests.monitor.as_mut().filter(|_| self.has_caught_up) {
            monitor.on_replayed();
        }
        if let Some(view) = &self.credentials {
            view.publish(is_loaded.then(|| committed.credentials().clone()));
        }
        if let Some(authorizer) = &self.requests.authorizer {
            authorizer.publish(is_loaded.then(|| committed.acls().clone()));
        }
    }

    fn report_unsupported_level(&mut self) {
        if let Some(level) = self.activation.unsupported.as_ref().filter(|_| self.has_caught_up)
            && let Some(callback) = self.on_unsupported.take()
        {
            callback(level.clone());
        }
    }

    fn on_replayed(&mut self, end: OffsetAndEpoch, result: Result<(), ApplyError>) {
        self.applied = Some(end);
        self.on_overview_changed();
        self.publish_committed();
        if let Err(error) = result {
            error!(
                error = ?error.to_string(),
                "cannot replay the metadata log; this node keeps replicating, but takes no \
                 snapshots and cannot act as the controller; a newer release may know the record"
            );
        } else {
            let committed = self.image.committed_summary();
            self.activation.unsupported = UnsupportedLevel::find(&self.config, committed);
            self.report_unsupported_level();
        }
        self.report_statistics();
    }

    fn committed_end(&self) -> Offset {
        self.applied.map_or(Offset::ZERO, |end| end.offset)
    }

    fn has_failed_while_active(&self) -> bool {
        matches!(self.role, Role::Active(_))
            && (self.image.failure().is_some() || self.activation.unsupported.is_some())
    }

    fn has_new_features(&self) -> bool {
        self.features_offset != self.image.committed_summary().features_offset()
    }

    fn probe_deadline(&self) -> Option<Instant> {
        self.requests.monitor.as_ref()?.deadline()
    }

    fn follows_replicas(&self) -> bool {
        self.reporter.is_some() || matches!(self.role, Role::Active(_))
    }

    fn census_deadline(&self) -> Option<Instant> {
        self.requests.census.deadline(self.image.latest(), self.follows_replicas())
    }

    fn observe_incidents(&mut self, now: Instant) {
        let is_current = self.has_caught_up && self.follows_replicas();
        let Requests { census, health, .. } = &mut self.requests;
        let report = self.reporter.as_ref().and_then(Reporter::deadline);
        if now < health.incidents.next_observation && report.is_none_or(|due| now < due) {
            return;
        }
        let counts = census.counts.as_ref().filter(|_| is_current);
        let brokers = match &self.role {
            Role::Active(active) => Some(&active.brokers),
            _ => None,
        };
        health.incidents.observe(now, &self.config, self.image.latest(), counts, brokers);
    }

    fn registration_deadline(&self) -> Option<Instant> {
        let is_following = self.leadership.leader.is_some_and(|leader| leader != self.config.node);
        let deadline = self.registrar.deadline(self.config.node, self.image.latest());
        deadline.filter(|_| is_following || matches!(self.role, Role::Active(_)))
    }
}

impl StateMachine for Controller {
    fn apply(&mut self, batch: &CommittedBatch) {
        if self.image.failure().is_none() {
            let end = OffsetAndEpoch::new(batch.end_offset(), batch.epoch());
            self.requests.counters.applied_timestamp_ms = Some(batch.timestamp());
            self.requests.health.elections.on_batch(batch.epoch(), batch.timestamp());
            let claims = &mut self.activation.false_claims;
            let result = self.image.apply_observed(end, batch.records(), |before, record| {
                claims.observe(before, record);
            });
            let shutdowns = &mut self.requests.health.incidents.shutdowns;
            shutdowns.on_batch(self.image.latest(), batch.timestamp());
            self.on_replayed(end, result);
        } else {
            self.applied = Some(OffsetAndEpoch::new(batch.end_offset(), batch.epoch()));
        }
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        let id = snapshot.id();
        self.requests.census.restart();
        // A noted replica may have been in sync in the records that the snapshot replaces.
        self.activation.false_claims = FalseClaims::default();
        let result = self.image.load(id, snapshot.map(Ok::<_, ApplyError>));
        self.requests.health.incidents.shutdowns.on_snapshot(self.image.latest());
        self.on_replayed(id, result);
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        // Inside a transaction, the image is behind the log. An unsupported level may need other
        // record versions.
        if self.image.snapshot_id() != self.applied || self.activation.unsupported.is_some() {
            return None;
        }
        Some(Box::new(self.image.snapshot()?))
    }

    fn bootstrap(&mut self, records: &[Bytes]) {
        // Invalid records matter only if the log turns out to have no `metadata.version`.
        if let Err(error) = self.set_bootstrap_records(records) {
            self.activation.bootstrap = Err(error.to_string());
        }
    }

    fn caught_up(&mut self) {
        self.has_caught_up = true;
        self.report_unsupported_level();
        self.publish_committed();
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
        if leadership.token.is_some() {
            self.caught_up();
        }
        if let Role::Active(_) = std::mem::replace(&mut self.role, Role::Standby) {
            info!("this node is now a standby controller");
        }
        self.leadership = leadership.clone();
        self.image.rollback();
        self.requests.abandon();
        if !self.follows_replicas() {
            // At the next activation, these would hide all that has happened in between.
            self.requests.census.counts = None;
            self.requests.health.incidents.forget();
        }
        self.registrar.on_leader_changed();
        self.report_statistics();
    }
}

impl Service for Controller {
    fn apis(&self) -> Vec<ApiSpec> {
        apis::specs()
    }

    fn has_replay_failed(&self) -> bool {
        self.image.failure().is_some()
    }

    fn has_unfinished_work(&self) -> bool {
        matches!(&self.role, Role::Active(active) if active.brokers.has_unfinished_pass())
    }

    fn features(&self) -> Features {
        features::published(&self.config, self.image.committed_summary())
    }

    fn authorizer(&self) -> Option<Arc<dyn Authorizer>> {
        Some(self.requests.authorizer.clone()?)
    }

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        let now = cx.now();
        self.count(now, &event);
        self.requests.health.elections.now_ms = cx.wall_ms();
        self.requests.health.incidents.shutdowns.now_ms = cx.wall_ms();
        if self.has_new_features() {
            self.features_offset = self.image.committed_summary().features_offset();
            cx.publish_features(self.features());
        }
        let (committed, has_failed) = (self.committed_end(), self.has_failed_while_active());
        let should_register = self.registration_deadline().is_some_and(|due| due <= cx.now());
        let should_probe = self.probe_deadline().is_some_and(|due| due <= now);
        let should_count = self.census_deadline().is_some_and(|due| due <= now);
        if should_count {
            self.on_overview_changed();
        }
        let Controller { config, image, requests, role, activation, registrar, .. } = self;
        let leader = self.leadership.leader.map(|leader| leader.0);
        let turn = &mut Turn { config, image, requests, cx, leader, requester: None };

        // Settle the role first. `apply` and `leader_changed` cannot, because they have no context.
        if let ServiceEvent::Activated = event {
            *role = activation.start(turn);
        }
        if role.can_finish_activation(committed) {
            if let Role::Activating { last: Some(_), .. } = role {
                info!(end = %committed, "the activation records are committed");
            }
            *role = activation.finish(turn);
            (self.on_active)(self.leadership.epoch);
        } else if has_failed {
            *role = activation.finish(turn);
            turn.requests.abandon();
        }
        turn.requests.fail_abandoned(turn.cx);

        match event {
            ServiceEvent::Request { id, request } => {
                let result = apis::dispatch(role, turn, id, request, None);
                result.unwrap_or_else(|_| turn.cx.close(id));
            }
            ServiceEvent::Appended { ticket, offsets } => role.on_appended(ticket, offsets),
            ServiceEvent::Response { call, response } => {
                if let Some(reply) = turn.requests.raft_calls.remove(&call) {
                    quorum::on_response(turn.cx, &reply, response);
                } else if let Role::Active(active) = role
                    && let Some(pending) = active.feature_updates.remove(&call)
                {
                    features::on_raft_response(turn, pending, response);
                } else {
                    registrar.on_response(turn.now(), call, response);
                }
            }
            ServiceEvent::Tick => {
                if should_register {
                    registrar.attempt(role.active(turn).ok(), turn);
                }
                if should_probe {
                    turn.update_probes();
                }
                role.on_tick(turn);
                if should_count {
                    for waiter in census::step(turn) {
                        describe_brokers::respond(role, turn, waiter);
                    }
                }
            }
            ServiceEvent::Wake => {
                if let Role::Active(active) = role {
                    active.brokers.on_wake(now);
                }
            }
            _ => {}
        }
        self.report_statistics();
        self.observe_incidents(now);
        self.report_overview(now);
    }

    fn deadline(&self) -> Option<Instant> {
        if self.has_new_features()
            || self.has_failed_while_active()
            || self.role.can_finish_activation(self.committed_end())
            || self.requests.has_abandoned()
        {
            return Some(Instant::default());
        }
        let report = self.reporter.as_ref().and_then(Reporter::deadline);
        [self.role.deadline(), self.registration_deadline(), self.probe_deadline(), report]
            .into_iter()
            .flatten()
            .chain(self.census_deadline())
            .min()
    }
}
