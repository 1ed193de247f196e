//! A leader's log holds a prefix of its service's appends, in order, and each one in one batch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_core::Epoch;
use quorate_driver::CommittedBatch;

use crate::checkers::ensure;

pub(crate) const NAME: &str = "append-prefix";

#[derive(Default)]
pub(crate) struct AppendPrefix {
    /// The appends that are not in the leader's log yet.
    pending: BTreeMap<Epoch, VecDeque<Vec<Bytes>>>,
    /// The records that clients appended through the node's handle.
    proposed: BTreeSet<Bytes>,
    /// The end of each epoch's batches so far. Followers write copies below it.
    ends: BTreeMap<Epoch, i64>,
}

impl AppendPrefix {
    pub(crate) fn on_append(&mut self, epoch: Epoch, records: &[Bytes]) {
        self.pending.entry(epoch).or_default().push_back(records.to_vec());
    }

    pub(crate) fn on_proposal(&mut self, records: &[Bytes]) {
        self.proposed.extend(records.iter().cloned());
    }

    pub(crate) fn is_proposal(&self, record: &[u8]) -> bool {
        self.proposed.contains(record)
    }

    /// Checks a data batch that a node writes. It need not be committed.
    pub(crate) fn check(&mut self, batch: &CommittedBatch) -> Result<(), String> {
        let epoch = batch.epoch();
        let end = self.ends.entry(epoch).or_default();
        if batch.end_offset().0 <= *end {
            return Ok(());
        }
        *end = batch.end_offset().0;
        let pending = self.pending.entry(epoch).or_default();
        let mut records = batch.records();
        while let Some((offset, first)) = records.find(|(_, it)| !self.proposed.contains(*it)) {
            let values = std::iter::once(first).chain(records.by_ref().map(|(_, value)| value));
            let is_next = pending.pop_front().is_some_and(|next| {
                values.take(next.len()).eq(next.iter().map(|value| &value[..]))
            });
            ensure(is_next, || {
                format!("the records at {offset}@{epoch} are not the service's next append")
            })?;
        }
        Ok(())
    }
}
