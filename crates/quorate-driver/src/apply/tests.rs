use std::path::Path;

use quorate_core::NodeId;
use quorate_core::io::WriteId;
use quorate_storage::mem_fs::MemFs;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{
    EncodedBatch, Options, RollLimits, SnapshotContent, Store, StoreWrite, Tail,
};
use quorate_wire::batch::encode_data;

use self::Call::{Applied, Leader, Loaded, Snapshot};
use super::*;
use crate::{Limits, SnapshotReader};

pub(crate) fn store() -> Store<MemFs> {
    let (dir, node) = (Path::new("/disk"), NodeId(1));
    let fs = MemFs::new([dir]);
    let meta = MetaProperties { cluster: "test".to_owned(), node, directory: None };
    meta_properties::write(&fs, dir, &meta, 0).unwrap();
    let options = Options { dir: dir.to_owned(), node, limits: RollLimits::default() };
    Store::open(fs, options).unwrap().store
}

#[derive(Debug, PartialEq)]
enum Call {
    Applied(i64),
    Loaded(i64),
    Snapshot(i64),
    Leader(i32),
}

struct Recorder(Vec<Call>);

impl StateMachine for Recorder {
    fn apply(&mut self, batch: &CommittedBatch) {
        self.0.push(Applied(batch.base_offset().0));
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        self.0.push(Loaded(snapshot.id().offset.0));
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        Some(Box::new(std::iter::empty()))
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
        self.0.push(Leader(leadership.epoch.0));
    }
}

fn id(offset: i64) -> OffsetAndEpoch {
    OffsetAndEpoch::new(Offset(offset), Epoch(1))
}

fn batch(offset: i64) -> EncodedBatch {
    let bytes = encode_data(offset, 1, 0, &[Bytes::from("record")]);
    let (base, end) = (Offset(offset), Offset(offset + 1));
    EncodedBatch { base, end, epoch: Epoch(1), max_timestamp: 0, bytes }
}

/// An applier whose driver is the test.
struct Fixture {
    applier: Applier<Recorder, MemFs>,
    queue: ApplyQueue,
    store: Store<MemFs>,
    tail: Tail,
    end: i64,
    now: Instant,
}

impl Fixture {
    /// Both limits count batches.
    fn new(queued: usize, between_snapshots: usize) -> Fixture {
        let (store, len) = (store(), batch(0).bytes.len());
        let bytes_between = (between_snapshots * len) as u64;
        let triggers = SnapshotTriggers { bytes_between, interval: None };
        let apply_queue_bytes = queued * (len + queue::BATCH_OVERHEAD);
        let limits = Limits { apply_queue_bytes, ..Limits::default() };
        let recorder = Recorder(Vec::new());
        Fixture {
            applier: Applier::new(recorder, store.reader(), store.snapshots(), vec![], triggers),
            queue: ApplyQueue::new(limits, None),
            store,
            tail: Tail::new(Offset(0), 1 << 20),
            end: 0,
            now: Instant::default(),
        }
    }

    fn write(&mut self, write: StoreWrite) {
        self.store.committer().run(&mut VecDeque::from([(WriteId(1), write)])).unwrap();
    }

    fn commit(&mut self, batches: i64) {
        for offset in self.end..self.end + batches {
            self.tail.append(WriteId(1), batch(offset));
            self.write(StoreWrite::Append(batch(offset)));
        }
        self.end += batches;
        self.queue.advance(&self.tail, Offset(self.end), Offset(self.end));
    }

    fn change_leader(&mut self, epoch: i32) {
        let leadership = Leadership { epoch: Epoch(epoch), ..Leadership::default() };
        self.queue.push(Notice::Leader { at: Offset(self.end), leadership });
    }

    fn install(&mut self, end: i64) {
        self.install_records(end, vec![Bytes::from("state")]);
    }

    fn install_records(&mut self, end: i64, records: Vec<Bytes>) {
        let id = id(end);
        let content = SnapshotContent { id, last_contained_log_timestamp: 0, control: Vec::new() };
        let mut writer = self.store.snapshots().create(id).unwrap();
        for batch in content.batches(records, || 0) {
            writer.append(&batch.unwrap()).unwrap();
        }
        writer.freeze().unwrap();
        self.write(StoreWrite::Install { id });
        self.tail.reset(id.offset);
        self.end = end;
        self.queue.push(Notice::Install(id));
    }

    /// Runs until the applier is idle or has made `limit` calls.
    fn run(&mut self, limit: usize) -> Vec<Call> {
        let mut calls = Vec::new();
        while calls.len() < limit
            && let Some(task) = self.applier.next_task(self.now, &mut self.queue)
        {
            let report = self.applier.run(self.now, task).unwrap();
            if let Some(Report::Taken(taken)) = report
                && let Capture::Snapshot { id, .. } = taken.capture
            {
                calls.push(Snapshot(id.offset.0));
            }
            calls.append(&mut self.applier.state_machine_mut().0);
        }
        calls
    }
}

#[test]
fn the_queue_is_bounded_and_each_batch_is_applied_once() {
    let mut node = Fixture::new(4, 99);
    for start in [0, 20] {
        for _ in 0..20 {
            node.commit(1);
            assert!(node.queue.batches.len() <= 4);
        }
        assert_eq!(node.run(99), (start..start + 20).map(Applied).collect::<Vec<_>>());
    }
}

#[test]
fn the_limit_covers_the_entries_of_small_batches_that_commit_together() {
    let mut node = Fixture::new(4, 99);
    node.commit(20);
    assert_eq!(node.queue.batches.len(), 4);
    assert_eq!(node.run(99), (0..20).map(Applied).collect::<Vec<_>>());
}

#[test]
fn batches_from_memory_or_disk_do_not_overtake_a_leader_change() {
    for queued in [0, 1, 99] {
        let mut node = Fixture::new(queued, 99);
        node.commit(2);
        node.change_leader(2);
        node.change_leader(3);
        node.commit(1);
        assert_eq!(node.run(99), [Applied(0), Applied(1), Leader(2), Leader(3), Applied(2)]);
    }
}

// databendlabs/openraft@eed681d
#[test]
fn an_installed_snapshot_replaces_pending_batches_and_follows_the_last_leader_change() {
    for queued in [0, 99] {
        let mut node = Fixture::new(queued, 99);
        node.commit(4);
        assert_eq!(node.run(3), [0, 1, 2].map(Applied));
        node.change_leader(2);
        node.change_leader(3);
        node.install(5);
        node.change_leader(4);
        node.commit(2);
        assert_eq!(node.run(99), [Leader(3), Loaded(5), Leader(4), Applied(5), Applied(6)]);
    }
}

#[test]
fn a_missing_snapshot_is_an_error_unless_a_later_one_arrives() {
    let mut node = Fixture::new(99, 99);
    node.queue.push(Notice::Install(id(3)));
    assert_eq!(node.run(99), []);
    assert_eq!(node.applier.deadline(), Some(node.now + LOAD_BACKOFF));
    node.install(5);
    assert_eq!(node.run(99), [Loaded(5)]);
    node.queue.push(Notice::Install(id(7)));
    assert_eq!(node.run(99), []);
    let later = node.now + MISSING_SNAPSHOT_TIMEOUT * 2;
    let task = node.applier.next_task(later, &mut node.queue).unwrap();
    assert!(matches!(node.applier.run(later, task), Err(StorageError::MissingSnapshot { .. })));
}

// databendlabs/openraft@d0e245a, KAFKA-14618
#[test]
fn a_snapshot_that_falls_due_during_another_is_taken_afterwards() {
    for has_failed in [false, true] {
        let mut node = Fixture::new(99, 10);
        node.commit(10);
        assert_eq!(node.run(99).last(), Some(&Snapshot(10)));
        node.commit(25);
        assert_eq!(node.run(99), (10..35).map(Applied).collect::<Vec<_>>());
        node.queue.push(Notice::SnapshotEnded { has_failed });
        if has_failed {
            assert_eq!(node.run(99), []);
            node.now = node.applier.deadline().unwrap();
        }
        assert_eq!(node.run(99), [Snapshot(35)]);
    }
}

#[test]
fn the_snapshot_after_a_large_one_waits_until_no_batch_arrives() {
    let mut node = Fixture::new(99, 10);
    node.install_records(5, vec![Bytes::from(vec![1; 1 << 20]); 16]);
    assert_eq!(node.run(99), [Loaded(5)]);
    for end in [20, 35] {
        node.commit(15);
        assert_eq!(node.run(99).last(), Some(&Applied(end - 1)));
        node.now = node.applier.deadline().unwrap();
        assert_eq!(node.run(99), [Snapshot(end)]);
        node.queue.push(Notice::SnapshotWritten(if end == 20 { 16 << 20 } else { 100 }));
        node.queue.push(Notice::SnapshotEnded { has_failed: false });
    }
    node.commit(15);
    assert!(node.run(99).contains(&Snapshot(45)), "the state has become small");
}

/// Returns the number of snapshots in a day with one batch a minute, as of a timer or an election.
fn snapshots_in_a_quiet_day(size: u64, times_only_small: bool, is_disk_tight: bool) -> usize {
    let mut node = Fixture::new(99, 99);
    node.applier.trigger = Trigger::new(SnapshotTriggers::default(), Offset::ZERO, node.now);
    node.queue.limits.times_only_small_snapshots = times_only_small;
    node.queue.push(Notice::SnapshotWritten(size));
    let mut count = 0;
    for _ in 0..24 * 60 {
        node.now = node.now + Duration::from_secs(60);
        node.commit(1);
        if node.run(99).iter().any(|call| matches!(call, Snapshot(_))) {
            count += 1;
            node.queue.push(Notice::SnapshotWritten(size));
            node.queue.push(Notice::SnapshotEnded { has_failed: false });
        } else if is_disk_tight {
            node.queue.push(Notice::SnapshotWritten(0));
        }
    }
    count
}

#[test]
fn time_alone_takes_no_snapshot_of_a_large_application() {
    assert_eq!(snapshots_in_a_quiet_day(1 << 30, true, false), 0);
    assert_eq!(snapshots_in_a_quiet_day(1 << 30, true, true), 0, "on a disk that is nearly full");
    assert_eq!(snapshots_in_a_quiet_day((32 << 20) - 1, true, false), 24, "a small state");
    assert_eq!(snapshots_in_a_quiet_day(1 << 30, false, false), 24, "a controller");
}

// KAFKA-14300
#[test]
fn leader_changes_do_not_postpone_snapshots() {
    let mut node = Fixture::new(99, 10);
    for epoch in 1..=100 {
        node.commit(1);
        node.change_leader(epoch);
        assert_eq!(node.run(99).contains(&Snapshot(epoch.into())), epoch % 10 == 0);
        node.queue.push(Notice::SnapshotEnded { has_failed: false });
    }
}

#[test]
fn a_state_on_disk_resumes_and_never_overtakes_the_durable_log() {
    struct OnDisk;

    impl StateMachine for OnDisk {
        fn apply(&mut self, _: &CommittedBatch) {}
        fn leader_changed(&mut self, _: &Leadership) {}
        fn resumes_at(&self) -> Option<OffsetAndEpoch> {
            Some(id(2))
        }
    }

    let Fixture { store, mut queue, mut tail, now, .. } = Fixture::new(10, 100);
    let triggers = SnapshotTriggers::default();
    let mut applier = Applier::new(OnDisk, store.reader(), store.snapshots(), vec![], triggers);
    (0..5).for_each(|offset| tail.append(WriteId(1), batch(offset)));
    for (durable, expected) in [(2, vec![]), (3, vec![2]), (5, vec![3, 4])] {
        queue.advance(&tail, Offset(5), Offset(durable));
        let mut applied = Vec::new();
        while let Some(task) = applier.next_task(now, &mut queue) {
            let Ok(Some(Report::Applied(batch))) = applier.run(now, task) else { panic!() };
            applied.push(batch.base_offset().0);
        }
        assert_eq!(applied, expected);
    }
}
