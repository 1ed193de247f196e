//! Directories of older Kafka and Quorate releases are sound, and damage in them is found.

use std::fs;

use super::*;
use crate::verify::verify;
use crate::{RealFs, repair};

const CHECKPOINT: &str = "leader-epoch-checkpoint";

/// Kafka 3.0 to 3.5 could append before the LeaderChange record. Epochs 5 and 12 ended before that
/// record was replicated.
fn irregular_log() -> Vec<EncodedBatch> {
    vec![
        data(0, 3, 2, 30),
        opening(2, 3),
        data(3, 3, 1, 200),
        data(4, 5, 1, 30),
        opening(5, 7),
        data(6, 7, 1, 200),
        data(7, 9, 1, 30),
        data(8, 9, 1, 200),
        opening(9, 9),
        data(10, 10, 1, 30),
        opening(11, 10),
        data(12, 12, 1, 30),
    ]
}

/// The same without the epochs that have no LeaderChange record.
fn complete_epochs() -> Vec<EncodedBatch> {
    vec![data(0, 3, 2, 30), opening(2, 3), data(3, 5, 1, 30), opening(4, 5), data(5, 5, 1, 30)]
}

fn without_checkpoint(fs: MemFs) -> MemFs {
    fs.remove(&log_file(CHECKPOINT)).unwrap();
    fs
}

/// Checks `verify` and two starts.
#[track_caller]
fn assert_sound(fs: &MemFs, log: &[EncodedBatch]) {
    assert_eq!(verified(fs).damage, []);
    for _ in 0..2 {
        let opened = open_mem(fs).unwrap();
        assert_eq!(opened.store.repair(), None);
        assert!(opened.notes.iter().all(|note| !note.is_damage()), "{:?}", opened.notes);
        assert_eq!(batches(fs, Path::new(DIR)), bytes(log));
    }
}

/// Overwrites bytes of a batch's header in whichever segment has the batch.
fn alter(fs: &MemFs, batch: &EncodedBatch, at: usize, with: &[u8]) {
    for path in segments(fs).iter().map(|name| log_file(name)) {
        let mut content = fs.content(&path).unwrap();
        if let Some(position) = content.windows(batch.bytes.len()).position(|b| b == batch.bytes) {
            content[position + at..][..with.len()].copy_from_slice(with);
            return fs.install(&path, &content);
        }
    }
    panic!("no segment has the batch at offset {}", batch.base);
}

#[test]
fn batches_before_the_leader_change_record_are_sound() {
    let log = irregular_log();
    for len in 1..=log.len() {
        let log = &log[..len];
        assert_sound(&untracked(closed(20, log)), log);
        assert_sound(&closed(20, log), log);
        assert_sound(&without_checkpoint(closed(20, log)), log);
    }
    let log = complete_epochs();
    assert_sound(&without_checkpoint(untracked(closed(20, &log))), &log);
}

#[test]
fn an_irregular_batch_that_nothing_confirms_starts_a_repair() {
    let fs = without_checkpoint(untracked(closed(20, &irregular_log())));
    assert_ne!(verified(&fs).damage, []);
    assert!(open_mem(&fs).unwrap().store.repair().is_some());
}

#[test]
fn every_altered_epoch_is_found_among_irregular_batches() {
    let log = irregular_log();
    for (writer, sound) in [("Kafka", untracked(closed(20, &log))), ("Quorate", closed(20, &log))] {
        for (index, batch) in log.iter().enumerate() {
            for epoch in (0..14).filter(|epoch| *epoch != batch.epoch.0) {
                let what = format!("{writer}: batch {index} with epoch {epoch}");
                let fs = sound.kill();
                alter(&fs, batch, 12, &epoch.to_be_bytes());
                assert_ne!(verified(&fs).damage, [], "{what}");
                let opened = open_mem(&fs).unwrap_or_else(|error| panic!("{what}: {error}"));
                assert!(opened.store.repair().is_some(), "{what}");
                assert!(bytes(&log[..index]).starts_with(&batches(&fs, Path::new(DIR))), "{what}");
            }
        }
    }
}

#[test]
fn a_misplaced_batch_in_a_directory_of_kafka_starts_a_repair() {
    let log = complete_epochs();
    let fs = untracked(closed(20, &log));
    alter(&fs, &log[4], 0, &77i64.to_be_bytes());
    let opened = open_mem(&fs).unwrap();
    assert_eq!(opened.log_end, Offset(5));
    assert!(opened.store.repair().unwrap().reason.contains("begins at offset 77"));
}

#[test]
fn an_altered_epoch_above_the_synced_position_is_truncated_without_a_repair() {
    let fs = small_log();
    let path = log_file(&segments(&fs).pop().unwrap());
    let torn = data(12, 5, 1, 10).bytes;
    fs.install(&path, &[&fs.content(&path).unwrap()[..], &torn].concat());
    let opened = open_mem(&fs).unwrap();
    assert_eq!((opened.log_end, opened.store.repair()), (Offset(12), None));
}

#[test]
fn a_follower_keeps_irregular_batches_through_a_power_cut() {
    let log = irregular_log();
    // A follower that has installed a snapshot can start anywhere.
    for (first, last) in
        (0..log.len()).flat_map(|first| (first..log.len()).map(move |last| (first, last)))
    {
        let (fs, mut store) = with_log(20, &[]);
        if let Some(before) = log[..first].last() {
            let id = id(before.end.0, before.epoch.0);
            freeze(&fs, id).unwrap();
            run(&mut store, 2, [StoreWrite::Install { id }]).unwrap();
        }
        let position = fs.content(&synced_file()).unwrap();
        let fetched = &log[first..=last];
        run(&mut store, 3, appends(fetched)).unwrap();
        for seed in 0..4 {
            let fs = fs.crash(seed);
            if seed == 0 {
                fs.install(&synced_file(), &position);
            }
            assert_sound(&fs, fetched);
        }
    }
}

#[test]
fn the_checkpoint_may_name_an_epoch_that_has_no_batch_yet() {
    let log = complete_epochs();
    for fs in [closed(20, &log), untracked(closed(20, &log))] {
        fs.install(&log_file(CHECKPOINT), b"0\n3\n3 0\n5 3\n20 6\n");
        assert_sound(&fs, &log);
        assert_eq!(fs.content(&log_file(CHECKPOINT)).unwrap(), b"0\n2\n3 0\n5 3\n");
    }
}

#[test]
fn the_checkpoint_may_begin_at_a_snapshot_inside_the_first_segment() {
    let log = complete_epochs();
    let fs = untracked(closed(20, &log));
    freeze(&fs, id(5, 5)).unwrap();
    fs.install(&log_file(CHECKPOINT), b"0\n1\n5 5\n");
    assert_sound(&fs, &log);
}

#[test]
fn a_snapshot_that_ends_inside_a_batch_is_passed_over() {
    let log = in_tens(&[(1, 0)], 60);
    for older in [None, Some(id(20, 1))] {
        let fs = untracked(closed(20, &log));
        for id in older.into_iter().chain([id(45, 1)]) {
            freeze(&fs, id).unwrap();
        }
        assert_eq!(verified(&fs).latest_snapshot, older);
        assert_sound(&fs, &log);
        assert_eq!(open_mem(&fs).unwrap().snapshots.last().map(|latest| latest.id), older);
        assert!(fs.content(&snapshot_file(id(45, 1))).is_some());
    }
    // Nothing else has the records before the log.
    let fs = untracked(closed(20, &log));
    freeze(&fs, id(45, 1)).unwrap();
    fs.remove(&log_file(&segments(&fs)[0])).unwrap();
    let error = open_mem(&fs).unwrap_err().to_string();
    assert!(error.contains("offset 45 is inside a batch"), "{error}");
}

#[test]
fn verify_and_later_starts_agree_with_a_start_on_several_altered_epochs() {
    let log = irregular_log();
    let mut random = crate::random::Random::new(1);
    for round in 0..400 {
        let log = &log[..=random.below(log.len())];
        let fs = if round % 2 == 0 { closed(20, log) } else { untracked(closed(20, log)) };
        let fs = if round % 4 < 2 { fs } else { without_checkpoint(fs) };
        for batch in log {
            if random.below(log.len()) < 2 {
                alter(&fs, batch, 12, &i32::try_from(random.below(14)).unwrap().to_be_bytes());
            }
        }
        let found = verified(&fs);
        let opened = open_mem(&fs).unwrap();
        let end = opened.log_end;
        assert_eq!(found.log_end, end, "round {round}");
        assert!(opened.store.repair().is_none() || !found.damage.is_empty(), "round {round}");
        let again = open_mem(&fs.crash(round)).unwrap();
        assert_eq!(again.log_end, end, "round {round}");
    }
}

fn written_by_db4b96c(name: &str) -> TempDir {
    golden::copy_of("../db4b96c", name)
}

#[test]
fn directories_of_db4b96c_open_whole() {
    const RECOVERED: i64 = 281_478_121_737_644;
    for (name, snapshot, end) in [
        ("controller", id(41, 1), id(63, 1)),
        ("recovered", id(RECOVERED, 1_000_001), id(RECOVERED + 9, 1_000_002)),
    ] {
        let dir = written_by_db4b96c(name);
        let before = batches(&RealFs, dir.path());
        assert_eq!(verify(&RealFs, dir.path(), &mut |_| ()).unwrap().damage, [], "{name}");
        let opened = golden::open(dir.path()).unwrap();
        assert_eq!((opened.notes, opened.store.repair()), (Vec::new(), None), "{name}");
        assert_eq!(opened.snapshots.last().unwrap().id, snapshot);
        assert_eq!(opened.log_end, end.offset);
        let election = opened.election.unwrap();
        assert_eq!((election.epoch, election.leader), (end.epoch, Some(NodeId(1))));
        assert_eq!(batches(&RealFs, dir.path()), before);
    }
}

#[test]
fn a_voter_of_each_other_release_opens_whole() {
    for (commit, snapshot, end) in
        [("4ab4841", 63, 66), ("4a9a00e3", 67, 80), ("d33b4485", 67, 80), ("1029f77a", 67, 90)]
    {
        let dir = golden::copy_of(&format!("../{commit}"), "data");
        let before = batches(&RealFs, dir.path());
        assert_eq!(verify(&RealFs, dir.path(), &mut |_| ()).unwrap().damage, [], "{commit}");
        let opened = golden::open(dir.path()).unwrap();
        assert_eq!(opened.store.repair(), None, "{commit}");
        assert_eq!(opened.snapshots.last().unwrap().id, id(snapshot, 1), "{commit}");
        assert_eq!(opened.log_end, Offset(end), "{commit}");
        assert_eq!(opened.election.unwrap().epoch, Epoch(2), "{commit}");
        assert_eq!(batches(&RealFs, dir.path()), before, "{commit}");
    }
}

#[test]
fn the_contradiction_that_1029f77a_stored_still_holds() {
    let dir = golden::copy_of("../1029f77a", "contradicted");
    let opened = golden::open(dir.path()).unwrap();
    let stored = opened.contradiction.unwrap();
    assert_eq!((stored.id, stored.leader, stored.log_end), (0xf181_d46a, NodeId(2), id(14, 1)));
    assert_eq!(opened.log_end, Offset(14));
}

#[test]
fn the_synced_position_of_db4b96c_reveals_a_lost_batch() {
    let dir = written_by_db4b96c("controller");
    let mut log = batches(&RealFs, dir.path());
    log.pop();
    fs::write(dir.path().join(LOG_DIR).join(FIRST_SEGMENT), log.concat()).unwrap();
    let store = golden::open(dir.path()).unwrap().store;
    assert_eq!(store.repair().unwrap().synced, Some(id(63, 1)));
}

#[test]
fn repairs_that_db4b96c_began_continue() {
    let dir = written_by_db4b96c("damaged");
    let opened = golden::open(dir.path()).unwrap();
    let damage = opened.store.repair().unwrap();
    assert!(damage.is_damage() && damage.reason.contains("position 4313"), "{damage:?}");
    assert_eq!((damage.synced, damage.is_vote_unknown), (Some(id(63, 1)), false));
    assert_eq!((opened.log_end, opened.election.unwrap().epoch), (Offset(57), Epoch(2)));
    assert_eq!(repair::quarantined(&RealFs, dir.path()).unwrap().len(), 1);

    let dir = written_by_db4b96c("replaced");
    let store = golden::open(dir.path()).unwrap().store;
    let replacement = store.repair().unwrap();
    assert!(replacement.is_vote_unknown && !replacement.is_damage(), "{replacement:?}");
}
