//! A connection to one node. Every socket of this crate is opened here.

use std::time::Duration;

use bytes::BytesMut;
use quorate_core::Endpoint;
use quorate_core::message::ErrorCode;
use quorate_network::{Client, Connector};
use quorate_rpc::api_versions::Versions;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::message::{
    DescribeQuorumRequest, DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
    DescribeReplicaRequest, DescribeReplicaResponse, FetchPartition, FetchRequest, FetchResponse,
    FetchTopic, Request, ResponseHeader,
};
use quorate_wire::{Message, Uuid};

use crate::{Error, ErrorKind, QuorumDescription, Result};

pub(crate) const CLIENT_ID: &str = "quorate-admin";
/// The timeout of a request that a node serves from memory.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a request that waits for a commit.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const TOPIC: &str = "__cluster_metadata";

/// A connection to a controller or broker. It sends one request at a time and never retries.
///
/// Discard it after an [`Unreachable`](crate::ErrorKind::Unreachable) error.
#[derive(Debug)]
pub struct Connection(pub(crate) Client);

/// Opens a [`Connection`] and sends one request on it.
pub async fn send<Q: Request>(
    endpoint: &Endpoint,
    request: &Q,
    timeout: Duration,
) -> Result<Q::Response> {
    send_with(&Connector::plaintext(), endpoint, request, timeout).await
}

pub(crate) async fn send_with<Q: Request>(
    connector: &Connector,
    endpoint: &Endpoint,
    request: &Q,
    timeout: Duration,
) -> Result<Q::Response> {
    Connection::open(connector, endpoint, timeout).await?.send(request).await
}

impl Connection {
    /// Connects and negotiates versions. `timeout` applies to this call and to each request.
    pub async fn open(
        connector: &Connector,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Connection> {
        Connection::open_as(connector, endpoint, CLIENT_ID, timeout).await
    }

    pub(crate) async fn open_as(
        connector: &Connector,
        endpoint: &Endpoint,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Connection> {
        Ok(Connection(Client::connect(connector, endpoint, client_id, timeout).await?))
    }

    /// Returns the API versions and features that the node supports.
    pub fn versions(&self) -> &Versions {
        self.0.versions()
    }

    /// Whether this is a broker's listener. No controller's serves Produce.
    pub(crate) fn is_broker(&self) -> bool {
        const PRODUCE: i16 = 0;
        self.versions().of(PRODUCE).is_some()
    }

    /// Sends a request at the highest common version. The caller checks the response's error codes.
    pub async fn send<Q: Request>(&mut self, request: &Q) -> Result<Q::Response> {
        match self.0.call(request).await {
            Ok((response, _)) => Ok(response),
            Err(error) if self.0.is_denied() => Err(ErrorKind::Denied.error(error.to_string())),
            Err(error) => Err(Error::from(error).of_running_node()),
        }
    }

    /// Sends a request that only brokers serve, at a flexible version.
    pub(crate) async fn send_to_broker<R: Message>(
        &mut self,
        api: (i16, &'static str),
        version: i16,
        request: &impl Message,
    ) -> Result<R> {
        let (endpoint, mut body) = (self.0.endpoint().clone(), BytesMut::new());
        let invalid = |error: &dyn std::fmt::Display| {
            ErrorKind::Protocol.error(format!("{endpoint}: {}: {error}", api.1))
        };
        request.encode(version, &mut body).map_err(|error| invalid(&error))?;
        let mut frame = self.0.call_key(api, version, 2, body.freeze()).await?;
        let header = ResponseHeader::decode(1, &mut frame);
        header.and_then(|_| R::decode_exact(version, frame)).map_err(|error| invalid(&error))
    }

    /// Sends a request of one of Quorate's extension APIs.
    pub async fn send_extension(
        &mut self,
        request: &ExtensionRequest,
    ) -> Result<ExtensionResponse> {
        self.0.call_extension(request).await.map_err(|error| Error::from(error).of_running_node())
    }

    /// Returns the node's own view of the quorum. Only Quorate nodes support this request.
    pub async fn describe_replica(&mut self) -> Result<DescribeReplicaResponse> {
        self.send(&DescribeReplicaRequest::default()).await
    }

    /// Returns the leader's description of the quorum, or `None` if the node is not the leader.
    pub async fn describe_quorum(&mut self) -> Result<Option<QuorumDescription>> {
        let topics = vec![DescribeQuorumRequestTopic {
            topic_name: TOPIC.to_owned(),
            partitions: vec![DescribeQuorumRequestPartition::default()],
            ..Default::default()
        }];
        let response = self.send(&DescribeQuorumRequest { topics, ..Default::default() }).await?;
        if response.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0 {
            let (endpoint, error) = (self.0.endpoint(), ErrorCode(response.error_code));
            return Err(Error::unauthorized(format!(
                "{endpoint}: DescribeQuorum failed with {error}"
            )));
        }
        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.filter(|p| response.error_code == 0 && p.error_code == 0);
        let endpoint = self.0.endpoint().clone();
        Ok(partition.map(|partition| QuorumDescription::new(endpoint, partition, response.nodes)))
    }

    /// Sends a Fetch whose rejection names the node's epoch and leader. It has no replica id, so the
    /// node does not track the client as an observer.
    pub(crate) async fn fetch_in_epoch_zero(
        &mut self,
        cluster: Option<&str>,
    ) -> Result<FetchResponse> {
        let topics = vec![FetchTopic {
            topic: TOPIC.to_owned(),
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![FetchPartition {
                current_leader_epoch: 0,
                last_fetched_epoch: 0,
                ..Default::default()
            }],
            ..Default::default()
        }];
        let cluster_id = cluster.map(str::to_owned);
        self.send(&FetchRequest { cluster_id, topics, ..Default::default() }).await
    }

    /// Returns the endpoint of the leader that the node follows.
    pub(crate) async fn known_leader(&mut self) -> Result<Option<Endpoint>> {
        let response = self.fetch_in_epoch_zero(None).await?;
        let partition = response.responses.iter().flat_map(|topic| &topic.partitions).next();
        let leader = partition.map_or(-1, |partition| partition.current_leader.leader_id);
        let node = response.node_endpoints.iter().find(|n| leader >= 0 && n.node_id == leader);
        Ok(node.and_then(|node| Some(Endpoint::new(&node.host, u16::try_from(node.port).ok()?))))
    }
}
