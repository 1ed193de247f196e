//! Reads the committed metadata from the leader, with Fetch and FetchSnapshot (KIP-595, KIP-630).
//!
//! The requests have no replica id, so the leader does not list this client as an observer.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_admin::{Admin, BlockingConnection, QuorumDescription, block_on};
use quorate_core::message::ErrorCode;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::Uuid;
use quorate_wire::batch::{self, Batch, BatchError, BatchHeader};
use quorate_wire::message::{
    DescribeClusterRequest, FetchPartition, FetchPartitionData, FetchRequest, FetchSnapshotId,
    FetchSnapshotRequest, FetchSnapshotRequestPartition, FetchSnapshotRequestTopic, FetchTopic,
};

use super::Replay;
use crate::ErrorKind::Remote;
use crate::{Error, OnProgress, Progress, Result};

const TOPIC: &str = "__cluster_metadata";
const CHUNK_BYTES: i32 = 1 << 20;
/// Twice the size of Kafka's largest batch.
pub(super) const MAX_BATCH_BYTES: usize = 16 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Reads everything that was committed when the leader was found. After an election, a lost
/// connection or the deletion of a snapshot, this starts again, for `timeout` from the first failure.
pub fn read(admin: &Admin, timeout: Duration, progress: OnProgress<'_>) -> Result<Replay> {
    Ok(with_leader(admin, timeout, progress, |reader, end| reader.read(end))?.1)
}

/// Like [`read`], and also returns the cluster id and the leader that sent the metadata.
pub(super) fn read_with_origin(
    admin: &Admin,
    timeout: Duration,
    progress: OnProgress<'_>,
) -> Result<(String, QuorumDescription, Replay)> {
    let (leader, (cluster_id, replay)) = with_leader(admin, timeout, progress, |reader, end| {
        Ok((reader.cluster_id()?, reader.read(end)?))
    })?;
    Ok((cluster_id, leader, replay))
}

fn with_leader<T>(
    admin: &Admin,
    timeout: Duration,
    progress: OnProgress<'_>,
    read: fn(&mut Reader<'_>, i64) -> Result<T>,
) -> Result<(QuorumDescription, T)> {
    let mut first_failure = None;
    loop {
        let leader = block_on(admin.leader())?;
        let mut is_transient = true;
        let result = connect(admin, &leader, &mut is_transient, progress)
            .and_then(|mut reader| read(&mut reader, leader.partition.high_watermark));
        match result {
            Ok(value) => return Ok((leader, value)),
            Err(error) => {
                let since = first_failure.get_or_insert_with(Instant::now);
                if !is_transient || since.elapsed() >= timeout {
                    return Err(error);
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
        }
    }
}

fn connect<'a>(
    admin: &Admin,
    leader: &QuorumDescription,
    is_transient: &'a mut bool,
    progress: OnProgress<'a>,
) -> Result<Reader<'a>> {
    if leader.partition.high_watermark <= 0 {
        return Err(Remote
            .error("the leader has not committed anything in its epoch yet")
            .next("`quorate quorum describe` shows whether a majority is running"));
    }
    Ok(Reader {
        connection: BlockingConnection::open_with(
            admin.connector(),
            &leader.endpoint,
            REQUEST_TIMEOUT,
        )?,
        epoch: leader.partition.leader_epoch,
        is_transient,
        progress,
    })
}

struct Reader<'a> {
    connection: BlockingConnection,
    epoch: i32,
    /// Whether the latest request failed in a way that another attempt can overcome.
    is_transient: &'a mut bool,
    progress: OnProgress<'a>,
}

impl Reader<'_> {
    fn cluster_id(&mut self) -> Result<String> {
        const CONTROLLERS: i8 = 2;
        let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
        let response = self.connection.send(&request)?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response.cluster_id),
            code => {
                *self.is_transient = false;
                Err(Remote
                    .error(format!("the leader refused to send its cluster id: {code}"))
                    .next("this needs Alter on the cluster, and metadata.version 3.7-IV0 or later"))
            }
        }
    }

    fn read(&mut self, high_watermark: i64) -> Result<Replay> {
        let mut replay = Replay::new();
        while replay.end.offset.0 < high_watermark {
            let from = replay.end;
            let response = self.fetch(from)?;
            let (offset, epoch) = (response.snapshot_id.end_offset, response.snapshot_id.epoch);
            if offset > from.offset.0 {
                let id = OffsetAndEpoch::new(Offset(offset), Epoch(epoch));
                replay.load(id, &mut self.snapshot(id))?;
            }
            for batch in batch::batches(response.records.unwrap_or_default().into_bytes()) {
                match batch {
                    Ok(batch) if batch.base_offset() < high_watermark => replay.apply(&batch)?,
                    // Kafka may end a response in the middle of a batch.
                    Ok(_) | Err(BatchError::Incomplete { .. }) => break,
                    Err(error) => return Err(invalid(error)),
                }
            }
            if replay.end == from {
                *self.is_transient = true;
                return Err(invalid(format!("no records at offset {}", from.offset)));
            }
            let done = replay.end.offset.0;
            (self.progress)(Progress::Download { what: "log", done, total: high_watermark });
        }
        replay.finish()
    }

    fn fetch(&mut self, from: OffsetAndEpoch) -> Result<FetchPartitionData> {
        let partitions = vec![FetchPartition {
            current_leader_epoch: self.epoch,
            fetch_offset: from.offset.0,
            last_fetched_epoch: from.epoch.0,
            partition_max_bytes: CHUNK_BYTES,
            ..Default::default()
        }];
        let (topic, topic_id) = (TOPIC.to_owned(), Uuid::METADATA_TOPIC);
        let topics = vec![FetchTopic { topic, topic_id, partitions, ..Default::default() }];
        let request = FetchRequest { topics, max_bytes: CHUNK_BYTES, ..Default::default() };
        *self.is_transient = true;
        let response = self.connection.send(&request)?;
        self.check(response.error_code)?;
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or_else(|| invalid("no partition"))?;
        self.check(partition.error_code)?;
        Ok(partition)
    }

    /// Downloads a snapshot batch by batch.
    fn snapshot(&mut self, id: OffsetAndEpoch) -> impl Iterator<Item = Result<Batch>> {
        let (mut buffer, mut position, mut size) = (BytesMut::new(), 0, i64::MAX);
        let mut next = move || loop {
            match BatchHeader::parse(&buffer).map(|header| header.total_len()) {
                Ok(len) if len > MAX_BATCH_BYTES => return Err(invalid("an oversized batch")),
                Ok(len) if len <= buffer.len() => {
                    let parsed = Batch::parse(&buffer.split_to(len).freeze());
                    return Ok(Some(parsed.map_err(invalid)?.0));
                }
                Ok(_) | Err(BatchError::Incomplete { .. }) if position < size => {}
                _ if buffer.is_empty() => return Ok(None),
                _ => return Err(invalid("a damaged snapshot")),
            }
            let chunk;
            (chunk, size) = self.chunk(id, position)?;
            buffer.extend_from_slice(&chunk);
            position += i64::try_from(chunk.len()).map_err(invalid)?;
            (self.progress)(Progress::Download { what: "snapshot", done: position, total: size });
        };
        std::iter::from_fn(move || next().transpose())
    }

    /// Returns a part of a snapshot, and the snapshot's size.
    fn chunk(&mut self, id: OffsetAndEpoch, position: i64) -> Result<(Bytes, i64)> {
        let (end_offset, epoch) = (id.offset.0, id.epoch.0);
        let partitions = vec![FetchSnapshotRequestPartition {
            current_leader_epoch: self.epoch,
            snapshot_id: FetchSnapshotId { end_offset, epoch, ..Default::default() },
            position,
            ..Default::default()
        }];
        let name = TOPIC.to_owned();
        let topics = vec![FetchSnapshotRequestTopic { name, partitions, ..Default::default() }];
        let request = FetchSnapshotRequest { topics, max_bytes: CHUNK_BYTES, ..Default::default() };
        *self.is_transient = true;
        let response = self.connection.send(&request)?;
        self.check(response.error_code)?;
        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or_else(|| invalid("no partition"))?;
        self.check(partition.error_code)?;
        if partition.position != position || partition.unaligned_records.is_empty() {
            return Err(invalid(format!("no snapshot data at position {position}")));
        }
        Ok((partition.unaligned_records.into_bytes(), partition.size))
    }

    fn check(&mut self, code: i16) -> Result<()> {
        let is_denied = ErrorCode(code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        *self.is_transient = code != 0 && !is_denied;
        let step = match code {
            0 => return Ok(()),
            _ if is_denied => "this needs ClusterAction on the cluster",
            _ => "try again, or raise --timeout",
        };
        Err(Remote
            .error(format!("the leader refused to send its log: {}", ErrorCode(code)))
            .next(step))
    }
}

fn invalid(what: impl std::fmt::Display) -> Error {
    Remote.error(format!("invalid response from the leader: {what}"))
}
