//! An examination of what the quorum serves: the brokers, the topics and the voters' settings.

use quorate_wire::message::{
    ApiKey, ClusterHealth, DescribeBrokersResponse, DescribeReplicaResponse, DescribedRejection,
};

use crate::connection::READ_TIMEOUT;
use crate::error::printable;
use crate::findings::{brokers, health, settings, sorted};
use crate::{
    Admin, Connection, ErrorKind, Finding, FindingKind, Inspection, QuorumDescription, Result,
    Survey,
};

const UNSUPPORTED: &str = "the leader is a Java controller or an older release";

/// The evidence about the brokers, the topics and the settings.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterReport {
    /// The problems, the most serious first.
    pub findings: Vec<Finding>,
    /// The checks that could not run. Each note is one line, and safe to print.
    pub notes: Vec<String>,
    /// Facts that are no fault, likewise.
    pub information: Vec<String>,
    /// Present if the partitions were checked in full.
    pub counts: Option<ClusterCounts>,
    pub(crate) brokers: Option<DescribeBrokersResponse>,
    /// The finding about a leader that should have described the brokers, but has not.
    pub(crate) silence: Option<Finding>,
    /// The reason why neither the brokers nor the partitions were checked.
    omission: Option<String>,
    /// The number of partitions whose minimum ISR only the brokers' files can have.
    unknown_min_isr: i32,
    /// Whether a node should know the partitions, but does not yet.
    pub(crate) is_pending: bool,
    /// Whether this is the report of a controller that gets no heartbeats.
    pub(crate) is_standby: bool,
}

/// The size of a cluster whose partitions were checked.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClusterCounts {
    /// The number of registered brokers that were checked.
    pub brokers: i32,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of those that lack a copy, even if that is no finding yet.
    pub under_replicated: i32,
}

impl Admin {
    /// Compares the settings of the voters in `survey`, and asks the leader about brokers and topics.
    pub async fn examine_cluster(
        &self,
        survey: &Survey,
        leader: Option<&QuorumDescription>,
    ) -> ClusterReport {
        let settings::Comparison { findings, note } = survey.compare_settings(leader, true);
        let mut report =
            ClusterReport { findings, notes: Vec::from_iter(note), ..Default::default() };
        let Some(leader) = leader else { return report };
        match self.brokers_once(leader, READ_TIMEOUT).await {
            Ok(view) => report.add_view(survey, leader, view),
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                let opened = Connection::open(&self.connector, &leader.endpoint, READ_TIMEOUT);
                // A quorum that runs another state machine has neither brokers nor these settings.
                if opened
                    .await
                    .is_ok_and(|it| it.versions().choose(ApiKey::BrokerHeartbeat).is_none())
                {
                    return ClusterReport::default();
                }
                report.note_unsupported();
            }
            Err(error) => {
                let id = leader.partition.leader_id;
                let cause =
                    format!("leader {id} does not report on the brokers: {}", error.message());
                let step = "It may be unable to commit, or to act as the controller. Read its log";
                report.silence = Some(Finding::new(FindingKind::NotExamined, id, &cause, step));
                report.omission = Some(error.message().to_owned());
            }
        }
        report
    }

    /// Contacts all voters once, for a node's own page and metrics.
    ///
    /// # Errors
    /// A node has refused this client.
    pub async fn inspect(&self) -> Result<Inspection> {
        let (survey, leader) = Survey::run(&self.connector, &self.bootstrap, None).await;
        match survey.denial() {
            Some(denial) => Err(denial.clone()),
            None => Ok(Inspection { survey, leader }),
        }
    }
}

impl ClusterReport {
    /// Creates the report of a node's own controller, for pages that need no login. It leaves out
    /// principals, addresses and the text of errors. `health` is absent while it may be outdated.
    pub fn of_node(
        view: &DescribeReplicaResponse,
        health: Option<&ClusterHealth>,
        brokers: usize,
        is_active: bool,
    ) -> ClusterReport {
        let mut report = ClusterReport { is_standby: !is_active, ..ClusterReport::default() };
        if !is_active {
            let unknown = ["stalled, starting and rejected brokers", "plans of moves"];
            report.notes = unknown.map(str::to_owned).into();
        }
        if let Some(health) = health {
            let mut health = health.clone();
            let is_voter = |id| view.voters.iter().any(|voter| voter.voter_id == id);
            health.rejections.retain(|rejection| !is_voter(rejection.node_id));
            health.rejections.iter_mut().for_each(|rejection| rejection.detail.clear());
            report.add_findings(&health, brokers.try_into().unwrap_or(i32::MAX));
        }
        report.is_pending = report.counts.is_none();
        report
    }

    /// Creates a command's report from the leader's view of the brokers, without the settings.
    pub fn of_leader(
        survey: &Survey,
        leader: &QuorumDescription,
        view: DescribeBrokersResponse,
    ) -> ClusterReport {
        let mut report = ClusterReport::default();
        report.add_view(survey, leader, view);
        report
    }

    /// Reduces the report to information, for a cluster with two histories. The side that has a
    /// leader may be the mistake, so its findings give no verdict, and their steps could do harm.
    pub(crate) fn of_one_side(&self, leader: Option<&QuorumDescription>) -> ClusterReport {
        let mut report = ClusterReport::default();
        report.notes.push(
            "the brokers and partitions were not judged, because each history has its own \
             metadata; run this command again once one history is left"
                .to_owned(),
        );
        if let Some(leader) = leader {
            let id = leader.partition.leader_id;
            for finding in &self.findings {
                let code = finding.kind.code();
                let cause = finding.cause();
                report
                    .information
                    .push(format!("on the side that node {id} leads: {code}: {cause}"));
            }
        }
        report
    }

    /// Returns whether the leader cannot report on the partitions, so that a command should read
    /// them from the metadata log.
    pub fn needs_metadata(&self) -> bool {
        self.omission.is_some() && self.silence.is_none()
    }

    /// Adds what the metadata alone shows about a cluster with this many brokers.
    pub fn add_metadata(&mut self, mut health: ClusterHealth, brokers: usize) {
        self.omission = None;
        self.notes.push(format!(
            "stalled, unstable and rejected brokers, and failed directories, were not checked: \
             {UNSUPPORTED}"
        ));
        // Without any history, a restart looks like a failure, so fenced brokers are no finding.
        let fenced = std::mem::take(&mut health.down);
        if !fenced.is_empty() {
            let subject = health::are(&fenced);
            self.information.push(format!("{subject} fenced, after a failure or for a restart"));
        }
        self.add_remarks(&health, true);
        health.stopped = fenced;
        self.add_findings(&health, brokers.try_into().unwrap_or(i32::MAX));
    }

    /// Returns whether the minimum ISR of some partitions is only in the brokers' files.
    pub fn lacks_min_isr(&self) -> bool {
        self.unknown_min_isr > 0
    }

    /// Replaces all that depends on the minimum ISR by a count that knows the brokers' files.
    pub fn replace_min_isr(&mut self, health: &ClusterHealth) {
        let depends = |finding: &Finding| {
            matches!(finding.kind, FindingKind::UnderMinIsr | FindingKind::SingleCopy)
        };
        self.findings.retain(|finding| !depends(finding));
        self.findings.extend(health::findings(health).into_iter().filter(depends));
        self.findings = sorted(std::mem::take(&mut self.findings));
        self.unknown_min_isr = health.unknown_min_isr;
    }

    /// Notes the reason why the metadata could not be read either.
    pub fn add_metadata_failure(&mut self, reason: &str) {
        self.omission = Some(format!("{UNSUPPORTED}, and the metadata cannot be read: {reason}"));
    }

    pub(crate) fn not_checked(&self) -> Vec<String> {
        let omission = self.omission.as_ref().map(|reason| {
            printable(&format!("the brokers and partitions were not checked: {reason}"))
        });
        let min_isr = (self.unknown_min_isr > 0).then(|| {
            format!(
                "the minimum ISR was not checked where only the brokers' files can have it \
                 (partitions: {}); pass --bootstrap-server, or set min.insync.replicas on the \
                 topics or as a cluster default",
                self.unknown_min_isr
            )
        });
        self.notes.iter().cloned().chain(min_isr).chain(omission).collect()
    }

    fn add_view(
        &mut self,
        survey: &Survey,
        leader: &QuorumDescription,
        view: DescribeBrokersResponse,
    ) {
        let (warnings, facts) = brokers::examine(&view);
        self.information = facts;
        match view.health.clone() {
            Some(mut health) => {
                health
                    .rejections
                    .retain(|rejection| !is_explained(survey, leader, &view, rejection));
                if health.under_replicated.is_none() {
                    self.notes.push(format!(
                        "stalled brokers, failed directories, missing copies and voters that keep \
                         dropping out were not checked: {UNSUPPORTED}"
                    ));
                }
                let unknown = brokers::unknown(&view);
                if !unknown.is_empty() {
                    self.notes.push(format!(
                        "{} not checked, for lack of a current heartbeat since the leader changed",
                        health::are(&unknown)
                    ));
                }
                let unchecked = i32::try_from(unknown.len()).unwrap_or(i32::MAX);
                self.add_findings(&health, view.broker_count.saturating_sub(unchecked).max(0));
                self.add_remarks(&health, view.brokers.iter().any(|broker| !broker.is_fenced));
            }
            None => self.note_unsupported(),
        }
        self.findings.extend(warnings);
        self.brokers = Some(view);
    }

    fn note_unsupported(&mut self) {
        self.notes.push(format!("voters that keep dropping out were not checked: {UNSUPPORTED}"));
        self.omission = Some(UNSUPPORTED.to_owned());
    }

    fn add_findings(&mut self, health: &ClusterHealth, brokers: i32) {
        self.findings = sorted([health::findings(health), self.findings.clone()].concat());
        self.counts = health.under_replicated.as_ref().map(|missing| ClusterCounts {
            brokers,
            partitions: health.partitions,
            under_replicated: missing.count,
        });
    }

    /// Adds the facts and the notes.
    fn add_remarks(&mut self, health: &ClusterHealth, has_active_broker: bool) {
        let facts = health::facts(health, has_active_broker);
        self.information.extend(facts.iter().map(|fact| printable(fact)));
        self.unknown_min_isr = health.unknown_min_isr;
    }
}

/// Whether a rejected node is a controller, which other findings report, or has joined since.
fn is_explained(
    survey: &Survey,
    leader: &QuorumDescription,
    view: &DescribeBrokersResponse,
    rejection: &DescribedRejection,
) -> bool {
    let id = rejection.node_id;
    let is_fetch = [DescribedRejection::UNAUTHORIZED, DescribedRejection::CLUSTER_ID]
        .contains(&rejection.reason.as_str());
    view.brokers.iter().all(|broker| broker.broker_id != id)
        && (leader.voter(id).is_some()
            || survey.views().any(|(_, view)| view.node_id == id)
            || survey.foreign.iter().any(|node| node.node == id)
            || (is_fetch && leader.live_observers(id).next().is_some()))
}
