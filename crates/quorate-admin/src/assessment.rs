//! The one judgement of a cluster's health, behind `doctor`, `describe`, the status page and the
//! metrics. Its callers differ only in their [`Evidence`].

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::time::Duration;

use quorate_core::alarms::kinds::{List, Page};
use quorate_wire::message::DescribeReplicaResponse;

use crate::findings::{impaired_voters, resources, settings, sorted};
use crate::{ClusterReport, Finding, FindingKind, QuorumDescription, Severity, Survey, Voters};

/// The time for which a page shows the findings of an earlier survey.
const MAX_AGE_OF_FINDINGS: Duration = Duration::from_secs(120);
/// The time for which a voter's fault in an earlier survey counts. The voter can have recovered
/// since, so this is only a few times the pause between two surveys.
const MAX_AGE_OF_VOTERS: Duration = Duration::from_secs(20);

/// All that a command or a node knows about a cluster.
#[derive(Debug)]
pub struct Evidence<'a> {
    /// The nodes that have just described themselves. A node has only its own view here.
    survey: Cow<'a, Survey>,
    leader: Option<&'a QuorumDescription>,
    /// The voters, and whether each fetches from the leader. Absent without a leader's description.
    pub voters: Option<Voters>,
    /// The view that a follower has just got from its leader.
    pub leader_view: Option<&'a DescribeReplicaResponse>,
    /// A node's latest survey of all voters, and its age.
    pub inspection: Option<(&'a Inspection, Duration)>,
    /// The brokers, the topics and the settings.
    pub cluster: ClusterReport,
    /// The results of further checks, such as a comparison of the logs.
    pub other_findings: Vec<Finding>,
    /// Whether a check that the operator has requested could not run.
    pub is_incomplete: bool,
}

/// The responses of all voters at one moment.
#[derive(Debug)]
pub struct Inspection {
    pub(crate) survey: Survey,
    pub(crate) leader: Option<QuorumDescription>,
}

/// The result of [`assess`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Assessment {
    /// The root causes, the most serious first.
    pub causes: Vec<Finding>,
    /// The list `findings` of `describe`. Unlike the causes, it includes their symptoms.
    pub findings: Vec<Finding>,
    /// The list `clusterWarnings` of `describe`.
    pub warnings: Vec<Finding>,
    /// The number of further voters that can fail. Absent without a leader's description.
    pub tolerated_failures: Option<usize>,
    /// The state of the whole cluster.
    pub verdict: Verdict,
    /// The checks that did not run. Each entry is one line, and safe to print.
    pub not_checked: Vec<String>,
}

/// The state of a whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// A cause is an alarm.
    Alarm,
    /// A cause is a warning, a voter does not count, or a requested check could not run.
    Warning,
    /// Nothing is known to be wrong, but evidence is missing that should exist.
    #[default]
    Unknown,
    /// Copies are missing, but not for longer than during a restart.
    WaitingForReplicas,
    /// Nothing is wrong in the part of the cluster that the caller can see.
    HealthyInPart,
    /// The quorum is whole, and each partition has its leader and copies.
    Healthy,
}

impl Verdict {
    /// Returns the stable name.
    pub fn code(self) -> &'static str {
        match self {
            Verdict::Alarm => "alarm",
            Verdict::Warning => "warning",
            Verdict::Unknown => "unknown",
            Verdict::WaitingForReplicas => "waiting-for-replicas",
            Verdict::HealthyInPart => "healthy-in-part",
            Verdict::Healthy => "healthy",
        }
    }

    /// Returns whether the cluster needs no operator.
    pub fn is_healthy(self) -> bool {
        matches!(self, Verdict::WaitingForReplicas | Verdict::HealthyInPart | Verdict::Healthy)
    }
}

impl<'a> Evidence<'a> {
    /// Starts with what a command has collected from the nodes.
    pub fn new(survey: &'a Survey, leader: Option<&'a QuorumDescription>) -> Evidence<'a> {
        Evidence::with(Cow::Borrowed(survey), leader)
    }

    /// Starts with one node's own view.
    pub fn of_node(view: &DescribeReplicaResponse) -> Evidence<'a> {
        Evidence::with(Cow::Owned(Survey::of_node(view)), None)
    }

    fn with(survey: Cow<'a, Survey>, leader: Option<&'a QuorumDescription>) -> Evidence<'a> {
        Evidence {
            survey,
            leader,
            voters: leader.map(QuorumDescription::voters),
            leader_view: None,
            inspection: None,
            cluster: ClusterReport::default(),
            other_findings: Vec::new(),
            is_incomplete: false,
        }
    }

    fn inspection_within(&self, max_age: Duration) -> Option<&'a Inspection> {
        let (inspection, age) = self.inspection?;
        (age < max_age).then_some(inspection)
    }

    fn current_views(&self) -> impl Iterator<Item = &DescribeReplicaResponse> {
        self.survey.views().map(|(_, view)| view).chain(self.leader_view)
    }

    /// Returns the earlier views of the nodes that have no current one.
    fn earlier_views(
        &self,
        views: impl Iterator<Item = &'a DescribeReplicaResponse>,
    ) -> impl Iterator<Item = &'a DescribeReplicaResponse> {
        views.filter(|view| self.current_views().all(|current| current.node_id != view.node_id))
    }
}

impl Inspection {
    /// Returns whether a voter has a fault whose end only another inspection would show.
    pub fn has_impaired_voter(&self) -> bool {
        !impaired_voters(self.voter_views()).is_empty()
            || self.failure_limit().is_some()
            || self.voter_views().any(|view| own_faults(view).next().is_some())
    }

    fn voter_views(&self) -> impl Iterator<Item = &DescribeReplicaResponse> {
        self.leader.iter().flat_map(|leader| self.survey.voter_views(leader))
    }

    fn failure_limit(&self) -> Option<usize> {
        settings::failure_limit(&self.survey, self.leader.as_ref()?)
    }
}

/// Judges a cluster. It has no I/O and no clock.
pub fn assess(evidence: &Evidence<'_>) -> Assessment {
    let mut causes = causes(evidence);
    let voters = reliable_voters(evidence);
    let tolerated_failures = voters.as_ref().map(|voters| voters.tolerated().unwrap_or(0));
    let verdict = verdict(evidence, &causes, voters.as_ref());
    let (mut findings, mut warnings) = lists(evidence, &causes);
    if causes.iter().any(|cause| cause.kind == FindingKind::TwoHistories) {
        // The usual steps start brokers, which can set their partitions aside under the wrong side.
        let step =
            "Cure two-histories first: this is the view of one side, which may be the wrong one";
        for finding in causes.iter_mut().chain(&mut findings).chain(&mut warnings) {
            if evidence.cluster.findings.contains(finding) {
                *finding = Finding::new(finding.kind, finding.node, finding.cause(), step);
            }
        }
    }
    let mut not_checked = evidence.cluster.not_checked();
    if evidence.cluster.is_standby && voters.is_none() {
        not_checked.push("the other voters".to_owned());
    }
    debug_assert!(causes.is_empty() || !verdict.is_healthy());
    Assessment { causes, findings, warnings, tolerated_failures, verdict, not_checked }
}

fn causes(evidence: &Evidence<'_>) -> Vec<Finding> {
    let Evidence { survey, cluster, other_findings, .. } = evidence;
    let is_alarm = |finding: &&Finding| finding.severity() == Severity::Alarm;
    // Logs that differ make every other finding doubtful, so such an alarm comes first.
    let mut causes = Vec::from_iter(other_findings.iter().filter(is_alarm).cloned());
    let of_quorum = survey.root_causes(evidence.leader);
    // A fault of the quorum explains a leader that does not report on the brokers.
    if of_quorum.is_empty() {
        causes.extend(cluster.silence.clone());
    }
    causes.extend(of_quorum);
    causes.extend(cluster.findings.iter().cloned());
    causes.extend(survey.views().flat_map(|(_, view)| resources::shortages(view)));
    causes.extend(other_findings.iter().filter(|finding| !is_alarm(finding)).cloned());
    if survey.is_local {
        // Several nodes can report one fault. The node's own finding is the most recent.
        causes.extend(relayed(evidence));
        return sorted(causes);
    }
    causes.sort_by_key(|cause| Reverse(cause.severity()));
    causes
}

/// Returns what a node has learned from other nodes, and may repeat without a login.
fn relayed(evidence: &Evidence<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(view) = evidence.leader_view {
        findings.extend(Survey::of_node(view).root_causes(None));
        findings.extend(resources::shortages(view));
    }
    if let Some(Inspection { survey, leader }) = evidence.inspection_within(MAX_AGE_OF_FINDINGS) {
        let shows_values = false;
        findings.extend(settings::voter_lists(survey, leader.as_ref()));
        findings.extend(survey.compare_settings(leader.as_ref(), shows_values).findings);
        let views = evidence.earlier_views(survey.views().map(|(_, view)| view));
        findings.extend(views.flat_map(resources::shortages));
    }
    if let Some(inspection) = evidence.inspection_within(MAX_AGE_OF_VOTERS) {
        findings.extend(evidence.earlier_views(inspection.voter_views()).flat_map(own_faults));
    }
    findings.retain(is_public);
    findings
}

fn is_public(finding: &Finding) -> bool {
    finding.kind.properties().page == Page::Any
}

/// Returns the faults that a node reports about itself, and that other nodes may repeat.
fn own_faults(view: &DescribeReplicaResponse) -> impl Iterator<Item = Finding> {
    let causes = Survey::of_node(view).root_causes(None).into_iter();
    causes.filter(|cause| cause.node == view.node_id && is_public(cause))
}

/// Returns the voters, of which only those are live that could help to survive a failure.
fn reliable_voters(evidence: &Evidence<'_>) -> Option<Voters> {
    let mut voters = evidence.voters.clone()?;
    // A command's description of the leader has taken its survey into account already.
    if evidence.leader.is_none() {
        voters.discount(&impaired_voters(evidence.current_views()), None);
    }
    if let Some(inspection) = evidence.inspection_within(MAX_AGE_OF_VOTERS) {
        let impaired = impaired_voters(evidence.earlier_views(inspection.voter_views()));
        voters.discount(&impaired, inspection.failure_limit());
    }
    Some(voters)
}

fn verdict(evidence: &Evidence<'_>, causes: &[Finding], voters: Option<&Voters>) -> Verdict {
    let cluster = &evidence.cluster;
    match causes.iter().map(Finding::severity).max() {
        Some(Severity::Alarm) => return Verdict::Alarm,
        Some(Severity::Warning) => return Verdict::Warning,
        None if evidence.is_incomplete => return Verdict::Warning,
        None => {}
    }
    // Missing evidence is never health.
    let Some(voters) = voters else { return Verdict::Unknown };
    if cluster.is_pending {
        return Verdict::Unknown;
    }
    // A voter stops counting within seconds, but can become a finding only later.
    let promised = voters.size().saturating_sub(voters.majority());
    if voters.tolerated().unwrap_or(0) < promised {
        return Verdict::Warning;
    }
    match cluster.counts {
        Some(counts) if counts.under_replicated > 0 => Verdict::WaitingForReplicas,
        Some(_) if !cluster.is_standby => Verdict::Healthy,
        _ => Verdict::HealthyInPart,
    }
}

/// Returns the two lists of `describe`.
fn lists(evidence: &Evidence<'_>, causes: &[Finding]) -> (Vec<Finding>, Vec<Finding>) {
    let list = |finding: &Finding| finding.kind.properties().list;
    let mut findings = evidence.survey.symptoms(evidence.leader);
    findings.retain(|finding| list(finding) == List::Findings);
    let warnings = causes.iter().filter(|cause| list(cause) == List::Warnings);
    let mut warnings = Vec::from_iter(warnings.cloned());
    for finding in evidence.cluster.findings.iter().filter(|own| list(own) == List::Findings) {
        // A newer release's finding about a broker must not hold up a restart of the controllers.
        if finding.kind == FindingKind::Unknown {
            warnings.push(finding.clone());
        } else {
            findings.push(finding.clone());
        }
    }
    findings.sort_by_key(|finding| Reverse(finding.severity()));
    (findings, warnings)
}
