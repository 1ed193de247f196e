//! Rebuilds the cluster metadata from a directory, a snapshot or a running quorum. Nothing is
//! locked or changed.

pub(crate) mod backup;
pub(crate) mod files;
pub(crate) mod quorum;

use std::fmt::Display;

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_metadata::{ApplyError, Metadata, MetadataImage};
use quorate_storage::checkpoint::BOOTSTRAP;
use quorate_wire::batch::{self, Batch};
use quorate_wire::control::{ControlRecord, VotersRecordVoter};
use quorate_wire::metadata::MetadataRecord;

use crate::failure::Failure;
use crate::secrets;

/// The state after a snapshot and the batches that follow it.
pub(crate) struct Replay {
    pub(crate) image: MetadataImage,
    /// The end of the last batch.
    pub(crate) end: OffsetAndEpoch,
    pub(crate) quorum: Quorum,
    /// No batch has followed the snapshot yet.
    is_at_snapshot: bool,
}

/// The state in the control records.
#[derive(Default)]
pub(crate) struct Quorum {
    pub(crate) kraft_version: i16,
    /// Empty in a static quorum.
    pub(crate) voters: Vec<VotersRecordVoter>,
    /// The voters before the last change in the log, which may be uncommitted.
    pub(crate) previous_voters: Vec<VotersRecordVoter>,
}

impl From<ApplyError> for Failure {
    fn from(error: ApplyError) -> Failure {
        Failure::new(format!("cannot replay the metadata: {error}"))
            .next("Quorate reads the records of Kafka up to 4.4; `quorate log dump` shows this one")
    }
}

fn failure(error: impl Display) -> Failure {
    Failure::new(error.to_string())
}

impl Quorum {
    /// Applies the control records of a batch, and returns its data records.
    fn read(&mut self, batch: &Batch) -> Result<Vec<(Offset, Bytes)>, Failure> {
        for (_, record) in batch::control_records(batch).map_err(failure)? {
            match record {
                ControlRecord::KRaftVersion(record) => self.kraft_version = record.kraft_version,
                ControlRecord::Voters(record) => {
                    let replaced = std::mem::replace(&mut self.voters, record.voters);
                    // A change adds or removes one voter.
                    if replaced.len() != self.voters.len() {
                        self.previous_voters = replaced;
                    }
                }
                _ => {}
            }
        }
        let records = batch.records().map_err(failure)?.filter(|_| !batch.is_control());
        let data = records.map(|record| {
            let record = record.map_err(failure)?;
            Ok((Offset(record.offset), batch.bytes().slice_ref(record.value.unwrap_or_default())))
        });
        data.collect()
    }
}

impl Replay {
    pub(crate) fn new() -> Replay {
        Replay {
            image: MetadataImage::default(),
            end: BOOTSTRAP,
            quorum: Quorum::default(),
            is_at_snapshot: false,
        }
    }

    /// Replaces the metadata with that of a snapshot.
    fn load(
        &mut self,
        id: OffsetAndEpoch,
        batches: impl Iterator<Item = Result<Batch, Failure>>,
    ) -> Result<(), Failure> {
        let values = batches.flat_map(|batch| match batch.and_then(|b| self.quorum.read(&b)) {
            Ok(records) => records.into_iter().map(|(_, value)| Ok(value)).collect(),
            Err(failure) => vec![Err(failure)],
        });
        self.image.load(id, values)?;
        (self.end, self.is_at_snapshot) = (id, true);
        Ok(())
    }

    /// Whether the batch has the next record. A snapshot of Kafka 3.6 to 3.9 can end inside a batch.
    pub(crate) fn is_next(&self, batch: &Batch) -> bool {
        let (offset, epoch) = (self.end.offset.0, self.end.epoch.0);
        let is_inside = (batch.base_offset()..batch.end_offset()).contains(&offset);
        batch.base_offset() == offset && batch.leader_epoch() >= epoch
            || self.is_at_snapshot && is_inside && batch.leader_epoch() == epoch
    }

    /// Applies the next batch of the log. Records that the snapshot covers are skipped.
    pub(crate) fn apply(&mut self, batch: &Batch) -> Result<(), Failure> {
        let end = OffsetAndEpoch::new(Offset(batch.end_offset()), Epoch(batch.leader_epoch()));
        if end.offset <= self.end.offset {
            return Ok(());
        }
        if !self.is_next(batch) {
            let (before, base, epoch) = (self.end, batch.base_offset(), end.epoch);
            return Err(failure(format!("the log jumps from {before} to {base}@{epoch}"))
                .next("check the node's directory with `quorate log verify`"));
        }
        let mut records = self.quorum.read(batch)?;
        records.retain(|(offset, _)| *offset >= self.end.offset);
        self.image.apply(end, records.iter().map(|(offset, value)| (*offset, &value[..])))?;
        (self.end, self.is_at_snapshot) = (end, false);
        Ok(())
    }

    /// Discards a transaction that is still open, as a new leader would.
    pub(crate) fn finish(mut self) -> Result<Replay, Failure> {
        if self.image.transaction_start().is_some() {
            let abort = MetadataRecord::AbortTransaction(Default::default());
            let abort = abort.encode(0).map_err(failure)?;
            self.image.apply(self.end, [(self.end.offset, &abort[..])])?;
        }
        Ok(self)
    }

    pub(crate) fn metadata(&self) -> &Metadata {
        self.image.latest()
    }

    /// Returns the current records other than topics and partitions, with secrets masked.
    pub(crate) fn records(&self) -> Result<Vec<MetadataRecord>, Failure> {
        let mut records = Vec::new();
        for value in self.image.snapshot().into_iter().flatten() {
            let (mut record, _) = MetadataRecord::decode(value).map_err(failure)?;
            if !matches!(record, MetadataRecord::Topic(_) | MetadataRecord::Partition(_)) {
                secrets::mask(&mut record);
                records.push(record);
            }
        }
        Ok(records)
    }
}
