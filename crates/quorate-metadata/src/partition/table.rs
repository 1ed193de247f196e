//! The rows of all partitions, in a tree of [blocks](Block).
//!
//! Records come in runs of neighboring partitions. A write therefore takes its block out of the
//! tree, and the next writes need no search. [`PartitionTable::settle`] puts the block back, and must
//! run before any read other than [`PartitionTable::get`].

use std::mem;
use std::ops::Bound;

use quorate_wire::Uuid;

use super::block::{Block, Draft, Rows, bit_of, block_of, blocks_from, ids, keys_of_topic};
use super::{Partition, PartitionId};
use crate::tree::{self, Map};

#[derive(Clone, Default)]
pub(crate) struct PartitionTable {
    /// Keyed by [`block_of`]. In a settled table, no block is empty.
    blocks: Map<PartitionId, Block>,
    len: usize,
    /// The key of the block that is out of the tree.
    open: Option<PartitionId>,
    /// That block, as long as its rows keep their lengths. Otherwise it is in `draft`.
    in_place: Option<Block>,
    draft: Draft,
}

impl PartitionTable {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn get(&self, id: PartitionId) -> Option<Partition<'_>> {
        let key = block_of(id);
        if self.open == Some(key) {
            return self.open_rows().get(id);
        }
        self.blocks.get(&key)?.rows().get(id)
    }

    /// Like [`PartitionTable::get`], for a partition that is about to be written.
    #[inline]
    pub(crate) fn get_for_write(&mut self, id: PartitionId) -> Option<Partition<'_>> {
        self.open_block_of(id);
        self.open_rows().get(id)
    }

    /// Inserts, replaces or (for `None`) removes a row.
    #[inline]
    pub(crate) fn set(&mut self, id: PartitionId, row: Option<&[i32]>) {
        self.open_block_of(id);
        if let Some(block) = &mut self.in_place {
            if row.is_some_and(|row| block.overwrite(id, row)) {
                return;
            }
            self.draft.copy_from(block.rows());
            self.in_place = None;
        }
        let existed = self.draft.set(id, row);
        self.len = self.len + usize::from(row.is_some()) - usize::from(existed);
    }

    /// Inserts or (for `None`) removes a whole block. Returns the previous one.
    pub(crate) fn set_block(&mut self, key: PartitionId, block: Option<&Block>) -> Option<Block> {
        self.settle();
        let old = self.blocks.set(&key, block);
        self.len = self.len + block.map_or(0, Block::count) - old.as_ref().map_or(0, Block::count);
        old
    }

    /// Lists the keys of a topic's blocks.
    pub(crate) fn block_keys(&self, topic: Uuid) -> Vec<PartitionId> {
        keys_of_topic(self.settled(), topic)
    }

    pub(crate) fn settle(&mut self) {
        if let Some(key) = self.open.take() {
            let block = self.in_place.take().or_else(|| self.draft.finish());
            self.blocks.set(&key, block.as_ref());
        }
    }

    /// Lists the partitions from `start` on.
    pub(crate) fn starting_at(
        &self,
        start: Bound<PartitionId>,
    ) -> impl Iterator<Item = Partition<'_>> {
        blocks_from(self.settled(), start).flat_map(|(key, block, in_range)| {
            let rows = block.rows();
            rows.select(key, rows.present & in_range)
        })
    }

    /// Lists the partitions of a block that `bits` selects. They must exist.
    pub(crate) fn select(
        &self,
        key: PartitionId,
        bits: u64,
    ) -> impl Iterator<Item = Partition<'_>> {
        let block = self.settled().get(&key).expect("the selected partitions exist");
        block.rows().select(key, bits)
    }

    /// Returns a reader of the current rows that is unaffected by later writes.
    pub(crate) fn reader(&self) -> Reader {
        Reader { blocks: self.settled().reader(), current: None, unread: 0 }
    }

    /// Returns the least partition that only one table has, or whose rows differ.
    pub(crate) fn first_difference(&self, other: &PartitionTable) -> Option<PartitionId> {
        let key = self.settled().first_difference(other.settled(), Block::eq)?;
        let id = ids(*key, u64::MAX).find(|id| self.get(*id) != other.get(*id));
        Some(id.expect("blocks with equal rows are equal"))
    }

    fn settled(&self) -> &Map<PartitionId, Block> {
        assert!(self.open.is_none(), "the table is settled");
        &self.blocks
    }

    #[inline(always)]
    fn open_block_of(&mut self, id: PartitionId) {
        if self.open != Some(block_of(id)) {
            self.open_block(block_of(id));
        }
    }

    #[inline(never)]
    fn open_block(&mut self, key: PartitionId) {
        self.settle();
        self.in_place = self.blocks.get_mut(&key).map(mem::take);
        self.open = Some(key);
    }

    #[inline]
    fn open_rows(&self) -> Rows<'_> {
        match &self.in_place {
            Some(block) => block.rows(),
            None => self.draft.rows(),
        }
    }
}

/// An owning iterator. It releases the blocks that it has read, so writers need not copy them.
pub(crate) struct Reader {
    blocks: tree::Reader<PartitionId, Vec<Block>>,
    current: Option<(PartitionId, Block)>,
    /// The partitions of the current block that are still to come.
    unread: u64,
}

impl Reader {
    pub(crate) fn read(&mut self) -> Option<Partition<'_>> {
        if self.unread == 0 {
            let (key, block) = self.blocks.read()?;
            self.unread = block.rows().present;
            self.current = Some((*key, block.clone()));
        }
        let (key, block) = self.current.as_ref()?;
        let id = ids(*key, self.unread).next()?;
        self.unread &= !bit_of(id);
        block.rows().get(id)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Runs of partitions that fill blocks and cross their bounds, also at the extreme indexes.
    fn runs() -> impl Strategy<Value = Vec<PartitionId>> {
        let first = prop_oneof![6 => -70..140, 1 => Just(i32::MIN), 1 => Just(i32::MAX - 3)];
        (0..3u8, first, prop_oneof![1..4usize, 60..130usize]).prop_map(|(topic, first, count)| {
            let indexes = (first..=i32::MAX).take(count);
            indexes.map(|index| PartitionId::new(Uuid([topic; 16]), index)).collect()
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_table_and_its_clones_behave_like_btree_maps(
            writes in prop::collection::vec((runs(), prop::option::of(1..4usize), any::<bool>()), 0..40),
        ) {
            let mut table = PartitionTable::default();
            let mut model = BTreeMap::new();
            let mut clones = Vec::new();
            let mut serial = 0;
            let removals = writes.iter().map(|(run, ..)| (run.clone(), None, false));
            for (run, len, is_cloned) in writes.iter().cloned().chain(removals) {
                for &id in &run {
                    serial += 1;
                    let row = len.map(|len| vec![serial; len]);
                    prop_assert_eq!(table.get(id).map(|old| old.row.to_vec()), model.remove(&id));
                    table.set(id, row.as_deref());
                    prop_assert_eq!(table.get(id).map(|new| new.row), row.as_deref());
                    model.extend(row.map(|row| (id, row)));
                }
                if is_cloned {
                    table.settle();
                    clones.push((run[0], table.clone(), model.clone()));
                }
            }
            table.settle();
            prop_assert_eq!((table.len(), table.blocks.len()), (0, 0));
            for (first, clone, model) in clones {
                for start in [Bound::Included(first), Bound::Excluded(first), Bound::Unbounded] {
                    let rest = model.range((start, Bound::Unbounded));
                    let rest = rest.map(|(id, row)| Partition::new(*id, row));
                    prop_assert!(clone.starting_at(start).eq(rest));
                }
                prop_assert_eq!(clone.len(), model.len());
                prop_assert_eq!(clone.first_difference(&table), model.keys().next().copied());
                let mut reader = clone.reader();
                for (id, row) in &model {
                    prop_assert!(reader.read() == Some(Partition::new(*id, row)));
                }
                prop_assert!(reader.read().is_none());
            }
        }
    }
}
