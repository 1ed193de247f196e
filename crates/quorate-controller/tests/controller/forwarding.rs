//! Envelope, and the requests that are passed to the Raft layer.

use bytes::Bytes;
use quorate_core::message::code::*;
use quorate_driver::service::{CallError, ServiceAction, ServiceInput};
use quorate_wire::Message;
use quorate_wire::message::*;

use crate::fixtures::*;
use crate::harness::*;

/// Sends a request, and responds in place of the Raft layer.
pub(crate) fn relay<R: Request>(
    h: &mut Harness,
    outer: &R,
    response: Result<impl Message, CallError>,
) -> R::Response {
    let sent = h.send(outer);
    h.settle();
    assert!(h.response(&sent).is_none());
    let Some(ServiceAction::CallRaft { call, request }) = h.actions.pop() else {
        panic!("no call")
    };
    let response = response.map(|body| request.response_format().encode(&body).unwrap());
    h.host.push(ServiceInput::Response { call, response });
    h.settle();
    h.response(&sent).unwrap()
}

#[test]
fn topics_are_created_and_deleted_through_an_envelope_at_every_version() {
    let mut h = cluster();
    for (create, delete) in (2..=7).zip(1..=6) {
        assert_eq!(forward(&mut h, create, &creation([topic("t", 1, 3)])).topics[0].error_code, 0);
        let request = match delete {
            6 => deletion(&[(Some("t"), Default::default())]),
            _ => DeleteTopicsRequest { topic_names: vec!["t".into()], ..deletion(&[]) },
        };
        assert_eq!(forward(&mut h, delete, &request).responses[0].error_code, 0);
        assert_eq!(take_types(&mut h), ["Topic Partition", "RemoveTopic"]);
    }
}

#[test]
fn invalid_envelopes_get_kafkas_error_codes() {
    let valid = envelope(&creation([topic("t", 1, 1)]));
    let frame = &valid.request_data;
    let principal = |bytes: Option<&'static [u8]>| EnvelopeRequest {
        request_principal: bytes.map(Bytes::from_static),
        ..valid.clone()
    };
    let mut h = cluster();
    for (request, code) in [
        (principal(None), PRINCIPAL_DESERIALIZATION_FAILURE),
        (principal(Some(b"\0")), PRINCIPAL_DESERIALIZATION_FAILURE),
        (principal(Some(b"\0\x01\x05User\x02A\0\0")), PRINCIPAL_DESERIALIZATION_FAILURE),
        (
            EnvelopeRequest { client_host_address: vec![0; 5].into(), ..valid.clone() },
            INVALID_REQUEST,
        ),
        (envelope_of(frame.slice(..3)), UNSUPPORTED_VERSION),
        (envelope_of(frame.slice(..frame.len() - 3)), UNSUPPORTED_VERSION),
        (envelope_of([&[0, 19, 0, 99], &frame[4..]].concat().into()), UNSUPPORTED_VERSION),
        (envelope(&valid), INVALID_REQUEST),
        (envelope(&VoteRequest::default()), INVALID_REQUEST),
        (envelope(&BrokerHeartbeatRequest::default()), INVALID_REQUEST),
    ] {
        let response = h.call(&request);
        assert_eq!((response.error_code, response.response_data), (code, None), "{request:?}");
    }
    assert_eq!(h.take_records(), []);
    let ipv6 = EnvelopeRequest { client_host_address: vec![0; 16].into(), ..valid };
    assert_eq!(h.call(&ipv6).error_code, 0);
}

#[test]
fn raft_responses_are_relayed_unless_the_broker_must_find_the_leader() {
    fn check<R: Request>(request: R, response: impl Fn(i16) -> R::Response)
    where
        R::Response: PartialEq + std::fmt::Debug,
    {
        let (mut h, request) = (Harness::new(), envelope(&request));
        for code in [0, 127] {
            let data = relay(&mut h, &request, Ok(response(code))).response_data.unwrap();
            assert_eq!(decode_response::<R>(*R::VERSIONS.end(), data), response(code));
        }
        for result in [
            Ok(response(NOT_LEADER_OR_FOLLOWER)),
            Ok(response(BROKER_NOT_AVAILABLE)),
            Err(CallError::NoLeader),
        ] {
            assert_eq!(relay(&mut h, &request, result).error_code, NOT_CONTROLLER);
        }
    }
    check(AddRaftVoterRequest::default(), |error_code| AddRaftVoterResponse {
        error_code,
        ..Default::default()
    });
    check(RemoveRaftVoterRequest::default(), |error_code| RemoveRaftVoterResponse {
        error_code,
        ..Default::default()
    });
    check(DescribeQuorumRequest::default(), |error_code| {
        let partitions = vec![DescribeQuorumResponsePartition { error_code, ..Default::default() }];
        let topics = vec![DescribeQuorumResponseTopic { partitions, ..Default::default() }];
        DescribeQuorumResponse { topics, ..Default::default() }
    });
}
