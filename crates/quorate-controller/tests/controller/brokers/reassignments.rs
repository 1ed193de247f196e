use quorate_core::message::code::*;
use quorate_maintenance::plans::State;
use quorate_wire::message::{
    ElectLeadersRequest, ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics,
};
use quorate_wire::metadata::PartitionRecord;

use super::cluster::*;
use crate::fixtures::reassignment;

fn moving(replicas: &[i32], isr: &[i32], adding: &[i32], removing: &[i32]) -> PartitionRecord {
    let (adding_replicas, removing_replicas) = (adding.to_vec(), removing.to_vec());
    PartitionRecord { adding_replicas, removing_replicas, ..partition(replicas, isr) }
}

#[test]
fn a_reassignment_completes_when_the_added_replicas_are_in_sync() {
    let mut cluster = Cluster::new();
    let moves_leader = moving(&[3, 2, 1], &[1], &[3], &[1]);
    cluster.create(2, vec![moves_leader, moving(&[1, 3, 2], &[1, 2], &[3], &[2])]);
    assert_eq!(cluster.alter(0, &[1, 3]).error_code, NONE);
    cluster.pass(45, &ALL);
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

/// Reassigns partition 0 and returns the error code.
fn reassign(cluster: &mut Cluster, target: Option<&[i32]>) -> i16 {
    cluster.call(&reassignment("t", &[(0, target)])).responses[0].partitions[0].error_code
}

#[test]
fn a_reassignment_can_be_replaced_and_cancelled_and_only_removals_raise_the_leader_epoch() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![partition(&[1, 2], &[1, 2])]);
    for (target, expected) in [
        (Some(&[2, 1][..]), "[2, 1] +[] -[] leader 1@5"),
        (Some(&[4, 3]), "[4, 3, 1, 2] +[3, 4] -[1, 2] leader 1@5"),
        (Some(&ALL), "[1, 2, 3, 4] +[3, 4] -[] leader 1@5"),
        (None, "[1, 2] +[] -[] leader 1@6"),
        (Some(&[2]), "[2] +[] -[] leader 2@7"),
    ] {
        assert_eq!(reassign(&mut cluster, target), 0);
        let it = cluster.partition(0);
        let lists =
            format!("{:?} +{:?} -{:?}", it.replicas, it.adding_replicas, it.removing_replicas);
        assert_eq!(format!("{lists} leader {}@{}", it.leader, it.leader_epoch), expected);
    }
    assert_eq!(cluster.partition(0).directories, [directory(2, 0)]);
}

#[test]
fn each_entry_is_validated_and_the_last_valid_one_of_a_partition_wins() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![partition(&[1], &[1])]);
    let targets: [&[i32]; 6] = [&[2], &[3], &[], &[9], &[2, 2], &[1, 2]];
    let moves = [&targets.map(|target| (0, Some(target)))[..], &[(0, None), (1, None)]].concat();
    let mut request = reassignment("t", &moves);
    request.allow_replication_factor_change = false;
    let results = cluster.call(&request).responses.remove(0).partitions;
    let codes: Vec<_> = results.iter().map(|result| result.error_code).collect();
    assert_eq!(
        codes,
        [
            0,
            0,
            INVALID_REPLICA_ASSIGNMENT,
            INVALID_REPLICA_ASSIGNMENT,
            INVALID_REPLICA_ASSIGNMENT,
            INVALID_REPLICATION_FACTOR,
            NO_REASSIGNMENT_IN_PROGRESS,
            UNKNOWN_TOPIC_OR_PARTITION
        ]
    );
    assert_eq!((cluster.take_records().len(), cluster.partition(0).replicas), (1, vec![3, 1]));
}

#[test]
fn a_cancellation_that_removes_the_whole_isr_needs_unclean_elections() {
    for (elr, fenced, expected) in [
        (true, 4, "leader 1 isr [1] recovering"),
        (true, 1, "leader -1 isr []"),
        (false, 1, "leader -1 isr [1]"),
    ] {
        let mut cluster = Cluster::with(33, elr, |_| {});
        cluster.create(1, vec![moving(&[2, 3, 1], &[2], &[2, 3], &[1])]);
        cluster.fence(fenced);
        assert_eq!(reassign(&mut cluster, None), INVALID_REPLICA_ASSIGNMENT);
        cluster.inherit(&[config("unclean.leader.election.enable", "true")]);
        assert_eq!(reassign(&mut cluster, None), 0);
        assert_eq!(cluster.show(0), expected);
    }
}

#[test]
fn repeating_the_target_completes_a_reassignment_that_an_unclean_election_made_ready() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![moving(&[2, 1], &[1], &[2], &[1])]);
    cluster.inherit(&[config("unclean.leader.election.enable", "true")]);
    assert_eq!(reassign(&mut cluster, Some(&[2])), 0);
    cluster.fence(1);
    assert_eq!(cluster.partition(0).replicas, [2, 1]);
    assert_eq!(reassign(&mut cluster, Some(&[2])), 0);
    assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
    assert_eq!(cluster.partition(0).replicas, [2]);
}

#[test]
fn a_completion_below_the_min_isr_keeps_the_eligible_replicas() {
    let mut cluster = Cluster::new();
    cluster.create(3, vec![moving(&ALL, &[1, 2, 4], &[3], &[4])]);
    cluster.fence(2);
    cluster.alter(0, &[1, 4, 3]);
    assert_eq!(cluster.show(0), "leader 1 isr [1, 3] elr [2]");
}

#[test]
fn a_reassignment_does_not_leave_only_replicas_in_failed_directories() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![moving(&[2, 1], &[1], &[2], &[1])]);
    cluster.beat(2, |request| request.offline_log_dirs = vec![directory(2, 0)]);
    assert_eq!(cluster.alter(0, &[1, 2]).error_code, INELIGIBLE_REPLICA);
    assert_eq!(cluster.partition(0).replicas, [2, 1]);
    cluster.pass(9, &[1]);
    cluster.start(2, false);
    cluster.alter(0, &[1, 2]);
    assert_eq!(cluster.partition(0).replicas, [2]);
}

/// Moves the only replica from broker 1 to broker 2, which has just joined the ISR.
fn joined(min_isr: usize) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.create(min_isr, vec![partition(&[1], &[1])]);
    reassign(&mut cluster, Some(&[2]));
    cluster.alter(0, &[1, 2]);
    cluster
}

#[track_caller]
fn assert_completes_after_45_seconds(cluster: &mut Cluster) {
    cluster.pass(44, &ALL);
    assert_eq!(reassign(cluster, Some(&[2])), 0);
    cluster.call(&ElectLeadersRequest { topic_partitions: None, ..Default::default() });
    assert_eq!(cluster.show(0), "leader 1 isr [1, 2]");
    cluster.pass(1, &ALL);
    assert_eq!((&*cluster.show(0), cluster.partition(0).replicas), ("leader 2 isr [2]", vec![2]));
}

#[test]
fn only_a_move_below_the_min_isr_keeps_its_leader_while_the_new_replica_catches_up() {
    assert_eq!(joined(1).show(0), "leader 2 isr [2]");
    assert_completes_after_45_seconds(&mut joined(2));
}

#[test]
fn repeating_the_target_of_a_waiting_move_does_not_pause_its_plan() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[1, 2], &[1, 2])]);
    cluster.store(&[&[3, 2]], &ALL);
    for isr in [&[1][..], &[1, 2], &[1, 2, 3]] {
        assert_eq!(cluster.alter(0, isr).error_code, 0);
    }
    assert_eq!((reassign(&mut cluster, Some(&[3, 2])), cluster.moving()), (0, vec![0]));
    assert!(matches!(State::read(cluster.latest()), State::Running { .. }));
}

#[test]
fn the_wait_starts_again_after_a_failover_or_when_the_replica_rejoins() {
    let rejoin: fn(&mut Cluster) = |cluster| {
        cluster.alter(0, &[1]);
        cluster.alter(0, &[1, 2]);
    };
    for event in [rejoin, |cluster| cluster.failover()] {
        let mut cluster = joined(2);
        cluster.pass(30, &ALL);
        event(&mut cluster);
        assert_completes_after_45_seconds(&mut cluster);
    }
}

#[test]
fn adding_first_and_removing_the_leader_at_once_waits_too() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[1], &[1])]);
    reassign(&mut cluster, Some(&[1, 2]));
    cluster.alter(0, &[1, 2]);
    reassign(&mut cluster, Some(&[2]));
    cluster.pass(30, &ALL);
    cluster.failover();
    assert_completes_after_45_seconds(&mut cluster);
}

#[test]
fn a_waiting_move_ends_at_once_with_its_leader_or_its_cancellation() {
    let mut cluster = joined(2);
    cluster.fence(1);
    assert_eq!((&*cluster.show(0), cluster.partition(0).replicas), ("leader 2 isr [2]", vec![2]));
    let mut cluster = joined(2);
    reassign(&mut cluster, None);
    assert_eq!((&*cluster.show(0), cluster.partition(0).replicas), ("leader 1 isr [1]", vec![1]));
}

#[test]
fn a_new_first_replica_catches_up_before_a_preferred_election() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[2, 1], &[1])]);
    reassign(&mut cluster, Some(&[3, 1]));
    cluster.alter(0, &[1, 3]);
    assert_eq!(cluster.partition(0).replicas, [3, 1]);
    for (seconds, leader) in [(44, 1), (1, 3)] {
        cluster.pass(seconds, &ALL);
        cluster.call(&ElectLeadersRequest { topic_partitions: None, ..Default::default() });
        assert_eq!(cluster.partition(0).leader, leader);
    }
}
