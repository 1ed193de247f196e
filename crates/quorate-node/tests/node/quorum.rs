//! Three nodes in one process, on real sockets and real directories.

use bytes::Bytes;
use quorate_core::Offset;
use quorate_node::raw::{NotAppended, Outcome, StopReason};
use quorate_storage::RollLimits;
use quorate_testkit::local::{LocalCluster, Recorder, run};

fn cluster(count: i32) -> LocalCluster<Recorder> {
    let limits = RollLimits { segment_bytes: 64 << 10, ..RollLimits::default() };
    LocalCluster::new(count).limits(limits)
}

fn record(i: usize) -> Bytes {
    Bytes::from(format!("record {i:06} {}", "x".repeat(100)))
}

/// Waits until a node has applied the first `count` records, and checks their order.
async fn applied(cluster: &LocalCluster<Recorder>, id: i32, count: usize) {
    let values = cluster.machine(id).wait_for_values(count).await;
    assert!(values.into_iter().eq((0..count).map(record)), "node {id} applied all in order");
}

#[test]
fn appends_are_committed_and_applied_everywhere_in_order() {
    run(async {
        let mut cluster = cluster(3).started();
        let (leader, token) = cluster.settled().await;
        // Enough for several segments, which are 64 KiB here.
        let pending: Vec<_> = (0..2000)
            .map(|i| {
                cluster.node(leader).handle().append(&token, vec![record(2 * i), record(2 * i + 1)])
            })
            .collect();
        let mut last = Offset(-1);
        for append in pending {
            let Outcome::Committed { offset, epoch } = append.await else {
                panic!("not committed")
            };
            assert!(offset > last && epoch == token.epoch());
            last = offset;
        }
        for id in 1..=3 {
            applied(&cluster, id, 4000).await;
        }
        // A node that was away reads from its own disk, and from its leader's what the leader's memory has no more.
        let follower = (1..=3).find(|id| *id != leader).unwrap();
        assert!(matches!(cluster.node(follower).shutdown().await, StopReason::ShutDown));
        cluster.start(follower);
        applied(&cluster, follower, 4000).await;
    });
}

#[test]
fn a_clean_shutdown_of_the_leader_hands_over() {
    run(async {
        let mut cluster = cluster(3).started();
        let (leader, token) = cluster.settled().await;
        let committed = cluster.node(leader).handle().append(&token, vec![record(1)]).await;
        assert!(matches!(committed, Outcome::Committed { .. }));
        let node = cluster.take(leader);
        assert!(matches!(node.shutdown().await, StopReason::ShutDown));
        let refused = node.handle().append(&token, vec![record(2)]).await;
        assert_eq!(refused, Outcome::NotAppended(NotAppended::Stopped));
        let (next, next_token) = cluster.settled().await;
        assert!(next_token.epoch() > token.epoch());
        let refused = cluster.node(next).handle().append(&token, vec![record(2)]).await;
        assert!(
            matches!(refused, Outcome::NotAppended(NotAppended::NotLeader { .. })),
            "an old token is worth nothing"
        );
        cluster.start(leader);
        let committed = cluster.node(next).handle().append(&next_token, vec![record(3)]).await;
        assert!(matches!(committed, Outcome::Committed { .. }));
        assert_eq!(cluster.machine(leader).wait_for_values(2).await, [record(1), record(3)]);
    });
}

#[test]
fn a_single_voter_leads_and_keeps_what_it_committed() {
    run(async {
        let mut cluster = cluster(1).started();
        for round in 0..3usize {
            let (_, token) = cluster.settled().await;
            let outcome = cluster.node(1).handle().append(&token, vec![record(round)]).await;
            assert!(matches!(outcome, Outcome::Committed { .. }));
            applied(&cluster, 1, round + 1).await;
            let node = cluster.take(1);
            assert!(matches!(node.shutdown().await, StopReason::ShutDown));
            cluster.start(1);
        }
    });
}

#[test]
#[ignore = "slow; the gate runs it"]
fn observers_get_what_only_the_disk_has_and_what_comes_next() {
    const RECORDS: usize = 3000;
    run(async {
        // What is durable is in no node's memory any more.
        let mut cluster = cluster(5).voters(1).configure(|config| config.tail_bytes = 0);
        cluster.start(1);
        cluster.start(2);
        let (_, token) = cluster.settled().await;
        for i in (0..RECORDS).step_by(5) {
            if i == RECORDS / 2 {
                // These begin with the first segment, while the leader is busy.
                (3..=5).for_each(|id| cluster.start(id));
            }
            let records = (i..i + 5).map(record).collect();
            let outcome = cluster.node(1).handle().append(&token, records).await;
            assert!(matches!(outcome, Outcome::Committed { .. }), "{i}: {outcome:?}");
        }
        for id in 2..=5 {
            applied(&cluster, id, RECORDS).await;
        }
    });
}
