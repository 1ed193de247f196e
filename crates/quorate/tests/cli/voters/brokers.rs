//! A broker never becomes a voter.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use quorate_admin::{Endpoint, block_on};
use quorate_testkit::{FakeBroker, NodeSpec, ProcessCluster, closed_port, free_port};
use quorate_wire::Uuid;
use quorate_wire::frame::encode_response;
use quorate_wire::message::{
    AddRaftVoterRequest, ApiKey, ApiVersion, ApiVersionsRequest, ApiVersionsResponse,
    ControllerRegistrationRequest, Listener, RegisteredFeature, RegisteredListener, RequestHeader,
    SupportedFeatureKey,
};

use super::{done, quorum, refused, voters};
use crate::support::{BINARY, wait_until};

/// Starts a listener that responds to ApiVersions as a broker does: with kraft.version, without Vote.
fn broker_listener() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let api = ApiKey::ApiVersions;
    let response = ApiVersionsResponse {
        api_keys: vec![ApiVersion { api_key: api.code(), max_version: 5, ..Default::default() }],
        supported_features: vec![SupportedFeatureKey {
            name: "kraft.version".to_owned(),
            max_version: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (response, mut size) = (response.clone(), [0; 4]);
            std::thread::spawn(move || {
                while stream.read_exact(&mut size).is_ok() {
                    let mut request = vec![0; u32::from_be_bytes(size) as usize];
                    stream.read_exact(&mut request).unwrap();
                    let header = RequestHeader::read(&mut request.into()).unwrap();
                    let (version, id) = (header.request_api_version, header.correlation_id);
                    let frame = encode_response(api, version, id, &response).unwrap().concat();
                    stream.write_all(&frame).unwrap();
                }
            });
        }
    });
    port
}

fn register_controller(cluster: &ProcessCluster, controller_id: i32, port: u16) {
    let hello = ApiVersionsRequest {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    };
    let versions = block_on(cluster.admin().send_to_controller_with(&hello, |_| false)).unwrap();
    let features = versions.supported_features.into_iter().map(|feature| RegisteredFeature {
        name: feature.name,
        min_supported_version: feature.min_version,
        max_supported_version: feature.max_version,
        ..Default::default()
    });
    let (name, host) = ("CONTROLLER".to_owned(), "127.0.0.1".to_owned());
    let request = ControllerRegistrationRequest {
        controller_id,
        listeners: vec![RegisteredListener { name, host, port, ..Default::default() }],
        features: features.collect(),
        ..Default::default()
    };
    assert_eq!(block_on(cluster.admin().send_to_controller(&request)).unwrap().error_code, 0);
}

#[test]
fn a_broker_is_refused_and_a_combined_node_is_added() {
    let dir = tempfile::tempdir().unwrap();
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path());
    let builder = builder.controllers(vec![NodeSpec::quorate(); 2]).initial_voters(1);
    let mut cluster = builder.start().unwrap();
    cluster.wait_for_leader(0).unwrap();
    let leader = cluster.node(1).unwrap().endpoint();
    let port = broker_listener();
    let _brokers = [2, 101, 102, 103]
        .map(|id| FakeBroker::start_at(&cluster, id, ("127.0.0.1", port), None).unwrap());
    // Node 102 was a combined node, and node 103 is one that does not fetch yet.
    register_controller(&cluster, 102, closed_port());
    register_controller(&cluster, 103, cluster.port(2).unwrap());

    for command in [
        "add 101",
        "add 101 --dry-run",
        &format!("add 101 --force --endpoint 127.0.0.1:{port}"),
        &format!("add 101 --endpoint {leader}"),
        "reassign --target 1,2,101",
        "add 102",
        "reassign --target 102",
    ] {
        let error = refused(command, &leader);
        assert!(error.contains("is only a broker"), "{command}: {error}");
    }
    assert!(done("reassign --cancel", &leader).starts_with("no reassignment"));
    done("reassign --target 1,103 --dry-run", &leader);
    let unregistered = format!("add 101 --timeout 0 --endpoint 127.0.0.1:{}", free_port().unwrap());
    assert!(refused(&unregistered, &leader).contains("is not an observer"));

    // The leader refuses the listener too, for tools that check nothing.
    let (name, host) = ("CONTROLLER".to_owned(), "127.0.0.1".to_owned());
    let request = AddRaftVoterRequest {
        cluster_id: None,
        voter_id: 101,
        voter_directory_id: Uuid([7; 16]),
        listeners: vec![Listener { name, host, port, ..Default::default() }],
        ..Default::default()
    };
    let endpoint = Endpoint::new("127.0.0.1", cluster.port(1).unwrap());
    let response = block_on(quorate_admin::send(&endpoint, &request, quorate_testkit::TIMEOUT));
    let message = response.unwrap().error_message.unwrap();
    assert!(message.contains("a broker's listener"), "{message}");

    wait_until("node 2 to fetch", || quorum("add 2 --dry-run", &leader).0 == Some(0));
    let error = refused(&format!("add 2 --endpoint 127.0.0.1:{port}"), &leader);
    assert!(error.contains("is the listener of a broker"), "{error}");
    let error = refused(&format!("add 2 --endpoint {leader}"), &leader);
    assert!(error.contains("is the listener of node 1"), "{error}");
    assert_eq!(voters(&leader), [1]);
    done("add 2", &leader);
}
