//! Decides whether a small batch of writes waits for the previous one.
//!
//! A batch costs about the same CPU time whatever its size. Where CPU time limits the rate, the
//! writes that arrive during one batch are therefore cheaper together. Where the network does,
//! waiting only adds latency.

use std::time::Duration;

use tokio::time::Instant;

/// A batch that completes in this time has spent little of it on the network.
const NEAR: Duration = Duration::from_micros(1500);
/// The fastest batch is forgotten after one to two of these, because a nearby voter can fail.
const PERIOD: Duration = Duration::from_secs(10);

/// The times that recent batches took.
pub(super) struct Pace {
    /// The shortest in the current period, and in the one before.
    fastest: [Duration; 2],
    period_end: Instant,
    average: Duration,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Pace {
        Pace { fastest: [Duration::MAX; 2], period_end: now + PERIOD, average: Duration::ZERO }
    }

    pub(super) fn record(&mut self, began: Instant, now: Instant) {
        if now >= self.period_end {
            (self.fastest, self.period_end) = ([Duration::MAX, self.fastest[0]], now + PERIOD);
        }
        self.fastest[0] = self.fastest[0].min(now - began);
        self.average = (self.average * 15 + (now - began)) / 16;
    }

    pub(super) fn average(&self) -> Duration {
        self.average
    }

    /// Whether the peers are near, or batches spend most of their time in queues.
    pub(super) fn should_wait(&self) -> bool {
        let fastest = self.fastest[0].min(self.fastest[1]);
        fastest < NEAR || self.average / 2 > fastest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_wait_on_a_fast_network_and_under_overload() {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        for (micros, seconds, waits) in [
            (1500, 1, false),
            (1499, 1, true),
            (40_000, 1, true),
            (40_000, 20, false),
            (90_000, 5, true),
            (45_000, 1, false),
        ] {
            let (took, end) = (Duration::from_micros(micros), now + Duration::from_secs(seconds));
            while now < end {
                now += took;
                pace.record(now - took, now);
            }
            assert_eq!(pace.should_wait(), waits, "{took:?} for {seconds} s");
        }
    }
}
