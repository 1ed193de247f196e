//! The private APIs that a node or its service serves beside the replica.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::message::ErrorCode;
use quorate_core::read::Requester;
use quorate_core::transfer::{TransferError, Transferred};
use quorate_core::{Epoch, NodeId, Offset};
use quorate_wire::message::{
    ApiKey, ChecksumLogRequest, ChecksumLogResponse, DescribeApplyRequest, DescribeApplyResponse,
    DescribeBrokersRequest, DescribeBrokersResponse, DescribedLink, ProbePeersRequest,
    ProbePeersResponse, ReadIndexRequest, ReadIndexResponse, RequestHeader, ResponseHeader,
    TransferLeaderRequest, TransferLeaderResponse,
};
use quorate_wire::{DecodeError, EncodeError, Message};

use crate::api_versions::Versions;
use crate::common::{check_cluster, directory_out, key_in};

pub(crate) const VERSION: i16 = 0;
pub(crate) const REQUEST_HEADER_VERSION: i16 = 2;
pub(crate) const RESPONSE_HEADER_VERSION: i16 = 1;

/// The APIs of [`ExtensionRequest`], in key order. Each has the one flexible version 0.
pub const EXTENSIONS: [ApiKey; 6] = [
    ApiKey::ReadIndex,
    ApiKey::TransferLeader,
    ApiKey::ChecksumLog,
    ApiKey::ProbePeers,
    ApiKey::DescribeBrokers,
    ApiKey::DescribeApply,
];

/// The longest time that a leader gives the target of a transfer to catch up.
pub const MAX_TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);

/// The longest time that a leader waits for the election after a transfer, before it responds.
pub const ELECTION_WAIT: Duration = Duration::from_secs(10);

/// A request of an extension API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtensionRequest {
    /// Requests a confirmed read index.
    ReadIndex,
    /// Requests a leadership transfer.
    TransferLeader {
        /// The target.
        to: NodeId,
        /// The time that the target has to catch up.
        timeout: Duration,
    },
    /// Requests the checksum of the committed records in a half-open range.
    ChecksumLog {
        /// The first offset.
        start: Offset,
        /// The offset after the last one.
        end: Offset,
    },
    /// Makes the node try to connect to each other voter.
    ProbePeers,
    /// Requests the active controller's view of the brokers.
    DescribeBrokers {
        /// The only broker to describe.
        only: Option<NodeId>,
    },
    /// Requests the progress of the node's state machine.
    DescribeApply,
    /// DescribeApply as a leader's routine check of its voter pool.
    CheckFitness,
    /// ReadIndex from a voter that counts towards the majority.
    VoterReadIndex(Requester),
}

/// The response to an [`ExtensionRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "the large responses are rare, and not stored")]
pub enum ExtensionResponse {
    /// The leader's epoch and the read index.
    ReadIndex(Result<(Epoch, Offset), ErrorCode>),
    /// The result of the transfer.
    TransferLeader(Result<Transferred, TransferError>),
    /// The checksum of a prefix of the range.
    ChecksumLog(Result<ChecksumLogResponse, ErrorCode>),
    /// The result for each other voter.
    ProbePeers(Result<Vec<DescribedLink>, ErrorCode>),
    /// The brokers.
    DescribeBrokers(Result<DescribeBrokersResponse, ErrorCode>),
    /// The progress of the state machine.
    DescribeApply(Result<DescribeApplyResponse, ErrorCode>),
}

/// The API of a request frame without its size prefix, if it is a supported extension API.
pub fn api_of(frame: &[u8]) -> Option<ApiKey> {
    let &[k1, k2, v1, v2] = frame.first_chunk()?;
    let key = i16::from_be_bytes([k1, k2]);
    let api = EXTENSIONS.into_iter().find(|api| api.code() == key)?;
    (i16::from_be_bytes([v1, v2]) == VERSION).then_some(api)
}

/// Whether a node serves this API only if its service lists it.
pub(crate) fn belongs_to_service(api: ApiKey) -> bool {
    api == ApiKey::DescribeBrokers
}

/// Whether a peer serves this API.
pub fn is_supported(peer: &Versions, api: ApiKey) -> bool {
    peer.common(api.code(), &(VERSION..=VERSION)).is_some()
}

impl ExtensionRequest {
    /// The API that carries this request.
    pub fn api(&self) -> ApiKey {
        match self {
            ExtensionRequest::ReadIndex | ExtensionRequest::VoterReadIndex(_) => ApiKey::ReadIndex,
            ExtensionRequest::TransferLeader { .. } => ApiKey::TransferLeader,
            ExtensionRequest::ChecksumLog { .. } => ApiKey::ChecksumLog,
            ExtensionRequest::ProbePeers => ApiKey::ProbePeers,
            ExtensionRequest::DescribeBrokers { .. } => ApiKey::DescribeBrokers,
            ExtensionRequest::DescribeApply | ExtensionRequest::CheckFitness => {
                ApiKey::DescribeApply
            }
        }
    }

    /// Encodes a request frame, including its size prefix.
    ///
    /// # Errors
    /// The client id or the cluster id is too long.
    pub fn encode(
        &self,
        correlation_id: i32,
        client_id: &str,
        cluster_id: Option<&str>,
    ) -> Result<Vec<Bytes>, EncodeError> {
        let header = RequestHeader {
            request_api_key: self.api().code(),
            request_api_version: VERSION,
            correlation_id,
            client_id: Some(client_id.to_owned()),
            ..RequestHeader::default()
        };
        let cluster_id = cluster_id.map(str::to_owned);
        match *self {
            ExtensionRequest::ReadIndex | ExtensionRequest::VoterReadIndex(_) => {
                let mut body = ReadIndexRequest::default();
                if let ExtensionRequest::VoterReadIndex(sender) = self {
                    body.voter_id = sender.key.id.0;
                    body.voter_directory_id = directory_out(&sender.key);
                    (body.leader_id, body.leader_epoch) = (sender.leader.0, sender.epoch.0);
                    body.log_end_offset = sender.log_end.0;
                }
                body.cluster_id = cluster_id;
                frame(REQUEST_HEADER_VERSION, &header, &body)
            }
            ExtensionRequest::TransferLeader { to, timeout } => {
                let mut body = TransferLeaderRequest::default();
                (body.cluster_id, body.target_id) = (cluster_id, to.0);
                body.timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
                frame(REQUEST_HEADER_VERSION, &header, &body)
            }
            ExtensionRequest::ChecksumLog { start, end } => {
                let mut body = ChecksumLogRequest::default();
                (body.cluster_id, body.start_offset, body.end_offset) =
                    (cluster_id, start.0, end.0);
                frame(REQUEST_HEADER_VERSION, &header, &body)
            }
            ExtensionRequest::ProbePeers => {
                let body = ProbePeersRequest { cluster_id, ..Default::default() };
                frame(REQUEST_HEADER_VERSION, &header, &body)
            }
            ExtensionRequest::DescribeBrokers { only } => {
                let body = DescribeBrokersRequest {
                    broker_id: only.map_or(-1, |id| id.0),
                    ..Default::default()
                };
                frame(REQUEST_HEADER_VERSION, &header, &body)
            }
            ExtensionRequest::DescribeApply | ExtensionRequest::CheckFitness => {
                let body = DescribeApplyRequest {
                    is_fitness_check: matches!(self, ExtensionRequest::CheckFitness),
                    cluster_id,
                    ..Default::default()
                };
                frame(REQUEST_HEADER_VERSION, &header, &body)
            }
        }
    }

    /// Decodes a request frame of `api`, without its size prefix. Returns the correlation id, and
    /// the request or the error with which to [reject](ExtensionResponse::rejection) it.
    ///
    /// # Errors
    /// The frame is malformed.
    pub fn decode(
        api: ApiKey,
        mut frame: Bytes,
        cluster_id: &str,
    ) -> Result<(i32, Result<ExtensionRequest, ErrorCode>), DecodeError> {
        let header = RequestHeader::decode(REQUEST_HEADER_VERSION, &mut frame)?;
        let (theirs, request) = match api {
            ApiKey::ReadIndex => {
                let body = ReadIndexRequest::decode_exact(VERSION, frame)?;
                let key = key_in(body.voter_id, body.voter_directory_id);
                let request = match key.id.is_replica() && key.directory.is_some() {
                    true => ExtensionRequest::VoterReadIndex(Requester {
                        key,
                        epoch: Epoch(body.leader_epoch),
                        leader: NodeId(body.leader_id),
                        log_end: Offset(body.log_end_offset),
                    }),
                    false => ExtensionRequest::ReadIndex,
                };
                (body.cluster_id, Ok(request))
            }
            ApiKey::TransferLeader => {
                let body = TransferLeaderRequest::decode_exact(VERSION, frame)?;
                let request = u64::try_from(body.timeout_ms).map(|ms| {
                    let timeout = Duration::from_millis(ms).min(MAX_TRANSFER_TIMEOUT);
                    ExtensionRequest::TransferLeader { to: NodeId(body.target_id), timeout }
                });
                (body.cluster_id, request.map_err(|_| ErrorCode::INVALID_REQUEST))
            }
            ApiKey::ChecksumLog => {
                let body = ChecksumLogRequest::decode_exact(VERSION, frame)?;
                let (start, end) = (Offset(body.start_offset), Offset(body.end_offset));
                let request = (Offset::ZERO <= start && start <= end)
                    .then_some(ExtensionRequest::ChecksumLog { start, end });
                (body.cluster_id, request.ok_or(ErrorCode::INVALID_REQUEST))
            }
            ApiKey::ProbePeers => {
                let body = ProbePeersRequest::decode_exact(VERSION, frame)?;
                (body.cluster_id, Ok(ExtensionRequest::ProbePeers))
            }
            ApiKey::DescribeApply => {
                let body = DescribeApplyRequest::decode_exact(VERSION, frame)?;
                match body.is_fitness_check {
                    true => (body.cluster_id, Ok(ExtensionRequest::CheckFitness)),
                    false => (body.cluster_id, Ok(ExtensionRequest::DescribeApply)),
                }
            }
            _ => (None, Err(ErrorCode::UNSUPPORTED_VERSION)),
        };
        Ok((header.correlation_id, check_cluster(theirs.as_deref(), cluster_id).and(request)))
    }

    /// Decodes the response to this request, given without its size prefix.
    ///
    /// # Errors
    /// The frame is malformed.
    pub fn decode_response(&self, mut frame: Bytes) -> Result<ExtensionResponse, DecodeError> {
        ResponseHeader::decode(RESPONSE_HEADER_VERSION, &mut frame)?;
        Ok(match self {
            ExtensionRequest::ReadIndex | ExtensionRequest::VoterReadIndex(_) => {
                let body = ReadIndexResponse::decode_exact(VERSION, frame)?;
                ExtensionResponse::ReadIndex(match ErrorCode(body.error_code) {
                    ErrorCode::NONE if body.read_index <= 0 => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
                    ErrorCode::NONE => Ok((Epoch(body.leader_epoch), Offset(body.read_index))),
                    error => Err(error),
                })
            }
            ExtensionRequest::TransferLeader { .. } => {
                let body = TransferLeaderResponse::decode_exact(VERSION, frame)?;
                ExtensionResponse::TransferLeader(transfer_in(&body))
            }
            ExtensionRequest::ChecksumLog { .. } => {
                let body = ChecksumLogResponse::decode_exact(VERSION, frame)?;
                ExtensionResponse::ChecksumLog(unless_error(body.error_code, body))
            }
            ExtensionRequest::ProbePeers => {
                let body = ProbePeersResponse::decode_exact(VERSION, frame)?;
                ExtensionResponse::ProbePeers(unless_error(body.error_code, body.links))
            }
            ExtensionRequest::DescribeApply | ExtensionRequest::CheckFitness => {
                let body = DescribeApplyResponse::decode_exact(VERSION, frame)?;
                ExtensionResponse::DescribeApply(unless_error(body.error_code, body))
            }
            ExtensionRequest::DescribeBrokers { .. } => {
                let body = DescribeBrokersResponse::decode_exact(VERSION, frame)?;
                ExtensionResponse::DescribeBrokers(unless_error(body.error_code, body))
            }
        })
    }
}

impl ExtensionResponse {
    /// Creates a response that has only an error.
    pub fn rejection(api: ApiKey, error: ErrorCode) -> ExtensionResponse {
        match api {
            ApiKey::TransferLeader => {
                ExtensionResponse::TransferLeader(Err(TransferError::Rejected(error)))
            }
            ApiKey::ChecksumLog => ExtensionResponse::ChecksumLog(Err(error)),
            ApiKey::ProbePeers => ExtensionResponse::ProbePeers(Err(error)),
            ApiKey::DescribeBrokers => ExtensionResponse::DescribeBrokers(Err(error)),
            ApiKey::DescribeApply => ExtensionResponse::DescribeApply(Err(error)),
            _ => ExtensionResponse::ReadIndex(Err(error)),
        }
    }

    /// Encodes a response frame, including its size prefix.
    ///
    /// # Errors
    /// A string is too long.
    pub fn encode(&self, correlation_id: i32) -> Result<Vec<Bytes>, EncodeError> {
        let header = ResponseHeader { correlation_id, ..ResponseHeader::default() };
        match self {
            ExtensionResponse::ReadIndex(result) => {
                let mut body = ReadIndexResponse::default();
                match result {
                    Ok((epoch, index)) => (body.leader_epoch, body.read_index) = (epoch.0, index.0),
                    Err(error) => body.error_code = error.0,
                }
                frame(RESPONSE_HEADER_VERSION, &header, &body)
            }
            ExtensionResponse::TransferLeader(result) => {
                frame(RESPONSE_HEADER_VERSION, &header, &transfer_out(result))
            }
            ExtensionResponse::ChecksumLog(result) => {
                let mut body = result.clone().unwrap_or_default();
                body.error_code = result.as_ref().err().map_or(0, |error| error.0);
                frame(RESPONSE_HEADER_VERSION, &header, &body)
            }
            ExtensionResponse::ProbePeers(result) => {
                let mut body = ProbePeersResponse::default();
                match result {
                    Ok(links) => body.links.clone_from(links),
                    Err(error) => body.error_code = error.0,
                }
                frame(RESPONSE_HEADER_VERSION, &header, &body)
            }
            ExtensionResponse::DescribeApply(result) => {
                let mut body = result.clone().unwrap_or_default();
                body.error_code = result.as_ref().err().map_or(0, |error| error.0);
                frame(RESPONSE_HEADER_VERSION, &header, &body)
            }
            ExtensionResponse::DescribeBrokers(result) => {
                let mut body = result.clone().unwrap_or_default();
                body.error_code = result.as_ref().err().map_or(0, |error| error.0);
                frame(RESPONSE_HEADER_VERSION, &header, &body)
            }
        }
    }
}

fn unless_error<T>(code: i16, value: T) -> Result<T, ErrorCode> {
    if ErrorCode(code) == ErrorCode::NONE { Ok(value) } else { Err(ErrorCode(code)) }
}

fn transfer_out(result: &Result<Transferred, TransferError>) -> TransferLeaderResponse {
    let mut body = TransferLeaderResponse::default();
    let error = match *result {
        Ok(Transferred { leader, epoch, .. }) => {
            (body.leader_id, body.leader_epoch) = (leader.0, epoch.0);
            ErrorCode::NONE
        }
        Err(TransferError::OtherLeader { leader, epoch }) => {
            (body.leader_id, body.leader_epoch) = (leader.0, epoch.0);
            ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE
        }
        Err(TransferError::NotCaughtUp { lag }) => {
            body.lag = i64::try_from(lag).unwrap_or(i64::MAX);
            ErrorCode::REQUEST_TIMED_OUT
        }
        Err(TransferError::NoLeader) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        Err(TransferError::NotAVoter) => ErrorCode::VOTER_NOT_FOUND,
        Err(TransferError::Busy) => ErrorCode::REASSIGNMENT_IN_PROGRESS,
        Err(TransferError::NotResponding) => ErrorCode::REPLICA_NOT_AVAILABLE,
        Err(TransferError::Rejected(error)) => error,
        Err(_) => ErrorCode::LEADER_NOT_AVAILABLE,
    };
    body.error_code = error.0;
    body
}

fn transfer_in(body: &TransferLeaderResponse) -> Result<Transferred, TransferError> {
    let (leader, epoch) = (NodeId(body.leader_id), Epoch(body.leader_epoch));
    Err(match ErrorCode(body.error_code) {
        ErrorCode::NONE => return Ok(Transferred::new(leader, epoch)),
        ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE => TransferError::OtherLeader { leader, epoch },
        ErrorCode::REQUEST_TIMED_OUT => {
            TransferError::NotCaughtUp { lag: u64::try_from(body.lag).unwrap_or(0) }
        }
        ErrorCode::NOT_LEADER_OR_FOLLOWER => TransferError::NoLeader,
        ErrorCode::VOTER_NOT_FOUND => TransferError::NotAVoter,
        ErrorCode::REASSIGNMENT_IN_PROGRESS => TransferError::Busy,
        ErrorCode::REPLICA_NOT_AVAILABLE => TransferError::NotResponding,
        ErrorCode::LEADER_NOT_AVAILABLE => TransferError::Unknown,
        error => TransferError::Rejected(error),
    })
}

fn frame<H: Message, M: Message>(
    header_version: i16,
    header: &H,
    body: &M,
) -> Result<Vec<Bytes>, EncodeError> {
    let len = header.encoded_len(header_version)? + body.encoded_len(VERSION)?;
    let mut frame = BytesMut::with_capacity(quorate_wire::frame::SIZE_LEN + len);
    frame.put_i32(i32::try_from(len).expect("these messages are small"));
    header.encode(header_version, &mut frame)?;
    body.encode(VERSION, &mut frame)?;
    Ok(vec![frame.freeze()])
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSFER: ExtensionRequest =
        ExtensionRequest::TransferLeader { to: NodeId(2), timeout: Duration::from_secs(1) };

    fn unframed(frame: Result<Vec<Bytes>, EncodeError>) -> Bytes {
        Bytes::from(frame.unwrap().concat()).slice(4..)
    }

    #[test]
    fn requests_round_trip_and_are_checked() {
        let checksum =
            |start, end| ExtensionRequest::ChecksumLog { start: Offset(start), end: Offset(end) };
        for invalid in [checksum(-1, 4), checksum(5, 4)] {
            let frame = unframed(invalid.encode(7, "client", None));
            let decoded = ExtensionRequest::decode(invalid.api(), frame, "ours");
            assert_eq!(decoded, Ok((7, Err(ErrorCode::INVALID_REQUEST))));
        }
        for request in
            [ExtensionRequest::ReadIndex, TRANSFER, checksum(3, 9), ExtensionRequest::ProbePeers]
        {
            let frame = unframed(request.encode(7, "client", Some("ours")));
            let api = api_of(&frame).unwrap();
            let decode = |frame: Bytes, cluster| ExtensionRequest::decode(api, frame, cluster);
            assert_eq!(decode(frame.clone(), "ours"), Ok((7, Ok(request))));
            let foreign = Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
            assert_eq!(decode(frame.clone(), "other"), Ok((7, foreign)));
            assert!((0..frame.len()).all(|len| decode(frame.slice(..len), "ours").is_err()));
        }
        assert_eq!(api_of(&[0x79, 0x1b, 0, 1]), None, "ReadIndex has no version 1");
    }

    #[test]
    fn responses_round_trip() {
        let (leader, epoch) = (NodeId(3), Epoch(9));
        let errors = [
            TransferError::NoLeader,
            TransferError::NotAVoter,
            TransferError::Busy,
            TransferError::NotResponding,
            TransferError::NotCaughtUp { lag: 5 },
            TransferError::OtherLeader { leader, epoch },
            TransferError::Unknown,
            TransferError::Rejected(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
        ];
        for result in errors.map(Err).into_iter().chain([Ok(Transferred::new(leader, epoch))]) {
            let response = ExtensionResponse::TransferLeader(result);
            assert_eq!(TRANSFER.decode_response(unframed(response.encode(1))), Ok(response));
        }
        for result in [Ok((epoch, Offset(40))), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)] {
            let response = ExtensionResponse::ReadIndex(result);
            let frame = unframed(response.encode(1));
            assert_eq!(ExtensionRequest::ReadIndex.decode_response(frame), Ok(response));
        }
    }
}
