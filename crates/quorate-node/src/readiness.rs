//! Decides whether a node is ready to serve.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_admin::{Finding, FindingKind, Severity};
use quorate_core::alarms::kinds;

use crate::raw::NodeStatistics;

/// Twice the time for which a leader holds an idle Fetch.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why a node should get no requests now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct NotReady {
    /// A stable name: `no-leader`, `not-committing`, `catching-up`, `joining`, `unresponsive`,
    /// `stopping`, or the code of an alarm that disables the node, such as `under-repair`.
    pub code: &'static str,
    /// The evidence.
    pub message: String,
}

pub(crate) fn reason(code: &'static str, message: impl Into<String>) -> NotReady {
    NotReady { code, message: message.into() }
}

/// Describes an apply thread whose current task has this age.
pub fn apply_is_stuck(age: Duration) -> NotReady {
    reason("unresponsive", format!("the apply thread has made no progress for {} s", age.as_secs()))
}

/// Decides whether a node is ready, from consecutive samples.
#[derive(Debug)]
pub struct Readiness {
    /// The state machine's name in messages.
    subject: &'static str,
    /// The time for which a node may fail to commit, fetch or apply, and stay ready.
    timeout: Duration,
    /// A high watermark that the state machine has not reached yet, and when it was seen.
    unapplied: Option<(i64, Instant)>,
    /// Whether the state machine has finished the replay at startup.
    has_replayed: bool,
    /// Set for a listed node of `create_or_join`: whether its directory still has to join.
    pub(crate) must_join: Option<Arc<AtomicBool>>,
}

impl Readiness {
    /// Creates the check for a node that has just started.
    pub fn new(fetch_timeout: Duration, subject: &'static str) -> Readiness {
        Readiness {
            subject,
            timeout: fetch_timeout.max(MIN_TIMEOUT),
            unapplied: None,
            has_replayed: false,
            must_join: None,
        }
    }

    /// Examines the next sample, and the findings of [`quorate_admin::diagnose_node`] about it.
    pub fn not_ready(
        &mut self,
        now: Instant,
        node: &NodeStatistics,
        findings: &[Finding],
    ) -> Option<NotReady> {
        self.track_replay(now, node);
        if node.is_stopping {
            return Some(reason("stopping", "this node is shutting down"));
        }
        let mut own = findings.iter().filter(|finding| finding.node == node.view.node_id);
        let own = own.find(|finding| finding.kind.properties().node == kinds::Node::NotReady);
        if node.raft.is_retired {
            let message = "this node's quorum has been replaced by a recovery; stop it, and keep its \
                           directories";
            return Some(reason(FindingKind::RetiredVoter.code(), message));
        }
        if let Some(message) = &node.raft.rival {
            return Some(reason(FindingKind::TwoHistories.code(), message));
        }
        if let Some(finding) = own {
            return Some(reason(finding.kind.code(), &finding.message));
        }
        let explained = |mut reason: NotReady| {
            let is_cause =
                |it: &&Finding| node.view.leader_id < 0 || it.severity() == Severity::Alarm;
            if let Some(finding) = findings.iter().find(is_cause) {
                reason.message = match finding.kind {
                    // These begin by saying that there is no leader.
                    FindingKind::MajorityDown | FindingKind::NoLeader => finding.message.clone(),
                    _ => format!("{}: {}", reason.message, finding.message),
                };
            }
            reason
        };
        self.not_committing(node)
            .map(explained)
            .or_else(|| self.behind(now, node))
            .or_else(|| self.joining(node))
    }

    /// A rollout stops the next voter as soon as this node is ready, so it must vote by then.
    fn joining(&self, node: &NodeStatistics) -> Option<NotReady> {
        let is_due = |must: &AtomicBool| must.load(Ordering::Relaxed) || node.raft.is_newcomer;
        (node.raft.is_joining || self.must_join.as_deref().is_some_and(is_due))
            .then(|| reason("joining", "this node has caught up, but is not a committed voter yet"))
    }

    fn not_committing(&self, node: &NodeStatistics) -> Option<NotReady> {
        let (view, raft) = (&node.view, &node.raft);
        if let Some(quorum) = &raft.quorum {
            // Followers fetch from an idle leader too. It resigns only after 1.5 fetch timeouts.
            let fetches = quorum.voters.iter().filter_map(|voter| voter.last_fetch);
            let (live, all) =
                (fetches.filter(|age| *age < self.timeout).count(), quorum.voters.len());
            if live <= all / 2 {
                let message = format!("this leader has heard from only {live} of {all} voters");
                return Some(reason("not-committing", message));
            }
            if quorum.high_watermark.is_none() {
                return Some(reason(
                    "not-committing",
                    "this leader has not committed in its epoch",
                ));
            }
        } else if raft.responding_leader.is_none() {
            return Some(match view.leader_id {
                id if id < 0 || id == view.node_id => reason("no-leader", "there is no leader"),
                id => reason("no-leader", format!("leader {id} does not respond to this node")),
            });
        }
        let stalled = raft.uncommitted_for.filter(|age| *age >= self.timeout)?.as_secs();
        Some(reason("not-committing", format!("records have been uncommitted for {stalled} s")))
    }

    fn behind(&self, now: Instant, node: &NodeStatistics) -> Option<NotReady> {
        let view = &node.view;
        if view.download.is_some() {
            return Some(reason("catching-up", "this node is downloading a snapshot"));
        }
        if node.raft.behind_for.is_none_or(|age| age >= self.timeout) {
            let (leader, end) = (view.leader_id, view.log_end_offset);
            let message =
                format!("this node has not caught up with leader {leader}; its log ends at {end}");
            return Some(reason("catching-up", message));
        }
        // The load of a snapshot at startup is one long task.
        if let Some(age) =
            node.apply_task_age.filter(|age| self.has_replayed && *age >= self.timeout)
        {
            return Some(apply_is_stuck(age));
        }
        let is_late = self.unapplied.is_some_and(|(_, since)| now - since >= self.timeout);
        if is_late || !self.has_replayed {
            let (applied, committed) = (node.applied, view.high_watermark);
            let message =
                format!("{} has applied the log to {applied} of {committed}", self.subject);
            return Some(reason("catching-up", message));
        }
        None
    }

    fn track_replay(&mut self, now: Instant, node: &NodeStatistics) {
        let (applied, committed) = (node.applied.0, node.view.high_watermark);
        let has_reached = self.unapplied.take_if(|(target, _)| *target <= applied).is_some();
        if node.raft.behind_for.is_none() {
            return;
        }
        self.has_replayed |= has_reached || applied >= committed;
        if applied < committed {
            self.unapplied.get_or_insert((committed, now));
        }
    }
}
