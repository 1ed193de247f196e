//! DescribeBrokers. The tests of `quorate broker` cover its content.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::message::ErrorCode;
use quorate_core::message::code::INVALID_REQUEST;
use quorate_driver::service::ReplyId;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::Uuid;
use quorate_wire::message::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, ClusterHealth, DescribeBrokersResponse,
};

use crate::fixtures::*;
use crate::harness::*;

pub(crate) fn frame(only: Option<i32>) -> Bytes {
    let request = ExtensionRequest::DescribeBrokers { only: only.map(NodeId) };
    Bytes::from(request.encode(1, "test", None).unwrap().concat()).slice(4..)
}

fn send(h: &mut Harness, only: Option<i32>) -> ReplyId {
    let id = h.send_frame(frame(only)).unwrap();
    h.run();
    id
}

fn response(h: &Harness, id: ReplyId) -> Result<DescribeBrokersResponse, ErrorCode> {
    let request = ExtensionRequest::DescribeBrokers { only: None };
    let response = request.decode_response(h.replies[&id].clone().unwrap()).unwrap();
    let ExtensionResponse::DescribeBrokers(result) = response else { panic!("{response:?}") };
    result
}

fn broker_ids(h: &Harness, id: ReplyId) -> Result<Vec<i32>, ErrorCode> {
    Ok(response(h, id)?.brokers.iter().map(|broker| broker.broker_id).collect())
}

pub(crate) fn view(h: &mut Harness) -> DescribeBrokersResponse {
    let id = send(h, None);
    h.settle();
    response(h, id).unwrap()
}

pub(crate) fn health(h: &mut Harness) -> ClusterHealth {
    view(h).health.unwrap()
}

fn heartbeat(broker_id: i32) -> BrokerHeartbeatRequest {
    let current_metadata_offset = 1 << 60;
    BrokerHeartbeatRequest {
        broker_id,
        broker_epoch: 0,
        current_metadata_offset,
        ..Default::default()
    }
}

fn register(h: &mut Harness, broker_id: i32, cluster_id: &str) {
    let (cluster_id, incarnation_id) = (cluster_id.to_owned(), Uuid([7; 16]));
    let request =
        BrokerRegistrationRequest { broker_id, cluster_id, incarnation_id, ..Default::default() };
    assert_ne!(h.call(&request).error_code, 0);
    h.advance(Duration::from_secs(1));
}

fn rejected(h: &mut Harness) -> Vec<i32> {
    health(h).rejections.iter().map(|it| it.node_id).collect()
}

#[test]
fn a_fenced_broker_is_down_unless_it_starts_restarts_or_has_no_replicas() {
    let mut h = cluster();
    create(&mut h, assigned("t", &[(0, &[1, 2])]));
    assert!(
        h.call(&BrokerHeartbeatRequest { want_shut_down: true, ..heartbeat(2) }).should_shut_down
    );
    let states = |h: &mut Harness| {
        let health = health(h);
        [health.down, health.stopped, health.starting, health.unused]
    };
    h.advance(Duration::from_secs(60));
    assert_eq!(states(&mut h), [vec![1], vec![2], vec![], vec![3]]);
    h.advance(Duration::from_secs(600));
    h.call(&BrokerHeartbeatRequest { current_metadata_offset: -1, ..heartbeat(1) });
    assert_eq!(states(&mut h), [vec![2], vec![], vec![1], vec![3]]);
}

#[test]
fn a_duplicate_counts_only_while_both_processes_run() {
    let mut h = cluster();
    (0..3).for_each(|_| register(&mut h, 1, CLUSTER_ID));
    assert_eq!(rejected(&mut h), [0; 0], "it may have restarted after a crash");
    h.call(&heartbeat(1));
    assert_eq!(rejected(&mut h), [1]);
    h.advance(Duration::from_secs(11));
    assert_eq!(rejected(&mut h), [0; 0]);
}

#[test]
fn rejections_are_bounded_and_last_until_they_no_longer_explain_anything() {
    let mut h = cluster();
    create(&mut h, assigned("t", &[(0, &[1])]));
    (100..200).chain([1]).for_each(|id| register(&mut h, id, "other"));
    assert_eq!(rejected(&mut h).len(), 64);
    h.advance(Duration::from_secs(301));
    assert_eq!(rejected(&mut h), [1]);
    h.call(&heartbeat(1));
    h.advance(Duration::from_secs(60));
    assert_eq!((health(&mut h).down, rejected(&mut h)), (vec![1], vec![]));
}

#[test]
fn only_the_active_controller_responds_and_only_directly() {
    let mut h = cluster();
    for (only, expected) in [(None, vec![1, 2, 3]), (Some(2), vec![2]), (Some(9), vec![])] {
        let id = send(&mut h, only);
        assert_eq!(broker_ids(&h, id), Ok(expected));
    }
    assert_eq!(h.call(&envelope_of(frame(None))).error_code, INVALID_REQUEST);
    h.depose();
    let id = send(&mut h, None);
    assert_eq!(broker_ids(&h, id), Err(ErrorCode::NOT_CONTROLLER));
}

#[test]
fn the_response_never_reflects_a_change_that_is_lost() {
    let mut h = cluster();
    h.send(&creation([topic("t", 1, 1)]));
    let id = send(&mut h, None);
    assert!(!h.replies.contains_key(&id));
    h.depose();
    assert_eq!(broker_ids(&h, id), Err(ErrorCode::NOT_CONTROLLER));
}
