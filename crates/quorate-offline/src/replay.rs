//! Rebuilds the cluster metadata from a directory, a snapshot or a running quorum. Nothing is
//! locked or changed.

pub mod backup;
pub mod files;
pub mod quorum;

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_metadata::{Metadata, MetadataImage};
use quorate_storage::checkpoint::BOOTSTRAP;
use quorate_wire::batch::{self, Batch};
use quorate_wire::control::{ControlRecord, VotersRecordVoter};
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

use crate::ErrorKind::Damaged;
use crate::{Result, secrets};

/// The state after a snapshot and the batches that follow it.
pub struct Replay {
    /// The metadata.
    pub image: MetadataImage,
    /// The end of the last batch.
    pub end: OffsetAndEpoch,
    /// The voters.
    pub quorum: Quorum,
    /// No batch has followed the snapshot yet.
    is_at_snapshot: bool,
}

/// The state in the control records.
#[derive(Default)]
pub struct Quorum {
    /// The level of `kraft.version`.
    pub kraft_version: i16,
    /// Empty in a static quorum.
    pub voters: Vec<VotersRecordVoter>,
    /// The voters before the last change in the log, which may be uncommitted.
    pub previous_voters: Vec<VotersRecordVoter>,
}

impl Quorum {
    /// Applies the control records of a batch, and returns its data records.
    fn read(&mut self, batch: &Batch) -> Result<Vec<(Offset, Bytes)>> {
        for (_, record) in batch::control_records(batch).map_err(|it| Damaged.error(it))? {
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
        let records =
            batch.records().map_err(|it| Damaged.error(it))?.filter(|_| !batch.is_control());
        let data = records.map(|record| {
            let record = record.map_err(|it| Damaged.error(it))?;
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
        batches: &mut dyn Iterator<Item = Result<Batch>>,
    ) -> Result<()> {
        let values = batches.flat_map(|batch| match batch.and_then(|b| self.quorum.read(&b)) {
            Ok(records) => records.into_iter().map(|(_, value)| Ok(value)).collect(),
            Err(error) => vec![Err(error)],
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
    pub(crate) fn apply(&mut self, batch: &Batch) -> Result<()> {
        let end = OffsetAndEpoch::new(Offset(batch.end_offset()), Epoch(batch.leader_epoch()));
        if end.offset <= self.end.offset {
            return Ok(());
        }
        if !self.is_next(batch) {
            let (before, base, epoch) = (self.end, batch.base_offset(), end.epoch);
            return Err(Damaged
                .error(format!("the log jumps from {before} to {base}@{epoch}"))
                .next("check the node's directory with `quorate log verify`"));
        }
        let mut records = self.quorum.read(batch)?;
        records.retain(|(offset, _)| *offset >= self.end.offset);
        self.image.apply(end, records.iter().map(|(offset, value)| (*offset, &value[..])))?;
        (self.end, self.is_at_snapshot) = (end, false);
        Ok(())
    }

    /// Discards a transaction that is still open, as a new leader would.
    pub(crate) fn finish(mut self) -> Result<Replay> {
        if self.image.transaction_start().is_some() {
            let abort = MetadataRecord::AbortTransaction(Default::default());
            let abort = abort.encode(0).map_err(|it| Damaged.error(it))?;
            self.image.apply(self.end, [(self.end.offset, &abort[..])])?;
        }
        Ok(self)
    }

    /// Returns the metadata after the last batch.
    pub fn metadata(&self) -> &Metadata {
        self.image.latest()
    }

    /// Returns the current records other than topics, partitions and configs, with secrets masked.
    pub fn other_records(&self) -> Result<Vec<MetadataRecord>> {
        let mut records = Vec::new();
        for value in self.image.other_records().into_iter().flatten() {
            let (mut record, _) = MetadataRecord::decode(value).map_err(|it| Damaged.error(it))?;
            secrets::mask(&mut record);
            records.push(record);
        }
        Ok(records)
    }

    /// Lists the configs of all resources, or of the one with this type and name, as records with
    /// secrets masked.
    pub fn configs(&self, only: Option<(i8, &str)>) -> impl Iterator<Item = MetadataRecord> {
        let all = self.metadata().all_configs();
        let selected = all
            .filter(move |(kind, resource, ..)| only.is_none_or(|only| only == (*kind, *resource)));
        selected.map(|(resource_type, resource, name, value)| {
            let mut record = MetadataRecord::Config(ConfigRecord {
                resource_type,
                resource_name: resource.to_owned(),
                name: name.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            });
            secrets::mask(&mut record);
            record
        })
    }
}
