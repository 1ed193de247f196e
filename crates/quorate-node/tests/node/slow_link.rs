//! Replication over a link on which one response takes longer than the timeouts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_node::raw::{NodeConfig, Outcome};
use quorate_testkit::local::{
    Event, LocalCluster, Recorder, Snapshots, endpoints, run, static_voters, until,
};
use quorate_testkit::{RequestFilter, SlowLink};
use quorate_wire::message::ApiKey;

/// Starts a node whose snapshots have 300 KB.
fn start(cluster: &mut LocalCluster<Recorder>, id: i32) {
    let records = vec![Bytes::from(vec![b'x'; 1000]); 300];
    cluster.start_machine(id, Recorder::with_snapshots(Snapshots::Fixed(records)));
}

fn configure(config: &mut NodeConfig, ports: [u16; 3], slow_port: u16) {
    let id = config.core.node.0;
    // Node 2 reaches the leader, node 1, through the slow link.
    if id == 1 {
        config.core.endpoints = endpoints(slow_port);
    } else if id == 2 {
        config.core.static_voters = static_voters((1..).zip([slow_port, ports[1], ports[2]]));
        config.core.request_timeout = Duration::from_millis(400);
        config.core.fetch_timeout = Duration::from_millis(1500);
    }
    config.core.campaigns = id == 1;
    // At this pace one takes 1.3 seconds.
    config.core.fetch_snapshot_max_bytes = 256 << 10;
}

#[test]
fn a_slice_that_takes_longer_than_the_timeouts_is_asked_for_in_parts() {
    run(async {
        let cluster = LocalCluster::<Recorder>::new(3);
        cluster.end_empty_wait(&[1, 3]);
        let ports = [1, 2, 3].map(|id| cluster.port(id));
        let link = SlowLink::start(ports[0], 200_000).unwrap();
        let slow_port = link.port();
        let mut cluster = cluster.configure(move |config| configure(config, ports, slow_port));
        start(&mut cluster, 1);
        start(&mut cluster, 3);
        let (_, token) = cluster.settled().await;
        let leader = cluster.node(1).handle().clone();
        let append = || leader.append(&token, vec![Bytes::from("a record")]);
        assert!(matches!(append().await, Outcome::Committed { .. }));
        let snapshot = leader.snapshot().await.unwrap();
        assert!(snapshot.size > 300_000, "{}", snapshot.size);

        start(&mut cluster, 2);
        let machine = cluster.machine(2);
        while machine.loaded().is_empty() {
            // Records are committed all the time.
            assert!(matches!(append().await, Outcome::Committed { .. }));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(machine.events()[0], Event::Loaded(snapshot.id, 300));
        assert!(link.carried() > 300_000, "by the slow link");
        assert_eq!(cluster.describe(2).await.latest_snapshot, Some(snapshot));
    });
}

/// Commits batches of `size` bytes, and waits until node 2 has fetched them over a slow link with
/// default timeouts. Returns the number of bytes that the link carried.
async fn catch_up(batches: usize, size: usize, is_needed_for_majority: bool) -> usize {
    let cluster = LocalCluster::<Recorder>::new(3);
    cluster.end_empty_wait(&[1, 2, 3]);
    let link = SlowLink::start(cluster.port(1), 250_000).unwrap();
    let ports = [link.port(), cluster.port(2), cluster.port(3)];
    let mut cluster = cluster.configure(|config| {
        config.core.campaigns = config.core.node.0 != 3;
        config.core.shutdown_timeout = Duration::ZERO;
    });
    start(&mut cluster, 1);
    start(&mut cluster, 3);
    let (_, token) = cluster.settled().await;
    for _ in 0..batches {
        let outcome = cluster.node(1).handle().append(&token, vec![vec![1; size].into()]).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }
    let end = cluster.describe(1).await.log_end.offset;
    cluster.stop(3).await;
    cluster.stop(1).await;

    let mut cluster = cluster.configure(move |config| {
        config.core.static_voters = static_voters((1..).zip(ports));
        config.core.election_timeout = Duration::from_secs(1);
        config.core.fetch_timeout = Duration::from_secs(2);
        if config.core.node.0 == 1 {
            config.core.endpoints = endpoints(ports[0]);
        }
    });
    (1..=if is_needed_for_majority { 2 } else { 3 }).for_each(|id| start(&mut cluster, id));
    while cluster.describe(2).await.log_end.offset < end {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    link.carried()
}

#[test]
fn a_batch_that_takes_longer_than_the_timeouts_arrives() {
    let carried = run(catch_up(1, 1_000_000, false));
    assert!(carried > 990_000, "{carried}");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_slow_voter_catches_up_while_the_leader_depends_on_it() {
    let carried = run(catch_up(24, 50_000, true));
    assert!(carried > 1_190_000, "{carried}");
}

/// Commits a large batch over a slow link, and stops node 3. After `disturb`, node 2 compares its
/// log. The next write needs node 2, and must commit without another copy of that batch.
async fn commit_after(disturb: impl AsyncFnOnce(&mut LocalCluster<Recorder>, &RequestFilter)) {
    const BATCH_BYTES: usize = 1_000_000;
    let cluster = LocalCluster::<Recorder>::new(3);
    let link = SlowLink::start(cluster.port(1), 1_000_000).unwrap();
    let filter = RequestFilter::start(link.port()).unwrap();
    let slow_ports = [filter.port(), cluster.port(2), cluster.port(3)];
    let mut cluster = cluster.configure(move |config| {
        let id = config.core.node.0;
        config.core.campaigns = id == 1;
        config.core.shutdown_timeout = Duration::ZERO;
        config.core.static_voters = static_voters((1..).zip(slow_ports));
        if id == 1 {
            config.core.endpoints = endpoints(slow_ports[0]);
        }
    });
    (1..=3).for_each(|id| start(&mut cluster, id));
    let commit = async |cluster: &LocalCluster<Recorder>, size: usize| loop {
        let (leader, token) = cluster.leader().await;
        let append = cluster.node(leader).handle().append(&token, vec![vec![1; size].into()]);
        if let Outcome::Committed { .. } = append.await {
            break;
        }
    };
    cluster.settled().await;
    commit(&cluster, BATCH_BYTES).await;
    cluster.machine(2).wait_for_values(1).await;
    cluster.machine(3).wait_for_values(1).await;
    cluster.stop(3).await;

    let before = link.carried();
    disturb(&mut cluster, &filter).await;
    commit(&cluster, 10).await;
    let carried = link.carried() - before;
    assert!(carried < BATCH_BYTES / 2, "the leader has sent {carried} bytes for one small write");
}

#[test]
fn a_lost_connection_does_not_repeat_a_large_batch() {
    static MUST_CLOSE: AtomicBool = AtomicBool::new(true);
    run(commit_after(async |_, filter| {
        filter.block(|frame| {
            frame.starts_with(&ApiKey::Fetch.code().to_be_bytes())
                && MUST_CLOSE.swap(false, Ordering::SeqCst)
        });
        until(|| !MUST_CLOSE.load(Ordering::SeqCst)).await;
    }));
}

#[test]
fn a_restart_does_not_repeat_a_large_batch() {
    run(commit_after(async |cluster, _| {
        cluster.stop(2).await;
        start(cluster, 2);
    }));
}
