//! A shutdown or a leadership transfer does not interrupt a service's work.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Instant, NodeId};
use quorate_node::raw::service::{ApiSpec, Context, Service, ServiceEvent};
use quorate_node::raw::{CommittedBatch, Leadership, Node, StateMachine, TransferError};
use quorate_testkit::local::{LocalCluster, run, until};

const STEP: Duration = Duration::from_millis(5);

/// The counts that a test shares with all nodes.
#[derive(Default)]
struct Shared {
    /// The next leader to tick takes these steps. No other leader resumes them.
    requested: AtomicUsize,
    /// The most records that a node has applied.
    applied: AtomicUsize,
    voters: AtomicUsize,
    /// While this is set, a node with unfinished work does not return from `apply`.
    blocks: AtomicBool,
}

/// Appends one record in each step.
#[derive(Default)]
struct Worker {
    shared: Arc<Shared>,
    remaining: usize,
    applied: usize,
    next_step: Option<Instant>,
}

impl StateMachine for Worker {
    fn apply(&mut self, batch: &CommittedBatch) {
        while self.remaining > 0 && self.shared.blocks.load(SeqCst) {
            std::thread::sleep(STEP);
        }
        self.applied += batch.records().count();
        self.shared.applied.fetch_max(self.applied, SeqCst);
    }

    fn leader_changed(&mut self, _: &Leadership) {
        (self.remaining, self.next_step) = (0, None);
    }
}

impl Service for Worker {
    fn apis(&self) -> Vec<ApiSpec> {
        Vec::new()
    }

    fn has_unfinished_work(&self) -> bool {
        self.remaining > 0
    }

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        self.shared.voters.fetch_max(cx.voters().len(), SeqCst);
        if matches!(event, ServiceEvent::Activated | ServiceEvent::Tick) {
            self.next_step = Some(cx.now() + STEP);
            self.remaining += self.shared.requested.swap(0, SeqCst);
            if self.remaining > 0 {
                self.remaining -= 1;
                cx.append(vec![Bytes::from("step")]).unwrap();
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.next_step
    }
}

/// Starts voters, and returns once the leader has begun work of this many steps.
async fn working(voters: i32, steps: usize, timeout: Duration) -> (LocalCluster, i32, Arc<Shared>) {
    let shared = Arc::new(Shared::default());
    let mut cluster =
        LocalCluster::new(voters).configure(move |config| config.core.shutdown_timeout = timeout);
    for id in 1..=voters {
        let worker = Worker { shared: shared.clone(), ..Worker::default() };
        cluster.start_with(id, |dir, config| Node::builder(dir, config).start_service(worker));
    }
    let (leader, _) = cluster.settled().await;
    shared.requested.store(steps, SeqCst);
    until(|| shared.applied.load(SeqCst) > 0).await;
    (cluster, leader, shared)
}

/// Makes the leader hand over. Another voter wins if the target is slow.
async fn transfer(cluster: &LocalCluster, leader: i32) {
    let result = cluster.node(leader).handle().transfer(NodeId(leader % 3 + 1)).await;
    assert!(matches!(result, Ok(_) | Err(TransferError::OtherLeader { .. })), "{result:?}");
}

#[test]
fn a_shutdown_and_a_transfer_wait_until_the_work_is_committed() {
    for (voters, transfers) in [(1, false), (3, false), (3, true)] {
        run(async {
            let (cluster, leader, shared) = working(voters, 60, Duration::from_secs(60)).await;
            if transfers {
                transfer(&cluster, leader).await;
            } else {
                cluster.node(leader).shutdown().await;
            }
            until(|| shared.applied.load(SeqCst) == 60).await;
            assert_eq!(shared.voters.load(SeqCst), usize::try_from(voters).unwrap());
        });
    }
}

#[test]
fn endless_work_only_delays_a_shutdown_or_a_transfer() {
    run(async {
        let (cluster, leader, shared) = working(3, 1 << 30, Duration::from_millis(200)).await;
        transfer(&cluster, leader).await;
        let (next, _) = cluster.settled().await;
        let applied = shared.applied.load(SeqCst);
        shared.requested.store(1 << 30, SeqCst);
        until(|| shared.applied.load(SeqCst) > applied + 10).await;
        cluster.node(next).shutdown().await;
    });
}

#[test]
fn work_that_starts_during_a_transfer_continues_when_the_transfer_fails() {
    run(async {
        let (mut cluster, leader, shared) = working(3, 1, Duration::from_secs(600)).await;
        let stopped = leader % 3 + 1;
        cluster.stop(stopped).await;
        let transfer = cluster.node(leader).handle().transfer(NodeId(stopped));
        let start_work = async {
            cluster.describe(leader).await;
            shared.requested.store(10, SeqCst);
        };
        assert!(tokio::join!(transfer, start_work).0.is_err());
        until(|| shared.applied.load(SeqCst) == 11).await;
    });
}

#[test]
#[ignore = "slow; the gate runs it"]
fn unfinished_work_does_not_keep_a_blocked_leader() {
    run(async {
        let (_cluster, _, shared) = working(3, 1 << 30, Duration::from_secs(600)).await;
        shared.blocks.store(true, SeqCst);
        let applied = shared.applied.load(SeqCst);
        // The leader may tick before it blocks. After that, only a successor takes a step.
        until(|| {
            shared.requested.store(1, SeqCst);
            shared.applied.load(SeqCst) > applied + 100
        })
        .await;
        shared.blocks.store(false, SeqCst);
    });
}
