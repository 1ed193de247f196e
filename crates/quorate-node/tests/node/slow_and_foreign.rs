//! A snapshot of Kafka's, continued at its end; and one that takes its time, beside which records are committed.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_node::raw::{Outcome, SnapshotTriggers, StopReason};
use quorate_storage::{RealFs, read_log};
use quorate_testkit::local::{
    Behavior, Event, LocalCluster, Recorder, Snapshots, Step, run, until,
};
use quorate_testkit::{copy_dir, testdata};

// KAFKA-14618, KAFKA-15078
#[test]
fn kafkas_snapshot_is_loaded_first_and_the_log_goes_on_exactly_at_its_end() {
    for (tree, latest) in [("run-snapshot-4.0.0", None), ("run-snapshot-4.4.0", Some(334))] {
        run(async {
            // The voters are those in Kafka's directory.
            let mut cluster = LocalCluster::new(1).voters(0);
            copy_dir(&testdata("dirs").join(tree).join("n1"), cluster.path(1)).unwrap();
            let log_dir = cluster.path(1).join(quorate_storage::LOG_DIR);
            let log = read_log(&RealFs, &log_dir).unwrap().map(|found| found.unwrap().batch);
            let log: Vec<_> = log.collect();
            let machine = Recorder::with_snapshots(Snapshots::All);
            cluster.start_machine(1, machine.clone());
            let (node, (_, token)) = (cluster.node(1), cluster.settled().await);
            let events = machine.events();
            let Event::Loaded(id, records) = events[0] else { panic!("{tree}: {:?}", events[0]) };
            assert!(latest.is_none_or(|latest| id.offset == Offset(latest)), "{tree}: {id}");
            assert!(records > 5, "{tree}: {records}");
            // Each record that the snapshot has not, once: all of the log's batches from its end on.
            let due = log.iter().filter(|batch| batch.base() >= id.offset);
            let due = due.filter(|batch| !batch.batch().is_control());
            let due: Vec<i64> = due.flat_map(|batch| batch.base().0..batch.end().0).collect();
            assert!(due.first() == Some(&id.offset.0) && due.len() > 5, "{tree}: {due:?}");
            assert_eq!(machine.loaded(), [id], "{tree}");
            let applied: Vec<i64> = machine.offsets().iter().map(|offset| offset.0).collect();
            assert_eq!(applied, due, "{tree}");
            // One of our own is named by the offset after the last record in it.
            let appended = node.handle().append(&token, vec![Bytes::from("one more")]).await;
            let Outcome::Committed { offset, .. } = appended else { panic!("{appended:?}") };
            until(|| machine.offsets().last() == Some(&offset)).await;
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
        let machine = Recorder::with_snapshots(Snapshots::All);
        machine.set(Step::LastRecord, Behavior::Stall);
        cluster.start_machine(1, machine.clone());
        let (node, (_, token)) = (cluster.node(1), cluster.settled().await);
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
        until(|| machine.offsets().contains(&last)).await;
        machine.set(Step::LastRecord, Behavior::Run);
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
        assert!(matches!(node.shutdown().await, StopReason::ShutDown));
    });
}
