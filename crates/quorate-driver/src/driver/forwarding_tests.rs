//! Reads and transfers that a replica forwards to its leader.

use std::mem::take;
use std::time::Duration;

use quorate_core::io::CorrelationId;
use quorate_core::message::{
    CurrentLeader, ErrorCode, FetchOutcome, FetchResponse, Received, Response,
};
use quorate_core::{Endpoint, Epoch, Instant, NodeId, Offset, OffsetAndEpoch};
use quorate_rpc::extension::ExtensionResponse;

use super::Driver;
use super::fixture::{NoClients, observer};
use super::reads::ReadKind;
use crate::service::ReplyId;

/// Responds to a Fetch with the name of the leader, which is node `epoch`.
fn redirect(driver: &mut Driver<NoClients>, fetch: CorrelationId, from: NodeId, epoch: i32) {
    let endpoint = Some(Endpoint::new(&format!("node{epoch}"), 9093));
    let response = Response::Fetch(FetchResponse {
        error: ErrorCode::FENCED_LEADER_EPOCH,
        current: CurrentLeader { epoch: Epoch(epoch), leader: Some(NodeId(epoch)), endpoint },
        high_watermark: None,
        log_start: None,
        outcome: FetchOutcome::Snapshot(OffsetAndEpoch::new(Offset(0), Epoch(0))),
    });
    driver.on_response(Instant::default(), from, fetch, Ok(response));
}

/// Completes all writes, and returns the hosts and ids of the new extension requests.
fn calls(driver: &mut Driver<NoClients>, now: Instant) -> Vec<(String, CorrelationId)> {
    driver.flush(now);
    while let Some((through, _)) = take(&mut driver.actions().writes).pop() {
        driver.on_durable(now, through);
        driver.flush(now);
    }
    let requests = take(&mut driver.actions().extension_requests);
    requests.into_iter().map(|(to, id, ..)| (to.host.to_string(), id)).collect()
}

fn follower_of_node_2() -> Driver<NoClients> {
    let (mut driver, fetch) = observer();
    redirect(&mut driver, fetch, NodeId(2), 2);
    assert_eq!(calls(&mut driver, Instant::default()), []);
    driver
}

#[test]
fn only_a_request_that_was_created_after_a_read_confirms_it() {
    let (mut driver, now) = (follower_of_node_2(), Instant::default());
    let respond = |driver: &mut Driver<_>, id, index| {
        let response = ExtensionResponse::ReadIndex(Ok((Epoch(2), Offset(index))));
        driver.on_extension_response(now, id, Ok(response));
        take(&mut driver.actions().read_results)
    };
    driver.on_linearizable_read(now, ReplyId::new(1), ReadKind::Index);
    let first = calls(&mut driver, now)[0].1;
    driver.on_linearizable_read(now, ReplyId::new(2), ReadKind::Index);
    assert_eq!(calls(&mut driver, now), []);
    assert_eq!(respond(&mut driver, first, 5), [(ReplyId::new(1), Ok(Offset(5)))]);

    let second = calls(&mut driver, now)[0].1;
    assert_eq!(respond(&mut driver, first, 5), [], "a repeated response confirms nothing");
    assert_eq!(respond(&mut driver, second, 8), [(ReplyId::new(2), Ok(Offset(8)))]);
}

#[test]
fn requests_to_a_distant_leader_overlap_up_to_a_limit() {
    let (mut driver, at) =
        (follower_of_node_2(), |ms| Instant::from_start(Duration::from_millis(ms)));
    let read = |driver: &mut Driver<_>, ms| {
        driver.on_linearizable_read(at(ms), ReplyId::new(ms), ReadKind::Index);
        calls(driver, at(ms)).pop().map(|(_, id)| id)
    };
    let respond = |driver: &mut Driver<_>, ms, id, result| {
        driver.on_extension_response(at(ms), id, Ok(ExtensionResponse::ReadIndex(result)));
        take(&mut driver.actions().read_results).len()
    };
    let (first, index) = (read(&mut driver, 0).unwrap(), Ok((Epoch(2), Offset(5))));
    assert_eq!(respond(&mut driver, 40, first, index), 1);

    let first = read(&mut driver, 40).unwrap();
    assert_eq!((read(&mut driver, 41), driver.deadline(at(41))), (None, at(60)));
    let second = read(&mut driver, 60).unwrap();
    assert_eq!(respond(&mut driver, 80, first, index), 1);
    assert_eq!(respond(&mut driver, 100, second, index), 2);

    // Two at a time were fast, so it tries three.
    let sent = Vec::from_iter((5..40).filter_map(|n| read(&mut driver, 20 * n)));
    assert_eq!(sent.len(), 3);
    // The third response also covers a request that has failed, and one without a response.
    assert_eq!(respond(&mut driver, 800, sent[0], Err(ErrorCode::REQUEST_TIMED_OUT)), 0);
    assert_eq!(respond(&mut driver, 800, sent[2], index), 3);
    assert_eq!(respond(&mut driver, 800, sent[1], index), 0);
}

#[test]
fn a_transfer_moves_from_a_silent_leader_to_its_successor() {
    let (mut driver, start) = (follower_of_node_2(), Instant::default());
    let (_, fetch, _) = driver.actions().requests.pop().expect("a Fetch to the leader");
    driver.on_transfer(start, ReplyId::new(1), NodeId(4), Duration::from_secs(10));
    assert_eq!(calls(&mut driver, start)[0].0, "node2");

    redirect(&mut driver, fetch, NodeId(2), 3);
    let mut times = (0..300).map(|step| start + Duration::from_millis(10 * step));
    let next = times.find_map(|now| calls(&mut driver, now).pop());
    assert_eq!(next.map(|(host, _)| host).as_deref(), Some("node3"));
    assert_eq!(driver.actions().transfer_results, []);
}

/// Responds to the latest Fetch as node 2, the leader of epoch 2.
fn respond_to_fetch(driver: &mut Driver<NoClients>, outcome: FetchOutcome<Received>) {
    let (_, fetch, _) = driver.actions().requests.pop().expect("a Fetch");
    let response = Response::Fetch(FetchResponse {
        error: ErrorCode::NONE,
        current: CurrentLeader { epoch: Epoch(2), leader: Some(NodeId(2)), endpoint: None },
        high_watermark: Some(Offset(2)),
        log_start: None,
        outcome,
    });
    driver.on_response(Instant::default(), NodeId(2), fetch, Ok(response));
}

fn follower_with_two_committed_records() -> Driver<NoClients> {
    let mut driver = follower_of_node_2();
    respond_to_fetch(&mut driver, FetchOutcome::Records(Received::default()));
    assert_eq!(calls(&mut driver, Instant::default()), []);
    driver
}

#[test]
fn an_index_of_another_epoch_or_below_the_committed_offset_confirms_nothing() {
    let mut driver = follower_with_two_committed_records();
    driver.on_linearizable_read(Instant::default(), ReplyId::new(1), ReadKind::Index);
    let responses = [(1, 5, 0), (3, 5, 0), (2, 1, 0), (2, 2, 1)];
    for (attempt, (epoch, index, confirmed)) in (0..).zip(responses) {
        let now = Instant::from_start(Duration::from_millis(100 * attempt));
        let request = calls(&mut driver, now)[0].1;
        let response = ExtensionResponse::ReadIndex(Ok((Epoch(epoch), Offset(index))));
        driver.on_extension_response(now, request, Ok(response));
        assert_eq!(driver.actions().read_results.len(), confirmed, "{index} in epoch {epoch}");
    }
}

#[test]
fn no_read_is_requested_before_the_comparison() {
    let (mut driver, now) = (follower_with_two_committed_records(), Instant::default());
    let (_, fetch, _) = driver.actions().requests.pop().unwrap();
    redirect(&mut driver, fetch, NodeId(2), 3);
    driver.on_linearizable_read(now, ReplyId::new(1), ReadKind::Index);
    assert_eq!(calls(&mut driver, now), []);
}

#[test]
fn a_contradiction_discards_the_index_of_every_unfinished_read() {
    let (mut driver, now) = (follower_with_two_committed_records(), Instant::default());
    let index = || Ok(ExtensionResponse::ReadIndex(Ok((Epoch(2), Offset(2)))));
    driver.on_linearizable_read(now, ReplyId::new(1), ReadKind::Barrier);
    let first = calls(&mut driver, now)[0].1;
    driver.on_extension_response(now, first, index());
    driver.on_linearizable_read(now, ReplyId::new(2), ReadKind::Index);
    let second = calls(&mut driver, now)[0].1;

    respond_to_fetch(&mut driver, FetchOutcome::Diverging(OffsetAndEpoch::default()));
    driver.on_extension_response(now, second, index());
    driver.on_applied(Offset(2));
    assert_eq!(calls(&mut driver, now + Duration::from_secs(1)), []);
    assert_eq!(driver.actions().read_results, []);
}
