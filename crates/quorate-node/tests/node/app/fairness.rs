//! Reads and shutdowns beside a busy application.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use quorate_node::app::{App, Context, Result, Snapshot, SnapshotReader, WriteError};
use quorate_node::testing::Cluster;
use tokio::task::JoinSet;

use crate::app::{LONG, cluster, eventually, list};

/// Counts the commands that it has begun.
struct Slow(Arc<AtomicU64>);

impl App for Slow {
    type Command = Vec<u8>;
    type Reply = ();

    fn apply(&mut self, _: &Context, _: Vec<u8>) -> Result<()> {
        self.0.fetch_add(1, SeqCst);
        std::thread::sleep(Duration::from_millis(10));
        Ok(())
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([()]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        from.read()
    }
}

#[tokio::test]
async fn a_read_waits_for_at_most_one_batch() {
    let begun = Arc::new(AtomicU64::new(0));
    let counter = begun.clone();
    let settings = |it: quorate_node::app::Builder<Slow>| {
        it.timeout(LONG).configure(|config| config.core.max_batch_bytes = 2000)
    };
    let cluster = Cluster::start_with(1, move |_| Slow(counter.clone()), settings).await.unwrap();
    let node = cluster.node(1);
    let first = node.write(Vec::new()).await.unwrap().offset;
    // Each command fills a batch.
    let mut writers = JoinSet::new();
    for _ in 0..32 {
        let node = node.clone();
        writers.spawn(async move { while node.write(vec![0; 1500]).await.is_ok() {} });
    }
    let mut passed = Vec::new();
    for _ in 0..20 {
        let last = begun.load(SeqCst);
        eventually(|| begun.load(SeqCst) > last).await;
        let before = begun.load(SeqCst);
        // The executor is busy for several batches after the read has begun.
        let read = node.read_at_least(first, |app| app.0.load(SeqCst));
        let busy = async { std::thread::sleep(Duration::from_millis(50)) };
        let (seen, ()) = tokio::join!(biased; read, busy);
        passed.push(seen.unwrap() - before);
    }
    // A read is overtaken only if this thread does not run for a whole batch before it is queued.
    passed.sort_unstable();
    assert!(passed[10] == 0, "batches that overtook each read: {passed:?}");
}

#[tokio::test]
async fn a_shutdown_refuses_new_writes_and_lets_the_others_finish() {
    for is_leader in [false, true] {
        let cluster = cluster(3).await;
        let leader = cluster.leader().await.unwrap();
        let id = if is_leader { leader } else { leader % 3 + 1 };
        let (node, mut writers) = (cluster.node(id), JoinSet::new());
        for _ in 0..32 {
            let node = node.clone();
            writers.spawn(async move {
                let mut written = 0;
                loop {
                    match node.write("x".to_owned()).await {
                        Ok(_) => written += 1,
                        Err(error) => return (written, error),
                    }
                }
            });
        }
        eventually(|| node.read_local(|list| list.0.len() > 100).unwrap()).await;
        node.shutdown().await.unwrap();
        let (written, errors): (Vec<usize>, Vec<_>) = writers.join_all().await.into_iter().unzip();
        assert!(errors.iter().all(|error| *error == WriteError::Stopped), "{errors:?}");
        assert_eq!(list(&cluster.node(id % 3 + 1)).await.len(), written.iter().sum::<usize>());
    }
}
