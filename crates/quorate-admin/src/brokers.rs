//! Listing, demoting and promoting brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_core::message::ErrorCode;
use quorate_core::wording::join_ids;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse, is_supported};
use quorate_wire::message::{
    ApiKey, DEMOTED_CONFIG, DescribeBrokersResponse, DescribedBroker,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource, IncrementalAlterableConfig,
    KeptLeaderships, PartitionCount,
};
use tokio::time::{Instant, sleep};

use crate::connection::{READ_TIMEOUT, WRITE_TIMEOUT};
use crate::error::printable;
use crate::quorum::Quorum;
use crate::watch::{RETRY_INTERVAL, Watch};
use crate::{Admin, Connection, Endpoint, Error, ErrorKind, QuorumDescription, Result};

const BROKER_RESOURCE: i8 = 4;
const MAX_BROKER_SILENCE: Duration = Duration::from_secs(3);
const LIST_BROKERS: &str = "`quorate broker list` shows the brokers";
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The result of [`Admin::brokers`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BrokerList {
    /// The active controller.
    pub leader: i32,
    /// Its view of the brokers.
    pub view: DescribeBrokersResponse,
    /// If a broker is demoted, one line for each voter that may ignore that as the leader.
    pub warnings: Vec<String>,
}

/// The result of [`Admin::demote`] for one broker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Demotion {
    /// False if the broker was already demoted.
    pub changed: bool,
    /// The number of partitions that it led when the call began.
    pub leaderships_before: i32,
    /// The number that it still leads, because no other in-sync replica can.
    pub leaderships: i32,
    /// Those of them that it keeps because their successors would not work.
    pub kept: Vec<KeptLeaderships>,
    /// The partitions that would take no writes if the broker stopped. The names are untrusted text.
    pub critical: Option<PartitionCount>,
    /// One line for each voter that may ignore the demotion as the leader.
    pub warnings: Vec<String>,
}

/// The result of [`Admin::promote`] for one broker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Promotion {
    /// Whether the broker was demoted. It is unknown under a leader that does not support
    /// demotions, and can be for an id that is not registered.
    pub changed: Option<bool>,
    /// Whether the leader returns leaderships by itself. Unknown under such a leader.
    pub auto_rebalance: Option<bool>,
    /// One line for each voter that may ignore demotions, and for an id that is not registered.
    pub warnings: Vec<String>,
}

/// The state of one demotion that outlives its retries.
#[derive(Default)]
struct Attempts {
    /// Whether each broker was demoted at first, and its leaderships then.
    before: BTreeMap<i32, (bool, i32)>,
    was_sent: bool,
    is_stored: bool,
}

impl Attempts {
    /// Judges the brokers once their demotions are stored.
    fn outcome(&self, brokers: BTreeMap<i32, DescribedBroker>) -> Result<BTreeMap<i32, Demotion>> {
        if let Some((id, _)) = brokers.iter().find(|(_, broker)| !broker.is_demoted) {
            return Err(ErrorKind::Rejected
                .error(format!("another client has promoted broker {id} in the meantime"))
                .next("run this command again if it should be demoted"));
        }
        let left: i64 = brokers.values().map(|own| i64::from(own.movable_leaderships)).sum();
        if left != 0 {
            let named = name_brokers(&brokers.keys().copied().collect());
            let verb = if brokers.len() == 1 { "is" } else { "are" };
            return Err(ErrorKind::TimedOut
                .error(format!("{named} {verb} demoted; leaderships left to move: {left}"))
                .next("the controller keeps moving them; run this command again to wait"));
        }
        let results = brokers.into_iter().map(|(id, broker)| {
            let (was_demoted, leaderships_before) = self.before[&id];
            let demotion = Demotion {
                changed: !was_demoted,
                leaderships_before,
                leaderships: broker.leaderships,
                kept: broker.kept,
                critical: broker.critical,
                warnings: Vec::new(),
            };
            (id, demotion)
        });
        Ok(results.collect())
    }
}

impl Admin {
    /// Returns the active controller's view of the registered brokers.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] if the leader is a Java controller or an older Quorate.
    pub async fn brokers(&self) -> Result<BrokerList> {
        let mut watch = Watch::new(self);
        loop {
            let quorum = watch.poll().await?;
            match self.brokers_once(&quorum.description, WRITE_TIMEOUT).await {
                Ok(view) => {
                    let warnings = match view.brokers.iter().any(|it| it.is_demoted) {
                        true => self.check_voters(&quorum).await,
                        false => Vec::new(),
                    };
                    let leader = quorum.description.partition.leader_id;
                    return Ok(BrokerList { leader, view, warnings });
                }
                Err(error) => retry(&mut watch, without_quorate(&quorum, error)).await?,
            }
        }
    }

    /// Returns whether the controllers have this cluster id. Under Java, that needs CLUSTER_ACTION,
    /// like reading the metadata log. Its DescribeCluster would need ALTER.
    pub async fn has_cluster_id(&self, cluster_id: &str) -> Result<bool> {
        let mut watch = Watch::new(self);
        loop {
            let quorum = watch.poll().await?;
            if let Some(view) = quorum.leader_view() {
                return Ok(view.cluster_id == cluster_id);
            }
            let ask = async {
                let mut leader = self.open_leader(&quorum.description, WRITE_TIMEOUT).await?;
                leader.connection.fetch_in_epoch_zero(Some(cluster_id)).await
            };
            let error = match ask.await.map(|response| ErrorCode(response.error_code)) {
                Ok(ErrorCode::NONE) => return Ok(true),
                Ok(ErrorCode::INCONSISTENT_CLUSTER_ID) => return Ok(false),
                Ok(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Error::unauthorized(
                    "the leader denies CLUSTER_ACTION on the cluster".to_owned(),
                ),
                Ok(code) => ErrorKind::Rejected
                    .error(format!("the leader has refused to compare the cluster id with {code}")),
                Err(error) => error,
            };
            retry(&mut watch, error).await?;
        }
    }

    /// Returns those of `brokers` that do not fetch metadata during this call, which takes up to
    /// three seconds. A dead broker can stay unfenced and in its ISRs for a whole session.
    pub async fn silent_brokers(&self, mut brokers: Vec<i32>) -> Result<Vec<i32>> {
        let mut quorum = self.leader().await?;
        let mut leader = self.open_leader(&quorum, WRITE_TIMEOUT).await?.connection;
        let started = Instant::now();
        while !brokers.is_empty() && started.elapsed() < MAX_BROKER_SILENCE {
            sleep(RETRY_INTERVAL).await;
            let watched = started.elapsed();
            let resigned = || ErrorKind::NoLeader.error("the leader has resigned").next("retry");
            quorum = leader.describe_quorum().await?.ok_or_else(resigned)?;
            brokers.retain(|id| !quorum.has_fetched(*id, watched));
        }
        Ok(brokers)
    }

    /// Demotes brokers in one request, and waits until they lead only where no other in-sync replica
    /// can. A demotion lasts until [`Admin::promote`].
    ///
    /// # Errors
    /// [`ErrorKind::Rejected`] if a broker is not registered.
    /// [`ErrorKind::Unsupported`] if the leader is a Java controller or an older Quorate.
    /// [`ErrorKind::TimedOut`] if the brokers are demoted, but leaderships are still moving.
    pub async fn demote(&self, ids: &BTreeSet<i32>) -> Result<BTreeMap<i32, Demotion>> {
        let (mut watch, mut attempts) = (Watch::new(self), Attempts::default());
        let error = loop {
            let quorum = match watch.poll().await {
                Ok(quorum) => quorum,
                Err(error) => break error,
            };
            let error = match self.try_demote(&quorum.description, ids, &mut attempts).await {
                Ok(mut done) => {
                    let warnings = self.check_voters(&quorum).await;
                    done.values_mut().for_each(|own| own.warnings.clone_from(&warnings));
                    return Ok(done);
                }
                Err(error) => error,
            };
            if let Err(error) = retry(&mut watch, error).await {
                break error;
            }
        };
        Err(match error.kind() {
            ErrorKind::Unreachable | ErrorKind::NoLeader | ErrorKind::Unsupported
                if attempts.was_sent =>
            {
                outcome_unknown(&format!("the demotion of {}", name_brokers(ids)), &error)
            }
            _ => error,
        })
    }

    /// Ends demotions in one request, without waiting for the leaderships to return. It works under
    /// any leader. One without demotions refuses each id that is not registered, and takes the others.
    pub async fn promote(&self, ids: &BTreeSet<i32>) -> Result<BTreeMap<i32, Result<Promotion>>> {
        let mut watch = Watch::new(self);
        // The result as of the first attempt that has sent the change.
        let mut first = None;
        let error = loop {
            let quorum = match watch.poll().await {
                Ok(quorum) => quorum,
                Err(error) => break error,
            };
            let error = match self.try_promote(&quorum.description, ids, &mut first).await {
                Ok(mut done) => {
                    let warnings = self.check_voters(&quorum).await;
                    for promotion in done.values_mut().flatten() {
                        promotion.warnings.extend_from_slice(&warnings);
                    }
                    return Ok(done);
                }
                Err(error) => error,
            };
            if let Err(error) = retry(&mut watch, error).await {
                break error;
            }
        };
        Err(match error.kind() {
            ErrorKind::Unreachable | ErrorKind::NoLeader if first.is_some() => {
                outcome_unknown(&format!("the promotion of {}", name_brokers(ids)), &error)
            }
            _ => error,
        })
    }

    /// Makes one attempt to get a leader's view of all brokers.
    pub(crate) async fn brokers_once(
        &self,
        quorum: &QuorumDescription,
        timeout: Duration,
    ) -> Result<DescribeBrokersResponse> {
        self.open_leader(quorum, timeout).await?.describe(None).await
    }

    async fn try_demote(
        &self,
        quorum: &QuorumDescription,
        ids: &BTreeSet<i32>,
        attempts: &mut Attempts,
    ) -> Result<BTreeMap<i32, Demotion>> {
        // One connection serves the check and the change, so no other leader can store it.
        let mut leader = self.open_leader(quorum, WRITE_TIMEOUT).await?;
        loop {
            let (_, brokers) = leader.describe_some(ids).await?;
            if let Some(id) = ids.iter().find(|id| !brokers.contains_key(id)) {
                return Err(if ids.len() > 1 && !attempts.was_sent {
                    ErrorKind::Rejected
                        .error(format!("broker {id} is not registered; nothing was changed"))
                        .next(LIST_BROKERS)
                } else {
                    not_registered(*id)
                });
            }
            for (&id, broker) in &brokers {
                attempts.before.entry(id).or_insert((broker.is_demoted, broker.leaderships));
            }
            attempts.is_stored |= brokers.values().all(|broker| broker.is_demoted);
            if attempts.is_stored {
                return attempts.outcome(brokers);
            }
            attempts.was_sent = true;
            if let Some(id) = leader.set_demoted(ids, true).await?.first() {
                return Err(not_registered(*id));
            }
            attempts.is_stored = true;
        }
    }

    async fn try_promote(
        &self,
        quorum: &QuorumDescription,
        ids: &BTreeSet<i32>,
        first: &mut Option<BTreeMap<i32, Promotion>>,
    ) -> Result<BTreeMap<i32, Result<Promotion>>> {
        let mut leader = self.open_leader(quorum, WRITE_TIMEOUT).await?;
        let program = outdated_program(&leader.connection);
        let view = if program.is_none() { Some(leader.describe_some(ids).await?) } else { None };
        let expected = |id: i32| {
            let mut own = Promotion { changed: None, auto_rebalance: None, warnings: Vec::new() };
            if let Some((auto_rebalance, brokers)) = &view {
                own.changed = brokers.get(&id).map(|broker| broker.is_demoted);
                own.auto_rebalance = Some(*auto_rebalance);
                if own.changed.is_none() {
                    own.warnings.push(format!("broker {id} is not registered"));
                }
            }
            (id, own)
        };
        let results = first.get_or_insert_with(|| ids.iter().copied().map(expected).collect());
        let refused = leader.set_demoted(ids, false).await?;
        let outcome = |id: i32, result: Promotion| match (refused.contains(&id), program) {
            (false, _) => Ok(result),
            // Quorate accepts the change for such an id only if it is demoted.
            (true, None) => Ok(Promotion { changed: result.changed.or(Some(false)), ..result }),
            (true, Some(program)) => Err(not_registered(id).next(format!(
                "leader {} runs {program}, which cannot promote it then; start the broker first",
                leader.id
            ))),
        };
        Ok(results.iter().map(|(&id, result)| (id, outcome(id, result.clone()))).collect())
    }

    async fn open_leader(&self, quorum: &QuorumDescription, timeout: Duration) -> Result<Leader> {
        let connection = Connection::open(&self.connector, &quorum.endpoint, timeout).await?;
        Ok(Leader { id: quorum.partition.leader_id, connection })
    }

    /// Returns a warning for each voter that is not known to honour demotions.
    async fn check_voters(&self, quorum: &Quorum) -> Vec<String> {
        let (description, mut warnings) = (&quorum.description, Vec::new());
        for id in description.voters().ids() {
            let recorded = description.listeners().find(|(node, _)| *node == id);
            let recorded =
                recorded.and_then(|(_, at)| at).map(|at| Endpoint::new(&at.host, at.port));
            // Only nodes that have just responded, so that a voter that is down costs no time.
            let reached = quorum.survey.nodes.iter().find(|node| match &node.view {
                Some(view) => view.node_id == id,
                None if id == description.partition.leader_id => {
                    node.endpoint == description.endpoint
                }
                None => recorded.as_ref().is_some_and(|at| node.is_at(at)),
            });
            let connection = match reached {
                Some(node) => {
                    Connection::open(&self.connector, &node.endpoint, READ_TIMEOUT).await.ok()
                }
                None => None,
            };
            warnings.push(match connection.as_ref().map(outdated_program) {
                Some(None) => continue,
                Some(Some(program)) => {
                    format!("voter {id} runs {program}, which ignores demotions while it leads")
                }
                None => {
                    format!("voter {id} does not respond, so its support for demotions is unknown")
                }
            });
        }
        warnings
    }
}

/// A connection to the leader.
struct Leader {
    id: i32,
    connection: Connection,
}

impl Leader {
    async fn describe(&mut self, only: Option<i32>) -> Result<DescribeBrokersResponse> {
        let id = self.id;
        if let Some(program) = outdated_program(&self.connection) {
            let step = match program {
                KAFKA => crate::transfer::RESTART_LEADER,
                _ => "upgrade it, or choose an upgraded voter with `quorate quorum transfer`",
            };
            let message =
                format!("leader {id} runs {program}, which cannot list or demote brokers");
            return Err(ErrorKind::Unsupported.error(message).next(step));
        }
        let request = ExtensionRequest::DescribeBrokers { only: only.map(NodeId) };
        match self.connection.send_extension(&request).await? {
            ExtensionResponse::DescribeBrokers(Ok(view)) => Ok(view),
            ExtensionResponse::DescribeBrokers(Err(error)) => {
                Err(self.failure("DescribeBrokers", error, "", "DESCRIBE"))
            }
            _ => Err(ErrorKind::Protocol.error(format!("leader {id} responded to another API"))),
        }
    }

    /// Returns whether the leader rebalances leaderships, and those of `ids` that are registered.
    /// It takes one request, because each can cost the leader a pass over all partitions.
    async fn describe_some(
        &mut self,
        ids: &BTreeSet<i32>,
    ) -> Result<(bool, BTreeMap<i32, DescribedBroker>)> {
        let only = if ids.len() == 1 { ids.first().copied() } else { None };
        let view = self.describe(only).await?;
        let selected = view.brokers.into_iter().filter(|broker| ids.contains(&broker.broker_id));
        let brokers = selected.map(|broker| (broker.broker_id, broker)).collect();
        Ok((view.auto_rebalance_enabled, brokers))
    }

    /// Returns the brokers for which the leader refuses the change, because they are not registered.
    async fn set_demoted(&mut self, ids: &BTreeSet<i32>, is_demoted: bool) -> Result<Vec<i32>> {
        let config = IncrementalAlterableConfig {
            name: DEMOTED_CONFIG.to_owned(),
            config_operation: if is_demoted { SET } else { DELETE },
            value: is_demoted.then(|| "true".to_owned()),
            ..Default::default()
        };
        let resources = ids.iter().map(|id| IncrementalAlterConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: id.to_string(),
            configs: vec![config.clone()],
            ..Default::default()
        });
        let resources = resources.collect();
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let responses = self.connection.send(&request).await?.responses;
        let by_name = BTreeMap::from_iter(responses.iter().map(|own| (&own.resource_name, own)));
        let mut refused = Vec::new();
        for &broker in ids {
            let Some(result) = by_name.get(&broker.to_string()) else {
                let message = format!("leader {} sent no result for broker {broker}", self.id);
                return Err(ErrorKind::Protocol.error(message));
            };
            match ErrorCode(result.error_code) {
                ErrorCode::NONE => {}
                ErrorCode::BROKER_ID_NOT_REGISTERED => refused.push(broker),
                error => {
                    let what = format!("the change of {DEMOTED_CONFIG} for broker {broker}");
                    let reason = result.error_message.as_deref().unwrap_or_default();
                    return Err(self.failure(&what, error, reason, "ALTER and ALTER_CONFIGS"));
                }
            }
        }
        Ok(refused)
    }

    fn failure(&self, what: &str, error: ErrorCode, reason: &str, permission: &str) -> Error {
        let message = format!("leader {} rejected {what} with {error}", self.id);
        let message = match reason {
            "" => message,
            _ => format!("{message}: {}", printable(reason)),
        };
        match error {
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Error::unauthorized(message)
                .next(format!("use a principal that has {permission} on the cluster")),
            // The last one also means that the node has not loaded the ACLs yet.
            ErrorCode::NOT_CONTROLLER
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::UNKNOWN_SERVER_ERROR => {
                ErrorKind::NoLeader.error(message).next("run `quorate doctor`, then retry")
            }
            _ => ErrorKind::Rejected.error(message).next("see that node's log"),
        }
    }
}

const KAFKA: &str = "Apache Kafka";

/// Names the program of a node that would store a demotion and ignore it.
fn outdated_program(connection: &Connection) -> Option<&'static str> {
    let versions = connection.versions();
    let is_quorate = versions.choose(ApiKey::DescribeReplica).is_some();
    let program = if is_quorate { "an older Quorate" } else { KAFKA };
    (!is_supported(versions, ApiKey::DescribeBrokers)).then_some(program)
}

/// Withdraws the advice to choose another leader if no voter is known to run Quorate.
fn without_quorate(quorum: &Quorum, error: Error) -> Error {
    let has_quorate =
        quorum.description.voters().ids().into_iter().any(|id| quorum.view(id).is_some());
    if error.kind() != ErrorKind::Unsupported || has_quorate {
        return error;
    }
    ErrorKind::Unsupported.error(error.first_line().to_owned()).next(
        "no voter that responds runs Quorate; `quorate metadata brokers` works under any leader",
    )
}

/// Waits before the next attempt, unless the error is final.
async fn retry(watch: &mut Watch, error: Error) -> Result<()> {
    match error.kind() {
        ErrorKind::Unreachable | ErrorKind::NoLeader | ErrorKind::TimedOut => {
            watch.wait(error).await
        }
        _ => Err(error),
    }
}

fn not_registered(broker: i32) -> Error {
    ErrorKind::Rejected.error(format!("broker {broker} is not registered")).next(LIST_BROKERS)
}

fn name_brokers(ids: &BTreeSet<i32>) -> String {
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    format!("{noun} {}", join_ids(ids.iter().copied()))
}

fn outcome_unknown(what: &str, error: &Error) -> Error {
    ErrorKind::OutcomeUnknown
        .error(format!("{what} may be stored, but is not confirmed: {}", error.message()))
        .next(error.next_step().unwrap_or("it is safe to retry"))
}
