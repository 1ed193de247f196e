//! The client side: encodes the core's requests and decodes their responses.

use bytes::Bytes;
use quorate_core::message::{Received, Request, Response, Unreachable};
use quorate_wire::frame::encode_request as frame;
use quorate_wire::message::{self as wire, ApiKey, ResponseHeader, response_header_version};
use quorate_wire::{DecodeError, EncodeError, Message};

use crate::{
    add_voter, alter_quorum, api_versions, begin_quorum_epoch, describe_quorum, describe_replica,
    end_quorum_epoch, fetch, fetch_snapshot, remove_voter, update_features, update_voter, vote,
};

/// How long a leader may take to change the voters, as it is told; none looks at it.
const MAX_CHANGE_MS: i32 = 30_000;

/// The identity of a request's sender.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The client id in headers.
    pub client_id: &'a str,
    /// The cluster that the sender belongs to.
    pub cluster_id: &'a str,
}

/// The request cannot be encoded at the peer's version. The core decides how to proceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot encode the request at a version that the peer supports")]
pub struct UnsupportedVersion;

impl From<EncodeError> for UnsupportedVersion {
    fn from(_: EncodeError) -> UnsupportedVersion {
        UnsupportedVersion
    }
}

/// Encodes a request frame, including its size prefix, as buffers for a vectored write.
///
/// # Errors
/// If the version is unsupported or cannot express the request. A pre-vote needs Vote v2, and
/// fetching the metadata log needs Fetch v13.
pub fn encode_request(
    request: &Request,
    version: i16,
    correlation_id: i32,
    origin: &Origin<'_>,
) -> Result<Vec<Bytes>, UnsupportedVersion> {
    let Origin { client_id, cluster_id } = *origin;
    let slices = match request {
        Request::Vote(request) => {
            let request = vote::request_out(request, cluster_id);
            frame(version, correlation_id, client_id, &request)
        }
        Request::BeginQuorumEpoch(request) => {
            let request = begin_quorum_epoch::request_out(request, cluster_id);
            frame(version, correlation_id, client_id, &request)
        }
        Request::EndQuorumEpoch(request) => {
            let request = end_quorum_epoch::request_out(request, cluster_id);
            frame(version, correlation_id, client_id, &request)
        }
        Request::Fetch(request) => {
            let request =
                fetch::request_out(request, version, cluster_id).ok_or(UnsupportedVersion)?;
            frame(version, correlation_id, client_id, &request)
        }
        Request::FetchSnapshot(request) => {
            let request = fetch_snapshot::request_out(request, cluster_id);
            frame(version, correlation_id, client_id, &request)
        }
        Request::AddVoter(request) => {
            let request = add_voter::request_out(request, cluster_id, MAX_CHANGE_MS);
            frame(version, correlation_id, client_id, &request)
        }
        Request::RemoveVoter(voter) => {
            let request = remove_voter::request_out(voter, cluster_id);
            frame(version, correlation_id, client_id, &request)
        }
        Request::UpdateVoter(request) => {
            let request = update_voter::request_out(request, cluster_id);
            frame(version, correlation_id, client_id, &request)
        }
        Request::ApiVersions => api_versions::encode_request(version, correlation_id, client_id),
        Request::UpdateKRaftVersion(request) => {
            frame(version, correlation_id, client_id, &update_features::request_out(request))
        }
        Request::AlterQuorum(target) => {
            let request = alter_quorum::request_out(target.as_ref());
            frame(version, correlation_id, client_id, &request)
        }
        Request::DescribeQuorum => {
            frame(version, correlation_id, client_id, &describe_quorum::request_out())
        }
        Request::DescribeReplica => {
            let request = wire::DescribeReplicaRequest::default();
            frame(version, correlation_id, client_id, &request)
        }
    };
    Ok(slices?)
}

/// Reads the correlation id of a response without its size prefix. Returns `None` if it is too
/// short.
pub fn correlation_id(frame: &[u8]) -> Option<i32> {
    frame.first_chunk().map(|bytes| i32::from_be_bytes(*bytes))
}

/// Decodes a response frame without its size prefix. `now_ms` is the current Unix time, used to
/// convert DescribeQuorum timestamps to ages.
///
/// # Errors
/// The response's top-level error, or [`Unreachable::Malformed`] if the response cannot be decoded
/// or refers to another partition.
pub fn decode_response(
    api: ApiKey,
    version: i16,
    frame: Bytes,
    now_ms: i64,
) -> Result<Response<Received>, Unreachable> {
    Ok(match api {
        ApiKey::Vote => Response::Vote(vote::response_in(body(api, version, frame)?)?),
        ApiKey::BeginQuorumEpoch => {
            let response = body(api, version, frame)?;
            Response::BeginQuorumEpoch(begin_quorum_epoch::response_in(response)?)
        }
        ApiKey::EndQuorumEpoch => {
            let response = body(api, version, frame)?;
            Response::EndQuorumEpoch(end_quorum_epoch::response_in(response)?)
        }
        ApiKey::Fetch => Response::Fetch(fetch::response_in(body(api, version, frame)?)?),
        ApiKey::FetchSnapshot => {
            Response::FetchSnapshot(fetch_snapshot::response_in(body(api, version, frame)?)?)
        }
        ApiKey::AddRaftVoter => {
            Response::AddVoter(add_voter::response_in(body(api, version, frame)?))
        }
        ApiKey::RemoveRaftVoter => {
            Response::RemoveVoter(remove_voter::response_in(body(api, version, frame)?))
        }
        ApiKey::UpdateRaftVoter => {
            Response::UpdateVoter(update_voter::response_in(&body(api, version, frame)?)?)
        }
        ApiKey::ApiVersions => Response::ApiVersions(api_versions::kraft_versions(version, frame)?),
        ApiKey::UpdateFeatures => {
            let response = body(api, version, frame)?;
            Response::UpdateKRaftVersion(update_features::response_in(&response))
        }
        ApiKey::AlterQuorum => {
            Response::AlterQuorum(alter_quorum::response_in(body(api, version, frame)?))
        }
        ApiKey::DescribeQuorum => {
            let response = body(api, version, frame)?;
            Response::DescribeQuorum(describe_quorum::response_in(response, now_ms)?)
        }
        ApiKey::DescribeReplica => {
            let response = body(api, version, frame)?;
            Response::DescribeReplica(Box::new(describe_replica::response_in(response)?))
        }
        _ => return Err(Unreachable::Malformed),
    })
}

fn body<M: Message>(api: ApiKey, version: i16, frame: Bytes) -> Result<M, Unreachable> {
    decode_answer(api, version, frame).map_err(|_| Unreachable::Malformed)
}

/// Decodes a response header and body, and returns the body as a wire message.
///
/// # Errors
/// If the header or body is malformed.
pub fn decode_answer<M: Message>(
    api: ApiKey,
    version: i16,
    mut frame: Bytes,
) -> Result<M, DecodeError> {
    ResponseHeader::decode(response_header_version(api, version), &mut frame)?;
    M::decode_exact(version, frame)
}
