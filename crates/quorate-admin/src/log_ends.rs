//! The ends of a broker's replicas, also of those without a leader. This is not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::message::ErrorCode;
use quorate_wire::message::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};

use crate::{Connection, Connector, Endpoint, Error, Result};

const TIMEOUT: Duration = Duration::from_secs(30);
const API: (i16, &str) = (2, "ListOffsets");
const VERSION: i16 = 7;
/// The broker reads from its disk for each partition.
const MAX_PARTITIONS: usize = 200;
const ANY_REPLICA: i32 = -2;
const LOG_END: i64 = -1;
const HIGHEST_TIMESTAMP: i64 = -3;

/// A topic name and a partition index.
pub type Name = (String, i32);

/// A replica's last leader epoch and its end offset, or the broker's error.
///
/// The epoch is that of the record with the highest timestamp, so it is a lower bound. It is -1 for
/// a log without records.
pub type LogEnd = std::result::Result<(i32, i64), ErrorCode>;

/// Asks one broker for its replicas of some partitions. It needs DESCRIBE on their topics.
pub async fn read(
    connector: &Connector,
    endpoint: &Endpoint,
    partitions: &[Name],
) -> Result<BTreeMap<Name, LogEnd>> {
    let mut connection = Connection::open_with(connector, endpoint, TIMEOUT).await?;
    let mut all = BTreeMap::new();
    for chunk in partitions.chunks(MAX_PARTITIONS) {
        let ends = look_up(&mut connection, chunk, LOG_END).await?;
        let newest = look_up(&mut connection, chunk, HIGHEST_TIMESTAMP).await?;
        for name in chunk {
            let Some((end, newest)) = ends.get(name).zip(newest.get(name)) else { continue };
            let code = [end.error_code, newest.error_code].into_iter().find(|code| *code != 0);
            if code == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED.0) {
                let topic = &name.0;
                return Err(Error::unauthorized(format!("{endpoint} denies DESCRIBE on {topic}")));
            }
            let found = Ok((newest.leader_epoch, end.offset));
            all.insert(name.clone(), code.map(ErrorCode).map_or(found, Err));
        }
    }
    Ok(all)
}

async fn look_up(
    connection: &mut Connection,
    partitions: &[Name],
    timestamp: i64,
) -> Result<BTreeMap<Name, ListOffsetsPartitionResponse>> {
    let mut request = ListOffsetsRequest::default();
    request.replica_id = ANY_REPLICA;
    for own in partitions.chunk_by(|a, b| a.0 == b.0) {
        let mut topic = ListOffsetsTopic::default();
        topic.name.clone_from(&own[0].0);
        for (_, index) in own {
            let mut it = ListOffsetsPartition::default();
            (it.partition_index, it.current_leader_epoch, it.timestamp) = (*index, -1, timestamp);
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
