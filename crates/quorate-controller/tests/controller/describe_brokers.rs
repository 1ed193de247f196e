//! DescribeBrokers. The tests of `quorate broker` cover its content.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::message::ErrorCode;
use quorate_core::message::code::INVALID_REQUEST;
use quorate_driver::service::ReplyId;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};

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

fn broker_ids(h: &Harness, id: ReplyId) -> Result<Vec<i32>, ErrorCode> {
    let request = ExtensionRequest::DescribeBrokers { only: None };
    let response = request.decode_response(h.replies[&id].clone().unwrap()).unwrap();
    let ExtensionResponse::DescribeBrokers(result) = response else { panic!("{response:?}") };
    Ok(result?.brokers.iter().map(|broker| broker.broker_id).collect())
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
