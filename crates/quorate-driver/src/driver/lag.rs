//! A leader whose state machine lags hands over to a voter that keeps up.
//!
//! Every node measures the delay of its own state machine. Only a leader whose delay has reached
//! the limit sends requests. There is no timer, because the followers' fetches wake a leader that
//! can hand over. `docs/protocol/lagging-leader.md` has the rules and their reasons.
//!
//! Differs from Kafka, whose leader stays for as long as its Raft thread runs.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::config::Config;
use quorate_core::io::CorrelationId;
use quorate_core::message::Unreachable;
use quorate_core::{Epoch, Instant, ListenerName, NodeId, Offset};
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::message::DescribeApplyResponse;

use super::{Driver, Replies, TARGET};
use crate::service::ReplyId;

/// A successor may be behind by the leader's delay divided by this.
const HYSTERESIS: u32 = 4;
/// One round of the service may take this many times the limit. Any leader would have that work.
const ROUND_FACTOR: u32 = 5;
/// A handover is recent until no leader has asked for this many times the stall that it needed.
const MEMORY_FACTOR: u32 = 10;
const MAX_BACKOFF_DOUBLINGS: u8 = 8;

/// The activity of the apply thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApplyActivity {
    /// The time for which it has been working on one task, or has been due to start one.
    pub task_age: Duration,
    /// The part of that time which belongs to the service's current round.
    pub round_age: Duration,
    /// The duration of a slow task that ended just before this one began, or just now.
    pub previous_task: Duration,
    /// The total time in rounds of the service, including the current one.
    pub in_service: Duration,
    /// Whether the service cannot replay the log.
    pub has_replay_failed: bool,
}

/// A high watermark that the state machine has not reached, and the time at which it was known.
struct Mark {
    committed: Offset,
    at: Instant,
    in_service: Duration,
}

pub(super) struct Lag {
    limit: Duration,
    fetch_timeout: Duration,
    listener: ListenerName,
    campaigns: bool,
    activity: ApplyActivity,
    applied: Offset,
    committed: Offset,
    /// Oldest first. Their distance grows with the age of the first, which keeps them few.
    marks: VecDeque<Mark>,
    search: Search,
    next_round_at: Instant,
    handovers: Handovers,
    /// The epoch that this node leads, and the time since which it has led without a delay.
    leading: Option<(Epoch, Instant)>,
    /// Whether that time has reached the limit in this epoch.
    has_kept_up: bool,
}

/// This node's recent handovers.
#[derive(Default)]
struct Handovers {
    count: u8,
    memory: Duration,
    until: Instant,
}

impl Handovers {
    /// Returns their number, and keeps them recent: some leader lags, perhaps for the same reason.
    /// Otherwise a leader that waits out the backoff would outlast the other voters' memory.
    fn renew(&mut self, now: Instant) -> u8 {
        if self.until <= now {
            *self = Handovers::default();
        }
        self.until = now + self.memory;
        self.count
    }

    fn add(&mut self, now: Instant, memory: Duration) {
        self.count = (self.renew(now) + 1).min(MAX_BACKOFF_DOUBLINGS);
        self.memory = memory.max(self.memory);
        self.until = now + self.memory;
    }
}

/// The search for a successor. It ends when the delay is below the limit again.
#[derive(Default)]
struct Search {
    /// The voters that this round has yet to ask. There is one connection for these requests.
    unasked: VecDeque<NodeId>,
    call: Option<Call>,
    failed_rounds: u32,
    transfers: u32,
}

struct Call {
    id: CorrelationId,
    to: NodeId,
    until: Instant,
    response: Option<DescribeApplyResponse>,
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Unfit,
    /// The voter keeps up, but has itself handed over recently.
    BackingOff,
    Successor,
}

impl Lag {
    pub(super) fn new(config: &Config, limit: Duration) -> Lag {
        Lag {
            limit: limit.max(config.check_quorum_timeout()).max(Duration::from_millis(1)),
            fetch_timeout: config.fetch_timeout,
            listener: config.default_listener.clone(),
            campaigns: config.campaigns,
            activity: ApplyActivity::default(),
            applied: Offset::ZERO,
            committed: Offset::ZERO,
            marks: VecDeque::new(),
            search: Search::default(),
            next_round_at: Instant::default(),
            handovers: Handovers::default(),
            leading: None,
            has_kept_up: false,
        }
    }

    /// Whether a DescribeApply request is in flight.
    pub(super) fn is_calling(&self) -> bool {
        self.search.call.is_some()
    }

    fn observe_leadership(&mut self, now: Instant, epoch: Option<Epoch>) {
        if self.leading.map(|(led, _)| led) != epoch {
            (self.leading, self.has_kept_up) = (epoch.map(|epoch| (epoch, now)), false);
        }
        if self.has_kept_up {
            return;
        }
        // A pause between two slow tasks is not enough, because every node can have such tasks.
        let is_delayed = self.delay(now) >= self.limit / HYSTERESIS;
        if let Some((_, since)) = &mut self.leading {
            if is_delayed {
                *since = now;
            }
            self.has_kept_up = now.since(*since) >= self.limit;
        }
    }

    pub(super) fn on_response(
        &mut self,
        id: CorrelationId,
        response: Result<ExtensionResponse, Unreachable>,
    ) {
        let Some(call) = self.search.call.as_mut().filter(|call| call.id == id) else { return };
        match response {
            Ok(ExtensionResponse::DescribeApply(Ok(it))) if it.node_id == call.to.0 => {
                call.response = Some(it);
            }
            // This includes Java controllers and older releases, whose progress is unknown.
            _ => self.search.call = None,
        }
    }

    fn observe(&mut self, now: Instant, committed: Offset, applied: Offset) {
        (self.committed, self.applied) = (committed, applied);
        while self.marks.pop_front_if(|mark| mark.committed <= applied).is_some() {}
        let is_due = self.marks.front().zip(self.marks.back()).is_none_or(|(first, last)| {
            let distance = now.since(first.at).max(self.limit) / 16;
            last.committed < committed && last.at + distance <= now
        });
        if is_due && applied < committed {
            self.marks.push_back(Mark { committed, at: now, in_service: self.activity.in_service });
        }
    }

    /// The time for which the oldest committed batch or a request may have waited for the state
    /// machine. The service's rounds do not count, unless a single one is very long.
    fn delay(&self, now: Instant) -> Duration {
        let ApplyActivity { task_age, round_age, previous_task, in_service, .. } = self.activity;
        let backlog = self.marks.front().map_or(Duration::ZERO, |mark| {
            now.since(mark.at).saturating_sub(in_service.saturating_sub(mark.in_service))
        });
        // A forwarded write can wait for two tasks: behind its node's last request, then in its own.
        let in_tasks = previous_task + task_age.saturating_sub(round_age);
        backlog.max(in_tasks).max(round_age / ROUND_FACTOR)
    }

    fn judge(&self, now: Instant, voter: &DescribeApplyResponse) -> Verdict {
        let delay = self.delay(now);
        let allowance = delay / HYSTERESIS;
        let recent = self.marks.iter().find(|mark| now.since(mark.at) <= allowance);
        let needed = recent.map_or(self.committed, |mark| mark.committed).max(self.applied);
        let is_stalled =
            !u64::try_from(voter.task_age_ms).is_ok_and(|ms| Duration::from_millis(ms) < allowance);
        if !voter.can_lead || is_stalled || Offset(voter.applied_offset) < needed {
            Verdict::Unfit
        } else if delay < self.limit_for(voter) {
            Verdict::BackingOff
        } else {
            Verdict::Successor
        }
    }

    fn limit_for(&self, voter: &DescribeApplyResponse) -> Duration {
        // This stall has not moved here with the leadership. A request's retry can come much later.
        if self.has_kept_up && !self.is_round_too_long() {
            return self.limit;
        }
        let doublings = voter.recent_handovers.unsigned_abs().min(MAX_BACKOFF_DOUBLINGS);
        self.limit.saturating_mul(1 << doublings)
    }

    fn is_round_too_long(&self) -> bool {
        self.activity.round_age / ROUND_FACTOR >= self.limit
    }

    fn on_transfer(&mut self, now: Instant, to: &DescribeApplyResponse) {
        if self.search.transfers == 0 {
            let factor = MEMORY_FACTOR * if self.is_round_too_long() { ROUND_FACTOR } else { 1 };
            self.handovers.add(now, self.limit_for(to).saturating_mul(factor));
        }
        self.search.unasked.clear();
        // A transfer that fails has paused the appends.
        self.next_round_at = now + self.pause(self.search.transfers.min(5));
        self.search.transfers = self.search.transfers.saturating_add(1);
    }

    fn pause(&self, doublings: u32) -> Duration {
        (self.limit / 4).saturating_mul(1 << doublings)
    }
}

impl<R: Replies> Driver<R> {
    /// Reports the activity of the apply thread. Call it together with [`Driver::on_applied`], and
    /// call both before passing in a DescribeApply request.
    pub fn on_apply_activity(&mut self, activity: ApplyActivity) {
        self.lag.activity = activity;
    }

    pub(super) fn on_describe_apply(&mut self, now: Instant, id: ReplyId) {
        self.lag.handovers.renew(now);
        let response = self.describe_apply(now);
        self.actions.extension_responses.push((id, ExtensionResponse::DescribeApply(Ok(response))));
    }

    pub(super) fn describe_apply(&self, now: Instant) -> DescribeApplyResponse {
        let ApplyActivity { task_age, has_replay_failed, .. } = self.lag.activity;
        let mut response = DescribeApplyResponse::default();
        (response.node_id, response.applied_offset) = (self.replica.id().0, self.reads.applied.0);
        response.task_age_ms = i64::try_from(task_age.as_millis()).unwrap_or(i64::MAX);
        let Handovers { count, until, .. } = self.lag.handovers;
        response.recent_handovers = if now < until { count.cast_signed() } else { 0 };
        response.can_lead = self.lag.campaigns
            && !(has_replay_failed || self.is_leaving() || self.replica.is_under_repair());
        response
    }

    pub(super) fn run_lag(&mut self, now: Instant) {
        self.lag.observe(now, self.committed, self.reads.applied);
        self.lag.observe_leadership(now, self.replica.leading_epoch());
        if self.lag.delay(now) < self.lag.limit {
            self.lag.search = Search::default();
        } else if self.replica.leading_epoch().is_none()
            || self.is_leaving()
            || self.transfers.is_leading_one()
        {
            let search = &mut self.lag.search;
            *search = Search { transfers: search.transfers, ..Search::default() };
        } else {
            self.search_successor(now);
        }
    }

    fn search_successor(&mut self, now: Instant) {
        let has_ended = |call: &mut Call| call.response.is_some() || call.until <= now;
        if let Some(Call { to, response: Some(voter), .. }) =
            self.lag.search.call.take_if(has_ended)
        {
            match self.lag.judge(now, &voter) {
                Verdict::Unfit => {}
                Verdict::BackingOff => self.lag.search.failed_rounds = 0,
                Verdict::Successor => return self.hand_over(now, to, &voter),
            }
        }
        if self.lag.search.call.is_some() {
            return;
        }
        if self.lag.search.unasked.is_empty() && self.lag.next_round_at <= now {
            self.begin_round(now);
        }
        while let Some(to) = self.lag.search.unasked.pop_front() {
            if let Some(endpoint) = self.replica.voters().endpoint(to, &self.lag.listener) {
                let (endpoint, timeout) = (endpoint.clone(), self.calls.request_timeout);
                let id = self.call_endpoint(endpoint, ExtensionRequest::DescribeApply, timeout);
                self.lag.search.call = Some(Call { id, to, until: now + timeout, response: None });
                return;
            }
        }
    }

    /// Lists the voters that fetch. After a transfer that failed, another one comes first.
    fn begin_round(&mut self, now: Instant) {
        let (me, lag) = (self.replica.id(), &mut self.lag);
        let voters = self.replica.describe_quorum(now).map_or(Vec::new(), |quorum| quorum.voters);
        let fetching = voters.iter().filter(|voter| {
            voter.key.id != me && voter.last_fetch.is_some_and(|ago| ago <= lag.fetch_timeout)
        });
        let fetching = fetching.filter(|voter| !self.replica.would_hand_back(voter.key.id));
        let mut unasked: VecDeque<_> = fetching.map(|voter| voter.key.id).collect();
        unasked.rotate_left(lag.search.transfers as usize % unasked.len().max(1));
        lag.search.unasked = unasked;
        lag.next_round_at = now + lag.pause(lag.search.failed_rounds);
        lag.search.failed_rounds = (lag.search.failed_rounds + 1).min(2);
    }

    fn hand_over(&mut self, now: Instant, to: NodeId, voter: &DescribeApplyResponse) {
        tracing::warn!(
            target: TARGET, %to, delay_ms = self.lag.delay(now).as_millis(),
            applied = %self.lag.applied, successor_applied = voter.applied_offset,
            "the state machine of this leader lags: handing over to a voter that keeps up"
        );
        self.lag.on_transfer(now, voter);
        self.transfer_for_lag(now, to, self.lag.limit);
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.stopping.is_some() || self.handover.is_shutdown_requested()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_start(Duration::from_millis(ms))
    }

    fn lag() -> Lag {
        let directory = crate::random_directory_id().unwrap();
        let config = Config::new(NodeId(1), directory, ListenerName::new("CONTROLLER"));
        Lag::new(&config, crate::Limits::default().apply_lag)
    }

    /// A leader that commits one record per millisecond, and applies each after `delay` of them.
    fn behind(delay: i64, until: u64) -> Lag {
        let mut lag = lag();
        for ms in (0..=until).step_by(10) {
            let committed = ms.cast_signed();
            lag.observe(at(ms), Offset(committed), Offset((committed - delay).max(0)));
        }
        lag
    }

    fn voter(applied: i64) -> DescribeApplyResponse {
        let mut voter = DescribeApplyResponse::default();
        (voter.applied_offset, voter.can_lead) = (applied, true);
        voter
    }

    #[test]
    fn only_a_voter_that_is_far_ahead_and_at_work_succeeds_the_leader() {
        assert!(behind(2900, 20_000).delay(at(20_000)) < lag().limit);
        let lag = behind(4000, 20_000);
        let judge = |change: fn(&mut DescribeApplyResponse)| {
            let mut voter = voter(19_900);
            change(&mut voter);
            lag.judge(at(20_000), &voter)
        };
        assert_eq!(judge(|_| {}), Verdict::Successor);
        assert_eq!(judge(|voter| voter.applied_offset = 16_000), Verdict::Unfit);
        assert_eq!(judge(|voter| voter.applied_offset = 18_500), Verdict::Unfit);
        assert_eq!(judge(|voter| voter.task_age_ms = 1000), Verdict::Unfit);
        assert_eq!(judge(|voter| voter.task_age_ms = -1), Verdict::Unfit);
        assert_eq!(judge(|voter| voter.can_lead = false), Verdict::Unfit);
        assert_eq!(judge(|voter| voter.recent_handovers = 1), Verdict::BackingOff);
        assert_eq!(judge(|voter| voter.recent_handovers = i8::MIN), Verdict::BackingOff);
    }

    #[test]
    fn earlier_handovers_do_not_hold_back_a_leader_that_has_kept_up() {
        let mut voter = voter(0);
        voter.recent_handovers = 2;
        for (healthy_ms, verdict) in [(2900, Verdict::BackingOff), (3000, Verdict::Successor)] {
            let mut lag = lag();
            lag.observe_leadership(at(0), Some(Epoch(1)));
            lag.observe_leadership(at(healthy_ms), Some(Epoch(1)));
            lag.activity.task_age = lag.limit;
            lag.observe_leadership(at(healthy_ms + 3000), Some(Epoch(1)));
            assert_eq!(lag.judge(at(healthy_ms + 3000), &voter), verdict);
        }
    }

    #[test]
    fn slow_tasks_in_a_row_add_up_and_a_pause_between_them_is_not_keeping_up() {
        let (mut lag, seconds) = (lag(), Duration::from_secs);
        lag.observe_leadership(at(0), Some(Epoch(1)));
        lag.activity.task_age = seconds(2);
        lag.observe_leadership(at(2000), Some(Epoch(1)));
        lag.activity.task_age = Duration::ZERO;
        lag.observe_leadership(at(4900), Some(Epoch(1)));
        (lag.activity.previous_task, lag.activity.task_age) = (seconds(2), seconds(1));
        let mut voter = voter(0);
        assert_eq!(lag.judge(at(8000), &voter), Verdict::Successor);
        voter.recent_handovers = 1;
        assert_eq!(lag.judge(at(8000), &voter), Verdict::BackingOff);
    }

    #[test]
    fn a_long_backlog_needs_few_marks() {
        assert!(behind(i64::MAX, 3_600_000).marks.len() < 200);
    }

    #[test]
    fn the_rounds_of_a_busy_service_are_no_delay() {
        let (mut lag, seconds) = (lag(), Duration::from_secs);
        lag.observe(at(0), Offset(9), Offset(0));
        let mut delay = |now: u64, round| {
            let (round_age, in_service) = (seconds(round), seconds(now - 1));
            lag.activity =
                ApplyActivity { task_age: round_age, round_age, in_service, ..lag.activity };
            lag.delay(at(now * 1000))
        };
        assert_eq!([delay(60, 4), delay(60, 15)], [1, 3].map(seconds));
    }

    /// Each leader is stalled by the same work, which starts again after a handover.
    #[test]
    fn work_that_stalls_every_leader_is_finished_by_one() {
        for (voters, is_round) in [(2, false), (3, false), (9, false), (3, true), (9, true)] {
            let mut nodes: Vec<_> = (0..voters).map(|_| lag()).collect();
            let (mut leader, mut began, mut now, mut handovers) = (0, 0, 0, 0);
            while now - began < 40_000 {
                now += 500;
                let task_age = Duration::from_millis(now - began);
                let round_age = if is_round { task_age } else { Duration::ZERO };
                nodes[leader].activity =
                    ApplyActivity { task_age, round_age, ..ApplyActivity::default() };
                nodes[leader].observe_leadership(at(now), i32::try_from(handovers).ok().map(Epoch));
                let lags = nodes[leader].delay(at(now)) >= nodes[leader].limit;
                for to in (0..voters).filter(|id| lags && *id != leader).collect::<Vec<_>>() {
                    let mut voter = voter(0);
                    voter.recent_handovers = nodes[to].handovers.renew(at(now)).cast_signed();
                    if nodes[leader].judge(at(now), &voter) == Verdict::Successor {
                        nodes[leader].on_transfer(at(now), &voter);
                        nodes[leader].search = Search::default();
                        (leader, began, handovers) = (to, now, handovers + 1);
                        break;
                    }
                }
                assert!(handovers < 5 * voters, "the leadership circles among {voters} voters");
            }
            assert!(handovers > 0);
            assert!(nodes.iter_mut().all(|node| node.handovers.renew(at(now + 3_600_000)) == 0));
        }
    }
}
