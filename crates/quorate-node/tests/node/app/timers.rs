//! The replicated clock and deadlines.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_node::app::{App, Builder, Context, Replicated, Result, Snapshot, SnapshotReader};

use crate::app::disk::formatted;
use crate::app::fleet::Fleet;
use crate::app::{LONG, eventually};

type Stored = Arc<Mutex<(Option<Duration>, Vec<(u64, Vec<u8>)>)>>;

/// One lease on disk. A command is its length in milliseconds and padding, and the reply is the time.
#[derive(Default)]
struct Lease(Stored);

impl App for Lease {
    type Command = (u64, Vec<u8>);
    type Reply = Duration;

    fn apply(&mut self, at: &Context, (ms, _): Self::Command) -> Result<Duration> {
        self.0.lock().unwrap().0 = Some(at.time + Duration::from_millis(ms));
        Ok(at.time)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.next_deadline()))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0.lock().unwrap().0 = from.records().next().transpose()?;
        Ok(())
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        Ok(Some(self.0.lock().unwrap().1.clone()))
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        self.0.lock().unwrap().1 = vec![(0, progress[0].1.clone().unwrap())];
        Ok(())
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.0.lock().unwrap().0
    }

    fn on_deadline(&mut self, at: &Context) -> Result<()> {
        assert!(self.0.lock().unwrap().0.take().unwrap() <= at.time);
        Ok(())
    }
}

fn builder(dir: &Path) -> Builder<Lease> {
    Replicated::builder(dir).listen("127.0.0.1:0").timeout(LONG).configure(|config| {
        config.core.fetch_timeout = Duration::from_millis(300);
        config.core.fetch_max_wait = Duration::from_millis(50);
        config.core.max_batch_bytes = 4096;
    })
}

async fn expiry(node: &Replicated<Lease>) {
    node.read(|_| ()).await.unwrap();
    eventually(|| node.read_local(App::next_deadline) == Ok(None)).await;
}

/// No slow machine can fail this: it only makes a lease longer.
#[tokio::test]
async fn a_lease_after_an_idle_time_is_not_short_whatever_the_size_of_its_batch() {
    let dir = formatted("one");
    let node = builder(dir.path()).start(Lease::default()).await.unwrap();
    // The last two leave no room for a stamp, and the last is the largest command.
    for padding in [0, 0, 3918, 3919, 3985] {
        let sent = Instant::now();
        node.write((100, vec![0; padding])).await.unwrap();
        expiry(&node).await;
        assert!(sent.elapsed() >= Duration::from_millis(100), "{padding}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn the_clock_begins_with_a_deadline_and_outlasts_restarts_snapshots_and_restores() {
    let (fleet, stored) = (Fleet::new(), Stored::default());
    let (dir, file) = (fleet.dir(1), fleet.root.path().join("backup"));
    quorate_node::app::format(&dir, "one", 1).standalone(fleet.address(1)).unwrap();
    let builder = || builder(&dir).listen(fleet.address(1));
    let node = builder().max_format(2).start(Lease(stored.clone())).await.unwrap();
    let mut time = node.write((200, Vec::new())).await.unwrap().reply;
    assert_eq!((time, node.status().format), (Duration::ZERO, 2));
    crate::app::fleet::wait_for(&node, |it| it.alarms.iter().any(|it| it.code == "clock-stopped"))
        .await;
    node.shutdown().await.unwrap();

    for step in ["upgrade", "resume", "load", "restore"] {
        if step == "restore" {
            fleet.recovery(1).restore(&file).await.unwrap();
        }
        if step == "load" || step == "restore" {
            *stored.lock().unwrap() = Default::default();
        }
        let node = builder().start(Lease(stored.clone())).await.unwrap();
        expiry(&node).await;
        let end = time + Duration::from_millis(200);
        node.snapshot().await.unwrap();
        time = node.write((200, Vec::new())).await.unwrap().reply;
        assert!(time >= end && node.status().format == 3, "{step}: {time:?}, before {end:?}");
        node.backup(&file).await.unwrap();
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn an_exported_state_with_a_deadline_needs_its_clock() {
    let (fleet, time) = (Fleet::new(), Duration::from_secs(1_000_000));
    let exported = || Lease(Arc::new(Mutex::new((Some(time), Vec::new()))));
    let refused = fleet.recovery(1).from_state("one", exported()).await.unwrap_err();
    assert!(refused.to_string().contains("last_applied"), "{refused}");
    let mut at = Context::new(quorate_node::app::Offset(1 << 55), quorate_node::app::Epoch(3), 0);
    at.time = time;
    fleet.recovery(1).last_applied(at).from_state("one", exported()).await.unwrap();
    let node = builder(&fleet.dir(1)).start(Lease::default()).await.unwrap();
    expiry(&node).await;
    assert!(node.status().applied > at.offset);
    node.shutdown().await.unwrap();
}
