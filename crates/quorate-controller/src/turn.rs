//! A handler's access to the metadata and the log during one event.

pub(crate) mod audit;
pub(crate) mod authorizer;
pub(crate) mod bounds;
pub(crate) mod counters;
pub(crate) mod error;
pub(crate) mod forwarded;
pub(crate) mod kafka3;
pub(crate) mod loggers;
pub mod monitor;
pub(crate) mod mutation_quota;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod rejections;
pub(crate) mod request;
pub(crate) mod workload;

use bytes::Bytes;
use quorate_core::{Instant, Offset};
use quorate_driver::service::{Context, Ticket};
use quorate_maintenance::leaders::LogRecords;
use quorate_metadata::{
    ApplyError, Metadata, MetadataImage, MetadataVersion, RecordEncoder, features,
};
use quorate_wire::Uuid;
use quorate_wire::metadata::MetadataRecord;
use tracing::error;

use self::audit::Requester;
use self::error::{ApiError, code, unusable_error};
use self::request::Requests;
use crate::settings::ControllerConfig;

/// The record limit of one append, and so of an atomic operation.
pub(crate) const MAX_BATCH_RECORDS: usize = 10_000;

/// The event being handled.
pub(crate) struct Turn<'a, 'c> {
    pub(crate) config: &'a ControllerConfig,
    pub(crate) image: &'a mut MetadataImage,
    pub(crate) requests: &'a mut Requests,
    pub(crate) cx: &'a mut Context<'c>,
    /// The node id of the Raft leader.
    pub(crate) leader: Option<i32>,
    /// The client whose request this event handles, for the audit log.
    pub(crate) requester: Option<Requester>,
}

/// The encoded records of one batch.
type Batch = Vec<Bytes>;

/// Takes the records of [`Turn::append_generated`].
pub(crate) type Sink<'a> = &'a mut dyn FnMut(&MetadataRecord) -> Result<(), ApiError>;

impl<'a> Turn<'a, '_> {
    pub(crate) fn config(&self) -> &'a ControllerConfig {
        self.config
    }

    /// The committed metadata, with this controller's uncommitted records replayed on top.
    pub(crate) fn latest(&self) -> &Metadata {
        self.image.latest()
    }

    /// The cluster's `metadata.version`. It is known except while the bootstrap records are
    /// written, and their encoding is the same at all levels.
    pub(crate) fn metadata_version(&self) -> MetadataVersion {
        self.latest().metadata_version().unwrap_or(features::LATEST_PRODUCTION)
    }

    /// Fails if the image is empty because a record could not be replayed.
    pub(crate) fn check_readable(&self) -> Result<(), ApiError> {
        let Some(failure) = self.image.failure() else { return Ok(()) };
        Err(unusable_error(self.config, &format!("cannot replay {failure}")))
    }

    pub(crate) fn kraft_version(&self) -> i16 {
        self.cx.kraft_version().0
    }

    pub(crate) fn now(&self) -> Instant {
        self.cx.now()
    }

    pub(crate) fn random(&mut self) -> u64 {
        self.cx.random()
    }

    /// Returns a version 4 UUID. As in Kafka, its text never starts with a dash, which tools would
    /// read as an option. The version bits rule out the reserved ids.
    pub(crate) fn random_uuid(&mut self) -> Uuid {
        const BASE64_DASH: u8 = 62;
        loop {
            let bits = u128::from(self.random()) << 64 | u128::from(self.random());
            let mut bytes = bits.to_be_bytes();
            bytes[6] = bytes[6] & 0x0f | 0x40;
            bytes[8] = bytes[8] & 0x3f | 0x80;
            if bytes[0] >> 2 != BASE64_DASH {
                return Uuid(bytes);
            }
        }
    }

    /// The end of the committed metadata. Control records and an open transaction can follow it.
    pub(crate) fn committed_end(&self) -> Offset {
        self.image.snapshot_id().map_or(Offset::ZERO, |id| id.offset)
    }

    /// A lower bound of the offset of the next record.
    pub(crate) fn next_offset(&self) -> Offset {
        self.cx.next_offset().unwrap_or(Offset::ZERO)
    }

    /// Replays the records into the latest state and appends them in one batch. After an error,
    /// nothing has changed.
    pub(crate) fn append_atomic(
        &mut self,
        records: impl Into<LogRecords>,
    ) -> Result<Option<Ticket>, ApiError> {
        self.append_atomic_after(Vec::new(), records)
    }

    /// Like [`Turn::append_atomic`]. If the batch is valid, `preceding` is appended before it, as
    /// by [`Turn::append`].
    pub(crate) fn append_atomic_after(
        &mut self,
        preceding: Vec<MetadataRecord>,
        records: impl Into<LogRecords>,
    ) -> Result<Option<Ticket>, ApiError> {
        let records = records.into();
        let batch = self.encode_atomic(&records)?;
        self.append(preceding)?;
        batch.map(|batch| self.write(&records, batch)).transpose()
    }

    /// Checks that the records fit into one batch, without writing them.
    pub(crate) fn check_atomic(&self, records: &[MetadataRecord]) -> Result<(), ApiError> {
        self.encode_atomic(records).map(drop)
    }

    /// Like [`Turn::append_atomic`], for about `count` records that `generate` passes to a sink one
    /// at a time, so that they stay in the CPU's cache. With `validate_only`, nothing changes.
    pub(crate) fn append_generated(
        &mut self,
        count: usize,
        validate_only: bool,
        generate: impl FnOnce(Sink<'_>) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let first = self.cx.next_offset().ok_or_else(|| ApiError::not_controller(None))?;
        let (version, limit) = (self.metadata_version(), self.cx.max_append_bytes());
        let (mut encoder, mut bytes) = (RecordEncoder::new(count), 0);
        let mut values = Vec::with_capacity(count);
        self.image.stage_with(first, |stager| {
            generate(&mut |record| {
                let is_change = matches!(record, MetadataRecord::PartitionChange(_));
                assert!(!is_change, "only `LogRecords` can change a partition");
                let value = encoder.encode(record, version).map_err(internal_error)?;
                bytes += value.len() + Context::RECORD_OVERHEAD;
                if values.len() == MAX_BATCH_RECORDS {
                    return Err(ApiError::too_many_records());
                } else if bytes > limit {
                    return Err(ApiError::too_large(limit, "bytes"));
                } else if !validate_only {
                    stager.push(record, value.clone())?;
                    self.requests.workload.on_creation(record);
                }
                values.push(value);
                Ok(())
            })
        })?;
        if !validate_only && !values.is_empty() {
            self.append_staged(values)?;
        }
        Ok(())
    }

    /// Replays and appends the records in as many batches as needed, and returns the last ticket.
    /// After an error, either nothing has changed or the controller has resigned.
    pub(crate) fn append(
        &mut self,
        records: impl Into<LogRecords>,
    ) -> Result<Option<Ticket>, ApiError> {
        let records = records.into();
        let batches = self.encode(&records, usize::MAX)?;
        let (mut rest, mut last) = (&records[..], None);
        for batch in batches {
            let records = rest.split_off(..batch.len()).unwrap_or_default();
            // The operation may be half done, so the soft state can no longer be trusted.
            last = Some(self.write(records, batch).inspect_err(|_| self.cx.resign())?);
        }
        Ok(last)
    }

    fn encode_atomic(&self, records: &[MetadataRecord]) -> Result<Option<Batch>, ApiError> {
        if records.len() > MAX_BATCH_RECORDS {
            return Err(ApiError::too_many_records());
        }
        Ok(self.encode(records, 1)?.pop())
    }

    fn encode(
        &self,
        records: &[MetadataRecord],
        max_batches: usize,
    ) -> Result<Vec<Batch>, ApiError> {
        let (version, limit) = (self.metadata_version(), self.cx.max_append_bytes());
        let mut batches: Vec<Batch> = Vec::new();
        let (mut encoder, mut free) = (RecordEncoder::new(records.len()), 0);
        for record in records {
            let value = encoder.encode(record, version).map_err(internal_error)?;
            let size = value.len() + Context::RECORD_OVERHEAD;
            let is_last = batches.len() == max_batches;
            match batches.last_mut() {
                Some(batch) if size <= free && batch.len() < MAX_BATCH_RECORDS => {
                    batch.push(value);
                    free -= size;
                }
                _ if size > limit || is_last => return Err(ApiError::too_large(limit, "bytes")),
                _ => {
                    batches.push(vec![value]);
                    free = limit - size;
                }
            }
        }
        Ok(batches)
    }

    /// Replays before appending: a record that does not replay would stop every controller.
    fn write(&mut self, records: &[MetadataRecord], values: Batch) -> Result<Ticket, ApiError> {
        let first = self.cx.next_offset().ok_or_else(|| ApiError::not_controller(None))?;
        for record in records {
            self.requests.counters.on_record(self.image.latest(), record);
            self.requests.workload.on_record(self.image.latest(), record);
        }
        self.image.stage_with(first, |stager| {
            let mut pairs = records.iter().zip(&values);
            pairs.try_for_each(|(record, value)| stager.push(record, value.clone()))
        })?;
        self.append_staged(values)
    }

    fn append_staged(&mut self, values: Batch) -> Result<Ticket, ApiError> {
        self.cx.append(values).map_err(|error| {
            self.image.unstage_last();
            internal_error(error)
        })
    }
}

impl From<ApplyError> for ApiError {
    fn from(error: ApplyError) -> ApiError {
        internal_error(error)
    }
}

fn internal_error(error: impl std::error::Error) -> ApiError {
    let error = error.to_string();
    error!(?error, "the controller generated an invalid record and did not append it");
    ApiError::new(code::UNKNOWN_SERVER_ERROR, format!("Unable to write the records: {error}"))
}
