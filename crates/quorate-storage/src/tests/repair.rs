//! Lost synced data puts a directory under repair; crashes and other implementations do not.

use super::*;
use crate::quorum_state;
use crate::repair::{self, MARKER_FILE, Repair};

/// Opens the directory, and checks that `inspect` and `verify` predict the result.
fn start(fs: &MemFs) -> Opened<MemFs> {
    let inspected = repair::inspect(fs, Path::new(DIR)).unwrap();
    let verified = verified(fs);
    let opened = open_mem(fs).unwrap();
    let range = (opened.log_start, opened.log_end);
    assert_eq!(inspected.repair.as_ref(), opened.store.repair());
    assert_eq!(inspected.repair, repair::status(fs, Path::new(DIR)).unwrap());
    assert_eq!((inspected.log_start, inspected.log_end), range);
    assert_eq!((verified.log_start, verified.log_end), range);
    assert!(!verified.is_refused(), "{verified:?}");
    assert!(inspected.repair.is_none() || !verified.damage.is_empty());
    opened
}

fn repair_of(fs: &MemFs) -> Option<Repair> {
    start(fs).store.repair().cloned()
}

pub(super) fn without(fs: &MemFs, names: &[String]) -> MemFs {
    let fs = fs.kill();
    names.iter().for_each(|name| fs.remove(&log_file(name)).unwrap());
    fs.sync_dir(&log_dir()).unwrap();
    fs
}

fn newest_segment(fs: &MemFs) -> PathBuf {
    log_file(&segments(fs).pop().unwrap())
}

/// The disk of a process that was killed after these writes.
fn killed_after(writes: impl IntoIterator<Item = StoreWrite>) -> MemFs {
    let fs = formatted();
    run(&mut open_mem(&fs).unwrap().store, 1, writes).unwrap();
    fs.kill()
}

/// Offsets 0 to 20 in three segments, with a snapshot that ends inside the second.
fn with_snapshot() -> MemFs {
    let log: Vec<_> =
        [opening(0, 1)].into_iter().chain((1..20).map(|n| data(n, 1, 1, 5))).collect();
    let fs = killed_after([election(1)].into_iter().chain(appends(&log)));
    freeze(&fs, id(11, 1)).unwrap();
    open_mem(&fs).unwrap().store.close().unwrap();
    assert_eq!(segments(&fs).len(), 3);
    fs
}

/// The same log without its first segment, so that it depends on the snapshot.
fn with_needed_snapshot() -> MemFs {
    let fs = with_snapshot();
    run(&mut open_mem(&fs).unwrap().store, 1, [StoreWrite::MoveStart { to: id(11, 1) }]).unwrap();
    fs
}

fn contains(fs: &MemFs, bytes: &[u8]) -> bool {
    fs.any_on_media(&log_dir(), |_, content| content.windows(bytes.len()).any(|at| at == bytes))
}

/// Calls `check` with the disks that a power cut at any operation of `work` may leave.
pub(super) fn crash_everywhere(fs: &MemFs, work: impl Fn(&MemFs) -> bool, check: impl Fn(&MemFs)) {
    for operation in 0..1000 {
        let fs = fs.kill();
        fs.fail_at(operation, Fault::Forever(ErrorKind::Other));
        let is_done = work(&fs);
        (0..3).for_each(|seed| check(&fs.crash(seed * 1000 + operation as u64)));
        if is_done {
            return;
        }
    }
    panic!("the work never finished");
}

#[test]
fn the_newest_acknowledged_batch_is_protected_after_a_kill() {
    let log = [opening(0, 1), data(1, 1, 1, 20)];
    let fs = killed_after([election(1)].into_iter().chain(appends(&log)));
    let path = log_file(FIRST_SEGMENT);
    for at in 0..fs.content(&path).unwrap().len() - 1 {
        for damaged in [
            edited(&fs, &path, |content| content[at] ^= 4),
            edited(&fs, &path, |content| content[at..].fill(0)),
            edited(&fs, &path, |content| content.truncate(at)),
        ] {
            let repair = repair_of(&damaged).unwrap_or_else(|| panic!("byte {at}"));
            assert_eq!((repair.synced, repair.is_vote_unknown), (Some(id(2, 1)), false));
        }
    }
}

#[test]
fn deleted_segments_and_an_emptied_log_directory_are_noticed() {
    let fs = small_log();
    let names = segments(&fs);
    let everything = fs.list(&log_dir()).unwrap();
    for gone in names.chunks(1).chain([&names[..], &everything[..]]) {
        assert_eq!(repair_of(&without(&fs, gone)).unwrap().synced, Some(id(12, 4)), "{gone:?}");
    }
}

#[test]
fn an_altered_epoch_that_fits_its_neighbours_is_found() {
    let log = [opening(0, 2), opening(1, 6), opening(2, 12)];
    let fs = killed_after([election(20)].into_iter().chain(appends(&log)));
    for (index, batch) in log.iter().enumerate() {
        for bit in 0..8 {
            let at = index * batch.bytes.len() + 15;
            let fs = edited(&fs, &log_file(FIRST_SEGMENT), |content| content[at] ^= 1 << bit);
            let opened = start(&fs);
            assert!(opened.store.repair().is_some() && opened.log_end <= batch.base, "{at} {bit}");
        }
    }
}

#[test]
fn a_torn_tail_needs_no_repair_even_with_sound_batches_behind_it() {
    let fs = small_log();
    let (torn, sound) = (data(12, 4, 1, 30).bytes, data(13, 4, 1, 30).bytes);
    let fs = edited(&fs, &newest_segment(&fs), |content| content.extend(&torn[..70]));
    let with_sound = edited(&fs, &newest_segment(&fs), |content| content.extend(&sound));
    assert_eq!((repair_of(&fs), repair_of(&with_sound)), (None, None));
    assert!(repair::quarantined(&fs, Path::new(DIR)).unwrap().is_empty());
    assert!(contains(&with_sound, &sound));
}

#[test]
fn a_crash_during_recovery_loses_neither_the_repair_nor_readable_batches() {
    let (plain, needed) = (small_log(), with_needed_snapshot());
    let flip = |content: &mut Vec<u8>| content[30] ^= 1;
    for (sound, damaged) in [
        (&plain, edited(&plain, &log_file(FIRST_SEGMENT), flip)),
        (&plain, edited(&plain, &newest_segment(&plain), flip)),
        (&plain, edited(&plain, &log_file("quorum-state"), flip)),
        (&plain, untracked(edited(&plain, &log_file(FIRST_SEGMENT), flip))),
        (&plain, untracked(without(&plain, &segments(&plain)))),
        (&needed, edited(&needed, &snapshot_file(id(11, 1)), flip)),
        (&needed, without(&needed, &[checkpoint::file_name(id(11, 1))])),
    ] {
        let mut readable = batches(sound, Path::new(DIR));
        readable.retain(|batch| contains(&damaged, batch));
        let expected = repair_of(&damaged.kill()).unwrap();
        let check = |fs: &MemFs| {
            assert_eq!(open_mem(fs).unwrap().store.repair().unwrap().reason, expected.reason);
            assert!(readable.iter().all(|batch| contains(fs, batch)));
        };
        crash_everywhere(&damaged, |fs| open_mem(fs).is_ok(), check);
    }
}

#[test]
fn repeated_damage_does_not_overwrite_the_quarantine() {
    let mut fs = killed_after([election(9)]);
    let kept = [data(1, 1, 1, 20), data(1, 1, 1, 30)];
    for batch in &kept {
        run(&mut start(&fs).store, 1, appends(&[opening(0, 1), batch.clone()])).unwrap();
        fs = edited(&fs, &log_file(FIRST_SEGMENT), |content| content[30] ^= 1);
    }
    let opened = start(&fs);
    assert!(opened.notes.iter().any(|note| note.is_damage()));
    assert_eq!(opened.log_end, Offset(0));
    assert!(kept.iter().all(|batch| contains(&fs, &batch.bytes)));
}

#[test]
fn damage_that_a_snapshot_covers_costs_only_the_prefix() {
    let fs = with_snapshot();
    let rest = batches(&fs, Path::new(DIR)).split_off(11);
    let check = |fs: &MemFs| {
        let opened = start(fs);
        assert_eq!((opened.store.repair(), opened.log_end), (None, Offset(20)));
        assert!(batches(fs, Path::new(DIR)).ends_with(&rest));
    };
    for found in read_log(&fs, &log_dir()).unwrap().take(11).map(Result::unwrap) {
        let position = usize::try_from(found.batch.position()).unwrap();
        // The base offset, length, epoch, magic and a record.
        for (at, mask) in [(7, 1), (7, 2), (9, 1), (15, 2), (16, 1), (68, 1)] {
            let damaged = edited(&fs, &found.path, |content| content[position + at] ^= mask);
            if at == 68 && [2, 9].contains(&found.batch.base().0) {
                assert!(start(&damaged.kill()).notes.iter().any(|note| note.is_damage()));
                crash_everywhere(&damaged, |fs| open_mem(fs).is_ok(), check);
            }
            check(&untracked(damaged.kill()));
            check(&damaged);
        }
    }
}

/// Offsets 0 to 5 in one segment, and a snapshot at the log end.
fn idle_after_snapshot() -> MemFs {
    let log: Vec<_> = [opening(0, 1)].into_iter().chain((1..5).map(|n| data(n, 1, 1, 5))).collect();
    let fs = killed_after([election(1)].into_iter().chain(appends(&log)));
    freeze(&fs, id(5, 1)).unwrap();
    fs
}

#[test]
fn a_batch_whose_offset_changed_to_the_snapshot_end_does_not_extend_the_log() {
    let path = log_file(FIRST_SEGMENT);
    let altered = edited(&idle_after_snapshot(), &path, |content| {
        let last = content.len() - data(4, 1, 1, 5).bytes.len();
        content[last + 7] ^= 1;
    });
    let with_older_damage = edited(&altered, &path, |content| content[30] ^= 1);
    for fs in [untracked(altered.kill()), altered, with_older_damage] {
        let opened = start(&fs);
        assert_eq!((opened.store.repair(), opened.log_end), (None, Offset(5)));
    }
}

#[test]
fn covered_damage_and_a_power_cut_keep_the_only_batch_after_the_snapshot() {
    let path = log_file(FIRST_SEGMENT);
    let sound = idle_after_snapshot();
    let acknowledged = data(5, 1, 1, 9).bytes;
    for at in 0..sound.content(&path).unwrap().len() {
        // The power cut tore the next batch, and lost the last update of the synced position.
        let fs = edited(&sound, &path, |content| {
            content[at] ^= 1;
            content.extend(&acknowledged);
            content.extend(&data(6, 1, 1, 30).bytes[..70]);
        });
        assert_eq!(repair_of(&fs), None, "byte {at}");
        assert_eq!(batches(&fs, Path::new(DIR)).last(), Some(&acknowledged), "byte {at}");
    }
}

#[test]
fn covered_damage_does_not_hide_damage_behind_the_snapshot() {
    let fs = with_snapshot();
    let fs = edited(&fs, &newest_segment(&fs), |content| content.truncate(100));
    for name in &segments(&fs)[..2] {
        let opened = start(&edited(&fs, &log_file(name), |content| content[30] ^= 1));
        assert!(opened.store.repair().is_some() && opened.log_end > Offset(11));
    }
}

#[test]
fn an_altered_or_stale_quorum_state_never_changes_the_vote() {
    let fs = small_log();
    let path = log_file("quorum-state");
    let stale = fs.content(&path).unwrap();
    let mut state = start(&fs).election.unwrap();
    state.voted = Some(quorate_core::ReplicaKey::new(NodeId(2), None));
    run(&mut start(&fs).store, 1, [StoreWrite::ElectionState(state.clone())]).unwrap();
    let check = |fs: MemFs| {
        for _restart in 0..2 {
            let opened = start(&fs);
            assert_eq!((opened.election.as_ref(), opened.log_end), (Some(&state), Offset(12)));
            assert!(opened.store.repair().unwrap().is_vote_unknown);
        }
    };
    check(edited(&fs, &path, Vec::clear));
    (0..5).for_each(|seed| check(edited(&fs.crash(seed), &path, |old| old.clone_from(&stale))));
    let text = String::from_utf8(fs.content(&path).unwrap()).unwrap();
    for at in 0..text.find("quorateCrc").unwrap() {
        check(edited(&fs, &path, |content| content[at] ^= 1));
    }
}

#[test]
fn the_synced_position_survives_damage_to_either_slot() {
    let sound = small_log();
    let short = edited(&sound, &newest_segment(&sound), Vec::clear);
    for (fs, synced) in [(&sound, None), (&short, Some(Some(id(12, 4))))] {
        for zeroed in [0..4096, 4096..8192, 10..40, 4100..4200] {
            let fs = edited(fs, &synced_file(), |content| content[zeroed].fill(0));
            assert_eq!(repair_of(&fs).map(|repair| repair.synced), synced);
        }
    }
    let destroyed = edited(&sound, &synced_file(), |content| content.fill(0));
    assert!(repair_of(&destroyed).unwrap().reason.contains("quorate-synced"));
    assert_eq!(repair_of(&untracked(sound)), None);
}

#[test]
fn a_position_from_before_a_new_format_is_ignored() {
    let fs = formatted();
    fs.install(&synced_file(), &small_log().content(&synced_file()).unwrap());
    assert!(repair_of(&fs.kill()).is_some(), "the same identity has lost its log");
    fs.install(&meta_file(), META.replace("001", "002").as_bytes());
    assert_eq!(repair_of(&fs), None);
}

#[test]
fn without_a_position_only_rolled_or_deleted_segments_prove_a_loss() {
    let fs = untracked(small_log());
    let flip = |content: &mut Vec<u8>| *content.last_mut().unwrap() ^= 1;
    assert!(repair_of(&edited(&fs, &log_file(FIRST_SEGMENT), flip)).is_some());
    assert!(repair_of(&without(&fs, &segments(&fs))).is_some());
    assert_eq!(repair_of(&edited(&fs, &newest_segment(&fs), flip)), None);
}

#[test]
fn another_implementation_in_between_raises_no_false_alarm() {
    let truncate = StoreWrite::Truncate { to: Offset(7) };
    let after = |snapshot: Option<OffsetAndEpoch>, writes: Vec<StoreWrite>| {
        let fs = small_log();
        let position = fs.content(&synced_file()).unwrap();
        let mut store = open_mem(&fs).unwrap().store;
        snapshot.map(|id| freeze(&fs, id)).transpose().unwrap();
        run(&mut store, 1, writes).unwrap();
        let fs = untracked(fs.kill());
        fs.install(&synced_file(), &position);
        fs
    };
    for fs in [
        after(None, vec![append(data(12, 4, 1, 9))]),
        after(None, vec![election(5), truncate.clone()]),
        after(None, vec![election(5), truncate.clone(), append(opening(7, 5))]),
        after(None, vec![election(5), truncate.clone(), append(data(7, 3, 9, 1))]),
        after(Some(id(9, 4)), vec![StoreWrite::MoveStart { to: id(9, 4) }]),
        after(Some(id(10, 5)), vec![election(5), StoreWrite::Install { id: id(10, 5) }]),
    ] {
        let check = |fs: &MemFs| assert_eq!(open_mem(fs).unwrap().store.repair(), None);
        crash_everywhere(&fs, |fs| open_mem(fs).is_ok(), check);
    }
    assert!(repair_of(&after(None, vec![truncate])).is_some(), "no leader asked for this");
}

#[test]
fn a_repair_ends_only_after_the_writes_before_it() {
    let fs = formatted();
    repair::begin(&fs, Path::new(DIR)).unwrap();
    let work = |fs: &MemFs| {
        let Ok(opened) = open_mem(fs) else { return false };
        // The commit thread waits in its first event until everything is queued.
        let (entered, has_entered) = std::sync::mpsc::channel();
        let (release, gate) = std::sync::mpsc::channel::<()>();
        let on_event = move |_| _ = (entered.send(()), gate.recv());
        let (submitter, _) = crate::start(opened.store, on_event, |_| ()).unwrap();
        submitter.submit(vec![(WriteId(1), election(1))]);
        has_entered.recv().unwrap();
        submitter.submit(vec![(WriteId(2), append(opening(0, 1)))]);
        submitter.finish_repair();
        submitter.submit(vec![(WriteId(3), election(2))]);
        drop(release);
        submitter.close().is_ok()
    };
    crash_everywhere(&fs, work, |fs| {
        let opened = start(fs);
        match opened.store.repair() {
            Some(_) => assert!(opened.election.is_none_or(|state| state.epoch < Epoch(2))),
            None => assert_eq!(opened.log_end, Offset(1)),
        }
    });
}

#[test]
fn only_accepting_the_loss_ends_a_repair_without_a_leader() {
    let fs = edited(&small_log(), &log_file("quorum-state"), Vec::clear);
    assert!(repair_of(&fs).is_some());
    assert!(repair_of(&without(&fs, &[MARKER_FILE.to_owned()])).unwrap().is_vote_unknown);
    assert!(repair_of(&edited(&fs, &log_file(MARKER_FILE), Vec::clear)).unwrap().is_vote_unknown);
    start(&fs).store.accept_loss().unwrap();
    assert_eq!(repair_of(&fs.crash(0)), None);
    assert_eq!(quorum_state::read(&fs, &log_dir()).unwrap().unwrap().epoch, Epoch(5));
}
