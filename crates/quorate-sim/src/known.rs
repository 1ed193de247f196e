//! The committed records that a node has known long enough to keep them across a restart.

use std::collections::VecDeque;

use quorate_core::Offset;

use crate::clock::{Micros, SECOND};

/// The time that a running node with a working disk has to store its committed offset.
const GRACE: Micros = SECOND;

/// The offsets below which a node has had only durable records that it knew to be committed. They
/// come from its high watermarks and completed writes, never from the offset that it stores.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownCommits {
    settled: Offset,
    /// Later offsets, each with the time at which it was reached.
    recent: VecDeque<(Micros, Offset)>,
    stalled_until: Micros,
}

impl KnownCommits {
    /// The highest offset whose grace period has ended.
    pub(crate) fn settled(&self, now: Micros) -> Offset {
        let old = self
            .recent
            .iter()
            .take_while(|(at, _)| self.stalled_until.max(*at).saturating_add(GRACE) <= now);
        old.last().map_or(self.settled, |(_, offset)| *offset)
    }

    pub(crate) fn advance(&mut self, now: Micros, offset: Offset) {
        if offset > self.recent.back().map_or(self.settled, |(_, last)| *last) {
            self.settle(now);
            self.recent.push_back((now, offset));
        }
    }

    /// The process or its disk does not work until then, so the grace periods begin again.
    pub(crate) fn stall(&mut self, now: Micros, until: Micros) {
        self.settle(now);
        self.stalled_until = self.stalled_until.max(until);
    }

    /// The process has ended, or has lost the use of its disk.
    pub(crate) fn interrupt(&mut self, now: Micros) {
        self.settle(now);
        self.recent.clear();
    }

    /// The disk was damaged or replaced.
    pub(crate) fn forget(&mut self) {
        *self = KnownCommits { stalled_until: self.stalled_until, ..KnownCommits::default() };
    }

    fn settle(&mut self, now: Micros) {
        self.settled = self.settled(now);
        let count = self.recent.partition_point(|(_, offset)| *offset <= self.settled);
        self.recent.drain(..count);
    }
}
