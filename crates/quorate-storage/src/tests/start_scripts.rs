//! Start scripts delete `quorum-state`, `meta.properties` or the whole log directory.

use quorate_core::ReplicaKey;

use super::repair::{crash_everywhere, without};
use super::*;
use crate::repair::{self, MARKER_FILE, Repair};
use crate::{last_run, quorum_state};

const STATE: &str = quorum_state::FILE_NAME;

fn vote(epoch: i32) -> ElectionState {
    ElectionState {
        epoch: Epoch(epoch),
        leader: None,
        voted: Some(ReplicaKey::new(NodeId(2), None)),
        kraft_version: KRaftVersion(0),
        voters: [1, 2, 3].map(NodeId).into(),
    }
}

/// A static voter that was killed with two records of epoch 1 and a vote in epoch 3.
fn voter() -> MemFs {
    let (fs, mut store) = with_log(1, &[opening(0, 1), data(1, 1, 1, 20)]);
    run(&mut store, 4, [StoreWrite::ElectionState(vote(3))]).unwrap();
    fs.kill()
}

fn deleted(fs: &MemFs) -> MemFs {
    let fs = fs.kill();
    crate::snapshot::remove_if_there(&fs, &log_file(STATE)).unwrap();
    fs.sync_dir(&log_dir()).unwrap();
    fs
}

/// Kafka has started, and has written this state.
fn after_kafka(fs: &MemFs, state: &ElectionState) -> MemFs {
    let fs = without(fs, &[last_run::FILE_NAME.to_owned()]);
    quorum_state::write(&fs, &log_dir(), state).unwrap();
    fs
}

fn formatted_again(fs: &MemFs, id: &str) -> MemFs {
    let fs = deleted(fs);
    fs.install(&meta_file(), META.replace("001", id).as_bytes());
    fs
}

fn assert_votes_unknown(fs: &MemFs) {
    assert_eq!(verified(fs).damage, []);
    let opened = open_mem(fs).unwrap();
    assert_eq!((opened.store.repair(), opened.log_end), (Some(&Repair::of_votes()), Offset(2)));
    assert!(fs.content(&log_file(MARKER_FILE)).is_none(), "Kafka could not start");
}

fn assert_needs_a_leader(fs: &MemFs) {
    let repair = open_mem(fs).unwrap().store.repair().cloned();
    assert!(repair.is_some_and(|repair| !repair.is_log_intact));
    assert!(fs.content(&log_file(MARKER_FILE)).is_some());
}

#[test]
fn a_deleted_quorum_state_is_restored_at_every_start_and_crash() {
    let check = |fs: &MemFs| {
        let fs = deleted(fs);
        let opened = open_mem(&fs).unwrap();
        assert_eq!((opened.election, opened.store.repair()), (Some(vote(3)), None));
        assert_eq!(quorum_state::read(&fs, &log_dir()).unwrap(), Some(vote(3)));
    };
    crash_everywhere(&deleted(&voter()), |fs| open_mem(fs).is_ok(), check);
}

#[test]
fn the_copy_is_not_trusted_after_kafka_ran() {
    let fs = deleted(&after_kafka(&voter(), &vote(9)));
    crash_everywhere(&fs, |fs| open_mem(fs).is_ok(), assert_votes_unknown);
    crash_everywhere(&fs, |fs| open_mem(fs).is_ok(), |fs| assert_votes_unknown(&deleted(fs)));
    let mut opened = open_mem(&fs).unwrap();
    assert_eq!(opened.election.unwrap().epoch, Epoch(3), "no vote of Quorate is repeated");
    opened.store.committer().finish_repair().unwrap();
    assert_eq!(open_mem(&deleted(&fs.crash(0))).unwrap().store.repair(), None);
}

#[test]
fn the_copy_is_trusted_again_after_a_start_on_kafkas_file() {
    let fs = after_kafka(&voter(), &vote(9));
    drop(open_mem(&fs).unwrap());
    let opened = open_mem(&deleted(&fs)).unwrap();
    assert_eq!((opened.election, opened.store.repair()), (Some(vote(9)), None));
}

#[test]
fn kafkas_directory_without_the_file_has_unknown_votes() {
    assert_votes_unknown(&deleted(&untracked(after_kafka(&voter(), &vote(3)))));
    // Kafka itself started without the file, and so went back to the log's epoch.
    assert_votes_unknown(&after_kafka(&voter(), &vote(1)));
}

#[test]
fn kafkas_epoch_may_be_below_that_of_its_log() {
    let fs = untracked(after_kafka(&voter(), &vote(0)));
    fs.install(&log_file("leader-epoch-checkpoint"), b"0\n1\n1 0\n");
    assert_votes_unknown(&fs);
    assert_eq!(open_mem(&fs).unwrap().election.unwrap().epoch, Epoch(1));
}

#[test]
fn a_copy_from_an_earlier_run_is_not_trusted() {
    let fs = voter();
    let old = fs.content(&synced_file()).unwrap();
    run(&mut open_mem(&fs).unwrap().store, 1, [StoreWrite::ElectionState(vote(4))]).unwrap();
    drop(open_mem(&fs).unwrap());
    assert_votes_unknown(&deleted(&edited(&fs, &synced_file(), |content| *content = old)));
}

#[test]
fn a_new_format_keeps_the_vote_and_the_synced_position() {
    let check = |fs: &MemFs| {
        let opened = open_mem(&formatted_again(fs, "TWO")).unwrap();
        assert_eq!((opened.election, opened.store.repair()), (Some(vote(3)), None));
    };
    crash_everywhere(&formatted_again(&voter(), "ONE"), |fs| open_mem(fs).is_ok(), check);
    let segment = log_file(FIRST_SEGMENT);
    assert_needs_a_leader(&formatted_again(&edited(&voter(), &segment, Vec::clear), "ONE"));
}

#[test]
fn lost_records_need_a_leader_with_or_without_proof() {
    let segment = log_file(FIRST_SEGMENT);
    for fs in [voter(), after_kafka(&voter(), &vote(3))] {
        assert_needs_a_leader(&deleted(&edited(&fs, &segment, Vec::clear)));
        assert_needs_a_leader(&without(&fs, &fs.list(&log_dir()).unwrap()));
    }
    let kafkas = deleted(&untracked(after_kafka(&voter(), &vote(3))));
    assert_needs_a_leader(&without(&kafkas, &["00000000000000000000.log".to_owned()]));
}

#[test]
fn a_log_that_was_in_another_directory_is_found() {
    let (fs, new) = (voter(), Path::new("/disk/new"));
    fs.create_dir(new).unwrap();
    fs.install(&new.join("meta.properties"), META.replace("001", "XYZ").as_bytes());
    let all = [new.to_owned(), PathBuf::from(DIR)];
    assert_eq!(repair::former_directory(&fs, new, &all).unwrap(), Some(Path::new(DIR)));
    assert_eq!(repair::former_directory(&fs, Path::new(DIR), &all).unwrap(), None);
    repair::begin(&fs, new).unwrap();
    assert_eq!(repair::former_directory(&fs, new, &all).unwrap(), None);
}

fn awaits_voters(fs: &MemFs) -> bool {
    open_mem(fs).unwrap().store.await_other_voters().unwrap()
}

#[test]
fn an_empty_voter_has_a_marker_only_once_it_follows_a_leader() {
    let fs = formatted();
    let mut store = open_mem(&fs).unwrap().store;
    assert!(store.await_other_voters().unwrap());
    let unattached = ElectionState { voted: None, ..vote(3) };
    run(&mut store, 1, [StoreWrite::ElectionState(unattached.clone())]).unwrap();
    assert!(fs.content(&log_file(MARKER_FILE)).is_none(), "Kafka could not start");
    assert!(awaits_voters(&deleted(&fs)) && awaits_voters(&after_kafka(&fs, &unattached)));

    let follower = ElectionState { leader: Some(NodeId(2)), ..unattached };
    run(&mut store, 2, [StoreWrite::ElectionState(follower)]).unwrap();
    assert_needs_a_leader(&fs.kill());
    assert!(!awaits_voters(&fs.kill()));
}

#[test]
fn a_voter_that_took_part_in_a_quorum_does_not_wait_again() {
    let fs = formatted();
    let mut store = open_mem(&fs).unwrap().store;
    assert!(store.await_other_voters().unwrap());
    let unattached = ElectionState { voted: None, ..vote(0) };
    run(&mut store, 1, [StoreWrite::ElectionState(unattached)]).unwrap();
    store.committer().finish_repair().unwrap();
    for fs in [deleted(&fs), after_kafka(&fs, &vote(1)), voter()] {
        assert!(!awaits_voters(&fs));
    }
}
