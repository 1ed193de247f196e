//! A snapshot of Kafka's, continued at its end; and one that takes its time, beside which records are committed.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_node::{
    CommittedBatch, Leadership, Outcome, SnapshotReader, SnapshotRecords, SnapshotTriggers,
    StateMachine, StopReason,
};
use quorate_storage::{RealFs, read_log};
use quorate_testkit::local::{LocalCluster, run};

/// What a state machine was told, in order.
#[derive(Clone, Debug, PartialEq)]
enum Told {
    Loaded(OffsetAndEpoch, usize),
    /// The offsets of a batch's records.
    Applied(Vec<i64>),
}

#[derive(Clone, Default)]
struct Machine {
    told: Arc<Mutex<Vec<Told>>>,
    /// A snapshot of it ends when there is something to receive.
    gate: Option<Arc<Mutex<mpsc::Receiver<()>>>>,
}

impl StateMachine for Machine {
    fn apply(&mut self, batch: &CommittedBatch) {
        let offsets = batch.records().map(|(offset, _)| offset.0).collect();
        self.told.lock().unwrap().push(Told::Applied(offsets));
    }

    fn leader_changed(&mut self, _: &Leadership) {}

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        let id = snapshot.id();
        self.told.lock().unwrap().push(Told::Loaded(id, snapshot.count()));
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        let gate = self.gate.clone();
        let waits = std::iter::once_with(move || {
            if let Some(gate) = gate {
                let _ = gate.lock().unwrap().recv();
            }
            Bytes::from("the rest")
        });
        Some(Box::new(std::iter::once(Bytes::from("some")).chain(waits)))
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &target),
            false => drop(std::fs::copy(entry.path(), target).unwrap()),
        }
    }
}

// KAFKA-14618, KAFKA-15078
#[test]
fn kafkas_snapshot_is_loaded_first_and_the_log_goes_on_exactly_at_its_end() {
    for (tree, latest) in [("run-snapshot-4.0.0", None), ("run-snapshot-4.4.0", Some(334))] {
        run(async {
            // The voters are those in Kafka's directory.
            let mut cluster = LocalCluster::new(1).voters(0);
            let source = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../testdata/dirs");
            copy(&source.join(tree).join("n1"), cluster.path(1));
            let log_dir = cluster.path(1).join(quorate_storage::LOG_DIR);
            let log = read_log(&RealFs, &log_dir).unwrap().map(|found| found.unwrap().batch);
            let log: Vec<_> = log.collect();
            let machine = Machine::default();
            cluster.start_machine(1, machine.clone());
            let (node, (_, token)) = (cluster.node(1), cluster.leader().await);
            let told = machine.told.lock().unwrap().clone();
            let Told::Loaded(id, records) = told[0] else { panic!("{tree}: {:?}", told[0]) };
            assert!(latest.is_none_or(|latest| id.offset == Offset(latest)), "{tree}: {id}");
            assert!(records > 5, "{tree}: {records}");
            // Each record that the snapshot has not, once: all of the log's batches from its end on.
            let due = log.iter().filter(|batch| batch.base() >= id.offset);
            let due = due.filter(|batch| !batch.batch().is_control());
            let due: Vec<i64> = due.flat_map(|batch| batch.base().0..batch.end().0).collect();
            assert!(due.first() == Some(&id.offset.0) && due.len() > 5, "{tree}: {due:?}");
            let applied: Vec<i64> = told[1..]
                .iter()
                .flat_map(|told| match told {
                    Told::Applied(offsets) => offsets.clone(),
                    Told::Loaded(..) => panic!("{tree}: once"),
                })
                .collect();
            assert_eq!(applied, due, "{tree}");
            // One of our own is named by the offset after the last record in it.
            let appended = node.handle().append(&token, vec![Bytes::from("one more")]).await;
            let Outcome::Committed { offset, .. } = appended else { panic!("{appended:?}") };
            while machine.told.lock().unwrap().last() != Some(&Told::Applied(vec![offset.0])) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let own = node.handle().snapshot().await.unwrap();
            assert_eq!(own.id, OffsetAndEpoch::new(offset.plus(1), token.epoch()), "{tree}");
            assert!(matches!(node.shutdown().await, StopReason::ShutDown));
        });
    }
}

// databendlabs/openraft@d0e245a, camunda/camunda#837
#[test]
fn a_snapshot_that_takes_its_time_holds_up_neither_commits_nor_the_next_one() {
    run(async {
        let mut cluster = LocalCluster::new(1).configure(|config| {
            config.snapshots = SnapshotTriggers { bytes_between: 20_000, interval: None };
        });
        let (go_on, gate) = mpsc::channel();
        let machine = Machine { gate: Some(Arc::new(Mutex::new(gate))), ..Machine::default() };
        cluster.start_machine(1, machine.clone());
        let (node, (_, token)) = (cluster.node(1), cluster.leader().await);
        let handle = node.handle();
        // Three times as much as makes one due. The first is held open all the time.
        let mut last = Offset(0);
        for _ in 0..600 {
            match handle.append(&token, vec![Bytes::from(vec![b'x'; 50])]).await {
                Outcome::Committed { offset, .. } => last = offset,
                other => panic!("{other:?}"),
            }
        }
        let description = handle.describe().await.unwrap();
        assert_eq!(description.latest_snapshot, None, "it is still being written");
        assert_eq!(description.epoch, token.epoch(), "no election");
        // No traffic any more. A commit is told before it is applied, and the next snapshot has what is applied by then.
        while !machine.told.lock().unwrap().contains(&Told::Applied(vec![last.0])) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        go_on.send(()).unwrap();
        go_on.send(()).unwrap();
        let all = OffsetAndEpoch::new(last.plus(1), token.epoch());
        loop {
            let description = handle.describe().await.unwrap();
            if description.latest_snapshot.is_some_and(|latest| latest.id == all) {
                let earliest = description.earliest_snapshot.unwrap().id;
                assert!(earliest.offset < Offset(400), "the first one is {earliest}");
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        drop(go_on);
        assert!(matches!(node.shutdown().await, StopReason::ShutDown));
    });
}
