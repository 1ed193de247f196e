//! Nodes that have installed another plan of the recovery than the leader.
//!
//! Two plans start at offsets that differ by a random amount. A node with the lower one fetches the
//! leader's snapshot. One with the higher offset never follows, and takes the leader for retired.

use quorate_core::retired::RECOVERY_OFFSET_MARGIN;

use super::{Finding, FindingKind};
use crate::{QuorumDescription, Survey};

/// Names each such node, in place of the alarms that it and the leader raise about each other.
pub(super) fn add(
    survey: &Survey,
    leader: Option<&QuorumDescription>,
    findings: &mut Vec<Finding>,
) {
    use FindingKind::{IntegrityFault, ReplacedDirectory, RetiredVoter, TwoHistories};
    let Some(leader) = leader else { return };
    let (leader_id, epoch) = (leader.partition.leader_id, leader.partition.leader_epoch);
    let end = leader.voter(leader_id).map_or(0, |it| it.log_end_offset);
    for (_, view) in survey.views().filter(|_| end >= RECOVERY_OFFSET_MARGIN) {
        // In one history, a leader has every snapshot's records from earlier epochs.
        let lead = view.log_start_offset.saturating_sub(end);
        if view.log_end_epoch >= epoch || !(1..RECOVERY_OFFSET_MARGIN / 2).contains(&lead) {
            continue;
        }
        let id = view.node_id;
        findings.retain(|it| match it.kind {
            RetiredVoter | TwoHistories => it.node != id && it.node != leader_id,
            ReplacedDirectory | IntegrityFault => it.node != id,
            _ => true,
        });
        let cause = format!(
            "node {id} has another plan of the recovery than leader {leader_id}: its log starts at \
             {}, after the end of the leader's",
            view.log_start_offset
        );
        let step = format!(
            "Keep the other voters running. Stop node {id}, and give it a new directory as in \
             docs/operating/disks.md#replace-a-disk"
        );
        findings.push(Finding::new(RetiredVoter, id, &cause, &step));
    }
}
