//! An examination of a quorum in which the nodes also test their connections to each other.

use std::time::Duration;

use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::message::DescribedBroker;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::connection::WRITE_TIMEOUT;
use crate::error::printable;
use crate::findings::brokers;
use crate::{
    Admin, ClusterReport, Connection, Finding, FindingKind, Progress, QuorumDescription, Survey,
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
    /// The numbers of brokers and partitions, if the leader has checked them in full.
    #[doc(hidden)]
    pub checked: Option<(i32, i32)>,
    /// The number of those partitions that lack a copy, even if that is no finding yet.
    #[doc(hidden)]
    pub under_replicated: Option<i32>,
}

impl Diagnosis {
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
        if latest.causes.is_empty() || latest.survey.is_refused() || self.timeout.is_zero() {
            return latest;
        }
        (self.progress)(Progress::Waiting("checking whether the problem lasts"));
        let mut late_rounds = 0;
        loop {
            sleep(ROUND_INTERVAL).await;
            let previous = std::mem::replace(&mut latest, self.examine().await);
            late_rounds += usize::from(started.elapsed() >= self.timeout);
            let is_settled = late_rounds > 0 && previous.subjects() == latest.subjects();
            if latest.causes.is_empty() || is_settled || late_rounds > EXTRA_ROUNDS {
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
                    let opened = Connection::open_with(&connector, &endpoint, WRITE_TIMEOUT);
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
        let mut notes: Vec<_> = notes.iter().map(|note| printable(note)).collect();
        let (mut causes, mut cluster) = (survey.causes(leader.as_ref()), ClusterReport::default());
        // With two histories, the side that has a leader may be the mistake.
        if causes.iter().all(|cause| cause.kind != FindingKind::TwoHistories) {
            cluster = self.examine_cluster(&survey, leader.as_ref()).await;
        }
        let (warnings, mut information) =
            cluster.brokers.as_ref().map(brokers::examine).unwrap_or_default();
        causes.extend(cluster.silence.filter(|_| causes.is_empty()));
        causes.extend(cluster.findings.into_iter().chain(warnings));
        causes.sort_by_key(|cause| std::cmp::Reverse(cause.severity()));
        notes.extend(cluster.notes);
        information.extend(cluster.information);
        let views = survey.views().map(|(_, view)| view);
        let damaged = views.filter(|view| view.diagnostics().is_some_and(|it| it.has_found_damage));
        information.extend(damaged.map(|view| {
            format!(
                "node {} has found damaged data since it started. Its log names the file; check that \
                 disk. See docs/operating/disks.md",
                view.node_id
            )
        }));
        let counts = cluster.brokers.as_ref().and_then(|view| {
            let health = view.health.as_ref()?;
            Some(((view.broker_count, health.partitions), health.under_replicated.as_ref()?.count))
        });
        let (checked, under_replicated) = counts.unzip();
        let brokers = cluster.brokers.map(|view| view.brokers);
        Diagnosis { causes, survey, leader, notes, brokers, information, checked, under_replicated }
    }
}
