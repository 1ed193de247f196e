//! Tools that want a snapshot, on a node that runs: they hear how far it is, there is one at a time, and what is kept is bounded.

mod ports;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::KRaftVersion;
use quorate_core::voters::{Voter, VoterSet};
use quorate_core::{Endpoint, Endpoints, ListenerName, NodeId, OffsetAndEpoch};
use quorate_network::Client;
use quorate_node::{
    CommittedBatch, Directory, LeaderToken, Leadership, Node, NodeConfig, Outcome, Retention,
    SnapshotReader, SnapshotRecords, SnapshotTriggers, StateMachine, StopReason,
    random_directory_id,
};
use quorate_rpc::create_snapshot::{
    SnapshotAnswer, SnapshotOutcome, SnapshotWish, answer_in, wish_out,
};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{LOG_DIR, Options, RealFs, RollLimits, checkpoint};

/// Longer than anything takes.
const LONG: Duration = Duration::from_secs(20);

/// A state of two records and one more, which is not handed over before the gate is open.
#[derive(Clone, Default)]
struct Gated {
    is_open: Arc<(Mutex<bool>, Condvar)>,
    has_none: Arc<AtomicBool>,
    /// One of its records is none that a log takes.
    is_bad: Arc<AtomicBool>,
    /// It takes its time to begin one.
    is_slow: Arc<AtomicBool>,
}

impl Gated {
    fn set_open(&self, is_open: bool) {
        *self.is_open.0.lock().unwrap() = is_open;
        self.is_open.1.notify_all();
    }
}

impl StateMachine for Gated {
    fn apply(&mut self, _: &CommittedBatch) {}

    fn leader_changed(&mut self, _: &Leadership) {}

    fn load(&mut self, _: &mut SnapshotReader<'_>) {}

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        if self.is_slow.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
        let gate = self.is_open.clone();
        let last = if self.is_bad.load(Ordering::Relaxed) { "" } else { "third" };
        let third = std::iter::once_with(move || {
            let open = gate.0.lock().unwrap();
            drop(gate.1.wait_while(open, |open| !*open).unwrap());
            Bytes::from_static(last.as_bytes())
        });
        let first = ["first", "second"].map(|record| Bytes::from_static(record.as_bytes()));
        let records = Box::new(first.into_iter().chain(third));
        (!self.has_none.load(Ordering::Relaxed)).then_some(records as SnapshotRecords)
    }
}

struct Alone {
    dir: tempfile::TempDir,
    node: Node,
    token: LeaderToken,
    state: Gated,
    endpoint: Endpoint,
}

impl Alone {
    async fn start() -> Alone {
        let dir = tempfile::tempdir().unwrap();
        let id = NodeId(1);
        let meta = MetaProperties {
            cluster: "test".to_owned(),
            node: id,
            directory: Some(random_directory_id().unwrap()),
        };
        meta_properties::write(&RealFs, dir.path(), &meta, 0).unwrap();
        let options =
            Options { dir: dir.path().to_owned(), node: id, limits: RollLimits::default() };
        let directory = Directory::open(RealFs, options).unwrap();
        let port = ports::free_port();
        let mut config = NodeConfig::new(directory.id(), 1, "CONTROLLER", "127.0.0.1", port);
        let endpoint = Endpoint::new("127.0.0.1", port);
        let endpoints = Endpoints::from([(ListenerName::new("CONTROLLER"), endpoint.clone())]);
        let kraft_versions = (KRaftVersion(0), KRaftVersion(0));
        let voter = Voter { directory: None, endpoints, kraft_versions };
        config.core.static_voters = VoterSet::new([(id, voter)]).unwrap();
        config.snapshots = SnapshotTriggers { bytes_between: u64::MAX, interval: None };
        config.retention = Retention { bytes: None, age: None };
        let state = Gated::default();
        let node = Node::start(directory, config, state.clone()).unwrap();
        let mut leadership = node.handle().leadership();
        let leads = leadership.wait_for(|now| now.token.is_some()).await.unwrap();
        let token = leads.token.clone().unwrap();
        drop(leads);
        Alone { dir, node, token, state, endpoint }
    }

    async fn append(&self) {
        let records = vec![Bytes::from_static(b"a record")];
        let outcome = self.node.handle().append(&self.token, records).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }

    async fn client(&self) -> Client {
        Client::connect(&self.endpoint, "test", LONG).await.unwrap()
    }

    fn size(&self, id: OffsetAndEpoch) -> u64 {
        let path = self.dir.path().join(LOG_DIR).join(checkpoint::file_name(id));
        std::fs::metadata(path).unwrap().len()
    }
}

async fn ask(client: &mut Client, awaited: Option<OffsetAndEpoch>, ms: u64) -> SnapshotAnswer {
    let wish = SnapshotWish { max_wait: Duration::from_millis(ms), awaited };
    let (answer, _) = client.call(&wish_out(&wish)).await.unwrap();
    answer_in(&answer).unwrap()
}

/// The answer once what was committed has been applied as well.
async fn ask_for_news(client: &mut Client) -> SnapshotAnswer {
    loop {
        let answer = ask(client, None, 20_000).await;
        if answer.outcome != SnapshotOutcome::NothingNew {
            return answer;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn run(story: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(3 * LONG, story).await.expect("in time") });
}

#[test]
fn a_tool_hears_how_far_its_snapshot_is_and_others_wait_for_the_end() {
    run(async {
        let alone = Alone::start().await;
        alone.append().await;
        let (mut tool, mut other) = (alone.client().await, alone.client().await);
        // Two records come at once, and nothing more.
        let writing = ask(&mut tool, None, 300).await;
        assert_eq!(writing.outcome, SnapshotOutcome::Writing);
        assert_eq!((writing.records, writing.bytes), (Some(2), 11));
        let under_way = ask(&mut other, None, 20_000).await;
        assert_eq!((under_way.outcome, under_way.id), (SnapshotOutcome::UnderWay, writing.id));
        // Records commit meanwhile.
        alone.append().await;
        alone.state.set_open(true);
        let made = ask(&mut tool, writing.id, 20_000).await;
        assert_eq!((&made.outcome, made.id), (&SnapshotOutcome::Made, writing.id));
        assert_eq!((made.records, made.bytes), (Some(3), alone.size(made.id.unwrap())));
        assert_eq!(ask(&mut other, made.id, 0).await, made, "whoever asks later hears the same");
        assert!(matches!(alone.node.shutdown().await, StopReason::ShutDown));
    });
}

#[test]
fn a_tool_hears_why_there_is_none() {
    run(async {
        let alone = Alone::start().await;
        alone.state.set_open(true);
        alone.append().await;
        let mut tool = alone.client().await;
        alone.state.has_none.store(true, Ordering::Relaxed);
        assert_eq!(ask(&mut tool, None, 20_000).await.outcome, SnapshotOutcome::NoneToGive);
        alone.state.has_none.store(false, Ordering::Relaxed);
        alone.state.is_bad.store(true, Ordering::Relaxed);
        let failed = ask(&mut tool, None, 20_000).await;
        let SnapshotOutcome::Failed(reason) = &failed.outcome else { panic!("{failed:?}") };
        assert!(reason.contains("is empty"), "{reason}");
        alone.state.is_bad.store(false, Ordering::Relaxed);
        let made = ask(&mut tool, None, 20_000).await;
        assert_eq!(made.outcome, SnapshotOutcome::Made);
        let nothing = ask(&mut tool, None, 20_000).await;
        assert_eq!((nothing.outcome, nothing.id), (SnapshotOutcome::NothingNew, made.id));
        // What retention does not clean cannot be made without end.
        for _ in 1..8 {
            alone.append().await;
            assert_eq!(ask_for_news(&mut tool).await.outcome, SnapshotOutcome::Made);
        }
        alone.append().await;
        assert_eq!(ask(&mut tool, None, 20_000).await.outcome, SnapshotOutcome::TooMany);
        assert!(alone.node.handle().snapshot().await.is_ok(), "an embedder knows what it does");
        assert!(matches!(alone.node.shutdown().await, StopReason::ShutDown));
        let gone = Client::connect(&alone.endpoint, "test", LONG).await;
        assert!(gone.is_err());
    });
}

#[test]
fn tools_that_do_not_wait_fill_no_disk() {
    run(async {
        let alone = Alone::start().await;
        alone.state.set_open(true);
        alone.state.is_slow.store(true, Ordering::Relaxed);
        let mut tool = alone.client().await;
        let mut outcomes = Vec::new();
        for _ in 0..30 {
            alone.append().await;
            outcomes.push(ask(&mut tool, None, 0).await.outcome);
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        assert!(outcomes.contains(&SnapshotOutcome::Waiting), "{outcomes:?}");
        let files = std::fs::read_dir(alone.dir.path().join(LOG_DIR)).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        let count = names.filter(|name| checkpoint::parse_file_name(name).is_some()).count();
        assert!(count <= 8, "{count} files: {outcomes:?}");
        assert_eq!(outcomes.last(), Some(&SnapshotOutcome::TooMany), "{outcomes:?}");
        assert!(matches!(alone.node.shutdown().await, StopReason::ShutDown));
    });
}
