//! The `quorate-committed` file: how much of the log its replica knew to be committed.
//!
//! A start checks the file against the log, so its writes need no order with the log's writes. They
//! alternate between two slots on separate pages, and a power cut can tear only one.
//! `docs/reference/files.md` has the byte layout.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use quorate_core::Offset;
use quorate_core::history::Committed;
use quorate_wire::batch::BatchHeader;
use quorate_wire::crc::crc32c;

use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::reader::LogReader;
use crate::small_file;
use crate::snapshot::remove_if_there;

pub(crate) const FILE_NAME: &str = "quorate-committed";

const MAGIC: u32 = u32::from_be_bytes(*b"QCO1");
const RECORD_BYTES: usize = 25;
const SLOT_BYTES: usize = 4096;

/// The epoch and the checksum of a batch. The checksum does not cover the epoch.
type BatchId = (i32, u32);

/// Writes the committed offset of an open store. It blocks on the disk, apart from the log's writes.
#[derive(Debug)]
pub struct CommittedFile<F: FileSystem> {
    fs: F,
    path: PathBuf,
    log: LogReader<F>,
    /// The first write replaces the file, whatever state it is in.
    file: Option<F::File>,
    /// The slot to overwrite. The other one is durable.
    slot: u64,
}

impl<F: FileSystem> CommittedFile<F> {
    pub(crate) fn new(fs: F, log_dir: &Path, log: LogReader<F>) -> CommittedFile<F> {
        CommittedFile { fs, path: log_dir.join(FILE_NAME), log, file: None, slot: 0 }
    }

    /// Stores an offset durably. The log must be durable below it. Returns false if the attempt
    /// should be repeated later, because the batch is unreadable or no file can be opened now.
    ///
    /// # Errors
    ///
    /// A write or sync failed.
    pub fn record(&mut self, offset: Offset) -> Result<bool, StorageError> {
        self.write(Committed { offset, is_exact: false })
    }

    pub(crate) fn write(&mut self, committed: Committed) -> Result<bool, StorageError> {
        let is_in_snapshot = committed.offset <= self.log.start();
        let batch = batch_before(&self.log, committed.offset).or(is_in_snapshot.then_some((0, 0)));
        let Some(batch) = batch else { return Ok(false) };
        match self.write_record(encode(committed, batch)) {
            Err(error) if error.is_out_of_descriptors() => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn write_record(&mut self, mut record: Vec<u8>) -> Result<(), StorageError> {
        let path = &self.path;
        let Some(file) = &self.file else {
            record.resize(SLOT_BYTES, 0);
            small_file::replace(&self.fs, path, &record.repeat(2))?;
            let file =
                self.fs.open(path, OpenHow::Write).map_err(StorageError::io("open", path))?;
            self.file = Some(file);
            return Ok(());
        };
        file.write_all_at(&[IoSlice::new(&record)], self.slot * SLOT_BYTES as u64)
            .map_err(StorageError::io("write", path))?;
        self.slot ^= 1;
        file.sync_data().map_err(StorageError::io("sync", path))
    }

    /// Returns the highest stored offset that matches the log or lies in the latest snapshot.
    pub(crate) fn read(&self, snapshot_end: Offset) -> Result<Committed, StorageError> {
        let content = match small_file::read(&self.fs, &self.path) {
            Err(error @ StorageError::Io { .. }) => {
                tracing::error!(
                    path = %self.path.display(),
                    "cannot read the stored committed offset; check the file's owner and the disk. \
                     If you delete it, the node accepts the log of the next leader that it finds"
                );
                return Err(error);
            }
            content => content.ok().flatten().unwrap_or_default(),
        };
        let matches = |(Committed { offset, .. }, batch): &(Committed, BatchId)| {
            *offset <= snapshot_end || batch_before(&self.log, *offset) == Some(*batch)
        };
        let records = content.chunks(SLOT_BYTES).take(2).filter_map(decode).filter(matches);
        let best = records.map(|(committed, _)| committed).max_by_key(|it| it.offset);
        if best.is_none() && !content.is_empty() {
            tracing::warn!(
                path = %self.path.display(),
                "ignoring the stored committed offset: it is damaged or does not match the log"
            );
        }
        Ok(best.unwrap_or_default())
    }

    /// Discards the offset durably.
    pub(crate) fn remove(self) -> Result<(), StorageError> {
        remove_if_there(&self.fs, &self.path)?;
        small_file::sync_parent(&self.fs, &self.path)
    }
}

fn batch_before<F: FileSystem>(log: &LogReader<F>, end: Offset) -> Option<BatchId> {
    let batch = log.batch_at(Offset(end.0.checked_sub(1)?))?;
    let header = BatchHeader::parse(&batch).ok()?;
    Some((header.partition_leader_epoch, header.crc))
}

fn encode(committed: Committed, (epoch, crc): BatchId) -> Vec<u8> {
    let mut body = Vec::new();
    body.put_u32(MAGIC);
    body.put_i64(committed.offset.0);
    body.put_i32(epoch);
    body.put_u32(crc);
    body.put_u8(u8::from(committed.is_exact));
    [&crc32c(&body).to_be_bytes()[..], &body].concat()
}

fn decode(slot: &[u8]) -> Option<(Committed, BatchId)> {
    let mut record = slot.get(..RECORD_BYTES)?;
    if record.get_u32() != crc32c(record) || record.get_u32() != MAGIC {
        return None;
    }
    let (offset, batch) = (Offset(record.get_i64()), (record.get_i32(), record.get_u32()));
    Some((Committed { offset, is_exact: record.get_u8() == 1 }, batch))
}
