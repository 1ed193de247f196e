//! The rows of up to 64 consecutive partitions of one topic.
//!
//! A bitmap says which of them exist, so a row needs neither a key nor a search.

use std::iter;
use std::ops::{Bound, Range};
use std::sync::Arc;

use quorate_wire::Uuid;

use super::{Partition, PartitionId};
use crate::tree::Map;

/// The low bits of a partition index give its place in its block.
const PLACE: i32 = 63;

/// The capacity, in words, that a draft keeps after a block with very long rows.
const IDLE_CAPACITY: usize = 8 << 10;

/// The key of a partition's block: the first partition that the block can hold.
#[inline]
pub(super) fn block_of(id: PartitionId) -> PartitionId {
    PartitionId::new(id.topic, id.index & !PLACE)
}

/// A partition's bit in the bitmaps of its block.
#[inline]
pub(super) fn bit_of(id: PartitionId) -> u64 {
    1 << (id.index & PLACE)
}

/// Lists the partitions in a bitmap of the block `key`.
#[inline]
pub(super) fn ids(key: PartitionId, mut bits: u64) -> impl Iterator<Item = PartitionId> {
    iter::from_fn(move || {
        if bits == 0 {
            return None;
        }
        let index = key.index | bits.trailing_zeros().cast_signed();
        bits &= bits - 1;
        Some(PartitionId::new(key.topic, index))
    })
}

/// Lists the entries of a map of blocks from the partition `start` on. Each comes with the bitmap of
/// the partitions that are in that range.
pub(super) fn blocks_from<V: Clone>(
    blocks: &Map<PartitionId, V>,
    start: Bound<PartitionId>,
) -> impl Iterator<Item = (PartitionId, &V, u64)> {
    let (first, first_bits) = match start {
        Bound::Included(id) => (Some(block_of(id)), u64::MAX << (id.index & PLACE)),
        Bound::Excluded(id) => (Some(block_of(id)), (u64::MAX - 1) << (id.index & PLACE)),
        Bound::Unbounded => (None, u64::MAX),
    };
    blocks.seek_past(move |key| Some(*key) < first).map(move |(key, value)| {
        let in_range = if Some(*key) == first { first_bits } else { u64::MAX };
        (*key, value, in_range)
    })
}

/// Lists the keys of a topic's entries in a map of blocks.
pub(crate) fn keys_of_topic(blocks: &Map<PartitionId, Block>, topic: Uuid) -> Vec<PartitionId> {
    let keys = blocks.seek_past(|key| key.topic < topic).map(|(key, _)| *key);
    keys.take_while(|key| key.topic == topic).collect()
}

/// A stored block: one allocation of the exact size, which clones share until one is changed.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Block {
    present: u64,
    /// The rows, followed by the end of each.
    words: Arc<[i32]>,
}

impl Block {
    #[inline]
    pub(super) fn rows(&self) -> Rows<'_> {
        let count = self.present.count_ones() as usize;
        let (words, ends) = self.words.split_at(self.words.len() - count);
        Rows { present: self.present, words, ends }
    }

    /// Lists the partitions of this block, whose key is `key`.
    pub(crate) fn partitions(&self, key: PartitionId) -> impl Iterator<Item = Partition<'_>> {
        self.rows().select(key, self.present)
    }

    /// The number of partitions.
    pub(crate) fn count(&self) -> usize {
        self.present.count_ones() as usize
    }

    /// Replaces a row by one of the same length. Returns whether there was such a row.
    #[inline]
    pub(super) fn overwrite(&mut self, id: PartitionId, row: &[i32]) -> bool {
        match self.rows().range(id) {
            Some(range) if range.len() == row.len() => {
                Arc::make_mut(&mut self.words)[range].copy_from_slice(row);
                true
            }
            _ => false,
        }
    }
}

/// A block whose rows can be added, removed and resized. Its buffers serve one block after another.
#[derive(Clone, Default)]
pub(super) struct Draft {
    present: u64,
    words: Vec<i32>,
    ends: Vec<i32>,
}

impl Draft {
    #[inline]
    pub(super) fn rows(&self) -> Rows<'_> {
        Rows { present: self.present, words: &self.words, ends: &self.ends }
    }

    pub(super) fn copy_from(&mut self, rows: Rows<'_>) {
        self.present = rows.present;
        rows.words.clone_into(&mut self.words);
        rows.ends.clone_into(&mut self.ends);
    }

    /// Inserts, replaces or (for `None`) removes a row. Returns whether there was one before.
    #[inline]
    pub(super) fn set(&mut self, id: PartitionId, row: Option<&[i32]>) -> bool {
        let bit = bit_of(id);
        let existed = self.present & bit != 0;
        match row {
            // Partitions are created and loaded in order.
            Some(row) if bit > self.present => {
                self.words.extend_from_slice(row);
                self.ends.push(position(self.words.len()));
            }
            _ => self.splice(id, row),
        }
        self.present = if row.is_some() { self.present | bit } else { self.present & !bit };
        existed
    }

    /// Empties the draft. Returns its rows as a block, if it has any.
    pub(super) fn finish(&mut self) -> Option<Block> {
        if self.present == 0 {
            return None;
        }
        self.words.append(&mut self.ends);
        let block = Block { present: self.present, words: self.words.as_slice().into() };
        self.present = 0;
        self.words.clear();
        self.words.shrink_to(IDLE_CAPACITY);
        Some(block)
    }

    fn splice(&mut self, id: PartitionId, row: Option<&[i32]>) {
        let rank = self.rows().rank(id);
        let start = self.rows().start(rank);
        let old = self.rows().range(id);
        let next_rank = rank + usize::from(old.is_some());
        let old = old.unwrap_or(start..start);
        let new = row.unwrap_or_default();
        let growth = position(new.len()) - position(old.len());
        self.words.splice(old, new.iter().copied());
        for end in &mut self.ends[next_rank..] {
            *end += growth;
        }
        self.ends.splice(rank..next_rank, row.map(|row| position(start + row.len())));
    }
}

/// A view of a block or a draft.
#[derive(Clone, Copy)]
pub(super) struct Rows<'a> {
    /// The bitmap of the partitions that exist.
    pub(super) present: u64,
    /// Their rows, in order.
    words: &'a [i32],
    /// The end of each row in `words`.
    ends: &'a [i32],
}

impl<'a> Rows<'a> {
    #[inline]
    pub(super) fn get(self, id: PartitionId) -> Option<Partition<'a>> {
        Some(Partition::new(id, &self.words[self.range(id)?]))
    }

    /// Lists the partitions that `bits` selects. They must exist.
    #[inline]
    pub(super) fn select(self, key: PartitionId, bits: u64) -> impl Iterator<Item = Partition<'a>> {
        ids(key, bits).map(move |id| self.get(id).expect("the selected partitions exist"))
    }

    #[inline]
    fn range(self, id: PartitionId) -> Option<Range<usize>> {
        if self.present & bit_of(id) == 0 {
            return None;
        }
        let rank = self.rank(id);
        Some(self.start(rank)..self.start(rank + 1))
    }

    /// The number of rows before a partition's.
    #[inline]
    fn rank(self, id: PartitionId) -> usize {
        (self.present & (bit_of(id) - 1)).count_ones() as usize
    }

    #[inline]
    fn start(self, rank: usize) -> usize {
        if rank == 0 { 0 } else { self.ends[rank - 1].cast_unsigned() as usize }
    }
}

fn position(words: usize) -> i32 {
    i32::try_from(words).expect("each list of a row has at most a million elements")
}
