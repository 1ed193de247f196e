//! Indexes of partitions by broker and by state.
//!
//! Neighboring partitions change the same few entries, so changes are collected and then written
//! together. [`PartitionIndex::settle`] must run before the next read.

mod slots;

use std::iter;

use self::slots::Slots;
use super::{NO_LEADER, Partition, PartitionId};
use crate::tree::Map;

/// The low bits of a partition index select a bit within an index entry.
const BIT: i32 = 63;

/// A set of partitions that [`Metadata::partitions_in`](crate::Metadata::partitions_in) lists
/// without scanning the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PartitionSet {
    /// The partitions with this broker in the ISR.
    Isr(i32),
    /// The partitions with this broker among the eligible leader replicas.
    Elr(i32),
    /// The partitions without a leader.
    Leaderless,
    /// The partitions with a reassignment in progress.
    Reassigning,
    /// The partitions whose ELR or last known ELR is not empty.
    WithElr,
}

/// Bitmaps of 64 consecutive partitions, keyed by the first. No entry is zero.
type Members = Map<(PartitionSet, PartitionId), u64>;

#[derive(Clone, Default)]
pub(crate) struct PartitionIndex {
    members: Members,
    /// The number of partitions per leader. No entry is zero.
    leaders: Map<i32, usize>,
    /// The first partition of the entries in `pending_members`.
    pending_entry: Option<PartitionId>,
    pending_members: Slots<PartitionSet, BitChange>,
    /// The changes of the leader counts.
    pending_leaders: Slots<i32, isize>,
}

#[derive(Clone, Copy, Default)]
struct BitChange {
    changed: u64,
    /// The new values of the changed bits.
    bits: u64,
}

impl PartitionIndex {
    pub(crate) fn leader_count(&self, broker: i32) -> usize {
        debug_assert!(self.pending_leaders.is_empty(), "the index is settled");
        self.leaders.get(&broker).copied().unwrap_or(0)
    }

    /// Lists the members of `set` from `first` on, inclusive.
    pub(crate) fn members(
        &self,
        set: PartitionSet,
        first: Option<PartitionId>,
    ) -> impl Iterator<Item = PartitionId> {
        debug_assert!(self.pending_members.is_empty(), "the index is settled");
        let start = (set, first.map(entry_of));
        self.members
            .seek_past(move |(set, entry)| (*set, Some(*entry)) < start)
            .take_while(move |((other, _), _)| *other == set)
            .flat_map(|((_, entry), bits)| {
                iter::successors(Some(*bits), |bits| Some(bits & (bits - 1)).filter(|b| *b != 0))
                    .map(|bits| entry.index | bits.trailing_zeros().cast_signed())
                    .map(|index| PartitionId::new(entry.topic, index))
            })
            .skip_while(move |id| Some(*id) < first)
    }

    /// Records that a partition was created, changed or removed.
    pub(crate) fn update(
        &mut self,
        id: PartitionId,
        old: Option<Partition<'_>>,
        new: Option<Partition<'_>>,
    ) {
        let both = [old, new];
        self.update_list(id, PartitionSet::Isr, both.map(|p| p.map_or(&[][..], |p| p.isr())));
        self.update_list(id, PartitionSet::Elr, both.map(|p| p.map_or(&[][..], |p| p.elr())));
        let mut update_state = |set, is_member: fn(Partition<'_>) -> bool| {
            let member = new.is_some_and(is_member);
            if member != old.is_some_and(is_member) {
                self.mark(set, id, member);
            }
        };
        update_state(PartitionSet::Leaderless, |p| p.leader() == NO_LEADER);
        update_state(PartitionSet::Reassigning, |p| p.is_reassigning());
        update_state(PartitionSet::WithElr, |p| p.elr().len() + p.last_known_elr().len() > 0);

        let [old, new] = both.map(|partition| partition.map(|partition| partition.leader()));
        if old != new {
            if let Some(old) = old {
                self.count_leader(old, -1);
            }
            if let Some(new) = new {
                self.count_leader(new, 1);
            }
        }
    }

    /// Writes the collected changes.
    pub(crate) fn settle(&mut self) {
        self.settle_members();
        self.pending_leaders.drain(|broker, change| add(&mut self.leaders, broker, change));
    }

    pub(crate) fn difference(&self, other: &PartitionIndex) -> Option<String> {
        if let Some((set, entry)) = self.members.first_difference(&other.members, u64::eq) {
            return Some(format!("the index {set:?} near partition {entry}"));
        }
        let broker = self.leaders.first_difference(&other.leaders, usize::eq)?;
        Some(format!("the leader count of broker {broker}"))
    }

    fn update_list(
        &mut self,
        id: PartitionId,
        set: fn(i32) -> PartitionSet,
        [old, new]: [&[i32]; 2],
    ) {
        if old.is_empty() && new.is_empty() {
            return;
        }
        // Comparing long lists would take quadratic time, so those are removed and added again.
        let compare = old.len().min(new.len()) <= 32;
        for (brokers, others, member) in [(old, new, false), (new, old, true)] {
            for broker in brokers.iter().filter(|broker| !(compare && others.contains(broker))) {
                self.mark(set(*broker), id, member);
            }
        }
    }

    fn mark(&mut self, set: PartitionSet, id: PartitionId, member: bool) {
        let entry = entry_of(id);
        if self.pending_entry != Some(entry) {
            self.settle_members();
            self.pending_entry = Some(entry);
        }
        let slot = match set {
            PartitionSet::Isr(broker) => broker,
            PartitionSet::Elr(broker) => !broker,
            PartitionSet::Leaderless => 29,
            PartitionSet::Reassigning => 30,
            PartitionSet::WithElr => 31,
        };
        let evict = |set, change: BitChange| change.write(&mut self.members, set, entry);
        let (pending, bit) = (self.pending_members.get(slot, set, evict), 1 << (id.index & BIT));
        pending.changed |= bit;
        pending.bits = if member { pending.bits | bit } else { pending.bits & !bit };
    }

    fn count_leader(&mut self, broker: i32, change: isize) {
        let evict = |broker, change| add(&mut self.leaders, broker, change);
        *self.pending_leaders.get(broker, broker, evict) += change;
    }

    fn settle_members(&mut self) {
        let Some(entry) = self.pending_entry.take() else { return };
        self.pending_members.drain(|set, change| change.write(&mut self.members, set, entry));
    }
}

impl BitChange {
    fn write(self, members: &mut Members, set: PartitionSet, entry: PartitionId) {
        adjust(members, &(set, entry), |old| old & !self.changed | self.bits);
    }
}

fn add(leaders: &mut Map<i32, usize>, broker: i32, change: isize) {
    adjust(leaders, &broker, |count| count.strict_add_signed(change));
}

fn entry_of(id: PartitionId) -> PartitionId {
    PartitionId::new(id.topic, id.index & !BIT)
}

/// Changes a number in a map that omits zeros.
fn adjust<K, V>(map: &mut Map<K, V>, key: &K, change: impl FnOnce(V) -> V)
where
    K: Ord + Clone,
    V: Copy + Default + PartialEq,
{
    let slot = map.get_mut(key);
    let value = change(slot.as_deref().copied().unwrap_or_default());
    match (slot, (value != V::default()).then_some(&value)) {
        (Some(slot), Some(value)) => *slot = *value,
        (_, value) => _ = map.set(key, value),
    }
}
