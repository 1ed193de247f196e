//! AlterQuorum, which sets a target voter set. Sketched in KIP-595, and private to Quorate.

use std::collections::BTreeSet;

use quorate_core::ids::NodeId;
use quorate_core::message::{Changed, ErrorCode};
use quorate_wire::message as wire;

use crate::common::{changed, check_cluster};
use crate::server::error_message;

pub(crate) fn request_in(
    request: wire::AlterQuorumRequest,
    cluster_id: &str,
) -> Result<Option<BTreeSet<NodeId>>, ErrorCode> {
    check_cluster(request.cluster_id.as_deref(), cluster_id)?;
    Ok(request.target_voters.map(|ids| ids.into_iter().map(NodeId).collect()))
}

/// Builds a request that sets the target voters, or cancels the target if it is `None`.
pub fn request_out(target: Option<&BTreeSet<NodeId>>) -> wire::AlterQuorumRequest {
    wire::AlterQuorumRequest {
        target_voters: target.map(|target| target.iter().map(|id| id.0).collect()),
        ..Default::default()
    }
}

pub(crate) fn refusal(error: ErrorCode) -> wire::AlterQuorumResponse {
    response_out(&Changed::refused(error, error_message(error)))
}

pub(crate) fn response_out(outcome: &Changed) -> wire::AlterQuorumResponse {
    wire::AlterQuorumResponse {
        error_code: outcome.error.0,
        error_message: outcome.message.clone(),
        ..Default::default()
    }
}

/// Converts a response into the leader's acceptance or rejection of the target.
pub fn response_in(response: wire::AlterQuorumResponse) -> Changed {
    changed(response.error_code, response.error_message)
}
