//! The snapshot lane on a disk in memory that fails; what is loaded from it; and what a policy keeps.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::{Input, ReceivedSnapshot, Snapshot, SnapshotWrite};
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use quorate_driver::{
    CommittedBatch, Directory, Leadership, OwnSnapshot, Retention, SnapshotLane, SnapshotReader,
    StateMachine, Written, load_snapshot,
};
use quorate_rpc::records;
use quorate_storage::checkpoint;
use quorate_storage::fs::FileSystem;
use quorate_storage::mem_fs::{Fault, MemFs, OperationKind};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{
    LOG_DIR, LogReader, Options, RollLimits, SnapshotContent, Snapshots, StorageError,
};

use quorate_wire::control::{ControlRecord as WireControl, KRaftVersionRecord};

const DIR: &str = "/disk";

fn log_dir() -> PathBuf {
    Path::new(DIR).join(LOG_DIR)
}

fn disk() -> MemFs {
    let fs = MemFs::new([DIR]);
    fs.create_dir(&log_dir()).unwrap();
    fs
}

fn lane(fs: &MemFs) -> SnapshotLane<MemFs> {
    SnapshotLane::new(Snapshots::new(fs.clone(), log_dir()), || 7000)
}

fn id(offset: i64) -> OffsetAndEpoch {
    OffsetAndEpoch::new(Offset(offset), Epoch(2))
}

fn values(count: usize) -> Vec<Bytes> {
    (0..count).map(|i| Bytes::from(format!("{i:06} {}", "x".repeat(2000)))).collect()
}

fn own(id: OffsetAndEpoch, timestamp: i64, count: usize) -> OwnSnapshot {
    let version = ControlRecord::KRaftVersion(KRaftVersion(1));
    let control = vec![records::control_out(&version)];
    let content = SnapshotContent { id, last_contained_log_timestamp: timestamp, control };
    OwnSnapshot { content, records: Box::new(values(count).into_iter()) }
}

/// Writes until something is decided.
fn write_all(lane: &mut SnapshotLane<MemFs>) -> Result<Written, StorageError> {
    loop {
        match lane.write_some()? {
            Written::Some => {}
            written => return Ok(written),
        }
    }
}

fn frozen(lane: &mut SnapshotLane<MemFs>, own: OwnSnapshot) -> Snapshot {
    lane.begin(own).unwrap();
    match write_all(lane).unwrap() {
        Written::Frozen(snapshot) => snapshot,
        other => panic!("{other:?}"),
    }
}

/// Names with `checkpoint` in them.
fn files(fs: &MemFs) -> Vec<String> {
    let mut names = fs.list(&log_dir()).unwrap();
    names.retain(|name| name.contains("checkpoint"));
    names
}

/// What a state machine has loaded.
#[derive(Default)]
struct Loaded {
    of: Option<(OffsetAndEpoch, i64)>,
    values: Vec<Bytes>,
}

impl StateMachine for Loaded {
    fn apply(&mut self, _: &CommittedBatch) {}
    fn leader_changed(&mut self, _: &Leadership) {}
    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        self.of = Some((snapshot.id(), snapshot.last_contained_log_timestamp()));
        self.values = snapshot.collect();
    }
}

#[test]
fn what_is_written_is_loaded_and_damage_ends_it_early() {
    let fs = disk();
    let mut lane = lane(&fs);
    assert_eq!(lane.write_some().unwrap(), Written::Nothing);
    let snapshot = frozen(&mut lane, own(id(90), 555, 2000));
    assert_eq!(snapshot.id, id(90));
    let snapshots = lane.snapshots().clone();
    let mut loaded = Loaded::default();
    assert!(load_snapshot(&snapshots, id(90), &mut loaded, || ()).unwrap().is_some());
    assert_eq!((loaded.of, &loaded.values), (Some((id(90), 555)), &values(2000)));
    assert!(
        load_snapshot(&snapshots, id(91), &mut loaded, || ()).unwrap().is_none(),
        "there is none"
    );

    let path = log_dir().join(checkpoint::file_name(id(90)));
    let position = usize::try_from(snapshot.size).unwrap() / 2;
    assert!(fs.damage(&path, position, 3));
    let result = load_snapshot(&snapshots, id(90), &mut loaded, || ());
    assert!(matches!(result, Err(StorageError::Corrupt { .. })), "{result:?}");
    assert!(loaded.values.len() < 2000 && values(2000).starts_with(&loaded.values));
}

#[test]
fn one_of_our_own_that_cannot_be_written_is_gone_unless_the_directory_is() {
    // How many operations one takes, and which.
    let fs = disk();
    let mut first = lane(&fs);
    fs.start_record();
    frozen(&mut first, own(id(90), 0, 3000));
    let record = fs.record();
    assert!(record.iter().filter(|op| op.kind == OperationKind::SyncData).count() > 1);
    for (n, operation) in record.iter().enumerate() {
        let fs = disk();
        let mut lane = lane(&fs);
        fs.fail_at(n, Fault::Once(ErrorKind::StorageFull));
        let result = lane.begin(own(id(90), 0, 3000)).and_then(|()| write_all(&mut lane));
        match operation.kind {
            OperationKind::SyncDir => {
                assert!(result.is_err(), "{operation:?}");
                continue;
            }
            OperationKind::Create | OperationKind::Open => {
                assert!(result.is_err(), "{operation:?}")
            }
            _ => {
                assert!(matches!(result, Ok(Written::Failed { .. })), "{operation:?}: {result:?}");
            }
        }
        assert!(!lane.is_writing());
        // What fails may be done nevertheless: a part file, which a start removes, or a whole snapshot.
        if !matches!(operation.kind, OperationKind::Create | OperationKind::Rename) {
            assert_eq!(files(&fs), [""; 0], "{operation:?}: nothing is left of it");
        }
        frozen(&mut lane, own(id(90), 0, 3000));
    }
}

#[test]
fn a_state_machine_that_gives_what_no_log_takes_has_no_snapshot() {
    let fs = disk();
    let mut lane = lane(&fs);
    let bad = vec![Bytes::from("good"), Bytes::new()];
    lane.begin(OwnSnapshot { records: Box::new(bad.into_iter()), ..own(id(90), 0, 0) }).unwrap();
    let written = write_all(&mut lane).unwrap();
    assert!(matches!(&written, Written::Failed { reason, .. } if reason.contains("empty")));
    assert_eq!(files(&fs), [""; 0]);
    // Another takes the place of one that is not complete.
    lane.begin(own(id(91), 0, 3000)).unwrap();
    assert_eq!(lane.write_some().unwrap(), Written::Some);
    frozen(&mut lane, own(id(92), 0, 10));
    assert_eq!(files(&fs), [checkpoint::file_name(id(92))]);
}

/// The bytes of a snapshot that another node has.
fn foreign(count: usize) -> Bytes {
    let fs = disk();
    let snapshot = frozen(&mut lane(&fs), own(id(90), 0, count));
    let file = Snapshots::new(fs, log_dir()).open(snapshot.id).unwrap().unwrap();
    file.read_at(0, usize::MAX).unwrap()
}

/// The writes of a core that receives these bytes in slices.
fn received(bytes: &Bytes) -> Vec<SnapshotWrite> {
    let size = bytes.len() as u64;
    let mut writes = vec![SnapshotWrite::Begin { id: id(90), size }];
    for (n, slice) in bytes.chunks(100_000).enumerate() {
        let bytes = Bytes::copy_from_slice(slice);
        writes.push(SnapshotWrite::Append { id: id(90), position: n as u64 * 100_000, bytes });
    }
    writes.push(SnapshotWrite::Finish { id: id(90) });
    writes
}

#[test]
fn what_a_leader_sends_is_stored_slice_by_slice_and_looked_over() {
    let fs = disk();
    let mut lane = lane(&fs);
    let bytes = foreign(200);
    let size = bytes.len() as u64;
    let mut told = Vec::new();
    for write in received(&bytes) {
        told.extend(lane.receive(write).unwrap());
    }
    let stored = |through| Input::SnapshotStored { id: id(90), through };
    let control = vec![ControlRecord::KRaftVersion(KRaftVersion(1))];
    let result = Ok(ReceivedSnapshot { size, control });
    let mut expected: Vec<_> = (1..=size / 100_000).map(|n| stored(n * 100_000)).collect();
    expected.push(stored(size));
    expected.push(Input::SnapshotReceived { id: id(90), result });
    assert_eq!(told, expected);
    assert_eq!(files(&fs), [checkpoint::file_name(id(90))]);
    assert_eq!(lane.receive(SnapshotWrite::Abandon { id: id(90) }).unwrap(), None);
    assert_eq!(files(&fs), [""; 0], "the finished file too");
}

fn is_answer(input: &Input) -> bool {
    matches!(input, Input::SnapshotReceived { .. })
}

#[test]
fn every_end_is_answered_exactly_once_whatever_fails() {
    let bytes = foreign(200);
    let fs = disk();
    fs.start_record();
    {
        let mut lane = lane(&fs);
        received(&bytes).into_iter().for_each(|write| drop(lane.receive(write).unwrap()));
    }
    for (n, operation) in fs.record().iter().enumerate() {
        let fs = disk();
        let mut lane = lane(&fs);
        fs.fail_at(n, Fault::Once(ErrorKind::StorageFull));
        let mut told = Vec::new();
        let mut broken = None;
        for write in received(&bytes) {
            match lane.receive(write) {
                Ok(input) => told.extend(input),
                Err(error) => broken = Some(error),
            }
            // The core drops it at the first bad news.
            if told.iter().any(is_answer) {
                break;
            }
        }
        if operation.kind == OperationKind::SyncDir {
            assert!(broken.is_some(), "nothing can be relied on");
            continue;
        }
        assert!(broken.is_none(), "{operation:?}");
        let answers: Vec<&Input> = told.iter().filter(|input| is_answer(input)).collect();
        let [Input::SnapshotReceived { result, .. }] = answers[..] else {
            panic!("{operation:?}: {told:?}")
        };
        // What is not there cannot be opened anyway.
        assert!(result.is_err() || operation.kind == OperationKind::Open, "{operation:?}");
        // As the core does then; and another try goes well.
        assert_eq!(lane.receive(SnapshotWrite::Abandon { id: id(90) }).unwrap(), None);
        if operation.kind != OperationKind::Create {
            assert_eq!(files(&fs), [""; 0], "{operation:?}");
        }
        assert!(answer(&mut lane, &bytes).is_ok(), "{operation:?}");
    }
    // The core may hear of a slice that cannot be written when it has asked for the end.
    let fs = disk();
    let mut lane = lane(&fs);
    fs.fail_at(1, Fault::Once(ErrorKind::StorageFull));
    let told = received(&bytes).into_iter().filter_map(|write| lane.receive(write).unwrap());
    let told: Vec<Input> = told.collect();
    assert!(
        matches!(&told[..], [Input::SnapshotReceived { result: Err(_), .. }]),
        "it hears of it once: {told:?}"
    );
    // One that was given up or damaged on its way.
    let mut writes = received(&bytes);
    writes.insert(2, SnapshotWrite::Abandon { id: id(90) });
    let told: Vec<_> =
        writes.into_iter().filter_map(|write| lane.receive(write).unwrap()).collect();
    assert!(matches!(
        &told[..],
        [Input::SnapshotStored { .. }, Input::SnapshotReceived { result: Err(_), .. }]
    ));
    let mut damaged = bytes.to_vec();
    damaged[150_000] ^= 1;
    let told =
        received(&damaged.into()).into_iter().filter_map(|write| lane.receive(write).unwrap());
    let Some(Input::SnapshotReceived { result: Err(reason), .. }) = told.last() else { panic!() };
    assert!(reason.contains("position"), "{reason}");
    assert_eq!(files(&fs), [""; 0]);
}

/// The bytes of `id(90)`, whose size is not that of what [`foreign`] gives.
fn content_of_90(lane: &SnapshotLane<MemFs>) -> Option<Bytes> {
    let file = lane.snapshots().open(id(90)).unwrap()?;
    Some(file.read_at(0, usize::MAX).unwrap())
}

/// What the lane says when all of this was received.
fn answer(lane: &mut SnapshotLane<MemFs>, bytes: &Bytes) -> Result<ReceivedSnapshot, String> {
    let told = received(bytes).into_iter().filter_map(|write| lane.receive(write).unwrap());
    match told.last() {
        Some(Input::SnapshotReceived { result, .. }) => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_of_our_own_outlives_what_was_received_under_its_name() {
    let theirs = foreign(200);
    // Ours is frozen after the one that was received, which the core then gives up.
    let fs = disk();
    let mut lane = lane(&fs);
    assert!(answer(&mut lane, &theirs).is_ok());
    let ours = frozen(&mut lane, own(id(90), 0, 100));
    assert_eq!(lane.receive(SnapshotWrite::Abandon { id: id(90) }).unwrap(), None);
    let file = content_of_90(&lane).expect("the core counts it");
    assert_eq!(file.len() as u64, ours.size);

    // Before it is begun, while it is under way, and before it is complete: it is served, perhaps.
    let refused = answer(&mut lane, &theirs);
    assert!(
        refused.as_ref().is_err_and(|reason| reason.contains("a local snapshot")),
        "{refused:?}"
    );
    assert_eq!(lane.receive(SnapshotWrite::Abandon { id: id(90) }).unwrap(), None);
    assert_eq!(content_of_90(&lane).unwrap(), file);
    let mut writes = received(&theirs);
    let finish = writes.pop().unwrap();
    writes.into_iter().for_each(|write| drop(lane.receive(write).unwrap()));
    frozen(&mut lane, own(id(90), 0, 100));
    let told = lane.receive(finish).unwrap();
    assert!(matches!(told, Some(Input::SnapshotReceived { result: Err(_), .. })), "{told:?}");
    assert_eq!(content_of_90(&lane).unwrap(), file);
    assert_eq!(files(&fs), [checkpoint::file_name(id(90))], "what was received is gone");

    // One that the core does not count goes.
    lane.discard(id(90)).unwrap();
    assert_eq!(files(&fs), [""; 0]);
    assert!(answer(&mut lane, &theirs).is_ok());
    lane.discard(id(90)).unwrap();
    assert_eq!(content_of_90(&lane).unwrap(), theirs, "that one is not ours");
    assert!(answer(&mut lane, &theirs).is_ok(), "and may come once more");
}

#[test]
fn one_that_was_found_at_the_start_is_not_replaced() {
    let fs = disk();
    let size = frozen(&mut lane(&fs), own(id(90), 0, 100)).size;
    let mut lane = lane(&fs);
    assert!(answer(&mut lane, &foreign(200)).is_err());
    assert_eq!(lane.receive(SnapshotWrite::Abandon { id: id(90) }).unwrap(), None);
    assert_eq!(content_of_90(&lane).unwrap().len() as u64, size);
}

#[test]
fn control_records_that_make_no_sense_never_have_the_name_of_a_snapshot() {
    let version =
        WireControl::KRaftVersion(KRaftVersionRecord { kraft_version: 9, ..Default::default() });
    let content =
        SnapshotContent { id: id(90), last_contained_log_timestamp: 0, control: vec![version] };
    let bytes: Vec<Bytes> = content.batches(values(10), || 0).map(Result::unwrap).collect();
    let fs = disk();
    let mut lane = lane(&fs);
    fs.start_record();
    let refused = answer(&mut lane, &bytes.concat().into());
    assert_eq!(refused, Err("kraft.version 9 is not supported".to_owned()));
    assert!(fs.record().iter().all(|operation| operation.kind != OperationKind::Rename));
    assert_eq!(files(&fs), [""; 0]);
}

fn opened(fs: &MemFs) -> Directory<MemFs> {
    let directory = Some(quorate_driver::random_directory_id().unwrap());
    let meta = MetaProperties { cluster: "test".to_owned(), node: NodeId(1), directory };
    meta_properties::write(fs, Path::new(DIR), &meta, 0).unwrap();
    let options =
        Options { dir: PathBuf::from(DIR), node: NodeId(1), limits: RollLimits::default() };
    Directory::open(fs.clone(), options).unwrap()
}

#[test]
fn a_formatters_records_are_for_a_state_machine_without_a_snapshot() {
    let record = Bytes::from("a record");
    let content = SnapshotContent {
        id: checkpoint::BOOTSTRAP,
        last_contained_log_timestamp: 0,
        control: Vec::new(),
    };
    let batches: Vec<Bytes> = content.batches([record.clone()], || 0).map(Result::unwrap).collect();
    for name in [
        "bootstrap.checkpoint".to_owned(),
        format!("{LOG_DIR}/{}", checkpoint::file_name(checkpoint::BOOTSTRAP)),
    ] {
        let fs = disk();
        fs.install(&Path::new(DIR).join(&name), &batches.concat());
        assert_eq!(opened(&fs).bootstrap_records(), std::slice::from_ref(&record), "{name}");
    }
    assert!(opened(&disk()).bootstrap_records().is_empty());
}

#[test]
fn the_oldest_snapshots_go_by_size_then_by_age_and_the_latest_never() {
    let fs = disk();
    let (_, store) = opened(&fs).into_parts();
    let log: LogReader<MemFs> = store.reader();
    let mut lane = lane(&fs);
    let known: Vec<Snapshot> =
        (1..=4).map(|n| frozen(&mut lane, own(id(n * 10), n * 1000, 10))).collect();
    let total: u64 = known.iter().map(|snapshot| snapshot.size).sum();
    let clean = |bytes, age: Option<u64>, keep: Option<i64>, now| {
        let retention = Retention { bytes, age: age.map(Duration::from_millis) };
        let keep = keep.map(Offset);
        retention.clean(lane.snapshots(), &log, &known, keep, id(40).offset, now).unwrap()
    };
    assert_eq!(clean(None, None, None, i64::MAX), None, "without bounds all stay");
    assert_eq!(clean(Some(total), None, None, 0), None);
    assert_eq!(clean(Some(total - 1), None, None, 0), Some(id(20)));
    assert_eq!(clean(Some(0), None, None, 0), Some(id(40)), "the latest stays");
    // Somebody fetches one, and is let down where that keeps too much.
    assert_eq!(clean(Some(total / 2), None, None, 0), Some(id(30)));
    assert_eq!(clean(Some(total / 2), None, Some(20), 0), Some(id(20)));
    assert_eq!(clean(Some(total / 2), None, Some(10), 0), None);
    assert_eq!(clean(Some(0), None, Some(10), 0), None, "there is space for eight of them");
    assert_eq!(clean(None, Some(1000), Some(10), 2500), None);
    let mut large = known.clone();
    large[1].size = (1 << 30) + 8 * known[3].size;
    let by_age = Retention { bytes: None, age: Some(Duration::from_millis(1000)) };
    let (first, latest) = (Some(Offset(10)), Offset(40));
    let cleaned = by_age.clean(lane.snapshots(), &log, &large, first, latest, 2500).unwrap();
    assert_eq!(cleaned, Some(id(20)), "more than a gigabyte");
    let nothing = Retention { bytes: Some(0), age: None };
    large[1].size = 7 * known[3].size;
    let cleaned = nothing.clean(lane.snapshots(), &log, &large, first, latest, 0).unwrap();
    assert_eq!(cleaned, Some(id(30)), "more than eight times the latest");
    // The first is 1500 ms old, the second 500 ms.
    assert_eq!(clean(None, Some(1000), None, 2500), Some(id(20)));
    assert_eq!(clean(None, Some(1500), None, 2500), None);
    assert_eq!(clean(Some(total - 1), Some(400), None, 2500), Some(id(30)), "both");
    // One that does not read goes, for it would stay for ever.
    assert!(fs.damage(&log_dir().join(checkpoint::file_name(id(10))), 70, 3));
    assert_eq!(clean(None, Some(1500), None, 2500), Some(id(20)));
    let only = &known[..1];
    let all = Retention { bytes: Some(0), age: Some(Duration::ZERO) };
    assert_eq!(all.clean(lane.snapshots(), &log, only, None, latest, i64::MAX).unwrap(), None);
    let before = all.clean(lane.snapshots(), &log, &known, None, Offset(30), i64::MAX).unwrap();
    assert_eq!(before, Some(id(30)), "it does not begin later, whatever the limits");
}
