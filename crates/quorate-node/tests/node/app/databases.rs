//! The joining of a database, and what the guide promises to applications that use one.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use quorate_node::app::{
    self, App, Builder, Context, Metrics, Replicated, Result, Snapshot, SnapshotReader,
};
use quorate_node::testing::Cluster;
use tokio::runtime::Handle;

use crate::app::disk::{Stored, Sum, formatted};
use crate::app::fleet::{Fleet, wait_for};
use crate::app::{LONG, alarms, eventually};

/// Like a database whose snapshot is a file, it always has one item.
#[derive(Default)]
struct OneItem {
    inner: Sum,
    is_on_disk: bool,
    has_digest: bool,
    has_failing_view: bool,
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
        if self.has_failing_view {
            return Err("no view".into());
        }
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

/// Starts a cluster in memory with the command 1. Node 2 will have the database `stored`.
async fn cluster_for(
    stored: &Arc<Mutex<Stored>>,
    has_digest: &Arc<AtomicBool>,
) -> Cluster<OneItem> {
    let stored = stored.clone();
    let has_digest = has_digest.clone();
    let app = move |id| {
        let app = match id {
            1 => OneItem::default(),
            2 => OneItem::on(&stored),
            _ => OneItem::on(&database(0)),
        };
        OneItem { has_digest: has_digest.load(Ordering::Relaxed), ..app }
    };
    let cluster = Cluster::start_with(1, app, settings).await.unwrap();
    cluster.node(1).write(1).await.unwrap();
    cluster
}

async fn stop_reason(node: &Replicated<OneItem>) -> String {
    tokio::select! {
        stopped = node.stopped() => stopped.to_string(),
        Ok(sum) = node.read(|app| app.inner.sum) => panic!("the node serves the sum {sum}"),
    }
}

/// The states that the node has saved before a load.
fn saved_states(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let is_saved = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("quorate-replaced-") && name.ends_with(".backup")
    };
    paths.filter(is_saved).collect()
}

/// Restores a saved state beside its cluster, and returns its sum.
async fn restored_sum(file: &Path) -> u64 {
    let fleet = Fleet::new();
    assert_eq!(fleet.recovery(1).restore(file).await.unwrap().cluster, "replaced-state");
    let builder = settings(Replicated::builder(fleet.dir(1)));
    let node = builder.start(OneItem::on(&database(0))).await.unwrap();
    let sum = node.read(|app| app.inner.sum).await.unwrap();
    node.shutdown().await.unwrap();
    sum
}

#[tokio::test]
async fn a_joining_database_in_doubt_stops_and_can_join_after_the_first_snapshot() {
    // For the application, this database is empty. Only its bytes differ.
    let stored = database(100);
    let mut cluster = cluster_for(&stored, &Arc::default()).await;
    cluster.join().await.unwrap();
    for _ in 0..2 {
        let stopped = stop_reason(&cluster.node(2)).await;
        assert!(stopped.contains("initial state may differ"), "{stopped}");
        assert_eq!(stored.lock().unwrap().sum, 100);
        assert!(!cluster.dir(2).join("quorate-unverified-state").exists());
        cluster.restart(2).await.unwrap();
    }
    let equal = cluster.join().await.unwrap();
    assert_eq!(cluster.node(equal).read(|app| app.inner.sum).await, Ok(1));

    // The steps of the message.
    cluster.kill(2).await;
    *stored.lock().unwrap() = Stored { sum: 100, ..Stored::default() };
    fs::remove_dir_all(cluster.dir(2)).unwrap();
    cluster.node(1).snapshot().await.unwrap();
    app::format(cluster.dir(2), "test", 2).joining().unwrap();
    cluster.restart(2).await.unwrap();
    assert_eq!(cluster.node(2).read(|app| app.inner.sum).await, Ok(1));
    assert_eq!(saved_states(&cluster.dir(2)).len(), 1);
}

#[tokio::test]
async fn a_restored_database_in_doubt_has_no_leader_to_ask_and_needs_the_override() {
    let cluster = cluster_for(&database(0), &Arc::default()).await;
    let fleet = Fleet::new();
    let file = fleet.root.path().join("backup");
    cluster.node(1).backup(&file).await.unwrap();
    fleet.recovery(1).cluster("copy").restore(&file).await.unwrap();
    let builder = || settings(Replicated::builder(fleet.dir(1)));

    let stored = database(100);
    let unreadable = OneItem { has_failing_view: true, ..OneItem::on(&stored) };
    for (app, next_step) in
        [(unreadable, "`App::snapshot` fails"), (OneItem::on(&stored), "ignore_snapshot_digest")]
    {
        let node = builder().start(app).await.unwrap();
        let stopped = stop_reason(&node).await;
        assert!(stopped.contains(next_step), "{stopped}");
        drop(node.shutdown().await);
    }
    let node = builder().ignore_snapshot_digest(true).start(OneItem::on(&stored)).await.unwrap();
    assert_eq!(node.read(|app| app.inner.sum).await, Ok(101));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_database_is_saved_before_its_first_load_and_never_afterwards() {
    let stored = database(5);
    let mut cluster = cluster_for(&stored, &Arc::default()).await;
    cluster.node(1).snapshot().await.unwrap();
    cluster.join().await.unwrap();
    assert_eq!(cluster.node(2).read(|app| app.inner.sum).await, Ok(1));
    let saved = saved_states(&cluster.dir(2));
    assert_eq!(saved.len(), 1, "the rows are lost");
    assert_eq!(restored_sum(&saved[0]).await, 5);
    let inode = fs::metadata(&saved[0]).unwrap().ino();

    // A crash before the commit of the load leaves the first database. Another one is mounted then.
    for (sum, count) in [(5, 1), (7, 2)] {
        cluster.kill(2).await;
        *stored.lock().unwrap() = Stored { sum, ..Stored::default() };
        cluster.restart(2).await.unwrap();
        assert_eq!(cluster.node(2).read(|app| app.inner.sum).await, Ok(1));
        assert_eq!(saved_states(&cluster.dir(2)).len(), count);
        assert_eq!(fs::metadata(&saved[0]).unwrap().ino(), inode);
    }
    let second = saved_states(&cluster.dir(2)).into_iter().find(|file| *file != saved[0]);
    assert_eq!(restored_sum(&second.unwrap()).await, 7);

    cluster.kill(2).await;
    cluster.node(1).write(1).await.unwrap();
    cluster.node(1).snapshot().await.unwrap();
    copy_snapshots(&cluster, 1, 2);
    cluster.restart(2).await.unwrap();
    assert_eq!(cluster.node(2).read(|app| (app.inner.sum, app.inner.loads)).await, Ok((2, 1)));
    assert_eq!(saved_states(&cluster.dir(2)).len(), 2);

    // This database equals the one with which the cluster began.
    let equal = cluster.join().await.unwrap();
    assert_eq!(cluster.node(equal).read(|app| app.inner.loads).await, Ok(1));
    assert!(saved_states(&cluster.dir(equal)).is_empty());
}

#[tokio::test]
async fn a_database_that_has_applied_only_control_records_is_saved_too() {
    let stored = database(5);
    let mut cluster = cluster_for(&stored, &Arc::default()).await;
    cluster.join().await.unwrap();
    stop_reason(&cluster.node(2)).await;
    assert!(!stored.lock().unwrap().progress.is_empty());
    cluster.kill(2).await;
    cluster.node(1).write(1).await.unwrap();
    cluster.node(1).snapshot().await.unwrap();
    copy_snapshots(&cluster, 1, 2);
    cluster.restart(2).await.unwrap();
    assert_eq!(cluster.node(2).read(|app| app.inner.sum).await, Ok(2));
    assert_eq!(restored_sum(&saved_states(&cluster.dir(2))[0]).await, 5);
}

#[tokio::test]
async fn a_database_that_cannot_be_saved_is_not_replaced() {
    let dir = formatted("one");
    let start = |app| settings(Replicated::builder(dir.path())).start(app);
    let node = start(OneItem::default()).await.unwrap();
    node.write(1).await.unwrap();
    node.snapshot().await.unwrap();
    node.shutdown().await.unwrap();

    let stored = database(5);
    let node = start(OneItem { has_failing_view: true, ..OneItem::on(&stored) }).await.unwrap();
    let stopped = stop_reason(&node).await;
    assert!(stopped.contains("its data is unchanged") && stopped.contains("no view"), "{stopped}");
    drop(node.shutdown().await);

    let part = dir.path().join("quorate-replaced.part");
    fs::create_dir(&part).unwrap();
    let node = start(OneItem::on(&stored)).await.unwrap();
    let stopped = stop_reason(&node).await;
    assert!(stopped.contains("its data is unchanged"), "{stopped}");
    drop(node.shutdown().await);
    assert_eq!(stored.lock().unwrap().sum, 5);
    assert!(saved_states(dir.path()).is_empty());

    // A crash during the save leaves such a file.
    fs::remove_dir(&part).unwrap();
    fs::write(&part, "unfinished").unwrap();
    let node = start(OneItem::on(&stored)).await.unwrap();
    assert_eq!(node.read(|app| app.inner.sum).await, Ok(1));
    node.shutdown().await.unwrap();
    assert_eq!(restored_sum(&saved_states(dir.path())[0]).await, 5);
    assert!(!part.exists());
}

#[tokio::test]
async fn the_warning_of_an_earlier_release_stays_until_a_snapshot_or_a_digest_decides() {
    for is_decided_by_digest in [false, true] {
        let has_digest = Arc::<AtomicBool>::default();
        let doubtful = database(0);
        let mut cluster = cluster_for(&doubtful, &has_digest).await;
        cluster.join().await.unwrap();
        cluster.node(2).read(|_| ()).await.unwrap();
        // Release 0.1.5 leaves this, if the database had the sum 100 when it joined.
        cluster.kill(2).await;
        doubtful.lock().unwrap().sum += 100;
        let marker = cluster.dir(2).join("quorate-unverified-state");
        fs::write(&marker, "").unwrap();
        for _ in 0..2 {
            cluster.restart(2).await.unwrap();
            wait_for(&cluster.node(2), |metrics| metrics.is_ready() && is_unverified(metrics))
                .await;
        }
        assert!(alarms(&cluster.node(2)).await.contains("Implement `App::digest`"));

        if is_decided_by_digest {
            has_digest.store(true, Ordering::Relaxed);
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
        let saved = saved_states(&cluster.dir(2));
        assert_eq!(saved.len(), usize::from(!is_decided_by_digest));
        for file in saved {
            assert_eq!(restored_sum(&file).await, 101);
        }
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
