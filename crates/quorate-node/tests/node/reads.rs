//! Linearizable reads on the leader, followers and observers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_node::{CommittedBatch, Leadership, Outcome, ReadError, StateMachine};
use quorate_testkit::local::{LocalCluster, run};

/// Counts records, slowly enough that a read which skips the wait misses them.
#[derive(Clone, Default)]
pub(crate) struct Count(Arc<AtomicUsize>);

impl StateMachine for Count {
    fn apply(&mut self, batch: &CommittedBatch) {
        std::thread::sleep(Duration::from_millis(1));
        self.0.fetch_add(batch.records().count(), Ordering::SeqCst);
    }

    fn leader_changed(&mut self, _: &Leadership) {}
}

async fn write(cluster: &LocalCluster<Count>) {
    let (leader, token) = cluster.leader().await;
    let outcome = cluster.node(leader).handle().append(&token, vec![Bytes::from("x")]).await;
    assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
}

async fn read(cluster: &LocalCluster<Count>, id: i32) -> usize {
    let handle = cluster.node(id).handle();
    let index = handle.read_barrier().await.unwrap();
    assert!(*handle.applied().borrow() >= index);
    cluster.machine(id).0.load(Ordering::SeqCst)
}

#[test]
fn a_read_on_any_node_sees_the_last_write_and_appends_nothing() {
    run(async {
        let cluster = LocalCluster::<Count>::new(4).voters(3).started();
        for written in 1..=80 {
            write(&cluster).await;
            let id = i32::try_from(written % 4).unwrap() + 1;
            assert_eq!(read(&cluster, id).await, written, "node {id}");
        }
        let (leader, _) = cluster.leader().await;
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
        let mut cluster = LocalCluster::<Count>::new(3)
            .configure(|config| config.core.shutdown_timeout = Duration::from_millis(1))
            .started();
        write(&cluster).await;
        let (old, _) = cluster.leader().await;
        cluster.stop(old).await;
        assert_eq!(read(&cluster, old % 3 + 1).await, 1);

        let (leader, _) = cluster.leader().await;
        cluster.stop(6 - old - leader).await;
        let handle = cluster.node(leader).handle().clone();
        let mut alone = std::pin::pin!(handle.read_index());
        assert!(tokio::time::timeout(Duration::from_millis(200), &mut alone).await.is_err());
        cluster.stop(leader).await;
        assert_eq!(alone.await, Err(ReadError::Stopped));
        assert_eq!(handle.read_barrier().await, Err(ReadError::Stopped));
    });
}
