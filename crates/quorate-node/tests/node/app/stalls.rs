//! An application that is slow or blocked on one node.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorate_node::app::{
    self, App, Builder, Context, Replicated, Result, Snapshot, SnapshotReader, StartError, Stopped,
};
use quorate_node::testing::Cluster;
use tokio::task::JoinSet;

use crate::app::{LONG, eventually};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Apply,
    /// Each command takes a second, so that no single call looks blocked.
    SlowApply,
    /// Each command takes two seconds, which is still below the limit for a handover.
    SlowerApply,
    Commit,
    Snapshot,
    Iterator,
    Load,
    Read,
}

/// The fault of one node.
#[derive(Clone, Default)]
struct Gate(Arc<(Mutex<Option<Fault>>, AtomicBool)>);

impl Gate {
    fn set(&self, fault: Option<Fault>) {
        *self.0.0.lock().unwrap() = fault;
    }

    fn pass(&self, fault: Fault) {
        let pauses = match fault {
            Fault::SlowApply => 20,
            Fault::SlowerApply => 40,
            _ => usize::MAX,
        };
        for _ in (0..pauses).take_while(|_| *self.0.0.lock().unwrap() == Some(fault)) {
            self.0.1.store(true, SeqCst);
            thread::sleep(Duration::from_millis(50));
        }
    }

    async fn reached(&self) {
        eventually(|| self.0.1.load(SeqCst)).await;
    }
}

/// Counts commands. It has `commit`, but stores nothing.
struct Count(u64, Gate);

impl App for Count {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, _: &Context, _: String) -> Result<u64> {
        self.1.pass(Fault::Apply);
        self.1.pass(Fault::SlowApply);
        self.1.pass(Fault::SlowerApply);
        self.0 += 1;
        Ok(self.0)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        let gate = self.1.clone();
        gate.pass(Fault::Snapshot);
        Ok(Snapshot::new([self.0].into_iter().inspect(move |_| gate.pass(Fault::Iterator))))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.1.pass(Fault::Load);
        self.0 = from.read()?;
        Ok(())
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        Ok(Some(Vec::new()))
    }

    fn commit(&mut self, _: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        self.1.pass(Fault::Commit);
        Ok(())
    }
}

/// Three voters, and the gate of each.
async fn cluster(snapshot_bytes: u64) -> (Cluster<Count>, impl Fn(i32) -> Gate) {
    let gates = [(); 3].map(|()| Gate::default());
    let gate = move |id: i32| gates[usize::try_from(id - 1).unwrap()].clone();
    let of_node = gate.clone();
    let settings = move |it: Builder<Count>| it.timeout(LONG).snapshot_bytes(snapshot_bytes);
    let cluster = Cluster::start_with(3, move |id| Count(0, of_node(id)), settings);
    let cluster = cluster.await.unwrap();
    // A late voter loads the first snapshot, which makes the outcome of its writes in flight unknown.
    for id in 1..=3 {
        cluster.node(id).read(|_| ()).await.unwrap();
    }
    (cluster, gate)
}

async fn add(node: &Replicated<Count>) -> u64 {
    node.write(String::new()).await.unwrap().reply
}

async fn elect(cluster: &Cluster<Count>, id: i32) {
    let transfer =
        async { while cluster.node(id % 3 + 1).transfer_leadership(id).await.is_err() {} };
    tokio::time::timeout(LONG, transfer).await.unwrap();
}

/// Makes a node call the method that has the fault, and waits until it is stuck there.
async fn stall(node: &Replicated<Count>, gate: &Gate, fault: Fault) {
    gate.set(Some(fault));
    let node = node.clone();
    match fault {
        Fault::Snapshot | Fault::Iterator => {
            drop(tokio::spawn(async move { node.snapshot().await }))
        }
        Fault::Read => drop(thread::spawn(move || node.read_local(|it| it.1.pass(fault)))),
        _ => drop(tokio::spawn(async move { node.write(String::new()).await })),
    }
    gate.reached().await;
}

#[tokio::test]
async fn a_blocked_leader_hands_over() {
    let mut cases = JoinSet::new();
    // With `Snapshot`, nothing more is committed, so no follower applies further than the leader.
    for fault in [Fault::Apply, Fault::Commit, Fault::Snapshot, Fault::Read] {
        cases.spawn(async move {
            let (cluster, gate) = cluster(1 << 30).await;
            let leader = cluster.leader().await.unwrap();
            let (blocked, follower) = (cluster.node(leader), cluster.node(leader % 3 + 1));
            add(&blocked).await;
            stall(&blocked, &gate(leader), fault).await;
            let count = add(&follower).await;
            assert_eq!(add(&follower).await, count + 1, "{fault:?}");
            assert_ne!(follower.status().leader, Some(leader), "{fault:?}");
            gate(leader).set(None);
            assert!(add(&blocked).await >= count + 2, "{fault:?}");
        });
    }
    cases.join_all().await;
}

/// The writer waits for the leader's application, so no backlog builds up there.
#[tokio::test]
async fn a_leader_whose_slow_batches_hold_the_writers_back_hands_over() {
    let (cluster, gate) = cluster(1 << 30).await;
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.node(leader % 3 + 1);
    let first = add(&follower).await;
    eventually(|| cluster.node(leader).status().applied >= follower.status().applied).await;
    gate(leader).set(Some(Fault::SlowerApply));
    add(&follower).await;
    gate(leader).reached().await;
    while follower.status().leader == Some(leader) {
        // The next write must not reach the leader before it has begun this batch.
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert!(add(&follower).await < first + 15, "the slow leader stays");
    }
    gate(leader).set(None);
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_node_that_is_elected_while_it_is_behind_hands_over() {
    let mut cases = JoinSet::new();
    for fault in [Fault::SlowApply, Fault::Load] {
        cases.spawn(async move {
            let (mut cluster, gate) = cluster(1 << 30).await;
            add(&cluster.node(3)).await;
            cluster.node(3).snapshot().await.unwrap();
            cluster.kill(3).await;
            // At a second each, they outlast the timeout of the last write.
            for _ in 0..100 {
                add(&cluster.node(1)).await;
            }
            gate(3).set(Some(fault));
            cluster.restart(3).await.unwrap();
            gate(3).reached().await;
            elect(&cluster, 3).await;
            assert_eq!(add(&cluster.node(1)).await, 102);
            gate(3).set(None);
        });
    }
    cases.join_all().await;
}

#[tokio::test]
async fn a_node_with_a_blocked_iterator_receives_a_snapshot() {
    let (cluster, gate) = cluster(1).await;
    add(&cluster.node(3)).await;
    gate(3).set(Some(Fault::Iterator));
    let write = async |id| cluster.node(id).write("x".repeat(20_000)).await.unwrap();
    while !gate(3).0.1.load(SeqCst) {
        write(3).await;
    }
    cluster.partition(&[3]);
    let (mut last, end) = (write(1).await, write(1).await.offset.0);
    let has_the_log = |id| {
        let names = std::fs::read_dir(cluster.dir(id).join("__cluster_metadata-0")).unwrap();
        let base = |name: &str| name.strip_suffix(".log")?.parse::<i64>().ok();
        names.flatten().any(|it| it.file_name().to_str().and_then(base).is_some_and(|at| at <= end))
    };
    while has_the_log(1) || has_the_log(2) {
        last = write(1).await;
        assert!(last.reply < 2000, "the log is never cleaned");
    }
    cluster.heal();
    let count = cluster.node(3).read_at_least(last.offset, |count| count.0).await;
    gate(3).set(None);
    assert!(count.unwrap() >= last.reply);
}

/// A sole voter whose application has this fault, and a builder for its directory.
async fn stalled(fault: Fault) -> (Replicated<Count>, Gate, impl Fn() -> Builder<Count>) {
    let (dir, gate) = (tempfile::tempdir().unwrap(), Gate::default());
    app::format(dir.path(), "one", 1).standalone("127.0.0.1:1").unwrap();
    let builder = move || Replicated::builder(dir.path()).listen("127.0.0.1:0").timeout(LONG);
    let mut node = builder().start(Count(0, gate.clone())).await.unwrap();
    add(&node).await;
    if fault == Fault::Load {
        node.snapshot().await.unwrap();
        node.shutdown().await.unwrap();
        gate.set(Some(fault));
        node = builder().start(Count(0, gate.clone())).await.unwrap();
    }
    stall(&node, &gate, fault).await;
    (node, gate, builder)
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_shutdown_leaves_a_blocked_call_behind_and_keeps_the_directory_locked() {
    let mut cases = JoinSet::new();
    for fault in [Fault::Apply, Fault::Commit, Fault::Snapshot, Fault::Iterator, Fault::Load] {
        cases.spawn(async move {
            let (node, gate, builder) = stalled(fault).await;
            let stopped = tokio::time::timeout(2 * LONG, node.shutdown()).await.unwrap();
            let Err(Stopped::Blocked(call)) = stopped else { panic!("{fault:?}: {stopped:?}") };
            assert_eq!(call.contains("iterator"), fault == Fault::Iterator, "{call}");
            let start = || builder().start(Count(0, Gate::default()));
            assert!(matches!(start().await, Err(StartError::Open(_))), "{fault:?}");

            gate.set(None);
            let restart = async {
                loop {
                    match start().await {
                        Ok(node) => return node,
                        Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                    }
                }
            };
            let node = tokio::time::timeout(LONG, restart).await.unwrap();
            assert!(add(&node).await >= 2, "{fault:?}");
            node.shutdown().await.unwrap();
        });
    }
    cases.join_all().await;
}

#[tokio::test]
async fn a_shutdown_waits_for_a_call_that_returns() {
    for fault in [Fault::Snapshot, Fault::Iterator] {
        let (node, gate, _directory) = stalled(fault).await;
        let release = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            gate.set(None);
        };
        tokio::join!(node.shutdown(), release).0.unwrap();
    }
}
