//! A comparison gets the header of a batch, or the whole batch if either peer does not know how.

use bytes::Bytes;
use quorate_core::ids::{Endpoints, Epoch, NodeId, Offset, ReplicaKey};
use quorate_core::message::{
    CurrentLeader, ErrorCode, FetchOutcome, FetchRequest, FetchResponse, FetcherHighWatermark,
    KRaftVersion, LogRange, Received, ReceivedHeader, Request, Response,
};
use quorate_rpc::client::{Origin, decode_answer, decode_response, encode_request};
use quorate_rpc::server::{Decoded, ServerContext, decode_request, encode_response};
use quorate_wire::batch::{HEADER_LEN, encode_data};
use quorate_wire::message::{self as wire, ApiKey};
use quorate_wire::{Message, UnknownTags, frame};

const CLUSTER: &str = "cluster";
const VERSIONS: std::ops::RangeInclusive<i16> = 13..=18;

fn large_batch() -> Bytes {
    encode_data(5, 2, 1_700_000_000_000, &[vec![1; 100_000].into(), vec![2; 10].into()])
}

fn without_size(slices: &[Bytes]) -> Bytes {
    Bytes::from(slices.concat()).slice(frame::SIZE_LEN..)
}

fn request(header_only: bool, version: i16) -> Bytes {
    let request = Request::Fetch(FetchRequest {
        replica: ReplicaKey::new(NodeId(-1), None),
        epoch: Epoch(2),
        offset: Offset(6),
        last_fetched_epoch: Epoch(2),
        max_wait_ms: 0,
        max_bytes: 1,
        high_watermark: FetcherHighWatermark::Unknown,
        endpoints: Endpoints::new(),
        header_only,
    });
    let origin = Origin { cluster_id: CLUSTER, client_id: "test" };
    without_size(&encode_request(&request, version, 7, &origin).unwrap())
}

fn serve(request: Bytes, records: Vec<Bytes>) -> Bytes {
    let context = ServerContext {
        cluster_id: CLUSTER.to_owned(),
        kraft_version: KRaftVersion(1),
        listeners: Endpoints::new(),
    };
    let Ok(Decoded::Request(_, format)) = decode_request(request, &context) else {
        panic!("the request is valid")
    };
    let range = LogRange { from: Offset(6), to: Offset(7), max_bytes: 1, generation: 0 };
    let response = Response::Fetch(FetchResponse {
        error: ErrorCode::NONE,
        current: CurrentLeader { epoch: Epoch(2), leader: Some(NodeId(1)), endpoint: None },
        high_watermark: Some(Offset(7)),
        log_start: Some(Offset(0)),
        outcome: FetchOutcome::Records(range),
    });
    without_size(&encode_response(format, &response, records, &context, 0).unwrap())
}

fn receive(response: Bytes, version: i16) -> Received {
    match decode_response(ApiKey::Fetch, version, response, 0) {
        Ok(Response::Fetch(FetchResponse { outcome: FetchOutcome::Records(received), .. })) => {
            received
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_comparison_gets_only_the_header() {
    let batch = large_batch();
    for version in VERSIONS {
        let response = serve(request(true, version), vec![batch.clone()]);
        assert!(response.len() < 200, "{} bytes", response.len());
        let bytes = batch.slice(..HEADER_LEN);
        let header = Some(ReceivedHeader { base: Offset(5), end: Offset(7), bytes });
        assert_eq!(receive(response, version), Received { header, ..Received::default() });

        let at_log_end = serve(request(true, version), Vec::new());
        assert_eq!(receive(at_log_end, version), Received::default());
    }
}

#[test]
fn a_comparison_without_the_tag_gets_the_whole_batch() {
    let batch = large_batch();
    for version in VERSIONS {
        let received = receive(serve(request(false, version), vec![batch.clone()]), version);
        assert_eq!(received.header, None);
        assert_eq!(received.batches[0].bytes, batch);
    }
}

#[test]
fn a_leader_that_skips_the_tag_sees_an_ordinary_request() {
    for version in VERSIONS {
        let [tagged, plain] = [true, false].map(|header_only| {
            let mut frame = request(header_only, version);
            wire::RequestHeader::read(&mut frame).unwrap();
            wire::FetchRequest::decode_exact(version, frame).unwrap()
        });
        assert_eq!(Vec::from_iter(tagged.unknown.iter()), [(31001, &Bytes::new())]);
        assert_eq!(wire::FetchRequest { unknown: UnknownTags::default(), ..tagged }, plain);
    }
}

#[test]
fn a_damaged_header_or_a_part_of_one_is_no_evidence() {
    let valid = serve(request(true, 18), vec![large_batch()]);
    let response: wire::FetchResponse = decode_answer(ApiKey::Fetch, 18, valid.clone()).unwrap();
    let field = response.responses[0].partitions[0].unknown.get(31000).unwrap();
    let parts = (0..field.len()).map(|len| field.slice(..len));
    let flipped = (0..field.len()).map(|position| {
        let mut bytes = field.to_vec();
        bytes[position] ^= 1;
        Bytes::from(bytes)
    });
    for damaged in parts.chain(flipped) {
        let mut response: wire::FetchResponse =
            decode_answer(ApiKey::Fetch, 18, valid.clone()).unwrap();
        let tags = &mut response.responses[0].partitions[0].unknown;
        *tags = UnknownTags::default();
        tags.push(31000, damaged);
        let slices = frame::encode_response(ApiKey::Fetch, 18, 7, &response).unwrap();
        let received = receive(without_size(&slices), 18);
        assert!(received.header.is_none() && received.rejected.is_some(), "{received:?}");
    }
}
