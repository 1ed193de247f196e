//! Errors name what a program has, not the controller's flags and properties.

use std::error::Error;
use std::net::TcpListener;

use quorate_node::app::{self, ReadError, Replicated, TransferError};

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{List, cluster, eventually, write};

#[track_caller]
fn assert_for_programs(error: impl Error, advice: &str) {
    let text = error.to_string();
    let words = [
        " --",
        "controller",
        "node.id",
        "log.dir",
        "`listeners`",
        "CONTROLLER",
        "`quorate ",
        "Kafka",
        "Java",
        "CLUSTER_ACTION",
    ];
    assert!(text.contains(advice) && !words.iter().any(|it| text.contains(it)), "{text}");
}

#[tokio::test]
async fn errors_of_a_start_name_no_property() {
    let (dir, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = taken.local_addr().unwrap().to_string();
    app::format(dir.path(), "cluster", 1).standalone(&address).unwrap();
    let builder = || Replicated::builder(dir.path());
    let error = builder().start(List::default()).await.unwrap_err();
    assert!(error.to_string().starts_with(&format!("cannot listen on {address}: ")), "{error}");
    assert_for_programs(error, "free the port, or correct the address");

    let alone = builder().configure(|config| {
        config.core.bootstrap_servers.clear();
        config.listeners[0].port = 0;
    });
    let error = alone.start(List::default()).await.unwrap_err();
    assert_for_programs(error, "`Config::bootstrap_servers`");

    let running = builder().listen("127.0.0.1:0").start(List::default()).await.unwrap();
    assert_for_programs(builder().start(List::default()).await.unwrap_err(), "is locked");
    running.shutdown().await.unwrap();
}

#[test]
fn errors_of_reads_and_transfers_name_nothing_of_kafka() {
    assert_for_programs(ReadError::Unsupported, "older release");
    assert_for_programs(ReadError::Unauthorized, "authorizer");
    assert_for_programs(TransferError::Unsupported, "older release");
}

#[tokio::test]
async fn errors_of_voter_changes_name_no_flag() {
    let mut cluster = cluster(3).await;
    write(&cluster.node(1), "a").await;
    let admin = cluster.node(1).admin().with_timeout(std::time::Duration::from_secs(3));
    // A removal can be repeated.
    for id in [2, 3, 3] {
        cluster.node(1).remove_voter(id).await.unwrap();
    }
    eventually(|| cluster.node(1).status().voters == [1]).await;
    assert_for_programs(cluster.node(1).remove_voter(1).await.unwrap_err(), "add another voter");

    for id in 1..=3 {
        cluster.kill(id).await;
    }
    assert_for_programs(admin.leader().await.unwrap_err(), "check the addresses");
}

#[tokio::test]
async fn a_voter_at_the_address_of_a_lost_one_advises_the_removal() {
    let mut fleet = Fleet::started().await;
    fleet.stop(&[3]).await;
    app::format(fleet.dir(4), "fleet", 4).joining().unwrap();
    let builder = Replicated::builder(fleet.dir(4)).listen(fleet.address(3));
    fleet.start_with(4, builder.peers([fleet.address(1), fleet.address(2)])).await;
    fleet.node(1).add_voter(4, fleet.address(3)).await.unwrap();
    let advice = "If voter 3 is gone for good, remove it with `remove_voter`";
    let has_advice = |alarm: &app::Alarm| alarm.message.contains(advice);
    wait_for(fleet.node(4), |metrics| metrics.alarms.iter().any(has_advice)).await;
    fleet.node(1).remove_voter(3).await.unwrap();
    fleet.wait_for_voters(&[1, 2, 4]).await;
    fleet.stop(&[1, 2, 4]).await;
}
