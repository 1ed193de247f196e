//! Old nodes beside a restored cluster, rehearsals, and several restores of one backup.

use std::fs;
use std::path::PathBuf;

use quorate_node::app::Metrics;

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{list, write};

/// Returns stopped nodes, and their backup with the command `a`.
async fn backed_up() -> (Fleet, PathBuf) {
    let mut fleet = Fleet::started().await;
    let file = fleet.root.path().join("backup");
    write(fleet.node(1), "a").await;
    fleet.node(1).backup(&file).await.unwrap();
    fleet.stop(&[1, 2, 3]).await;
    (fleet, file)
}

fn reports(metrics: &Metrics, code: &str) -> bool {
    metrics.not_ready.as_ref().is_some_and(|it| it.code == code)
        && metrics.alarms.iter().any(|it| it.code == code)
}

#[tokio::test]
async fn an_old_majority_retires_until_the_recovery_is_abandoned() {
    let (mut fleet, file) = backed_up().await;
    fleet.recovery(1).restore(&file).await.unwrap();
    fleet.start(&[2, 3]).await;
    assert_eq!(write(fleet.node(2), "old").await, 2);
    fleet.start(&[1]).await;
    for id in [2, 3] {
        wait_for(fleet.node(id), |it| reports(it, "retired-voter") && !it.status.is_leader()).await;
    }
    assert_eq!(write(fleet.node(1), "new").await, 2);

    fleet.stop(&[1, 2, 3]).await;
    for id in [2, 3] {
        fleet.start(&[id]).await;
        assert!(reports(&fleet.node(id).metrics().await, "retired-voter"));
        fleet.stop(&[id]).await;
        fs::remove_file(fleet.dir(id).join("__cluster_metadata-0/retired-voter")).unwrap();
    }
    fleet.start(&[2, 3]).await;
    assert_eq!(list(fleet.node(3)).await, ["a", "old"]);
    fleet.stop(&[2, 3]).await;
}

#[tokio::test]
async fn a_rehearsal_at_the_address_of_a_peer_does_not_stop_the_cluster() {
    let (mut fleet, file) = backed_up().await;
    fleet.recovery(4).restore(&file).await.unwrap();
    fleet.start(&[4]).await;
    // Without a leader, each node tries all its peers.
    fleet.start_with(1, fleet.builder(1, &[1, 2, 3]).peers([fleet.address(4)])).await;
    wait_for(fleet.node(1), |it| it.alarms.iter().any(|it| it.code == "retired-voter")).await;
    fleet.start_with(2, fleet.builder(2, &[1, 2, 3]).peers([fleet.address(4)])).await;
    assert_eq!(write(fleet.node(1), "b").await, 2);
    for id in [1, 2, 4] {
        wait_for(fleet.node(id), Metrics::is_ready).await;
    }
    fleet.stop(&[1, 2, 4]).await;
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn several_restores_are_not_ready_and_a_later_recovery_retires_the_one_that_is_kept() {
    let (mut fleet, file) = backed_up().await;
    for id in 1..=3 {
        fleet.recovery(id).restore(&file).await.unwrap();
    }
    fleet.start(&[1, 2, 3]).await;
    for id in 1..=3 {
        wait_for(fleet.node(id), |it| reports(it, "two-histories")).await;
    }
    fleet.wipe(&[2, 3]).await;
    fleet.start(&[2, 3]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;

    fleet.stop(&[1, 2, 3]).await;
    fleet.recovery(1).recover().await.unwrap();
    fleet.start(&[2, 3]).await;
    write(fleet.node(2), "old").await;
    fleet.start(&[1]).await;
    for id in [2, 3] {
        wait_for(fleet.node(id), |it| reports(it, "retired-voter") && !it.status.is_leader()).await;
    }
    wait_for(fleet.node(1), Metrics::is_ready).await;
    fleet.stop(&[1, 2, 3]).await;
}
