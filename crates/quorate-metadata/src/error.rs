//! Errors from applying metadata records.

use quorate_core::Offset;
use quorate_wire::{DecodeError, EncodeError};
use thiserror::Error;

use crate::MAX_TRANSACTION_BYTES;

/// A record that cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("record {}: {kind}", offset.0)]
pub struct ApplyError {
    /// The record's log offset or, in a snapshot, its index among the data records.
    pub offset: Offset,
    /// The cause of the error.
    pub kind: ApplyErrorKind,
}

/// The cause of an [`ApplyError`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ApplyErrorKind {
    /// The record is malformed, or its type or version is unknown.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The record, or the result of applying it, cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The record refers to an entity that does not exist.
    #[error("{record}: there is no {what}")]
    Missing {
        /// Kafka's name for the record type.
        record: &'static str,
        /// The missing entity, such as `broker 4 of epoch 12`.
        what: String,
    },
    /// The record creates an entity that already exists.
    #[error("{record}: {what} already exists")]
    Exists {
        /// Kafka's name for the record type.
        record: &'static str,
        /// The existing entity, such as `topic foo`.
        what: String,
    },
    /// A field has an invalid value.
    #[error("{record}.{field}: invalid value {value}")]
    Invalid {
        /// Kafka's name for the record type.
        record: &'static str,
        /// Kafka's name of the field.
        field: &'static str,
        /// The field's value, or its length if it is an array.
        value: i64,
    },
    /// A change record has unknown tagged fields, which a snapshot would lose.
    #[error("{record}: unknown tagged fields")]
    UnknownFields {
        /// Kafka's name for the record type.
        record: &'static str,
    },
    /// A transaction marker is out of sequence.
    #[error("{record}: {reason}")]
    Transaction {
        /// Kafka's name for the record type.
        record: &'static str,
        /// The reason why the marker is invalid here.
        reason: &'static str,
    },
    /// The open transaction is too large to buffer.
    #[error("the open transaction is larger than {} bytes", MAX_TRANSACTION_BYTES)]
    TransactionTooLarge,
    /// Reading a snapshot failed before it was fully loaded.
    #[error("the snapshot could not be read completely")]
    LoadUnfinished,
}
