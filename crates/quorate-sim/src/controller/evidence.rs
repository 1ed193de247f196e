//! Simulated observations of brokers' connections and listeners, which are sometimes false.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_controller::monitor::{BrokerMonitor, Listener, Observation, ProbeTarget};
use quorate_controller::{Evidence, Hooks};

use super::broker::{Broker, Phase};
use super::probe::Report;
use super::settings::Settings;
use crate::clock::{MS, Micros, SECOND};
use crate::counters::Extra;
use crate::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Appearance {
    Alive,
    Refusing,
    Disconnected,
    Silent,
}

/// All controllers see the same.
#[derive(Default)]
pub(super) struct Appearances {
    /// How each broker appears, and since when.
    current: BTreeMap<i32, (Appearance, Micros)>,
    /// The false appearances, and their ends.
    lies: BTreeMap<i32, (Appearance, Micros)>,
    shared: Arc<Mutex<BTreeMap<i32, Observation>>>,
}

impl Appearances {
    pub(super) fn attach(&self, hooks: &mut Hooks) {
        let observations = self.shared.clone();
        hooks.broker_monitor = Some(Box::new(Monitor { observations, targets: Vec::new() }));
    }

    /// Counts a controller's early fencings.
    pub(super) fn count(hooks: &mut Hooks, node: usize, to: Sender<(usize, Report)>) {
        let mut counted = [0; 4];
        hooks.on_overview = Some(Box::new(move |overview| {
            let counts = [
                (overview.early_fencings[&Evidence::Refused], Extra::FencedRefused),
                (overview.early_fencings[&Evidence::Disconnected], Extra::FencedDisconnected),
                (overview.early_fencings[&Evidence::Silent], Extra::FencedSilent),
                (overview.false_fencings, Extra::FalseAlarm),
            ];
            for ((count, counter), counted) in counts.into_iter().zip(&mut counted) {
                if std::mem::replace(counted, count) < count {
                    to.send((node, Report::Count(counter))).expect("the clients outlive the nodes");
                }
            }
        }));
    }

    /// Starts a false appearance of a broker, and returns it.
    pub(super) fn lie(
        &mut self,
        now: Micros,
        broker: &mut Broker,
        settings: &Settings,
        random: &mut Random,
    ) -> Option<Appearance> {
        use Appearance::*;
        // Closed connections count only after seconds in which most brokers are present.
        if self.lies.values().any(|(lie, _)| *lie == Disconnected) {
            return None;
        }
        let lie = if settings.favours_disconnections {
            Disconnected
        } else if settings.is_calm {
            // These leave the heartbeats alone, so that no session expires.
            random.pick(&[Refusing, Refusing, Silent])
        } else {
            random.pick(&[Refusing, Refusing, Disconnected, Silent, Silent, Alive])
        };
        let longest = random.pick(&[200 * MS, 2 * SECOND, 6 * SECOND]);
        let mut until = now + random.below(longest);
        // Each heartbeat refutes this lie, so only the broker's link to the controllers fails.
        if lie == Disconnected {
            until += 3 * SECOND;
            broker.outages.controller = until;
        }
        self.lies.insert(broker.id, (lie, until));
        Some(lie)
    }

    /// Updates the observations. Returns whether a broker's appearance has changed.
    pub(super) fn update(&mut self, now: Micros, is_quiet: bool, brokers: &[Broker]) -> bool {
        self.lies.retain(|_, (_, until)| now < *until && !is_quiet);
        let mut has_changed = false;
        for broker in brokers {
            let appearance = match self.lies.get(&broker.id) {
                Some((lie, _)) => *lie,
                // The probes of every other broker are blocked.
                None if broker.phase == Phase::Down && broker.id % 2 == 0 => Appearance::Refusing,
                None if broker.phase == Phase::Down => Appearance::Disconnected,
                None if now < broker.outages.controller => Appearance::Silent,
                None => Appearance::Alive,
            };
            has_changed |= self.set(now, broker.id, appearance);
        }
        has_changed
    }

    /// Updates the observation of one broker. Returns whether its appearance has changed.
    pub(super) fn set(&mut self, now: Micros, broker: i32, appearance: Appearance) -> bool {
        let current = self.current.entry(broker).or_insert((appearance, now));
        let has_changed = current.0 != appearance;
        if has_changed {
            *current = (appearance, now);
        }
        let seen = observation(appearance, Duration::from_micros(now - current.1));
        self.shared.lock().expect("no panic").insert(broker, seen);
        has_changed
    }
}

fn observation(appearance: Appearance, age: Duration) -> Observation {
    let mut seen = Observation::default();
    match appearance {
        Appearance::Alive => {
            (seen.connected_for, seen.silent_for) = (Some(age), Some(Duration::ZERO));
            seen.listener = Listener::Accepts;
        }
        Appearance::Refusing => {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9092));
            seen.listener = Listener::Refuses { address, age };
        }
        Appearance::Disconnected => {}
        // Most silences would otherwise be too short.
        Appearance::Silent => {
            let silence = age + Duration::from_millis(800);
            (seen.connected_for, seen.silent_for) = (Some(silence), Some(silence));
        }
    }
    seen
}

struct Monitor {
    observations: Arc<Mutex<BTreeMap<i32, Observation>>>,
    targets: Vec<i32>,
}

impl BrokerMonitor for Monitor {
    fn probe(&mut self, targets: BTreeMap<i32, ProbeTarget>) {
        self.targets = targets.into_keys().collect();
    }

    /// An observation is never older than one tick.
    fn recheck(&mut self, _: i32) {}

    fn observe(&mut self) -> BTreeMap<i32, Observation> {
        let mut observations = self.observations.lock().expect("no panic").clone();
        for (_, seen) in observations.iter_mut().filter(|(id, _)| !self.targets.contains(id)) {
            seen.listener = Listener::Unreachable;
        }
        observations
    }
}
