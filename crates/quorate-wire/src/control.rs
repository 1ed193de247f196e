//! The Raft layer's control records in logs and snapshots (KIP-595, KIP-630, KIP-853).
//!
//! The key is `int16 version, int16 type`. The value is a message of that type, always encoded at
//! version 0. The `version` field inside the message does not affect decoding.

use bytes::{Bytes, BytesMut};
#[cfg(feature = "json")]
use serde_json::Value;

use crate::codec::{Message, UnknownTags, Uuid, Wire};
use crate::error::{DecodeError, DecodeErrorKind, EncodeError};
#[cfg(feature = "json")]
use crate::json::to_json;
use crate::message::Listener;

/// The version that values are written and read at.
const VALUE_VERSION: i16 = 0;

/// The size of a key.
pub const KEY_LEN: usize = 4;

/// A control record's type and value.
#[derive(Clone, Debug, PartialEq)]
pub enum ControlRecord {
    /// Type 2: the first record of every epoch.
    LeaderChange(LeaderChangeMessage),
    /// Type 3: opens a snapshot.
    SnapshotHeader(SnapshotHeaderRecord),
    /// Type 4: closes a snapshot.
    SnapshotFooter(SnapshotFooterRecord),
    /// Type 5: the level of the feature `kraft.version`.
    KRaftVersion(KRaftVersionRecord),
    /// Type 6: the voter set.
    Voters(VotersRecord),
}

impl ControlRecord {
    /// The type in the key.
    pub fn type_code(&self) -> i16 {
        match self {
            ControlRecord::LeaderChange(_) => 2,
            ControlRecord::SnapshotHeader(_) => 3,
            ControlRecord::SnapshotFooter(_) => 4,
            ControlRecord::KRaftVersion(_) => 5,
            ControlRecord::Voters(_) => 6,
        }
    }

    /// The encoded key.
    pub fn key(&self) -> [u8; KEY_LEN] {
        let [high, low] = self.type_code().to_be_bytes();
        [0, 0, high, low]
    }

    /// The size of the encoded value.
    ///
    /// # Errors
    /// If a field is longer than the format allows.
    pub fn value_len(&self) -> Result<usize, EncodeError> {
        match self {
            ControlRecord::LeaderChange(value) => value.encoded_len(VALUE_VERSION),
            ControlRecord::SnapshotHeader(value) => value.encoded_len(VALUE_VERSION),
            ControlRecord::SnapshotFooter(value) => value.encoded_len(VALUE_VERSION),
            ControlRecord::KRaftVersion(value) => value.encoded_len(VALUE_VERSION),
            ControlRecord::Voters(value) => value.encoded_len(VALUE_VERSION),
        }
    }

    /// Appends the encoded value.
    ///
    /// # Errors
    /// As [`ControlRecord::value_len`].
    pub fn encode_value(&self, buf: &mut BytesMut) -> Result<(), EncodeError> {
        match self {
            ControlRecord::LeaderChange(value) => value.encode(VALUE_VERSION, buf),
            ControlRecord::SnapshotHeader(value) => value.encode(VALUE_VERSION, buf),
            ControlRecord::SnapshotFooter(value) => value.encode(VALUE_VERSION, buf),
            ControlRecord::KRaftVersion(value) => value.encode(VALUE_VERSION, buf),
            ControlRecord::Voters(value) => value.encode(VALUE_VERSION, buf),
        }
    }

    /// Converts the value to JSON. See [`crate::json`].
    #[cfg(feature = "json")]
    pub fn to_json(&self) -> Value {
        match self {
            ControlRecord::LeaderChange(value) => to_json(value, VALUE_VERSION),
            ControlRecord::SnapshotHeader(value) => to_json(value, VALUE_VERSION),
            ControlRecord::SnapshotFooter(value) => to_json(value, VALUE_VERSION),
            ControlRecord::KRaftVersion(value) => to_json(value, VALUE_VERSION),
            ControlRecord::Voters(value) => to_json(value, VALUE_VERSION),
        }
    }

    /// Decodes a control record. Ignores the version in the key, as Kafka does.
    ///
    /// # Errors
    /// If the key or value is malformed, or the type is outside 2 to 6. Any other type is fatal to
    /// Kafka's log reader.
    pub fn decode(key: &[u8], value: Bytes) -> Result<ControlRecord, DecodeError> {
        let kind = decode_key(key)?;
        Ok(match kind {
            2 => ControlRecord::LeaderChange(Message::decode_exact(VALUE_VERSION, value)?),
            3 => ControlRecord::SnapshotHeader(Message::decode_exact(VALUE_VERSION, value)?),
            4 => ControlRecord::SnapshotFooter(Message::decode_exact(VALUE_VERSION, value)?),
            5 => ControlRecord::KRaftVersion(Message::decode_exact(VALUE_VERSION, value)?),
            6 => ControlRecord::Voters(Message::decode_exact(VALUE_VERSION, value)?),
            other => return Err(key_error(DecodeErrorKind::UnknownKey { key: other.into() })),
        })
    }
}

/// Returns the record type in a control record's key.
///
/// # Errors
/// If the key is not four bytes long.
pub fn decode_key(key: &[u8]) -> Result<i16, DecodeError> {
    match *key {
        [_, _, high, low] => Ok(i16::from_be_bytes([high, low])),
        [_, _, _, _, ..] => {
            Err(key_error(DecodeErrorKind::TrailingBytes { left: key.len() - KEY_LEN }))
        }
        _ => Err(key_error(DecodeErrorKind::Truncated { needed: KEY_LEN, left: key.len() })),
    }
}

fn key_error(kind: DecodeErrorKind) -> DecodeError {
    DecodeError::new(kind, 0).within("key").of("ControlRecord")
}

/// The first record of every epoch. Both static and dynamic quorums write it at version 0.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 2, versions = 0..=1, flexible = 0..)]
pub struct LeaderChangeMessage {
    /// Written as 0. Does not affect decoding.
    pub version: i16,
    /// The new leader's node id.
    pub leader_id: i32,
    /// All voters.
    pub voters: Vec<Voter>,
    /// The voters that voted for the leader.
    pub granting_voters: Vec<Voter>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A voter in a [`LeaderChangeMessage`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct Voter {
    /// The voter's node id.
    pub voter_id: i32,
    /// The voter's directory id. No release writes it, because the record stays at version 0.
    #[wire(since = 1)]
    pub voter_directory_id: Uuid,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Opens a snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 3, versions = 0..=0, flexible = 0..)]
pub struct SnapshotHeaderRecord {
    /// Written as 0. Does not affect decoding.
    pub version: i16,
    /// The append time of the last record that the snapshot covers, in Unix milliseconds.
    pub last_contained_log_timestamp: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Closes a snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 4, versions = 0..=0, flexible = 0..)]
pub struct SnapshotFooterRecord {
    /// Written as 0. Does not affect decoding.
    pub version: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The level of the feature `kraft.version`.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 5, versions = 0..=0, flexible = 0..)]
pub struct KRaftVersionRecord {
    /// Written as 0. Does not affect decoding.
    pub version: i16,
    /// The level.
    #[wire(name = "kRaftVersion")]
    pub kraft_version: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The voter set.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 6, versions = 0..=0, flexible = 0..)]
pub struct VotersRecord {
    /// Written as 0. Does not affect decoding.
    pub version: i16,
    /// The voters.
    pub voters: Vec<VotersRecordVoter>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A voter in a [`VotersRecord`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct VotersRecordVoter {
    /// The voter's node id.
    pub voter_id: i32,
    /// The voter's directory id.
    pub voter_directory_id: Uuid,
    /// The voter's endpoints, with listener names in upper case.
    pub endpoints: Vec<Listener>,
    /// The `kraft.version` levels that the voter supports.
    #[wire(name = "kRaftVersionFeature")]
    pub kraft_version_feature: KRaftVersionFeature,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An inclusive range of supported `kraft.version` levels.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct KRaftVersionFeature {
    /// The lowest level.
    pub min_supported_version: i16,
    /// The highest level.
    pub max_supported_version: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
