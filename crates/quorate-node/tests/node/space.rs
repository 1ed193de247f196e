//! Snapshots on a disk that is nearly full.

use std::path::Path;

use quorate_core::io::Snapshot;
use quorate_node::raw::{NotTaken, Outcome, SnapshotTriggers};
use quorate_storage::mem_fs::MemFs;
use quorate_storage::{FileSystem as _, LOG_DIR, RollLimits};
use quorate_testkit::local::{LocalCluster, Recorder, Snapshots, run, until};

const DIR: &str = "/disk";
const SEGMENT_BYTES: u64 = 16 << 10;
const LARGE_DISK: u64 = 1 << 30;

type Cluster = LocalCluster<Recorder, MemFs>;

/// Starts a sole voter that keeps all its snapshots while it can.
fn start() -> Cluster {
    let limits =
        RollLimits { segment_bytes: SEGMENT_BYTES, preallocate_bytes: 0, ..RollLimits::default() };
    let cluster = LocalCluster::on_disks(1, |_| (MemFs::new([DIR]), DIR.into()));
    let mut cluster = cluster.limits(limits).configure(|config| {
        config.snapshots = SnapshotTriggers { bytes_between: u64::MAX, interval: None };
    });
    cluster.fs(1).set_capacity(LARGE_DISK);
    cluster.start_machine(1, Recorder::with_snapshots(Snapshots::LatestByKey));
    cluster
}

/// Sets this many keys to values of 4 kB, and then takes a snapshot.
async fn snapshot_after(cluster: &Cluster, keys: usize) -> Result<Snapshot, NotTaken> {
    let (handle, (_, token)) = (cluster.node(1).handle(), cluster.leader().await);
    for key in 0..keys {
        let outcome = handle.append(&token, vec![format!("{key}={key:4000}").into()]).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }
    let end = cluster.describe(1).await.log_end.offset;
    handle.applied().wait_for(|applied| *applied >= end).await.unwrap();
    handle.snapshot().await
}

fn stored(cluster: &Cluster) -> Vec<Snapshot> {
    let dir = Path::new(DIR).join(LOG_DIR);
    quorate_storage::Snapshots::new(cluster.fs(1).clone(), dir).list().unwrap().snapshots
}

#[test]
fn old_snapshots_go_first_and_one_that_does_not_fit_leaves_space_for_the_log() {
    run(async {
        let cluster = start();
        snapshot_after(&cluster, 100).await.unwrap();
        let mut latest = snapshot_after(&cluster, 1).await.unwrap();
        assert_eq!(stored(&cluster).len(), 2);
        cluster.fs(1).set_capacity(latest.size * 4);
        until(|| stored(&cluster) == [latest]).await;

        // The disk holds two snapshots, but not three.
        cluster.fs(1).set_capacity(latest.size * 11 / 4);
        for _ in 0..5 {
            until(|| stored(&cluster) == [latest]).await;
            latest = snapshot_after(&cluster, 10).await.unwrap();
        }
        until(|| stored(&cluster) == [latest]).await;

        // A second snapshot would fit, but leave less than four segments.
        cluster.fs(1).set_capacity(latest.size * 2 + SEGMENT_BYTES * 4);
        for _ in 0..2 {
            let error = snapshot_after(&cluster, 1).await.unwrap_err().to_string();
            assert!(error.contains("65536 are kept for the log"), "{error}");
        }
        assert_eq!(stored(&cluster), [latest]);
        cluster.fs(1).set_capacity(LARGE_DISK);
        snapshot_after(&cluster, 1).await.unwrap();
    });
}

#[test]
fn a_small_snapshot_may_use_the_reserve() {
    run(async {
        let cluster = start();
        snapshot_after(&cluster, 1).await.unwrap();
        let used = LARGE_DISK - cluster.fs(1).free_bytes(Path::new(DIR)).unwrap();
        cluster.fs(1).set_capacity(used + SEGMENT_BYTES * 2);
        let latest = snapshot_after(&cluster, 1).await.unwrap();
        until(|| stored(&cluster) == [latest]).await;
    });
}

#[test]
fn a_damaged_snapshot_does_not_replace_the_one_before_it() {
    run(async {
        let cluster = start();
        let first = snapshot_after(&cluster, 100).await.unwrap();
        let latest = snapshot_after(&cluster, 1).await.unwrap();
        let name = quorate_storage::checkpoint::file_name(latest.id);
        assert!(cluster.fs(1).damage(&Path::new(DIR).join(LOG_DIR).join(name), 100_000, 0));
        let used = LARGE_DISK - cluster.fs(1).free_bytes(Path::new(DIR)).unwrap();
        cluster.fs(1).set_capacity(used + SEGMENT_BYTES * 4);
        while cluster.node(1).handle().storage_health().await.unwrap().damage.is_none() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        assert_eq!(stored(&cluster), [first, latest]);
    });
}
