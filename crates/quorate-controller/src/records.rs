//! The records of an atomic operation, bounded while they are generated.

use quorate_metadata::{MetadataVersion, encode_record};
use quorate_wire::metadata::MetadataRecord;

use crate::audit::{self, audit};
use crate::error::{ApiError, code};
use crate::turn::{MAX_BATCH_RECORDS, Turn};

/// Records for one batch. A request can repeat a long name in each of thousands of records, so
/// every addition checks the limits.
pub(crate) struct Records {
    records: Vec<MetadataRecord>,
    preceding: Vec<MetadataRecord>,
    version: MetadataVersion,
    bytes: usize,
    max_bytes: usize,
}

impl Records {
    pub(crate) fn new(turn: &Turn<'_, '_>) -> Records {
        let (version, max_bytes) = (turn.metadata_version(), turn.cx.max_append_bytes());
        Records { records: Vec::new(), preceding: Vec::new(), version, bytes: 0, max_bytes }
    }

    /// Adds a record. An error fails the whole request.
    pub(crate) fn push(&mut self, record: MetadataRecord) -> Result<(), ApiError> {
        let value = encode_record(&record, self.version).map_err(|error| {
            ApiError::new(code::INVALID_REQUEST, format!("Unable to store a value: {error}"))
        })?;
        self.bytes += value.len();
        if self.records.len() == MAX_BATCH_RECORDS {
            return Err(ApiError::too_many_records());
        }
        if self.bytes > self.max_bytes {
            return Err(ApiError::too_large(self.max_bytes, "bytes"));
        }
        self.records.push(record);
        Ok(())
    }

    /// Sets records that are appended first, outside the batch and its limits.
    pub(crate) fn precede_with(&mut self, records: Vec<MetadataRecord>) {
        self.preceding = records;
    }

    /// Appends the records, logs those that change credentials or brokers' configs, and returns the
    /// number of records.
    pub(crate) fn append(self, turn: &mut Turn<'_, '_>) -> Result<usize, ApiError> {
        let count = self.records.len();
        let privileged = self.records.iter().filter(|record| audit::is_privileged(record));
        let privileged: Vec<_> = privileged.cloned().collect();
        turn.append_atomic_after(self.preceding, self.records)?;
        privileged.iter().for_each(|record| audit::log_record(turn, record));
        Ok(count)
    }

    /// Like [`Records::append`], and logs the number of records with the name of the change.
    pub(crate) fn append_as(self, turn: &mut Turn<'_, '_>, change: &str) -> Result<(), ApiError> {
        let records = self.append(turn)?;
        if records > 0 {
            audit!(turn, records, "{change}");
        }
        Ok(())
    }

    /// Checks that [`Records::append`] would succeed.
    pub(crate) fn validate(self, turn: &Turn<'_, '_>) -> Result<(), ApiError> {
        turn.check_atomic(&self.records)
    }
}
