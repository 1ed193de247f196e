//! The partitions of a deleted topic.
//!
//! They leave the table and the counts with the record, a block at a time. Their entries in the
//! index cost far more to remove: with hundreds of brokers, each replica has its own. So those stay,
//! hidden from every query, and later batches *sweep* them. A sweep changes nothing that can be
//! seen, and needs no undo entry.

use quorate_wire::Uuid;

use super::Metadata;
use crate::PartitionId;
use crate::partition::block::{Block, keys_of_topic};

impl Metadata {
    /// Removes a block or, for a rollback, inserts it again. Returns the previous one.
    pub(super) fn set_block(&mut self, key: PartitionId, new: Option<&Block>) -> Option<Block> {
        let old = self.partitions.set_block(key, new);
        assert!(old.is_some() != new.is_some(), "a block is never replaced as a whole");
        if let Some(old) = &old {
            self.count_block(key, old, -1);
        }
        let is_indexed = self.unswept.set(&key, old.as_ref()).is_some();
        if let Some(new) = new {
            self.count_block(key, new, 1);
            if !is_indexed {
                for partition in new.partitions(key) {
                    self.index.update_sets(partition.id(), None, Some(partition));
                }
            }
        }
        old
    }

    /// Removes about this many deleted partitions from the index.
    pub(crate) fn sweep(&mut self, mut partitions: usize) {
        while partitions > 0
            && let Some(key) = self.unswept.iter().next().map(|(key, _)| *key)
        {
            partitions = partitions.saturating_sub(self.sweep_block(key));
        }
    }

    /// Sweeps a topic whose id is about to be used again.
    pub(crate) fn sweep_topic(&mut self, topic: Uuid) {
        for key in keys_of_topic(&self.unswept, topic) {
            self.sweep_block(key);
        }
    }

    fn sweep_block(&mut self, key: PartitionId) -> usize {
        let block = self.unswept.set(&key, None).expect("the block is listed");
        for partition in block.partitions(key) {
            self.index.update_sets(partition.id(), Some(partition), None);
        }
        block.count()
    }

    /// Adds a block to the counts, or subtracts it if `sign` is -1.
    fn count_block(&mut self, key: PartitionId, block: &Block, sign: isize) {
        for partition in block.partitions(key) {
            self.index.count_leader(partition.leader(), sign);
            self.summary.counts.add_state(partition, sign);
        }
        self.topics.add_to_partition_count(key.topic, sign * block.count().cast_signed());
        self.summary.counts.partitions = self.partitions.len();
    }
}
