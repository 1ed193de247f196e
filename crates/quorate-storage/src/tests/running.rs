//! Checks on an open store: scrubbing, checked reads, deleted files and descriptors.

use std::fs;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::*;
use crate::{MAX_OPEN_SEGMENTS, RealFs, ScrubStep, Scrubber, StoreEvent};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs one pass, and returns the steps that found damage.
fn scrub(store: &Store<MemFs>, start: i64, snapshot: Option<OffsetAndEpoch>) -> Vec<ScrubStep> {
    let mut scrubber = Scrubber::new(store.reader(), store.snapshots());
    let mut damage = Vec::new();
    for _ in 0..100 {
        match scrubber.step(Offset(start), snapshot, 100).unwrap() {
            ScrubStep::PassComplete => return damage,
            ScrubStep::Checked { bytes } => assert!(bytes < 400),
            step => damage.push(step),
        }
    }
    panic!("the pass does not end");
}

fn real_store() -> (tempfile::TempDir, Store<RealFs>) {
    let dir = formatted_on_disk();
    let mut store = open(&RealFs, dir.path()).unwrap().store;
    run(&mut store, 1, [election(1), append(opening(0, 1))]).unwrap();
    (dir, store)
}

#[test]
fn the_scrub_finds_every_damaged_byte_above_the_log_start() {
    let fs = small_log();
    let store = open_mem(&fs).unwrap().store;
    assert!(scrub(&store, 0, None).is_empty());
    for found in read_log(&fs.kill(), &log_dir()).unwrap().map(Result::unwrap) {
        let position = usize::try_from(found.batch.position()).unwrap();
        for at in position..position + found.batch.bytes().len() {
            fs.damage(&found.path, at, 0);
            let damage = scrub(&store, 0, None);
            let base = found.batch.base();
            let [ScrubStep::DamagedLog { offset, .. }] = damage[..] else { panic!("{damage:?}") };
            assert_eq!(offset, base);
            assert!(scrub(&store, found.batch.end().0, None).is_empty(), "byte {at} of {base}");
            fs.damage(&found.path, at, 0);
        }
    }
}

#[test]
fn one_scrub_step_reads_several_small_segments() {
    let fs = small_log();
    let store = open_mem(&fs).unwrap().store;
    let sizes = segments(&fs).into_iter().map(|name| fs.content(&log_file(&name)).unwrap().len());
    assert!(sizes.len() > 1);
    let size = sizes.sum::<usize>() as u64;
    let mut scrubber = Scrubber::new(store.reader(), store.snapshots());
    let steps = [(); 2].map(|()| scrubber.step(Offset::ZERO, None, 1 << 20).unwrap());
    let [ScrubStep::Checked { bytes }, ScrubStep::PassComplete] = steps else {
        panic!("{steps:?}")
    };
    assert_eq!(bytes, size);
}

#[test]
fn a_damaged_snapshot_is_neither_served_nor_passed_by_the_scrub() {
    let fs = small_log();
    let store = open_mem(&fs).unwrap().store;
    let id = freeze(&fs, id(9, 4)).unwrap().id;
    let sound = fs.content(&snapshot_file(id)).unwrap();
    let mut file = store.snapshots().open(id).unwrap().unwrap().checked();
    for position in (0..=sound.len()).rev() {
        let end = sound.len().min(position + 90);
        assert_eq!(file.read_at(position as u64, 90).unwrap(), sound[position..end]);
    }
    assert!(scrub(&store, 0, Some(id)).is_empty());
    let is_found = || matches!(scrub(&store, 0, Some(id))[..], [ScrubStep::DamagedSnapshot { .. }]);
    let header = content(id, 5)[0].len();
    for at in [header + 7, header + 80, sound.len() - 1] {
        fs.damage(&snapshot_file(id), at, 0);
        assert!(file.read_at(0, usize::MAX).unwrap_err().is_damage());
        assert!(is_found());
        fs.damage(&snapshot_file(id), at, 0);
    }
    for len in [0, header] {
        fs.install(&snapshot_file(id), &sound[..len]);
        assert!(is_found());
    }
    store.snapshots().quarantine(id).unwrap();
    assert!(is_found() && store.snapshots().open(id).unwrap().is_none());
}

#[test]
fn a_deleted_file_closes_the_store() {
    let sound = small_log();
    let others = [log_file("quorum-state"), synced_file(), meta_file()];
    for path in segments(&sound).iter().map(|name| log_file(name)).chain(others) {
        let fs = sound.kill();
        let mut store = open_mem(&fs).unwrap().store;
        store.committer().check_files().unwrap();
        fs.remove(&path).unwrap();
        let error = store.committer().check_files().unwrap_err().to_string();
        assert!(error.contains(path.to_str().unwrap()) && error.contains("deleted"), "{error}");
        assert!(run(&mut store, 1, [election(9)]).is_err());
    }
}

#[test]
fn an_idle_store_notices_a_segment_replaced_by_its_copy() {
    let (dir, store) = real_store();
    let (sender, events) = mpsc::channel();
    let _running = crate::start(store, move |event| drop(sender.send(event)), |_| ()).unwrap();
    let segment = dir.path().join(LOG_DIR).join(FIRST_SEGMENT);
    fs::copy(&segment, dir.path().join("copy")).unwrap();
    fs::rename(dir.path().join("copy"), segment).unwrap();
    let event = events.recv_timeout(TIMEOUT).unwrap();
    assert!(matches!(event, StoreEvent::Failed(error) if error.to_string().contains("replaced")));
}

#[test]
fn a_directory_replaced_by_an_older_copy_is_under_repair_at_the_next_start() {
    for (write, is_vote_unknown) in [
        (None, None),
        (Some(append(data(1, 1, 1, 20))), Some(false)),
        (Some(election(2)), Some(true)),
    ] {
        let (dir, mut store) = real_store();
        let aside = tempfile::tempdir().unwrap();
        let copy = aside.path().join("copy");
        let copied = std::process::Command::new("cp").arg("-a").arg(dir.path()).arg(&copy).status();
        assert!(copied.unwrap().success());
        run(&mut store, 3, write).unwrap();
        fs::rename(dir.path(), aside.path().join("original")).unwrap();
        fs::rename(copy, dir.path()).unwrap();
        // The stop comes before the first periodic check.
        let (submitter, _) = crate::start(store, |_| (), |_| ()).unwrap();
        assert!(submitter.close().unwrap_err().to_string().contains("replaced"));
        let store = open(&RealFs, dir.path()).unwrap().store;
        assert_eq!(store.repair().map(|repair| repair.is_vote_unknown), is_vote_unknown);
    }
}

#[test]
fn a_replacement_with_another_identity_is_left_alone() {
    let fs = small_log();
    let mut store = open_mem(&fs).unwrap().store;
    fs.remove(&synced_file()).unwrap();
    fs.install(&meta_file(), META.replace("001", "002").as_bytes());
    assert!(store.committer().check_files().is_err());
    assert_eq!(fs.content(&synced_file()), None);
}

#[test]
fn a_shortened_segment_closes_the_store() {
    let (dir, mut store) = real_store();
    fs::write(dir.path().join(LOG_DIR).join(FIRST_SEGMENT), "").unwrap();
    assert!(store.committer().check_files().unwrap_err().to_string().contains("shortened"));
}

#[test]
fn periodic_maintenance_makes_the_synced_position_survive_a_power_cut() {
    for maintain in [crate::Committer::flush_lagging, crate::Committer::tidy] {
        let (fs, mut store) = with_log(1, &[opening(0, 1)]);
        maintain(store.committer()).unwrap();
        for seed in 0..20 {
            let fs = fs.crash(seed);
            assert!(fs.damage(&log_file(FIRST_SEGMENT), 30, 0));
            assert!(open_mem(&fs).unwrap().store.repair().is_some(), "seed {seed}");
        }
    }
}

#[test]
fn a_store_that_is_never_idle_still_writes_the_epoch_checkpoint_and_indexes() {
    let (fs, store) = with_log(1, &[opening(0, 1)]);
    let (submitter, _) = crate::start(store, |_| (), |_| ()).unwrap();
    let is_written = |name| fs.content(&log_file(name)).is_some_and(|content| !content.is_empty());
    let started = Instant::now();
    for base in 1u32.. {
        let write = append(data(base.into(), 1, 1, 200));
        submitter.submit(vec![(WriteId(u64::from(base) + 2), write)]);
        if is_written("leader-epoch-checkpoint") && is_written("00000000000000000000.timeindex") {
            break;
        }
        assert!(started.elapsed() < TIMEOUT);
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn many_segments_need_few_descriptors() {
    let (dir, mut store) = real_store();
    let open_segments = || {
        let links = fs::read_dir("/proc/self/fd").unwrap().flatten();
        let targets = links.flat_map(|link| fs::read_link(link.path()));
        targets.filter(|target| target.starts_with(dir.path().join(LOG_DIR))).count()
    };
    let log: Vec<_> = (1..60).map(|base| data(base, 1, 1, 200)).collect();
    run(&mut store, 3, appends(&log)).unwrap();
    assert_eq!(open_segments(), MAX_OPEN_SEGMENTS);
    drop(store);
    let mut store = open(&RealFs, dir.path()).unwrap().store;
    for batch in &log {
        assert_eq!(store.reader().read(batch.base, batch.end, 0).unwrap()[0], batch.bytes);
    }
    assert_eq!(open_segments(), MAX_OPEN_SEGMENTS);
    let truncate = StoreWrite::Truncate { to: Offset(5) };
    run(&mut store, 1, [truncate].into_iter().chain(appends(&log[4..]))).unwrap();
    assert_eq!((batches(&RealFs, dir.path()).len(), open_segments()), (60, MAX_OPEN_SEGMENTS));
    fs::remove_file(dir.path().join(LOG_DIR).join(FIRST_SEGMENT)).unwrap();
    assert!(store.reader().read(Offset(0), Offset(1), 0).unwrap_err().is_damage());
    assert!(store.committer().check_files().is_err());
}

#[test]
fn running_out_of_descriptors_names_the_limit() {
    let error = StorageError::io("create", Path::new("f"))(rustix::io::Errno::MFILE.into());
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap();
    assert!(error.is_out_of_descriptors() && !error.is_damage());
    assert!(error.to_string().contains(&format!("{limit} open files (RLIMIT_NOFILE)")), "{error}");
}
