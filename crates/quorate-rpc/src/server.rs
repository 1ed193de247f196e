//! The server side: decodes requests for the core and encodes its responses.
//!
//! Stateless checks run here, in Kafka's order: first the cluster id, then the partition.

use bytes::Bytes;
use quorate_core::ids::Endpoints;
use quorate_core::message::{ErrorCode, KRaftVersion, LogRange, Request, Response};
use quorate_wire::frame::encode_response as frame;
use quorate_wire::message::{self as wire, ApiKey};
use quorate_wire::{DecodeError, EncodeError, Message};

use crate::create_snapshot::{SnapshotAnswer, SnapshotWish};
use crate::service::{ApiSpec, Features, ResponseFormat};
use crate::{
    add_voter, alter_quorum, api_versions, begin_quorum_epoch, create_snapshot, describe_quorum,
    describe_replica, end_quorum_epoch, fetch, fetch_snapshot, remove_voter, update_features,
    update_voter, vote,
};

/// The node-level information needed to decode requests and encode responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerContext {
    /// The cluster id in `meta.properties`.
    pub cluster_id: String,
    /// The current `kraft.version`, reported by ApiVersions.
    pub kraft_version: KRaftVersion,
    /// This node's endpoints, reported by DescribeReplica.
    pub listeners: Endpoints,
}

/// The result of decoding a request frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// A request for the replica, and the format of its response.
    Request(Request, AnswerFormat),
    /// A snapshot request for the driver, and the format of its response.
    Snapshot(SnapshotWish, AnswerFormat),
    /// An encoded response to a request that did not need the replica's state.
    Answer(Vec<Bytes>),
}

/// The API, version and correlation id with which to encode a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerFormat {
    /// The request's API.
    pub api: ApiKey,
    /// The request's version.
    pub version: i16,
    /// The request is a Fetch that needs only the header of the first batch.
    pub header_only: bool,
    correlation_id: i32,
}

/// A request that cannot be served. The connection is closed without a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The version is unsupported. Kafka also closes the connection, except for ApiVersions.
    #[error("{} request has unsupported version {version}", api.name())]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// The version.
        version: i16,
    },
    /// The codec knows the API, but this node does not serve it.
    #[error("{} requests are not served by this node", api.name())]
    NotServed {
        /// The API.
        api: ApiKey,
    },
    /// The header or body is malformed, or the API key is unknown.
    #[error("malformed request: {0}")]
    Malformed(#[from] DecodeError),
    /// The immediate response could not be encoded.
    #[error(transparent)]
    Answer(#[from] AnswerError),
}

/// An error encoding a response. It indicates a bug in the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// The response cannot be represented at this version, or exceeds a size limit.
    #[error("cannot encode the response: {0}")]
    Encode(#[from] EncodeError),
    /// The response belongs to a different API than the request.
    #[error("the response does not match the {} request", .0.name())]
    OtherApi(ApiKey),
}

/// The client id that marks a request whose safety checks the user overrode. Kafka's requests have
/// no field for this, and the client id appears in Kafka's request log.
pub const FORCED_CLIENT_ID: &str = "quorate-quorum-forced";

/// Whether a request frame, without its size prefix, has the client id [`FORCED_CLIENT_ID`].
pub fn is_forced(mut bytes: Bytes) -> bool {
    wire::RequestHeader::read(&mut bytes)
        .is_ok_and(|header| header.client_id.as_deref() == Some(FORCED_CLIENT_ID))
}

/// Decodes a request frame without its size prefix.
///
/// # Errors
/// See [`RequestError`].
pub fn decode_request(bytes: Bytes, context: &ServerContext) -> Result<Decoded, RequestError> {
    decode_request_with_service(bytes, context, &[], &Features::default())
}

/// Like [`decode_request`], but an ApiVersions response also lists a service's APIs and features.
///
/// # Errors
/// See [`RequestError`].
pub fn decode_request_with_service(
    mut bytes: Bytes,
    context: &ServerContext,
    apis: &[ApiSpec],
    features: &Features,
) -> Result<Decoded, RequestError> {
    let header = wire::RequestHeader::read(&mut bytes)?;
    let version = header.request_api_version;
    // Always there: `read` refuses other keys.
    let Some(api) = ApiKey::from_code(header.request_api_key) else {
        return Err(RequestError::UnsupportedVersion { api: ApiKey::ApiVersions, version });
    };
    let correlation_id = header.correlation_id;
    let format = AnswerFormat { api, version, header_only: false, correlation_id };
    if !api.versions().contains(&version) {
        if api != ApiKey::ApiVersions {
            return Err(RequestError::UnsupportedVersion { api, version });
        }
        // The body of an unknown version cannot be read; version 0 of the answer can, by anybody.
        let format = AnswerFormat { version: 0, ..format };
        return format.answer(&api_versions::unsupported());
    }
    let cluster_id = context.cluster_id.as_str();
    let request = match api {
        ApiKey::Vote => {
            let request = wire::VoteRequest::decode_exact(version, bytes)?;
            match vote::request_in(request, cluster_id) {
                Ok(request) => Request::Vote(request),
                Err(error) => return format.answer(&vote::refusal(error)),
            }
        }
        ApiKey::BeginQuorumEpoch => {
            let request = wire::BeginQuorumEpochRequest::decode_exact(version, bytes)?;
            match begin_quorum_epoch::request_in(request, cluster_id) {
                Ok(request) => Request::BeginQuorumEpoch(request),
                Err(error) => return format.answer(&begin_quorum_epoch::refusal(error)),
            }
        }
        ApiKey::EndQuorumEpoch => {
            let request = wire::EndQuorumEpochRequest::decode_exact(version, bytes)?;
            match end_quorum_epoch::request_in(request, cluster_id) {
                Ok(request) => Request::EndQuorumEpoch(request),
                Err(error) => return format.answer(&end_quorum_epoch::refusal(error)),
            }
        }
        ApiKey::Fetch => {
            let request = wire::FetchRequest::decode_exact(version, bytes)?;
            match fetch::request_in(request, version, cluster_id) {
                Ok(request) => Request::Fetch(request),
                Err(error) => return format.answer(&fetch::refusal(error)),
            }
        }
        ApiKey::FetchSnapshot => {
            let request = wire::FetchSnapshotRequest::decode_exact(version, bytes)?;
            match fetch_snapshot::request_in(request, cluster_id) {
                Ok(request) => Request::FetchSnapshot(request),
                Err(refusal) => return format.answer(&refusal),
            }
        }
        ApiKey::AddRaftVoter => {
            let request = wire::AddRaftVoterRequest::decode_exact(version, bytes)?;
            match add_voter::request_in(request, cluster_id) {
                Ok(request) => Request::AddVoter(request),
                Err(error) => return format.answer(&add_voter::response_out(&error)),
            }
        }
        ApiKey::RemoveRaftVoter => {
            let request = wire::RemoveRaftVoterRequest::decode_exact(version, bytes)?;
            match remove_voter::request_in(&request, cluster_id) {
                Ok(voter) => Request::RemoveVoter(voter),
                Err(error) => return format.answer(&remove_voter::response_out(&error)),
            }
        }
        ApiKey::UpdateRaftVoter => {
            let request = wire::UpdateRaftVoterRequest::decode_exact(version, bytes)?;
            match update_voter::request_in(request, cluster_id) {
                Ok(request) => Request::UpdateVoter(request),
                Err(error) => return format.answer(&update_voter::refusal(error)),
            }
        }
        ApiKey::UpdateFeatures => {
            let request = wire::UpdateFeaturesRequest::decode_exact(version, bytes)?;
            match update_features::request_in(&request, version) {
                Ok(request) => Request::UpdateKRaftVersion(request),
                Err(refusal) => return format.answer(&refusal),
            }
        }
        ApiKey::AlterQuorum => {
            let request = wire::AlterQuorumRequest::decode_exact(version, bytes)?;
            match alter_quorum::request_in(request, cluster_id) {
                Ok(target) => Request::AlterQuorum(target),
                Err(error) => return format.answer(&alter_quorum::refusal(error)),
            }
        }
        ApiKey::DescribeQuorum => {
            let request = wire::DescribeQuorumRequest::decode_exact(version, bytes)?;
            match describe_quorum::request_in(request) {
                Ok(()) => Request::DescribeQuorum,
                Err(refusal) => return format.answer(&refusal),
            }
        }
        ApiKey::DescribeReplica => {
            wire::DescribeReplicaRequest::decode_exact(version, bytes)?;
            Request::DescribeReplica
        }
        ApiKey::CreateSnapshot => {
            let request = wire::CreateSnapshotRequest::decode_exact(version, bytes)?;
            return Ok(Decoded::Snapshot(create_snapshot::wish_in(&request), format));
        }
        ApiKey::ApiVersions => {
            let request = wire::ApiVersionsRequest::decode_exact(version, bytes)?;
            let response =
                api_versions::answer(&request, version, context.kraft_version, apis, features);
            return format.answer(&response);
        }
        _ => return Err(RequestError::NotServed { api }),
    };
    let header_only = matches!(&request, Request::Fetch(fetch) if fetch.header_only);
    Ok(Decoded::Request(request, AnswerFormat { header_only, ..format }))
}

/// Encodes the frame that rejects a request for the Raft layer with a top-level error.
///
/// # Errors
/// The Raft layer does not serve the API at this version.
pub fn encode_rejection(
    format: ResponseFormat,
    error: ErrorCode,
) -> Result<Vec<Bytes>, RequestError> {
    let ResponseFormat { api, version, correlation_id } = format;
    match refuse(AnswerFormat { api, version, header_only: false, correlation_id }, error) {
        Ok(frame) => Ok(frame),
        Err(AnswerError::OtherApi(_)) => Err(RequestError::NotServed { api }),
        Err(AnswerError::Encode(_)) => Err(RequestError::UnsupportedVersion { api, version }),
    }
}

impl AnswerFormat {
    fn answer<M: Message>(self, body: &M) -> Result<Decoded, RequestError> {
        Ok(Decoded::Answer(self.frame(body)?))
    }

    fn frame<M: Message>(self, body: &M) -> Result<Vec<Bytes>, AnswerError> {
        Ok(frame(self.api, self.version, self.correlation_id, body)?)
    }
}

/// Encodes a response frame, including its size prefix, as buffers for a vectored write.
///
/// `records` holds the complete batches of a Fetch response or the chunk of a FetchSnapshot
/// response, and is not copied. `now_ms` is the current Unix time, used to convert ages to
/// DescribeQuorum timestamps.
///
/// # Errors
/// See [`AnswerError`].
pub fn encode_response(
    format: AnswerFormat,
    response: &Response<LogRange>,
    records: Vec<Bytes>,
    context: &ServerContext,
    now_ms: i64,
) -> Result<Vec<Bytes>, AnswerError> {
    let version = format.version;
    match (format.api, response) {
        (ApiKey::Vote, Response::Vote(response)) => format.frame(&vote::response_out(response)),
        (ApiKey::BeginQuorumEpoch, Response::BeginQuorumEpoch(response)) => {
            format.frame(&begin_quorum_epoch::response_out(response))
        }
        (ApiKey::EndQuorumEpoch, Response::EndQuorumEpoch(response)) => {
            format.frame(&end_quorum_epoch::response_out(response))
        }
        (ApiKey::Fetch, Response::Fetch(response)) => {
            format.frame(&fetch::response_out(response, records, version, format.header_only))
        }
        (ApiKey::FetchSnapshot, Response::FetchSnapshot(response)) => {
            format.frame(&fetch_snapshot::response_out(response, records))
        }
        (ApiKey::AddRaftVoter, Response::AddVoter(outcome)) => {
            format.frame(&add_voter::response_out(outcome))
        }
        (ApiKey::RemoveRaftVoter, Response::RemoveVoter(outcome)) => {
            format.frame(&remove_voter::response_out(outcome))
        }
        (ApiKey::UpdateRaftVoter, Response::UpdateVoter(response)) => {
            format.frame(&update_voter::response_out(response))
        }
        (ApiKey::UpdateFeatures, Response::UpdateKRaftVersion(outcome)) => {
            format.frame(&update_features::response_out(outcome, version))
        }
        (ApiKey::AlterQuorum, Response::AlterQuorum(outcome)) => {
            format.frame(&alter_quorum::response_out(outcome))
        }
        (ApiKey::DescribeQuorum, Response::DescribeQuorum(description)) => {
            format.frame(&describe_quorum::response_out(description, version, now_ms))
        }
        (ApiKey::DescribeReplica, Response::DescribeReplica(description)) => {
            format.frame(&describe_replica(description, records.into_iter().next(), context))
        }
        (_, Response::TopLevel(error)) => refuse(format, *error),
        (api, _) => Err(AnswerError::OtherApi(api)),
    }
}

/// Builds a DescribeReplica response, with its [encoded diagnostics](crate::diagnostics::encode).
pub fn describe_replica(
    description: &quorate_core::message::ReplicaDescription,
    diagnostics: Option<Bytes>,
    context: &ServerContext,
) -> wire::DescribeReplicaResponse {
    let mut response = describe_replica::response_out(description, context);
    if let Some(diagnostics) = diagnostics {
        response.unknown.push(wire::ReplicaDiagnostics::TAG, diagnostics);
    }
    response
}

/// Encodes a CreateSnapshot response frame as buffers for a vectored write.
///
/// # Errors
/// See [`AnswerError`].
pub fn encode_snapshot_answer(
    format: AnswerFormat,
    answer: &SnapshotAnswer,
) -> Result<Vec<Bytes>, AnswerError> {
    match format.api {
        ApiKey::CreateSnapshot => format.frame(&create_snapshot::answer_out(answer)),
        api => Err(AnswerError::OtherApi(api)),
    }
}

/// An error at the top level and nothing else.
fn refuse(format: AnswerFormat, error: ErrorCode) -> Result<Vec<Bytes>, AnswerError> {
    match format.api {
        ApiKey::Vote => format.frame(&vote::refusal(error)),
        ApiKey::BeginQuorumEpoch => format.frame(&begin_quorum_epoch::refusal(error)),
        ApiKey::EndQuorumEpoch => format.frame(&end_quorum_epoch::refusal(error)),
        ApiKey::Fetch => format.frame(&fetch::refusal(error)),
        ApiKey::FetchSnapshot => format.frame(&fetch_snapshot::refusal(error)),
        ApiKey::AddRaftVoter => format.frame(&add_voter::refusal(error)),
        ApiKey::RemoveRaftVoter => format.frame(&remove_voter::refusal(error)),
        ApiKey::UpdateRaftVoter => format.frame(&update_voter::refusal(error)),
        ApiKey::UpdateFeatures => format.frame(&update_features::refusal(error, format.version)),
        ApiKey::AlterQuorum => format.frame(&alter_quorum::refusal(error)),
        ApiKey::DescribeQuorum => format.frame(&describe_quorum::refusal(error)),
        ApiKey::DescribeReplica => format.frame(&wire::DescribeReplicaResponse {
            error_code: error.0,
            error_message: Some(error_message(error).to_owned()),
            ..Default::default()
        }),
        ApiKey::CreateSnapshot => format.frame(&wire::CreateSnapshotResponse {
            outcome: create_snapshot::SnapshotOutcome::FAILED.to_owned(),
            error_code: error.0,
            error_message: Some(error_message(error).to_owned()),
            ..Default::default()
        }),
        _ => Err(AnswerError::OtherApi(format.api)),
    }
}

/// What an error means here, for people.
pub(crate) fn error_message(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::NONE => "",
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "Cluster authorization failed.",
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => "This server does not host this topic-partition.",
        ErrorCode::NOT_LEADER_OR_FOLLOWER => "this node does not lead the metadata quorum",
        ErrorCode::BROKER_NOT_AVAILABLE => "this node is shutting down",
        ErrorCode::INCONSISTENT_CLUSTER_ID => "this node belongs to another cluster",
        _ => "the request failed",
    }
}
