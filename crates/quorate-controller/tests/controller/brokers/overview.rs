use std::sync::mpsc::channel;

use quorate_controller::Hooks;

use super::cluster::*;
use crate::harness::{self, FEATURES, Harness};

#[test]
fn the_overview_follows_a_partition_through_an_outage() {
    let (sender, reports) = channel();
    let hooks = Hooks {
        on_overview: Some(Box::new(move |overview| sender.send(overview).unwrap())),
        ..Hooks::default()
    };
    let controller = harness::hooked(FEATURES, harness::config(), hooks);
    let mut harness = Harness::start(controller, 8 << 20);
    harness.elect();
    let mut cluster = Cluster::on(harness);
    let latest = |cluster: &mut Cluster, live: &[i32]| {
        cluster.pass(1, live);
        reports.try_iter().last().unwrap()
    };

    cluster.create(2, vec![partition(&[1, 2, 3], &[1, 2]); 101]);
    assert_eq!(latest(&mut cluster, &ALL).imbalanced_partitions, 0);
    cluster.pass(9, &[2, 3]);
    cluster.pass(9, &[3]);
    let offline = latest(&mut cluster, &[3]);
    assert_eq!((offline.statistics.offline_partitions, offline.imbalanced_partitions), (101, 101));
    assert_eq!(offline.offline_partitions.len(), 100);
    assert_eq!(offline.offline_partitions[0].eligible, [1, 2]);
    let sessions = offline.brokers.iter().filter(|broker| broker.heartbeat_age.is_some());
    assert_eq!(sessions.map(|broker| broker.id).collect::<Vec<_>>(), [3]);

    cluster.start(1, true);
    let clean = latest(&mut cluster, &[1, 3]);
    assert_eq!((clean.elr_elections, clean.unclean_elections), (101, 0));
    assert_eq!((clean.imbalanced_partitions, clean.offline_partitions.len()), (0, 0));
    cluster.inherit(&[config("unclean.leader.election.enable", "true")]);
    cluster.fence(1);
    let unclean = latest(&mut cluster, &[3]);
    assert_eq!((unclean.elr_elections, unclean.unclean_elections), (101, 101));
}

#[test]
fn a_broker_that_has_shut_down_counts_until_it_registers_again() {
    let (sender, reports) = channel();
    let hooks = Hooks {
        on_overview: Some(Box::new(move |overview| sender.send(overview).unwrap())),
        ..Hooks::default()
    };
    let controller = harness::hooked(FEATURES, harness::config(), hooks);
    let mut harness = Harness::start(controller, 8 << 20);
    harness.elect();
    let mut cluster = Cluster::on(harness);
    cluster.create(1, vec![partition(&[1, 2, 3], &[1, 2, 3])]);
    cluster.beat(1, |it| it.want_shut_down = true);
    cluster.pass(10, &[2, 3]);
    assert!(cluster.is_fenced(1));
    assert_eq!(reports.try_iter().last().unwrap().brokers_in_controlled_shutdown, 1);
    cluster.start(1, true);
    cluster.pass(1, &ALL);
    assert_eq!(reports.try_iter().last().unwrap().brokers_in_controlled_shutdown, 0);
}
