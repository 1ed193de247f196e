//! Linearizable reads on the leader, followers and observers.

use std::time::Duration;

use bytes::Bytes;
use quorate_node::raw::{Outcome, ReadError};
use quorate_testkit::local::{LocalCluster, Recorder, run};

/// Starts a node that applies slowly enough that a read which skips the wait misses a record.
fn start_slow(cluster: &mut LocalCluster<Recorder>, id: i32) {
    cluster.start_machine(id, Recorder::slow(Duration::from_millis(1)));
}

async fn write(cluster: &LocalCluster<Recorder>) {
    let (leader, token) = cluster.settled().await;
    let outcome = cluster.node(leader).handle().append(&token, vec![Bytes::from("x")]).await;
    assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
}

async fn read(cluster: &LocalCluster<Recorder>, id: i32) -> usize {
    let handle = cluster.node(id).handle();
    let index = handle.read_barrier().await.unwrap();
    assert!(*handle.applied().borrow() >= index);
    cluster.machine(id).values().len()
}

#[test]
fn a_read_on_any_node_sees_the_last_write_and_appends_nothing() {
    run(async {
        let mut cluster = LocalCluster::new(4).voters(3);
        (1..=4).for_each(|id| start_slow(&mut cluster, id));
        for written in 1..=80 {
            write(&cluster).await;
            let id = i32::try_from(written % 4).unwrap() + 1;
            assert_eq!(read(&cluster, id).await, written, "node {id}");
        }
        let (leader, _) = cluster.settled().await;
        let end = cluster.describe(leader).await.log_end.offset;
        let reads = (0..2000).map(|i| {
            let handle = cluster.node(i % 4 + 1).handle().clone();
            tokio::spawn(async move { handle.read_index().await })
        });
        for read in reads.collect::<Vec<_>>() {
            assert_eq!(read.await.unwrap(), Ok(end));
        }
        assert_eq!(cluster.describe(leader).await.log_end.offset, end);
    });
}

#[test]
fn a_read_outlasts_its_leader_but_needs_a_majority() {
    run(async {
        let mut cluster = LocalCluster::new(3)
            .configure(|config| config.core.shutdown_timeout = Duration::from_millis(1));
        (1..=3).for_each(|id| start_slow(&mut cluster, id));
        write(&cluster).await;
        let (old, _) = cluster.settled().await;
        cluster.stop(old).await;
        assert_eq!(read(&cluster, old % 3 + 1).await, 1);

        let (leader, _) = cluster.settled().await;
        cluster.stop(6 - old - leader).await;
        let handle = cluster.node(leader).handle().clone();
        let mut alone = std::pin::pin!(handle.read_index());
        assert!(tokio::time::timeout(Duration::from_millis(200), &mut alone).await.is_err());
        cluster.stop(leader).await;
        assert_eq!(alone.await, Err(ReadError::Stopped));
        assert_eq!(handle.read_barrier().await, Err(ReadError::Stopped));
    });
}
