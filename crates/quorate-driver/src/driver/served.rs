//! The snapshots that are being fetched. Retention spares them so that slow downloads finish.
//!
//! [`Retention::clean`](crate::Retention::clean) limits the disk space that this can take.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::io::Snapshot;
use quorate_core::{Instant, Offset, OffsetAndEpoch};

/// The time at which each snapshot's last chunk was requested.
#[derive(Debug, Default)]
pub(crate) struct Served(BTreeMap<OffsetAndEpoch, Instant>);

impl Served {
    pub(crate) fn on_chunk(&mut self, id: OffsetAndEpoch, now: Instant) {
        self.0.insert(id, now);
    }

    /// Returns the end of the oldest known snapshot served within `grace`, and forgets expired
    /// ones.
    pub(crate) fn oldest(
        &mut self,
        known: &[Snapshot],
        grace: Duration,
        now: Instant,
    ) -> Option<Offset> {
        self.0.retain(|id, at| now.since(*at) < grace && known.iter().any(|known| known.id == *id));
        self.0.keys().map(|id| id.offset).min()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;

    #[test]
    fn each_download_keeps_its_snapshot_until_a_minute_after_its_last_chunk() {
        let id = |offset| OffsetAndEpoch::new(Offset(offset), Epoch(1));
        let known = [10, 20, 30].map(|offset| Snapshot { id: id(offset), size: 1000 });
        let start = Instant::default();
        let at = |seconds| start + Duration::from_secs(seconds);
        let grace = Duration::from_secs(60);
        let mut served = Served::default();
        for begin in [0, 1000] {
            served.on_chunk(id(20), at(begin));
            served.on_chunk(id(20), at(begin + 50));
            served.on_chunk(id(30), at(begin + 55));
            assert_eq!(served.oldest(&known, grace, at(begin + 109)), Some(Offset(20)));
            assert_eq!(served.oldest(&known, grace, at(begin + 110)), Some(Offset(30)));
            assert_eq!(served.oldest(&known[..2], grace, at(begin + 110)), None);
            assert!(served.0.is_empty());
        }
    }
}
