//! The kinds of evidence for an early fencing, and the backoff after false alarms.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::Metadata;

use crate::settings::ControllerConfig;
use crate::topics::TRANSACTION_TOPIC;

const MIN_BACKOFF: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// The reason why a broker was fenced before its session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// It had no connection, and a listener that had accepted a probe refused the next one.
    Refused,
    /// Its connections stayed closed for longer than a running broker needs to reconnect. This
    /// counts only if `quorate.broker.silence.timeout.ms` is set.
    Disconnected,
    /// It sent no request for `quorate.broker.silence.timeout.ms`.
    Silent,
    /// It sent heartbeats, but stopped applying the metadata log, and a leader dropped it.
    Stalled,
}

impl Evidence {
    pub(crate) const ALL: [Evidence; 4] =
        [Evidence::Refused, Evidence::Disconnected, Evidence::Silent, Evidence::Stalled];

    /// The name in logs and metrics: `refused`, `disconnected`, `silent` or `stalled`.
    pub fn name(self) -> &'static str {
        match self {
            Evidence::Refused => "refused",
            Evidence::Disconnected => "disconnected",
            Evidence::Silent => "silent",
            Evidence::Stalled => "stalled",
        }
    }

    pub(super) fn is_proof(self) -> bool {
        matches!(self, Evidence::Refused | Evidence::Stalled)
    }

    /// Returns what a fencing on this evidence must leave of each partition.
    pub(crate) fn floor(self, latest: &Metadata) -> Option<Floor> {
        if !self.is_proof() {
            return Some(Floor::MinIsr);
        }
        // A coordinator skips the marker of a partition that has no leader (KAFKA-20734), so a
        // false proof would commit a part of a transaction for good. A controller cannot tell which
        // brokers have the fix, because they do not report their patch release.
        latest.topic_by_name(TRANSACTION_TOPIC).map(|_| Floor::OneReplica)
    }
}

/// The in-sync replicas that an early fencing must leave to each partition. If a partition would
/// have fewer, the broker is fenced only when its session ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Floor {
    /// One, so that the partition keeps a leader.
    OneReplica,
    /// Its minimum ISR, so that the partition keeps taking writes.
    MinIsr,
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Evidence::Refused => "its listener refused connections",
            Evidence::Disconnected => "its connections stayed closed",
            Evidence::Silent => "it sent no requests",
            Evidence::Stalled => "it stopped applying metadata",
        })
    }
}

/// [`Evidence`] with its details, for the log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Grounds {
    Refused(SocketAddr),
    Disconnected(Duration),
    Silent(Duration),
    Stalled(Duration),
}

impl Grounds {
    pub(super) fn evidence(self) -> Evidence {
        match self {
            Grounds::Refused(_) => Evidence::Refused,
            Grounds::Disconnected(_) => Evidence::Disconnected,
            Grounds::Silent(_) => Evidence::Silent,
            Grounds::Stalled(_) => Evidence::Stalled,
        }
    }
}

impl fmt::Display for Grounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Grounds::Refused(address) => {
                write!(f, "it has no connection, and its listener {address} refuses connections")
            }
            Grounds::Disconnected(time) => {
                write!(f, "its connections have been closed for {} ms", time.as_millis())
            }
            Grounds::Silent(time) => write!(f, "it has sent nothing for {} ms", time.as_millis()),
            Grounds::Stalled(time) => write!(
                f,
                "it has applied no metadata for {} ms, and a leader has dropped it from an ISR",
                time.as_millis()
            ),
        }
    }
}

/// The latest early fencing of a broker by the current leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlyFencing {
    /// The evidence.
    pub evidence: Evidence,
    /// The time since the fencing.
    pub age: Duration,
    /// Whether the broker proved to be alive before its session would have ended.
    pub was_false: bool,
    /// The remaining time for which false alarms suspend its early fencing.
    pub backoff: Duration,
}

/// The early fencings of one broker id.
#[derive(Default)]
pub(super) struct History {
    /// The time and evidence of the latest, and whether it was a false alarm.
    latest: Option<(Instant, Evidence, bool)>,
    backoff: Duration,
    /// Weak evidence is ignored until then.
    weak_from: Instant,
    /// Proof is ignored until then. Only a false proof moves it.
    proof_from: Instant,
}

impl History {
    pub(super) fn allows(&self, now: Instant, evidence: Evidence) -> bool {
        now >= if evidence.is_proof() { self.proof_from } else { self.weak_from }
    }

    pub(super) fn on_fenced(&mut self, now: Instant, evidence: Evidence) {
        self.latest = Some((now, evidence, false));
    }

    /// Starts and returns the backoff. It doubles until [`MAX_BACKOFF`] passes without an alarm.
    pub(super) fn on_false_alarm(&mut self, now: Instant, config: &ControllerConfig) -> Duration {
        let shortest = config.scaled(MIN_BACKOFF);
        let longest = config.scaled(MAX_BACKOFF);
        self.backoff = if now.since(self.weak_from) < longest {
            (self.backoff * 2).clamp(shortest, longest)
        } else {
            shortest
        };
        self.weak_from = now + self.backoff;
        if let Some((_, evidence, was_false)) = &mut self.latest {
            *was_false = true;
            if evidence.is_proof() {
                self.proof_from = self.weak_from;
            }
        }
        self.backoff
    }

    pub(super) fn describe(&self, now: Instant) -> Option<EarlyFencing> {
        let (at, evidence, was_false) = self.latest?;
        Some(EarlyFencing {
            evidence,
            age: now.since(at),
            was_false,
            backoff: self.weak_from.since(now),
        })
    }
}
