//! Stored formats, versions of the application, and digests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate_node::app::{
    App, Builder, Context, Replicated, Result, Snapshot, SnapshotReader, Stopped, WriteError,
};
use quorate_node::testing::Cluster;

use crate::app::{LONG, alarms, eventually};

/// A command is the version that it requires, and the reply is [`Context::version`].
struct Release {
    version: u32,
    sum: u64,
    /// Added at each load, as by a lossy snapshot.
    error: u64,
}

impl App for Release {
    type Command = u32;
    type Reply = u32;

    fn apply(&mut self, at: &Context, command: u32) -> Result<u32> {
        assert!(command <= self.version);
        self.sum += 1;
        Ok(at.version)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([self.sum]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.sum = from.read::<u64>()? + self.error;
        Ok(())
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn required_version(command: &u32) -> u32 {
        *command
    }

    fn digest(&self) -> Result<Option<u64>> {
        Ok(Some(self.sum))
    }
}

fn patient(builder: Builder<Release>) -> Builder<Release> {
    builder.timeout(LONG)
}

/// Repeats a write that a leader change has left without a reply.
async fn write(node: &Replicated<Release>, command: u32) -> Result<u32, WriteError> {
    loop {
        match node.write(command).await {
            Err(WriteError::Unknown) => {}
            result => return result.map(|written| written.reply),
        }
    }
}

#[tokio::test]
async fn a_new_command_waits_for_the_last_node_and_then_stops_only_a_downgraded_one() {
    let version = Arc::new(AtomicU32::new(1));
    let next = version.clone();
    let app = move |_| Release { version: next.load(Relaxed), sum: 0, error: 0 };
    let mut cluster = Cluster::start_with(3, app, patient).await.unwrap();
    assert_eq!(write(&cluster.node(1), 1).await, Ok(1));

    version.store(2, Relaxed);
    for id in [1, 2] {
        cluster.restart(id).await.unwrap();
        let refused = write(&cluster.node(id), 2).await;
        assert!(matches!(
            refused,
            Err(WriteError::VersionTooLow { required: 2, lowest: Some(1), .. })
        ));
        assert_eq!(write(&cluster.node(3), 0).await, Ok(1));
    }
    cluster.restart(3).await.unwrap();
    eventually(|| cluster.node(1).status().lowest_version == Some(2)).await;
    assert_eq!(write(&cluster.node(1), 2).await, Ok(2));

    // The version is replicated, so it outlasts a voter that is down, and a snapshot.
    cluster.node(3).read(|_| ()).await.unwrap();
    cluster.node(3).snapshot().await.unwrap();
    cluster.kill(3).await;
    cluster.restart(1).await.unwrap();
    assert_eq!(write(&cluster.node(1), 2).await, Ok(2));

    version.store(1, Relaxed);
    cluster.restart(3).await.unwrap();
    let stopped = cluster.node(3).stopped().await;
    assert!(matches!(&stopped, Stopped::App(it) if it.contains("requires version 2")), "{stopped}");
    assert_eq!(write(&cluster.node(2), 2).await, Ok(2));
}

#[tokio::test]
async fn a_refusal_names_the_removed_voter_and_then_the_wait_for_it() {
    async fn wait_for_refusal(node: Replicated<Release>, expected: &str) {
        let deadline = std::time::Instant::now() + LONG;
        loop {
            let text = write(&node, 2).await.unwrap_err().to_string();
            if text.contains(expected) {
                return;
            }
            assert!(std::time::Instant::now() < deadline, "{text}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    let version = Arc::new(AtomicU32::new(1));
    let next = version.clone();
    let app = move |_| Release { version: next.load(Relaxed), sum: 0, error: 0 };
    let mut cluster = Cluster::start_with(3, app, patient).await.unwrap();
    write(&cluster.node(1), 1).await.unwrap();
    cluster.node(1).remove_voter(3).await.unwrap();
    version.store(2, Relaxed);
    for id in [1, 2] {
        cluster.restart(id).await.unwrap();
    }
    // One of the two is a follower, which learns the names from the leader.
    for id in [1, 2] {
        wait_for_refusal(cluster.node(id), "but observer 3 has version 1;").await;
    }
    wait_for_refusal(cluster.node(3), "but this node, 3, has version 1;").await;

    cluster.kill(3).await;
    for id in [1, 2] {
        let wait = "but observer 3 does not report (if it has stopped, wait ";
        wait_for_refusal(cluster.node(id), wait).await;
    }
}

#[tokio::test]
async fn an_old_cluster_changes_its_format_only_when_voters_and_observers_agree() {
    let is_held = Arc::new(AtomicBool::new(true));
    let held = is_held.clone();
    let settings = move |it| patient(it).max_format(if held.load(Relaxed) { 1 } else { 2 });
    let app = |_| Release { version: 1, sum: 0, error: 0 };
    let mut cluster = Cluster::start_with(1, app, settings).await.unwrap();
    let observer = cluster.join().await.unwrap();
    assert_eq!(write(&cluster.node(observer), 0).await, Ok(0));
    let refused = write(&cluster.node(observer), 1).await;
    assert!(matches!(refused, Err(WriteError::VersionTooLow { required: 1, lowest: None, .. })));

    is_held.store(false, Relaxed);
    cluster.restart(1).await.unwrap();
    cluster.node(observer).read(|_| ()).await.unwrap();
    // As on a new cluster, the write finds format 1 on a node that is ready for format 2.
    let leader = cluster.node(1);
    let waiting = tokio::spawn(async move { write(&leader, 1).await });
    // Without the observer, the leader would switch after two fetch timeouts.
    tokio::time::sleep(Duration::from_millis(3500)).await;
    assert_eq!(cluster.node(1).status().format, 1);
    cluster.restart(observer).await.unwrap();
    eventually(|| cluster.node(observer).status().format == 2).await;
    assert_eq!(write(&cluster.node(observer), 1).await, Ok(1));
    assert_eq!(waiting.await.unwrap(), Ok(1));
}

#[tokio::test]
async fn a_replica_that_differs_raises_an_alarm_with_the_offset() {
    let app = |id| Release { version: 0, sum: 0, error: u64::from(id == 2) };
    let settings = |it| {
        patient(it)
            .max_format(2)
            .serve_when_outvoted(true)
            .digest_interval(Duration::from_millis(100))
    };
    let mut cluster = Cluster::start_with(3, app, settings).await.unwrap();
    let written = cluster.node(2).write(0).await.unwrap();
    cluster.node(2).snapshot().await.unwrap();
    assert!(cluster.ids().all(|id| cluster.node(id).status().diverged_at.is_none()));

    // No command follows the restart.
    cluster.restart(2).await.unwrap();
    let diverged = || cluster.ids().map(|id| cluster.node(id).status().diverged_at);
    eventually(|| diverged().map(|at| at.is_some()).eq([false, true, false])).await;
    let at = cluster.node(2).status().diverged_at.unwrap();
    assert!(at > written.offset);
    let alarms = alarms(&cluster.node(2)).await;
    let expected = "state-diverged: the state of node 2 differs";
    assert!(alarms.contains(expected) && alarms.contains(&format!("offset {at}")), "{alarms}");

    // Nothing may copy its state.
    write(&cluster.node(2), 0).await.unwrap();
    let refused = cluster.node(2).snapshot().await.unwrap_err().to_string();
    assert!(refused.contains("diverged"), "{refused}");
    let elected = loop {
        if let Ok(transferred) = cluster.node(1).transfer_leadership(2).await {
            break transferred.epoch;
        }
    };
    let mut status = cluster.node(1).watch();
    let has_moved = status.wait_for(|it| it.epoch > elected && it.leader.is_some_and(|id| id != 2));
    tokio::time::timeout(LONG, has_moved).await.unwrap().unwrap();
}
