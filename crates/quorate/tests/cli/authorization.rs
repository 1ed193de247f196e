//! The authorizer and the log levels of `quorate run`, over real connections.

use quorate_admin::{BlockingConnection, Connection, Endpoint, block_on};
use quorate_core::NodeId;
use quorate_core::message::ErrorCode;
use quorate_core::message::code::{CLUSTER_AUTHORIZATION_FAILED, UNKNOWN_SERVER_ERROR};
use quorate_rpc::api_versions::SERVED;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::message::*;

use crate::support::{Home, TIMEOUT, quorate, text, wait_until};

pub(crate) const PROPERTIES: &str = "allow.everyone.if.no.acl.found=true\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

const ALTER: i8 = 7;
const CLUSTER_ACTION: i8 = 9;
const IDEMPOTENT_WRITE: i8 = 12;

fn start(home: &mut Home) -> BlockingConnection {
    home.start(&[]);
    home.wait_for("listening");
    let address = home.endpoint();
    let (host, port) = quorate_server::split_host_port(&address).unwrap();
    BlockingConnection::open(&Endpoint::new(host, port), TIMEOUT).unwrap()
}

/// Allows an operation on the cluster. The first ACL ends the default of allowing everything.
fn allow(connection: &mut BlockingConnection, operation: i8) {
    let acl = AclCreation {
        resource_type: 4,
        resource_name: "kafka-cluster".into(),
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![acl], ..Default::default() };
    wait_until("the ACL exists", || connection.send(&request).unwrap().results[0].error_code == 0);
}

/// Sends an empty request of the Raft layer, and returns its top-level error code.
fn error_code(connection: &mut BlockingConnection, api: ApiKey) -> i16 {
    macro_rules! send {
        ($($request:ident)*) => {$(
            if api == $request::API {
                return connection.send(&$request::default()).unwrap().error_code;
            }
        )*};
    }
    send! {
        FetchRequest FetchSnapshotRequest VoteRequest BeginQuorumEpochRequest EndQuorumEpochRequest
        DescribeQuorumRequest AddRaftVoterRequest RemoveRaftVoterRequest UpdateRaftVoterRequest
        UpdateFeaturesRequest DescribeReplicaRequest CreateSnapshotRequest AlterQuorumRequest
    }
    panic!("add {api:?} to this test");
}

#[test]
fn a_read_index_needs_cluster_action_and_a_transfer_needs_alter() {
    let transfer = ExtensionRequest::TransferLeader { to: NodeId(1), timeout: TIMEOUT };
    for (operation, allowed) in [(CLUSTER_ACTION, ExtensionRequest::ReadIndex), (ALTER, transfer)] {
        let mut home = Home::formatted(PROPERTIES);
        allow(&mut start(&mut home), operation);
        let address = home.endpoint();
        let (host, port) = quorate_server::split_host_port(&address).unwrap();
        for request in [ExtensionRequest::ReadIndex, transfer] {
            let response = block_on(async {
                let mut connection = Connection::open(&Endpoint::new(host, port), TIMEOUT).await?;
                connection.send_extension(&request).await
            });
            match response.unwrap() {
                ExtensionResponse::ReadIndex(Ok(_)) | ExtensionResponse::TransferLeader(Ok(_)) => {
                    assert_eq!(request, allowed);
                }
                response => {
                    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
                    assert_eq!(response, ExtensionResponse::rejection(request.api(), denied));
                    assert_ne!(request, allowed);
                }
            }
        }
    }
}

#[test]
fn raft_and_private_apis_are_denied_also_during_a_restart() {
    let mut home = Home::formatted(PROPERTIES);
    let mut connection = start(&mut home);
    allow(&mut connection, IDEMPOTENT_WRITE);
    for api in SERVED.into_iter().filter(|api| *api != ApiKey::ApiVersions) {
        assert_eq!(error_code(&mut connection, api), CLUSTER_AUTHORIZATION_FAILED, "{api:?}");
        home.wait_for(&format!("\"User:ANONYMOUS\" address=127.0.0.1 api={:?}", api.name()));
    }
    let output = quorate(["quorum", "describe", "--bootstrap-controller", &home.endpoint()]);
    assert!(text(&output.stderr).contains("CLUSTER_AUTHORIZATION_FAILED"), "{output:?}");

    home.kill();
    let mut connection = start(&mut home);
    wait_until("the ACLs are loaded", || {
        let code = error_code(&mut connection, ApiKey::DescribeReplica);
        assert!(matches!(code, UNKNOWN_SERVER_ERROR | CLUSTER_AUTHORIZATION_FAILED), "{code}");
        code == CLUSTER_AUTHORIZATION_FAILED
    });
}

#[test]
fn a_denied_node_says_so_and_catches_up_once_it_is_allowed() {
    let mut leader = Home::formatted(PROPERTIES);
    let mut to_leader = start(&mut leader);
    allow(&mut to_leader, ALTER);
    let servers = format!("controller.quorum.bootstrap.servers={}", leader.endpoint());
    let mut observer = Home::new(&format!("{PROPERTIES}node.id=2\n{servers}\n"));
    observer.format(&["--no-initial-controllers"]);
    let mut to_observer = start(&mut observer);
    observer.wait_for("CLUSTER_AUTHORIZATION_FAILED");
    assert_eq!(error_code(&mut to_observer, ApiKey::DescribeReplica), UNKNOWN_SERVER_ERROR);

    allow(&mut to_leader, CLUSTER_ACTION);
    wait_until("the ACLs are loaded", || {
        error_code(&mut to_observer, ApiKey::DescribeReplica) == 0
    });
    observer.stop();
}

#[test]
fn log_levels_change_at_run_time_and_properties_are_described() {
    const BROKER: i8 = 4;
    const BROKER_LOGGER: i8 = 8;
    let mut home = Home::formatted("");
    let mut connection = start(&mut home);
    let (name, value) = ("root".into(), Some("DEBUG".into()));
    let resource = IncrementalAlterConfigsResource {
        resource_type: BROKER_LOGGER,
        resource_name: "1".into(),
        configs: vec![IncrementalAlterableConfig { name, value, ..Default::default() }],
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(connection.send(&request).unwrap().responses[0].error_code, 0);
    for (resource_type, key, expected) in
        [(BROKER_LOGGER, "quorate_network", "DEBUG"), (BROKER, "process.roles", "controller")]
    {
        let resource = DescribeConfigsResource {
            resource_type,
            resource_name: "1".into(),
            configuration_keys: Some(vec![key.into()]),
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let results = connection.send(&request).unwrap().results;
        assert_eq!(results[0].configs[0].value.as_deref(), Some(expected));
    }
    drop(connection);
    home.wait_for("DEBUG quorate_network");
}

#[test]
fn only_a_super_user_may_remove_a_voter_without_an_acl() {
    for (user, is_denied) in [("admin", true), ("ANONYMOUS", false)] {
        let own = format!("allow.everyone.if.no.acl.found=false\nsuper.users=User:{user}\n");
        let mut home = Home::formatted(&format!("{PROPERTIES}{own}"));
        let mut connection = start(&mut home);
        let mut code = || error_code(&mut connection, ApiKey::RemoveRaftVoter);
        wait_until("the ACLs are loaded", || code() != UNKNOWN_SERVER_ERROR);
        assert_eq!(code() == CLUSTER_AUTHORIZATION_FAILED, is_denied);
    }
}
