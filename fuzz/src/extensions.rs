//! Requests and responses of the private APIs 31003 to 31008.
//!
//! Two bytes choose the API and the direction. The rest is a frame without its size, and for a
//! request without its key and version.

use bytes::Bytes;
use quorate_core::message::ErrorCode;
use quorate_core::{NodeId, Offset};
use quorate_rpc::extension::EXTENSIONS;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse, MAX_TRANSFER_TIMEOUT, api_of};
use quorate_wire::message::ApiKey;

use crate::source::{DECODER, Source, within_bounds};

const CLUSTER: &str = "QuorateGoldenClusterAA";

/// Runs one input.
pub fn run(data: &[u8]) {
    let mut source = Source::new(data);
    let (api, is_response) = (source.pick(&EXTENSIONS), source.flag());
    if is_response {
        return response(api, Bytes::copy_from_slice(source.rest()));
    }
    let frame = Bytes::from([&api.code().to_be_bytes(), &[0, 0], source.rest()].concat());
    assert_eq!(api_of(&frame), Some(api));
    match api {
        ApiKey::DescribeBrokers => crate::controller::call(frame),
        _ => request(api, frame),
    }
}

/// An accepted request is within the limits and can be sent on. Any other can be rejected.
fn request(api: ApiKey, frame: Bytes) {
    let decode = |frame: Bytes| {
        within_bounds(frame.len(), DECODER, || ExtensionRequest::decode(api, frame, CLUSTER))
    };
    let Ok((id, request)) = decode(frame) else { return };
    match request {
        Ok(ExtensionRequest::TransferLeader { timeout, .. }) => {
            assert!(timeout <= MAX_TRANSFER_TIMEOUT);
        }
        Ok(ExtensionRequest::ChecksumLog { start, end }) => {
            assert!(Offset::ZERO <= start && start <= end);
        }
        Ok(_) => {}
        Err(error) => {
            assert_ne!(error, ErrorCode::NONE);
            return round_trip(api, &ExtensionResponse::rejection(api, error));
        }
    }
    let again = request.map(|it| it.encode(id, "fuzz", Some(CLUSTER)).expect("it encodes"));
    assert_eq!(decode(body(&again.expect("it is accepted"))), Ok((id, request)));
}

fn response(api: ApiKey, frame: Bytes) {
    let decoded = within_bounds(frame.len(), DECODER, || example(api).decode_response(frame));
    if let Ok(response) = decoded {
        round_trip(api, &response);
    }
}

fn round_trip(api: ApiKey, response: &ExtensionResponse) {
    let frame = body(&response.encode(7).expect("what was decoded encodes"));
    assert_eq!(example(api).decode_response(frame).as_ref(), Ok(response));
}

fn body(slices: &[Bytes]) -> Bytes {
    Bytes::from(slices.concat()).slice(4..)
}

fn example(api: ApiKey) -> ExtensionRequest {
    let requests = [
        ExtensionRequest::ReadIndex,
        ExtensionRequest::TransferLeader { to: NodeId(1), timeout: MAX_TRANSFER_TIMEOUT },
        ExtensionRequest::ChecksumLog { start: Offset::ZERO, end: Offset(1) },
        ExtensionRequest::ProbePeers,
        ExtensionRequest::DescribeBrokers { only: None },
        ExtensionRequest::DescribeApply,
    ];
    requests.into_iter().find(|request| request.api() == api).expect("each API has an example")
}
