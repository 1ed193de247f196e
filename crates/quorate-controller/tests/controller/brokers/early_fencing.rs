//! Early fencing, with four brokers whose connections and listeners the test controls.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_controller::Hooks;
use quorate_controller::monitor::{BrokerMonitor, Listener, Observation, ProbeTarget};
use quorate_core::message::code::DUPLICATE_BROKER_REGISTRATION;
use quorate_driver::service::ServiceInput;
use quorate_wire::message::BrokerRegistrationRequest;
use quorate_wire::metadata::{MetadataRecord, PartitionRecord};

use self::Is::*;
use super::cluster::*;
use crate::describe_brokers::{health, view};
use crate::fixtures::{assigned, create};
use crate::harness::{self, FEATURES, Harness};

const SILENCE: (&str, &str) = ("quorate.broker.silence.timeout.ms", "1500");
/// Closed connections count only with a silence timeout. This one outlasts their wait.
const LONG_SILENCE: (&str, &str) = (SILENCE.0, "8000");

#[derive(Clone, Copy, PartialEq)]
enum Is {
    Running,
    /// Running, but its listener refuses the probes.
    Firewalled,
    Dead,
    /// Without connections, and out of the probes' reach.
    Gone,
    /// Without connections, but its listener accepts.
    Disconnected,
    Paused,
    /// Another process has connected with its id, and sends no heartbeats.
    Restarting,
}

#[derive(Default)]
struct Outside {
    now_ms: u64,
    /// Each broker's state, and its start.
    brokers: BTreeMap<i32, (Is, u64)>,
    probed: Vec<i32>,
}

struct Monitor(Arc<Mutex<Outside>>);

impl BrokerMonitor for Monitor {
    fn probe(&mut self, targets: BTreeMap<i32, ProbeTarget>) {
        self.0.lock().unwrap().probed = targets.into_keys().collect();
    }

    fn recheck(&mut self, _: i32) {}

    fn observe(&mut self) -> BTreeMap<i32, Observation> {
        let outside = self.0.lock().unwrap();
        let observe = |(&id, &(state, since)): (&i32, &(Is, u64))| {
            let (mut seen, age) = (Observation::default(), ms(outside.now_ms - since));
            (seen.connected_for, seen.silent_for) = match state {
                Running | Firewalled => (Some(Duration::MAX), Some(ms(500))),
                Paused => (Some(Duration::MAX), Some(age)),
                Restarting => (Some(age), Some(ms(0))),
                Dead | Gone | Disconnected => (None, None),
            };
            seen.listener = match state {
                _ if !outside.probed.contains(&id) => Listener::Unreachable,
                Running | Paused | Disconnected => Listener::Accepts,
                Dead | Firewalled => Listener::Refuses { address: ([127, 0, 0, 1], 1).into(), age },
                Gone | Restarting => Listener::Unreachable,
            };
            (id, seen)
        };
        outside.brokers.iter().map(observe).collect()
    }
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

struct Watched(Cluster, Arc<Mutex<Outside>>);

impl Deref for Watched {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl DerefMut for Watched {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.0
    }
}

impl Watched {
    /// Three partitions on the brokers 1 to 3 with a minimum ISR of 2, and one step for each.
    fn new(properties: &[(&str, &str)]) -> Watched {
        let mut config = harness::config();
        single_steps(&mut config);
        properties.iter().for_each(|(key, value)| assert!(config.set(key, value).unwrap()));
        let brokers = ALL.map(|id| (id, (Running, 0))).into();
        let outside = Arc::new(Mutex::new(Outside { brokers, ..Outside::default() }));
        let hooks =
            Hooks { broker_monitor: Some(Box::new(Monitor(outside.clone()))), ..Hooks::default() };
        let controller = harness::hooked(FEATURES, config, hooks);
        let mut harness = Harness::start(controller, 8 << 20);
        harness.elect();
        let mut cluster = Watched(Cluster::on(harness), outside);
        cluster.create(2, vec![partition(&[1, 2, 3], &[1, 2, 3]); 3]);
        cluster.wait(4100);
        cluster
    }

    /// Like [`Watched::new`], with transactions, and with a minimum ISR of 1.
    fn with_transactions(properties: &[(&str, &str)]) -> Watched {
        let mut cluster = Watched::new(properties);
        cluster.inherit(&[config("min.insync.replicas", "1")]);
        cluster.use_transactions();
        cluster.wait(2000);
        cluster
    }

    /// Kills broker 1, and runs the first step of its fencing.
    fn begin_fencing_on_proof(&mut self) {
        self.set(&[1], Dead);
        self.run();
        self.skip(10);
        self.step();
        assert_eq!([0, 2].map(|index| self.partition(index).leader), [2, 1]);
    }

    fn set(&mut self, ids: &[i32], state: Is) {
        let mut outside = self.1.lock().unwrap();
        let now = outside.now_ms;
        outside.brokers.extend(ids.iter().map(|id| (*id, (state, now))));
        self.0.host.push(ServiceInput::Wake);
    }

    /// Moves both clocks without running the controller.
    fn skip(&mut self, millis: u64) {
        self.1.lock().unwrap().now_ms += millis;
        self.jump(ms(millis));
    }

    /// Passes time. The running brokers send heartbeats at every multiple of 2 s.
    fn wait(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.settle();
            self.skip(10);
            let outside = self.1.lock().unwrap();
            let is_due = |id: &i32| {
                outside.now_ms.is_multiple_of(2000)
                    && matches!(outside.brokers[id].0, Running | Firewalled)
            };
            let due: Vec<_> = ALL.into_iter().filter(is_due).collect();
            drop(outside);
            due.into_iter().for_each(|id| drop(self.beat(id, |_| {})));
        }
        self.settle();
    }

    fn fenced(&self) -> Vec<i32> {
        ALL.into_iter().filter(|id| self.is_fenced(*id)).collect()
    }

    /// Asserts that nothing is written for a time.
    #[track_caller]
    fn stays_calm(&mut self, millis: u64) {
        self.take_records();
        self.wait(millis);
        assert_eq!(self.take_records(), []);
    }

    /// Asserts that a broker is fenced after this time, and nothing is written much earlier.
    #[track_caller]
    fn fences_after(&mut self, millis: u64, id: i32) {
        self.stays_calm(millis.saturating_sub(10));
        self.wait(120);
        assert!(self.is_fenced(id));
    }

    fn is_duplicate(&mut self, id: i32, set: impl FnOnce(&mut BrokerRegistrationRequest)) -> bool {
        let mut request = self.registration(id);
        set(&mut request);
        let error = self.call(&request).error_code;
        assert!([0, DUPLICATE_BROKER_REGISTRATION].contains(&error));
        error != 0
    }
}

#[test]
fn proof_fences_within_milliseconds_even_below_the_minimum_isr() {
    let mut cluster = Watched::new(&[]);
    cluster.alter(0, &[1, 2]);
    cluster.set(&[1], Dead);
    cluster.wait(10);
    assert_eq!(cluster.fenced(), [1]);
    assert_eq!(cluster.show(0), "leader 2 isr [2] elr [1]");
    cluster.wait(200);
    assert_eq!(cluster.1.lock().unwrap().probed, [2, 3, 4]);
}

#[test]
fn with_transactions_a_false_proof_leaves_a_last_in_sync_replica_its_leader() {
    let mut cluster = Watched::with_transactions(&[]);
    create(&mut cluster, assigned("solo", &[(0, &[1])]));
    cluster.set(&[1], Dead);
    cluster.stays_calm(3000);
    cluster.set(&[1], Running);
    cluster.stays_calm(10_000);
}

#[test]
fn with_transactions_the_death_of_a_last_in_sync_replica_waits_for_the_session() {
    for has_transactions in [false, true] {
        let mut cluster = Watched::new(&[]);
        if has_transactions {
            cluster.use_transactions();
        }
        create(&mut cluster, assigned("solo", &[(0, &[1])]));
        cluster.set(&[1], Dead);
        cluster.fences_after(if has_transactions { 8900 } else { 0 }, 1);
        assert_eq!(health(&mut cluster).offline, ["solo-0"]);
    }
}

#[test]
fn with_transactions_proof_still_fences_at_once_below_the_minimum_isr() {
    // A suspicion that a partition has just prevented does not delay the proof.
    for was_suspected in [false, true] {
        let mut cluster = Watched::new(&[SILENCE]);
        cluster.use_transactions();
        cluster.alter(0, &[1, 2]);
        if was_suspected {
            cluster.set(&[1], Paused);
            cluster.stays_calm(1700);
        }
        cluster.set(&[1], Dead);
        cluster.wait(20);
        assert_eq!(cluster.fenced(), [1]);
        assert_eq!(cluster.show(0), "leader 2 isr [2] elr [1]");
    }
}

#[test]
fn proof_counts_once_the_partition_has_another_in_sync_replica() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.alter(2, &[1]);
    cluster.set(&[1], Dead);
    cluster.stays_calm(2000);
    cluster.alter(2, &[1, 3]);
    cluster.wait(1100);
    assert_eq!((cluster.fenced(), cluster.partition(2).leader), (vec![1], 3));
}

#[test]
fn two_brokers_with_proof_keep_their_common_partition() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.alter(1, &[1, 2]);
    cluster.set(&[1, 2], Dead);
    cluster.wait(8000);
    assert_eq!((cluster.fenced(), &*cluster.show(1)), (vec![], "leader 1 isr [1, 2]"));
}

#[test]
fn a_dead_broker_that_waits_for_its_session_is_no_other_in_sync_replica() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.alter(1, &[1, 2]);
    cluster.alter(2, &[1]);
    cluster.set(&[1], Dead);
    cluster.wait(1000);
    assert!(cluster.fenced().is_empty(), "partition 2 needs broker 1");
    // This proof may be false, and broker 2 has the only live copy of partition 1.
    let before = cluster.show(1);
    cluster.set(&[2], Dead);
    cluster.wait(3000);
    assert_eq!((cluster.fenced(), cluster.show(1)), (vec![], before));
}

#[test]
fn a_broker_that_dies_during_its_backoff_is_no_other_in_sync_replica() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.set(&[2], Dead);
    cluster.fences_after(0, 2);
    cluster.set(&[2], Running);
    cluster.wait(4100);
    cluster.alter(1, &[1, 2]);
    cluster.set(&[2], Dead);
    cluster.wait(1000);
    assert!(cluster.fenced().is_empty(), "the proof against broker 2 has been false before");
    cluster.set(&[1], Dead);
    cluster.wait(3000);
    assert_eq!((cluster.fenced(), &*cluster.show(1)), (vec![], "leader 1 isr [1, 2]"));
}

#[test]
fn a_heartbeat_after_a_false_proof_makes_a_broker_count_again() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.alter(1, &[1, 2]);
    cluster.alter(2, &[1]);
    cluster.set(&[1], Dead);
    cluster.wait(1000);
    cluster.set(&[1], Running);
    cluster.wait(2100);
    cluster.set(&[2], Dead);
    cluster.fences_after(0, 2);
}

#[test]
fn a_fencing_on_proof_is_abandoned_when_its_broker_becomes_a_last_in_sync_replica() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.alter(2, &[1, 3]);
    cluster.begin_fencing_on_proof();
    cluster.fence(3);
    cluster.set(&[3], Paused);
    cluster.wait(3000);
    assert_eq!((cluster.fenced(), &*cluster.show(2)), (vec![3], "leader 1 isr [1]"));
    cluster.wait(6000);
    assert_eq!(cluster.fenced(), [1, 3], "the session still ends");
}

#[test]
fn proof_fences_no_follower_that_has_become_a_last_in_sync_replica() {
    let mut cluster = Watched::with_transactions(&[]);
    let led_by_4 = (3..31).map(|partition_id| {
        let replicas = [4, if partition_id == 30 { 1 } else { 2 }];
        let record = PartitionRecord { partition_id, ..partition(&replicas, &replicas) };
        MetadataRecord::Partition(record)
    });
    cluster.inherit(&Vec::from_iter(led_by_4));
    cluster.wait(2000);
    cluster.begin_fencing_on_proof();
    // Broker 4 has not reached partition 30 when broker 1 is about to be fenced.
    cluster.fence(4);
    assert_eq!((cluster.fenced(), &*cluster.show(30)), (vec![4], "leader 1 isr [1]"));
}

#[test]
fn a_certain_cause_that_joins_a_fencing_on_proof_is_never_abandoned() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.alter(2, &[1, 3]);
    cluster.begin_fencing_on_proof();
    cluster.begin(1, |request| request.want_fence = true);
    cluster.fence(3);
    assert_eq!(cluster.fenced(), [1, 3]);
}

#[test]
fn a_copy_in_a_failed_directory_prevents_no_fencing() {
    let mut cluster = Watched::with_transactions(&[]);
    let mut lost = partition(&[1], &[1]);
    lost.partition_id = 3;
    lost.leader = -1;
    lost.directories = vec![directory(1, 7)];
    cluster.inherit(&[MetadataRecord::Partition(lost)]);
    cluster.wait(2000);
    cluster.set(&[1], Dead);
    cluster.wait(20);
    assert_eq!(cluster.fenced(), [1]);
}

#[test]
fn a_last_in_sync_replica_still_registers_at_once_after_proof() {
    let mut cluster = Watched::with_transactions(&[]);
    cluster.alter(2, &[1]);
    cluster.set(&[1], Dead);
    cluster.stays_calm(100);
    cluster.set(&[1], Restarting);
    cluster.wait(100);
    assert!(!cluster.is_duplicate(1, |_| {}));
    assert!(!cluster.beat(1, |_| {}).is_fenced);
    assert_eq!(cluster.partition(2).leader, 1);
}

#[test]
fn the_wait_of_a_last_in_sync_replica_is_reported_as_information_only() {
    for (has_transactions, is_enabled) in [(true, true), (false, true), (true, false)] {
        let setting = is_enabled.to_string();
        let mut cluster = Watched::new(&[("quorate.broker.early.fencing.enable", &setting)]);
        let lines = |cluster: &mut Watched| {
            let health = health(cluster);
            assert_eq!(health.alarms, []);
            let all = health.information.into_iter();
            Vec::from_iter(all.filter(|line| line.contains("transactions")))
        };
        if has_transactions {
            cluster.use_transactions();
        }
        assert_eq!(lines(&mut cluster), [""; 0]);
        create(&mut cluster, assigned("solo", &[(0, &[2]), (1, &[3])]));
        let lines = lines(&mut cluster);
        assert_eq!(lines.len(), usize::from(has_transactions && is_enabled));
        for line in lines {
            let subject = "broker 2 has the last in-sync replica of partition solo-0";
            assert!(line.contains(subject) && line.contains("such brokers: 2"), "{line}");
        }
    }
}

#[test]
fn without_a_silence_timeout_closed_connections_fence_no_broker() {
    let mut cluster = Watched::new(&[]);
    cluster.set(&[1], Gone);
    cluster.stays_calm(4500);
    cluster.set(&[1], Running);
    cluster.stays_calm(3500);
    // A crash that no probe sees waits for the session.
    cluster.set(&[1], Gone);
    cluster.fences_after(8900, 1);
}

#[test]
fn without_a_silence_timeout_closed_connections_still_let_a_restart_register() {
    let mut cluster = Watched::new(&[]);
    cluster.set(&[1], Gone);
    cluster.stays_calm(3500);
    assert!(!cluster.is_duplicate(1, |_| {}));
}

#[test]
fn the_minimum_isr_is_named_as_an_obstacle_only_with_a_silence_timeout() {
    for (properties, named) in [(&[][..], 0), (&[SILENCE], 1)] {
        let mut cluster = Watched::new(properties);
        cluster.alter(0, &[1, 2]);
        cluster.set(&[1], Firewalled);
        cluster.wait(1100);
        let brokers = view(&mut cluster).brokers;
        assert_eq!(brokers.iter().filter(|broker| !broker.needed_by.is_empty()).count(), named);
    }
}

#[test]
fn a_standby_probes_and_uses_the_proof_as_soon_as_it_leads() {
    let mut cluster = Watched::new(&[]);
    cluster.depose();
    cluster.set(&[1], Dead);
    cluster.set(&[2, 3, 4], Disconnected);
    cluster.wait(100);
    cluster.elect();
    assert_eq!(cluster.fenced(), [1]);
}

#[test]
fn a_new_leader_waits_for_brokers_that_have_not_found_it() {
    for state in [Gone, Disconnected, Paused] {
        let mut cluster = Watched::new(&[SILENCE]);
        cluster.depose();
        cluster.set(&[1], state);
        cluster.elect();
        cluster.fences_after(9000, 1);
    }
}

#[test]
fn a_refusal_proves_nothing_about_a_broker_that_has_outlived_it() {
    let mut cluster = Watched::new(&[]);
    cluster.set(&[1], Firewalled);
    cluster.stays_calm(2000);
    // Its connections close, first at this leader and then at a new one.
    cluster.1.lock().unwrap().brokers.get_mut(&1).unwrap().0 = Dead;
    cluster.stays_calm(1000);
    cluster.failover();
    cluster.stays_calm(3000);
}

#[test]
fn closed_connections_count_after_a_heartbeat_interval_and_a_second() {
    let mut cluster = Watched::new(&[LONG_SILENCE]);
    cluster.set(&[1], Gone);
    cluster.stays_calm(2900);
    cluster.set(&[1], Running);
    cluster.stays_calm(4000);
    cluster.set(&[1], Gone);
    cluster.fences_after(3000, 1);
    assert_eq!(cluster.show(2), "leader 2 isr [2, 3]");
}

#[test]
fn a_listener_that_accepts_or_a_pause_leaves_it_to_the_session() {
    for (state, properties) in [(Disconnected, &[LONG_SILENCE][..]), (Paused, &[])] {
        let mut cluster = Watched::new(properties);
        cluster.set(&[1], state);
        cluster.fences_after(8900, 1);
    }
}

#[test]
fn each_setting_turns_off_what_it_names() {
    for (key, delay) in [("probes", 3000), ("early.fencing", 8900)] {
        let key = format!("quorate.broker.{key}.enable");
        let mut cluster = Watched::new(&[(&key, "false"), LONG_SILENCE]);
        assert!(cluster.1.lock().unwrap().probed.is_empty());
        cluster.set(&[1], Dead);
        cluster.fences_after(delay, 1);
    }
    assert!(harness::config().set(SILENCE.0, "999").is_err());
}

#[test]
fn nothing_is_early_when_most_brokers_vanish() {
    for state in [Dead, Gone, Paused] {
        let mut cluster = Watched::new(&[SILENCE]);
        cluster.set(&[1], state);
        cluster.run();
        cluster.skip(5);
        cluster.set(&[2, 4], state);
        cluster.skip(5);
        cluster.stays_calm(8800);
    }
}

#[test]
fn a_refusal_during_a_common_fault_never_becomes_proof() {
    let mut cluster = Watched::new(&[LONG_SILENCE]);
    cluster.set(&ALL, Dead);
    assert!(cluster.is_duplicate(1, |_| {}));
    cluster.stays_calm(2000);
    assert!(cluster.is_duplicate(1, |_| {}));
    cluster.set(&[2, 3, 4], Running);
    cluster.fences_after(2970, 1);
}

#[test]
fn the_wait_starts_again_when_the_majority_or_a_stalled_controller_returns() {
    let mut cluster = Watched::new(&[LONG_SILENCE]);
    cluster.set(&ALL, Gone);
    cluster.wait(3500);
    cluster.set(&[2, 3, 4], Running);
    cluster.fences_after(2970, 1);

    let mut cluster = Watched::new(&[SILENCE]);
    cluster.set(&[1], Paused);
    cluster.skip(2000);
    cluster.fences_after(1500, 1);
}

#[test]
fn suspicion_changes_nothing_while_a_partition_needs_the_broker() {
    let mut cluster = Watched::new(&[LONG_SILENCE]);
    cluster.alter(2, &[1, 2]);
    cluster.set(&[2], Gone);
    cluster.stays_calm(5000);
    cluster.alter(2, &[1, 2, 3]);
    cluster.wait(1100);
    assert_eq!(cluster.fenced(), [2]);
}

#[test]
fn suspicion_is_abandoned_when_a_partition_comes_to_need_the_broker() {
    let mut cluster = Watched::new(&[LONG_SILENCE]);
    cluster.set(&[1], Gone);
    cluster.stays_calm(2990);
    cluster.skip(30);
    cluster.step();
    assert_eq!(
        [cluster.show(0), cluster.show(2)],
        ["leader 2 isr [2, 3]", "leader 1 isr [1, 2, 3]"]
    );
    cluster.fence(3);
    assert_eq!((cluster.fenced(), &*cluster.show(2)), (vec![3], "leader 1 isr [1, 2]"));
}

#[test]
fn proof_causes_no_unclean_election_until_the_session_would_have_ended() {
    for (fails_over, returns) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut cluster = Watched::new(&[("unclean.leader.election.enable", "true")]);
        cluster.inherit(&[config("min.insync.replicas", "1")]);
        cluster.alter(0, &[1]);
        cluster.wait(2000);
        cluster.set(&[1], Dead);
        cluster.wait(20);
        if fails_over {
            cluster.failover();
        }
        cluster.wait(8800);
        assert_eq!(cluster.show(0), "leader -1 isr [] elr [1] last [1]");
        if returns {
            cluster.set(&[1], Running);
            cluster.beat(1, |_| {});
        }
        cluster.wait(200);
        let expected = if returns { "leader 1 isr [1]" } else { "leader 2 isr [2] recovering" };
        assert_eq!(cluster.show(0), expected);
    }
}

#[test]
fn a_brokers_return_ends_the_wait_for_unclean_elections() {
    let mut cluster = Watched::new(&[("unclean.leader.election.enable", "true")]);
    cluster.inherit(&[config("min.insync.replicas", "1")]);
    cluster.alter(0, &[1]);
    for state in [Dead, Running] {
        cluster.set(&[1], state);
        cluster.wait(2000);
        assert_eq!(cluster.is_fenced(1), state == Dead);
    }
    cluster.fence(1);
    assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
}

#[test]
fn a_suspect_is_not_fenced_if_a_partition_that_it_follows_has_come_to_need_it() {
    let mut cluster = Watched::new(&[LONG_SILENCE]);
    let followed = (3..12).map(|partition_id| {
        MetadataRecord::Partition(PartitionRecord {
            partition_id,
            ..partition(&[2, 1, 4], &[2, 1, 4])
        })
    });
    let led = (12..30).map(|partition_id| {
        MetadataRecord::Partition(PartitionRecord { partition_id, ..partition(&[4, 2], &[4, 2]) })
    });
    cluster.inherit(&Vec::from_iter(followed.chain(led)));
    cluster.wait(2000);
    cluster.set(&[1], Gone);
    cluster.stays_calm(2990);
    cluster.skip(30);
    cluster.step();
    assert_eq!(cluster.show(0), "leader 2 isr [2, 3]");
    // Broker 4 is still moving its leaderships when broker 1 is about to be fenced.
    cluster.fence(4);
    assert_eq!((cluster.fenced(), &*cluster.show(11)), (vec![4], "leader 2 isr [2, 1]"));
}

#[test]
fn of_two_suspects_only_one_leaves_a_minimal_isr() {
    let mut cluster = Watched::new(&[LONG_SILENCE]);
    cluster.set(&[1, 2], Gone);
    cluster.wait(8000);
    assert_eq!((cluster.fenced(), &*cluster.show(1)), (vec![1], "leader 2 isr [2, 3]"));
}

#[test]
fn false_alarms_end_with_a_heartbeat_and_back_off_except_for_proof() {
    let mut cluster = Watched::new(&[SILENCE]);
    for backoff in [60_000, 120_000] {
        cluster.set(&[4], Paused);
        cluster.fences_after(1500, 4);
        cluster.set(&[4], Running);
        assert!(!cluster.beat(4, |_| {}).is_fenced);
        cluster.wait(backoff - 5000);
        cluster.set(&[4], Paused);
        cluster.stays_calm(4000);
        cluster.set(&[4], Running);
        cluster.wait(2000);
    }
    cluster.set(&[4], Paused);
    cluster.fences_after(1500, 4);
    for is_backing_off in [false, true] {
        cluster.set(&[4], Running);
        cluster.wait(2100);
        cluster.set(&[4], Dead);
        cluster.wait(100);
        assert_eq!(cluster.is_fenced(4), !is_backing_off);
    }
}

#[test]
fn a_heartbeat_from_before_the_death_does_not_unfence() {
    let mut cluster = Watched::new(&[]);
    let (request, sent_at) = (cluster.heartbeat(1, |_| {}), cluster.now());
    cluster.wait(10);
    cluster.set(&[1], Dead);
    cluster.wait(20);
    cluster.send_frame_from(sent_at, harness::request_frame(1, &request));
    cluster.stays_calm(100);
    assert!(cluster.is_fenced(1));
}

#[test]
fn a_restart_after_proof_registers_at_once_with_the_same_listeners_and_directories() {
    let mut cluster = Watched::new(&[]);
    cluster.set(&[1], Dead);
    cluster.wait(100);
    cluster.set(&[1], Restarting);
    cluster.wait(100);
    assert!(cluster.is_duplicate(1, |it| it.listeners[0].port += 1));
    assert!(cluster.is_duplicate(1, |it| it.log_dirs.truncate(1)));
    assert!(!cluster.is_duplicate(1, |_| {}));
    assert!(!cluster.beat(1, |_| {}).is_fenced);
}

#[test]
fn a_restart_without_proof_waits_until_the_old_process_would_have_reconnected() {
    let mut cluster = Watched::new(&[]);
    cluster.set(&[1], Restarting);
    cluster.stays_calm(2900);
    assert!(cluster.is_duplicate(1, |_| {}));
    cluster.stays_calm(200);
    assert!(!cluster.is_duplicate(1, |_| {}));
    assert_eq!(cluster.show(0), "leader 2 isr [2, 3]");
}

#[test]
fn a_copy_never_replaces_a_broker_that_may_be_alive() {
    for state in [Running, Firewalled, Disconnected, Paused] {
        let mut cluster = Watched::new(&[SILENCE]);
        cluster.set(&[1], state);
        cluster.wait(5000);
        assert_eq!(cluster.is_fenced(1), state == Paused);
        assert!(cluster.is_duplicate(1, |_| {}));
    }
}
