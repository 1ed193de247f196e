//! The conditions of `/live` and `/ready`. Their causes come from the diagnosis in `quorate-admin`.

use std::time::{Duration, Instant};

use quorate_admin::Finding;
use quorate_controller::Statistics;
use quorate_node::app::NotReady;
use quorate_node::raw::{NodeStatistics, Readiness, apply_is_stuck};

/// The Raft thread never blocks for long, except to recover a damaged directory.
const RAFT_STUCK_AFTER: Duration = Duration::from_secs(60);
/// One task of the apply thread can be the load of a large snapshot.
const APPLY_STUCK_AFTER: Duration = Duration::from_secs(600);

/// The reason why a check fails.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(super) struct Reason {
    /// A stable name.
    pub(super) code: &'static str,
    pub(super) message: String,
}

impl From<NotReady> for Reason {
    fn from(NotReady { code, message, .. }: NotReady) -> Reason {
        Reason { code, message }
    }
}

fn reason(code: &'static str, message: impl Into<String>) -> Reason {
    Reason { code, message: message.into() }
}

pub(super) fn starting() -> Reason {
    reason("starting", "this node is opening its directory")
}

pub(super) fn stopped() -> Reason {
    reason("stopping", "this node has stopped")
}

/// Returns the reasons for `/live` and `/ready` of a Raft thread that does not respond.
pub(super) fn unresponsive(silence: Duration) -> (Option<Reason>, Reason) {
    let message = format!("the Raft thread has not responded for {} s", silence.as_secs());
    let reason = reason("unresponsive", message);
    ((silence >= RAFT_STUCK_AFTER).then(|| reason.clone()), reason)
}

/// A node without a quorum or with a stalled disk is live, because a restart would not help.
pub(super) fn not_live(node: &NodeStatistics) -> Option<Reason> {
    node.apply_task_age
        .filter(|age| *age >= APPLY_STUCK_AFTER)
        .map(|age| apply_is_stuck(age).into())
}

/// Decides whether a controller is ready, from consecutive samples.
pub(super) struct Health(Readiness);

impl Health {
    pub(super) fn new(fetch_timeout: Duration) -> Health {
        Health(Readiness::new(fetch_timeout, "the controller"))
    }

    pub(super) fn not_ready(
        &mut self,
        now: Instant,
        node: &NodeStatistics,
        controller: &Statistics,
        findings: &[Finding],
    ) -> Option<Reason> {
        let message = "this node leads, but is not the active controller yet";
        let is_activating = node.raft.quorum.is_some() && !controller.is_active;
        let not_ready = self.0.not_ready(now, node, findings).map(Reason::from);
        not_ready.or_else(|| is_activating.then(|| reason("activating", message)))
    }
}

#[cfg(test)]
mod tests {
    use quorate_admin::FindingKind;
    use quorate_core::message::{QuorumDescription, ReplicaProgress};
    use quorate_core::{Endpoint, Epoch, NodeId, Offset, ReplicaKey};
    use quorate_wire::Message;
    use quorate_wire::message::{DescribedAlarm, ReplicaDiagnostics};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    /// A follower of node 2 that has applied everything.
    fn follower() -> NodeStatistics {
        let mut node = NodeStatistics::default();
        (node.view.node_id, node.view.leader_id, node.view.high_watermark) = (1, 2, 10);
        node.raft.responding_leader = Some(Endpoint::new("c2", 9093));
        (node.raft.behind_for, node.applied) = (Some(Duration::ZERO), Offset(10));
        node
    }

    /// A leader whose voters last fetched so many milliseconds ago.
    fn leader(fetch_ages_ms: &[u64]) -> NodeStatistics {
        let voters = (1..).zip(fetch_ages_ms).map(|(id, ms)| ReplicaProgress {
            key: ReplicaKey { id: NodeId(id), directory: None },
            log_end: Some(Offset(10)),
            last_fetch: Some(Duration::from_millis(*ms)),
            last_caught_up: None,
        });
        let mut node = follower();
        (node.view.leader_id, node.raft.responding_leader) = (1, None);
        node.raft.quorum = Some(QuorumDescription {
            leader: NodeId(1),
            epoch: Epoch(1),
            high_watermark: Some(Offset(10)),
            voters: voters.collect(),
            observers: Vec::new(),
            nodes: Default::default(),
        });
        node
    }

    fn code(node: &NodeStatistics) -> &'static str {
        let mut controller = Statistics::default();
        controller.is_active = true;
        let reason = Health::new(TIMEOUT).not_ready(Instant::now(), node, &controller, &[]);
        reason.map_or("ready", |reason| reason.code)
    }

    #[test]
    fn a_leader_needs_fetches_from_a_majority_even_when_idle() {
        assert_eq!(code(&leader(&[0])), "ready");
        assert_eq!(code(&leader(&[0, 500, 9000])), "ready");
        assert_eq!(code(&leader(&[0, 2000, 9000])), "not-committing");
        assert_eq!(code(&leader(&[0, 500, 2000, 2000])), "not-committing");
    }

    #[test]
    fn a_follower_needs_a_leader_that_responds_and_commits() {
        let with = |change: fn(&mut NodeStatistics)| {
            let mut node = follower();
            change(&mut node);
            code(&node)
        };
        assert_eq!(with(|node| node.raft.uncommitted_for = Some(TIMEOUT / 2)), "ready");
        assert_eq!(with(|node| node.raft.uncommitted_for = Some(TIMEOUT)), "not-committing");
        assert_eq!(with(|node| node.raft.responding_leader = None), "no-leader");
        assert_eq!(with(|node| node.raft.behind_for = None), "catching-up");
        assert_eq!(with(|node| node.raft.behind_for = Some(TIMEOUT)), "catching-up");
        assert_eq!(with(|node| node.apply_task_age = Some(TIMEOUT)), "unresponsive");
        assert_eq!(with(|node| node.is_stopping = true), "stopping");
    }

    #[test]
    fn the_controller_may_trail_a_moving_high_watermark_but_not_stall() {
        let (mut health, mut node, start) = (Health::new(TIMEOUT), follower(), Instant::now());
        let steps = [(0, 0, 10), (1, 15, 20), (2, 25, 30), (3, 25, 40), (4, 25, 50), (5, 50, 50)];
        let ready = steps.map(|(seconds, applied, committed)| {
            (node.applied, node.view.high_watermark) = (Offset(applied), committed);
            let now = start + Duration::from_secs(seconds);
            health.not_ready(now, &node, &Statistics::default(), &[]).is_none()
        });
        assert_eq!(ready, [false, true, true, true, false, true]);
    }

    #[test]
    fn a_retired_voter_is_not_ready_but_its_successor_is() {
        let (mut node, kind) = (follower(), FindingKind::RetiredVoter);
        let (mut alarm, mut diagnostics) =
            (DescribedAlarm::default(), ReplicaDiagnostics::default());
        (alarm.code, alarm.node_id) = (kind.code().to_owned(), 1);
        diagnostics.alarms.push(alarm);
        let mut encoded = bytes::BytesMut::new();
        diagnostics.encode(0, &mut encoded).unwrap();
        node.view.unknown.push(ReplicaDiagnostics::TAG, encoded.freeze());
        let findings = quorate_admin::diagnose_node(&node.view);
        assert_eq!((findings[0].kind, findings[0].node), (kind, 1));
        for (is_retired, expected) in [(false, None), (true, Some("retired-voter"))] {
            node.raft.is_retired = is_retired;
            let (mut health, controller) = (Health::new(TIMEOUT), Statistics::default());
            let reason = health.not_ready(Instant::now(), &node, &controller, &findings);
            assert_eq!(reason.map(|reason| reason.code), expected);
        }
    }

    #[test]
    fn a_stuck_raft_thread_ends_readiness_long_before_liveness() {
        assert_eq!(unresponsive(TIMEOUT).0, None);
        assert_eq!(unresponsive(RAFT_STUCK_AFTER).0.unwrap().code, "unresponsive");
    }
}
