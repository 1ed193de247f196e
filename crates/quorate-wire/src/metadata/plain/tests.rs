use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use proptest::{collection, option};

use super::*;
use crate::UnknownTags;

/// Mostly short lists, and some on both sides of each length that needs a second byte.
fn brokers() -> impl Strategy<Value = Vec<i32>> {
    let len = prop_oneof![20 => 0..5usize, 2 => 30..34usize, 1 => 125..129usize];
    len.prop_flat_map(|len| collection::vec(any::<i32>(), len))
}

fn rare<S: Strategy>(value: S) -> impl Strategy<Value = Option<S::Value>> {
    option::weighted(0.07, value)
}

prop_compose! {
    fn records()(
        [partition_id, leader_epoch, partition_epoch] in any::<[i32; 3]>(),
        topic_id in any::<[u8; 16]>().prop_map(Uuid),
        leader in -2..3,
        lists in [brokers(), brokers(), brokers(), brokers()],
        changed in prop::array::uniform5(rare(brokers())),
        directories in collection::vec(any::<[u8; 16]>().prop_map(Uuid), 0..5),
        recovery_state in rare(-1..2i8),
        tag in rare(9..200u32),
        changes_isr in prop::bool::weighted(0.8),
        changes_directories in prop::bool::weighted(0.07),
    ) -> [MetadataRecord; 2] {
        let mut unknown = UnknownTags::default();
        if let Some(tag) = tag {
            unknown.push(tag, Bytes::from_static(b"new"));
        }
        let [replicas, removing_replicas, adding_replicas, elr, last_known_elr] = changed;
        let change = PartitionChangeRecord {
            partition_id,
            topic_id,
            isr: changes_isr.then(|| lists[1].clone()),
            leader,
            replicas,
            removing_replicas,
            adding_replicas,
            leader_recovery_state: recovery_state.unwrap_or(-1),
            directories: changes_directories.then(|| directories.clone()),
            eligible_leader_replicas: elr.clone(),
            last_known_elr: last_known_elr.clone(),
            unknown: unknown.clone(),
        };
        let [replicas, isr, removing_replicas, adding_replicas] = lists;
        let partition = PartitionRecord {
            partition_id,
            topic_id,
            replicas,
            isr,
            removing_replicas,
            adding_replicas,
            leader,
            leader_recovery_state: recovery_state.unwrap_or(0),
            leader_epoch,
            partition_epoch,
            directories,
            eligible_leader_replicas: elr,
            last_known_elr,
            unknown,
        };
        [MetadataRecord::Partition(partition), MetadataRecord::PartitionChange(change)]
    }
}

fn derived(record: &MetadataRecord, version: i16) -> Option<Bytes> {
    let mut buf = BytesMut::new();
    record.encode_derived(version, &mut buf).ok()?;
    Some(buf.freeze())
}

/// The value, and its neighbors: each byte changed in three ways, and one byte more or less.
fn mutations(value: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![[value, &[0]].concat(), value[..value.len() - 1].to_vec()];
    for at in 0..value.len().min(128) {
        for byte in [0, value[at].wrapping_add(1), value[at] ^ 0x80] {
            all.push([&value[..at], &[byte], &value[at + 1..]].concat());
        }
    }
    all.push(value.to_vec());
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// One decoder reads a whole series, so a field that is left from an earlier record shows.
    #[test]
    fn the_plain_codec_agrees_with_the_derived_one(
        series in collection::vec((records(), -1..4i16), 8),
    ) {
        let mut decoder = PlainDecoder::default();
        for (records, version) in series {
            for record in records {
                let expected = derived(&record, version);
                prop_assert_eq!(&record.encode(version).ok(), &expected);
                for value in expected.iter().flat_map(|value| mutations(value)) {
                    if let Some(decoded) = decoder.decode(&value) {
                        prop_assert_eq!(decoded, &MetadataRecord::decode(value.into())?.0);
                    }
                }
            }
        }
    }
}

#[test]
fn the_records_of_a_creation_and_of_a_fencing_are_plain() {
    let partition = PartitionRecord {
        replicas: vec![1; 8],
        isr: vec![1; 8],
        directories: vec![Uuid([1; 16]); 8],
        ..Default::default()
    };
    let change = PartitionChangeRecord { isr: Some(vec![2, 3]), leader: 2, ..Default::default() };
    for record in [MetadataRecord::Partition(partition), MetadataRecord::PartitionChange(change)] {
        let value = derived(&record, 2).unwrap();
        assert_eq!(encode(&record, 2, &mut [0; MAX_LEN]), Some(&value[..]));
        assert_eq!(PlainDecoder::default().decode(&value), Some(&record));
    }
}
