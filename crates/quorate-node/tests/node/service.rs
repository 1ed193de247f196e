//! A small service on real sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicI16;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::message::code::{NOT_CONTROLLER, NOT_LEADER_OR_FOLLOWER};
use quorate_network::Client;
use quorate_node::raw::service::{ApiSpec, CallId, Context, ReplyId, Service, ServiceEvent};
use quorate_node::raw::{CommittedBatch, Leadership, Node, StateMachine};
use quorate_testkit::TIMEOUT;
use quorate_testkit::local::{LocalCluster, run, until};
use quorate_wire::message::{ApiKey, EnvelopeRequest, EnvelopeResponse, RemoveRaftVoterRequest};

const CHUNK: usize = 100_000;

type Applied = Arc<Mutex<Vec<u8>>>;

/// Appends the data of an Envelope request in chunks, and passes RemoveRaftVoter to the replica.
/// A follower forwards the data to the leader.
#[derive(Default)]
struct Store {
    applied: Applied,
    calls: BTreeMap<CallId, ReplyId>,
}

impl StateMachine for Store {
    fn apply(&mut self, batch: &CommittedBatch) {
        let mut applied = self.applied.lock().unwrap();
        batch.records().for_each(|(_, value)| applied.extend_from_slice(value));
    }

    fn leader_changed(&mut self, _: &Leadership) {}
}

impl Service for Store {
    fn apis(&self) -> Vec<ApiSpec> {
        vec![ApiSpec::new(ApiKey::Envelope), ApiSpec::new(ApiKey::RemoveRaftVoter)]
    }

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        match event {
            ServiceEvent::Request { id, request } if request.api() == ApiKey::Envelope => {
                let body: EnvelopeRequest = request.decode().unwrap();
                if cx.next_offset().is_none() {
                    // Both connections are new, so their correlation ids are equal.
                    self.calls.insert(cx.call_leader(0, &body).unwrap(), id);
                    return;
                }
                for chunk in body.request_data.chunks(CHUNK) {
                    cx.append(vec![body.request_data.slice_ref(chunk)]).unwrap();
                }
                let format = request.response_format();
                let response = move |error_code| {
                    format.encode(&EnvelopeResponse { error_code, ..Default::default() }).unwrap()
                };
                cx.reply_when_committed(id, response(0), move || Some(response(NOT_CONTROLLER)));
            }
            ServiceEvent::Request { id, request } => {
                self.calls.insert(cx.call_raft(request), id);
            }
            ServiceEvent::Response { call, response } => {
                cx.reply(self.calls.remove(&call).unwrap(), response.unwrap());
            }
            _ => {}
        }
    }
}

/// Starts two voters whose queues hold three chunks. Returns the data that each has applied.
fn start() -> (LocalCluster, BTreeMap<i32, Applied>) {
    let mut cluster = LocalCluster::new(2).configure(|config| {
        config.core.max_batch_bytes = 2 * CHUNK;
        config.core.max_uncommitted_bytes = 4 * CHUNK;
    });
    let applied = [1, 2].map(|id| {
        let store = Store::default();
        let applied = store.applied.clone();
        cluster.start_with(id, |dir, config| Node::builder(dir, config).start_service(store));
        (id, applied)
    });
    (cluster, applied.into())
}

async fn connect(cluster: &LocalCluster, id: i32) -> Client {
    Client::connect(&Default::default(), &cluster.endpoint(id), "test", TIMEOUT).await.unwrap()
}

async fn write(cluster: &LocalCluster, id: i32, data: impl Into<Bytes>) -> i16 {
    let request = EnvelopeRequest { request_data: data.into(), ..Default::default() };
    connect(cluster, id).await.call(&request).await.unwrap().0.error_code
}

#[test]
fn a_request_of_ten_mebibytes_passes_a_full_queue_in_order_without_an_election() {
    run(async {
        let (cluster, applied) = start();
        let (leader, token) = cluster.settled().await;
        let mut data = (0..105).map(|chunk| vec![chunk; CHUNK]).collect::<Vec<_>>().concat();
        // This small append would fit into the queue ahead of the others.
        data.push(0xff);
        assert_eq!(write(&cluster, leader, data.clone()).await, 0);
        assert!(*applied[&leader].lock().unwrap() == data);
        assert_eq!(cluster.describe(leader).await.epoch, token.epoch());
    });
}

#[test]
fn a_service_calls_the_leader_and_the_replica_and_fails_held_responses() {
    run(async {
        let (mut cluster, applied) = start();
        let (leader, token) = cluster.settled().await;
        let follower = 3 - leader;
        until(|| cluster.node(follower).handle().leadership().borrow().leader.is_some()).await;
        assert_eq!(write(&cluster, follower, "forwarded").await, 0);
        until(|| *applied[&follower].lock().unwrap() == b"forwarded").await;

        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: leader,
            voter_directory_id: quorate_wire::Uuid([7; 16]),
            ..Default::default()
        };
        let (response, _) = connect(&cluster, follower).await.call(&request).await.unwrap();
        assert_eq!(response.error_code, NOT_LEADER_OR_FOLLOWER);

        cluster.stop(follower).await;
        let end = cluster.describe(leader).await.log_end;
        let resign = async {
            while cluster.describe(leader).await.log_end == end {}
            cluster.node(leader).handle().resign(&token).await;
        };
        let (error, ()) = tokio::join!(write(&cluster, leader, "uncommitted"), resign);
        assert_eq!(error, NOT_CONTROLLER);
        assert_eq!(*applied[&leader].lock().unwrap(), b"forwarded");
    });
}

/// Applies slowly. A request with data appends a backlog. Each response has the number of batches
/// that were applied before it, in place of the error code.
#[derive(Default)]
struct Slow {
    /// The number of batches that it has begun to apply.
    begun: Arc<AtomicI16>,
}

impl StateMachine for Slow {
    fn apply(&mut self, _: &CommittedBatch) {
        self.begun.fetch_add(1, SeqCst);
        thread::sleep(Duration::from_millis(300));
    }

    fn leader_changed(&mut self, _: &Leadership) {}
}

impl Service for Slow {
    fn apis(&self) -> Vec<ApiSpec> {
        vec![ApiSpec::new(ApiKey::Envelope)]
    }

    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>) {
        let ServiceEvent::Request { id, request } = event else { return };
        let body: EnvelopeRequest = request.decode().unwrap();
        for chunk in body.request_data.chunks(CHUNK) {
            cx.append(vec![body.request_data.slice_ref(chunk)]).unwrap();
        }
        // One request outlasts the shortest round.
        let began = Instant::now();
        while began.elapsed() < Duration::from_micros(500) {}
        let response =
            EnvelopeResponse { error_code: self.begun.load(SeqCst), ..Default::default() };
        cx.reply(id, request.response_format().encode(&response).unwrap());
    }
}

#[test]
fn requests_do_not_take_turns_with_the_batches_of_a_slow_state_machine() {
    run(async {
        let mut cluster =
            LocalCluster::new(1).configure(|config| config.core.max_batch_bytes = 2 * CHUNK);
        let slow = Slow::default();
        let begun = slow.begun.clone();
        cluster.start_with(1, |dir, config| Node::builder(dir, config).start_service(slow));
        cluster.settled().await;
        write(&cluster, 1, vec![0; 30 * CHUNK]).await;
        while write(&cluster, 1, "").await == 0 {}
        let ask = || write(&cluster, 1, "");
        let applied: [i16; 6] = tokio::join!(ask(), ask(), ask(), ask(), ask(), ask()).into();
        assert!(BTreeSet::from(applied).len() < applied.len(), "{applied:?}");
        // A request is served directly after the batch during which it arrives. On a busy machine,
        // it can arrive late, so the test tries until the backlog ends.
        loop {
            let last = begun.load(SeqCst);
            assert!(last < 28, "each request waits for a further batch");
            until(|| begun.load(SeqCst) > last).await;
            if ask().await == last + 1 {
                break;
            }
        }
    });
}
