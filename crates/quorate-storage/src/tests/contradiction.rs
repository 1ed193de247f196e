//! The stored contradiction and retirement.

use quorate_core::NodeId;
use quorate_core::contradiction::{Contradiction, FILE_NAME};

use super::repair::crash_everywhere;
use super::*;
use crate::StoreEvent;

fn log() -> [EncodedBatch; 2] {
    [opening(0, 1), data(1, 1, 2, 20)]
}

fn contradiction() -> Contradiction {
    Contradiction { id: 0xc0ffee, leader: NodeId(2), log_end: id(3, 1) }
}

fn stored(fs: &MemFs) -> Option<Contradiction> {
    open_mem(fs).unwrap().contradiction
}

fn contradicted() -> MemFs {
    let (fs, mut store) = with_log(2, &log());
    run(&mut store, 9, vec![StoreWrite::Contradiction(Some(contradiction()))]).unwrap();
    store.close().unwrap();
    fs
}

/// Changes the log as a program does that ignores the file.
fn after_writes(writes: Vec<StoreWrite>) -> MemFs {
    let fs = contradicted();
    let mut store = open_mem(&fs).unwrap().store;
    run(&mut store, 1, writes).unwrap();
    store.close().unwrap();
    fs
}

#[test]
fn a_crash_keeps_the_earlier_or_the_later_contradiction() {
    let later = Contradiction { leader: NodeId(3), ..contradiction() };
    let replace = |fs: &MemFs| {
        let Ok(mut opened) = open_mem(fs) else { return false };
        run(&mut opened.store, 1, vec![StoreWrite::Contradiction(Some(later))]).is_ok()
    };
    crash_everywhere(&contradicted(), replace, |fs| {
        assert!([Some(contradiction()), Some(later)].contains(&stored(fs)));
    });
}

#[test]
fn only_a_log_that_has_grown_voids_it() {
    let truncate = StoreWrite::Truncate { to: Offset(1) };
    assert_eq!(stored(&after_writes(vec![truncate.clone()])), Some(contradiction()));
    let longer = vec![StoreWrite::Append(data(3, 1, 1, 20))];
    let later_epoch = vec![truncate, StoreWrite::Append(opening(1, 2))];
    for writes in [longer, later_epoch] {
        let fs = after_writes(writes);
        assert_eq!(stored(&fs), None);
        assert_eq!(fs.content(&log_file(FILE_NAME)), None);
    }
}

#[test]
fn a_damaged_file_still_protects_the_log() {
    let edits: [fn(&mut Vec<u8>); 3] =
        [Vec::clear, |file| file[3] = 0xff, |file| file.resize(17 << 20, 0)];
    for edit in edits {
        let fs = edited(&contradicted(), &log_file(FILE_NAME), edit);
        assert_eq!(stored(&fs).map(|stored| stored.log_end), Some(id(3, 1)));
    }
}

#[test]
fn a_retirement_is_found_at_the_next_start() {
    let (fs, mut store) = with_log(2, &log());
    run(&mut store, 9, vec![StoreWrite::Retired]).unwrap();
    drop(store);
    assert!(open_mem(&fs).unwrap().is_retired);
    assert!(!open_mem(&contradicted()).unwrap().is_retired);
}

#[test]
fn an_accepted_loss_removes_it() {
    let fs = contradicted();
    open_mem(&fs).unwrap().store.accept_loss().unwrap();
    assert_eq!(stored(&fs), None);
}

#[test]
fn no_later_epoch_is_stored_without_it() {
    let dir = formatted_on_disk();
    let store = open(&crate::RealFs, dir.path()).unwrap().store;
    let blocked = dir.path().join(LOG_DIR).join(FILE_NAME);
    std::fs::create_dir(&blocked).unwrap();
    let (events, received) = std::sync::mpsc::channel();
    let (submitter, _) =
        crate::start(store, move |event| events.send(event).unwrap(), |_| ()).unwrap();
    submitter.submit(vec![(WriteId(1), election(1))]);
    submitter.submit(vec![(WriteId(2), StoreWrite::Contradiction(Some(contradiction())))]);
    submitter.submit(vec![(WriteId(3), election(6))]);
    assert!(submitter.close().is_err());
    assert!(!received.iter().any(|event| matches!(event, StoreEvent::Durable(WriteId(2..)))));

    std::fs::remove_dir(&blocked).unwrap();
    let election = open(&crate::RealFs, dir.path()).unwrap().election;
    assert!(election.is_none_or(|state| state.epoch == Epoch(1)));
}
