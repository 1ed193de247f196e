//! Snapshots on real disks and sockets: a node starts from one, a follower without a log gets one, and the log stays small.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_network::Client;
use quorate_node::raw::{LeaderToken, NotTaken, Outcome, Retention, SnapshotTriggers, conformance};
use quorate_storage::{LOG_DIR, RealFs, RollLimits, SnapshotContent, checkpoint};
use quorate_testkit::local::{
    Behavior, Event, LocalCluster, Recorder, Snapshots, Step, run, until,
};
use quorate_testkit::{TIMEOUT, free_port};
use quorate_wire::frame::encode_request;
use quorate_wire::message::{
    FetchSnapshotId, FetchSnapshotRequest, FetchSnapshotRequestPartition, FetchSnapshotRequestTopic,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const CHUNKS_PER_READER: usize = 3;

type Map = BTreeMap<Bytes, Bytes>;

fn split(record: &[u8]) -> (Bytes, Bytes) {
    let at = record.iter().position(|byte| *byte == b'=').expect("key=value");
    (Bytes::copy_from_slice(&record[..at]), Bytes::copy_from_slice(&record[at + 1..]))
}

/// Returns a state machine for `key=value` records.
fn new_table() -> Recorder {
    Recorder::with_snapshots(Snapshots::LatestByKey)
}

fn map_of(table: &Recorder) -> Map {
    table.values().iter().map(|record| split(record)).collect()
}

/// Waits until a state machine has exactly these values.
async fn has(table: &Recorder, what: &str, wanted: &Map) {
    let equal = tokio::time::timeout(TIMEOUT / 2, until(|| map_of(table) == *wanted));
    assert!(equal.await.is_ok(), "{what}: {} keys, expected {}", map_of(table).len(), wanted.len());
}

type Cluster = LocalCluster<Recorder>;

/// No snapshot comes of itself.
const BY_HAND: SnapshotTriggers = SnapshotTriggers { bytes_between: u64::MAX, interval: None };
const KEEP_ALL: Retention = Retention { bytes: None, age: None };

fn cluster(count: i32, triggers: SnapshotTriggers, retention: Retention) -> Cluster {
    let limits =
        RollLimits { segment_bytes: 64 << 10, preallocate_bytes: 0, ..RollLimits::default() };
    LocalCluster::new(count).limits(limits).configure(move |config| {
        // A snapshot takes many chunks.
        config.core.fetch_snapshot_max_bytes = 5000;
        config.tail_bytes = 0;
        config.snapshots = triggers;
        config.retention = retention;
    })
}

/// Commits these records, `key(i)=i…`, and gives what they add up to.
async fn commit(
    cluster: &Cluster,
    on: &(i32, LeaderToken),
    range: std::ops::Range<usize>,
    map: &mut Map,
) {
    let (id, token) = on;
    let pending: Vec<_> = range
        .map(|i| {
            let record = record(i);
            map.extend([split(&record)]);
            cluster.node(*id).handle().append(token, vec![record])
        })
        .collect();
    for outcome in pending {
        let outcome = outcome.await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }
}

/// Commits more, and makes snapshots until the log begins after all that was there. Gives the latest.
async fn leave_behind(cluster: &Cluster, on: &(i32, LeaderToken), map: &mut Map) -> OffsetAndEpoch {
    let mut made = Vec::new();
    for round in 1..4 {
        commit(cluster, on, round * 1000..round * 1000 + 900, map).await;
        has(cluster.machine(on.0), "the leader", map).await;
        made.push(cluster.node(on.0).handle().snapshot().await.unwrap().id);
    }
    while cluster.describe(on.0).await.log_start != made[1].offset {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(cluster.describe(on.0).await.log_start, made[1].offset, "the latest is new");
    made[2]
}

fn files(cluster: &Cluster, id: i32, ext: &str) -> Vec<(String, u64)> {
    let entries = std::fs::read_dir(cluster.path(id).join(LOG_DIR)).unwrap();
    let mut files: Vec<_> = entries
        .map(Result::unwrap)
        .filter(|entry| entry.path().extension().is_some_and(|found| found == ext))
        .map(|entry| {
            let size = entry.metadata().map_or(0, |metadata| metadata.len());
            (entry.file_name().into_string().unwrap(), size)
        })
        .collect();
    files.sort();
    files
}

fn record(i: usize) -> Bytes {
    Bytes::from(format!("key {:03}={i} {}", i % 500, "x".repeat(100)))
}

#[test]
fn the_table_of_these_tests_keeps_to_the_contract() {
    let batches: Vec<Vec<Bytes>> =
        (0..10).map(|batch| (0..30).map(|i| record(batch * 77 + i)).collect()).collect();
    conformance::check(new_table, map_of, &batches).unwrap();
}

#[test]
fn a_node_starts_from_its_snapshot_and_goes_on_from_there() {
    run(async {
        let mut cluster = cluster(1, BY_HAND, KEEP_ALL);
        cluster.start_machine(1, new_table());
        let leader = cluster.settled().await;
        let mut map = Map::new();
        commit(&cluster, &leader, 0..900, &mut map).await;
        has(cluster.machine(1), "before", &map).await;
        let handle = cluster.node(1).handle();
        let snapshot = handle.snapshot().await.unwrap();
        assert_eq!(snapshot.id.epoch, leader.1.epoch());
        assert_eq!(cluster.describe(1).await.latest_snapshot, Some(snapshot));
        assert_eq!(handle.snapshot().await, Ok(snapshot), "nothing new");
        let name = checkpoint::file_name(snapshot.id);
        assert_eq!(files(&cluster, 1, "checkpoint"), [(name, snapshot.size)]);
        commit(&cluster, &leader, 900..1000, &mut map).await;
        cluster.stop(1).await;
        for _ in 0..2 {
            cluster.start_machine(1, new_table());
            let leader = cluster.settled().await;
            let table = cluster.machine(1);
            assert_eq!((table.loaded(), map_of(table)), (vec![snapshot.id], map.clone()));
            let first = table.offsets().first().copied();
            assert_eq!(first, Some(snapshot.id.offset), "what is below was not read again");
            commit(&cluster, &leader, 1000..1001, &mut map).await;
            cluster.stop(1).await;
        }
    });
}

#[test]
fn a_follower_without_a_log_gets_the_leaders_snapshot_and_what_came_since() {
    run(async {
        let mut cluster = cluster(3, BY_HAND, KEEP_ALL);
        (1..=3).for_each(|id| cluster.start_machine(id, new_table()));
        let leader = cluster.settled().await;
        let wiped = if leader.0 == 1 { 2 } else { 1 };
        let mut map = Map::new();
        commit(&cluster, &leader, 0..1000, &mut map).await;
        cluster.stop(wiped).await;
        has(cluster.machine(leader.0), "the leader", &map).await;
        let snapshot = cluster.node(leader.0).handle().snapshot().await.unwrap();
        assert!(snapshot.size > 50_000, "ten slices and more: {}", snapshot.size);
        cluster.wipe(wiped);
        cluster.start_machine(wiped, new_table());
        // Records are committed meanwhile.
        for i in 0..200 {
            commit(&cluster, &leader, 1000 + i..1001 + i, &mut map).await;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        for id in 1..=3 {
            has(cluster.machine(id), &format!("node {id}"), &map).await;
        }
        let table = cluster.machine(wiped);
        assert_eq!(table.loaded(), [snapshot.id], "once");
        let first = table.offsets().first().copied();
        assert!(first >= Some(snapshot.id.offset), "{first:?}");
        let description = cluster.describe(wiped).await;
        assert_eq!(description.log_start, snapshot.id.offset);
        assert_eq!(description.latest_snapshot, Some(snapshot));
        assert_eq!(description.download, None);
        let name = checkpoint::file_name(snapshot.id);
        let read = |id: i32| std::fs::read(cluster.path(id).join(LOG_DIR).join(&name)).unwrap();
        assert!(read(wiped) == read(leader.0), "the same bytes");
        assert!(files(&cluster, wiped, "part").is_empty());
        // And it starts on what it got.
        cluster.stop(wiped).await;
        cluster.start_machine(wiped, new_table());
        has(cluster.machine(wiped), "again", &map).await;
        assert_eq!(cluster.machine(wiped).loaded(), [snapshot.id]);
        assert!(cluster.machine(leader.0).loaded().is_empty(), "a leader loads nothing");
    });
}

#[test]
fn a_follower_whose_log_ends_below_the_leaders_start_loads_while_it_runs() {
    run(async {
        // Cleaned as far as can be, which is to the snapshot before the latest.
        let retention = Retention { bytes: Some(0), age: None };
        let mut cluster = cluster(3, BY_HAND, retention);
        (1..=3).for_each(|id| cluster.start_machine(id, new_table()));
        let leader = cluster.settled().await;
        let away = if leader.0 == 1 { 2 } else { 1 };
        let mut map = Map::new();
        commit(&cluster, &leader, 0..100, &mut map).await;
        has(cluster.machine(away), "before it went", &map).await;
        cluster.stop(away).await;
        let last = leave_behind(&cluster, &leader, &mut map).await;
        cluster.start_machine(away, new_table());
        has(cluster.machine(away), "the one that was away", &map).await;
        assert_eq!(cluster.machine(away).loaded(), [last]);
        assert_eq!(cluster.describe(away).await.log_start, last.offset);
        until(|| files(&cluster, away, "checkpoint").len() == 1).await;
    });
}

/// A log is replaced by what the leader sends, while the state machine is about to begin a snapshot or in the middle of it.
async fn overtake(is_begun: bool) {
    let mut cluster = cluster(2, BY_HAND, Retention { bytes: Some(0), age: None }).voters(1);
    (1..=2).for_each(|id| cluster.start_machine(id, new_table()));
    let leader = cluster.settled().await;
    let mut map = Map::new();
    commit(&cluster, &leader, 0..100, &mut map).await;
    let table = cluster.machine(2).clone();
    has(&table, "the observer", &map).await;
    let hold = |is_held| match (is_begun, is_held) {
        (true, _) => table.set_endless(is_held),
        (false, true) => table.set(Step::Freeze, Behavior::Stall),
        (false, false) => table.set(Step::Freeze, Behavior::Run),
    };
    hold(true);
    let handle = cluster.node(2).handle().clone();
    let own = tokio::spawn(async move { handle.snapshot().await });
    table.reached(Step::Freeze).await;
    until(|| files(&cluster, 2, "part").is_empty() != is_begun).await;
    // The leader is where the observer does not find it.
    let port = cluster.port(1);
    cluster.set_port(1, free_port().unwrap());
    cluster.stop(1).await;
    cluster.start_machine(1, new_table());
    let leader = cluster.settled().await;
    let last = leave_behind(&cluster, &leader, &mut map).await;
    cluster.stop(1).await;
    cluster.set_port(1, port);
    cluster.start_machine(1, new_table());
    while cluster.describe(2).await.latest_snapshot.is_none_or(|latest| latest.id != last) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!own.is_finished());
    hold(false);
    assert_eq!(own.await.unwrap(), Err(NotTaken::Overtaken));
    let mut dropped = table.events();
    dropped.retain(|event| matches!(event, Event::SnapshotDropped(_)));
    let thread = if is_begun { "quorate-view" } else { "quorate-snapshot" };
    assert_eq!(dropped, [Event::SnapshotDropped(Some(thread.to_owned()))]);
    let names = || files(&cluster, 2, "checkpoint").into_iter().map(|(name, _)| name);
    until(|| names().eq([checkpoint::file_name(last)])).await;
    until(|| files(&cluster, 2, "part").is_empty()).await;
    has(&table, "what the leader has sent", &map).await;
    assert_eq!(table.loaded(), [last]);
    // The next one is as good as if nothing had been.
    let leader = cluster.settled().await;
    commit(&cluster, &leader, 5000..5001, &mut map).await;
    has(&table, "one more", &map).await;
    let next = cluster.node(2).handle().snapshot().await.unwrap();
    assert!(next.id > last, "{next:?}");
}

#[test]
fn a_snapshot_that_is_overtaken_while_it_is_written_leaves_no_file() {
    run(overtake(true));
}

#[test]
fn a_snapshot_that_is_overtaken_before_it_is_begun_is_given_back() {
    run(overtake(false));
}

#[test]
fn observers_get_a_snapshot_while_records_are_committed() {
    run(async {
        let mut cluster = cluster(4, BY_HAND, KEEP_ALL).voters(1);
        cluster.start_machine(1, new_table());
        let leader = cluster.settled().await;
        let mut map = Map::new();
        commit(&cluster, &leader, 0..1000, &mut map).await;
        has(cluster.machine(1), "the leader", &map).await;
        let snapshot = cluster.node(1).handle().snapshot().await.unwrap();
        (2..=4).for_each(|id| cluster.start_machine(id, new_table()));
        for i in 0..300 {
            commit(&cluster, &leader, 1000 + i..1001 + i, &mut map).await;
        }
        for id in 2..=4 {
            has(cluster.machine(id), &format!("observer {id}"), &map).await;
            assert_eq!(cluster.machine(id).loaded(), [snapshot.id]);
        }
    });
}

#[test]
fn a_snapshot_that_is_being_fetched_outlasts_cleaning() {
    run(async {
        let retention = Retention { bytes: None, age: Some(Duration::ZERO) };
        let mut cluster = cluster(1, BY_HAND, retention);
        cluster.start_machine(1, new_table());
        let leader = cluster.settled().await;
        let endpoint = cluster.endpoint(1);
        let mut client =
            Client::connect(&Default::default(), &endpoint, "test", TIMEOUT).await.unwrap();
        let mut map = Map::new();
        let mut fetched = None;
        for round in 0..4 {
            commit(&cluster, &leader, round * 900..round * 900 + 900, &mut map).await;
            has(cluster.machine(1), "the leader", &map).await;
            let made = cluster.node(1).handle().snapshot().await.unwrap().id;
            let id = *fetched.get_or_insert(made);
            let partition = FetchSnapshotRequestPartition {
                current_leader_epoch: leader.1.epoch().0,
                snapshot_id: FetchSnapshotId {
                    end_offset: id.offset.0,
                    epoch: id.epoch.0,
                    ..Default::default()
                },
                position: i64::try_from(round).unwrap() * 1000,
                ..Default::default()
            };
            let request = FetchSnapshotRequest {
                max_bytes: 1000,
                topics: vec![FetchSnapshotRequestTopic {
                    name: "__cluster_metadata".to_owned(),
                    partitions: vec![partition],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let (response, _) = client.call(&request).await.unwrap();
            assert_eq!(response.topics[0].partitions[0].error_code, 0, "slice {round} of {id}");
            // What is cleaned is cleaned when one is frozen.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
}

#[test]
fn observers_that_stop_reading_shorten_the_chunks_of_others_and_keep_their_connections() {
    run(async {
        let mut cluster = cluster(1, BY_HAND, KEEP_ALL);
        cluster.start_machine(1, new_table());
        let (_, token) = cluster.settled().await;
        let handle = cluster.node(1).handle();
        for key in 0..10 {
            let record = [format!("{key}=").into_bytes(), vec![b'x'; 900_000]].concat();
            let outcome = handle.append(&token, vec![record.into()]).await;
            assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
        }
        until(|| cluster.machine(1).values().len() == 10).await;
        let id = handle.snapshot().await.unwrap().id;
        let snapshot_id =
            FetchSnapshotId { end_offset: id.offset.0, epoch: id.epoch.0, ..Default::default() };
        let partitions = vec![FetchSnapshotRequestPartition {
            current_leader_epoch: token.epoch().0,
            snapshot_id,
            ..Default::default()
        }];
        let name = "__cluster_metadata".to_owned();
        let topics = vec![FetchSnapshotRequestTopic { name, partitions, ..Default::default() }];
        let request = FetchSnapshotRequest { max_bytes: 8 << 20, topics, ..Default::default() };
        let frame = encode_request(0, 1, "test", &request).unwrap().concat();

        // Each reader asks for several chunks at once, so that the kernel's buffers fill.
        let endpoint = cluster.endpoint(1);
        let mut readers = Vec::new();
        for _ in 0..40 {
            let mut stream = TcpStream::connect((&*endpoint.host, endpoint.port)).await.unwrap();
            stream.write_all(&frame.repeat(CHUNKS_PER_READER)).await.unwrap();
            let size = stream.read_u32().await.unwrap();
            readers.push((stream, size));
        }
        let sizes = Vec::from_iter(readers.iter().map(|(_, size)| *size));
        assert!(sizes.iter().all(|size| *size < 5 << 20), "{sizes:?}");
        assert!(sizes.iter().any(|size| *size < 2 << 20), "{sizes:?}");
        for (mut stream, mut size) in readers {
            for chunk in 0..CHUNKS_PER_READER {
                if chunk > 0 {
                    size = stream.read_u32().await.unwrap();
                }
                stream.read_exact(&mut vec![0; size as usize]).await.unwrap();
            }
        }
    });
}

#[test]
fn the_log_stays_small_and_nothing_is_lost() {
    run(async {
        let triggers = SnapshotTriggers { bytes_between: 100_000, interval: None };
        let retention = Retention { bytes: Some(400_000), age: None };
        let mut cluster = cluster(1, triggers, retention);
        cluster.start_machine(1, new_table());
        let leader = cluster.settled().await;
        let mut map = Map::new();
        let mut last_start = Offset(0);
        for round in 0..200 {
            commit(&cluster, &leader, round * 100..round * 100 + 100, &mut map).await;
            // The 20,000 records are 2.5 MB. Records that arrive during a snapshot exceed the limit.
            let all = || ["log", "checkpoint"].into_iter().flat_map(|it| files(&cluster, 1, it));
            until(|| all().map(|(_, size)| size).sum::<u64>() < 1_000_000).await;
            let start = cluster.describe(1).await.log_start;
            assert!(start >= last_start, "{start} after {last_start}");
            last_start = start;
        }
        assert!(last_start > Offset(10_000), "{last_start}");
        has(cluster.machine(1), "all", &map).await;
        cluster.stop(1).await;
        assert!(files(&cluster, 1, "part").is_empty());
        cluster.start_machine(1, new_table());
        cluster.settled().await;
        let table = cluster.machine(1);
        assert_eq!(map_of(table), map);
        let list =
            quorate_storage::Snapshots::new(RealFs, cluster.path(1).join(LOG_DIR)).list().unwrap();
        let known: Vec<_> = list.snapshots.iter().map(|snapshot| snapshot.id).collect();
        assert!(known.contains(&table.loaded()[0]), "{:?} of {known:?}", table.loaded());
    });
}

#[test]
fn who_has_no_snapshot_to_give_or_a_bad_one_says_so() {
    run(async {
        let triggers = SnapshotTriggers { bytes_between: 1, interval: None };
        let mut cluster = cluster(1, triggers, KEEP_ALL);
        cluster.start_machine(1, new_table());
        let table = cluster.machine(1).clone();
        table.set_snapshots(Snapshots::Unavailable);
        let leader = cluster.settled().await;
        let mut map = Map::new();
        commit(&cluster, &leader, 0..50, &mut map).await;
        has(&table, "all", &map).await;
        let handle = cluster.node(1).handle().clone();
        assert_eq!(handle.snapshot().await, Err(NotTaken::NotNow));
        table.set_snapshots(Snapshots::Fixed(vec![record(0), Bytes::new()]));
        let failed = handle.snapshot().await;
        assert!(
            matches!(&failed, Err(NotTaken::Failed(why)) if why.contains("empty")),
            "{failed:?}"
        );
        assert!(files(&cluster, 1, "part").is_empty());
        // The node lives, and the next one is as good as if nothing had been.
        table.set_snapshots(Snapshots::LatestByKey);
        let snapshot = handle.snapshot().await.unwrap();
        assert!(snapshot.id.offset > Offset(50));
        cluster.stop(1).await;
        assert_eq!(handle.snapshot().await, Err(NotTaken::Stopped));
    });
}

#[test]
fn a_formatters_records_reach_the_state_machine_first_and_once_there_is_a_snapshot_no_more() {
    run(async {
        let mut cluster = cluster(1, BY_HAND, KEEP_ALL);
        let record = Bytes::from("formatted=so");
        let content = SnapshotContent {
            id: checkpoint::BOOTSTRAP,
            last_contained_log_timestamp: 0,
            control: Vec::new(),
        };
        let batches: Vec<Bytes> =
            content.batches([record.clone()], || 0).map(Result::unwrap).collect();
        let log_dir = cluster.path(1).join(LOG_DIR);
        std::fs::create_dir(&log_dir).unwrap();
        let path = log_dir.join(checkpoint::file_name(checkpoint::BOOTSTRAP));
        std::fs::write(&path, batches.concat()).unwrap();
        let mut map = Map::new();
        for _ in 0..2 {
            cluster.start_machine(1, new_table());
            let leader = cluster.settled().await;
            assert_eq!(cluster.machine(1).events()[0], Event::Bootstrap(vec![record.clone()]));
            commit(&cluster, &leader, 0..10, &mut map).await;
            has(cluster.machine(1), "its own records alone", &map).await;
            assert!(cluster.machine(1).loaded().is_empty(), "it is no snapshot");
            cluster.stop(1).await;
        }
        cluster.start_machine(1, new_table());
        cluster.settled().await;
        cluster.node(1).handle().snapshot().await.unwrap();
        cluster.stop(1).await;
        cluster.start_machine(1, new_table());
        cluster.settled().await;
        assert!(matches!(cluster.machine(1).events()[0], Event::Loaded(..)));
        assert_eq!(map_of(cluster.machine(1)), map);
    });
}
