//! Requests to brokers, above all for the sizes of replicas and disks, which only they know. This is
//! not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::message::ErrorCode;
use quorate_wire::message::{
    AlterReplicaLogDir, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    DescribableLogDirTopic, DescribeClusterRequest, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use tokio::task::JoinSet;

use crate::connection::{READ_TIMEOUT, send_with};
use crate::log_ends::Name;
use crate::{Connection, Connector, Endpoint, Error, ErrorKind, Result};

const TIMEOUT: Duration = Duration::from_secs(30);
const DESCRIBE: (i16, &str) = (35, "DescribeLogDirs");
const ALTER: (i16, &str) = (34, "AlterReplicaLogDirs");
/// A broker blocks its changes of leadership during such a request, and logs each replica.
const MAX_CHOICES: usize = 200;

/// Returns the cluster id, and the unfenced brokers at their addresses for the listener of
/// `bootstrap`. It asks all at once, so that a broker that hangs delays nothing.
pub async fn brokers(
    connector: &Connector,
    bootstrap: &[Endpoint],
) -> Result<(String, Vec<(i32, Endpoint)>)> {
    let mut requests = JoinSet::new();
    for endpoint in bootstrap.iter().take(crate::survey::MAX_NODES) {
        let endpoint = endpoint.clone();
        let connector = connector.clone();
        requests.spawn(async move {
            let request = DescribeClusterRequest::default();
            let response = send_with(&connector, &endpoint, &request, TIMEOUT).await?;
            check(&endpoint, response.error_code).map(|()| response)
        });
    }
    let mut failure = ErrorKind::Unreachable.error("no broker was given");
    while let Some(Ok(result)) = requests.join_next().await {
        match result {
            Ok(response) => {
                let brokers = response.brokers.iter().filter_map(|broker| {
                    Some((
                        broker.broker_id,
                        Endpoint::new(&broker.host, broker.port.try_into().ok()?),
                    ))
                });
                let brokers = brokers.collect();
                return Ok((response.cluster_id, brokers));
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Returns the voters' addresses, for which a broker asks the leader.
pub async fn controllers(connector: &Connector, brokers: &[Endpoint]) -> Result<Vec<Endpoint>> {
    let ask = async |endpoint| {
        let mut connection = Connection::open(connector, endpoint, TIMEOUT / 3).await?;
        if !connection.is_broker() {
            return Ok(brokers.to_vec());
        }
        let quorum = connection.describe_quorum().await?;
        let listeners = quorum.iter().flat_map(|it| it.listeners()).filter_map(|it| it.1);
        let voters = Vec::from_iter(listeners.map(|it| Endpoint::new(&it.host, it.port)));
        match voters.is_empty() {
            true => Err(ErrorKind::NoLeader.error(format!("{endpoint} names no controller"))),
            false => Ok(voters),
        }
    };
    let mut result = Err(ErrorKind::Unreachable.error("no broker was given"));
    for endpoint in brokers {
        result = ask(endpoint).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Tries all these addresses at once. Fails with the first error if no node responds at any.
pub async fn reach_any(connector: &Connector, endpoints: &[Endpoint]) -> Result<()> {
    let mut attempts = JoinSet::new();
    for endpoint in endpoints.iter().take(crate::survey::MAX_NODES) {
        let endpoint = endpoint.clone();
        let connector = connector.clone();
        attempts.spawn(async move {
            Connection::open(&connector, &endpoint, 2 * READ_TIMEOUT).await.map(drop)
        });
    }
    let mut failure = None;
    while let Some(Ok(result)) = attempts.join_next().await {
        match result {
            Err(error) if error.kind() == ErrorKind::Unreachable && !error.may_be_running() => {
                failure.get_or_insert(error);
            }
            _ => return Ok(()),
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Asks all these brokers at once for the `min.insync.replicas` in their files, even if a dynamic
/// config overrides it. It needs DESCRIBE_CONFIGS on the cluster, and also works for a controller.
pub async fn static_min_isrs(
    connector: &Connector,
    brokers: &[(i32, Endpoint)],
) -> Vec<(i32, Result<usize>)> {
    let mut results = Vec::new();
    for chunk in brokers.chunks(crate::survey::MAX_NODES) {
        let mut requests = JoinSet::new();
        for (id, endpoint) in chunk.iter().cloned() {
            let connector = connector.clone();
            requests.spawn(async move { (id, static_min_isr(&connector, id, &endpoint).await) });
        }
        results.extend(requests.join_all().await);
    }
    results.sort_by_key(|(id, _)| *id);
    results
}

async fn static_min_isr(connector: &Connector, id: i32, at: &Endpoint) -> Result<usize> {
    const KEY: &str = "min.insync.replicas";
    const BROKER_RESOURCE: i8 = 4;
    /// The sources `STATIC_BROKER_CONFIG` and `DEFAULT_CONFIG`.
    const STATIC_SOURCES: [i8; 2] = [4, 5];
    let resources = vec![DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: id.to_string(),
        configuration_keys: Some(vec![KEY.to_owned()]),
        ..Default::default()
    }];
    let request =
        DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
    let response = send_with(connector, at, &request, TIMEOUT / 6).await?;
    let missing = || ErrorKind::Protocol.error(format!("{at} has not reported {KEY}"));
    let result = response.results.first().ok_or_else(missing)?;
    check(at, result.error_code)?;
    let config = result.configs.iter().find(|config| config.name == KEY).ok_or_else(missing)?;
    let synonyms = config.synonyms.iter().map(|synonym| (synonym.source, &synonym.value));
    let mut values = [(config.config_source, &config.value)].into_iter().chain(synonyms);
    let (_, value) =
        values.find(|(source, _)| STATIC_SOURCES.contains(source)).ok_or_else(missing)?;
    value.as_deref().and_then(|text| text.trim().parse().ok()).ok_or_else(missing)
}

/// Connects to a broker at the first of its addresses that leads to this cluster.
pub async fn connect(
    connector: &Connector,
    addresses: &[Endpoint],
    cluster_id: &str,
    timeout: Duration,
) -> Result<Connection> {
    let mut first_failure = None;
    for endpoint in addresses {
        match connect_at(connector, endpoint, cluster_id, timeout).await {
            Ok(connection) => return Ok(connection),
            Err(error) => first_failure = first_failure.or(Some(error)),
        }
    }
    Err(first_failure.unwrap_or_else(|| ErrorKind::Unreachable.error("the broker has no address")))
}

async fn connect_at(
    connector: &Connector,
    endpoint: &Endpoint,
    cluster_id: &str,
    timeout: Duration,
) -> Result<Connection> {
    let mut connection = Connection::open(connector, endpoint, timeout).await?;
    let response = connection.send(&DescribeClusterRequest::default()).await?;
    check(endpoint, response.error_code)?;
    if response.cluster_id != cluster_id {
        return Err(ErrorKind::Rejected.error(format!("{endpoint} belongs to another cluster")));
    }
    Ok(connection)
}

/// Asks all these brokers at once for their disks, so that one that hangs delays no other.
pub async fn describe_each(
    connector: &Connector,
    cluster_id: &str,
    brokers: &[(i32, Vec<Endpoint>)],
    timeout: Duration,
) -> Vec<(i32, Result<DescribeLogDirsResponse>)> {
    let mut requests = JoinSet::new();
    for (id, addresses) in brokers.iter().cloned() {
        let connector = connector.clone();
        let cluster_id = cluster_id.to_owned();
        requests.spawn(async move {
            match connect(&connector, &addresses, &cluster_id, timeout).await {
                Ok(mut connection) => (id, describe(&mut connection).await),
                Err(error) => (id, Err(error)),
            }
        });
    }
    requests.join_all().await
}

/// Whether a broker resumes a partition's retention after a cancelled copy between directories.
/// Kafka 4.2 has that fix (KAFKA-19458), and is the first release with version 11 of ListOffsets.
pub fn resumes_retention(connection: &Connection) -> bool {
    const LIST_OFFSETS: i16 = 2;
    connection.versions().of(LIST_OFFSETS).is_some_and(|(_, newest)| newest >= 11)
}

/// Asks a broker for its disks. It needs DESCRIBE on the cluster.
pub async fn describe(connection: &mut Connection) -> Result<DescribeLogDirsResponse> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let version = connection.versions().of(DESCRIBE.0).map_or(4, |(_, newest)| newest.clamp(4, 5));
    let response: DescribeLogDirsResponse =
        connection.send_to_broker(DESCRIBE, version, &request).await?;
    check(connection.0.endpoint(), response.error_code).map(|()| response)
}

/// Moves replicas to these paths, and returns the first refusal. For a replica that does not exist
/// yet, the broker keeps the choice until it restarts. It needs ALTER on the cluster.
pub async fn assign(
    connection: &mut Connection,
    choices: &[(Name, String)],
) -> Result<Option<ErrorCode>> {
    for chunk in choices.chunks(MAX_CHOICES) {
        let mut paths = BTreeMap::<_, BTreeMap<_, DescribableLogDirTopic>>::new();
        for ((name, index), path) in chunk {
            let topic = paths.entry(path).or_default().entry(name).or_default();
            topic.topic.clone_from(name);
            topic.partitions.push(*index);
        }
        let mut request = AlterReplicaLogDirsRequest::default();
        for (path, topics) in paths {
            let mut directory = AlterReplicaLogDir::default();
            (directory.path, directory.topics) = (path.clone(), topics.into_values().collect());
            request.dirs.push(directory);
        }
        let response: AlterReplicaLogDirsResponse =
            connection.send_to_broker(ALTER, 2, &request).await?;
        let mut codes = response
            .results
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|it| ErrorCode(it.error_code));
        if let Some(code) =
            codes.find(|it| ![ErrorCode::NONE, ErrorCode::REPLICA_NOT_AVAILABLE].contains(it))
        {
            return Ok(Some(code));
        }
    }
    Ok(None)
}

fn check(endpoint: &Endpoint, code: i16) -> Result<()> {
    let message = format!("{endpoint} has refused the request with {}", ErrorCode(code));
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(Error::unauthorized(message)),
        ErrorCode::MISMATCHED_ENDPOINT_TYPE => {
            Err(ErrorKind::Rejected.error(format!("{endpoint} is a controller, not a broker")))
        }
        _ => Err(ErrorKind::Rejected.error(message)),
    }
}
