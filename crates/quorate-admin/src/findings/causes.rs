//! Root causes: the findings without those that are symptoms of others.

use quorate_core::wording::term;
use quorate_wire::message::DescribeReplicaResponse;

use super::links::Links;
use super::{Finding, FindingKind, Severity, availability, client, clusters, reported, sorted};
use crate::{Endpoint, Evidence, QuorumDescription, Survey, assess};

/// Diagnoses a quorum from one node's own view, as far as that node can tell. The root cause comes
/// first. A view without a leader always has a finding that says why.
pub fn diagnose_node(view: &DescribeReplicaResponse) -> Vec<Finding> {
    assess(&Evidence::of_node(view)).causes
}

impl Survey {
    /// Creates the survey of a node that has contacted no other.
    pub(crate) fn of_node(view: &DescribeReplicaResponse) -> Survey {
        let own = view.listeners.first();
        let at = own.map_or(Endpoint::new("", 0), |own| Endpoint::new(&own.host, own.port));
        let mut survey = Survey::default();
        survey.is_local = true;
        survey.add_reachable(at, Some(view.clone()));
        survey
    }

    /// Returns the faults of the quorum that follow from no other.
    pub(crate) fn root_causes(&self, leader: Option<&QuorumDescription>) -> Vec<Finding> {
        use FindingKind::*;
        let links = Links::new(self, leader);
        let mut causes = self.faults(&links);
        if causes.iter().any(|cause| cause.kind == TwoHistories) {
            // The other findings assume that all nodes belong to one quorum.
            let kept = [TwoHistories, IntegrityFault, RetiredVoter, ChangedVoterList];
            causes.retain(|cause| kept.contains(&cause.kind));
            causes.iter_mut().filter(|it| it.kind == TwoHistories).for_each(|it| it.node = -1);
            for fault in causes.iter_mut().filter(|it| it.kind == IntegrityFault) {
                let step = "Keep its directory, and follow the steps of two-histories";
                *fault = Finding::new(fault.kind, fault.node, &fault.cause, step);
            }
            return sorted(causes);
        }
        // Each side of a failed handshake raises an alarm. The links show which node is at fault.
        let has_links = |id| {
            let mut views = self.views().filter(|(_, view)| view.node_id == id);
            views.any(|(_, view)| view.diagnostics().is_some_and(|it| it.links.is_some()))
        };
        causes.retain(|cause| cause.kind != AuthenticationFailed || !has_links(cause.node));
        causes.extend(links.authentication_failures());
        causes.extend(client::refusals(&links, &causes));
        if !self.nodes.is_empty() {
            availability::add(&links, &mut causes);
        }
        causes.extend(client::silences(&links, &causes));
        if causes.iter().all(|cause| cause.severity() == Severity::Warning) {
            causes.extend(idle_voters(&links));
        }
        causes.extend(self.unexplained_voters(&links, &causes));
        let all = sorted(causes);
        let mut causes: Vec<_> =
            all.iter().filter(|it| !self.is_symptom(it, &all)).cloned().collect();
        // Exchanged addresses are one mistake.
        causes.dedup_by(|next, first| {
            let is_same = (first.kind, next.kind) == (WrongAddress, WrongAddress);
            if is_same {
                let cause = format!("{}; {}", first.cause, next.cause);
                *first = Finding::new(first.kind, first.node, &cause, &first.step);
            }
            is_same
        });
        causes
    }

    /// Reports a controller that runs without a vote beside an even number of voters. With an odd
    /// number, one more voter would tolerate no further failure.
    pub(crate) fn unused_controller(&self, leader: &QuorumDescription) -> Option<Finding> {
        let (_, view) =
            self.views().find(|(_, view)| view.node_id == leader.partition.leader_id)?;
        let changes = view.changes.as_ref()?;
        let has_pool = view.diagnostics().is_some_and(|diagnostics| diagnostics.pool.is_some());
        let is_changing = changes.under_way.is_some() || changes.target_voters.is_some();
        let voters = leader.voters().size();
        if voters % 2 == 1 || view.kraft_version < 1 || has_pool || is_changing {
            return None;
        }
        let mut observers = changes.observers.iter().map(|observer| observer.observer_id);
        let is_unused =
            |id: &i32| leader.voter(*id).is_none() && leader.live_observers(*id).next().is_some();
        let id = observers.find(is_unused)?;
        let cause = format!(
            "controller {id} runs, but is no voter, and {voters} voters tolerate no more failures \
             than {}",
            voters.checked_sub(1)?
        );
        let step = format!("Run `quorate quorum add {id}`, or stop it if it is not needed");
        Some(Finding::new(FindingKind::UnusedController, id, &cause, &step))
    }

    /// Reports the voters that the leader misses, where no known cause explains that.
    fn unexplained_voters(&self, links: &Links<'_>, causes: &[Finding]) -> Vec<Finding> {
        if causes.iter().any(|it| it.severity() == Severity::Alarm) {
            return Vec::new();
        }
        let alarms = self.views().flat_map(|(_, view)| reported(view));
        let mut missed = Vec::from_iter(alarms.filter(|it| it.kind == FindingKind::VoterDown));
        // A voter under repair may fetch without its id.
        missed.retain(|it| {
            !causes.iter().any(|c| (c.kind, c.node) == (FindingKind::UnderRepair, it.node))
        });
        let voters = links.leader.map(QuorumDescription::voters).unwrap_or_default();
        for id in voters.ids().filter(|id| voters.live_ids().all(|live| live != *id)) {
            let cause = format!("voter {id} is not known to keep up with the leader");
            let step = term(
                "Stop no other voter. `quorate quorum describe` shows its progress",
                "Stop no other voter",
            );
            let is_named = causes.iter().any(|it| it.node == id);
            missed.extend(
                (!is_named).then(|| Finding::new(FindingKind::LaggingVoter, id, &cause, step)),
            );
        }
        missed
    }

    fn is_symptom(&self, finding: &Finding, all: &[Finding]) -> bool {
        use FindingKind::*;
        let any = |kinds: &[FindingKind]| all.iter().any(|other| kinds.contains(&other.kind));
        let own = |kinds: &[FindingKind]| {
            all.iter().any(|other| other.node == finding.node && kinds.contains(&other.kind))
        };
        match finding.kind {
            // Both sides report it, but only the survey can tell which one is the exception.
            ClusterIdMismatch if clusters::is_tie(self) => finding.node >= 0,
            ClusterIdMismatch => {
                !self.foreign.is_empty() && self.foreign.iter().all(|it| it.node != finding.node)
            }
            StuckVoter => {
                own(&[StalledDisk, IntegrityFault, ChangedVoterList, UnderRepair, OneWayPartition])
            }
            DuplicateNodeId => own(&[ReplacedDirectory, RetiredVoter]),
            // A node with a new disk is not the retired voter that it reports.
            ReplacedDirectory => !self.is_local && own(&[RetiredVoter]),
            VoterDown => own(&[RetiredVoter]),
            LaggingVoter => own(&[RetiredVoter, IntegrityFault, ChangedVoterList, UnderRepair]),
            StalledApply => own(&[StalledDisk]),
            NeverCampaigns => own(&[ElectionBlocked]),
            AwaitingBootstrap => any(&[
                AuthenticationFailed,
                AuthorizationFailed,
                UnresolvableName,
                ClusterIdMismatch,
            ]),
            _ => false,
        }
    }
}

/// Reports the voters that are running but do not fetch.
fn idle_voters(links: &Links<'_>) -> Vec<Finding> {
    let running = links.voters.iter().filter(|it| links.leader.is_some() && links.is_seen(it));
    let idle = running.map(|voter| voter.voter_id).filter(|id| !links.is_fetching(*id));
    let is_downloading =
        |id| links.survey.views().any(|(_, view)| view.node_id == id && view.download.is_some());
    let findings = idle.filter(|id| !is_downloading(*id)).map(|id| {
        let cause = format!("voter {id} is running, but does not fetch from the leader");
        let step = format!("Read the log of node {id}, and check its disk and its network");
        Finding::new(FindingKind::StuckVoter, id, &cause, &step)
    });
    findings.collect()
}
