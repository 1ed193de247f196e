//! No election, plan or forecast ignores a broker's condition or a broken link.

use std::time::Duration;

use quorate_maintenance::plans::{LastPlan, Outcome, State};
use quorate_maintenance::stopping::decision::{Decision, Evidence, Question, examine};
use quorate_wire::message::UnregisterBrokerRequest;

use super::cluster::*;
use super::disks::healing_after;
use super::impaired::{NONE, findings, stall};
use super::moves::plan;
use crate::admin::configs::edits;
use crate::describe_brokers::{health, view};

fn cluster(min_isr: usize, replicas: &[&[i32]]) -> Cluster {
    let mut cluster = Cluster::with(33, true, |config| {
        config.max_idle_interval = Duration::from_secs(1);
    });
    cluster.create(min_isr, replicas.iter().map(|ids| partition(ids, ids)).collect());
    cluster.pass(46, &ALL);
    cluster
}

fn set_demoted(cluster: &mut Cluster, id: i32, is_demoted: bool) {
    cluster.set(&edits(4, &id.to_string(), &[&format!("quorate.demoted={is_demoted}")]));
}

/// Returns the decision of `can-stop --accept-unavoidable`, and checks that the list agrees.
fn can_stop(cluster: &mut Cluster, id: i32, accepts_lost: &[i32]) -> Decision {
    let view = view(cluster);
    let question = Question {
        ids: &[id],
        waits: false,
        accepts_unavoidable: true,
        accepts_lost,
        min_isr: None,
    };
    let evidence =
        Evidence { metadata: cluster.latest(), view: Some(&view), silent: &[], quorum: None };
    let examination = examine(&question, evidence);
    let impact = &examination.impact;
    let listed = view.brokers.iter().find(|broker| broker.broker_id == id).unwrap();
    assert_eq!(
        listed.critical.as_ref().unwrap().count.unsigned_abs(),
        u32::try_from(impact.blocking.count + impact.unavoidable.count + impact.lost.count)
            .unwrap(),
        "{examination:?}"
    );
    examination.decision
}

#[test]
fn two_brokers_with_a_broken_link_count_as_one_copy() {
    for order in [[2, 1, 3], [2, 3, 1]] {
        let cluster = &mut cluster(2, &[&[1, 3], &order, &[2, 4, 3]]);
        assert_eq!(can_stop(cluster, 2, &[]), Decision::CanStop);
        cluster.alter(0, &[1]);
        assert_eq!(can_stop(cluster, 2, &[]), Decision::AfterReplicas(1));
        cluster.failover();
        cluster.pass(2, &ALL);
        assert_eq!(can_stop(cluster, 2, &[]), Decision::AfterReplicas(1));
        assert_eq!(can_stop(cluster, 4, &[]), Decision::CanStop);
        cluster.alter(0, &[1, 3]);
        assert_eq!(can_stop(cluster, 2, &[]), Decision::CanStop, "a short drop is forgotten");
    }
}

/// Breaks the link from 1 to 3 for a minute, and then hides that with a demotion.
fn with_hidden_link() -> Cluster {
    let mut cluster = cluster(2, &[&[1, 2, 3], &[2, 1, 3]]);
    cluster.alter(0, &[1, 2]);
    cluster.pass(60, &ALL);
    set_demoted(&mut cluster, 1, true);
    set_demoted(&mut cluster, 3, true);
    cluster.alter(0, &[1, 2, 3]);
    cluster.pass(400, &ALL);
    assert_eq!(cluster.show(0), "leader 2 isr [1, 2, 3]");
    assert_eq!(can_stop(&mut cluster, 2, &[]), Decision::AfterReplicas(2));
    cluster
}

#[test]
fn a_broken_link_is_remembered_until_it_has_worked() {
    let cluster = &mut with_hidden_link();
    cluster.failover();
    cluster.pass(2, &ALL);
    assert_eq!(can_stop(cluster, 2, &[]), Decision::AfterReplicas(2));
    let information = health(cluster).information.join("\n");
    assert!(information.contains("broker 3 could not follow broker 1"), "{information}");
    set_demoted(cluster, 1, false);
    cluster.pass(40, &ALL);
    assert_eq!(cluster.partition(0).leader, 1);
    assert_eq!(can_stop(cluster, 2, &[]), Decision::AfterReplicas(2));
    cluster.pass(10, &ALL);
    assert_eq!(can_stop(cluster, 2, &[]), Decision::CanStop);
    assert_eq!(cluster.latest().config(4, "", "quorate.broken.links"), None);
}

#[test]
fn an_idle_partition_does_not_show_that_a_link_works() {
    let cluster = &mut cluster(2, &[&[1, 2, 3], &[1, 3]]);
    set_demoted(cluster, 3, true);
    cluster.alter(0, &[1, 2]);
    cluster.pass(60, &ALL);
    set_demoted(cluster, 1, true);
    cluster.alter(0, &[1, 2, 3]);
    cluster.pass(400, &ALL);
    assert_eq!(cluster.show(1), "leader 1 isr [1, 3]");
    assert_ne!(can_stop(cluster, 2, &[]), Decision::CanStop);
}

#[test]
fn elections_avoid_a_link_that_has_long_been_broken() {
    let cluster = &mut cluster(2, &[&[3, 1], &[2, 3, 1], &[1, 3]]);
    cluster.alter(0, &[3]);
    cluster.pass(40, &ALL);
    set_demoted(cluster, 1, true);
    assert_eq!(view(cluster).brokers[0].kept[0].reason, "broker 1 has not kept up with broker 3");
    cluster.fence(2);
    assert_eq!([1, 2].map(|index| cluster.partition(index).leader), [1, 1]);
    cluster.alter(0, &[3, 1]);
    cluster.pass(2, &[1, 3, 4]);
    assert_eq!([1, 2].map(|index| cluster.partition(index).leader), [3, 3]);
}

#[test]
fn a_link_that_nobody_tries_is_forgotten_after_an_hour() {
    let cluster = &mut with_hidden_link();
    cluster.pass(3210, &ALL);
    assert_eq!(can_stop(cluster, 2, &[]), Decision::CanStop);
}

#[test]
fn a_follower_that_stays_out_after_a_restart_is_in_doubt_until_that_leader_adds_it() {
    for is_demoted in [false, true] {
        let cluster = &mut cluster(2, &[&[1, 2, 3], &[2, 1, 3]]);
        cluster.fence(3);
        cluster.pass(2, &[1, 2, 4]);
        cluster.pass(2, &ALL);
        cluster.alter(1, &[2, 1, 3]);
        cluster.pass(100, &ALL);
        set_demoted(cluster, 1, is_demoted);
        cluster.alter(0, &[1, 2, 3]);
        cluster.pass(1, &ALL);
        assert_eq!(can_stop(cluster, 2, &[]) == Decision::CanStop, !is_demoted);
    }
}

#[test]
fn a_long_catch_up_after_a_restart_holds_no_demotion_back() {
    let cluster = &mut cluster(2, &[&[1, 2, 3], &[2, 1, 3], &[1, 2, 3], &[2, 1, 3]]);
    cluster.fence(3);
    cluster.pass(2, &[1, 2, 4]);
    cluster.pass(2, &ALL);
    cluster.alter(0, &[1, 2, 3]);
    cluster.alter(1, &[2, 1, 3]);
    cluster.pass(100, &ALL);
    set_demoted(cluster, 1, true);
    assert_eq!(cluster.partition(0).leader, 2);
}

#[test]
fn a_plan_neither_elects_a_stalled_broker_nor_moves_its_partitions() {
    let cluster = &mut cluster(2, &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]]);
    let pass = stall(cluster, &[3]);
    pass(cluster, 35);
    // A drain, a new preferred leader that is stalled, and one that it would have to follow.
    cluster.store(&[&[3, 2, 4], &[3, 1, 2], &[2, 1, 3]], &[1, 2, 4]);
    pass(cluster, 60);
    assert_eq!([0, 1, 2].map(|index| cluster.partition(index).leader), [1, 1, 1]);
    let wait = cluster.status().waits.remove(0);
    assert_eq!(
        (&*wait.reason, &*wait.example),
        ("impaired", "t-0 waits for broker 3, which is stalled")
    );
    cluster.pass(3, &ALL);
    assert_eq!(cluster.moving(), [0]);
}

#[test]
fn the_end_of_a_move_elects_no_broker_that_has_stalled_meanwhile() {
    let cluster = &mut cluster(2, &[&[1, 2, 3]]);
    cluster.store(&[&[3, 2, 4]], &ALL);
    assert_eq!(cluster.moving(), [0]);
    let pass = stall(cluster, &[3]);
    pass(cluster, 35);
    cluster.alter(0, &[1, 2, 3, 4]);
    pass(cluster, 60);
    assert_eq!((cluster.partition(0).leader, cluster.has_plan()), (2, false));
}

#[test]
fn a_move_waits_while_it_would_make_a_broker_use_a_broken_link() {
    let cluster = &mut cluster(2, &[&[2, 1, 3], &[1, 3]]);
    cluster.alter(1, &[1]);
    cluster.pass(2, &ALL);
    cluster.store(&[&[1, 3, 4]], &ALL);
    assert_eq!(
        cluster.status().waits[0].example,
        "t-0 waits for broker 3 to keep up with broker 1"
    );
    cluster.alter(1, &[1, 3]);
    cluster.pass(2, &ALL);
    assert_eq!(cluster.moving(), [0]);
}

#[test]
fn neither_a_plan_nor_the_rebalance_leads_to_a_link_that_is_failing() {
    let cluster = &mut cluster(2, &[&[4, 1], &[3, 1, 2], &[4, 1, 3], &[3, 1]]);
    cluster.alter(3, &[3]);
    cluster.pass(40, &ALL);
    // A new preferred leader, a lower factor that leaves an idle follower, and a new order.
    cluster.store(&[&[3, 4, 1], &[3, 1], &[3, 1, 4]], &ALL);
    assert_eq!((cluster.moving().len(), cluster.status().waits[0].count), (0, 3));
    cluster.set_state(State::Cancelled, &ALL);

    cluster.call(&crate::fixtures::reassignment("t", &[(2, Some(&[3, 1, 4]))]));
    cluster.pass(310, &ALL);
    assert_eq!(cluster.partition(2).leader, 4);
    cluster.alter(3, &[3, 1]);
    cluster.pass(310, &ALL);
    assert_eq!(cluster.partition(2).leader, 3);
}

#[test]
fn a_demoted_broker_keeps_what_only_a_stalled_one_could_take() {
    let cluster = &mut cluster(1, &[&[1, 3], &[2, 3, 1]]);
    let pass = stall(cluster, &[3]);
    pass(cluster, 5);
    set_demoted(cluster, 1, true);
    assert_eq!(view(cluster).brokers[0].movable_leaderships, 1, "the stall is not certain yet");
    pass(cluster, 30);
    let own = view(cluster).brokers.remove(0);
    assert_eq!((own.leaderships, own.movable_leaderships), (1, 0));
    assert_eq!(own.kept[0].reason, "broker 3 is stalled");

    cluster.failover();
    pass(cluster, 35);
    assert_eq!(can_stop(cluster, 2, &[]), Decision::AfterReplicas(1), "writes would wait for 3");
    cluster.fence(2);
    assert_eq!([0, 1].map(|index| cluster.partition(index).leader), [1, 1]);
    cluster.pass(2, &[1, 3, 4]);
    assert_eq!([0, 1].map(|index| cluster.partition(index).leader), [3, 3]);
}

#[test]
fn a_silent_leader_is_not_taken_for_a_dead_one_that_will_be_replaced() {
    let cluster = &mut cluster(2, &[&[3, 1, 2, 4]]);
    let view = view(cluster);
    let question = Question {
        ids: &[2],
        waits: false,
        accepts_unavoidable: true,
        accepts_lost: &[],
        min_isr: None,
    };
    for view in [Some(&view), None] {
        let evidence = Evidence { metadata: cluster.latest(), view, silent: &[3], quorum: None };
        assert_eq!(examine(&question, evidence).decision, Decision::AfterReplicas(1));
    }
}

#[test]
fn a_lost_copy_needs_a_consent_that_names_its_broker() {
    let cluster = &mut cluster(2, &[&[1, 2, 3], &[2]]);
    assert_eq!(can_stop(cluster, 2, &[]), Decision::CanStop);
    cluster.beat(3, |request| request.offline_log_dirs = vec![directory(3, 0)]);
    assert_eq!(can_stop(cluster, 2, &[]), Decision::Never);
    assert_eq!(can_stop(cluster, 2, &[1]), Decision::Never);
    assert_eq!(can_stop(cluster, 2, &[3]), Decision::CanStop);
    assert_eq!(can_stop(cluster, 3, &[]), Decision::CanStop);
}

#[test]
fn the_outcome_of_a_plan_stays_until_the_next_one() {
    let cluster = &mut cluster(2, &[&[1, 2, 3], &[1, 2, 3]]);
    cluster.fence(4);
    cluster.store(&[&[1, 2, 4], &[2, 1, 3]], &[1, 2, 3]);
    cluster.call(&UnregisterBrokerRequest { broker_id: 4, ..Default::default() });
    cluster.pass(5, &[1, 2, 3]);
    cluster.failover();
    let outcome = LastPlan::read(cluster.latest()).unwrap().outcome;
    assert_eq!(outcome, Outcome { total: 2, done: 1, deleted: 0, running: 0 });
    cluster.set(&plan(cluster.latest(), &[&[3, 2, 1]], |_| {}));
    assert_eq!(LastPlan::read(cluster.latest()), None);
    cluster.set_state(State::Cancelled, &[1, 2, 3]);
    assert_eq!(LastPlan::read(cluster.latest()).unwrap().outcome.total, 1);
}

#[test]
fn healing_keeps_the_outcome_of_the_plan_that_it_has_cancelled() {
    let cluster = &mut healing_after("10000", |_| {});
    cluster.create(1, vec![partition(&[1, 2], &[1, 2]), partition(&[1, 3], &[1, 3])]);
    cluster.store(&[&[1, 4]], &ALL);
    cluster.pass(40, &[1, 2, 4]);
    let receiver = cluster.partition(1).adding_replicas[0];
    cluster.alter(1, &[1, receiver]);
    cluster.pass(60, &[1, 2, 4]);
    let last = LastPlan::read(cluster.latest()).unwrap();
    assert_eq!(
        (cluster.has_plan(), last.kind.name(), last.outcome.unfinished()),
        (false, "test", 1)
    );
}

#[test]
fn a_dead_broker_stays_a_finding_after_healing_until_it_returns_or_is_unregistered() {
    for returns in [false, true] {
        let cluster = &mut healing_after("10000", |_| {});
        cluster.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3])]);
        cluster.pass(30, &[1, 2, 4]);
        cluster.alter(0, &[1, 2, 4]);
        cluster.pass(60, &[1, 2, 4]);
        cluster.failover();
        cluster.pass(2, &[1, 2, 4]);
        assert_eq!(findings(cluster), ["healed-broker 3"]);
        if returns {
            cluster.start(3, false);
            cluster.pass(2, &ALL);
            cluster.pass(20, &[1, 2, 4]);
        } else {
            cluster.call(&UnregisterBrokerRequest { broker_id: 3, ..Default::default() });
        }
        assert_eq!(findings(cluster), NONE);
    }
}
