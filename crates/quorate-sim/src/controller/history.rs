//! The history of each replica's data, and the replicas that were eligible when a partition lost
//! its leader. The checkers use this instead of the current ISR and ELR, so a controller that
//! forgets a candidate is not excused.

use std::collections::BTreeMap;

use quorate_wire::Uuid;

use super::broker::{Broker, broker_index};
use super::model::{Model, NO_LEADER, Partition, PartitionKey, UNASSIGNED};

/// The worst thing that has happened to a copy since it was last in sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    #[default]
    Sound,
    /// It may have lost messages: its broker restarted uncleanly, or its directory failed.
    Suspect,
    /// It was reassigned out of a failed directory or out of the partition. It may still exist.
    Missing,
    /// It is gone with its directory, and a committed registration shows that.
    Gone,
}

/// The ISR and ELR around the record that left a partition without a leader.
#[derive(Debug)]
struct Outage {
    before: Vec<i32>,
    after: Vec<i32>,
}

#[derive(Default)]
pub(super) struct History {
    conditions: BTreeMap<(PartitionKey, i32), Condition>,
    outages: BTreeMap<PartitionKey, Outage>,
}

impl History {
    pub(super) fn condition(&self, key: PartitionKey, broker: i32) -> Condition {
        self.conditions.get(&(key, broker)).copied().unwrap_or_default()
    }

    pub(super) fn worsen(&mut self, key: PartitionKey, broker: i32, new: Condition) {
        let condition = self.conditions.entry((key, broker)).or_default();
        *condition = new.max(*condition);
    }

    /// The last ISR and ELR of each partition without a leader.
    ///
    /// A replica that left them together with the leader counts only if something happened to its
    /// copy. The controller may otherwise drop it, but must not depend on it afterwards.
    pub(super) fn last_candidates(&self) -> impl Iterator<Item = (PartitionKey, Vec<i32>)> {
        self.outages.iter().map(|(&key, Outage { before, after })| {
            let counts = |id: &i32| {
                after.is_empty()
                    || after.contains(id)
                    || self.condition(key, *id) != Condition::Sound
            };
            (key, before.iter().copied().filter(counts).collect())
        })
    }

    /// Notes a new incarnation's registration, when a controller receives it and when it commits.
    pub(super) fn on_registration(
        &mut self,
        model: &Model,
        broker: i32,
        is_clean: bool,
        directories: &[Uuid],
    ) {
        let registered = model.brokers.get(&broker).map_or(&[][..], |it| &it.directories);
        let removes_directory = registered.iter().any(|id| !directories.contains(id));
        for (key, state) in model.partitions.iter().filter(|it| it.1.replicas.contains(&broker)) {
            let may_be_absent = match state.directory(broker) {
                None | Some(UNASSIGNED) => removes_directory,
                Some(id) => !directories.contains(&id),
            };
            if !is_clean || may_be_absent {
                self.worsen(*key, broker, Condition::Suspect);
            }
        }
    }

    pub(super) fn on_failed_directory(&mut self, model: &Model, broker: &Broker, failed: Uuid) {
        let held = broker.replicas.iter().filter(|it| it.1.directory == failed).map(|it| it.0);
        let assigned =
            model.partitions.iter().filter(|it| it.1.directory(broker.id) == Some(failed));
        for key in held.chain(assigned.map(|it| it.0)) {
            self.worsen(*key, broker.id, Condition::Suspect);
        }
    }

    pub(super) fn on_deleted(&mut self, topic: Uuid) {
        self.outages.retain(|key, _| key.0 != topic);
    }

    /// Notes a committed record that creates or changes a partition.
    pub(super) fn on_partition(
        &mut self,
        key: PartitionKey,
        before: &Model,
        after: &Model,
        brokers: &[Broker],
    ) {
        let (old, new) = (before.partitions.get(&key), &after.partitions[&key]);
        for &id in &new.replicas {
            let broker = &brokers[broker_index(id)];
            let was_in_sync = |it: &Partition| it.leader != NO_LEADER && it.isr.contains(&id);
            if was_in_sync(new) && !old.is_some_and(|old| was_in_sync(old)) {
                // The record can be older than a fault.
                let is_current = broker.epoch == after.brokers.get(&id).map(|it| it.epoch);
                let is_sound =
                    is_current && !broker.replicas.get(&key).is_some_and(|it| it.is_offline);
                let condition = if is_sound { Condition::Sound } else { Condition::Suspect };
                self.conditions.insert((key, id), condition);
            }
            let is_bad = |state: &Partition| {
                let has_failed =
                    state.directory(id).is_some_and(|it| Some(it) == broker.failed_directory);
                has_failed || after.is_offline(state, id)
            };
            if old.is_some_and(|old| is_bad(old) && old.directory(id) != new.directory(id)) {
                self.worsen(key, id, Condition::Missing);
            } else if is_bad(new) {
                self.worsen(key, id, Condition::Suspect);
            }
        }
        let Some(old) = old else { return };
        for id in old.replicas_without(&new.replicas) {
            self.worsen(key, id, Condition::Missing);
        }
        if new.leader != NO_LEADER {
            self.outages.remove(&key);
        } else if old.leader != NO_LEADER {
            let (before, after) = (old.candidates().collect(), new.candidates().collect());
            self.outages.insert(key, Outage { before, after });
        }
    }
}
