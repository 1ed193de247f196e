//! The driver's part in `docs/protocol/committed-offset.md`: it has the committed offset stored,
//! and supplies the batch and the voters that the replica compares.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::history::Committed;
use quorate_core::io::Input;
use quorate_core::message::{ControlRecord, FetchSnapshotResponse, SnapshotSlice};
use quorate_core::voters::VoterSet;
use quorate_core::{Instant, Offset};
use quorate_storage::fs::FileSystem;
use quorate_storage::{LogReader, TailRead};

use super::{Driver, Replies};

/// The offset may trail by half a second. The other half of that is for its sync.
const STORE_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct HistoryState {
    read_batch: Box<dyn Fn(Offset) -> Option<Bytes> + Send>,
    stored: Offset,
    next_store: Instant,
}

impl HistoryState {
    pub(super) fn new<F: FileSystem>(reader: LogReader<F>) -> HistoryState {
        HistoryState {
            read_batch: Box::new(move |offset| reader.batch_at(offset)),
            // After a kill, the offset in the file may not be durable yet.
            stored: Offset::ZERO,
            next_store: Instant::default(),
        }
    }
}

impl<R: Replies> Driver<R> {
    pub(super) fn load_last_batch(&mut self, now: Instant) {
        let Some(offset) = self.replica.batch_to_compare() else { return };
        let batch = match self.log.tail().read(offset, Offset(i64::MAX), 0) {
            TailRead::Hot(mut batches) => batches.pop(),
            _ => (self.history.read_batch)(offset),
        };
        self.step(now, Input::LastBatch(batch));
    }

    pub(super) fn load_snapshot_voters(
        &mut self,
        now: Instant,
        response: &FetchSnapshotResponse<SnapshotSlice>,
    ) {
        if self.replica.needs_snapshot_voters() {
            self.step(now, Input::SnapshotVoters(voters_in(response)));
        }
    }

    pub(super) fn store_deadline(&self) -> Option<Instant> {
        self.offset_to_store().map(|_| self.history.next_store)
    }

    pub(super) fn store_committed(&mut self, now: Instant) {
        if self.history.next_store <= now
            && let Some(offset) = self.offset_to_store()
        {
            self.actions.committed = Some(Committed { offset, is_exact: false });
            (self.history.stored, self.history.next_store) = (offset, now + STORE_INTERVAL);
        }
    }

    /// Stores the offset for the last time. It is exact only if the log is durable up to it.
    pub(super) fn store_final_committed(&mut self) {
        let known = self.replica.known_committed();
        self.actions.committed = match known.offset <= self.replica.durable_end() {
            true => Some(known),
            false => self.durable_committed().map(|offset| Committed { offset, is_exact: false }),
        };
    }

    fn offset_to_store(&self) -> Option<Offset> {
        self.durable_committed().filter(|offset| *offset > self.history.stored)
    }

    fn durable_committed(&self) -> Option<Offset> {
        let offset = self.replica.known_committed().offset.min(self.replica.durable_end());
        // While a snapshot is being installed, the disk has the replaced log below its end.
        (offset > self.replica.log_start()).then_some(offset)
    }
}

/// The voters in the first batch of a snapshot's chunk.
fn voters_in(response: &FetchSnapshotResponse<SnapshotSlice>) -> Option<VoterSet> {
    let chunk = response.slice.as_ref()?.bytes.clone();
    let header = quorate_wire::batch::batches(chunk).next()?.ok()?;
    let control = quorate_rpc::records::check_batch(header).ok()?.control;
    control.into_iter().find_map(|(_, record)| match record {
        ControlRecord::Voters(voters) => Some(voters),
        _ => None,
    })
}
