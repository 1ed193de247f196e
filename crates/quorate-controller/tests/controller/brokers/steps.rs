//! Operations that take many steps, with requests and failovers between the steps.

use std::time::Duration;

use quorate_core::message::code::*;
use quorate_driver::service::ServiceAction;
use quorate_wire::message::*;
use quorate_wire::metadata::MetadataRecord;

use super::cluster::*;

const COUNT: i32 = 12;
const LAST: i32 = COUNT - 1;

/// Equal partitions on brokers 1 to 3, of which a step visits one.
fn stepped(elr: bool, min_isr: usize, isr: &[i32]) -> Cluster {
    let mut cluster = Cluster::with(33, elr, single_steps);
    cluster.create(min_isr, (0..COUNT).map(|_| partition(&[1, 2, 3], isr)).collect());
    cluster
}

#[track_caller]
fn assert_all(cluster: &Cluster, expected: &str) {
    for index in 0..COUNT {
        assert_eq!(cluster.show(index), expected, "partition {index}");
    }
}

fn fail_over_after(cluster: &mut Cluster, steps: i32) {
    for _ in 0..steps {
        cluster.step();
    }
    cluster.commit();
    cluster.failover();
}

#[test]
fn a_broker_joins_no_isr_from_the_first_step_of_its_fencing() {
    let mut cluster = stepped(true, 1, &[1, 2]);
    cluster.begin(1, |it| it.want_fence = true);
    let request = cluster.alteration(0, &[2, 1]);
    let rejoin = cluster.send(&request);
    let topic = CreatableTopic {
        name: "new".into(),
        num_partitions: 1,
        replication_factor: 4,
        ..Default::default()
    };
    cluster.send(&CreateTopicsRequest { topics: vec![topic], ..Default::default() });
    cluster.begin(1, |_| {});
    cluster.step();
    cluster.commit();
    assert!(!cluster.is_fenced(1));
    assert_eq!(
        cluster.response(&rejoin).unwrap().topics[0].partitions[0].error_code,
        INELIGIBLE_REPLICA
    );
    let created = cluster.latest().topic_by_name("new").unwrap().id();
    assert!(!cluster.latest().topic_partitions(created).next().unwrap().isr().contains(&1));

    cluster.settle();
    assert_all(&cluster, "leader 2 isr [2]");
    let last = cluster.take_records().pop();
    assert!(matches!(last, Some(MetadataRecord::BrokerRegistrationChange(it)) if it.fenced == 1));
}

#[test]
fn a_topic_can_be_deleted_during_a_fencing() {
    let mut cluster = stepped(true, 1, &[1, 2]);
    cluster.begin(1, |it| it.want_fence = true);
    let topic_names = vec!["t".into()];
    let request = DeleteTopicsRequest { topic_names, timeout_ms: 1000, ..Default::default() };
    assert_eq!(cluster.call_at(5, &request).responses[0].error_code, 0);
    assert!(cluster.is_fenced(1));
}

#[test]
fn the_broker_whose_fencing_starts_last_stays_electable() {
    for (elr, expected) in
        [(false, "leader -1 isr [1]"), (true, "leader -1 isr [] elr [1] last [1]")]
    {
        let mut cluster = stepped(elr, 1, &[1, 2]);
        cluster.begin(2, |it| it.want_fence = true);
        cluster.fence(1);
        assert_all(&cluster, expected);
    }
}

#[test]
fn brokers_that_expire_together_do_not_take_over_from_each_other() {
    let mut cluster = stepped(true, 2, &[1, 2, 3]);
    cluster.pass(9, &[3]);
    assert_all(&cluster, "leader 3 isr [3] elr [2]");
    assert_eq!(cluster.partition(LAST).leader_epoch, 6);
}

#[test]
fn an_unclean_restart_during_a_fencing_leaves_no_elr_entry() {
    for steps in 0..=COUNT {
        let mut cluster = stepped(true, 2, &[2, 1]);
        cluster.pass(8, &[2]);
        cluster.jump(Duration::from_secs(1));
        for _ in 0..steps {
            cluster.step();
        }
        let (restart, shrink) = (cluster.registration(1), cluster.alteration(LAST, &[2]));
        cluster.send(&restart);
        cluster.call(&shrink);
        assert!(!cluster.beat(1, |_| {}).is_fenced);
        cluster.fence(2);
        assert_all(&cluster, "leader -1 isr [] elr [2] last [2]");
    }
}

#[test]
fn a_pending_registration_accepts_only_its_own_resend() {
    let mut cluster = stepped(true, 2, &[2, 1]);
    cluster.pass(9, &[2]);
    let (request, rival) = (cluster.registration(1), cluster.registration(1));
    let first = cluster.send(&request);
    cluster.step();
    let delayed = cluster.heartbeat(1, |_| {});
    let (delayed, rival) = (cluster.send(&delayed), cluster.send(&rival));
    assert_eq!(cluster.call(&request).broker_epoch, cluster.epoch(1));
    assert_eq!(cluster.response(&first).unwrap().error_code, REQUEST_TIMED_OUT);
    assert_eq!(cluster.response(&delayed).unwrap().error_code, STALE_BROKER_EPOCH);
    assert_eq!(cluster.response(&rival).unwrap().error_code, DUPLICATE_BROKER_REGISTRATION);
    assert_all(&cluster, "leader 2 isr [2]");
}

#[test]
fn an_unfencing_during_an_election_pass_reaches_the_partitions_already_visited() {
    let mut cluster = stepped(true, 1, &[1]);
    cluster.pass(9, &[]);
    cluster.begin(2, |_| {});
    cluster.beat(1, |_| {});
    assert_all(&cluster, "leader 1 isr [1]");
}

#[test]
fn the_next_leader_finishes_or_repairs_a_fencing() {
    for steps in 0..COUNT {
        for (live, expected) in [(1, "leader 1 isr [1]"), (2, "leader -1 isr [] elr [1] last [1]")]
        {
            let mut cluster = stepped(true, 1, &[1]);
            cluster.begin(1, |it| it.want_fence = true);
            fail_over_after(&mut cluster, steps);
            cluster.pass(9, &[live]);
            assert_all(&cluster, expected);
        }
    }
}

#[test]
fn the_next_leader_finishes_a_shutdown_a_restart_and_an_unfencing() {
    for steps in 0..COUNT + 4 {
        let mut cluster = stepped(true, 2, &[1, 2]);
        cluster.begin(1, |it| it.want_shut_down = true);
        fail_over_after(&mut cluster, steps);
        assert_all(&cluster, "leader 2 isr [2] elr [1]");

        cluster.pass(9, &[]);
        let restart = cluster.registration(1);
        cluster.send(&restart);
        fail_over_after(&mut cluster, steps);
        cluster.call(&restart);
        assert!(!cluster.beat(1, |_| {}).is_fenced);
        assert_all(&cluster, "leader -1 isr [] elr [2] last [2]");

        cluster.begin(2, |_| {});
        fail_over_after(&mut cluster, steps);
        assert_all(&cluster, "leader 2 isr [2]");
    }
}

#[test]
fn the_next_leader_finishes_a_directory_failure() {
    let report = |it: &mut BrokerHeartbeatRequest| it.offline_log_dirs = vec![directory(1, 0)];
    for steps in 0..COUNT {
        let mut cluster = stepped(true, 1, &[1, 2]);
        cluster.begin(1, report);
        fail_over_after(&mut cluster, steps);
        assert!(!cluster.beat(1, report).is_fenced);
        assert_all(&cluster, "leader 2 isr [2]");
    }
}

#[test]
fn a_step_tells_apart_brokers_whose_ids_have_equal_low_bits() {
    let mut cluster = Cluster::new();
    for id in [33, 65] {
        cluster.start(id, false);
    }
    cluster.create(1, (0..COUNT).map(|_| partition(&[33, 1, 65], &[33, 1, 65])).collect());
    assert!(cluster.beat(33, |it| it.want_fence = true).is_fenced);
    assert_all(&cluster, "leader 1 isr [1, 65]");
}

#[test]
fn a_pass_counts_as_unfinished_work_from_its_first_record_until_its_last_is_committed() {
    let take_reports = |cluster: &mut Cluster| {
        let reports = cluster.actions.drain(..).filter_map(|action| match action {
            ServiceAction::WorkStarted { .. } => Some("started"),
            ServiceAction::WorkFinished => Some("finished"),
            _ => None,
        });
        reports.collect::<Vec<_>>()
    };
    let mut cluster = stepped(true, 1, &[1]);
    let heartbeats: [fn(&mut BrokerHeartbeatRequest); 3] =
        [|it| it.want_fence = true, |_| {}, |it| it.want_shut_down = true];
    for heartbeat in heartbeats {
        take_reports(&mut cluster);
        cluster.begin(1, heartbeat);
        assert_eq!(take_reports(&mut cluster), ["started"]);
        cluster.run();
        cluster.commit_first(LAST.try_into().unwrap());
        assert_eq!(take_reports(&mut cluster), [""; 0]);
        cluster.settle();
        assert_eq!(take_reports(&mut cluster), ["finished"]);
    }
    // A change that is complete in one step delays nothing.
    cluster.fence(4);
    assert_eq!(take_reports(&mut cluster), [""; 0]);
}
