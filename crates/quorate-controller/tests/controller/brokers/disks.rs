//! Plans and healing with brokers whose disks the controller reads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_balance::Layout;
use quorate_controller::{ControllerConfig, Hooks};
use quorate_maintenance::plans::{Disks, Kind, Sizes, State, StoredPlan, layout};
use quorate_wire::message::*;

use super::cluster::*;
use super::moves::{plan, request};
use crate::admin::configs::edits;
use crate::describe_brokers::health;
use crate::harness::{self, Harness};

/// One broker. Sizes are in thousands of bytes.
#[derive(Clone, Default)]
struct Host {
    /// The total and the free space of each directory, whose path is its index.
    directories: Vec<(i64, i64)>,
    /// The directory and the size of each partition.
    replicas: BTreeMap<i32, (usize, i64)>,
    choices: BTreeMap<i32, String>,
    is_silent: bool,
    refuses: bool,
    inquiries: usize,
}

impl Host {
    fn response(&self) -> DescribeLogDirsResponse {
        let mut response = DescribeLogDirsResponse::default();
        for (number, (total, free)) in self.directories.iter().enumerate() {
            let (mut it, mut topic) =
                (DescribeLogDirsResult::default(), DescribeLogDirsTopic::default());
            for (index, (_, size)) in self.replicas.iter().filter(|(_, it)| it.0 == number) {
                let mut replica = DescribeLogDirsPartition::default();
                (replica.partition_index, replica.partition_size) = (*index, size * 1000);
                topic.partitions.push(replica);
            }
            (it.log_dir, topic.name) = (number.to_string(), "t".into());
            (it.total_bytes, it.usable_bytes, it.topics) = (total * 1000, free * 1000, vec![topic]);
            it.error_code = if *total < 0 { 56 } else { 0 };
            response.results.push(it);
        }
        response
    }
}

struct Hosts(Arc<[Mutex<Host>; 5]>);

impl Hosts {
    fn get(&self, id: i32) -> MutexGuard<'_, Host> {
        self.0[id.unsigned_abs() as usize].lock().unwrap()
    }
}

/// Brokers 1 to 3 have four partitions of size 32. Broker 4 has empty directories of these sizes.
fn cluster(directories: &[i64]) -> (Cluster, Hosts) {
    let replicas = (0..4).map(|it| (it, (0, 32))).collect();
    let source = Host { directories: vec![(1000, 800)], replicas, ..Default::default() };
    let hosts = Hosts(Arc::new(std::array::from_fn(|_| source.clone().into())));
    *hosts.get(4) = Host {
        directories: directories.iter().map(|it| (*it, *it)).collect(),
        ..Default::default()
    };
    let (mut config, shared) = (harness::config(), Hosts(hosts.0.clone()));
    config.set("quorate.broker.heal.after.ms", "60000").unwrap();
    let hooks = Hooks {
        disk_reader: Some(Box::new(move |inquiry| {
            let mut host = shared.get(inquiry.broker_id);
            let accepts = !host.refuses || inquiry.choices.is_empty();
            host.inquiries += 1;
            host.choices
                .extend(inquiry.choices.iter().map(|((_, index), path)| (*index, path.clone())));
            inquiry.finish(if host.is_silent {
                Err("timeout".into())
            } else {
                Ok((host.response(), accepts))
            });
        })),
        ..Hooks::default()
    };
    let controller = harness::hooked(&[("metadata.version", 33), (ELR, 1)], config, hooks);
    let mut harness = Harness::start(controller, 8 << 20);
    harness.elect();
    let mut cluster = Cluster::on(harness);
    cluster.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3]); 4]);
    (cluster, hosts)
}

/// Returns a cluster that heals after this delay, and whose disks have space for everything.
pub(super) fn healing_after(delay_ms: &str, set: impl FnOnce(&mut ControllerConfig)) -> Cluster {
    let mut config = harness::config();
    assert!(config.set("quorate.broker.heal.after.ms", delay_ms).unwrap());
    set(&mut config);
    let on_disks = Arc::<Mutex<Vec<Vec<i32>>>>::default();
    let shared = on_disks.clone();
    let hooks = Hooks {
        disk_reader: Some(Box::new(move |inquiry| {
            let mut host = Host { directories: vec![(1000, 1000)], ..Default::default() };
            for (index, replicas) in (0..).zip(shared.lock().unwrap().iter()) {
                if replicas.contains(&inquiry.broker_id) {
                    host.replicas.insert(index, (0, 0));
                }
            }
            inquiry.finish(Ok((host.response(), true)));
        })),
        ..Hooks::default()
    };
    let controller = harness::hooked(harness::FEATURES, config, hooks);
    let mut harness = Harness::start(controller, 8 << 20);
    harness.elect();
    let mut cluster = Cluster::on(harness);
    cluster.on_disks = Some(on_disks);
    cluster
}

fn drain(c: &mut Cluster) {
    c.store(&[&[1, 2, 4][..]; 4], &ALL);
    c.pass(5, &ALL);
}

fn fail_directory(c: &mut Cluster, id: i32) {
    c.beat(id, |it| it.offline_log_dirs = vec![directory(id, 0)]);
}

#[test]
fn each_replica_goes_to_a_directory_with_space_also_after_a_restart() {
    let (mut c, hosts) = cluster(&[28, 110, 120, 130]);
    c.pass(5, &ALL);
    assert_eq!(hosts.get(4).inquiries, 1, "a broker is seldom read without a plan");
    drain(&mut c);
    for _ in 0..2 {
        let choices = String::from_iter(std::mem::take(&mut hosts.get(4).choices).into_values());
        assert_eq!((c.moving().len(), &*choices), (4, "3213"));
        c.pass(12, &[1, 2, 3]);
        assert!(c.moving().is_empty());
        c.start(4, false);
        c.pass(3, &ALL);
    }
}

#[test]
fn a_broker_that_refuses_a_choice_must_have_space_for_its_own() {
    for (smallest, moves) in [(28, 0), (80, 2)] {
        let (mut c, hosts) = cluster(&[smallest, 500]);
        hosts.get(4).refuses = true;
        drain(&mut c);
        assert_eq!(c.moving().len(), moves);
    }
}

#[test]
fn equal_directories_have_one_budget_until_their_free_space_diverges() {
    for (free, moves) in [([90; 4], 2), ([90, 100, 100, 100], 4)] {
        let (mut c, hosts) = cluster(&[100; 4]);
        drain(&mut c);
        assert_eq!(c.moving(), [0, 1]);
        hosts.get(4).replicas.insert(0, (0, 10));
        hosts.get(4).directories = free.map(|it| (100, it)).into();
        c.pass(5, &ALL);
        assert_eq!(c.moving().len(), moves);
        hosts.get(4).directories = vec![(100, 90); 4];
        c.pass(5, &ALL);
        assert_eq!(c.moving().len(), moves, "figures that converge prove nothing");
    }
}

#[test]
fn a_move_is_reverted_before_its_disk_fills_and_returns_with_the_space() {
    let (mut c, hosts) = cluster(&[40]);
    drain(&mut c);
    hosts.get(4).replicas.insert(0, (0, 10));
    c.failover();
    for (free, moves) in [(24, 1), (23, 0)] {
        hosts.get(4).directories[0].1 = free;
        c.pass(3, &ALL);
        assert_eq!(c.moving().len(), moves);
    }
    assert!(c.status().problem.contains("free space in a log directory of broker 4"));
    *hosts.get(4) = Host { directories: vec![(200, 200)], ..Default::default() };
    c.pass(3, &ALL);
    assert_eq!((c.moving().len(), &*c.status().problem), (4, ""));
}

#[test]
fn a_harmful_move_whose_new_replica_is_needed_raises_an_alarm() {
    let (mut c, hosts) = cluster(&[100]);
    c.store(&[&[1, 2]], &ALL);
    c.pass(5, &ALL);
    hosts.get(3).replicas.remove(&0);
    c.store(&[&[3, 4]], &ALL);
    c.pass(5, &ALL);
    c.alter(0, &[1, 3]);
    hosts.get(4).replicas.insert(0, (0, 10));
    hosts.get(4).directories[0].1 = 5;
    c.pass(3, &ALL);
    assert_eq!((c.moving(), &*health(&mut c).alarms[0].code), (vec![0], "harmful-move"));
    c.alter(0, &[1, 2, 3]);
    c.pass(1, &ALL);
    assert_eq!((c.partition(0).replicas, health(&mut c).alarms.len()), (vec![1, 2], 0));
}

#[test]
fn only_a_broker_that_was_never_readable_receives_unchecked() {
    let (mut c, hosts) = cluster(&[10]);
    drain(&mut c);
    hosts.get(4).is_silent = true;
    c.pass(20, &ALL);
    assert!(c.moving().is_empty() && c.status().problem.contains("read the disks of broker 4"));

    let (mut c, hosts) = cluster(&[10]);
    hosts.get(4).is_silent = true;
    drain(&mut c);
    assert_eq!((c.moving().len(), &*c.status().problem), (4, ""));
    assert!(c.status().notes[0].contains("broker 4 were not checked for moves: timeout"));
}

#[test]
fn without_readings_the_commands_choices_hold_until_a_restart_or_the_shared_budget() {
    for (directories, restarts, moves) in
        [([28, 110, 120, 130], false, 4), ([28, 110, 120, 130], true, 0), ([100; 4], false, 2)]
    {
        let (mut c, hosts) = cluster(&directories);
        let sizes =
            Sizes(ALL.map(|id| (id, Arc::new(Disks::new(hosts.get(id).response(), None)))).into());
        let mut layout = Layout { repair_only: true, ..layout(c.latest(), &[3]) };
        sizes.apply(&mut layout);
        let (plan, placements) = sizes.plan(&layout).unwrap();
        assert!(directories[0] > 32 || placements[&4].choices.iter().all(|it| it.1 != "0"));
        let mut stored = StoredPlan::new(c.latest(), &layout, &plan, Kind::Drain, 1);
        stored.set_placed(4, Some(c.epoch(4) - i64::from(restarts)), &placements[&4]);
        hosts.get(4).is_silent = true;
        c.set(&request(&stored.store(c.latest(), 4096, 0)));
        c.pass(8, &ALL);
        assert_eq!(
            (c.moving().len(), c.status().waits.iter().any(|it| it.reason == "sizes")),
            (moves, moves < 4)
        );
    }
}

#[test]
fn busy_partitions_take_turns_and_a_hopeless_one_goes_last() {
    let (mut c, hosts) = cluster(&[1000]);
    ALL.iter().for_each(|id| hosts.get(*id).is_silent = true);
    c.set(&plan(c.latest(), &[&[1, 2, 4][..]; 4], |layout| {
        layout
            .partitions
            .iter_mut()
            .zip([5000, 1200, 1200, 800])
            .for_each(|(it, rate)| it.write_rate = rate);
    }));
    for moving in [vec![1, 3], vec![2], vec![0]] {
        c.pass(30, &ALL);
        assert_eq!(
            (c.moving(), c.status().problem.contains("moves rate 10KiB")),
            (moving.clone(), moving == [0])
        );
        moving.iter().for_each(|it| drop(c.alter(*it, &[1, 2, 3, 4])));
    }
}

#[test]
fn healing_copies_only_what_fits() {
    for (directories, moves) in [(&[200][..], 4), (&[100], 2), (&[30; 8], 0)] {
        let (mut c, _hosts) = cluster(directories);
        c.pass(80, &[1, 2, 4]);
        assert_eq!(
            (c.moving().len(), c.status().problem.contains("too little space")),
            (moves, moves == 0)
        );
    }
}

#[test]
fn one_healing_plan_has_all_that_fits_and_the_reason_for_the_rest() {
    let (mut c, _hosts) = cluster(&[120]);
    c.pass(80, &[1, 2, 4]);
    let status = c.status();
    assert_eq!(status.total, 3);
    let reason = status.notes.join("; ");
    assert!(reason.contains("leaves out 1 of") && reason.contains("too little space"), "{reason}");
}

#[test]
fn a_failed_directory_is_healed_after_the_delay_with_sizes_and_outside_an_outage() {
    for (failed, is_silent, problem) in
        [(&[3][..], false, ""), (&[3], true, "cannot read the disks"), (&[2, 3], false, "outage")]
    {
        let (mut c, hosts) = cluster(&[200]);
        hosts.get(4).is_silent = is_silent;
        failed.iter().for_each(|id| fail_directory(&mut c, *id));
        c.pass(59, &ALL);
        assert!(!c.has_plan());
        c.pass(15, &ALL);
        assert_eq!(c.moving().len(), if problem.is_empty() { 4 } else { 0 });
        assert!(c.status().problem.contains(problem), "{:?}", c.status());
        if c.has_plan() {
            c.set_state(State::Cancelled, &ALL);
            c.failover();
            c.pass(200, &ALL);
            assert!(c.status().problem.contains("an operator has paused or cancelled"));
        }
    }
}

#[test]
fn a_drain_does_not_wait_for_a_lost_replica_and_skips_a_move_that_loses_its_new_one() {
    let (mut c, _hosts) = cluster(&[200]);
    fail_directory(&mut c, 2);
    drain(&mut c);
    assert_eq!(c.moving().len(), 4);
    let topics = vec![AssignReplicasToDirsRequestTopic {
        topic_id: TOPIC,
        partitions: vec![Default::default()],
        ..Default::default()
    }];
    let directories = vec![AssignReplicasToDirsRequestDirectory {
        id: directory(4, 0),
        topics,
        ..Default::default()
    }];
    let broker_epoch = c.epoch(4);
    c.call(&AssignReplicasToDirsRequest {
        broker_id: 4,
        broker_epoch,
        directories,
        ..Default::default()
    });
    fail_directory(&mut c, 4);
    c.pass(5, &ALL);
    assert_eq!((c.moving(), c.status().skipped), (vec![1, 2, 3], 1));
}

#[test]
fn small_replicas_leave_space_for_a_later_large_one_and_empty_ones_are_spread() {
    for (sizes, expected) in [([20, 20, 20, 140], "1101"), ([0; 4], "1011")] {
        let (mut c, hosts) = cluster(&[100, 200]);
        hosts.get(1).replicas = (0..).zip(sizes.map(|it| (0, it))).collect();
        drain(&mut c);
        assert_eq!(
            (c.moving().len(), &*String::from_iter(hosts.get(4).choices.values().cloned())),
            (4, expected)
        );
    }
}

#[test]
fn the_last_working_directory_is_chosen_too_and_a_replica_that_never_appears_is_given_up() {
    let (mut c, hosts) = cluster(&[-1, 200]);
    drain(&mut c);
    assert_eq!(hosts.get(4).choices[&0], "1");
    hosts.get(4).replicas.insert(0, (1, 5));
    c.pass(200, &ALL);
    assert_eq!((c.moving(), c.status().skipped), (vec![0], 3));
}

#[test]
fn healing_names_a_missing_permission_and_a_broker_that_is_no_longer_readable() {
    let ((mut c, hosts), live) = (cluster(&[20, 500]), [1, 2, 4]);
    hosts.get(4).refuses = true;
    c.pass(90, &live);
    assert!(c.status().problem.contains("has moved nothing"), "{:?}", c.status());
    c.pass(60, &live);
    assert!(c.status().problem.contains("needs ALTER"), "{:?}", c.status());
    hosts.get(4).is_silent = true;
    c.pass(70, &live);
    assert!(c.status().problem.contains("cannot read the disks of brokers [4]"));
    c.set(&plan(c.latest(), &[&[1, 2, 4]], |it| it.brokers[3].capacity = Some(1000)));
    c.pass(8, &live);
    assert_eq!(c.moving(), [0], "a command has read the broker since");
}

#[test]
fn healing_waits_and_says_why_until_it_can_read_the_disks() {
    for was_readable in [false, true] {
        let (mut c, hosts) = cluster(&[200]);
        if was_readable {
            c.pass(5, &ALL);
        }
        ALL.iter().for_each(|id| hosts.get(*id).is_silent = true);
        c.failover();
        c.pass(40, &ALL);
        assert!(c.status().problem.contains("quorate.broker.client.config"), "{was_readable}");
        c.pass(150, &[1, 2, 4]);
        assert!(!c.has_plan());
        assert!(c.status().problem.contains("cannot read the disks of brokers [1, 2, 4]"));
        ALL.iter().for_each(|id| hosts.get(*id).is_silent = false);
        c.pass(70, &[1, 2, 4]);
        assert_eq!(c.moving().len(), 4);
    }
}

/// Release 0.1.5 stored healing plans by counts. An operator's plans can still be of that kind.
#[test]
fn a_stored_plan_by_counts_finishes_although_no_disk_can_be_read() {
    for kind in [Kind::Heal, Kind::Drain] {
        let (mut c, hosts) = cluster(&[200]);
        let live = [1, 2, 4];
        ALL.iter().for_each(|id| hosts.get(*id).is_silent = true);
        c.pass(12, &live);
        let layout = Layout { repair_only: true, ..layout(c.latest(), &[3]) };
        let (plan, _) = Sizes::default().plan(&layout).unwrap();
        let mut stored = StoredPlan::new(c.latest(), &layout, &plan, kind, 1);
        c.set(&request(&stored.store(c.latest(), 4096, 0)));
        c.failover();
        // The plan outlasts the healing delay.
        c.pass(150, &live);
        assert_eq!((c.moving().len(), &*c.status().id), (4, "0000000000000001"));
        for index in 0..4 {
            assert_eq!(c.alter(index, &live).error_code, 0);
        }
        c.pass(50, &live);
        assert!(!c.has_plan());
        assert!((0..4).all(|index| !c.partition(index).replicas.contains(&3)));
    }
}

#[test]
fn an_interrupted_drain_by_counts_does_not_resume_without_the_disks() {
    let (mut c, hosts) = cluster(&[200]);
    ALL.iter().for_each(|id| hosts.get(*id).is_silent = true);
    c.set(&edits(4, "3", &["quorate.draining=true"]));
    c.set(&edits(4, "", &["quorate.heal.resume=3:4096:false"]));
    c.pass(40, &ALL);
    assert!(!c.has_plan());
    assert!(c.status().problem.contains("its drain cannot resume"), "{:?}", c.status());
    ALL.iter().for_each(|id| hosts.get(*id).is_silent = false);
    c.pass(70, &ALL);
    assert_eq!((&*c.status().kind, c.moving().len()), ("drain", 4));
}

#[test]
fn a_stored_healing_gives_nothing_more_to_a_broker_that_its_next_leader_cannot_read() {
    let (mut c, hosts) = cluster(&[200]);
    let live = [1, 2, 4];
    c.pass(12, &live);
    let mut layout = Layout { repair_only: true, ..layout(c.latest(), &[3]) };
    layout.brokers[3].capacity = Some(200_000);
    let (plan, _) = Sizes::default().plan(&layout).unwrap();
    let mut stored = StoredPlan::new(c.latest(), &layout, &plan, Kind::Heal, 1);
    hosts.get(4).is_silent = true;
    c.failover();
    c.set(&request(&stored.store(c.latest(), 4096, 0)));
    c.pass(20, &live);
    assert!(c.moving().is_empty());
}

#[test]
fn an_unreadable_broker_is_reported_within_about_a_minute_but_a_short_failure_is_not() {
    let (mut c, hosts) = cluster(&[200]);
    hosts.get(4).is_silent = true;
    for second in 0..70 {
        hosts.get(4).is_silent = second < 12;
        c.pass(1, &ALL);
        assert_eq!(c.status().problem, "");
    }
    hosts.get(4).is_silent = true;
    c.pass(75, &ALL);
    assert!(c.status().problem.starts_with("healing gives no replicas to broker 4,"));
    hosts.get(4).is_silent = false;
    c.pass(50, &ALL);
    assert_eq!((&*c.status().problem, c.status().notes), ("", vec![]));
}

#[test]
fn healing_does_not_take_a_partition_without_a_readable_in_sync_copy_for_an_empty_one() {
    let (mut c, hosts) = cluster(&[200]);
    c.alter(0, &[1, 3]);
    hosts.get(1).is_silent = true;
    c.pass(90, &[1, 2, 4]);
    assert_eq!(c.moving(), [1, 2, 3]);
}

#[test]
fn a_partition_that_its_leader_does_not_report_has_the_size_of_an_in_sync_follower() {
    let (mut c, hosts) = cluster(&[40]);
    hosts.get(1).replicas.clear();
    drain(&mut c);
    assert_eq!(c.moving(), [0]);
}
