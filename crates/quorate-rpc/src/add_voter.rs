//! AddRaftVoter (KIP-853; v1 KIP-1186).

use quorate_core::message::{AddVoterRequest, Changed};
use quorate_wire::message as wire;

use crate::common::{
    change_responses, changed, check_cluster_of_change, directory_out, endpoints_in, endpoints_out,
    key_in,
};

pub(crate) fn request_in(
    request: wire::AddRaftVoterRequest,
    cluster_id: &str,
) -> Result<AddVoterRequest, Changed> {
    check_cluster_of_change(request.cluster_id.as_deref(), cluster_id)?;
    Ok(AddVoterRequest {
        voter: key_in(request.voter_id, request.voter_directory_id),
        endpoints: endpoints_in(request.listeners),
        ack_when_committed: request.ack_when_committed,
    })
}

/// The time that it may take is the leader's affair, which ignores ours.
pub(crate) fn request_out(
    request: &AddVoterRequest,
    cluster_id: &str,
    timeout_ms: i32,
) -> wire::AddRaftVoterRequest {
    wire::AddRaftVoterRequest {
        cluster_id: Some(cluster_id.to_owned()),
        timeout_ms,
        voter_id: request.voter.id.0,
        voter_directory_id: directory_out(&request.voter),
        listeners: endpoints_out(&request.endpoints),
        ack_when_committed: request.ack_when_committed,
        ..Default::default()
    }
}

change_responses!(AddRaftVoterResponse);

pub(crate) fn response_in(response: wire::AddRaftVoterResponse) -> Changed {
    changed(response.error_code, response.error_message)
}
