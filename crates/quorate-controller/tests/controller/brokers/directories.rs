use quorate_core::message::code::*;
use quorate_wire::Uuid;
use quorate_wire::message::*;

use super::cluster::*;

/// Assigns replicas of broker 1. Returns the top-level code, then those of the partitions.
pub(super) fn assign(cluster: &mut Cluster, assignments: &[(Uuid, i32, Uuid)]) -> Vec<i16> {
    assign_as(cluster, 1, assignments)
}

pub(super) fn assign_as(
    cluster: &mut Cluster,
    broker_id: i32,
    assignments: &[(Uuid, i32, Uuid)],
) -> Vec<i16> {
    let directories = assignments.iter().map(|&(topic_id, partition_index, id)| {
        let partitions =
            vec![AssignReplicasToDirsRequestPartition { partition_index, ..Default::default() }];
        let topic = AssignReplicasToDirsRequestTopic { topic_id, partitions, ..Default::default() };
        AssignReplicasToDirsRequestDirectory { id, topics: vec![topic], ..Default::default() }
    });
    let request = AssignReplicasToDirsRequest {
        broker_id,
        broker_epoch: cluster.epoch(broker_id),
        directories: directories.collect(),
        ..Default::default()
    };
    let response = cluster.call(&request);
    let codes = response.directories.iter().map(|it| it.topics[0].partitions[0].error_code);
    [response.error_code].into_iter().chain(codes).collect()
}

#[test]
fn invalid_assignments_write_nothing() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![partition(&[1], &[1]), partition(&[2], &[2])]);
    let to = directory(1, 1);
    let invalid = [(Uuid::ZERO, 0, to), (TOPIC, 2, to), (TOPIC, 1, to)];
    assert_eq!(
        assign(&mut cluster, &invalid),
        [0, UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER]
    );
    assert_eq!(assign(&mut cluster, &vec![(TOPIC, 0, to); 10_001]), [POLICY_VIOLATION]);
    assert_eq!(
        cluster.call(&AssignReplicasToDirsRequest::default()).error_code,
        STALE_BROKER_EPOCH
    );
    assert_eq!(cluster.take_records(), []);
    assert_eq!(assign(&mut Cluster::with(16, false, |_| {}), &[]), [UNSUPPORTED_VERSION]);
}

#[test]
fn a_replica_assigned_to_an_offline_directory_leaves_the_isr() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![partition(&[1, 2], &[1, 2]); 4]);
    let [unassigned, lost] = [1u128, 2].map(|id| Uuid(id.to_be_bytes()));
    let moves = [(0, lost), (0, directory(1, 1)), (1, unassigned), (2, lost), (3, directory(1, 9))];
    assert_eq!(assign(&mut cluster, &moves.map(|(index, to)| (TOPIC, index, to))), [0; 6]);
    assert_eq!(cluster.partition(0).directories, [directory(1, 1), directory(2, 0)]);
    assert_eq!([cluster.show(0), cluster.show(1)], ["leader 1 isr [1, 2]"; 2]);
    assert_eq!([cluster.show(2), cluster.show(3)], ["leader 2 isr [2]"; 2]);
}

#[test]
fn a_failed_directory_affects_only_its_partitions_until_a_new_registration() {
    let mut cluster = Cluster::with(33, true, single_steps);
    let shared = partition(&[1, 2], &[1, 2]);
    cluster.create(1, vec![shared.clone(), shared, partition(&[1], &[1])]);
    assign(&mut cluster, &[(TOPIC, 0, directory(1, 1))]);
    cluster.take_records();
    for records in [3, 0] {
        cluster.beat(1, |it| it.offline_log_dirs = vec![directory(1, 0), directory(2, 0)]);
        assert_eq!(cluster.take_records().len(), records);
    }
    cluster.failover();
    assert_eq!(cluster.latest().broker(1).unwrap().directories(), [directory(1, 1)]);
    assert_eq!([0, 1, 2].map(|index| cluster.partition(index).leader), [1, 2, -1]);
    cluster.pass(9, &[2]);
    cluster.start(1, false);
    assert_eq!(cluster.partition(2).leader, 1);
}

#[test]
fn a_broker_without_an_online_directory_stays_fenced() {
    let mut cluster = Cluster::new();
    for records in [1, 0] {
        let offline = vec![directory(1, 0), directory(1, 1)];
        assert!(cluster.beat(1, |it| it.offline_log_dirs = offline).is_fenced);
        assert_eq!(cluster.take_records().len(), records);
    }
}

#[test]
fn cordoned_directories_are_recorded_when_the_set_changes() {
    let mut cluster = Cluster::new();
    let [a, b, unknown] = [0, 1, 9].map(|number| directory(1, number));
    let reports =
        [(Some(vec![]), 1), (Some(vec![a, b]), 1), (Some(vec![b, a, a, unknown]), 0), (None, 0)];
    for (report, records) in reports {
        cluster.beat(1, |it| it.cordoned_log_dirs = report);
        assert_eq!(cluster.take_records().len(), records);
    }
    assert_eq!(cluster.latest().broker(1).unwrap().record().cordoned_log_dirs, Some(vec![a, b]));
}
