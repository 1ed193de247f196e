//! The ends of a broker's replicas, also of those without a leader. This is not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::message::ErrorCode;
use quorate_wire::batch::BatchHeader;
use quorate_wire::message::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ListOffsetsPartition,
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

use crate::{Connection, Connector, Endpoint, Error, Result};

const TIMEOUT: Duration = Duration::from_secs(30);
const API: (i16, &str) = (2, "ListOffsets");
const VERSION: i16 = 7;
const MAX_PARTITIONS: usize = 200;
const ANY_REPLICA: i32 = -2;
const LOG_END: i64 = -1;
const FETCH_VERSION: i16 = 12;
/// The fetcher that copies between directories. It may read any replica, up to the log end.
const LOCAL_COPY: i32 = -3;
const NO_EPOCH: i32 = -1;

/// A topic name and a partition index.
pub type Name = (String, i32);

/// A replica's last leader epoch and its end offset, or the broker's error.
///
/// The epoch is -1 for a log without records.
pub type LogEnd = std::result::Result<(i32, i64), ErrorCode>;

/// Asks one broker for its replicas of some partitions. It needs READ on their topics.
pub async fn read(
    connector: &Connector,
    endpoint: &Endpoint,
    partitions: &[Name],
) -> Result<BTreeMap<Name, LogEnd>> {
    let mut connection = Connection::open_with(connector, endpoint, TIMEOUT).await?;
    let mut all = BTreeMap::new();
    for chunk in partitions.chunks(MAX_PARTITIONS) {
        for (name, end) in look_up(&mut connection, chunk).await? {
            let epoch = match ErrorCode(end.error_code) {
                ErrorCode::NONE if end.offset <= 0 => Ok(NO_EPOCH),
                ErrorCode::NONE => epoch_at(&mut connection, &name, end.offset - 1).await?,
                code => Err(code),
            };
            if epoch == Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) {
                return Err(Error::unauthorized(format!("{endpoint} denies READ on {}", name.0)));
            }
            all.insert(name, epoch.map(|epoch| (epoch, end.offset)));
        }
    }
    Ok(all)
}

/// Reads one batch for its epoch. Only a request's first partition may exceed the size limit.
async fn epoch_at(
    connection: &mut Connection,
    name: &Name,
    fetch_offset: i64,
) -> Result<std::result::Result<i32, ErrorCode>> {
    let partition = FetchPartition {
        partition: name.1,
        fetch_offset,
        partition_max_bytes: 1,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: name.0.clone(), partitions: vec![partition], ..Default::default() };
    let request =
        FetchRequest { replica_id: LOCAL_COPY, topics: vec![topic], ..Default::default() };
    let response: FetchResponse =
        connection.send_to_broker((1, "Fetch"), FETCH_VERSION, &request).await?;
    let Some(data) = response.responses.into_iter().flat_map(|it| it.partitions).next() else {
        return Ok(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
    };
    Ok(match ErrorCode(data.error_code) {
        // Retention has deleted all records.
        ErrorCode::OFFSET_OUT_OF_RANGE => Ok(NO_EPOCH),
        ErrorCode::NONE => BatchHeader::parse(&data.records.unwrap_or_default().into_bytes())
            .map(|it| it.partition_leader_epoch)
            .map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR),
        code => Err(code),
    })
}

async fn look_up(
    connection: &mut Connection,
    partitions: &[Name],
) -> Result<BTreeMap<Name, ListOffsetsPartitionResponse>> {
    let mut request = ListOffsetsRequest::default();
    request.replica_id = ANY_REPLICA;
    for own in partitions.chunk_by(|a, b| a.0 == b.0) {
        let mut topic = ListOffsetsTopic::default();
        topic.name.clone_from(&own[0].0);
        for (_, index) in own {
            let mut it = ListOffsetsPartition::default();
            (it.partition_index, it.current_leader_epoch, it.timestamp) = (*index, -1, LOG_END);
            topic.partitions.push(it);
        }
        request.topics.push(topic);
    }
    let response: ListOffsetsResponse = connection.send_to_broker(API, VERSION, &request).await?;
    let find = |name: &Name| {
        let topic = response.topics.iter().find(|it| it.name == name.0)?;
        Some((
            name.clone(),
            topic.partitions.iter().find(|it| it.partition_index == name.1)?.clone(),
        ))
    };
    Ok(partitions.iter().filter_map(find).collect())
}
