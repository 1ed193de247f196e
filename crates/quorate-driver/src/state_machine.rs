//! What a quorum replicates, and what it is told.

use bytes::Bytes;
use quorate_core::{Epoch, NodeId, Offset};
use quorate_wire::batch::Batch;

use crate::snapshots::SnapshotReader;

/// The records of a snapshot, one after another. Each has a byte at the least, and
/// [`SnapshotContent::MAX_RECORD_BYTES`](quorate_storage::SnapshotContent::MAX_RECORD_BYTES) at the most.
pub type SnapshotRecords = Box<dyn Iterator<Item = Bytes> + Send>;

/// What a quorum replicates. Called on one thread, in order, with committed records alone.
///
/// Each start begins with an empty state machine. The latest snapshot is loaded into it, then all batches after that are
/// applied once more; all from offset 0 if there is no snapshot. Where the latest turned out to be damaged and was set aside, it
/// begins with an older one, or at offset 0. A state machine that keeps its state elsewhere, say on disk, has to empty it before
/// a start; or to keep with it, atomically, up to which offset it has applied, and skip batches that end at or below that: then it
/// must also know a directory that was formatted anew.
///
/// A state machine that gives no [`snapshot`](StateMachine::snapshot) gets a log that only grows, and a quorum
/// of such nodes has no snapshots to [`load`](StateMachine::load). `quorate_driver::conformance` checks the rest.
pub trait StateMachine: Send + 'static {
    /// Applies a batch of data records. Called once for each batch, in the order of the log; batches of control
    /// records are left out, so offsets have gaps.
    fn apply(&mut self, batch: &CommittedBatch);

    /// Replaces everything by the records of a snapshot. Called at a start that has a snapshot, and when a leader's snapshot
    /// took the place of the log; never while this node leads. Batches go on at the snapshot's end.
    ///
    /// Should the file turn out to be damaged, the records end early, and the node stops.
    ///
    /// # Panics
    /// By default: who makes no snapshots has nothing to load them with, and to go on without would lose data. The node
    /// stops then.
    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        panic!("this state machine cannot load snapshot {}", snapshot.id());
    }

    /// A view of the state as of the last batch that was applied or loaded: it is written by another thread, while batches are
    /// applied or another snapshot is loaded here, and neither may change it. A node has one at a time: it asks again when it has
    /// dropped the one before. `None`: not now. By default there never is one.
    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        None
    }

    /// The data records with which this node's directory was formatted. Called once at a start, before anything else, if there
    /// is no snapshot and there are such records. They are no part of the log, and may differ from node to node: the state
    /// machine of the first leader appends them, if the log has none of them (KIP-631). Ignored by default.
    fn bootstrap(&mut self, records: &[Bytes]) {
        let _ = records;
    }

    /// Called once after a start, when the state has reached the first high watermark that the
    /// node learned. Until then, it can be older than the state before the restart. This method
    /// must return quickly, and does nothing by default.
    fn caught_up(&mut self) {}

    /// The epoch or its leader changed. When this node leads, every record of older epochs has been applied,
    /// and the [token](Leadership::token) lets it append.
    fn leader_changed(&mut self, leadership: &Leadership);
}

/// Who leads, as listeners see it.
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
    /// For the driver: a batch of data records, committed and checked before it was appended. Batches of control
    /// records are not for state machines.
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

    /// When the leader made it, in milliseconds since 1970.
    pub fn timestamp(&self) -> i64 {
        self.0.base_timestamp()
    }

    /// The records' offsets and values.
    pub fn records(&self) -> impl Iterator<Item = (Offset, &[u8])> {
        // Whatever is in the log was checked before it was appended.
        let records = self.0.records().into_iter().flatten();
        records
            .map_while(Result::ok)
            .map(|record| (Offset(record.offset), record.value.unwrap_or_default()))
    }
}

/// The right to append in one epoch. It is worth nothing in any other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderToken {
    epoch: Epoch,
}

impl LeaderToken {
    /// For the driver of a replica that leads this epoch.
    pub fn new(epoch: Epoch) -> LeaderToken {
        LeaderToken { epoch }
    }

    /// The epoch that it is for.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }
}
