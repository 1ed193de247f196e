//! Each side of a stream on real sockets, with the test as the other side.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::{CorrelationId, Destination};
use quorate_core::message::*;
use quorate_core::{Endpoints, Epoch, ListenerName, NodeId, Offset, ReplicaKey};
use quorate_network::{Listener, PeerEvent, Peers, PeersConfig};
use quorate_node::raw::{Node, NodeConfig, Outcome};
use quorate_rpc::server::ServerContext;
use quorate_rpc::stream::Mark;
use quorate_testkit::local::{LocalCluster, Recorder, run};
use quorate_wire::batch::encode_data;
use tokio::sync::{mpsc, watch};

/// Starts a node whose timeouts do not expire during a test, and returns the cluster id.
fn start(cluster: &mut LocalCluster<Recorder>, id: i32, pipelining: bool) -> String {
    let mut cluster_id = String::new();
    cluster.start_with(id, |directory, mut config| {
        cluster_id = directory.cluster_id().to_owned();
        config.core.campaigns = id == 1;
        config.core.fetch_timeout = Duration::from_secs(600);
        config.core.request_timeout = Duration::from_secs(600);
        Node::builder(directory, config).pipelining(pipelining).start(Recorder::default())
    });
    cluster_id
}

async fn fetch_from_a_leader(pipelining: bool) {
    let mut cluster = LocalCluster::<Recorder>::new(3);
    cluster.end_empty_wait(&[1, 2]);
    start(&mut cluster, 2, true);
    let config = PeersConfig::new("voter-3", &start(&mut cluster, 1, pipelining));
    let (mut peers, mut events) = Peers::new(
        PeersConfig { request_timeout: Duration::from_secs(600), ..config },
        Default::default(),
        Default::default(),
    );
    let (_, token) = cluster.settled().await;
    cluster.stop(2).await;
    let end = cluster.describe(1).await.log_end;
    let leader = Destination { id: NodeId(1), endpoint: cluster.endpoint(1) };
    let mut send = |(id, in_stream), records, max_wait_ms| {
        let fetch = FetchRequest {
            replica: ReplicaKey::new(NodeId(3), None),
            epoch: end.epoch,
            offset: end.offset.plus(records),
            last_fetched_epoch: end.epoch,
            max_wait_ms,
            max_bytes: 1 << 20,
            high_watermark: FetcherHighWatermark::Unknown,
            endpoints: Endpoints::new(),
            header_only: false,
        };
        if in_stream {
            peers.acknowledge(leader.id, id, fetch);
        } else {
            peers.send(&leader, id, Request::Fetch(fetch), true);
        }
    };
    let mut receive = async || match events.recv().await.unwrap() {
        PeerEvent::Response {
            id,
            response: Ok(Response::Fetch(FetchResponse { outcome: FetchOutcome::Records(it), .. })),
            ..
        } => ((id, false), it.batches.len()),
        PeerEvent::Push {
            id,
            response: FetchResponse { outcome: FetchOutcome::Records(received), .. },
        } => ((id, true), received.batches.len()),
        other => panic!("{other:?}"),
    };
    let (fetch, push) = ((CorrelationId(1), false), (CorrelationId(1), true));
    send(fetch, 0, 30_000);
    if !pipelining {
        return assert_eq!(receive().await, (fetch, 0));
    }
    assert_eq!(receive().await, (push, 0));
    let mut outcomes = Vec::new();
    for _ in 0..3 {
        outcomes.push(cluster.node(1).handle().append(&token, vec![Bytes::from("a record")]));
        assert_eq!(receive().await, (push, 1));
    }
    assert_eq!(cluster.describe(1).await.high_watermark, Some(end.offset));
    send(push, 3, 0);
    assert_eq!(receive().await, (fetch, 0));
    for outcome in outcomes {
        assert!(matches!(outcome.await, Outcome::Committed { .. }));
    }
    send((CorrelationId(2), false), 3, 0);
    assert_eq!(receive().await, ((CorrelationId(2), false), 0));
}

#[test]
fn a_leader_pushes_ahead_of_acknowledgements_unless_that_is_turned_off() {
    run(fetch_from_a_leader(true));
    run(fetch_from_a_leader(false));
}

async fn lead_a_follower(pipelining: bool) {
    let mut cluster = LocalCluster::<Recorder>::new(2);
    cluster.end_empty_wait(&[2]);
    let cluster_id = start(&mut cluster, 2, pipelining);
    let context =
        ServerContext { cluster_id, kraft_version: KRaftVersion(0), listeners: Endpoints::new() };
    let ((_context, context), (inbox, mut requests)) = (watch::channel(context), mpsc::channel(8));
    let config =
        NodeConfig::listener(ListenerName::new("CONTROLLER"), "127.0.0.1", cluster.port(1));
    let limits = NodeConfig::limits(10, 10, 1 << 20);
    let _listener = Listener::bind(
        config,
        limits,
        context,
        inbox,
        mpsc::channel(1).0,
        None,
        Default::default(),
    )
    .await
    .unwrap();
    let range = LogRange { from: Offset(0), to: Offset(0), max_bytes: 0, generation: 0 };
    let response = Response::Fetch(FetchResponse {
        error: ErrorCode::NONE,
        current: CurrentLeader { epoch: Epoch(1), leader: Some(NodeId(1)), endpoint: None },
        high_watermark: None,
        log_start: None,
        outcome: FetchOutcome::Records(range),
    });
    let mut receive = async || loop {
        let incoming = requests.recv().await.unwrap();
        match incoming.request {
            Request::Fetch(fetch) if fetch.epoch == Epoch(1) && fetch.max_wait_ms > 0 => {
                return (fetch.offset.0, incoming.reply);
            }
            Request::Fetch(_) => incoming.reply.send(response.clone(), Vec::new()),
            _ => {}
        }
    };
    let (_, open) = receive().await;
    if !pipelining {
        return assert_eq!(open.mark(), None);
    }
    // The last push leaves a gap.
    for (base, expected, mark) in
        [(0, 1, Mark::Acknowledgement), (1, 2, Mark::Acknowledgement), (3, 2, Mark::Offer)]
    {
        let batch = encode_data(base, 1, 0, &[Bytes::from("a record")]);
        open.for_push().unwrap().send(response.clone(), vec![batch]);
        let (offset, reply) = receive().await;
        assert_eq!((offset, reply.mark()), (expected, Some(mark)));
    }
}

#[test]
fn a_follower_acknowledges_pushes_and_fetches_again_after_a_gap() {
    run(lead_a_follower(true));
    run(lead_a_follower(false));
}
