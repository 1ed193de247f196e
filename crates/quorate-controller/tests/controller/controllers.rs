//! Controller registration, DescribeCluster and the published features.

use std::time::Duration;

use bytes::BytesMut;
use quorate_core::message::code::*;
use quorate_driver::service::{CallError, CallId, Service, ServiceAction, ServiceInput};
use quorate_metadata::bootstrap::feature_level;
use quorate_wire::Message;
use quorate_wire::message::*;
use quorate_wire::metadata::{MetadataRecord, UnregisterControllerRecord};

use crate::fixtures::take_types;
use crate::harness::*;

const MILLISECOND: Duration = Duration::from_millis(1);

pub(crate) fn registration(controller_id: i32, listener: &str) -> ControllerRegistrationRequest {
    let (name, host) = (listener.into(), "other.test".into());
    let listeners = vec![RegisteredListener { name, host, port: 1, ..Default::default() }];
    ControllerRegistrationRequest { controller_id, listeners, ..Default::default() }
}

fn describe(endpoint_type: i8) -> DescribeClusterRequest {
    DescribeClusterRequest { endpoint_type, ..Default::default() }
}

fn take_call(h: &mut Harness) -> Option<(CallId, ControllerRegistrationRequest)> {
    let mut calls = h.actions.drain(..).filter_map(|action| match action {
        ServiceAction::CallLeader { call, version, body, .. } => {
            Some((call, Message::decode_exact(version, body).unwrap()))
        }
        _ => None,
    });
    let first = calls.next();
    assert!(calls.next().is_none(), "more than one call in flight");
    first
}

#[test]
fn a_standby_registers_with_backoff_until_it_sees_its_record() {
    let mut h = Harness::start(formatted(FEATURES, config()), 8 << 20);
    h.depose();
    assert!(take_call(&mut h).is_none(), "the metadata.version is unknown");
    h.append(&[feature_level("metadata.version", 33).unwrap()]);
    h.settle();
    let (mut call, first) = take_call(&mut h).unwrap();
    assert_eq!((first.controller_id, first.listeners[0].port), (NODE, 9093));
    assert!(first.features.iter().any(|feature| feature.name == "kraft.version"));

    for (code, delay) in [
        (None, 100),
        (Some(NOT_CONTROLLER), 200),
        (Some(UNKNOWN_SERVER_ERROR), 400),
        (Some(0), 5000),
    ] {
        let response = code.ok_or(CallError::NoLeader).map(|error_code| {
            let mut frame = BytesMut::zeroed(5);
            let body = ControllerRegistrationResponse { error_code, ..Default::default() };
            body.encode(0, &mut frame).unwrap();
            frame.freeze()
        });
        h.host.push(ServiceInput::Response { call, response });
        h.advance(MILLISECOND * (delay - 1));
        assert!(take_call(&mut h).is_none());
        h.advance(MILLISECOND);
        let (next, request) = take_call(&mut h).unwrap();
        assert_eq!(request, first);
        call = next;
    }

    // A new leader is asked at once, although the call to the old one has not ended.
    h.depose();
    let (call, request) = take_call(&mut h).unwrap();
    let mut leader = Harness::with(FEATURES, |config| config.node.0 = OTHER_NODE);
    assert_eq!(leader.call(&request).error_code, 0);
    h.replicate(&leader.take_records());
    h.host.push(ServiceInput::Response { call, response: Err(CallError::NoLeader) });
    h.advance(MILLISECOND * 100_000);
    assert!(take_call(&mut h).is_none());

    let removal = UnregisterControllerRecord { controller_id: NODE, ..Default::default() };
    h.replicate(&[MetadataRecord::UnregisterController(removal)]);
    h.run();
    assert_eq!(take_call(&mut h).unwrap().1, first);
}

#[test]
fn a_leader_rewrites_its_registration_if_it_is_lost_or_replaced() {
    let mut h = Harness::new();
    assert_eq!(h.call(&registration(NODE, "CONTROLLER")).error_code, 0);
    h.jump(MILLISECOND * 5000);
    h.run();
    h.failover();
    assert_eq!(take_types(&mut h), ["RegisterController"; 3]);
    assert_eq!(h.call(&describe(2)).brokers[0].host, "controller.test");
}

#[test]
fn invalid_registrations_write_nothing() {
    let mut h = Harness::new();
    let mut unknown_protocol = registration(1, "CONTROLLER");
    unknown_protocol.listeners[0].security_protocol = 4;
    for request in [registration(-1, "CONTROLLER"), registration(1, ""), unknown_protocol] {
        assert_eq!(h.call(&request).error_code, INVALID_REGISTRATION);
    }
    h.depose();
    assert_eq!(h.call(&registration(1, "CONTROLLER")).error_code, NOT_CONTROLLER);
    assert_eq!(h.take_records(), []);
    let mut old = Harness::with(&[("metadata.version", 14)], |_| {});
    assert_eq!(old.call(&registration(1, "CONTROLLER")).error_code, UNSUPPORTED_VERSION);
}

#[test]
fn every_node_describes_the_committed_controllers_of_the_listener() {
    let ids = |response: DescribeClusterResponse| {
        assert_eq!((response.endpoint_type, response.cluster_id.as_str()), (2, CLUSTER_ID));
        (response.controller_id, response.brokers.iter().map(|node| node.broker_id).collect())
    };
    let mut h = Harness::new();
    h.call(&registration(1, "OTHER"));
    h.send(&registration(OTHER_NODE, "CONTROLLER"));
    let early = h.send(&describe(2));
    h.run();
    assert_eq!(ids(h.response(&early).unwrap()), (NODE, vec![NODE]));
    h.commit();
    h.depose();
    assert_eq!(ids(h.call(&describe(2))), (OTHER_NODE, vec![NODE, OTHER_NODE]));
    h.begin_epoch(1);
    assert_eq!(ids(h.call(&describe(2))).0, -1);
}

#[test]
fn describe_cluster_checks_the_endpoint_type_and_the_metadata_version() {
    let mut h = Harness::new();
    for (version, endpoint_type, code) in [
        (0, 1, INVALID_REQUEST),
        (1, 1, MISMATCHED_ENDPOINT_TYPE),
        (2, 3, UNSUPPORTED_ENDPOINT_TYPE),
        (1, 2, 0),
    ] {
        assert_eq!(h.call_at(version, &describe(endpoint_type)).error_code, code);
    }
    let empty = Harness::start(formatted(FEATURES, config()), 8 << 20);
    for mut h in [empty, Harness::with(&[("metadata.version", 14)], |_| {})] {
        assert_eq!(h.call(&describe(2)).error_code, UNSUPPORTED_VERSION);
    }
}

#[test]
fn features_are_published_when_their_records_are_committed() {
    let mut h = Harness::start(formatted(FEATURES, config()), 8 << 20);
    let initial = h.controller().features();
    assert_eq!(initial.supported["metadata.version"], 7..=33);
    assert_eq!((initial.finalized.len(), initial.epoch), (0, None));
    h.begin_epoch(NODE);
    h.run();
    assert!(h.actions.is_empty());
    h.settle();
    h.depose();
    h.append(&[feature_level("group.version", 1).unwrap()]);
    h.settle();
    let [ServiceAction::PublishFeatures(first), ServiceAction::PublishFeatures(second)] =
        h.actions.as_slice()
    else {
        panic!("{:?}", h.actions)
    };
    assert_eq!((first.finalized["metadata.version"], first.finalized.len()), (33, 2));
    assert_eq!((second.finalized["group.version"], second.epoch), (1, Some(h.end_offset() - 1)));
}
