//! The log offsets that brokers must reach before an unfencing or a shutdown.
//!
//! Control records can overtake an append, so its offset is known only once it is in the log.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::Offset;
use quorate_driver::service::Ticket;

/// A point in the log that concerns one broker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    /// The broker's latest registration record.
    Registered(i32),
    /// The broker has left its ISRs for a controlled shutdown.
    HandedOver(i32),
    /// The broker was fenced because it had stalled, or may have been under an earlier leader.
    Stalled(i32),
}

#[derive(Clone, Copy, PartialEq)]
enum End {
    Pending(Ticket),
    Known(Offset),
}

/// The end offsets of the marks that this leader has set.
pub(super) struct Offsets {
    /// The end of the latest broker or partition record, or at first of the inherited log.
    latest: End,
    marks: BTreeMap<Mark, End>,
    /// The marks without an offset, in append order.
    pending: VecDeque<(Ticket, Mark)>,
}

impl Offsets {
    pub(super) fn new(log_end: Offset) -> Offsets {
        Offsets { latest: End::Known(log_end), marks: BTreeMap::new(), pending: VecDeque::new() }
    }

    pub(super) fn on_append(&mut self, ticket: Ticket) {
        self.latest = End::Pending(ticket);
    }

    pub(super) fn on_appended(&mut self, ticket: Ticket, end: Offset) {
        let resolve = |slot: &mut End| {
            if *slot == End::Pending(ticket) {
                *slot = End::Known(end);
            }
        };
        resolve(&mut self.latest);
        while let Some(&(_, mark)) = self.pending.front().filter(|(first, _)| *first <= ticket) {
            self.pending.pop_front();
            self.marks.entry(mark).and_modify(resolve);
        }
    }

    /// Sets a mark at the latest record.
    pub(super) fn set(&mut self, mark: Mark) {
        self.marks.insert(mark, self.latest);
        if let End::Pending(ticket) = self.latest {
            self.pending.push_back((ticket, mark));
        }
    }

    pub(super) fn set_at(&mut self, mark: Mark, end: Offset) {
        self.marks.insert(mark, End::Known(end));
    }

    /// Drops the marks of an unregistered broker.
    pub(super) fn forget(&mut self, broker: i32) {
        self.marks.remove(&Mark::Registered(broker));
        self.marks.remove(&Mark::HandedOver(broker));
        self.marks.remove(&Mark::Stalled(broker));
    }

    /// Whether the mark is set beyond the last offset that a broker has applied.
    pub(super) fn is_ahead_of(&self, mark: Mark, applied: i64) -> bool {
        self.marks.get(&mark).is_some_and(|end| match end {
            End::Pending(_) => true,
            End::Known(end) => applied < end.0 - 1,
        })
    }
}
