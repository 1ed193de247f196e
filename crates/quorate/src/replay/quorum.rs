//! Reads the committed metadata from the leader, with Fetch and FetchSnapshot (KIP-595, KIP-630).
//!
//! The requests have no replica id, so the leader does not list this client as an observer.

use std::io::IsTerminal as _;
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

use super::{Replay, failure};
use crate::failure::Failure;
use crate::terminal::note;

const TOPIC: &str = "__cluster_metadata";
const CHUNK_BYTES: i32 = 1 << 20;
/// Twice the size of Kafka's largest batch.
pub(super) const MAX_BATCH_BYTES: usize = 16 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Reads everything that was committed when the leader was found. After an election, a lost
/// connection or the deletion of a snapshot, this starts again, for `timeout` from the first failure.
pub(crate) fn read(admin: &Admin, timeout: Duration) -> Result<Replay, Failure> {
    Ok(with_leader(admin, timeout, |reader, leader| reader.read(leader.partition.high_watermark))?
        .1)
}

/// Like [`read`], and also returns the cluster id and the leader that sent the metadata.
pub(crate) fn read_with_origin(
    admin: &Admin,
    timeout: Duration,
) -> Result<(String, QuorumDescription, Replay), Failure> {
    let (leader, (cluster_id, replay)) = with_leader(admin, timeout, |reader, leader| {
        Ok((reader.cluster_id()?, reader.read(leader.partition.high_watermark)?))
    })?;
    Ok((cluster_id, leader, replay))
}

fn with_leader<T>(
    admin: &Admin,
    timeout: Duration,
    read: impl Fn(&mut Reader<'_>, &QuorumDescription) -> Result<T, Failure>,
) -> Result<(QuorumDescription, T), Failure> {
    let mut first_failure = None;
    loop {
        let leader = block_on(admin.leader())?;
        let mut is_transient = true;
        let result = connect(admin, &leader, &mut is_transient)
            .and_then(|mut reader| read(&mut reader, &leader));
        match result {
            Ok(value) => return Ok((leader, value)),
            Err(failure) => {
                let since = first_failure.get_or_insert_with(Instant::now);
                if !is_transient || since.elapsed() >= timeout {
                    return Err(failure);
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
) -> Result<Reader<'a>, Failure> {
    if leader.partition.high_watermark <= 0 {
        return Err(failure("the leader has not committed anything in its epoch yet")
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
        reported: Instant::now(),
    })
}

struct Reader<'a> {
    connection: BlockingConnection,
    epoch: i32,
    /// Whether the latest request failed in a way that another attempt can overcome.
    is_transient: &'a mut bool,
    reported: Instant,
}

impl Reader<'_> {
    fn cluster_id(&mut self) -> Result<String, Failure> {
        const CONTROLLERS: i8 = 2;
        let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
        let response = self.connection.send(&request)?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response.cluster_id),
            code => {
                *self.is_transient = false;
                Err(failure(format!("the leader refused to send its cluster id: {code}"))
                    .next("this needs Alter on the cluster, and metadata.version 3.7-IV0 or later"))
            }
        }
    }

    fn read(&mut self, high_watermark: i64) -> Result<Replay, Failure> {
        let mut replay = Replay::new();
        while replay.end.offset.0 < high_watermark {
            let from = replay.end;
            let response = self.fetch(from)?;
            let (offset, epoch) = (response.snapshot_id.end_offset, response.snapshot_id.epoch);
            if offset > from.offset.0 {
                let id = OffsetAndEpoch::new(Offset(offset), Epoch(epoch));
                replay.load(id, self.snapshot(id))?;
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
            self.progress("log", replay.end.offset.0, high_watermark);
        }
        replay.finish()
    }

    fn fetch(&mut self, from: OffsetAndEpoch) -> Result<FetchPartitionData, Failure> {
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
    fn snapshot(&mut self, id: OffsetAndEpoch) -> impl Iterator<Item = Result<Batch, Failure>> {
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
            self.progress("snapshot", position, size);
        };
        std::iter::from_fn(move || next().transpose())
    }

    /// Returns a part of a snapshot, and the snapshot's size.
    fn chunk(&mut self, id: OffsetAndEpoch, position: i64) -> Result<(Bytes, i64), Failure> {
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

    fn check(&mut self, code: i16) -> Result<(), Failure> {
        let is_denied = ErrorCode(code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        *self.is_transient = code != 0 && !is_denied;
        let step = match code {
            0 => return Ok(()),
            _ if is_denied => "this needs ClusterAction on the cluster",
            _ => "try again, or raise --timeout",
        };
        Err(failure(format!("the leader refused to send its log: {}", ErrorCode(code))).next(step))
    }

    fn progress(&mut self, what: &str, done: i64, total: i64) {
        if self.reported.elapsed().as_secs() > 0 && std::io::stderr().is_terminal() {
            self.reported = Instant::now();
            note(&format!("reading the {what}: {} %", done.saturating_mul(100) / total.max(1)));
        }
    }
}

fn invalid(what: impl std::fmt::Display) -> Failure {
    failure(format!("invalid response from the leader: {what}"))
}
