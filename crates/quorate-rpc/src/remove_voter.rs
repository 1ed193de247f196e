//! RemoveRaftVoter (KIP-853).

use quorate_core::ids::ReplicaKey;
use quorate_core::message::Changed;
use quorate_wire::message as wire;

use crate::common::{change_responses, changed, check_cluster_of_change, directory_out, key_in};

pub(crate) fn request_in(
    request: &wire::RemoveRaftVoterRequest,
    cluster_id: &str,
) -> Result<ReplicaKey, Changed> {
    check_cluster_of_change(request.cluster_id.as_deref(), cluster_id)?;
    Ok(key_in(request.voter_id, request.voter_directory_id))
}

pub(crate) fn request_out(voter: &ReplicaKey, cluster_id: &str) -> wire::RemoveRaftVoterRequest {
    wire::RemoveRaftVoterRequest {
        cluster_id: Some(cluster_id.to_owned()),
        voter_id: voter.id.0,
        voter_directory_id: directory_out(voter),
        ..Default::default()
    }
}

change_responses!(RemoveRaftVoterResponse);

pub(crate) fn response_in(response: wire::RemoveRaftVoterResponse) -> Changed {
    changed(response.error_code, response.error_message)
}
