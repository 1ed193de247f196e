//! The driver's part in snapshots: between the state machine, which makes them, the lane, which writes them, and the core.

use std::time::{Duration, Instant};

use quorate_core::io::{Input, Snapshot, SnapshotWrite};
use quorate_core::message::{ReplicaDescription, SnapshotRange};
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_driver::OwnSnapshot;
use quorate_network::SnapshotWanted;
use quorate_rpc::records;
use quorate_storage::SnapshotContent;
use tokio::sync::oneshot;

use super::Driver;
use crate::apply::{Taken, WantedBy};
use crate::download::Download;
use crate::handle::NotTaken;
use crate::served::Served;
use crate::snapshots::{Job, LaneEvent};
use crate::wanted::Wanted;

/// So often is looked whether the log can begin later, as in Kafka.
const CLEAN_EVERY: Duration = Duration::from_secs(60);

/// Differs from Kafka: for so long the log does not begin at a snapshot that was just made. Whoever is a little behind, and that
/// is everybody, would have to fetch all of it instead of what comes next in the log.
const NEW_FOR: Duration = Duration::from_secs(60);

/// What the driver keeps account of.
pub(super) struct SnapshotState {
    clean_at: Instant,
    wanted: Wanted,
    /// The last one of our own, and when it was frozen.
    frozen: Option<(OffsetAndEpoch, Instant)>,
    download: Option<Download>,
    served: Served,
}

impl SnapshotState {
    pub(super) fn new(now: Instant) -> SnapshotState {
        SnapshotState {
            clean_at: now + CLEAN_EVERY,
            wanted: Wanted::default(),
            frozen: None,
            download: None,
            served: Served::default(),
        }
    }

    /// When something is to be done.
    pub(super) fn due(&self) -> Instant {
        let log = self.download.as_ref().map(Download::log_at);
        [Some(self.clean_at), self.wanted.due(), log]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(self.clean_at)
    }

    /// This slice of a snapshot is about to be sent.
    pub(super) fn on_served(&mut self, slice: &SnapshotRange, now: Instant) {
        self.served.on_slice(slice.id, now);
    }

    /// Nobody gets one any more.
    pub(super) fn stop(&mut self) {
        self.wanted.stop();
    }
}

impl Driver {
    pub(super) fn on_snapshot_wanted(
        &mut self,
        reply: oneshot::Sender<Result<Snapshot, NotTaken>>,
    ) {
        if self.state.snapshots.wanted.on_handle(reply) {
            self.applier.want_snapshot(WantedBy::Handle);
        }
    }

    /// A tool wants one, or to know how it stands. Anybody may ask as often as they like, so the log has little of it.
    pub(super) fn on_snapshot_wish(&mut self, wanted: SnapshotWanted) {
        let SnapshotWanted { peer, wish, reply } = wanted;
        tracing::debug!(%peer, ?wish, "a wish for a snapshot");
        let known = self.replica.snapshots();
        if self.state.snapshots.wanted.on_tool(wish, reply, known, Instant::now()) {
            self.applier.want_snapshot(WantedBy::Tool);
        }
    }

    /// What the state machine has given.
    pub(super) fn on_taken(&mut self, taken: Taken) {
        self.applier.want_no_snapshot();
        let latest = self.replica.snapshots().last().copied();
        let wanted = &mut self.state.snapshots.wanted;
        match taken {
            Taken::NothingNew(at) => wanted.on_nothing_new(at, latest),
            Taken::None => wanted.on_none(),
            Taken::Snapshot { id, timestamp, records, is_for_tool } => {
                let progress = wanted.on_taken(id, is_for_tool, Instant::now());
                if latest.is_some_and(|latest| latest.id.offset >= id.offset) {
                    return self.lane.send(Job::Drop(records));
                }
                let control = self.replica.control_at(id.offset);
                let content = SnapshotContent {
                    id,
                    last_contained_log_timestamp: timestamp,
                    control: control.iter().map(records::control_out).collect(),
                };
                let records = progress.count(records);
                self.lane.send(Job::Own(OwnSnapshot { content, records }));
            }
        }
    }

    /// Hands over what the core wants written of a snapshot that is received.
    pub(super) fn submit_snapshot_writes(&mut self) {
        let download = &mut self.state.snapshots.download;
        for write in self.output.snapshot_writes.drain(..) {
            match &write {
                SnapshotWrite::Begin { id, size } => {
                    tracing::info!(snapshot = %id, bytes = size, "receiving a snapshot from the leader");
                    *download = Some(Download::begin(*id, *size, Instant::now()));
                }
                SnapshotWrite::Append { .. } => {}
                SnapshotWrite::Finish { id } => {
                    if let Some(download) = download.take_if(|download| download.id == *id) {
                        download.log_end(Instant::now());
                    }
                }
                SnapshotWrite::Abandon { id } => {
                    download.take_if(|download| download.id == *id);
                    tracing::info!(snapshot = %id, "snapshot given up");
                }
            }
            self.lane.send(Job::Write(write));
        }
    }

    /// Adds to a description what the driver alone knows.
    pub(super) fn add_pace(&self, description: &mut ReplicaDescription) {
        let ours = self.state.snapshots.download.as_ref();
        if let (Some(described), Some(ours)) = (&mut description.download, ours)
            && described.id == ours.id
        {
            described.pace = Some(ours.pace(Instant::now()));
        }
    }

    /// What the lane has done.
    pub(super) fn on_lane(&mut self, event: LaneEvent) {
        match event {
            LaneEvent::Input(input) => {
                let mut frozen = None;
                match &input {
                    Input::SnapshotFrozen { snapshot } => frozen = Some(*snapshot),
                    Input::SnapshotStored { id, through } => {
                        let download = self.state.snapshots.download.as_mut();
                        if let Some(download) = download.filter(|download| download.id == *id) {
                            download.on_stored(*through, Instant::now());
                        }
                    }
                    Input::SnapshotReceived { id, .. } => {
                        // Storage may have given it up before it was whole.
                        self.state.snapshots.download.take_if(|download| download.id == *id);
                    }
                    _ => {}
                }
                self.step(input);
                if let Some(snapshot) = frozen {
                    self.on_frozen(snapshot);
                }
            }
            LaneEvent::Failed(id, reason) => {
                tracing::warn!(snapshot = %id, reason, "a snapshot was given up; it is tried again later");
                self.on_own_ended(Err(NotTaken::Failed(reason)));
            }
            LaneEvent::Dropped => self.on_own_ended(Err(NotTaken::Overtaken)),
            LaneEvent::Clean(to) => self.step(Input::MoveLogStart { to }),
            LaneEvent::Broken(error) => self.on_storage_failed(error),
        }
    }

    fn on_frozen(&mut self, snapshot: Snapshot) {
        if self.replica.snapshots().contains(&snapshot) {
            let now = Instant::now();
            self.state.snapshots.frozen = Some((snapshot.id, now));
            self.on_own_ended(Ok(snapshot));
            self.clean(now);
        } else {
            // The log was replaced by a later one meanwhile, and the core does not count this one.
            self.lane.send(Job::Discard(snapshot.id));
            self.on_own_ended(Err(NotTaken::Overtaken));
        }
    }

    fn on_own_ended(&mut self, result: Result<Snapshot, NotTaken>) {
        self.applier.snapshot_ended(!matches!(result, Err(NotTaken::Failed(_))));
        self.state.snapshots.wanted.on_ended(&result, Instant::now());
    }

    /// Does what is due.
    pub(super) fn tend_snapshots(&mut self, now: Instant) {
        self.state.snapshots.wanted.tell_due(now);
        let download = self.state.snapshots.download.as_mut();
        if let Some(download) = download.filter(|download| download.log_at() <= now) {
            download.log(now);
        }
        if self.state.snapshots.clean_at <= now {
            self.state.snapshots.clean_at = now + CLEAN_EVERY;
            self.clean(now);
        }
    }

    /// Has the lane look where the log may begin.
    fn clean(&mut self, now: Instant) {
        let known = self.replica.snapshots().to_vec();
        let keep = self.state.snapshots.served.oldest(&known, now);
        if known.len() > 1 {
            let at_most = begin_at_most(&known, self.state.snapshots.frozen, now);
            self.lane.send(Job::Clean { known, keep, at_most });
        }
    }
}

/// Where the log may begin: at the latest snapshot, or at the one before it if that is the one that was frozen last, and new.
/// One that was received is where the log begins already.
fn begin_at_most(
    known: &[Snapshot],
    frozen: Option<(OffsetAndEpoch, Instant)>,
    now: Instant,
) -> Offset {
    let new = frozen.filter(|(_, at)| now.saturating_duration_since(*at) < NEW_FOR);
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
        let now = Instant::now();
        let at_most = |frozen, seconds| {
            let frozen = Some((id(frozen), now));
            begin_at_most(&known, frozen, now + Duration::from_secs(seconds)).0
        };
        assert_eq!([0, 59, 60, 3600].map(|seconds| at_most(30, seconds)), [20, 20, 30, 30]);
        assert_eq!(at_most(20, 0), 30, "a later one was received since");
        assert_eq!(begin_at_most(&known, None, now), Offset(30), "all were there at the start");
        assert_eq!(begin_at_most(&known[2..], Some((id(30), now)), now), Offset(0));
    }
}
