//! BeginQuorumEpoch (KIP-595; v1 KIP-853).

use quorate_core::ids::{Epoch, NodeId};
use quorate_core::message::{BeginQuorumEpochRequest, ErrorCode, QuorumEpochResponse, Unreachable};
use quorate_wire::message as wire;

use crate::common::{
    PARTITION, check_cluster, check_top_level, current_in, endpoints_in, endpoints_out, leader_out,
    nodes_out, only_partition, topics, voter_in, voter_out,
};

pub(crate) fn request_in(
    request: wire::BeginQuorumEpochRequest,
    cluster_id: &str,
) -> Result<BeginQuorumEpochRequest, ErrorCode> {
    check_cluster(request.cluster_id.as_deref(), cluster_id)?;
    let partition = only_partition!(request.topics).ok_or(ErrorCode::INVALID_REQUEST)?;
    Ok(BeginQuorumEpochRequest {
        voter: voter_in(request.voter_id, partition.voter_directory_id),
        leader: NodeId(partition.leader_id),
        epoch: Epoch(partition.leader_epoch),
        endpoints: endpoints_in(request.leader_endpoints),
    })
}

pub(crate) fn request_out(
    request: &BeginQuorumEpochRequest,
    cluster_id: &str,
) -> wire::BeginQuorumEpochRequest {
    let (voter_id, voter_directory_id) = voter_out(request.voter.as_ref());
    let partition = wire::BeginQuorumEpochRequestPartition {
        partition_index: PARTITION,
        voter_directory_id,
        leader_id: request.leader.0,
        leader_epoch: request.epoch.0,
        ..Default::default()
    };
    wire::BeginQuorumEpochRequest {
        cluster_id: Some(cluster_id.to_owned()),
        voter_id,
        topics: topics!(BeginQuorumEpochRequestTopic, partition),
        leader_endpoints: endpoints_out(&request.endpoints),
        ..Default::default()
    }
}

/// Converts the responses of BeginQuorumEpoch or EndQuorumEpoch, which have the same fields.
macro_rules! responses {
    ($response:ident, $topic:ident, $partition:ident) => {
        pub(crate) fn refusal(error: ErrorCode) -> wire::$response {
            wire::$response { error_code: error.0, ..Default::default() }
        }

        pub(crate) fn response_out(response: &QuorumEpochResponse) -> wire::$response {
            let partition = wire::$partition {
                partition_index: PARTITION,
                error_code: response.error.0,
                leader_id: leader_out(response.current.leader),
                leader_epoch: response.current.epoch.0,
                ..Default::default()
            };
            wire::$response {
                topics: topics!($topic, partition),
                node_endpoints: nodes_out(&response.current),
                ..Default::default()
            }
        }

        pub(crate) fn response_in(
            response: wire::$response,
        ) -> Result<QuorumEpochResponse, Unreachable> {
            check_top_level(response.error_code)?;
            let partition = only_partition!(response.topics).ok_or(Unreachable::Malformed)?;
            let (leader, epoch) = (partition.leader_id, partition.leader_epoch);
            Ok(QuorumEpochResponse {
                error: ErrorCode(partition.error_code),
                current: current_in(leader, epoch, response.node_endpoints),
            })
        }
    };
}
pub(crate) use responses;

responses!(
    BeginQuorumEpochResponse,
    BeginQuorumEpochResponseTopic,
    BeginQuorumEpochResponsePartition
);
