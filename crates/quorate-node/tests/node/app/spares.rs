//! A voter pool together with `create_or_join`.

use std::time::Duration;

use quorate_node::app::VoterPool;

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{List, list, write};

fn pool(fleet: &Fleet) -> VoterPool {
    VoterPool::new(3, (1..=4).map(|id| (id, fleet.address(id))))
}

async fn start(fleet: &mut Fleet, id: i32) {
    // Only a lost disk can cause a change.
    let pool = pool(fleet).replace_after(Duration::MAX);
    fleet.start_with(id, fleet.builder(id, &[1, 2, 3]).voter_pool(pool)).await;
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn the_leader_replaces_a_lost_disk_without_the_delay() {
    let mut fleet = Fleet::new();
    for id in [4, 1, 2, 3] {
        start(&mut fleet, id).await;
    }
    write(fleet.node(4), "a").await;
    for id in 1..=4 {
        wait_for(fleet.node(id), |it| it.is_ready()).await;
    }
    fleet.wipe(&[3]).await;
    start(&mut fleet, 3).await;
    // After an election both become fit at about the same time, and either can get the place.
    let voters = wait_for(fleet.node(3), |it| it.is_ready() && it.status.voters.len() == 3).await;
    assert!(matches!(voters.status.voters[..], [1, 2, 3 | 4]));
    fleet.stop(&[1]).await;
    write(fleet.node(3), "b").await;
    assert_eq!(list(fleet.node(3)).await, ["a", "b"]);
    fleet.stop(&[2, 3, 4]).await;
}

#[tokio::test]
async fn an_invalid_pool_is_refused_before_the_directory_is_created() {
    let fleet = Fleet::new();
    for (pool, problem) in [
        (
            VoterPool::new(4, (1..=4).map(|id| (id, fleet.address(id)))),
            "the voter count 4 is not an odd number",
        ),
        (pool(&fleet).zones([(1, "a")]), "the list of zones omits node 2"),
        (pool(&fleet).leader_zone("x"), "the leader zone \"x\" is not"),
        (VoterPool::new(3, [(-1, fleet.address(1))]), "the negative node id -1"),
    ] {
        let start = fleet.builder(1, &[1, 2, 3]).voter_pool(pool).start(List::default());
        let error = start.await.unwrap_err().to_string();
        assert!(error.contains(problem) && !fleet.dir(1).exists(), "{error}");
    }
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_sole_voter_waits_for_the_whole_pool_and_then_grows_before_a_spare_is_ready() {
    let mut fleet = Fleet::new();
    let builder = |fleet: &Fleet, id| fleet.builder(id, &[1]).voter_pool(pool(fleet));
    let alone = builder(&fleet, 1).timeout(Duration::ZERO).start(List::default()).await;
    assert!(matches!(alone, Err(quorate_node::app::StartError::Undecided { .. })), "{alone:?}");
    for id in [4, 3, 2, 1] {
        fleet.start_with(id, builder(&fleet, id)).await;
    }
    for id in 2..=4 {
        wait_for(fleet.node(id), |it| it.is_ready()).await;
    }
    let voters = fleet.node(1).admin().leader().await.unwrap().partition.current_voters;
    assert_eq!(voters.len(), 3);
    fleet.stop(&[1, 2, 3, 4]).await;
}
