//! Serves a backup from a replica that has met another history, and may have the only copy of its
//! own. It responds to Fetch and FetchSnapshot as a leader would, up to its committed offset.
//!
//! Differs from Kafka, where only a leader serves the metadata log.

use crate::ids::{NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use crate::io::RequestId;
use crate::message::{
    CurrentLeader, ErrorCode, FetchOutcome, FetchRequest, FetchResponse, FetchSnapshotRequest,
    FetchSnapshotResponse, Response,
};
use crate::outbox::Context;
use crate::replica::Replica;

/// The replica id that requests a node's own copy. Kafka's partitions serve it from a follower too.
pub const OWN_COPY_READER: NodeId = NodeId(-2);

impl Replica {
    #[inline]
    pub(crate) fn serves_own_copy(&self, reader: ReplicaKey) -> bool {
        reader.id == OWN_COPY_READER && self.knows_other_history() && self.leading_epoch().is_none()
    }

    #[cold]
    pub(crate) fn fetch_own_copy(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        request: FetchRequest,
    ) {
        let end = self.own_copy_end();
        let offset = request.offset.clamp(Offset::ZERO, end.offset);
        let mut outcome = self.position(&FetchRequest { offset, ..request });
        if let FetchOutcome::Records(range) = &mut outcome {
            range.to = end.offset;
        }
        let response = FetchResponse {
            error: ErrorCode::NONE,
            current: without_leader(end),
            high_watermark: Some(end.offset),
            log_start: Some(self.log.start()),
            outcome,
        };
        self.outbox.respond_now(cx, id, Response::Fetch(response));
    }

    #[cold]
    pub(crate) fn fetch_own_snapshot(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        request: &FetchSnapshotRequest,
    ) {
        let found = self.chunk(request);
        let response = FetchSnapshotResponse {
            error: found.err().unwrap_or(ErrorCode::NONE),
            current: without_leader(self.own_copy_end()),
            snapshot: request.snapshot,
            slice: found.ok(),
        };
        self.outbox.respond_now(cx, id, Response::FetchSnapshot(response));
    }

    fn own_copy_end(&self) -> OffsetAndEpoch {
        let offset = self.protected_end();
        OffsetAndEpoch::new(offset, self.log.epoch_before(offset))
    }
}

/// The response names the epoch of the copy's last record, as a leader's does.
fn without_leader(end: OffsetAndEpoch) -> CurrentLeader {
    CurrentLeader { epoch: end.epoch, leader: None, endpoint: None }
}
