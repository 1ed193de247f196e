//! Snapshot scheduling and retention, between the applier, the snapshot worker and the replica.
//!
//! **A snapshot, from end to end.** `driver/apply/trigger.rs` picks the time, and the state machine
//! returns an iterator of records. This module adds the voters, and `driver/snapshot_worker.rs` has
//! `storage/snapshot.rs` write and freeze it. A follower that is behind the log start requests
//! chunks in `core/rpc/fetch_snapshot/follower.rs`, which the leader reads in `driver/cold.rs`. The
//! follower verifies the file, `storage/log/start.rs` replaces the log, and the state machine loads
//! it. Retention is in `driver/snapshots.rs`.

use std::time::Duration;

use quorate_core::io::Reply;
use quorate_core::io::{Input, Snapshot, SnapshotWrite};
use quorate_core::message::{ReplicaDescription, Request};
use quorate_core::{Instant, Offset, OffsetAndEpoch};
use quorate_rpc::create_snapshot::SnapshotWish;
use quorate_rpc::records;
use quorate_storage::SnapshotContent;

use super::download::Download;
use super::served::Served;
use super::snapshot_requests::SnapshotRequests;
use super::{Driver, NotTaken, Replies};
use crate::apply::{Capture, Notice, Requester, Taken};
use crate::snapshot_worker::{self, SnapshotEvent, SnapshotJob};
use crate::{Limits, OwnSnapshot};

const TARGET: &str = "quorate_node::driver::snapshots";

pub(super) struct SnapshotState<R: Replies> {
    pub(super) requests: SnapshotRequests<R>,
    pub(super) served: Served,
    clean_at: Instant,
    /// The last local snapshot and the time at which it was frozen.
    frozen: Option<(OffsetAndEpoch, Instant)>,
    download: Option<Download>,
    pub(super) free_bytes: Option<u64>,
    reserve_bytes: u64,
    /// The snapshot of a [`SnapshotJob::Reclaim`] in this retention interval, until there is space.
    reclaimed: Option<OffsetAndEpoch>,
}

impl<R: Replies> SnapshotState<R> {
    pub(super) fn new(limits: Limits, now: Instant) -> SnapshotState<R> {
        SnapshotState {
            requests: SnapshotRequests::new(limits),
            served: Served::default(),
            clean_at: now + limits.retention_interval,
            frozen: None,
            download: None,
            free_bytes: None,
            reserve_bytes: 0,
            reclaimed: None,
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        let log_at = self.download.as_ref().map(Download::log_at);
        [self.requests.due(), log_at].into_iter().flatten().fold(self.clean_at, Instant::min)
    }

    /// Adds the rate of this node's download, or the observers that download from this leader.
    pub(super) fn describe_downloads(&self, now: Instant, description: &mut ReplicaDescription) {
        if let Some(changes) = &mut description.changes {
            // Kafka sends no endpoints, and a broker must not be listed as a possible voter.
            for (key, endpoints) in self.served.downloaders(now) {
                if !endpoints.is_empty() && !description.voters.contains(&key) {
                    changes.observers.entry(key).or_insert_with(|| endpoints.clone());
                }
            }
        }
        if let (Some(described), Some(download)) = (&mut description.download, &self.download)
            && described.id == download.id
        {
            described.pace = Some(download.pace(now));
        }
    }
}

impl<R: Replies> Driver<R> {
    /// Requests a snapshot for the embedding program.
    pub fn on_snapshot_request(&mut self, reply: R::Snapshot) {
        if self.snapshots.requests.on_local(&mut self.actions, reply) {
            let by = Requester::Local(self.snapshots.requests.last_local);
            self.notices.push(Notice::SnapshotRequested(by));
        }
    }

    /// Passes in a CreateSnapshot request.
    pub fn on_create_snapshot(
        &mut self,
        now: Instant,
        request: SnapshotWish,
        reply: R::CreateSnapshot,
    ) {
        let known = self.replica.snapshots();
        if self.snapshots.requests.on_remote(&mut self.actions, request, reply, known, now) {
            self.notices.push(Notice::SnapshotRequested(Requester::Remote));
        }
    }

    /// Passes in the applier's attempt to take a snapshot.
    pub fn on_taken(&mut self, now: Instant, taken: Taken) {
        self.notices.push(Notice::SnapshotRequestsServed);
        // A later requester may have seen state that this snapshot lacks, so it gets the next one.
        let late = self.snapshots.requests.remove_after(taken.last_local);
        self.on_capture(now, taken.capture);
        for reply in late {
            self.on_snapshot_request(reply);
        }
    }

    fn on_capture(&mut self, now: Instant, capture: Capture) {
        let latest = self.replica.snapshots().last().copied();
        let requests = &mut self.snapshots.requests;
        match capture {
            Capture::NothingNew(at) => requests.on_nothing_new(&mut self.actions, at, latest),
            Capture::Declined => requests.on_declined(&mut self.actions),
            Capture::Snapshot { id, timestamp, records, is_remote } => {
                let progress = requests.on_taken(id, is_remote, now);
                // The state machine is ahead of the log after the directory was reopened.
                let is_ahead = id.offset > self.committed;
                if is_ahead || latest.is_some_and(|latest| latest.id.offset >= id.offset) {
                    return self.actions.snapshot_jobs.push(SnapshotJob::Drop(records));
                }
                let control = self.replica.control_at(id.offset);
                let content = SnapshotContent {
                    id,
                    last_contained_log_timestamp: timestamp,
                    control: control.iter().map(records::control_out).collect(),
                };
                let own = OwnSnapshot { content, records: progress.count(records) };
                self.actions.snapshot_jobs.push(SnapshotJob::Create(own));
            }
        }
    }

    /// Passes in a result of the snapshot worker.
    pub fn on_snapshot_event(&mut self, now: Instant, event: SnapshotEvent) {
        match event {
            SnapshotEvent::Input(Input::SnapshotFrozen { snapshot }) => {
                self.on_frozen(now, snapshot)
            }
            SnapshotEvent::Input(input) => {
                match (&input, &mut self.snapshots.download) {
                    (Input::SnapshotStored { id, through }, Some(download))
                        if download.id == *id =>
                    {
                        download.on_stored(*through, now)
                    }
                    // A failed write ends the download early.
                    (Input::SnapshotReceived { id, .. }, Some(download)) if download.id == *id => {
                        self.snapshots.download = None
                    }
                    _ => {}
                }
                self.step(now, input);
            }
            SnapshotEvent::Failed(id, reason) => {
                tracing::warn!(
                    target: TARGET, snapshot = %id, reason,
                    "a snapshot failed and will be retried later"
                );
                self.alarms.on_snapshot(Some(&reason));
                self.end_snapshot(now, Err(NotTaken::Failed(reason)));
            }
            SnapshotEvent::Dropped => self.end_snapshot(now, Err(NotTaken::Overtaken)),
            SnapshotEvent::Expired(below) => self.delete_unneeded(now, below),
            SnapshotEvent::CleanFailed(error) => self.on_clean_failed(now, &error),
            SnapshotEvent::Space { free_bytes, reserve_bytes } => {
                self.snapshots.free_bytes = Some(free_bytes);
                self.snapshots.reserve_bytes = reserve_bytes;
                self.reclaim_space();
            }
            SnapshotEvent::Broken(error) => self.on_storage_failed(now, error),
        }
    }

    /// Tracks the replicas that fetch a snapshot from this leader. Returns whether the request is
    /// part of the catch-up that follows.
    pub(super) fn track_fetcher(&mut self, now: Instant, request: &Request) -> bool {
        let (served, known) = (&mut self.snapshots.served, self.replica.snapshots());
        match request {
            Request::Fetch(fetch) => return served.on_fetch(fetch, known, self.committed, now),
            Request::FetchSnapshot(fetch) => served.on_fetch_snapshot(fetch, known, now),
            _ => {}
        }
        false
    }

    pub(super) fn queue_snapshot_writes(&mut self, now: Instant) {
        let download = &mut self.snapshots.download;
        for write in self.output.snapshot_writes.drain(..) {
            match &write {
                SnapshotWrite::Begin { id, size } => {
                    tracing::info!(
                        target: TARGET, snapshot = %id, bytes = size,
                        "receiving a snapshot from the leader"
                    );
                    *download = Some(Download::begin(*id, *size, now));
                }
                SnapshotWrite::Append { .. } => {}
                SnapshotWrite::Finish { id } => {
                    if let Some(download) = download.take_if(|download| download.id == *id) {
                        download.log_end(now);
                    }
                }
                SnapshotWrite::Abandon { id } => {
                    download.take_if(|download| download.id == *id);
                    tracing::info!(target: TARGET, snapshot = %id, "snapshot abandoned");
                }
            }
            self.actions.snapshot_jobs.push(SnapshotJob::Receive(write));
        }
    }

    pub(super) fn run_snapshot_timers(&mut self, now: Instant) {
        self.snapshots.requests.expire(&mut self.actions, now);
        let download = self.snapshots.download.as_mut();
        if let Some(download) = download.filter(|download| download.log_at() <= now) {
            download.log(now);
        }
        if self.snapshots.clean_at <= now {
            self.snapshots.clean_at = now + self.limits.retention_interval;
            self.snapshots.reclaimed = None;
            self.clean(now);
        }
    }

    fn on_frozen(&mut self, now: Instant, snapshot: Snapshot) {
        self.recorder.on_snapshot_created(now, snapshot.size);
        self.alarms.on_snapshot(None);
        self.notices.push(Notice::SnapshotWritten(snapshot.size));
        let took = now.since(self.snapshots.requests.writing_since().unwrap_or(now));
        tracing::info!(
            target: snapshot_worker::TARGET,
            snapshot = %snapshot.id, bytes = snapshot.size, ms = took.as_millis(), "snapshot"
        );
        self.step(now, Input::SnapshotFrozen { snapshot });
        if self.replica.snapshots().contains(&snapshot) {
            self.snapshots.frozen = Some((snapshot.id, now));
            self.end_snapshot(now, Ok(snapshot));
            self.clean(now);
        } else {
            // A later snapshot has replaced the log, so the replica ignored this one.
            self.actions.snapshot_jobs.push(SnapshotJob::Discard(snapshot.id));
            self.end_snapshot(now, Err(NotTaken::Overtaken));
        }
    }

    fn end_snapshot(&mut self, now: Instant, result: Result<Snapshot, NotTaken>) {
        let has_failed = matches!(result, Err(NotTaken::Failed(_)));
        self.notices.push(Notice::SnapshotEnded { has_failed });
        self.snapshots.requests.on_ended(&mut self.actions, &result, now);
    }

    /// Deletes all that precedes the latest snapshot if the next one might not fit otherwise. This
    /// overrides retention, the grace period of a new snapshot, and the needs of fetchers.
    fn reclaim_space(&mut self) {
        let state = &mut self.snapshots;
        let (Some(free_bytes), Some(latest)) = (state.free_bytes, self.replica.snapshots().last())
        else {
            return;
        };
        // The state may have grown. The second reserve gives the deletion time to finish.
        let next = (latest.size + latest.size / 4).saturating_sub(state.requests.written_bytes());
        if free_bytes >= next + 2 * state.reserve_bytes {
            state.reclaimed = None;
            return;
        }
        if state.reclaimed == Some(latest.id) {
            return;
        }
        if self.replica.log_start() >= latest.id.offset {
            // The size of a snapshot delays the next one, for which the log has no space now.
            self.notices.push(Notice::SnapshotWritten(0));
        } else {
            state.reclaimed = Some(latest.id);
            tracing::info!(
                target: TARGET, free_bytes, snapshot = %latest.id,
                "disk space is short: deleting the log and the snapshots before the latest snapshot"
            );
            self.actions.snapshot_jobs.push(SnapshotJob::Reclaim(latest.id));
        }
    }

    /// Starts a retention check.
    fn clean(&mut self, now: Instant) {
        self.reclaim_space();
        let known = self.replica.snapshots().to_vec();
        let keep = self.snapshots.served.oldest(&known, self.limits.served_snapshot_grace, now);
        if known.len() > 1 {
            let grace = self.limits.new_snapshot_grace;
            let at_most = max_log_start(&known, self.snapshots.frozen, grace, now);
            self.actions.snapshot_jobs.push(SnapshotJob::Clean { known, keep, at_most });
        }
    }

    /// Deletes the expired snapshots that only an older one, which a fetcher needs, has kept.
    fn delete_unneeded(&mut self, now: Instant, below: Offset) {
        for id in self.snapshots.served.unneeded(self.replica.snapshots()) {
            if id.offset < below && self.step(now, Input::ForgetSnapshot(id)) == Reply::Done {
                self.actions.snapshot_jobs.push(SnapshotJob::Discard(id));
            }
        }
    }
}

/// Returns the highest allowed log start: the latest snapshot, or the one before it if the latest
/// was frozen within `grace`.
fn max_log_start(
    known: &[Snapshot],
    frozen: Option<(OffsetAndEpoch, Instant)>,
    grace: Duration,
    now: Instant,
) -> Offset {
    let new = frozen.filter(|(_, at)| now.since(*at) < grace);
    let is_old = |snapshot: &&Snapshot| new.is_none_or(|(id, _)| id != snapshot.id);
    known.iter().rev().find(is_old).map_or(Offset::ZERO, |snapshot| snapshot.id.offset)
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;

    #[test]
    fn a_log_begins_at_the_snapshot_before_one_that_is_new() {
        let id = |offset| OffsetAndEpoch::new(Offset(offset), Epoch(1));
        let known = [10, 20, 30].map(|offset| Snapshot { id: id(offset), size: 1 });
        let (now, grace) = (Instant::default(), Limits::default().new_snapshot_grace);
        let at_most = |frozen, seconds| {
            let frozen = Some((id(frozen), now));
            max_log_start(&known, frozen, grace, now + Duration::from_secs(seconds)).0
        };
        assert_eq!([0, 59, 60, 3600].map(|seconds| at_most(30, seconds)), [20, 20, 30, 30]);
        assert_eq!(at_most(20, 0), 30, "a later one was received since");
        assert_eq!(
            max_log_start(&known, None, grace, now),
            Offset(30),
            "all were there at the start"
        );
        assert_eq!(max_log_start(&known[2..], Some((id(30), now)), grace, now), Offset(0));
    }
}
