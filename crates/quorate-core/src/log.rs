//! The log's metadata: its offsets, leader epoch cache and snapshots. Storage holds the records.
//!
//! The *generation* counts truncations and snapshot installs, so that a stale read is detectable.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use crate::ids::{Epoch, Offset, OffsetAndEpoch};
use crate::io::{Snapshot, WriteId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Log {
    /// The log start offset, with the epoch of the snapshot that ends there, or else epoch 0.
    start: OffsetAndEpoch,
    end: Offset,
    /// Each epoch of the log with its first offset, ascending in both.
    epochs: Vec<(Epoch, Offset)>,
    durable_end: Offset,
    /// The writes that are not durable yet, each with the `durable_end` that it will establish.
    unflushed: VecDeque<(WriteId, Offset)>,
    generation: u64,
    /// In ascending order. Every end offset lies in `start..=end`.
    snapshots: Vec<Snapshot>,
}

/// Omits the write ids, because only the order of the unflushed writes affects behaviour.
impl Hash for Log {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Log { start, end, epochs, durable_end, unflushed, generation, snapshots } = self;
        (start, end, epochs, durable_end, generation, snapshots).hash(state);
        unflushed.len().hash(state);
        unflushed.iter().for_each(|(_, end)| end.hash(state));
    }
}

impl Log {
    pub(crate) fn new(
        start: Offset,
        end: Offset,
        epochs: Vec<(Epoch, Offset)>,
        snapshots: Vec<Snapshot>,
    ) -> Log {
        assert!(
            snapshots.is_sorted_by_key(|snapshot| (snapshot.id.offset, snapshot.id.epoch)),
            "snapshots ascend: {snapshots:?}"
        );
        let within = |snapshot: &Snapshot| start <= snapshot.id.offset && snapshot.id.offset <= end;
        assert!(snapshots.iter().all(within), "{snapshots:?} outside of {start}..{end}");
        assert!(
            start == Offset::ZERO || !snapshots.is_empty(),
            "a log that starts at {start} lacks the snapshot of what was below"
        );
        let at_start = snapshots.first().filter(|snapshot| snapshot.id.offset == start);
        let epoch = at_start.map_or(Epoch(0), |snapshot| snapshot.id.epoch);
        Log {
            start: OffsetAndEpoch::new(start, epoch),
            end,
            epochs,
            durable_end: end,
            unflushed: VecDeque::new(),
            generation: 0,
            snapshots,
        }
    }

    /// See `invariants.rs`.
    pub(crate) fn assert_invariants(&self) {
        let offsets = self.start.offset..=self.end;
        assert!(!offsets.is_empty(), "the log does not end before its start");
        assert!(self.durable_end <= self.end, "only records of the log are durable");
        assert!(
            self.epochs.is_sorted_by(|earlier, later| earlier.0 < later.0 && earlier.1 < later.1),
            "epochs ascend with their first offsets"
        );
        assert!(
            self.epochs.last().is_none_or(|(_, first)| *first < self.end),
            "every epoch of the log has a record"
        );
        assert!(
            self.snapshots.iter().all(|snapshot| offsets.contains(&snapshot.id.offset)),
            "every snapshot ends within the log"
        );
        assert!(
            self.start.offset == Offset::ZERO || !self.snapshots.is_empty(),
            "a snapshot covers the records below the log start"
        );
        let flushed_end = self.unflushed.back().map_or(self.durable_end, |(_, end)| *end);
        assert_eq!(flushed_end, self.end, "the pending writes make the whole log durable");
    }

    pub(crate) fn start(&self) -> Offset {
        self.start.offset
    }

    /// The id of the snapshot that ends at the log start, if there is one.
    pub(crate) fn known_start(&self) -> Option<OffsetAndEpoch> {
        Some(self.start).filter(|start| start.epoch > Epoch(0))
    }

    pub(crate) fn earliest_snapshot(&self) -> Option<Snapshot> {
        self.snapshots.first().copied()
    }

    pub(crate) fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    pub(crate) fn latest_snapshot(&self) -> Option<Snapshot> {
        self.snapshots.last().copied()
    }

    pub(crate) fn snapshot(&self, id: OffsetAndEpoch) -> Option<Snapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.id == id).copied()
    }

    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn durable_end(&self) -> Offset {
        self.durable_end
    }

    pub(crate) fn durable_end_and_epoch(&self) -> OffsetAndEpoch {
        OffsetAndEpoch::new(self.durable_end, self.epoch_before(self.durable_end))
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn has_unflushed_appends(&self) -> bool {
        !self.unflushed.is_empty()
    }

    /// The epoch of the last record, or of the snapshot before an empty log, or else 0.
    pub(crate) fn last_epoch(&self) -> Epoch {
        self.epochs.last().map_or(self.start.epoch, |(epoch, _)| *epoch)
    }

    pub(crate) fn end_and_epoch(&self) -> OffsetAndEpoch {
        OffsetAndEpoch::new(self.end, self.last_epoch())
    }

    /// The largest epoch not above `requested`, with its end offset (Kafka's `endOffsetForEpoch`).
    /// An epoch older than the snapshot at the log start ends just below the log start. Without
    /// that snapshot, an epoch older than the log ends where the first known epoch begins.
    pub(crate) fn end_of_epoch(&self, requested: Epoch) -> OffsetAndEpoch {
        let after = self.epochs.partition_point(|(epoch, _)| *epoch <= requested);
        let end = self.epochs.get(after).map_or(self.end, |(_, first)| *first);
        match after.checked_sub(1).and_then(|i| self.epochs.get(i)) {
            Some((epoch, _)) => OffsetAndEpoch::new(end, *epoch),
            None => match self.known_start() {
                Some(start) if requested >= start.epoch => OffsetAndEpoch::new(end, start.epoch),
                Some(start) => {
                    OffsetAndEpoch::new(Offset(start.offset.0.saturating_sub(1)), requested)
                }
                None => OffsetAndEpoch::new(end, requested.min(self.last_epoch())),
            },
        }
    }

    /// The epoch of the record before `offset`, or 0 if it is unknown.
    pub(crate) fn epoch_before(&self, offset: Offset) -> Epoch {
        let after = self.epochs.partition_point(|(_, first)| *first < offset);
        let before = after.checked_sub(1).and_then(|i| self.epochs.get(i));
        before.map_or(self.start.epoch, |(epoch, _)| *epoch)
    }

    pub(crate) fn append(&mut self, write: WriteId, epoch: Epoch, base: Offset, end: Offset) {
        assert!(
            base == self.end && end > base,
            "a batch {base}..{end} must start at the log end {}",
            self.end
        );
        assert!(epoch >= self.last_epoch(), "epochs never decrease along the log");
        if self.epochs.last().is_none_or(|(last, _)| epoch > *last) {
            self.epochs.push((epoch, base));
        }
        self.end = end;
        self.unflushed.push_back((write, end));
    }

    pub(crate) fn truncate(&mut self, to: Offset) {
        assert!(
            self.start.offset <= to && to < self.end,
            "truncation to {to} of {}..{}",
            self.start.offset,
            self.end
        );
        self.end = to;
        self.epochs.retain(|(_, first)| *first < to);
        self.durable_end = self.durable_end.min(to);
        // A pending append must not mark truncated offsets as durable when it completes.
        for (_, end) in &mut self.unflushed {
            *end = (*end).min(to);
        }
        self.generation += 1;
    }

    /// Adds a local snapshot, which must be newer than all others.
    pub(crate) fn add_snapshot(&mut self, snapshot: Snapshot) {
        let OffsetAndEpoch { offset, epoch } = snapshot.id;
        assert!(
            self.latest_snapshot().is_none_or(|latest| latest.id.offset < offset)
                && offset <= self.end
                && epoch == self.epoch_before(offset),
            "a snapshot {} of {}..{}, where epoch {} was",
            snapshot.id,
            self.start.offset,
            self.end,
            self.epoch_before(offset)
        );
        self.snapshots.push(snapshot);
    }

    /// Removes a snapshot that is neither the earliest nor the latest, and returns whether it did.
    pub(crate) fn forget_snapshot(&mut self, id: OffsetAndEpoch) -> bool {
        let index = self.snapshots.iter().position(|snapshot| snapshot.id == id);
        let inner = index.filter(|index| (1..self.snapshots.len() - 1).contains(index));
        inner.map(|index| self.snapshots.remove(index)).is_some()
    }

    /// Advances the log start to the end of the snapshot `to`, and drops older snapshots.
    pub(crate) fn move_start(&mut self, to: OffsetAndEpoch) {
        assert!(
            self.start.offset < to.offset && self.snapshot(to).is_some(),
            "a log start {to} without its snapshot, after {}",
            self.start
        );
        let after = self.epochs.partition_point(|(_, first)| *first <= to.offset);
        let covering = self.epochs.drain(..after).next_back();
        // The epoch that contains the new log start now begins there.
        if let Some((epoch, _)) = covering
            && to.offset < self.end
        {
            self.epochs.insert(0, (epoch, to.offset));
        }
        self.start = to;
        self.snapshots.retain(|snapshot| snapshot.id.offset >= to.offset);
    }

    /// Replaces the log with an empty one that starts at the end of a more up-to-date snapshot.
    pub(crate) fn install(&mut self, write: WriteId, snapshot: Snapshot) {
        let id = snapshot.id;
        assert!(
            id > self.end_and_epoch(),
            "{id} is not ahead of a log that ends at {}",
            self.end_and_epoch()
        );
        self.start = id;
        self.end = id.offset;
        self.epochs.clear();
        self.snapshots = vec![snapshot];
        self.durable_end = self.durable_end.min(id.offset);
        self.unflushed = VecDeque::from([(write, id.offset)]);
        self.generation += 1;
    }

    pub(crate) fn on_durable(&mut self, through: WriteId) {
        while let Some((write, end)) = self.unflushed.front().copied() {
            if write > through {
                break;
            }
            self.durable_end = end;
            self.unflushed.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn log() -> Log {
        Log::new(
            Offset(0),
            Offset(20),
            vec![(Epoch(1), Offset(0)), (Epoch(3), Offset(5)), (Epoch(4), Offset(12))],
            vec![],
        )
    }

    fn place(offset: i64, epoch: i32) -> OffsetAndEpoch {
        OffsetAndEpoch::new(Offset(offset), Epoch(epoch))
    }

    fn snapshot(offset: i64, epoch: i32) -> Snapshot {
        Snapshot { id: place(offset, epoch), size: 100 }
    }

    fn ends(log: &Log, requested: impl IntoIterator<Item = i32>) -> Vec<OffsetAndEpoch> {
        requested.into_iter().map(|epoch| log.end_of_epoch(Epoch(epoch))).collect()
    }

    #[test]
    fn end_of_epoch_names_the_largest_epoch_not_above_the_requested_one() {
        let cases = [(0, 0, 0), (1, 5, 1), (2, 5, 1), (3, 12, 3), (4, 20, 4), (9, 20, 4)];
        for (requested, end, epoch) in cases {
            assert_eq!(
                log().end_of_epoch(Epoch(requested)),
                OffsetAndEpoch::new(Offset(end), Epoch(epoch)),
                "asked {requested}"
            );
        }
        let empty = Log::new(Offset(0), Offset(0), vec![], vec![]);
        assert_eq!(empty.end_of_epoch(Epoch(2)), OffsetAndEpoch::default());
    }

    #[test]
    fn a_moved_start_keeps_the_epochs_that_are_left() {
        // A log start within an epoch becomes the first offset of that epoch.
        let mut within = log();
        within.add_snapshot(snapshot(7, 3));
        within.move_start(place(7, 3));
        assert_eq!(within.epochs, [(Epoch(3), Offset(7)), (Epoch(4), Offset(12))]);
        assert_eq!(
            ends(&within, [2, 3, 4, 9]),
            [place(6, 2), place(12, 3), place(20, 4), place(20, 4)]
        );
        within.truncate(Offset(7));
        assert_eq!(within.end_and_epoch(), place(7, 3));

        // With a log start between two epochs, only the snapshot records the earlier epoch.
        let mut between = log();
        between.add_snapshot(snapshot(5, 1));
        between.add_snapshot(snapshot(12, 3));
        between.move_start(place(12, 3));
        assert_eq!(between.epochs, [(Epoch(4), Offset(12))]);
        assert_eq!(ends(&between, [1, 3, 4]), [place(11, 1), place(12, 3), place(20, 4)]);
        assert_eq!(between.earliest_snapshot(), Some(snapshot(12, 3)));
        between.truncate(Offset(12));
        assert_eq!(between.end_and_epoch(), place(12, 3));

        // A log start at the log end empties the log. Appends use the same epoch or a later one.
        let mut all = log();
        all.add_snapshot(snapshot(20, 4));
        all.move_start(place(20, 4));
        assert_eq!((all.epochs.len(), all.end_and_epoch()), (0, place(20, 4)));
        assert_eq!(ends(&all, [3, 4, 5]), [place(19, 3), place(20, 4), place(20, 4)]);
        all.append(WriteId(1), Epoch(4), Offset(20), Offset(22));
        all.append(WriteId(2), Epoch(6), Offset(22), Offset(23));
        assert_eq!(all.epochs, [(Epoch(4), Offset(20)), (Epoch(6), Offset(22))]);
        assert_eq!(ends(&all, [4, 5, 6]), [place(22, 4), place(22, 4), place(23, 6)]);
    }

    #[test]
    fn an_installed_snapshot_is_all_there_is() {
        let mut log = log();
        log.append(WriteId(1), Epoch(4), Offset(20), Offset(30));
        log.install(WriteId(2), snapshot(25, 6));
        assert_eq!((log.start(), log.end_and_epoch()), (Offset(25), place(25, 6)));
        assert_eq!(ends(&log, [5, 6, 7]), [place(24, 5), place(25, 6), place(25, 6)]);
        assert_eq!((log.durable_end(), log.generation()), (Offset(20), 1));
        log.on_durable(WriteId(1));
        assert_eq!(log.durable_end(), Offset(20));
        log.on_durable(WriteId(2));
        assert_eq!(log.durable_end(), Offset(25));
        log.install(WriteId(3), snapshot(12, 7));
        assert_eq!(log.durable_end(), Offset(12), "what was durable beyond it is gone");
    }

    #[test]
    fn after_a_restart_the_log_may_start_below_its_earliest_snapshot() {
        let epochs = vec![(Epoch(3), Offset(8)), (Epoch(4), Offset(12))];
        let log = Log::new(Offset(8), Offset(20), epochs, vec![snapshot(15, 4)]);
        assert_eq!(log.known_start(), None);
        assert_eq!(ends(&log, [2, 3, 4]), [place(8, 2), place(12, 3), place(20, 4)]);
        assert_eq!(log.epoch_before(Offset(13)), Epoch(4));
    }

    #[test]
    fn a_late_flush_of_truncated_records_does_not_count() {
        let mut log = log();
        log.append(WriteId(1), Epoch(4), Offset(20), Offset(30));
        log.truncate(Offset(8));
        log.append(WriteId(3), Epoch(5), Offset(8), Offset(9));
        assert_eq!(log.durable_end(), Offset(8));
        log.on_durable(WriteId(1));
        assert_eq!(log.durable_end(), Offset(8));
        log.on_durable(WriteId(3));
        assert_eq!(log.durable_end(), Offset(9));
        assert_eq!(log.end_and_epoch(), OffsetAndEpoch::new(Offset(9), Epoch(5)));
        assert_eq!(log.generation(), 1);
    }
}
