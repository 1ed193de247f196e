use quorate_core::message::code::*;
use quorate_wire::Uuid;
use quorate_wire::message::{AlterPartitionRequest, AlterPartitionRequestPartition};

use super::cluster::*;

fn codes(cluster: &mut Cluster, request: &AlterPartitionRequest) -> Vec<i16> {
    let topics = cluster.call(request).topics;
    topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code).collect()
}

#[test]
fn invalid_changes_get_kafkas_codes_in_order_and_write_nothing() {
    type Edit = fn(&mut AlterPartitionRequestPartition);
    let cases: [(i16, i32, &[i32], Edit); 16] = [
        (3, 1, &[1], |it| it.partition_index = -1),
        (NOT_CONTROLLER, 2, &[1], |it| it.leader_epoch += 1),
        (NOT_CONTROLLER, 1, &[1], |it| (it.leader_epoch, it.partition_epoch) = (4, 11)),
        (FENCED_LEADER_EPOCH, 2, &[1], |it| it.leader_epoch -= 1),
        (INVALID_REQUEST, 2, &[1], |it| it.partition_epoch -= 1),
        (INVALID_UPDATE_VERSION, 1, &[], |it| it.partition_epoch -= 1),
        (INVALID_REQUEST, 1, &[1, 4], |_| {}),
        (INVALID_REQUEST, 1, &[1; 10_000], |_| {}),
        (INVALID_REQUEST, 1, &[2, 3], |_| {}),
        (INVALID_REQUEST, 1, &[], |_| {}),
        (INVALID_REQUEST, 1, &[1], |it| it.leader_recovery_state = 1),
        (INVALID_REQUEST, 1, &[1], |it| it.leader_recovery_state = 2),
        (INELIGIBLE_REPLICA, 1, &[1, 3], |_| {}),
        (INELIGIBLE_REPLICA, 1, &[1, 9], |_| {}),
        (INELIGIBLE_REPLICA, 1, &[1, 2], |it| it.new_isr_with_epochs[1].broker_epoch -= 1),
        (0, 1, &[1, 2], |it| it.new_isr_with_epochs[1].broker_epoch = -1),
    ];
    let mut cluster = Cluster::new();
    cluster.fence(3);
    cluster.create(2, vec![partition(&[1, 2, 3, 9], &[1, 2])]);
    for (case, (code, sender, isr, edit)) in cases.into_iter().enumerate() {
        let mut request = cluster.alteration(0, isr);
        (request.broker_id, request.broker_epoch) = (sender, cluster.epoch(sender));
        edit(&mut request.topics[0].partitions[0]);
        assert_eq!(codes(&mut cluster, &request), [code], "case {case}");
    }
    let mut request = cluster.alteration(0, &[1]);
    request.topics[0].topic_id = Uuid::ZERO;
    assert_eq!(codes(&mut cluster, &request), [UNKNOWN_TOPIC_ID]);
    request.broker_epoch += 1;
    assert_eq!(cluster.call(&request).error_code, STALE_BROKER_EPOCH);
    assert_eq!(cluster.take_records(), []);
}

#[test]
fn a_version_2_response_has_the_new_state() {
    for (level, leader_epoch) in [(11, 6), (12, 5)] {
        let mut cluster = Cluster::with(level, false, |_| {});
        cluster.create(1, vec![partition(&[1, 2], &[1, 2])]);
        let mut request = cluster.alteration(0, &[]);
        request.topics[0].partitions[0].new_isr = vec![1];
        let result = cluster.call_at(2, &request).topics.remove(0).partitions.remove(0);
        let state = cluster.partition(0);
        let expected = (vec![1], leader_epoch, 11);
        assert_eq!((result.isr, result.leader_epoch, result.partition_epoch), expected);
        assert_eq!((state.isr, state.leader_epoch, state.partition_epoch), expected);
    }
}

#[test]
fn a_repeated_partition_changes_once_at_any_step_size() {
    for step in [1, 2, 1000] {
        let mut cluster = Cluster::with(33, true, |config| config.step_partitions = step);
        cluster.create(1, vec![partition(&[1, 2], &[1, 2]); 3]);
        let mut request = cluster.alteration(0, &[1]);
        for index in [0, 1, 2] {
            let entry = cluster.alteration(index, &[1]).topics.remove(0).partitions;
            request.topics[0].partitions.extend(entry);
        }
        request.topics.extend([Default::default(), request.topics[0].clone()]);
        let stale = INVALID_UPDATE_VERSION;
        assert_eq!(codes(&mut cluster, &request), [0, stale, 0, 0, stale, stale, stale, stale]);
        let batches = cluster.take_batches();
        assert!(batches.iter().all(|batch| batch.len() <= step));
        assert_eq!(batches.concat().len(), 3);
    }
}

#[test]
fn the_elr_exists_only_below_the_minimum_capped_by_the_replica_count() {
    let mut cluster = Cluster::new();
    cluster.create(3, vec![partition(&ALL, &ALL), partition(&[1, 2], &[1, 2])]);
    let steps: [(i32, &[i32], &str); 6] = [
        (0, &[1, 2, 3], "leader 1 isr [1, 2, 3]"),
        (0, &[1], "leader 1 isr [1] elr [2, 3]"),
        (0, &[1, 2], "leader 1 isr [1, 2] elr [3]"),
        (0, &[1, 2, 4], "leader 1 isr [1, 2, 4]"),
        (1, &[1], "leader 1 isr [1] elr [2]"),
        (1, &[1, 2], "leader 1 isr [1, 2]"),
    ];
    for (index, isr, expected) in steps {
        cluster.alter(index, isr);
        assert_eq!(cluster.show(index), expected);
    }
}

#[test]
fn a_recovering_leader_stays_alone_until_it_has_recovered() {
    let mut cluster = Cluster::new();
    let mut recovering = partition(&[1, 2], &[1]);
    recovering.leader_recovery_state = 1;
    cluster.create(1, vec![recovering]);
    for (isr, code) in [(&[1, 2][..], INVALID_REQUEST), (&[1], 0)] {
        let mut request = cluster.alteration(0, isr);
        request.topics[0].partitions[0].leader_recovery_state = 1;
        assert_eq!(codes(&mut cluster, &request), [code]);
    }
    cluster.alter(0, &[1, 2]);
    assert_eq!(cluster.show(0), "leader 1 isr [1, 2]");
}
