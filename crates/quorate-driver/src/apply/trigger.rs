//! The schedule of automatic snapshots (KIP-630).

use std::time::Duration;

use quorate_core::{Instant, Offset};

/// The conditions for an automatic snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotTriggers {
    /// `metadata.log.max.record.bytes.between.snapshots`: the bytes of batches applied since the
    /// last snapshot.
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

/// Tracks the progress since the last snapshot.
#[derive(Debug)]
pub(crate) struct Trigger {
    triggers: SnapshotTriggers,
    /// The end of the last snapshot, and the bytes applied since.
    last: Mark,
    /// The value to restore to `last` if the snapshot being written fails.
    before: Option<Mark>,
    failures: u32,
    not_before: Option<Instant>,
    /// The state machine declined, and is not asked again until it has applied more.
    waits_for_more: bool,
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
            last: Mark { end, bytes: 0, at: now },
            before: None,
            failures: 0,
            not_before: None,
            waits_for_more: false,
        }
    }

    pub(crate) fn on_applied(&mut self, bytes: usize) {
        self.last.bytes = self.last.bytes.saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));
        self.waits_for_more = false;
    }

    pub(crate) fn on_loaded(&mut self, end: Offset, now: Instant) {
        let is_writing = self.is_writing();
        *self = Trigger::new(self.triggers, end, now);
        self.before = is_writing.then_some(self.last);
    }

    /// Whether `position` is beyond the last snapshot.
    pub(crate) fn has_advanced(&self, position: Offset) -> bool {
        position > self.last.end
    }

    /// Whether the byte threshold is reached.
    pub(crate) fn has_enough(&self) -> bool {
        self.last.bytes >= self.triggers.bytes_between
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
        let due = match self.has_enough() {
            true => Some(self.last.at),
            false => self.triggers.interval.map(|interval| self.last.at + interval),
        };
        due.map(|due| self.not_before.map_or(due, |not_before| due.max(not_before)))
    }

    pub(crate) fn on_taken(&mut self, position: Offset, now: Instant) {
        self.before = Some(self.last);
        self.last = Mark { end: position, bytes: 0, at: now };
        self.not_before = None;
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
        trigger.on_applied(99);
        assert_eq!(trigger.due(Offset(6)), Some(now + INTERVAL));
        trigger.on_applied(1);
        assert_eq!(trigger.due(Offset(7)), Some(now));
        trigger.on_taken(Offset(7), now);
        trigger.on_applied(500);
        assert_eq!(trigger.due(Offset(9)), None, "one at a time");
        trigger.on_ended(true, now);
        assert_eq!(trigger.due(Offset(9)), Some(now), "what came meanwhile counts");
        trigger.on_loaded(Offset(50), now);
        assert_eq!(trigger.due(Offset(50)), None);
    }

    #[test]
    fn failures_are_further_and_further_apart_and_lose_no_bytes() {
        let now = Instant::default();
        let mut trigger = trigger(now);
        trigger.on_applied(100);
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
        trigger.on_applied(100);
        assert_eq!(trigger.due(Offset(8)), Some(now));
    }

    #[test]
    fn a_state_machine_that_has_none_is_asked_again_after_more() {
        let now = Instant::default();
        let mut trigger = trigger(now);
        trigger.on_applied(100);
        trigger.on_declined(now);
        assert_eq!(trigger.due(Offset(7)), None);
        trigger.on_applied(1);
        assert_eq!(trigger.due(Offset(8)), Some(now + FIRST_PAUSE));
        let never = SnapshotTriggers { bytes_between: u64::MAX, interval: None };
        let mut never = Trigger::new(never, Offset(0), now);
        never.on_applied(1 << 40);
        assert_eq!(never.due(Offset(8)), None);
        let late = SnapshotTriggers { bytes_between: 1, interval: Some(Duration::MAX) };
        assert_eq!(
            Trigger::new(late, Offset(0), now).due(Offset(8)),
            Some(now + Duration::MAX),
            "the deadline saturates"
        );
    }
}
