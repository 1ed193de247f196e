//! Routing to a service, and its isolation from Raft traffic.

use std::net::SocketAddr;

use quorate_network::{ServiceReply, ServiceRoute};
use quorate_rpc::service::{ApiSpec, Features, Principal, ServiceRequest};

use super::*;

const NORMAL: ApiKey = ApiKey::CreateTopics;
const PRIORITY: ApiKey = ApiKey::DeleteTopics;

struct Routed {
    address: SocketAddr,
    limits: Limits,
    features: watch::Sender<Features>,
    requests: mpsc::UnboundedReceiver<(ServiceRequest, ServiceReply)>,
}

impl Routed {
    async fn start(limits: Limits) -> Routed {
        let (features, view) = watch::channel(Features::default());
        let (sender, requests) = mpsc::unbounded_channel();
        let apis = vec![ApiSpec::new(NORMAL), ApiSpec::new(PRIORITY).priority().limit(100)];
        let deliver = move |request, reply| sender.send((request, reply)).unwrap();
        let route = ServiceRoute::new(apis, view, &limits, std::time::Instant::now(), deliver);
        let served = listen_with(limits, PATIENCE, Some(route)).await;
        let (address, limits, _) = served.answer_votes();
        Routed { address, limits, features, requests }
    }

    async fn send(&self, frame: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        send(&mut stream, frame).await;
        stream
    }

    async fn next(&mut self) -> (ServiceRequest, ServiceReply) {
        timeout(LONG, self.requests.recv()).await.unwrap().unwrap()
    }
}

/// A request frame of `size` bytes, whose body is zeros.
fn request(api: ApiKey, version: i16, size: usize) -> Vec<u8> {
    let prefix = i32::try_from(size).unwrap().to_be_bytes();
    let mut frame = [&prefix[..], &api.code().to_be_bytes(), &version.to_be_bytes()].concat();
    frame.resize(prefix.len() + size, 0);
    frame
}

#[tokio::test]
async fn the_api_key_selects_the_destination_and_the_size_limit() {
    let mut routed = Routed::start(wide()).await;
    let mut stream = routed.send(&request(NORMAL, 2, REQUEST_MAX)).await;
    let (received, reply) = routed.next().await;
    assert_eq!((received.api(), received.frame().len()), (NORMAL, REQUEST_MAX));
    assert_eq!(received.context().listener.as_str(), "CONTROLLER");
    assert_eq!(received.context().principal, Principal::anonymous());
    reply.send("response".into());
    assert_eq!(read_frame(&mut stream).await.unwrap(), "response");
    assert!(ask_vote(&mut stream, 1).await.is_some());
    for refused in [
        request(NORMAL, 2, REQUEST_MAX + 1),
        request(PRIORITY, 2, 101),
        request(NORMAL, 99, 50),
        request(NORMAL, 2, 1),
        request(NORMAL, 2, 5),
        large(100 << 10),
    ] {
        assert!(is_closed_soon(&mut routed.send(&refused).await).await);
    }
    assert!(routed.requests.is_empty());
}

#[tokio::test]
async fn api_versions_lists_the_apis_and_features_of_the_service() {
    let routed = Routed::start(wide()).await;
    routed.features.send_modify(|features| {
        features.supported.insert("group.version".into(), 0..=1);
        features.finalized.extend([("group.version".into(), 1), ("off".into(), 0)]);
        features.epoch = Some(7);
    });
    let endpoint = Endpoint::new("127.0.0.1", routed.address.port());
    let mut client = Client::connect(&Default::default(), &endpoint, "tool", LONG).await.unwrap();
    assert_eq!(client.versions().choose(NORMAL), Some(7));
    assert_eq!(client.versions().choose(ApiKey::Vote), Some(2));
    assert_eq!(client.versions().feature("group.version"), Some((0, 1)));
    let request = ApiVersionsRequest {
        client_software_name: "tool".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let (response, _) = client.call(&request).await.unwrap();
    let names: Vec<_> = response.finalized_features.iter().map(|feature| &feature.name).collect();
    assert_eq!(names, ["group.version", "kraft.version"]);
    assert_eq!(response.finalized_features_epoch, 7);
}

#[tokio::test]
async fn an_unread_service_response_blocks_neither_votes_nor_heartbeats() {
    let mut routed = Routed::start(Limits::new(10, 10, 1 << 20, 1 << 20)).await;
    let mut slow = routed.send(&request(NORMAL, 2, 50)).await;
    routed.next().await.1.send(vec![0; 64 << 20].into());
    slow.read_u32().await.unwrap();
    let mut stream = routed.send(&request(PRIORITY, 2, 50)).await;
    routed.next().await.1.send("alive".into());
    assert_eq!(read_frame(&mut stream).await.unwrap(), "alive");
    assert!(ask_vote(&mut stream, 1).await.is_some());
}

#[tokio::test]
async fn requests_of_disconnected_clients_count_until_the_service_responds() {
    let mut routed = Routed::start(Limits::new(2, 2, 1 << 20, 1 << 20)).await;
    let mut open = Vec::new();
    for _ in 0..2 {
        let _stream = routed.send(&request(NORMAL, 2, 50)).await;
        open.push(routed.next().await);
    }
    until("the clients are gone", async || routed.limits.connections() == 0).await;
    let _waits = routed.send(&request(NORMAL, 2, 50)).await;
    let _passes = routed.send(&request(PRIORITY, 2, 50)).await;
    assert_eq!(routed.next().await.0.api(), PRIORITY);
    assert!(routed.requests.is_empty());
    open.pop();
    assert_eq!(routed.next().await.0.api(), NORMAL);
}

#[tokio::test]
async fn a_client_accepts_a_response_of_100_mebibytes_and_no_more() {
    let mut routed = Routed::start(wide()).await;
    let endpoint = Endpoint::new("127.0.0.1", routed.address.port());
    let mut client = Client::connect(&Default::default(), &endpoint, "tool", LONG).await.unwrap();
    for (size, is_accepted) in [(100 << 20, true), ((100 << 20) + 1, false)] {
        let respond = async {
            let (request, reply) = routed.next().await;
            let mut response = vec![0; size];
            response[..4].copy_from_slice(&request.frame()[4..8]);
            reply.send(response.into());
        };
        let (response, ()) = tokio::join!(client.call_encoded(NORMAL, 2, Bytes::new()), respond);
        assert_eq!(response.ok().map(|response| response.len()), is_accepted.then_some(size));
    }
}

#[tokio::test]
async fn a_request_of_any_size_is_abandoned_when_its_client_disconnects() {
    let mut routed = Routed::start(wide()).await;
    for size in [50, REQUEST_MAX] {
        let stream = routed.send(&request(NORMAL, 2, size)).await;
        let (request, _reply) = routed.next().await;
        assert!(!request.is_abandoned());
        drop(stream);
        until("the request is abandoned", async || request.is_abandoned()).await;
    }
}
