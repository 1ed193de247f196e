//! Finds the brokers that keep losing their in-sync copies, whatever the cause.
//!
//! A rollout restarts all brokers alike, often several times in a row. So a broker is unstable only
//! if it has clearly more outages than the others. The times are multiples of the `patience`, which
//! is 30 s by default.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Instant;

/// The number of additional outages that makes a broker unstable. A rollout adds one at most.
const EXCESS: usize = 3;
/// Outages count for 15 minutes.
const WINDOW: u32 = 30;
/// One restart can cost a broker its copies twice, so the outages of one minute count once.
const SPACING: u32 = 2;
/// A broker is stable again after five minutes in sync, which outlasts the delay of the alert.
const RECOVERY: u32 = 10;

struct Outage {
    start: Instant,
    /// Whether the broker was out of service. Otherwise a leader has dropped it.
    was_down: bool,
}

/// The recent outages of one broker.
#[derive(Default)]
pub(super) struct Outages {
    /// The oldest comes first.
    recent: VecDeque<Outage>,
    is_unstable: bool,
}

/// The number of outages that is usual in the cluster, by cause.
pub(super) struct Baseline {
    down: usize,
    dropped: usize,
}

/// The evidence against an unstable broker.
pub(super) struct Instability {
    pub(super) outages: usize,
    pub(super) since: Instant,
}

impl Baseline {
    /// Returns `None` for a single broker, whose restarts look like a rollout.
    pub(super) fn of<'a>(all: impl Iterator<Item = &'a Outages>) -> Option<Baseline> {
        let (mut down, mut dropped): (Vec<_>, Vec<_>) = all.map(Outages::counts).unzip();
        let others = down.len().checked_sub(1).filter(|others| *others > 0)?;
        // The median of the others matters only to a broker above it, for which leaving out the
        // highest count is the same as leaving out its own.
        down.sort_unstable();
        dropped.sort_unstable();
        // Two of three brokers can crash by their own fault, so that takes the lower median. One
        // leader can drop both its followers, so that takes the upper one.
        Some(Baseline { down: down[(others - 1) / 2], dropped: dropped[others / 2] })
    }
}

impl Outages {
    pub(super) fn on_start(&mut self, now: Instant, patience: Duration) {
        if self.recent.back().is_none_or(|last| now.since(last.start) >= SPACING * patience) {
            self.recent.push_back(Outage { start: now, was_down: false });
        }
    }

    pub(super) fn on_down(&mut self) {
        if let Some(current) = self.recent.back_mut() {
            current.was_down = true;
        }
    }

    /// `whole_for` is the time for which all the broker's replicas have been in sync.
    pub(super) fn expire(&mut self, now: Instant, patience: Duration, whole_for: Duration) {
        self.recent.retain(|outage| now.since(outage.start) < WINDOW * patience);
        debug_assert!(self.recent.len() <= (WINDOW / SPACING) as usize);
        let has_recovered = self.is_unstable && whole_for >= RECOVERY * patience;
        if has_recovered || self.recent.is_empty() {
            *self = Outages::default();
        }
    }

    /// Compares a broker with the others during one of its outages.
    pub(super) fn compare(&mut self, usual: &Baseline) {
        let (down, dropped) = self.counts();
        if down.saturating_sub(usual.down) + dropped.saturating_sub(usual.dropped) >= EXCESS {
            self.is_unstable = true;
        }
    }

    pub(super) fn instability(&self) -> Option<Instability> {
        if !self.is_unstable {
            return None;
        }
        let first = self.recent.front().expect("a broker without outages is stable");
        Some(Instability { outages: self.recent.len(), since: first.start })
    }

    /// Returns the numbers of outages out of service, and in service.
    fn counts(&self) -> (usize, usize) {
        let down = self.recent.iter().filter(|outage| outage.was_down).count();
        (down, self.recent.len() - down)
    }
}
