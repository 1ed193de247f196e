//! Metadata records: the values of the metadata log's data records (KIP-631).
//!
//! A value is `uvarint frame version (1), uvarint type, uvarint version`, followed by the message
//! in the flexible encoding. Trailing bytes are not allowed.

use bytes::{Bytes, BytesMut};
#[cfg(feature = "json")]
use serde_json::Value;

use crate::codec::{Message, Reader, Writer, uvarint_len};
use crate::error::{DecodeError, DecodeErrorKind, EncodeError};
#[cfg(feature = "json")]
use crate::json::to_json;
#[cfg(feature = "vectors")]
use crate::vectors::Schema;

mod brokers;
mod configs;
mod controllers;
mod features;
mod plain;
mod security;
mod topics;
mod transactions;

pub use brokers::*;
pub use configs::*;
pub use controllers::*;
pub use features::*;
pub use plain::PlainDecoder;
pub use security::*;
pub use topics::*;
pub use transactions::*;

const FRAME_VERSION: u32 = 1;

/// Writes the list of types once: the enum, its numbers and the way to each.
macro_rules! records {
    ($($(#[doc = $doc:literal])* $kind:ident = $key:literal, $record:ident;)*) => {
        /// A metadata record of any type of Kafka 4.4.
        #[derive(Clone, Debug, PartialEq)]
        pub enum MetadataRecord {
            $($(#[doc = $doc])* $kind($record),)*
        }

        impl MetadataRecord {
            /// Reads the value of a data record, and the version that it was written at.
            ///
            /// # Errors
            /// If the value is malformed or its type is unknown ([`DecodeErrorKind::UnknownKey`]).
            pub fn decode(value: Bytes) -> Result<(MetadataRecord, i16), DecodeError> {
                let (key, version, body) = split(value)?;
                let record = match key {
                    $($key => MetadataRecord::$kind(Message::decode_exact(version, body)?),)*
                    _ => {
                        let kind = DecodeErrorKind::UnknownKey { key: key.into() };
                        return Err(DecodeError::new(kind, 0).within("type").of(NAME));
                    }
                };
                Ok((record, version))
            }

            /// Encodes the value of a data record.
            ///
            /// # Errors
            /// If the record cannot be encoded at `version`.
            pub fn encode(&self, version: i16) -> Result<Bytes, EncodeError> {
                let mut buf = BytesMut::new();
                self.encode_to(version, &mut buf)?;
                Ok(buf.freeze())
            }

            /// Like [`MetadataRecord::encode`], but appends to `buf`.
            ///
            /// # Errors
            /// If the record cannot be encoded at `version`. `buf` is then unchanged.
            pub fn encode_to(&self, version: i16, buf: &mut BytesMut) -> Result<(), EncodeError> {
                match plain::encode(self, version, &mut [0; plain::MAX_LEN]) {
                    Some(value) => buf.extend_from_slice(value),
                    None => self.encode_derived(version, buf)?,
                }
                Ok(())
            }

            fn encode_derived(&self, version: i16, buf: &mut BytesMut) -> Result<(), EncodeError> {
                match self {
                    $(MetadataRecord::$kind(record) => encode(record, version, buf),)*
                }
            }

            /// Kafka's name, such as `FeatureLevelRecord`.
            pub fn name(&self) -> &'static str {
                match self {
                    $(MetadataRecord::$kind(_) => $record::NAME,)*
                }
            }

            /// Converts the record to JSON at `version`. See [`crate::json`].
            #[cfg(feature = "json")]
            pub fn to_json(&self, version: i16) -> Value {
                match self {
                    $(MetadataRecord::$kind(record) => to_json(record, version),)*
                }
            }
        }

        /// Finds the record with this name, for the checks of golden vectors.
        #[cfg(feature = "vectors")]
        #[inline]
        pub(crate) fn schema_named(name: &str) -> Option<Schema> {
            match name {
                $($record::NAME => Some(Schema::of::<$record>()),)*
                _ => None,
            }
        }
    };
}

records! {
    /// Type 0: registers or re-registers a broker.
    RegisterBroker = 0, RegisterBrokerRecord;
    /// Type 1: removes a broker's registration.
    UnregisterBroker = 1, UnregisterBrokerRecord;
    /// Type 2: creates a topic.
    Topic = 2, TopicRecord;
    /// Type 3: creates a partition.
    Partition = 3, PartitionRecord;
    /// Type 4: sets or removes a configuration entry.
    Config = 4, ConfigRecord;
    /// Type 5: updates a partition.
    PartitionChange = 5, PartitionChangeRecord;
    /// Type 7: fences a broker.
    FenceBroker = 7, FenceBrokerRecord;
    /// Type 8: unfences a broker.
    UnfenceBroker = 8, UnfenceBrokerRecord;
    /// Type 9: deletes a topic and its partitions.
    RemoveTopic = 9, RemoveTopicRecord;
    /// Type 10: creates or renews a delegation token.
    DelegationToken = 10, DelegationTokenRecord;
    /// Type 11: sets a SCRAM credential.
    UserScramCredential = 11, UserScramCredentialRecord;
    /// Type 12: sets a feature level.
    FeatureLevel = 12, FeatureLevelRecord;
    /// Type 14: sets or removes a client quota.
    ClientQuota = 14, ClientQuotaRecord;
    /// Type 15: allocates a block of producer ids.
    ProducerIds = 15, ProducerIdsRecord;
    /// Type 17: updates a broker's registration.
    BrokerRegistrationChange = 17, BrokerRegistrationChangeRecord;
    /// Type 18: creates an ACL.
    AccessControlEntry = 18, AccessControlEntryRecord;
    /// Type 19: deletes an ACL.
    RemoveAccessControlEntry = 19, RemoveAccessControlEntryRecord;
    /// Type 20: has no effect.
    NoOp = 20, NoOpRecord;
    /// Type 21: sets the ZooKeeper migration state.
    ZkMigrationState = 21, ZkMigrationStateRecord;
    /// Type 22: deletes a SCRAM credential.
    RemoveUserScramCredential = 22, RemoveUserScramCredentialRecord;
    /// Type 23: begins a transaction.
    BeginTransaction = 23, BeginTransactionRecord;
    /// Type 24: commits the open transaction.
    EndTransaction = 24, EndTransactionRecord;
    /// Type 25: aborts the open transaction.
    AbortTransaction = 25, AbortTransactionRecord;
    /// Type 26: deletes a delegation token.
    RemoveDelegationToken = 26, RemoveDelegationTokenRecord;
    /// Type 27: registers a controller.
    RegisterController = 27, RegisterControllerRecord;
    /// Type 28: clears eligible leader replicas.
    ClearElr = 28, ClearElrRecord;
    /// Type 29: removes a controller's registration.
    UnregisterController = 29, UnregisterControllerRecord;
}

const NAME: &str = "MetadataRecord";

/// Splits a record value into its type, version and encoded message.
///
/// # Errors
/// If the prefix is truncated, the frame version is not 1, or the type or version is out of range.
pub fn split(value: Bytes) -> Result<(i16, i16, Bytes), DecodeError> {
    let mut reader = Reader::new(value);
    let mut number = |field| {
        let read = reader.uvarint().and_then(|number| {
            let kind = DecodeErrorKind::UnknownKey { key: number.into() };
            i16::try_from(number).map_err(|_| reader.error(kind))
        });
        read.map_err(|error| error.within(field).of(NAME))
    };
    let frame_version = number("frameVersion")?;
    let key = number("type")?;
    let version = number("version")?;
    if u32::try_from(frame_version) != Ok(FRAME_VERSION) {
        let kind = DecodeErrorKind::UnsupportedVersion { version: frame_version };
        return Err(DecodeError::new(kind, 0).within("frameVersion").of(NAME));
    }
    Ok((key, version, reader.into_rest()))
}

fn encode<M: Message>(record: &M, version: i16, buf: &mut BytesMut) -> Result<(), EncodeError> {
    let number = |number: i16| u32::try_from(number).unwrap_or_default();
    let key = number(M::KEY.unwrap_or_default());
    let len = record.encoded_len(version)?;
    let head = uvarint_len(FRAME_VERSION) + uvarint_len(key) + uvarint_len(number(version));
    buf.reserve(head + len);
    let mut writer = Writer::contiguous(core::mem::take(buf));
    writer.uvarint(FRAME_VERSION);
    writer.uvarint(key);
    writer.uvarint(number(version));
    record.write(M::ctx(version), &mut writer);
    *buf = writer.into_buf();
    Ok(())
}
