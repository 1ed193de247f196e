//! Decides whether a broker's reported disks are current, and which addresses identify the broker.
//! The commands and the controller share these rules.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{Broker, Metadata};
use quorate_wire::message::RegisteredListener;

use super::Disks;

/// The time that a broker has for each response.
pub const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Older disks may have filled meanwhile.
const MAX_AGE: Duration = Duration::from_secs(15);
/// The failures in a row after which nothing waits for a broker.
const ATTEMPTS: usize = 3;
const MAX_LISTENERS: usize = 4;
const MAX_ERROR_CHARS: usize = 500;

/// The state of a fact that only a broker knows. Without the fact, nothing may be assumed: missing
/// data is neither free space nor an empty copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading<T, Reason = String> {
    /// The broker itself has reported it, and recently enough.
    Known(T),
    /// A further attempt may get it, so a decision that needs it waits.
    Unavailable(Reason),
    /// Waiting does not help, so decisions go on without that broker.
    Unreadable(Reason),
}

/// The process and the directories that a reading describes. A change of either outdates it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    broker_epoch: i64,
    working_directories: usize,
}

impl Origin {
    /// Returns the origin of a reading that is requested now.
    pub fn of(broker: &Broker) -> Origin {
        Origin { broker_epoch: broker.epoch(), working_directories: broker.record().log_dirs.len() }
    }
}

/// The attempts to read one broker's disks.
#[derive(Debug, Default)]
pub struct Attempts {
    /// The time of the latest request that has succeeded, and whom it has reached.
    success: Option<(Instant, Origin)>,
    /// The failures since then, and the latest one's reason.
    failures: usize,
    error: String,
}

impl Attempts {
    /// Notes a response to a request from that time.
    pub fn on_success(&mut self, requested_at: Instant, origin: Origin) {
        *self = Attempts { success: Some((requested_at, origin)), ..Attempts::default() };
    }

    /// Notes a failure. Returns whether it has made the broker unreadable.
    pub fn on_failure(&mut self, error: &str) -> bool {
        self.failures += 1;
        self.error = error.chars().take(MAX_ERROR_CHARS).collect();
        self.failures == ATTEMPTS
    }

    /// Returns the time of the latest request that has succeeded.
    pub fn read_at(&self) -> Option<Instant> {
        self.success.map(|(requested_at, _)| requested_at)
    }

    /// Returns the state of `disks`, which are from the latest response.
    pub fn judge<'a>(
        &'a self,
        now: Instant,
        broker: Option<&Broker>,
        disks: Option<&'a Disks>,
    ) -> Reading<&'a Disks, &'a str> {
        if self.failures >= ATTEMPTS {
            return Reading::Unreadable(&self.error);
        }
        if self.failures > 0 {
            return Reading::Unavailable(&self.error);
        }
        let (Some((requested_at, origin)), Some(disks)) = (self.success, disks) else {
            return Reading::Unavailable("it has not responded yet");
        };
        if Some(origin) != broker.map(Origin::of) {
            return Reading::Unavailable("it has restarted, or has lost a directory");
        }
        // Write rates and shared volumes show only in the difference of two responses.
        if !disks.has_history || now >= requested_at + MAX_AGE {
            return Reading::Unavailable("it responds too slowly");
        }
        Reading::Known(disks)
    }

    /// Returns the number of attempts that have failed in a row.
    pub fn failures(&self) -> usize {
        self.failures
    }

    /// Makes decisions wait for one more attempt at an unreadable broker.
    pub fn allow_retry(&mut self) {
        self.failures = self.failures.min(ATTEMPTS - 1);
    }

    /// Forgets the failures of a broker that was not expected to respond.
    pub fn forgive(&mut self) {
        self.failures = 0;
    }
}

/// The number of running brokers that advertise each address.
///
/// No response says which broker has sent it. An address that several brokers advertise, such as
/// `localhost:9094`, leads to at most one of them, and so identifies none.
pub struct Addresses<'a>(BTreeMap<(&'a str, u16), usize>);

impl<'a> Addresses<'a> {
    /// Counts the unfenced brokers, because a new broker may have taken over a dead one's address.
    pub fn new(metadata: &'a Metadata) -> Addresses<'a> {
        let mut counts = BTreeMap::new();
        for broker in metadata.brokers().filter(|broker| !broker.is_fenced()) {
            let listeners = broker.record().end_points.iter();
            let mut own = Vec::from_iter(listeners.map(address));
            own.sort_unstable();
            own.dedup();
            for address in own {
                *counts.entry(address).or_default() += 1;
            }
        }
        Addresses(counts)
    }

    /// Sorts the listeners of a running broker.
    pub fn listeners(&self, broker: &Broker) -> Listeners {
        let all = broker.record().end_points.iter().cloned();
        let (shared, own) =
            all.partition(|listener| self.0.get(&address(listener)).is_some_and(|n| *n > 1));
        Listeners { own, shared }
    }
}

fn address(listener: &RegisteredListener) -> (&str, u16) {
    (&listener.host, listener.port)
}

/// A broker's listeners, by whether they identify it.
#[derive(Clone, Debug)]
pub struct Listeners {
    own: Vec<RegisteredListener>,
    shared: Vec<RegisteredListener>,
}

impl Listeners {
    /// Whether only this broker advertises that address.
    pub fn has_own(&self, host: &str, port: u16) -> bool {
        self.own.iter().any(|listener| address(listener) == (host, port))
    }

    /// Returns the hosts and ports to try with a security protocol, or why there is none.
    pub fn with_protocol(&self, code: i16, name: &str) -> Result<Vec<(&str, u16)>, String> {
        let matches = |listener: &&RegisteredListener| listener.security_protocol == code;
        let own = Vec::from_iter(self.own.iter().filter(matches).map(address).take(MAX_LISTENERS));
        if !own.is_empty() {
            return Ok(own);
        }
        Err(match self.shared.iter().find(matches).map(address) {
            Some((host, port)) => format!(
                "other brokers also advertise its {name} address, {}:{port}",
                host.escape_debug()
            ),
            None => format!("it has no {name} listener"),
        })
    }
}
