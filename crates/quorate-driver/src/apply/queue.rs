//! The state that the driver and the applier share.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_storage::{Tail, TailRead};
use quorate_wire::batch::BatchHeader;

use crate::service::{Service, ServiceHost, ServiceInput};
use crate::{Leadership, Limits};

/// The memory that a queued batch needs besides its bytes: its entry in a queue that can be half
/// empty, and its allocation's header and padding.
pub(super) const BATCH_OVERHEAD: usize = 2 * size_of::<QueuedBatch>() + 48;

/// A message from the driver to the applier.
pub(crate) enum Notice {
    /// The leader changed when the high watermark was `at`.
    Leader {
        at: Offset,
        leadership: Leadership,
    },
    /// A snapshot from the leader replaced the log.
    Install(OffsetAndEpoch),
    /// The directory was reopened, and may have lost the log from `committed` on.
    Reopened {
        committed: Offset,
    },
    Service(ServiceInput),
    /// The first high watermark since the start.
    CatchUp(Offset),
    SnapshotRequested(Requester),
    /// Withdraws the snapshot requests so far. The driver repeats those that are still open.
    SnapshotRequestsServed,
    /// The snapshot that was taken last is on disk, and has this size.
    SnapshotWritten(u64),
    /// The snapshot that was taken last is no longer being written.
    SnapshotEnded {
        has_failed: bool,
    },
}

/// The origin of a snapshot request. Of several, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Requester {
    /// The embedding program, with the number of its request.
    Local(u64),
    Remote,
}

/// An encoded batch and its offsets.
pub(super) struct QueuedBatch {
    pub(super) base: Offset,
    pub(super) end: Offset,
    pub(super) bytes: Bytes,
}

impl QueuedBatch {
    pub(super) fn new(bytes: Bytes) -> Option<QueuedBatch> {
        let header = BatchHeader::parse(&bytes).ok()?;
        let (base, end) = (Offset(header.base_offset), Offset(header.end_offset()));
        Some(QueuedBatch { base, end, bytes })
    }
}

/// The input of an [`Applier`](super::Applier), filled by
/// [`Driver::feed`](crate::driver::Driver::feed). A node keeps it behind a mutex.
#[derive(Default)]
pub struct ApplyQueue {
    pub(super) limits: Limits,
    /// Consecutive committed batches.
    pub(super) batches: VecDeque<QueuedBatch>,
    pub(super) bytes: usize,
    /// Batches below this offset were queued, or left to be read from disk.
    queued_end: Offset,
    /// Batches below this offset are committed and on disk.
    pub(super) readable: Offset,
    /// The applier's position when it last looked for work.
    pub(super) position: Offset,
    /// Leader changes, each with its place in the log.
    pub(super) leaders: VecDeque<(Offset, Leadership)>,
    service_inputs: Vec<ServiceInput>,
    /// The position at which the state machine has caught up, until it is told so.
    pub(super) catch_up: Option<Offset>,
    pub(super) load: Option<OffsetAndEpoch>,
    pub(super) requester: Option<Requester>,
    /// The number of the latest local snapshot request.
    pub(super) last_local: u64,
    /// The size of the last snapshot, once it is written.
    pub(super) snapshot_size: Option<u64>,
    /// Whether the last snapshot failed, once it has ended.
    pub(super) snapshot_failed: Option<bool>,
}

impl ApplyQueue {
    /// Creates a queue that starts with the latest snapshot, or at offset 0.
    pub(crate) fn new(limits: Limits, latest: Option<OffsetAndEpoch>) -> ApplyQueue {
        let mut queue = ApplyQueue { limits, ..ApplyQueue::default() };
        if let Some(latest) = latest {
            queue.install(latest);
        }
        queue
    }

    /// Whether an idle applier must be woken.
    pub fn has_work(&self) -> bool {
        self.leaders.front().is_some_and(|(at, _)| *at <= self.position)
            || !self.service_inputs.is_empty()
            || self.load.is_some()
            || self.catch_up.is_some_and(|at| at <= self.position)
            || self.requester.is_some()
            || self.snapshot_failed.is_some()
            || !self.batches.is_empty()
            || self.position < self.readable
    }

    /// Whether the state machine has yet to learn of a change of the leader.
    pub fn has_leader_change(&self) -> bool {
        !self.leaders.is_empty()
    }

    /// Moves the queued service inputs to their host. Call it before selecting each task, and
    /// [poll](ServiceHost::poll) the host after the task.
    pub fn deliver<S: Service>(&mut self, host: &mut ServiceHost<S>) {
        for input in self.service_inputs.drain(..) {
            host.push(input);
        }
    }

    pub(crate) fn push(&mut self, notice: Notice) {
        match notice {
            Notice::Leader { at, leadership } => self.leaders.push_back((at, leadership)),
            Notice::Service(input) => self.service_inputs.push(input),
            Notice::CatchUp(at) => self.catch_up = Some(at),
            Notice::Install(id) => self.install(id),
            Notice::Reopened { committed } => {
                self.batches.clear();
                (self.bytes, self.queued_end, self.readable) = (0, committed, committed);
            }
            Notice::SnapshotRequested(by) => {
                self.requester = self.requester.max(Some(by));
                if let Requester::Local(number) = by {
                    self.last_local = number;
                }
            }
            Notice::SnapshotRequestsServed => self.requester = None,
            Notice::SnapshotWritten(size) => self.snapshot_size = Some(size),
            Notice::SnapshotEnded { has_failed } => self.snapshot_failed = Some(has_failed),
        }
    }

    /// Queues newly committed batches from the tail, as far as they fit.
    pub(crate) fn advance(&mut self, tail: &Tail, committed: Offset, durable_end: Offset) {
        self.readable = committed.min(durable_end);
        let capacity = self.free_bytes();
        if self.queued_end >= committed || capacity == 0 {
            return;
        }
        match tail.read(self.queued_end, committed, capacity) {
            TailRead::Hot(batches) => {
                for batch in batches.into_iter().map_while(QueuedBatch::new) {
                    self.queued_end = batch.end;
                    self.bytes += batch.bytes.len();
                    self.batches.push_back(batch);
                    if self.free_bytes() == 0 {
                        break;
                    }
                }
            }
            TailRead::Cold if self.batches.is_empty() => {
                self.queued_end = self.queued_end.max(self.readable);
            }
            TailRead::Cold | TailRead::Nothing => {}
        }
    }

    fn free_bytes(&self) -> usize {
        let used = self.bytes + self.batches.len() * BATCH_OVERHEAD;
        self.limits.apply_queue_bytes.saturating_sub(used)
    }

    /// Drops the batches before `position`, and returns whether the next one is durable locally.
    pub(super) fn is_next_durable(&mut self, position: Offset) -> bool {
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.end <= position) {
            self.bytes -= batch.bytes.len();
        }
        self.batches.front().is_some_and(|batch| batch.end <= self.readable)
    }

    /// Removes the first batch, unless there is a gap between `position` and it.
    pub(super) fn pop(&mut self, position: Offset) -> Option<QueuedBatch> {
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.base <= position) {
            self.bytes -= batch.bytes.len();
            // The applier may have read this batch from disk already.
            if batch.end > position {
                return Some(batch);
            }
        }
        None
    }

    fn install(&mut self, id: OffsetAndEpoch) {
        self.batches.clear();
        self.bytes = 0;
        self.queued_end = id.offset;
        self.readable = id.offset;
        self.load = Some(id);
        // Pending changes wait for batches that will never be applied. The last change says that
        // this node follows. It is delivered before the load, because a leader never loads.
        let last = self.leaders.pop_back();
        self.leaders.clear();
        self.leaders.extend(last.map(|(_, leadership)| (Offset::ZERO, leadership)));
    }
}
