//! FetchSnapshot, the fetcher's side: slice after slice, until the snapshot replaces the log (KIP-630).

use alloc::format;
use alloc::string::String;

use super::super::Handled;
use crate::guard::Permission;
use crate::ids::{NodeId, Offset, OffsetAndEpoch};
use crate::io::{Destination, Event, ReceivedSnapshot, Snapshot, SnapshotWrite, Write};
use crate::message::{
    ErrorCode, FetchSnapshotRequest, FetchSnapshotResponse, Request, SnapshotSlice, Unreachable,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{Download, DownloadBackoff, Mismatch, Role};

/// Slices become no smaller, in bytes.
const MIN_CHUNK_BYTES: u32 = 16 << 10;

impl Replica {
    /// The leader has a snapshot for us instead of records.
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
        // Differs from Kafka, which downloads whatever it is told to, and stops if that is not ahead of its log.
        if !is_possible || id.offset <= self.committed {
            let committed = self.committed;
            let what = format!(
                "snapshot {id} was offered for a log that ends at {log_end} and is committed up to \
             {committed}"
            );
            self.report_invalid(cx, Some(from), what);
            return Handled::BackOff;
        }
        if id < log_end && log_end.offset <= id.offset {
            // The record before our end has a higher epoch than the snapshot, which reaches beyond it: it is not committed.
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
        // Storage has one at a time.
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
        // One that is under way goes on, also where the leader has a later one by now: if it no longer has the earlier one, it says
        // so. Begun anew after each hiccup of the link, a large one might never be complete.
        if let Role::Follower(role) = &mut self.role {
            role.download.get_or_insert_with(|| Download::new(id, now));
        }
        Handled::Done
    }

    /// Asks the leader for the next slice. While storage has yet to write or to verify what came, a request for no bytes
    /// goes out from time to time: the leader counts it, and its answer tells that the leader lives.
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
        // Storage has refused it meanwhile.
        let Some(download) = &mut role.download else {
            return Handled::Done;
        };
        let id = response.snapshot;
        let is_gone = response.error == ErrorCode::SNAPSHOT_NOT_FOUND
            || id.offset < Offset::ZERO
            || id.epoch.0 < 0;
        if is_gone {
            // What is complete needs no leader any more.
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
            // Twice as much would have come in half the time that there is.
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

    /// Hands a slice to storage, or says what is wrong with it.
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

    /// Leaves the leader alone for a while, unless something can be asked for at once.
    fn wait_for_storage(&mut self, cx: &mut Context<'_>, leader: NodeId) {
        if let Role::Follower(role) = &self.role
            && role.download.as_ref().is_some_and(Download::waits_for_storage)
        {
            self.outbox.pause(leader, cx.now + self.config.fetch_timeout / 4);
        }
    }

    /// A leader that cannot send a slice, or not so much in time: over a slow link a smaller one may come, so that no pace is too
    /// slow for a download to end (KIP-1219 has the size configured alone). A Java one has this error for all that is wrong, also
    /// for a snapshot that it has no more.
    pub(crate) fn on_fetch_snapshot_unreachable(&mut self, cx: &mut Context<'_>, why: Unreachable) {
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

    /// So much of what came is written.
    pub(crate) fn on_snapshot_stored(&mut self, id: OffsetAndEpoch, through: u64) {
        let Role::Follower(role) = &mut self.role else {
            return;
        };
        if let Some(download) = role.download.as_mut().filter(|download| download.id == id) {
            download.on_stored(through);
            if !download.waits_for_storage() {
                self.outbox.end_pause(role.leader);
            }
        }
    }

    /// Storage has finished a snapshot, or could not.
    pub(crate) fn on_snapshot_received(
        &mut self,
        cx: &mut Context<'_>,
        id: OffsetAndEpoch,
        result: Result<ReceivedSnapshot, String>,
    ) {
        if self.finishing == Some(id) {
            self.finishing = None;
        }
        let download = match &self.role {
            Role::Follower(role) => role.download.as_ref().filter(|download| download.id == id),
            _ => None,
        };
        let is_complete = download.map(Download::is_complete);
        let is_needed = is_complete == Some(true)
            && self.may(Permission::Replicate)
            && id.offset > self.committed
            && id > self.log.end_and_epoch();
        match result {
            Ok(received) if is_needed => return self.install(cx, id, received),
            // Of a snapshot that begins again nothing is finished.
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
                    Some(DownloadBackoff::again(self.download_backoff, id, cx.now));
                if let Some(leader) = leader
                    && !self.outbox.is_fetching()
                {
                    self.outbox.back_off(leader, cx.now + self.config.retry_backoff);
                }
            }
        }
        if is_complete.is_some() {
            self.forget_download();
        }
    }

    /// Fetches go on as usual.
    fn forget_download(&mut self) {
        if let Role::Follower(role) = &mut self.role {
            role.download = None;
            self.outbox.end_pause(role.leader);
        }
    }

    /// Replaces the log by a snapshot that is ahead of it.
    fn install(&mut self, cx: &mut Context<'_>, id: OffsetAndEpoch, received: ReceivedSnapshot) {
        // What the log said beyond the known high watermark may have been committed: rather wait for somebody than join again
        // after a removal that is seen by this snapshot alone.
        let me = self.config.key();
        self.was_voter |= self
            .voters
            .recorded_in(self.committed, self.log.end())
            .any(|(_, set)| set.contains(&me));
        // Static voters have no directories: one with a log is taken for the one that was recorded, one without has a new disk.
        let was_static = self.voters.voters_offset().is_none()
            && self.is_voter()
            && self.log.end() > Offset::ZERO;
        self.voters.clear();
        let last = Offset(id.offset.0.saturating_sub(1));
        for record in received.control {
            self.read_control(cx.now, last, record);
        }
        self.voters.prune(id.offset);
        self.was_voter |= was_static && self.voters.voters_offset().is_some();
        let before = core::mem::replace(&mut self.committed, id.offset);
        self.high_watermark = Some(id.offset);
        self.download_backoff = None;
        // First: the snapshot does not tell that this directory was a voter before.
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
