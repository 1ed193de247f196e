//! The stored committed offset.

use super::repair::{crash_everywhere, without};
use super::*;
use crate::committed::FILE_NAME;
use crate::{Committed, StoreEvent, last_run};

fn log() -> [EncodedBatch; 3] {
    [opening(0, 1), data(1, 1, 2, 20), data(3, 1, 2, 20)]
}

fn stored(fs: &MemFs) -> (i64, bool) {
    let committed = open_mem(fs).unwrap().committed;
    (committed.offset.0, committed.is_exact)
}

fn stopped_at(offset: i64) -> MemFs {
    let (fs, store) = with_log(1, &log());
    store.close_at(Committed { offset: Offset(offset), is_exact: true }).unwrap();
    fs
}

#[test]
fn a_crash_never_lowers_the_offset() {
    let reached = std::cell::Cell::new(1);
    let record = |fs: &MemFs| {
        reached.set(1);
        let Ok(opened) = open_mem(fs) else { return false };
        let mut file = opened.store.committed_file();
        (2..=5).all(|at| matches!(file.record(Offset(at)), Ok(true)) && reached.replace(at) < at)
    };
    crash_everywhere(&stopped_at(1), record, |fs| assert!(stored(fs).0 >= reached.get()));
}

#[test]
fn the_offset_is_exact_only_directly_after_a_clean_stop() {
    let fs = stopped_at(3);
    let after_kafka = without(&fs, &[last_run::FILE_NAME.to_owned()]);
    assert_eq!(stored(&after_kafka), (3, false));
    assert_eq!(stored(&fs), (3, true));
    assert_eq!(stored(&fs.kill()), (3, false));
}

#[test]
fn a_damaged_offset_is_ignored() {
    let damaged = |edit: fn(&mut Vec<u8>)| {
        let fs = edited(&stopped_at(3), &log_file(FILE_NAME), edit);
        assert_eq!(open_mem(&fs).unwrap().store.repair(), None);
        stored(&fs).0
    };
    assert_eq!(damaged(|file| file[15] ^= 4), 3);
    assert_eq!(damaged(|file| [15, 4111].into_iter().for_each(|at| file[at] ^= 4)), 0);
    assert_eq!(damaged(|file| file.truncate(24)), 0);
    assert_eq!(damaged(|file| file.resize(17 << 20, 0)), 0);
}

#[test]
fn an_offset_of_other_records_is_ignored() {
    for replacement in [vec![], vec![data(3, 1, 2, 21)]] {
        let fs = stopped_at(5);
        let mut store = open_mem(&fs).unwrap().store;
        let truncation = [StoreWrite::Truncate { to: Offset(3) }];
        run(&mut store, 1, truncation.into_iter().chain(appends(&replacement))).unwrap();
        store.close().unwrap();
        assert_eq!(stored(&fs), (0, false));
    }
}

#[test]
fn an_offset_at_the_log_start_needs_no_batch() {
    let (fs, mut store) = with_log(1, &log());
    freeze(&fs, id(9, 1)).unwrap();
    run(&mut store, 9, [StoreWrite::Install { id: id(9, 1) }]).unwrap();
    assert!(!store.committed_file().record(Offset(10)).unwrap());
    store.close_at(Committed { offset: Offset(9), is_exact: true }).unwrap();
    assert_eq!(stored(&fs), (9, true));
}

#[test]
fn an_accepted_loss_discards_the_offset() {
    let fs = stopped_at(3);
    open_mem(&fs).unwrap().store.accept_loss().unwrap();
    assert_eq!(stored(&fs), (0, false));
}

#[test]
fn a_failed_write_of_the_offset_closes_the_store() {
    let dir = formatted_on_disk();
    let mut store = open(&crate::RealFs, dir.path()).unwrap().store;
    run(&mut store, 1, [election(1)].into_iter().chain(appends(&log()))).unwrap();
    std::fs::create_dir(dir.path().join(LOG_DIR).join(FILE_NAME)).unwrap();
    let (events, received) = std::sync::mpsc::channel();
    let (submitter, _) =
        crate::start(store, move |event| events.send(event).unwrap(), |_| ()).unwrap();
    submitter.store_committed(Committed { offset: Offset(3), is_exact: false });
    let event = received.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
    assert!(matches!(event, StoreEvent::Failed(error) if error.to_string().contains(FILE_NAME)));
    assert!(submitter.close().is_err());
}
