//! Nodes on disks in memory: what memory has no more is read from disk, by followers and state machines; a disk that
//! fails ends its node, and nothing that was promised is lost.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, NodeId, Offset};
use quorate_node::raw::{CommittedBatch, Directory, LeaderToken, Node, Outcome, StopReason};
use quorate_storage::mem_fs::{Fault, MemFs, OperationKind};
use quorate_storage::{LOG_DIR, Options, RollLimits, read_log};
use quorate_testkit::TIMEOUT;
use quorate_testkit::local::{Behavior, Event, LocalCluster, Recorder, Step, run, until};

const DIR: &str = "/disk";
const SEGMENT_BYTES: u64 = 64 << 10;

/// Offsets ascend, and no record comes after this node was told that it leads a later epoch.
fn assert_in_order(machine: &Recorder) {
    let (mut next, mut leads) = (Offset(0), Epoch(0));
    for event in machine.events() {
        match event {
            Event::Applied(offset, epoch) => {
                assert!(offset >= next, "{offset} after {next}");
                assert!(epoch >= leads, "{offset}@{epoch} after it was told to lead {leads}");
                next = offset.plus(1);
            }
            Event::Leads(epoch) => {
                assert!(epoch > leads, "{epoch} after {leads}");
                leads = epoch;
            }
            _ => {}
        }
    }
}

type Cluster = LocalCluster<Recorder, MemFs>;

fn limits(segment_bytes: u64) -> RollLimits {
    RollLimits { segment_bytes, ..RollLimits::default() }
}

fn cluster(count: i32) -> Cluster {
    let cluster = LocalCluster::on_disks(count, |_| (MemFs::new([DIR]), DIR.into()));
    cluster.limits(limits(SEGMENT_BYTES))
}

/// Appends these values and waits until all are committed.
async fn commit(cluster: &Cluster, id: i32, token: &LeaderToken, values: &[Bytes]) {
    let append = |value: &Bytes| cluster.node(id).handle().append(token, vec![value.clone()]);
    let pending: Vec<_> = values.iter().map(append).collect();
    for outcome in pending {
        let outcome = outcome.await;
        if !matches!(outcome, Outcome::Committed { .. }) {
            let stopped = tokio::time::timeout(Duration::from_secs(2), cluster.node(id).stopped());
            panic!("node {id}: {outcome:?}, stopped: {:?}", stopped.await);
        }
    }
}

async fn applied(cluster: &Cluster, id: i32, values: &[Bytes]) {
    let machine = cluster.machine(id);
    let applied = machine.wait_for_values(values.len()).await;
    assert!(applied == values, "node {id} applied all, once, in order");
    assert_in_order(machine);
}

fn value(i: usize) -> Bytes {
    Bytes::from(format!("value {i:06} {}", "x".repeat(200)))
}

fn values(count: usize) -> Vec<Bytes> {
    (0..count).map(value).collect()
}

/// How often segments were read since the record began.
fn reads(fs: &MemFs) -> usize {
    let is_read = |op: &&quorate_storage::mem_fs::Operation| {
        op.kind == OperationKind::Read && op.path.extension().is_some_and(|e| e == "log")
    };
    fs.record().iter().filter(is_read).count()
}

fn log(fs: &MemFs) -> Vec<Bytes> {
    let found = read_log(fs, &Path::new(DIR).join(LOG_DIR)).unwrap();
    found.map(|found| found.unwrap().batch.bytes().clone()).collect()
}

#[test]
fn a_node_that_was_away_catches_up_from_its_leaders_disk() {
    run(async {
        let mut cluster = cluster(3).configure(|config| config.tail_bytes = 0).started();
        let (leader, token) = cluster.settled().await;
        let away = leader % 3 + 1;
        cluster.stop(away).await;
        let values = values(600);
        for values in values.chunks(10) {
            commit(&cluster, leader, &token, values).await;
        }
        applied(&cluster, leader, &values).await;
        cluster.fs(leader).start_record();
        cluster.start(away);
        applied(&cluster, away, &values).await;
        assert!(reads(cluster.fs(leader)) > 0, "memory had nothing of it");
        let written = log(cluster.fs(leader));
        assert!(written.len() >= 60);
        // The other two have committed the records, so it can apply them before it writes them.
        let on_disk = || read_log(cluster.fs(away), &Path::new(DIR).join(LOG_DIR)).unwrap();
        until(|| on_disk().map_while(Result::ok).count() >= written.len()).await;
        assert!(log(cluster.fs(away)).starts_with(&written));
    });
}

#[test]
fn a_slow_state_machine_reads_from_disk_what_it_fell_behind_on() {
    // Far more than waits in memory for it, whatever the log itself keeps there.
    let values: Vec<Bytes> = (0..28).map(|i| Bytes::from(vec![i; 1 << 20])).collect();
    for (tail_bytes, waiting) in [(1 << 20, 1), (1 << 20, 4), (64 << 20, 4)] {
        run(async {
            let mut cluster = cluster(1)
                .limits(limits(8 << 20))
                .configure(move |config| config.tail_bytes = tail_bytes);
            cluster.start(1);
            cluster.machine(1).set(Step::Apply, Behavior::Stall);
            let (_, token) = cluster.settled().await;
            let (before, after) = values.split_at(24);
            // The first holds the state machine, others wait in memory for it, if any; then come more at once than a
            // small memory keeps.
            for value in &before[..waiting] {
                commit(&cluster, 1, &token, std::slice::from_ref(value)).await;
                // Before it is held it could take more at once, all of which memory would have.
                cluster.machine(1).reached(Step::Apply).await;
            }
            commit(&cluster, 1, &token, &before[waiting..14]).await;
            for value in &before[14..] {
                commit(&cluster, 1, &token, std::slice::from_ref(value)).await;
            }
            assert!(cluster.machine(1).values().is_empty());
            // The driver is done with all of it. Whatever it is told next would have it hand over what memory still has.
            cluster.node(1).handle().describe().await.expect("it runs");
            cluster.fs(1).start_record();
            cluster.machine(1).set(Step::Apply, Behavior::Run);
            applied(&cluster, 1, before).await;
            assert!(reads(cluster.fs(1)) > 0, "more than waits in memory was read from disk");
            commit(&cluster, 1, &token, after).await;
            applied(&cluster, 1, &values).await;
        });
    }
}

#[test]
fn a_state_machine_learns_that_it_leads_when_it_has_applied_all_that_is_older() {
    run(async {
        // A node that has to apply its whole log first.
        let mut cluster = cluster(1);
        cluster.start_machine(1, Recorder::slow(Duration::from_millis(2)));
        let (_, token) = cluster.settled().await;
        let values = values(100);
        for value in &values {
            commit(&cluster, 1, &token, std::slice::from_ref(value)).await;
        }
        cluster.stop(1).await;
        cluster.start_machine(1, Recorder::slow(Duration::from_millis(2)));
        let (_, token) = cluster.settled().await;
        let events = cluster.machine(1).events();
        assert_eq!(events.len(), values.len() + 1);
        assert_eq!(events.last(), Some(&Event::Leads(token.epoch())));
        applied(&cluster, 1, &values).await;
    });
    run(async {
        // A follower that is far behind when its leader goes.
        let mut cluster = cluster(3);
        (1..=3).for_each(|id| cluster.start_machine(id, Recorder::slow(Duration::from_millis(4))));
        let (leader, token) = cluster.settled().await;
        let values = values(100);
        for value in &values {
            commit(&cluster, leader, &token, std::slice::from_ref(value)).await;
        }
        cluster.stop(leader).await;
        let (next, next_token) = cluster.settled().await;
        assert!(next_token.epoch() > token.epoch());
        assert_eq!(cluster.machine(next).events().last(), Some(&Event::Leads(next_token.epoch())));
        applied(&cluster, next, &values).await;
    });
}

/// Commits a value and calls `fail`. Then appends without waiting until the node stops.
async fn append_until_it_ends(node: &Node, token: &LeaderToken, fail: impl Fn()) -> Vec<Outcome> {
    let mut outcomes = vec![node.handle().append(token, vec![value(0)]).await];
    fail();
    let mut pending = Vec::new();
    for i in 1.. {
        // A node outlives a single failure if it hits a preallocation.
        if i % 2000 == 0 {
            fail();
        }
        pending.push(node.handle().append(token, vec![value(i)]));
        tokio::time::sleep(Duration::from_micros(200)).await;
        // The last ones find a node that has stopped.
        if tokio::time::timeout(Duration::ZERO, node.stopped()).await.is_ok() {
            break;
        }
    }
    for outcome in pending {
        outcomes.push(outcome.await);
    }
    outcomes
}

/// Those that are committed come first; returns their offsets.
fn committed(outcomes: &[Outcome], what: &str) -> Vec<Offset> {
    let mut offsets = Vec::new();
    for (i, outcome) in outcomes.iter().enumerate() {
        match outcome {
            Outcome::Committed { offset, .. } => {
                assert_eq!(offsets.len(), i, "{what}: committed after the failure: {outcome:?}");
                offsets.push(*offset);
            }
            Outcome::OutcomeUnknown { offset, .. } => assert!(offset.0 >= 0, "{what}: a place"),
            Outcome::NotAppended(_) => {}
        }
    }
    assert!(!offsets.is_empty(), "{what}: the disk worked at first");
    offsets
}

/// Whether a log in batches has these values at these offsets: those that were committed, by number.
fn assert_holds(log: Vec<Bytes>, offsets: &[Offset], what: &str) {
    let mut records = std::collections::BTreeMap::new();
    for bytes in log {
        for batch in quorate_wire::batch::batches(bytes).map(Result::unwrap) {
            if let Some(batch) = CommittedBatch::new(batch) {
                records.extend(batch.records().map(|(at, value)| (at, value.to_vec())));
            }
        }
    }
    for (i, offset) in offsets.iter().enumerate() {
        assert!(records.get(offset).is_some_and(|found| *found == value(i)), "{what}: {offset}");
    }
}

#[test]
fn a_failing_disk_ends_a_node_and_nothing_that_it_committed_is_lost() {
    use std::io::ErrorKind::StorageFull;
    let mut cases = Vec::new();
    for n in [0, 1, 2, 3, 10, 41] {
        for fault in [Fault::Once(StorageFull), Fault::Forever(StorageFull)] {
            cases.push(std::thread::spawn(move || {
                let what = format!("{fault:?} at {n}");
                run(async {
                    let cluster = cluster(1).started();
                    let (_, token) = cluster.settled().await;
                    let fs = cluster.fs(1);
                    let fail = || fs.fail_at(n, fault);
                    let outcomes = append_until_it_ends(cluster.node(1), &token, fail).await;
                    let reason = cluster.node(1).stopped().await;
                    assert!(matches!(reason, StopReason::StorageFailed(_)), "{what}: {reason:?}");
                    let offsets = committed(&outcomes, &what);
                    for seed in 0..10 {
                        assert_holds(sound(&fs.crash(seed)), &offsets, &what);
                    }
                });
            }));
        }
    }
    for case in cases {
        case.join().unwrap();
    }
}

/// The log as the next start finds it.
fn sound(fs: &MemFs) -> Vec<Bytes> {
    let limits = limits(SEGMENT_BYTES);
    let options = Options { dir: PathBuf::from(DIR), node: NodeId(1), limits };
    drop(Directory::open(fs.clone(), options).unwrap());
    log(fs)
}

#[test]
fn a_leader_whose_disk_fails_makes_way_and_the_others_have_what_it_committed() {
    run(async {
        // Nobody would miss a silent leader during the test.
        let cluster = cluster(3).configure(|config| config.core.fetch_timeout = TIMEOUT * 2);
        let mut cluster = cluster.started();
        let (leader, token) = cluster.settled().await;
        let fail = || cluster.fs(leader).fail_at(40, Fault::Forever(std::io::ErrorKind::Other));
        let outcomes = append_until_it_ends(cluster.node(leader), &token, fail).await;
        let reason = cluster.node(leader).stopped().await;
        assert!(matches!(reason, StopReason::StorageFailed(_)), "{reason:?}");
        drop(cluster.take(leader));
        let offsets = committed(&outcomes, "three voters");
        let (next, next_token) = cluster.settled().await;
        commit(&cluster, next, &next_token, &[Bytes::from_static(b"it goes on")]).await;
        assert_holds(log(cluster.fs(next)), &offsets, "the next leader");
        assert_in_order(cluster.machine(next));
    });
}

#[test]
fn a_node_that_has_stopped_has_let_go_of_its_address() {
    run(async {
        let mut cluster = cluster(1).started();
        for _ in 0..20 {
            cluster.stop(1).await;
            let free = std::net::TcpListener::bind(("127.0.0.1", cluster.port(1)));
            assert!(free.is_ok(), "{free:?}");
            drop(free);
            cluster.start(1);
        }
    });
}
