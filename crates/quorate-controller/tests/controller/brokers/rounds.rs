//! The work of one round stays bounded, however many requests arrive together.

use quorate_core::message::code::*;
use quorate_wire::message::*;
use quorate_wire::metadata::{MetadataRecord, PartitionRecord};

use super::cluster::*;
use crate::admin::configs::edits;
use crate::fixtures::feature_update;

const COUNT: i32 = 12;

/// A step visits two partitions, and one batch can change up to `atomic`.
fn without_topic(atomic: usize) -> Cluster {
    Cluster::with(33, true, |config| {
        (config.step_partitions, config.atomic_partitions) = (2, atomic);
    })
}

fn cluster_of(partitions: impl Fn(i32) -> PartitionRecord) -> Cluster {
    let mut cluster = without_topic(100);
    cluster.create(2, (0..COUNT).map(partitions).collect());
    cluster
}

/// Runs until the controller is idle, and returns the number of partitions that each round changes.
fn changes_per_round(cluster: &mut Cluster) -> Vec<usize> {
    let is_change = |record: &&MetadataRecord| matches!(record, MetadataRecord::PartitionChange(_));
    let rounds = (0..100).map(|_| {
        cluster.step();
        cluster.commit();
        cluster.take_records().iter().filter(is_change).count()
    });
    rounds.filter(|count| *count > 0).collect()
}

fn send_heartbeats(cluster: &mut Cluster, ids: &[i32], set: fn(&mut BrokerHeartbeatRequest)) {
    for &id in ids {
        let request = cluster.heartbeat(id, set);
        cluster.send(&request);
    }
}

#[test]
fn brokers_that_leave_together_get_one_round_each() {
    let departures: [fn(&mut BrokerHeartbeatRequest); 2] =
        [|request| request.want_shut_down = true, |request| request.want_fence = true];
    for departure in departures {
        let mut cluster = cluster_of(|index| partition(&[1 + index % 3, 4], &[1 + index % 3, 4]));
        send_heartbeats(&mut cluster, &[1, 2, 3], departure);
        assert_eq!(changes_per_round(&mut cluster), [4, 4, 4]);
        assert_eq!(cluster.latest().leader_count(4), 12);
    }
}

#[test]
fn a_request_has_its_turn_between_two_removals() {
    let mut cluster = cluster_of(|index| partition(&[1 + index % 3, 4], &[1 + index % 3, 4]));
    send_heartbeats(&mut cluster, &[1, 2, 3], |request| request.want_fence = true);
    let sent = cluster.send(&edits(2, "t", &["retention.ms=1"]));
    for _ in 0..3 {
        cluster.step();
    }
    cluster.commit();
    assert_eq!(cluster.response(&sent).unwrap().responses[0].error_code, 0);
    assert_eq!([1, 2, 3].map(|id| cluster.is_fenced(id)), [true, true, false]);
}

#[test]
fn brokers_that_return_together_are_each_unfenced_in_one_batch_with_their_elections() {
    for fails_over in [false, true] {
        let mut cluster = cluster_of(|index| partition(&[1 + index % 3], &[1 + index % 3]));
        cluster.pass(9, &[4]);
        cluster.take_records();
        let sent = [1, 2, 3].map(|id| {
            let request = cluster.heartbeat(id, |_| {});
            cluster.send(&request)
        });
        cluster.step();
        cluster.commit();
        assert_eq!(Vec::from_iter(cluster.take_batches().iter().map(Vec::len)), [5]);
        if fails_over {
            cluster.failover();
            assert_eq!(cluster.response(&sent[2]).unwrap().error_code, NOT_CONTROLLER);
            assert!(cluster.is_fenced(3));
            continue;
        }
        cluster.settle();
        assert_eq!(Vec::from_iter(cluster.take_batches().iter().map(Vec::len)), [5, 5]);
        assert!(sent.iter().all(|sent| !cluster.response(sent).unwrap().is_fenced));
    }
}

/// All partitions have an ELR, and the last one is offline.
fn degraded() -> Cluster {
    let with_elr = |replicas: &[i32], isr: &[i32], eligible| PartitionRecord {
        eligible_leader_replicas: Some(vec![eligible]),
        ..partition(replicas, isr)
    };
    let mut partitions = Vec::from_iter((1..COUNT).map(|_| with_elr(&[1, 2, 3], &[1], 2)));
    partitions.push(with_elr(&[4], &[], 4));
    let mut cluster = without_topic(3);
    cluster.fence(4);
    cluster.create(2, partitions);
    cluster
}

#[track_caller]
fn assert_only_the_offline_elr_is_left(cluster: &Cluster) {
    for index in 0..COUNT {
        assert_eq!(cluster.show(index).contains("elr"), index == COUNT - 1, "partition {index}");
    }
}

#[test]
fn many_elrs_are_cleared_in_steps_before_the_change_that_outdates_them() {
    let changes: [fn(&mut Cluster); 3] = [
        |cluster| _ = cluster.send(&edits(2, "t", &["min.insync.replicas=1"])),
        |cluster| _ = cluster.send(&edits(4, "", &["min.insync.replicas=3"])),
        |cluster| _ = cluster.send(&feature_update(2, &[(ELR, 0)])),
    ];
    for change in changes {
        let mut cluster = degraded();
        let before = cluster.latest().clone();
        change(&mut cluster);
        assert_eq!(changes_per_round(&mut cluster), [2, 2, 2, 2, 2, 1]);
        assert_only_the_offline_elr_is_left(&cluster);
        let after = cluster.latest();
        assert!(!after.elr_enabled() || after.all_configs().ne(before.all_configs()));
    }
}

#[test]
fn an_elr_that_fills_between_the_steps_is_cleared_with_the_change() {
    let mut cluster = degraded();
    let sent = cluster.send(&edits(2, "t", &["min.insync.replicas=1"]));
    cluster.step();
    cluster.step();
    assert_eq!(cluster.show(0), "leader 1 isr [1]");
    for isr in [&[1, 3][..], &[1]] {
        let request = cluster.alteration(0, isr);
        cluster.send(&request);
        cluster.step();
    }
    assert_eq!(cluster.show(0), "leader 1 isr [1] elr [3]");
    assert_eq!(cluster.latest().config(2, "t", "min.insync.replicas"), Some("2"));
    cluster.settle();
    assert_eq!(cluster.response(&sent).unwrap().responses[0].error_code, 0);
    assert_only_the_offline_elr_is_left(&cluster);
    assert!(matches!(cluster.take_records().pop(), Some(MetadataRecord::Config(_))));
}

#[test]
fn a_failover_between_the_steps_fails_the_request_and_keeps_the_old_minimum() {
    let request = edits(2, "t", &["min.insync.replicas=1"]);
    for steps in 1..6 {
        let mut cluster = degraded();
        let sent = cluster.send(&request);
        for _ in 0..steps {
            cluster.step();
        }
        cluster.commit();
        cluster.failover();
        assert_eq!(cluster.response(&sent).unwrap().responses[0].error_code, NOT_CONTROLLER);
        assert_eq!(cluster.latest().config(2, "t", "min.insync.replicas"), Some("2"));
        assert_eq!(cluster.call(&request).responses[0].error_code, 0);
        assert_only_the_offline_elr_is_left(&cluster);
    }
}

#[test]
fn a_request_that_writes_nothing_clears_no_elr() {
    let mut cluster = degraded();
    let mut checked = edits(2, "t", &["min.insync.replicas=1"]);
    checked.validate_only = true;
    assert_eq!(cluster.call(&checked).responses[0].error_code, 0);
    let invalid = edits(2, "t", &["min.insync.replicas=0"]);
    assert_eq!(cluster.call(&invalid).responses[0].error_code, INVALID_CONFIG);
    assert_eq!(cluster.take_records(), []);
}

#[test]
fn a_later_change_does_not_overtake_a_postponed_one() {
    let mut cluster = degraded();
    cluster.send(&edits(2, "t", &["min.insync.replicas=1"]));
    assert_eq!(cluster.call(&edits(2, "t", &["min.insync.replicas=2"])).responses[0].error_code, 0);
    assert_eq!(cluster.latest().config(2, "t", "min.insync.replicas"), Some("2"));
}
