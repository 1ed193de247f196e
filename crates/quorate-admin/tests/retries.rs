//! Requests and retries against a fake leader.

use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, ErrorKind, FindingKind, create_snapshot};
use quorate_core::message::code::*;
use quorate_network::Resolver;
use quorate_wire::Message as _;
use quorate_wire::frame::encode_response;
use quorate_wire::message::{
    AlterQuorumRequest, AlterQuorumResponse, ApiKey, ApiVersion, ApiVersionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DescribeQuorumResponse, DescribeQuorumResponseTopic,
    DescribeReplicaResponse, ReplicaDiagnostics, RequestHeader,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

const APIS: [ApiKey; 4] =
    [ApiKey::DescribeQuorum, ApiKey::DescribeReplica, ApiKey::AlterQuorum, ApiKey::CreateTopics];

/// Serves one connection at a time. Passes each CreateTopics response frame through `edit`.
async fn serve(listener: TcpListener, has_diagnostics: bool, mut edit: impl FnMut(&mut Vec<u8>)) {
    let api_keys =
        APIS.map(|api| ApiVersion { api_key: api.code(), max_version: 7, ..Default::default() });
    let versions = ApiVersionsResponse { api_keys: api_keys.to_vec(), ..Default::default() };
    let topic =
        DescribeQuorumResponseTopic { partitions: vec![Default::default()], ..Default::default() };
    let quorum = DescribeQuorumResponse { topics: vec![topic], ..Default::default() };
    let mut view = DescribeReplicaResponse {
        cluster_id: "fake".to_owned(),
        node_id: 0,
        leader_id: 0,
        kraft_version: 1,
        changes: Some(Default::default()),
        ..Default::default()
    };
    if has_diagnostics {
        view.unknown.push(
            ReplicaDiagnostics::TAG,
            quorate_rpc::diagnostics::encode(ReplicaDiagnostics::default()),
        );
    }
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        while let Ok(size) = stream.read_u32().await {
            let mut request = vec![0; size as usize];
            stream.read_exact(&mut request).await.unwrap();
            let mut request = request.into();
            let header = RequestHeader::read(&mut request).unwrap();
            let api = ApiKey::from_code(header.request_api_key).unwrap();
            let (version, id) = (header.request_api_version, header.correlation_id);
            let frame = match api {
                ApiKey::ApiVersions => encode_response(api, version, id, &versions),
                ApiKey::DescribeQuorum => encode_response(api, version, id, &quorum),
                ApiKey::DescribeReplica => encode_response(api, version, id, &view),
                ApiKey::AlterQuorum => {
                    // The rejection echoes the request's cluster id.
                    let request = AlterQuorumRequest::decode_exact(version, request).unwrap();
                    let response = AlterQuorumResponse {
                        error_code: INCONSISTENT_CLUSTER_ID,
                        error_message: request.cluster_id,
                        ..Default::default()
                    };
                    encode_response(api, version, id, &response)
                }
                _ => encode_response(api, version, id, &CreateTopicsResponse::default()),
            };
            let mut frame = frame.unwrap().concat();
            if api == ApiKey::CreateTopics {
                edit(&mut frame);
            }
            stream.write_all(&frame).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_write_with_an_unreadable_response_is_not_resent_until_the_timeout() {
    // The first frame size truncates the response, and the second exceeds any limit.
    for (size, expected) in
        [(6, (ErrorKind::Protocol, 1)), (i32::MAX, (ErrorKind::OutcomeUnknown, 3))]
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let admin = Admin::new([Endpoint::new("127.0.0.1", listener.local_addr().unwrap().port())]);
        let mut requests = 0;
        let server = serve(listener, true, |frame| {
            requests += 1;
            if requests > 1 {
                frame[..4].copy_from_slice(&size.to_be_bytes());
            }
        });
        let client = async {
            let request = CreateTopicsRequest::default();
            admin.send_to_controller(&request).await.expect("the first response is intact");
            admin.send_to_controller(&request).await.unwrap_err()
        };
        let error = tokio::select! {
            error = client => error,
            () = server => unreachable!("the server never stops"),
        };
        assert_eq!((error.kind(), requests - 1), expected, "{error}");
    }
}

#[tokio::test]
async fn a_reassignment_sends_the_cluster_id() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let admin = Admin::new([Endpoint::new("127.0.0.1", listener.local_addr().unwrap().port())]);
    tokio::spawn(serve(listener, true, |_| {}));
    let error = admin.plan_reassignment([1].into()).await.unwrap().run().await.unwrap_err();
    assert!(error.message().ends_with("rejected the request: fake"), "{error}");
}

#[tokio::test]
async fn a_node_that_reports_no_alarms_is_not_taken_for_a_java_controller() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let admin = Admin::new([Endpoint::new("127.0.0.1", listener.local_addr().unwrap().port())]);
    tokio::spawn(serve(listener, false, |_| {}));
    let failure = admin.with_timeout(Duration::ZERO).describe().await.unwrap_err();
    assert!(failure.message().contains("does not report its alarms"), "{failure}");
}

#[tokio::test]
async fn a_failed_lookup_is_told_from_a_silent_node() {
    let resolver = Resolver::new(|_| Err(std::io::Error::other("no such host")));
    let admin = Admin::new([Endpoint::new("c1.invalid", 9093)])
        .with_timeout(Duration::ZERO)
        .with_connector(Connector::plaintext().with_resolver(resolver));
    let causes = admin.diagnose().await.causes;
    assert_eq!(Vec::from_iter(causes.iter().map(|it| it.kind)), [FindingKind::UnresolvableName]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_request_to_a_silent_node_ends_with_its_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::new("127.0.0.1", silent.local_addr().unwrap().port());
    let (timeout, start) = (Duration::from_secs(1), tokio::time::Instant::now());
    create_snapshot(&Connector::plaintext(), &endpoint, timeout, timeout * 5, |_, _| {})
        .await
        .unwrap_err();
    assert!(start.elapsed() < timeout * 2, "{:?}", start.elapsed());
}
