//! Discovery of a quorum's nodes and its leader.

use quorate_core::message::ErrorCode;
use quorate_core::wording::term;
use quorate_wire::message::{DescribeReplicaResponse, DescribedLink, Listener};
use tokio::task::JoinSet;

use crate::addresses::{self, Addresses};
use crate::connection::READ_TIMEOUT;
use crate::error::{Detail, printable};
use crate::findings::{shares_a_voter, wrong_address};
use crate::{Connection, Connector, Endpoint, Error, ErrorKind, QuorumDescription};

/// The most nodes contacted in one round, however many the responses name.
pub(crate) const MAX_NODES: usize = 64;

/// All nodes that could be discovered.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Survey {
    /// The nodes that responded. Those with a view are sorted by id.
    pub nodes: Vec<ReachableNode>,
    /// The nodes that did not respond, or that belong to another cluster.
    pub unreachable: Vec<UnreachableNode>,
    pub(crate) foreign: Vec<ForeignNode>,
    /// Whether a tie between cluster ids goes to the one with more voters, not to the first.
    prefers_more_voters: bool,
    cluster_id: Option<String>,
    pub(crate) connector: Connector,
    /// The first failure to authenticate, or to be authorized.
    denial: Option<Error>,
    /// The first other failure of a node that may be running.
    failure: Option<Error>,
    /// The description that a broker has forwarded. It only helps to find the controllers.
    forwarded: Option<QuorumDescription>,
    /// The id of each known node that has refused this client, with the reason.
    pub(crate) refusing: Vec<(i32, String)>,
    /// The results of ProbePeers, by the address of the node that probed.
    pub(crate) probes: Vec<(Endpoint, Vec<DescribedLink>)>,
    /// Whether this is one node's own view, so that no other node was contacted.
    pub(crate) is_local: bool,
}

/// A node that responded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReachableNode {
    /// The address that was contacted.
    pub endpoint: Endpoint,
    /// The node's own view. A Java node has no API for it.
    pub view: Option<DescribeReplicaResponse>,
}

impl ReachableNode {
    /// Returns whether the node was contacted at this endpoint, or at one of its name's addresses.
    pub fn is_at(&self, endpoint: &Endpoint) -> bool {
        self.endpoint == *endpoint || addresses::name_of(&self.endpoint) == *endpoint
    }
}

/// A node that did not respond.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UnreachableNode {
    /// The node id, if another node reported it.
    pub node: Option<i32>,
    /// The address that was contacted.
    pub endpoint: Endpoint,
    /// The error, without the address.
    pub reason: String,
    pub(crate) absence: Absence,
    pub(crate) detail: Option<Detail>,
}

/// A node of another cluster.
#[derive(Clone, Debug)]
pub(crate) struct ForeignNode {
    /// The id that was expected at the address, or else the node's own.
    pub(crate) node: i32,
    pub(crate) endpoint: Endpoint,
    pub(crate) cluster_id: String,
    pub(crate) reason: String,
}

/// The reason why a node is listed as unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    Silent,
    /// It has refused this client.
    Denied,
    /// It belongs to another cluster.
    Foreign,
}

/// Requests a node's view. A broker has none, but forwards DescribeQuorum to the leader.
async fn ask(
    connector: &Connector,
    endpoint: &Endpoint,
    forwarded: &mut Option<QuorumDescription>,
) -> Result<DescribeReplicaResponse, Error> {
    let mut connection = Connection::open(connector, endpoint, READ_TIMEOUT).await?;
    if connection.is_broker() {
        *forwarded = connection.describe_quorum().await.ok().flatten();
        return Err(Error::broker(endpoint));
    }
    connection.describe_replica().await.and_then(accepted)
}

/// A response with an error, such as the authorizer's, describes no replica. One without
/// diagnostics must not pass for that of a node without alarms.
fn accepted(view: DescribeReplicaResponse) -> Result<DescribeReplicaResponse, Error> {
    match ErrorCode(view.error_code) {
        ErrorCode::NONE if view.diagnostics().is_none() => Err(ErrorKind::Rejected.error(format!(
            "node {} does not report its alarms; upgrade it by the steps in the changelog",
            view.node_id
        ))),
        ErrorCode::NONE => Ok(view),
        error @ ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(Error::unauthorized(format!(
            "DescribeReplica failed with {error}; see the node's log"
        ))),
        error => Err(ErrorKind::Rejected
            .error(format!("DescribeReplica failed with {error}; see the node's log"))),
    }
}

impl Survey {
    /// Returns the views of the Quorate nodes.
    pub fn views(&self) -> impl Iterator<Item = (&Endpoint, &DescribeReplicaResponse)> {
        self.nodes.iter().filter_map(|node| Some((&node.endpoint, node.view.as_ref()?)))
    }

    /// Returns the error of the first node that has refused this client. Such a node is listed as
    /// unreachable, but it is running.
    pub fn denial(&self) -> Option<&Error> {
        self.denial.as_ref()
    }

    /// Returns the error of a node that is listed as unreachable, but
    /// [may be running](Error::may_be_running). A [denial](Survey::denial) comes first.
    pub fn failure_of_running_node(&self) -> Option<&Error> {
        self.denial.as_ref().or(self.failure.as_ref())
    }

    /// Records a node that responded.
    pub fn add_reachable(&mut self, endpoint: Endpoint, view: Option<DescribeReplicaResponse>) {
        self.nodes.push(ReachableNode { endpoint, view });
    }

    /// Records a node that did not respond.
    pub fn add_unreachable(&mut self, node: Option<i32>, endpoint: Endpoint, reason: &str) {
        self.add_absent(node, endpoint, reason, Absence::Silent, None);
    }

    fn add_absent(
        &mut self,
        node: Option<i32>,
        endpoint: Endpoint,
        reason: &str,
        absence: Absence,
        detail: Option<Detail>,
    ) {
        let reason = reason.trim_start_matches(&format!("{endpoint}: ")).to_owned();
        self.unreachable.push(UnreachableNode { node, endpoint, reason, absence, detail });
    }

    /// Contacts the bootstrap nodes, the nodes that they report, and then the leader.
    /// Without a `cluster_id`, it is the most common one among the first nodes that report one.
    pub(crate) async fn run(
        connector: &Connector,
        bootstrap: &[Endpoint],
        cluster_id: Option<String>,
    ) -> (Survey, Option<QuorumDescription>) {
        let survey = Survey { cluster_id, connector: connector.clone(), ..Survey::default() };
        Survey::complete(survey, bootstrap).await
    }

    /// Like [`Survey::run`]. In a tie between cluster ids, it examines the larger quorum, whatever
    /// the order of the addresses.
    pub(crate) async fn run_for_diagnosis(
        connector: &Connector,
        bootstrap: &[Endpoint],
    ) -> (Survey, Option<QuorumDescription>) {
        let connector = connector.clone();
        let survey = Survey { prefers_more_voters: true, connector, ..Survey::default() };
        Survey::complete(survey, bootstrap).await
    }

    async fn complete(
        mut survey: Survey,
        bootstrap: &[Endpoint],
    ) -> (Survey, Option<QuorumDescription>) {
        let bootstrap = &bootstrap[..bootstrap.len().min(MAX_NODES)];
        let Addresses { first, reserve } = addresses::resolve(&survey.connector, bootstrap).await;
        let mut description = survey.search(first).await;
        if description.is_none() && !reserve.is_empty() {
            description = survey.search(reserve.clone()).await;
            // A Java node has no identity, so it would be listed once for each of its addresses.
            survey.nodes.retain(|node| node.view.is_some() || !reserve.contains(&node.endpoint));
        }
        // A name works if one of its addresses does. Absent voters are listed by their own names.
        let Survey { nodes, unreachable, .. } = &mut survey;
        unreachable.retain(|node| {
            let name = addresses::name_of(&node.endpoint);
            let is_covered = reserve.contains(&node.endpoint)
                || (name != node.endpoint && nodes.iter().any(|other| other.is_at(&name)));
            node.absence != Absence::Silent || !is_covered
        });
        if let Some(description) = &mut description {
            // A Java leader reports the voters only in its description.
            let voters = description.listeners();
            let new = survey.not_contacted(voters);
            survey.contact(new).await;
            description.assess(&survey);
        }
        // One process can respond at several addresses. A copy of it has other listeners.
        let identity = |node: &ReachableNode| match &node.view {
            Some(view) => {
                let listeners = view.listeners.iter().map(|l| Endpoint::new(&l.host, l.port));
                (Some((view.node_id, view.directory_id.0)), listeners.collect())
            }
            None => (None, vec![node.endpoint.clone()]),
        };
        survey.nodes.sort_by_cached_key(identity);
        survey.nodes.dedup_by_key(|node| identity(node));
        (survey, description)
    }

    async fn search(&mut self, bootstrap: Vec<Endpoint>) -> Option<QuorumDescription> {
        self.contact(bootstrap.into_iter().take(MAX_NODES).map(|at| (None, at)).collect()).await;
        // Only the leader knows the observers, and it may be discovered in the first round.
        for _ in 0..2 {
            let new = self.not_contacted(self.reported());
            self.contact(new).await;
        }
        self.find_leader().await
    }

    /// Whether no controller accepted this client and a retry is pointless, because one refused it
    /// or all addresses are brokers'.
    pub(crate) fn is_refused(&self) -> bool {
        let is_broker = |node: &UnreachableNode| node.detail == Some(Detail::Broker);
        let only_brokers = !self.unreachable.is_empty() && self.unreachable.iter().all(is_broker);
        self.nodes.is_empty() && (self.denial.is_some() || only_brokers)
    }

    /// Explains why this survey found no leader.
    pub(crate) fn no_leader(&self) -> Error {
        if !self.nodes.is_empty() {
            let step = term(
                "`quorate quorum describe` shows each node's own view",
                "check that a majority of the voters is running",
            );
            return ErrorKind::NoLeader.error("there is no leader").next(step);
        }
        let unreachable = term("cannot reach any controller", "cannot reach any node");
        let broker = self.failure.as_ref().filter(|it| it.detail == Some(Detail::Broker));
        if let Some(broker) = broker {
            // The controllers that it names may need other credentials, or be out of reach.
            let other = self.unreachable.iter().find(|it| it.detail != broker.detail);
            let Some(other) = other else { return broker.clone() };
            let kind = self.denial.as_ref().map_or(ErrorKind::Unreachable, Error::kind);
            let (first, at, reason) = (broker.message(), &other.endpoint, &other.reason);
            return kind
                .error(format!("{unreachable}: {first}; {at}: {reason}"))
                .next(term(
                    "check --bootstrap-controller and --command-config, and that a controller runs",
                    "check the addresses and the connector, and that a node runs",
                ))
                .of_running_node();
        }
        if let Some(denial) = &self.denial {
            let step = term(
                "check the settings in --command-config, and the principal's ACLs",
                "check the connector's settings, and the authorizer",
            );
            return denial.clone().next(step);
        }
        if let Some(failure) = &self.failure {
            return ErrorKind::Unreachable
                .error(format!("{unreachable}: {}", failure.message()))
                .next("that address accepts connections; see the node's log, and try again")
                .of_running_node();
        }
        let first = self.unreachable.first().map(|n| format!(": {}: {}", n.endpoint, n.reason));
        ErrorKind::Unreachable.error(format!("{unreachable}{}", first.unwrap_or_default())).next(
            term(
                "check --bootstrap-controller, and that a controller is running there",
                "check the addresses, and that a node is running there",
            ),
        )
    }

    /// Returns the endpoints of the Java nodes.
    pub(crate) fn without_view(&self) -> impl Iterator<Item = &Endpoint> {
        self.nodes.iter().filter(|node| node.view.is_none()).map(|node| &node.endpoint)
    }

    async fn contact(&mut self, nodes: Vec<(Option<i32>, Endpoint)>) {
        let mut requests = JoinSet::new();
        for (index, (node, endpoint)) in nodes.into_iter().enumerate() {
            let connector = self.connector.clone();
            requests.spawn(async move {
                let mut forwarded = None;
                let view = ask(&connector, &endpoint, &mut forwarded).await;
                (index, node, endpoint, forwarded, view)
            });
        }
        let mut responses = requests.join_all().await;
        responses.sort_by_key(|(index, ..)| *index);
        if self.cluster_id.is_none() {
            let views = || responses.iter().flat_map(|(.., view)| view);
            let common = views().rev().max_by_key(|view| {
                let count = views().filter(|other| other.cluster_id == view.cluster_id).count();
                (count, if self.prefers_more_voters { view.voters.len() } else { 0 })
            });
            self.cluster_id = common.map(|view| view.cluster_id.clone());
        }
        let ours = self.cluster_id.clone().unwrap_or_default();
        for (_, node, endpoint, forwarded, view) in responses {
            self.forwarded = self.forwarded.take().or(forwarded);
            match view {
                Ok(view) if view.cluster_id != ours => {
                    let reason = printable(&format!(
                        "the cluster ids differ: the node at {endpoint} belongs to cluster {}, \
                         not {ours}",
                        view.cluster_id
                    ));
                    self.add_absent(node, endpoint.clone(), &reason, Absence::Foreign, None);
                    let (node, cluster_id) = (node.unwrap_or(view.node_id), view.cluster_id);
                    self.foreign.push(ForeignNode { node, endpoint, cluster_id, reason });
                }
                Err(error) if error.kind() != ErrorKind::Unsupported => {
                    let is_denied = error.kind() == ErrorKind::Denied;
                    let absence = if is_denied { Absence::Denied } else { Absence::Silent };
                    self.add_absent(node, endpoint, error.message(), absence, error.detail);
                    if is_denied {
                        self.refusing.extend(node.map(|id| (id, error.message().to_owned())));
                        self.denial.get_or_insert(error);
                    } else if error.may_be_running() || error.kind() == ErrorKind::Rejected {
                        self.failure.get_or_insert(error);
                    }
                }
                view => self.add_reachable(endpoint, view.ok()),
            }
        }
    }

    /// Picks the listener on which nodes have responded, because another can have another security
    /// protocol. Falls back to the first.
    fn listener_among<'a>(&self, listeners: &'a [Listener]) -> Option<&'a Listener> {
        let contacted = self
            .views()
            .find_map(|(at, view)| view.listeners.iter().find(|own| own.port == at.port));
        let same = contacted.and_then(|own| listeners.iter().find(|it| it.name == own.name));
        same.or(listeners.first())
    }

    /// Returns the voters named in the views or by a broker, and the observers that could become voters.
    fn reported(&self) -> impl Iterator<Item = (i32, Option<&Listener>)> {
        let voters = self.views().flat_map(|(_, view)| &view.voters);
        let voters = voters.map(|voter| (voter.voter_id, self.listener_among(&voter.endpoints)));
        let changes = self.views().filter_map(|(_, view)| view.changes.as_ref());
        let observers = changes.flat_map(|changes| &changes.observers);
        voters.chain(self.forwarded.iter().flat_map(QuorumDescription::listeners)).chain(
            observers.map(|other| (other.observer_id, self.listener_among(&other.endpoints))),
        )
    }

    fn not_contacted<'a>(
        &self,
        reported: impl Iterator<Item = (i32, Option<&'a Listener>)>,
    ) -> Vec<(Option<i32>, Endpoint)> {
        let mut new: Vec<(Option<i32>, Endpoint)> = Vec::new();
        // If addresses or quorums are mixed up, a known id's address may lead to an unknown node.
        let informed = || self.views().map(|(_, view)| view).filter(|it| !it.voters.is_empty());
        let is_mixed_up = self.views().any(|at| wrong_address(at, &at.1.voters).is_some())
            || informed().any(|first| informed().any(|second| !shares_a_voter(first, second)));
        for (id, listener) in reported {
            let Some(listener) = listener else { continue };
            let endpoint = Endpoint::new(&listener.host, listener.port);
            let is_known = (!is_mixed_up && self.views().any(|(_, view)| view.node_id == id))
                || self.nodes.iter().any(|node| node.is_at(&endpoint))
                || self.unreachable.iter().any(|node| node.endpoint == endpoint)
                || new.iter().any(|(_, other)| *other == endpoint);
            if !is_known && new.len() < MAX_NODES {
                new.push((Some(id), endpoint));
            }
        }
        new
    }

    /// Tries the leaders named by the views of the highest epoch, then the nodes without a view.
    async fn find_leader(&mut self) -> Option<QuorumDescription> {
        let with_leader = self.views().filter(|(_, view)| view.leader_id >= 0);
        let newest = with_leader.map(|(_, view)| view.epoch).max();
        let mut may_know: Vec<Endpoint> = self.without_view().cloned().collect();
        let mut candidates: Vec<Endpoint> = Vec::new();
        for (endpoint, view) in self.views().filter(|(_, view)| Some(view.epoch) == newest) {
            if view.leader_id == view.node_id {
                candidates.insert(0, endpoint.clone());
            } else if let Some(voter) = view.voters.iter().find(|v| v.voter_id == view.leader_id)
                && let Some(listener) = self.listener_among(&voter.endpoints)
            {
                candidates.push(Endpoint::new(&listener.host, listener.port));
            } else if view.leader_id >= 0 {
                // The node does not know the voters while it downloads its first snapshot.
                may_know.push(endpoint.clone());
            }
        }
        candidates.extend(may_know.iter().cloned());
        // These would time out again, or describe another cluster.
        let mut tried: Vec<_> = self.unreachable.iter().map(|node| node.endpoint.clone()).collect();
        loop {
            let endpoint = candidates.iter().find(|endpoint| !tried.contains(endpoint))?.clone();
            if let Ok(mut connection) =
                Connection::open(&self.connector, &endpoint, READ_TIMEOUT).await
            {
                match connection.describe_quorum().await {
                    Ok(Some(description)) => return Some(description),
                    Ok(None) if may_know.contains(&endpoint) => {
                        candidates.extend(connection.known_leader().await.ok().flatten());
                    }
                    // This is the first request that a Java node gets.
                    Err(error) if error.kind() == ErrorKind::Denied => {
                        self.nodes.retain(|node| node.endpoint != endpoint);
                        let (reason, detail) = (error.message(), error.detail);
                        self.add_absent(None, endpoint.clone(), reason, Absence::Denied, detail);
                        self.denial.get_or_insert(error);
                    }
                    _ => {}
                }
            }
            tried.push(endpoint);
        }
    }
}
