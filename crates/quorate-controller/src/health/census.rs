//! Counts that no index has, from a pass over all partitions in bounded steps.
//!
//! A pass runs only if the metadata has changed and somebody needs the result: a DescribeBrokers
//! request, which waits for it, the monitoring, or the active controller, which times missing replicas.

mod counts;
mod throttles;

use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{Metadata, PartitionId};

pub(crate) use self::counts::{BrokerCounts, Counts, add_example};
use super::links::BrokenLinks;
use crate::configs::min_isrs;
use crate::turn::Turn;
use crate::turn::request::Reply;

pub(super) const STEP_PARTITIONS: usize = 2000;
/// The pause between passes for the monitoring is the longer of these two.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(20);

/// A DescribeBrokers request, and the broker id in it.
pub(crate) type Waiter = (Reply, i32);

#[derive(Default)]
pub(crate) struct Census {
    /// The result of the last complete pass.
    pub(crate) counts: Option<Counts>,
    /// The revision of the metadata at the start of the latest pass.
    revision: Option<u64>,
    pass: Option<Pass>,
    /// The requests that wait for the next pass. The running one may have missed a change.
    queued: Vec<Waiter>,
    paused_until: Instant,
}

struct Pass {
    counts: Counts,
    cursor: Option<PartitionId>,
    waiters: Vec<Waiter>,
}

impl Census {
    pub(crate) fn broker(&self, id: i32) -> Option<&BrokerCounts> {
        self.counts.as_ref()?.brokers.get(&id)
    }

    pub(crate) fn is_current(&self, latest: &Metadata) -> bool {
        self.pass.is_none() && self.revision == Some(latest.revision())
    }

    /// Makes the counts outdated if they lack a link that is now watched.
    pub(crate) fn watch(&mut self, links: &BrokenLinks) {
        let latest = self.pass.as_ref().map(|pass| &pass.counts).or(self.counts.as_ref());
        if latest.is_some_and(|counts| links.watched().any(|link| !counts.uses.contains_key(&link)))
        {
            self.revision = None;
        }
    }

    pub(crate) fn enqueue(&mut self, waiter: Waiter) {
        self.queued.push(waiter);
    }

    /// Forgets the pass and the requests, after a rollback or the load of a snapshot.
    pub(crate) fn restart(&mut self) {
        *self = Census { counts: self.counts.take(), ..Census::default() };
    }

    /// Whether a pass is in progress that no request waits for.
    pub(crate) fn can_pause(&self) -> bool {
        self.queued.is_empty() && self.pass.as_ref().is_some_and(|pass| pass.waiters.is_empty())
    }

    pub(crate) fn deadline(&self, latest: &Metadata, is_monitored: bool) -> Option<Instant> {
        if self.pass.is_some() || !self.queued.is_empty() {
            return Some(Instant::default());
        }
        (is_monitored && !self.is_current(latest)).then_some(self.paused_until)
    }

    /// Runs one step. At the end of a pass, it returns the requests that have waited for it.
    pub(crate) fn step(&mut self, turn: &Turn<'_, '_>, links: &BrokenLinks) -> Vec<Waiter> {
        let latest = turn.latest();
        let mut pass = self.pass.take().unwrap_or_else(|| {
            self.revision = Some(latest.revision());
            let counts = Counts::new(latest, links.watched());
            Pass { counts, cursor: None, waiters: std::mem::take(&mut self.queued) }
        });
        if pass.advance(turn) {
            self.pass = Some(pass);
            return Vec::new();
        }
        let partitions = u32::try_from(latest.partition_count()).unwrap_or(u32::MAX);
        self.paused_until = turn.now() + MIN_PAUSE.max(PAUSE_PER_PARTITION * partitions);
        self.counts = Some(pass.counts);
        pass.waiters
    }
}

impl Pass {
    /// Counts the next partitions, and returns whether more remain.
    fn advance(&mut self, turn: &Turn<'_, '_>) -> bool {
        let latest = turn.latest();
        let mut rest = latest.partitions(self.cursor);
        let step = rest.by_ref().take(STEP_PARTITIONS);
        self.cursor = self.counts.add(latest, step, &min_isrs(turn));
        rest.next().is_some()
    }
}
