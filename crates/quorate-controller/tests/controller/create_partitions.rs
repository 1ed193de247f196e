//! CreatePartitions.

use quorate_core::message::code::*;
use quorate_wire::message::CreatePartitionsRequest;
use quorate_wire::metadata::RegisterBrokerRecord;

use crate::fixtures::*;

#[test]
fn new_partitions_follow_the_existing_ones_with_their_replication_factor() {
    let mut h = cluster();
    let id = create(&mut h, topic("t", 1, 2)).topic_id;
    h.take_batches();
    let dry_run = CreatePartitionsRequest { validate_only: true, ..growth("t", 9, None) };
    let requests = [dry_run, growth("t", 3, None), growth("t", 4, Some(&[&[3, 1]]))];
    for (version, request) in (0..).zip(requests) {
        assert_eq!(forward(&mut h, version, &request).results[0].error_code, 0);
    }
    assert_eq!(take_types(&mut h), ["Partition Partition", "Partition"]);
    let partitions: Vec<_> = h.state().topic_partitions(id).map(|it| it.to_record()).collect();
    assert!(partitions.iter().map(|it| (it.partition_id, it.isr.len())).eq((0..4).map(|n| (n, 2))));
    assert_eq!(partitions[3].directories, [directory(3), directory(1)]);
}

#[test]
fn new_partitions_get_the_replication_factor_that_a_move_in_progress_leads_to() {
    for target in [&[1, 3][..], &[3], &[1, 2, 3]] {
        let mut harness = cluster();
        let id = create(&mut harness, assigned("t", &[(0, &[1, 2])])).topic_id;
        harness.call(&reassignment("t", &[(0, Some(target))]));
        assert_eq!(harness.state().topic_partitions(id).next().unwrap().replicas().len(), 3);

        for request in [growth("t", 2, None), growth("t", 3, Some(&[target]))] {
            assert_eq!(harness.call(&request).results[0].error_code, NONE, "{target:?}");
        }
        let state = harness.state();
        let added = state.topic_partitions(id).skip(1).map(|partition| partition.replicas().len());
        assert_eq!(Vec::from_iter(added), [target.len(); 2]);
    }
}

#[test]
fn invalid_entries_get_kafkas_errors_and_write_nothing() {
    let mut h = cluster();
    create(&mut h, topic("t", 2, 1));
    create(&mut h, topic("wide", 1, 3));
    let cordoned =
        RegisterBrokerRecord { cordoned_log_dirs: Some(vec![directory(3)]), ..broker(3) };
    add_brokers(&mut h, [RegisterBrokerRecord { fenced: true, ..broker(2) }, cordoned]);
    let mut twice = growth("t", 3, None);
    twice.topics.extend_from_within(..);
    for (request, code, message) in [
        (growth("unknown", i32::MAX, None), 3, ""),
        (twice, INVALID_REQUEST, "Duplicate topic name."),
        (growth("t", 2, None), INVALID_PARTITIONS, "Topic already has 2 partition(s)."),
        (growth("t", i32::MIN, None), INVALID_PARTITIONS, "would not be an increase."),
        (growth("t", 3, Some(&[])), INVALID_REPLICA_ASSIGNMENT, "but only 0 assignment(s)"),
        (growth("t", 3, Some(&[&[1, 2]])), INVALID_REPLICA_ASSIGNMENT, "which have 1 replica(s)."),
        (growth("t", 4, Some(&[&[1], &[2]])), INVALID_REPLICA_ASSIGNMENT, "partition 3 are fenced"),
        (growth("t", 3, Some(&[&[3]])), INVALID_REPLICA_ASSIGNMENT, "directories are cordoned."),
        (growth("wide", 2, None), INVALID_REPLICATION_FACTOR, "only 2 broker(s)"),
    ] {
        let [result] = h.call(&request).results.try_into().unwrap();
        assert_eq!(result.error_code, code, "{result:?}");
        assert!(result.error_message.unwrap_or_default().contains(message), "{message}");
    }
    assert_eq!(h.take_records(), []);
}
