//! The leader's side of FetchSnapshot, which serves a snapshot in chunks (KIP-630). The fetcher's
//! side is in `fetch_snapshot/follower.rs`.

mod follower;

use crate::io::RequestId;
use crate::message::{
    ErrorCode, FetchSnapshotRequest, FetchSnapshotResponse, Response, SnapshotRange, Via,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;

/// The maximum chunk size, regardless of the size requested.
///
/// Differs from Kafka, which reads as many bytes as requested, up to 2 GiB.
const MAX_CHUNK_BYTES: u32 = 8 << 20;

impl Replica {
    pub(crate) fn on_fetch_snapshot(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        via: &Via,
        request: &FetchSnapshotRequest,
    ) {
        let found = self.check_leader(request.epoch).and_then(|()| self.chunk(request));
        if found.is_ok() {
            // The request counts towards check-quorum, but not towards the high watermark.
            let deadline = cx.now + self.config.check_quorum_timeout();
            let voters = self.voters.voters();
            if let Role::Leader(leader) = &mut self.role {
                leader.note_contact(request.replica, voters, deadline);
            }
        }
        let response = FetchSnapshotResponse {
            error: found.err().unwrap_or(ErrorCode::NONE),
            current: self.current_leader_for(request.replica.id, via),
            snapshot: request.snapshot,
            slice: found.ok(),
        };
        self.outbox.respond(cx, id, Response::FetchSnapshot(response));
    }

    /// The byte range to send. The bootstrap checkpoint (offset 0, epoch 0) is never served.
    pub(super) fn chunk(&self, request: &FetchSnapshotRequest) -> Result<SnapshotRange, ErrorCode> {
        let id = request.snapshot;
        let size = self.log.snapshot(id).ok_or(ErrorCode::SNAPSHOT_NOT_FOUND)?.size;
        let position = u64::try_from(request.position)
            .ok()
            .filter(|position| *position < size)
            .ok_or(ErrorCode::POSITION_OUT_OF_RANGE)?;
        let rest = u32::try_from(size - position).unwrap_or(u32::MAX);
        let requested = u32::try_from(request.max_bytes).unwrap_or(0);
        Ok(SnapshotRange { id, position, len: requested.min(rest).min(MAX_CHUNK_BYTES), size })
    }
}
