//! Heap bytes and allocations, counted on the test's thread.

use allocation_counter::measure;

use super::queries::partition;
use super::*;

const PARTITIONS: i32 = 10_000;

/// A topic with a scattered id, and three replicas per partition on ten brokers.
fn topic_records(number: i32, indexes: impl Iterator<Item = i32>) -> Vec<MetadataRecord> {
    let id = i128::from(number + 1).wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645);
    let topic_id = Uuid(id.to_be_bytes());
    let topic = TopicRecord { name: format!("topic-{number:014}"), topic_id, ..Default::default() };
    let partitions = indexes.map(|index| {
        let replicas = [0, 1, 2].map(|replica| (number + index + replica) % 10);
        MetadataRecord::Partition(partition(topic_id, index, &replicas))
    });
    [MetadataRecord::Topic(topic)].into_iter().chain(partitions).collect()
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_partition_takes_few_bytes_and_shares_the_allocation_of_its_block() {
    // Partitions per topic, the distance between their indexes, the bytes allowed for each, and the
    // number of blocks.
    for (size, stride, limit, blocks) in [
        (100, 1, 130, 200),
        (1, 1, 380, 10_000),
        (PARTITIONS, 1, 120, 157),
        (100, 1 << 24, 280, 10_000),
    ] {
        let mut log = Log::at(NEWEST);
        let heap = measure(|| {
            for number in 0..PARTITIONS / size {
                log.append(topic_records(number, (0..size).map(|index| index * stride)));
            }
        });
        assert_eq!(i32::try_from(log.image.latest().partition_count()), Ok(PARTITIONS));
        assert!(heap.bytes_current < limit * i64::from(PARTITIONS), "topics of {size}: {heap:?}");
        // The trees that lead to the blocks need further allocations.
        assert!(heap.count_current < blocks * 5 / 3 + 200, "topics of {size}: {heap:?}");
    }
}

#[test]
fn the_leader_shares_its_tables_with_snapshots_and_commits_without_allocating() {
    let mut log = Log::at(NEWEST);
    let tables = measure(|| log.append(topic_records(0, 0..PARTITIONS)));
    let mut values = Vec::new();
    let shared = measure(|| {
        values = log.image.stage(Offset(log.next), topic_records(1, 0..10)).unwrap();
        assert!(log.image.snapshot().is_some());
    });
    assert!(shared.bytes_max < tables.bytes_current.unsigned_abs() / 20, "{shared:?}");

    values.insert(3, encoded(no_op()));
    let commit = measure(|| log.append_values(&values).unwrap());
    assert_eq!((commit.count_total, log.image.staged_count()), (0, 0));
}
