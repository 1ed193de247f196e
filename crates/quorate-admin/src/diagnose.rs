//! An examination of a quorum in which the nodes also test their connections to each other.

use std::time::Duration;

use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::message::DescribedBroker;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::connection::WRITE_TIMEOUT;
use crate::error::printable;
use crate::{
    Admin, ClusterReport, Connection, Evidence, Finding, FindingKind, Progress, QuorumDescription,
    Survey, assess,
};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The most rounds after the timeout, while the causes keep changing.
const EXTRA_ROUNDS: usize = 2;

/// The result of [`Admin::diagnose`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The nodes that were contacted.
    pub survey: Survey,
    /// The leader's description, if a leader responded.
    pub leader: Option<QuorumDescription>,
    /// The root causes, the most serious first. Empty if the quorum is healthy.
    pub causes: Vec<Finding>,
    /// The limits of the examination, each on one line and safe to print.
    pub notes: Vec<String>,
    /// The leader's view of the brokers, if it reports one.
    pub brokers: Option<Vec<DescribedBroker>>,
    /// Facts about the brokers and disks that are no fault, each on one line and safe to print.
    pub information: Vec<String>,
    cluster: ClusterReport,
    is_healthy: bool,
}

impl Diagnosis {
    /// Returns the evidence behind the causes, to which a command can add that of further checks.
    pub fn evidence(&self) -> Evidence<'_> {
        let mut evidence = Evidence::new(&self.survey, self.leader.as_ref());
        evidence.cluster = self.cluster.clone();
        evidence
    }

    fn subjects(&self) -> Vec<(FindingKind, i32)> {
        self.causes.iter().map(|cause| (cause.kind, cause.node)).collect()
    }
}

impl Admin {
    /// Asks every node for its view, has it try to connect to the other voters, and returns the
    /// root causes of whatever is wrong. It changes nothing.
    ///
    /// Elections and restarts look like faults for a moment. So unless the quorum is healthy, this
    /// is repeated until the [timeout](Admin::with_timeout) has passed and two rounds agree.
    pub async fn diagnose(&self) -> Diagnosis {
        let started = Instant::now();
        let mut latest = self.examine().await;
        if latest.is_healthy || latest.survey.is_refused() || self.timeout.is_zero() {
            return latest;
        }
        (self.progress)(Progress::Waiting("checking whether the problem lasts"));
        let mut late_rounds = 0;
        loop {
            sleep(ROUND_INTERVAL).await;
            let previous = std::mem::replace(&mut latest, self.examine().await);
            late_rounds += usize::from(started.elapsed() >= self.timeout);
            let is_settled = late_rounds > 0 && previous.subjects() == latest.subjects();
            if latest.is_healthy || is_settled || late_rounds > EXTRA_ROUNDS {
                return latest;
            }
        }
    }

    async fn examine(&self) -> Diagnosis {
        let (mut survey, mut leader) =
            Survey::run_for_diagnosis(&self.connector, &self.bootstrap).await;
        if let Some(leader) = &mut leader {
            leader.confirm_voters(&survey).await;
        }
        let mut probes = JoinSet::new();
        for (endpoint, _) in survey.views() {
            let (connector, endpoint) = (self.connector.clone(), endpoint.clone());
            probes.spawn(async move {
                let probe = async {
                    let opened = Connection::open(&connector, &endpoint, WRITE_TIMEOUT);
                    opened.await?.send_extension(&ExtensionRequest::ProbePeers).await
                };
                let response = probe.await;
                (endpoint, response)
            });
        }
        let mut notes = Vec::new();
        for (endpoint, response) in probes.join_all().await {
            let reason = match response {
                Ok(ExtensionResponse::ProbePeers(Ok(links))) => {
                    survey.probes.push((endpoint, links));
                    continue;
                }
                Ok(ExtensionResponse::ProbePeers(Err(error))) => error.to_string(),
                Ok(_) => "unexpected response".to_owned(),
                Err(error) => error.message().to_owned(),
            };
            notes.push(format!("the node at {endpoint} has not tested its connections: {reason}"));
        }
        notes.extend(survey.without_view().map(|at| {
            format!(
                "the node at {at} runs Apache Kafka, which does not report on its disk, its log or \
                 the connections that it opens"
            )
        }));
        notes.sort();
        let mut cluster = self.examine_cluster(&survey, leader.as_ref()).await;
        let of_quorum = survey.root_causes(leader.as_ref());
        // A fault comes first, and can be the reason why a node does not vote.
        if let Some(leader) = leader.as_ref().filter(|_| of_quorum.is_empty()) {
            cluster.findings.extend(survey.unused_controller(leader));
        }
        if of_quorum.iter().any(|cause| cause.kind == FindingKind::TwoHistories) {
            cluster = cluster.of_one_side(leader.as_ref());
        }
        cluster.notes.splice(..0, notes.iter().map(|note| printable(note)));
        let views = survey.views().map(|(_, view)| view);
        let damaged = views.filter(|view| view.diagnostics().is_some_and(|it| it.has_found_damage));
        cluster.information.extend(damaged.map(|view| {
            format!(
                "node {} has found damaged data since it started. Its log names the file; check that \
                 disk. See docs/operating/disks.md",
                view.node_id
            )
        }));
        let mut evidence = Evidence::new(&survey, leader.as_ref());
        evidence.cluster = cluster.clone();
        let assessment = assess(&evidence);
        Diagnosis {
            causes: assessment.causes,
            notes: assessment.not_checked,
            is_healthy: assessment.verdict.is_healthy(),
            brokers: cluster.brokers.take().map(|view| view.brokers),
            information: cluster.information.clone(),
            survey,
            leader,
            cluster,
        }
    }
}
