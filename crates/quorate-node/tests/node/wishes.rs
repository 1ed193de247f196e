//! Tools that want a snapshot, on a node that runs: they hear how far it is, there is one at a time, and what is kept is bounded.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::OffsetAndEpoch;
use quorate_network::Client;
use quorate_node::raw::{LeaderToken, Outcome, Retention, SnapshotTriggers};
use quorate_rpc::create_snapshot::{
    SnapshotAnswer, SnapshotOutcome, SnapshotWish, answer_in, wish_out,
};
use quorate_storage::{LOG_DIR, checkpoint};
use quorate_testkit::local::{Behavior, LocalCluster, Recorder, Snapshots, Step, run};

/// Longer than anything takes.
const LONG: Duration = Duration::from_secs(60);

/// Returns snapshots of two records and `last`.
fn ending_with(last: &'static str) -> Snapshots {
    Snapshots::Fixed(["first", "second", last].map(Bytes::from).into())
}

struct Alone {
    cluster: LocalCluster<Recorder>,
    token: LeaderToken,
    state: Recorder,
}

impl Alone {
    async fn start() -> Alone {
        let mut cluster = LocalCluster::new(1).configure(|config| {
            config.snapshots = SnapshotTriggers { bytes_between: u64::MAX, interval: None };
            config.retention = Retention { bytes: None, age: None };
        });
        let state = Recorder::with_snapshots(ending_with("third"));
        cluster.start_machine(1, state.clone());
        let (_, token) = cluster.settled().await;
        Alone { cluster, token, state }
    }

    async fn append(&self) {
        let records = vec![Bytes::from_static(b"a record")];
        let outcome = self.cluster.node(1).handle().append(&self.token, records).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }

    async fn client(&self) -> Client {
        Client::connect(&Default::default(), &self.cluster.endpoint(1), "test", LONG).await.unwrap()
    }

    fn size(&self, id: OffsetAndEpoch) -> u64 {
        let path = self.cluster.path(1).join(LOG_DIR).join(checkpoint::file_name(id));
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

#[test]
fn a_tool_hears_how_far_its_snapshot_is_and_others_wait_for_the_end() {
    run(async {
        let mut alone = Alone::start().await;
        alone.state.set(Step::LastRecord, Behavior::Stall);
        alone.append().await;
        let (mut tool, mut other) = (alone.client().await, alone.client().await);
        // Two records come at once, and nothing more.
        let mut writing = ask(&mut tool, None, 10).await;
        while (&writing.outcome, writing.records) != (&SnapshotOutcome::Writing, Some(2)) {
            writing = ask(&mut tool, writing.id, 10).await;
        }
        assert_eq!(writing.bytes, 11);
        let under_way = ask(&mut other, None, 20_000).await;
        assert_eq!((under_way.outcome, under_way.id), (SnapshotOutcome::UnderWay, writing.id));
        // Records commit meanwhile.
        alone.append().await;
        alone.state.set(Step::LastRecord, Behavior::Run);
        let made = ask(&mut tool, writing.id, 20_000).await;
        assert_eq!((&made.outcome, made.id), (&SnapshotOutcome::Made, writing.id));
        assert_eq!((made.records, made.bytes), (Some(3), alone.size(made.id.unwrap())));
        assert_eq!(ask(&mut other, made.id, 0).await, made, "whoever asks later hears the same");
        alone.cluster.stop(1).await;
    });
}

#[test]
fn a_tool_hears_why_there_is_none() {
    run(async {
        let mut alone = Alone::start().await;
        alone.append().await;
        let mut tool = alone.client().await;
        alone.state.set_snapshots(Snapshots::Unavailable);
        assert_eq!(ask(&mut tool, None, 20_000).await.outcome, SnapshotOutcome::NoneToGive);
        alone.state.set_snapshots(ending_with(""));
        let failed = ask(&mut tool, None, 20_000).await;
        let SnapshotOutcome::Failed(reason) = &failed.outcome else { panic!("{failed:?}") };
        assert!(reason.contains("is empty"), "{reason}");
        alone.state.set_snapshots(ending_with("third"));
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
        assert!(
            alone.cluster.node(1).handle().snapshot().await.is_ok(),
            "an embedder knows what it does"
        );
        alone.cluster.stop(1).await;
        let gone =
            Client::connect(&Default::default(), &alone.cluster.endpoint(1), "test", LONG).await;
        assert!(gone.is_err());
    });
}

#[test]
fn tools_that_do_not_wait_fill_no_disk() {
    run(async {
        let mut alone = Alone::start().await;
        alone.state.set(Step::Freeze, Behavior::Delay(Duration::from_millis(5)));
        let mut tool = alone.client().await;
        let mut outcomes = Vec::new();
        while !outcomes.ends_with(&[const { SnapshotOutcome::TooMany }; 10]) {
            alone.append().await;
            outcomes.push(ask(&mut tool, None, 0).await.outcome);
            tokio::time::sleep(Duration::from_millis(30)).await;
            let files = std::fs::read_dir(alone.cluster.path(1).join(LOG_DIR)).unwrap();
            let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
            let count = names.filter(|name| checkpoint::parse_file_name(name).is_some()).count();
            assert!(count <= 8, "{count} files: {outcomes:?}");
        }
        assert!(outcomes.contains(&SnapshotOutcome::Waiting), "{outcomes:?}");
        alone.cluster.stop(1).await;
    });
}
