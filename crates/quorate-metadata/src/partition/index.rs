//! Indexes of partitions by broker and by state.
//!
//! Neighboring partitions change the same few entries, so changes are collected and then written
//! together. [`PartitionIndex::settle`] must run before the next read.

mod slots;

use std::ops::Bound;

use self::slots::Slots;
use super::block::{bit_of, block_of, blocks_from};
use super::{NO_LEADER, Partition, PartitionId};
use crate::tree::Map;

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
    /// The partitions that have not recovered from an unclean election (KIP-704).
    Recovering,
}

/// For each set that has members, their bitmaps by block. No bitmap is zero.
///
/// A pass over the partitions goes through several sets at once. With a tree for each, every search
/// starts where the last one in that set ended.
type Members = Map<PartitionSet, Map<PartitionId, u64>>;

#[derive(Clone, Default)]
pub(crate) struct PartitionIndex {
    members: Members,
    /// The number of partitions per leader. No entry is zero.
    leaders: Map<i32, usize>,
    /// The block to which `pending_members` applies.
    pending_block: Option<PartitionId>,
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

    /// Lists the members of `set` from `start` on, as blocks with their bitmaps.
    pub(crate) fn members(
        &self,
        set: PartitionSet,
        start: Bound<PartitionId>,
    ) -> impl Iterator<Item = (PartitionId, u64)> {
        debug_assert!(self.pending_members.is_empty(), "the index is settled");
        let bitmaps = self.members.get(&set).into_iter();
        let blocks = bitmaps.flat_map(move |bitmaps| blocks_from(bitmaps, start));
        blocks.map(|(block, bits, in_range)| (block, bits & in_range))
    }

    /// Records that a partition was created, changed or removed.
    #[inline]
    pub(crate) fn update(
        &mut self,
        id: PartitionId,
        old: Option<Partition<'_>>,
        new: Option<Partition<'_>>,
    ) {
        self.update_sets(id, old, new);
        let [old, new] = [old, new].map(|side| side.map(|partition| partition.leader()));
        if old != new {
            if let Some(leader) = old {
                self.count_leader(leader, -1);
            }
            if let Some(leader) = new {
                self.count_leader(leader, 1);
            }
        }
    }

    /// Like [`PartitionIndex::update`], without the leader counts.
    #[inline(always)]
    pub(crate) fn update_sets(
        &mut self,
        id: PartitionId,
        old: Option<Partition<'_>>,
        new: Option<Partition<'_>>,
    ) {
        if self.pending_block != Some(block_of(id)) {
            self.settle_members();
            self.pending_block = Some(block_of(id));
        }
        let old = Indexed::of(old);
        let new = Indexed::of(new);
        self.update_list(id, PartitionSet::Isr, old.isr, new.isr);
        self.update_list(id, PartitionSet::Elr, old.elr, new.elr);
        if old.is_leaderless() != new.is_leaderless() {
            self.mark(PartitionSet::Leaderless, id, new.is_leaderless());
        }
        if old.is_reassigning != new.is_reassigning {
            self.mark(PartitionSet::Reassigning, id, new.is_reassigning);
        }
        if old.has_elr != new.has_elr {
            self.mark(PartitionSet::WithElr, id, new.has_elr);
        }
        if old.is_recovering != new.is_recovering {
            self.mark(PartitionSet::Recovering, id, new.is_recovering);
        }
    }

    /// Writes the collected changes.
    pub(crate) fn settle(&mut self) {
        self.settle_members();
        self.pending_leaders.drain(|broker, change| add(&mut self.leaders, broker, change));
    }

    pub(crate) fn difference(&self, other: &PartitionIndex) -> Option<String> {
        let differing = self
            .members
            .first_difference(&other.members, |ours, theirs| ours.iter().eq(theirs.iter()));
        if let Some(set) = differing {
            return Some(format!("the index {set:?}"));
        }
        let broker = self.leaders.first_difference(&other.leaders, usize::eq)?;
        Some(format!("the leader count of broker {broker}"))
    }

    #[inline(always)]
    fn update_list(
        &mut self,
        id: PartitionId,
        set: impl Fn(i32) -> PartitionSet,
        old: &[i32],
        new: &[i32],
    ) {
        // Comparing long lists would take quadratic time, so those are removed and added again.
        let is_compared = (1..=32).contains(&old.len().min(new.len()));
        for broker in old {
            if !is_compared || !new.contains(broker) {
                self.mark(set(*broker), id, false);
            }
        }
        for broker in new {
            if !is_compared || !old.contains(broker) {
                self.mark(set(*broker), id, true);
            }
        }
    }

    /// Changes a partition of the pending block.
    #[inline(always)]
    fn mark(&mut self, set: PartitionSet, id: PartitionId, member: bool) {
        let slot = match set {
            PartitionSet::Isr(broker) => broker,
            PartitionSet::Elr(broker) => !broker,
            PartitionSet::Recovering => 28,
            PartitionSet::Leaderless => 29,
            PartitionSet::Reassigning => 30,
            PartitionSet::WithElr => 31,
        };
        let evict = |set, change: BitChange| change.write(&mut self.members, set, block_of(id));
        let pending = self.pending_members.get(slot, set, evict);
        let bit = bit_of(id);
        pending.changed |= bit;
        pending.bits = if member { pending.bits | bit } else { pending.bits & !bit };
    }

    #[inline]
    pub(crate) fn count_leader(&mut self, broker: i32, change: isize) {
        let evict = |broker, change| add(&mut self.leaders, broker, change);
        *self.pending_leaders.get(broker, broker, evict) += change;
    }

    fn settle_members(&mut self) {
        let Some(block) = self.pending_block.take() else { return };
        self.pending_members.drain(|set, change| change.write(&mut self.members, set, block));
    }
}

/// The properties by which a partition is indexed. The default stands for no partition.
#[derive(Default)]
struct Indexed<'a> {
    leader: Option<i32>,
    isr: &'a [i32],
    elr: &'a [i32],
    is_reassigning: bool,
    has_elr: bool,
    is_recovering: bool,
}

impl<'a> Indexed<'a> {
    #[inline(always)]
    fn of(partition: Option<Partition<'a>>) -> Indexed<'a> {
        let Some(partition) = partition else { return Indexed::default() };
        Indexed {
            leader: Some(partition.leader()),
            isr: partition.isr(),
            elr: partition.elr(),
            is_reassigning: partition.is_reassigning(),
            has_elr: partition.has_elr(),
            is_recovering: partition.leader_recovery_state() == 1,
        }
    }

    fn is_leaderless(&self) -> bool {
        self.leader == Some(NO_LEADER)
    }
}

impl BitChange {
    fn write(self, members: &mut Members, set: PartitionSet, block: PartitionId) {
        let Some(bitmaps) = members.get_mut(&set) else {
            members.set(&set, Some(&Map::default()));
            return self.write(members, set, block);
        };
        // Storing the new bits first saves a second search for a new entry.
        let old = bitmaps.set(&block, Some(&self.bits)).unwrap_or(0);
        let bits = old & !self.changed | self.bits;
        if bits == 0 {
            bitmaps.set(&block, None);
        } else if bits != self.bits {
            bitmaps.set(&block, Some(&bits));
        }
        if bitmaps.len() == 0 {
            members.set(&set, None);
        }
    }
}

fn add(leaders: &mut Map<i32, usize>, broker: i32, change: isize) {
    let count = leaders.get(&broker).copied().unwrap_or(0).strict_add_signed(change);
    leaders.set(&broker, (count != 0).then_some(&count));
}
