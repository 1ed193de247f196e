//! The end of the log in memory, owned by the driver.
//!
//! It holds every batch that is not durable yet, so that no read meets an unfinished write, and the
//! most recent batches beyond that.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::Offset;
use quorate_core::io::WriteId;

use crate::commit::EncodedBatch;

/// The size below which a batch is copied. A small batch from a leader is a slice of a connection's
/// buffer of this size, and would keep all of it alive. A larger one fills most of its buffer.
const SMALL_BATCH_BYTES: usize = 4 << 10;

/// The memory that a batch needs besides its bytes: its entry in a queue that can be half empty, and
/// its allocation's header and padding.
const BATCH_OVERHEAD: usize = 2 * size_of::<(WriteId, EncodedBatch)>() + 48;

/// The most recent batches of the log.
#[derive(Debug)]
pub struct Tail {
    batches: VecDeque<(WriteId, EncodedBatch)>,
    /// Where the log ends.
    end: Offset,
    bytes: usize,
    /// The memory that durable batches may use.
    keep_bytes: usize,
    durable: WriteId,
}

/// The result of [`Tail::read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TailRead {
    /// One or more whole batches from memory.
    Hot(Vec<Bytes>),
    /// The batches are only on disk.
    Cold,
    /// The log has nothing in this range.
    Nothing,
}

impl Tail {
    /// Starts from a durable log with this end offset. The byte limit applies to the memory of the
    /// batches that are kept after they become durable, which includes about 200 bytes for each.
    pub fn new(log_end: Offset, keep_bytes: usize) -> Tail {
        Tail {
            batches: VecDeque::new(),
            end: log_end,
            bytes: 0,
            keep_bytes,
            durable: WriteId::default(),
        }
    }

    /// Adds the batch of a write that was submitted. Its base must be the log end.
    pub fn append(&mut self, write: WriteId, mut batch: EncodedBatch) {
        assert_eq!(batch.base, self.end, "a batch is appended at the log end");
        if batch.bytes.len() < SMALL_BATCH_BYTES {
            batch.bytes = Bytes::copy_from_slice(&batch.bytes);
        }
        self.end = batch.end;
        self.bytes += batch.bytes.len();
        self.batches.push_back((write, batch));
        self.shrink();
    }

    /// Drops the batches at or above the new log end, which must be a batch boundary.
    pub fn truncate(&mut self, to: Offset) {
        while let Some((_, last)) = self.batches.back()
            && last.end > to
        {
            self.bytes -= last.bytes.len();
            self.batches.pop_back();
        }
        self.end = self.end.min(to);
    }

    /// Resets the tail to an empty log that starts at this offset.
    pub fn reset(&mut self, start: Offset) {
        self.batches.clear();
        self.bytes = 0;
        self.end = start;
    }

    /// Marks all writes up to this one as durable, so that old batches can be evicted.
    pub fn durable(&mut self, through: WriteId) {
        self.durable = self.durable.max(through);
        self.shrink();
    }

    /// Reads whole batches below `to`, starting with the one that contains `from`. Returns at least
    /// one batch, and at most `max_bytes` beyond it.
    pub fn read(&self, from: Offset, to: Offset, max_bytes: usize) -> TailRead {
        let to = to.min(self.end);
        if from >= to {
            return TailRead::Nothing;
        }
        let first = self.batches.partition_point(|(_, batch)| batch.end <= from);
        let mut bytes = 0;
        let mut hot = Vec::new();
        for (_, batch) in self.batches.range(first..) {
            if hot.is_empty() && batch.base > from {
                return TailRead::Cold;
            }
            bytes += batch.bytes.len();
            if batch.end > to || (!hot.is_empty() && bytes > max_bytes) {
                break;
            }
            hot.push(batch.bytes.clone());
        }
        // The first batch was there, so an empty answer means that it ends beyond `to`.
        match (hot.is_empty(), first < self.batches.len()) {
            (false, _) => TailRead::Hot(hot),
            (true, true) => TailRead::Nothing,
            (true, false) => TailRead::Cold,
        }
    }

    /// Whether this offset is the start of a batch or the log end, so that the log can be truncated
    /// there. Returns `None` if the offset is no longer in memory.
    pub fn is_boundary(&self, offset: Offset) -> Option<bool> {
        if offset == self.end {
            return Some(true);
        }
        let first = self.batches.partition_point(|(_, batch)| batch.end <= offset);
        let (_, batch) = self.batches.get(first)?;
        (batch.base <= offset).then_some(batch.base == offset)
    }

    /// The size in bytes of the batches in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn memory(&self) -> usize {
        self.bytes + self.batches.len() * BATCH_OVERHEAD
    }

    fn shrink(&mut self) {
        while let Some((write, first)) = self.batches.front()
            && *write <= self.durable
            && self.memory() - first.bytes.len() - BATCH_OVERHEAD >= self.keep_bytes
        {
            self.bytes -= first.bytes.len();
            self.batches.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;

    fn batch(base: i64, end: i64, len: usize) -> EncodedBatch {
        EncodedBatch {
            base: Offset(base),
            end: Offset(end),
            epoch: Epoch(1),
            max_timestamp: 0,
            bytes: Bytes::from(vec![0; len]),
        }
    }

    fn hot(tail: &Tail, from: i64, to: i64, max: usize) -> Vec<usize> {
        match tail.read(Offset(from), Offset(to), max) {
            TailRead::Hot(batches) => batches.iter().map(Bytes::len).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn keeps_what_is_not_durable_and_some_of_the_rest() {
        let mut tail = Tail::new(Offset(10), 100 + BATCH_OVERHEAD);
        for i in 0..5u32 {
            let base = 10 + 2 * i64::from(i);
            tail.append(WriteId(u64::from(i) + 1), batch(base, base + 2, 60));
        }
        assert_eq!(tail.bytes(), 300, "nothing is durable");
        tail.durable(WriteId(1));
        assert_eq!(tail.bytes(), 240);
        tail.durable(WriteId(5));
        assert_eq!(tail.bytes(), 120, "a hundred bytes stay");
        assert_eq!(tail.read(Offset(15), Offset(20), 1000), TailRead::Cold);
        assert_eq!(hot(&tail, 16, 20, 1000), [60, 60]);
    }

    #[test]
    fn a_small_batch_does_not_keep_its_buffer_alive() {
        for (len, is_copied) in
            [(72, true), (SMALL_BATCH_BYTES - 1, true), (SMALL_BATCH_BYTES, false)]
        {
            let buffer = Bytes::from(vec![7; 2 * SMALL_BATCH_BYTES]);
            let mut tail = Tail::new(Offset(0), 1 << 20);
            tail.append(WriteId(1), EncodedBatch { bytes: buffer.slice(..len), ..batch(0, 1, 0) });
            assert_eq!(buffer.is_unique(), is_copied, "{len}");
            assert_eq!(
                tail.read(Offset(0), Offset(1), 0),
                TailRead::Hot(vec![buffer.slice(..len)])
            );
        }
    }

    #[test]
    fn the_limit_covers_the_queue_of_many_small_batches() {
        let limit = 1 << 20;
        let len = 72;
        let mut tail = Tail::new(Offset(0), limit);
        for write in 1..=50_000u32 {
            tail.append(WriteId(write.into()), batch(i64::from(write) - 1, write.into(), len));
            tail.durable(WriteId(write.into()));
        }
        let queue = tail.batches.capacity() * size_of::<(WriteId, EncodedBatch)>();
        assert!(queue + tail.bytes() <= limit, "{queue} + {}", tail.bytes());
        assert!(tail.bytes() > limit / 4, "{}", tail.bytes());
    }

    #[test]
    fn reads_whole_batches_at_least_one() {
        let mut tail = Tail::new(Offset(0), 1000);
        tail.append(WriteId(1), batch(0, 4, 10));
        tail.append(WriteId(2), batch(4, 5, 20));
        tail.append(WriteId(3), batch(5, 9, 30));
        assert_eq!(hot(&tail, 0, 9, 1), [10]);
        assert_eq!(hot(&tail, 0, 9, 30), [10, 20]);
        assert_eq!(hot(&tail, 3, 9, 1000), [10, 20, 30], "from inside a batch: the whole batch");
        assert_eq!(hot(&tail, 0, 5, 1000), [10, 20], "nothing beyond `to`");
        let boundary = |offset| tail.is_boundary(Offset(offset));
        assert_eq!(
            [boundary(0), boundary(2), boundary(4), boundary(8)],
            [Some(true), Some(false), Some(true), Some(false)]
        );
        assert_eq!(
            [boundary(9), Tail::new(Offset(9), 0).is_boundary(Offset(4))],
            [Some(true), None]
        );
        assert_eq!(tail.read(Offset(9), Offset(20), 1000), TailRead::Nothing);
    }

    #[test]
    fn forgets_what_was_truncated() {
        let mut tail = Tail::new(Offset(0), 1000);
        tail.append(WriteId(1), batch(0, 4, 10));
        tail.append(WriteId(2), batch(4, 5, 20));
        tail.truncate(Offset(4));
        assert_eq!(tail.read(Offset(4), Offset(9), 1000), TailRead::Nothing);
        tail.append(WriteId(4), batch(4, 6, 30));
        assert_eq!(hot(&tail, 0, 9, 1000), [10, 30]);
        assert_eq!(tail.bytes(), 40);
    }

    #[test]
    fn a_truncation_below_the_tail_leaves_the_rest_to_the_disk() {
        let mut tail = Tail::new(Offset(10), 1000);
        tail.append(WriteId(1), batch(10, 11, 10));
        tail.truncate(Offset(6));
        tail.append(WriteId(3), batch(6, 8, 20));
        assert_eq!(tail.read(Offset(3), Offset(8), 1000), TailRead::Cold);
        assert_eq!(hot(&tail, 6, 8, 1000), [20]);
    }
}
