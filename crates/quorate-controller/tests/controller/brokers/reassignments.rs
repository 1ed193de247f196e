use quorate_wire::message::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics};
use quorate_wire::metadata::PartitionRecord;

use super::cluster::*;

fn moving(replicas: &[i32], isr: &[i32], adding: &[i32], removing: &[i32]) -> PartitionRecord {
    let (adding_replicas, removing_replicas) = (adding.to_vec(), removing.to_vec());
    PartitionRecord { adding_replicas, removing_replicas, ..partition(replicas, isr) }
}

#[test]
fn a_reassignment_completes_when_the_added_replicas_are_in_sync() {
    let mut cluster = Cluster::new();
    let moves_leader = moving(&[3, 2, 1], &[1], &[3], &[1]);
    cluster.create(2, vec![moves_leader, moving(&[1, 3, 2], &[1, 2], &[3], &[2])]);
    assert_eq!(cluster.alter(0, &[1, 3]).error_code, 108);
    assert_eq!(cluster.show(0), "leader 3 isr [3]", "a removed replica is not eligible");
    assert_eq!(cluster.partition(0).replicas, [3, 2]);
    assert_eq!(cluster.partition(0).directories, [directory(3, 0), directory(2, 0)]);

    let result = cluster.alter(1, &[1, 2, 3]);
    assert_eq!((result.error_code, result.leader_epoch, result.isr), (0, 6, vec![1, 3]));
    let all = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
    assert_eq!(cluster.call(&all).topics, []);
}

#[test]
fn a_shrinking_reassignment_waits_for_all_remaining_replicas() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![moving(&ALL, &[3, 4], &[1], &[3, 4])]);
    cluster.alter(0, &[3, 4, 1]);
    assert_eq!(cluster.partition(0).replicas, ALL);
    cluster.alter(0, &[3, 4, 1, 2]);
    assert_eq!(cluster.partition(0).replicas, [1, 2]);
}

#[test]
fn activation_completes_a_reassignment_that_adds_and_removes_the_same_replica() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![moving(&[1, 2], &[1], &[2], &[2])]);
    let state = cluster.partition(0);
    assert_eq!(state.replicas, [1]);
    assert!(state.adding_replicas.is_empty() && state.removing_replicas.is_empty());
}

#[test]
fn reassignments_are_listed_once_and_unknown_partitions_are_left_out() {
    let mut cluster = Cluster::new();
    let state = moving(&[2, 1], &[1], &[2], &[1]);
    cluster.create(1, vec![partition(&[1], &[1]), state.clone(), state]);
    let named = ["t", "unknown", "t"].map(|name| ListPartitionReassignmentsTopics {
        name: name.into(),
        partition_indexes: vec![-1, 0, 2, 2, 9],
        ..Default::default()
    });
    for (topics, expected) in [(None, &[1, 2][..]), (Some(named.to_vec()), &[2])] {
        let request = ListPartitionReassignmentsRequest { topics, ..Default::default() };
        let [topic] = cluster.call(&request).topics.try_into().unwrap();
        let indexes: Vec<_> = topic.partitions.iter().map(|it| it.partition_index).collect();
        assert_eq!((&*topic.name, &*indexes), ("t", expected));
        let first = &topic.partitions[0];
        assert_eq!(first.replicas, [2, 1]);
        assert_eq!([&first.adding_replicas, &first.removing_replicas], [&[2], &[1]]);
    }
}
