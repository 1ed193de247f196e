//! Rate-limited logging of alarms and rejected messages, and the diagnostics of DescribeReplica.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::io::Event;
use quorate_core::{Epoch, Instant, NodeId, Offset, RateLimit, Replica};
use quorate_rpc::diagnostics::describe_alarm;
use quorate_storage::StoreWrite;
use quorate_wire::message::{DescribedLeader, ReplicaDiagnostics};

use super::Replies;
use super::attendance::Attendance;
use super::logging::TARGET;
use super::snapshots::SnapshotState;
use super::spares::PoolStatus;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two log lines about the same thing.
const REPEAT_SECONDS: u64 = 30;
/// The number of epochs whose leader is remembered.
const MAX_LEADERS: usize = 64;
/// The time after a quorum's first batch within which its other voters are expected to start.
const FIRST_START_MS: i64 = 10_000;
/// The longest that a vote with an empty log goes unreported while the log stays empty. The first
/// fetch decides sooner, but can take seconds on a busy machine.
const FIRST_FETCH: Duration = Duration::from_secs(60);
const SNAPSHOT_STALL: Duration = Duration::from_secs(60);
const SNAPSHOT_STALLED: &str = "the snapshot has made no progress for a minute, because the code \
                                that produces it or the disk is blocked";

#[derive(Default)]
pub(super) struct Alarms {
    next_check: Instant,
    alarms: RateLimit<(&'static str, i32), REPEAT_SECONDS>,
    rejections: RateLimit<String, REPEAT_SECONDS>,
    has_logged_setting: bool,
    /// Tools compare this across nodes to find two histories.
    leaders: BTreeMap<Epoch, NodeId>,
    /// The earliest creation time of a quorum for which this node counts as starting with it.
    new_since_ms: Option<i64>,
    empty_vote_at: Option<Instant>,
    /// The timestamp of the batch at offset 0, if it was appended since the start.
    first_batch_ms: Option<i64>,
    /// The reason why the last snapshot failed, unless a later one succeeded.
    snapshot_error: Option<String>,
    is_snapshot_stalled: bool,
    pub(super) attendance: Attendance,
    /// The alarm about another recovery of the cluster.
    pub(super) rival: Option<Alarm>,
    /// The alarms about an application.
    pub(super) of_app: Vec<Alarm>,
    pub(super) pool: PoolStatus,
}

impl Alarms {
    pub(super) fn new(
        stored_leader: Option<(Epoch, NodeId)>,
        formatted_ms: Option<i64>,
        started_ms: i64,
        attendance: Attendance,
    ) -> Alarms {
        let new_since_ms = formatted_ms.map(|ms| ms.max(started_ms.saturating_sub(FIRST_START_MS)));
        Alarms {
            leaders: stored_leader.into_iter().collect(),
            new_since_ms,
            attendance,
            ..Alarms::default()
        }
    }

    /// Returns the replica's alarms, except for a harmless vote with an empty log.
    ///
    /// To the replica, a voter of a new quorum that has not fetched yet looks like one that lost
    /// its log. The vote is harmless if the node was formatted before the first batch and started
    /// with the quorum. The format time alone proves nothing: `meta.properties` can outlive a log.
    fn active(&self, now: Instant, replica: &Replica) -> Vec<Alarm> {
        let is_harmless = self.new_since_ms.is_some_and(|since_ms| match self.first_batch_ms {
            Some(first_batch_ms) => since_ms <= first_batch_ms,
            None if replica.log_end() != Offset::ZERO => false,
            None => self.empty_vote_at.is_none_or(|at| now < at + FIRST_FETCH),
        });
        let mut alarms = replica.alarms(now);
        alarms.retain(|alarm| !(is_harmless && alarm.kind == AlarmKind::EmptyLogVote));
        alarms.extend_from_slice(&self.pool.alarms);
        let node = replica.id();
        alarms.extend(self.rival.clone());
        if let Some(reason) = self.snapshot_error() {
            let cause =
                format!("node {node} cannot write a snapshot, so its log grows without limit");
            let step = format!(
                "Remove the cause, and the node tries again by itself. The error is: {reason}"
            );
            alarms.push(Alarm::new(AlarmKind::SnapshotsFailing, node, cause, step));
        }
        alarms.extend_from_slice(&self.of_app);
        self.attendance.add_alarms(now, node, &mut alarms);
        alarms
    }

    /// Records the result of a snapshot. The reason can quote the state, so it is cut and escaped.
    pub(super) fn on_snapshot(&mut self, error: Option<&str>) {
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        self.snapshot_error = error.map(|text| text.chars().take(300).map(printable).collect());
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.of_app.iter().any(|alarm| alarm.kind == AlarmKind::StateDiverged)
    }

    pub(super) fn snapshot_error(&self) -> Option<&str> {
        self.is_snapshot_stalled.then_some(SNAPSHOT_STALLED).or(self.snapshot_error.as_deref())
    }

    pub(super) fn on_write(&mut self, write: &StoreWrite) {
        if let StoreWrite::Append(batch) = write
            && batch.base == Offset::ZERO
        {
            self.first_batch_ms.get_or_insert(batch.max_timestamp);
        }
    }

    /// Logs the active alarms. It needs no timer, because their causes keep waking the driver.
    pub(super) fn check(
        &mut self,
        now: Instant,
        replica: &mut Replica,
        snapshots: &mut SnapshotState<impl Replies>,
    ) {
        if now < self.next_check {
            return;
        }
        self.next_check = now + CHECK_INTERVAL;
        self.is_snapshot_stalled = snapshots.requests.stalled_for(now) >= SNAPSHOT_STALL;
        let is_downloading = |id| snapshots.served.downloaders(now).any(|(key, _)| key.id == id);
        let (_, leader) = replica.epoch_and_leader();
        if leader.is_some_and(|leader| leader != replica.id()) {
            self.attendance.on_other_leader();
        }
        self.attendance.observe(now, replica.describe_quorum(now).as_ref(), is_downloading);
        if replica.log_end() == Offset::ZERO
            && replica.alarms(now).iter().any(|alarm| alarm.kind == AlarmKind::EmptyLogVote)
        {
            self.empty_vote_at.get_or_insert(now);
        }
        for alarm in self.active(now, replica) {
            let Alarm { kind, node, .. } = alarm;
            let is_due = match kind {
                // These have their own log lines.
                AlarmKind::IntegrityFault | AlarmKind::UnderRepair => false,
                AlarmKind::NeverCampaigns => !std::mem::replace(&mut self.has_logged_setting, true),
                _ => self.alarms.admit(now, (kind.code(), node.0)).is_some(),
            };
            if is_due {
                tracing::warn!(target: TARGET, alarm = kind.code(), "{}", alarm.message());
            }
        }
    }

    pub(super) fn on_event(&mut self, now: Instant, event: &Event) {
        match event {
            Event::Leader { epoch, leader: Some(leader) } => {
                self.leaders.insert(*epoch, *leader);
                if self.leaders.len() > MAX_LEADERS {
                    self.leaders.pop_first();
                }
            }
            Event::Refused { peer, what } => {
                // Messages that differ only in their numbers are repeats.
                let subject = what.chars().filter(char::is_ascii_alphabetic).take(64).collect();
                if let Some(suppressed) = self.rejections.admit(now, subject) {
                    let peer = peer.map(|peer| peer.0);
                    tracing::warn!(target: TARGET, peer, suppressed, "rejected a message: {what}");
                }
            }
            _ => {}
        }
    }

    pub(super) fn diagnostics(&self, now: Instant, replica: &Replica) -> ReplicaDiagnostics {
        let leaders = self.leaders.iter().map(|(epoch, leader)| DescribedLeader {
            epoch: epoch.0,
            leader_id: leader.0,
            ..DescribedLeader::default()
        });
        ReplicaDiagnostics {
            alarms: self.active(now, replica).into_iter().map(describe_alarm).collect(),
            leaders: leaders.collect(),
            pool: self.pool.description.clone(),
            is_empty_voter: replica.repair_status().is_some_and(|repair| repair.is_empty),
            ..ReplicaDiagnostics::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::OffsetAndEpoch;

    use super::*;
    use crate::driver::fixture::observer;

    fn at(seconds: u64) -> Instant {
        Instant::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn a_snapshot_without_progress_raises_an_alarm_until_it_continues() {
        let ((mut driver, _), id) = (observer(), OffsetAndEpoch::new(Offset(2), Epoch(1)));
        let progress = driver.snapshots.requests.on_taken(id, false, at(0));
        let mut records = progress.count(Box::new(std::iter::repeat(Bytes::from("a"))));
        let mut is_failing = |seconds| {
            driver.flush(at(seconds));
            let alarms = driver.alarms.active(at(seconds), &driver.replica);
            let is_raised = alarms.iter().any(|it| it.kind == AlarmKind::SnapshotsFailing);
            assert_eq!(driver.alarms.snapshot_error().is_some(), is_raised);
            is_raised
        };
        assert_eq!([59, 60].map(&mut is_failing), [false, true]);
        records.next();
        assert_eq!([70, 129, 130].map(is_failing), [false, false, true]);
    }
}
