//! Room ahead of many appends: when there is some, who gives it back, and what a crash makes of it.

use super::*;
use crate::mem_fs::OperationKind;
use crate::verify::{AtStart, verify};

const ROOM: u64 = 4096;
/// A batch of one record, made at this time.
fn at(base: i64, time: i64) -> EncodedBatch {
    EncodedBatch { max_timestamp: time, ..data(base, 1, 1, 30) }
}

/// Opens a new disk, begins an epoch and appends one batch at a time up to this log end.
fn appended(segment_bytes: u64, end: i64) -> (MemFs, Store<MemFs>) {
    let fs = formatted();
    let limits = RollLimits { segment_bytes, preallocate_bytes: ROOM, ..RollLimits::default() };
    let mut store = open_with(&fs, limits);
    run(&mut store, 1, [election(1), append(opening(0, 1))]).unwrap();
    for base in 1..end {
        run(&mut store, 10, [append(at(base, 1000 + base))]).unwrap();
    }
    (fs, store)
}

/// Appends until room is made. Returns the log end too.
fn busy(segment_bytes: u64) -> (MemFs, Store<MemFs>, i64) {
    let (fs, store) = appended(segment_bytes, 21);
    (fs, store, 21)
}

#[track_caller]
fn assert_no_room(fs: &MemFs) {
    let (len, used) = lengths(fs);
    assert_eq!(len, used);
}

/// How long the first segment is, and how much of it is batches.
fn lengths(fs: &MemFs) -> (u64, u64) {
    let content = fs.content(&log_file(FIRST_SEGMENT)).unwrap();
    // Each batch ends with its record's count of headers, 0.
    let used = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 2);
    (content.len() as u64, used as u64)
}

#[test]
fn many_appends_get_room_and_few_do_not() {
    let (fs, mut store, end) = busy(1 << 20);
    let (len, used) = lengths(&fs);
    assert!(len > used && len <= used + ROOM, "{len} {used}");
    fs.start_record();
    run(&mut store, 40, [append(at(end, 1100))]).unwrap();
    let on_log =
        fs.record().into_iter().filter(|operation| operation.path.ends_with(FIRST_SEGMENT));
    let kinds: Vec<_> = on_log.map(|operation| operation.kind).collect();
    assert_eq!(kinds, [OperationKind::Write, OperationKind::SyncData], "the file is long enough");

    // Two a second: one more second may pass before that shows.
    for n in 1..=6 {
        run(&mut store, 50, [append(at(end + n, 2000 + n * 500))]).unwrap();
    }
    assert_no_room(&fs);
}

#[test]
fn room_is_given_back_in_quiet_at_a_roll_at_a_cut_and_at_the_end() {
    let (fs, mut store, end) = busy(1 << 20);
    store.committer().tidy().unwrap();
    assert!(!store.committer().is_untidy());
    run(&mut store, 50, [append(at(end, 1100))]).unwrap();
    assert!(store.committer().is_untidy(), "for its room alone");
    store.committer().tidy().unwrap();
    assert_no_room(&fs);
    assert!(!store.committer().is_untidy());

    let (fs, mut store, end) = busy(3000);
    assert_eq!(lengths(&fs).0, 3000, "no room beyond what a segment takes");
    for base in end..end + 20 {
        run(&mut store, 50, [append(at(base, 1000 + base))]).unwrap();
    }
    let (len, used) = lengths(&fs);
    assert!(len == used && len < 3000);

    let (fs, mut store, end) = busy(1 << 20);
    for to in [Offset(end), Offset(10)] {
        run(&mut store, 50, [StoreWrite::Truncate { to }]).unwrap();
        let (len, used) = lengths(&fs);
        assert_eq!(len, used);
        run(&mut store, 60, [append(at(to.0, 1500))]).unwrap();
        assert!(lengths(&fs).0 > len);
    }

    let (fs, store, _) = busy(1 << 20);
    store.close().unwrap();
    for seed in 0..10 {
        let fs = fs.crash(seed);
        assert_no_room(&fs);
        assert_eq!(open_mem(&fs).unwrap().notes, []);
    }
}

#[test]
fn a_start_after_a_crash_takes_room_for_no_damage_and_a_torn_batch_for_as_long_as_it_was() {
    let (fs, mut store, end) = busy(1 << 20);
    let before = batches(&fs, Path::new(DIR));
    let used = lengths(&fs).1;
    let looked = verified(&fs);
    assert_eq!(looked.damage, []);
    assert!(
        looked.remarks.iter().any(|remark| remark.contains("preallocated space")),
        "{looked:?}"
    );

    // Half of it reaches the disk, in front of the room.
    fs.fail_at(0, Fault::Once(ErrorKind::StorageFull));
    let torn = EncodedBatch { max_timestamp: 1100, ..data(end, 1, 1, 300) };
    let half = torn.bytes.len() as u64 / 2;
    run(&mut store, 50, [append(torn)]).unwrap_err();
    drop(store);
    let [damage] = &verified(&fs).damage[..] else { panic!("one torn batch") };
    let AtStart::Cuts(loss) = &damage.at_start else { panic!("{damage:?}") };
    assert_eq!(loss.bytes, half);
    for fs in [fs.kill(), fs.crash(4)] {
        let opened = open_mem(&fs).unwrap();
        assert_eq!(batches(&fs, Path::new(DIR)), before);
        assert!(opened.notes[0].bytes_lost <= half, "{:?}", opened.notes);
        assert_eq!(lengths(&fs), (used, used));
    }
}

#[test]
fn zeros_behind_a_log_that_was_closed_are_damage() {
    let (fs, store, end) = busy(1 << 20);
    store.close().unwrap();
    let mut content = fs.content(&log_file(FIRST_SEGMENT)).unwrap();
    let used = content.len() as u64;
    content.extend([0; 100]);
    fs.install(&log_file(FIRST_SEGMENT), &content);
    let [damage] = &verified(&fs).damage[..] else { panic!("zeros") };
    assert_eq!((damage.position, damage.offset), (Some(used), Some(Offset(end))));
    assert_eq!(verify(&fs, &log_dir(), &mut |_| ()).unwrap().damage.len(), 1);
    let opened = open_mem(&fs).unwrap();
    assert_eq!(opened.log_end, Offset(end));
    assert_eq!((opened.notes.len(), opened.notes[0].bytes_lost), (1, 0));
}

#[test]
fn a_disk_without_room_ahead_still_takes_what_fits() {
    let (fs, mut store) = appended(1 << 20, 15);
    fs.start_record();
    fs.fail_at(0, Fault::Once(ErrorKind::StorageFull));
    for base in 15..=30 {
        run(&mut store, 40, [append(at(base, 1000 + base))]).unwrap();
    }
    let asked = fs.record().iter().filter(|op| op.kind == OperationKind::Allocate).count();
    assert_eq!(asked, 1, "and it is not asked again");
    assert_no_room(&fs);
    assert_eq!(batches(&fs, Path::new(DIR)).len(), 31);

    // Any other error is one of the disk, and final.
    let (fs, mut store) = appended(1 << 20, 15);
    fs.fail_at(0, Fault::Once(ErrorKind::Other));
    run(&mut store, 40, [append(at(15, 1015))]).unwrap_err();
}

#[test]
fn an_append_writes_zeros_ahead_unless_it_is_small() {
    for (size, is_filled) in [(30, false), (1500, true)] {
        let (fs, mut store, end) = busy(1 << 20);
        let file = log_file(FIRST_SEGMENT);
        let marker = usize::try_from(lengths(&fs).1).unwrap() + 2000;
        assert!(fs.damage(&file, marker, 0));
        run(&mut store, 50, [append(data(end, 1, 1, size))]).unwrap();
        assert_eq!(fs.content(&file).unwrap()[marker] == 0, is_filled, "{size}");
    }
}

#[test]
fn zeros_that_are_written_ahead_never_replace_a_batch() {
    // The segment rolls after every few appends.
    let (fs, mut store, _) = busy(10_000);
    let mut log = batches(&fs, Path::new(DIR));
    for step in 0..30 {
        if step % 7 == 6 {
            log.truncate(log.len() - 2);
            run(&mut store, 50, [StoreWrite::Truncate { to: Offset(log.len() as i64) }]).unwrap();
        }
        let batch = data(log.len() as i64, 1, 1, 1500);
        log.push(batch.bytes.clone());
        run(&mut store, 50, [append(batch)]).unwrap();
        let crashed = fs.crash(step);
        assert!(open_mem(&crashed).unwrap().store.repair().is_none());
        assert_eq!(batches(&crashed, Path::new(DIR)), log);
    }
    store.close().unwrap();
}

#[test]
fn a_power_cut_during_a_write_with_zeros_loses_at_most_its_batch() {
    let (fs, mut store, end) = busy(1 << 20);
    let (synced, batch) = (batches(&fs, Path::new(DIR)), data(end, 1, 1, 1500));
    let written = [&synced[..], std::slice::from_ref(&batch.bytes)].concat();
    fs.start_record();
    fs.fail_at(1, Fault::Once(ErrorKind::Other));
    run(&mut store, 50, [append(batch)]).unwrap_err();
    assert_eq!(fs.record()[0].kind, OperationKind::Write);
    for seed in 0..50 {
        let crashed = fs.crash(seed);
        assert!(open_mem(&crashed).unwrap().store.repair().is_none(), "{seed}");
        let kept = batches(&crashed, Path::new(DIR));
        assert!(kept == synced || kept == written, "{seed}");
    }
}

#[test]
fn zeros_end_a_segment_and_no_other_file() {
    let fs = formatted();
    let content = [&opening(0, 1).bytes[..], &[0; 100]].concat();
    for (name, is_sound) in [("a.log", true), ("a.checkpoint", false)] {
        fs.install(&log_file(name), &content);
        let mut file = crate::BatchFile::open(&fs, &log_file(name), 0).unwrap();
        assert!(file.next_batch().unwrap().is_some());
        assert_eq!(file.next_batch().is_ok(), is_sound, "{name}");
    }
}

#[test]
fn no_room_is_kept_from_a_busy_time_long_ago_or_when_clocks_go_back() {
    let (fs, mut store, end) = busy(1 << 20);
    store.committer().tidy().unwrap();
    run(&mut store, 50, [append(at(end, 10_000_000))]).unwrap();
    assert_no_room(&fs);

    let (fs, mut store, end) = busy(1 << 20);
    for n in 1..=3 {
        run(&mut store, 50, [append(at(end + n - 1, 1000 - n * 300))]).unwrap();
    }
    assert_no_room(&fs);
}

#[test]
fn room_that_was_given_back_in_quiet_does_not_come_back_after_the_end() {
    let (fs, mut store, _) = busy(1 << 20);
    store.committer().tidy().unwrap();
    store.close().unwrap();
    for seed in 0..40 {
        assert_eq!(verified(&fs.crash(seed)).damage, [], "seed {seed}");
    }
}

#[test]
fn zeros_in_front_of_a_later_segment_lose_nothing_and_are_said_to() {
    let (fs, store, _) = busy(600);
    store.close().unwrap();
    let fs = edited(&fs, &log_file(FIRST_SEGMENT), |content| content.extend([0; 100]));
    let looked = verified(&fs);
    let [damage] = &looked.damage[..] else { panic!("{looked:?}") };
    let AtStart::Cuts(loss) = &damage.at_start else { panic!("{damage:?}") };
    assert!(crate::read_log(&fs, &log_dir()).unwrap().any(|found| found.is_err()));
    let opened = open_mem(&fs).unwrap();
    assert_eq!((loss.end, loss.bytes), (opened.log_end, 0));
    assert_eq!(looked.log_end, opened.log_end);
}

#[test]
fn room_of_a_segment_that_goes_is_not_lost() {
    let (fs, _) = appended(3000, 41);
    assert!(fs.damage(&log_file(FIRST_SEGMENT), 150, 0));
    let [damage] = &verified(&fs).damage[..] else { panic!("one flipped bit") };
    let AtStart::Cuts(loss) = &damage.at_start else { panic!("{damage:?}") };
    let opened = open_mem(&fs.kill()).unwrap();
    assert_eq!(loss.bytes, opened.notes.iter().map(|note| note.bytes_lost).sum::<u64>());
}

#[test]
fn of_a_log_directory_alone_nobody_knows_whether_it_was_closed() {
    let (fs, _store, _) = busy(1 << 20);
    let looked = verify(&fs, &log_dir(), &mut |_| ()).unwrap();
    assert_eq!(looked.damage, []);
    let alone = MemFs::new([Path::new("/copy").join(crate::LOG_DIR)]);
    let copy = Path::new("/copy").join(crate::LOG_DIR);
    alone.install(&copy.join(FIRST_SEGMENT), &fs.content(&log_file(FIRST_SEGMENT)).unwrap());
    let looked = verify(&alone, &copy, &mut |_| ()).unwrap();
    assert!(looked.damage.iter().all(|damage| !damage.path.ends_with(FIRST_SEGMENT)), "{looked:?}");
}
