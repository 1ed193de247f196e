//! Diagnosis of a quorum: the nodes' own alarms, and the faults that only a comparison reveals.

use std::collections::BTreeMap;

pub use quorate_core::alarms::AlarmKind as FindingKind;
use quorate_wire::Uuid;
use quorate_wire::message::{DescribeReplicaResponse, DescribedVoter};

use crate::error::printable;
use crate::{Endpoint, QuorumDescription, Survey};

/// A problem with a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The class of the problem.
    pub kind: FindingKind,
    /// The id of the affected node.
    pub node: i32,
    /// The evidence and the next step, on one line and safe to print.
    pub message: String,
}

/// The urgency of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// A risk, or a condition that normally resolves itself.
    Warning,
    /// A fault that needs an operator.
    Alarm,
}

impl Finding {
    /// Returns the urgency.
    pub fn severity(&self) -> Severity {
        use FindingKind::{EmptyLogVote, NeverCampaigns, UnderRepair};
        match self.kind {
            EmptyLogVote | NeverCampaigns | UnderRepair => Severity::Warning,
            _ => Severity::Alarm,
        }
    }

    fn new(kind: FindingKind, node: i32, message: &str) -> Finding {
        Finding { kind, node, message: printable(message) }
    }
}

impl Survey {
    /// Diagnoses the quorum. Returns at most one finding per kind and node, the most serious first.
    ///
    /// Kafka nodes report no alarms, so stuck voters and copies go unnoticed under a Kafka leader.
    pub fn findings(&self, leader: Option<&QuorumDescription>) -> Vec<Finding> {
        let voters = leader.map_or_else(|| self.latest_voters().to_vec(), voters_of);
        let mut findings = Vec::from_iter(self.two_leaders_of_an_epoch());
        for (index, first) in self.views().enumerate() {
            findings.extend(self.views().skip(index + 1).filter_map(|other| compare(first, other)));
            findings.extend(wrong_address(first, &voters));
        }
        findings.extend(voters.iter().filter_map(|voter| self.replaced_directory(voter, leader)));
        for (node, reason) in &self.foreign {
            let message = format!("{reason}. Check the address and that node's configuration");
            findings.push(Finding::new(FindingKind::ClusterIdMismatch, *node, &message));
        }
        findings.extend(self.views().flat_map(|(_, view)| reported(view)));
        for (node, reason) in &self.refusing {
            let message = format!("node {node} has refused this client: {reason}");
            findings.push(Finding::new(FindingKind::AuthenticationFailed, *node, &message));
        }
        findings.sort_by_key(|f| (std::cmp::Reverse(f.severity()), f.kind, f.node));
        findings.dedup_by_key(|finding| (finding.kind, finding.node));
        findings
    }

    /// Returns the voter set of the most up-to-date Quorate node.
    pub fn latest_voters(&self) -> &[DescribedVoter] {
        let views = self.views().map(|(_, view)| view).filter(|view| !view.voters.is_empty());
        let latest = views.max_by_key(|view| (view.log_end_epoch, view.log_end_offset));
        latest.map_or(&[], |view| &view.voters)
    }

    /// Returns whether a voter responded with its recorded directory.
    pub fn has_reached(&self, voter: &DescribedVoter) -> bool {
        self.views().any(|(_, view)| is_voter(view, voter))
    }

    /// Returns the voters that may be fetching but could not help the quorum survive a failure.
    pub(crate) fn impaired_voters(&self, leader: &QuorumDescription) -> Vec<i32> {
        use FindingKind::{IntegrityFault, StuckVoter, UnderRepair};
        let voters = voters_of(leader);
        let views = self.views().filter(|(_, view)| voters.iter().any(|v| is_voter(view, v)));
        let findings = views.flat_map(|(_, view)| reported(view));
        let impaired =
            findings.filter(|f| matches!(f.kind, IntegrityFault | StuckVoter | UnderRepair));
        impaired.map(|finding| finding.node).collect()
    }

    fn two_leaders_of_an_epoch(&self) -> Option<Finding> {
        let mut known = BTreeMap::new();
        for (_, view) in self.views() {
            let past = view.diagnostics().unwrap_or_default().leaders;
            let current = (view.leader_id >= 0).then_some((view.epoch, view.leader_id));
            for (epoch, leader) in past.iter().map(|l| (l.epoch, l.leader_id)).chain(current) {
                let (other, witness) = *known.entry(epoch).or_insert((leader, view.node_id));
                if other != leader {
                    let evidence = format!(
                        "epoch {epoch} has leader {other} according to node {witness}, and leader \
                         {leader} according to node {}",
                        view.node_id
                    );
                    return Some(two_histories(view.node_id, &evidence));
                }
            }
        }
        None
    }

    fn replaced_directory(
        &self,
        voter: &DescribedVoter,
        leader: Option<&QuorumDescription>,
    ) -> Option<Finding> {
        let id = voter.voter_id;
        let (_, view) = self.views().find(|(_, view)| view.node_id == id)?;
        let is_fetching = leader.is_some_and(|l| l.voter(id).is_some_and(|v| l.is_live(v)));
        if is_fetching || self.has_reached(voter) {
            return None;
        }
        let step = match leader {
            Some(_) => &format!("Run `quorate quorum remove {id}`, then `quorate quorum add {id}`"),
            None => "Start it on its original directory if that still exists",
        };
        let message = format!(
            "node {id} runs with directory {}, but voter {id} has directory {}, so the node does \
             not count as a voter. {step}",
            view.directory_id, voter.voter_directory_id
        );
        Some(Finding::new(FindingKind::ReplacedDirectory, id, &message))
    }
}

type View<'a> = (&'a Endpoint, &'a DescribeReplicaResponse);

/// Returns the alarms that a node reports.
fn reported(view: &DescribeReplicaResponse) -> Vec<Finding> {
    let Some(diagnostics) = view.diagnostics() else {
        // Older releases report only an integrity fault.
        let id = view.node_id;
        let faults = view.integrity_fault.iter().map(|fault| format!("node {id}: {fault}"));
        return faults.map(|text| Finding::new(FindingKind::IntegrityFault, id, &text)).collect();
    };
    let alarms = diagnostics.alarms.iter();
    alarms.map(|a| Finding::new(FindingKind::from_code(&a.code), a.node_id, &a.message)).collect()
}

/// Looks for a contradiction between two running processes.
fn compare((here, first): View<'_>, (there, second): View<'_>) -> Option<Finding> {
    let id = second.node_id;
    let key = |voter: &DescribedVoter| (voter.voter_id, voter.voter_directory_id);
    // A deposed leader may not know it yet, but it shares voters with its successor.
    let is_shared = |voter| second.voters.iter().any(|other| key(other) == key(voter));
    if first.role == "leader" && second.role == "leader" && !first.voters.iter().any(is_shared) {
        let evidence = format!(
            "node {} at {here} and node {id} at {there} lead different voters",
            first.node_id
        );
        return Some(two_histories(id, &evidence));
    }
    if first.node_id != id {
        return None;
    }
    let (kind, shared, step) = match first.directory_id == second.directory_id {
        true => (FindingKind::DuplicateDirectory, "directory id", "Stop the copy"),
        false => (FindingKind::DuplicateNodeId, "node id", "Give the new node an unused node.id"),
    };
    let message =
        format!("two processes use one {shared}: node {id} runs at {here} and at {there}. {step}");
    Some(Finding::new(kind, id, &message))
}

/// Checks whether a node responded at the recorded address of another voter.
pub(crate) fn wrong_address((at, view): View<'_>, voters: &[DescribedVoter]) -> Option<Finding> {
    let mut others = voters.iter().filter(|voter| voter.voter_id != view.node_id);
    let owner =
        others.find(|v| v.endpoints.iter().any(|l| l.host == *at.host && l.port == at.port))?;
    let message = format!(
        "node {} responds at {at}, the recorded address of voter {}. Restart the voters at their \
         recorded addresses, then move one at a time",
        view.node_id, owner.voter_id
    );
    Some(Finding::new(FindingKind::WrongAddress, owner.voter_id, &message))
}

fn two_histories(node: i32, evidence: &str) -> Finding {
    let message = format!(
        "two leaders with one cluster id: {evidence}. Stop the quorum that was created by \
         mistake, and keep its directories: they may hold records that the other one lacks"
    );
    Finding::new(FindingKind::TwoHistories, node, &message)
}

fn is_voter(view: &DescribeReplicaResponse, voter: &DescribedVoter) -> bool {
    view.node_id == voter.voter_id
        && [Uuid::ZERO, view.directory_id].contains(&voter.voter_directory_id)
}

fn voters_of(leader: &QuorumDescription) -> Vec<DescribedVoter> {
    let voters = leader.partition.current_voters.iter().map(|voter| {
        let node = leader.nodes.iter().find(|node| node.node_id == voter.replica_id);
        DescribedVoter {
            voter_id: voter.replica_id,
            voter_directory_id: voter.replica_directory_id,
            endpoints: node.map(|node| node.listeners.clone()).unwrap_or_default(),
            ..Default::default()
        }
    });
    voters.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Diagnoses two leaders, each given as its id, epoch and voters.
    fn kinds(leaders: [(i32, i32, &[i32]); 2]) -> Vec<FindingKind> {
        let mut survey = Survey::default();
        for (node_id, epoch, voters) in leaders {
            let voter = |id: &i32| DescribedVoter { voter_id: *id, ..Default::default() };
            let view = DescribeReplicaResponse {
                node_id,
                epoch,
                leader_id: node_id,
                role: "leader".to_owned(),
                voters: voters.iter().map(voter).collect(),
                ..Default::default()
            };
            survey.add_reachable(Endpoint::new("c", 9093), Some(view));
        }
        survey.findings(None).iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn a_deposed_leader_is_no_second_history() {
        assert_eq!(kinds([(1, 4, &[1, 2, 3]), (2, 5, &[1, 2, 3])]), []);
        assert_eq!(kinds([(1, 4, &[1, 2, 3]), (2, 4, &[1, 2, 3])]), [FindingKind::TwoHistories]);
        assert_eq!(kinds([(1, 4, &[1]), (2, 5, &[2])]), [FindingKind::TwoHistories]);
    }
}
