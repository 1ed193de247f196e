//! Validates the record batches that enter the core, and encodes the batches that it appends.

use bytes::Bytes;
use quorate_core::ids::{Epoch, NodeId, Offset, ReplicaKey};
use quorate_core::io::{Batch, Content};
use quorate_core::message::{ControlRecord, KRaftVersion, Received, ReceivedBatch, ReceivedHeader};
use quorate_core::voters::{Voter, VoterSet};
use quorate_wire::batch::{
    BatchError, BatchHeader, HEADER_LEN, batches, control_records, encode_control, encode_data,
};
use quorate_wire::crc::crc32c;
use quorate_wire::{EncodeError, batch, control as wire};

use crate::alter_quorum::{target_in, target_out};
use crate::common::{directory_out, endpoints_in, endpoints_out, key_in};

/// An error validating or encoding a record batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordsError {
    /// The batch is truncated, is corrupt, or would crash a Java replica.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A control record has invalid contents.
    #[error("invalid control record at offset {offset}: {reason}")]
    Control {
        /// The record's offset.
        offset: i64,
        /// The cause of the error.
        reason: String,
    },
    /// The leader epoch is negative.
    #[error("negative leader epoch {0}")]
    Epoch(i32),
    /// The value at this index is empty. Log readers reject empty values.
    #[error("record {0} of the batch is empty")]
    EmptyValue(usize),
    /// The batch has no records.
    #[error("the batch has no records")]
    Empty,
    /// A field is longer than the format allows.
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

/// Validates the batches in a Fetch response, and returns those before the first invalid one. A
/// truncated final batch is expected, and is dropped without an error.
pub fn check(bytes: Bytes) -> Received {
    let mut received = Received::default();
    let mut rest = batches(bytes);
    loop {
        let position = rest.position();
        let rejected = match rest.next() {
            None | Some(Err(BatchError::Incomplete { .. })) => return received,
            Some(Err(error)) => error.into(),
            Some(Ok(batch)) => match check_batch(batch) {
                Ok(batch) => {
                    received.batches.push(batch);
                    continue;
                }
                Err(error) => error,
            },
        };
        received.rejected = Some(format!("batch at byte {position}: {rejected}"));
        return received;
    }
}

/// Returns a batch's header and a checksum of it. The batch's own checksum needs the records.
pub(crate) fn header_out(batch: &Bytes) -> Bytes {
    let header = &batch[..HEADER_LEN];
    [header, &crc32c(header).to_be_bytes()].concat().into()
}

/// Validates the result of [`header_out`]. A damaged header would pass for proof of another history,
/// and a part of one would match other batches too, so both are rejected.
pub(crate) fn check_header(bytes: &Bytes) -> Received {
    if bytes.len() < HEADER_LEN || *bytes != header_out(bytes) {
        let rejected = Some("batch header: the checksum does not match".to_owned());
        return Received { rejected, ..Received::default() };
    }
    match BatchHeader::parse(bytes) {
        Ok(parsed) => {
            let base = Offset(parsed.base_offset);
            // `parse` has checked that the sum fits.
            let end = Offset(parsed.base_offset + i64::from(parsed.last_offset_delta) + 1);
            let header = ReceivedHeader { base, end, bytes: bytes.slice(..HEADER_LEN) };
            Received { header: Some(header), ..Received::default() }
        }
        Err(error) => {
            Received { rejected: Some(format!("batch header: {error}")), ..Received::default() }
        }
    }
}

/// Validates the contents of a complete batch.
///
/// # Errors
/// If the epoch is negative, or a record is malformed or not allowed in a metadata log.
pub fn check_batch(batch: batch::Batch) -> Result<ReceivedBatch, RecordsError> {
    let (base, epoch) = (batch.base_offset(), batch.leader_epoch());
    if epoch < 0 {
        return Err(RecordsError::Epoch(epoch));
    }
    batch.raft_check()?;
    let mut control = Vec::new();
    for (offset, record) in control_records(&batch)? {
        let record =
            control_in(record).map_err(|reason| RecordsError::Control { offset, reason })?;
        control.push((Offset(offset), record));
    }
    Ok(ReceivedBatch {
        base: Offset(base),
        end: Offset(batch.end_offset()),
        epoch: Epoch(epoch),
        control,
        bytes: batch.into_bytes(),
    })
}

/// Encodes a batch with the given Unix timestamp. An already encoded batch is returned unchanged.
///
/// # Errors
/// If the batch has no records, an empty record, or a name that is too long.
///
/// # Panics
/// If the encoded size or record count differs from the one that the core computed.
pub fn encode(batch: &Batch, timestamp_ms: i64) -> Result<Bytes, RecordsError> {
    let (base, epoch) = (batch.base.0, batch.epoch.0);
    let (bytes, count) = match &batch.content {
        Content::Encoded(bytes) => return Ok(bytes.clone()),
        Content::Data(values) => {
            if let Some(index) = values.iter().position(Bytes::is_empty) {
                return Err(RecordsError::EmptyValue(index));
            }
            if values.is_empty() {
                return Err(RecordsError::Empty);
            }
            (encode_data(base, epoch, timestamp_ms, values), values.len())
        }
        Content::Control(records) => {
            if records.is_empty() {
                return Err(RecordsError::Empty);
            }
            let control: Vec<_> = records.iter().map(control_out).collect();
            (encode_control(base, epoch, timestamp_ms, &control)?, records.len())
        }
    };
    assert_eq!(bytes.len(), batch.encoded_len, "the length of the batch at {}", batch.base);
    assert_eq!(batch.base.plus(count), batch.end, "the records of the batch at {}", batch.base);
    Ok(bytes)
}

/// Converts a wire control record to the core's type.
///
/// # Errors
/// Returns a message if the `kraft.version` level is unsupported, or if the voter set is empty or
/// has a duplicate voter, a negative id, or a listener name that is too long once upper-cased.
pub fn control_in(record: wire::ControlRecord) -> Result<ControlRecord, String> {
    let ids = |voters: Vec<wire::Voter>| voters.iter().map(|v| NodeId(v.voter_id)).collect();
    Ok(match record {
        wire::ControlRecord::LeaderChange(change) => ControlRecord::LeaderChange {
            leader: NodeId(change.leader_id),
            voters: ids(change.voters),
            granting: ids(change.granting_voters),
        },
        wire::ControlRecord::SnapshotHeader(header) => ControlRecord::SnapshotHeader {
            last_contained_log_timestamp: header.last_contained_log_timestamp,
        },
        wire::ControlRecord::SnapshotFooter(_) => ControlRecord::SnapshotFooter,
        wire::ControlRecord::KRaftVersion(record) => {
            let level = KRaftVersion(record.kraft_version);
            let (min, max) = KRaftVersion::SUPPORTED;
            if level < min || level > max {
                return Err(format!("kraft.version {} is not supported", level.0));
            }
            ControlRecord::KRaftVersion(level)
        }
        wire::ControlRecord::Voters(record) => {
            let voters = ControlRecord::Voters(voters_in(record)?);
            // A leader writes it again, and names that are too long in upper case could not be.
            control_out(&voters).value_len().map_err(|error| error.to_string())?;
            voters
        }
    })
}

fn voters_in(record: wire::VotersRecord) -> Result<VoterSet, String> {
    if record.voters.is_empty() {
        return Err("no voters".to_owned());
    }
    if let Some(voter) = record.voters.iter().find(|voter| voter.voter_id < 0) {
        return Err(format!("voter {} has a negative id", voter.voter_id));
    }
    let voters = record.voters.into_iter().map(|voter| {
        let levels = voter.kraft_version_feature;
        let key = key_in(voter.voter_id, voter.voter_directory_id);
        let voter = Voter {
            directory: key.directory,
            endpoints: endpoints_in(voter.endpoints),
            kraft_versions: (
                KRaftVersion(levels.min_supported_version),
                KRaftVersion(levels.max_supported_version),
            ),
        };
        (key.id, voter)
    });
    let set = VoterSet::new(voters).ok_or_else(|| "a voter is listed twice".to_owned())?;
    Ok(set.with_target(target_in(&record.unknown)))
}

/// Converts one of the core's control records to its wire type.
pub fn control_out(record: &ControlRecord) -> wire::ControlRecord {
    let voters = |ids: &[NodeId]| {
        ids.iter().map(|id| wire::Voter { voter_id: id.0, ..Default::default() }).collect()
    };
    match record {
        ControlRecord::LeaderChange { leader, voters: all, granting } => {
            wire::ControlRecord::LeaderChange(wire::LeaderChangeMessage {
                leader_id: leader.0,
                voters: voters(all),
                granting_voters: voters(granting),
                ..Default::default()
            })
        }
        ControlRecord::KRaftVersion(level) => {
            wire::ControlRecord::KRaftVersion(wire::KRaftVersionRecord {
                kraft_version: level.0,
                ..Default::default()
            })
        }
        ControlRecord::Voters(set) => wire::ControlRecord::Voters(wire::VotersRecord {
            voters: set.iter().map(|(id, voter)| voter_out(id, voter)).collect(),
            unknown: target_out(set.target()),
            ..Default::default()
        }),
        ControlRecord::SnapshotHeader { last_contained_log_timestamp } => {
            wire::ControlRecord::SnapshotHeader(wire::SnapshotHeaderRecord {
                last_contained_log_timestamp: *last_contained_log_timestamp,
                ..Default::default()
            })
        }
        ControlRecord::SnapshotFooter => {
            wire::ControlRecord::SnapshotFooter(wire::SnapshotFooterRecord::default())
        }
    }
}

fn voter_out(id: NodeId, voter: &Voter) -> wire::VotersRecordVoter {
    wire::VotersRecordVoter {
        voter_id: id.0,
        voter_directory_id: directory_out(&ReplicaKey::new(id, voter.directory)),
        endpoints: endpoints_out(&voter.endpoints),
        kraft_version_feature: wire::KRaftVersionFeature {
            min_supported_version: voter.kraft_versions.0.0,
            max_supported_version: voter.kraft_versions.1.0,
            ..Default::default()
        },
        ..Default::default()
    }
}
