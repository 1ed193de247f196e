//! The authorizer and the log levels of `quorate run`, over real connections.

use quorate_admin::{BlockingConnection, Connection, Connector, Endpoint, block_on};
use quorate_core::message::ErrorCode;
use quorate_core::message::code::{CLUSTER_AUTHORIZATION_FAILED, UNKNOWN_SERVER_ERROR};
use quorate_core::{NodeId, Offset};
use quorate_rpc::api_versions::SERVED;
use quorate_rpc::extension::EXTENSIONS;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::message::*;

use crate::support::{Home, TIMEOUT, quorate, text, wait_until};

pub(crate) const PROPERTIES: &str = "allow.everyone.if.no.acl.found=true\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

const BROKER_LOGGER: i8 = 8;
const ALTER: i8 = 7;
const DESCRIBE: i8 = 8;
const CLUSTER_ACTION: i8 = 9;
const IDEMPOTENT_WRITE: i8 = 12;

pub(crate) fn start(home: &mut Home) -> BlockingConnection {
    home.start(&[]);
    home.wait_for("listening");
    connect(home)
}

pub(crate) fn connect(home: &Home) -> BlockingConnection {
    BlockingConnection::open(
        &Connector::plaintext(),
        &Endpoint::new("127.0.0.1", home.node.port()),
        TIMEOUT,
    )
    .unwrap()
}

/// Allows operations on the cluster. The first ACL ends the default of allowing everything.
pub(crate) fn allow(connection: &mut BlockingConnection, operations: &[i8]) {
    let acl = |&operation| AclCreation {
        resource_type: 4,
        resource_name: "kafka-cluster".into(),
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..Default::default()
    };
    let request =
        CreateAclsRequest { creations: operations.iter().map(acl).collect(), ..Default::default() };
    wait_until("the ACL exists", || connection.send(&request).unwrap().results[0].error_code == 0);
}

pub(crate) fn set_level(connection: &mut BlockingConnection, logger: &str, level: &str) {
    let (name, value) = (logger.into(), Some(level.into()));
    let resource = IncrementalAlterConfigsResource {
        resource_type: BROKER_LOGGER,
        resource_name: "1".into(),
        configs: vec![IncrementalAlterableConfig { name, value, ..Default::default() }],
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(connection.send(&request).unwrap().responses[0].error_code, 0);
}

pub(crate) fn is_extension_denied(home: &Home, api: ApiKey) -> bool {
    let requests = [
        ExtensionRequest::ReadIndex,
        ExtensionRequest::TransferLeader { to: NodeId(1), timeout: TIMEOUT },
        ExtensionRequest::ChecksumLog { start: Offset(0), end: Offset(1) },
        ExtensionRequest::ProbePeers,
        ExtensionRequest::DescribeBrokers { only: None },
        ExtensionRequest::DescribeApply,
    ];
    let request = requests.iter().find(|it| it.api() == api).expect("add the API to this test");
    let response = block_on(async {
        let endpoint = Endpoint::new("127.0.0.1", home.node.port());
        Connection::open(&Connector::plaintext(), &endpoint, TIMEOUT)
            .await?
            .send_extension(request)
            .await
    });
    response.unwrap() == ExtensionResponse::rejection(api, ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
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

/// The controller's tests have the permissions of all APIs. This one shows that a listener applies
/// them.
#[test]
fn each_raft_and_private_api_needs_its_permission_and_no_other() {
    let table: [(i8, &[i8], &str); 3] = [
        (
            CLUSTER_ACTION,
            &[],
            "Fetch Vote BeginQuorumEpoch EndQuorumEpoch FetchSnapshot UpdateRaftVoter ReadIndex \
             ChecksumLog DescribeApply",
        ),
        (DESCRIBE, &[3, 4, 6, ALTER], "DescribeQuorum DescribeReplica ProbePeers DescribeBrokers"),
        (
            ALTER,
            &[],
            "UpdateFeatures AddRaftVoter RemoveRaftVoter CreateSnapshot AlterQuorum TransferLeader",
        ),
    ];
    let mut rest: Vec<_> = SERVED.iter().map(|api| api.name()).collect();
    rest.extend(EXTENSIONS.iter().map(|api| api.name()));
    for (needed, implying, names) in table {
        rest.retain(|name| !names.split(' ').any(|it| it == *name));
        let others = (3..=15).filter(|it| *it != needed && !implying.contains(it)).collect();
        for (held, is_denied) in [(vec![needed], false), (others, true)] {
            let mut home = Home::formatted(PROPERTIES);
            let mut connection = start(&mut home);
            allow(&mut connection, &held);
            for name in names.split(' ') {
                let was_denied = match SERVED.into_iter().find(|api| api.name() == name) {
                    Some(api) => error_code(&mut connection, api) == CLUSTER_AUTHORIZATION_FAILED,
                    None => {
                        let api = EXTENSIONS.iter().find(|api| api.name() == name);
                        is_extension_denied(&home, *api.unwrap())
                    }
                };
                assert_eq!(was_denied, is_denied, "{name} with {held:?}");
                if is_denied {
                    home.wait_for(&format!("\"User:ANONYMOUS\" address=127.0.0.1 api={name:?}"));
                }
            }
        }
    }
    assert_eq!(rest, ["ApiVersions"]);
}

#[test]
fn a_client_is_denied_also_during_a_restart() {
    let mut home = Home::formatted(PROPERTIES);
    let mut connection = start(&mut home);
    allow(&mut connection, &[IDEMPOTENT_WRITE]);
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
    allow(&mut to_leader, &[ALTER]);
    let servers = format!("controller.quorum.bootstrap.servers={}", leader.endpoint());
    let mut observer = Home::new(&format!("{PROPERTIES}node.id=2\n{servers}\n"));
    observer.format(&["--no-initial-controllers"]);
    let mut to_observer = start(&mut observer);
    observer.wait_for("CLUSTER_AUTHORIZATION_FAILED");
    assert_eq!(error_code(&mut to_observer, ApiKey::DescribeReplica), UNKNOWN_SERVER_ERROR);

    allow(&mut to_leader, &[CLUSTER_ACTION]);
    wait_until("the ACLs are loaded", || {
        error_code(&mut to_observer, ApiKey::DescribeReplica) == 0
    });
    observer.stop();
}

#[test]
fn log_levels_change_at_run_time_and_properties_are_described() {
    const BROKER: i8 = 4;
    let mut home = Home::formatted("");
    let mut connection = start(&mut home);
    set_level(&mut connection, "root", "DEBUG");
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

#[test]
fn showing_moves_needs_only_describe_also_with_a_broker_address() {
    let mut home = Home::formatted(PROPERTIES);
    allow(&mut start(&mut home), &[DESCRIBE]);
    let broker = format!("--bootstrap-server=127.0.0.1:{}", quorate_testkit::free_port().unwrap());
    let output =
        quorate(["moves", "--timeout=5", "--bootstrap-controller", &home.endpoint(), &broker]);
    assert!(output.status.success(), "{output:?}");
}
