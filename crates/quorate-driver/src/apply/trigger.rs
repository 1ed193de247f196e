//! The schedule of automatic snapshots (KIP-630).
//!
//! Differs from Kafka: a large snapshot waits for the end of a burst of records. A burst would
//! otherwise write the whole state several times, and its cost per record would grow with the state.

use std::time::Duration;

use quorate_core::{Instant, Offset};

/// The conditions for an automatic snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotTriggers {
    /// `metadata.log.max.record.bytes.between.snapshots`: the bytes of batches applied since the
    /// last snapshot. If that snapshot has 16 MiB or more, the next one waits until no batch has
    /// been applied for 100 ms. It waits for at most 30 seconds, and only while these bytes are less
    /// than four times that snapshot's size.
    pub bytes_between: u64,
    /// `metadata.log.max.snapshot.interval.ms`: the time since the last snapshot, if anything was
    /// applied. `None` disables this condition.
    pub interval: Option<Duration>,
}

impl Default for SnapshotTriggers {
    /// Kafka's defaults: 20 MiB and one hour.
    fn default() -> SnapshotTriggers {
        SnapshotTriggers { bytes_between: 20 << 20, interval: Some(Duration::from_secs(3600)) }
    }
}

/// The backoff after a failed or declined snapshot. It doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// The size of the last snapshot from which the next one waits for the end of a burst.
const LARGE_SNAPSHOT: u64 = 16 << 20;
/// The time without a batch that ends a burst.
const BURST_GAP: Duration = Duration::from_millis(100);
/// The longest time that a snapshot waits for the end of a burst.
const LONGEST_DELAY: Duration = Duration::from_secs(30);
/// The wait also ends at this ratio of new log to the last snapshot (Raft dissertation, 5.1.2).
const EXPANSION_FACTOR: u64 = 4;
/// A snapshot below this size is cheap enough to be repeated only because time has passed.
const SMALL_STATE: u64 = 32 << 20;

/// Tracks the progress since the last snapshot.
#[derive(Debug)]
pub(crate) struct Trigger {
    triggers: SnapshotTriggers,
    /// See [`Limits::scales_snapshot_interval`](crate::Limits::scales_snapshot_interval).
    pub(crate) is_scaled: bool,
    /// Whether the interval applies only to a small state.
    pub(crate) times_only_small: bool,
    /// Whether the last snapshot, if there is one, was smaller than [`SMALL_STATE`].
    is_small: bool,
    /// The end of the last snapshot, and the bytes applied since.
    last: Mark,
    /// The value to restore to `last` if the snapshot being written fails.
    before: Option<Mark>,
    failures: u32,
    not_before: Option<Instant>,
    /// The state machine declined, and is not asked again until it has applied more.
    waits_for_more: bool,
    /// The size of the last snapshot that was written or loaded.
    size: u64,
    applied_at: Instant,
    /// The time since which only a burst has kept the next snapshot from being taken.
    delayed_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    end: Offset,
    bytes: u64,
    at: Instant,
}

impl Trigger {
    pub(crate) fn new(triggers: SnapshotTriggers, end: Offset, now: Instant) -> Trigger {
        Trigger {
            triggers,
            is_scaled: false,
            times_only_small: false,
            is_small: true,
            last: Mark { end, bytes: 0, at: now },
            before: None,
            failures: 0,
            not_before: None,
            waits_for_more: false,
            size: 0,
            applied_at: now,
            delayed_since: None,
        }
    }

    pub(crate) fn on_applied(&mut self, bytes: usize, now: Instant) {
        self.last.bytes = self.last.bytes.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));
        (self.waits_for_more, self.applied_at) = (false, now);
        if self.has_enough() && !self.is_writing() {
            self.delayed_since.get_or_insert(now);
        }
    }

    pub(crate) fn on_loaded(&mut self, end: Offset, size: u64, now: Instant) {
        let is_writing = self.is_writing();
        *self = Trigger {
            is_scaled: self.is_scaled,
            times_only_small: self.times_only_small,
            ..Trigger::new(self.triggers, end, now)
        };
        self.on_written(size);
        self.before = is_writing.then_some(self.last);
    }

    /// Records the size of a snapshot that has been written.
    pub(crate) fn on_written(&mut self, size: u64) {
        self.size = size;
        // The driver reports 0 when the disk has no space for a long log. The state has not shrunk.
        if size > 0 {
            self.is_small = size < SMALL_STATE;
        }
    }

    /// Whether `position` is beyond the last snapshot.
    pub(crate) fn has_advanced(&self, position: Offset) -> bool {
        position > self.last.end
    }

    /// Whether the byte threshold is reached.
    pub(crate) fn has_enough(&self) -> bool {
        self.last.bytes >= self.triggers.bytes_between
            && (!self.is_scaled || self.last.bytes >= self.size)
    }

    /// Whether a snapshot was taken and has not ended.
    pub(crate) fn is_writing(&self) -> bool {
        self.before.is_some()
    }

    /// The time of the next snapshot. There is none while one is being written.
    pub(crate) fn due(&self, position: Offset) -> Option<Instant> {
        if self.before.is_some() || self.waits_for_more || !self.has_advanced(position) {
            return None;
        }
        let by_bytes = self.has_enough().then(|| self.end_of_burst().unwrap_or(self.last.at));
        let interval =
            if self.times_only_small && !self.is_small { None } else { self.triggers.interval };
        let by_time = interval.map(|interval| self.last.at + interval);
        let due = by_bytes.into_iter().chain(by_time).min();
        due.map(|due| self.not_before.map_or(due, |not_before| due.max(not_before)))
    }

    /// The time until which the next snapshot waits for a burst, if it may.
    fn end_of_burst(&self) -> Option<Instant> {
        let may_wait = !self.is_scaled
            && self.size >= LARGE_SNAPSHOT
            && self.last.bytes < self.size.saturating_mul(EXPANSION_FACTOR);
        let since = self.delayed_since.unwrap_or(self.applied_at);
        may_wait.then(|| (self.applied_at + BURST_GAP).min(since + LONGEST_DELAY))
    }

    pub(crate) fn on_taken(&mut self, position: Offset, now: Instant) {
        self.before = Some(self.last);
        self.last = Mark { end: position, bytes: 0, at: now };
        (self.not_before, self.delayed_since) = (None, None);
    }

    pub(crate) fn on_declined(&mut self, now: Instant) {
        self.waits_for_more = true;
        self.not_before = Some(now + FIRST_PAUSE);
    }

    /// Records that the snapshot being written is durable or has failed.
    pub(crate) fn on_ended(&mut self, is_durable: bool, now: Instant) {
        let Some(before) = self.before.take() else { return };
        if is_durable {
            self.failures = 0;
            return;
        }
        let bytes = before.bytes.saturating_add(self.last.bytes);
        self.last = Mark { bytes, ..before };
        let pause = FIRST_PAUSE * 2u32.saturating_pow(self.failures.min(16));
        self.not_before = Some(now + pause.min(LONGEST_PAUSE));
        self.failures = self.failures.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(60);

    fn trigger(now: Instant) -> Trigger {
        let triggers = SnapshotTriggers { bytes_between: 100, interval: Some(INTERVAL) };
        Trigger::new(triggers, Offset(5), now)
    }

    #[test]
    fn it_is_due_by_bytes_at_once_and_by_time_if_there_is_news() {
        let now = Instant::default();
        let mut trigger = trigger(now);
        assert_eq!(trigger.due(Offset(5)), None, "nothing was applied");
        trigger.on_applied(99, now);
        assert_eq!(trigger.due(Offset(6)), Some(now + INTERVAL));
        trigger.on_applied(1, now);
        assert_eq!(trigger.due(Offset(7)), Some(now));
        trigger.on_taken(Offset(7), now);
        trigger.on_applied(500, now);
        assert_eq!(trigger.due(Offset(9)), None, "one at a time");
        trigger.on_ended(true, now);
        assert_eq!(trigger.due(Offset(9)), Some(now), "what came meanwhile counts");
        trigger.on_loaded(Offset(50), 0, now);
        assert_eq!(trigger.due(Offset(50)), None);
    }

    /// Applies a batch every 50 ms, and returns the time until a snapshot is due.
    fn burst(trigger: &mut Trigger, start: Instant, batch_bytes: usize) -> Duration {
        let mut now = start;
        while trigger.due(Offset(99)).is_none_or(|due| due > now) {
            now = now + BURST_GAP / 2;
            trigger.on_applied(batch_bytes, now);
        }
        now.since(start)
    }

    #[test]
    fn a_large_snapshot_waits_for_a_burst_within_limits() {
        let start = Instant::default();
        let after = |size| {
            let mut trigger = trigger(start);
            trigger.on_loaded(Offset(5), size, start);
            trigger
        };
        let (step, large) = (BURST_GAP / 2, LARGE_SNAPSHOT);
        assert_eq!(burst(&mut after(large - 1), start, 100), step, "a small one does not wait");
        assert_eq!(burst(&mut after(large), start, 100), step + LONGEST_DELAY);
        assert_eq!(burst(&mut after(large), start, 8 << 20), step * 8, "64 MiB of log");

        let mut trigger = after(large);
        trigger.on_applied(100, start + step);
        assert_eq!(trigger.due(Offset(6)), Some(start + step + BURST_GAP), "the burst ends");
        trigger.triggers.interval = Some(step * 5);
        assert_eq!(burst(&mut trigger, start, 100), step * 5, "the interval is not exceeded");
    }

    #[test]
    fn a_scaled_interval_is_the_size_of_the_last_snapshot() {
        let start = Instant::default();
        for (size, batch_bytes, batches) in [(10, 50, 2), (440 << 20, 1 << 20, 440)] {
            let mut trigger = Trigger { is_scaled: true, ..trigger(start) };
            trigger.on_loaded(Offset(5), size, start);
            assert_eq!(burst(&mut trigger, start, batch_bytes), BURST_GAP / 2 * batches);
        }
    }

    #[test]
    fn the_wait_for_a_burst_starts_again_when_a_snapshot_has_been_written() {
        let start = Instant::default();
        let mut trigger = trigger(start);
        trigger.triggers.interval = None;
        trigger.on_applied(100, start);
        trigger.on_taken(Offset(6), start);
        trigger.on_applied(100, start);
        let ended = start + LONGEST_DELAY;
        trigger.on_written(LARGE_SNAPSHOT);
        trigger.on_ended(true, ended);
        assert!(trigger.due(Offset(7)) <= Some(ended), "no burst is in progress");
        trigger.on_applied(1, ended);
        assert_eq!(burst(&mut trigger, ended, 1), LONGEST_DELAY);
    }

    #[test]
    fn failures_are_further_and_further_apart_and_lose_no_bytes() {
        let now = Instant::default();
        let mut trigger = trigger(now);
        trigger.on_applied(100, now);
        let mut pauses = Vec::new();
        for _ in 0..12 {
            trigger.on_taken(Offset(7), now);
            trigger.on_ended(false, now);
            pauses.push(trigger.due(Offset(7)).expect("it is tried again").since(now));
        }
        assert_eq!(pauses[..3], [1, 2, 4].map(Duration::from_secs));
        assert_eq!(pauses.last(), Some(&LONGEST_PAUSE));
        trigger.on_taken(Offset(7), now);
        trigger.on_ended(true, now);
        trigger.on_applied(100, now);
        assert_eq!(trigger.due(Offset(8)), Some(now));
    }

    #[test]
    fn a_state_machine_that_has_none_is_asked_again_after_more() {
        let now = Instant::default();
        let mut trigger = trigger(now);
        trigger.on_applied(100, now);
        trigger.on_declined(now);
        assert_eq!(trigger.due(Offset(7)), None);
        trigger.on_applied(1, now);
        assert_eq!(trigger.due(Offset(8)), Some(now + FIRST_PAUSE));
        let never = SnapshotTriggers { bytes_between: u64::MAX, interval: None };
        let mut never = Trigger::new(never, Offset(0), now);
        never.on_applied(1 << 40, now);
        assert_eq!(never.due(Offset(8)), None);
        let late = SnapshotTriggers { bytes_between: 1, interval: Some(Duration::MAX) };
        assert_eq!(
            Trigger::new(late, Offset(0), now).due(Offset(8)),
            Some(now + Duration::MAX),
            "the deadline saturates"
        );
    }
}
