//! The history of each broker's replicas, as far as this controller has seen it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{Broker, Metadata};

use super::census::{BrokerCounts, Counts};
use super::outages::{Cause, Instability, Outages, usual_count};
use super::shutdowns::Shutdowns;
use crate::brokers::{Brokers, lag_timeout};
use crate::settings::ControllerConfig;

const INTERVAL: Duration = Duration::from_millis(250);

/// The time after an orderly shutdown in which a broker may return and catch up.
const RESTART: Duration = Duration::from_secs(600);

/// A period in which a broker's replicas were missing, with at most short interruptions.
pub(super) struct Incident {
    pub(super) since: Instant,
    pub(super) has_relapsed: bool,
    /// The end of the time for a restart, if the broker has shut down in an orderly way.
    restart_end: Option<Instant>,
}

/// The state of a broker's replicas at the latest observation.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Replicas {
    /// All have been in sync since this time.
    Whole(Instant),
    /// Some have left their ISRs, and the broker has been in service ever since.
    Dropped,
    /// Some are missing, and the broker has been out of service since they were last in sync.
    Interrupted,
    /// Some were already missing at the first observation, or when their partitions got a leader
    /// again, so the cause is not known.
    Inherited,
}

/// One broker that has replicas.
pub(super) struct History {
    pub(super) replicas: Replicas,
    pub(super) incident: Option<Incident>,
    /// Absent if the broker is not registered.
    epoch: Option<i64>,
    is_up: bool,
    leaderless: usize,
    outages: Outages,
}

/// One observation of a broker.
struct Sample {
    epoch: Option<i64>,
    is_up: bool,
    is_whole: bool,
    leaderless: usize,
    /// The cause of its missing replicas, if it is up.
    cause: Cause,
    restart_end: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct Incidents {
    by_broker: BTreeMap<i32, History>,
    pub(crate) shutdowns: Shutdowns,
    pub(crate) next_observation: Instant,
}

impl Incidents {
    /// Without `counts`, this node does not follow the replicas, and forgets their history. Only the
    /// active controller has `brokers`.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        config: &ControllerConfig,
        latest: &Metadata,
        counts: Option<&Counts>,
        brokers: Option<&Brokers>,
    ) {
        self.next_observation = now + INTERVAL;
        let mut previous = std::mem::take(&mut self.by_broker);
        let Some(counts) = counts else { return };
        for (&id, own) in counts.brokers.iter().filter(|(_, own)| own.replicas > 0) {
            let broker = latest.broker(id);
            let epoch = broker.map(Broker::epoch);
            // The counts can be older than a restart.
            let is_up =
                own.is_active && broker.is_some_and(Broker::is_active) && epoch == Some(own.epoch);
            let sample = Sample {
                epoch,
                is_up,
                is_whole: is_up && own.missing.count == 0,
                leaderless: own.leaderless,
                cause: cause_of_drops(counts, own),
                restart_end: broker.and_then(|own| self.shutdown_end(now, config, own, brokers)),
            };
            let mut history = previous.remove(&id).unwrap_or_else(|| History::new(epoch));
            history.record(now, config, &sample);
            self.by_broker.insert(id, history);
        }
        let all = self.by_broker.values().map(|history| &history.outages);
        let Some(usual) = usual_count(all) else { return };
        for history in self.by_broker.values_mut() {
            if !matches!(history.replicas, Replicas::Whole(_)) {
                history.outages.compare(usual);
            }
        }
    }

    /// Forgets the history of the replicas, but not the shutdowns, which every node follows.
    pub(crate) fn forget(&mut self) {
        self.by_broker.clear();
    }

    /// Whether a finding can begin or end without any record.
    pub(crate) fn is_any_open(&self) -> bool {
        let mut all = self.by_broker.values();
        all.any(|history| history.incident.is_some() || history.outages.instability().is_some())
    }

    pub(super) fn history(&self, broker: i32) -> Option<&History> {
        self.by_broker.get(&broker)
    }

    pub(super) fn instability(&self, broker: i32) -> Option<Instability> {
        self.history(broker)?.outages.instability()
    }

    /// Returns the time until which a broker counts as restarting, if it has shut down in an orderly
    /// way. A broker that stops again before it has caught up gets no more time.
    pub(super) fn restart_end(
        &self,
        now: Instant,
        config: &ControllerConfig,
        broker: &Broker,
        brokers: Option<&Brokers>,
    ) -> Option<Instant> {
        let of_shutdown = self.shutdown_end(now, config, broker, brokers)?;
        let incident = self.history(broker.id()).and_then(|history| history.incident.as_ref());
        let of_incident = incident.and_then(|incident| incident.restart_end);
        Some(of_incident.map_or(of_shutdown, |end| end.min(of_shutdown)))
    }

    /// Like [`Incidents::restart_end`], from the shutdown of the current incarnation alone.
    fn shutdown_end(
        &self,
        now: Instant,
        config: &ControllerConfig,
        broker: &Broker,
        brokers: Option<&Brokers>,
    ) -> Option<Instant> {
        let restart = config.scaled(RESTART);
        if let Some(released_at) = brokers.and_then(|brokers| brokers.released_at(broker)) {
            return Some(released_at + restart);
        }
        if !broker.in_controlled_shutdown() {
            return None;
        }
        if !broker.is_fenced() {
            return Some(now + restart);
        }
        match self.shutdowns.age(broker) {
            Some(age) => Some(now + restart.saturating_sub(age)),
            // The shutdown can be of any age, so it gets only the time of any other incident.
            None => Some(now + 2 * lag_timeout(config)),
        }
    }
}

fn cause_of_drops(counts: &Counts, own: &BrokerCounts) -> Cause {
    let is_alone = |leader| counts.brokers.get(&leader).is_some_and(|own| own.alone.count > 0);
    match own.dropped_by[..] {
        [leader] if is_alone(leader) => Cause::Leader,
        [] | [_] => Cause::Unclear,
        _ => Cause::Own,
    }
}

impl Incident {
    pub(super) fn is_restart(&self, now: Instant) -> bool {
        self.restart_end.is_some_and(|end| now < end)
    }
}

impl History {
    fn new(epoch: Option<i64>) -> History {
        History {
            replicas: Replicas::Inherited,
            incident: None,
            epoch,
            is_up: false,
            leaderless: 0,
            outages: Outages::default(),
        }
    }

    fn record(&mut self, now: Instant, config: &ControllerConfig, sample: &Sample) {
        let lag_timeout = lag_timeout(config);
        let whole_since = match self.replicas {
            Replicas::Whole(since) => Some(since),
            _ => None,
        };
        let whole_for = whole_since.map_or(Duration::ZERO, |since| now.since(since));
        self.outages.expire(now, lag_timeout, whole_for);
        if whole_for >= lag_timeout {
            self.incident = None;
        }
        let has_restarted = std::mem::replace(&mut self.epoch, sample.epoch) != sample.epoch;
        let was_up = std::mem::replace(&mut self.is_up, sample.is_up);
        let were_leaderless = std::mem::replace(&mut self.leaderless, sample.leaderless);
        if sample.is_whole {
            self.replicas = Replicas::Whole(whole_since.unwrap_or(now));
            // A restart ends once the broker has caught up, because the next one may follow at once.
            self.incident.take_if(|incident| incident.restart_end.is_some());
            return;
        }

        // A replica is not missing while its partition is offline. The returning leader has not
        // dropped it, and has the last in-sync copy.
        let is_dropped = whole_since.is_some() && sample.leaderless >= were_leaderless;
        if whole_since.is_some() {
            self.replicas = if is_dropped { Replicas::Dropped } else { Replicas::Inherited };
        }
        // A broker that stops again before it has caught up is no better than one that had.
        let has_stopped = was_up && (has_restarted || !sample.is_up);
        if is_dropped || has_stopped {
            self.outages.on_start(now, lag_timeout);
        }
        if has_restarted || !sample.is_up {
            self.replicas = Replicas::Interrupted;
            self.outages.on_evidence(Cause::Own);
        } else if self.replicas == Replicas::Dropped {
            self.outages.on_evidence(sample.cause);
        }
        let has_relapsed = whole_since.is_some() && self.incident.is_some();
        let incident =
            self.incident.get_or_insert(Incident { since: now, has_relapsed, restart_end: None });
        incident.has_relapsed |= has_relapsed;
        if let Some(end) = sample.restart_end {
            let latest_end =
                incident.restart_end.unwrap_or(incident.since + config.scaled(RESTART));
            incident.restart_end = Some(end.min(latest_end));
        }
    }
}
