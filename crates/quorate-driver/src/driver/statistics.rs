//! Counters, latencies and recent elections, for monitoring. They never influence the protocol.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::alarms::Alarm;
use quorate_core::io::{Content, Event, Write};
use quorate_core::message::QuorumDescription;
use quorate_core::{Endpoint, Epoch, Instant, NodeId, Offset, Replica};
use quorate_wire::message::ReplicaDiagnostics;

use super::{Driver, Replies};
use crate::Histogram;

const MAX_ELECTIONS: usize = 32;

/// The activity and progress of a replica. Counters start at zero with the node.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RaftStatistics {
    /// The records that this replica appended as the leader.
    pub appended_records: u64,
    /// The records that this replica fetched from leaders.
    pub fetched_records: u64,
    /// The snapshots that it received from leaders.
    pub installed_snapshots: u64,
    /// The number of epochs whose leader it has learned.
    pub leader_changes: u64,
    /// The time from the append of a batch to its commit, on the leader.
    pub commit_latency: Histogram,
    /// The [durations](Election::duration) of elections, except for the first since the start.
    pub election_latency: Histogram,
    /// The longest commit latency since the previous request for statistics.
    pub slowest_commit: Option<Duration>,
    /// The longest election latency since the previous request for statistics.
    pub slowest_election: Option<Duration>,
    /// The last 32 elections, oldest first.
    pub elections: VecDeque<Election>,
    /// The time since the oldest uncommitted record entered the local log. On a follower this is a
    /// lower bound.
    pub uncommitted_for: Option<Duration>,
    /// The time for which the log has lacked committed records, or zero. `None` until the replica
    /// has caught up with a leader that has committed in the current epoch.
    pub behind_for: Option<Duration>,
    /// The time since this replica last created a snapshot, and the size of that snapshot in bytes.
    pub created_snapshot: Option<(Duration, u64)>,
    /// The progress of all replicas, if this one leads.
    pub quorum: Option<QuorumDescription>,
    /// The leader's endpoint, if this replica follows a leader that responds.
    pub responding_leader: Option<Endpoint>,
    /// Whether the configured static voters are overridden by those in the log.
    pub ignores_static_voters: bool,
    /// Whether this replica has learned that its log is from before a recovery.
    pub is_retired: bool,
    /// See [`Replica::knows_other_history`].
    pub knows_other_history: bool,
    /// A description of another recovery of the cluster, if a peer of this sole voter leads one.
    pub rival: Option<String>,
    /// See [`Replica::is_newcomer`].
    pub is_newcomer: bool,
    /// Whether this replica adds itself to the voters, and that is not committed yet.
    pub is_joining: bool,
    /// The voters that have not fetched within the fetch timeout, if this replica leads.
    pub silent_voters: Vec<NodeId>,
}

impl RaftStatistics {
    /// The number of further voters that can stop fetching before commits stop, if this replica
    /// leads. It ignores all alarms, so a node's metrics can report fewer.
    pub fn failures_tolerated(&self) -> Option<usize> {
        let voters = self.quorum.as_ref()?.voters.len();
        Some(voters.saturating_sub(self.silent_voters.len() + voters / 2 + 1))
    }
}

/// A change of leader or epoch, as one replica saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Election {
    /// The new epoch.
    pub epoch: Epoch,
    /// Its leader.
    pub leader: NodeId,
    /// The previous leader that this replica knew.
    pub previous_leader: Option<NodeId>,
    /// The reason why this replica left the previous leader, as in its `role` log line.
    pub reason: &'static str,
    /// The time from then until it knew the new leader.
    pub duration: Duration,
    /// The time at which it knew the new leader, in milliseconds since 1970.
    pub wall_ms: i64,
}

/// Collects [`RaftStatistics`] on the driver's thread.
#[derive(Default)]
pub(super) struct Recorder {
    totals: RaftStatistics,
    /// The end and the append time of each uncommitted batch of this leader.
    appends: VecDeque<(Offset, Instant)>,
    /// A log end that is not committed yet, and the time at which it was seen.
    uncommitted: Option<(Offset, Instant)>,
    has_caught_up: bool,
    behind_since: Option<Instant>,
    created_snapshot: Option<(Instant, u64)>,
    leader: Option<(Epoch, NodeId)>,
    /// The start of the election in progress, and its reason.
    election: Option<(Instant, &'static str)>,
}

impl Recorder {
    pub(super) fn on_write(&mut self, now: Instant, write: &Write) {
        let Write::Append(batch) = write else { return };
        let records = (batch.end.0 - batch.base.0).unsigned_abs();
        if let Content::Encoded(_) = batch.content {
            self.totals.fetched_records += records;
        } else {
            self.totals.appended_records += records;
            self.appends.push_back((batch.end, now));
        }
    }

    pub(super) fn on_event(&mut self, now: Instant, wall_ms: i64, event: &Event) {
        match *event {
            Event::HighWatermark(committed) => {
                while let Some((_, at)) = self.appends.pop_front_if(|(end, _)| *end <= committed) {
                    let (totals, latency) = (&mut self.totals, now.since(at));
                    totals.commit_latency.record(latency);
                    totals.slowest_commit = totals.slowest_commit.max(Some(latency));
                }
            }
            Event::Role { role, reason, .. } => {
                if role != "leader" {
                    self.appends.clear();
                }
                (self.uncommitted, self.has_caught_up) = (None, false);
                self.election.get_or_insert((now, reason));
            }
            Event::Leader { epoch, leader: Some(leader) } => {
                self.on_leader(now, wall_ms, epoch, leader);
            }
            Event::Installed { .. } => self.totals.installed_snapshots += 1,
            _ => {}
        }
    }

    pub(super) fn on_snapshot_created(&mut self, now: Instant, bytes: u64) {
        self.created_snapshot = Some((now, bytes));
    }

    /// Notes the replica's progress at the end of a turn.
    pub(super) fn observe(&mut self, now: Instant, replica: &Replica, committed: Offset) {
        let log_end = replica.log_end();
        self.uncommitted.take_if(|(end, _)| *end <= committed || *end > log_end);
        if committed < log_end {
            self.uncommitted.get_or_insert((log_end, now));
        }
        if replica.quorum_high_watermark().is_some() {
            (self.has_caught_up, self.behind_since) = (true, None);
        } else {
            self.behind_since.get_or_insert(now);
        }
        // A pre-vote that ends with the same leader is no election.
        if replica.responding_leader().is_some() {
            self.election = None;
        }
    }

    fn on_leader(&mut self, now: Instant, wall_ms: i64, epoch: Epoch, leader: NodeId) {
        let previous = self.leader.replace((epoch, leader));
        if previous == Some((epoch, leader)) {
            return;
        }
        let (since, reason) = self.election.take().unwrap_or((now, "a new leader is known"));
        let (totals, duration) = (&mut self.totals, now.since(since));
        totals.leader_changes += 1;
        if previous.is_some() {
            totals.election_latency.record(duration);
            totals.slowest_election = totals.slowest_election.max(Some(duration));
        }
        if totals.elections.len() == MAX_ELECTIONS {
            totals.elections.pop_front();
        }
        let previous_leader = previous.map(|(_, leader)| leader);
        let election = Election { epoch, leader, previous_leader, reason, duration, wall_ms };
        totals.elections.push_back(election);
    }
}

impl<R: Replies> Driver<R> {
    /// Returns the statistics as of the last [flush](Driver::flush).
    pub fn statistics(&mut self, now: Instant) -> RaftStatistics {
        let is_joining = self.replica.is_joining() || self.is_needed_spare(now);
        let recorder = &mut self.recorder;
        let oldest = recorder.appends.front().or(recorder.uncommitted.as_ref());
        let behind_for = recorder.behind_since.map_or(Duration::ZERO, |since| now.since(since));
        let responding = self.replica.responding_leader().and(self.replica.leader_endpoint());
        RaftStatistics {
            uncommitted_for: oldest.map(|(_, since)| now.since(*since)),
            behind_for: recorder.has_caught_up.then_some(behind_for),
            created_snapshot: recorder.created_snapshot.map(|(at, bytes)| (now.since(at), bytes)),
            responding_leader: responding.cloned(),
            ignores_static_voters: self.replica.ignores_static_voters(),
            is_retired: self.replica.is_retired(),
            knows_other_history: self.replica.knows_other_history(),
            rival: self.alarms.rival.as_ref().map(Alarm::message),
            is_newcomer: self.replica.is_newcomer(),
            is_joining,
            silent_voters: self.replica.silent_voters(now),
            quorum: self.replica.describe_quorum(now),
            slowest_commit: recorder.totals.slowest_commit.take(),
            slowest_election: recorder.totals.slowest_election.take(),
            ..recorder.totals.clone()
        }
    }

    /// Sets the alarms about the application. Returns the progress of all replicas if this
    /// one leads, and the reason why its snapshots fail.
    pub fn on_app_report(
        &mut self,
        now: Instant,
        alarms: Vec<Alarm>,
    ) -> (Option<QuorumDescription>, Option<String>) {
        self.alarms.of_app = alarms;
        (self.replica.describe_quorum(now), self.alarms.snapshot_error().map(str::to_owned))
    }

    /// Sets or clears [`RaftStatistics::rival`], and with it the alarm `two-histories`.
    pub fn set_rival(&mut self, alarm: Option<Alarm>) {
        self.alarms.rival = alarm;
    }

    /// Returns the driver's part of the diagnostics in a DescribeReplica response.
    pub fn diagnostics(&self, now: Instant) -> ReplicaDiagnostics {
        self.alarms.diagnostics(now, &self.replica)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::message::{
        CurrentLeader, ErrorCode, FetchOutcome, FetchResponse, Received, Response,
    };

    use super::*;
    use crate::driver::fixture::observer;

    fn at(ms: u64) -> Instant {
        Instant::from_start(Duration::from_millis(ms))
    }

    fn role(role: &'static str, reason: &'static str) -> Event {
        Event::Role { role, epoch: Epoch(1), reason }
    }

    fn leader(epoch: i32, id: i32) -> Event {
        Event::Leader { epoch: Epoch(epoch), leader: Some(NodeId(id)) }
    }

    #[test]
    fn an_election_keeps_its_first_reason_and_the_list_is_bounded() {
        let mut recorder = Recorder::default();
        for (ms, event) in [
            (0, role("unattached", "started")),
            (10, leader(1, 1)),
            (100, role("prospective", "fetch timeout")),
            (110, leader(1, 1)),
            (120, role("candidate", "won the pre-vote")),
            (130, leader(2, 2)),
        ] {
            recorder.on_event(at(ms), 0, &event);
        }
        let last = recorder.totals.elections.back().unwrap();
        assert_eq!((last.reason, last.duration.as_millis()), ("fetch timeout", 30));
        assert_eq!((last.previous_leader, recorder.totals.leader_changes), (Some(NodeId(1)), 2));
        (3..100).for_each(|epoch| recorder.on_event(at(200), 0, &leader(epoch, 1)));
        assert_eq!(recorder.totals.elections.len(), MAX_ELECTIONS);
    }

    #[test]
    fn uncommitted_and_missing_records_are_timed_from_their_first_turn() {
        let (mut driver, first) = observer();
        let mut fetch = (NodeId(-2), first);
        driver.flush(at(100));
        let before = driver.statistics(at(300));
        assert_eq!(before.uncommitted_for, Some(Duration::from_millis(300)));
        assert_eq!(before.behind_for, None);
        // Responds to a Fetch without records, and returns both times 100 ms later.
        let mut respond = |ms, high_watermark| {
            let endpoint = Some(Endpoint::new("leader", 9093));
            let response = Response::Fetch(FetchResponse {
                error: ErrorCode::NONE,
                current: CurrentLeader { epoch: Epoch(1), leader: Some(NodeId(2)), endpoint },
                high_watermark: Some(Offset(high_watermark)),
                log_start: Some(Offset(0)),
                outcome: FetchOutcome::Records(Received::default()),
            });
            driver.on_response(at(ms), fetch.0, fetch.1, Ok(response));
            driver.flush(at(ms));
            while let Some((through, _)) = std::mem::take(&mut driver.actions().writes).pop() {
                driver.on_durable(at(ms), through);
                driver.flush(at(ms));
            }
            let (to, id, _) = driver.actions().requests.pop().expect("the next Fetch");
            fetch = (to.id, id);
            let after = driver.statistics(at(ms + 100));
            [after.uncommitted_for, after.behind_for].map(|it| it.map(|it| it.as_millis()))
        };
        // The first response only names the leader.
        respond(400, 2);
        assert_eq!(respond(500, 2), [None, Some(0)]);
        assert_eq!(respond(600, 9), [None, Some(100)]);
        assert_eq!(respond(700, 9), [None, Some(200)]);
    }

    #[test]
    fn a_batch_that_another_leader_commits_has_no_commit_latency() {
        let mut recorder = Recorder::default();
        recorder.appends.extend([(Offset(5), at(0)), (Offset(9), at(1))]);
        recorder.on_event(at(7), 0, &Event::HighWatermark(Offset(5)));
        recorder.on_event(at(8), 0, &role("resigned", "shutting down"));
        recorder.on_event(at(9), 0, &Event::HighWatermark(Offset(9)));
        let latency = &recorder.totals.commit_latency;
        assert_eq!((latency.count(), latency.sum().as_millis()), (1, 7));
        assert_eq!(recorder.totals.slowest_commit, Some(Duration::from_millis(7)));
    }
}
