//! Fetch responses that would truncate the log inside a batch.

use quorate_core::io::{CorrelationId, Input};
use quorate_core::message::{CurrentLeader, ErrorCode, FetchOutcome, FetchResponse, Response};
use quorate_core::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch};

use super::fixture::observer;

#[test]
fn only_an_awaited_response_is_checked_against_the_log() {
    let ((mut driver, fetch), epoch, now) = (observer(), Epoch(1), Instant::default());
    let mut is_rejected = |id: CorrelationId| {
        let response = Response::Fetch(FetchResponse {
            error: ErrorCode::NONE,
            current: CurrentLeader { epoch, leader: Some(NodeId(2)), endpoint: None },
            high_watermark: None,
            log_start: Some(Offset(0)),
            outcome: FetchOutcome::Diverging(OffsetAndEpoch::new(Offset(1), epoch)),
        });
        driver.on_response(now, NodeId(2), id, Ok(response));
        let step = driver.actions().steps.pop().unwrap();
        matches!(step.input, Some(Input::Response { response: Err(_), .. }))
    };
    assert!(is_rejected(fetch));
    assert!(!is_rejected(fetch), "the request has ended, so the replica ignores this copy");
}
