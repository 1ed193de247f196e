//! Brokers that delete `meta.properties` and format again at every start: same data, new ids.

use quorate_wire::Uuid;
use quorate_wire::message::*;

use super::cluster::*;
use super::eligibility::stop;
use crate::describe_brokers::health;
use crate::fixtures::election;
use crate::logs;

#[derive(Clone, Copy, Debug)]
enum Step {
    Register,
    Assign,
    Unfence,
}

use Step::*;

/// The ELR feature, `min.insync.replicas` and the number of directories.
type Setup = (bool, usize, u8);

const SETUPS: [Setup; 7] = [
    (true, 2, 1),
    (true, 2, 2),
    (true, 1, 1),
    (true, 1, 2),
    (false, 1, 1),
    (false, 1, 2),
    (false, 2, 2),
];

/// Every order in which brokers 1 and 2 can start, each with the next of the setups.
fn cases() -> impl Iterator<Item = (Setup, Vec<(i32, Step)>)> {
    let starts = [[Register, Assign, Unfence], [Register, Unfence, Assign]];
    let mut orders = Vec::new();
    for turns in (0u8..64).filter(|turns| turns.count_ones() == 3) {
        for pair in starts.iter().flat_map(|&one| starts.map(|two| [one, two])) {
            let mut steps = pair.map(IntoIterator::into_iter);
            let order = (0..6).map(|bit| turns >> bit & 1);
            let next = |it: u8| (i32::from(it) + 1, steps[usize::from(it)].next().unwrap());
            orders.push(order.map(next).collect());
        }
    }
    SETUPS.into_iter().cycle().zip(orders)
}

/// Two partitions on brokers 1 and 2.
fn cluster((elr, min_isr, directories): Setup) -> Cluster {
    let mut cluster = Cluster::with(33, elr, single_steps);
    for id in [1, 2] {
        stop(&mut cluster, id);
        let mut request = cluster.registration(id);
        request.log_dirs.truncate(directories.into());
        assert_eq!(cluster.call(&request).error_code, 0);
        cluster.beat(id, |_| {});
    }
    cluster.create(min_isr, vec![partition(&[1, 2], &[1, 2]), partition(&[2, 1], &[2, 1])]);
    cluster
}

fn reformatted(cluster: &mut Cluster, id: i32, is_clean: bool) -> BrokerRegistrationRequest {
    let mut request = cluster.registration(id);
    request.log_dirs = cluster.latest().broker(id).unwrap().directories().to_vec();
    request.log_dirs.iter_mut().for_each(|Uuid(bytes)| bytes[8] += 10);
    request.previous_broker_epoch = if is_clean { cluster.epoch(id) } else { -1 };
    request
}

fn run(cluster: &mut Cluster, id: i32, step: Step, is_clean: bool) {
    match step {
        Register => {
            let request = reformatted(cluster, id, is_clean);
            assert_eq!(cluster.call(&request).error_code, 0);
        }
        Assign => {
            let first = cluster.latest().broker(id).unwrap().directories()[0];
            assign(cluster, id, first);
        }
        Unfence => assert!(!cluster.beat(id, |_| {}).is_fenced),
    }
}

fn assign(cluster: &mut Cluster, id: i32, to: Uuid) {
    let partitions = [0, 1].map(|partition_index| AssignReplicasToDirsRequestPartition {
        partition_index,
        ..Default::default()
    });
    let topics = vec![AssignReplicasToDirsRequestTopic {
        topic_id: TOPIC,
        partitions: partitions.into(),
        ..Default::default()
    }];
    let directory = AssignReplicasToDirsRequestDirectory { id: to, topics, ..Default::default() };
    let request = AssignReplicasToDirsRequest {
        broker_id: id,
        broker_epoch: cluster.epoch(id),
        directories: vec![directory],
        ..Default::default()
    };
    assert_eq!(cluster.call(&request).error_code, 0);
}

fn start(cluster: &mut Cluster, id: i32, is_clean: bool) {
    for step in [Register, Assign, Unfence] {
        run(cluster, id, step, is_clean);
    }
}

fn leaders(cluster: &Cluster) -> [i32; 2] {
    [0, 1].map(|index| cluster.partition(index).leader)
}

/// Lets the sessions of brokers 1 and 2 expire, and returns each partition's last candidate.
fn cut_power(cluster: &mut Cluster) -> [i32; 2] {
    cluster.pass(10, &[3, 4]);
    assert_eq!(leaders(cluster), [-1; 2]);
    [0, 1].map(|index| {
        let partition = cluster.partition(index);
        *partition.isr.iter().chain(partition.last_known_elr.iter().flatten()).next().unwrap()
    })
}

#[test]
fn a_clean_restart_under_new_ids_keeps_every_candidate() {
    for (setup, order) in cases() {
        let mut cluster = cluster(setup);
        stop(&mut cluster, 1);
        stop(&mut cluster, 2);
        for &(id, step) in &order {
            let before = [cluster.show(0), cluster.show(1)];
            run(&mut cluster, id, step, true);
            if !matches!(step, Unfence) {
                assert_eq!([cluster.show(0), cluster.show(1)], before, "{setup:?} {order:?}");
            }
        }
        for shown in [cluster.show(0), cluster.show(1)] {
            let is_clean = !shown.contains("-1") && !shown.contains("recovering");
            assert!(is_clean, "{shown} {setup:?} {order:?}");
        }
    }
}

#[test]
fn a_clean_restart_under_new_ids_survives_a_failover_at_any_step() {
    for (setup, steps) in SETUPS.iter().flat_map(|&it| (0..6).map(move |steps| (it, steps))) {
        let mut cluster = cluster(setup);
        stop(&mut cluster, 1);
        stop(&mut cluster, 2);
        let before = [cluster.show(0), cluster.show(1)];
        let request = reformatted(&mut cluster, 2, true);
        cluster.send(&request);
        (0..steps).for_each(|_| cluster.step());
        cluster.failover();
        assert_eq!(cluster.call(&request).error_code, 0);
        run(&mut cluster, 2, Assign, true);
        assert_eq!([cluster.show(0), cluster.show(1)], before, "{setup:?} {steps}");
        run(&mut cluster, 2, Unfence, true);
        assert_eq!(leaders(&cluster), [2; 2]);
        cluster.check_snapshot();
    }
}

#[test]
fn a_clean_restart_under_new_ids_keeps_a_last_known_leader_outside_the_elr() {
    let mut cluster = cluster((true, 1, 1));
    stop(&mut cluster, 1);
    stop(&mut cluster, 2);
    let mut request = cluster.registration(2);
    request.log_dirs.truncate(1);
    cluster.call(&request);
    assert_eq!(cluster.show(0), "leader -1 isr [] last [2]");
    start(&mut cluster, 2, true);
    assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
}

#[test]
fn a_clean_restart_under_new_ids_does_not_bring_back_a_lost_copy() {
    for (elr, fails_first) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut cluster = cluster((elr, 1, 2));
        stop(&mut cluster, 1);
        if fails_first {
            cluster.beat(2, |it| it.offline_log_dirs = vec![directory(2, 0)]);
        }
        stop(&mut cluster, 2);
        let mut request = reformatted(&mut cluster, 2, true);
        request.log_dirs.truncate(1);
        assert_eq!(cluster.call(&request).error_code, 0);
        run(&mut cluster, 2, Unfence, true);
        run(&mut cluster, 2, Assign, true);
        assert_eq!(cluster.show(0), "leader -1 isr []");
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_last_candidate_is_elected_once_every_replica_is_back_under_new_ids() {
    for (setup, order) in cases() {
        let mut cluster = cluster(setup);
        let last = cut_power(&mut cluster);
        let mut assigned = 0;
        for &(id, step) in &order {
            run(&mut cluster, id, step, false);
            assigned += usize::from(matches!(step, Assign));
            assert!(assigned == 2 || leaders(&cluster) == [-1; 2], "{setup:?} {order:?}");
        }
        assert_eq!(leaders(&cluster), last, "{setup:?} {order:?}");
    }
}

#[test]
fn repeated_restarts_under_new_ids_do_not_lose_the_last_candidate() {
    for setup in SETUPS {
        let mut cluster = cluster(setup);
        let last = cut_power(&mut cluster);
        for id in [2, 2, 1, 2, 1] {
            run(&mut cluster, id, Register, false);
            run(&mut cluster, id, Assign, false);
        }
        // The log has the candidate again, so the next leader elects it.
        cluster.failover();
        run(&mut cluster, 1, Unfence, false);
        run(&mut cluster, 2, Unfence, false);
        assert_eq!(leaders(&cluster), last, "{setup:?}");
    }
}

#[test]
fn a_replica_that_may_have_copied_from_a_leader_does_not_count_as_replaced() {
    for setup in SETUPS {
        let mut cluster = cluster(setup);
        // Once in an earlier outage, and once under a leader.
        stop(&mut cluster, 1);
        stop(&mut cluster, 2);
        start(&mut cluster, 1, false);
        start(&mut cluster, 2, true);
        stop(&mut cluster, 1);
        start(&mut cluster, 1, false);
        assert_eq!(cut_power(&mut cluster), [2; 2]);
        start(&mut cluster, 2, false);
        assert_eq!(leaders(&cluster), [-1; 2], "{setup:?}");
    }
}

#[test]
fn a_broker_that_keeps_one_of_its_directory_ids_does_not_count_as_replaced() {
    let mut cluster = cluster((true, 1, 2));
    assert_eq!(cut_power(&mut cluster), [2; 2]);
    let mut request = cluster.registration(1);
    request.log_dirs.remove(0);
    assert_eq!(cluster.call(&request).error_code, 0);
    run(&mut cluster, 1, Assign, false);
    start(&mut cluster, 2, false);
    assert_eq!(leaders(&cluster), [-1; 2]);
}

#[test]
fn a_clean_and_an_unclean_restart_under_new_ids_bring_the_partitions_back() {
    for (setup, order) in SETUPS.iter().flat_map(|&it| [(it, [1, 2]), (it, [2, 1])]) {
        let mut cluster = cluster(setup);
        stop(&mut cluster, 1);
        cut_power(&mut cluster);
        for id in order {
            start(&mut cluster, id, id == 1);
        }
        let is_eligible = setup.0 && setup.1 == 2;
        assert_eq!(leaders(&cluster), [if is_eligible { 1 } else { 2 }; 2], "{setup:?}");
    }
}

#[test]
fn after_a_failover_among_unclean_restarts_an_unclean_election_repairs_the_partition() {
    let mut cluster = cluster((true, 1, 1));
    assert_eq!(cut_power(&mut cluster), [2; 2]);
    start(&mut cluster, 2, false);
    cluster.failover();
    start(&mut cluster, 1, false);
    assert_eq!(cluster.show(1), "leader -1 isr []");
    cluster.call(&election(1, &[("t", &[1])]));
    assert_eq!(cluster.show(1), "leader 2 isr [2] recovering");
}

#[test]
fn merged_directories_are_reported_unless_the_broker_first_starts_with_both() {
    let setups = SETUPS.into_iter().filter(|setup| setup.2 == 2);
    for (setup, keeps_both) in setups.flat_map(|it| [(it, false), (it, true)]) {
        let mut cluster = cluster(setup);
        stop(&mut cluster, 1);
        stop(&mut cluster, 2);
        for id in [1, 2] {
            let mut request = cluster.registration(id);
            request.previous_broker_epoch = cluster.epoch(id);
            request.log_dirs = vec![directory(id, 1)];
            request.log_dirs.extend(keeps_both.then(|| directory(id, 0)));
            assert_eq!(cluster.call(&request).error_code, 0);
            assign(&mut cluster, id, directory(id, 1));
            assert!(health(&mut cluster).without_candidate.is_empty());
            run(&mut cluster, id, Unfence, true);
        }
        let (log, health) = (logs::take(), health(&mut cluster));
        let expected = if keeps_both { &[][..] } else { &["t-0", "t-1"] };
        assert_eq!([health.offline, health.without_candidate], [expected; 2], "{setup:?}");
        let warnings = log.matches("unclean election broker=2 partitions=2").count();
        assert_eq!(warnings, usize::from(!keeps_both), "{setup:?} {log}");
    }
}
