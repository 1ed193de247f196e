//! Requests that the controller passes to the local Raft layer.

use bytes::Bytes;
use quorate_driver::service::{CallError, Context, ServiceRequest};
use quorate_rpc::audit::name;
use quorate_wire::Message;
use quorate_wire::message::{
    AddRaftVoterRequest, ApiKey, DescribeQuorumRequest, RemoveRaftVoterRequest, Request,
    ResponseHeader, response_header_version,
};

use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::error::{ApiError, code};
use crate::turn::request::{Api, Reply, Responder};

/// Passes a request to the Raft layer. [`on_response`] relays the result.
pub(crate) fn call<R: Api>(turn: &mut Turn<'_, '_>, responder: Responder<R>) {
    log_change(turn, &responder.reply.request);
    let call = turn.cx.call_raft(responder.reply.request.clone());
    turn.requests.raft_calls.insert(call, responder.reply);
}

fn log_change(turn: &Turn<'_, '_>, request: &ServiceRequest) {
    if request.api() == ApiKey::AddRaftVoter
        && let Ok(it) = request.decode::<AddRaftVoterRequest>()
    {
        let voter = format!("{}/{}", it.voter_id, it.voter_directory_id);
        let endpoints =
            it.listeners.iter().map(|it| format!("{}: {}:{}", it.name, it.host, it.port));
        let endpoints = format!("{{{}}}", endpoints.collect::<Vec<_>>().join(", "));
        audit!(turn, %voter, endpoints = &*name(&endpoints), "request to add a voter");
    } else if request.api() == ApiKey::RemoveRaftVoter
        && let Ok(it) = request.decode::<RemoveRaftVoterRequest>()
    {
        let voter = format!("{}/{}", it.voter_id, it.voter_directory_id);
        audit!(turn, %voter, "request to remove a voter");
    }
}

pub(crate) fn on_response(cx: &mut Context<'_>, reply: &Reply, result: Result<Bytes, CallError>) {
    match result {
        // Differs from Kafka, which relays the error. A client that talks to a broker cannot look
        // for the leader, so the broker must retry.
        Ok(response) if reply.envelope.is_some() && is_not_leader(reply, &response) => {
            reply.fail(cx, &ApiError::not_controller(None));
        }
        Ok(response) => reply.send_encoded(cx, response),
        Err(CallError::Invalid(reason)) => {
            reply.fail(cx, &ApiError::new(code::INVALID_REQUEST, reason));
        }
        Err(_) => reply.fail(cx, &ApiError::not_controller(None)),
    }
}

/// Decodes a response header and body.
pub(crate) fn decode_response<R: Request>(version: i16, frame: &Bytes) -> Option<R::Response> {
    let mut frame = frame.clone();
    ResponseHeader::decode(response_header_version(R::API, version), &mut frame).ok()?;
    R::Response::decode(version, &mut frame).ok()
}

/// Whether the response says that this node does not lead, or is shutting down.
fn is_not_leader(reply: &Reply, response: &Bytes) -> bool {
    let code = error_code(reply.request.api(), reply.request.version(), response);
    matches!(code, Some(code::NOT_LEADER_OR_FOLLOWER | code::BROKER_NOT_AVAILABLE))
}

fn error_code(api: ApiKey, version: i16, frame: &Bytes) -> Option<i16> {
    Some(match api {
        ApiKey::AddRaftVoter => decode_response::<AddRaftVoterRequest>(version, frame)?.error_code,
        ApiKey::RemoveRaftVoter => {
            decode_response::<RemoveRaftVoterRequest>(version, frame)?.error_code
        }
        ApiKey::DescribeQuorum => {
            let response = decode_response::<DescribeQuorumRequest>(version, frame)?;
            match response.error_code {
                code::NONE => response.topics.first()?.partitions.first()?.error_code,
                code => code,
            }
        }
        _ => return None,
    })
}
