//! The joining of a database, and what the guide promises to applications that use one.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use quorate_node::app::{
    App, Builder, Context, Metrics, Replicated, Result, Snapshot, SnapshotReader,
};
use quorate_node::testing::Cluster;
use tokio::runtime::Handle;

use crate::app::disk::{Stored, Sum, formatted};
use crate::app::fleet::wait_for;
use crate::app::{LONG, alarms, eventually};

/// Like a database whose snapshot is a file, it always has one item.
#[derive(Default)]
struct OneItem {
    inner: Sum,
    is_on_disk: bool,
    has_digest: bool,
    /// The first view waits until this channel closes.
    view_gate: Mutex<Option<mpsc::Receiver<()>>>,
    /// Each method waits for a timer of this runtime.
    runtime: Option<Handle>,
}

impl OneItem {
    fn on(stored: &Arc<Mutex<Stored>>) -> OneItem {
        OneItem { inner: Sum::on(stored), is_on_disk: true, ..OneItem::default() }
    }

    fn block(&self) {
        if let Some(runtime) = &self.runtime {
            runtime.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        }
    }
}

impl App for OneItem {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, at: &Context, amount: u64) -> Result<u64> {
        self.block();
        self.inner.apply(at, amount)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        self.block();
        let gate = self.view_gate.lock().unwrap().take();
        Ok(self.inner.snapshot()?.chain(Snapshot::new(gate.into_iter().flatten())))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.block();
        self.inner.load(from)
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        self.block();
        if self.is_on_disk { self.inner.open() } else { Ok(None) }
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        self.block();
        self.inner.commit(progress)
    }

    /// The hundreds stand for bytes of the file that are not part of the state.
    fn digest(&self) -> Result<Option<u64>> {
        Ok(self.has_digest.then_some(self.inner.sum % 100))
    }
}

fn database(sum: u64) -> Arc<Mutex<Stored>> {
    Arc::new(Mutex::new(Stored { sum, ..Stored::default() }))
}

fn settings(builder: Builder<OneItem>) -> Builder<OneItem> {
    builder.listen("127.0.0.1:0").timeout(LONG).digest_interval(Duration::from_millis(50))
}

fn is_unverified(metrics: &Metrics) -> bool {
    metrics.alarms.iter().any(|alarm| alarm.code == "unverified-state")
}

#[tokio::test]
async fn a_blocked_initial_view_lets_writes_pass_and_a_database_with_rows_still_stops() {
    let dir = formatted("one");
    let start = |app| settings(Replicated::builder(dir.path())).start(app);
    let (_closed_gate, gate) = mpsc::channel();
    let app = OneItem { view_gate: Mutex::new(Some(gate)), ..OneItem::default() };
    let node = start(app).await.unwrap();
    assert_eq!(node.write(1).await.unwrap().reply, 1);
    node.shutdown().await.unwrap();

    // It replays the log from its first record, as a joining node does.
    let stored = database(5);
    let node = start(OneItem::on(&stored)).await.unwrap();
    let stopped = tokio::time::timeout(LONG, node.stopped()).await.unwrap().to_string();
    assert!(stopped.contains("initial state differs"), "{stopped}");
    assert_eq!(stored.lock().unwrap().sum, 5);
}

#[tokio::test]
async fn a_database_with_another_digest_stops_and_names_the_digest() {
    let dir = formatted("one");
    let start =
        |app| settings(Replicated::builder(dir.path())).start(OneItem { has_digest: true, ..app });
    let node = start(OneItem::default()).await.unwrap();
    node.write(1).await.unwrap();
    node.shutdown().await.unwrap();
    let node = start(OneItem::on(&database(5))).await.unwrap();
    let stopped = tokio::time::timeout(LONG, node.stopped()).await.unwrap().to_string();
    assert!(stopped.contains("(the digest differs)"), "{stopped}");
}

#[tokio::test]
async fn a_joining_database_in_doubt_warns_until_a_snapshot_or_a_digest_decides() {
    for is_decided_by_digest in [false, true] {
        let has_digest = Arc::new(Mutex::new(false));
        let program = has_digest.clone();
        let doubtful = database(100);
        let stored = doubtful.clone();
        let app = move |id| {
            let app = match id {
                1 => OneItem::default(),
                2 => OneItem::on(&stored),
                _ => OneItem::on(&database(0)),
            };
            OneItem { has_digest: *program.lock().unwrap(), ..app }
        };
        let mut cluster = Cluster::start_with(1, app, settings).await.unwrap();
        cluster.node(1).write(1).await.unwrap();
        cluster.join().await.unwrap();
        cluster.join().await.unwrap();
        let marker = cluster.dir(2).join("quorate-unverified-state");
        wait_for(&cluster.node(2), is_unverified).await;
        eventually(|| marker.exists()).await;
        cluster.restart(2).await.unwrap();
        wait_for(&cluster.node(2), |metrics| metrics.is_ready() && is_unverified(metrics)).await;
        assert!(alarms(&cluster.node(2)).await.contains("Implement `App::digest`"));
        assert!(!is_unverified(&wait_for(&cluster.node(3), Metrics::is_ready).await));

        if is_decided_by_digest {
            *has_digest.lock().unwrap() = true;
            cluster.restart(1).await.unwrap();
        } else {
            // The copy stands for a download, which needs a minute for the log to be cleaned.
            cluster.kill(2).await;
            cluster.node(1).write(0).await.unwrap();
            cluster.node(1).snapshot().await.unwrap();
            copy_snapshots(&cluster, 1, 2);
        }
        cluster.restart(2).await.unwrap();
        eventually(|| !marker.exists()).await;
        wait_for(&cluster.node(2), |metrics| !is_unverified(metrics)).await;
        assert_eq!(doubtful.lock().unwrap().sum, if is_decided_by_digest { 101 } else { 1 });
    }
}

fn copy_snapshots(cluster: &Cluster<OneItem>, from: i32, to: i32) {
    let log = |id| cluster.dir(id).join(quorate_storage::LOG_DIR);
    for entry in log(from).read_dir().unwrap() {
        let name = entry.unwrap().file_name();
        if name.to_string_lossy().ends_with(".checkpoint") {
            std::fs::copy(log(from).join(&name), log(to).join(&name)).unwrap();
        }
    }
}

#[tokio::test]
async fn methods_can_block_on_a_runtime_and_a_read_follows_the_commit() {
    let stored = database(0);
    let connection = stored.clone();
    let app = move |id| {
        let app = if id == 2 { OneItem::on(&stored) } else { OneItem::on(&database(0)) };
        OneItem { runtime: Some(Handle::current()), ..app }
    };
    let mut cluster = Cluster::start_with(1, app, settings).await.unwrap();
    cluster.join().await.unwrap();
    for count in 1..=30 {
        cluster.node(1).write(1).await.unwrap();
        cluster.node(2).read(|_| ()).await.unwrap();
        assert_eq!(connection.lock().unwrap().sum, count);
    }
    assert_eq!(cluster.node(2).read_local(|app| app.inner.loads), Ok(1));
    cluster.node(2).snapshot().await.unwrap();
    // Dropping the cluster would block the only thread of the runtime.
    cluster.kill(2).await;
    cluster.kill(1).await;
}
