//! A histogram of durations with fixed buckets.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The upper bounds of the buckets, in microseconds. One more bucket has no bound.
const BOUNDS_MICROS: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// Counts durations in buckets from 100 µs to 30 s. Recording neither locks nor allocates, and
/// another thread can take a copy at any time.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
    sum_of_squares: AtomicU64,
    max_micros: AtomicU64,
    /// The complement of the minimum, so that it starts at zero too.
    inverted_min_micros: AtomicU64,
}

impl Histogram {
    /// Adds a duration.
    pub fn record(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.counts[BOUNDS_MICROS.partition_point(|bound| *bound < micros)].fetch_add(1, Relaxed);
        self.sum_micros.fetch_add(micros, Relaxed);
        self.sum_of_squares.fetch_add(micros.saturating_mul(micros), Relaxed);
        for (most, value) in [(&self.max_micros, micros), (&self.inverted_min_micros, !micros)] {
            if value > most.load(Relaxed) {
                most.fetch_max(value, Relaxed);
            }
        }
    }

    /// Lists each bucket's inclusive upper bound and its own count. The last bucket has no bound.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bound = |index| BOUNDS_MICROS.get(index).copied().map(Duration::from_micros);
        self.counts.iter().enumerate().map(move |(index, n)| (bound(index), n.load(Relaxed)))
    }

    /// The number of recorded durations.
    pub fn count(&self) -> u64 {
        self.buckets().map(|(_, count)| count).sum()
    }

    /// The sum of the recorded durations.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_micros.load(Relaxed))
    }

    /// The shortest and the longest duration, or zeros if there is none.
    pub fn range(&self) -> (Duration, Duration) {
        let max = self.max_micros.load(Relaxed);
        let min = max.min(!self.inverted_min_micros.load(Relaxed));
        (Duration::from_micros(min), Duration::from_micros(max))
    }

    /// The sample standard deviation of the durations.
    pub fn deviation(&self) -> Duration {
        let (count, sum) = (self.count() as f64, self.sum_micros.load(Relaxed) as f64);
        let variance =
            (self.sum_of_squares.load(Relaxed) as f64 - sum * sum / count) / (count - 1.0);
        Duration::try_from_secs_f64(variance.sqrt() / 1e6).unwrap_or_default()
    }
}

impl Clone for Histogram {
    fn clone(&self) -> Histogram {
        let copy = |value: &AtomicU64| AtomicU64::new(value.load(Relaxed));
        Histogram {
            counts: self.counts.each_ref().map(copy),
            sum_micros: copy(&self.sum_micros),
            sum_of_squares: copy(&self.sum_of_squares),
            max_micros: copy(&self.max_micros),
            inverted_min_micros: copy(&self.inverted_min_micros),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket_and_the_last_bucket_takes_the_rest() {
        let (histogram, micros) = (Histogram::default(), Duration::from_micros);
        [0, 100, 101, 31_000_000].into_iter().for_each(|value| histogram.record(micros(value)));
        let copy = histogram.clone();
        let used: Vec<_> = copy.buckets().filter(|(_, count)| *count > 0).collect();
        assert_eq!(used, [(Some(micros(100)), 2), (Some(micros(250)), 1), (None, 1)]);
        assert_eq!((copy.count(), copy.sum()), (4, micros(31_000_201)));
    }

    #[test]
    fn the_range_and_the_deviation_are_exact() {
        let (histogram, ms) = (Histogram::default(), Duration::from_millis);
        assert_eq!((histogram.range(), histogram.deviation()), ((ms(0), ms(0)), ms(0)));
        [5, 3, 7].into_iter().for_each(|value| histogram.record(ms(value)));
        let copy = histogram.clone();
        assert_eq!((copy.range(), copy.deviation()), ((ms(3), ms(7)), ms(2)));
    }
}
