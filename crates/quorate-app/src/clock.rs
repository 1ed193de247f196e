//! The replicated clock, and the stamps with which a leader advances it.
//!
//! A stamp holds a reading of the leader's monotonic clock. Only the difference between two stamps
//! of one epoch counts, so no two machines' clocks are ever compared.
//!
//! A command must not see a time from before the leader received it, or its lease would be short.
//! So once a leader has begun to stamp, it stamps every append until the end of its epoch.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, Instant};

use super::{Codec, Result, record};

/// Limits the rate of the leader's own stamps, also if the application leaves a deadline due.
pub(super) const MIN_TICK: Duration = Duration::from_millis(10);
/// Bounds the time that the clock loses at a leader change, besides the election itself.
const MAX_TICK: Duration = Duration::from_secs(1);

/// A part of the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Clock {
    pub(super) time: Duration,
    /// The epoch of the last stamp, and the highest reading in it, in nanoseconds.
    last: Option<(i32, u64)>,
}

impl Clock {
    pub(super) fn on_stamp(&mut self, epoch: Epoch, reading: u64) {
        // Two threads of the leader append, so their readings can be out of order.
        let last = self.reading_in(epoch).unwrap_or(reading);
        self.time = self.time.saturating_add(Duration::from_nanos(reading.saturating_sub(last)));
        self.last = Some((epoch.0, last.max(reading)));
    }

    fn reading_in(&self, epoch: Epoch) -> Option<u64> {
        self.last.filter(|(of, _)| *of == epoch.0).map(|(_, reading)| reading)
    }
}

impl Codec for Clock {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        (self.time, self.last).encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Clock> {
        Codec::decode(bytes).map(|(time, last)| Clock { time, last })
    }
}

/// Returns the record for a reading of the clock that the leader's service sees.
pub fn stamp(now: Instant) -> Bytes {
    record::with_value(record::STAMP, &nanos(now))
}

fn nanos(at: Instant) -> u64 {
    u64::try_from(at.since_start().as_nanos()).unwrap_or(u64::MAX)
}

/// Decides when the service stamps, in one epoch that it leads.
pub(super) struct Stamper {
    pub(super) epoch: Epoch,
    /// The time of the event in which stamping began. That time was read earlier, and another thread
    /// may have appended without a stamp in between. So only later readings are used.
    pub(super) began: Option<Instant>,
    last_reading: u64,
}

impl Stamper {
    pub(super) fn new(epoch: Epoch) -> Stamper {
        Stamper { epoch, began: None, last_reading: 0 }
    }

    pub(super) fn stamp(&mut self, now: Instant) -> Option<Bytes> {
        self.began.filter(|began| *began < now)?;
        self.last_reading = nanos(now);
        Some(stamp(now))
    }

    /// When to append a stamp without a command. `None` until the last one has been applied.
    pub(super) fn next_tick(&self, clock: &Clock, deadline: Duration) -> Option<Instant> {
        let Some(began) = self.began else { return Some(Instant::default()) };
        let Some(reading) = clock.reading_in(self.epoch) else {
            return (self.last_reading == 0).then(|| began + Duration::from_millis(1));
        };
        let wait = deadline.saturating_sub(clock.time).clamp(MIN_TICK, MAX_TICK);
        let at = Instant::from_start(Duration::from_nanos(reading)) + wait;
        (reading >= self.last_reading).then_some(at)
    }
}
