//! The rate and remaining time of a snapshot download.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::message::DownloadPace;
use quorate_core::{Instant, OffsetAndEpoch};

const TARGET: &str = "quorate_node::download";

/// The period over which the rate is measured.
const WINDOW: Duration = Duration::from_secs(10);
/// The minimum time between samples.
const STEP: Duration = Duration::from_millis(100);
const LOG_EVERY: Duration = Duration::from_secs(10);

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct Download {
    pub(crate) id: OffsetAndEpoch,
    size: u64,
    position: u64,
    /// The arrival time of the last chunk.
    came_at: Instant,
    began: Instant,
    log_at: Instant,
    /// Positions over time, oldest first: one from before the window, and all within it.
    samples: VecDeque<(Instant, u64)>,
}

impl Download {
    pub(crate) fn begin(id: OffsetAndEpoch, size: u64, now: Instant) -> Download {
        let samples = VecDeque::from([(now, 0)]);
        let log_at = now + LOG_EVERY;
        Download { id, size, position: 0, came_at: now, began: now, log_at, samples }
    }

    pub(crate) fn on_stored(&mut self, through: u64, now: Instant) {
        self.position = self.position.max(through);
        self.came_at = now;
        let is_new = |(at, _): &(Instant, u64)| now.since(*at) >= STEP;
        if self.samples.back().is_none_or(is_new) {
            self.samples.push_back((now, self.position));
        }
        while let Some((second, _)) = self.samples.get(1)
            && now.since(*second) >= WINDOW
        {
            self.samples.pop_front();
        }
    }

    pub(crate) fn pace(&self, now: Instant) -> DownloadPace {
        if now.since(self.came_at) >= WINDOW {
            return DownloadPace { bytes_per_second: 0, left: None };
        }
        pace(self.samples.iter().copied(), (now, self.position), self.size)
    }

    /// The time of the next progress line.
    pub(crate) fn log_at(&self) -> Instant {
        self.log_at
    }

    /// Logs the progress.
    pub(crate) fn log(&mut self, now: Instant) {
        self.log_at = now + LOG_EVERY;
        let DownloadPace { bytes_per_second, left } = self.pace(now);
        let left = left.map_or("unknown".to_owned(), |left| format!("{} s", left.as_secs()));
        let percent = self.position.saturating_mul(100) / self.size.max(1);
        tracing::info!(
            target: TARGET, snapshot = %self.id, bytes = self.position, size = self.size, percent,
            bytes_per_second, %left, "receiving a snapshot"
        );
    }

    /// Logs the end of the download.
    pub(crate) fn log_end(&self, now: Instant) {
        let took = now.since(self.began);
        tracing::info!(
            target: TARGET, snapshot = %self.id, bytes = self.size, ms = took.as_millis(),
            bytes_per_second = overall(self.size, took), "verifying the received snapshot"
        );
    }
}

/// Computes the rate since the last sample before the window, or since the oldest sample. A stalled
/// download has no estimate of the remaining time.
fn pace(
    samples: impl Iterator<Item = (Instant, u64)>,
    (now, position): (Instant, u64),
    size: u64,
) -> DownloadPace {
    let mut from = None;
    for sample in samples {
        let is_old = now.since(sample.0) >= WINDOW;
        if from.is_none() || is_old {
            from = Some(sample);
        }
    }
    let (then, before) = from.unwrap_or((now, position));
    let bytes = position.saturating_sub(before);
    let bytes_per_second = rate(bytes, now.since(then));
    let left = size.saturating_sub(position);
    // Round up, so that an incomplete download never shows zero seconds.
    let seconds = (bytes_per_second > 0).then(|| left.div_ceil(bytes_per_second.max(1)));
    DownloadPace { bytes_per_second, left: seconds.map(Duration::from_secs) }
}

fn rate(bytes: u64, time: Duration) -> u64 {
    // Count at least a millisecond, to avoid absurd rates.
    let per_second = u128::from(bytes) * 1000 / time.as_millis().max(1);
    u64::try_from(per_second).unwrap_or(u64::MAX)
}

/// The average rate, unless the download was too short to measure.
fn overall(bytes: u64, time: Duration) -> Option<u64> {
    (time >= STEP).then(|| rate(bytes, time))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Offset};

    use super::*;

    #[test]
    fn the_pace_is_that_of_the_last_seconds() {
        let id = OffsetAndEpoch::new(Offset(9), Epoch(1));
        let start = Instant::default();
        let at = |ms| start + Duration::from_millis(ms);
        let mut download = Download::begin(id, 10_000_000, start);
        assert_eq!(download.pace(start), DownloadPace { bytes_per_second: 0, left: None });
        // One megabyte per second, with a chunk every 10 ms.
        for n in 1..=200 {
            download.on_stored(n * 10_000, at(n * 10));
        }
        let pace = download.pace(at(2000));
        assert_eq!(pace.bytes_per_second, 1_000_000);
        assert_eq!(pace.left, Some(Duration::from_secs(8)));
        // Then a tenth of that rate, for longer than the window.
        for n in 1..=200 {
            download.on_stored(2_000_000 + n * 10_000, at(2000 + n * 100));
        }
        let pace = download.pace(at(22_000));
        assert_eq!((pace.bytes_per_second, pace.left), (100_000, Some(Duration::from_secs(60))));
        assert!(download.samples.len() <= 102, "{}", download.samples.len());
        // Progress is logged even while the download is stalled.
        assert_eq!(download.log_at(), at(10_000));
        download.log(at(10_500));
        assert_eq!(download.log_at(), at(20_500));
        let pace = download.pace(at(27_000));
        assert_eq!(pace.bytes_per_second, 50_000, "half of the window had some");
        download.on_stored(4_000_001, at(22_050));
        assert_eq!(download.pace(at(40_000)), DownloadPace { bytes_per_second: 0, left: None });
    }

    #[test]
    fn numbers_have_bounds() {
        let now = Instant::default();
        let none = std::iter::empty();
        let all = pace(std::iter::once((now, 0)), (now, u64::MAX), u64::MAX);
        assert_eq!((all.bytes_per_second, all.left), (u64::MAX, Some(Duration::ZERO)));
        assert_eq!(pace(none, (now, 5), 9).bytes_per_second, 0);
        let slow = pace(std::iter::once((now, 0)), (now + Duration::from_secs(1), 1), u64::MAX);
        assert_eq!(slow.left, Some(Duration::from_secs(u64::MAX - 1)));
        assert_eq!(overall(161_800, Duration::from_micros(999)), None);
        assert_eq!(overall(161_800, Duration::from_millis(100)), Some(1_618_000));
    }
}
