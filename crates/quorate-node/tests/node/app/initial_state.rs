//! Clusters that begin with a database that already has data.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_node::app::{self, Builder, Recovery, Replicated};
use quorate_node::testing::Cluster;

use crate::app::LONG;
use crate::app::disk::{Stored, Sum, formatted, start};
use crate::app::fleet::{Fleet, wait_for};
use crate::app::identities::has_initial_id;

fn database(sum: u64) -> Arc<Mutex<Stored>> {
    Arc::new(Mutex::new(Stored { sum, ..Stored::default() }))
}

#[tokio::test]
async fn a_new_node_gets_the_data_with_which_the_first_voters_began() {
    for voters in [1, 3] {
        let app = move |id| Sum::on(&database(if id <= voters { 5 } else { 0 }));
        let mut cluster = Cluster::start_with(voters, app, |it| it.timeout(LONG)).await.unwrap();
        for id in 1..=voters {
            wait_for(&cluster.node(id), |it| it.snapshot.is_some()).await;
        }
        assert_eq!(cluster.node(1).write(1).await.unwrap().reply, 6);
        let new = cluster.join().await.unwrap();
        assert_eq!(cluster.node(new).read(|app| app.sum).await, Ok(6));
        assert!(voters > 1 || cluster.node(1).read_local(|app| app.loads) == Ok(0));
    }
}

fn first_voter(fleet: &Fleet, id: i32, count: i32) -> Builder<Sum> {
    if !fleet.dir(id).exists() {
        let voters = (1..=count).map(|id| (id, fleet.address(id)));
        app::format(fleet.dir(id), "one", id).voters(voters).unwrap();
    }
    Replicated::builder(fleet.dir(id)).timeout(LONG).configure(|config| {
        config.core.fetch_timeout = Duration::from_secs(10);
        config.core.shutdown_timeout = Duration::from_millis(100);
    })
}

#[tokio::test]
async fn a_first_voter_with_other_data_stops_at_the_first_batch() {
    let (fleet, stores) = (Fleet::new(), [0, 5].map(database));
    let one = first_voter(&fleet, 1, 2).start(Sum::on(&stores[0])).await.unwrap();
    let two = first_voter(&fleet, 2, 2).start(Sum::on(&stores[1])).await.unwrap();
    let either = async {
        tokio::select! { it = one.stopped() => it, it = two.stopped() => it }
    };
    let stopped = tokio::time::timeout(LONG, either).await.unwrap().to_string();
    assert!(stopped.contains("initial state differs"), "{stopped}");
    drop(tokio::join!(one.shutdown(), two.shutdown()));
    assert_eq!(stores.each_ref().map(|it| it.lock().unwrap().sum), [0, 5]);

    fleet.recovery(2).from_state("one", Sum::on(&stores[1])).await.unwrap();
    let copy = start(&fleet.dir(2), &database(0)).await.unwrap();
    assert_eq!((copy.read(|app| app.sum).await, copy.status().format), (Ok(5), 3));
    copy.shutdown().await.unwrap();
}

#[tokio::test]
async fn no_snapshot_overwrites_the_data_of_a_late_first_voter() {
    let (fleet, stored, mut others) = (Fleet::new(), database(5), Vec::new());
    for id in 1..=3 {
        others.push(first_voter(&fleet, id, 3).start(Sum::default()).await.unwrap());
    }
    for node in &others {
        wait_for(node, |it| it.snapshot.is_some()).await;
    }
    // A new cluster needs all its voters once. Node 3 then returns as if it had seen no record.
    others.pop().unwrap().shutdown().await.unwrap();
    std::fs::remove_dir_all(fleet.dir(3)).unwrap();
    // At the second start, the snapshot is in its own directory.
    for _ in 0..2 {
        let late = first_voter(&fleet, 3, 3).start(Sum::on(&stored)).await.unwrap();
        let stopped = tokio::time::timeout(LONG, late.stopped()).await.unwrap().to_string();
        assert!(stopped.contains("cannot load") && stopped.contains("state differs"), "{stopped}");
        assert_eq!(stored.lock().unwrap().sum, 5);
    }
    for node in others {
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_first_voter_that_changes_its_id_is_still_compared_before_a_load() {
    let (fleet, stored) = (Fleet::new(), database(5));
    let start = async |id, app| {
        let voters = (1..=3).map(|id| (id, fleet.address(id)));
        let builder = Replicated::builder(fleet.dir(id)).create_or_join("one", id, voters);
        let builder = builder.timeout(LONG).configure(|config| {
            config.core.election_timeout = Duration::from_millis(200);
            config.core.shutdown_timeout = Duration::from_millis(100);
        });
        builder.start(app).await.unwrap()
    };
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(start(id, Sum::default()).await);
    }
    for node in &nodes {
        wait_for(node, |metrics| metrics.is_ready() && metrics.snapshot.is_some()).await;
    }
    for node in nodes.drain(..) {
        node.shutdown().await.unwrap();
    }
    std::fs::remove_dir_all(fleet.dir(3)).unwrap();

    let mut late = start(3, Sum::on(&stored)).await;
    for id in [1, 2] {
        nodes.push(start(id, Sum::default()).await);
    }
    for is_restart in [false, true] {
        if is_restart {
            late = start(3, Sum::on(&stored)).await;
        }
        let stopped = tokio::time::timeout(LONG, late.stopped()).await.unwrap().to_string();
        assert!(stopped.contains("cannot load") && stopped.contains("state differs"), "{stopped}");
        assert_eq!(stored.lock().unwrap().sum, 5);
        assert!(!has_initial_id(&fleet.dir(3)));
        assert!(fleet.dir(3).join("quorate-initial-state").exists());
    }
    for node in nodes {
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_cluster_is_recovered_from_a_database_alone() {
    let (lost, used, fleet) = (formatted("one"), database(0), Fleet::new());
    let node = start(lost.path(), &used).await.unwrap();
    let mut session = node.session().await.unwrap();
    session.write(5).await.unwrap();
    node.shutdown().await.unwrap();

    for (id, stored, has_session) in [(1, used, true), (2, database(5), false)] {
        let recovery = || Recovery::new(fleet.dir(id), id, fleet.address(id));
        recovery().dry_run(true).from_state("one", Sum::on(&stored)).await.unwrap();
        assert!(!fleet.dir(id).exists());
        assert_eq!(stored.lock().unwrap().progress.is_empty(), !has_session);
        recovery().from_state("one", Sum::on(&stored)).await.unwrap();
        // The second state stands for a node that joins.
        for (stored, loads) in [(stored, 0), (database(0), 1)] {
            let node = start(&fleet.dir(id), &stored).await.unwrap();
            assert_eq!(node.write_once(session.id(), 1, 5).await.is_ok(), has_session);
            assert_eq!(node.read(|app| (app.sum, app.loads)).await, Ok((5, loads)));
            node.shutdown().await.unwrap();
        }
    }
}
