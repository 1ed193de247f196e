//! Findings about brokers that run but do not work, and the fencing of a stalled one.

use std::time::Duration;

use super::cluster::*;
use crate::describe_brokers::health;
use crate::fixtures::{assigned, create};

pub(super) const NONE: [&str; 0] = [];

/// Broker 1 leads partitions 0 and 2, and broker 2 leads partition 1.
pub(super) fn cluster(is_enabled: bool) -> Cluster {
    let key = "quorate.broker.impaired.failover.enable";
    let mut cluster = Cluster::with(33, true, |it| {
        it.max_idle_interval = Duration::from_secs(1);
        assert!(it.set(key, &is_enabled.to_string()).unwrap());
    });
    cluster.create(2, [&[1, 2, 3][..], &[2, 1, 3, 4], &[1, 4]].map(|it| partition(it, it)).into());
    cluster.pass(31, &ALL);
    cluster
}

pub(super) fn findings(cluster: &mut Cluster) -> Vec<String> {
    health(cluster).alarms.iter().map(|it| format!("{} {}", it.code, it.node_id)).collect()
}

/// Returns a function that passes seconds, in which these brokers stay at the current offset.
pub(super) fn stall(cluster: &Cluster, ids: &'static [i32]) -> impl Fn(&mut Cluster, u32) + use<> {
    let offset = cluster.end_offset() - 1;
    move |cluster, seconds| {
        for _ in 0..seconds {
            ids.iter()
                .for_each(|&id| drop(cluster.beat(id, |it| it.current_metadata_offset = offset)));
            cluster.pass(1, &Vec::from_iter(ALL.into_iter().filter(|id| !ids.contains(id))));
        }
    }
}

#[test]
fn a_stalled_broker_is_fenced_once_it_is_dropped_and_until_it_catches_up() {
    for is_enabled in [false, true] {
        let cluster = &mut cluster(is_enabled);
        let pass = stall(cluster, &[1]);
        pass(cluster, 29);
        assert_eq!(findings(cluster), NONE);
        pass(cluster, 4);
        assert_eq!(findings(cluster), ["stalled-broker 1"]);
        assert!(!cluster.is_fenced(1));
        cluster.alter(1, &[2, 3, 4]);
        pass(cluster, 3);
        assert_eq!(cluster.is_fenced(1), is_enabled);
        cluster.failover();
        pass(cluster, 32);
        assert_eq!(cluster.is_fenced(1), is_enabled);
        assert_eq!(findings(cluster), ["stalled-broker 1"]);
        assert!(!cluster.beat(1, |_| {}).is_fenced);
        assert_eq!(findings(cluster), NONE);
    }
}

#[test]
fn only_a_lasting_drop_of_the_same_incident_counts() {
    for (seconds, has_rejoined, is_fenced) in
        [(25, false, true), (35, false, false), (0, true, false)]
    {
        let cluster = &mut cluster(true);
        cluster.alter(1, &[2, 3, 4]);
        if has_rejoined {
            cluster.alter(1, &[2, 3, 4, 1]);
        }
        cluster.pass(seconds, &ALL);
        stall(cluster, &[1])(cluster, 60);
        assert_eq!(cluster.is_fenced(1), is_fenced, "{seconds}");
    }
}

#[test]
fn one_stalled_broker_is_fenced_at_a_time_and_none_if_most_stall() {
    for (ids, fenced) in [(&[3, 4][..], 1), (&[1, 3, 4], 0)] {
        let cluster = &mut cluster(true);
        cluster.alter(1, &[2, 1]);
        stall(cluster, ids)(cluster, 60);
        assert_eq!(ALL.iter().filter(|id| cluster.is_fenced(**id)).count(), fenced);
    }
}

#[test]
fn a_broker_gets_time_to_create_partitions() {
    let cluster = &mut cluster(true);
    let pass = stall(cluster, &[1]);
    create(cluster, assigned("new", &Vec::from_iter((0..1000).map(|it| (it, &[2, 1][..])))));
    cluster.alter(1, &[2, 3, 4]);
    pass(cluster, 208);
    assert!(!cluster.is_fenced(1));
    pass(cluster, 3);
    assert!(cluster.is_fenced(1));
}

/// Broker 2 takes over 1,300 leaderships from broker 1, while the others have nothing to do.
#[test]
fn a_broker_gets_time_for_its_own_leaderships_also_across_a_failover() {
    for has_failover in [false, true] {
        let cluster = &mut cluster(true);
        create(
            cluster,
            assigned("many", &Vec::from_iter((0..1300).map(|it| (it, &[1, 2, 3][..])))),
        );
        cluster.pass(3, &ALL);
        let offset = cluster.end_offset() - 1;
        let pass = |cluster: &mut Cluster, seconds| {
            for _ in 0..seconds {
                cluster.beat(2, |it| it.current_metadata_offset = offset);
                cluster.pass(1, &[3, 4]);
            }
        };
        cluster.fence(1);
        let topic = create(cluster, assigned("led-by-3", &[(0, &[3, 2, 4])])).topic_id;
        pass(cluster, 5);
        if has_failover {
            cluster.failover();
        }
        pass(cluster, 30);
        let mut drop = cluster.alteration(1, &[3, 4]);
        (drop.broker_id, drop.broker_epoch, drop.topics[0].topic_id) = (3, cluster.epoch(3), topic);
        let entry = &mut drop.topics[0].partitions[0];
        (entry.partition_index, entry.leader_epoch, entry.partition_epoch) = (0, 0, 0);
        assert_eq!(cluster.call(&drop).topics[0].partitions[0].isr, [3, 4]);
        pass(cluster, 200);
        assert!(!cluster.is_fenced(2), "{has_failover}");
        let alarm = health(cluster).alarms.remove(0);
        assert_eq!((alarm.code.as_str(), alarm.node_id), ("stalled-broker", 2));
        let step =
            if has_failover { "Unless its log shows" } else { "do not restart it before then" };
        assert!(alarm.message.contains(step), "{}", alarm.message);
        pass(cluster, 60);
        assert!(cluster.is_fenced(2), "a hung broker is fenced later: {has_failover}");
    }
}

#[test]
fn the_work_of_other_brokers_excuses_no_stall() {
    let cluster = &mut cluster(true);
    let pass = stall(cluster, &[1]);
    create(cluster, assigned("new", &Vec::from_iter((0..1000).map(|it| (it, &[2, 3][..])))));
    cluster.alter(1, &[2, 3, 4]);
    pass(cluster, 12);
    assert!(cluster.is_fenced(1));
}

#[test]
fn the_last_broker_to_finish_gets_twice_the_time_of_the_others() {
    let cluster = &mut cluster(true);
    let (all, last) = (stall(cluster, &ALL), stall(cluster, &[1]));
    cluster.alter(1, &[2, 3, 4]);
    all(cluster, 100);
    last(cluster, 95);
    assert!(!cluster.is_fenced(1));
    last(cluster, 10);
    assert!(cluster.is_fenced(1));
}

#[test]
fn a_stall_starts_no_unclean_election() {
    let cluster = &mut cluster(true);
    cluster.inherit(&[config("unclean.leader.election.enable", "true")]);
    cluster.pass(1, &ALL);
    cluster.alter(2, &[1]);
    cluster.alter(1, &[2, 3, 4]);
    stall(cluster, &[1])(cluster, 20);
    assert!(!cluster.is_fenced(1));
    assert!(health(cluster).alarms[0].message.contains("last in-sync copy of t-2"));
}

#[test]
fn with_transactions_a_stall_takes_no_last_in_sync_replica() {
    for has_transactions in [false, true] {
        let cluster = &mut cluster(true);
        if has_transactions {
            cluster.use_transactions();
        }
        cluster.pass(1, &ALL);
        cluster.alter(2, &[1]);
        cluster.alter(1, &[2, 3, 4]);
        let pass = stall(cluster, &[1]);
        pass(cluster, 20);
        assert_eq!(cluster.is_fenced(1), !has_transactions);
        if has_transactions {
            let message = health(cluster).alarms.remove(0).message;
            let reason = "last in-sync copy of t-2, and the cluster has transactions";
            assert!(message.contains(reason), "{message}");
            cluster.alter(2, &[1, 4]);
            pass(cluster, 10);
            assert_eq!((cluster.is_fenced(1), cluster.partition(2).leader), (true, 4));
        }
    }
}

#[test]
fn an_isolated_leader_keeps_its_partitions_and_is_reported_with_the_cure() {
    let cluster = &mut cluster(true);
    let response = cluster.alter(0, &[1]);
    assert_eq!((response.error_code, response.isr), (0, vec![1]));
    cluster.pass(40, &ALL);
    assert_eq!([0, 2].map(|index| cluster.partition(index).leader), [1, 1]);
    assert_eq!(findings(cluster), ["isolated-leader 1"]);
    let message = health(cluster).alarms.remove(0).message;
    assert!(message.contains("Let the other brokers reach it"), "{message}");
    assert!(!message.contains("failover"), "{message}");
    cluster.alter(0, &[1, 2, 3]);
    assert_eq!(findings(cluster), NONE);
}

#[test]
fn a_leader_is_blamed_only_if_it_alone_has_dropped_its_followers() {
    let cluster = &mut cluster(false);
    assert_eq!(cluster.alter(0, &[1]).isr, [1]);
    cluster.pass(2, &ALL);
    assert_eq!(findings(cluster), ["isolated-leader 1"]);
    cluster.alter(1, &[2, 1, 4]);
    assert_eq!(findings(cluster), NONE);
    cluster.pass(60, &ALL);
    assert_eq!(findings(cluster), ["under-replicated 2", "under-replicated 3"]);
}

#[test]
fn a_new_controller_blames_no_leader_for_drops_that_it_has_not_seen() {
    let cluster = &mut cluster(false);
    for id in [2, 3] {
        cluster.pass(10, &Vec::from_iter(ALL.into_iter().filter(|other| *other != id)));
        cluster.start(id, false);
    }
    assert_eq!(cluster.show(0), "leader 1 isr [1]");
    cluster.failover();
    cluster.pass(59, &ALL);
    assert_eq!(findings(cluster), NONE);
    cluster.pass(3, &ALL);
    assert_eq!(findings(cluster), ["under-replicated 2", "under-replicated 3"]);
}

#[test]
fn the_last_copy_is_not_blamed_if_it_returns_after_its_followers() {
    let cluster = &mut Cluster::new();
    cluster.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3])]);
    cluster.pass(3, &ALL);
    [2, 3, 1].into_iter().for_each(|id| cluster.fence(id));
    cluster.pass(3, &[2, 3, 4]);
    assert_eq!(cluster.partition(0).leader, -1);
    cluster.pass(3, &ALL);
    assert_eq!(cluster.show(0), "leader 1 isr [1]");
    assert_eq!(findings(cluster), NONE);
}

#[test]
fn a_leader_is_not_blamed_for_dropping_stalled_followers() {
    let cluster = &mut cluster(false);
    let pass = stall(cluster, &[2, 3]);
    pass(cluster, 33);
    assert_eq!(cluster.alter(0, &[1]).isr, [1]);
    pass(cluster, 2);
    assert_eq!(findings(cluster), ["stalled-broker 2", "stalled-broker 3"]);
}

#[test]
fn short_returns_to_the_isr_do_not_end_an_incident() {
    let cluster = &mut cluster(false);
    for round in 0..3 {
        cluster.alter(0, &[1, 2]);
        cluster.pass(10, &ALL);
        cluster.alter(0, &[1, 2, 3]);
        cluster.pass(20, &ALL);
        assert_eq!(findings(cluster), ["under-replicated 3"][..round / 2]);
    }
    cluster.pass(12, &ALL);
    assert_eq!(findings(cluster), NONE);
}

#[test]
fn an_orderly_restart_has_ten_minutes_to_catch_up() {
    let cluster = &mut cluster(false);
    assert!(cluster.beat(3, |it| it.want_shut_down = true).should_shut_down);
    cluster.pass(5, &[1, 2, 4]);
    cluster.start(3, true);
    cluster.pass(590, &ALL);
    assert_eq!((findings(cluster).len(), health(cluster).under_replicated.unwrap().count), (0, 2));
    cluster.pass(10, &ALL);
    assert_eq!(findings(cluster), ["under-replicated 3"]);
}

#[test]
fn a_failed_directory_is_reported_at_once_also_if_it_is_empty() {
    let cluster = &mut cluster(false);
    cluster.beat(3, |it| it.offline_log_dirs = vec![directory(3, 0)]);
    cluster.failover();
    cluster.beat(4, |it| it.offline_log_dirs = vec![directory(4, 1)]);
    assert_eq!(findings(cluster), ["failed-directory 3", "failed-directory 4"]);
}

#[test]
fn a_broker_that_is_always_seconds_behind_is_reported_unless_most_are() {
    for (ids, expected) in [(&[1][..], &["stalled-broker 1"][..]), (&[1, 2, 3], &[])] {
        let cluster = &mut cluster(true);
        let mut pass = stall(cluster, ids);
        for _ in 0..17 {
            std::mem::replace(&mut pass, stall(cluster, ids))(cluster, 4);
        }
        assert_eq!(findings(cluster), expected);
        assert!(!cluster.is_fenced(1));
    }
}
