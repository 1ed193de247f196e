//! What a quorum replicates, and what it is told.

use bytes::Bytes;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};
use quorate_wire::batch::Batch;

use crate::snapshots::SnapshotReader;

/// An iterator over the records of a snapshot. Each must have from one byte to
/// [`SnapshotContent::MAX_RECORD_BYTES`](quorate_storage::SnapshotContent::MAX_RECORD_BYTES).
pub type SnapshotRecords = Box<dyn Iterator<Item = Bytes> + Send>;

/// The state that a quorum replicates. It is called on one thread, in order, and receives only
/// committed records.
///
/// A node starts with an empty state machine, loads the latest snapshot and applies all later
/// batches again. If that snapshot is damaged and quarantined, the node uses an older one. Without
/// a snapshot, it applies the log from offset 0.
///
/// A state machine with external state, such as files, must clear that state before a start.
/// Alternatively, it can store its position atomically with the state, and
/// [resume](StateMachine::resumes_at) there.
///
/// Without a [`snapshot`](StateMachine::snapshot) implementation the log grows forever, and a
/// quorum of such nodes never calls [`load`](StateMachine::load). `quorate_driver::conformance`
/// checks the rest of the contract.
pub trait StateMachine: Send + 'static {
    /// Applies a batch of data records. Called once for each batch, in the order of the log;
    /// batches of control records are left out, so offsets have gaps.
    fn apply(&mut self, batch: &CommittedBatch);

    /// Reports the end of a batch of control records, in the order of the log. The default does
    /// nothing.
    fn skip_control_batch(&mut self, end: OffsetAndEpoch) {
        let _ = end;
    }

    /// For a state on disk: the end of the last batch or snapshot that it includes, or offset 0 if
    /// it is new. Called once at startup. The node does not load or apply anything before that
    /// position, and applies a batch only once it is durable locally, so that the state never
    /// overtakes the log. Check the cluster id and
    /// [`Directory::has_position`](crate::Directory::has_position) first.
    ///
    /// The default, `None`, stands for a state in memory.
    fn resumes_at(&self) -> Option<OffsetAndEpoch> {
        None
    }

    /// Replaces the whole state with a snapshot's records. Called at startup if there is a
    /// snapshot, and when a leader's snapshot replaces the log, but never on a leader. Batches
    /// resume at the snapshot's end.
    ///
    /// If the file is damaged, the records end early and the node stops.
    ///
    /// # Panics
    /// The default implementation panics and so stops the node, because ignoring a snapshot would
    /// lose data.
    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        panic!("this state machine cannot load snapshot {}", snapshot.id());
    }

    /// Returns a view of the state as of the last applied batch or loaded snapshot. Another thread
    /// writes the view, so later calls of `apply` and `load` must not change it. The node drops
    /// each view before it requests the next.
    ///
    /// `None` means that no snapshot is available now. The default always returns `None`.
    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        None
    }

    /// Receives the data records with which this node's directory was formatted. Called once at
    /// startup, before any other method, if there are such records and no snapshot. They are not
    /// part of the log and can differ between nodes. The first leader's state machine appends them
    /// unless the log already has them (KIP-631). The default ignores them.
    fn bootstrap(&mut self, records: &[Bytes]) {
        let _ = records;
    }

    /// Called once after a start, when the state has reached the first high watermark that the
    /// node learned. Until then, it can be older than the state before the restart. This method
    /// must return quickly, and does nothing by default.
    fn caught_up(&mut self) {}

    /// The epoch or its leader changed. When this node leads, every record of older epochs has been
    /// applied, and the [token](Leadership::token) lets it append.
    fn leader_changed(&mut self, leadership: &Leadership);
}

/// The current epoch and leader, as reported to listeners.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The epoch.
    pub epoch: Epoch,
    /// Its leader, once known.
    pub leader: Option<NodeId>,
    /// The right to append in this epoch, if this node leads.
    pub token: Option<LeaderToken>,
}

/// A committed batch of data records.
#[derive(Clone, Debug)]
pub struct CommittedBatch(Batch);

impl CommittedBatch {
    /// Wraps a committed batch of data records that was validated before it was appended. For use
    /// by the driver. State machines never receive control batches.
    pub fn new(batch: Batch) -> Option<CommittedBatch> {
        (!batch.is_control()).then_some(CommittedBatch(batch))
    }

    /// The offset of the first record.
    pub fn base_offset(&self) -> Offset {
        Offset(self.0.base_offset())
    }

    /// The offset after the last record.
    pub fn end_offset(&self) -> Offset {
        Offset(self.0.end_offset())
    }

    /// The epoch of the leader that appended it.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.0.leader_epoch())
    }

    /// The time at which the leader created the batch, in milliseconds since 1970.
    pub fn timestamp(&self) -> i64 {
        self.0.base_timestamp()
    }

    /// The records' offsets and values.
    pub fn records(&self) -> impl Iterator<Item = (Offset, &[u8])> {
        // Whatever is in the log was checked before it was appended.
        let mut records = self.0.records().ok();
        std::iter::from_fn(move || {
            let (offset, value) = records.as_mut()?.next_value()?.ok()?;
            Some((Offset(offset), value))
        })
    }
}

/// Permission to append, valid in one epoch only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderToken {
    epoch: Epoch,
}

impl LeaderToken {
    /// Creates a token. For use by the driver of the epoch's leader.
    pub fn new(epoch: Epoch) -> LeaderToken {
        LeaderToken { epoch }
    }

    /// The epoch in which the token is valid.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }
}
