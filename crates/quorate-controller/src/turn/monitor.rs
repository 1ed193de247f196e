//! The controller's view of brokers' connections and listeners.
//!
//! The server and the simulator implement [`BrokerMonitor`]. This is not a stable API.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::{Endpoint, Instant, Offset};
use quorate_metadata::Broker;

use crate::turn::Turn;

/// The shortest time between two updates of the targets, while records are applied.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);
/// The most listeners of one broker that a probe tries.
const MAX_LISTENERS: usize = 4;

/// Observes brokers. It sends the controller a `ServiceEvent::Wake` when a connection closes or a
/// listener starts to refuse. Its methods run on the apply thread and must not block.
pub trait BrokerMonitor: Send {
    /// Sets the brokers to probe. What is known about a target that has changed is forgotten.
    fn probe(&mut self, targets: BTreeMap<i32, ProbeTarget>);

    /// Asks to confirm that a listener still accepts connections.
    fn recheck(&mut self, broker: i32);

    /// Returns the current state, by broker id. A missing broker has the default state.
    fn observe(&mut self) -> BTreeMap<i32, Observation>;
}

/// The listeners of one registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeTarget {
    /// The offset of the registration record.
    pub registration: Offset,
    /// The advertised addresses.
    pub endpoints: Vec<Endpoint>,
}

/// The state of one broker, as this controller sees it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observation {
    /// The age of its oldest open connection to this controller.
    pub connected_for: Option<Duration>,
    /// The time since its last request, if its connection for Fetch requests is open.
    pub silent_for: Option<Duration>,
    /// The result of probing it.
    pub listener: Listener,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Listener {
    /// The broker is not probed, or cannot be reached.
    #[default]
    Unreachable,
    /// The probe's connection is open.
    Accepts,
    /// The broker's host closed that connection, and refused the next one.
    Refuses {
        /// The address of the listener.
        address: SocketAddr,
        /// The time since the refusal.
        age: Duration,
    },
}

/// The monitor of a controller, in any role. Standbys probe too, so that a new leader has proof.
pub(crate) struct Monitor {
    source: Box<dyn BrokerMonitor>,
    /// The brokers being probed, with the offsets of their registrations.
    targets: Vec<(i32, Offset)>,
    is_outdated: bool,
    next_update: Instant,
}

impl Monitor {
    pub(crate) fn new(source: Box<dyn BrokerMonitor>) -> Monitor {
        Monitor { source, targets: Vec::new(), is_outdated: false, next_update: Instant::default() }
    }

    /// Call it only once the node has caught up, because old records name old addresses.
    pub(crate) fn on_replayed(&mut self) {
        self.is_outdated = true;
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.is_outdated.then_some(self.next_update)
    }

    pub(crate) fn recheck(&mut self, broker: i32) {
        self.source.recheck(broker);
    }
}

impl Turn<'_, '_> {
    /// Probes the unfenced brokers, and no others.
    pub(crate) fn update_probes(&mut self) {
        let Some(monitor) = &mut self.requests.monitor else { return };
        (monitor.is_outdated, monitor.next_update) = (false, self.cx.now() + UPDATE_INTERVAL);
        let is_enabled = self.config.early_fencing.probes;
        let brokers = || self.image.latest().brokers().filter(|it| is_enabled && !it.is_fenced());
        let keys = || brokers().map(|broker| (broker.id(), broker.registration_offset()));
        if keys().ne(monitor.targets.iter().copied()) {
            monitor.targets = keys().collect();
            monitor.source.probe(brokers().map(|broker| (broker.id(), target(broker))).collect());
        }
    }

    /// Returns the state of the brokers' current registrations.
    pub(crate) fn observe_brokers(&mut self) -> BTreeMap<i32, Observation> {
        self.update_probes();
        self.requests.monitor.as_mut().map(|monitor| monitor.source.observe()).unwrap_or_default()
    }
}

fn target(broker: &Broker) -> ProbeTarget {
    let listeners = broker.record().end_points.iter();
    let usable = listeners.filter(|it| (1..=255).contains(&it.host.len()) && it.port != 0);
    ProbeTarget {
        registration: broker.registration_offset(),
        endpoints: usable.take(MAX_LISTENERS).map(|it| Endpoint::new(&it.host, it.port)).collect(),
    }
}
