//! Interned record batches. A log is a list of batch ids, which keeps states small and comparisons
//! cheap.

use std::collections::HashMap;

use bytes::Bytes;
use quorate_core::io::{Batch, Content};
use quorate_core::message::{ControlRecord, ReceivedBatch};
use quorate_core::voters::VoterSet;
use quorate_core::{Epoch, NodeId, Offset};

use crate::cluster::id;
use crate::scenario::Start;

/// The id of an interned batch.
pub(crate) type BatchId = u32;

/// All batches that any replica ever wrote.
#[derive(Default)]
pub(crate) struct Batches {
    all: Vec<ReceivedBatch>,
    ids: HashMap<ReceivedBatch, BatchId>,
    /// The control records that a batch of the text `control 3` holds.
    controls: Vec<Vec<ControlRecord>>,
    /// The log that was written before the static voter list was edited, if it was.
    pub(crate) inherited: Vec<BatchId>,
    /// The epoch and leader of that log.
    pub(crate) inherited_leader: Option<(Epoch, NodeId)>,
}

impl Batches {
    pub(crate) fn new(start: Start) -> Batches {
        let Start::EditedList { previous, .. } = start else { return Batches::default() };
        let leader = id(previous[0]);
        let mut batches =
            Batches { inherited_leader: Some((Epoch(1), leader)), ..Batches::default() };
        let voters = previous.iter().copied().map(id).collect();
        let change = ControlRecord::LeaderChange { leader, voters, granting: vec![] };
        let contents = [Content::Control(vec![change]), Content::Data(vec!["inherited".into()])];
        for (base, content) in (0..).map(Offset).zip(contents) {
            let batch = Batch { base, end: base.plus(1), epoch: Epoch(1), encoded_len: 1, content };
            let id = batches.intern(batch);
            batches.inherited.push(id);
        }
        batches
    }

    /// Interns a batch that a replica appends.
    pub(crate) fn intern(&mut self, batch: Batch) -> BatchId {
        let bytes = match batch.content {
            Content::Data(values) => Bytes::from(values.join(&b' ')),
            Content::Control(records) => self.control_bytes(records),
            Content::Encoded(bytes) => bytes,
        };
        let control = self.read_control(&bytes, batch.base);
        let batch =
            ReceivedBatch { base: batch.base, end: batch.end, epoch: batch.epoch, bytes, control };
        if let Some(id) = self.ids.get(&batch) {
            return *id;
        }
        let id = BatchId::try_from(self.all.len()).expect("few batches");
        self.all.push(batch.clone());
        self.ids.insert(batch, id);
        id
    }

    /// Encodes control records without the LeaderChange voter lists, so that logs that differ only
    /// there count as one state. The voters stay after an edit of the list, which they confirm.
    fn control_bytes(&mut self, records: Vec<ControlRecord>) -> Bytes {
        let records: Vec<ControlRecord> = records
            .into_iter()
            .map(|record| match record {
                ControlRecord::LeaderChange { leader, voters, .. } => {
                    let voters = if self.inherited_leader.is_some() { voters } else { vec![] };
                    ControlRecord::LeaderChange { leader, voters, granting: vec![] }
                }
                other => other,
            })
            .collect();
        let known = self.controls.iter().position(|known| *known == records);
        let index = known.unwrap_or_else(|| {
            self.controls.push(records);
            self.controls.len() - 1
        });
        Bytes::from(format!("control {index}"))
    }

    /// Extracts the control records that the core reads, as `quorate-rpc` would.
    fn read_control(&self, bytes: &Bytes, base: Offset) -> Vec<(Offset, ControlRecord)> {
        let Some(records) = self.control_of(bytes) else {
            return vec![];
        };
        let with_offsets = records.iter().enumerate().map(|(i, record)| (base.plus(i), record));
        with_offsets
            .filter(|(_, record)| {
                self.inherited_leader.is_some()
                    || !matches!(record, ControlRecord::LeaderChange { .. })
            })
            .map(|(offset, record)| (offset, record.clone()))
            .collect()
    }

    fn control_of(&self, bytes: &Bytes) -> Option<&Vec<ControlRecord>> {
        let index = std::str::from_utf8(bytes).ok()?.strip_prefix("control ")?;
        self.controls.get(index.parse::<usize>().ok()?)
    }

    pub(crate) fn get(&self, id: BatchId) -> &ReceivedBatch {
        &self.all[usize::try_from(id).expect("a batch of ours")]
    }

    /// The end of a log.
    pub(crate) fn end(&self, log: &[BatchId]) -> Offset {
        log.last().map_or(Offset::ZERO, |id| self.get(*id).end)
    }

    /// The epoch of a log's last record.
    pub(crate) fn last_epoch(&self, log: &[BatchId]) -> Epoch {
        log.last().map_or(Epoch(0), |id| self.get(*id).epoch)
    }

    /// The latest voter set in a log, optionally limited to epochs below `before`.
    pub(crate) fn voters(&self, log: &[BatchId], before: Option<Epoch>) -> Option<&VoterSet> {
        let batches = log.iter().rev().map(|id| self.get(*id));
        let mut earlier = batches.filter(|batch| before.is_none_or(|before| batch.epoch < before));
        earlier.find_map(|batch| {
            batch.control.iter().rev().find_map(|(_, record)| match record {
                ControlRecord::Voters(set) => Some(set),
                _ => None,
            })
        })
    }

    /// The number of batches below `offset`, or `None` if it is not a batch boundary.
    pub(crate) fn below(&self, log: &[BatchId], offset: Offset) -> Option<usize> {
        if offset == Offset::ZERO {
            return Some(0);
        }
        log.iter().position(|id| self.get(*id).end == offset).map(|last| last + 1)
    }

    /// A batch for people: `0..3@1 control`, `3..4@1 p1`.
    pub(crate) fn show(&self, id: BatchId) -> String {
        let batch = self.get(id);
        let text = match self.control_of(&batch.bytes) {
            Some(records) if records.len() > 1 => "leader and voters".into(),
            Some(_) => "leader".into(),
            None => String::from_utf8_lossy(&batch.bytes),
        };
        format!("{}..{}@{} {text}", batch.base, batch.end, batch.epoch)
    }
}
