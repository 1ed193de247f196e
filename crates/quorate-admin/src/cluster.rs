//! An examination of what the quorum serves: the brokers, the topics and the voters' settings.

use quorate_wire::message::{ApiKey, DescribeBrokersResponse, DescribedRejection};

use crate::connection::READ_TIMEOUT;
use crate::error::printable;
use crate::findings::{health, settings, sorted};
use crate::{
    Admin, Connection, ErrorKind, Finding, FindingKind, QuorumDescription, Result, Survey,
};

/// The result of [`Admin::examine_cluster`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClusterReport {
    /// The problems, the most serious first.
    pub findings: Vec<Finding>,
    /// The checks that could not run. Each note is one line, and safe to print.
    pub notes: Vec<String>,
    /// Facts that are no fault, likewise.
    pub information: Vec<String>,
    pub(crate) brokers: Option<DescribeBrokersResponse>,
    /// The finding about a leader that should have described the brokers, but has not.
    pub(crate) silence: Option<Finding>,
}

impl Admin {
    /// Compares the settings of the voters in `survey`, and asks the leader about brokers and topics.
    #[doc(hidden)]
    pub async fn examine_cluster(
        &self,
        survey: &Survey,
        leader: Option<&QuorumDescription>,
    ) -> ClusterReport {
        let settings::Comparison { findings, note } = survey.compare_settings(leader, true);
        let mut report =
            ClusterReport { findings, notes: Vec::from_iter(note), ..Default::default() };
        let Some(leader) = leader else { return report };
        let unsupported = "the leader is a Java controller or an older release";
        let failure = match self.brokers_once(leader, READ_TIMEOUT).await {
            Ok(view) => {
                report.add(&view, |it| is_explained(survey, leader, &view, it));
                report.brokers.insert(view).health.is_none().then(|| unsupported.to_owned())
            }
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                let opened = Connection::open_with(&self.connector, &leader.endpoint, READ_TIMEOUT);
                // A quorum that runs another state machine has neither brokers nor these settings.
                if opened
                    .await
                    .is_ok_and(|it| it.versions().choose(ApiKey::BrokerHeartbeat).is_none())
                {
                    return ClusterReport::default();
                }
                Some(unsupported.to_owned())
            }
            Err(error) => {
                let (id, reason) = (leader.partition.leader_id, error.message());
                let cause = format!("leader {id} does not report on the brokers: {reason}");
                let step = "It may be unable to commit, or to act as the controller. Read its log";
                report.silence = Some(Finding::new(FindingKind::NotExamined, id, &cause, step));
                Some(reason.to_owned())
            }
        };
        let health = report.brokers.as_ref().and_then(|it| it.health.as_ref());
        if report.silence.is_none() && health.is_none_or(|it| it.under_replicated.is_none()) {
            let also =
                health.map_or("", |_| "stalled brokers, failed directories, missing copies and ");
            report.notes.push(format!(
                "{also}voters that keep dropping out were not checked: {unsupported}"
            ));
        }
        report.notes.extend(failure.map(|reason| {
            printable(&format!("the brokers and partitions were not checked: {reason}"))
        }));
        report
    }

    /// Compares the voters' settings once, for pages that need no login. It shows no values.
    ///
    /// # Errors
    /// A node has refused this client.
    #[doc(hidden)]
    pub async fn public_differences(&self) -> Result<Vec<Finding>> {
        let (survey, leader) = Survey::run(&self.connector, &self.bootstrap, None).await;
        if let Some(denial) = survey.denial() {
            return Err(denial.clone());
        }
        let lists = settings::voter_lists(&survey, leader.as_ref());
        Ok(lists
            .into_iter()
            .chain(survey.compare_settings(leader.as_ref(), false).findings)
            .collect())
    }
}

impl ClusterReport {
    fn add(
        &mut self,
        view: &DescribeBrokersResponse,
        is_explained: impl Fn(&DescribedRejection) -> bool,
    ) {
        let Some(mut health) = view.health.clone() else { return };
        health.rejections.retain(|rejection| !is_explained(rejection));
        self.findings = sorted([health::findings(&health), self.findings.clone()].concat());
        let facts = health::facts(&health, view.brokers.iter().any(|broker| !broker.is_fenced));
        self.information = facts.iter().map(|fact| printable(fact)).collect();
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
