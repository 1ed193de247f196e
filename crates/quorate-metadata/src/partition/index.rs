//! Indexes of partitions by broker and by state.

use std::iter;

use super::{NO_LEADER, Partition, PartitionId};
use crate::tree::Map;

/// The low bits of a partition index select a bit within an index entry.
const BIT: i32 = 31;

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

#[derive(Clone, Default)]
pub(crate) struct PartitionIndex {
    /// A bitmap of 32 consecutive partitions, keyed by the first. No entry is zero.
    members: Map<(PartitionSet, PartitionId), u32>,
    /// The number of partitions per leader. No entry is zero.
    leaders: Map<i32, usize>,
}

impl PartitionIndex {
    pub(crate) fn leader_count(&self, broker: i32) -> usize {
        self.leaders.get(&broker).copied().unwrap_or(0)
    }

    /// Lists the members of `set` from `first` on, inclusive.
    pub(crate) fn members(
        &self,
        set: PartitionSet,
        first: Option<PartitionId>,
    ) -> impl Iterator<Item = PartitionId> {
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
                adjust(&mut self.leaders, &old, |count| count - 1);
            }
            if let Some(new) = new {
                adjust(&mut self.leaders, &new, |count| count + 1);
            }
        }
    }

    pub(crate) fn difference(&self, other: &PartitionIndex) -> Option<String> {
        if let Some((set, entry)) = self.members.first_difference(&other.members, u32::eq) {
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
        // Comparing long lists would take quadratic time, so those are removed and added again.
        let compare = old.len().min(new.len()) <= 32;
        for (brokers, others, member) in [(old, new, false), (new, old, true)] {
            for broker in brokers.iter().filter(|broker| !(compare && others.contains(broker))) {
                self.mark(set(*broker), id, member);
            }
        }
    }

    fn mark(&mut self, set: PartitionSet, id: PartitionId, member: bool) {
        let bit = 1 << (id.index & BIT);
        let change = |bits: u32| if member { bits | bit } else { bits & !bit };
        adjust(&mut self.members, &(set, entry_of(id)), change);
    }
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
