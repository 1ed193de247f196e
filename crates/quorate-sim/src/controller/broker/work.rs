//! The time that a broker takes to apply the metadata log.
//!
//! One thread applies all records that have arrived as one delta, a partition after the other, and
//! waits for each sync. The offset in the heartbeats advances only at the end of the delta. One
//! further thread for each leader copies the messages. The numbers of syncs are those that `strace`
//! shows for these threads of a Kafka 4.4.0 broker.

use std::collections::VecDeque;
use std::rc::Rc;

use quorate_core::Offset;

use super::Broker;
use crate::clock::Micros;
use crate::controller::model::{Model, PartitionKey};

/// The syncs for a new leader epoch: the file `leader-epoch-checkpoint`, and its directory. A leader
/// makes them when it takes over, and a follower with the first message of the epoch. A new replica
/// costs these threads no others, because a scheduler syncs its `partition.metadata`.
const EPOCH_SYNCS: u64 = 2;
/// The syncs for a deleted replica.
const DELETION_SYNCS: u64 = 1;

#[derive(Debug)]
pub(super) struct Delta {
    end: Offset,
    target: Rc<Model>,
    /// The partitions that remain, each with its syncs.
    steps: VecDeque<(PartitionKey, u64)>,
    /// The time that the first of them has had.
    spent: Micros,
}

impl Broker {
    /// Works on the log below `end` for the time `available`. Without a `sync_time`, the data disk
    /// hangs, and so does any change of one of the broker's partitions.
    pub(crate) fn apply(
        &mut self,
        now: Micros,
        mut available: Micros,
        sync_time: Option<Micros>,
        end: Offset,
        target: &Rc<Model>,
    ) {
        self.sync_time = sync_time.unwrap_or(0);
        if sync_time.is_some() {
            self.fetcher_work.retain(|_, left| {
                *left = left.saturating_sub(available);
                *left > 0
            });
        }
        while self.delta.is_some() || self.metadata_end < end {
            let mut delta = self.delta.take().unwrap_or_else(|| self.begin_delta(end, target));
            while let Some(&(key, syncs)) = delta.steps.front() {
                let cost = sync_time.map(|time| (syncs * time).saturating_sub(delta.spent));
                let Some(cost) = cost.filter(|cost| *cost <= available) else {
                    delta.spent += sync_time.map_or(0, |_| available);
                    self.delta = Some(delta);
                    return;
                };
                available -= cost;
                delta.spent = 0;
                delta.steps.pop_front();
                self.update_replica(now, key, &delta.target);
            }
            self.learn(now, delta.end, &delta.target);
        }
    }

    /// Returns its cache of the metadata, which Kafka updates before any partition.
    pub(super) fn known_metadata(&self) -> &Rc<Model> {
        self.delta.as_ref().map_or(&self.metadata, |delta| &delta.target)
    }

    /// Whether it is in the middle of a delta, or of a response to a Fetch request.
    pub(crate) fn is_working(&self) -> bool {
        self.delta.is_some() || !self.fetcher_work.is_empty()
    }

    /// Charges the thread that copies from `leader` for the first message of a leader epoch.
    pub(crate) fn on_copied_epoch(&mut self, leader: i32) {
        if self.sync_time > 0 {
            *self.fetcher_work.entry(leader).or_default() += EPOCH_SYNCS * self.sync_time;
        }
    }

    /// Returns the leaders to which it sends no Fetch request within the time `soon`.
    pub(crate) fn neglected_leaders(&self, soon: Micros) -> Vec<i32> {
        let busy = self.fetcher_work.iter().filter(|(_, left)| **left >= soon);
        busy.map(|(leader, _)| *leader).collect()
    }

    fn begin_delta(&self, end: Offset, target: &Rc<Model>) -> Delta {
        let mut delta = Delta { end, target: Rc::clone(target), steps: VecDeque::new(), spent: 0 };
        if !self.is_serving() || Rc::ptr_eq(&self.metadata, target) {
            return delta;
        }
        // Kafka deletes first, then takes its leaderships, and only then follows other leaders.
        let mut followed = Vec::new();
        for key in self.replicas.keys() {
            if target.partitions.get(key).is_none_or(|new| !new.replicas.contains(&self.id)) {
                delta.steps.push_back((*key, DELETION_SYNCS));
            }
        }
        for (key, new) in &target.partitions {
            let old = self.metadata.partitions.get(key);
            if !new.replicas.contains(&self.id) || old.is_some_and(|old| old.epoch == new.epoch) {
                continue;
            }
            if new.leader != self.id {
                followed.push((*key, 0));
                continue;
            }
            let is_new_epoch = old.is_none_or(|old| old.leader_epoch != new.leader_epoch);
            delta.steps.push_back((*key, if is_new_epoch { EPOCH_SYNCS } else { 0 }));
        }
        delta.steps.extend(followed);
        delta
    }
}
