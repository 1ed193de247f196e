//! APIs that are advertised but not implemented, and the reference page that lists them.

use std::time::Duration;

use quorate_controller::{Controller, ControllerConfig, unimplemented_apis};
use quorate_driver::service::Service;
use quorate_wire::message::*;

use crate::fixtures::*;
use crate::harness::*;
use crate::logs;

const REFERENCE: &str = include_str!("../../../../docs/reference/controller.md");

/// The keys that a Kafka 4.4 broker forwards.
const FORWARDED: &[i16] =
    &[19, 20, 30, 31, 33, 37, 38, 39, 40, 43, 44, 45, 46, 49, 51, 55, 57, 64, 67, 80, 81, 94];

/// Checks every version. `error` returns the code, and the message if the response has one.
fn check<R: Request>(request: R, error: fn(&R::Response) -> (i16, Option<String>)) -> ApiKey {
    let (mut h, name) = (Harness::new(), R::API.name());
    let is_forwarded = FORWARDED.contains(&R::API.code());
    for version in R::VERSIONS {
        let forwarded = is_forwarded.then(|| forward(&mut h, version, &request));
        for response in forwarded.into_iter().chain([h.call_at(version, &request)]) {
            let (code, message) = error(&response);
            assert_eq!(code, if name.starts_with("Sasl") { 34 } else { 42 }, "{name} v{version}");
            let expected = format!("{name} is not implemented yet");
            assert!(message.is_none_or(|message| message.starts_with(&expected)), "{name}");
        }
    }
    assert_eq!(logs::take().matches(name).count(), 1, "{name}");
    h.advance(Duration::from_secs(60));
    h.call(&request);
    assert_eq!(logs::take().matches(name).count(), 1, "{name}");
    h.depose();
    assert_eq!(h.call(&envelope(&request)).error_code, if is_forwarded { 41 } else { 42 });
    assert_eq!(h.take_records(), []);
    R::API
}

#[test]
fn every_unimplemented_api_fails_where_clients_look_and_warns_once_a_minute() {
    macro_rules! error {
        ($at:expr) => {
            ($at.error_code, Some($at.error_message.clone().unwrap()))
        };
    }
    macro_rules! entries {
        ($request:ident, $entries:ident, $results:ident) => {
            check($request { $entries: vec![Default::default(); 2], ..Default::default() }, |r| {
                error!(r.$results[1])
            })
        };
    }
    let elect = ElectLeadersTopic { partitions: vec![0], ..Default::default() };
    let elect = ElectLeadersRequest { topic_partitions: Some(vec![elect]), ..Default::default() };
    let moved = ReassignableTopic { partitions: vec![Default::default()], ..Default::default() };
    let reassign = AlterPartitionReassignmentsRequest { topics: vec![moved], ..Default::default() };
    let checked = [
        check(SaslHandshakeRequest::default(), |r| (r.error_code, None)),
        entries!(DescribeConfigsRequest, resources, results),
        entries!(AlterConfigsRequest, resources, responses),
        check(SaslAuthenticateRequest::default(), |r| error!(r)),
        entries!(CreatePartitionsRequest, topics, results),
        check(DescribeDelegationTokenRequest::default(), |r| (r.error_code, None)),
        check(elect, |r| error!(r.replica_election_results[0].partition_result[0])),
        entries!(IncrementalAlterConfigsRequest, resources, responses),
        check(reassign, |r| {
            assert_eq!(error!(r.responses[0].partitions[0]), error!(r));
            error!(r)
        }),
        check(DescribeUserScramCredentialsRequest::default(), |r| error!(r)),
        check(UnregisterBrokerRequest::default(), |r| error!(r)),
        check(UnregisterControllerRequest::default(), |r| error!(r)),
    ];
    assert_eq!(unimplemented_apis(), checked);

    let all = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
    assert_eq!(Harness::new().call(&all).error_code, 42);
}

#[test]
fn the_reference_lists_every_api_and_key() {
    let apis = Controller::new(config()).apis();
    let expected = apis.iter().map(|spec| {
        let status = if unimplemented_apis().contains(&spec.api) { "no" } else { "yes" };
        format!("| {} | {} | {status} ", spec.api.code(), spec.api.name())
    });
    let section = REFERENCE.split("\n## ").find(|section| section.starts_with("APIs")).unwrap();
    let rows = section.lines().filter(|line| line.starts_with('|')).skip(2);
    let rows = rows.map(|row| row.split('|').take(4).collect::<Vec<_>>().join("|"));
    assert_eq!(rows.collect::<Vec<_>>(), expected.collect::<Vec<_>>());

    // The page summarizes the defaults of topic configs, which start at this key.
    for key in ControllerConfig::keys().take_while(|key| *key != "log.cleanup.policy") {
        assert!(REFERENCE.contains(&format!("`{key}`")), "{key}");
    }
}
