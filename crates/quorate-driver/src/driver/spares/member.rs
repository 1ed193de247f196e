//! A leader's evidence about one voter or spare: its fetches, and its responses to fitness checks.

use std::time::Duration;

use quorate_core::config::Config;
use quorate_core::message::{QuorumDescription, Unreachable};
use quorate_core::{DirectoryId, Endpoint, Instant, NodeId, Offset, ReplicaKey};
use quorate_rpc::extension::ExtensionResponse;

use super::decide::{Dropouts, Fitness, Node, Voter};
use crate::driver::attendance::Attendance;

const MIN_WINDOW: Duration = Duration::from_millis(100);
const MAX_PROBATION: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// The time within which a healthy replica fetches, and catches up.
    pub(super) window: Duration,
    /// The time of silence, or of repeated dropouts, after which a voter is replaced.
    pub(super) delay: Duration,
    /// The time for which a node must pass every check to be fit.
    pub(super) probation: Duration,
}

impl Timing {
    pub(super) fn new(config: &Config, delay: Duration) -> Timing {
        let window = config.check_quorum_timeout().max(MIN_WINDOW);
        let delay = delay.max(window);
        Timing { window, delay, probation: MAX_PROBATION.min(delay / 2) }
    }
}

/// The result of the latest fitness check.
#[derive(Default)]
struct Report {
    /// Absent unless the node has responded with one.
    directory: Option<DirectoryId>,
    is_under_repair: bool,
    has_lagged: bool,
    problem: Option<&'static str>,
}

/// An address that a spare advertises in place of its address in the pool. It needs its own check.
struct Alias {
    address: Endpoint,
    /// Whether the next check goes to this address.
    is_next: bool,
    /// The time of the first check, or of the last success.
    since: Instant,
    is_reached: bool,
}

#[derive(Default)]
pub(super) struct Member {
    /// The last sign of life, or else the time at which this leader began to look for one.
    pub(super) heard_at: Instant,
    pub(super) check_at: Instant,
    report: Option<Report>,
    alias: Option<Alias>,
    /// Whether the node is a voter that would not keep the leadership because of its address.
    pub(super) would_hand_back: bool,
    /// The last time at which the node remembered a handover for lag, which it soon forgets.
    lagged_at: Option<Instant>,
    /// The high watermark at the previous check, which the node must have applied by the next.
    must_apply: Option<Offset>,
    /// The last fingerprint that the node reported, which is 0 if it has no policy.
    policy: Option<i64>,
    pub(super) healthy_since: Option<Instant>,
}

impl Member {
    pub(super) fn new(now: Instant) -> Member {
        Member { heard_at: now, ..Member::default() }
    }

    /// The directory of the process at the node's configured address.
    pub(super) fn directory(&self) -> Option<DirectoryId> {
        self.report.as_ref()?.directory
    }

    pub(super) fn set_alias(&mut self, now: Instant, address: Option<&Endpoint>) {
        if self.alias.as_ref().map(|it| &it.address) != address {
            let alias = |address| Alias { address, is_next: true, since: now, is_reached: false };
            (self.alias, self.check_at) = (address.cloned().map(alias), now);
        }
    }

    /// The advertised address, if the next check goes there.
    pub(super) fn alias_to_check(&self) -> Option<&Endpoint> {
        self.alias.as_ref().filter(|it| it.is_next).map(|it| &it.address)
    }

    /// The advertised address if the node is not reached there, and since when.
    pub(super) fn unreached_alias(&self) -> Option<(&Endpoint, Instant)> {
        self.alias.as_ref().filter(|it| !it.is_reached).map(|it| (&it.address, it.since))
    }

    /// Records the result of a check at the advertised address, where another node may respond.
    pub(super) fn on_alias_checked(
        &mut self,
        now: Instant,
        address: &Endpoint,
        response: &Result<ExtensionResponse, Unreachable>,
    ) {
        let directory = self.directory();
        let Some(alias) = self.alias.as_mut().filter(|it| it.address == *address) else { return };
        alias.is_next = false;
        alias.is_reached = matches!(response, Ok(ExtensionResponse::DescribeApply(Ok(node)))
            if DirectoryId::from_bytes(node.directory_id.0) == directory);
        if alias.is_reached {
            alias.since = now;
        }
    }

    /// Explains why the node is not fit.
    pub(super) fn problem(&self) -> &'static str {
        match (&self.report, self.healthy_since) {
            (None, _) => "has not been checked yet",
            (Some(Report { problem: None, .. }), _) if self.unreached_alias().is_some() => {
                "has not been reached at its advertised address"
            }
            (Some(report), None) => report.problem.unwrap_or("has not caught up with the log"),
            (Some(_), Some(_)) => "has only just caught up",
        }
    }

    /// Records the result of a check that was sent at the high watermark `committed`.
    pub(super) fn on_checked(
        &mut self,
        id: NodeId,
        response: &Result<ExtensionResponse, Unreachable>,
        committed: Offset,
        timing: Timing,
    ) {
        const NO_POOL: &str = "is not a Quorate node with a voter pool";
        let must_apply = self.must_apply.replace(committed).unwrap_or(committed);
        let mut report = Report::default();
        report.problem = match response {
            Ok(ExtensionResponse::DescribeApply(Ok(node))) if node.node_id == id.0 => {
                self.policy = Some(node.pool_fingerprint);
                report.directory = DirectoryId::from_bytes(node.directory_id.0);
                report.is_under_repair = node.is_under_repair;
                report.has_lagged = node.recent_handovers != 0;
                let is_slow = Offset(node.applied_offset) < must_apply
                    || Duration::from_millis(node.task_age_ms.unsigned_abs()) > timing.window;
                let problems = [
                    (node.pool_fingerprint == 0, NO_POOL),
                    (node.is_under_repair, "is under repair"),
                    (!node.can_lead, "is stopping, has a fault, or never campaigns"),
                    (is_slow, "has not applied the log"),
                ];
                problems.into_iter().find_map(|(applies, problem)| applies.then_some(problem))
            }
            Ok(ExtensionResponse::DescribeApply(Ok(_))) => Some("has the address of another node"),
            Ok(_) => Some("rejects the leader's requests"),
            Err(Unreachable::UnsupportedVersion) => {
                self.policy = Some(0);
                Some(NO_POOL)
            }
            Err(_) => Some("does not respond"),
        };
        self.report = Some(report);
        self.alias.iter_mut().for_each(|alias| alias.is_next = true);
    }

    /// Adds the evidence of the node's fetches, and judges it. `policy` is the leader's fingerprint.
    pub(super) fn assess(
        &mut self,
        now: Instant,
        id: NodeId,
        quorum: &QuorumDescription,
        attendance: &Attendance,
        policy: i64,
        timing: Timing,
    ) -> Node {
        let is_recent = |age: Option<Duration>| age.is_some_and(|age| age <= timing.window);
        let entry = quorum.voters.iter().find(|it| it.key.id == id);
        // Anybody can fetch with this id. Only the process at the configured address counts.
        let key = self.directory().map(|directory| ReplicaKey::new(id, Some(directory)));
        let process = entry.into_iter().chain(&quorum.observers).find(|it| Some(it.key) == key);
        let report = self.report.as_ref();

        let is_healthy = report.is_some_and(|it| it.problem.is_none())
            && self.unreached_alias().is_none()
            && !self.would_hand_back
            && process.is_some_and(|it| is_recent(it.last_caught_up));
        self.healthy_since = is_healthy.then(|| self.healthy_since.unwrap_or(now));
        if report.is_some_and(|it| it.has_lagged) {
            self.lagged_at = Some(now);
        }
        let penalty = timing.delay.saturating_mul(super::MAX_BACKOFF);
        let has_lagged = self.lagged_at.is_some_and(|at| now.since(at) < penalty);
        let fitness = match self.healthy_since.map(|since| now.since(since)) {
            Some(time) if time >= timing.delay && !has_lagged => Fitness::Steady,
            Some(time) if time >= timing.probation => Fitness::Fit,
            _ => Fitness::Unfit,
        };

        // A voter under repair may fetch without its id.
        let is_repairing =
            report.is_some_and(|it| it.is_under_repair) && entry.map(|it| it.key) == key;
        let age = match entry {
            Some(entry) if !is_repairing => entry.last_fetch,
            _ => key.map(|_| Duration::ZERO),
        };
        if let Some(age) = age {
            let at = Instant::from_start(now.since_start().saturating_sub(age));
            self.heard_at = self.heard_at.max(at);
        }
        let silence = now.since(self.heard_at);
        let is_dead = silence > timing.delay && report.is_some();
        let voter = entry.map(|entry| match silence <= timing.window {
            true if is_recent(entry.last_caught_up) && !is_repairing => Voter::CaughtUp,
            true => Voter::Behind,
            false if fitness >= Fitness::Fit && Some(entry.key) != key => Voter::DiskReplaced,
            false if is_dead => Voter::Dead,
            false => Voter::Silent,
        });
        let dropouts = match attendance.has_dropped_out(id) {
            false => Dropouts::None,
            true if attendance.failing_for(id) > timing.delay && !is_repairing => Dropouts::Lasting,
            true => Dropouts::Recent,
        };
        let differs = self.policy.map_or(entry.is_some(), |it| it != 0 && it != policy);
        Node {
            id,
            voter,
            fitness,
            dropouts,
            may_disagree: differs && !is_dead && id != quorum.leader,
        }
    }
}
