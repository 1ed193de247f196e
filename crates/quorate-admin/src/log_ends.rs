//! The ends of a broker's replicas, also of those without a leader. This is not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::message::ErrorCode;
use quorate_wire::batch::BatchHeader;
use quorate_wire::message::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ListOffsetsPartition,
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use tokio::time::{Instant, sleep};

use crate::{Connection, Error, Result};

/// The time that a broker has for each response.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// A quota forgets earlier reads after 11 s by default, so a longer throttle does not end by itself.
const MAX_THROTTLE: Duration = Duration::from_secs(25);
const MIN_PAUSE: Duration = Duration::from_millis(200);
const API: (i16, &str) = (2, "ListOffsets");
const VERSION: i16 = 7;
const MAX_PARTITIONS: usize = 200;
const ANY_REPLICA: i32 = -2;
const LOG_END: i64 = -1;
const FETCH_VERSION: i16 = 12;
/// The fetcher that copies between directories. It may read any replica, up to the log end.
const LOCAL_COPY: i32 = -3;
const OFFSET_MOVED_TO_TIERED_STORAGE: ErrorCode = ErrorCode(109);

/// The epoch of a log that ends at offset 0. It ranks below every other epoch.
pub const NO_EPOCH: i32 = -1;

/// A topic name and a partition index.
pub type Name = (String, i32);

/// The end of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The leader epoch of its last record. It is not known if the broker no longer has that record.
    pub epoch: Option<i32>,
    /// The offset after its last record.
    pub offset: i64,
}

/// The reason why a broker that responds has not reported a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A quota keeps it from sending the last batch.
    Throttled,
    /// The response lacks the partition, or has no valid figure for it.
    Incomplete,
    /// The broker's error.
    Error(ErrorCode),
}

/// The result for one replica in a broker's response.
pub type Reported<T> = std::result::Result<T, Refusal>;

/// Asks one broker for its replicas of some partitions. It needs READ on their topics.
/// `on_throttle` is called before each wait for a quota.
pub async fn read(
    connection: &mut Connection,
    partitions: &[Name],
    mut on_throttle: impl FnMut(),
) -> Result<BTreeMap<Name, Reported<LogEnd>>> {
    let mut all = BTreeMap::new();
    // The broker mutes a throttled connection, so nothing more is asked after a lasting throttle.
    let mut is_throttled = false;
    for chunk in partitions.chunks(MAX_PARTITIONS) {
        let ends = if is_throttled { BTreeMap::new() } else { look_up(connection, chunk).await? };
        for name in chunk {
            let result = match ends.get(name) {
                _ if is_throttled => Err(Refusal::Throttled),
                None => Err(Refusal::Incomplete),
                Some(end) if end.error_code != 0 => Err(Refusal::Error(ErrorCode(end.error_code))),
                Some(end) if end.offset < 0 => Err(Refusal::Incomplete),
                Some(end) if end.offset == 0 => Ok(LogEnd { epoch: Some(NO_EPOCH), offset: 0 }),
                Some(end) => epoch_at(connection, name, end.offset - 1, &mut on_throttle)
                    .await?
                    .map(|epoch| LogEnd { epoch, offset: end.offset }),
            };
            if result == Err(Refusal::Error(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) {
                let endpoint = connection.0.endpoint();
                return Err(Error::unauthorized(format!("{endpoint} denies READ on {}", name.0)));
            }
            is_throttled = result == Err(Refusal::Throttled);
            all.insert(name.clone(), result);
        }
    }
    Ok(all)
}

/// Reads one batch for its epoch. Only a request's first partition may exceed the size limit.
async fn epoch_at(
    connection: &mut Connection,
    name: &Name,
    fetch_offset: i64,
    on_throttle: &mut impl FnMut(),
) -> Result<Reported<Option<i32>>> {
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
    let deadline = Instant::now() + MAX_THROTTLE;
    loop {
        let response: FetchResponse =
            connection.send_to_broker((1, "Fetch"), FETCH_VERSION, &request).await?;
        let throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        let epoch = last_epoch(response);
        let pause = throttle.max(MIN_PAUSE);
        if epoch != Err(Refusal::Throttled) || Instant::now() + pause > deadline {
            return Ok(epoch);
        }
        on_throttle();
        sleep(pause).await;
    }
}

fn last_epoch(response: FetchResponse) -> Reported<Option<i32>> {
    if response.error_code != 0 {
        return Err(Refusal::Error(ErrorCode(response.error_code)));
    }
    let Some(data) = response.responses.into_iter().flat_map(|topic| topic.partitions).next()
    else {
        // A broker throttles a Fetch with an empty response.
        let is_throttled = response.throttle_time_ms > 0;
        return Err(if is_throttled { Refusal::Throttled } else { Refusal::Incomplete });
    };
    match ErrorCode(data.error_code) {
        ErrorCode::NONE => {}
        // The last record is deleted, or is not local. That says nothing about its epoch.
        ErrorCode::OFFSET_OUT_OF_RANGE | OFFSET_MOVED_TO_TIERED_STORAGE => return Ok(None),
        code => return Err(Refusal::Error(code)),
    }
    let records = data.records.unwrap_or_default().into_bytes();
    if records.is_empty() {
        // Compaction has removed the last record.
        return Ok(None);
    }
    let header = BatchHeader::parse(&records).map_err(|_| Refusal::Incomplete)?;
    Ok(Some(header.partition_leader_epoch))
}

async fn look_up(
    connection: &mut Connection,
    partitions: &[Name],
) -> Result<BTreeMap<Name, ListOffsetsPartitionResponse>> {
    let mut request = ListOffsetsRequest { replica_id: ANY_REPLICA, ..Default::default() };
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

#[cfg(test)]
mod tests {
    use quorate_wire::message::{FetchPartitionData, FetchableTopicResponse};

    use super::*;

    #[test]
    fn a_response_without_a_batch_is_never_taken_for_an_early_epoch() {
        let empty = |throttle_time_ms| FetchResponse { throttle_time_ms, ..Default::default() };
        assert_eq!(last_epoch(empty(5)), Err(Refusal::Throttled));
        assert_eq!(last_epoch(empty(0)), Err(Refusal::Incomplete));
        for (error_code, expected) in [
            (0, Ok(None)),
            (1, Ok(None)),
            (109, Ok(None)),
            (56, Err(Refusal::Error(ErrorCode::KAFKA_STORAGE_ERROR))),
        ] {
            let partitions = vec![FetchPartitionData { error_code, ..Default::default() }];
            let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
            assert_eq!(last_epoch(FetchResponse { responses, ..empty(0) }), expected);
        }
    }
}
