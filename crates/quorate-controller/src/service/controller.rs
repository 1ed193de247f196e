//! The service: it applies the log to the image, and passes events to the domains.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Epoch, Instant, Offset, OffsetAndEpoch};
use quorate_driver::service::{ApiSpec, Authorizer, Context, Features, Service, ServiceEvent};
use quorate_driver::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};
use quorate_metadata::bootstrap::BootstrapError;
use quorate_metadata::features::LATEST_PRODUCTION;
use quorate_metadata::{ApplyError, BootstrapRecords, MetadataImage};
use tracing::{error, info, warn};

use super::activation::{Activation, Role};
use super::overview::{Overview, Reporter};
use super::{apis, describe_brokers};
use crate::configs;
use crate::configs::connection_limits::ConnectionLimits;
use crate::controllers::Registrar;
use crate::features::{self, UnsupportedLevel};
use crate::health::links::BrokenLinks;
use crate::health::{Health, Judge};
use crate::moves::Helpers;
use crate::partitions::FalseClaims;
use crate::security::credentials::CredentialView;
use crate::service::State;
use crate::service::hooks::{Hooks, Observer};
use crate::settings::ControllerConfig;
use crate::turn::monitor::{BrokerMonitor, Monitor};
use crate::turn::rejections::Rejections;
use crate::turn::request::Requests;
use crate::turn::{Turn, quorum};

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
    state: State,
    helpers: Helpers,
    activation: Activation,
    registrar: Registrar,
    requests: Requests,
    credentials: Option<CredentialView>,
    connection_limits: Option<ConnectionLimits>,
    /// The offset of the feature levels that were last published.
    features_offset: Option<Offset>,
    reported: Statistics,
    on_active: Box<dyn FnMut(Epoch) + Send>,
    on_statistics: Observer<Statistics>,
    on_unsupported: Option<Box<dyn FnOnce(UnsupportedLevel) + Send>>,
    reporter: Option<Reporter>,
}

impl Controller {
    /// Creates a standby controller with an empty image.
    pub fn new(config: ControllerConfig, hooks: Hooks) -> Controller {
        let mut requests = Requests::new(&config);
        requests.loggers = hooks.loggers;
        requests.monitor = hooks.broker_monitor.and_then(|source| monitor(&config, source));
        requests.rejections = Rejections::new(hooks.rejection_source);
        let follow_limits = |callback| ConnectionLimits::new(config.node.0, callback);
        Controller {
            requests,
            connection_limits: hooks.on_connection_limits.map(follow_limits),
            config,
            image: MetadataImage::default(),
            applied: None,
            has_caught_up: false,
            leadership: Leadership::default(),
            state: State { role: Role::Standby, health: Health::default() },
            activation: Activation::new(hooks.disk_reader.is_some()),
            helpers: Helpers { worker: hooks.worker, disk_reader: hooks.disk_reader },
            registrar: Registrar::default(),
            credentials: hooks.credentials,
            features_offset: None,
            reported: Statistics::default(),
            on_active: hooks.on_active.unwrap_or_else(|| Box::new(|_| {})),
            on_statistics: hooks.on_statistics.unwrap_or_else(|| Box::new(|_| {})),
            on_unsupported: hooks.on_unsupported_level,
            reporter: hooks.on_overview.map(Reporter::new),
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
        self.activation.bootstrap = crate::turn::kafka3::check_bootstrap(&self.config, records);
        Ok(())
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
            is_active: matches!(self.state.role, Role::Active(_)) && !has_failed,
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
                .report(now, Overview::new(now, config, statistics, image, &self.state, requests));
            // An incident becomes a finding, or ends, without any record.
            if self.state.health.incidents.is_any_open()
                || self.state.health.elections.alarm().is_some()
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
        matches!(self.state.role, Role::Active(_))
            && (self.image.failure().is_some() || self.activation.unsupported.is_some())
    }

    fn has_new_features(&self) -> bool {
        self.features_offset != self.image.committed_summary().features_offset()
    }

    fn probe_deadline(&self) -> Option<Instant> {
        self.requests.monitor.as_ref()?.deadline()
    }

    fn follows_replicas(&self) -> bool {
        self.reporter.is_some() || matches!(self.state.role, Role::Active(_))
    }

    fn census_deadline(&self) -> Option<Instant> {
        let census = &self.state.health.census;
        // Producers wait for a removal, which would outdate the counts anyway.
        if let Role::Active(active) = &self.state.role
            && census.can_pause()
            && active.brokers.removals().is_unfinished()
        {
            return None;
        }
        census.deadline(self.image.latest(), self.follows_replicas())
    }

    fn observe_incidents(&mut self, now: Instant) {
        let is_current = self.has_caught_up && self.follows_replicas();
        let Health { census, incidents, .. } = &mut self.state.health;
        let report = self.reporter.as_ref().and_then(Reporter::deadline);
        if now < incidents.next_observation && report.is_none_or(|due| now < due) {
            return;
        }
        let counts = census.counts.as_ref().filter(|_| is_current);
        let brokers = match &self.state.role {
            Role::Active(active) => Some(&active.brokers),
            _ => None,
        };
        incidents.observe(now, &self.config, self.image.latest(), counts, brokers);
        let health = &mut self.state.health;
        if let Some(counts) = health.census.counts.as_ref().filter(|_| is_current) {
            let judge = Judge::new(now, &self.config, self.image.latest(), health, brokers);
            health.links = health.links.next(&judge, counts);
            health.census.watch(&health.links);
        }
    }

    fn registration_deadline(&self) -> Option<Instant> {
        let is_following = self.leadership.leader.is_some_and(|leader| leader != self.config.node);
        let deadline = self.registrar.deadline(self.config.node, self.image.latest());
        deadline.filter(|_| is_following || matches!(self.state.role, Role::Active(_)))
    }
}

/// Returns the monitor for early fencing, unless that is turned off.
fn monitor(config: &ControllerConfig, source: Box<dyn BrokerMonitor>) -> Option<Monitor> {
    let early = &config.early_fencing;
    let is_useless = |timeout| !early.is_enabled || timeout >= config.broker_session_timeout;
    if early.silence_timeout.is_some_and(is_useless) {
        warn!(
            "quorate.broker.silence.timeout.ms has no effect: it must be below \
             broker.session.timeout.ms, and needs quorate.broker.early.fencing.enable=true"
        );
    }
    early.is_enabled.then(|| Monitor::new(source))
}

impl StateMachine for Controller {
    fn apply(&mut self, batch: &CommittedBatch) {
        if self.image.failure().is_none() {
            let end = OffsetAndEpoch::new(batch.end_offset(), batch.epoch());
            self.requests.counters.applied_timestamp_ms = Some(batch.timestamp());
            self.state.health.elections.on_batch(batch.epoch(), batch.timestamp());
            let claims = &mut self.activation.false_claims;
            let result = self.image.apply_observed(end, batch.records(), |before, record| {
                claims.observe(before, record);
            });
            let shutdowns = &mut self.state.health.incidents.shutdowns;
            shutdowns.on_batch(self.image.latest(), batch.timestamp());
            self.on_replayed(end, result);
        } else {
            self.applied = Some(OffsetAndEpoch::new(batch.end_offset(), batch.epoch()));
        }
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        let id = snapshot.id();
        self.state.health.restart_passes();
        // A noted replica may have been in sync in the records that the snapshot replaces.
        self.activation.false_claims = FalseClaims::default();
        let result = self.image.load(id, snapshot.map(Ok::<_, ApplyError>));
        self.state.health.incidents.shutdowns.on_snapshot(self.image.latest());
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
        if let Role::Active(_) = std::mem::replace(&mut self.state.role, Role::Standby) {
            info!("this node is now a standby controller");
        }
        self.leadership = leadership.clone();
        self.image.rollback();
        self.state.health.restart_passes();
        self.requests.abandon();
        if !self.follows_replicas() {
            // At the next activation, these would hide all that has happened in between.
            self.state.health.census.counts = None;
            self.state.health.incidents.forget();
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
        matches!(&self.state.role, Role::Active(active) if active.brokers.has_unfinished_pass())
    }

    fn round_budget(&self) -> usize {
        self.config.step_partitions.max(1)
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
        self.state.health.elections.now_ms = cx.wall_ms();
        self.state.health.incidents.shutdowns.now_ms = cx.wall_ms();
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
        let Controller { config, image, requests, state, helpers, activation, registrar, .. } =
            self;
        let leader = self.leadership.leader.map(|leader| leader.0);
        let turn = &mut Turn { config, image, requests, cx, leader, requester: None };

        // Settle the role first. `apply` and `leader_changed` cannot, because they have no context.
        if let ServiceEvent::Activated = event {
            state.role = activation.start(turn);
        }
        if state.role.can_finish_activation(committed) {
            if let Role::Activating { last: Some(_), .. } = state.role {
                info!(end = %committed, "the activation records are committed");
            }
            state.role = activation.finish(turn);
            state.health.links = BrokenLinks::inherit(turn);
            state.health.census.watch(&state.health.links);
            (self.on_active)(self.leadership.epoch);
        } else if has_failed {
            state.role = activation.finish(turn);
            state.health.restart_passes();
            turn.requests.abandon();
        }
        turn.requests.fail_abandoned(turn.cx);

        match event {
            ServiceEvent::Request { id, request } => {
                let result = apis::dispatch(state, turn, id, request, None);
                result.unwrap_or_else(|_| turn.cx.close(id));
            }
            ServiceEvent::Appended { ticket, offsets } => state.role.on_appended(ticket, offsets),
            ServiceEvent::Response { call, response } => {
                if let Some(reply) = turn.requests.raft_calls.remove(&call) {
                    quorum::on_response(turn.cx, &reply, response);
                } else if let Role::Active(active) = &mut state.role
                    && let Some(pending) = active.feature_updates.remove(&call)
                {
                    features::on_raft_response(turn, pending, response);
                } else {
                    registrar.on_response(turn.now(), call, response);
                }
            }
            ServiceEvent::Tick => {
                if should_register {
                    registrar.attempt(state.role.active(turn).is_ok(), turn);
                }
                if should_probe {
                    turn.update_probes();
                }
                state.role.on_tick(turn, &state.health, helpers);
                apis::resume(state, turn);
                if should_count {
                    for waiter in state.health.census.step(turn, &state.health.links) {
                        describe_brokers::on_counted(state, turn, waiter);
                    }
                }
                describe_brokers::step_forecast(state, turn);
            }
            ServiceEvent::Wake => {
                if let Role::Active(active) = &mut state.role {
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
            || self.state.role.can_finish_activation(self.committed_end())
            || self.requests.has_abandoned()
            || self.state.health.forecast.is_busy()
        {
            return Some(Instant::default());
        }
        let report = self.reporter.as_ref().and_then(Reporter::deadline);
        [self.state.role.deadline(), self.registration_deadline(), self.probe_deadline(), report]
            .into_iter()
            .flatten()
            .chain(self.census_deadline())
            .min()
    }
}
