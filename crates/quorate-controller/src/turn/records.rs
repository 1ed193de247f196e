//! The records of an atomic operation, bounded while they are generated.

use quorate_metadata::{MetadataVersion, encode_record};
use quorate_wire::metadata::MetadataRecord;

use super::audit;
use super::error::{ApiError, code};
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

    /// Appends the records, and logs those that change configs, quotas or credentials.
    pub(crate) fn append(self, turn: &mut Turn<'_, '_>) -> Result<(), ApiError> {
        let logged: Vec<_> =
            self.records.iter().filter(|it| audit::is_logged(it)).cloned().collect();
        turn.append_atomic_after(self.preceding, self.records)?;
        logged.iter().for_each(|record| audit::log_record(turn, record));
        Ok(())
    }

    /// Checks that [`Records::append`] would succeed.
    pub(crate) fn validate(self, turn: &Turn<'_, '_>) -> Result<(), ApiError> {
        turn.check_atomic(&self.records)
    }
}
