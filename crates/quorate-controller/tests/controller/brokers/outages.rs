//! Brokers that keep failing, and rollouts, which must not look like them.

use super::cluster::*;
use super::conditions::conditions;
use super::impaired::{NONE, findings};

/// Each broker leads one partition, and has a replica of all four.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.dates_batches = true;
    let orders = [[1, 2, 3, 4], [2, 3, 4, 1], [3, 4, 1, 2], [4, 1, 2, 3]];
    cluster.create(2, orders.map(|ids| partition(&ids, &ids)).into());
    cluster.pass(5, &ALL);
    cluster
}

fn without(ids: &[i32]) -> Vec<i32> {
    ALL.into_iter().filter(|id| !ids.contains(id)).collect()
}

fn shut_down(cluster: &mut Cluster, id: i32) {
    while !cluster.beat(id, |it| it.want_shut_down = true).should_shut_down {
        cluster.pass(1, &without(&[id]));
    }
}

fn rejoin(cluster: &mut Cluster, ids: &[i32], is_clean: bool) {
    ids.iter().for_each(|&id| cluster.start(id, is_clean));
    for index in 0..4 {
        assert_eq!(cluster.alter(index, &ALL).error_code, 0);
    }
}

fn crash(cluster: &mut Cluster, ids: &[i32]) {
    cluster.pass(25, &without(ids));
    rejoin(cluster, ids, false);
    cluster.pass(45, &ALL);
}

#[test]
fn a_crash_loop_is_reported_from_its_third_outage_until_five_calm_minutes() {
    let cluster = &mut cluster();
    for round in 1..=14 {
        crash(cluster, &[3]);
        let expected = if round >= 3 { &["unstable-broker 3"][..] } else { &[] };
        assert_eq!(findings(cluster), expected, "{round}");
    }
    assert_eq!(conditions(cluster), ["fit", "fit", "unstable", "fit"]);
    cluster.pass(250, &ALL);
    assert_eq!(findings(cluster), ["unstable-broker 3"]);
    assert_ne!(cluster.partition(2).leader, 3, "the rebalance passes over it");
    cluster.pass(10, &ALL);
    assert_eq!(findings(cluster), NONE);
    cluster.pass(300, &ALL);
    assert_eq!(cluster.partition(2).leader, 3);
    crash(cluster, &[3]);
    assert_eq!(findings(cluster), NONE, "one crash is forgotten");
}

#[test]
fn a_loop_of_orderly_restarts_is_reported_while_the_broker_is_down_and_up() {
    let cluster = &mut cluster();
    for round in 1..=5 {
        let expected = if round >= 3 { &["unstable-broker 3"][..] } else { &[] };
        shut_down(cluster, 3);
        cluster.pass(150, &without(&[3]));
        assert_eq!(findings(cluster), expected, "{round}");
        rejoin(cluster, &[3], true);
        cluster.pass(20, &ALL);
        assert_eq!(findings(cluster), expected, "{round}");
    }
}

#[test]
fn restarts_count_although_the_broker_never_catches_up() {
    let cluster = &mut cluster();
    for round in 1..=3 {
        shut_down(cluster, 3);
        cluster.pass(50, &without(&[3]));
        let expected = if round == 3 { &["unstable-broker 3"][..] } else { &[] };
        assert_eq!(findings(cluster), expected, "{round}");
        cluster.start(3, true);
        cluster.pass(20, &ALL);
    }
}

#[test]
fn two_brokers_that_keep_crashing_are_both_named() {
    let cluster = &mut cluster();
    (0..3).for_each(|_| crash(cluster, &[1, 3]));
    assert_eq!(findings(cluster), ["unstable-broker 1", "unstable-broker 3"]);
}

#[test]
fn repeated_drops_count_unless_most_followers_share_them() {
    for (isr, expected) in [(&[1, 2, 4][..], &["unstable-broker 3"][..]), (&[1], &[])] {
        let cluster = &mut cluster();
        for _ in 0..3 {
            cluster.alter(0, isr);
            cluster.pass(10, &ALL);
            cluster.alter(0, &ALL);
            cluster.pass(100, &ALL);
        }
        assert_eq!(findings(cluster), expected);
    }
}

#[test]
fn a_leader_that_keeps_dropping_both_followers_does_not_make_them_unstable() {
    let cluster = &mut Cluster::new();
    let all = [1, 2, 3, 4, 5];
    cluster.start(5, false);
    cluster.create(1, [[1, 2, 3], [4, 5, 2]].map(|ids| partition(&ids, &ids)).into());
    for _ in 0..4 {
        cluster.pass(100, &all);
        // The followers can leave one after the other.
        for isr in [&[1, 2][..], &[1], &[1, 2, 3]] {
            assert_eq!(cluster.alter(0, isr).isr, isr);
            cluster.pass(2, &all);
        }
    }
    assert_eq!(conditions(cluster), ["fit"; 5]);
}

#[test]
fn rollouts_in_a_row_stay_quiet_at_any_pace_and_across_failovers() {
    for (down, up, has_failovers) in
        [(5, 5, false), (40, 20, false), (40, 20, true), (200, 2, true)]
    {
        let cluster = &mut cluster();
        for id in ALL.into_iter().cycle().take(5 * ALL.len()) {
            shut_down(cluster, id);
            if has_failovers && id == 2 {
                cluster.failover();
            }
            cluster.pass(down, &without(&[id]));
            assert_eq!(findings(cluster), NONE, "{down} {has_failovers}");
            rejoin(cluster, &[id], true);
            cluster.pass(up, &ALL);
            assert_eq!(conditions(cluster), ["fit"; 4], "{down} {has_failovers}");
            // A broker that leads nothing leaves no trace of its shutdown in the log.
            cluster.call(&quorate_wire::message::ElectLeadersRequest {
                topic_partitions: None,
                ..Default::default()
            });
        }
    }
}
