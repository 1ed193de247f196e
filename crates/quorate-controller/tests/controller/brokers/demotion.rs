use quorate_core::message::code::*;
use quorate_metadata::BROKER_RESOURCE;
use quorate_wire::message::*;

use super::cluster::*;

fn request(name: &str, value: Option<&str>) -> IncrementalAlterConfigsRequest {
    let config = IncrementalAlterableConfig {
        name: "quorate.demoted".into(),
        config_operation: value.is_none().into(),
        value: value.map(Into::into),
        ..Default::default()
    };
    let resource = IncrementalAlterConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: name.into(),
        configs: vec![config],
        ..Default::default()
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn set(cluster: &mut Cluster, name: &str, value: Option<&str>) -> i16 {
    cluster.call(&request(name, value)).responses[0].error_code
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::with(33, true, single_steps);
    let full = partition(&[1, 2, 3], &[1, 2, 3]);
    cluster.create(1, vec![full.clone(), partition(&[1, 2], &[1]), full]);
    cluster.pass(1, &ALL);
    cluster
}

fn leaders(cluster: &Cluster) -> [i32; 3] {
    [0, 1, 2].map(|index| cluster.partition(index).leader)
}

#[test]
fn a_demoted_broker_leads_only_while_no_other_replica_can() {
    let mut cluster = cluster();
    assert_eq!(set(&mut cluster, "1", Some("true")), NONE);
    assert_eq!(leaders(&cluster), [2, 1, 2]);
    assert_eq!(cluster.show(0), "leader 2 isr [1, 2, 3]");
    assert_eq!(cluster.partition(0).replicas, [1, 2, 3]);
    assert_eq!(cluster.alter(1, &[1, 2]).error_code, NEW_LEADER_ELECTED);
    cluster.fence(2);
    assert_eq!(leaders(&cluster), [3, 1, 3]);
    set(&mut cluster, "3", Some("true"));
    assert_eq!(leaders(&cluster), [3, 1, 3]);
}

#[test]
fn a_demotion_outlasts_failovers_restarts_and_rebalances_until_the_promotion() {
    let mut cluster = cluster();
    cluster.send(&request("1", Some("true")));
    cluster.step();
    cluster.commit();
    assert_eq!(leaders(&cluster), [1, 1, 1]);
    cluster.failover();
    assert_eq!(leaders(&cluster), [1, 1, 1], "the successor may be stalled");
    cluster.pass(1, &ALL);
    assert_eq!(leaders(&cluster), [2, 1, 2]);

    cluster.fence(1);
    assert!(cluster.beat(1, |it| it.want_shut_down = true).should_shut_down);
    cluster.start(1, true);
    cluster.alter(0, &[1, 2, 3]);
    cluster.pass(301, &ALL);
    cluster.call(&ElectLeadersRequest { topic_partitions: None, ..Default::default() });
    assert_eq!(leaders(&cluster), [2, 1, 2]);

    // The rebalance avoids a link that is still failing.
    cluster.alter(1, &[1, 2]);
    cluster.alter(2, &[1, 2, 3]);
    cluster.pass(2, &ALL);
    assert_eq!(set(&mut cluster, "1", None), NONE);
    cluster.pass(1, &ALL);
    assert_eq!(leaders(&cluster), [1, 1, 1]);
}

#[test]
fn only_a_registered_broker_is_demoted_but_any_is_promoted() {
    let mut cluster = cluster();
    for (name, value) in [("", "true"), ("9", "true"), ("01", "true"), ("1", "yes")] {
        assert_eq!(set(&mut cluster, name, Some(value)), INVALID_CONFIG, "{name}={value}");
    }
    set(&mut cluster, "4", Some("true"));
    cluster.call(&UnregisterBrokerRequest { broker_id: 4, ..Default::default() });
    assert_eq!(set(&mut cluster, "4", None), NONE);
    assert_eq!(cluster.latest().config(BROKER_RESOURCE, "4", "quorate.demoted"), None);
}

#[test]
fn a_replica_that_joins_below_the_minimum_isr_catches_up_before_it_leads() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[1, 2, 3], &[1])]);
    set(&mut cluster, "1", Some("true"));
    assert_eq!(cluster.alter(0, &[1, 2]).error_code, NONE);
    cluster.pass(20, &ALL);
    assert_eq!(cluster.alter(0, &[1, 2, 3]).error_code, NONE);
    cluster.pass(24, &ALL);
    assert_eq!(cluster.show(0), "leader 1 isr [1, 2, 3]");
    cluster.pass(1, &ALL);
    assert_eq!(cluster.show(0), "leader 2 isr [1, 2, 3]");
}

#[test]
fn a_demoted_replica_is_not_preferred_while_another_member_awaits_its_fencing() {
    let mut cluster = Cluster::with(33, true, single_steps);
    let mut partitions = vec![partition(&[1, 4], &[1, 4]); 30];
    partitions[0] = partition(&[2, 3, 1], &[2, 3, 1]);
    cluster.create(1, partitions);
    cluster.pass(1, &ALL);
    set(&mut cluster, "2", Some("true"));
    cluster.begin(1, |it| it.want_fence = true);
    cluster.send(&request("3", Some("true")));
    cluster.call(&ElectLeadersRequest { topic_partitions: None, ..Default::default() });
    assert_eq!(cluster.show(0), "leader 3 isr [2, 3]");
}
