//! The condition of a broker, and its effect on elections and healing.

use std::time::Duration;

use quorate_wire::message::{ElectLeadersRequest, ElectLeadersTopic, UnregisterBrokerRequest};

use super::cluster::*;
use super::disks::healing_after;
use super::impaired::{NONE, cluster, findings, stall};
use crate::admin::configs::edits;
use crate::describe_brokers::{health, view};
use crate::fixtures::{assigned, create, topic};

pub(super) fn conditions(cluster: &mut Cluster) -> Vec<String> {
    view(cluster).brokers.into_iter().map(|broker| broker.condition).collect()
}

fn with_no_ops(set: impl FnOnce(&mut quorate_controller::ControllerConfig)) -> Cluster {
    Cluster::with(33, true, |config| {
        config.max_idle_interval = Duration::from_secs(1);
        set(config);
    })
}

/// Passes seconds in which only `live` apply the log, and `stalled` stays at an old offset.
fn pass_stalled(cluster: &mut Cluster, seconds: u32, stalled: i32, offset: i64, live: &[i32]) {
    for _ in 0..seconds {
        cluster.beat(stalled, |it| it.current_metadata_offset = offset);
        cluster.pass(1, live);
    }
}

#[test]
fn a_broker_is_behind_before_it_is_stalled_and_until_it_has_caught_up() {
    let cluster = &mut cluster(false);
    assert_eq!(conditions(cluster), ["fit"; 4]);
    let old = cluster.end_offset() - 1;
    pass_stalled(cluster, 5, 1, old, &[2, 3, 4]);
    assert_eq!(conditions(cluster), ["behind", "fit", "fit", "fit"]);
    pass_stalled(cluster, 28, 1, old, &[2, 3, 4]);
    assert_eq!(conditions(cluster)[0], "stalled");
    pass_stalled(cluster, 2, 1, old + 5, &[2, 3, 4]);
    assert_eq!(conditions(cluster)[0], "stalled", "one step is not enough");
    cluster.pass(1, &ALL);
    assert_eq!(conditions(cluster)[0], "fit");
}

#[test]
fn a_new_controller_knows_a_broker_after_one_current_heartbeat() {
    let cluster = &mut cluster(false);
    let pass = stall(cluster, &[1]);
    pass(cluster, 40);
    cluster.failover();
    assert_eq!(conditions(cluster), ["unknown"; 4]);
    pass(cluster, 1);
    assert_eq!(conditions(cluster), ["unknown", "fit", "fit", "fit"]);
    pass(cluster, 31);
    assert_eq!(conditions(cluster)[0], "stalled");
}

#[test]
fn equal_load_makes_brokers_busy_only_while_they_advance() {
    let cluster = &mut cluster(false);
    let mut pass = stall(cluster, &[1, 2, 3]);
    for _ in 0..17 {
        std::mem::replace(&mut pass, stall(cluster, &[1, 2, 3]))(cluster, 4);
    }
    assert_eq!(conditions(cluster), ["busy", "busy", "busy", "fit"]);
    assert!(health(cluster).information.iter().any(|line| line.contains("(busy: 3)")));
    pass(cluster, 35);
    assert_eq!(conditions(cluster), ["stalled", "stalled", "stalled", "fit"]);
}

#[test]
fn neither_later_work_nor_a_failover_excuses_hung_brokers() {
    let cluster = &mut cluster(false);
    let pass = stall(cluster, &ALL);
    let check = |cluster: &mut Cluster| {
        pass(cluster, 35);
        assert_eq!(conditions(cluster), ["stalled"; 4]);
        let alarms = health(cluster).alarms;
        assert!(alarms.len() == 4 && !alarms[0].message.contains("do not restart"), "{alarms:?}");
    };
    check(cluster);
    assert_eq!(create(cluster, topic("new", 1500, 4)).error_code, 0);
    check(cluster);
    cluster.failover();
    check(cluster);
}

#[test]
fn a_clean_election_passes_over_a_stalled_broker_only_if_another_can_lead() {
    for (has_failover, first) in [(false, "leader 3 isr [2, 3]"), (true, "leader 2 isr [2, 3]")] {
        let cluster = &mut with_no_ops(|_| {});
        let replicas = [&[1, 2, 3][..], &[1, 2], &[2, 1, 3]];
        cluster.create(1, replicas.map(|ids| partition(ids, ids)).into());
        stall(cluster, &[2])(cluster, 35);
        if has_failover {
            cluster.failover();
        }
        cluster.fence(1);
        assert_eq!(
            [0, 1, 2].map(|index| cluster.show(index)),
            [first, "leader 2 isr [2]", "leader 2 isr [2, 3]"]
        );
    }
}

#[test]
fn a_new_broker_is_not_passed_over_for_its_predecessor_with_the_same_id() {
    let cluster = &mut with_no_ops(|_| {});
    cluster.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3])]);
    stall(cluster, &[2])(cluster, 35);
    assert_eq!(conditions(cluster)[1], "stalled");
    cluster.call(&UnregisterBrokerRequest { broker_id: 2, ..Default::default() });
    cluster.start(2, false);
    assert_eq!(cluster.alter(0, &[1, 2, 3]).isr, [1, 2, 3]);
    cluster.fence(1);
    assert_eq!(cluster.show(0), "leader 2 isr [2, 3]");
}

#[test]
fn a_new_broker_is_not_alone_by_the_counts_of_its_predecessor() {
    // The replacement falls at each phase of the passes over the partitions and of the ranking.
    for phase_ms in (0..1000).step_by(100) {
        let cluster = &mut with_no_ops(|_| {});
        cluster.create(1, [[1, 2, 3], [2, 3, 4]].map(|ids| partition(&ids, &ids)).into());
        cluster.pass(3, &ALL);
        cluster.alter(1, &[2]);
        cluster.advance(Duration::from_millis(phase_ms));
        cluster.alter(1, &[2, 3, 4]);
        cluster.call(&UnregisterBrokerRequest { broker_id: 2, ..Default::default() });
        cluster.start(2, false);
        cluster.alter(0, &[1, 2, 3]);
        cluster.advance(Duration::from_millis(260));
        cluster.fence(1);
        assert_eq!(cluster.show(0), "leader 2 isr [2, 3]", "after {phase_ms} ms");
    }
}

#[test]
fn an_unknown_broker_keeps_its_place_before_a_fit_one() {
    let cluster = &mut with_no_ops(|_| {});
    cluster.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3])]);
    let pass = stall(cluster, &[2]);
    pass(cluster, 5);
    cluster.failover();
    pass(cluster, 2);
    assert_eq!(conditions(cluster), ["fit", "unknown", "fit", "fit"]);
    cluster.fence(1);
    assert_eq!(cluster.show(0), "leader 2 isr [2, 3]");
}

#[test]
fn a_busy_broker_keeps_its_place_before_a_fit_one() {
    let cluster = &mut with_no_ops(|_| {});
    cluster.create(1, vec![partition(&[1, 2, 4], &[1, 2, 4])]);
    let mut pass = stall(cluster, &[1, 2, 3]);
    for _ in 0..17 {
        std::mem::replace(&mut pass, stall(cluster, &[1, 2, 3]))(cluster, 4);
    }
    assert_eq!(conditions(cluster), ["busy", "busy", "busy", "fit"]);
    cluster.fence(1);
    assert_eq!(cluster.show(0), "leader 2 isr [2, 4]");
}

#[test]
fn an_unclean_election_keeps_kafkas_order() {
    let cluster = &mut with_no_ops(|_| {});
    cluster.create(1, vec![partition(&[1, 2, 3], &[1])]);
    cluster.inherit(&[config("unclean.leader.election.enable", "true")]);
    stall(cluster, &[2])(cluster, 35);
    assert_eq!(conditions(cluster)[1], "stalled");
    cluster.fence(1);
    assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
}

#[test]
fn the_rebalance_passes_over_a_stalled_broker_but_an_operator_can_elect_it() {
    let cluster = &mut with_no_ops(|config| {
        config.leader_imbalance_check_interval = Duration::from_secs(60);
    });
    cluster.create(1, vec![partition(&[1, 2], &[2, 1]); 2]);
    let pass = stall(cluster, &[1]);
    pass(cluster, 130);
    assert_eq!([0, 1].map(|index| cluster.partition(index).leader), [2, 2]);
    let topics =
        vec![ElectLeadersTopic { topic: "t".into(), partitions: vec![0], ..Default::default() }];
    cluster.call(&ElectLeadersRequest { topic_partitions: Some(topics), ..Default::default() });
    pass(cluster, 60);
    assert_eq!([0, 1].map(|index| cluster.partition(index).leader), [1, 2]);
    cluster.pass(61, &ALL);
    assert_eq!(cluster.partition(1).leader, 1);
}

#[test]
fn healing_gives_a_stalled_broker_nothing_and_waits_to_know_it_after_a_failover() {
    let cluster = &mut with_healing("10000");
    cluster.create(1, vec![partition(&[1, 2], &[1, 2]); 4]);
    cluster.pass(1, &ALL);
    let old = cluster.end_offset() - 1;
    cluster.fence(2);
    cluster.pass(2, &[1, 4]);
    cluster.failover();
    pass_stalled(cluster, 25, 3, old, &[1, 4]);
    assert!(!cluster.has_plan());
    let notes = cluster.status().notes;
    assert!(notes[0].starts_with("healing waits, because broker 3 has sent no"), "{notes:?}");
    pass_stalled(cluster, 10, 3, old, &[1, 4]);
    for index in 0..4 {
        assert_eq!(cluster.partition(index).adding_replicas, [4]);
    }
}

fn with_healing(delay_ms: &str) -> Cluster {
    healing_after(delay_ms, |config| config.max_idle_interval = Duration::from_secs(1))
}

#[test]
fn a_demoted_broker_receives_only_what_no_other_can_take() {
    let cluster = &mut with_healing("60000");
    let mut partitions = vec![partition(&[1, 2], &[1, 2]); 4];
    partitions.push(partition(&[1, 2, 3], &[1, 2, 3]));
    cluster.create(1, partitions);
    cluster.set(&edits(4, "4", &["quorate.demoted=true"]));
    cluster.pass(80, &[1, 3, 4]);
    assert_eq!(cluster.moving(), [0, 1, 2, 3]);
    for index in 0..4 {
        assert_eq!(cluster.alter(index, &[1, 3]).error_code, 0);
    }
    cluster.pass(80, &[1, 3, 4]);
    assert_eq!(cluster.partition(4).adding_replicas, [4]);
}

#[test]
fn healing_plans_again_once_a_receiver_has_been_stalled_for_the_healing_delay() {
    let cluster = &mut with_healing("60000");
    cluster.create(1, vec![partition(&[1, 2], &[1, 2])]);
    cluster.pass(80, &[1, 3, 4]);
    let first = cluster.partition(0).adding_replicas[0];
    let other = 7 - first;
    let old = cluster.end_offset() - 1;
    pass_stalled(cluster, 80, first, old, &[1, other]);
    assert_eq!(cluster.partition(0).adding_replicas, [first]);
    assert!(cluster.status().waits[0].example.ends_with("which is stalled"));
    pass_stalled(cluster, 20, first, old, &[1, other]);
    assert_eq!(cluster.partition(0).adding_replicas, [other]);
}

#[test]
fn healing_outwaits_the_restart_of_a_receiver_but_not_its_maintenance() {
    for (absence, is_replaced) in [(50, false), (90, true)] {
        let cluster = &mut with_healing("60000");
        cluster.create(1, vec![partition(&[1, 2], &[1, 2])]);
        // Two dead brokers among four would look like an outage.
        for id in 5..=8 {
            cluster.start(id, true);
            cluster.set(&edits(4, &id.to_string(), &["quorate.draining=true"]));
        }
        cluster.pass(80, &[1, 3, 4, 5, 6, 7, 8]);
        let first = cluster.partition(0).adding_replicas[0];
        cluster.set(&edits(4, &first.to_string(), &["quorate.demoted=true"]));
        let plan = cluster.status().id;
        cluster.pass(absence, &[1, 7 - first, 5, 6, 7, 8]);
        assert_eq!(cluster.status().id != plan, is_replaced);
        assert_eq!(cluster.partition(0).adding_replicas == [7 - first], is_replaced);
    }
}

#[test]
fn a_stored_plan_starts_no_move_to_a_stalled_broker() {
    let cluster = &mut with_no_ops(|_| {});
    cluster.create(1, vec![partition(&[1, 2], &[1, 2]); 2]);
    let pass = stall(cluster, &[4]);
    pass(cluster, 35);
    cluster.store(&[&[1, 4], &[1, 3]], &[1, 2, 3]);
    pass(cluster, 5);
    assert_eq!(cluster.moving(), [1]);
    cluster.pass(3, &ALL);
    assert_eq!(cluster.moving(), [0, 1]);
}

#[test]
fn a_stalled_broker_is_named_as_the_cause_of_a_shutdown_that_does_not_end() {
    let cluster = &mut cluster(false);
    let old = cluster.end_offset() - 1;
    let message = |cluster: &mut Cluster, code: &str, id: i32| {
        let mut alarms = health(cluster).alarms.into_iter();
        alarms.find(|alarm| alarm.code == code && alarm.node_id == id).unwrap().message
    };
    pass_stalled(cluster, 35, 3, old, &[1, 2, 4]);
    assert!(!message(cluster, "stalled-broker", 3).contains("shutdown"));
    for _ in 0..610 {
        assert!(!cluster.beat(1, |beat| beat.want_shut_down = true).should_shut_down);
        pass_stalled(cluster, 1, 3, old, &[2, 4]);
    }
    let stalled = message(cluster, "stalled-broker", 3);
    assert!(stalled.contains("keep broker 1 from finishing its shutdown"), "{stalled}");
    let missing = message(cluster, "under-replicated", 1);
    assert!(missing.contains("has not finished its shutdown"), "{missing}");
}

#[test]
fn a_shutdown_keeps_its_age_across_a_failover() {
    for (age, stopped_for) in [(100, 495), (700, 0)] {
        let cluster = &mut cluster(false);
        cluster.dates_batches = true;
        cluster.beat(1, |it| it.want_shut_down = true);
        cluster.pass(1, &[2, 3, 4]);
        assert!(cluster.beat(1, |it| it.want_shut_down = true).should_shut_down);
        cluster.pass(age, &[2, 3, 4]);
        cluster.failover();
        if stopped_for > 0 {
            cluster.pass(stopped_for, &[2, 3, 4]);
            assert_eq!(conditions(cluster)[0], "stopped");
            assert_eq!(findings(cluster), NONE);
            cluster.pass(10, &[2, 3, 4]);
        }
        assert_eq!(health(cluster).down, [1]);
    }
}

#[test]
fn one_of_three_copies_is_counted_but_not_one_of_two() {
    let cluster = &mut Cluster::new();
    let states = [(&[1, 2, 3][..], &[1][..]), (&[1, 2, 3], &[1, 2]), (&[1, 2], &[1])];
    cluster.create(1, states.map(|(replicas, isr)| partition(replicas, isr)).into());
    assert_eq!(health(cluster).single_copy.unwrap().examples, ["t-0"]);
    cluster.inherit(&[config("min.insync.replicas", "2")]);
    assert_eq!(health(cluster).single_copy.unwrap().count, 0, "under-min-isr reports it");
}

/// Kafka 4.4.0 resigns at the ISR change.
#[test]
fn spaces_around_a_minimum_isr_are_ignored() {
    let cluster = &mut Cluster::new();
    cluster.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3])]);
    let set = cluster.call(&crate::admin::configs::edits(2, "t", &["min.insync.replicas= 3 "]));
    assert_eq!(set.responses[0].error_code, 0);
    assert_eq!(cluster.alter(0, &[1, 2]).isr, [1, 2]);
    assert_eq!(health(cluster).under_min_isr.unwrap().examples, ["t-0"]);
}

#[test]
fn a_minimum_that_only_the_brokers_files_can_have_is_unknown() {
    let cluster = &mut Cluster::with(22, false, |_| {});
    cluster.create(2, vec![partition(&[1, 2, 3], &[1, 2, 3])]);
    create(cluster, assigned("replicated", &[(0, &[1, 2]), (1, &[2, 3])]));
    create(cluster, assigned("alone", &[(0, &[1])]));
    assert_eq!(health(cluster).unknown_min_isr, 2);
    assert_eq!(
        quorate_controller::describe_metadata(cluster.latest(), Default::default()).unknown_min_isr,
        2
    );
    cluster.set(&edits(4, "", &["min.insync.replicas=2"]));
    assert_eq!(health(cluster).unknown_min_isr, 0);
}

#[test]
fn a_throttle_is_named_only_if_it_has_a_rate_and_lists_the_replica() {
    let cluster = &mut cluster(false);
    cluster.alter(0, &[1, 2]);
    cluster.pass(61, &ALL);
    let mut is_named = |kind, name, line| {
        cluster.set(&edits(kind, name, &[line]));
        health(cluster).alarms[0].message.contains("A replication throttle on topic t")
    };
    assert!(!is_named(2, "t", "follower.replication.throttled.replicas=0:3"));
    assert!(is_named(4, "3", "follower.replication.throttled.rate=1000"));
    assert!(!is_named(2, "t", "follower.replication.throttled.replicas=1:3,0:4"));
    assert!(!is_named(2, "t", "leader.replication.throttled.replicas=*"));
    assert!(is_named(4, "", "leader.replication.throttled.rate=1000"));
}

#[test]
fn a_reassignment_to_an_unregistered_broker_is_a_finding() {
    let cluster = &mut Cluster::new();
    let mut moving = partition(&[1, 2, 4], &[1, 2]);
    moving.adding_replicas = vec![4];
    cluster.create(1, vec![moving]);
    cluster.fence(4);
    assert_eq!(findings(cluster), NONE);
    let request = UnregisterBrokerRequest { broker_id: 4, ..Default::default() };
    assert_eq!(cluster.call(&request).error_code, 0);
    assert_eq!(findings(cluster), ["stalled-moves 4"]);
}

#[test]
fn a_shared_address_is_only_information() {
    let cluster = &mut Cluster::new();
    let lines = health(cluster).information;
    assert!(
        lines[0].starts_with("brokers 1, 2, 3, ... advertise the same address, localhost:9092")
    );
    [2, 3, 4].into_iter().for_each(|id| cluster.fence(id));
    assert_eq!(health(cluster).information, NONE);
}

#[test]
fn a_refused_internal_topic_is_logged_once_a_minute() {
    let cluster = &mut Cluster::new();
    crate::logs::take();
    for name in ["orders", "__consumer_offsets", "__consumer_offsets"] {
        assert_ne!(create(cluster, topic(name, 50, 5)).error_code, 0);
    }
    let log = crate::logs::take();
    assert!(log.lines().count() == 1 && log.contains("offsets.topic.replication.factor"), "{log}");
}

#[test]
fn a_leader_that_is_alone_gets_no_further_partition_also_after_a_failover() {
    let cluster = &mut with_no_ops(|_| {});
    cluster.create(2, [[1, 2, 3], [2, 3, 4]].map(|ids| partition(&ids, &ids)).into());
    cluster.pass(3, &ALL);
    assert_eq!(cluster.alter(1, &[2]).isr, [2]);
    cluster.failover();
    cluster.pass(3, &ALL);
    assert_eq!(conditions(cluster), ["fit", "alone", "fit", "fit"]);
    assert_eq!(findings(cluster), NONE, "this controller has not seen the drops");
    stall(cluster, &[2])(cluster, 5);
    assert_eq!(conditions(cluster)[1], "alone-behind");
    cluster.fence(1);
    assert_eq!(cluster.show(0), "leader 3 isr [2, 3]");
    cluster.alter(1, &[2, 3]);
    cluster.pass(2, &[2, 3, 4]);
    assert_eq!(conditions(cluster)[1], "fit");
}

#[test]
fn one_working_follower_casts_doubt_on_a_leader_only_if_another_is_missing_too() {
    for (replicas, expected) in [(&[1, 2][..], "fit"), (&[1, 2, 3], "alone")] {
        let cluster = &mut with_no_ops(|_| {});
        cluster.create(1, vec![partition(replicas, replicas)]);
        cluster.fence(3);
        cluster.alter(0, &[1]);
        cluster.pass(3, &[1, 2, 4]);
        assert_eq!(conditions(cluster)[0], expected);
    }
}
