//! Selects the version at which a record is written.

use bytes::{Bytes, BytesMut};
use quorate_wire::EncodeError;
use quorate_wire::metadata::{
    BrokerRegistrationChangeRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord,
};

use crate::MetadataVersion;

/// Encodes a record for the log of a cluster at `version`.
///
/// The caller must check that `version` supports the record's type.
///
/// # Errors
/// If the record uses a field that `version` does not support, or a value is too long.
pub fn encode_record(
    record: &MetadataRecord,
    version: MetadataVersion,
) -> Result<Bytes, EncodeError> {
    record.encode(for_log(record, version))
}

/// Encodes many records into shared buffers, which saves two allocations for each.
#[derive(Debug)]
pub struct RecordEncoder(BytesMut);

impl RecordEncoder {
    /// Creates an encoder for about this many records.
    pub fn new(records: usize) -> RecordEncoder {
        RecordEncoder(BytesMut::with_capacity(records.min(512) * 128))
    }

    /// Like [`encode_record`]. The result keeps up to 64 KiB of other records in memory.
    ///
    /// # Errors
    /// See [`encode_record`].
    pub fn encode(
        &mut self,
        record: &MetadataRecord,
        version: MetadataVersion,
    ) -> Result<Bytes, EncodeError> {
        self.encode_at(record, for_log(record, version))
    }

    pub(crate) fn encode_at(
        &mut self,
        record: &MetadataRecord,
        version: i16,
    ) -> Result<Bytes, EncodeError> {
        record.encode_to(version, &mut self.0)?;
        Ok(self.0.split().freeze())
    }
}

fn for_log(record: &MetadataRecord, version: MetadataVersion) -> i16 {
    match record {
        MetadataRecord::RegisterBroker(_) => broker_version(version),
        MetadataRecord::BrokerRegistrationChange(change) => broker_change_version(change, version),
        MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_) => {
            partition_version(version)
        }
        _ => 0,
    }
}

fn broker_version(version: MetadataVersion) -> i16 {
    if version.supports_cordoned_directories() {
        4
    } else if version.supports_directories() {
        3
    } else if version.supports_migration_flag() {
        2
    } else {
        1
    }
}

/// The lowest version that has the fields in use, as far as the cluster supports them.
fn broker_change_version(change: &BrokerRegistrationChangeRecord, version: MetadataVersion) -> i16 {
    if change.cordoned_log_dirs.is_some() && version.supports_cordoned_directories() {
        3
    } else if !change.log_dirs.is_empty() && version.supports_directories() {
        2
    } else {
        i16::from(change.in_controlled_shutdown != 0)
    }
}

fn partition_version(version: MetadataVersion) -> i16 {
    if version.supports_elr() { 2 } else { i16::from(version.supports_directories()) }
}

/// The version of a record in a snapshot.
///
/// If `metadata_version` cannot express the record, this is the lowest version that can. The log
/// held the same fields, so every reader of the log can decode them.
pub(crate) fn to_write(record: &MetadataRecord, metadata_version: i16) -> i16 {
    match record {
        MetadataRecord::RegisterBroker(record) => register_broker(record, metadata_version),
        MetadataRecord::Partition(record) => partition(record, metadata_version),
        _ => 0,
    }
}

fn register_broker(record: &RegisterBrokerRecord, metadata_version: i16) -> i16 {
    let called_for = broker_version(MetadataVersion(metadata_version));
    let needed = if record.cordoned_log_dirs.is_some() {
        4
    } else if !record.log_dirs.is_empty() {
        3
    } else if record.is_migrating_zk_broker {
        2
    } else {
        1
    };
    called_for.max(needed)
}

pub(crate) fn partition(record: &PartitionRecord, metadata_version: i16) -> i16 {
    let called_for = partition_version(MetadataVersion(metadata_version));
    let needed = if record.eligible_leader_replicas.is_some() || record.last_known_elr.is_some() {
        2
    } else if !record.directories.is_empty() {
        1
    } else {
        0
    };
    called_for.max(needed)
}

#[cfg(test)]
mod tests {
    use quorate_wire::Uuid;

    use super::*;

    #[test]
    fn metadata_version_calls_for_versions() {
        let broker = |level| to_write(&MetadataRecord::RegisterBroker(Default::default()), level);
        assert_eq!([7, 8, 16, 17, 29, 30, 33].map(broker), [1, 2, 2, 3, 3, 4, 4]);
        let partition = |level| to_write(&MetadataRecord::Partition(Default::default()), level);
        assert_eq!([7, 16, 17, 22, 23, 33].map(partition), [0, 0, 1, 1, 2, 2]);
        assert_eq!(to_write(&MetadataRecord::Config(Default::default()), 33), 0);
    }

    #[test]
    fn what_a_record_holds_is_written_whatever_metadata_version_says() {
        let mut broker =
            RegisterBrokerRecord { is_migrating_zk_broker: true, ..Default::default() };
        assert_eq!(register_broker(&broker, 7), 2);
        broker.log_dirs = vec![Uuid([1; 16])];
        assert_eq!(register_broker(&broker, 7), 3);
        broker.cordoned_log_dirs = Some(Vec::new());
        assert_eq!(register_broker(&broker, 29), 4);
        let mut partition_record =
            PartitionRecord { directories: vec![Uuid([1; 16])], ..Default::default() };
        assert_eq!(partition(&partition_record, 7), 1);
        partition_record.last_known_elr = Some(vec![1]);
        assert_eq!(partition(&partition_record, 22), 2);
    }
}
