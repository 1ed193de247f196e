//! The interval between overlapping confirmations of reads.
//!
//! Overlapping helps if the time goes into distance. If it goes into a peer that handles one request
//! after another, as a Java voter does between its syncs, overlapping only builds a queue. So the
//! rate rises while overlapping confirmations are as fast as a single one, and falls otherwise.

use std::time::Duration;

/// Below this latency, overlapping would cost more CPU time than it saves.
const MIN_LATENCY: Duration = Duration::from_millis(1);
const MIN_GAP: Duration = Duration::from_micros(500);
const MAX_RATE: usize = 16;
/// The confirmations that run alone after even two at a time were too slow.
const PAUSE: u8 = 8;

#[derive(Default)]
pub(super) struct Pacer {
    /// The average time of a confirmation that runs alone.
    latency: Option<Duration>,
    /// The number of confirmations that may start within that time.
    rate: usize,
    pause: u8,
}

impl Pacer {
    /// The time from the latest confirmation to the next, or `None` if that must wait for a response.
    pub(super) fn gap(&self, in_flight: usize) -> Option<Duration> {
        let has_capacity = in_flight < self.rate + self.rate / 4;
        let latency = self.latency.filter(|it| *it >= MIN_LATENCY && has_capacity)?;
        Some((latency / u32::try_from(self.rate).ok()?).max(MIN_GAP))
    }

    /// Learns from a confirmation that started with `ahead` others in flight.
    pub(super) fn on_confirmed(&mut self, took: Duration, ahead: usize) {
        // A far shorter time shows that the estimate included a wait, such as for a connection.
        let latency = self.latency.filter(|it| *it < took * 2).unwrap_or(took);
        // With the minimum instead of the average, jitter would look like a queue.
        let average = (latency * 3 + took.min(latency * 2)) / 4;
        self.latency = Some(if ahead == 0 { average } else { latency });
        self.pause = self.pause.saturating_sub(1);
        if took > latency + latency / 4 {
            self.rate = self.rate.saturating_sub(1);
            if self.rate < 2 && ahead == 1 {
                self.pause = PAUSE;
            }
        } else if self.pause == 0 {
            self.rate = self.rate.max(ahead + 2).min(MAX_RATE);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Returns the mean latency of constant reads in microseconds, after a warm-up. The peer is a
    /// round trip away, and spends `service` on one request after another.
    fn mean_latency(pacer: &mut Pacer, round_trip: u64, jitter: u64, service: u64) -> u64 {
        let mut flying = VecDeque::<(u64, u64, usize)>::new();
        let (mut queued, mut latencies, mut free_at) = (Vec::new(), Vec::new(), 0);
        for now in (0..8_000_000_u64).step_by(100) {
            while let Some((sent, _, ahead)) = flying.pop_front_if(|it| it.1 <= now) {
                pacer.on_confirmed(Duration::from_micros(now - sent), ahead);
            }
            queued.extend((now > 4_000_000).then_some(now));
            let is_due = |sent| {
                pacer.gap(flying.len()).is_some_and(|it| it <= Duration::from_micros(now - sent))
            };
            if flying.back().is_none_or(|it| is_due(it.0)) {
                free_at = now.max(free_at) + service;
                let noise = now.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
                let end = free_at + round_trip - jitter + noise % (2 * jitter + 1);
                let end = end.max(flying.back().map_or(0, |it| it.1));
                flying.push_back((now, end, flying.len()));
                latencies.extend(queued.drain(..).map(|began| end - began));
            }
        }
        latencies.iter().sum::<u64>() / latencies.len() as u64
    }

    #[test]
    fn it_follows_the_distance_and_builds_no_queue_at_a_slow_peer() {
        let pacer = &mut Pacer::default();
        // One at a time would take 1.5 times the sum of both.
        for (round_trip, jitter, service, limit) in [
            (200, 0, 0, 300),
            (40_000, 0, 0, 42_000),
            (40_000, 10_000, 0, 48_000),
            (40_000, 0, 5000, 62_000),
            (100, 0, 5000, 8500),
            (100, 0, 20_000, 33_500),
            (80_000, 0, 0, 84_000),
        ] {
            let mean = mean_latency(pacer, round_trip, jitter, service);
            assert!(mean <= limit, "{mean} µs at {round_trip} + {service} µs");
            assert!(round_trip + service >= 1000 || pacer.gap(1).is_none());
        }
    }
}
