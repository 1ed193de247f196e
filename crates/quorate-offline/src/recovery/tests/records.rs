//! Records and logs for tests. The command line's tests include this file too.

use bytes::Bytes;
use quorate_metadata::{MetadataVersion, encode_record};
use quorate_wire::control::{ControlRecord, KRaftVersionRecord, VotersRecord, VotersRecordVoter};
use quorate_wire::metadata::{FeatureLevelRecord, MetadataRecord, TopicRecord};
use quorate_wire::{Uuid, batch};

pub(crate) fn uuid(byte: u8) -> Uuid {
    Uuid([byte; 16])
}

pub(crate) fn topic(name: &str, id: u8) -> MetadataRecord {
    let (name, topic_id) = (name.to_owned(), uuid(id));
    MetadataRecord::Topic(TopicRecord { name, topic_id, ..Default::default() })
}

pub(crate) fn feature(name: &str, feature_level: i16) -> MetadataRecord {
    let name = name.to_owned();
    MetadataRecord::FeatureLevel(FeatureLevelRecord { name, feature_level, ..Default::default() })
}

pub(crate) fn voters(ids: &[u8]) -> ControlRecord {
    let voter = |id: &u8| VotersRecordVoter {
        voter_id: i32::from(*id),
        voter_directory_id: uuid(*id),
        ..Default::default()
    };
    let voters = ids.iter().map(voter).collect();
    ControlRecord::Voters(VotersRecord { voters, ..Default::default() })
}

/// A log of voters 1, 2 and 3, with one record in each batch from offset 3 on, in its epoch.
pub(crate) fn log(records: &[(i32, MetadataRecord)]) -> Vec<Bytes> {
    let version = KRaftVersionRecord { kraft_version: 1, ..Default::default() };
    let control = [ControlRecord::KRaftVersion(version), voters(&[1, 2, 3])];
    let first = [(1, feature("metadata.version", 25))];
    let data = first.iter().chain(records).zip(2..).map(|((epoch, record), offset)| {
        let version = MetadataVersion::from_level(25).unwrap();
        let value = encode_record(record, version).unwrap();
        batch::encode_data(offset, *epoch, 0, &[value])
    });
    [batch::encode_control(0, 1, 0, &control).unwrap()].into_iter().chain(data).collect()
}
