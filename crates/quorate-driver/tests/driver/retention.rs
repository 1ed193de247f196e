//! A log that is snapshotted every hour for a month, under limits of size and age, and clocks that are wrong: the directory
//! stays small, and nothing goes that a snapshot does not have.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::{Snapshot, WriteId};
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use quorate_driver::{Directory, Retention};
use quorate_storage::fs::FileSystem;
use quorate_storage::mem_fs::MemFs;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{
    EncodedBatch, LOG_DIR, LogReader, Options, RollLimits, SnapshotContent, Store, StoreWrite,
    read_log,
};
use quorate_wire::batch::encode_data;

const DIR: &str = "/disk";
const HOUR_MS: i64 = 3_600_000;
const SEGMENT_BYTES: u64 = 3000;
/// Records of an hour, each a batch.
const BATCHES: i64 = 40;

fn opened(fs: &MemFs) -> Directory<MemFs> {
    let limits =
        RollLimits { segment_bytes: SEGMENT_BYTES, preallocate_bytes: 0, ..RollLimits::default() };
    let options = Options { dir: PathBuf::from(DIR), node: NodeId(1), limits };
    Directory::open(fs.clone(), options).unwrap()
}

struct Scene {
    fs: MemFs,
    store: Store<MemFs>,
    log: LogReader<MemFs>,
    known: Vec<Snapshot>,
    start: i64,
    end: i64,
    writes: u64,
    /// The end of a snapshot that somebody is fetching.
    fetched: Option<Offset>,
}

impl Scene {
    fn new() -> Scene {
        let fs = MemFs::new([DIR]);
        let directory = Some(quorate_driver::random_directory_id().unwrap());
        let meta = MetaProperties { cluster: "test".to_owned(), node: NodeId(1), directory };
        meta_properties::write(&fs, Path::new(DIR), &meta, 0).unwrap();
        let (_, store) = opened(&fs).into_parts();
        let log = store.reader();
        Scene { fs, store, log, known: Vec::new(), start: 0, end: 0, writes: 0, fetched: None }
    }

    fn write(&mut self, write: StoreWrite) {
        self.writes += 1;
        let mut queue = VecDeque::from([(WriteId(self.writes), write)]);
        while !queue.is_empty() {
            self.store.committer().run(&mut queue).unwrap();
        }
    }

    fn append(&mut self, batches: i64, now_ms: i64) {
        for _ in 0..batches {
            let bytes = encode_data(self.end, 1, now_ms, &[Bytes::from(vec![7; 100])]);
            let (base, end) = (Offset(self.end), Offset(self.end + 1));
            let batch = EncodedBatch { base, end, epoch: Epoch(1), max_timestamp: now_ms, bytes };
            self.write(StoreWrite::Append(batch));
            self.end += 1;
        }
    }

    /// Of all that is in the log.
    fn snapshot(&mut self, bytes: usize, now_ms: i64) {
        let id = OffsetAndEpoch::new(Offset(self.end), Epoch(1));
        let content =
            SnapshotContent { id, last_contained_log_timestamp: now_ms, control: Vec::new() };
        let mut writer = self.store.snapshots().create(id).unwrap();
        for batch in content.batches([Bytes::from(vec![1; bytes])], || now_ms) {
            writer.append(&batch.unwrap()).unwrap();
        }
        self.known.push(writer.freeze().unwrap());
    }

    /// As the driver does it: the core forgets the snapshots below the new start.
    fn clean(&mut self, retention: Retention, now_ms: i64) {
        let snapshots = self.store.snapshots();
        let (known, end) = (&self.known, Offset(self.end));
        let to = retention.clean(&snapshots, &self.log, known, self.fetched, end, now_ms).unwrap();
        if let Some(to) = to {
            assert!(self.known.iter().any(|known| known.id == to), "a start where no snapshot is");
            self.known.retain(|known| known.id >= to);
            self.start = to.offset.0;
            self.write(StoreWrite::MoveStart { to });
            self.store.committer().tidy().unwrap();
        }
    }

    /// Bytes of the log's files and the snapshots.
    fn disk_use(&self) -> u64 {
        let dir = Path::new(DIR).join(LOG_DIR);
        let names = self.fs.list(&dir).unwrap();
        let sizes = names.iter().filter_map(|name| self.fs.content(&dir.join(name)));
        sizes.map(|content| content.len() as u64).sum()
    }

    /// What the directory has is the latest snapshot at least, and the log from the oldest on without a hole.
    fn check(&self, hour: i64) {
        let latest = self.known.last().map(|latest| latest.id);
        let list = self.store.snapshots().list().unwrap();
        assert_eq!(list.snapshots, self.known, "hour {hour}");
        assert_eq!(list.snapshots.last().map(|latest| latest.id), latest, "hour {hour}");
        let log = read_log(&self.fs, &Path::new(DIR).join(LOG_DIR)).unwrap();
        let bases: Vec<i64> = log.map(|found| found.unwrap().batch.base().0).collect();
        let first = bases.first().copied().unwrap_or(self.end);
        assert!(first <= self.start, "hour {hour}: {first} for a start at {}", self.start);
        assert_eq!(bases, (first..self.end).collect::<Vec<_>>(), "hour {hour}: a hole");
    }
}

// KAFKA-14393
#[test]
fn a_month_of_snapshots_every_hour_stays_below_the_bound_and_one_snapshot() {
    let mut scene = Scene::new();
    let (bytes, snapshot) = (40_000, 5000);
    let retention = Retention { bytes: Some(bytes), age: Some(Duration::from_secs(7 * 24 * 3600)) };
    let mut most = 0;
    for hour in 0..30 * 24 {
        let now_ms = hour * HOUR_MS;
        scene.append(BATCHES, now_ms);
        scene.snapshot(snapshot, now_ms);
        scene.clean(retention, now_ms);
        if hour % 24 == 23 {
            scene.check(hour);
        }
        // Segments go whole; the small files beside them take some hundred bytes.
        let used = scene.disk_use();
        assert!(used <= bytes + snapshot as u64 + 500 + SEGMENT_BYTES + 2000, "{used}");
        most = most.max(used);
    }
    assert!(scene.known.len() > 1 && most > bytes / 2, "{most}: no more is removed than must be");
}

#[test]
fn who_fetches_the_oldest_snapshot_for_ever_keeps_a_bounded_directory() {
    let mut scene = Scene::new();
    let (bytes, snapshot) = (40_000, 5000);
    let retention = Retention { bytes: Some(bytes), age: None };
    let mut kept = 0;
    for hour in 0..100 {
        scene.append(BATCHES, hour * HOUR_MS);
        scene.snapshot(snapshot, hour * HOUR_MS);
        let first = scene.known[0].id;
        scene.fetched.get_or_insert(first.offset);
        scene.clean(retention, hour * HOUR_MS);
        scene.check(hour);
        let used = scene.disk_use();
        if scene.known.first().is_some_and(|known| Some(known.id.offset) == scene.fetched) {
            kept = used;
        }
        let most = 2 * bytes + 8 * (snapshot as u64 + 500);
        assert!(used <= most + SEGMENT_BYTES + 2000, "{used}");
    }
    assert!(kept > 2 * bytes + 4 * snapshot as u64, "{kept}: it was kept while it could be");
}

// KAFKA-14238: a clock that is set ahead by days, and the age of segments, remove nothing that no snapshot has.
#[test]
fn age_removes_what_a_snapshot_has_and_nothing_else() {
    let retention = Retention { bytes: None, age: Some(Duration::from_secs(7 * 24 * 3600)) };
    let mut scene = Scene::new();
    scene.append(50, 0);
    let later = 8 * 24 * HOUR_MS;
    scene.clean(retention, later);
    assert_eq!(scene.start, 0, "there is no snapshot");
    scene.snapshot(1000, 0);
    scene.append(150, 0);
    scene.clean(retention, later);
    scene.check(0);
    assert_eq!((scene.start, scene.known.len()), (0, 1), "the only one stays, and the log below");
    scene.snapshot(1000, later);
    scene.clean(retention, later);
    scene.check(1);
    assert_eq!((scene.start, scene.known.len()), (200, 1));
}

// etcd-io/etcd#6005: wall clocks that jump by years in either direction.
#[test]
fn a_clock_that_is_wrong_by_years_leaves_the_latest_snapshot_and_a_whole_log() {
    const TEN_YEARS_MS: i64 = 87_600 * HOUR_MS;
    let retention =
        Retention { bytes: Some(20_000), age: Some(Duration::from_secs(7 * 24 * 3600)) };
    let mut scene = Scene::new();
    let jumps = [0, TEN_YEARS_MS, -TEN_YEARS_MS, -1, i64::MAX, i64::MIN, HOUR_MS];
    for (hour, jump) in (0..200).zip(jumps.iter().cycle()) {
        let now_ms = (hour * HOUR_MS).saturating_add(*jump);
        // Records have the time of another leader.
        scene.append(BATCHES, hour * HOUR_MS);
        scene.snapshot(2000, now_ms);
        scene.clean(retention, now_ms.saturating_neg());
        scene.clean(retention, now_ms);
        scene.check(hour);
        assert!(scene.disk_use() < 40_000, "{} bytes", scene.disk_use());
    }
    // It starts as ever.
    let (latest, end) = (scene.known.last().copied(), scene.end);
    let fs = scene.fs.clone();
    scene.store.close().unwrap();
    let (recovered, _) = opened(&fs).into_parts();
    assert_eq!((recovered.snapshots.last().copied(), recovered.log_end), (latest, Offset(end)));
}
