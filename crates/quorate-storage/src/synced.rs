//! The `quorate-synced` file: how much of the log and of `quorum-state` was durable.
//!
//! Invariant: the file never claims more than is durable. It is raised after the sync that it
//! describes, and lowered durably before a truncation. Recovery compares it with what it finds.
//!
//! The file has two slots on separate pages. Writes go to one slot until it is synced, and then to
//! the other, so a power cut can tear only one. `docs/reference/files.md` has the byte layout.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use quorate_core::io::ElectionState;
use quorate_core::message::KRaftVersion;
use quorate_core::{DirectoryId, Epoch, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_wire::crc::crc32c;

use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::meta_properties::{self, MetaProperties};
use crate::small_file;

/// The file is beside `meta.properties`, so that it outlives a deleted log directory.
pub(crate) const FILE_NAME: &str = "quorate-synced";

const MAGIC: u32 = u32::from_be_bytes(*b"QSY1");
const RECORD_BYTES: usize = 96;
const SLOT_BYTES: usize = 4096;

/// A slot repeats its record, so that a flipped bit does not make the position older.
const COPIES: usize = 2;

/// The durable part of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) start: Offset,
    pub(crate) end: OffsetAndEpoch,
    /// The sum of the epochs, which no batch CRC covers.
    epoch_sum: i64,
    /// The sum of each epoch times its first offset. The two sums locate one altered epoch.
    weighted_sum: i64,
}

impl Extent {
    /// Describes the part below `end` of a log with these epochs.
    pub(crate) fn new(start: Offset, end: Offset, epochs: &[(Epoch, Offset)]) -> Extent {
        let mut extent = Extent { start, ..Extent::default() };
        extent.end.offset = end;
        for (epoch, first) in epochs.iter().take_while(|(_, first)| *first < end) {
            extent.end.epoch = *epoch;
            let epoch = i64::from(epoch.0);
            extent.epoch_sum = extent.epoch_sum.wrapping_add(epoch);
            extent.weighted_sum = extent.weighted_sum.wrapping_add(epoch.wrapping_mul(first.0));
        }
        extent
    }

    /// Describes the empty log that follows an installed snapshot.
    pub(crate) fn after(snapshot: OffsetAndEpoch) -> Extent {
        Extent { start: snapshot.offset, end: snapshot, ..Extent::default() }
    }

    /// Whether `other` differs from this extent only in the epoch that begins at `first`.
    pub(crate) fn differs_at(&self, other: &Extent, first: Offset) -> bool {
        let change = other.epoch_sum.wrapping_sub(self.epoch_sum);
        (self.start, self.end.offset) == (other.start, other.end.offset)
            && change != 0
            && change.wrapping_mul(first.0) == other.weighted_sum.wrapping_sub(self.weighted_sum)
    }
}

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Synced {
    pub(crate) log: Extent,
    /// A copy of `quorum-state`. The voter list is not stored.
    pub(crate) election: Option<ElectionState>,
    /// The sequence number in `quorum-state`.
    pub(crate) election_sequence: u64,
    /// Restores a repair marker that was deleted by hand.
    pub(crate) is_under_repair: bool,
    /// The repair of an intact log, which has no marker. Release 0.1.1 reads it as any repair.
    pub(crate) are_votes_unknown: bool,
    /// The node stopped after its last write of `quorate-committed`. Every start clears this, also
    /// that of an earlier release.
    pub(crate) has_stopped: bool,
}

/// The result of reading the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    /// There is no file, or it is left over from before the directory was formatted again.
    Missing,
    /// No slot is readable. A crash cannot cause this.
    Damaged,
    Valid(Synced),
}

/// Reads the file in the data directory that `meta` describes.
pub(crate) fn read<F: FileSystem>(
    fs: &F,
    dir: &Path,
    meta: &MetaProperties,
) -> Result<Stored, StorageError> {
    let Some(content) = small_file::read(fs, &dir.join(FILE_NAME))? else {
        return Ok(Stored::Missing);
    };
    let slots = content.chunks(SLOT_BYTES).take(2);
    let records = slots.flat_map(|slot| slot.chunks(RECORD_BYTES).take(COPIES)).filter_map(decode);
    Ok(match records.max_by_key(|(_, sequence, _)| *sequence) {
        Some((owner, _, synced)) if is_owner(meta, owner) => Stored::Valid(synced),
        Some(_) => Stored::Missing,
        None => Stored::Damaged,
    })
}

/// The open file.
#[derive(Debug)]
pub(crate) struct SyncedFile<F: FileSystem> {
    pub(crate) path: PathBuf,
    pub(crate) file: F::File,
    owner: u32,
    sequence: u64,
    content: Synced,
    /// The slot to overwrite. The other one is durable.
    slot: u64,
    is_dirty: bool,
}

impl<F: FileSystem> SyncedFile<F> {
    /// Replaces the file durably. All blocks are written here: a later overwrite allocates
    /// nothing, so a journaling file system does not flush it together with the log.
    pub(crate) fn create(
        fs: &F,
        dir: &Path,
        meta: &MetaProperties,
        content: Synced,
    ) -> Result<SyncedFile<F>, StorageError> {
        let (path, owner) = (dir.join(FILE_NAME), owner(meta, meta.directory));
        let mut slot = encode(owner, 0, &content).repeat(COPIES);
        slot.resize(SLOT_BYTES, 0);
        small_file::replace(fs, &path, &slot.repeat(2))?;
        let file = fs.open(&path, OpenHow::Write).map_err(StorageError::io("open", &path))?;
        Ok(SyncedFile { path, file, owner, sequence: 0, content, slot: 0, is_dirty: false })
    }

    /// Writes the content into the directory that is now at this path, if that has the same
    /// identity. An older copy would otherwise look sound at the next start.
    pub(crate) fn recreate(&mut self, fs: &F) -> Result<(), StorageError> {
        if let Some(dir) = self.path.parent()
            && let Some(meta) = meta_properties::read(fs, dir)?
            && is_owner(&meta, self.owner)
        {
            *self = SyncedFile::create(fs, dir, &meta, self.content.clone())?;
        }
        Ok(())
    }

    pub(crate) fn content(&self) -> &Synced {
        &self.content
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.is_dirty
    }

    /// Changes the content with one write and no sync.
    pub(crate) fn update(&mut self, change: impl FnOnce(&mut Synced)) -> Result<(), StorageError> {
        change(&mut self.content);
        self.sequence += 1;
        self.is_dirty = true;
        self.write_slot()
    }

    /// Makes the content durable.
    pub(crate) fn sync(&mut self) -> Result<(), StorageError> {
        if !self.is_dirty {
            return Ok(());
        }
        self.file.sync_data().map_err(StorageError::io("sync", &self.path))?;
        self.is_dirty = false;
        self.slot ^= 1;
        // With the same content in both slots, either page may be lost.
        self.write_slot()
    }

    fn write_slot(&self) -> Result<(), StorageError> {
        let record = encode(self.owner, self.sequence, &self.content);
        self.file
            .write_all_at(&[IoSlice::new(&record); COPIES], self.slot * SLOT_BYTES as u64)
            .map_err(|error| StorageError::io("write", &self.path)(error))
    }
}

fn is_owner(meta: &MetaProperties, stored: u32) -> bool {
    // A directory from before KIP-853 gets its id after the store is opened.
    [owner(meta, meta.directory), owner(meta, None)].contains(&stored)
}

fn owner(meta: &MetaProperties, directory: Option<DirectoryId>) -> u32 {
    crc32c(&[meta.cluster.as_bytes(), &directory_bytes(directory)].concat())
}

fn directory_bytes(directory: Option<DirectoryId>) -> [u8; 16] {
    directory.map_or([0; 16], |id| *id.as_bytes())
}

fn encode(owner: u32, sequence: u64, synced: &Synced) -> [u8; RECORD_BYTES] {
    let mut record = [0; RECORD_BYTES];
    let (crc, body) = record.split_at_mut(4);
    let mut out = &mut *body;
    out.put_u32(MAGIC);
    out.put_u32(owner);
    out.put_u64(sequence);
    out.put_i64(synced.log.start.0);
    out.put_i64(synced.log.end.offset.0);
    out.put_i32(synced.log.end.epoch.0);
    out.put_i64(synced.log.epoch_sum);
    out.put_i64(synced.log.weighted_sum);
    out.put_u64(synced.election_sequence);
    out.put_u8(if synced.is_under_repair { 1 } else { 2 * u8::from(synced.are_votes_unknown) });
    out.put_u8(u8::from(synced.election.is_some()) << u8::from(synced.has_stopped));
    if let Some(election) = &synced.election {
        out.put_i16(election.kraft_version.0);
        out.put_i32(election.epoch.0);
        out.put_i32(election.leader.map_or(-1, |id| id.0));
        out.put_i32(election.voted.map_or(-1, |key| key.id.0));
        out.put_slice(&directory_bytes(election.voted.and_then(|key| key.directory)));
    }
    crc.copy_from_slice(&crc32c(body).to_be_bytes());
    record
}

/// Returns the owner, the sequence number and the content.
fn decode(mut record: &[u8]) -> Option<(u32, u64, Synced)> {
    if record.len() != RECORD_BYTES
        || record.get_u32() != crc32c(record)
        || record.get_u32() != MAGIC
    {
        return None;
    }
    let (owner, sequence) = (record.get_u32(), record.get_u64());
    let log = Extent {
        start: Offset(record.get_i64()),
        end: OffsetAndEpoch::new(Offset(record.get_i64()), Epoch(record.get_i32())),
        epoch_sum: record.get_i64(),
        weighted_sum: record.get_i64(),
    };
    let (election_sequence, repair) = (record.get_u64(), record.get_u8());
    let (is_under_repair, are_votes_unknown) = (!matches!(repair, 0 | 2), repair == 2);
    let node = |id: i32| (id >= 0).then_some(NodeId(id));
    let presence = record.get_u8();
    let has_stopped = presence == 2;
    let election = (presence != 0).then(|| ElectionState {
        kraft_version: KRaftVersion(record.get_i16()),
        epoch: Epoch(record.get_i32()),
        leader: node(record.get_i32()),
        voted: node(record.get_i32()).map(|id| {
            ReplicaKey::new(id, DirectoryId::from_bytes(record.get_u128().to_be_bytes()))
        }),
        voters: Vec::new(),
    });
    let synced = Synced {
        log,
        election,
        election_sequence,
        is_under_repair,
        are_votes_unknown,
        has_stopped,
    };
    Some((owner, sequence, synced))
}
