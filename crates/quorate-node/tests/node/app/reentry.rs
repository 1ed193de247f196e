//! Calls from a program's closures, and waits that must end with the node.

use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use quorate_node::app::{
    App, Context, Offset, ReadError, Replicated, Result, Snapshot, SnapshotReader, Stopped,
};
use quorate_node::testing::Cluster;
use tokio::time::timeout;

use crate::app::{LONG, List, cluster, write};

/// Runs `call` on a thread that may hang. Its argument starts a write, and returns once the node has
/// had time to wait for the locks that the caller holds.
async fn beside_a_write(call: fn(&Replicated<List>, &dyn Fn()) -> bool) {
    // A deadlocked node cannot be shut down.
    let cluster = std::mem::ManuallyDrop::new(cluster(1).await);
    let node = cluster.node(1);
    write(&node, "a").await;
    let (result, returned) = tokio::sync::oneshot::channel();
    let runtime = tokio::runtime::Handle::current();
    thread::spawn(move || {
        let start_write = || {
            let (writer, (polled, was_polled)) = (node.clone(), mpsc::channel());
            runtime.spawn(async move {
                polled.send(()).unwrap();
                write(&writer, "b").await
            });
            was_polled.recv().unwrap();
            thread::sleep(Duration::from_millis(500));
        };
        result.send(call(&node, &start_write))
    });
    assert!(timeout(LONG, returned).await.expect("the call hangs").unwrap());
    write(&cluster.node(1), "c").await;
    drop(std::mem::ManuallyDrop::into_inner(cluster));
}

#[tokio::test]
async fn a_read_inside_a_read_sees_the_same_state_although_a_write_waits() {
    beside_a_write(|node, start_write| {
        let outer = |list: &List| {
            start_write();
            node.read_local(|inner| inner.0 == list.0)
        };
        node.read_local(outer) == Ok(Ok(true))
    })
    .await;
}

#[tokio::test]
async fn a_subscriber_may_ask_for_the_status_and_the_state_although_a_change_waits() {
    beside_a_write(|node, start_write| {
        let status = node.watch();
        let borrowed = status.borrow();
        start_write();
        node.status().applied >= borrowed.applied && node.read_local(|_| ()).is_ok()
    })
    .await;
}

struct Introspective(Arc<OnceLock<Replicated<Introspective>>>);

impl App for Introspective {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, _: &Context, (): ()) -> Result<()> {
        Ok(self.0.get().unwrap().read_local(|_| ())?)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([()]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        from.read()
    }
}

#[tokio::test]
async fn a_read_inside_apply_stops_the_node_with_a_message() {
    let slot = Arc::new(OnceLock::new());
    let shared = Arc::clone(&slot);
    let cluster = Cluster::start(1, move |_| Introspective(shared.clone())).await.unwrap();
    let node = slot.get_or_init(|| cluster.node(1));
    node.read(|_| ()).await.unwrap();
    node.write(()).await.unwrap_err();
    let stopped = timeout(LONG, node.stopped()).await.unwrap();
    assert!(matches!(&stopped, Stopped::App(text) if text.contains("its own node")), "{stopped}");
}

#[tokio::test]
async fn every_wait_ends_with_the_node() {
    for fails in [false, true] {
        let cluster = cluster(1).await;
        let node = cluster.node(1);
        let mut status = node.watch();
        let never = async { status.wait_for(|status| status.voters.len() > 1).await.is_err() };
        let stop = async {
            if fails {
                node.write("fail".to_owned()).await.unwrap_err();
            } else {
                node.shutdown().await.unwrap();
            }
        };
        let waits =
            async { tokio::join!(never, node.read_at_least(Offset(1 << 40), |_| ()), stop) };
        let (has_ended, read, ()) = timeout(LONG, waits).await.expect("a wait outlives the node");
        assert!(has_ended && status.borrow().stopped.is_some());
        assert_eq!(read, Err(ReadError::Stopped));

        let mut late = node.watch();
        assert!(late.wait_for(|status| status.stopped.is_some()).await.is_ok());
        assert!(timeout(LONG, late.changed()).await.unwrap().is_err());
    }
}
