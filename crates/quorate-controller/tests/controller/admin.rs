//! Configs, quotas, credentials, ACLs and authorization.

mod acls;
mod audit;
mod authorization;
pub(crate) mod configs;
mod credentials;
mod failures;
mod permissions;
mod quotas;

use std::net::IpAddr;

use bytes::{Bytes, BytesMut};
use quorate_controller::ControllerConfig;
use quorate_wire::Message;
use quorate_wire::message::*;

use crate::fixtures::*;
use crate::harness::*;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

fn secured_config(properties: &[(&str, &str)]) -> ControllerConfig {
    let mut config = config();
    let defaults = [
        ("authorizer.class.name", AUTHORIZER),
        ("super.users", "User:root; User:ANONYMOUS"),
        ("delegation.token.secret.key", "Jefe"),
        ("broker.session.timeout.ms", "2000000000"),
    ];
    for (key, value) in defaults.iter().chain(properties) {
        assert_eq!(config.set(key, value), Ok(true));
    }
    config
}

/// A [`cluster`] with an authorizer and a token secret. Direct clients are super users.
pub(crate) fn secured(properties: &[(&str, &str)]) -> Harness {
    let mut h = Harness::with(FEATURES, |config| *config = secured_config(properties));
    add_brokers(&mut h, [1, 2, 3].map(broker));
    h
}

/// Returns requests that succeed on a [`secured`] cluster.
pub(crate) fn valid_frames() -> Vec<Bytes> {
    let blocks = ["10.0.0.0/8", "fd00::/8"];
    let creations = blocks.map(|host| acls::acl(&format!("2 a 4 User:app {host} 3 3"))).to_vec();
    let filters = vec![acls::filter(2, Some("ab"))];
    let edit = |kind, name, edit| request_frame(1, &configs::edits(kind, name, &[edit]));
    vec![
        request_frame(3, &CreateAclsRequest { creations, ..Default::default() }),
        request_frame(3, &DeleteAclsRequest { filters, ..Default::default() }),
        edit(2, "a", "cleanup.policy+compact"),
        edit(4, "", "min.insync.replicas=2"),
        edit(4, "3000", "log.cleaner.min.cleanable.ratio=0.25"),
        edit(16, "m", r"match=client_id=(?i)[a-z]\p{L}{2}.*"),
        edit(32, "g", "share.auto.offset.reset=by_duration:P1DT2H3.5S"),
        request_frame(4, &configs::query(&[(2, "a"), (4, ""), (16, "m"), (32, "g")])),
        request_frame(1, &quotas::quota(&[("user", None)], "controller_mutation_rate", Some(5.0))),
        request_frame(0, &credentials::scram(&[], &[("app", 1, 4096)])),
        request_frame(0, &credentials::scram(&[("app", 1)], &[])),
        request_frame(0, &envelope(&credentials::token_for(""))),
    ]
}

/// A client of a broker.
#[derive(Clone, Copy)]
struct Client<'a> {
    name: &'a str,
    address: &'a str,
    has_token: bool,
}

fn user(name: &str) -> Client<'_> {
    Client { name, address: "127.0.0.1", has_token: false }
}

impl Client<'_> {
    /// Forwards a request at its highest version.
    fn call<R: Request>(self, h: &mut Harness, request: &R) -> R::Response {
        let response = h.call(&self.envelope(request));
        decode_response::<R>(*R::VERSIONS.end(), response.response_data.unwrap())
    }

    fn envelope<R: Request>(self, request: &R) -> EnvelopeRequest {
        let mut principal = BytesMut::from(&[0, 0][..]);
        let data = DefaultPrincipalData {
            kind: "User".into(),
            name: self.name.into(),
            token_authenticated: self.has_token,
            ..Default::default()
        };
        data.encode(0, &mut principal).unwrap();
        let address = match self.address.parse().unwrap() {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        EnvelopeRequest {
            request_principal: Some(principal.freeze()),
            client_host_address: address.into(),
            ..envelope(request)
        }
    }
}

/// Formats an error code and its message, if any.
fn outcome(code: i16, message: &Option<String>) -> String {
    format!("{code} {}", message.as_deref().unwrap_or_default()).trim_end().to_owned()
}

#[track_caller]
fn assert_starts(actual: &str, expected: &str) {
    assert!(actual.starts_with(expected), "{actual:?} does not start with {expected:?}");
}
