//! EndQuorumEpoch (KIP-595; v1 KIP-853).

use quorate_core::ids::{Epoch, NodeId, ReplicaKey};
use quorate_core::message::{EndQuorumEpochRequest, ErrorCode, QuorumEpochResponse, Unreachable};
use quorate_wire::message as wire;

use crate::begin_quorum_epoch::responses;
use crate::common::{
    PARTITION, check_cluster, check_top_level, current_in, directory_out, endpoints_in,
    endpoints_out, key_in, leader_out, nodes_out, only_partition, topics,
};

pub(crate) fn request_in(
    request: wire::EndQuorumEpochRequest,
    cluster_id: &str,
) -> Result<EndQuorumEpochRequest, ErrorCode> {
    check_cluster(request.cluster_id.as_deref(), cluster_id)?;
    let partition = only_partition!(request.topics).ok_or(ErrorCode::INVALID_REQUEST)?;
    let candidates = partition.preferred_candidates.into_iter();
    let mut preferred_candidates: Vec<ReplicaKey> =
        candidates.map(|c| key_in(c.candidate_id, c.candidate_directory_id)).collect();
    if preferred_candidates.is_empty() {
        let successors = partition.preferred_successors.into_iter();
        preferred_candidates = successors.map(|id| ReplicaKey::new(NodeId(id), None)).collect();
    }
    Ok(EndQuorumEpochRequest {
        leader: NodeId(partition.leader_id),
        epoch: Epoch(partition.leader_epoch),
        preferred_candidates,
        endpoints: endpoints_in(request.leader_endpoints),
    })
}

/// Candidates stand in two fields, of which each version has one.
pub(crate) fn request_out(
    request: &EndQuorumEpochRequest,
    cluster_id: &str,
) -> wire::EndQuorumEpochRequest {
    let candidates = &request.preferred_candidates;
    let partition = wire::EndQuorumEpochRequestPartition {
        partition_index: PARTITION,
        leader_id: request.leader.0,
        leader_epoch: request.epoch.0,
        preferred_successors: candidates.iter().map(|key| key.id.0).collect(),
        preferred_candidates: candidates
            .iter()
            .map(|key| wire::ReplicaInfo {
                candidate_id: key.id.0,
                candidate_directory_id: directory_out(key),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    wire::EndQuorumEpochRequest {
        cluster_id: Some(cluster_id.to_owned()),
        topics: topics!(EndQuorumEpochRequestTopic, partition),
        leader_endpoints: endpoints_out(&request.endpoints),
        ..Default::default()
    }
}

responses!(EndQuorumEpochResponse, EndQuorumEpochResponseTopic, EndQuorumEpochResponsePartition);
