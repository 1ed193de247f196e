//! The states of a partition that only a Java controller writes.

mod java;
mod random;

use quorate_wire::metadata::{
    MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord,
    UnregisterBrokerRecord,
};

use super::cluster::*;
use super::eligibility::stop;
use crate::fixtures::{election, reassignment};

/// The way in which a controller learns the state that it inherits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Route {
    Log,
    Snapshot,
}

const ROUTES: [Route; 2] = [Route::Log, Route::Snapshot];

/// A standby whose leader has written partition 0 of a topic with a minimum ISR size of 2.
fn standby(route: Route, fenced: &[i32], state: PartitionRecord) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![]);
    fenced.iter().for_each(|&id| stop(&mut cluster, id));
    cluster.depose();
    cluster.replicate(&[MetadataRecord::Partition(PartitionRecord { partition_id: 0, ..state })]);
    if route == Route::Snapshot {
        cluster.restart_from_snapshot();
    }
    cluster
}

fn with_elr(replicas: &[i32], isr: &[i32], elr: &[i32], last_known: &[i32]) -> PartitionRecord {
    PartitionRecord {
        eligible_leader_replicas: Some(elr.to_vec()),
        last_known_elr: Some(last_known.to_vec()),
        ..partition(replicas, isr)
    }
}

fn change(set: impl FnOnce(&mut PartitionChangeRecord)) -> MetadataRecord {
    let mut record =
        PartitionChangeRecord { topic_id: TOPIC, partition_id: 0, ..Default::default() };
    set(&mut record);
    MetadataRecord::PartitionChange(record)
}

/// Java's record that starts to add broker 4 to the replicas 1, 2 and 3.
fn addition() -> MetadataRecord {
    change(|record| {
        record.replicas = Some(ALL.to_vec());
        record.adding_replicas = Some(vec![4]);
        record.directories = Some(ALL.map(|id| directory(id, 0)).to_vec());
    })
}

#[test]
fn a_removed_replica_gets_no_claim_from_a_reassignment_that_adds_it_again() {
    for route in ROUTES {
        let mut cluster = standby(route, &[], with_elr(&[1], &[1], &[2], &[]));
        cluster.elect();
        cluster.call(&reassignment("t", &[(0, Some(&[2]))]));
        stop(&mut cluster, 1);
        assert_eq!(cluster.show(0), "leader -1 isr [] elr [1] last [1]");
        cluster.start(1, true);
        assert_eq!(cluster.show(0), "leader 1 isr [1]");
    }
}

#[test]
fn a_replica_that_java_has_added_again_has_a_claim_only_after_it_was_in_sync() {
    for route in ROUTES {
        for (was_in_sync, expected) in
            [(false, "leader -1 isr [] elr [1] last [1]"), (true, "leader 4 isr [4] elr [1]")]
        {
            let mut cluster = standby(route, &[], with_elr(&[1, 2, 3], &[1], &[4], &[]));
            cluster.replicate(&[addition()]);
            if was_in_sync {
                for (isr, elr) in [(vec![1, 4], vec![]), (vec![1], vec![4])] {
                    cluster.replicate(&[change(|record| {
                        record.isr = Some(isr);
                        record.eligible_leader_replicas = Some(elr);
                    })]);
                }
            }
            cluster.elect();
            cluster.fence(1);
            assert_eq!(cluster.show(0), expected);
        }
    }
}

#[test]
fn a_snapshot_leaves_an_added_replica_its_claim() {
    let state = PartitionRecord { adding_replicas: vec![4], ..with_elr(&ALL, &[1], &[4], &[]) };
    let mut cluster = standby(Route::Snapshot, &[], state);
    cluster.elect();
    assert_eq!(cluster.show(0), "leader 1 isr [1] elr [4]");
    assert_eq!(cluster.partition(0).partition_epoch, 10);
}

#[test]
fn a_leader_that_is_deposed_before_its_correction_is_committed_repeats_it() {
    let mut cluster = standby(Route::Log, &[], with_elr(&[1, 2, 3], &[1], &[4], &[]));
    cluster.replicate(&[addition()]);
    cluster.begin_epoch(crate::harness::NODE);
    cluster.run();
    assert_eq!(cluster.show(0), "leader 1 isr [1]");
    cluster.failover();
    assert_eq!(cluster.show(0), "leader 1 isr [1]");
}

#[test]
fn a_claim_that_is_earned_after_the_correction_outlives_a_failover() {
    let mut cluster = standby(Route::Log, &[], with_elr(&[1, 2, 3], &[1], &[4], &[]));
    cluster.replicate(&[addition()]);
    cluster.elect();
    cluster.alter(0, &[1, 4]);
    cluster.alter(0, &[1]);
    cluster.failover();
    assert_eq!(cluster.show(0), "leader 1 isr [1] elr [4]");
}

#[test]
fn a_last_known_leader_that_is_no_replica_gives_way() {
    for route in ROUTES {
        for last_known in [4, -1] {
            let state = with_elr(&[1, 2, 3], &[], &[1, 4], &[last_known]);
            let mut cluster = standby(route, &[1, 4], state);
            cluster.replicate(&[addition()]);
            cluster.elect();
            cluster.start(4, true);
            assert_eq!(cluster.show(0), "leader -1 isr [] elr [1] last [1]");
        }
    }
}

#[test]
fn a_last_known_leader_does_not_stay_beside_a_leader() {
    for route in ROUTES {
        let mut cluster = standby(route, &[], with_elr(&[1, 2], &[1], &[], &[2]));
        cluster.elect();
        assert_eq!(cluster.show(0), "leader 1 isr [1]");
    }
}

#[test]
fn a_leader_that_is_no_replica_is_deposed_and_stays_so_when_it_is_added() {
    for route in ROUTES {
        let state = PartitionRecord { leader_recovery_state: 1, ..partition(&[1, 2], &[4]) };
        let mut cluster = standby(route, &[], state);
        cluster.elect();
        cluster.call(&reassignment("t", &[(0, Some(&[1, 2, 4]))]));
        assert_eq!(cluster.show(0), "leader -1 isr [] recovering");
        cluster.call(&election(1, &[("t", &[0])]));
        assert_eq!(cluster.partition(0).leader, 1);
    }
}

#[test]
fn a_leader_that_is_fenced_or_unregistered_becomes_the_last_known_one() {
    for route in ROUTES {
        for is_unregistered in [false, true] {
            let state = PartitionRecord { leader_recovery_state: 1, ..partition(&[1, 2], &[1]) };
            let mut cluster = standby(route, &[1], state);
            if is_unregistered {
                let record = UnregisterBrokerRecord {
                    broker_id: 1,
                    broker_epoch: cluster.epoch(1),
                    ..Default::default()
                };
                cluster.replicate(&[MetadataRecord::UnregisterBroker(record)]);
            }
            cluster.elect();
            assert_eq!(cluster.partition(0).leader, -1);
            assert_eq!(cluster.partition(0).last_known_elr, Some(vec![1]));
        }
    }
}

#[test]
fn a_replica_that_left_a_directory_under_java_keeps_its_claim_only_after_a_renaming() {
    let renamed = vec![directory(2, 2), directory(2, 3)];
    let reduced = vec![directory(2, 1)];
    for (log_dirs, expected) in
        [(renamed, "leader 1 isr [1] elr [2]"), (reduced, "leader 1 isr [1]")]
    {
        let mut cluster = standby(Route::Log, &[2], with_elr(&[1, 2], &[1], &[2], &[]));
        let directories = vec![directory(1, 0), log_dirs[0]];
        let previous = cluster.latest().broker(2).unwrap().record().clone();
        cluster.replicate(&[
            MetadataRecord::RegisterBroker(RegisterBrokerRecord { log_dirs, ..previous }),
            change(|record| record.directories = Some(directories)),
        ]);
        cluster.elect();
        assert_eq!(cluster.show(0), expected);
    }
}

#[test]
fn a_sole_replica_that_was_emptied_under_java_is_elected_uncleanly() {
    let mut cluster = standby(Route::Log, &[1], with_elr(&[1], &[], &[1], &[1]));
    let log_dirs = vec![directory(1, 1)];
    let report = change(|record| record.directories = Some(log_dirs.clone()));
    let previous = cluster.latest().broker(1).unwrap().record().clone();
    let registration = RegisterBrokerRecord { log_dirs, ..previous };
    cluster.replicate(&[MetadataRecord::RegisterBroker(registration), report]);
    cluster.elect();
    cluster.start(1, true);
    assert_eq!(cluster.show(0), "leader 1 isr [1] recovering");
}
