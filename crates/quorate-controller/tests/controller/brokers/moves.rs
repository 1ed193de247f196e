//! Stored plans and healing.

use std::time::Duration;

use quorate_balance::{Layout, Move, Plan};
use quorate_maintenance::plans::{Kind, RATE, State, StoredPlan, THROTTLED, config_record, layout};
use quorate_metadata::{Metadata, PartitionSet};
use quorate_wire::message::*;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

use super::cluster::*;
use super::disks::healing_after;
use crate::admin::configs::edits;
use crate::fixtures::{creation, topic};

/// Returns the request for a plan that gives the first partitions these replicas.
pub(crate) fn plan(
    metadata: &Metadata,
    targets: &[&[i32]],
    adjust: impl Fn(&mut Layout),
) -> IncrementalAlterConfigsRequest {
    let mut layout = layout(metadata, &[]);
    adjust(&mut layout);
    let moves = targets.iter().enumerate().map(|(index, it)| Move { index, replicas: it.to_vec() });
    let plan = Plan { moves: moves.collect(), unavailable: Vec::new() };
    request(
        &StoredPlan::new(metadata, &layout, &plan, Kind::from_name("test"), 1)
            .store(metadata, 4096, 0),
    )
}

pub(crate) fn request(records: &[ConfigRecord]) -> IncrementalAlterConfigsRequest {
    let lines = Vec::from_iter(records.iter().map(|record| match &record.value {
        Some(value) => format!("{}={value}", record.name),
        None => format!("{}!", record.name),
    }));
    edits(4, "", &Vec::from_iter(lines.iter().map(String::as_str)))
}

impl Cluster {
    #[track_caller]
    pub(super) fn set(&mut self, request: &IncrementalAlterConfigsRequest) {
        let response = self.call(request).responses.remove(0);
        assert_eq!(response.error_code, 0, "{response:?}");
    }

    pub(super) fn store(&mut self, targets: &[&[i32]], live: &[i32]) {
        self.set(&plan(self.latest(), targets, |_| {}));
        self.pass(1, live);
    }

    pub(super) fn set_state(&mut self, state: State, live: &[i32]) {
        self.set(&request(&[state.record()]));
        self.pass(1, live);
    }

    pub(super) fn moving(&self) -> Vec<i32> {
        self.latest()
            .partitions_in(PartitionSet::Reassigning, None)
            .map(|it| it.id().index)
            .collect()
    }

    pub(super) fn status(&mut self) -> DescribedPlan {
        crate::describe_brokers::health(self).moves.unwrap()
    }

    fn throttled(&self) -> &str {
        self.latest().config(2, "t", THROTTLED).unwrap_or_default()
    }

    /// Returns the configs, apart from those that outlast a plan.
    fn all_configs(&self) -> String {
        let all = self.latest().configs(4, "").chain(self.latest().configs(2, "t"));
        let lasting = ["quorate.last.plan", "quorate.heal.healed"];
        format!("{:?}", Vec::from_iter(all.filter(|(key, _)| !lasting.contains(key))))
    }

    pub(super) fn has_plan(&self) -> bool {
        StoredPlan::read(self.latest()).is_some()
    }
}

fn with_partitions(count: usize) -> Cluster {
    let mut cluster = Cluster::with(33, true, single_steps);
    cluster.create(2, vec![partition(&[1, 2, 3], &[1, 2, 3]); count]);
    cluster
}

#[test]
fn a_plan_runs_a_few_throttled_moves_at_a_time_and_leaves_the_configs_as_they_were() {
    let mut c = with_partitions(6);
    c.set(&edits(4, "", &[&format!("{RATE}=777")]));
    c.set(&edits(2, "t", &[&format!("{THROTTLED}=0:4, 9:9")]));
    let before = c.all_configs();
    c.store(&[&[4, 1, 2][..]; 6], &ALL);
    assert_eq!((c.moving().len(), c.throttled()), (5, "0:4, 9:9,1:4,2:4,3:4,4:4"));
    c.failover();
    c.pass(1, &ALL);
    assert_eq!(c.moving().len(), 5);
    for index in 0..6 {
        assert_eq!(c.alter(index, &[1, 2, 3, 4]).error_code, 0);
        c.pass(1, &ALL);
    }
    assert_eq!(c.show(5), "leader 1 isr [1, 2, 4]", "a new leader waits before elections");
    c.pass(45, &ALL);
    assert_eq!((c.show(5).as_str(), c.all_configs()), ("leader 4 isr [1, 2, 4]", before));
}

#[test]
fn erased_throttles_return_and_an_erased_plan_is_cancelled() {
    let mut c = with_partitions(2);
    let before = c.all_configs();
    c.store(&[&[4, 2, 3][..]; 2], &ALL);
    c.set(&edits(2, "t", &[&format!("{THROTTLED}!")]));
    c.set(&edits(4, "", &[&format!("{RATE}=9000")]));
    c.set(&edits(4, "", &[&format!("{RATE}!")]));
    assert_eq!((c.throttled(), StoredPlan::rate(c.latest())), ("0:4,1:4", Some(9000)));
    c.set(&edits(4, "", &["quorate.moves.plan.000!"]));
    c.failover();
    c.pass(1, &ALL);
    assert_eq!((c.partition(1).replicas, c.all_configs()), (vec![1, 2, 3], before));
}

#[test]
fn a_cancellation_keeps_a_new_replica_that_stands_in_for_an_old_one() {
    let mut c = Cluster::new();
    c.create(1, vec![partition(&[1, 2], &[1, 2])]);
    c.store(&[&[3, 4]], &ALL);
    c.alter(0, &[1, 3]);
    c.set_state(State::Cancelled, &ALL);
    assert_eq!((c.show(0).as_str(), c.has_plan()), ("leader 1 isr [1, 3]", true));
    c.alter(0, &[1, 2, 3]);
    c.pass(1, &ALL);
    assert_eq!((c.partition(0).replicas, c.has_plan()), (vec![1, 2], false));
}

#[test]
fn a_clients_cancellation_and_the_expiry_pause_the_plan() {
    let mut c = with_partitions(1);
    c.store(&[&[4, 2, 3]], &ALL);
    let partitions = vec![ReassignablePartition { replicas: None, ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    c.call(&AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    c.failover();
    c.pass(2, &ALL);
    assert_eq!(
        (State::read(c.latest()), c.moving(), c.throttled()),
        (State::Interrupted, vec![], "")
    );
    c.set_state(State::Running { until_ms: 0 }, &ALL);
    assert!(c.moving().is_empty());
    c.set_state(State::running(0), &ALL);
    assert_eq!(c.moving(), [0]);
}

#[test]
fn repairs_go_first_and_waiting_moves_block_no_others() {
    let mut c = Cluster::new();
    let mut partitions = vec![partition(&[1, 2], &[1, 2]); 9];
    (partitions[1].isr, partitions[8].isr) = (vec![1], vec![1]);
    c.create(1, partitions);
    c.fence(4);
    let mut targets = [&[1, 3][..]; 9];
    (targets[0], targets[1]) = (&[1, 4], &[3, 2]);
    c.store(&targets, &[1, 2, 3]);
    assert_eq!(c.moving(), [2, 3, 4, 5, 8]);
}

#[test]
fn an_admitted_move_waits_if_an_offline_one_resumes_before_it_starts() {
    let mut c = Cluster::with(33, true, single_steps);
    let mut partitions = vec![partition(&[1], &[1]); 6];
    partitions[0] = partition(&[2], &[2]);
    c.create(1, partitions);
    c.store(&[&[4][..]; 6], &ALL);
    c.fence(2);
    let is_admitted = (0..20).any(|_| {
        c.advance(Duration::from_millis(50));
        c.throttled().contains("5:4")
    });
    assert!(is_admitted);
    c.pass(1, &ALL);
    assert_eq!((c.partition(0).leader, c.moving()), (2, vec![0, 1, 2, 3, 4]));
    assert_eq!(c.throttled(), "0:4,1:4,2:4,3:4,4:4");
    c.alter(1, &[1, 4]);
    c.pass(1, &ALL);
    assert_eq!(c.moving(), [0, 2, 3, 4, 5]);
}

/// The second move needs the space that the first one frees.
fn with_full_disks() -> Cluster {
    let mut c = Cluster::new();
    c.create(1, vec![partition(&[2], &[2]), partition(&[1], &[1])]);
    c.set(&plan(c.latest(), &[&[3], &[2]], |layout| {
        layout.brokers.iter_mut().for_each(|it| it.capacity = Some(1000));
        layout.partitions.iter_mut().for_each(|it| it.size = 500);
    }));
    c.pass(1, &ALL);
    c
}

#[test]
fn a_plan_ends_if_a_receiver_is_unregistered_and_space_is_never_freed() {
    let mut c = with_full_disks();
    c.call(&UnregisterBrokerRequest { broker_id: 3, ..Default::default() });
    c.pass(2, &[1, 2, 4]);
    assert_eq!((c.moving(), c.throttled(), c.has_plan()), (vec![], "", false));
}

#[test]
fn without_elr_a_leader_stays_until_the_new_replica_of_a_degraded_partition_has_caught_up() {
    let mut c = Cluster::with(21, false, |_| {});
    c.create(1, vec![partition(&[1, 2], &[1, 2])]);
    c.store(&[&[3, 2]], &ALL);
    c.alter(0, &[1]);
    c.alter(0, &[1, 3]);
    c.failover();
    c.pass(40, &ALL);
    assert_eq!(c.partition(0).leader, 1);
    c.pass(10, &ALL);
    assert_eq!(c.partition(0).replicas, [3, 2]);
}

#[test]
fn an_offline_partition_of_a_plan_does_not_prevent_healing() {
    let mut c = healing();
    c.store(&[&[1, 2], &[3, 4], &[2, 3]], &ALL);
    c.pass(80, &[1, 3, 4]);
    assert_eq!(c.moving(), [0]);
}

#[test]
fn a_move_waits_until_the_space_that_it_needs_is_freed() {
    let mut c = with_full_disks();
    c.alter(0, &[2, 3]);
    c.pass(60, &ALL);
    assert!(c.moving().is_empty());
    c.pass(15, &ALL);
    assert_eq!(c.moving(), [1]);
}

#[test]
fn a_move_that_would_block_writes_is_skipped() {
    let mut c = Cluster::new();
    c.create(2, vec![partition(&[1], &[1])]);
    c.store(&[&[2]], &ALL);
    assert_eq!((c.partition(0).replicas, c.has_plan()), (vec![1], false));
}

#[test]
fn a_damaged_plan_is_refused_or_if_inherited_waits_for_its_cancellation() {
    let mut c = with_partitions(1);
    let (before, valid) = (c.all_configs(), plan(c.latest(), &[&[4, 2, 3]], |_| {}));
    let text = valid.resources[0].configs[0].value.clone().unwrap();
    for at in 0..text.len() {
        for damaged in [text[..at].to_owned(), format!("{}é{}", &text[..at], &text[at + 1..])] {
            let records = [
                config_record(4, "", "quorate.moves.plan.000", Some(damaged)),
                State::running(0).record(),
            ];
            assert_eq!(c.call(&request(&records)).responses[0].error_code, 40);
            c.inherit(&records.map(MetadataRecord::Config));
            c.pass(1, &ALL);
            assert!(c.has_plan() && c.moving().is_empty());
            assert_eq!(c.call(&valid).responses[0].error_code, 40, "a second plan");
            c.set_state(State::Cancelled, &ALL);
            assert_eq!(c.all_configs(), before);
        }
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_plan_spans_chunks_and_is_cut_at_its_limit() {
    let mut c = with_partitions(1);
    let grow = |layout: &mut Layout| {
        layout.partitions = vec![layout.partitions[0].clone(); 50_001];
        (0..).zip(&mut layout.partitions).for_each(|(index, it)| it.partition = index);
    };
    let request = plan(c.latest(), &vec![&[4, 2, 3][..]; 50_001], grow);
    c.send(&request);
    c.step();
    let stored = StoredPlan::read(c.latest()).unwrap();
    assert_eq!((stored.moves.len(), stored.damage), (50_000, None));
}

#[test]
fn a_draining_broker_gets_no_new_partitions() {
    let mut c = Cluster::new();
    c.set(&edits(4, "2", &["quorate.draining=true"]));
    for name in ["before", "after"] {
        assert_eq!(c.call(&creation([topic(name, 8, 3)])).topics[0].error_code, 0);
        c.failover();
    }
    assert!(c.latest().partitions(None).all(|it| !it.replicas().contains(&2)));
    c.set(&edits(4, "2", &["quorate.draining!"]));
    assert_eq!(c.call(&creation([topic("all", 1, 4)])).topics[0].error_code, 0);
}

fn healing() -> Cluster {
    let mut c = healing_after("60000", |_| {});
    c.create(
        1,
        vec![partition(&[1, 2], &[1, 2]), partition(&[3, 4], &[3, 4]), partition(&[2], &[2])],
    );
    c
}

#[test]
fn healing_counts_from_the_failover_and_replaces_a_plan_that_waits_for_the_dead_broker() {
    let (mut c, live) = (healing(), [1, 3, 4]);
    let before = c.all_configs();
    c.pass(60, &live);
    c.failover();
    c.pass(55, &live);
    assert!(!c.has_plan());
    c.store(&[&[1, 2], &[3, 2]], &live);
    c.pass(15, &live);
    assert_eq!(c.moving(), [0]);
    let new = c.partition(0).adding_replicas[0];
    c.alter(0, &[1, new]);
    c.pass(2, &live);
    assert!(c.status().notes[0].contains("healing has cancelled plan 0000000000000001 (test)"));
    c.set(&edits(4, "", &["quorate.heal.displaced!"]));
    assert_eq!(
        (c.partition(0).isr, c.partition(2).replicas, c.all_configs()),
        (vec![1, new], vec![2], before)
    );
}

#[test]
fn restarts_power_cycles_demotions_and_lost_racks_heal_nothing() {
    let mut c = healing();
    for id in [2, 2, 3] {
        c.pass(60, &Vec::from_iter(ALL.into_iter().filter(|it| *it != id)));
        c.start(id, true);
    }
    // The brokers return slowly, but the last one within the time.
    c.pass(200, &[]);
    for (running, seconds) in [(1, 200), (2, 200), (3, 50), (4, 1)] {
        c.start(ALL[running - 1], true);
        c.pass(seconds, &ALL[..running]);
    }
    c.set(&edits(4, "2", &["quorate.demoted=true"]));
    c.pass(200, &[1, 3, 4]);
    assert!(c.status().problem.contains("broker 2 is not healed: it is demoted"));
    let alone = BrokerRegistrationRequest { rack: Some("b".into()), ..c.registration(2) };
    assert_eq!(c.call(&alone).error_code, 0);
    c.set(&edits(4, "2", &["quorate.demoted!"]));
    c.pass(200, &[1, 3, 4]);
    assert!(c.status().problem.contains("its rack has no running broker"));
    assert!(
        !c.take_records()
            .iter()
            .any(|it| matches!(it, MetadataRecord::Config(it) if it.name == RATE))
    );

    c.start(2, true);
    c.pass(80, &[1, 3, 4]);
    assert!(c.has_plan(), "the same broker is healed in a rack with others");
}

#[test]
fn a_restored_minimum_reverts_the_moves_that_it_blocks() {
    let mut c = Cluster::new();
    c.create(1, vec![partition(&[1], &[1]); 2]);
    c.store(&[&[1, 2, 3][..]; 2], &ALL);
    c.alter(1, &[1, 2]);
    c.set(&edits(2, "t", &["min.insync.replicas=2"]));
    c.pass(1, &ALL);
    assert_eq!((c.partition(0).replicas, c.moving(), c.status().skipped), (vec![1], vec![1], 1));
}

fn store_drain(c: &mut Cluster, id: i32) {
    c.set(&edits(4, &id.to_string(), &["quorate.draining=true"]));
    let layout = Layout { repair_only: true, ..layout(c.latest(), &[]) };
    let plan = quorate_balance::plan(&layout).unwrap();
    c.set(&request(&StoredPlan::new(c.latest(), &layout, &plan, Kind::Drain, 1).store(
        c.latest(),
        7777,
        0,
    )));
    c.pass(1, &ALL);
}

#[test]
fn healing_displaces_a_drain_which_resumes_unless_an_operator_has_stopped_something() {
    for stop in ["nothing", "the drain", "the healing"] {
        let (mut c, live) = (healing(), [1, 3, 4]);
        store_drain(&mut c, 4);
        if stop == "the drain" {
            c.set_state(State::Paused, &ALL);
        }
        c.pass(80, &live);
        assert_eq!((&*c.status().kind, c.moving()), ("heal", vec![0]), "{stop}");
        c.failover();
        match stop {
            "the healing" => c.set_state(State::Cancelled, &live),
            _ => drop(c.alter(0, &[1, 3])),
        }
        c.pass(200, &live);
        let status = c.status();
        match stop {
            "nothing" => {
                assert_eq!((&*status.kind, status.rate, c.moving()), ("drain", 7777, vec![1]))
            }
            _ => assert!(
                !c.has_plan() && status.problem.contains("broker 4 is draining (replicas: 1)"),
                "{status:?}"
            ),
        }
    }
}

#[test]
fn a_resumed_drain_moves_what_it_can_and_the_rest_is_reported() {
    let mut c = healing_after("60000", |_| {});
    c.create(1, [&[1, 2][..], &[3, 4], &[1, 3, 4]].map(|ids| partition(ids, ids)).into());
    let live = [1, 3, 4];
    store_drain(&mut c, 4);
    c.pass(80, &live);
    assert_eq!((&*c.status().kind, c.moving()), ("heal", vec![0]));
    c.alter(0, &[1, 3]);
    c.pass(130, &live);
    assert_eq!((&*c.status().kind, c.moving()), ("drain", vec![1]));
    c.alter(1, &[3, 4, 1]);
    c.pass(60, &live);
    assert!(c.status().problem.contains("broker 4 is draining (replicas: 1)"), "{:?}", c.status());
}

#[test]
fn healing_leaves_a_drain_of_the_dead_broker_and_a_paused_healing_alone() {
    let mut c = healing();
    store_drain(&mut c, 4);
    c.pass(200, &[1, 2, 3]);
    assert_eq!((&*c.status().kind, c.status().notes), ("drain", vec![]));
    for (state, expected) in
        [(State::Paused, "paused"), (State::running(0), "running"), (State::Cancelled, "")]
    {
        c.set_state(state, &[1, 2, 3]);
        c.failover();
        c.pass(200, &[1, 2, 3]);
        assert_eq!(c.status().state, expected);
    }
    let mut c = healing();
    c.pass(80, &[1, 2, 3]);
    c.set_state(State::Paused, &[1, 2, 3]);
    c.pass(200, &[1, 2, 3]);
    assert_eq!(c.status().state, "paused");
}

#[test]
fn one_slow_start_is_spared_but_a_crash_loop_is_healed() {
    for starts in [1, 4] {
        let (mut c, live) = (healing(), [1, 2, 3]);
        for _ in 0..starts {
            c.pass(12, &live);
            let request = c.registration(4);
            assert_eq!(c.call(&request).error_code, 0);
            for _ in 0..80 / starts {
                c.fence(4);
                c.pass(1, &live);
            }
        }
        assert_eq!(c.has_plan(), starts > 1);
    }
}

#[test]
fn healing_drops_the_pending_moves_of_a_broker_that_is_in_sync_again() {
    let mut c = healing_after("5000", |_| {});
    c.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3]); 12]);
    c.pass(20, &[1, 2, 4]);
    c.start(3, false);
    (0..12).for_each(|it| drop(c.alter(it, &[1, 2, 3])));
    c.moving().into_iter().for_each(|it| drop(c.alter(it, &[1, 2, 3, 4])));
    c.pass(50, &ALL);
    assert_eq!(
        ((0..12).filter(|it| c.partition(*it).replicas.contains(&3)).count(), c.has_plan()),
        (7, false)
    );
}
