//! What all tests of the store share: a formatted disk in memory, and batches to put on it.

mod committed;
mod contradiction;
mod crash;
mod damage;
mod durability;
mod faults;
mod golden;
mod interrupted;
mod old_releases;
mod ownership;
mod power_cut;
mod reading;
mod repair;
mod reseed;
mod room;
mod running;
mod small_files;
mod snapshot_crash;
mod snapshot_start;
mod snapshots;
mod start_scripts;
mod verify;

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::io::{ElectionState, WriteId};
use quorate_core::message::KRaftVersion;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use quorate_wire::batch::{encode_control, encode_data};
use quorate_wire::control::{ControlRecord, KRaftVersionRecord, LeaderChangeMessage};
use tempfile::TempDir;

use crate::mem_fs::{Fault, MemFs};
use crate::verify::Verified;
use crate::{
    EncodedBatch, FileSystem, LOG_DIR, Opened, Options, RollLimits, Snapshot, SnapshotContent,
    Snapshots, StorageError, Store, StoreWrite, checkpoint, read_log,
};

/// The metadata log directory on the disks in memory.
const DIR: &str = "/disk/meta";

const NODE: NodeId = NodeId(1);

const META: &str = "node.id=1\ndirectory.id=QuorateDirOfNode001AAA\nversion=1\ncluster.id=C\n";

const FIRST_SEGMENT: &str = "00000000000000000000.log";

fn log_dir() -> PathBuf {
    Path::new(DIR).join(LOG_DIR)
}

fn log_file(name: &str) -> PathBuf {
    log_dir().join(name)
}

/// A disk with a formatted directory.
fn formatted() -> MemFs {
    let fs = MemFs::new([DIR, &format!("{DIR}/{LOG_DIR}")]);
    fs.install(&meta_file(), META.as_bytes());
    fs
}

/// The same with one file in its log directory.
fn formatted_with(name: &str, content: &[u8]) -> MemFs {
    let fs = formatted();
    fs.install(&log_file(name), content);
    fs
}

fn formatted_on_disk() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("meta.properties"), META).unwrap();
    dir
}

fn synced_file() -> PathBuf {
    Path::new(DIR).join(crate::synced::FILE_NAME)
}

/// The same directory as Kafka would have written it: no synced position and no checksum.
fn untracked(fs: MemFs) -> MemFs {
    crate::snapshot::remove_if_there(&fs, &synced_file()).unwrap();
    fs.sync_dir(Path::new(DIR)).unwrap();
    if let Ok(Some(state)) = crate::quorum_state::read(&fs, &log_dir()) {
        crate::quorum_state::write(&fs, &log_dir(), &state).unwrap();
    }
    fs
}

/// Opens with segments so small that a few batches fill one.
fn open<F: FileSystem>(fs: &F, dir: &Path) -> Result<Opened<F>, StorageError> {
    let limits = RollLimits { segment_bytes: 600, ..RollLimits::default() };
    Store::open(fs.clone(), Options { dir: dir.to_owned(), node: NODE, limits })
}

fn open_mem(fs: &MemFs) -> Result<Opened<MemFs>, StorageError> {
    open(fs, Path::new(DIR))
}

fn open_with<F: FileSystem>(fs: &F, limits: RollLimits) -> Store<F> {
    Store::open(fs.clone(), Options { dir: DIR.into(), node: NODE, limits }).unwrap().store
}

fn new_store() -> (MemFs, Store<MemFs>) {
    let fs = formatted();
    let store = open_mem(&fs).unwrap().store;
    (fs, store)
}

/// A new store that has recorded this epoch and appended this log.
fn with_log(epoch: i32, log: &[EncodedBatch]) -> (MemFs, Store<MemFs>) {
    let (fs, mut store) = new_store();
    run(&mut store, 1, [election(epoch)].into_iter().chain(appends(log))).unwrap();
    (fs, store)
}

/// The disk of such a store after a clean stop.
fn closed(epoch: i32, log: &[EncodedBatch]) -> MemFs {
    let (fs, store) = with_log(epoch, log);
    store.close().unwrap();
    fs
}

fn election(epoch: i32) -> StoreWrite {
    StoreWrite::ElectionState(ElectionState {
        epoch: Epoch(epoch),
        leader: Some(NODE),
        voted: None,
        kraft_version: KRaftVersion(1),
        voters: Vec::new(),
    })
}

/// The batch that opens an epoch, one record.
fn opening(base: i64, epoch: i32) -> EncodedBatch {
    let record = ControlRecord::LeaderChange(LeaderChangeMessage {
        version: 0,
        leader_id: 1,
        voters: Vec::new(),
        granting_voters: Vec::new(),
        unknown: Default::default(),
    });
    let bytes = encode_control(base, epoch, 1000 + base, &[record]).unwrap();
    encoded(base, 1, epoch, bytes)
}

/// A batch of this many records of this size.
fn data(base: i64, epoch: i32, records: usize, size: usize) -> EncodedBatch {
    let fill = u8::try_from(base.rem_euclid(250)).unwrap() + 1;
    let values = vec![Bytes::from(vec![fill; size]); records];
    encoded(base, records, epoch, encode_data(base, epoch, 1000 + base, &values))
}

fn encoded(base: i64, records: usize, epoch: i32, bytes: Bytes) -> EncodedBatch {
    let end = Offset(base).plus(records);
    let (base, epoch, max_timestamp) = (Offset(base), Epoch(epoch), 1000 + base);
    EncodedBatch { base, end, epoch, max_timestamp, bytes }
}

/// Does these writes, numbered from `first` on. Returns the last that is durable.
fn run<F: FileSystem>(
    store: &mut Store<F>,
    first: u64,
    writes: impl IntoIterator<Item = StoreWrite>,
) -> Result<u64, StorageError> {
    let mut queue: VecDeque<(WriteId, StoreWrite)> = (first..).map(WriteId).zip(writes).collect();
    let mut durable = first - 1;
    while !queue.is_empty() {
        durable = store.committer().run(&mut queue)?.0;
    }
    Ok(durable)
}

/// The batches on a disk, read beside the store.
fn batches<F: FileSystem>(fs: &F, dir: &Path) -> Vec<Bytes> {
    read_log(fs, &dir.join(LOG_DIR))
        .unwrap()
        .map(|found| found.unwrap().batch.bytes().clone())
        .collect()
}

fn id(offset: i64, epoch: i32) -> OffsetAndEpoch {
    OffsetAndEpoch::new(Offset(offset), Epoch(epoch))
}

fn level(kraft_version: i16) -> ControlRecord {
    let unknown = Default::default();
    ControlRecord::KRaftVersion(KRaftVersionRecord { version: 0, kraft_version, unknown })
}

/// The batches of a snapshot with kraft.version 1 and so many records.
fn content(id: OffsetAndEpoch, records: usize) -> Vec<Bytes> {
    let last_contained_log_timestamp = 999 + id.offset.0;
    let content = SnapshotContent { id, last_contained_log_timestamp, control: vec![level(1)] };
    let values = (0..records).map(|n| Bytes::from(format!("record {n} of {id}")));
    content.batches(values, || 7000).map(Result::unwrap).collect()
}

fn snapshots<F: FileSystem>(fs: &F) -> Snapshots<F> {
    Snapshots::new(fs.clone(), log_dir())
}

/// Writes a snapshot as a state machine's is.
fn freeze<F: FileSystem>(fs: &F, id: OffsetAndEpoch) -> Result<Snapshot, StorageError> {
    let mut writer = snapshots(fs).create(id)?;
    for batch in content(id, 5) {
        writer.append(&batch)?;
    }
    writer.freeze()
}

fn snapshot_file(id: OffsetAndEpoch) -> PathBuf {
    log_file(&checkpoint::file_name(id))
}

/// A log of these epochs with their first offsets, in batches of up to ten records, each in a segment of its own.
fn in_tens(epochs: &[(i32, i64)], end: i64) -> Vec<EncodedBatch> {
    let mut log = Vec::new();
    for (at, (epoch, start)) in epochs.iter().enumerate() {
        log.push(opening(*start, *epoch));
        let to = epochs.get(at + 1).map_or(end, |(_, next)| *next);
        let mut base = start + 1;
        while base < to {
            let next = (base / 10 * 10 + 10).min(to);
            let records = usize::try_from(next - base).unwrap();
            log.push(data(base, *epoch, records, 440 / records));
            base = next;
        }
    }
    log
}

fn appends(log: &[EncodedBatch]) -> impl Iterator<Item = StoreWrite> {
    log.iter().cloned().map(StoreWrite::Append)
}

/// Three segments, three epochs; the last batch is data.
fn small_log() -> MemFs {
    let (fs, mut store) = new_store();
    let writes = [
        election(1),
        append(opening(0, 1)),
        append(data(1, 1, 2, 30)),
        append(data(3, 1, 1, 250)),
        append(data(4, 1, 1, 60)),
        election(3),
        append(opening(5, 3)),
        append(data(6, 3, 1, 180)),
        append(data(7, 3, 1, 100)),
        election(4),
        append(opening(8, 4)),
        append(data(9, 4, 3, 20)),
    ];
    run(&mut store, 1, writes).unwrap();
    store.close().unwrap();
    fs
}

fn segments(fs: &MemFs) -> Vec<String> {
    let mut names = fs.list(&log_dir()).unwrap();
    names.retain(|name| name.ends_with(".log"));
    names
}

/// A copy of the disk in which one file is changed.
fn edited(fs: &MemFs, path: &Path, edit: impl FnOnce(&mut Vec<u8>)) -> MemFs {
    let fs = fs.kill();
    let mut content = fs.content(path).unwrap();
    edit(&mut content);
    fs.install(path, &content);
    fs
}

fn bytes(log: &[EncodedBatch]) -> Vec<Bytes> {
    log.iter().map(|batch| batch.bytes.clone()).collect()
}

fn verified(fs: &MemFs) -> Verified {
    crate::verify::verify(fs, Path::new(DIR), &mut |_| ()).unwrap()
}

fn append(batch: EncodedBatch) -> StoreWrite {
    StoreWrite::Append(batch)
}

fn meta_file() -> PathBuf {
    Path::new(DIR).join("meta.properties")
}

/// Corrects the checksum of a batch that was changed on purpose.
fn sign(batch: &mut [u8]) {
    let crc = quorate_wire::crc::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}
