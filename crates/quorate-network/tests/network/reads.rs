//! The requests for linearizable reads, of which several are in flight on one connection.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::{CorrelationId, Destination};
use quorate_core::message::*;
use quorate_core::{Endpoint, Epoch, ListenerName, NodeId, Offset};
use quorate_network::*;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_rpc::server::{Decoded, decode_request, encode_response};
use quorate_wire::message::{ApiKey, ApiVersionsResponse, RequestHeader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::common::*;

const QUIET: Duration = Duration::from_millis(50);

fn config() -> PeersConfig {
    PeersConfig { request_timeout: LONG, ..PeersConfig::new("raft-client-1", CLUSTER) }
}

async fn bind() -> (TcpListener, Endpoint) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, Endpoint::new("127.0.0.1", port))
}

async fn next(stream: &mut TcpStream) -> Bytes {
    timeout(LONG, read_frame(stream)).await.unwrap().unwrap()
}

/// Accepts a connection, and responds to ApiVersions.
async fn accept(listener: &TcpListener, is_old: bool) -> TcpStream {
    let (mut stream, _) = listener.accept().await.unwrap();
    let request = next(&mut stream).await;
    let version = RequestHeader::read(&mut request.clone()).unwrap().request_api_version;
    let Ok(Decoded::Answer(frame)) = decode_request(request, &context()) else { panic!() };
    let frame = Bytes::from(frame.concat()).slice(4..);
    let mut response: ApiVersionsResponse =
        quorate_rpc::client::decode_answer(ApiKey::ApiVersions, version, frame).unwrap();
    if is_old {
        response.unknown = Default::default();
    }
    let frame = quorate_wire::frame::encode_response(ApiKey::ApiVersions, version, 0, &response);
    send(&mut stream, &frame.unwrap().concat()).await;
    stream
}

fn index(offset: i64) -> ExtensionResponse {
    ExtensionResponse::ReadIndex(Ok((Epoch(1), Offset(offset))))
}

#[tokio::test]
async fn rounds_overlap_up_to_a_limit_and_each_gets_its_own_response() {
    let ((listener, endpoint), (mut peers, mut events)) =
        (bind().await, Peers::new(config(), Default::default(), Default::default()));
    let to = Destination { id: NodeId(2), endpoint };
    let (leader, epoch, endpoints) = (NodeId(1), Epoch(1), Default::default());
    let round = Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
        voter: None,
        leader,
        epoch,
        endpoints,
    });
    peers.send(&to, CorrelationId(1), round.clone(), false);
    let (mut stream, mut frames) = (accept(&listener, true).await, Vec::new());
    for id in 2..=33 {
        frames.push(next(&mut stream).await);
        peers.send(&to, CorrelationId(id), round.clone(), false);
    }
    assert!(timeout(QUIET, read_frame(&mut stream)).await.is_err());
    for (number, frame) in (1_u8..).zip(frames) {
        let Ok(Decoded::Request(_, format)) = decode_request(frame, &context()) else { panic!() };
        let response =
            QuorumEpochResponse { error: ErrorCode::NONE, current: current(number.into()) };
        let frame = encode_response(
            format,
            &Response::BeginQuorumEpoch(response),
            Vec::new(),
            &context(),
            0,
        );
        send(&mut stream, &frame.unwrap().concat()).await;
        let event = events.recv().await.unwrap();
        let PeerEvent::Response { id, response: Ok(Response::BeginQuorumEpoch(it)), .. } = event
        else {
            panic!("{event:?}")
        };
        assert_eq!((id.0, it.current.epoch.0), (number.into(), number.into()));
    }
    // The round that was held back is in flight now. Another request replaces it and the next.
    next(&mut stream).await;
    peers.send(&to, CorrelationId(34), round, false);
    next(&mut stream).await;
    peers.send(&to, CorrelationId(35), vote(2, false), false);
    let request = decode_request(next(&mut accept(&listener, true).await).await, &context());
    assert!(matches!(request, Ok(Decoded::Request(Request::Vote(_), _))));
}

#[tokio::test]
async fn only_a_leader_that_serves_them_concurrently_gets_several_requests() {
    for is_old in [false, true] {
        let (listener, endpoint) = bind().await;
        let (mut calls, mut results) =
            ExtensionCalls::new(config(), Resolver::default(), Connector::plaintext());
        let mut call =
            |id| calls.send(endpoint.clone(), CorrelationId(id), ExtensionRequest::ReadIndex, LONG);
        call(1);
        let mut stream = accept(&listener, is_old).await;
        next(&mut stream).await;
        call(2);
        call(3);
        let second = timeout(if is_old { QUIET } else { LONG }, read_frame(&mut stream)).await;
        assert_eq!(second.is_err(), is_old);
        for (correlation, id) in [(1, 1), (2, 3)] {
            send(&mut stream, &index(correlation.into()).encode(correlation).unwrap().concat())
                .await;
            assert_eq!(
                results.recv().await,
                Some((CorrelationId(id), Ok(index(correlation.into()))))
            );
        }
    }
}

#[tokio::test]
async fn a_listener_admits_a_bounded_number_of_requests_and_responds_in_order() {
    let (limits, (deliver, mut delivered)) =
        (Limits::new(100, 100, 1 << 20, 1 << 20), mpsc::unbounded_channel());
    let (features, clock) = (watch::channel(Default::default()).1, std::time::Instant::now());
    let route = ServiceRoute::new(Vec::new(), features, &limits, clock, |_, _| {})
        .with_extensions(move |_, reply| deliver.send(reply).unwrap());
    let (name, host) = (ListenerName::new("CONTROLLER"), "127.0.0.1".to_owned());
    let config =
        ListenerConfig { name, host, port: 0, idle: LONG, patience: LONG, request_max_bytes: 1000 };
    let (context, inbox, snapshots) =
        (watch::channel(context()).1, mpsc::channel(1).0, mpsc::channel(1).0);
    let listener =
        Listener::bind(config, limits, context, inbox, snapshots, Some(route), Default::default())
            .await
            .unwrap();
    let mut stream = TcpStream::connect(listener.address()).await.unwrap();
    for id in 1..=33 {
        send(&mut stream, &ExtensionRequest::ReadIndex.encode(id, "", None).unwrap().concat())
            .await;
    }
    send(&mut stream, &quorate_rpc::api_versions::encode_request(0, 34, "").unwrap().concat())
        .await;
    for ids in [1..=32, 33..=33] {
        let mut replies = Vec::new();
        for id in ids.clone() {
            replies.push((id, timeout(LONG, delivered.recv()).await.unwrap().unwrap()));
        }
        assert!(timeout(QUIET, delivered.recv()).await.is_err());
        replies.into_iter().rev().for_each(|(id, reply)| reply.send(index(id)).unwrap());
        for id in ids {
            assert_eq!(
                ExtensionRequest::ReadIndex.decode_response(next(&mut stream).await),
                Ok(index(id))
            );
        }
    }
    assert_eq!(quorate_rpc::client::correlation_id(&next(&mut stream).await), Some(34));
}
