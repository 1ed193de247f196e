//! A state that may be larger than memory: records by a formula, and a count and a hash of what the log had.
//!
//! Whatever is wrong with a record, of the log or of a snapshot, is a panic: the node dies, and the measurement fails.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use quorate_node::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};

/// Each record of the state has so many bytes.
pub(crate) const RECORD_BYTES: usize = 1024;

/// No record of the log is shorter: a kind and a number.
pub(crate) const LEAST_BYTES: usize = 9;

const FILL: u8 = b'f';
const NUMBERED: u8 = b'n';
const SUMMARY: u8 = b's';

/// What was applied, in a few numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// Of the formula.
    pub(crate) seed: u64,
    /// How many records the state has by the formula.
    pub(crate) records: u64,
    /// The number of the next record of the log: they come without a gap, each once.
    pub(crate) next: u64,
    /// Of all numbered records so far, in their order.
    pub(crate) hash: u64,
}

/// The state machine; clones share what they have.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    summary: Summary,
    is_loaded: bool,
}

impl State {
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn summary(&self) -> Summary {
        self.lock().summary
    }

    /// Whether a whole snapshot was loaded.
    pub(crate) fn is_loaded(&self) -> bool {
        self.lock().is_loaded
    }
}

/// The record that has all nodes take so many records by the formula for their state.
pub(crate) fn fill(seed: u64, records: u64) -> Bytes {
    let numbers = [seed.to_be_bytes(), records.to_be_bytes()].concat();
    Bytes::from([&[FILL], &numbers[..]].concat())
}

/// A record of the log with its number, `size` bytes long.
pub(crate) fn numbered(number: u64, size: usize) -> Bytes {
    let mut record = BytesMut::with_capacity(size.max(LEAST_BYTES));
    record.extend_from_slice(&[NUMBERED]);
    record.extend_from_slice(&number.to_be_bytes());
    record.resize(size.max(LEAST_BYTES), b'.');
    record.freeze()
}

impl StateMachine for State {
    fn apply(&mut self, batch: &CommittedBatch) {
        let mut shared = self.lock();
        let summary = &mut shared.summary;
        for (offset, record) in batch.records() {
            match record.first() {
                Some(&FILL) => [summary.seed, summary.records] = numbers(record),
                Some(&NUMBERED) => {
                    let [number] = numbers(record);
                    assert_eq!(number, summary.next, "at offset {offset}, in order and each once");
                    summary.next += 1;
                    summary.hash = mix(summary.hash ^ mix(number) ^ record.len() as u64);
                }
                _ => panic!("offset {offset} has a record that nobody appends"),
            }
        }
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        let id = snapshot.id();
        // One that ends early is damaged, which the node says itself; a state that lacks something cannot go on.
        let Some(first) = snapshot.next() else { return };
        assert_eq!(first.first(), Some(&SUMMARY), "what snapshot {id} begins with");
        let [seed, records, next, hash] = numbers(&first);
        let summary = Summary { seed, records, next, hash };
        let (mut found, mut wanted) = (0, [0; RECORD_BYTES]);
        for record in snapshot {
            write_record(summary.seed, found, &mut wanted);
            assert!(record[..] == wanted[..], "record {found} of snapshot {id} is another");
            found += 1;
        }
        assert!(found <= summary.records, "{found} records in snapshot {id}");
        if found == summary.records {
            *self.lock() = Shared { summary, is_loaded: true };
        }
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        let Summary { seed, records, next, hash } = self.summary();
        let numbers = [seed, records, next, hash].map(u64::to_be_bytes).concat();
        let summary = Bytes::from([&[SUMMARY], &numbers[..]].concat());
        let state = (0..records).map(move |index| {
            let mut record = [0; RECORD_BYTES];
            write_record(seed, index, &mut record);
            Bytes::copy_from_slice(&record)
        });
        Some(Box::new(std::iter::once(summary).chain(state)))
    }

    fn leader_changed(&mut self, _: &Leadership) {}
}

/// The numbers behind the kind, eight bytes each.
fn numbers<const N: usize>(record: &[u8]) -> [u64; N] {
    let mut words = record.get(1..).unwrap_or_default().chunks_exact(8);
    std::array::from_fn(|_| {
        let word = words.next().and_then(|word| word.try_into().ok());
        u64::from_be_bytes(word.expect("a record is long enough"))
    })
}

fn write_record(seed: u64, index: u64, record: &mut [u8; RECORD_BYTES]) {
    let mut word = mix(seed ^ mix(index));
    for place in record.chunks_exact_mut(8) {
        word = word.wrapping_add(0x9E37_79B9_7F4A_7C15);
        place.copy_from_slice(&mix(word).to_be_bytes());
    }
}

/// The finisher of splitmix64.
fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use quorate_node::conformance;

    use super::*;

    #[test]
    fn the_state_keeps_to_the_contract_of_state_machines() {
        let mut batches = vec![vec![fill(7, 300)]];
        batches.extend((0..8).map(|batch| {
            (0..20).map(|i| numbered(batch * 20 + i, LEAST_BYTES + 1)).collect::<Vec<_>>()
        }));
        conformance::check(State::default, State::summary, &batches).expect("it does");
    }

    #[test]
    #[should_panic(expected = "in order and each once")]
    fn a_record_that_is_missing_is_seen() {
        let batches = [vec![numbered(0, 20)], vec![numbered(2, 20)]];
        let _ = conformance::check(State::default, State::summary, &batches);
    }
}
