//! What a start makes of snapshots and a log beside each other. A look over the directory says the same.

use quorate_wire::control::{VotersRecord, VotersRecordVoter};

use super::interrupted::Interrupted;
use super::*;
use crate::verify::{AtStart, verify};

/// The same, without the segments below this offset.
fn from(fs: &MemFs, start: i64) -> MemFs {
    let fs = fs.kill();
    for name in fs.list(&log_dir()).unwrap() {
        let base = name.get(..20).and_then(|digits| digits.parse::<i64>().ok());
        if base.is_some_and(|base| base < start) {
            fs.remove(&log_file(&name)).unwrap();
        }
    }
    fs
}

fn with_snapshots(fs: MemFs, ids: &[OffsetAndEpoch]) -> MemFs {
    for id in ids {
        freeze(&fs, *id).unwrap();
    }
    fs
}

/// Looks the directory over, then opens it: both must come to the same.
fn start(fs: &MemFs) -> Result<Opened<MemFs>, StorageError> {
    let before: Vec<_> = names(fs);
    let found = verified(fs);
    assert_eq!(names(fs), before, "to look changes nothing");
    let refuses = found.damage.iter().any(|damage| damage.at_start == AtStart::Refuses);
    let opened = open_mem(fs);
    match &opened {
        Ok(opened) => {
            assert!(!refuses, "it opens, but: {found:?}");
            assert_eq!((found.log_start, found.log_end), (opened.log_start, opened.log_end));
            for damage in &found.damage {
                let AtStart::Cuts(loss) = damage.at_start else { continue };
                assert_eq!(loss.end, opened.log_end, "{damage:?}");
            }
            let ids: Vec<OffsetAndEpoch> = opened.snapshots.iter().map(|kept| kept.id).collect();
            let listed = super::snapshots(fs).list().unwrap().snapshots;
            assert_eq!(opened.snapshots, listed, "no other is left");
            assert!(ids.iter().all(|id| id.offset >= opened.log_start), "{ids:?}");
            assert!(ids.iter().all(|id| id.offset <= opened.log_end), "{ids:?}");
            let aside = found.damage.iter().filter(|it| it.at_start == AtStart::SetsAside);
            let aside = aside.filter(|it| it.path.extension().unwrap() == "checkpoint").count();
            let is_snapshot = |name: &&String| name.ends_with(".damaged") && !name.contains(".log");
            let damaged = |names: &[String]| names.iter().filter(is_snapshot).count();
            assert_eq!(damaged(&names(fs)), damaged(&before) + aside);
        }
        Err(error) => {
            assert!(refuses, "{error}, but: {found:?}");
            assert_eq!(names(fs), before, "a directory that is refused is left alone");
        }
    }
    opened
}

fn names(fs: &MemFs) -> Vec<String> {
    let mut names = fs.list(&log_dir()).unwrap();
    names.retain(|name| name != "partition.metadata");
    names
}

/// Opens, appends, and finds it in order the next time. Gives log start and end of the first time.
fn goes_on(fs: &MemFs, opened: Opened<MemFs>) -> (i64, i64) {
    let (log_start, end) = (opened.log_start, opened.log_end.0);
    let (snapshots, mut store) = (opened.snapshots, opened.store);
    let writes = [election(20), append(opening(end, 20)), append(data(end + 1, 20, 2, 9))];
    run(&mut store, 1, writes).unwrap();
    store.close().unwrap();
    let again = start(&fs.crash(0)).unwrap();
    assert_eq!(again.notes, []);
    assert_eq!((again.log_start, again.log_end.0), (log_start, end + 3));
    assert_eq!(again.snapshots, snapshots);
    (log_start.0, end)
}

// KAFKA-14240, and the layouts that Kafka opens.
#[test]
fn a_log_that_begins_above_0_needs_a_snapshot() {
    let log = untracked(closed(9, &in_tens(&[(1, 0), (2, 30)], 60)));
    // The first segment, the snapshots, and where the log begins and ends then.
    type Case<'a> = (i64, &'a [OffsetAndEpoch], Option<(i64, i64)>);
    let cases: [Case<'_>; 9] = [
        (50, &[], None),
        (50, &[id(40, 2)], None),
        (50, &[id(50, 2)], Some((50, 60))),
        (50, &[id(40, 2), id(60, 2)], Some((50, 60))),
        (40, &[id(30, 1), id(50, 2), id(60, 2)], Some((40, 60))),
        (50, &[id(70, 2)], Some((70, 70))),
        (50, &[id(50, 2), id(70, 3)], Some((70, 70))),
        (0, &[id(9, 3)], Some((9, 9))),
        (99, &[id(9, 3)], Some((9, 9))),
    ];
    for (first, ids, expected) in cases {
        let fs = with_snapshots(from(&log, first), ids);
        let what = format!("from {first} with {ids:?}");
        match (start(&fs), expected) {
            (Ok(opened), Some(expected)) => assert_eq!(goes_on(&fs, opened), expected, "{what}"),
            (Err(error), None) => {
                let path = log_file(&format!("{first:020}.log"));
                assert!(
                    matches!(&error, StorageError::MissingSnapshot { path: it, start }
                        if *it == path && *start == first),
                    "{what}: {error}"
                );
                let text = error.to_string();
                assert!(text.contains("copy a snapshot of offset 50 or above"), "{text}");
            }
            (found, _) => panic!("{what}: {found:?}"),
        }
    }
}

#[test]
fn what_is_below_the_log_start_goes() {
    let log = closed(9, &in_tens(&[(1, 0)], 60));
    let fs = with_snapshots(from(&log, 40), &[id(10, 1), id(39, 1), id(40, 1), id(50, 1)]);
    checkpoint::write(&fs, &log_dir(), checkpoint::BOOTSTRAP, &content(id(0, 0), 1)).unwrap();
    let opened = start(&fs).unwrap();
    let ids: Vec<OffsetAndEpoch> = opened.snapshots.iter().map(|kept| kept.id).collect();
    assert_eq!((ids, opened.bootstrap), (vec![id(40, 1), id(50, 1)], None));
    assert_eq!(opened.snapshot_control, [level(1)]);
    assert_eq!(fs.content(&snapshot_file(checkpoint::BOOTSTRAP)), None);
    assert_eq!((opened.epochs, opened.notes), (vec![(Epoch(1), Offset(40))], vec![]));
}

#[test]
fn the_log_counts_from_the_snapshot_on() {
    let mut log = in_tens(&[(1, 0)], 20);
    for base in [20, 22] {
        let bytes = quorate_wire::batch::encode_control(base, 1, 0, &[level(0), level(1)]).unwrap();
        log.push(super::encoded(base, 2, 1, bytes));
    }
    let fs = with_snapshots(closed(9, &log), &[id(20, 1)]);
    let offsets = |fs: &MemFs| -> Vec<i64> {
        start(fs).unwrap().control.iter().map(|(offset, _)| offset.0).collect()
    };
    assert_eq!(offsets(&fs), [20, 21, 22, 23]);
    assert_eq!(offsets(&with_snapshots(fs, &[id(22, 1)])), [22, 23]);
}

// databendlabs/openraft@674e78a: a log that the snapshot was to replace, or that never had what is committed.
#[test]
fn a_log_without_what_is_in_the_snapshot_is_replaced() {
    let cases = [
        // It ends below.
        (in_tens(&[(1, 0)], 30), id(31, 1), "ends at offset 30 in epoch 1"),
        (in_tens(&[(1, 0)], 30), id(40, 2), "ends at offset 30 in epoch 1"),
        // Kafka keeps this one: its epoch is higher.
        (in_tens(&[(1, 0), (3, 20)], 30), id(40, 2), "ends at offset 30 in epoch 3"),
        // It goes on beyond, in an older epoch.
        (in_tens(&[(1, 0)], 60), id(40, 2), "ends at offset 60 in epoch 1"),
    ];
    for (log, id, why) in cases {
        let fs = with_snapshots(closed(9, &log), &[id]);
        let opened = start(&fs).unwrap();
        let [note] = opened.notes.as_slice() else { panic!("{:?}", opened.notes) };
        assert!(note.path == snapshot_file(id) && note.reason.contains(why), "{note}");
        assert!(opened.epochs.is_empty() && opened.control.is_empty());
        assert_eq!(fs.content(&log_file("leader-epoch-checkpoint")).unwrap(), b"0\n0\n");
        assert_eq!(batches(&fs, Path::new(DIR)), Vec::<Bytes>::new());
        assert_eq!(goes_on(&fs, opened), (id.offset.0, id.offset.0));
    }
    // At a boundary and in the right epoch, it stays.
    for id in [id(30, 1), id(40, 2), id(60, 2)] {
        let fs = with_snapshots(closed(9, &in_tens(&[(1, 0), (2, 30)], 60)), &[id]);
        let opened = start(&fs).unwrap();
        assert_eq!(opened.notes, []);
        assert_eq!(goes_on(&fs, opened), (0, 60));
    }
}

/// No install can leave these: somebody has copied them here, and what the log has beyond may have been acknowledged.
#[test]
fn a_snapshot_of_another_log_replaces_nothing() {
    let cases = [
        (in_tens(&[(1, 0), (3, 20)], 60), id(40, 2), "epoch 3 at offset 39"),
        (in_tens(&[(1, 0), (3, 45)], 60), id(40, 2), "epoch 1 at offset 39"),
    ];
    for (log, id, why) in cases {
        let fs = with_snapshots(closed(9, &log), &[id]);
        let error = start(&fs).unwrap_err().to_string();
        assert!(error.contains(why) && error.contains("move it out"), "{error}");
        fs.remove(&snapshot_file(id)).unwrap();
        assert_eq!(start(&fs).unwrap().log_end, Offset(60));
    }
}

#[test]
fn zeros_behind_a_log_that_is_replaced_are_said_to_go_with_it() {
    let fs = with_snapshots(closed(9, &in_tens(&[(1, 0)], 30)), &[id(40, 2)]);
    let last = log_file("00000000000000000020.log");
    let fs = edited(&fs, &last, |content| content.extend([0; 4]));
    let opened = start(&fs).unwrap();
    assert_eq!(goes_on(&fs, opened), (40, 40));
}

#[test]
fn damage_below_the_snapshot_leaves_what_it_has() {
    let fs = with_snapshots(closed(9, &in_tens(&[(1, 0)], 60)), &[id(40, 1)]);
    fs.damage(&log_file("00000000000000000020.log"), 100, 1);
    let opened = start(&fs).unwrap();
    let lost: Vec<bool> = opened.notes.iter().map(|note| note.bytes_lost > 0).collect();
    assert_eq!(lost, [false], "{:?}", opened.notes);
    assert_eq!(goes_on(&fs, opened), (40, 60));

    let fs = with_snapshots(closed(9, &in_tens(&[(1, 0)], 60)), &[id(40, 1)]);
    fs.damage(&log_file("00000000000000000050.log"), 100, 1);
    assert_eq!(goes_on(&fs, start(&fs).unwrap()), (0, 50));
}

// KAFKA-15312: a file of no bytes is one kind of damage.
#[test]
fn a_damaged_snapshot_is_set_aside_or_needed() {
    let log = closed(9, &in_tens(&[(1, 0)], 60));
    let whole = content(id(40, 1), 5).concat();
    let mut kinds: Vec<Vec<u8>> =
        (0..whole.len()).step_by(13).map(|len| whole[..len].to_vec()).collect();
    for at in (0..whole.len()).step_by(5) {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        kinds.push(flipped);
    }
    kinds.push([whole.as_slice(), b"more"].concat());
    // No checksum covers the epoch of a batch.
    let is_damaged = |content: &Vec<u8>| {
        let fs = formatted();
        fs.install(&snapshot_file(id(40, 1)), content);
        super::snapshots(&fs).open(id(40, 1)).unwrap().unwrap().check(&mut |_| ()).is_err()
    };
    kinds.retain(is_damaged);
    assert!(kinds.len() > whole.len() / 5, "only {}", kinds.len());
    let short = closed(9, &in_tens(&[(1, 0)], 30));
    for kind in &kinds {
        let with = |fs: MemFs, id: OffsetAndEpoch| {
            fs.install(&snapshot_file(id), kind);
            fs
        };
        // The whole log, and one from an older snapshot on.
        for (first, older) in [(0, None), (30, Some(id(30, 1)))] {
            let fs = with(with_snapshots(from(&log, first), older.as_slice()), id(40, 1));
            let opened = start(&fs).unwrap();
            let [note] = opened.notes.as_slice() else { panic!("{:?}", opened.notes) };
            assert!(note.path == snapshot_file(id(40, 1)), "{note}");
            assert!(note.reason.contains("the snapshot was quarantined"), "{note}");
            assert_eq!(opened.snapshots.first().map(|kept| kept.id), older);
            let aside = log_file("00000000000000000040-0000000001.damaged");
            assert_eq!(fs.content(&aside).as_ref(), Some(kind));
            assert_eq!(goes_on(&fs, opened), (first, 60));
        }
        // A log that begins there, one with an older snapshot that does not reach down, and one that ends below.
        let refused = [
            with(from(&log, 30), id(40, 1)),
            with(with_snapshots(from(&log, 30), &[id(20, 1)]), id(40, 1)),
            with(short.kill(), id(40, 1)),
            with(with_snapshots(log.kill(), &[id(40, 1)]), id(70, 1)),
            with(formatted(), id(40, 1)),
        ];
        for fs in refused.map(untracked) {
            let error = start(&fs).unwrap_err();
            let text = error.to_string();
            assert!(matches!(error, StorageError::Corrupt { .. }), "{text}");
            assert!(text.contains("this snapshot is needed: copy the file"), "{text}");
            // With the file from elsewhere it is well again.
            let good = if text.contains("0000000070-") { id(70, 1) } else { id(40, 1) };
            fs.install(&snapshot_file(good), &content(good, 5).concat());
            start(&fs).unwrap();
        }
    }
}

#[test]
fn damage_in_an_older_snapshot_does_not_matter() {
    let fs = with_snapshots(closed(9, &in_tens(&[(1, 0)], 60)), &[id(20, 1), id(40, 1)]);
    fs.damage(&snapshot_file(id(20, 1)), 80, 1);
    let found = verified(&fs);
    assert_eq!(found.damage[0].at_start, AtStart::Ignores);
    assert_eq!(start(&fs).unwrap().notes, []);
    // Nor does a damaged 0-0 checkpoint, whose voters have long been in a snapshot. Alone it does.
    let path = snapshot_file(checkpoint::BOOTSTRAP);
    fs.install(&path, b"x");
    assert_eq!(start(&fs).unwrap().bootstrap, None);
    let fs = formatted();
    fs.install(&path, b"x");
    assert!(start(&fs).is_err());
}

#[test]
fn names_that_cannot_be_are_refused() {
    let log = closed(9, &in_tens(&[(1, 0), (2, 30)], 60));
    for ids in
        [vec![id(0, 5)], vec![id(9, 0)], vec![id(30, 1), id(30, 2)], vec![id(30, 2), id(40, 1)]]
    {
        let fs = log.kill();
        for id in &ids {
            fs.install(&snapshot_file(*id), &content(*id, 1).concat());
        }
        let error = start(&fs).unwrap_err();
        assert!(
            matches!(&error, StorageError::Unreadable { path, .. } if *path == snapshot_file(*ids.last().unwrap())),
            "{error}"
        );
    }
}

// The CRC does not cover the epoch; the snapshot tells which one was before.
#[test]
fn the_first_batch_after_a_snapshot_goes_on_from_its_epoch() {
    let of = |first: EncodedBatch| {
        let fs = formatted_with("00000000000000000040.log", &first.bytes);
        let fs = with_snapshots(fs, &[id(40, 3)]);
        run(&mut open_mem(&fs).unwrap().store, 1, [election(9)]).unwrap();
        // The start may have cut it.
        fs.install(&log_file("00000000000000000040.log"), &first.bytes);
        let opened = start(&fs).unwrap();
        (opened.log_end.0, opened.epochs)
    };
    assert_eq!(of(data(40, 3, 1, 9)), (41, vec![(Epoch(3), Offset(40))]));
    assert_eq!(of(opening(40, 4)), (41, vec![(Epoch(4), Offset(40))]));
    for bad in [data(40, 2, 1, 9), data(40, 4, 1, 9), opening(40, 3), opening(40, 2)] {
        assert_eq!(of(bad), (40, vec![]));
    }
}

#[test]
fn an_election_older_than_the_snapshot_is_refused() {
    let fs = with_snapshots(formatted(), &[id(40, 3)]);
    let opened = start(&fs).unwrap();
    assert!(opened.notes.iter().any(|note| note.path.ends_with("quorum-state")));
    let mut store = opened.store;
    run(&mut store, 1, [election(2)]).unwrap();
    store.close().unwrap();
    let error = start(&fs).unwrap_err().to_string();
    assert!(error.contains("2 is below that of the snapshot 40@3"), "{error}");
}

// KAFKA-13098
#[test]
fn files_may_vanish_while_they_are_listed() {
    let vanished = &[
        "00000000000000000020-0000000001.checkpoint",
        "00000000000000000090-0000000001.checkpoint",
        "00000000000000000090-0000000001-1.checkpoint.part",
        "00000000000000000010-0000000001.checkpoint.deleted",
        "00000000000000000003-0000000001.checkpoint",
        "00000000000000000000-0000000000.checkpoint",
        "00000000000000000070.log.deleted",
        "unknown.name",
    ];
    let log = from(&closed(9, &in_tens(&[(1, 0)], 60)), 10);
    let fs = Interrupted { vanished, ..Interrupted::new(with_snapshots(log, &[id(40, 1)])) };
    let found = verify(&fs, Path::new(DIR), &mut |_| ()).unwrap();
    assert_eq!((found.damage.as_slice(), found.checkpoints), (&[][..], 1));
    let opened = open(&fs, Path::new(DIR)).unwrap();
    assert_eq!(opened.notes, []);
    assert_eq!(opened.snapshots.iter().map(|kept| kept.id).collect::<Vec<_>>(), [id(40, 1)]);
    assert_eq!((opened.log_start, opened.log_end), (Offset(10), Offset(60)));
}

#[test]
fn a_snapshot_of_an_epoch_that_was_never_known_is_refused_before_it_replaces_the_log() {
    let fs = with_snapshots(closed(9, &in_tens(&[(1, 0)], 60)), &[id(20, 1), id(40, 12)]);
    let error = start(&fs).unwrap_err().to_string();
    assert!(error.contains("9 is below that of the snapshot 40@12"), "{error}");
}

#[test]
fn an_older_snapshot_of_another_log_is_refused() {
    for older in [id(30, 2), id(35, 2)] {
        let fs = with_snapshots(closed(9, &in_tens(&[(1, 0), (3, 20)], 60)), &[id(50, 3), older]);
        let error = start(&fs).unwrap_err();
        assert!(error.to_string().contains(&checkpoint::file_name(older)), "{error}");
    }
    // Inside a batch, as Kafka 3.9 may leave it.
    let fs = with_snapshots(closed(9, &in_tens(&[(1, 0), (3, 20)], 60)), &[id(50, 3), id(35, 3)]);
    assert_eq!(start(&fs).unwrap().log_end, Offset(60));
}

// KAFKA-19850, with a crash after the leader's snapshot has its name, and another anywhere in the start after it.
#[test]
fn a_start_remembers_the_removal_in_a_snapshot() {
    let voters = |has_me: bool| {
        let directory = if has_me { "QuorateDirOfNode001AAA" } else { "QuorateDirOfNode002AAA" };
        let voter_directory_id = directory.parse().unwrap();
        let voter = VotersRecordVoter { voter_id: 1, voter_directory_id, ..Default::default() };
        ControlRecord::Voters(VotersRecord { voters: vec![voter], ..Default::default() })
    };
    let freeze = |fs: &MemFs, id, has_me| {
        let control = vec![level(1), voters(has_me)];
        let content = crate::SnapshotContent { id, last_contained_log_timestamp: 0, control };
        let mut writer = super::snapshots(fs).create(id).unwrap();
        for batch in content.batches(std::iter::empty::<Bytes>(), || 0) {
            writer.append(&batch.unwrap()).unwrap();
        }
        writer.freeze().unwrap();
    };
    // The node's own snapshot became durable before its note of the removal.
    for (is_added_again, expected) in [(false, Some(Offset(2))), (true, None)] {
        let sets = [(1, true), (2, false), (3, is_added_again)].map(|(at, has_me)| {
            super::encoded(at, 1, 1, encode_control(at, 1, 1001, &[voters(has_me)]).unwrap())
        });
        let fs = closed(9, &[&[opening(0, 1)], &sets[..]].concat());
        freeze(&fs, id(3, 1), false);
        assert_eq!(open_mem(&fs).unwrap().removed_at, expected);
    }
    let removed = Some(Offset(89));
    for (in_older, in_log, in_latest, expected) in [
        (true, false, false, removed),
        (false, true, false, removed),
        (true, true, true, None),
        (false, false, false, None),
    ] {
        for n in 0.. {
            let record = encode_control(1, 1, 1001, &[voters(in_log)]).unwrap();
            let fs = closed(9, &[opening(0, 1), super::encoded(1, 1, 1, record)]);
            freeze(&fs, id(1, 1), in_older);
            freeze(&fs, id(90, 2), in_latest);
            fs.fail_at(n, Fault::Forever(ErrorKind::Other));
            let first = open_mem(&fs).map(|opened| opened.removed_at);
            assert_eq!(open_mem(&fs.crash(n as u64)).unwrap().removed_at, expected, "cut at {n}");
            if let Ok(removed_at) = first {
                assert_eq!(removed_at, expected);
                break;
            }
        }
    }
}
