//! The table of APIs, and the reference page that lists them.

use quorate_controller::{Controller, Hooks};
use quorate_core::message::code::*;
use quorate_driver::service::{ApiSpec, Service};
use quorate_rpc::api_versions::SERVED;
use quorate_rpc::extension::EXTENSIONS;
use quorate_wire::message::*;

use crate::fixtures::*;
use crate::harness::*;

const REFERENCE: &str = include_str!("../../../../docs/reference/controller.md");

#[test]
fn the_apis_that_a_java_controller_only_advertises_fail_in_the_same_way() {
    let mut h = Harness::new();
    assert_eq!(h.call(&SaslHandshakeRequest::default()).error_code, ILLEGAL_SASL_STATE);
    assert_eq!(h.call(&SaslAuthenticateRequest::default()).error_code, ILLEGAL_SASL_STATE);
    assert_eq!(h.call(&DescribeDelegationTokenRequest::default()).error_code, UNKNOWN_SERVER_ERROR);
    assert_eq!(
        h.call(&DescribeUserScramCredentialsRequest::default()).error_code,
        UNKNOWN_SERVER_ERROR
    );
}

/// Sends a header without a body. An Envelope has INVALID_REQUEST only if it refuses the API.
fn is_forwardable(api: ApiKey, version: i16) -> bool {
    let mut frame = [api.code().to_be_bytes(), version.to_be_bytes()].concat();
    frame.resize(if version >= api.flexible_since() { 11 } else { 10 }, 0);
    Harness::new().call(&envelope_of(frame.into())).error_code != 42
}

#[test]
fn the_reference_lists_every_api() {
    let mut apis = Controller::new(config(), Hooks::default()).apis();
    apis.retain(|spec| !EXTENSIONS.contains(&spec.api));
    apis.extend(SERVED.map(ApiSpec::new));
    apis.sort_by_key(|spec| spec.api.code());
    apis.dedup_by_key(|spec| spec.api);
    let expected = apis.into_iter().map(|spec| {
        let (min, max) = spec.versions.into_inner();
        let versions = if min == max { min.to_string() } else { format!("{min}-{max}") };
        let forwarded = if is_forwardable(spec.api, max) { "yes" } else { "no" };
        format!("| {} | {} | {versions} | {forwarded} ", spec.api.code(), spec.api.name())
    });
    let extensions = EXTENSIONS.iter();
    let expected = expected
        .chain(extensions.map(|api| format!("| {} | {} | 0 | no ", api.code(), api.name())));
    let rows = REFERENCE.lines().skip_while(|line| !line.starts_with('|')).skip(2);
    let rows = rows.take_while(|line| line.starts_with('|'));
    let rows = rows.map(|row| row.split('|').take(5).collect::<Vec<_>>().join("|"));
    assert_eq!(rows.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}
