//! Of which snapshots somebody is fetching: cleaning leaves them for a while, so that a slow fetcher comes to an end.
//!
//! Anybody may fetch anything for as long as they like: how much is kept for them is bounded by
//! [`Retention::clean`](quorate_driver::Retention::clean).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_core::io::Snapshot;
use quorate_core::{Offset, OffsetAndEpoch};

/// A snapshot of which a slice was sent within this time stays.
const OF_LATE: Duration = Duration::from_secs(60);

/// When the last slice of a snapshot was sent.
#[derive(Debug, Default)]
pub(crate) struct Served(BTreeMap<OffsetAndEpoch, Instant>);

impl Served {
    /// A slice is about to be sent.
    pub(crate) fn on_slice(&mut self, id: OffsetAndEpoch, now: Instant) {
        self.0.insert(id, now);
    }

    /// The end of the oldest of these snapshots that somebody is fetching. The others are forgotten.
    pub(crate) fn oldest(&mut self, known: &[Snapshot], now: Instant) -> Option<Offset> {
        self.0.retain(|id, at| {
            now.saturating_duration_since(*at) < OF_LATE
                && known.iter().any(|known| known.id == *id)
        });
        self.0.keys().map(|id| id.offset).min()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;

    #[test]
    fn each_download_keeps_its_snapshot_until_a_minute_after_its_last_slice() {
        let id = |offset| OffsetAndEpoch::new(Offset(offset), Epoch(1));
        let known = [10, 20, 30].map(|offset| Snapshot { id: id(offset), size: 1000 });
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut served = Served::default();
        for begin in [0, 1000] {
            served.on_slice(id(20), at(begin));
            served.on_slice(id(20), at(begin + 50));
            served.on_slice(id(30), at(begin + 55));
            assert_eq!(served.oldest(&known, at(begin + 109)), Some(Offset(20)));
            assert_eq!(served.oldest(&known, at(begin + 110)), Some(Offset(30)));
            assert_eq!(served.oldest(&known[..2], at(begin + 110)), None);
            assert!(served.0.is_empty());
        }
    }
}
