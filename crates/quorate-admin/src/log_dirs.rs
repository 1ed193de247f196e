//! The sizes of replicas and disks, which only the brokers know. This is not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::message::ErrorCode;
use quorate_wire::message::{
    DescribeClusterRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

use crate::connection::send_with;
use crate::{Connection, Connector, Endpoint, Error, ErrorKind, Result};

const TIMEOUT: Duration = Duration::from_secs(30);
const API: (i16, &str) = (35, "DescribeLogDirs");
const VERSION: i16 = 4;
/// Directories with equal volume sizes, whose free space differs by less, count as one volume.
const SAME_VOLUME: u64 = 64 << 20;

/// The log directories of one broker.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Disks {
    /// The bytes of each replica, by topic and partition.
    pub sizes: BTreeMap<String, BTreeMap<i32, u64>>,
    /// The free space of all volumes, if the broker knows it.
    pub free: Option<u64>,
    /// The number of directories.
    pub directories: usize,
}

/// Returns the unfenced brokers, at their addresses for the listener of `bootstrap`.
pub async fn brokers(
    connector: &Connector,
    bootstrap: &[Endpoint],
) -> Result<Vec<(i32, Endpoint)>> {
    let mut failure = ErrorKind::Unreachable.error("no broker was given");
    for endpoint in bootstrap {
        match send_with(connector, endpoint, &DescribeClusterRequest::default(), TIMEOUT).await {
            Ok(response) => {
                check(endpoint, response.error_code)?;
                let brokers = response.brokers.iter().filter_map(|it| {
                    Some((it.broker_id, Endpoint::new(&it.host, it.port.try_into().ok()?)))
                });
                return Ok(brokers.collect());
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Asks one broker for its disks. It needs DESCRIBE on the cluster.
pub async fn disks(connector: &Connector, endpoint: &Endpoint) -> Result<Disks> {
    let mut request = DescribeLogDirsRequest::default();
    request.topics = None;
    let mut connection = Connection::open_with(connector, endpoint, TIMEOUT).await?;
    let response: DescribeLogDirsResponse =
        connection.send_to_broker(API, VERSION, &request).await?;
    check(endpoint, response.error_code)?;

    let (mut disks, mut volumes) = (Disks::default(), Vec::new());
    for directory in response.results.into_iter().filter(|it| it.error_code == 0) {
        disks.directories += 1;
        volumes.extend(
            u64::try_from(directory.usable_bytes).map(|free| (directory.total_bytes, free)),
        );
        for topic in directory.topics {
            let current = topic.partitions.iter().filter(|it| !it.is_future_key);
            let sizes =
                current.map(|it| (it.partition_index, it.partition_size.try_into().unwrap_or(0)));
            disks.sizes.entry(topic.name).or_default().extend(sizes);
        }
    }
    volumes.sort_unstable();
    volumes.dedup_by(|a, b| a.0 == b.0 && a.1.abs_diff(b.1) < SAME_VOLUME);
    disks.free = volumes.into_iter().map(|(_, free)| free).reduce(u64::saturating_add);
    Ok(disks)
}

fn check(endpoint: &Endpoint, code: i16) -> Result<()> {
    let message = format!("{endpoint} has refused the request with {}", ErrorCode(code));
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(Error::unauthorized(message)),
        _ => Err(ErrorKind::Rejected.error(message)),
    }
}
