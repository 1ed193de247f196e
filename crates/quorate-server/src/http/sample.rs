//! The sampler, which collects everything that the endpoints report.
//!
//! **A metric, from end to end.** `driver/driver/statistics.rs` and
//! `controller/service/overview.rs` keep plain counters. This module reads them twice a second, and
//! requests are served from that sample. Readiness is in `node/readiness.rs`.
//! `server/http/metrics/mbean.rs` describes the same sample as Kafka's MBeans, to which
//! `server/http/export/` applies a rule file.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_admin::{Assessment, ClusterReport, Endpoint, Finding, Voters, assess, diagnose_node};
use quorate_controller::Overview;
use quorate_core::ListenerName;
use quorate_network::{Connector, ListenerSecurity};
use quorate_node::raw::{Handle, NodeStatistics};
use quorate_security::tls::RevocationReport;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use super::health::{self, Health, Reason};
use super::metrics::History;
use super::progress::{self, Progress, Remote};
use super::settings::{self, Surveyed};
use super::topic_names;
use crate::Config;

const INTERVAL: Duration = Duration::from_millis(500);
/// The time after which the Raft thread counts as not responding.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const HISTORY_STEP_MS: u64 = 1000;
const HISTORY_POINTS: usize = 300;
/// The most voters that are reported.
pub(super) const MAX_VOTERS: usize = 64;

/// The listener name that stands for connections to other controllers. Real names are upper case.
pub(super) const OUTBOUND: &str = "outbound";

/// The parts of a running server that are sampled.
pub(crate) struct Sources {
    pub(crate) node: Handle,
    /// The controller's latest overview, and when it was made.
    pub(crate) overview: watch::Receiver<(Instant, Arc<Overview>)>,
    pub(crate) listeners: Vec<(ListenerName, ListenerSecurity)>,
    /// The listener that `connector` is for.
    pub(crate) default_listener: ListenerName,
    pub(crate) connector: Connector,
}

impl std::fmt::Debug for Sources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}

/// The state of a node at one moment.
#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) node_id: i32,
    /// Milliseconds since 1970.
    pub(super) started_ms: u64,
    pub(super) taken_ms: u64,
    pub(super) not_live: Option<Reason>,
    pub(super) not_ready: Option<Reason>,
    /// `None` while the node starts, after it has stopped, or if the Raft thread does not respond.
    pub(super) node: Option<NodeStatistics>,
    /// `None` until the controller has applied metadata.
    pub(super) overview: Option<Arc<Overview>>,
    pub(super) overview_age: Duration,
    /// The findings from the node's own view of the quorum. Only these affect readiness.
    pub(super) findings: Vec<Finding>,
    /// The judgement of all evidence, including that about brokers, topics and other voters.
    pub(super) assessment: Assessment,
    pub(super) leader_page: Option<Endpoint>,
    /// Empty unless this node leads, or has just asked the leader.
    pub(super) voters: Vec<Progress>,
    pub(super) lag_history: VecDeque<Arc<LagPoint>>,
    pub(super) certificates: Vec<StoreExpiry>,
    /// For each listener that checks revocation.
    pub(super) revocation: Vec<(String, RevocationReport)>,
    /// Empty unless Kafka's metrics are served.
    pub(super) history: History,
}

impl Sample {
    /// Judges the cluster. `leader` is the current leader's response to a follower.
    fn assess(
        &self,
        node: &NodeStatistics,
        leader: Option<&Remote>,
        survey: &Surveyed,
    ) -> Assessment {
        let mut evidence = node.evidence();
        if let Some(leader) = leader {
            let fetches = leader.voters.iter().map(|voter| (voter.id, voter.last_fetch));
            evidence.voters = Some(Voters::from_fetches(fetches));
            evidence.leader_view = leader.view.as_ref();
        }
        evidence.inspection = survey.as_ref().map(|(at, inspection)| (inspection, at.elapsed()));
        let statistics = self.overview.as_ref().map(|overview| overview.statistics.clone());
        let statistics = statistics.unwrap_or_default();
        // The metadata of a node that is not ready can be old.
        let health = match (&self.overview, &self.not_ready) {
            (Some(overview), None) => Some(&overview.health),
            _ => None,
        };
        let brokers = statistics.active_brokers + statistics.fenced_brokers;
        evidence.cluster =
            ClusterReport::of_node(&node.view, health, brokers, statistics.is_active);
        assess(&evidence)
    }
}

/// The lag of each voter whose progress was known at one time.
#[derive(Debug)]
pub(super) struct LagPoint {
    pub(super) taken_ms: u64,
    pub(super) lags: Vec<(i32, i64)>,
}

/// The earliest expiry among the certificates of a key store or a trust store.
#[derive(Debug)]
pub(super) struct StoreExpiry {
    pub(super) listener: String,
    pub(super) store: &'static str,
    pub(super) not_after_ms: u64,
}

pub(super) struct Sampler {
    samples: watch::Sender<Arc<Sample>>,
    health: Health,
    lag_history: VecDeque<Arc<LagPoint>>,
    /// The start of the history, if one is kept.
    history: Option<(Instant, History)>,
    hides_topic_names: bool,
}

impl Sampler {
    pub(super) fn new(
        config: &Config,
        keeps_history: bool,
    ) -> (Sampler, watch::Receiver<Arc<Sample>>) {
        let now_ms = unix_ms(SystemTime::now());
        let (samples, receiver) = watch::channel(Arc::new(Sample {
            node_id: config.node.0,
            started_ms: now_ms,
            taken_ms: now_ms,
            not_ready: Some(health::starting()),
            ..Sample::default()
        }));
        let sampler = Sampler {
            samples,
            health: Health::new(config.quorum.fetch_timeout),
            lag_history: VecDeque::new(),
            history: keeps_history.then(|| (Instant::now(), History::default())),
            hides_topic_names: config.has_authorizer(),
        };
        (sampler, receiver)
    }

    pub(super) async fn run(
        mut self,
        sources: oneshot::Receiver<Sources>,
        views: watch::Receiver<()>,
    ) {
        let Ok(sources) = sources.await else { return };
        let (leader, leaders) = watch::channel(None);
        let (results, remote) = watch::channel(None);
        let (voters, addresses) = watch::channel(Vec::new());
        let (surveyed, survey) = watch::channel(None);
        tokio::spawn(settings::follow(
            sources.connector.clone(),
            addresses,
            views.clone(),
            self.samples.subscribe(),
            surveyed,
        ));
        tokio::spawn(progress::follow(sources.connector.clone(), leaders, views, results));
        while let Some(node) = self.request(&sources).await {
            leader.send_replace(node.raft.responding_leader.clone());
            let mut sample =
                self.examine(&sources, &node, remote.borrow().as_ref(), &survey.borrow());
            let listeners = node.view.voters.iter().filter_map(|voter| {
                voter.endpoints.iter().find(|it| it.name == sources.default_listener.as_str())
            });
            voters.send_replace(listeners.map(|it| Endpoint::new(&it.host, it.port)).collect());
            sample.node = Some(node);
            self.publish(sample);
            sleep(INTERVAL).await;
        }
        let stopped = Some(health::stopped());
        self.publish(Sample {
            not_live: stopped.clone(),
            not_ready: stopped,
            ..self.sample(&sources)
        });
    }

    /// Creates a sample of a node whose Raft thread has responded.
    fn examine(
        &mut self,
        sources: &Sources,
        node: &NodeStatistics,
        remote: Option<&Remote>,
        survey: &Surveyed,
    ) -> Sample {
        let mut sample = self.sample(sources);
        let follows = node.raft.responding_leader.is_some();
        let leader = remote.filter(|remote| follows && remote.is_current(node.view.epoch));
        if let Some(quorum) = &node.raft.quorum {
            sample.voters = progress::local(quorum, node.view.log_end_offset);
        } else if let Some(leader) = leader {
            sample.voters.clone_from(&leader.voters);
            sample.leader_page.clone_from(&leader.status_page);
        }
        sample.voters.truncate(MAX_VOTERS);
        sample.findings = diagnose_node(&node.view);
        sample.not_live = health::not_live(node);
        let controller = sources.overview.borrow().1.statistics.clone();
        sample.not_ready =
            self.health.not_ready(Instant::now(), node, &controller, &sample.findings);
        sample.assessment = sample.assess(node, leader, survey);
        sample
    }

    /// Waits for the node's statistics, and publishes samples without them if that takes too long.
    /// Only one request is ever queued for a Raft thread that is stuck.
    async fn request(&mut self, sources: &Sources) -> Option<NodeStatistics> {
        let (began, mut response) = (Instant::now(), pin!(sources.node.statistics()));
        let mut limit = RESPONSE_TIMEOUT;
        loop {
            if let Ok(statistics) = timeout(limit, &mut response).await {
                return statistics;
            }
            let (not_live, not_ready) = health::unresponsive(began.elapsed());
            self.publish(Sample { not_live, not_ready: Some(not_ready), ..self.sample(sources) });
            limit = INTERVAL;
        }
    }

    /// Starts a sample with the parts that do not need the Raft thread.
    fn sample(&self, sources: &Sources) -> Sample {
        let (made, mut overview) = sources.overview.borrow().clone();
        if self.hides_topic_names {
            overview = Arc::new(topic_names::hide(&overview));
        }
        let last = self.samples.borrow();
        // Counts of zero would be false for a controller that has no metadata.
        let has_metadata = !overview.features.is_empty() || overview.statistics.has_failed;
        Sample {
            node_id: last.node_id,
            started_ms: last.started_ms,
            taken_ms: unix_ms(SystemTime::now()),
            overview: has_metadata.then_some(overview),
            overview_age: made.elapsed(),
            certificates: certificates(sources),
            revocation: revocation(sources),
            ..Sample::default()
        }
    }

    fn publish(&mut self, mut sample: Sample) {
        let step = |ms| ms / HISTORY_STEP_MS;
        if self.lag_history.back().is_none_or(|last| step(last.taken_ms) != step(sample.taken_ms)) {
            if self.lag_history.len() == HISTORY_POINTS {
                self.lag_history.pop_front();
            }
            let lags = sample.voters.iter().filter_map(|it| Some((it.id, it.lag?))).collect();
            self.lag_history.push_back(Arc::new(LagPoint { taken_ms: sample.taken_ms, lags }));
        }
        sample.lag_history = self.lag_history.clone();
        if let Some((start, history)) = &mut self.history {
            history.record(start.elapsed(), &sample);
            sample.history = history.clone();
        }
        self.samples.send_replace(Arc::new(sample));
    }
}

fn certificates(sources: &Sources) -> Vec<StoreExpiry> {
    let listeners = sources.listeners.iter().map(|(name, it)| (name.as_str(), it.expiries()));
    let mut stores = Vec::new();
    for (listener, expiries) in listeners.chain([(OUTBOUND, sources.connector.expiries())]) {
        for (store, trusted) in [("key", false), ("trust", true)] {
            let of_store = expiries.iter().filter(|expiry| expiry.trusted == trusted);
            stores.extend(of_store.map(|expiry| expiry.not_after).min().map(|not_after| {
                StoreExpiry {
                    listener: listener.to_owned(),
                    store,
                    not_after_ms: unix_ms(not_after),
                }
            }));
        }
    }
    stores
}

fn revocation(sources: &Sources) -> Vec<(String, RevocationReport)> {
    let inbound =
        sources.listeners.iter().map(|(name, it)| (name.as_str(), it.revocation_report()));
    let all = inbound.chain([(OUTBOUND, sources.connector.revocation_report())]);
    all.filter_map(|(listener, report)| Some((listener.to_owned(), report?))).collect()
}

fn unix_ms(time: SystemTime) -> u64 {
    millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
