//! Decides the [`Condition`] of each broker. No other code weighs this evidence.
//!
//! **An impaired broker, from end to end.** `controller/brokers/progress.rs` follows its
//! heartbeats, `controller/health/census.rs` counts its missing replicas, and
//! `controller/health/incidents.rs` keeps their history. From these, this module decides its
//! condition. The table in `maintenance/condition.rs` says what elections, `can-stop`, plans of
//! moves and lists may do with a broker in each condition. `controller/health/findings.rs` reports
//! the fault, and `controller/brokers/impaired.rs` fences a stalled broker. For voters,
//! `driver/driver/attendance.rs` remembers dropouts, which the alarms and the spares use.

use quorate_core::Instant;
use quorate_maintenance::condition::{Condition, Permission, select_listed};
use quorate_maintenance::outlook::Outlook;
use quorate_metadata::{Broker, Metadata};

use super::census::Census;
use super::incidents::Incidents;
use super::links::BrokenLinks;
use super::{Health, RETRY};
use crate::brokers::{Brokers, Impairment, lag_timeout};
use crate::settings::ControllerConfig;

/// All that a controller knows about the brokers at one moment.
pub(crate) struct Judge<'a> {
    pub(crate) now: Instant,
    pub(super) config: &'a ControllerConfig,
    pub(crate) latest: &'a Metadata,
    pub(crate) census: &'a Census,
    pub(super) incidents: &'a Incidents,
    links: &'a BrokenLinks,
    /// Only the active controller gets heartbeats.
    pub(super) brokers: Option<&'a Brokers>,
    /// Whether most brokers are slow. The cause is then the rate of changes.
    is_cluster_busy: bool,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(
        now: Instant,
        config: &'a ControllerConfig,
        latest: &'a Metadata,
        health: &'a Health,
        brokers: Option<&'a Brokers>,
    ) -> Judge<'a> {
        let Health { census, incidents, links, .. } = health;
        let mut running = 0;
        let mut slow = 0;
        for impairment in brokers.iter().flat_map(|brokers| brokers.impairments(latest)) {
            running += 1;
            // Heartbeats are not in step, so the others must count before the first one stalls.
            if impairment.slow_for >= lag_timeout(config) / 2 {
                slow += 1;
            }
        }
        // One slow broker is never a majority, not even of one.
        let is_cluster_busy = slow >= 2 && 2 * slow > running;
        Judge { now, config, latest, census, incidents, links, brokers, is_cluster_busy }
    }

    pub(crate) fn condition(&self, broker: &Broker) -> Condition {
        let own = self.by_own_evidence(broker);
        match own {
            Condition::Fit | Condition::Unstable if self.is_alone(broker) => Condition::Alone,
            Condition::Behind | Condition::UnstableBehind if self.is_alone(broker) => {
                Condition::AloneBehind
            }
            _ => own,
        }
    }

    /// Returns the input of the decisions that the commands make too.
    pub(crate) fn outlook(&self) -> Outlook {
        let counts = self.census.counts.as_ref();
        let links = counts.map(|counts| counts.links.clone()).unwrap_or_default();
        let broken = self.links.iter().collect();
        let mut outlook = Outlook::new(self.latest, |broker| self.condition(broker), links, broken);
        // Their fencing is not in the log yet.
        let is_leaving = |broker: &&Broker| {
            broker.is_active() && self.brokers.is_some_and(|brokers| !brokers.is_active(broker))
        };
        outlook.remove(&Vec::from_iter(self.latest.brokers().filter(is_leaving).map(Broker::id)));
        outlook
    }

    /// Returns the followers that are out of sync with this leader, and with no other.
    pub(super) fn lost_followers(&self, leader: i32) -> impl Iterator<Item = (i32, Condition)> {
        let all = self.census.counts.iter().flat_map(|counts| &counts.brokers);
        let dropped = all.filter(move |(_, own)| own.dropped_by == [leader]);
        let registered = dropped.filter_map(|(id, _)| self.latest.broker(*id));
        registered.map(|broker| (broker.id(), self.by_own_evidence(broker)))
    }

    /// Unlike the finding `isolated-leader`, this needs no history: a doubt is enough not to rely on
    /// a broker, and a new controller must have it too.
    fn is_alone(&self, leader: &Broker) -> bool {
        let Some(own) = self.census.broker(leader.id()) else { return false };
        // The counts can be older than a restart.
        if own.alone.count == 0 || own.epoch != leader.epoch() {
            return false;
        }
        // The only follower of a partition is as likely to be at fault, and may need a restart.
        let needed = if own.lacks_two_followers { 1 } else { 2 };
        // A follower whose first heartbeat is still to come may work too.
        let may_work = |(_, condition): &(i32, Condition)| {
            condition.permits(Permission::Accuse) || !condition.permits(Permission::Decide)
        };
        self.lost_followers(leader.id()).filter(may_work).count() >= needed
    }

    /// Returns the condition without regard to the broker's followers.
    fn by_own_evidence(&self, broker: &Broker) -> Condition {
        let has_replicas = self.census.broker(broker.id()).map(|counts| counts.replicas > 0);
        let in_log = Condition::in_log(broker, has_replicas);
        if broker.is_fenced() {
            return self.of_fenced(broker, in_log);
        }
        let Some(brokers) = self.brokers else { return in_log };
        if !brokers.is_active(broker) {
            return Condition::Stopping;
        }
        match brokers.impairment(broker) {
            Some(impairment) => self.of_running(broker, &impairment),
            None => Condition::Unknown,
        }
    }

    /// Returns the brokers for a list of at most `limit`, by ascending id.
    pub(crate) fn list(&self, limit: usize) -> Vec<(&'a Broker, Condition)> {
        let all = self.latest.brokers().map(|broker| (broker, self.condition(broker)));
        select_listed(all.collect(), limit)
    }

    pub(super) fn impairment(&self, broker: &Broker) -> Option<Impairment> {
        self.brokers?.impairment(broker)
    }

    fn of_fenced(&self, broker: &Broker, in_log: Condition) -> Condition {
        if self.impairment(broker).is_some_and(|impairment| self.is_confirmed(&impairment)) {
            return Condition::Stalled;
        }
        // A new broker has no replicas either, so this comes before the test for a retired one.
        if self.sends_heartbeats(broker) {
            return Condition::Starting;
        }
        let restart_end = self.incidents.restart_end(self.now, self.config, broker, self.brokers);
        if in_log == Condition::Down && restart_end.is_some_and(|end| self.now < end) {
            return Condition::Stopped;
        }
        in_log
    }

    fn of_running(&self, broker: &Broker, impairment: &Impairment) -> Condition {
        // No load excuses an offset that stands still, because hung disks look exactly the same.
        if self.is_confirmed(impairment) || impairment.lag >= lag_timeout(self.config) {
            return Condition::Stalled;
        }
        if impairment.has_stopped || impairment.slow_for >= 2 * lag_timeout(self.config) {
            return if self.is_cluster_busy { Condition::Busy } else { Condition::Stalled };
        }
        if !impairment.is_known {
            return Condition::Unknown;
        }
        let is_unstable = self.incidents.instability(broker.id()).is_some();
        match (is_unstable, impairment.is_late(self.now)) {
            (true, true) => Condition::UnstableBehind,
            (true, false) => Condition::Unstable,
            (false, true) => Condition::Behind,
            (false, false) => Condition::Fit,
        }
    }

    /// Whether the failover has fenced the broker as stalled, or would have without a veto. A new
    /// controller holds every fenced broker until it has caught up, so the lag must confirm it.
    fn is_confirmed(&self, impairment: &Impairment) -> bool {
        let is_selected = impairment.is_held || impairment.veto.is_some();
        is_selected && impairment.lag >= self.config.broker_session_timeout
    }

    fn sends_heartbeats(&self, broker: &Broker) -> bool {
        let Some(brokers) = self.brokers else { return false };
        let Some(last_contact) = brokers.last_contact(broker.id()) else { return false };
        let silence = self.now.since(last_contact);
        // A broker that was fenced early keeps its session, so only a later heartbeat counts.
        let fencing = brokers.early_fencing(self.now, broker.id());
        silence < RETRY && fencing.is_none_or(|fencing| silence < fencing.age)
    }
}
