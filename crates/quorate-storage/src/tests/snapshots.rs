//! Snapshots: made, received, read and removed.

use std::io::IoSlice;

use quorate_wire::batch::{Batch, BatchHeader};
use quorate_wire::control::VotersRecord;

use super::*;
use crate::mem_fs::OperationKind;
use crate::{BatchFile, ContentError, File, OpenHow, RealFs, SnapshotFile};

fn names(fs: &MemFs) -> Vec<String> {
    let mut names = fs.list(&log_dir()).unwrap();
    names.retain(|name| name.contains(".checkpoint"));
    names
}

fn plain(id: OffsetAndEpoch) -> SnapshotContent {
    SnapshotContent { id, last_contained_log_timestamp: 5, control: Vec::new() }
}

fn values(batch: &Batch) -> Vec<Bytes> {
    let records = batch.records().unwrap();
    records.map(|record| Bytes::copy_from_slice(record.unwrap().value.unwrap())).collect()
}

#[test]
fn a_state_of_any_size_is_encoded_a_batch_at_a_time() {
    let record =
        |n: usize| Bytes::from(vec![u8::try_from(n % 250).unwrap() + 1; 1 + n * 7919 % 9000]);
    let count = 2000;
    let asked = std::cell::Cell::new(0);
    let records = (0..count).map(|n| {
        asked.set(n + 1);
        record(n)
    });
    let mut times = 100..;
    let mut found = Vec::new();
    let (mut offset, mut sizes) = (0, Vec::new());
    for batch in plain(id(90, 7)).batches(records, || times.next().unwrap()) {
        let (batch, rest) = Batch::parse(&batch.unwrap()).unwrap();
        assert_eq!(rest.len(), 0);
        assert_eq!((batch.base_offset(), batch.leader_epoch()), (offset, 7));
        assert_eq!(batch.max_timestamp(), 100 + i64::try_from(sizes.len()).unwrap());
        offset = batch.end_offset();
        sizes.push(batch.bytes().len());
        batch.raft_check().unwrap();
        if !batch.is_control() {
            found.extend(values(&batch));
            assert!(asked.get() <= found.len() + 1, "no more is asked for than fits");
        }
    }
    assert_eq!(found, (0..count).map(record).collect::<Vec<_>>());
    let data = &sizes[1..sizes.len() - 1];
    assert!(data.len() > 5 && data.iter().all(|size| *size <= 1 << 20), "{data:?}");
    assert!(data[..data.len() - 1].iter().all(|size| *size > (1 << 20) - 9100), "{data:?}");
}

#[test]
fn small_records_and_large_ones_find_room() {
    let batches = |records: Vec<Bytes>| -> Vec<i32> {
        let batches = plain(id(9, 1)).batches(records, || 0);
        batches.map(|batch| BatchHeader::parse(&batch.unwrap()).unwrap().record_count).collect()
    };
    let large = Bytes::from(vec![1; SnapshotContent::MAX_RECORD_BYTES]);
    let small = Bytes::from_static(b"s");
    assert_eq!(batches(vec![]), [1, 1], "a header and a footer");
    assert_eq!(batches(vec![small.clone(), large.clone(), small.clone()]), [1, 1, 1, 1, 1]);
    assert_eq!(batches(vec![small.clone(); 40_000]), [1, 16_384, 16_384, 7_232, 1]);
    let whole: Vec<Bytes> = plain(id(9, 1)).batches([large], || 0).map(Result::unwrap).collect();
    assert!(whole[1].len() <= 8 << 20);

    let too_large = Bytes::from(vec![1; SnapshotContent::MAX_RECORD_BYTES + 1]);
    for (bad, expected) in [
        (Bytes::new(), ContentError::Empty { index: 1 }),
        (
            too_large,
            ContentError::TooLarge { index: 1, len: SnapshotContent::MAX_RECORD_BYTES + 1 },
        ),
    ] {
        let records = [small.clone(), bad, small.clone()];
        let batches: Vec<_> = plain(id(9, 1)).batches(records, || 0).skip(1).collect();
        assert_eq!(batches, [Err(expected)], "and nothing after it");
    }
}

#[test]
fn what_is_frozen_is_read_back() {
    let fs = formatted();
    let all = snapshots(&fs);
    let (first, second) = (freeze(&fs, id(9, 1)).unwrap(), freeze(&fs, id(70, 3)).unwrap());
    checkpoint::write(&fs, &log_dir(), checkpoint::BOOTSTRAP, &content(id(0, 0), 1)).unwrap();
    let list = all.list().unwrap();
    assert_eq!(list.snapshots, [first, second]);
    assert_eq!(list.bootstrap.map(|bootstrap| bootstrap.id), Some(checkpoint::BOOTSTRAP));
    assert_eq!(all.header(id(9, 1)).unwrap().unwrap().last_contained_log_timestamp, 1008);

    let file = all.open(id(70, 3)).unwrap().unwrap();
    let batches = content(id(70, 3), 5);
    let bytes = batches.concat();
    assert_eq!(second, Snapshot { id: id(70, 3), size: bytes.len() as u64 });
    let found: Vec<Bytes> = file.batches().map(|batch| batch.unwrap().bytes().clone()).collect();
    assert_eq!(found, batches);
    let summary = file.check(&mut |_| ()).unwrap();
    assert_eq!((summary.snapshot, summary.batches, summary.records), (second, 3, 5));
    assert_eq!(summary.control, [level(1)]);
    for position in 0..bytes.len() {
        let slice = file.read_at(position as u64, 7).unwrap();
        assert_eq!(slice, bytes[position..(position + 7).min(bytes.len())]);
    }
    assert!(fs.open(&snapshot_file(id(70, 3)), OpenHow::Write).is_err(), "it is read-only");

    // Removed, it stays for whoever has it open.
    all.remove(id(70, 3)).unwrap();
    all.remove(id(70, 3)).unwrap();
    assert_eq!(file.check(&mut |_| ()).unwrap(), summary);
    assert!(all.open(id(70, 3)).unwrap().is_none() && all.header(id(70, 3)).unwrap().is_none());
    assert_eq!(fs.crash(0).content(&snapshot_file(id(70, 3))), None, "durably");
    assert_eq!(all.list().unwrap().snapshots, [first]);
}

#[test]
fn the_last_kraft_version_and_voters_count() {
    let voters = ControlRecord::Voters(VotersRecord::default());
    let header = ControlRecord::SnapshotHeader(Default::default());
    let footer = ControlRecord::SnapshotFooter(Default::default());
    let batches = [
        encode_control(0, 1, 0, &[header, level(0), voters.clone()]).unwrap(),
        encode_control(3, 1, 0, &[level(1)]).unwrap(),
        encode_control(4, 1, 0, &[footer]).unwrap(),
    ];
    let fs = formatted();
    let path = snapshot_file(id(9, 1));
    fs.install(&path, &batches.concat());
    let file = SnapshotFile::open(&fs, &path).unwrap().unwrap();
    assert_eq!(file.snapshot().id, id(9, 1));
    assert_eq!(file.check(&mut |_| ()).unwrap().control, [level(1), voters]);
}

#[test]
fn a_snapshot_that_is_not_frozen_is_gone() {
    let fs = formatted();
    let mut writer = snapshots(&fs).create(id(9, 1)).unwrap();
    writer.append(&content(id(9, 1), 2)[0]).unwrap();
    let left = names(&fs);
    let [part] = left.as_slice() else { panic!("{left:?}") };
    assert!(part.starts_with("00000000000000000009-0000000001-") && part.ends_with(".part"));
    let other = snapshots(&fs).receive(id(9, 1), 100).unwrap();
    assert_eq!(names(&fs).len(), 2, "two of one id do not meet");
    assert_eq!(snapshots(&fs).list().unwrap().snapshots, []);
    drop((writer, other));
    assert_eq!(names(&fs), Vec::<String>::new());
}

#[test]
fn a_sync_has_never_much_to_do() {
    let fs = formatted();
    let mut writer = snapshots(&fs).create(id(9, 1)).unwrap();
    fs.start_record();
    for _ in 0..24 {
        writer.append(&vec![1; 1 << 20]).unwrap();
    }
    assert_eq!(writer.size(), 24 << 20);
    let (mut unsynced, mut syncs) = (0, 0);
    for operation in fs.record() {
        match operation.kind {
            OperationKind::Write => unsynced += 1,
            OperationKind::SyncData => (unsynced, syncs) = (0, syncs + 1),
            other => panic!("{other:?}"),
        }
        // Of 128 KiB each.
        assert!(unsynced <= 32, "4 MiB wait for a sync at most");
    }
    assert_eq!(syncs, 6);
}

// KAFKA-15312, rostamlabs/rostam#94: renamed only when it was synced, once and with success.
#[test]
fn nothing_is_frozen_after_an_error() {
    let batches = content(id(9, 1), 3);
    let act = |fs: &MemFs| -> Result<Snapshot, StorageError> {
        let mut writer = snapshots(fs).create(id(9, 1))?;
        let mut appended = Ok(());
        for batch in &batches {
            appended = appended.and(writer.append(batch));
        }
        // However the caller takes an error, the writer does not forget it.
        let frozen = writer.freeze();
        assert!(appended.is_ok() || frozen.is_err());
        frozen
    };
    let fs = formatted();
    fs.start_record();
    act(&fs).unwrap();
    let kinds: Vec<OperationKind> = fs.record().iter().map(|operation| operation.kind).collect();
    use OperationKind::{Create, Rename, SetReadOnly, SyncData, SyncDir, Write};
    assert_eq!(kinds, [Create, Write, Write, Write, SyncData, SetReadOnly, Rename, SyncDir]);
    for (n, kind) in kinds.iter().enumerate() {
        let fs = formatted();
        fs.fail_at(n, Fault::Once(ErrorKind::StorageFull));
        let error = act(&fs).unwrap_err();
        assert!(matches!(error, StorageError::Io { .. }), "{error}");
        let whole = batches.concat();
        // A rename that fails may be done all the same, and so may the creation of a file.
        let renamed = matches!(kind, Rename | SyncDir);
        assert_eq!(fs.content(&snapshot_file(id(9, 1))), renamed.then_some(whole), "{n}");
        assert!(n == 0 || names(&fs).len() == usize::from(renamed), "the part is removed");
    }
}

/// Receives these bytes in slices of this size.
fn receive(fs: &MemFs, bytes: &[u8], slice: usize) -> Result<(), StorageError> {
    let mut receiver = snapshots(fs).receive(id(9, 1), bytes.len() as u64)?;
    for (n, slice_of) in bytes.chunks(slice).enumerate() {
        let position = (n * slice) as u64;
        assert_eq!(receiver.stored(), position);
        assert_eq!(receiver.append(position, slice_of)?, position + slice_of.len() as u64);
    }
    let verified = receiver.verify()?;
    assert_eq!(fs.content(&snapshot_file(id(9, 1))), None, "it has no name before it is frozen");
    let snapshot = verified.summary().snapshot;
    assert_eq!(snapshot, Snapshot { id: id(9, 1), size: bytes.len() as u64 });
    assert_eq!(verified.freeze()?, snapshot);
    Ok(())
}

#[test]
fn a_snapshot_is_received_in_slices_cut_anywhere() {
    let bytes = content(id(9, 1), 5).concat();
    for slice in [1, 7, 100, bytes.len()] {
        let fs = formatted();
        receive(&fs, &bytes, slice).unwrap();
        assert_eq!(fs.crash(0).content(&snapshot_file(id(9, 1))).unwrap(), bytes);
        assert_eq!(names(&fs).len(), 1);
    }
    let fs = formatted();
    let mut receiver = snapshots(&fs).receive(id(9, 1), 10).unwrap();
    receiver.append(0, b"12345").unwrap();
    for (position, slice) in [(4, "678"), (6, "678"), (0, "1"), (5, "678901"), (u64::MAX, "6")] {
        let error = receiver.append(position, slice.as_bytes()).unwrap_err();
        assert!(matches!(error, StorageError::Corrupt { position: 5, .. }), "{error}");
    }
    assert_eq!(receiver.append(5, b"").unwrap(), 5, "nothing is no harm");
    assert_eq!(receiver.append(5, b"6789").unwrap(), 9);
    let error = receiver.verify().unwrap_err().to_string();
    assert!(error.contains("9 of 10 bytes"), "{error}");
    assert_eq!(names(&fs), Vec::<String>::new());
}

#[test]
fn what_is_wrong_anywhere_in_a_received_snapshot_is_found() {
    let batches = content(id(9, 1), 2);
    let bytes = batches.concat();
    let fs = formatted();
    let mut start = 0;
    for batch in &batches {
        for at in 0..batch.len() {
            let mut damaged = bytes.clone();
            damaged[start + at] ^= 1 << (at % 8);
            let result = receive(&fs, &damaged, 50);
            // No checksum covers the epoch, which says nothing here.
            if (12..16).contains(&at) {
                result.unwrap();
                snapshots(&fs).remove(id(9, 1)).unwrap();
                continue;
            }
            let error = result.unwrap_err();
            let expected = start as u64;
            assert!(
                matches!(&error, StorageError::Corrupt { position, .. } if *position == expected),
                "byte {}: {error}",
                start + at
            );
            assert_eq!(names(&fs), Vec::<String>::new(), "nothing is left of it");
        }
        start += batch.len();
    }
    for len in 0..bytes.len() {
        let error = receive(&fs, &bytes[..len], 50).unwrap_err();
        assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
    }
}

#[test]
fn batches_that_make_no_snapshot_are_refused() {
    let header = ControlRecord::SnapshotHeader(Default::default());
    let footer = ControlRecord::SnapshotFooter(Default::default());
    let control = |base, record: &ControlRecord| {
        encode_control(base, 1, 0, std::slice::from_ref(record)).unwrap()
    };
    let data = |base| encode_data(base, 1, 0, &[Bytes::from_static(b"one")]);
    // A record that Kafka's reader stops at, with the right CRC: its third byte is its timestamp delta.
    let mut late = data(1).to_vec();
    late[quorate_wire::batch::HEADER_LEN + 2] = 2;
    sign(&mut late);
    let cases: [(&[Bytes], &str); 9] = [
        (&[control(0, &header), late.into(), control(2, &footer)], "a timestamp delta"),
        (&[], "without a snapshot footer"),
        (&[data(0), control(1, &footer)], "not a snapshot header"),
        (&[control(0, &level(1)), control(1, &footer)], "not a snapshot header"),
        (&[control(0, &header), data(1)], "without a snapshot footer"),
        (&[control(0, &header), data(2), control(3, &footer)], "begins at offset 2, not 1"),
        (
            &[control(0, &header), control(1, &header), control(2, &footer)],
            "a second snapshot header",
        ),
        (&[control(0, &header), control(1, &footer), data(2), control(3, &footer)], "follows"),
        (&[control(1, &header), control(2, &footer)], "begins at offset 1, not 0"),
    ];
    for (batches, expected) in cases {
        let fs = formatted();
        let error = receive(&fs, &batches.concat(), 64).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}, not {expected}");
    }
    // A length that nobody may take memory for, though the file is said to be as long: with holes it takes no room.
    let fs = RealFs;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(checkpoint::file_name(id(9, 1)));
    let mut claim = control(0, &header).to_vec();
    claim[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
    std::fs::write(&path, &claim).unwrap();
    std::fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(3 << 30).unwrap();
    let file = SnapshotFile::open(&fs, &path).unwrap().unwrap();
    let error = file.check(&mut |_| ()).unwrap_err().to_string();
    assert!(error.contains("exceeds the size limit"), "{error}");
}

/// A file with a hole before its batches: gigabytes that take no room.
#[test]
fn batches_beyond_32_bits_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(checkpoint::file_name(id(9, 1)));
    let file = RealFs.open(&path, OpenHow::Create).unwrap();
    for around in [1u64 << 31, 1 << 32] {
        // The header of the first one lies across, then its records, then all of it is behind.
        for before in [30, 80, 0] {
            let batches = content(id(9, 1), 3);
            let slices: Vec<IoSlice<'_>> =
                batches.iter().map(|batch| IoSlice::new(batch)).collect();
            file.set_len(0).unwrap();
            file.write_all_at(&slices, around - before).unwrap();
            let mut read = BatchFile::open(&RealFs, &path, around - before).unwrap();
            let mut position = around - before;
            for batch in &batches {
                let found = read.next_batch().unwrap().unwrap();
                assert_eq!((found.position(), found.bytes()), (position, batch));
                position += batch.len() as u64;
            }
            assert!(read.next_batch().unwrap().is_none());
            assert_eq!((read.position(), read.size().unwrap()), (position, position));
        }
    }
}

/// Part files as nobody leaves them: they are removed, whatever they are, and never taken for a snapshot.
#[test]
fn a_start_removes_part_files() {
    let fs = formatted();
    let whole = content(id(9, 1), 3).concat();
    let parts = [
        "00000000000000000009-0000000001-1.checkpoint.part",
        "00000000000000000009-0000000001-18446744073709551615.checkpoint.part",
        "00000000000000000009-0000000001.checkpoint.part",
        "00000000000000000009-0000000001-.checkpoint.part",
        "00000000000000000009-0000000001.checkpoint.deleted",
        "99999999999999999999-0000000001-1.checkpoint.part",
    ];
    for part in parts {
        fs.install(&log_file(part), &whole);
    }
    let opened = open_mem(&fs).unwrap();
    assert_eq!((opened.log_end.0, opened.snapshots.as_slice()), (0, &[][..]));
    // An offset that is none is nobody's name; it is told, as Kafka stops at it.
    assert_eq!(names(&fs), [parts[5]]);
    assert!(opened.notes[0].path.ends_with(parts[5]), "{:?}", opened.notes);
}

#[test]
fn a_snapshot_is_written_beside_the_commit_thread() {
    let log = in_tens(&[(1, 0)], 40);
    let (_, mut store) = with_log(1, &log);
    let all = store.snapshots();
    let mut writer = all.create(id(20, 1)).unwrap();
    for (batch, base) in content(id(20, 1), 5).iter().zip(40..) {
        writer.append(batch).unwrap();
        run(&mut store, 9, [append(data(base, 1, 1, 10))]).unwrap();
    }
    let frozen = writer.freeze().unwrap();
    run(&mut store, 20, [StoreWrite::MoveStart { to: id(20, 1) }]).unwrap();
    assert_eq!(all.list().unwrap().snapshots, [frozen]);
}

#[test]
fn a_log_whose_start_moves_to_its_end_keeps_no_epoch() {
    for next in [vec![opening(20, 2)], vec![data(20, 1, 1, 10), opening(21, 2)]] {
        let log = in_tens(&[(1, 0)], 30);
        let (fs, mut store) = with_log(2, &log);
        freeze(&fs, id(20, 1)).unwrap();
        let empty =
            [StoreWrite::Truncate { to: Offset(20) }, StoreWrite::MoveStart { to: id(20, 1) }];
        run(&mut store, 10, empty.into_iter().chain(appends(&next))).unwrap();
        store.committer().close().unwrap();
        let opened = open_mem(&fs.crash(0)).unwrap();
        assert_eq!((opened.log_start, opened.log_end), (Offset(20), Offset(20).plus(next.len())));
        assert!(opened.store.repair().is_none(), "{:?}", opened.notes);
    }
}
