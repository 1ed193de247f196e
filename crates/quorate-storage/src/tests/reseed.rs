//! A recovery is installed with a failure before every file operation, and then repeated.

use std::collections::BTreeMap;

use quorate_core::DirectoryId;

use super::*;
use crate::meta_properties::{self, MetaProperties};
use crate::reseed::{Seed, check_unlocked, install, marker, move_log_aside, old_log_path};

const TAG: &str = "0a1b";

fn dir() -> &'static Path {
    Path::new(DIR)
}

fn start() -> OffsetAndEpoch {
    id(1 << 48, 1_000_002)
}

fn identity(byte: u8) -> MetaProperties {
    let directory = DirectoryId::from_bytes([byte; 16]);
    MetaProperties { cluster: "C".to_owned(), node: NODE, directory }
}

fn install_as(fs: &MemFs, tag: &str, byte: u8) -> Result<(), StorageError> {
    let snapshot = content(start(), 5).concat().into();
    install(fs, dir(), tag, &Seed::new(identity(byte), start(), snapshot, KRaftVersion(1)), 0)
}

/// A durable directory that a voter has used and closed.
fn survivor() -> MemFs {
    let fs = closed(2, &in_tens(&[(1, 0), (2, 15)], 30));
    fs.sync_dir(dir()).unwrap();
    fs.sync_dir(&log_dir()).unwrap();
    fs.crash(0)
}

fn old_log(fs: &MemFs) -> BTreeMap<String, Vec<u8>> {
    files(fs, &old_log_path(fs, dir(), TAG).unwrap().unwrap())
}

fn is_marked(fs: &MemFs) -> bool {
    marker(fs, dir()).unwrap().is_some_and(|it| it.tag == TAG && it.start == start())
}

fn files(fs: &MemFs, dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let names = fs.list(dir).unwrap_or_default().into_iter();
    names.map(|name| (name.clone(), fs.content(&dir.join(name)).unwrap())).collect()
}

/// The disks that each failure of `work` can leave, after a kill or a power cut.
fn interrupted(
    before: &MemFs,
    work: impl Fn(&MemFs) -> Result<(), StorageError>,
    seeds: u64,
) -> Vec<MemFs> {
    let whole = before.kill();
    work(&whole).unwrap();
    let mut disks = Vec::new();
    for at in 0..whole.operations() {
        let fs = before.kill();
        fs.fail_at(at, Fault::Forever(ErrorKind::Other));
        assert!(work(&fs).is_err(), "operation {at}");
        disks.push(fs.kill());
        disks.extend((0..seeds).map(|seed| fs.crash(seed + 100 * at as u64)));
    }
    disks
}

/// Checks that the installation is complete, has left no trace, or is named by a failed start.
fn is_new(fs: &MemFs, before: &MemFs) -> bool {
    let entries = |fs: &MemFs| {
        let names = fs.list(dir()).unwrap().into_iter().filter(|name| name != ".lock");
        (names.collect::<std::collections::BTreeSet<_>>(), files(fs, &log_dir()))
    };
    let is_untouched = entries(fs) == entries(before);
    let opened = match open_mem(&fs.kill()) {
        Ok(opened) => opened,
        Err(StorageError::Unformatted { .. }) if is_untouched => return false,
        Err(error) => {
            assert!(error.to_string().contains("install` did not finish here; repeat"), "{error}");
            return false;
        }
    };
    let is_new = opened.meta == identity(7);
    assert!(is_new || is_untouched);
    assert_eq!(is_marked(fs), is_new);
    let expected = if is_new { start() } else { id(30, 2) };
    assert_eq!(OffsetAndEpoch::new(opened.log_end, opened.election.unwrap().epoch), expected);
    assert_eq!(opened.store.repair(), None);
    is_new
}

fn repeat_interrupted_install(step: usize) {
    let work = |fs: &MemFs| install_as(fs, TAG, 7);
    for (before, is_blank) in [(survivor(), false), (MemFs::new([DIR]), true)] {
        let mut original = files(&before, &log_dir());
        original.insert(meta_properties::FILE_NAME.to_owned(), META.into());
        let once = interrupted(&before, work, 6);
        assert!(once.len() > 100);
        let twice = once.iter().step_by(29).flat_map(|fs| interrupted(fs, work, 1));
        for fs in twice.collect::<Vec<_>>().into_iter().chain(once).step_by(step) {
            is_new(&fs, &before);
            work(&fs).unwrap();
            let fs = fs.crash(fs.operations() as u64);
            assert!(is_new(&fs, &before));
            assert!(is_blank || old_log(&fs) == original);
        }
    }
}

#[test]
fn an_interrupted_install_can_be_repeated_and_keeps_the_old_log() {
    repeat_interrupted_install(7);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn an_interrupted_install_can_be_repeated_and_keeps_the_old_log_in_full() {
    repeat_interrupted_install(1);
}

#[test]
fn an_interrupted_move_can_be_repeated() {
    let work = |fs: &MemFs| move_log_aside(fs, dir(), TAG, start());
    // This node has fetched an old log again, after a first move.
    let again = survivor();
    work(&again).unwrap();
    let mut store = open_mem(&again).unwrap().store;
    run(&mut store, 1, [election(3)].into_iter().chain(appends(&in_tens(&[(3, 0)], 20)))).unwrap();
    store.close().unwrap();
    again.sync_dir(dir()).unwrap();
    again.sync_dir(&log_dir()).unwrap();
    for (before, tag) in [(survivor(), "0a1b"), (again.crash(0), "0a1b-2")] {
        let mut original = files(&before, &log_dir());
        original.insert(meta_properties::FILE_NAME.to_owned(), META.into());
        let path = dir().join(format!("__cluster_metadata-0.{tag}-stray"));
        for fs in interrupted(&before, work, 6) {
            work(&fs).unwrap();
            let fs = fs.crash(fs.operations() as u64);
            assert_eq!(old_log_path(&fs, dir(), TAG).unwrap().as_ref(), Some(&path));
            assert!(old_log(&fs) == original && is_marked(&fs));
            let opened = open_mem(&fs).unwrap();
            assert_eq!((opened.log_end, opened.store.repair()), (Offset::ZERO, None));
        }
    }
}

#[test]
fn a_repeated_install_keeps_later_votes_and_a_later_recovery() {
    let fs = survivor();
    install_as(&fs, TAG, 7).unwrap();
    let mut store = open_mem(&fs).unwrap().store;
    run(&mut store, 1, [election(1_000_009)]).unwrap();
    assert!(matches!(check_unlocked(&fs, dir()), Err(StorageError::Locked { .. })));
    assert!(matches!(install_as(&fs, "other", 8), Err(StorageError::Locked { .. })));
    store.close().unwrap();
    install_as(&fs, TAG, 7).unwrap();
    assert_eq!(open_mem(&fs).unwrap().election.unwrap().epoch, Epoch(1_000_009));

    install_as(&fs, "other", 8).unwrap();
    assert!(install_as(&fs, TAG, 7).unwrap_err().to_string().contains("make a new plan"));
    assert_eq!(open_mem(&fs).unwrap().meta, identity(8));
}
