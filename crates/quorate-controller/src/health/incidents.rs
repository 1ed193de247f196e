//! The brokers whose replicas are missing or that do not apply the log, whatever the cause.
//!
//! The symptoms decide whether there is a finding. What is known about the cause only adds advice.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::Metadata;

use super::RESTART;
use crate::ControllerConfig;
use crate::brokers::Brokers;
use crate::census::Counts;

const INTERVAL: Duration = Duration::from_millis(250);
const MAX_PATIENCE: Duration = Duration::from_secs(30);

/// The time for which a broker may lag behind the log, and for which it must be in sync to end an
/// incident. Its replicas may be missing for twice as long.
pub(super) fn patience(config: &ControllerConfig) -> Duration {
    config.replica_lag.min(MAX_PATIENCE)
}

/// A period in which a broker's replicas were missing, with at most short interruptions.
#[derive(Default)]
pub(super) struct Incident {
    pub(super) since: Instant,
    /// Since when all its replicas have been in sync again.
    pub(super) whole_since: Option<Instant>,
    pub(super) has_relapsed: bool,
    is_orderly: bool,
    /// Whether the broker has been out of service since its replicas were last in sync.
    pub(super) was_down: bool,
}

#[derive(Default)]
pub(crate) struct Incidents {
    pub(super) by_broker: BTreeMap<i32, Incident>,
    pub(crate) next_observation: Instant,
}

impl Incidents {
    /// Without `counts`, this node does not follow the replicas, and forgets the incidents.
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
        for (&id, own) in counts.iter().flat_map(|it| &it.brokers).filter(|it| it.1.replicas > 0) {
            let broker = latest.broker(id);
            // The counts can be older than a restart.
            let is_up =
                own.is_active && broker.is_some_and(|it| it.is_active() && it.epoch() == own.epoch);
            let is_whole = is_up && own.missing.count == 0;
            let has_ended =
                |it: &Incident| it.whole_since.is_some_and(|at| at + patience(config) <= now);
            let mut incident = match previous.remove(&id).filter(|it| !has_ended(it)) {
                Some(Incident { is_orderly: true, .. }) | None if is_whole => continue,
                Some(incident) => incident,
                None => Incident { since: now, ..Incident::default() },
            };
            incident.has_relapsed |= !is_whole && incident.whole_since.is_some();
            incident.whole_since = is_whole.then(|| incident.whole_since.unwrap_or(now));
            incident.was_down = !is_whole && (incident.was_down || !is_up);
            incident.is_orderly |= broker.is_some_and(|it| {
                it.in_controlled_shutdown()
                    || brokers.is_some_and(|all| all.stopped_at(it).is_some())
            });
            self.by_broker.insert(id, incident);
        }
    }

    pub(crate) fn is_any_open(&self) -> bool {
        !self.by_broker.is_empty()
    }

    /// Whether a broker has shut down in an orderly way, and still has time to return and catch up.
    pub(super) fn is_restarting(&self, now: Instant, id: i32) -> bool {
        self.by_broker.get(&id).is_some_and(|it| it.is_orderly && now < it.since + RESTART)
    }
}
