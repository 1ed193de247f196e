//! Power cuts before every single operation of freezing, installing and cleaning, and of the start after them.
//!
//! After each one: a file with the name of a snapshot is whole, the log has no hole, and is the one before or the one
//! after; what was reported is there, and the next node goes on from it.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::thread;

use quorate_wire::batch::BatchHeader;

use super::*;
use crate::RealFs;
use crate::mem_fs::OperationKind;

/// So many ways in which a disk may be left by one power cut.
const WAYS: u64 = 6;

/// How far a node has come before the power went.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Done {
    Nothing,
    Frozen,
    /// The write is durable that the snapshot was for.
    Written,
    /// And what was appended after it.
    Appended,
}

/// What is cut short at every operation.
struct Scene<'a> {
    /// The log before.
    log: &'a [EncodedBatch],
    snapshot: OffsetAndEpoch,
    /// Installs the snapshot, or else moves the log start to it.
    installs: bool,
    /// What is appended in the end.
    more: Vec<EncodedBatch>,
}

impl Scene<'_> {
    fn set_up(&self) -> (MemFs, Store<MemFs>) {
        let fs = formatted();
        checkpoint::write(&fs, &log_dir(), checkpoint::BOOTSTRAP, &content(id(0, 0), 1)).unwrap();
        let mut store = open_mem(&fs).unwrap().store;
        // One by one: the last segment gets room ahead.
        run(&mut store, 1, [election(9)]).unwrap();
        for (n, write) in appends(self.log).enumerate() {
            run(&mut store, 1, [write]).unwrap();
            // So that leader-epoch-checkpoint has an epoch.
            if n == 0 {
                store.committer().tidy().unwrap();
            }
        }
        if self.log.len() > 2 {
            freeze(&fs, id(10, 1)).unwrap();
        }
        (fs, store)
    }

    fn play(
        &self,
        fs: &MemFs,
        store: &mut Store<MemFs>,
        done: &mut Done,
    ) -> Result<(), StorageError> {
        let (id, bytes) = (self.snapshot, content(self.snapshot, 5).concat());
        if self.installs {
            let mut receiver = snapshots(fs).receive(id, bytes.len() as u64)?;
            for (n, slice) in bytes.chunks(150).enumerate() {
                receiver.append(n as u64 * 150, slice)?;
            }
            receiver.verify()?.freeze()?;
        } else {
            freeze(fs, id)?;
        }
        *done = Done::Frozen;
        let write = match self.installs {
            true => StoreWrite::Install { id },
            false => StoreWrite::MoveStart { to: id },
        };
        run(store, 1, [write])?;
        *done = Done::Written;
        run(store, 2, appends(&self.more))?;
        store.committer().tidy()?;
        *done = Done::Appended;
        Ok(())
    }

    /// Checks what was left, and goes on from there.
    fn check(&self, fs: &MemFs, done: Done, what: &str) {
        for name in fs.list(&log_dir()).unwrap() {
            if let Some(id) = checkpoint::parse_file_name(&name) {
                let file = snapshots(fs).open(id).unwrap().unwrap();
                file.check(&mut |_| ()).unwrap_or_else(|error| panic!("{what}: {error}"));
            }
        }
        // Kafka believes this file: once a segment of a log that is replaced is gone, it has none of that log's epochs.
        let old = self.log.iter().map(|batch| &batch.bytes);
        let found = crate::read_log(fs, &log_dir()).into_iter().flatten().map_while(Result::ok);
        if self.installs && found.map(|found| found.batch.bytes().clone()).ne(old.cloned()) {
            let epochs = crate::epoch_checkpoint::read(fs, &log_dir()).unwrap().unwrap();
            assert!(epochs.iter().all(|(_, at)| *at >= self.snapshot.offset), "{what}: {epochs:?}");
        }
        if !self.installs {
            // Recovery drops a gap below the snapshot, so look at the files first, as Kafka would.
            let found = crate::read_log(fs, &log_dir()).unwrap().map_while(Result::ok);
            let ranges = found.map(|found| (found.batch.base().0, found.batch.end().0));
            let run = ranges.reduce(|run, next| if next.0 == run.1 { next } else { run });
            assert!(
                run.unwrap().0 >= self.log.last().unwrap().base.0,
                "{what}: a gap after {run:?}"
            );
        }
        let opened = open_mem(fs).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(opened.store.repair(), None, "{what}: a crash is not damage");
        let (start, end) = (opened.log_start, opened.log_end);
        let has = opened.snapshots.iter().any(|kept| kept.id == self.snapshot);
        assert!(has || done < Done::Frozen, "{what}: the snapshot is lost");
        let left = batches(fs, Path::new(DIR));
        if self.installs {
            if has {
                assert_eq!(start, self.snapshot.offset, "{what}");
                assert!(bytes(&self.more).starts_with(&left), "{what}");
                assert_eq!(opened.snapshots.len(), 1, "{what}");
                assert_eq!(opened.snapshot_control, [level(1)]);
                assert_eq!(opened.bootstrap, None);
            } else {
                assert_eq!((start, left.as_slice()), (Offset(0), &bytes(self.log)[..]), "{what}");
            }
        } else {
            let whole = [bytes(self.log), bytes(&self.more)].concat();
            let below = self.log.iter().take_while(|batch| batch.base < start).count();
            assert!(whole[below..].starts_with(&left), "{what}");
            assert!(below + left.len() >= self.log.len(), "{what}: the end is lost");
            assert!(start <= self.snapshot.offset, "{what}");
            let first = self.log.iter().rfind(|batch| batch.base <= self.snapshot.offset).unwrap();
            assert!(done < Done::Written || start == first.base, "{what}: {start}");
            let losses = opened.notes.iter().filter(|note| note.bytes_lost > 0).count();
            // Of a batch that nobody was told of, a part may be there.
            assert!(losses == 0 || done == Done::Written, "{what}: {:?}", opened.notes);
            let older = opened.snapshots.iter().filter(|kept| kept.id != self.snapshot);
            assert!(older.clone().all(|kept| kept.id == id(10, 1) && start.0 <= 10), "{what}");
        }
        if done == Done::Appended {
            let last = self.more.last().unwrap();
            assert_eq!((left.last(), end), (Some(&last.bytes), last.end), "{what}");
        }
        self.go_on(fs, opened, what);
    }

    fn go_on(&self, fs: &MemFs, opened: Opened<MemFs>, what: &str) {
        let Opened { log_start, log_end, snapshots, mut store, .. } = opened;
        let writes = [election(20), append(opening(log_end.0, 20))];
        run(&mut store, 1, writes).unwrap();
        store.close().unwrap();
        let fs = fs.crash(1);
        let found = verified(&fs);
        assert_eq!(found.damage, [], "{what}");
        let again = open_mem(&fs).unwrap();
        assert_eq!(again.notes, [], "{what}");
        assert_eq!((again.log_start, again.log_end), (log_start, log_end.plus(1)), "{what}");
        assert_eq!(again.snapshots, snapshots, "{what}");
    }
}

/// Cuts the power before each operation. Returns the operations.
fn cut_everywhere(scene: &Scene<'_>) -> Vec<OperationKind> {
    let (fs, mut store) = scene.set_up();
    let before = fs.operations();
    fs.start_record();
    let mut done = Done::Nothing;
    scene.play(&fs, &mut store, &mut done).unwrap();
    assert_eq!(done, Done::Appended);
    let record: Vec<OperationKind> = fs.record().iter().map(|operation| operation.kind).collect();
    assert_eq!(record.len(), fs.operations() - before);
    let mut cuts = 0;
    let mut reached = BTreeSet::new();
    for n in 0..=record.len() {
        let (fs, mut store) = scene.set_up();
        fs.fail_at(n, Fault::Forever(ErrorKind::Other));
        let mut done = Done::Nothing;
        let result = scene.play(&fs, &mut store, &mut done);
        drop(store);
        assert_eq!(result.is_ok(), n == record.len(), "operation {n} did not matter");
        cuts += usize::from(result.is_err());
        reached.insert(done);
        for seed in 0..WAYS {
            let what = format!("cut at {n} of {record:?}, after {done:?}, seed {seed}");
            scene.check(&fs.crash(seed * 1000 + n as u64), done, &what);
        }
        // A process that is killed leaves all of it in the cache, where the next one finds it; from then on it stays.
        let fs = fs.kill();
        let found = open_mem(&fs).unwrap();
        let log = batches(&fs, Path::new(DIR));
        for seed in 0..3 {
            let fs = fs.crash(seed);
            let again = open_mem(&fs).unwrap();
            assert_eq!(
                (again.log_start, again.snapshots),
                (found.log_start, found.snapshots.clone())
            );
            assert_eq!(batches(&fs, Path::new(DIR)), log);
        }
    }
    assert_eq!(cuts, record.len(), "each operation was the last once");
    let what = if scene.installs { "install" } else { "clean" };
    println!(
        "freeze, {what} {}, append: {} operations, {cuts} cuts in {WAYS} ways, {} starts checked",
        scene.snapshot,
        record.len(),
        (record.len() + 1) * (usize::try_from(WAYS).unwrap() + 4)
    );
    assert_eq!(reached.len(), 4, "{reached:?}");
    record
}

fn more(from: OffsetAndEpoch, epoch: i32) -> Vec<EncodedBatch> {
    let at = from.offset.0;
    vec![opening(at, epoch), data(at + 1, epoch, 2, 60), data(at + 3, epoch, 1, 200)]
}

/// A log that has diverged and continues beyond the snapshot. A segment begins at the snapshot's end.
fn diverged_log() -> (Vec<EncodedBatch>, OffsetAndEpoch) {
    (in_tens(&[(1, 0), (2, 30)], 80), id(40, 3))
}

/// The logs that a snapshot may replace.
fn logs_to_replace() -> Vec<(Vec<EncodedBatch>, OffsetAndEpoch)> {
    vec![
        // Behind.
        (in_tens(&[(1, 0), (2, 30)], 60), id(90, 3)),
        (in_tens(&[(1, 0), (2, 30)], 60), id(61, 2)),
        diverged_log(),
        // It ends with an epoch of its own that nobody else has.
        (in_tens(&[(1, 0), (6, 30)], 34), id(90, 3)),
        // Room ahead, and nothing at all.
        (
            [vec![opening(0, 1)], (1..25).map(|base| data(base, 1, 1, 5)).collect()].concat(),
            id(30, 1),
        ),
        (vec![opening(0, 1)], id(40, 1)),
        (vec![], id(40, 1)),
    ]
}

#[test]
fn an_install_is_done_or_not_begun() {
    let (log, snapshot) = diverged_log();
    cut_everywhere(&Scene { log: &log, snapshot, installs: true, more: more(snapshot, 8) });
}

#[test]
#[ignore = "slow; the gate runs it"]
fn an_install_is_done_or_not_begun_in_full() {
    let mut operations = Vec::new();
    for (log, snapshot) in logs_to_replace() {
        let scene = Scene { log: &log, snapshot, installs: true, more: more(snapshot, 8) };
        operations.extend(cut_everywhere(&scene));
    }
    let count = |kind| operations.iter().filter(|it| **it == kind).count();
    assert!(operations.len() > 200, "{}", operations.len());
    assert!(count(OperationKind::SyncDir) > 40 && count(OperationKind::Remove) > 60);
}

fn cut_cleaning(starts: &[OffsetAndEpoch]) {
    let log = in_tens(&[(1, 0), (2, 30), (3, 45)], 80);
    for &to in starts {
        let more = vec![data(80, 3, 2, 60), data(82, 3, 1, 200)];
        let scene = Scene { log: &log, snapshot: to, installs: false, more };
        let operations = cut_everywhere(&scene);
        let removed = operations.iter().filter(|it| **it == OperationKind::Remove).count();
        assert!(removed >= 4 || to.offset.0 == 1, "{to}: {operations:?}");
    }
}

#[test]
fn cleaning_leaves_no_hole() {
    cut_cleaning(&[id(45, 2)]);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn cleaning_leaves_no_hole_in_full() {
    cut_cleaning(&[id(30, 1), id(40, 2), id(45, 2), id(80, 3), id(1, 1)]);
}

/// A start that does an install again is cut short itself, at every operation.
fn cut_repeated_install(logs: Vec<(Vec<EncodedBatch>, OffsetAndEpoch)>) {
    for (log, snapshot) in logs {
        let scene = Scene { log: &log, snapshot, installs: true, more: Vec::new() };
        let set_up = || {
            let (fs, store) = scene.set_up();
            freeze(&fs, snapshot).unwrap();
            drop(store);
            fs.crash(4)
        };
        for n in 0.. {
            let fs = set_up();
            fs.fail_at(n, Fault::Forever(ErrorKind::Other));
            let is_done = open_mem(&fs).is_ok();
            for seed in 0..WAYS {
                let what = format!("start cut at {n}, seed {seed}");
                scene.check(&fs.crash(seed * 1000 + n as u64), Done::Frozen, &what);
            }
            if is_done {
                assert!(n > 20, "a start has more operations than {n}");
                break;
            }
        }
    }
}

#[test]
fn a_power_cut_while_an_install_is_done_again() {
    cut_repeated_install(vec![diverged_log()]);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_power_cut_while_an_install_is_done_again_in_full() {
    cut_repeated_install(logs_to_replace());
}

/// As if the order of operations were another: the checks above do see it.
#[test]
fn nothing_is_installed_or_cleaned_without_the_snapshot() {
    let log = in_tens(&[(1, 0)], 60);
    for write in [StoreWrite::Install { id: id(90, 2) }, StoreWrite::MoveStart { to: id(40, 1) }] {
        let (fs, mut store) = with_log(9, &log);
        fs.start_record();
        let error = run(&mut store, 70, [write]).unwrap_err().to_string();
        assert!(error.contains(".checkpoint"), "{error}");
        assert!(fs.record().iter().all(|done| done.kind == OperationKind::Open));
        // And the store is closed for good.
        assert_eq!(run(&mut store, 71, [election(10)]).unwrap_err().to_string(), error);
    }
}

#[test]
fn epochs_and_indexes_follow_the_start() {
    let log = in_tens(&[(1, 0), (2, 30), (3, 45)], 80);
    let (fs, mut store) = with_log(9, &log);
    for to in [id(20, 1), id(46, 3)] {
        freeze(&fs, to).unwrap();
        run(&mut store, 90, [StoreWrite::MoveStart { to }]).unwrap();
    }
    // A truncation above the start finds its way, and one to it.
    run(&mut store, 91, [StoreWrite::Truncate { to: Offset(60) }]).unwrap();
    let reader = store.reader();
    assert_eq!(reader.read(Offset(10), Offset(60), 10).unwrap(), Vec::<Bytes>::new());
    assert_eq!(reader.read(Offset(46), Offset(60), 10).unwrap().len(), 1);
    store.committer().tidy().unwrap();
    let file = |name: &str| fs.content(&log_file(name));
    assert_eq!(file("leader-epoch-checkpoint").unwrap(), b"0\n1\n3 46\n");
    assert_eq!(file("00000000000000000045.log"), None);
    store.close().unwrap();
    let opened = open_mem(&fs).unwrap();
    assert_eq!((opened.log_start, opened.notes.as_slice()), (Offset(46), &[][..]));
    assert_eq!(opened.epochs, [(Epoch(3), Offset(46))]);
    drop(opened);

    let mut store = open_mem(&fs).unwrap().store;
    freeze(&fs, id(100, 5)).unwrap();
    run(&mut store, 1, [StoreWrite::Install { id: id(100, 5) }]).unwrap();
    assert_eq!(file("leader-epoch-checkpoint").unwrap(), b"0\n0\n");
    run(&mut store, 2, [append(data(100, 5, 1, 9)), StoreWrite::Truncate { to: Offset(100) }])
        .unwrap();
    run(&mut store, 4, [append(data(100, 5, 2, 9))]).unwrap();
    store.close().unwrap();
    assert_eq!(file("leader-epoch-checkpoint").unwrap(), b"0\n1\n5 100\n");
    let opened = open_mem(&fs).unwrap();
    assert_eq!((opened.log_start, opened.log_end), (Offset(100), Offset(102)));
    assert_eq!(opened.notes, []);
}

/// Readers beside installs and cleaning get whole batches of the log before or the one after, and snapshots whole.
#[test]
fn readers_beside_an_install_and_a_clean_are_never_misled() {
    let dir = formatted_on_disk();
    let mut store = open(&RealFs, dir.path()).unwrap().store;
    let all = Snapshots::new(RealFs, dir.path().join(LOG_DIR));
    let freeze = |id: OffsetAndEpoch| {
        let mut writer = all.create(id).unwrap();
        content(id, 2000).iter().for_each(|batch| writer.append(batch).unwrap());
        writer.freeze().unwrap()
    };
    run(&mut store, 1, [election(9000), append(opening(0, 1))]).unwrap();
    let (stop, stopped) = mpsc::channel::<()>();
    let (reader, files) = (store.reader(), all.clone());
    let read = thread::spawn(move || {
        let (mut reads, mut checks) = (0, 0);
        let mut last_epoch = 0;
        while stopped.try_recv().is_err() {
            for at in (0..2000).step_by(10).map(Offset) {
                for bytes in reader.read(at, Offset(i64::MAX), 3000).unwrap() {
                    let header = BatchHeader::parse(&bytes).unwrap();
                    // Each log has an epoch of its own, and what was replaced does not come back.
                    assert!(header.partition_leader_epoch >= last_epoch);
                    assert!(header.end_offset() > at.0);
                    last_epoch = header.partition_leader_epoch;
                    reads += 1;
                }
            }
            for kept in files.list().unwrap().snapshots {
                // It may be gone by now, or go while it is read.
                let Some(file) = files.open(kept.id).unwrap() else { continue };
                assert_eq!(file.check(&mut |_| ()).unwrap().snapshot, kept);
                checks += 1;
            }
        }
        (reads, checks)
    });
    for epoch in 2..30 {
        let start = i64::from(epoch) * 10;
        freeze(id(start, epoch));
        let log = in_tens(&[(epoch, start)], start + 100);
        let install = StoreWrite::Install { id: id(start, epoch) };
        run(&mut store, 1, std::iter::once(install).chain(appends(&log))).unwrap();
        for to in [start + 20, start + 50] {
            freeze(id(to, epoch));
            run(&mut store, 1, [StoreWrite::MoveStart { to: id(to, epoch) }]).unwrap();
        }
    }
    stop.send(()).unwrap();
    let (reads, checks) = read.join().unwrap();
    assert!(reads > 0 && checks > 0, "{reads} {checks}");
}
