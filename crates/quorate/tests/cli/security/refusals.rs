//! Every served API is refused to every client that has not authenticated or is not authorized.
//!
//! The APIs come from the node's ApiVersions response, so a new one is covered without a change.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use quorate_core::message::code::*;
use quorate_rpc::client::decode_answer;
use quorate_testkit::pki::{Authority, Leaf};
use quorate_wire::Message;
use quorate_wire::message::*;

use super::raw::{Raw, frame};
use super::{ADMIN_PASSWORD, Pairs, Secured, connect};

/// A request, and the means to tell whether its response refuses it.
struct Probe {
    key: i16,
    frame: Vec<u8>,
    /// `None` if a client without permissions gets the same response as any other.
    denial: Option<i16>,
    codes: Box<dyn Fn(Bytes) -> Vec<i16>>,
}

impl Probe {
    fn new<Q: Request>(request: Q, denial: Option<i16>, code: fn(Q::Response) -> i16) -> Probe
    where
        Q::Response: 'static,
    {
        let (api, version) = (Q::API, *Q::VERSIONS.end());
        let codes = Box::new(move |bytes| vec![code(decode_answer(api, version, bytes).unwrap())]);
        Probe { key: api.code(), frame: frame(version, &request), denial, codes }
    }

    /// Finds a request for an API that needs a permission on the cluster. In a flexible version,
    /// the byte 1 is an empty string, an empty array or part of a number, so only the length of the
    /// body is unknown.
    fn search(key: i16, version: i16, open: impl Fn() -> Raw) -> Probe {
        let header = [key.to_be_bytes(), version.to_be_bytes(), [0; 2], [0; 2], [0; 2]].concat();
        let mut frames = (0..80).map(|length| [&header, &[0][..], &vec![1; length], &[0]].concat());
        let frame = frames.find(|frame| open().exchange(frame).is_some());
        let frame = frame.unwrap_or_else(|| panic!("add a request of API {key} to `by_hand`"));
        // The error code follows the response header, or the throttle time.
        let codes = |bytes: Bytes| {
            let at = |at: usize| bytes.get(at..at + 2).map(|b| i16::from_be_bytes([b[0], b[1]]));
            [5, 9].into_iter().filter_map(at).collect()
        };
        Probe { key, frame, denial: Some(CLUSTER_AUTHORIZATION_FAILED), codes: Box::new(codes) }
    }

    fn has(&self, response: Bytes, code: i16) -> bool {
        (self.codes)(response).contains(&code)
    }
}

/// A message with the given fields, and defaults for the others.
macro_rules! with {
    ($name:ident { $($field:ident: $value:expr),* }) => {
        $name { $($field: $value,)* ..Default::default() }
    };
}

fn creation() -> CreateTopicsRequest {
    let topic =
        with!(CreatableTopic { name: "t".into(), num_partitions: 1, replication_factor: 1 });
    with!(CreateTopicsRequest { topics: vec![topic], timeout_ms: 5000 })
}

/// A broker's request on behalf of the super user.
fn envelope() -> EnvelopeRequest {
    let mut principal = bytes::BytesMut::zeroed(2);
    let admin = with!(DefaultPrincipalData { kind: "User".into(), name: "admin".into() });
    admin.encode(0, &mut principal).unwrap();
    with!(EnvelopeRequest {
        request_data: frame(3, &acl("forwarded")).into(),
        request_principal: Some(principal.freeze()),
        client_host_address: vec![127, 0, 0, 1].into()
    })
}

fn acl(topic: &str) -> CreateAclsRequest {
    let acl = with!(AclCreation {
        resource_type: 2,
        resource_name: topic.into(),
        resource_pattern_type: 3,
        principal: "User:x".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3
    });
    with!(CreateAclsRequest { creations: vec![acl] })
}

/// The APIs that report a denial for each item, or that decide by the request's content.
#[rustfmt::skip]
fn by_hand() -> Vec<Probe> {
    let (cluster, topic, t) = (Some(CLUSTER_AUTHORIZATION_FAILED), Some(TOPIC_AUTHORIZATION_FAILED), || "t".to_owned());
    let user = with!(QuotaEntity { entity_type: "user".into(), entity_name: Some(t()) });
    let quota = with!(QuotaOperation { key: "producer_byte_rate".into(), value: 1.0 });
    let carol = with!(ScramCredentialDeletion { name: "carol".into(), mechanism: 1 });
    let every_acl = with!(DeleteAclsFilter { resource_type_filter: 1, pattern_type_filter: 1, operation: 1, permission_type: 1 });
    vec![
        Probe::new(envelope(), cluster, |r| r.error_code),
        Probe::new(creation(), topic, |r| r.topics[0].error_code),
        Probe::new(with!(DeleteTopicsRequest { topics: vec![with!(DeleteTopicState { name: Some(t()) })], timeout_ms: 5000 }), topic, |r| r.responses[0].error_code),
        Probe::new(with!(CreatePartitionsRequest { topics: vec![with!(CreatePartitionsTopic { name: t(), count: 2 })], timeout_ms: 5000 }), topic, |r| r.results[0].error_code),
        Probe::new(with!(DescribeConfigsRequest { resources: vec![with!(DescribeConfigsResource { resource_type: 4, resource_name: "1".into() })] }), cluster, |r| r.results[0].error_code),
        Probe::new(with!(AlterConfigsRequest { resources: vec![with!(AlterConfigsResource { resource_type: 4 })] }), cluster, |r| r.responses[0].error_code),
        Probe::new(with!(IncrementalAlterConfigsRequest { resources: vec![with!(IncrementalAlterConfigsResource { resource_type: 4 })] }), cluster, |r| r.responses[0].error_code),
        Probe::new(AlterPartitionReassignmentsRequest::default(), cluster, |r| r.error_code),
        Probe::new(acl("direct"), cluster, |r| r.results[0].error_code),
        Probe::new(with!(DeleteAclsRequest { filters: vec![every_acl] }), cluster, |r| r.filter_results[0].error_code),
        Probe::new(with!(AlterClientQuotasRequest { entries: vec![with!(QuotaAlteration { entity: vec![user], ops: vec![quota] })] }), cluster, |r| r.entries[0].error_code),
        Probe::new(with!(AlterUserScramCredentialsRequest { deletions: vec![carol] }), cluster, |r| r.results[0].error_code),
        Probe::new(with!(CreateDelegationTokenRequest { owner_principal_type: Some("User".into()), owner_principal_name: Some("admin".into()) }), Some(DELEGATION_TOKEN_AUTHORIZATION_FAILED), |r| r.error_code),
        // The token's HMAC is the permission.
        Probe::new(RenewDelegationTokenRequest::default(), None, |r| r.error_code),
        Probe::new(ExpireDelegationTokenRequest::default(), None, |r| r.error_code),
        // A controller advertises these, and fails them for everyone.
        Probe::new(DescribeDelegationTokenRequest::default(), None, |r| r.error_code),
        Probe::new(DescribeUserScramCredentialsRequest::default(), None, |r| r.error_code),
    ]
}

fn served(node: &Secured, stranger: &Pairs) -> Vec<Probe> {
    let connection = connect(&node.ssl, stranger).unwrap();
    let open = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    // A denial can precede decoding, so only a super user can tell whether a request is well-formed.
    let as_admin = || {
        let mut client = Raw::plain(&node.sasl_plaintext);
        client.log_in("PLAIN", &format!("\0admin\0{ADMIN_PASSWORD}"));
        client
    };
    let mut by_hand = by_hand();
    let keys = (0..=i16::MAX).filter(|key| !open.iter().any(|api| api.code() == *key));
    let probes = keys.filter_map(|key| {
        let (_, version) = connection.versions().of(key)?;
        Some(match by_hand.iter().position(|probe| probe.key == key) {
            Some(at) => by_hand.remove(at),
            None => Probe::search(key, version, as_admin),
        })
    });
    probes.collect()
}

fn bearer(expires_in_seconds: i64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed();
    let (issued, expires) = (now - 7200, now + expires_in_seconds);
    let claims = format!(r#"{{"sub":"admin","iat":{issued},"exp":{expires}}}"#);
    let [header, claims] = [r#"{"alg":"none"}"#, &claims].map(|json| URL_SAFE_NO_PAD.encode(json));
    format!("n,,\x01auth=Bearer {header}.{claims}.\x01\x01")
}

/// Returns client properties with the super user's name in another certificate.
fn impostor(node: &Secured, file: &str, pem: &str) -> Pairs {
    let path = node.dir.path().join(file);
    std::fs::write(&path, pem).unwrap();
    let mut client = node.certificate("node");
    client.push(("ssl.keystore.location".into(), path.display().to_string()));
    client
}

#[test]
#[ignore = "slow; the gate runs it"]
fn every_served_api_is_refused_without_a_login_or_a_permission() {
    let (started, node) = (Instant::now(), Secured::start("", &[]));
    let (admin, stranger) = (node.certificate("node"), node.certificate("stranger"));
    let state = || {
        let view = connect(&node.ssl, &admin).unwrap().describe_replica().unwrap();
        (view.epoch, view.voters, view.log_end_offset, view.latest_snapshot, node.metadata())
    };
    let probes = served(&node, &stranger);
    let before = state();
    assert!(probes.len() >= 40 && probes.iter().any(|probe| probe.key == 31000));

    // The authority has the right name, so the client offers its certificate.
    let unknown = Authority::new("ca").unwrap().issue("node").unwrap().pem();
    let unknown = impostor(&node, "unknown.pem", &unknown);
    let expired = node.authority.sign(&Leaf::new("node").expired()).unwrap().pem();
    let expired = impostor(&node, "expired.pem", &expired);
    let trusting = node.over_tls(Vec::new());
    let after = |mechanism, token: &str, code| {
        let mut client = Raw::tls(&node.sasl_ssl, &trusting);
        assert_eq!(client.log_in(mechanism, token).error_code, code);
        client
    };
    let outsiders: [(&str, &dyn Fn() -> Raw); 8] = [
        ("no TLS", &|| Raw::plain(&node.ssl)),
        ("no certificate", &|| Raw::tls(&node.ssl, &trusting)),
        ("an unknown CA", &|| Raw::tls(&node.ssl, &unknown)),
        ("an expired certificate", &|| Raw::tls(&node.ssl, &expired)),
        ("no login", &|| Raw::plain(&node.sasl_plaintext)),
        ("a certificate but no login", &|| Raw::tls(&node.sasl_ssl, &admin)),
        ("a wrong password", &|| after("PLAIN", "\0admin\0wrong", SASL_AUTHENTICATION_FAILED)),
        // OAUTHBEARER first reports a failure in a challenge.
        ("an expired token", &|| after("OAUTHBEARER", &bearer(-3600), 0)),
    ];
    let mut allowed = Vec::new();
    for probe in &probes {
        let key = probe.key;
        for (name, open) in outsiders {
            let mut client = open();
            if let Some(response) = client.exchange(&probe.frame) {
                let is_refused =
                    name == "an expired token" && probe.has(response, ILLEGAL_SASL_STATE);
                assert!(is_refused, "API {key} responds to a client with {name}");
                assert_eq!(client.exchange(&probe.frame), None);
            }
        }
        let guest = after("PLAIN", "\0guest\0guest", 0);
        for mut client in [Raw::tls(&node.ssl, &stranger), guest, Raw::plain(&node.plaintext)] {
            let response = client.exchange(&probe.frame).unwrap();
            let codes = (probe.codes)(response);
            // Kafka refuses token requests without a login before it asks the authorizer.
            let has_no_login = probe.denial == Some(DELEGATION_TOKEN_AUTHORIZATION_FAILED)
                && codes == [DELEGATION_TOKEN_REQUEST_NOT_ALLOWED];
            let is_denied = probe.denial.map_or(!codes.contains(&0), |code| codes.contains(&code));
            if !is_denied && !has_no_login {
                allowed.push((key, codes));
            }
        }
    }
    assert_eq!(allowed, [], "these APIs are not denied");
    assert_eq!(state(), before);
    node.home.wait_for(r#"principal="User:CN=stranger" address=127.0.0.1 api="Envelope""#);
    node.home.wait_for(r#"principal="User:admin" reason="PLAIN: "#);
    let lines = node.home.log().matches("authentication failed").count() as u64;
    assert!(lines <= 8 * (1 + started.elapsed().as_secs() / 60), "not rate-limited");

    // The same requests pass with each kind of valid credential, and they do change the metadata.
    for probe in &probes {
        let password = after("PLAIN", &format!("\0admin\0{ADMIN_PASSWORD}"), 0);
        let token = after("OAUTHBEARER", &bearer(3600), 0);
        for mut client in [Raw::tls(&node.ssl, &admin), password, token] {
            let response =
                client.exchange(&probe.frame).unwrap_or_else(|| panic!("API {}", probe.key));
            let is_denied = probe.denial.is_some_and(|code| probe.has(response, code));
            assert!(!is_denied, "API {} is denied to a super user", probe.key);
        }
    }
    assert!(node.metadata()["acls"].to_string().contains("forwarded"));
}
