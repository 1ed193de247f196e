//! The states that brokers see between the batches of a broker's removal or unfencing.

use quorate_wire::message::UnregisterBrokerRequest;
use quorate_wire::metadata::MetadataRecord;

use super::cluster::*;
use crate::harness::{self, FEATURES, Harness};

/// Creates partitions on the brokers 1 to 3, which take turns as the leader.
fn filled(mut cluster: Cluster, count: usize) -> Cluster {
    let orders = [[1, 2, 3], [2, 3, 1], [3, 1, 2]];
    cluster.create(1, orders.iter().cycle().take(count).map(|it| partition(it, it)).collect());
    cluster
}

fn kind(record: &MetadataRecord) -> &'static str {
    match record {
        MetadataRecord::PartitionChange(it) if it.leader >= -1 => "leaders",
        MetadataRecord::PartitionChange(_) => "followers",
        MetadataRecord::BrokerRegistrationChange(it) if it.fenced == 1 => "fence",
        other => other.name(),
    }
}

/// The kinds of the new records, in order and without repeats.
fn order(cluster: &mut Cluster) -> Vec<&'static str> {
    let mut kinds: Vec<_> = cluster.take_records().iter().map(kind).collect();
    kinds.dedup();
    kinds
}

fn sizes(cluster: &mut Cluster) -> Vec<usize> {
    cluster.take_batches().iter().map(Vec::len).collect()
}

fn unregister(cluster: &mut Cluster) {
    cluster.call(&UnregisterBrokerRequest { broker_id: 1, ..Default::default() });
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_fencing_is_one_batch_up_to_the_size_of_kafkas() {
    for count in [1000, 1001, 9999] {
        let mut cluster = filled(Cluster::new(), count);
        cluster.fence(1);
        assert_eq!(sizes(&mut cluster), [count + 1]);
    }
    let mut cluster = filled(Cluster::new(), 10_000);
    cluster.fence(1);
    assert_eq!(order(&mut cluster), ["leaders", "fence", "followers"]);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn an_unfencing_shares_a_batch_with_its_elections() {
    for (count, batches) in [(9999, 1), (10_000, 10)] {
        let mut cluster = Cluster::new();
        cluster.create(1, vec![partition(&[1], &[1]); count]);
        cluster.fence(1);
        cluster.take_records();
        cluster.beat(1, |_| {});
        let sizes = sizes(&mut cluster);
        assert_eq!((sizes.len(), sizes.iter().sum()), (batches, count + 1));
    }
}

#[test]
fn a_removal_above_the_byte_limit_of_a_batch_keeps_the_order() {
    let mut harness = Harness::start(harness::formatted(FEATURES, harness::config()), 2000);
    harness.elect();
    let mut cluster = filled(Cluster::on(harness), 300);
    cluster.fence(1);
    assert_eq!(order(&mut cluster), ["leaders", "fence", "followers"]);
}

#[test]
fn every_cause_fences_between_the_leaderships_and_the_followers() {
    let check = |last: &[&str], cause: fn(&mut Cluster)| {
        let mut cluster = filled(Cluster::with(33, true, single_steps), 9);
        cause(&mut cluster);
        assert_eq!(order(&mut cluster), [&["leaders", "fence", "followers"], last].concat());
        assert!((0..9).all(|index| !cluster.partition(index).isr.contains(&1)));
    };
    check(&[], |it| it.pass(9, &[2, 3, 4]));
    check(&[], |it| {
        _ = it.beat(1, |it| it.offline_log_dirs = vec![directory(1, 0), directory(1, 1)])
    });
    check(&["UnregisterBrokerRecord"], unregister);
    check(&["RegisterBrokerRecord"], |it| {
        it.pass(8, &[2, 3, 4]);
        it.jump(std::time::Duration::from_secs(1));
        let restart = it.registration(1);
        assert_eq!(it.call(&restart).error_code, 0);
    });
}

#[test]
fn the_isrs_and_the_elrs_of_a_small_removal_share_a_batch() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[2, 1], &[2, 1]); 2]);
    cluster.alter(0, &[2]);
    cluster.take_records();
    unregister(&mut cluster);
    assert_eq!(sizes(&mut cluster), [3]);
}

#[test]
fn each_of_two_failed_followers_leaves_with_its_own_fencing() {
    let mut cluster = filled(Cluster::new(), 1);
    cluster.pass(9, &[1, 4]);
    assert_eq!(order(&mut cluster), ["followers", "fence", "followers", "fence"]);
}

#[test]
fn a_successor_removes_a_fenced_follower_from_its_remaining_isrs() {
    let mut cluster = filled(Cluster::with(33, true, single_steps), 9);
    cluster.begin(1, |it| it.want_fence = true);
    while !cluster.is_fenced(1) {
        cluster.step();
    }
    cluster.commit();
    assert_eq!(cluster.show(8), "leader 3 isr [3, 1, 2]");
    cluster.failover();
    assert_eq!(cluster.show(8), "leader 3 isr [3, 2]");
}

#[test]
fn a_follower_that_reports_a_directory_during_its_fencing_leaves_no_sooner() {
    let mut cluster = filled(Cluster::with(33, true, single_steps), 9);
    cluster.begin(1, |it| it.want_fence = true);
    assert_eq!(super::directories::assign(&mut cluster, &[(TOPIC, 8, directory(1, 0))]), [0, 0]);
    assert_eq!(order(&mut cluster), ["leaders", "fence", "followers"]);
}
