//! Leader changes that wait for a time, because they could lose messages now.
//!
//! The log does not record these waits, so a new active controller starts them again.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Instant;
use quorate_metadata::{PartitionId, PartitionSet};

use super::Brokers;
use crate::partitions::Updater;
use crate::turn::Turn;
use crate::turn::error::ApiError;

/// A set in which each member has a deadline.
pub(crate) struct Waits<K> {
    deadlines: BTreeMap<K, Instant>,
    by_deadline: BTreeSet<(Instant, K)>,
}

impl<K> Default for Waits<K> {
    fn default() -> Self {
        Waits { deadlines: BTreeMap::new(), by_deadline: BTreeSet::new() }
    }
}

impl<K: Copy + Ord> Waits<K> {
    pub(crate) fn contains(&self, key: &K) -> bool {
        self.deadlines.contains_key(key)
    }

    pub(super) fn insert(&mut self, key: K, deadline: Instant) {
        self.remove(key);
        self.deadlines.insert(key, deadline);
        self.by_deadline.insert((deadline, key));
    }

    pub(super) fn remove(&mut self, key: K) {
        if let Some(deadline) = self.deadlines.remove(&key) {
            self.by_deadline.remove(&(deadline, key));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    fn pop_expired(&mut self, now: Instant) -> Option<K> {
        let &(_, key) = self.by_deadline.first().filter(|(deadline, _)| *deadline <= now)?;
        self.remove(key);
        Some(key)
    }
}

impl Brokers {
    /// Starts each wait that the previous active controller may have had.
    pub(super) fn inherit_waits(&mut self, turn: &Turn<'_, '_>) {
        let (latest, mut updater) = (turn.latest(), Updater::new(turn, &self.removals));
        let moves = latest.partitions_in(PartitionSet::Reassigning, None);
        let moves = moves.filter(|it| updater.may_be_catching_up(*it)).map(|it| it.id()).collect();
        self.defer_handovers(turn, moves);
        if turn.requests.monitor.is_some() {
            let session_end = turn.now() + turn.config().broker_session_timeout;
            for broker in
                latest.brokers().filter(|it| it.is_fenced() && !it.in_controlled_shutdown())
            {
                self.removals.may_return.insert(broker.id(), session_end);
            }
        }
    }

    /// Lets the leaders of these partitions keep them while a new replica catches up.
    pub(crate) fn defer_handovers(&mut self, turn: &Turn<'_, '_>, partitions: Vec<PartitionId>) {
        for partition in partitions {
            self.removals.catching_up.insert(partition, turn.now() + turn.config().catch_up_time);
        }
    }

    pub(super) fn next_wait_end(&self) -> Option<Instant> {
        self.removals
            .catching_up
            .deadline()
            .into_iter()
            .chain(self.removals.may_return.deadline())
            .min()
    }

    /// Ends one step's worth of expired waits, and makes the changes that they have held back.
    pub(super) fn end_waits(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), ApiError> {
        let now = turn.now();
        while self.removals.may_return.pop_expired(now).is_some() {
            self.sweeps.elect_now(now);
        }
        let expired = std::iter::from_fn(|| self.removals.catching_up.pop_expired(now));
        let expired: Vec<_> = expired.take(turn.config().step_partitions.max(1)).collect();
        let mut updater = Updater::new(turn, &self.removals);
        updater.update(expired.into_iter().filter_map(|id| turn.latest().partition(id)));
        let records = updater.into_records();
        self.append(turn, records)
    }
}
