//! Which replicas stay candidates when copies are lost, brokers fail together or settings change.

use quorate_core::message::code::*;
use quorate_wire::Uuid;
use quorate_wire::message::UnregisterBrokerRequest;
use quorate_wire::metadata::{FeatureLevelRecord, MetadataRecord, PartitionRecord};

use super::cluster::*;
use super::directories::assign;
use crate::admin::configs::edits;
use crate::fixtures::{election, feature_update};

const UNASSIGNED: Uuid = Uuid(1u128.to_be_bytes());
const LOST: Uuid = Uuid(2u128.to_be_bytes());

pub(super) fn stop(cluster: &mut Cluster, id: i32) {
    let mut beats = 0..5;
    while !cluster.beat(id, |it| it.want_shut_down = true).should_shut_down {
        assert!(beats.next().is_some(), "broker {id} cannot shut down");
        let others = ALL.into_iter().filter(|&other| other != id && !cluster.is_fenced(other));
        cluster.pass(1, &others.collect::<Vec<_>>());
    }
}

fn fail_directory(cluster: &mut Cluster) {
    cluster.beat(1, |it| it.offline_log_dirs = vec![directory(1, 0)]);
}

/// Registers broker 1 without its directory 0, after a clean shutdown.
fn register_without_directory(cluster: &mut Cluster) {
    let mut request = cluster.registration(1);
    (request.previous_broker_epoch, request.log_dirs) = (cluster.epoch(1), vec![directory(1, 1)]);
    assert_eq!(cluster.call(&request).error_code, 0);
}

fn move_replica(cluster: &mut Cluster, to: Uuid) {
    assert_eq!(assign(cluster, &[(TOPIC, 0, to)]), [0, 0]);
}

/// Broker 1 returns without directory 0, and reports an empty log of partition 0 in the other.
fn return_empty(cluster: &mut Cluster, unfences_first: bool) {
    register_without_directory(cluster);
    if unfences_first {
        assert!(!cluster.beat(1, |_| {}).is_fenced);
    }
    move_replica(cluster, directory(1, 1));
    assert!(!cluster.beat(1, |_| {}).is_fenced);
}

fn unregister(cluster: &mut Cluster) {
    let request = UnregisterBrokerRequest { broker_id: 1, ..Default::default() };
    assert_eq!(cluster.call(&request).error_code, 0);
}

fn switch_elr(cluster: &mut Cluster, level: i16) {
    let upgrade_type = if level == 0 { 2 } else { 1 };
    assert_eq!(cluster.call(&feature_update(upgrade_type, &[(ELR, level)])).error_code, 0);
    cluster.check_snapshot();
}

/// Sets `min.insync.replicas` of a topic, or the cluster default if the name is empty.
fn set_min_isr(cluster: &mut Cluster, topic: &str, value: usize) {
    let kind = if topic.is_empty() { 4 } else { 2 };
    let request = edits(kind, topic, &[&format!("min.insync.replicas={value}")]);
    assert_eq!(cluster.call(&request).responses[0].error_code, 0);
    cluster.check_snapshot();
}

#[test]
fn an_empty_replica_is_not_elected_while_the_complete_copy_is_away() {
    for (fails_first, unfences_first) in
        [(true, true), (true, false), (false, true), (false, false)]
    {
        let mut cluster = Cluster::new();
        cluster.create(2, vec![partition(&[2, 1], &[2, 1])]);
        if fails_first {
            fail_directory(&mut cluster);
            assert_eq!(cluster.show(0), "leader 2 isr [2]");
        }
        stop(&mut cluster, 2);
        stop(&mut cluster, 1);
        return_empty(&mut cluster, unfences_first);
        assert_eq!(cluster.show(0), "leader -1 isr [] elr [2] last [2]");
        cluster.start(2, true);
        assert_eq!(cluster.show(0), "leader 2 isr [2]");
    }
}

#[test]
fn every_report_of_a_lost_copy_ends_its_eligibility_at_once() {
    let reports: [fn(&mut Cluster); 5] = [
        |cluster| {
            let offline = vec![directory(1, 0)];
            cluster.beat(1, |it| (it.offline_log_dirs, it.want_fence) = (offline, true));
        },
        register_without_directory,
        |cluster| move_replica(cluster, LOST),
        |cluster| move_replica(cluster, directory(1, 9)),
        unregister,
    ];
    for report in reports {
        let mut cluster = Cluster::with(33, true, single_steps);
        cluster.create(2, vec![partition(&[2, 1], &[2, 1])]);
        stop(&mut cluster, 2);
        stop(&mut cluster, 1);
        assert_eq!(cluster.show(0), "leader -1 isr [] elr [1, 2] last [1]");
        report(&mut cluster);
        assert_eq!(cluster.show(0), "leader -1 isr [] elr [2] last [2]");
        cluster.start(2, false);
        assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
    }
}

#[test]
fn the_heartbeat_that_reports_a_failed_directory_can_also_unfence() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[2, 1], &[2, 1])]);
    cluster.fence(1);
    assert!(!cluster.beat(1, |it| it.offline_log_dirs = vec![directory(1, 0)]).is_fenced);
    assert_eq!(cluster.show(0), "leader 2 isr [2]");
}

#[test]
fn a_leader_whose_directories_all_fail_enters_no_elr() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[2, 1], &[2, 1])]);
    stop(&mut cluster, 2);
    cluster.beat(1, |it| it.offline_log_dirs = vec![directory(1, 0), directory(1, 1)]);
    assert_eq!(cluster.show(0), "leader -1 isr [] elr [2] last [2]");
}

#[test]
fn an_inherited_elr_member_in_a_lost_directory_is_not_elected() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![]);
    fail_directory(&mut cluster);
    stop(&mut cluster, 2);
    // The state that a Java controller writes. No pass visits it before the assignment.
    cluster.replicate(&[MetadataRecord::Partition(PartitionRecord {
        partition_id: 0,
        eligible_leader_replicas: Some(vec![1, 2]),
        last_known_elr: Some(vec![1]),
        ..partition(&[1, 2], &[])
    })]);
    move_replica(&mut cluster, directory(1, 1));
    assert_eq!(cluster.show(0), "leader -1 isr [] elr [2] last [2]");
}

#[test]
fn moved_replicas_and_those_in_other_directories_stay_eligible() {
    let mut cluster = Cluster::new();
    let mut partitions = vec![partition(&[2, 1], &[2, 1]); 3];
    partitions[1].directories[1] = directory(1, 1);
    partitions[2].directories[1] = UNASSIGNED;
    cluster.create(2, partitions);
    stop(&mut cluster, 1);
    stop(&mut cluster, 2);
    move_replica(&mut cluster, directory(1, 1));
    register_without_directory(&mut cluster);
    cluster.beat(1, |_| {});
    assert_eq!([cluster.show(0), cluster.show(1)], ["leader 1 isr [1] elr [2]"; 2]);
    // This replica may have been in the removed directory.
    assert_eq!(cluster.show(2), "leader -1 isr [] elr [2] last [2]");
}

#[test]
fn a_replica_joins_the_isr_only_after_it_has_reported_its_new_directory() {
    let mut cluster = Cluster::new();
    cluster.create(1, vec![partition(&[2, 1], &[2, 1])]);
    stop(&mut cluster, 1);
    register_without_directory(&mut cluster);
    cluster.beat(1, |_| {});
    assert_eq!(cluster.alter(0, &[2, 1]).error_code, INELIGIBLE_REPLICA);
    move_replica(&mut cluster, directory(1, 1));
    assert_eq!(cluster.alter(0, &[2, 1]).isr, [2, 1]);
}

#[test]
fn an_emptied_last_candidate_is_elected_only_if_it_is_the_sole_replica() {
    for (level, elr, unfences_first) in
        [(33, true, true), (33, true, false), (33, false, true), (17, false, false)]
    {
        for replicas in [&[1][..], &[2, 1]] {
            let mut cluster = Cluster::with(level, elr, |_| {});
            cluster.create(1, vec![partition(replicas, &[1])]);
            stop(&mut cluster, 1);
            return_empty(&mut cluster, unfences_first);
            cluster.check_snapshot();
            if replicas == [1] {
                assert_eq!(cluster.partition(0).leader, 1);
                continue;
            }
            cluster.failover();
            assert_eq!(cluster.show(0), "leader -1 isr []");
            cluster.call(&election(1, &[("t", &[0])]));
            assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
        }
    }
}

#[test]
fn the_last_candidate_is_elected_when_its_failed_directory_returns() {
    for elr in [true, false] {
        let mut cluster = Cluster::with(33, elr, |_| {});
        cluster.create(1, vec![partition(&[2, 1], &[1])]);
        fail_directory(&mut cluster);
        assert_eq!(cluster.partition(0).leader, -1);
        stop(&mut cluster, 1);
        cluster.start(1, false);
        assert_eq!(cluster.partition(0).leader, 1);
    }
}

#[test]
fn after_a_power_failure_the_return_of_the_elr_is_enough() {
    for (min_isr, elr, leaders) in [(2, &[2, 3][..], [3, 2, 3]), (1, &[3], [3; 3])] {
        let mut cluster = Cluster::new();
        let replicas = [[1, 2, 3], [2, 3, 1], [3, 1, 2]];
        cluster.create(min_isr, replicas.map(|ids| partition(&ids, &ids)).into());
        cluster.failover();
        cluster.pass(10, &[]);
        // The old leader has the longest log, so it is preferred if it is in the ELR.
        let last = [0, 1, 2].map(|index| cluster.partition(index).last_known_elr.unwrap()[0]);
        assert!(last.iter().all(|id| elr.contains(id)) && last[1..] == leaders[1..], "{last:?}");
        for index in 0..3 {
            assert_eq!(cluster.partition(index).eligible_leader_replicas.unwrap(), elr);
        }
        for &id in elr {
            cluster.start(id, false);
        }
        assert_eq!([0, 1, 2].map(|index| cluster.partition(index).leader), last);
    }
}

#[test]
fn a_partition_that_was_offline_before_the_elr_was_enabled_keeps_its_isr() {
    for disables in [false, true] {
        let mut cluster = Cluster::with(25, false, |_| {});
        cluster.create(1, vec![partition(&[1], &[1])]);
        stop(&mut cluster, 1);
        switch_elr(&mut cluster, 1);
        stop(&mut cluster, 3);
        cluster.start(3, true);
        match disables {
            true => switch_elr(&mut cluster, 0),
            false => set_min_isr(&mut cluster, "", 2),
        }
        assert_eq!(cluster.show(0), "leader -1 isr [1]");
        cluster.start(1, true);
        assert_eq!(cluster.show(0), "leader 1 isr [1]");
    }
}

#[test]
fn config_and_feature_changes_clear_only_the_elrs_of_partitions_with_a_leader() {
    let changes: [fn(&mut Cluster); 5] = [
        |cluster| set_min_isr(cluster, "", 1),
        |cluster| set_min_isr(cluster, "t", 1),
        |cluster| set_min_isr(cluster, "t", 3),
        |cluster| switch_elr(cluster, 0),
        |cluster| {
            // A Java controller turns the feature off without clearing anything.
            let off = FeatureLevelRecord { name: ELR.into(), ..Default::default() };
            cluster.inherit(&[MetadataRecord::FeatureLevel(off)]);
            cluster.check_snapshot();
            switch_elr(cluster, 1);
        },
    ];
    for (change, is_clean) in changes.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut cluster = Cluster::new();
        cluster.create(2, vec![partition(&[1], &[1]), partition(&[2, 1], &[2, 1])]);
        stop(&mut cluster, 1);
        assert_eq!(cluster.show(1), "leader 2 isr [2] elr [1]");
        change(&mut cluster);
        cluster.failover();
        assert_eq!(cluster.show(0), "leader -1 isr [] elr [1] last [1]");
        assert_eq!(cluster.show(1), "leader 2 isr [2]");
        cluster.start(1, is_clean);
        assert_eq!(cluster.partition(0).leader, 1);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_new_minimum_clears_more_elrs_than_fit_into_its_batch() {
    let mut cluster = Cluster::new();
    let mut partitions = vec![partition(&[2, 1], &[2, 1]); 10_002];
    partitions[0] = partition(&[1], &[1]);
    cluster.create(2, partitions);
    cluster.fence(1);
    cluster.take_batches();
    let mut request = edits(4, "", &["min.insync.replicas=1"]);
    request.validate_only = true;
    cluster.call(&request);
    assert_eq!(cluster.take_records(), []);
    set_min_isr(&mut cluster, "", 1);
    assert!(matches!(cluster.take_batches().last().unwrap()[..], [MetadataRecord::Config(_)]));
    assert_eq!(cluster.show(0), "leader -1 isr [] elr [1] last [1]");
    assert_eq!(cluster.show(10_001), "leader 2 isr [2]");
}
