//! The failure paths of the guide's recipes, on a cluster in one process.

use std::convert::Infallible;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use coordinator::{Command, Entry, Event, LEADER_KEY, Refusal, Store, lead, watch};
use quorate_node::app::{Builder, ReadError, Replicated, Result};
use quorate_node::testing::Cluster;
use quorate_testkit::TIMEOUT;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

fn settings(builder: Builder<Store>) -> Builder<Store> {
    builder.timeout(Duration::from_secs(5)).digest_interval(Duration::from_millis(100))
}

async fn cluster() -> Cluster<Store> {
    Cluster::start_with(3, |_| Store::default(), settings).await.unwrap()
}

async fn put(node: &Replicated<Store>, key: &str) {
    let command =
        Command::Put { key: key.into(), value: "x".into(), expected: Some(0), lease: None };
    let write = async { while node.write(&command).await.is_err() {} };
    timeout(TIMEOUT, write).await.unwrap();
}

struct Watch(mpsc::Receiver<Vec<Event>>, JoinHandle<Result<Infallible>>);

impl Watch {
    fn start(node: Replicated<Store>, after: u64) -> Watch {
        let (to, events) = mpsc::channel(1);
        Watch(events, tokio::spawn(async move { watch(&node, after, to).await }))
    }

    /// The next events, or none once the watch has ended.
    async fn next(&mut self) -> Vec<String> {
        let next = async {
            while let Some(events) = self.0.recv().await {
                if !events.is_empty() {
                    return events.into_iter().map(|event| event.key).collect();
                }
            }
            Vec::new()
        };
        timeout(TIMEOUT, next).await.expect("the watch is silent")
    }

    async fn error(mut self) -> quorate_node::app::Error {
        assert_eq!(self.next().await, [""; 0]);
        self.1.await.unwrap().unwrap_err()
    }
}

#[tokio::test]
async fn a_watch_ends_on_a_node_that_is_cut_off_and_resumes_on_another() {
    let cluster = cluster().await;
    let leader = cluster.leader().await.unwrap();
    let follower = leader % 3 + 1;
    put(&cluster.node(leader), "a").await;
    let mut watches = [leader, follower].map(|id| Watch::start(cluster.node(id), 0));
    for watch in &mut watches {
        assert_eq!(watch.next().await, ["a"]);
    }

    let [on_leader, on_follower] = watches;
    for (id, watch) in [(leader, on_leader), (follower, on_follower)] {
        cluster.partition(&[id]);
        assert_eq!(watch.error().await.downcast_ref(), Some(&ReadError::TimedOut));
    }
    put(&cluster.node(leader), "b").await;
    assert_eq!(Watch::start(cluster.node(leader), 1).next().await, ["b"]);
}

#[tokio::test]
async fn a_watch_ends_with_its_node_and_refuses_a_future_revision() {
    let cluster = cluster().await;
    let future = Watch::start(cluster.node(1), 1).error().await;
    assert!(future.to_string().contains("does not exist yet"), "{future}");

    let mut watch = Watch::start(cluster.node(1), 0);
    put(&cluster.node(1), "a").await;
    assert_eq!(watch.next().await, ["a"]);
    cluster.node(1).shutdown().await.unwrap();
    assert!(watch.error().await.to_string().contains("has stopped"));
}

#[tokio::test]
async fn a_watch_ends_on_an_outvoted_node() {
    static IS_WRONG: AtomicBool = AtomicBool::new(false);
    let store = |_| {
        let mut store = Store::default();
        if IS_WRONG.load(Relaxed) {
            store
                .entries
                .insert("wrong".into(), Entry { value: "x".into(), revision: 1, lease: None });
        }
        store
    };
    // In format 3, the node would notice its initial state and stop.
    let mut cluster = Cluster::start_with(3, store, |it| settings(it).max_format(2)).await.unwrap();
    IS_WRONG.store(true, Relaxed);
    cluster.restart(3).await.unwrap();
    let watch = Watch::start(cluster.node(3), 0);
    assert_eq!(watch.error().await.downcast_ref(), Some(&ReadError::Diverged));
}

#[tokio::test]
async fn a_watch_lets_other_tasks_run_while_the_state_is_locked() {
    let cluster =
        Cluster::start_with(1, |_| Store::default(), |it| it.timeout(TIMEOUT)).await.unwrap();
    let node = cluster.node(1);
    put(&node, "a").await;
    // A write that waits for this reader keeps further readers out, as a slow command does.
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let reader = node.clone();
    let reader = std::thread::spawn(move || {
        reader.read_local(|_| (locked.send(()), released.recv_timeout(TIMEOUT)).1).unwrap()
    });
    is_locked.await.unwrap();
    let writer = node.clone();
    let write = tokio::spawn(async move { put(&writer, "b").await });
    while node.metrics().await.apply_busy_for < Duration::from_millis(100) {
        sleep(Duration::from_millis(10)).await;
    }

    let mut watch = Watch::start(node, 1);
    sleep(Duration::from_millis(100)).await;
    release.send(()).expect("the watch has blocked this thread until the reader gave up");
    assert_eq!(reader.join().unwrap(), Ok(()));
    write.await.unwrap();
    assert_eq!(watch.next().await, ["b"]);
}

#[tokio::test]
async fn only_the_leader_announces_and_a_late_command_of_its_task_is_refused() {
    let cluster = cluster().await;
    for id in cluster.ids() {
        let node = cluster.node(id);
        tokio::spawn(async move { lead(&node, Duration::from_millis(10)).await });
    }
    let first = cluster.leader().await.unwrap();
    let epoch = cluster.node(first).status().epoch.0;
    assert_eq!(Watch::start(cluster.node(first), 0).next().await[0], LEADER_KEY);
    while cluster.node(first).transfer_leadership(first % 3 + 1).await.is_err() {}

    let late = Command::Announce { epoch, value: "late".into() };
    assert_eq!(cluster.node(first).write(late).await.unwrap().reply, Err(Refusal::Deposed));
    let events = cluster.node(first).read(|store| store.events_after(0)).await.unwrap().unwrap();
    crate::processes::leaders_in_order(&events);
}

#[test]
fn the_guide_quotes_the_example() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let files = |dir: &str| root.join(dir).read_dir().unwrap().map(|entry| entry.unwrap().path());
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let sources = files("src").chain([root.join("tests/coordinator/simulation.rs")]);
    let source = words(&sources.map(|path| read(&path)).collect::<String>());
    let mut quoted = 0;
    // The SQLite example checks the page on databases.
    let pages = files("../../crates/quorate-node/src/app/guide");
    for page in pages.filter(|page| !page.ends_with("databases.md")) {
        for recipe in read(&page).split("```rs\n").skip(1) {
            for paragraph in recipe.split_once("```").unwrap().0.split("\n\n") {
                assert!(source.contains(&words(paragraph)), "{}: {paragraph}", page.display());
                quoted += 1;
            }
        }
    }
    assert!(quoted >= 10, "the guide quotes only {quoted} paragraphs");
}
