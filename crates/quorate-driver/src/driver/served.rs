//! The snapshots that are being fetched, and the replicas that then catch up from the log.
//!
//! Retention spares such a snapshot and the log after it, until the replica has reached the high
//! watermark. [`Retention::clean`](crate::Retention::clean) limits the disk space that this can take.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::io::Snapshot;
use quorate_core::message::{FetchRequest, FetchSnapshotRequest};
use quorate_core::{Endpoints, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};

/// The number of replicas that are tracked. Further ones keep only their snapshot.
const MAX_FETCHERS: usize = 4096;
/// The time since its last request for which a replica is reported as downloading.
const MAX_SILENCE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Served {
    /// The time at which each snapshot's last chunk was requested.
    chunks: BTreeMap<OffsetAndEpoch, Instant>,
    fetchers: BTreeMap<NodeId, Fetcher>,
}

#[derive(Debug)]
struct Fetcher {
    key: ReplicaKey,
    /// Only Fetch requests carry them, so they are noted before a download begins.
    endpoints: Endpoints,
    stage: Stage,
    heard_at: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// It is behind the latest snapshot, and may be told to download that.
    Behind,
    /// It receives or verifies the snapshot that ends here.
    Downloading(Offset),
    /// It has installed a snapshot, and fetches the log from here.
    CatchingUp(Offset),
}

impl Stage {
    /// The offset from which the replica needs the log.
    fn needs(self) -> Option<Offset> {
        match self {
            Stage::Behind => None,
            Stage::Downloading(offset) | Stage::CatchingUp(offset) => Some(offset),
        }
    }
}

impl Served {
    pub(crate) fn on_chunk(&mut self, id: OffsetAndEpoch, now: Instant) {
        self.chunks.insert(id, now);
    }

    /// Notes a FetchSnapshot request. A replica that verifies its file requests empty chunks.
    pub(crate) fn on_fetch_snapshot(
        &mut self,
        request: &FetchSnapshotRequest,
        known: &[Snapshot],
        now: Instant,
    ) {
        if known.iter().any(|known| known.id == request.snapshot)
            && let Some(fetcher) = self.track(request.replica, now)
        {
            fetcher.stage = Stage::Downloading(request.snapshot.offset);
        }
    }

    /// Notes a Fetch request, and returns whether the replica is catching up.
    pub(crate) fn on_fetch(
        &mut self,
        request: &FetchRequest,
        known: &[Snapshot],
        committed: Offset,
        now: Instant,
    ) -> bool {
        let (id, offset) = (request.replica.id, request.offset);
        if offset >= committed {
            self.fetchers.remove(&id);
            return false;
        }
        let is_behind = known.last().is_some_and(|latest| offset < latest.id.offset);
        if !is_behind && !self.fetchers.contains_key(&id) {
            return false;
        }
        let Some(fetcher) = self.track(request.replica, now) else { return false };
        fetcher.endpoints.clone_from(&request.endpoints);
        // A download that was interrupted resumes after a Fetch at the replica's old log end.
        if fetcher.stage.needs().is_some_and(|needed| needed <= offset) {
            fetcher.stage = Stage::CatchingUp(offset);
        }
        matches!(fetcher.stage, Stage::CatchingUp(_))
    }

    /// Returns the lowest offset from which the log is needed. Forgets whatever was not requested
    /// within `grace`, or is no longer in the directory.
    pub(crate) fn oldest(
        &mut self,
        known: &[Snapshot],
        grace: Duration,
        now: Instant,
    ) -> Option<Offset> {
        self.chunks.retain(|id, at| now.since(*at) < grace && known.iter().any(|it| it.id == *id));
        let start = known.first().map_or(Offset::ZERO, |first| first.id.offset);
        self.fetchers.retain(|_, fetcher| {
            now.since(fetcher.heard_at) < grace
                && fetcher.stage.needs().is_none_or(|needed| start <= needed)
        });
        let needed = self.fetchers.values().filter_map(|fetcher| fetcher.stage.needs());
        self.chunks.keys().map(|id| id.offset).chain(needed).min()
    }

    /// Returns the snapshots between the first and the latest that no replica needs.
    ///
    /// A log starts only at a snapshot. A replica that catches up therefore keeps the snapshot on
    /// each side of its offset, so that the log behind it can be deleted as it advances.
    pub(crate) fn unneeded(&self, known: &[Snapshot]) -> Vec<OffsetAndEpoch> {
        let is_needed = |before: Offset, id: OffsetAndEpoch, after: Offset| {
            self.chunks.contains_key(&id)
                || self.fetchers.values().any(|fetcher| match fetcher.stage {
                    Stage::Behind => false,
                    Stage::Downloading(end) => end == id.offset,
                    Stage::CatchingUp(offset) => (before..after).contains(&offset),
                })
        };
        let inner = known.windows(3).filter_map(|three| {
            let [before, it, after] = three else { return None };
            (!is_needed(before.id.offset, it.id, after.id.offset)).then_some(it.id)
        });
        inner.collect()
    }

    /// The replicas that are downloading a snapshot, with their endpoints if they have sent any.
    pub(crate) fn downloaders(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (ReplicaKey, &Endpoints)> {
        let downloaders = self.fetchers.values().filter(move |fetcher| {
            matches!(fetcher.stage, Stage::Downloading(_))
                && now.since(fetcher.heard_at) < MAX_SILENCE
        });
        downloaders.map(|fetcher| (fetcher.key, &fetcher.endpoints))
    }

    fn track(&mut self, key: ReplicaKey, now: Instant) -> Option<&mut Fetcher> {
        let has_space = self.fetchers.len() < MAX_FETCHERS || self.fetchers.contains_key(&key.id);
        if !has_space || !key.id.is_replica() {
            return None;
        }
        let new =
            || Fetcher { key, endpoints: Endpoints::new(), stage: Stage::Behind, heard_at: now };
        let fetcher = self.fetchers.entry(key.id).or_insert_with(new);
        (fetcher.key, fetcher.heard_at) = (key, now);
        Some(fetcher)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;
    use quorate_core::message::FetcherHighWatermark;

    use super::*;

    const GRACE: Duration = Duration::from_secs(60);
    const REPLICA: ReplicaKey = ReplicaKey { id: NodeId(4), directory: None };

    fn id(offset: i64) -> OffsetAndEpoch {
        OffsetAndEpoch::new(Offset(offset), Epoch(1))
    }

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn each_download_keeps_its_snapshot_until_a_minute_after_its_last_chunk() {
        let known = [10, 20, 30].map(|offset| Snapshot { id: id(offset), size: 1000 });
        let mut served = Served::default();
        for begin in [0, 1000] {
            served.on_chunk(id(20), at(begin));
            served.on_chunk(id(20), at(begin + 50));
            served.on_chunk(id(30), at(begin + 55));
            assert_eq!(served.oldest(&known, GRACE, at(begin + 109)), Some(Offset(20)));
            assert_eq!(served.oldest(&known, GRACE, at(begin + 110)), Some(Offset(30)));
            assert_eq!(served.oldest(&known[..2], GRACE, at(begin + 110)), None);
            assert!(served.chunks.is_empty());
        }
    }

    #[test]
    fn a_replica_keeps_the_log_from_its_download_until_it_has_caught_up() {
        let known = [10, 20, 30, 40, 50].map(|offset| Snapshot { id: id(offset), size: 1000 });
        let (replica, epoch) = (REPLICA, Epoch(1));
        let verify =
            FetchSnapshotRequest { replica, epoch, snapshot: id(10), position: 999, max_bytes: 0 };
        let fetch = |served: &mut Served, offset, seconds| {
            let request = FetchRequest {
                replica,
                epoch,
                offset: Offset(offset),
                last_fetched_epoch: epoch,
                max_wait_ms: 0,
                max_bytes: 1,
                high_watermark: FetcherHighWatermark::Unsaid,
                endpoints: Endpoints::new(),
                header_only: false,
            };
            served.on_fetch(&request, &known, Offset(60), at(seconds))
        };
        let served = &mut Served::default();
        assert!(!fetch(served, 15, 0));
        assert_eq!(served.oldest(&known, GRACE, at(0)), None, "it has downloaded nothing");

        served.on_fetch_snapshot(&verify, &known, at(100));
        assert!(!fetch(served, 0, 101), "the download was interrupted");
        assert_eq!(served.oldest(&known, GRACE, at(160)), Some(Offset(10)));
        assert_eq!(served.unneeded(&known), [20, 30, 40].map(id));
        assert_eq!([110, 111].map(|now| served.downloaders(at(now)).count()), [1, 0]);

        assert!(fetch(served, 25, 500));
        assert_eq!(served.oldest(&known, GRACE, at(500)), Some(Offset(25)));
        assert_eq!(served.unneeded(&known), [id(40)]);
        assert!(fetch(served, 55, 900), "the next snapshot may overtake it");
        assert!(!fetch(served, 60, 901));
        assert_eq!(served.oldest(&known, GRACE, at(901)), None);

        for (known, now) in [(&known[..], 1060), (&known[1..], 1000)] {
            served.on_fetch_snapshot(&verify, &[Snapshot { id: id(10), size: 1000 }], at(1000));
            assert_eq!(served.oldest(known, GRACE, at(now)), None, "it is silent, or too late");
            assert!(served.fetchers.is_empty());
        }
    }
}
