//! A leader's record of how each voter keeps up, for its alarms and its voter pool.
//!
//! A slow or crashing voter looks healthy in some samples. Its dropouts are therefore forgotten only
//! after it has kept up for a continuous period. They also outlast an election that the same leader
//! wins, because each crash ends the epoch if the majority depends on that voter.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::config::Config;
use quorate_core::message::{FetchRequest, FetcherHighWatermark, QuorumDescription};
use quorate_core::{Epoch, Instant, NodeId, ReplicaKey};

use super::{Driver, Replies};

/// The time of silence or lag that raises an alarm. A restart takes less.
const LASTING: Duration = Duration::from_secs(30);
const MAX_RECOVERY: Duration = Duration::from_secs(120);
/// The alarm ends sooner than the memory: after this time, or the usual time between the dropouts.
const MIN_ALARM: Duration = Duration::from_secs(20);
/// One restart can cause two dropouts, if the voter pauses again while it catches up.
const REPEATED: u32 = 3;

#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum State {
    CaughtUp,
    Behind,
    Silent,
}

struct Record {
    key: ReplicaKey,
    state: State,
    /// The time at which it entered that state.
    since: Instant,
    /// Whether its last Fetch had a high watermark. A process that has just started has none.
    knows_commit: bool,
    dropouts: Option<Dropouts>,
}

#[derive(Clone, Copy)]
struct Dropouts {
    count: u32,
    first: Instant,
    last: Instant,
}

impl Record {
    fn enter(&mut self, now: Instant, state: State, is_its_fault: bool) {
        if state > self.state && is_its_fault {
            let (count, first) = self.dropouts.map_or((0, now), |it| (it.count, it.first));
            self.dropouts = Some(Dropouts { count: count.saturating_add(1), first, last: now });
        }
        if state != self.state {
            (self.state, self.since) = (state, now);
        }
    }

    fn repeated_dropouts(&self) -> Option<Dropouts> {
        self.dropouts.filter(|it| it.count >= REPEATED)
    }
}

/// Empty unless this node leads, or has led recently and has met no successor.
#[derive(Default)]
pub(super) struct Attendance {
    max_silence: Duration,
    max_lag: Duration,
    /// The time for which a voter must keep up until its dropouts are forgotten.
    recovery: Duration,
    /// The epoch that this node leads.
    epoch: Option<Epoch>,
    /// The last observation as the leader.
    observed_at: Instant,
    voters: BTreeMap<NodeId, Record>,
    /// See [`Driver::set_listed_voters`].
    listed: Option<Vec<NodeId>>,
}

impl<R: Replies> Driver<R> {
    /// Sets the voters in an application's configuration. It only changes the advice about a silent
    /// voter that is not among them.
    pub fn set_listed_voters(&mut self, listed: Option<Vec<NodeId>>) {
        self.alarms.attendance.listed = listed;
    }
}

impl Attendance {
    /// `delay` is the time after which a pool replaces a voter.
    pub(super) fn new(config: &Config, delay: Option<Duration>) -> Attendance {
        let max_lag = config.check_quorum_timeout();
        let recovery = delay.map_or(MAX_RECOVERY, |it| (it / 2).max(max_lag).min(MAX_RECOVERY));
        Attendance { max_silence: config.fetch_timeout, max_lag, recovery, ..Default::default() }
    }

    /// Forgets all dropouts. This node will not see how the voters keep up with another leader.
    pub(super) fn on_other_leader(&mut self) {
        self.voters.clear();
    }

    /// Notices a restart that is too quick to show as silence.
    pub(super) fn on_fetch(&mut self, now: Instant, fetch: &FetchRequest) {
        if self.epoch.is_none() {
            return;
        }
        let Some(record) = self.voters.get_mut(&fetch.replica.id) else { return };
        let knows_commit = fetch.high_watermark != FetcherHighWatermark::Unknown;
        if std::mem::replace(&mut record.knows_commit, knows_commit) && !knows_commit {
            record.enter(now, State::Silent, true);
        }
    }

    pub(super) fn observe(
        &mut self,
        now: Instant,
        quorum: Option<&QuorumDescription>,
        is_downloading: impl Fn(NodeId) -> bool,
    ) {
        let Some(QuorumDescription { epoch, voters, .. }) = quorum else {
            self.epoch = None;
            return;
        };
        let unobserved = now.since(self.observed_at);
        // A leader that was paused has not been listening.
        let has_listened = unobserved < self.max_silence;
        if self.epoch != Some(*epoch) {
            self.begin_epoch(now, unobserved);
        }
        self.voters.retain(|_, record| voters.iter().any(|voter| voter.key == record.key));
        (self.epoch, self.observed_at) = (Some(*epoch), now);
        for voter in voters {
            let is_downloading = is_downloading(voter.key.id);
            let state = if is_downloading {
                State::Behind
            } else if voter.last_fetch.is_none_or(|age| age >= self.max_silence) {
                State::Silent
            } else if voter.last_caught_up.is_none_or(|age| age > self.max_lag) {
                State::Behind
            } else {
                State::CaughtUp
            };
            let key = voter.key;
            let new = Record { key, state, since: now, knows_commit: false, dropouts: None };
            let record = self.voters.entry(key.id).or_insert(new);
            record.enter(now, state, has_listened);
            let has_recovered = state == State::CaughtUp && record.since + self.recovery <= now;
            if has_recovered || is_downloading {
                record.dropouts = None;
            }
        }
    }

    /// Keeps only the recent dropouts. Every voter is silent until it finds the new leader, which
    /// must not count as another dropout.
    fn begin_epoch(&mut self, now: Instant, unobserved: Duration) {
        let is_recent = unobserved < self.recovery;
        self.voters.retain(|_, record| is_recent && record.dropouts.is_some());
        for record in self.voters.values_mut() {
            (record.state, record.since, record.knows_commit) = (State::Silent, now, false);
        }
    }

    pub(super) fn has_dropped_out(&self, voter: NodeId) -> bool {
        self.voters.get(&voter).is_some_and(|it| it.dropouts.is_some())
    }

    /// The time for which a voter has kept dropping out.
    pub(super) fn failing_for(&self, voter: NodeId) -> Duration {
        let dropouts = self.voters.get(&voter).and_then(Record::repeated_dropouts);
        dropouts.map_or(Duration::ZERO, |it| it.last.since(it.first))
    }

    fn step_for_silent(&self, voter: NodeId) -> String {
        if self.listed.as_ref().is_none_or(|listed| listed.contains(&voter)) {
            return format!("Start node {voter}, or read its log");
        }
        format!(
            "Node {voter} is not in the leader's list for `create_or_join`, but a shorter list \
             removes no voter. If the node is gone for good, call `remove_voter({voter})`; \
             otherwise start it",
        )
    }

    pub(super) fn add_alarms(&self, now: Instant, leader: NodeId, alarms: &mut Vec<Alarm>) {
        if self.epoch.is_none() {
            return;
        }
        for (&voter, record) in &self.voters {
            let (is_lasting, limit) = (now.since(record.since) >= LASTING, LASTING.as_secs());
            if is_lasting && record.state == State::Silent {
                let cause = format!(
                    "voter {voter} has acknowledged nothing to leader {leader} for over {limit} s",
                );
                let step = self.step_for_silent(voter);
                alarms.push(Alarm::new(AlarmKind::VoterDown, voter, cause, step));
            }
            let is_recent = |it: &Dropouts| {
                let gap = it.last.since(it.first) / (it.count - 1);
                record.state != State::CaughtUp || now.since(record.since) < gap.max(MIN_ALARM)
            };
            let symptom = match record.repeated_dropouts().filter(is_recent) {
                Some(Dropouts { count, first, .. }) => format!(
                    "has restarted, stopped fetching or fallen behind {count} times in {} s",
                    now.since(first).as_secs()
                ),
                None if is_lasting && record.state == State::Behind => {
                    format!("has been catching up for over {limit} s")
                }
                None => continue,
            };
            let cause = format!("voter {voter} {symptom}, so the quorum cannot rely on it");
            let step = format!(
                "Stop no other voter. Read the log of node {voter}, and check its disk and its \
                 network",
            );
            alarms.push(Alarm::new(AlarmKind::LaggingVoter, voter, cause, step));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::message::ReplicaProgress;

    use super::*;

    /// Each letter is a second in which the voter is caught up (`.`), behind, silent or downloading.
    /// `!` is an election that the same leader wins, `-` has no leader, and `o` has another one.
    /// Returns the alarms at the end, and the seconds of failure.
    fn after(samples: &str) -> (Vec<&'static str>, u64) {
        with_recovery(Duration::from_secs(5), samples)
    }

    fn with_recovery(recovery: Duration, samples: &str) -> (Vec<&'static str>, u64) {
        let (seconds, key) = (Duration::from_secs, ReplicaKey::new(NodeId(2), None));
        let (max_silence, max_lag) = (seconds(2), seconds(3));
        let mut attendance = Attendance { max_silence, max_lag, recovery, ..Default::default() };
        let (mut now, mut epoch, mut alarms) = (Instant::default(), Epoch(1), Vec::new());
        for letter in samples.chars() {
            let age = |fresh: &str| Some(seconds(if fresh.contains(letter) { 0 } else { 9 }));
            let (last_fetch, last_caught_up) = (age(".b"), age("."));
            epoch.0 += i32::from(letter == '!');
            let quorum = QuorumDescription {
                leader: NodeId(1),
                epoch,
                high_watermark: None,
                voters: vec![ReplicaProgress { key, log_end: None, last_fetch, last_caught_up }],
                observers: Vec::new(),
                nodes: Default::default(),
            };
            now = now + seconds(1);
            if letter == 'o' {
                attendance.on_other_leader();
            }
            let leads = !"-o".contains(letter);
            attendance.observe(now, leads.then_some(&quorum), |_| letter == 'd');
        }
        attendance.add_alarms(now, NodeId(1), &mut alarms);
        (alarms.iter().map(|it| it.kind.code()).collect(), attendance.failing_for(key.id).as_secs())
    }

    #[test]
    fn only_a_continuous_recovery_erases_repeated_dropouts() {
        for samples in [".s.s.s", ".sbsbs.", ".s.s.s....."] {
            assert_eq!(after(samples), (vec!["lagging-voter"], 4), "{samples}");
        }
        for samples in [".ssssbsb.", ".s.s.s......", ".s.s......s", ".s.s.so!.", ".sdsdsds"] {
            assert_eq!(after(samples), (vec![], 0), "{samples}");
        }
    }

    #[test]
    fn a_crash_loop_is_reported_although_each_crash_ends_the_epoch() {
        assert_eq!(after(".s-!.s-!.s-!."), (vec!["lagging-voter"], 8));
    }

    #[test]
    fn elections_are_no_dropouts_and_only_a_leader_reports() {
        for samples in [".!.!.!.!.", ".s.-!.-!.-!.", ".s.s.s-", ".s.s.s-----!."] {
            assert!(after(samples).0.is_empty(), "{samples}");
        }
        assert_eq!(after(&("s".repeat(20) + "-!" + &"s".repeat(20))), (vec![], 0));
    }

    #[test]
    fn a_slow_crash_loop_is_reported_between_its_crashes() {
        let crashes = (".".repeat(59) + "s").repeat(3);
        for (seconds, codes) in [(59, vec!["lagging-voter"]), (62, vec![])] {
            assert_eq!(
                with_recovery(MAX_RECOVERY, &(crashes.clone() + &".".repeat(seconds))),
                (codes, 120)
            );
        }
    }

    #[test]
    fn lasting_silence_or_lag_is_an_alarm_until_it_ends() {
        for (letter, code) in [("s", "voter-down"), ("b", "lagging-voter"), ("d", "lagging-voter")]
        {
            assert_eq!(after(&letter.repeat(30)), (vec![], 0));
            assert_eq!(after(&letter.repeat(31)), (vec![code], 0));
            assert_eq!(after(&(letter.repeat(31) + ".")), (vec![], 0));
        }
    }
}
