//! Reads and writes whole checkpoint files: bootstrap checkpoints and snapshots.
//!
//! A checkpoint is a sequence of batches: control records, data records, then a footer (KIP-630).
//! Its offsets start at 0 and are unrelated to those of the log.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_wire::batch::control_records;
use quorate_wire::control::ControlRecord;

use crate::error::{LEAVE, StorageError};
use crate::fs::{File, FileSystem, OpenHow};
use crate::scan::{LogBatch, Scan, open_if_there};
use crate::small_file;

/// The content of a checkpoint.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Checkpoint {
    /// The control records, including the header and footer.
    pub control: Vec<ControlRecord>,
    /// The values of its data records.
    pub data: Vec<Bytes>,
}

/// The end offset and epoch of the checkpoint that a formatter writes.
pub const BOOTSTRAP: OffsetAndEpoch =
    OffsetAndEpoch { offset: Offset(0), epoch: quorate_core::Epoch(0) };

/// The file that the formatters of Kafka 3.3 to 4.3 write next to the log directory.
pub const BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";

const BOOTSTRAP_NEXT: &str = "this file holds the cluster's bootstrap records: copy the file from a node that was \
 formatted with the same options. Deleting it would change the cluster's initial state";

/// No batch of a checkpoint is longer. Kafka makes them of 8 MiB at most; a reader needs no more memory than this.
pub(crate) const MAX_BATCH_BYTES: usize = 16 << 20;

/// `00000000000000000042-0000000003.checkpoint` for `42@3`.
pub fn file_name(id: OffsetAndEpoch) -> String {
    format!("{:020}-{:010}.checkpoint", id.offset.0, id.epoch.0)
}

/// The id in the name of a checkpoint; `None` for any other name.
pub fn parse_file_name(name: &str) -> Option<OffsetAndEpoch> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    let digits = |text: &str, n| text.len() == n && text.bytes().all(|c| c.is_ascii_digit());
    if !digits(offset, 20) || !digits(epoch, 10) {
        return None;
    }
    let offset = Offset(offset.parse().ok()?);
    Some(OffsetAndEpoch::new(offset, quorate_core::Epoch(epoch.parse().ok()?)))
}

/// Writes the `bootstrap.checkpoint` of Kafka 4.0 to 4.3 into a log directory, durably.
///
/// # Errors
///
/// An I/O error.
pub fn write_bootstrap<F: FileSystem>(
    fs: &F,
    dir: &Path,
    batches: &[Bytes],
) -> Result<(), StorageError> {
    small_file::replace(fs, &dir.join(BOOTSTRAP_FILE), &batches.concat())
}

/// Reads a checkpoint, or returns `None` if it does not exist.
///
/// # Errors
///
/// A batch is unreadable or misplaced. The error gives its position.
pub fn read<F: FileSystem>(fs: &F, path: &Path) -> Result<Option<Checkpoint>, StorageError> {
    let Some((file, size)) = open_if_there(fs, path)? else { return Ok(None) };
    let mut scan = Scan::new(&file, path, 0, size).with_batches_up_to(MAX_BATCH_BYTES);
    let mut checkpoint = Checkpoint::default();
    let mut order = Order::of(path);
    while let Some(batch) = scan.next()? {
        let refuse = |reason| StorageError::corrupt(path, batch.position(), reason);
        let control = order.add(&batch).map_err(refuse)?;
        if !batch.batch().is_control() {
            checkpoint.data.extend(scan.values(&batch)?);
        }
        checkpoint.control.extend(control);
    }
    order.end().map_err(|reason| StorageError::corrupt(path, size, reason))?;
    Ok(Some(checkpoint))
}

/// Reads the records in the `bootstrap.checkpoint` of a data directory, which formatters of Kafka
/// 3.3 to 4.3 write; `None` if there is none.
///
/// # Errors
///
/// As for [`read`].
pub fn read_bootstrap<F: FileSystem>(
    fs: &F,
    dir: &Path,
) -> Result<Option<Vec<Bytes>>, StorageError> {
    let checkpoint = read(fs, &dir.join(BOOTSTRAP_FILE))?;
    Ok(checkpoint.map(|checkpoint| checkpoint.data))
}

/// Adds recovery advice to an error about a damaged bootstrap file that is needed at startup.
pub fn needed(error: StorageError) -> StorageError {
    let StorageError::Corrupt { path, position, reason } = error else { return error };
    StorageError::Corrupt {
        path,
        position,
        reason: format!("{reason}; {BOOTSTRAP_NEXT}. Otherwise {LEAVE}"),
    }
}

/// What batches make a checkpoint: offsets from 0 on, the header first, the footer last.
///
/// A `bootstrap.checkpoint` may have data records alone: the first formatters wrote neither header nor footer (KAFKA-14183).
///
/// Differs from Kafka, which reads one without a footer: the first voters may be missing from a part.
#[derive(Debug, Default)]
pub(crate) struct Order {
    may_be_bare: bool,
    end: Offset,
    has_begun: bool,
    /// The footer is there: nothing may follow.
    has_ended: bool,
    /// There is neither header nor footer.
    is_bare: bool,
}

impl Order {
    /// Of the batches of this file.
    pub(crate) fn of(path: &Path) -> Order {
        let may_be_bare = path.file_name().is_some_and(|name| name == BOOTSTRAP_FILE);
        Order { may_be_bare, ..Order::default() }
    }

    /// There is neither header nor footer, and need not be.
    pub(crate) fn is_bare(&self) -> bool {
        self.is_bare
    }

    /// Takes the next batch and gives its control records, or says what is wrong with it.
    pub(crate) fn add(&mut self, batch: &LogBatch) -> Result<Vec<ControlRecord>, String> {
        if batch.base() != self.end {
            return Err(format!("the batch begins at offset {}, not {}", batch.base(), self.end));
        }
        if self.has_ended {
            return Err("a batch follows the snapshot footer".to_owned());
        }
        batch.batch().raft_check().map_err(|error| error.to_string())?;
        let control = control_records(batch.batch()).map_err(|error| error.to_string())?;
        let control: Vec<ControlRecord> = control.into_iter().map(|(_, record)| record).collect();
        let has_header = matches!(control.first(), Some(ControlRecord::SnapshotHeader(_)));
        if !self.has_begun && self.may_be_bare && !batch.batch().is_control() {
            self.is_bare = true;
        }
        if !self.has_begun && !has_header && !self.is_bare {
            return Err("the first record is not a snapshot header".to_owned());
        }
        let others = control.iter().skip(usize::from(!self.has_begun));
        if others.clone().any(|record| matches!(record, ControlRecord::SnapshotHeader(_))) {
            return Err("there is a second snapshot header".to_owned());
        }
        self.has_begun = true;
        self.end = batch.end();
        self.has_ended = matches!(control.last(), Some(ControlRecord::SnapshotFooter(_)));
        Ok(control)
    }

    /// Whether the batches so far are all, or what is missing.
    pub(crate) fn end(&self) -> Result<(), String> {
        match self.has_ended || self.is_bare {
            true => Ok(()),
            false => Err("the file ends without a snapshot footer".to_owned()),
        }
    }
}

/// Writes a checkpoint durably: writes a temporary file, syncs it, makes it read-only and renames
/// it. The batches must be a control batch that starts with the header, the data batches, and a
/// batch with the footer.
///
/// # Errors
///
/// An I/O error.
pub fn write<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
    id: OffsetAndEpoch,
    batches: &[Bytes],
) -> Result<PathBuf, StorageError> {
    let name = file_name(id);
    let path = log_dir.join(&name);
    // The form of Kafka's own unfinished snapshots, which it removes at its start, as we do. It must not
    // open any other file that ends so.
    let part = log_dir.join(name.replace(".checkpoint", "-0.checkpoint.part"));
    // One that is left from an attempt before is read-only.
    let _ = fs.remove(&part);
    let file = fs.open(&part, OpenHow::Truncate).map_err(StorageError::io("create", &part))?;
    let slices: Vec<IoSlice<'_>> = batches.iter().map(|batch| IoSlice::new(batch)).collect();
    file.write_all_at(&slices, 0).map_err(StorageError::io("write", &part))?;
    file.sync_data().map_err(StorageError::io("sync", &part))?;
    file.set_read_only().map_err(StorageError::io("make read-only", &part))?;
    fs.rename(&part, &path).map_err(StorageError::io("rename to", &path))?;
    small_file::sync_parent(fs, &path)?;
    Ok(path)
}
