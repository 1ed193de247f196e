//! The image: applies committed batches, stages the leader's records, loads and takes snapshots.

use std::mem;

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_wire::metadata::MetadataRecord;

use crate::error::{ApplyError, ApplyErrorKind};
use crate::replay::{Decoder, Replay};
use crate::staged::Staged;
use crate::transaction::Transaction;
use crate::{Metadata, MetadataVersion, Snapshot, Summary, encode_record, features};

/// A NoOpRecord without tagged fields, which needs no decoding.
const NO_OP: &[u8] = &[1, 20, 0, 0];

/// The deleted partitions that each batch sweeps out of the index, besides one for each of its
/// records. The latter keeps new partitions from outpacing the sweep.
const SWEEP_PARTITIONS: usize = 1000;

/// The state of a metadata log: its committed records and, on the leader, the staged ones.
///
/// Only [`MetadataImage::latest`] includes staged records. See the [crate] for the rules.
#[derive(Default)]
pub struct MetadataImage {
    /// The committed state with `staged` replayed on top.
    state: Metadata,
    staged: Staged,
    /// The number of staged records that [`MetadataImage::unstage_last`] removes.
    last_staged: usize,
    /// The transaction that is open in the committed log.
    transaction: Option<Transaction>,
    /// The end of the log that the committed state reflects. `None` if that is inside a batch.
    state_end: Option<OffsetAndEpoch>,
    failure: Option<ApplyError>,
}

/// Takes the records of [`MetadataImage::stage_with`].
pub struct Stager<'a> {
    image: &'a mut MetadataImage,
    /// A lower bound of the next record's offset.
    offset: Offset,
    failure: Option<ApplyError>,
}

impl Stager<'_> {
    /// Replays a record whose [encoding](encode_record) is `value`.
    ///
    /// # Errors
    /// This record or an earlier one cannot be replayed. The whole call then stages nothing.
    pub fn push(&mut self, record: &MetadataRecord, value: Bytes) -> Result<(), ApplyError> {
        let MetadataImage { state, staged, transaction, .. } = self.image;
        if self.failure.is_none()
            && !matches!(record, MetadataRecord::NoOp(_))
            && let Err(error) = staged.push(state, transaction.as_ref(), self.offset, record, value)
        {
            self.failure = Some(error);
        }
        self.offset = self.offset.plus(1);
        self.failure.as_ref().map_or(Ok(()), |error| Err(error.clone()))
    }
}

impl MetadataImage {
    /// Applies the data records of a committed batch that ends at `end`.
    ///
    /// Pass every data batch once, in log order, also on the leader. A batch can mix staged
    /// records, in the order they were staged, with records that were never staged.
    ///
    /// # Errors
    /// The first record that cannot be applied. The image is then empty, and returns the same
    /// error until a snapshot is loaded.
    pub fn apply<'a>(
        &mut self,
        end: OffsetAndEpoch,
        records: impl IntoIterator<Item = (Offset, &'a [u8])>,
    ) -> Result<(), ApplyError> {
        self.apply_observed(end, records, |_, _| {})
    }

    /// Like [`MetadataImage::apply`], and shows `observe` each record with the state before it,
    /// unless the record was staged or is in a transaction.
    ///
    /// For the record of a partition, `observe` can look up partitions, but must not list them.
    ///
    /// # Errors
    /// As for [`MetadataImage::apply`].
    pub fn apply_observed<'a>(
        &mut self,
        end: OffsetAndEpoch,
        records: impl IntoIterator<Item = (Offset, &'a [u8])>,
        mut observe: impl FnMut(&Metadata, &MetadataRecord),
    ) -> Result<(), ApplyError> {
        self.check_usable()?;
        self.last_staged = 0;
        let mut decoder = Decoder::default();
        let mut sweeps = SWEEP_PARTITIONS;
        for (offset, value) in records {
            sweeps += 1;
            match self.apply_record(&mut decoder, offset, value, &mut observe) {
                Ok(true) => self.state_end = None,
                Ok(false) => {}
                Err(ApplyError { offset, kind }) => return Err(self.fail(offset, kind)),
            }
        }
        self.staged.restage(&mut self.state, self.transaction.as_ref());
        self.state.sweep(sweeps);
        self.state.settle();
        if self.transaction.is_none() {
            self.state_end = Some(end);
        }
        Ok(())
    }

    /// Returns whether the committed state moved past the record.
    fn apply_record(
        &mut self,
        decoder: &mut Decoder,
        offset: Offset,
        value: &[u8],
        observe: &mut impl FnMut(&Metadata, &MetadataRecord),
    ) -> Result<bool, ApplyError> {
        if self.transaction.is_none() && (value == NO_OP || self.staged.try_commit(offset, value)) {
            return Ok(true);
        }
        let record = decoder.decode(value).map_err(|kind| ApplyError { offset, kind })?;
        // In the log this record precedes all staged records. Rewind unless it commutes with them.
        match record {
            MetadataRecord::NoOp(_) => {}
            MetadataRecord::Config(_) if !self.staged.affects_configs() => {}
            _ => self.staged.rewind(&mut self.state),
        }
        self.staged.commit_rewound(value);
        if self.transaction.is_none() {
            // Records of partitions come in runs, which settling would slow down.
            if !matches!(record, MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_))
            {
                self.state.settle();
            }
            observe(&self.state, record);
        }
        Replay::new(&mut self.state).log_record(&mut self.transaction, offset, record, value)
    }

    /// Replays uncommitted records into the [latest](MetadataImage::latest) state, and returns
    /// the values to append, encoded for the latest `metadata.version`.
    ///
    /// `first` is a lower bound of the first record's offset. The records of a transaction take
    /// effect when its end is staged.
    ///
    /// # Errors
    /// The first record that cannot be encoded or replayed. The image is then unchanged.
    pub fn stage(
        &mut self,
        first: Offset,
        records: impl IntoIterator<Item = MetadataRecord>,
    ) -> Result<Vec<Bytes>, ApplyError> {
        let mut values = Vec::new();
        self.stage_with(first, |stager| {
            records.into_iter().try_for_each(|record| {
                let version = stager.image.state.metadata_version().unwrap_or(features::MINIMUM);
                let value = encode_record(&record, version)
                    .map_err(|error| ApplyError { offset: stager.offset, kind: error.into() })?;
                values.push(value.clone());
                stager.push(&record, value)
            })
        })?;
        Ok(values)
    }

    /// Like [`MetadataImage::stage`], for records paired with their [encoding](encode_record).
    ///
    /// # Errors
    /// The first record that cannot be replayed. The image is then unchanged.
    pub fn stage_encoded(
        &mut self,
        first: Offset,
        records: impl IntoIterator<Item = (MetadataRecord, Bytes)>,
    ) -> Result<(), ApplyError> {
        self.stage_with(first, |stager| {
            records.into_iter().try_for_each(|(record, value)| stager.push(&record, value))
        })
    }

    /// Like [`MetadataImage::stage_encoded`], for the records that `fill` pushes. They need not be
    /// in memory at the same time.
    ///
    /// # Errors
    /// The error of `fill`, or the first record that cannot be replayed. The image is then
    /// unchanged.
    pub fn stage_with<E: From<ApplyError>>(
        &mut self,
        first: Offset,
        fill: impl FnOnce(&mut Stager<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.check_usable()?;
        let before = self.staged.len();
        let mut stager = Stager { image: self, offset: first, failure: None };
        let result = fill(&mut stager).and(stager.failure.map_or(Ok(()), |it| Err(it.into())));
        self.state.settle();
        self.last_staged = self.staged.len() - before;
        result.inspect_err(|_| self.unstage_last())
    }

    /// Undoes the last staging call, because its append was refused.
    ///
    /// Does nothing if that call failed or is already undone, or if a batch was applied since.
    pub fn unstage_last(&mut self) {
        let len = self.staged.len() - mem::take(&mut self.last_staged);
        self.staged.truncate(&mut self.state, self.transaction.as_ref(), len);
        self.state.settle();
    }

    /// Undoes all staged records. Call it when leadership ends, before applying a later epoch.
    pub fn rollback(&mut self) {
        self.staged.rewind(&mut self.state);
        self.state.settle();
        self.staged = Staged::default();
        self.last_staged = 0;
    }

    /// The number of staged records that are not committed yet, without NoOpRecords.
    pub fn staged_count(&self) -> usize {
        self.staged.len()
    }

    /// The state that includes the staged records.
    pub fn latest(&self) -> &Metadata {
        &self.state
    }

    /// The committed features, controllers and counts, in constant time.
    pub fn committed_summary(&self) -> &Summary {
        self.staged.committed_summary(&self.state)
    }

    /// Returns the committed state. The cost is proportional to the rows that staged records
    /// changed; all other memory is shared with the image.
    pub fn committed(&self) -> Metadata {
        self.staged.committed(&self.state)
    }

    /// Replaces the whole image, including staged records, with the data records of a snapshot.
    ///
    /// Differs from Kafka: the old state is dropped first, so the two are never both in memory.
    ///
    /// # Errors
    /// A read error from `records`, or the first record that cannot be applied. The image is then
    /// empty, and accepts only another snapshot.
    pub fn load<V, E>(
        &mut self,
        id: OffsetAndEpoch,
        records: impl IntoIterator<Item = Result<V, E>>,
    ) -> Result<(), E>
    where
        V: AsRef<[u8]>,
        E: From<ApplyError>,
    {
        *self = MetadataImage::default();
        let mut decoder = Decoder::default();
        for (index, value) in records.into_iter().enumerate() {
            let offset = Offset::ZERO.plus(index);
            let value = value.inspect_err(|_| {
                self.fail(offset, ApplyErrorKind::LoadUnfinished);
            })?;
            let last_offset = Offset(id.offset.0.saturating_sub(1));
            decoder
                .decode(value.as_ref())
                .and_then(|record| Replay::new(&mut self.state).record(last_offset, record))
                .map_err(|kind| self.fail(offset, kind))?;
        }
        self.state.settle();
        self.state_end = Some(id);
        Ok(())
    }

    /// The id of the snapshot that can be taken now: the end of the last applied batch or, during
    /// a transaction, of the batch before it.
    ///
    /// `None` without a `metadata.version`, after an error, and during a transaction that began in
    /// the middle of a batch.
    pub fn snapshot_id(&self) -> Option<OffsetAndEpoch> {
        self.metadata_version().and(self.state_end)
    }

    /// Takes the snapshot that [`MetadataImage::snapshot_id`] names, at the cost of
    /// [`MetadataImage::committed`]. Later changes to the image do not affect it.
    pub fn snapshot(&self) -> Option<Snapshot> {
        self.snapshot_id().map(|id| Snapshot::new(id, &self.committed()))
    }

    /// Like [`MetadataImage::snapshot`], without the large tables: topics, partitions and configs.
    pub fn other_records(&self) -> Option<Snapshot> {
        let mut state = self.committed();
        (state.topics, state.partitions, state.configs) = Default::default();
        self.snapshot_id().map(|id| Snapshot::new(id, &state))
    }

    /// The offset of the transaction that is open in the committed log, if there is one.
    pub fn transaction_start(&self) -> Option<Offset> {
        self.transaction.as_ref().map(|transaction| transaction.begin)
    }

    /// The committed level of `metadata.version`, once the log has set one.
    pub fn metadata_version(&self) -> Option<i16> {
        self.committed_summary().metadata_version().map(MetadataVersion::level)
    }

    /// Counts the records that a snapshot would hold, at the cost of [`MetadataImage::committed`].
    pub fn record_count(&self) -> usize {
        self.committed().record_count()
    }

    /// The error that stopped the image. Loading a snapshot clears it.
    pub fn failure(&self) -> Option<&ApplyError> {
        self.failure.as_ref()
    }

    fn check_usable(&self) -> Result<(), ApplyError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn fail(&mut self, offset: Offset, kind: ApplyErrorKind) -> ApplyError {
        let failure = ApplyError { offset, kind };
        *self = MetadataImage { failure: Some(failure.clone()), ..MetadataImage::default() };
        failure
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;
    use crate::transaction::{MAX_TRANSACTION_BYTES, WAITING_RECORD_BYTES};

    #[test]
    fn a_transaction_has_a_bound() {
        let value = MetadataRecord::NoOp(Default::default()).encode(0).expect("an empty record");
        let mut transaction = Transaction::new(Offset(3));
        transaction.bytes = MAX_TRANSACTION_BYTES - (value.len() + WAITING_RECORD_BYTES);
        let mut image =
            MetadataImage { transaction: Some(transaction), ..MetadataImage::default() };
        let end = |offset| OffsetAndEpoch::new(Offset(offset), Epoch(1));
        assert_eq!(image.apply(end(5), [(Offset(4), value.as_ref())]), Ok(()));
        let error = image.apply(end(6), [(Offset(5), value.as_ref())]);
        let kind = ApplyErrorKind::TransactionTooLarge;
        assert_eq!(error, Err(ApplyError { offset: Offset(5), kind }));
        assert_eq!(image.transaction_start(), None);
    }
}
