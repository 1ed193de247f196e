//! AllocateProducerIds: blocks of producer ids for brokers (KIP-730).

use quorate_wire::message::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use quorate_wire::metadata::{MetadataRecord, ProducerIdsRecord};

use crate::brokers::Brokers;
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};

const BLOCK_SIZE: i32 = 1000;

/// Allocates the next block. The response waits for the commit, so no later leader reuses it.
pub(crate) fn allocate(
    brokers: &mut Brokers,
    turn: &mut Turn<'_, '_>,
    request: &AllocateProducerIdsRequest,
) -> Result<AllocateProducerIdsResponse, ApiError> {
    brokers.check_epoch(turn.latest(), request.broker_id, request.broker_epoch)?;
    let start = turn.latest().next_producer_id();
    let next_producer_id =
        start.checked_add(BLOCK_SIZE.into()).ok_or(ApiError::bare(code::UNKNOWN_SERVER_ERROR))?;
    turn.append(vec![MetadataRecord::ProducerIds(ProducerIdsRecord {
        broker_id: request.broker_id,
        broker_epoch: request.broker_epoch,
        next_producer_id,
        ..Default::default()
    })])?;
    Ok(AllocateProducerIdsResponse {
        producer_id_start: start,
        producer_id_len: BLOCK_SIZE,
        ..Default::default()
    })
}
