//! The exact permission of each API.

use std::collections::BTreeSet;
use std::fmt::Debug;

use quorate_core::message::code::*;
use quorate_driver::service::{Principal, Service};
use quorate_rpc::extension::EXTENSIONS;
use quorate_wire::Uuid;

use super::acls::add;
use super::authorization::{admit, context};
use super::configs::{edits, query};
use super::credentials::{scram, token_for};
use super::*;

/// A resource type and an operation, by their numbers in the protocol.
type Permission = (i8, i8);

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const USER: i8 = 7;

const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const DESCRIBE: i8 = 8;
const CLUSTER_ACTION: i8 = 9;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
const CREATE_TOKENS: i8 = 13;
const TWO_PHASE_COMMIT: i8 = 15;

/// Sends a request as `User:app`, and returns the decision of each route that takes it.
type Attempt = Box<dyn Fn(&mut Harness) -> Vec<bool>>;

struct Row {
    key: i16,
    name: String,
    is_allowed: Attempt,
    /// The request needs one permission of each list.
    needs: Vec<Vec<Permission>>,
}

fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut need = |needs: &[&[Permission]], requests: Vec<Row>| {
        let needs: Vec<_> = needs.iter().map(|any| any.to_vec()).collect();
        rows.extend(requests.into_iter().map(|row| Row { needs: needs.clone(), ..row }));
    };
    let broker_only = vec![
        raft(ApiKey::Fetch),
        raft(ApiKey::FetchSnapshot),
        raft(ApiKey::Vote),
        raft(ApiKey::BeginQuorumEpoch),
        raft(ApiKey::EndQuorumEpoch),
        raft(ApiKey::UpdateRaftVoter),
        extension(ApiKey::ReadIndex),
        extension(ApiKey::ChecksumLog),
        extension(ApiKey::DescribeApply),
        service(envelope(&ApiVersionsRequest::default())),
        service(BrokerRegistrationRequest::default()),
        service(BrokerHeartbeatRequest::default()),
        service(ControllerRegistrationRequest::default()),
        service(AlterPartitionRequest::default()),
        service(AllocateProducerIdsRequest::default()),
        service(AssignReplicasToDirsRequest::default()),
        service(edits(8, "3000", &[])),
    ];
    need(&[&[(CLUSTER, CLUSTER_ACTION)]], broker_only);
    let reads = vec![
        raft(ApiKey::DescribeQuorum),
        raft(ApiKey::DescribeReplica),
        extension(ApiKey::ProbePeers),
        describe_brokers(),
        service(DescribeQuorumRequest::default()),
        service(DescribeAclsRequest::default()),
        service(ListPartitionReassignmentsRequest::default()),
    ];
    need(&[&[(CLUSTER, DESCRIBE)]], reads);
    let filters = vec![acls::filter(3, Some("none"))];
    let changes = vec![
        raft(ApiKey::AddRaftVoter),
        raft(ApiKey::RemoveRaftVoter),
        raft(ApiKey::UpdateFeatures),
        raft(ApiKey::AlterQuorum),
        raft(ApiKey::CreateSnapshot),
        extension(ApiKey::TransferLeader),
        service(AddRaftVoterRequest::default()),
        service(RemoveRaftVoterRequest::default()),
        service(UpdateFeaturesRequest::default()),
        service(acls::addition(["2 t 3 User:other * 3 3"])),
        service(DeleteAclsRequest { filters, ..Default::default() }),
        service(scram(&[], &[("other", 1, 4096)])),
        service(ElectLeadersRequest::default()),
        service(AlterPartitionReassignmentsRequest::default()),
        service(UnregisterBrokerRequest::default()),
        service(UnregisterControllerRequest::default()),
        service(DescribeClusterRequest::default()),
    ];
    need(&[&[(CLUSTER, ALTER)]], changes);
    let quota = quotas::quota(&[("user", None)], "producer_byte_rate", Some(5.0));
    need(&[&[(CLUSTER, ALTER_CONFIGS)]], vec![service(quota)]);
    for (kind, name, on) in
        [(2, "t", TOPIC), (4, "", CLUSTER), (16, "m", CLUSTER), (32, "g", GROUP)]
    {
        let resource_name = name.to_owned();
        let resource =
            AlterConfigsResource { resource_type: kind, resource_name, ..Default::default() };
        let legacy = AlterConfigsRequest { resources: vec![resource], ..Default::default() };
        need(&[&[(on, ALTER_CONFIGS)]], vec![service(edits(kind, name, &[])), service(legacy)]);
        need(&[&[(on, DESCRIBE_CONFIGS)]], vec![service(query(&[(kind, name)]))]);
    }
    need(&[&[(CLUSTER, DESCRIBE_CONFIGS)]], vec![service(query(&[(8, "3000")]))]);
    let demotions =
        ["quorate.demoted=true", "quorate.demoted!"].map(|it| service(edits(4, "1", &[it])));
    need(&[&[(CLUSTER, ALTER_CONFIGS)], &[(CLUSTER, ALTER)]], demotions.into());
    need(&[&[(CLUSTER, CREATE), (TOPIC, CREATE)]], vec![service(creation([topic("new", 1, 1)]))]);
    need(
        &[&[(CLUSTER, DELETE), (TOPIC, DELETE)]],
        vec![service(deletion(&[(Some("t"), Uuid::ZERO)]))],
    );
    need(&[&[(TOPIC, ALTER)]], vec![service(growth("t", 2, None))]);
    need(&[&[(USER, CREATE_TOKENS)]], vec![service(token_for("other"))]);
    let open = vec![
        raft(ApiKey::ApiVersions),
        service(SaslHandshakeRequest::default()),
        service(SaslAuthenticateRequest::default()),
        service(token_for("app")),
        service(RenewDelegationTokenRequest::default()),
        service(ExpireDelegationTokenRequest::default()),
        service(DescribeDelegationTokenRequest::default()),
        service(DescribeUserScramCredentialsRequest::default()),
    ];
    need(&[], open);
    rows
}

#[test]
fn each_api_needs_its_permission_and_no_other() {
    for row in rows() {
        let check = |held: Vec<Permission>, expected| {
            let mut h = secured(&[]);
            create(&mut h, topic("t", 1, 1));
            let acls = held.iter().map(|(kind, operation)| {
                let name = if *kind == CLUSTER { "kafka-cluster" } else { "*" };
                format!("{kind} {name} 3 User:app * {operation} 3")
            });
            assert!(add(&mut h, acls).iter().all(|outcome| outcome == "0"));
            let routes = (row.is_allowed)(&mut h);
            let is_right = !routes.is_empty() && routes.iter().all(|it| *it == expected);
            assert!(is_right, "{} is allowed: {routes:?}, with {held:?}", row.name);
        };
        let first = || row.needs.iter().map(|any| any[0]).collect::<Vec<_>>();
        check(first(), true);
        for (index, any) in row.needs.iter().enumerate() {
            let everything =
                (TOPIC..=USER).flat_map(|on| (ALL..=TWO_PHASE_COMMIT).map(move |it| (on, it)));
            let (enough, others): (Vec<_>, _) =
                everything.partition(|held| any.iter().any(|needed| implies(*held, *needed)));
            check(others, false);
            for held in enough {
                let mut alone = first();
                alone[index] = held;
                check(alone, true);
            }
        }
    }
}

#[test]
fn each_served_api_has_a_row_and_all_others_are_denied() {
    let h = secured(&[]);
    let own = h.controller().apis().into_iter().map(|spec| spec.api.code());
    let raft = quorate_rpc::api_versions::SERVED.map(ApiKey::code);
    let extensions = EXTENSIONS.iter().map(|api| api.code());
    let served: BTreeSet<_> = own.chain(raft).chain(extensions).collect();
    assert_eq!(rows().iter().map(|row| row.key).collect::<BTreeSet<_>>(), served);
    for &api in ApiKey::ALL.iter().filter(|api| !served.contains(&api.code())) {
        assert_eq!(admit(&h, "root", api), CLUSTER_AUTHORIZATION_FAILED, "{api:?}");
    }
    assert!(cluster().controller().authorizer().is_none());
}

fn implies((on, held): Permission, needed: Permission) -> bool {
    on == needed.0
        && match (held, needed.1) {
            (ALL, _)
            | (READ | WRITE | DELETE | ALTER, DESCRIBE)
            | (ALTER_CONFIGS, DESCRIBE_CONFIGS) => true,
            _ => held == needed.1,
        }
}

fn row(key: i16, name: String, is_allowed: impl Fn(&mut Harness) -> Vec<bool> + 'static) -> Row {
    Row { key, name, is_allowed: Box::new(is_allowed), needs: Vec::new() }
}

/// An API whose requests the listener authorizes.
fn raft(api: ApiKey) -> Row {
    row(api.code(), api.name().to_owned(), move |h| vec![admit(h, "app", api) == 0])
}

fn extension(api: ApiKey) -> Row {
    row(api.code(), api.name().to_owned(), move |h| {
        vec![h.controller().authorizer().unwrap().authorize_extension(api, &context("app")).is_ok()]
    })
}

fn describe_brokers() -> Row {
    let api = ApiKey::DescribeBrokers;
    row(api.code(), api.name().to_owned(), |h| {
        let request = quorate_rpc::extension::ExtensionRequest::DescribeBrokers { only: None };
        h.principal = Principal::new("User", "app");
        let frame = Bytes::from(request.encode(0, "test", None).unwrap().concat()).slice(4..);
        let id = h.send_frame(frame).unwrap();
        h.settle();
        let mut response = h.replies[&id].clone().unwrap();
        ResponseHeader::decode(1, &mut response).unwrap();
        vec![DescribeBrokersResponse::decode(0, &mut response).unwrap().error_code == 0]
    })
}

/// A request for the controller, sent directly and forwarded, as far as its API allows.
fn service<R: Request<Response: Debug> + Debug + 'static>(request: R) -> Row {
    let version = *R::VERSIONS.end();
    // A request that was allowed can also wait for the Raft layer, or be closed as malformed.
    let is_allowed = move |response: Option<Bytes>| {
        let text = format!("{:?}", response.map(|frame| decode_response::<R>(version, frame)));
        let denials = [
            TOPIC_AUTHORIZATION_FAILED,
            GROUP_AUTHORIZATION_FAILED,
            CLUSTER_AUTHORIZATION_FAILED,
            DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        ];
        !denials.iter().any(|code| text.contains(&format!(" error_code: {code},")))
    };
    row(R::API.code(), format!("{request:?}"), move |h| {
        let mut routes = Vec::new();
        let sent = h.send(&user("app").envelope(&request));
        h.settle();
        let response = h.response(&sent).unwrap_or_default();
        if response.error_code != INVALID_REQUEST {
            routes.push(is_allowed(response.response_data.filter(|data| !data.is_empty())));
        }
        if h.controller().apis().iter().any(|spec| spec.api.code() == R::API.code()) {
            // The forwarded request may have deleted it.
            create(h, topic("t", 1, 1));
            h.principal = Principal::new("User", "app");
            let id = h.send_frame(request_frame(version, &request)).unwrap();
            h.settle();
            routes.push(is_allowed(h.replies.get(&id).cloned().flatten()));
        }
        routes
    })
}

#[test]
fn a_plan_needs_the_permissions_of_its_moves_and_throttles() {
    use crate::brokers::moves::{plan, request};
    let needed = [
        "4 kafka-cluster 3 User:app * 11 3",
        "4 kafka-cluster 3 User:app * 7 3",
        "2 t 3 User:app * 11 3",
    ];
    for (missing, code) in [(0, 31), (1, 31), (2, 29), (3, 0)] {
        let mut h = secured(&[]);
        h.call(&creation([topic("t", 1, 1)]));
        for (_, acl) in needed.into_iter().enumerate().filter(|(at, _)| *at != missing) {
            acls::add(&mut h, [acl]);
        }
        let mut store = plan(&h.state(), &[&[1, 2, 3]], |_| {});
        // The values of deletions must not hide the plan from the check.
        store.resources[0].configs.extend((0..130).map(|n| IncrementalAlterableConfig {
            name: format!("quorate.moves.plan.-{n}"),
            config_operation: 1,
            value: Some("x".repeat(32_000)),
            ..Default::default()
        }));
        assert_eq!(user("app").call(&mut h, &store).responses[0].error_code, code);
        assert_eq!(h.call(&store).responses[0].error_code, 0);
        let pause = request(&[quorate_maintenance::plans::State::Paused.record()]);
        assert_eq!(user("app").call(&mut h, &pause).responses[0].error_code, code);
    }
}
