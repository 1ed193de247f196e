//! The leader's uncommitted records, and the log that undoes them.
//!
//! The tables hold the committed state with the staged records replayed on top. Usually a commit
//! only drops the oldest staged record and its undo entries. In every other case the image
//! *rewinds* to the committed state, applies the batch as a standby would, and *restages* the rest.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use quorate_core::Offset;
use quorate_wire::metadata::MetadataRecord;

use crate::metadata::Write;
use crate::replay::{Replay, decode};
use crate::transaction::Transaction;
use crate::{ApplyError, Metadata, Summary};

/// The capacity that the queues keep after a burst of records has been committed.
const IDLE_CAPACITY: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct Staged {
    records: VecDeque<StagedRecord>,
    /// The writes that undo `records`, oldest first.
    undo: VecDeque<Write>,
    /// The transaction that is open after `records`. Not maintained while `records` is empty.
    transaction: Option<Transaction>,
    /// No record from this position on affects configurations.
    configs_end: usize,
    /// The records that wait to be restaged. Empty between calls to the image.
    rewound: VecDeque<StagedRecord>,
}

struct StagedRecord {
    /// A lower bound of the record's offset.
    offset: Offset,
    value: Bytes,
    validity: Validity,
    /// The summary before the record.
    summary: Summary,
    /// The number of its entries in the undo log.
    writes: usize,
}

/// When a record's staged effect is also its committed effect.
#[derive(Clone, Copy, PartialEq)]
enum Validity {
    Always,
    /// The state stores the record's offset.
    AtStagedOffset,
    /// The record is part of a transaction, or could not be restaged.
    Never,
}

impl Staged {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn affects_configs(&self) -> bool {
        self.configs_end > 0
    }

    pub(crate) fn committed_summary<'a>(&'a self, latest: &'a Metadata) -> &'a Summary {
        self.records.front().map_or(&latest.summary, |oldest| &oldest.summary)
    }

    pub(crate) fn committed(&self, latest: &Metadata) -> Metadata {
        let mut state = latest.clone();
        for write in self.undo.iter().rev() {
            state.write(write.clone());
        }
        state.settle();
        state.summary = self.committed_summary(latest).clone();
        state
    }

    /// Replays a record and queues it, even if it fails. `open` is the committed open transaction.
    pub(crate) fn push(
        &mut self,
        state: &mut Metadata,
        open: Option<&Transaction>,
        offset: Offset,
        record: &MetadataRecord,
        value: Bytes,
    ) -> Result<(), ApplyError> {
        if self.records.is_empty() {
            self.transaction = open.cloned();
        }
        let validity = match record {
            _ if self.transaction.is_some() => Validity::Never,
            MetadataRecord::BeginTransaction(_) => Validity::Never,
            MetadataRecord::RegisterBroker(_) | MetadataRecord::FeatureLevel(_) => {
                Validity::AtStagedOffset
            }
            _ => Validity::Always,
        };
        if validity == Validity::Never
            || matches!(record, MetadataRecord::Config(_) | MetadataRecord::RemoveTopic(_))
        {
            self.configs_end = self.records.len() + 1;
        }
        let (summary, undo_len) = (state.summary.clone(), self.undo.len());
        let mut replay = Replay::undoable(state, &mut self.undo);
        let result = replay.log_record(&mut self.transaction, offset, record, &value);
        let writes = self.undo.len() - undo_len;
        self.records.push_back(StagedRecord { offset, value, validity, summary, writes });
        result.map(drop)
    }

    /// Commits the oldest record if it is `value` and needs no second replay.
    pub(crate) fn try_commit(&mut self, offset: Offset, value: &[u8]) -> bool {
        let committed = self.records.pop_front_if(|oldest| match oldest.validity {
            Validity::Always => oldest.value == value,
            Validity::AtStagedOffset => oldest.offset == offset && oldest.value == value,
            Validity::Never => false,
        });
        let Some(committed) = committed else { return false };
        for _ in 0..committed.writes {
            self.undo.pop_front();
        }
        self.configs_end = self.configs_end.saturating_sub(1);
        if self.records.is_empty() {
            self.records.shrink_to(IDLE_CAPACITY);
            self.undo.shrink_to(IDLE_CAPACITY);
        }
        true
    }

    /// Undoes and drops all but the first `len` records.
    pub(crate) fn truncate(
        &mut self,
        state: &mut Metadata,
        open: Option<&Transaction>,
        len: usize,
    ) {
        let mut in_transaction = false;
        while self.records.len() > len
            && let Some(record) = self.undo_newest(state)
        {
            in_transaction |= record.validity == Validity::Never;
        }
        // The undo log does not cover `self.transaction`.
        if in_transaction {
            self.rewind(state);
            self.restage(state, open);
        }
    }

    /// Returns `state` to the committed state, until [`Staged::restage`].
    pub(crate) fn rewind(&mut self, state: &mut Metadata) {
        while let Some(record) = self.undo_newest(state) {
            self.rewound.push_front(record);
        }
    }

    /// Drops the oldest rewound record if it is `value`, which the caller replays as committed.
    pub(crate) fn commit_rewound(&mut self, value: &[u8]) {
        self.rewound.pop_front_if(|oldest| oldest.value == value);
    }

    /// Replays the rewound records on top of the committed state.
    pub(crate) fn restage(&mut self, state: &mut Metadata, open: Option<&Transaction>) {
        for StagedRecord { offset, value, .. } in mem::take(&mut self.rewound) {
            // An error here is not final. The record is replayed again if it is committed, and
            // then fails exactly as it does on a standby.
            if let Ok(record) = decode(&value)
                && self.push(state, open, offset, &record, value).is_err()
                && let Some(failed) = self.records.back_mut()
            {
                failed.validity = Validity::Never;
            }
        }
    }

    fn undo_newest(&mut self, state: &mut Metadata) -> Option<StagedRecord> {
        let record = self.records.pop_back()?;
        for write in self.undo.drain(self.undo.len() - record.writes..).rev() {
            state.write(write);
        }
        state.summary = record.summary.clone();
        self.configs_end = self.configs_end.min(self.records.len());
        Some(record)
    }
}
