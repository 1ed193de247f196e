//! `create_or_join` on new, late and wiped nodes.

use std::time::Duration;

use quorate_node::app::{FormatError, Replicated, StartError};

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{List, list, write};

/// Waits until only `voter` keeps an empty node from voting, and checks that it does not give up.
async fn assert_waits_for(node: &Replicated<List>, voter: i32) {
    let waits = wait_for(node, |metrics| {
        let repair = metrics.storage.repair.as_ref();
        repair.is_some_and(|it| it.is_empty && it.needed_voters.iter().map(|id| id.0).eq([voter]))
    });
    waits.await;
    // Several election timeouts.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let metrics = node.metrics().await;
    assert_eq!((metrics.status.leader, metrics.log_end.0), (None, 0));
    assert!(metrics.storage.repair.is_some() && !metrics.is_ready());
}

#[tokio::test]
async fn a_first_start_waits_for_a_late_node_and_is_repeatable() {
    let mut fleet = Fleet::new();
    fleet.start(&[1, 2, 4]).await;
    assert_waits_for(fleet.node(1), 3).await;
    fleet.stop(&[2]).await;
    fleet.start(&[2]).await;
    assert_waits_for(fleet.node(2), 3).await;
    fleet.start(&[3]).await;
    assert_eq!(write(fleet.node(4), "a").await, 1);
    fleet.wait_for_voters(&[1, 2, 3]).await;
    wait_for(fleet.node(1), |metrics| metrics.status.format == 3).await;

    // A majority is enough from now on.
    fleet.stop(&[1, 2, 3, 4]).await;
    fleet.start(&[2, 3]).await;
    assert_eq!(list(fleet.node(2)).await, ["a"]);
    let other =
        Replicated::builder(fleet.dir(1)).create_or_join("other", 1, [(1, fleet.address(1))]);
    let error = other.start(List::default()).await.unwrap_err();
    assert!(matches!(error, StartError::Format(FormatError::AlreadyFormatted { .. })), "{error}");
    fleet.stop(&[2, 3]).await;
}

#[tokio::test]
async fn a_wiped_disk_votes_only_with_its_records() {
    let mut fleet = Fleet::started().await;
    // Only nodes 1 and 2 have this command.
    fleet.stop(&[3]).await;
    write(fleet.node(1), "a").await;
    fleet.stop(&[1]).await;
    fleet.wipe(&[2]).await;
    fleet.start(&[2, 3]).await;
    let is_refused = |it: &quorate_node::app::Metrics| {
        it.storage.repair.as_ref().is_some_and(|it| !it.is_empty || !it.used_voters.is_empty())
    };
    wait_for(fleet.node(2), is_refused).await;
    let end = fleet.node(3).metrics().await.log_end;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(fleet.node(3).metrics().await.log_end, end, "node 3 was elected");

    fleet.start(&[1]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    fleet.stop(&[1]).await;
    assert_eq!(write(fleet.node(2), "b").await, 2);
    assert_eq!(list(fleet.node(3)).await, ["a", "b"]);
    fleet.stop(&[2, 3]).await;
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_replaced_disk_that_returns_does_not_vote() {
    let mut fleet = Fleet::started().await;
    write(fleet.node(1), "a").await;
    list(fleet.node(2)).await;
    let volume = fleet.root.path().join("volume");
    fleet.stop(&[2]).await;
    std::fs::rename(fleet.dir(2), &volume).unwrap();
    fleet.start(&[2]).await;
    crate::app::eventually(|| !fleet.dir(2).join("quorate-joining").exists()).await;
    list(fleet.node(3)).await;
    fleet.stop(&[3]).await;
    write(fleet.node(2), "acknowledged").await;
    fleet.stop(&[1]).await;
    fleet.wipe(&[2]).await;
    std::fs::rename(&volume, fleet.dir(2)).unwrap();
    fleet.start(&[2, 3]).await;
    // A fetch timeout, and several election timeouts.
    tokio::time::sleep(Duration::from_secs(3)).await;
    fleet.start(&[1]).await;
    write(fleet.node(3), "b").await;
    assert_eq!(list(fleet.node(3)).await, ["a", "acknowledged", "b"]);
    fleet.stop(&[1, 2, 3]).await;
}

#[tokio::test]
async fn peers_can_name_the_voters_differently() {
    let mut fleet = Fleet::new();
    let peers = [1, 2].map(|id| fleet.address(id).replace("127.0.0.1", "localhost"));
    for id in [1, 2] {
        fleet.start_with(id, fleet.builder(id, &[1, 2]).peers(&peers)).await;
    }
    assert_eq!(write(fleet.node(1), "a").await, 1);
    fleet.stop(&[1, 2]).await;
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_wiped_majority_creates_no_second_cluster_and_joins_the_recovered_survivor() {
    let mut fleet = Fleet::started().await;
    // The survivor will tell a wiped node that it is the leader.
    while fleet.node(1).status().leader != Some(2) {
        drop(fleet.node(1).transfer_leadership(2).await);
    }
    write(fleet.node(1), "a").await;
    fleet.stop(&[1]).await;
    fleet.wipe(&[2, 3]).await;
    fleet.start(&[2, 3]).await;
    assert_waits_for(fleet.node(2), 1).await;
    fleet.start(&[1]).await;
    // A fetch timeout, and several election timeouts.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for id in [2, 3] {
        let metrics = fleet.node(id).metrics().await;
        assert!(metrics.log_end.0 == 0 && metrics.storage.repair.is_some(), "{metrics:?}");
    }

    fleet.stop(&[1]).await;
    fleet.recovery(1).recover().await.unwrap();
    fleet.start(&[1]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;
    fleet.stop(&[1]).await;
    assert_eq!(write(fleet.node(2), "b").await, 2);
    fleet.stop(&[2, 3]).await;
}

#[tokio::test]
async fn a_removed_voter_stays_out_and_a_new_disk_replaces_an_added_voter() {
    let mut fleet = Fleet::started().await;
    fleet.node(1).remove_voter(3).await.unwrap();
    fleet.stop(&[3]).await;
    fleet.start(&[3, 4]).await;
    write(fleet.node(3), "a").await;
    for observer in [3, 4] {
        wait_for(fleet.node(observer), |it| it.is_ready() && it.status.voters == [1, 2]).await;
    }
    fleet.node(1).add_voter(4, fleet.address(4)).await.unwrap();
    fleet.wipe(&[4]).await;
    fleet.start_with(4, fleet.builder(4, &[1, 2, 4])).await;
    fleet.wait_for_voters(&[1, 2, 4]).await;
    fleet.stop(&[1]).await;
    assert_eq!(write(fleet.node(4), "b").await, 2);
    fleet.stop(&[2, 3, 4]).await;
}

#[tokio::test]
async fn a_wiped_sole_voter_of_a_grown_cluster_asks_its_peers() {
    let mut fleet = Fleet::started().await;
    write(fleet.node(1), "a").await;
    fleet.wipe(&[1]).await;
    let silent = fleet.builder(1, &[1]).peers([fleet.address(4)]).timeout(Duration::ZERO);
    let error = silent.start(List::default()).await.unwrap_err();
    assert!(matches!(error, StartError::Undecided { .. }) && !fleet.dir(1).exists(), "{error}");
    fleet.start_with(1, fleet.builder(1, &[1]).peers([2, 4].map(|id| fleet.address(id)))).await;
    assert_eq!(list(fleet.node(1)).await, ["a"]);
    fleet.wait_for_voters(&[1, 2, 3]).await;
    fleet.stop(&[1, 2, 3]).await;
}

#[tokio::test]
async fn nodes_that_start_in_order_and_an_observer_that_is_listed_later_vote_when_ready() {
    let mut fleet = Fleet::new();
    for (id, listed) in [(1, &[1][..]), (2, &[1, 2]), (3, &[1, 2]), (3, &[1, 2, 3])] {
        fleet.stop(&[id]).await;
        fleet.start_with(id, fleet.builder(id, listed)).await;
        let ready = wait_for(fleet.node(id), |it| it.is_ready()).await;
        assert_eq!(Vec::from_iter(ready.voters.iter().map(|voter| voter.id)), listed);
    }
    fleet.stop(&[1, 2, 3]).await;
}

/// `cargo xtask voters disks --library` runs more rounds.
#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn disks_are_replaced_under_load_as_fast_as_readiness_allows() {
    let rounds = std::env::var("QUORATE_DISK_ROUNDS").map_or(3, |it| it.parse().unwrap());
    let mut fleet = Fleet::started().await;
    fleet.start(&[4]).await;
    let (client, (stop, stopped)) = (fleet.node(4).clone(), tokio::sync::watch::channel(false));
    let load = tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        for command in (0..u64::MAX).take_while(|_| !*stopped.borrow()).map(|it| it.to_string()) {
            match client.write(command.clone()).await {
                Ok(written) => acknowledged.push((written.reply, command)),
                Err(error) => assert!(error.is_unknown(), "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        acknowledged
    });
    for id in (1..=3).cycle().take(rounds) {
        fleet.wipe(&[id]).await;
        fleet.start_with(id, fleet.builder(id, &[1, 2, 3]).snapshot_bytes(64 << 10)).await;
        wait_for(fleet.node(id), |it| it.is_ready()).await;
    }
    stop.send_replace(true);
    let acknowledged = load.await.unwrap();
    assert!(!acknowledged.is_empty());
    for id in 1..=3 {
        let applied = list(fleet.node(id)).await;
        for (count, command) in &acknowledged {
            assert_eq!(applied.get(usize::try_from(count - 1).unwrap()), Some(command));
        }
    }
    println!("{rounds} disks replaced, {} writes acknowledged and all there", acknowledged.len());
    fleet.stop(&[1, 2, 3, 4]).await;
}
