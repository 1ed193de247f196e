//! Decides when a broker is fenced before its session ends. `docs/protocol/fencing.md` has the
//! argument for each rule.
//!
//! **A broker's death, from end to end.** `network/admission.rs` sees its connections close, and
//! `network/probe.rs` finds its listener refusing. `server/broker_monitor.rs` wakes the controller,
//! where this module weighs the evidence and `controller/brokers/removal/steps.rs` moves the
//! partitions. A heartbeat's transitions are in `controller/brokers/state.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Instant, RateLimit};
use quorate_metadata::Broker;
use tracing::{info, warn};

use super::evidence::{EarlyFencing, Evidence, Floor, Grounds, History};
use super::removal::{FenceReason, Removals};
use super::sessions::Sessions;
use crate::partitions::Updater;
use crate::turn::Turn;
use crate::turn::monitor::{Listener, Observation};

/// The wait after a refusal, in which a fault that affects all brokers shows for the others too.
const SETTLE: Duration = Duration::from_millis(10);
/// Kafka's default `broker.heartbeat.interval.ms`. A longer interval is measured.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The time that a broker needs to reconnect and log in once its heartbeat is due.
const RECONNECT: Duration = Duration::from_secs(1);
/// The times between checks: with evidence against a broker, with a silence timeout, and otherwise.
const SUSPECT_INTERVAL: Duration = Duration::from_millis(20);
const SILENCE_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between checks, however often clients disconnect.
const MIN_INTERVAL: Duration = Duration::from_millis(2);
/// A refusal this long before a leader became active was its predecessor's to judge.
const FAILOVER: Duration = Duration::from_millis(1500);
/// A check that is this late shows that the controller itself has stalled.
const STALL: Duration = Duration::from_millis(300);

/// The active controller's evidence against brokers.
#[derive(Default)]
pub(super) struct Detector {
    /// The brokers with a session.
    watches: BTreeMap<i32, Watch>,
    /// Outlives sessions and restarts, and ends with the registration.
    histories: BTreeMap<i32, History>,
    activated: Instant,
    last_check: Instant,
    next_check: Option<Instant>,
    /// The last time at which the fault seemed to be ours. Weak evidence counts from then.
    last_doubt: Instant,
    majority_warning: RateLimit,
}

/// The heartbeats, connections and probe results of one incarnation.
#[derive(Default)]
struct Watch {
    epoch: i64,
    /// The arrival of its last heartbeat at this leader, and the time since the one before.
    heartbeat: Option<(Instant, Duration)>,
    /// Whether its connections have been recognized. Without that, their absence means nothing.
    was_connected: bool,
    /// Since when it has had no connection.
    disconnected: Option<Instant>,
    /// Since when the connections of its last heartbeat have been closed. A successor may be
    /// connected.
    closed: Option<Instant>,
    /// The time at which its listener refused, unless a heartbeat has arrived since.
    refused: Option<Instant>,
    /// Whether that refusal is proof. It is decided once, after [`SETTLE`].
    is_proven: Option<bool>,
    accepts: bool,
    is_fenced_early: bool,
    /// The evidence of the last search for a partition that needs the broker, and the time of the
    /// next search. Other evidence has another floor, and does not wait.
    retry: Option<(Evidence, Instant)>,
}

impl Watch {
    fn last_heartbeat(&self) -> Option<Instant> {
        self.heartbeat.map(|(arrival, _)| arrival)
    }

    /// The time within which a running broker replaces closed connections.
    fn reconnect_timeout(&self) -> Duration {
        self.heartbeat.map_or(Duration::ZERO, |(_, gap)| gap).max(HEARTBEAT_INTERVAL) + RECONNECT
    }

    fn update(&mut self, now: Instant, seen: Observation, active_for: Duration) {
        let heartbeat = self.last_heartbeat();
        let is_after_heartbeat = |age| heartbeat.is_none_or(|at| age < now.since(at));
        let since = |start: Option<Instant>| start.unwrap_or(now).max(heartbeat.unwrap_or(now));
        self.was_connected |= heartbeat.is_some() && seen.connected_for.is_some();
        let is_disconnected = seen.connected_for.is_none();
        let is_closed = self.was_connected && seen.connected_for.is_none_or(is_after_heartbeat);
        self.disconnected = (is_closed && is_disconnected).then(|| since(self.disconnected));
        self.closed = is_closed.then(|| since(self.closed));
        self.accepts = seen.listener == Listener::Accepts;
        match seen.listener {
            Listener::Refuses { age, .. }
                if is_disconnected
                    && (self.was_connected || heartbeat.is_none())
                    && is_after_heartbeat(age)
                    && age < active_for + FAILOVER =>
            {
                self.refused
                    .get_or_insert(Instant::from_start(now.since_start().saturating_sub(age)));
            }
            Listener::Accepts => (self.refused, self.is_proven) = (None, None),
            _ => {}
        }
    }
}

impl Detector {
    pub(super) fn new(turn: &Turn<'_, '_>) -> Detector {
        let now = turn.now();
        let next_check = turn.requests.monitor.as_ref().map(|_| now);
        Detector {
            next_check,
            activated: now,
            last_check: now,
            last_doubt: now,
            ..Detector::default()
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next_check
    }

    /// Schedules a check, because an observation has changed.
    pub(super) fn wake(&mut self, now: Instant) {
        let soon = now.max(self.last_check + MIN_INTERVAL);
        self.next_check = self.next_check.map(|due| due.min(soon));
    }

    /// Returns whether a heartbeat shows that the broker lives. One that was queued while the
    /// broker died does not.
    pub(super) fn on_heartbeat(&mut self, now: Instant, broker: &Broker, arrival: Instant) -> bool {
        let watch = watch(&mut self.watches, broker);
        if watch.refused.is_some_and(|refused| arrival <= refused) {
            return false;
        }
        let previous = watch.last_heartbeat();
        watch.heartbeat = Some((arrival, previous.map_or(Duration::ZERO, |at| arrival.since(at))));
        (watch.refused, watch.closed, watch.disconnected, watch.retry) = (None, None, None, None);
        watch.is_proven = None;
        if previous.is_none() {
            self.wake(now);
        }
        true
    }

    pub(super) fn on_fenced(&mut self, turn: &mut Turn<'_, '_>, broker: i32, grounds: Grounds) {
        let evidence = grounds.evidence();
        warn!(broker, evidence = %evidence.name(), "fenced broker early: {grounds}");
        *turn.requests.counters.early_fencings.entry(evidence.name()).or_default() += 1;
        self.histories.entry(broker).or_default().on_fenced(turn.now(), evidence);
        // A stalled broker is known to be alive, so its return is no false alarm.
        let seems_dead = evidence != Evidence::Stalled;
        self.watches.entry(broker).and_modify(|watch| watch.is_fenced_early = seems_dead);
    }

    /// Counts a false alarm if the broker's session would have lasted until now.
    pub(super) fn on_unfenced(&mut self, turn: &mut Turn<'_, '_>, broker: i32) {
        if self.watches.get_mut(&broker).is_some_and(|it| std::mem::take(&mut it.is_fenced_early)) {
            let history = self.histories.entry(broker).or_default();
            let backoff = history.on_false_alarm(turn.now(), turn.config);
            turn.requests.counters.false_fencings += 1;
            warn!(broker, ?backoff, "broker is alive after an early fencing; backing off");
        }
    }

    pub(super) fn on_session_ended(&mut self, broker: i32) {
        self.watches.remove(&broker);
    }

    pub(super) fn on_unregistered(&mut self, broker: i32) {
        self.histories.remove(&broker);
    }

    /// Whether an incarnation has closed its connections for good, so that a restart of the same
    /// broker need not wait for its session. Silence is never enough.
    pub(super) fn has_ended(&self, now: Instant, broker: &Broker) -> bool {
        let Some(watch) = self.watches.get(&broker.id()).filter(|it| it.epoch == broker.epoch())
        else {
            return false;
        };
        let is_overdue = |closed: Instant| {
            self.last_check.since(closed.max(self.last_doubt)) >= watch.reconnect_timeout()
        };
        let allows = |evidence| self.allows(now, broker.id(), evidence);
        (watch.is_proven == Some(true) && allows(Evidence::Refused))
            || (watch.closed.is_some_and(is_overdue)
                && !watch.accepts
                && allows(Evidence::Disconnected))
    }

    pub(super) fn is_probed(&self, broker: i32) -> bool {
        self.watches.get(&broker).is_some_and(|watch| watch.accepts)
    }

    pub(super) fn last_fencing(&self, now: Instant, broker: i32) -> Option<EarlyFencing> {
        self.histories.get(&broker)?.describe(now)
    }

    fn allows(&self, now: Instant, broker: i32, evidence: Evidence) -> bool {
        self.histories.get(&broker).is_none_or(|history| history.allows(now, evidence))
    }

    /// Reads the observations if a check is due, and starts the fencings that they justify.
    pub(super) fn check(
        &mut self,
        turn: &mut Turn<'_, '_>,
        sessions: &Sessions,
        removals: &mut Removals,
    ) {
        let (now, config) = (turn.now(), turn.config());
        let Some(due) = self.next_check.filter(|due| *due <= now) else { return };
        let (observations, silence) =
            (turn.observe_brokers(), config.early_fencing.silence_timeout);
        let mut census = Census::default();
        let mut running = Vec::new();
        for broker in turn.latest().brokers().filter(|broker| sessions.contains(broker.id())) {
            let seen = observations.get(&broker.id()).copied().unwrap_or_default();
            let watch = watch(&mut self.watches, broker);
            watch.update(now, seen, now.since(self.activated));
            if broker.is_active() || watch.is_fenced_early {
                census.count(seen, silence);
            }
            if !broker.is_fenced() && !removals.is_fencing(broker.id()) {
                running.push((broker.id(), seen));
            }
        }
        if census.is_most(census.unheard) || now.since(due) > STALL {
            self.last_doubt = now;
        }
        let interval = match silence {
            _ if self.watches.values().any(|it| it.closed.or(it.refused).is_some()) => {
                SUSPECT_INTERVAL
            }
            Some(_) => SILENCE_INTERVAL,
            None => IDLE_INTERVAL,
        };
        (self.last_check, self.next_check) = (now, Some(now + interval));
        for (id, seen) in running {
            let Some(grounds) = self.grounds(turn, id, seen, census) else { continue };
            // This also covers a broker that is not fenced now: one that then registers early, and
            // one that has died during its backoff.
            if grounds.evidence().is_proof() {
                let contact = sessions.last_contact(id).unwrap_or(now);
                removals.may_return.insert(id, contact + config.broker_session_timeout);
            }
            if !self.allows(now, id, grounds.evidence()) {
                continue;
            }
            if self.can_spare(turn, removals, id, grounds) {
                removals.fence(id, FenceReason::Early(grounds));
            }
        }
    }

    /// Returns the grounds for fencing a broker now, if there are any.
    fn grounds(
        &mut self,
        turn: &mut Turn<'_, '_>,
        id: i32,
        seen: Observation,
        census: Census,
    ) -> Option<Grounds> {
        let (now, watch) = (turn.now(), self.watches.get_mut(&id)?);
        let trusted_for = now.since(self.last_doubt);
        if let (Some(refused), Listener::Refuses { address, .. }, None) =
            (watch.refused, seen.listener, seen.connected_for)
        {
            if now < refused + SETTLE {
                self.next_check = self.next_check.map(|due| due.min(refused + SETTLE));
                return None;
            } else if *watch.is_proven.get_or_insert(!census.is_most(census.unreachable)) {
                return Some(Grounds::Refused(address));
            } else if self.majority_warning.admit(now, ()).is_some() {
                warn!(
                    missing = census.unreachable,
                    brokers = census.brokers,
                    "most brokers are out of reach, so none is fenced before its session ends"
                );
            }
        }
        if let Some(since) = watch.disconnected {
            if watch.accepts && now.since(since) >= RECONNECT {
                turn.requests.monitor.iter_mut().for_each(|monitor| monitor.recheck(id));
            }
            // A broker that runs cannot read its fencing without a connection, and acknowledges
            // `acks=1` messages that are then lost. Only an operator can accept that risk.
            turn.config().early_fencing.silence_timeout?;
            let is_overdue = now.since(since).min(trusted_for) >= watch.reconnect_timeout();
            return (is_overdue && !watch.accepts).then(|| Grounds::Disconnected(now.since(since)));
        }
        let (silent_for, timeout) =
            seen.silent_for.zip(turn.config().early_fencing.silence_timeout)?;
        (watch.was_connected && silent_for.min(trusted_for) >= timeout)
            .then_some(Grounds::Silent(silent_for))
    }

    /// Whether every partition stays at the floor of this evidence without the broker.
    fn can_spare(
        &mut self,
        turn: &Turn<'_, '_>,
        removals: &Removals,
        id: i32,
        grounds: Grounds,
    ) -> bool {
        let latest = turn.latest();
        let evidence = grounds.evidence();
        let Some(floor) = evidence.floor(latest) else { return true };
        // A controlled shutdown takes the broker out of all its ISRs anyway.
        if floor == Floor::OneReplica && !latest.broker(id).is_some_and(Broker::is_active) {
            return true;
        }
        let Some(watch) = self.watches.get_mut(&id) else { return false };
        let retry = watch.retry.filter(|(earlier, _)| *earlier == evidence);
        if retry.is_some_and(|(_, at)| turn.now() < at) {
            return false;
        }
        watch.retry = Some((evidence, turn.now() + IDLE_INTERVAL));
        let Some(needy) = Updater::new(turn, removals).first_that_needs(id, floor) else {
            return true;
        };
        if retry.is_none() {
            let topic = latest.topic(needy.topic).map_or("", |topic| topic.name());
            let harm = match floor {
                Floor::MinIsr => "fall below its minimum ISR",
                Floor::OneReplica => "lose its last in-sync replica in a cluster with transactions",
            };
            info!(
                broker = id,
                ?topic,
                partition = needy.index,
                "not fencing broker early, because a partition would {harm}: {grounds}"
            );
        }
        false
    }
}

/// Returns the watch of a broker's current incarnation.
fn watch<'a>(watches: &'a mut BTreeMap<i32, Watch>, broker: &Broker) -> &'a mut Watch {
    let new = || Watch { epoch: broker.epoch(), ..Watch::default() };
    let watch = watches.entry(broker.id()).or_insert_with(new);
    if watch.epoch != broker.epoch() {
        *watch = new();
    }
    watch
}

/// The brokers that would be active without early fencing, and how many of them are missing.
#[derive(Clone, Copy, Default)]
struct Census {
    brokers: usize,
    /// Those that have no connection, or are close to the silence timeout.
    unheard: usize,
    /// Those that have no connection, and whose listeners accept none. A new leader has no
    /// connections yet, but its probes are open.
    unreachable: usize,
}

impl Census {
    fn count(&mut self, seen: Observation, silence_timeout: Option<Duration>) {
        let is_disconnected = seen.connected_for.is_none();
        let is_quiet =
            seen.silent_for.zip(silence_timeout).is_some_and(|(it, max)| it * 3 > max * 2);
        self.brokers += 1;
        self.unheard += usize::from(is_disconnected || is_quiet);
        self.unreachable += usize::from(is_disconnected && seen.listener != Listener::Accepts);
    }

    fn is_most(self, count: usize) -> bool {
        count * 2 > self.brokers
    }
}
