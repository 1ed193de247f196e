//! Metadata transactions (KIP-868): their records are buffered, and replayed when they end.

use bytes::Bytes;
use quorate_core::Offset;
use quorate_wire::metadata::MetadataRecord;

use crate::error::{ApplyError, ApplyErrorKind};
use crate::replay::{Replay, decode};

/// The most memory that the records of an open transaction may use, in bytes.
///
/// Kafka uses a transaction only for the few records that bootstrap a cluster.
pub const MAX_TRANSACTION_BYTES: usize = 256 << 20;

/// The memory that a buffered record uses in addition to its value.
pub(crate) const WAITING_RECORD_BYTES: usize = 64;

/// An open transaction.
#[derive(Clone)]
pub(crate) struct Transaction {
    pub(crate) begin: Offset,
    /// Encoded, because decoded records are many times larger.
    records: Vec<(Offset, Bytes)>,
    pub(crate) bytes: usize,
}

impl Transaction {
    pub(crate) fn new(begin: Offset) -> Transaction {
        Transaction { begin, records: Vec::new(), bytes: 0 }
    }

    fn push(&mut self, offset: Offset, value: &[u8]) -> Result<(), ApplyErrorKind> {
        self.bytes = self.bytes.saturating_add(value.len() + WAITING_RECORD_BYTES);
        if self.bytes > MAX_TRANSACTION_BYTES {
            return Err(ApplyErrorKind::TransactionTooLarge);
        }
        self.records.push((offset, Bytes::copy_from_slice(value)));
        Ok(())
    }
}

impl Replay<'_> {
    /// Handles one record of the log, committed or staged. Returns whether anything was replayed.
    pub(crate) fn log_record(
        &mut self,
        open: &mut Option<Transaction>,
        offset: Offset,
        record: &MetadataRecord,
        value: &[u8],
    ) -> Result<bool, ApplyError> {
        let at = |kind| ApplyError { offset, kind };
        let name = record.name();
        let misplaced = |reason| Err(at(ApplyErrorKind::Transaction { record: name, reason }));
        match (record, open.as_mut()) {
            (MetadataRecord::BeginTransaction(_), Some(_)) => {
                return misplaced("another transaction is open");
            }
            (MetadataRecord::AbortTransaction(_) | MetadataRecord::EndTransaction(_), None) => {
                return misplaced("no transaction is open");
            }
            (MetadataRecord::BeginTransaction(_), None) => *open = Some(Transaction::new(offset)),
            (MetadataRecord::AbortTransaction(_), Some(_)) => *open = None,
            (MetadataRecord::EndTransaction(_), Some(_)) => {
                for (offset, value) in open.take().into_iter().flat_map(|open| open.records) {
                    let replayed = decode(&value).and_then(|record| self.record(offset, &record));
                    replayed.map_err(|kind| ApplyError { offset, kind })?;
                }
                return Ok(true);
            }
            (_, Some(transaction)) => transaction.push(offset, value).map_err(at)?,
            (record, None) => return self.record(offset, record).map(|()| true).map_err(at),
        }
        Ok(false)
    }
}
