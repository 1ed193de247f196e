//! A broker never becomes a voter, and is never taken for a controller.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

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
use crate::support::{BINARY, quorate, text, wait_until};

/// Starts a listener that responds to ApiVersions as a broker does: with kraft.version, without Vote.
/// With the port of a `leader`, it forwards DescribeQuorum there.
fn broker_listener(leader: Option<u16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let api = ApiKey::ApiVersions;
    let (produce, describe) = ((0, 12), leader.map(|_| (ApiKey::DescribeQuorum.code(), 2)));
    let apis = [(api.code(), 5), produce].into_iter().chain(describe);
    let apis = apis.map(|(api_key, max_version)| ApiVersion {
        api_key,
        max_version,
        ..Default::default()
    });
    let response = ApiVersionsResponse {
        api_keys: apis.collect(),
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
                    let header = RequestHeader::read(&mut request.clone().into()).unwrap();
                    if let Some(port) = leader.filter(|_| header.request_api_key != api.code()) {
                        let mut leader = TcpStream::connect(("127.0.0.1", port)).unwrap();
                        leader.write_all(&[&size, &request[..]].concat()).unwrap();
                        leader.read_exact(&mut size).unwrap();
                        stream.write_all(&size).unwrap();
                        let len = u32::from_be_bytes(size).into();
                        std::io::copy(&mut leader.take(len), &mut stream).unwrap();
                        continue;
                    }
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
#[ignore = "slow; the gate runs it"]
fn a_broker_is_refused_and_a_combined_node_is_added() {
    let dir = tempfile::tempdir().unwrap();
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path());
    let builder = builder.controllers(vec![NodeSpec::quorate(); 2]).initial_voters(1);
    let mut cluster = builder.start().unwrap();
    cluster.wait_for_leader(0).unwrap();
    let leader = cluster.node(1).unwrap().endpoint();
    let port = broker_listener(None);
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

#[test]
fn a_command_finds_the_controllers_through_a_broker_or_names_the_broker() {
    let dir = tempfile::tempdir().unwrap();
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path());
    let mut cluster = builder.controllers(vec![NodeSpec::quorate(); 2]).start().unwrap();
    let leader = cluster.wait_for_voters().unwrap().leader;
    let (forwarding, alone) = (broker_listener(cluster.port(leader).ok()), broker_listener(None));
    let backup = format!("backup --output {}", dir.path().join("backup").display());
    let transfer = format!("quorum transfer --to {}", 3 - leader);
    let run = |command: &str, port: u16| {
        let output =
            quorate(format!("{command} --bootstrap-controller 127.0.0.1:{port}").split(' '));
        (output.status.code(), format!("{}{}", text(&output.stdout), text(&output.stderr)))
    };
    let working = [&backup, "metadata", "quorum describe", "broker list", &transfer];
    let others = ["doctor", "snapshot create", "quorum add 3", "quorum remove 2", "quorum upgrade"];
    for command in working.into_iter().chain(others) {
        let (code, said) = run(command, alone);
        assert!(code == Some(1) && said.contains("is a broker's listener"), "{command}: {said}");
        assert!(!said.contains("restart") && !said.contains("waiting"), "{command}: {said}");
    }
    for command in working {
        let (code, said) = run(command, forwarding);
        assert_eq!(code, Some(0), "{command}: {said}");
    }
}
