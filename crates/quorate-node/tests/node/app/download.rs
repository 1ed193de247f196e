//! New nodes, and the snapshots and log that a leader keeps.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_admin::{Progress, VoterChange};
use quorate_node::app::{self, App, Context, Replicated, Result, Snapshot, SnapshotReader};
use quorate_storage::{LOG_DIR, checkpoint};
use quorate_testkit::{SlowLink, free_port};

use crate::app::{LONG, cluster, eventually};

const ITEM_BYTES: usize = 64 << 10;

/// Counts the bytes of its commands. Its snapshots are padded to a fixed size.
#[derive(Default)]
struct Padded {
    padding: usize,
    written: u64,
    loads: u32,
}

impl App for Padded {
    type Command = Bytes;
    type Reply = ();

    fn apply(&mut self, _: &Context, command: Bytes) -> Result<()> {
        self.written += command.len() as u64;
        Ok(())
    }

    fn snapshot(&self) -> Result<Snapshot> {
        let padding = vec![Bytes::from(vec![0; ITEM_BYTES]); self.padding / ITEM_BYTES];
        Ok(Snapshot::new([self.written]).chain(Snapshot::new(padding)))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        (self.written, self.loads) = (from.read()?, self.loads + 1);
        from.records::<Bytes>().try_for_each(|item| item.map(drop))
    }
}

/// The end offsets of a node's snapshots.
fn snapshots(dir: &Path) -> Vec<i64> {
    let names = dir.join(LOG_DIR).read_dir().unwrap().map(|entry| entry.unwrap().file_name());
    names.filter_map(|name| Some(checkpoint::parse_file_name(name.to_str()?)?.offset.0)).collect()
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_node_whose_link_is_faster_than_the_writes_joins_with_one_download() {
    static REASONS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let root = tempfile::tempdir().unwrap();
    let (first, second) = (root.path().join("1"), root.path().join("2"));
    let [port, second_port] = [(); 2].map(|()| free_port().unwrap());
    let link = SlowLink::start(port, 250_000).unwrap();
    app::format(&first, "test", 1).standalone(address(link.port())).unwrap();
    let leader = Replicated::builder(&first).listen(address(port)).advertise(address(link.port()));
    let state = Padded { padding: 2 << 20, ..Padded::default() };
    let leader = leader.timeout(LONG).snapshot_bytes(128 << 10).start(state).await.unwrap();
    let command = Bytes::from(vec![1; 16 << 10]);
    leader.write(&command).await.unwrap();
    leader.snapshot().await.unwrap();

    app::format(&second, "test", 2).joining().unwrap();
    let joiner = Replicated::builder(&second).listen(address(second_port)).timeout(LONG);
    let joiner = joiner.peers([address(link.port())]).configure(|config| {
        (config.core.fetch_snapshot_max_bytes, config.core.fetch_max_bytes) = (32 << 10, 64 << 10);
    });
    let joiner = joiner.start(Padded::default()).await.unwrap();

    let (mut written, mut most_snapshots, has_ended) = (0, 0, AtomicBool::new(false));
    // The writes follow the link, so their rate is half of its rate on a busy machine too.
    let write = async {
        while !has_ended.load(Ordering::Relaxed) {
            if written * 2 < link.carried() {
                leader.write(&command).await.unwrap();
                written += command.len();
            }
            most_snapshots = most_snapshots.max(snapshots(&first).len());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let add = async {
        eventually(|| link.carried() > 100_000).await;
        // The download alone takes longer than this timeout. Only the leader knows the address.
        let admin = leader.admin().with_timeout(Duration::from_secs(7)).with_progress(|progress| {
            if let Progress::Waiting(reason) = progress {
                REASONS.lock().unwrap().push(reason.to_owned());
            }
        });
        let added = admin.change_voter(VoterChange::add(2)).await;
        has_ended.store(true, Ordering::Relaxed);
        added
    };
    tokio::join!(write, add).1.unwrap();

    let reasons = REASONS.lock().unwrap().clone();
    assert!(reasons[0].starts_with("node 2 is downloading a snapshot"), "{reasons:?}");
    let (applied, loads) = joiner.read(|state| (state.written, state.loads)).await.unwrap();
    assert_eq!((applied, loads), ((written + command.len()) as u64, 1));
    assert!(link.carried() < (3 << 20) + written, "the download was repeated");
    // About fifteen were taken. A snapshot is briefly there with the one that it replaces.
    assert!(most_snapshots <= 6, "{most_snapshots} snapshots");
    for node in [joiner, leader] {
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn adding_a_voter_again_succeeds_only_with_its_address() {
    let cluster = cluster(2).await;
    let (node, current) = (cluster.node(1), cluster.address(2));
    node.add_voter(2, &current).await.unwrap();
    let other = address(free_port().unwrap());
    let error = node.add_voter(2, &other).await.unwrap_err();
    let message = error.to_string();
    let expected = format!("node 2 is already a voter at {current}, not {other}");
    assert!(message.contains(&expected) && message.contains("restart it with"), "{message}");
    assert!(!error.is_unknown());
}

#[tokio::test]
async fn the_default_snapshot_interval_is_the_size_of_a_large_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    app::format(dir.path(), "test", 1).standalone(address(free_port().unwrap())).unwrap();
    let state = Padded { padding: 42 << 20, ..Padded::default() };
    let node = Replicated::builder(dir.path()).timeout(LONG).start(state).await.unwrap();
    let command = Bytes::from(vec![1; 4 << 20]);
    node.write(&command).await.unwrap();
    let first = node.snapshot().await.unwrap().0;
    let mut last = 0;
    for _ in 0..11 {
        // A pause ends a burst, so only the interval delays the snapshot.
        tokio::time::sleep(Duration::from_millis(150)).await;
        last = node.write(&command).await.unwrap().offset.0;
    }
    eventually(|| snapshots(dir.path()).iter().any(|end| *end > first)).await;
    let ends = snapshots(dir.path());
    assert!(ends.iter().all(|end| *end <= first || *end > last), "{ends:?}, not after {last}");
    node.shutdown().await.unwrap();
}
