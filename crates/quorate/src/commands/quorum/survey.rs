//! Who is there, who says what, and who leads.

use std::time::Duration;

use quorate_core::Endpoint;
use quorate_network::{Client, ClientError};
use quorate_wire::Uuid;
use quorate_wire::message::{
    DescribeQuorumRequest, DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
    DescribeQuorumResponse, DescribeQuorumResponsePartition, DescribeReplicaRequest,
    DescribeReplicaResponse, FetchPartition, FetchRequest, FetchTopic, Listener,
};
use tokio::task::JoinSet;

/// How long one node may take to answer one question.
const PATIENCE: Duration = Duration::from_secs(2);
/// How many nodes are asked at most, whatever they say of further ones.
const MAX_NODES: usize = 64;
/// Kafka's client id of a tool.
const CLIENT_ID: &str = "quorate-describe";
const TOPIC: &str = "__cluster_metadata";

/// A node that answered.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// Where it was asked.
    pub(crate) endpoint: Endpoint,
    /// Its own view; absent for a Java node, which has no API for it.
    pub(crate) view: Option<DescribeReplicaResponse>,
}

/// A node that did not.
#[derive(Clone, Debug)]
pub(crate) struct Silent {
    /// Its id, where another node told of it.
    pub(crate) node: Option<i32>,
    /// Where it was asked.
    pub(crate) endpoint: Endpoint,
    /// What happened.
    pub(crate) reason: String,
}

/// Everybody that could be found.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    /// Who answered; those with a view by id.
    pub(crate) nodes: Vec<Node>,
    /// Who did not.
    pub(crate) silent: Vec<Silent>,
}

/// The leader's account.
#[derive(Clone, Debug)]
pub(crate) struct Account {
    /// Where the leader was asked.
    pub(crate) endpoint: Endpoint,
    /// The partition of the metadata log.
    pub(crate) partition: DescribeQuorumResponsePartition,
    /// Where voters listen.
    pub(crate) nodes: Vec<quorate_wire::message::DescribeQuorumNode>,
}

impl Survey {
    /// Asks these nodes, and then those that they tell of: voters, and observers that may become voters.
    pub(crate) async fn of(bootstrap: &[Endpoint]) -> Survey {
        let mut survey = Survey::default();
        let first = bootstrap.iter().take(MAX_NODES).map(|endpoint| (None, endpoint.clone()));
        survey.ask(first.collect()).await;
        // The leader knows the observers, and may be learnt of in the first round.
        for _ in 0..2 {
            let learnt = survey.not_asked(survey.told());
            survey.ask(learnt).await;
        }
        survey.sort();
        survey
    }

    /// By id, each node once.
    fn sort(&mut self) {
        self.nodes.sort_by_key(|node| node.view.as_ref().map(|view| view.node_id));
        self.nodes.dedup_by_key(|node| match &node.view {
            Some(view) => (view.node_id, view.directory_id, String::new()),
            None => (-1, Uuid::ZERO, node.endpoint.to_string()),
        });
    }

    /// The views, by node id.
    pub(crate) fn views(&self) -> impl Iterator<Item = (&Endpoint, &DescribeReplicaResponse)> {
        self.nodes.iter().filter_map(|node| Some((&node.endpoint, node.view.as_ref()?)))
    }

    async fn ask(&mut self, whom: Vec<(Option<i32>, Endpoint)>) {
        let mut questions = JoinSet::new();
        for (node, endpoint) in whom {
            questions.spawn(async move {
                let answer = describe_replica(&endpoint, PATIENCE).await;
                (node, endpoint, answer)
            });
        }
        while let Some(done) = questions.join_next().await {
            let Ok((node, endpoint, answer)) = done else { continue };
            match answer {
                Ok(view) => self.nodes.push(Node { endpoint, view: Some(view) }),
                Err(ClientError::Unsupported { .. }) => {
                    self.nodes.push(Node { endpoint, view: None });
                }
                Err(error) => {
                    let reason = reason(&endpoint, &error);
                    self.silent.push(Silent { node, endpoint, reason });
                }
            }
        }
    }

    /// Voters, and observers that may become voters, as the views have them.
    fn told(&self) -> impl Iterator<Item = (i32, Option<&Listener>)> {
        let voters = self.views().flat_map(|(_, view)| &view.voters);
        let voters = voters.map(|voter| (voter.voter_id, voter.endpoints.first()));
        let changes = self.views().filter_map(|(_, view)| view.changes.as_ref());
        let observers = changes.flat_map(|changes| &changes.observers);
        voters.chain(observers.map(|other| (other.observer_id, other.endpoints.first())))
    }

    fn not_asked<'a>(
        &self,
        told: impl Iterator<Item = (i32, Option<&'a Listener>)>,
    ) -> Vec<(Option<i32>, Endpoint)> {
        let mut learnt: Vec<(Option<i32>, Endpoint)> = Vec::new();
        for (id, listener) in told {
            let Some(listener) = listener else { continue };
            let endpoint = Endpoint::new(&listener.host, listener.port);
            let asked = self.views().any(|(_, view)| view.node_id == id)
                || self.nodes.iter().any(|node| node.endpoint == endpoint)
                || self.silent.iter().any(|silent| silent.endpoint == endpoint)
                || learnt.iter().any(|(_, other)| *other == endpoint);
            if !asked && learnt.len() < MAX_NODES {
                learnt.push((Some(id), endpoint));
            }
        }
        learnt
    }

    /// The account of the leader, if there is one that answers. It counts only from whom a view of the
    /// highest epoch names, or from a node without a view that says so itself.
    pub(crate) async fn ask_leader(&mut self) -> Option<Account> {
        let newest =
            self.views().filter(|(_, view)| view.leader_id >= 0).map(|(_, view)| view.epoch);
        let newest = newest.max();
        let without_view = self.nodes.iter().filter(|node| node.view.is_none());
        let mut may_know: Vec<Endpoint> = without_view.map(|node| node.endpoint.clone()).collect();
        let mut candidates: Vec<Endpoint> = Vec::new();
        for (endpoint, view) in self.views().filter(|(_, view)| Some(view.epoch) == newest) {
            if view.leader_id == view.node_id {
                candidates.insert(0, endpoint.clone());
            } else if let Some(voter) = view.voters.iter().find(|v| v.voter_id == view.leader_id)
                && let Some(listener) = voter.endpoints.first()
            {
                candidates.push(Endpoint::new(&listener.host, listener.port));
            } else if view.leader_id >= 0 {
                // It has not read yet who votes, as while it downloads its first snapshot.
                may_know.push(endpoint.clone());
            }
        }
        candidates.extend(may_know.iter().cloned());
        let mut asked: Vec<Endpoint> = Vec::new();
        let mut next = 0;
        while let Some(endpoint) = candidates.get(next).cloned() {
            next += 1;
            if asked.contains(&endpoint) {
                continue;
            }
            if let Ok(Some(account)) = describe_quorum(&endpoint).await {
                // A Java leader tells of voters only here.
                let voters =
                    account.nodes.iter().map(|node| (node.node_id, node.listeners.first()));
                let learnt = self.not_asked(voters);
                self.ask(learnt).await;
                self.sort();
                return Some(account);
            }
            if may_know.contains(&endpoint)
                && let Ok(Some(leader)) = leader_known_to(&endpoint).await
            {
                candidates.push(leader);
            }
            asked.push(endpoint);
        }
        None
    }
}

/// What happened, without the endpoint, which is shown beside it.
fn reason(endpoint: &Endpoint, error: &ClientError) -> String {
    let prefix = format!("{endpoint}: ");
    let mut reason = error.to_string();
    while let Some(rest) = reason.strip_prefix(&prefix) {
        reason = rest.to_owned();
    }
    reason
}

/// Asks a node for its own view.
pub(crate) async fn describe_replica(
    endpoint: &Endpoint,
    patience: Duration,
) -> Result<DescribeReplicaResponse, ClientError> {
    let mut client = Client::connect(endpoint, CLIENT_ID, patience).await?;
    let (view, _) = client.call(&DescribeReplicaRequest::default()).await?;
    Ok(view)
}

/// Asks a node as the leader; none if it says that it is not.
async fn describe_quorum(endpoint: &Endpoint) -> Result<Option<Account>, ClientError> {
    let mut client = Client::connect(endpoint, CLIENT_ID, PATIENCE).await?;
    let partitions = vec![DescribeQuorumRequestPartition::default()];
    let topic_name = TOPIC.to_owned();
    let topics = vec![DescribeQuorumRequestTopic { topic_name, partitions, ..Default::default() }];
    let request = DescribeQuorumRequest { topics, ..Default::default() };
    let (response, _): (DescribeQuorumResponse, i16) = client.call(&request).await?;
    if response.error_code != 0 {
        return Ok(None);
    }
    let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
    let partition = partition.filter(|partition| partition.error_code == 0);
    Ok(partition.map(|partition| Account {
        endpoint: endpoint.clone(),
        partition,
        nodes: response.nodes,
    }))
}

/// Where the leader listens that a node follows. The refusal of a Fetch tells it, whoever sends it; without an id
/// nobody takes it for a replica.
async fn leader_known_to(endpoint: &Endpoint) -> Result<Option<Endpoint>, ClientError> {
    let mut client = Client::connect(endpoint, CLIENT_ID, PATIENCE).await?;
    let partition = FetchPartition { current_leader_epoch: 0, ..Default::default() };
    let topic = FetchTopic {
        topic: TOPIC.to_owned(),
        topic_id: Uuid::METADATA_TOPIC,
        partitions: vec![partition],
        ..Default::default()
    };
    let request = FetchRequest { topics: vec![topic], ..Default::default() };
    let (response, _) = client.call(&request).await?;
    let partition = response.responses.iter().flat_map(|topic| &topic.partitions).next();
    let leader = partition.map_or(-1, |partition| partition.current_leader.leader_id);
    let node = response.node_endpoints.iter().find(|node| leader >= 0 && node.node_id == leader);
    Ok(node.and_then(|node| Some(Endpoint::new(&node.host, u16::try_from(node.port).ok()?))))
}
