//! The memory of the snapshot chunks that observers have not received yet.
//!
//! A chunk is sized before it is read. Nobody waits for memory, because a broker abandons a request
//! after two seconds: chunks get shorter instead. Each takes only a part of what is free.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

const BUDGET_BYTES: usize = 16 << 20;
/// A chunk takes at most this fraction of the free budget.
const SHARES: usize = 4;
/// A reader gets this much even beyond the budget, so that stalled ones cannot stop it.
const MIN_CHUNK_BYTES: usize = 64 << 10;

/// Counts the bytes of the chunks that are still in memory.
#[derive(Default)]
pub(super) struct UnsentChunks(Arc<AtomicUsize>);

impl UnsentChunks {
    /// The size limit of the next chunk.
    pub(super) fn allowance(&self) -> u32 {
        let free = BUDGET_BYTES.saturating_sub(self.0.load(Relaxed));
        u32::try_from(MIN_CHUNK_BYTES.max(free / SHARES)).expect("the budget is small")
    }

    /// Counts a chunk until the last reference to the result is dropped.
    pub(super) fn track(&self, chunk: Bytes) -> Bytes {
        self.0.fetch_add(chunk.len(), Relaxed);
        Bytes::from_owner(Tracked { chunk, total: self.0.clone() })
    }
}

struct Tracked {
    chunk: Bytes,
    total: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for Tracked {
    fn as_ref(&self) -> &[u8] {
        &self.chunk
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.total.fetch_sub(self.chunk.len(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    #[test]
    fn slow_readers_stay_within_the_budget_and_return_it() {
        let zeros = Bytes::from(vec![0; BUDGET_BYTES]);
        for readers in [1, 100, 300] {
            let unsent = UnsentChunks::default();
            let next = || unsent.track(zeros.slice(..unsent.allowance() as usize));
            let mut chunks = VecDeque::from_iter((0..readers).map(|_| next()));
            for _ in 0..1000 {
                let total: usize = chunks.iter().map(Bytes::len).sum();
                assert!(total <= BUDGET_BYTES + readers * MIN_CHUNK_BYTES);
                assert!(chunks.pop_front().unwrap().len() >= MIN_CHUNK_BYTES);
                chunks.push_back(next());
            }
            chunks.clear();
            assert_eq!(unsent.allowance(), 4 << 20);
        }
    }
}
