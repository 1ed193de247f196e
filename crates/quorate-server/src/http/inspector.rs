//! The state of a running server as text, for SIGQUIT and for the JMX bridge.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::assess;
use quorate_controller::Statistics;
use quorate_node::raw::{Handle, NodeStatistics};
use tokio::sync::watch;
use tokio::time::timeout;

use super::sample::{RESPONSE_TIMEOUT, Sample};
use super::{jmx, status};

/// Reads the state of a [`Server`](crate::Server) from any thread.
#[derive(Clone, Debug)]
pub struct Inspector {
    node: Handle,
    statistics: watch::Receiver<Statistics>,
    /// Absent unless a listener or the bridge needs samples.
    samples: Option<watch::Receiver<Arc<Sample>>>,
}

impl Inspector {
    pub(crate) fn new(
        node: Handle,
        statistics: watch::Receiver<Statistics>,
        http: Option<&super::HttpServer>,
    ) -> Inspector {
        Inspector { node, statistics, samples: http.map(|http| http.samples.clone()) }
    }

    /// Returns the latest sample for the JMX bridge. See [`Config::sample_mbeans`].
    ///
    /// [`Config::sample_mbeans`]: crate::Config::sample_mbeans
    pub fn mbeans(&self) -> Option<String> {
        Some(jmx::render(&*self.sample()?))
    }

    /// Describes the role, the offsets, what is waiting and the findings, one line each. It returns
    /// within two seconds, even if the node is stuck.
    pub async fn describe(&self) -> Vec<String> {
        let node = match timeout(RESPONSE_TIMEOUT, self.node.statistics()).await {
            Ok(Some(node)) => node,
            Ok(None) => return vec!["the node has stopped".to_owned()],
            Err(_) => return self.describe_last_known(),
        };
        let view = &node.view;
        let mut lines = vec![
            format!(
                "quorum: node={} role={} leader={} epoch={} log_end_offset={} high_watermark={} \
                 applied_offset={}",
                view.node_id,
                status::role(&node),
                view.leader_id,
                view.epoch,
                view.log_end_offset,
                view.high_watermark,
                node.applied.0
            ),
            self.counts(),
            format!("waiting: {}", waits(&node)),
        ];
        // Only the sampler has the evidence about brokers, topics and the other voters.
        let (findings, scope) = match self.sample().filter(|sample| sample.node.is_some()) {
            Some(sample) => (sample.assessment.causes.clone(), "that this node can see"),
            None => (assess(&node.evidence()).causes, "about this node's view of the quorum"),
        };
        lines.push(format!("findings {scope}: {}", findings.len()));
        for finding in findings {
            let severity = status::severity(&finding);
            let code = finding.kind.code();
            lines.push(format!("{severity} {code}: {}", finding.message));
        }
        lines
    }

    fn describe_last_known(&self) -> Vec<String> {
        let leadership = self.node.leadership().borrow().clone();
        vec![
            format!("waiting: the Raft thread did not respond in {} s", RESPONSE_TIMEOUT.as_secs()),
            format!(
                "quorum, as last known: leader={} epoch={} applied_offset={}",
                leadership.leader.map_or(-1, |leader| leader.0),
                leadership.epoch.0,
                self.node.applied().borrow().0
            ),
            self.counts(),
        ]
    }

    fn counts(&self) -> String {
        let counts = self.statistics.borrow();
        format!(
            "controller: active={} active_brokers={} fenced_brokers={} partitions={} \
             offline_partitions={}",
            counts.is_active,
            counts.active_brokers,
            counts.fenced_brokers,
            counts.partitions,
            counts.offline_partitions
        )
    }

    fn sample(&self) -> Option<Arc<Sample>> {
        Some(self.samples.as_ref()?.borrow().clone())
    }
}

/// Lists the work that is unfinished, with its age.
fn waits(node: &NodeStatistics) -> String {
    let write_ms = u64::try_from(node.view.oldest_unfinished_write_ms).ok();
    let ages = [
        ("a write to the disk", write_ms.map(Duration::from_millis)),
        ("an uncommitted record", node.raft.uncommitted_for),
        ("committed records that this log lacks", node.raft.behind_for),
        ("the controller thread's current task", node.apply_task_age),
    ];
    let mut waits = Vec::new();
    if node.view.leader_id < 0 {
        waits.push("the election of a leader".to_owned());
    }
    for (work, age) in ages {
        if let Some(age) = age.filter(|age| age.as_millis() > 0) {
            waits.push(format!("{work}, for {} ms", age.as_millis()));
        }
    }
    if waits.is_empty() { "nothing".to_owned() } else { waits.join("; ") }
}
