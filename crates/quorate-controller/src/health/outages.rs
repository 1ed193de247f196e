//! Finds the brokers that keep losing their in-sync copies, whatever the cause.
//!
//! A rollout restarts all brokers alike, often several times in a row. So a broker is unstable only
//! if it has clearly more outages than the others. The times are multiples of the lag timeout, which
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
    cause: Cause,
}

/// The evidence on the cause of an outage. A later variant overrules an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// One leader has dropped the broker, and has kept other followers.
    Unclear,
    /// One leader has dropped the broker, and all other followers of some partition too. Counting
    /// that would make elections prefer the leader that is probably at fault.
    Leader,
    /// The broker was out of service, or several leaders have dropped it.
    Own,
}

/// The recent outages of one broker.
#[derive(Default)]
pub(super) struct Outages {
    /// The oldest comes first.
    recent: VecDeque<Outage>,
    is_unstable: bool,
}

/// The evidence against an unstable broker.
pub(super) struct Instability {
    pub(super) outages: usize,
    pub(super) since: Instant,
}

/// Returns the number of outages that is usual in a cluster. There is none for a single broker,
/// whose restarts look like a rollout.
pub(super) fn usual_count<'a>(all: impl Iterator<Item = &'a Outages>) -> Option<usize> {
    let mut counts = Vec::from_iter(all.map(Outages::count));
    counts.sort_unstable();
    // The median of the others matters only to a broker above it, for which leaving out the highest
    // count is the same as leaving out its own.
    counts.pop();
    // This is the lower median, so that two of three brokers can be unstable.
    counts.get(counts.len().checked_sub(1)? / 2).copied()
}

impl Outages {
    pub(super) fn on_start(&mut self, now: Instant, lag_timeout: Duration) {
        if self.recent.back().is_none_or(|last| now.since(last.start) >= SPACING * lag_timeout) {
            self.recent.push_back(Outage { start: now, cause: Cause::Unclear });
        }
    }

    pub(super) fn on_evidence(&mut self, cause: Cause) {
        if let Some(current) = self.recent.back_mut() {
            current.cause = current.cause.max(cause);
        }
    }

    /// `whole_for` is the time for which all the broker's replicas have been in sync.
    pub(super) fn expire(&mut self, now: Instant, lag_timeout: Duration, whole_for: Duration) {
        self.recent.retain(|outage| now.since(outage.start) < WINDOW * lag_timeout);
        debug_assert!(self.recent.len() <= (WINDOW / SPACING) as usize);
        let has_recovered = self.is_unstable && whole_for >= RECOVERY * lag_timeout;
        if has_recovered || self.recent.is_empty() {
            *self = Outages::default();
        }
    }

    /// Compares a broker with the others during one of its outages.
    pub(super) fn compare(&mut self, usual_count: usize) {
        if self.count() >= usual_count + EXCESS {
            self.is_unstable = true;
        }
    }

    pub(super) fn instability(&self) -> Option<Instability> {
        if !self.is_unstable {
            return None;
        }
        let first = self.recent.front().expect("a broker without outages is stable");
        Some(Instability { outages: self.count(), since: first.start })
    }

    fn count(&self) -> usize {
        self.recent.iter().filter(|outage| outage.cause != Cause::Leader).count()
    }
}
