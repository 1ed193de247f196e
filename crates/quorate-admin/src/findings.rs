//! Diagnosis of a quorum: the nodes' own alarms, and the faults that only a comparison reveals.

mod availability;
pub(crate) mod brokers;
mod causes;
mod client;
mod clusters;
mod configs;
pub(crate) mod health;
mod links;
mod plans;
#[cfg(test)]
mod reference;
mod registrations;
pub(crate) mod resources;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

pub use quorate_core::alarms::AlarmKind as FindingKind;
use quorate_core::alarms::kinds;
use quorate_core::wording::term;
use quorate_rpc::diagnostics::cause_and_step;
use quorate_wire::Uuid;
use quorate_wire::message::{DescribeReplicaResponse, DescribedAlarm, DescribedVoter};

pub use self::brokers::format_age;
pub use self::causes::diagnose_node;
pub(crate) use self::clusters::shares_a_voter;
use self::links::Links;
pub use self::registrations::Upgrades;
use crate::error::printable;
use crate::{Endpoint, Evidence, QuorumDescription, Survey, assess};

/// The age at which an unfinished write counts as stalled. With the default timeouts, a leader has
/// resigned by then.
const STALLED_MS: i64 = 5000;
const SEE_LOG: &str = "See that node's log, and docs/operating/troubleshooting.md";

/// A problem with a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The class of the problem.
    pub kind: FindingKind,
    /// The id of the affected node, or -1 if there is no single one.
    pub node: i32,
    /// The evidence and the next step, on one line and safe to print.
    pub message: String,
    cause: String,
    step: String,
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
        match self.kind.properties().severity {
            kinds::Severity::Warning => Severity::Warning,
            kinds::Severity::Alarm => Severity::Alarm,
        }
    }

    /// Returns the evidence, without the next step.
    pub fn cause(&self) -> &str {
        &self.cause
    }

    /// Returns the next step for an operator.
    pub fn next_step(&self) -> &str {
        &self.step
    }

    pub(crate) fn new(kind: FindingKind, node: i32, cause: &str, step: &str) -> Finding {
        let (cause, step) = (printable(cause), printable(step));
        Finding { kind, node, message: format!("{cause}. {step}"), cause, step }
    }

    /// Converts a node's alarm.
    fn reported(alarm: &DescribedAlarm) -> Finding {
        let kind = FindingKind::from_code(&alarm.code);
        let message = alarm.message.as_str();
        let (cause, step) = match (kind, cause_and_step(alarm)) {
            (FindingKind::UnderRepair, _) => (
                message,
                "Keep this node running, and start any voter that is stopped. See \
                 docs/operating/disks.md",
            ),
            (FindingKind::IntegrityFault, _) => (
                message,
                "Restart and wipe no voter yet: this one may have the only copy of its records. \
                 See integrity-fault in docs/operating/troubleshooting.md",
            ),
            (_, (cause, step)) => (cause, step.unwrap_or(SEE_LOG)),
        };
        Finding { message: printable(message), ..Finding::new(kind, alarm.node_id, cause, step) }
    }
}

/// Puts the most serious first, and keeps the first finding of each kind and node.
pub(crate) fn sorted(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|f| (std::cmp::Reverse(f.severity()), f.kind, f.node));
    findings.dedup_by_key(|finding| (finding.kind, finding.node));
    findings
}

impl Survey {
    /// Diagnoses the quorum. Returns at most one finding per kind and node, the most serious first.
    ///
    /// A minority of stopped or lagging voters is no finding, nor is a node that only this client
    /// cannot reach, a weak security setting, low disk space, or a problem with a certificate, a
    /// revocation list or a spare; [`assess`] reports these. Kafka nodes report no alarms,
    /// so stuck voters and copies go unnoticed under a Kafka leader.
    pub fn findings(&self, leader: Option<&QuorumDescription>) -> Vec<Finding> {
        assess(&Evidence::new(self, leader)).findings
    }

    /// Returns the faults of the quorum, including those that follow from others.
    pub(crate) fn symptoms(&self, leader: Option<&QuorumDescription>) -> Vec<Finding> {
        let links = Links::new(self, leader);
        let mut findings = self.faults(&links);
        for (node, reason) in &self.refusing {
            let cause = format!("node {node} has refused this client: {reason}");
            let finding = Finding::new(FindingKind::AuthenticationFailed, *node, &cause, SEE_LOG);
            findings.push(Finding { message: printable(&cause), ..finding });
        }
        availability::add(&links, &mut findings);
        if findings.iter().any(|it| it.kind == FindingKind::TwoHistories) {
            // Their advice assumes one quorum, or leads only to this finding.
            let symptoms = [FindingKind::ReplacedDirectory, FindingKind::ConflictingLeader];
            findings.retain(|it| !symptoms.contains(&it.kind));
        }
        sorted(findings)
    }

    /// Returns the faults of running nodes, and of the network between them.
    fn faults(&self, links: &Links<'_>) -> Vec<Finding> {
        let mut findings = Vec::from_iter(clusters::two_histories(self));
        for (index, first) in self.views().enumerate() {
            findings.extend(self.views().skip(index + 1).filter_map(|other| compare(first, other)));
            findings.extend(wrong_address(first, &links.voters).filter(|_| !self.is_local));
            findings.extend(stalled_disk(first.1));
        }
        findings.extend(links.voters.iter().filter_map(|v| self.replaced_directory(v, links)));
        findings.extend(clusters::mismatches(self));
        findings.extend(settings::voter_lists(self, links.leader));
        // `availability` has better evidence than the leader's alarm of why a voter is silent.
        let alarms = self.views().flat_map(|(_, view)| reported(view));
        findings.extend(alarms.filter(|alarm| alarm.kind != FindingKind::VoterDown));
        links.add_faults(&mut findings);
        plans::add(self, links.leader, &mut findings);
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

    /// Returns the views of the nodes that run on the directories of the leader's voters.
    pub(crate) fn voter_views(
        &self,
        leader: &QuorumDescription,
    ) -> impl Iterator<Item = &DescribeReplicaResponse> + use<'_> {
        let voters = voters_of(leader);
        let views = self.views().map(|(_, view)| view);
        views.filter(move |view| voters.iter().any(|voter| is_voter(view, voter)))
    }

    /// Returns the voters that may have stopped since their last Fetch: those that have not
    /// responded to this client, and those whose running process has not reached the leader.
    pub(crate) fn doubted_voters(&self, leader: &QuorumDescription) -> Vec<i32> {
        let links = Links::new(self, Some(leader));
        let doubted = links.voters.iter().filter(|voter| match self.has_reached(voter) {
            true => !links.reaches(voter.voter_id, leader.partition.leader_id),
            false => !links.is_seen(voter),
        });
        doubted.map(|voter| voter.voter_id).collect()
    }

    fn replaced_directory(&self, voter: &DescribedVoter, links: &Links<'_>) -> Option<Finding> {
        let (id, leader) = (voter.voter_id, links.leader);
        let (_, view) = self.views().find(|(_, view)| view.node_id == id)?;
        let is_fetching = leader.is_some_and(|l| l.voter(id).is_some_and(|v| l.is_live(v)));
        if is_fetching || self.has_reached(voter) {
            return None;
        }
        let pool = leader.and_then(|it| self.voter_pool(it.partition.leader_id));
        let is_in_pool = pool.is_some_and(|pool| pool.members.iter().any(|it| it.node_id == id));
        let step = match links.has_leader() {
            true if is_in_pool => "The leader replaces the old disk once the node has caught up",
            true => &term(
                format!(
                    "If the old disk is gone, run `quorate quorum remove {id}`, then `quorate quorum \
                 add {id}`"
                ),
                format!("If the old disk is gone, call `remove_voter({id})`, then `add_voter`"),
            ),
            false => "Start it on its original directory if that still exists",
        };
        let message = format!(
            "node {id} runs with directory {}, but voter {id} has directory {}, so the node does \
             not count as a voter",
            view.directory_id, voter.voter_directory_id
        );
        Some(Finding::new(FindingKind::ReplacedDirectory, id, &message, step))
    }
}

type View<'a> = (&'a Endpoint, &'a DescribeReplicaResponse);

/// Returns the voters that may be fetching but could not help the quorum survive a failure.
pub(crate) fn impaired_voters<'a>(
    views: impl Iterator<Item = &'a DescribeReplicaResponse>,
) -> Vec<i32> {
    let findings = views.flat_map(reported);
    let impaired =
        findings.filter(|finding| finding.kind.properties().voter == kinds::Voter::Impaired);
    impaired.map(|finding| finding.node).collect()
}

/// Returns the alarms that a node reports.
fn reported(view: &DescribeReplicaResponse) -> Vec<Finding> {
    let diagnostics = view.diagnostics().unwrap_or_default();
    diagnostics.alarms.iter().map(Finding::reported).collect()
}

fn stalled_disk(view: &DescribeReplicaResponse) -> Option<Finding> {
    let (id, ms) = (view.node_id, view.oldest_unfinished_write_ms);
    (ms >= STALLED_MS).then(|| {
        let cause = format!("node {id} has waited {} s for a write or sync to finish", ms / 1000);
        let step = "Check that node's disk with `iostat -x 1` and `dmesg`. The node continues when \
                    the disk does; keep its directory";
        Finding::new(FindingKind::StalledDisk, id, &cause, step)
    })
}

/// Looks for two running processes with one node id.
fn compare((here, first): View<'_>, (there, second): View<'_>) -> Option<Finding> {
    let id = second.node_id;
    if first.node_id != id || clusters::are_rivals(first, second) {
        return None;
    }
    let (kind, shared, step) = match first.directory_id == second.directory_id {
        true => (FindingKind::DuplicateDirectory, "directory id", "Stop the copy"),
        false => (
            FindingKind::DuplicateNodeId,
            "node id",
            term("Give the new node an unused node.id", "Give the new node an unused id"),
        ),
    };
    let message =
        format!("two processes use one {shared}: node {id} runs at {here} and at {there}");
    Some(Finding::new(kind, id, &message, step))
}

/// Checks whether a node responded at the recorded address of another voter.
pub(crate) fn wrong_address((at, view): View<'_>, voters: &[DescribedVoter]) -> Option<Finding> {
    let mut others = voters.iter().filter(|voter| voter.voter_id != view.node_id);
    let owner = others.find(|voter| is_at(voter, &at.host, at.port))?;
    let message = format!(
        "node {} responds at {at}, the recorded address of voter {}",
        view.node_id, owner.voter_id
    );
    // A new voter may take the address of the one that it replaces.
    let step = format!(
        "{ADDRESS_STEP}. If voter {} is gone for good, remove it {}",
        owner.voter_id,
        term("from the voters", "with `remove_voter`")
    );
    Some(Finding::new(FindingKind::WrongAddress, owner.voter_id, &message, &step))
}

const ADDRESS_STEP: &str = "Restart the voters at their recorded addresses, or list the new ones \
                            on every node as in docs/operating/addresses.md";

fn is_at(voter: &DescribedVoter, host: &str, port: u16) -> bool {
    // One address of a name with several is written as NAME/ADDRESS.
    let host = host.split_once('/').map_or(host, |(name, _)| name);
    voter.endpoints.iter().any(|listener| listener.host == host && listener.port == port)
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
