//! AlterQuorum, which sets a target voter set. Sketched in KIP-595, and private to Quorate.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::ids::{Epoch, NodeId};
use quorate_core::message::{Changed, ErrorCode};
use quorate_core::reassignment::Target;
use quorate_wire::{UnknownTags, message as wire};

use crate::common::{change_responses, changed, check_cluster};

/// The tagged field of a VotersRecord that holds the target: the leader's epoch and then the voter
/// ids, each an int32. Kafka skips the field, and omits it from the records that it writes.
const TARGET_TAG: u32 = 31000;

/// The empty tagged field of `DescribedChanges` that marks a leader which replicates its target.
/// Only the commands of release 0.1.5 and earlier read it.
const REPLICATES_TARGET_TAG: u32 = 31000;

/// Reads the target of a VotersRecord. A malformed field counts as none, because a Java replica
/// accepts the record.
pub(crate) fn target_in(tags: &UnknownTags) -> Option<Target> {
    let ([epoch, ids @ ..], []) = tags.get(TARGET_TAG)?.as_chunks::<4>() else { return None };
    let voters = ids.iter().map(|id| NodeId(i32::from_be_bytes(*id))).collect();
    Target::new(Epoch(i32::from_be_bytes(*epoch)), voters)
}

pub(crate) fn target_out(target: Option<&Target>) -> UnknownTags {
    let mut tags = UnknownTags::default();
    if let Some(target) = target {
        let numbers = [target.epoch().0].into_iter().chain(target.voters().iter().map(|id| id.0));
        tags.push(TARGET_TAG, numbers.flat_map(i32::to_be_bytes).collect());
    }
    tags
}

pub(crate) fn changes_tags() -> UnknownTags {
    let mut tags = UnknownTags::default();
    tags.push(REPLICATES_TARGET_TAG, Bytes::new());
    tags
}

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

change_responses!(AlterQuorumResponse);

/// Converts a response into the leader's acceptance or rejection of the target.
pub fn response_in(response: wire::AlterQuorumResponse) -> Changed {
    changed(response.error_code, response.error_message)
}
