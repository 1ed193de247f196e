//! Retired brokers, on both sides of each limit on a list of brokers.

use std::sync::mpsc::channel;

use quorate_controller::Hooks;
use quorate_maintenance::condition::format_registered;
use quorate_maintenance::plans::layout;
use quorate_wire::metadata::{MetadataRecord, RegisterBrokerRecord};

use super::cluster::*;
use crate::describe_brokers::view;
use crate::harness::{self, FEATURES, Harness};

/// Adds fenced brokers from id 10 on, and then broker 20,000, which has a replica and is down.
fn add_retired(cluster: &mut Cluster, count: i32) {
    let ids = (10..10 + count).chain([20_000]);
    let records = ids.map(|broker_id| {
        let rack = Some(format!("rack-{}", broker_id % 2));
        let record = RegisterBrokerRecord { broker_id, rack, fenced: true, ..Default::default() };
        MetadataRecord::RegisterBroker(record)
    });
    cluster.inherit(&Vec::from_iter(records));
    cluster.create(1, vec![partition(&[1, 20_000], &[1])]);
    cluster.pass(2, &ALL);
}

#[test]
fn the_overview_and_the_findings_keep_a_failed_broker_behind_a_thousand_retired_ones() {
    for retired in [995, 996, 1500] {
        let (sender, reports) = channel();
        let hooks = Hooks {
            on_overview: Some(Box::new(move |overview| sender.send(overview).unwrap())),
            ..Hooks::default()
        };
        let controller = harness::hooked(FEATURES, harness::config(), hooks);
        let mut harness = Harness::start(controller, 8 << 20);
        harness.elect();
        let cluster = &mut Cluster::on(harness);
        add_retired(cluster, retired);
        let overview = reports.try_iter().last().unwrap();
        let ids = Vec::from_iter(overview.brokers.iter().map(|broker| broker.id));
        assert_eq!(ids, Vec::from_iter(ALL.into_iter().chain(10..1005).chain([20_000])));
        assert_eq!(overview.health.down, [20_000]);
        assert_eq!(i32::try_from(overview.retired_brokers), Ok(retired));
    }
}

#[test]
fn the_tools_and_the_planner_keep_it_behind_ten_thousand() {
    for (retired, planned) in [(9995, 10_000), (9996, 7)] {
        let cluster = &mut Cluster::new();
        add_retired(cluster, retired);
        let brokers = view(cluster).brokers;
        assert_eq!((brokers.len(), brokers.last().unwrap().broker_id), (10_000, 20_000));
        assert_eq!(layout(cluster.latest(), &[]).brokers.len(), planned, "one stays in each rack");
        assert!(layout(cluster.latest(), &[500]).brokers.iter().any(|broker| broker.id == 500));
        let named = format_registered(cluster.latest());
        assert!(named.ends_with(&format!(", 54, 20000 and {} more", retired - 45)), "{named}");
    }
}
