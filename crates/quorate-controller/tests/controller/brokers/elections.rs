use std::time::Duration;

use quorate_core::message::code::*;
use quorate_wire::message::ElectLeadersRequest;
use quorate_wire::metadata::{FeatureLevelRecord, MetadataRecord, PartitionRecord};

use super::cluster::*;
use crate::fixtures::election;

const UNCLEAN: &str = "unclean.leader.election.enable";

fn set_elr(cluster: &mut Cluster, feature_level: i16) {
    let record = FeatureLevelRecord { name: ELR.into(), feature_level, ..Default::default() };
    cluster.inherit(&[MetadataRecord::FeatureLevel(record)]);
}

/// Brokers 1 and 2 stop in this order. Broker 3 runs, but is out of sync.
fn leaderless() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[1, 2, 3], &[1, 2])]);
    cluster.pass(9, &[2, 3]);
    assert_eq!(cluster.show(0), "leader 2 isr [2] elr [1]");
    cluster.pass(9, &[3]);
    assert_eq!(cluster.show(0), "leader -1 isr [] elr [1, 2] last [2]");
    cluster
}

#[test]
fn a_cleanly_restarted_elr_member_is_elected_in_the_batch_that_unfences_it() {
    let mut cluster = leaderless();
    cluster.start(1, true);
    assert_eq!(cluster.show(0), "leader 1 isr [1] elr [2]");
    assert!(matches!(
        cluster.take_batches().last().unwrap()[..],
        [MetadataRecord::BrokerRegistrationChange(_), MetadataRecord::PartitionChange(_)]
    ));
}

#[test]
fn the_last_known_leader_is_elected_only_when_the_elr_is_empty() {
    let mut cluster = leaderless();
    cluster.start(2, false);
    assert_eq!(cluster.show(0), "leader -1 isr [] elr [1] last [2]");
    cluster.start(1, false);
    assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
}

#[test]
fn a_topic_config_enables_unclean_elections() {
    let mut cluster = leaderless();
    cluster.inherit(&[config(UNCLEAN, "true")]);
    assert_eq!(cluster.show(0), "leader 3 isr [3] recovering");
    cluster.start(1, false);
    cluster.fence(3);
    assert_eq!(cluster.show(0), "leader 1 isr [1] recovering");
}

#[test]
fn switching_the_elr_feature_strands_no_leaderless_partition() {
    let mut cluster = leaderless();
    set_elr(&mut cluster, 0);
    cluster.start(1, true);
    assert_eq!(cluster.show(0), "leader 1 isr [1]");
    cluster.pass(9, &[3]);
    assert_eq!(cluster.show(0), "leader -1 isr [1]");
    set_elr(&mut cluster, 1);
    cluster.start(1, false);
    assert_eq!(cluster.show(0), "leader 1 isr [1] recovering");
}

/// Every ISR, ELR and leader or last known leader of four replicas.
fn all_states() -> Vec<PartitionRecord> {
    let mut states = Vec::new();
    for (isr, elr) in (0..256).map(|n| (n / 16, n % 16)).filter(|(isr, elr)| isr & elr == 0) {
        let mut state = partition(&ALL, &subset(isr));
        state.isr.reverse();
        state.eligible_leader_replicas = Some(subset(elr));
        for leader in subset(isr) {
            states.push(PartitionRecord { leader, ..state.clone() });
        }
        for last in [vec![], vec![3], vec![3, 4]].into_iter().filter(|_| isr == 0) {
            states.push(PartitionRecord { last_known_elr: Some(last), ..state.clone() });
        }
    }
    states
}

fn subset(bits: i32) -> Vec<i32> {
    ALL.into_iter().filter(|id| bits & (1 << (id - 1)) != 0).collect()
}

#[test]
fn elections_follow_kafkas_order_in_every_state() {
    let states = all_states();
    for (fenced, unclean) in (0..32).map(|n| (subset(n), n >= 16)) {
        let mut cluster = Cluster::with(33, true, |config| {
            assert!(config.set(UNCLEAN, &unclean.to_string()).unwrap());
        });
        fenced.iter().for_each(|&id| cluster.fence(id));
        cluster.create(4, states.clone());
        let first = |ids: &[i32]| ids.iter().copied().filter(|id| !fenced.contains(id)).min();
        for (index, before) in (0..).zip(&states) {
            let elr = before.eligible_leader_replicas.as_deref().unwrap();
            let last = before.last_known_elr.as_deref().unwrap_or_default();
            let current = first(&[before.leader]).filter(|&id| id >= 0);
            let clean = current.or(first(&before.isr)).or(first(elr));
            let last_known = first(last).filter(|_| elr.is_empty() && last.len() == 1);
            let leader = clean.or(last_known).or(first(&ALL).filter(|_| unclean));

            let after = cluster.partition(index);
            assert_eq!(
                (after.leader, after.leader_recovery_state == 1),
                (leader.unwrap_or(-1), leader != clean),
                "{before:?}, fenced {fenced:?}, unclean {unclean}"
            );
            assert_eq!(after.leader_epoch, 5 + i32::from(after.leader != before.leader));
            assert!(leader.is_none_or(|leader| after.isr.contains(&leader)));
            let elr = after.eligible_leader_replicas.unwrap_or_default();
            assert!(after.isr.iter().all(|id| !elr.contains(id) && !fenced.contains(id)));
        }
    }
}

#[test]
fn leadership_returns_to_preferred_replicas_in_paced_steps_if_enabled() {
    for is_enabled in [true, false] {
        let mut cluster = Cluster::with(33, true, |config| {
            config.auto_leader_rebalance_enable = is_enabled;
            config.leader_imbalance_check_interval = Duration::from_secs(5);
            config.step_partitions = 2;
        });
        let mut partitions = vec![partition(&[1, 2], &[2, 1]); 3];
        partitions.push(partition(&[1, 2, 3], &[3, 2]));
        cluster.create(1, partitions);
        let assert_leaders = |cluster: &Cluster, expected| {
            let leaders = [0, 1, 2, 3].map(|index| cluster.partition(index).leader);
            assert_eq!(leaders, if is_enabled { expected } else { [2, 2, 2, 3] });
        };
        cluster.pass(5, &ALL);
        assert_leaders(&cluster, [1, 1, 2, 3]);
        cluster.advance(Duration::from_millis(20));
        assert_leaders(&cluster, [1, 1, 1, 3]);
        cluster.alter(3, &[3, 2, 1]);
        cluster.pass(6, &ALL);
        assert_leaders(&cluster, [1, 1, 1, 1]);
        cluster.take_records();
        cluster.pass(6, &ALL);
        assert_eq!(cluster.take_records(), []);
    }
}

#[test]
fn a_newly_allowed_unclean_election_waits_for_its_own_timer() {
    let mut cluster = Cluster::with(33, true, |config| {
        config.leader_imbalance_check_interval = Duration::from_secs(1);
        config.unclean_election_interval = Duration::from_secs(5);
    });
    cluster.create(1, vec![partition(&[1, 2], &[1])]);
    cluster.fence(1);
    cluster.pass(6, &[2]);
    cluster.replicate(&[config(UNCLEAN, "true")]);
    cluster.pass(3, &[2]);
    assert_eq!(cluster.show(0), "leader -1 isr [] elr [1] last [1]");
    cluster.pass(1, &[2]);
    assert_eq!(cluster.show(0), "leader 2 isr [2] recovering");
}

/// Returns the index and error code of each partition in the response.
fn elect(cluster: &mut Cluster, request: &ElectLeadersRequest) -> Vec<(i32, i16)> {
    let topics = cluster.call(request).replica_election_results;
    let results = topics.iter().flat_map(|topic| &topic.partition_result);
    results.map(|result| (result.partition_id, result.error_code)).collect()
}

#[test]
fn preferred_elections_have_the_same_results_at_every_step_size() {
    for step in [1, 2, 3, 1000] {
        let mut cluster = Cluster::with(33, true, |config| config.step_partitions = step);
        let isrs: [&[i32]; 4] = [&[2, 1], &[1, 2], &[2], &[2, 1]];
        cluster.create(1, isrs.map(|isr| partition(&[1, 2], isr)).into());
        let listed = election(0, &[("t", &[0, 1, 2, 9]), ("empty", &[]), ("unknown", &[0])]);
        assert_eq!(
            elect(&mut cluster, &listed),
            [
                (0, 0),
                (1, ELECTION_NOT_NEEDED),
                (2, PREFERRED_LEADER_NOT_AVAILABLE),
                (9, UNKNOWN_TOPIC_OR_PARTITION),
                (0, UNKNOWN_TOPIC_OR_PARTITION)
            ]
        );
        let all = ElectLeadersRequest { topic_partitions: None, ..listed };
        assert_eq!(elect(&mut cluster, &all), [(2, PREFERRED_LEADER_NOT_AVAILABLE), (3, 0)]);
        assert_eq!([0, 1, 2, 3].map(|index| cluster.partition(index).leader), [1, 1, 2, 1]);
    }
}

#[test]
fn a_requested_unclean_election_overrides_the_topic_config() {
    let mut cluster = leaderless();
    let request = |election_type| election(election_type, &[("t", &[0, 0])]);
    cluster.take_records();
    assert_eq!(cluster.call(&request(2)).error_code, INVALID_REQUEST);
    assert_eq!(elect(&mut cluster, &request(0)), [(0, PREFERRED_LEADER_NOT_AVAILABLE); 2]);
    assert_eq!(elect(&mut cluster, &request(1)), [(0, 0); 2]);
    assert_eq!(cluster.show(0), "leader 3 isr [3] recovering");
    assert_eq!(cluster.take_records().len(), 1);
    assert_eq!(elect(&mut cluster, &request(1)), [(0, ELECTION_NOT_NEEDED); 2]);
    cluster.fence(3);
    assert_eq!(elect(&mut cluster, &request(1)), [(0, ELIGIBLE_LEADERS_NOT_AVAILABLE); 2]);
}

#[test]
fn only_an_automatic_rebalance_is_paced() {
    for count in [50, 51, 300] {
        let mut c = Cluster::with(33, true, |it| {
            it.leader_imbalance_check_interval = Duration::from_secs(1)
        });
        c.create(1, vec![partition(&[1, 2], &[2, 1]); count]);
        c.advance(Duration::from_millis(1400));
        assert_eq!(c.latest().leader_count(1), 50);
        c.advance(Duration::from_millis(500));
        assert_eq!(c.latest().leader_count(1), count.min(100));
        c.call(&ElectLeadersRequest { topic_partitions: None, ..Default::default() });
        assert_eq!(c.latest().leader_count(1), count);
    }
}

#[test]
fn a_large_rebalance_speeds_up() {
    let mut c =
        Cluster::with(33, true, |it| it.leader_imbalance_check_interval = Duration::from_secs(1));
    c.create(1, vec![partition(&[1, 2], &[2, 1]); 5000]);
    c.pass(30, &ALL);
    assert_eq!(c.latest().leader_count(1), 2950);
    c.pass(17, &ALL);
    assert_eq!(c.latest().leader_count(1), 5000);
}

#[test]
fn only_a_periodic_rebalance_passes_over_a_broker_that_has_just_returned() {
    let mut c =
        Cluster::with(33, true, |it| it.leader_imbalance_check_interval = Duration::from_secs(60));
    c.create(1, [&[1, 2][..], &[1, 2], &[1]].map(|it| partition(it, it)).into());
    c.pass(57, &ALL[1..]);
    c.start(1, true);
    for index in [0, 1] {
        c.alter(index, &[2, 1]);
    }
    let topic = c.latest().topics(None).next().unwrap().name().to_owned();
    c.call(&crate::fixtures::election(0, &[(&topic, &[1])]));
    for (seconds, leaders) in [(0, [2, 1, 1]), (9, [2, 1, 1]), (1, [1, 1, 1])] {
        c.pass(seconds, &ALL);
        assert_eq!([0, 1, 2].map(|it| c.partition(it).leader), leaders);
    }
}
