//! Snapshots that lose data, and a node that the others outvote.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_node::app::{Builder, ReadError, Replicated, WriteError};
use quorate_node::testing::Cluster;

use crate::app::disk::{Stored, Sum, formatted, start};
use crate::app::{LONG, alarms, eventually};

fn lossy(error: u64) -> Arc<Mutex<Stored>> {
    Arc::new(Mutex::new(Stored { error, ..Stored::default() }))
}

#[tokio::test]
async fn a_load_that_changes_the_digest_stops_the_node_until_that_is_accepted() {
    let (dir, stored) = (formatted("one"), lossy(1));
    let node = start(dir.path(), &lossy(0)).await.unwrap();
    node.write(10).await.unwrap();
    node.snapshot().await.unwrap();
    node.shutdown().await.unwrap();

    let stopped = start(dir.path(), &stored).await.unwrap().stopped().await.to_string();
    // The database has committed the wrong state, and would not load the snapshot again.
    let refused = start(dir.path(), &stored).await.unwrap_err().to_string();
    for error in [stopped, refused] {
        assert!(error.contains("0xb after `App::load`, but was 0xa at `App::snapshot`"), "{error}");
    }
    let builder = Replicated::builder(dir.path()).listen("127.0.0.1:0").timeout(LONG);
    let node = builder.ignore_snapshot_digest(true).start(Sum::on(&stored)).await.unwrap();
    assert_eq!(node.write(100).await.unwrap().reply, 111);
    node.shutdown().await.unwrap();
    start(dir.path(), &stored).await.unwrap().shutdown().await.unwrap();
}

#[tokio::test]
async fn a_trial_load_discards_a_lossy_snapshot_in_an_older_format_too() {
    let (dir, scratch) = (formatted("one"), lossy(0));
    let builder = Replicated::builder(dir.path()).listen("127.0.0.1:0").timeout(LONG).max_format(2);
    let copy = scratch.clone();
    let node = builder.trial_load(move || Ok(Sum::on(&copy))).start(Sum::default()).await.unwrap();
    node.write(1).await.unwrap();
    node.snapshot().await.unwrap();
    scratch.lock().unwrap().error = 1;
    node.write(1).await.unwrap();
    let error = node.snapshot().await.unwrap_err().to_string();
    assert!(error.contains("the trial load failed: the digest is 0x3"), "{error}");
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_outvoted_node_serves_only_local_reads_but_a_tie_stops_nobody() {
    let stores = [0; 4].map(lossy);
    let third = stores[3].clone();
    let app = move |id| Sum::on(&stores[usize::try_from(id).unwrap()]);
    let settings = |it: Builder<Sum>| it.timeout(LONG).digest_interval(Duration::from_millis(50));
    let mut cluster = Cluster::start_with(3, app, settings).await.unwrap();
    cluster.node(3).write(1).await.unwrap();
    cluster.kill(1).await;
    // A later digest than any that node 1 has reported.
    cluster.node(3).session().await.unwrap();
    cluster.kill(3).await;
    third.lock().unwrap().sum += 100;
    cluster.restart(3).await.unwrap();
    cluster.node(2).session().await.unwrap();
    eventually(|| [2, 3].iter().all(|id| cluster.node(*id).status().diverged_at.is_some())).await;
    assert_eq!(cluster.node(3).read(|app| app.sum).await, Ok(101));

    cluster.restart(1).await.unwrap();
    let node = cluster.node(3);
    let outvoted = async {
        while !alarms(&node).await.contains("may be the only sound state") {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG, outvoted).await.unwrap();
    assert_eq!(node.read(|app| app.sum).await, Err(ReadError::Diverged));
    assert_eq!(node.write(1).await, Err(WriteError::Diverged));
    assert_eq!(node.read_local(|app| app.sum), Ok(101));
    assert_eq!(cluster.node(2).read(|app| app.sum).await, Ok(1));
}
