//! A large topic vanishes with its record, although later batches clean up after it.

use allocation_counter::measure;
use quorate_metadata::PartitionSet;

use super::queries::{assert_queries_match_scans, partition};
use super::*;

const PARTITIONS: i32 = 4000;

fn creation(id: u8, count: i32, brokers: i32) -> Vec<MetadataRecord> {
    let partitions = (0..count).map(|index| {
        let mut record = partition(uuid(id), index, &[index % brokers, (index + 1) % brokers]);
        if index % 7 == 0 {
            (record.leader, record.eligible_leader_replicas) = (-1, Some(vec![3]));
        }
        MetadataRecord::Partition(record)
    });
    [topic("large", id)].into_iter().chain(partitions).collect()
}

fn removal(id: u8) -> MetadataRecord {
    MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: uuid(id), ..Default::default() })
}

#[test]
fn no_query_or_snapshot_sees_the_partitions_during_the_cleanup() {
    let mut log = Log::at(NEWEST);
    let empty = log.values();
    log.append(creation(1, PARTITIONS, 4));
    log.append([removal(1)]);
    for _ in 0..5 {
        let state = log.image.latest();
        assert_eq!(state.partitions_in(PartitionSet::Isr(0), None).count(), 0);
        assert_queries_match_scans(state);
        assert!(log.values() == empty);
        log.append([no_op()]);
    }
}

#[test]
fn a_name_or_an_id_can_be_used_again_and_rolled_back_during_the_cleanup() {
    for (id, batches) in [(1, 0), (1, 2), (2, 0), (2, 2), (2, 5)] {
        let mut log = Log::at(NEWEST);
        log.append(creation(1, PARTITIONS, 4));
        let before = log.image.latest().clone();
        log.image.stage(Offset(log.next), [removal(1)]).unwrap();
        for _ in 0..batches {
            log.append([no_op()]);
        }
        log.image.stage(Offset(log.next + 1), creation(id, 100, 3)).unwrap();
        assert_eq!(log.image.latest().partition_count(), 100);
        assert_queries_match_scans(log.image.latest());
        assert_queries_match_scans(&log.image.committed());

        log.image.stage(Offset(log.next + 102), [removal(id)]).unwrap();
        log.image.rollback();
        assert_eq!(log.image.latest().difference(&before), None);
        assert_queries_match_scans(log.image.latest());
    }
}

#[test]
fn a_deletion_copies_no_partition_and_frees_them_all_in_the_end() {
    let mut log = Log::at(NEWEST);
    let tables = measure(|| log.append(creation(1, PARTITIONS, 300)));
    let mut values = Vec::new();
    let staged = measure(|| values = log.image.stage(Offset(log.next), [removal(1)]).unwrap());
    assert!(staged.count_total < 400, "{staged:?}");
    let freed = measure(|| {
        log.append_values(&values).unwrap();
        (0..4).for_each(|_| log.append([no_op()]));
    });
    let left = tables.bytes_current + staged.bytes_current + freed.bytes_current;
    assert!(left < tables.bytes_current / 8, "{left} of {tables:?}");
}
