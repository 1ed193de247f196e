//! The snapshot lane: what is written beside the log, one snapshot of our own and one that a leader sends.
//!
//! Blocks on the disk, so it belongs on a thread of its own; has neither thread nor clock. What it cannot write is given up and
//! was never promised; after a directory that cannot be synced nothing can be relied on, and the node must stop.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_core::OffsetAndEpoch;
use quorate_core::io::{Input, ReceivedSnapshot, Snapshot, SnapshotWrite};
use quorate_core::message::ControlRecord;
use quorate_rpc::records;
use quorate_storage::fs::FileSystem;
use quorate_storage::{
    ContentBatches, SnapshotContent, SnapshotReceiver, SnapshotWriter, Snapshots, StorageError,
    VerifiedSnapshot,
};

use crate::state_machine::SnapshotRecords;

/// A snapshot of the state machine, to be written.
pub struct OwnSnapshot {
    /// The metadata of a snapshot.
    pub content: SnapshotContent,
    /// The state.
    pub records: SnapshotRecords,
}

/// The progress of writing a local snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// No snapshot is being written.
    Nothing,
    /// A batch was written, and more work remains.
    Some,
    /// The snapshot is durable. Report it to the core.
    Frozen(Snapshot),
    /// Writing failed, and the partial file was deleted. A later attempt may succeed.
    Failed {
        /// The snapshot id.
        id: OffsetAndEpoch,
        /// The reason.
        reason: String,
    },
}

/// The time in milliseconds since 1970.
type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;
type Batches = ContentBatches<SnapshotRecords, Box<dyn FnMut() -> i64 + Send>>;

/// Writes snapshots into one directory.
pub struct SnapshotLane<F: FileSystem> {
    snapshots: Snapshots<F>,
    now_ms: Clock,
    own: Option<Own<F>>,
    incoming: Option<Incoming<F>>,
    /// The snapshot that was received last and is whole. The core need not take it; any other that has its name is the core's.
    received: Option<OffsetAndEpoch>,
}

struct Own<F: FileSystem> {
    id: OffsetAndEpoch,
    writer: SnapshotWriter<F>,
    batches: Batches,
    /// The reason that the state machine gave for a [`failure`].
    reason: Arc<OnceLock<String>>,
}

/// The start of a record that reports the failure of a snapshot's iterator.
pub const FAILURE_PREFIX: &[u8] = b"\0the snapshot failed\0";

/// The records with which a state machine discards its snapshot: an empty one, which no snapshot
/// may have, and then the reason.
pub fn failure(reason: &str) -> [Bytes; 2] {
    [Bytes::new(), [FAILURE_PREFIX, reason.as_bytes()].concat().into()]
}

/// Stores the reason of a [`failure`] among the records.
fn watch(mut records: SnapshotRecords, reason: Arc<OnceLock<String>>) -> SnapshotRecords {
    Box::new(std::iter::from_fn(move || {
        let record = records.next()?;
        if record.is_empty()
            && let Some(text) =
                records.next().as_deref().and_then(|it| it.strip_prefix(FAILURE_PREFIX))
        {
            reason.get_or_init(|| String::from_utf8_lossy(text).into_owned());
        }
        Some(record)
    }))
}

struct Incoming<F: FileSystem> {
    id: OffsetAndEpoch,
    size: u64,
    /// Or why it cannot be written.
    file: Result<SnapshotReceiver<F>, String>,
    /// The core knows that it cannot be written.
    is_told: bool,
}

impl<F: FileSystem> SnapshotLane<F> {
    /// Creates a writer for this directory. `now_ms` supplies batch timestamps, in milliseconds
    /// since 1970.
    pub fn new(
        snapshots: Snapshots<F>,
        now_ms: impl Fn() -> i64 + Send + Sync + 'static,
    ) -> SnapshotLane<F> {
        let (own, incoming, received) = (None, None, None);
        SnapshotLane { snapshots, now_ms: Arc::new(now_ms), own, incoming, received }
    }

    /// The snapshots in the directory.
    pub fn snapshots(&self) -> &Snapshots<F> {
        &self.snapshots
    }

    /// Starts a local snapshot, discarding any incomplete one. Call
    /// [`write_some`](SnapshotLane::write_some) to write it.
    ///
    /// # Errors
    /// An I/O error. No snapshot is in progress afterwards, and a later attempt may succeed.
    pub fn begin(&mut self, own: OwnSnapshot) -> Result<(), StorageError> {
        self.own = None;
        let OwnSnapshot { content, records } = own;
        let id = content.id;
        let writer = self.snapshots.create(id)?;
        let now_ms = self.now_ms.clone();
        let now_ms: Box<dyn FnMut() -> i64 + Send> = Box::new(move || now_ms());
        let reason = Arc::new(OnceLock::new());
        let batches = content.batches(watch(records, reason.clone()), now_ms);
        self.own = Some(Own { id, writer, batches, reason });
        Ok(())
    }

    /// Whether a local snapshot is in progress.
    pub fn is_writing(&self) -> bool {
        self.own.is_some()
    }

    /// Writes the next batch of the local snapshot, or freezes it.
    ///
    /// # Errors
    /// The directory cannot be synced: the node must stop.
    pub fn write_some(&mut self) -> Result<Written, StorageError> {
        let Some(mut own) = self.own.take() else { return Ok(Written::Nothing) };
        let id = own.id;
        let failed = |reason: String| Ok(Written::Failed { id, reason });
        match own.batches.next() {
            Some(Ok(batch)) => match own.writer.append(&batch) {
                Ok(()) => {
                    self.own = Some(own);
                    Ok(Written::Some)
                }
                Err(error) => failed(error.to_string()),
            },
            Some(Err(error)) => {
                failed(own.reason.get().cloned().unwrap_or_else(|| error.to_string()))
            }
            None => {
                // Ours has the name from here on.
                self.received.take_if(|received| *received == id);
                match own.writer.freeze() {
                    Ok(snapshot) => Ok(Written::Frozen(snapshot)),
                    Err(error) if is_final(&error) => Err(error),
                    Err(error) => failed(error.to_string()),
                }
            }
        }
    }

    /// Deletes a local snapshot that the core ignored because a later snapshot replaced the log.
    ///
    /// # Errors
    /// The directory cannot be synced: the node must stop.
    pub fn discard(&mut self, id: OffsetAndEpoch) -> Result<(), StorageError> {
        match self.received == Some(id) {
            true => Ok(()),
            false => self.remove(id),
        }
    }

    /// Performs one of the core's download writes, which must be passed in order, and returns any
    /// input for the core. Each [`Finish`](SnapshotWrite::Finish) has one result, unless the
    /// download's failure was already reported.
    ///
    /// # Errors
    /// The directory cannot be synced: the node must stop.
    pub fn receive(&mut self, write: SnapshotWrite) -> Result<Option<Input>, StorageError> {
        match write {
            SnapshotWrite::Begin { id, size } => {
                // What there was goes first.
                self.incoming = None;
                let file = self.snapshots.receive(id, size).map_err(|error| error.to_string());
                self.incoming = Some(Incoming { id, size, file, is_told: false });
                Ok(None)
            }
            SnapshotWrite::Append { id, position, bytes } => {
                let Some(incoming) = self.incoming.as_mut().filter(|incoming| incoming.id == id)
                else {
                    return Ok(None);
                };
                if incoming.is_told {
                    return Ok(None);
                }
                let stored = match &mut incoming.file {
                    Ok(file) => file.append(position, &bytes).map_err(|error| error.to_string()),
                    Err(reason) => Err(reason.clone()),
                };
                match stored {
                    Ok(through) => Ok(Some(Input::SnapshotStored { id, through })),
                    Err(reason) => {
                        let len = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
                        incoming.file = Err(reason.clone());
                        // With the last bytes the core asks for the end, and that has the answer.
                        incoming.is_told = position.saturating_add(len) < incoming.size;
                        let result = Err(reason);
                        Ok(incoming.is_told.then_some(Input::SnapshotReceived { id, result }))
                    }
                }
            }
            SnapshotWrite::Finish { id } => {
                let known = self.incoming.as_ref().filter(|incoming| incoming.id == id);
                if known.is_some_and(|incoming| incoming.is_told) {
                    self.incoming = None;
                    return Ok(None);
                }
                let result = self.finish(id)?;
                Ok(Some(Input::SnapshotReceived { id, result }))
            }
            SnapshotWrite::Abandon { id } => {
                self.incoming.take_if(|incoming| incoming.id == id);
                // Under this name there may be one of our own, which the core counts.
                if self.received.take_if(|received| *received == id).is_some() {
                    self.remove(id)?;
                }
                Ok(None)
            }
        }
    }

    fn finish(
        &mut self,
        id: OffsetAndEpoch,
    ) -> Result<Result<ReceivedSnapshot, String>, StorageError> {
        let file = match self.incoming.take_if(|incoming| incoming.id == id) {
            Some(Incoming { file, .. }) => file,
            None => Err("the partial download no longer exists".to_owned()),
        };
        let (file, control) = match file.and_then(|file| self.verify(id, file)) {
            Ok(verified) => verified,
            Err(reason) => return Ok(Err(reason)),
        };
        // What fails may be done nevertheless.
        self.received = Some(id);
        match file.freeze() {
            Ok(Snapshot { size, .. }) => Ok(Ok(ReceivedSnapshot { size, control })),
            Err(error) if is_final(&error) => Err(error),
            Err(error) => Ok(Err(error.to_string())),
        }
    }

    /// Looks over a snapshot that is complete, before it has its name: a start trusts whatever has one.
    fn verify(
        &self,
        id: OffsetAndEpoch,
        file: SnapshotReceiver<F>,
    ) -> Result<(VerifiedSnapshot<F>, Vec<ControlRecord>), String> {
        let is_there = self.snapshots.open(id).map_err(|error| error.to_string())?.is_some();
        if is_there && self.received != Some(id) {
            // It may be served, and another file of the same records need not have the same bytes.
            return Err("a local snapshot already ends at that offset".to_owned());
        }
        let file = file.verify().map_err(|error| error.to_string())?;
        let control = file.summary().control.iter().cloned().map(records::control_in);
        let control = control.collect::<Result<_, _>>()?;
        Ok((file, control))
    }

    /// Removes a snapshot, if it is there. One that stays has what a leader had committed, so it does no harm.
    fn remove(&self, id: OffsetAndEpoch) -> Result<(), StorageError> {
        match self.snapshots.remove(id) {
            Err(error) if is_final(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

impl<F: FileSystem> fmt::Debug for SnapshotLane<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotLane")
            .field("own", &self.own.as_ref().map(|own| own.id))
            .field("incoming", &self.incoming.as_ref().map(|incoming| incoming.id))
            .finish_non_exhaustive()
    }
}

/// Whether a directory could not be synced. A part file that could not has promised nothing.
fn is_final(error: &StorageError) -> bool {
    match error {
        StorageError::Io { action: "sync", path, .. } => {
            path.extension().is_none_or(|extension| extension != "part")
        }
        _ => false,
    }
}

impl fmt::Debug for OwnSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnSnapshot {}", self.content.id)
    }
}
