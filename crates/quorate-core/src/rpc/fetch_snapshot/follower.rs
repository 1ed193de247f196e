//! The fetcher's side of FetchSnapshot: downloads a snapshot, which replaces the log (KIP-630).

use alloc::format;
use alloc::string::String;

use super::super::Handled;
use crate::guard::Permission;
use crate::history::SnapshotCheck;
use crate::ids::{NodeId, Offset, OffsetAndEpoch};
use crate::io::{Destination, Event, ReceivedSnapshot, Snapshot, SnapshotWrite, Write};
use crate::message::{
    ErrorCode, FetchSnapshotRequest, FetchSnapshotResponse, Request, SnapshotSlice, Unreachable,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{Download, DownloadBackoff, Mismatch, Role};

/// Timeouts do not shrink the chunk size below this limit.
const MIN_CHUNK_BYTES: u32 = 16 << 10;

impl Replica {
    /// Validates the snapshot id in a Fetch response, and starts the download.
    pub(in crate::rpc) fn begin_download(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        id: OffsetAndEpoch,
    ) -> Handled {
        let log_end = self.log.end_and_epoch();
        let is_possible = Offset::ZERO < id.offset
            && id.offset <= Offset::MAX_START
            && id.epoch.0 > 0
            && id.epoch <= self.epoch;
        if is_possible && self.contradicts_snapshot(id) {
            return self.on_contradiction(cx, id);
        }
        // Differs from Kafka, which downloads any snapshot and exits if it is not ahead of the log.
        if !is_possible || id.offset <= self.committed {
            let committed = self.committed;
            let what = format!(
                "snapshot {id} was offered for a log that ends at {log_end} and is committed up to \
             {committed}"
            );
            self.report_invalid(cx, Some(from), what);
            return Handled::BackOff;
        }
        if !self.admit_snapshot(id) {
            return Handled::Done;
        }
        if id < log_end && log_end.offset <= id.offset {
            // Our last record is uncommitted: the snapshot covers its offset with a lower epoch.
            return self.truncate_to(cx, from, id);
        }
        if id <= log_end {
            self.report_invalid(
                cx,
                Some(from),
                format!("snapshot {id} was offered for a log that ends at {log_end}"),
            );
            return Handled::BackOff;
        }
        // Storage handles one download at a time, and is still finishing the previous one.
        if self.finishing.is_some() {
            return Handled::Done;
        }
        let now = cx.now;
        if self
            .download_backoff
            .is_some_and(|download_backoff| download_backoff.holds_back(id, now))
        {
            return Handled::Done;
        }
        // Continue a running download even if a newer snapshot is offered, or a large download over
        // a flaky link might never finish. The leader reports if the older snapshot is gone.
        if let Role::Follower(role) = &mut self.role {
            let download = role.download.get_or_insert_with(|| Download::new(id, now));
            download.is_paused = false;
        }
        Handled::Done
    }

    /// Requests the next chunk. While storage is still writing or verifying, requests zero bytes as
    /// a heartbeat, which counts towards check-quorum and whose response resets the fetch timeout.
    pub(in crate::rpc) fn send_fetch_snapshot(&mut self, cx: &mut Context<'_>, to: Destination) {
        let Role::Follower(role) = &mut self.role else {
            return;
        };
        let Some(download) = &mut role.download else {
            return;
        };
        download.awaits_chunk = !download.waits_for_storage();
        download.requested_at = cx.now;
        let requested = self.chunk_bytes.max(1);
        let last = download.size.map_or(0, |size| size.saturating_sub(1));
        let position = download.position.min(last);
        let request = FetchSnapshotRequest {
            replica: self.config.key(),
            epoch: self.epoch,
            snapshot: download.id,
            position: i64::try_from(position).unwrap_or(i64::MAX),
            max_bytes: match download.awaits_chunk {
                true => i32::try_from(requested).unwrap_or(i32::MAX),
                false => 0,
            },
        };
        let timeout = self.config.request_timeout;
        self.outbox.request(cx, to, Request::FetchSnapshot(request), timeout);
    }

    pub(in crate::rpc) fn on_fetch_snapshot_response(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: FetchSnapshotResponse<SnapshotSlice>,
    ) -> Handled {
        match self.check_response(cx, from, response.error, &response.current) {
            Handled::Continue => {}
            handled => return handled,
        }
        let fetch_deadline = cx.now + self.config.fetch_timeout;
        let Role::Follower(role) = &mut self.role else {
            return Handled::BackOff;
        };
        if response.current.leader != Some(role.leader) {
            return Handled::BackOff;
        }
        if matches!(role.snapshot_check, SnapshotCheck::Pending { .. }) {
            return self.on_snapshot_header(cx, &response);
        }
        // The download ended while the request was in flight, for example by a storage error.
        let Some(download) = &mut role.download else {
            return Handled::Done;
        };
        let id = response.snapshot;
        let is_gone = response.error == ErrorCode::SNAPSHOT_NOT_FOUND
            || id.offset < Offset::ZERO
            || id.epoch.0 < 0;
        if is_gone {
            // A complete download stays usable after the leader has deleted the snapshot.
            if !download.is_complete() {
                cx.output.snapshot_writes.extend(role.abandon_download());
            }
            role.on_fetched(fetch_deadline);
            self.wait_for_storage(cx, from);
            return Handled::Done;
        }
        if response.error != ErrorCode::NONE {
            return Handled::BackOff;
        }
        if download.awaits_chunk {
            let took = cx.now.since(download.requested_at);
            if let Err(what) = self.accept_chunk(cx, id, response.slice) {
                self.report_invalid(cx, Some(from), what);
                return Handled::BackOff;
            }
            // Double the chunk size if that should still take less than half the request timeout.
            if took < self.config.request_timeout / 4 {
                let doubled = self.chunk_bytes.saturating_mul(2);
                self.chunk_bytes = doubled.min(self.config.fetch_snapshot_max_bytes);
            }
        }
        if let Role::Follower(role) = &mut self.role {
            role.on_fetched(fetch_deadline);
        }
        self.wait_for_storage(cx, from);
        Handled::Done
    }

    /// Validates a chunk and passes it to storage.
    fn accept_chunk(
        &mut self,
        cx: &mut Context<'_>,
        id: OffsetAndEpoch,
        chunk: Option<SnapshotSlice>,
    ) -> Result<(), String> {
        let Role::Follower(role) = &mut self.role else {
            return Ok(());
        };
        let (Some(download), Some(chunk)) = (&mut role.download, chunk) else {
            return Err(format!("the response has no chunk of snapshot {id}"));
        };
        let known = download.id;
        if id != known {
            return Err(format!("received a chunk of snapshot {id}, but requested {known}"));
        }
        let is_first = !download.has_begun();
        match download.accept(&chunk) {
            Ok(()) => {}
            Err(Mismatch::Chunk(what)) => return Err(format!("snapshot {id}: {what}")),
            Err(Mismatch::Size(what)) => {
                cx.output.snapshot_writes.extend(role.abandon_download());
                return Err(format!("snapshot {id}: {what}"));
            }
        }
        let writes = &mut cx.output.snapshot_writes;
        let SnapshotSlice { position, size, bytes } = chunk;
        if is_first {
            writes.push(SnapshotWrite::Begin { id, size });
        }
        writes.push(SnapshotWrite::Append { id, position, bytes });
        if download.is_complete() {
            writes.push(SnapshotWrite::Finish { id });
            self.finishing = Some(id);
        }
        Ok(())
    }

    /// Delays the next FetchSnapshot request while the download waits for storage.
    fn wait_for_storage(&mut self, cx: &mut Context<'_>, leader: NodeId) {
        if let Role::Follower(role) = &self.role
            && role.download.as_ref().is_some_and(Download::waits_for_storage)
        {
            self.outbox.pause(leader, cx.now + self.config.fetch_timeout / 4);
        }
    }

    /// Handles a failed FetchSnapshot. A timeout halves the chunk size, so that downloads finish on
    /// slow links (KIP-1219 only makes the size configurable). UNKNOWN_SERVER_ERROR abandons an
    /// incomplete download: a Java leader returns it for any failure, including a deleted snapshot.
    pub(crate) fn on_fetch_snapshot_unreachable(&mut self, cx: &mut Context<'_>, why: Unreachable) {
        self.cancel_snapshot_check();
        let Role::Follower(role) = &mut self.role else {
            return;
        };
        let Some(download) = &role.download else {
            return;
        };
        if why == Unreachable::TimedOut && download.awaits_chunk {
            self.chunk_bytes = self.chunk_bytes.min((self.chunk_bytes / 2).max(MIN_CHUNK_BYTES));
        }
        if why == Unreachable::TopLevel(ErrorCode::UNKNOWN_SERVER_ERROR) && !download.is_complete()
        {
            cx.output.snapshot_writes.extend(role.abandon_download());
        }
    }

    /// Records that storage has accepted the download up to byte `through`, and resumes requests.
    pub(crate) fn on_snapshot_stored(&mut self, id: OffsetAndEpoch, through: u64) {
        let Some(download) = self.role.download_mut().filter(|download| download.id == id) else {
            return;
        };
        download.on_stored(through);
        if !download.waits_for_storage()
            && let Role::Follower(role) = &self.role
        {
            self.outbox.end_pause(role.leader);
        }
    }

    /// Handles storage's final report on a download, and installs the snapshot if still needed.
    pub(crate) fn on_snapshot_received(
        &mut self,
        cx: &mut Context<'_>,
        id: OffsetAndEpoch,
        result: Result<ReceivedSnapshot, String>,
    ) {
        if self.finishing == Some(id) {
            self.finishing = None;
        }
        let download = self.role.download_mut().filter(|download| download.id == id);
        let is_complete = download.map(|download| download.is_complete());
        let is_needed = is_complete == Some(true)
            && self.may(Permission::Follow)
            && id.offset > self.committed
            && id > self.log.end_and_epoch();
        match result {
            Ok(received) if is_needed => return self.install(cx, id, received),
            // The report is about an earlier download of the snapshot, which has since restarted.
            Ok(_) if is_complete == Some(false) => return,
            Ok(_) => {
                if self.log.snapshot(id).is_none() {
                    cx.output.snapshot_writes.push(SnapshotWrite::Abandon { id });
                }
            }
            Err(_) if is_complete.is_none() => return,
            Err(what) => {
                let leader = self.leader();
                self.report_invalid(cx, leader, format!("snapshot {id}: {what}"));
                cx.output.snapshot_writes.push(SnapshotWrite::Abandon { id });
                self.download_backoff =
                    Some(DownloadBackoff::after_failure(self.download_backoff, id, cx.now));
                if let Role::Follower(role) = &self.role
                    && !self.outbox.is_fetching()
                {
                    self.outbox.back_off(role.leader, cx.now + self.config.retry_backoff);
                }
            }
        }
        if is_complete.is_some() {
            self.forget_download();
        }
    }

    /// Ends the download, so that the follower returns to Fetch.
    fn forget_download(&mut self) {
        match &mut self.role {
            Role::Follower(role) => {
                role.download = None;
                self.outbox.end_pause(role.leader);
            }
            Role::Prospective(role) => role.download = None,
            _ => {}
        }
    }

    /// Replaces the log by a snapshot that is ahead of it.
    fn install(&mut self, cx: &mut Context<'_>, id: OffsetAndEpoch, received: ReceivedSnapshot) {
        // Voter sets above the known high watermark may have been committed, so count them as past
        // membership. Otherwise a removal that only this snapshot shows would lead to an auto-join.
        let me = self.config.key();
        self.was_voter |= self
            .voters
            .recorded_in(self.committed, self.log.end())
            .any(|(_, set)| set.contains(&me));
        // Static voters have no directory ids. Assume that a static voter with records was in the
        // first recorded voter set, and that one with an empty log has a new disk.
        let was_static = self.voters.voters_offset().is_none()
            && self.is_voter()
            && self.log.end() > Offset::ZERO;
        self.voters.clear();
        let last = Offset(id.offset.0.saturating_sub(1));
        for record in received.control {
            self.apply_control(cx.now, last, record);
        }
        self.voters.prune(id.offset);
        self.was_voter |= was_static && self.voters.voters_offset().is_some();
        let before = core::mem::replace(&mut self.committed, id.offset);
        self.high_watermark = Some(id.offset);
        self.download_backoff = None;
        // Persist a removal before the install, which erases the evidence of past membership.
        self.learn_membership(cx, before);
        let write = self.outbox.write(cx, Write::Install { id });
        self.log.install(write, Snapshot { id, size: received.size });
        let generation = self.log.generation();
        cx.output.events.push(Event::Installed { id, generation });
        self.forget_download();
        self.on_log_replaced();
        // A divergence from the replaced log would look like a loss of committed records.
        self.outbox.invalidate_fetch();
    }
}
