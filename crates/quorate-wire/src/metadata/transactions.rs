//! What frames other records: types 20 (KIP-835), 23, 24 and 25 (KIP-868).

use crate::codec::{UnknownTags, Wire};

/// Begins a transaction. The records that follow take effect together when it ends.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 23, versions = 0..=0, flexible = 0..)]
pub struct BeginTransactionRecord {
    /// A description of the transaction.
    #[wire(tag = 0)]
    pub name: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Commits the open transaction.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 24, versions = 0..=0, flexible = 0..)]
pub struct EndTransactionRecord {
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Aborts the open transaction and discards its records.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 25, versions = 0..=0, flexible = 0..)]
pub struct AbortTransactionRecord {
    /// The reason for the abort.
    #[wire(tag = 0)]
    pub reason: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A record with no effect. Kafka ignores the contents of its unknown tagged fields.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 20, versions = 0..=0, flexible = 0..)]
pub struct NoOpRecord {
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
