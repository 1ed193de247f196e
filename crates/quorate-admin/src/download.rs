//! Reads the committed log from the leader, with Fetch and FetchSnapshot (KIP-595, KIP-630).
//!
//! The requests have no replica id, so the leader does not list this client as an observer.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_core::message::ErrorCode;
use quorate_core::wording::term;
use quorate_core::{Epoch, OWN_COPY_READER, Offset, OffsetAndEpoch};
use quorate_rpc::ApiKey;
use quorate_wire::Uuid;
use quorate_wire::batch::{self, Batch, BatchError, BatchHeader};
use quorate_wire::message::{
    DescribeClusterRequest, DescribeQuorumResponsePartition, DescribeReplicaRequest,
    DescribeReplicaResponse, FetchPartition, FetchPartitionData, FetchRequest, FetchSnapshotId,
    FetchSnapshotRequest, FetchSnapshotRequestPartition, FetchSnapshotRequestTopic, FetchTopic,
    ReplicaState, Request,
};

use crate::{Admin, BlockingConnection, Error, ErrorKind, QuorumDescription, Result, block_on};

const TOPIC: &str = "__cluster_metadata";
const ANONYMOUS: i32 = -1;
const CHUNK_BYTES: i32 = 1 << 20;
/// Twice the size of Kafka's largest batch.
const MAX_BATCH_BYTES: usize = 16 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Finds the leader, and passes its description and a connection to `read`. After an election, a
/// lost connection or the deletion of a snapshot, this starts again, for `timeout` from the first
/// failure. It blocks.
pub fn from_leader<T, E: From<Error>>(
    admin: &Admin,
    timeout: Duration,
    mut read: impl FnMut(&QuorumDescription, &mut Download) -> std::result::Result<T, E>,
) -> std::result::Result<T, E> {
    let mut first_failure = None;
    loop {
        let leader = block_on(admin.leader())?;
        let (error, is_transient) = match Download::open(admin, &leader) {
            Ok(mut download) => match read(&leader, &mut download) {
                Ok(value) => return Ok(value),
                Err(error) => (error, download.is_transient),
            },
            Err(error) => (error.into(), true),
        };
        if !is_transient || first_failure.get_or_insert_with(Instant::now).elapsed() >= timeout {
            return Err(error);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// The node whose log a backup copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The leader of the quorum.
    Leader,
    /// The node at the client's first address. It serves its own copy only if it has met another
    /// history.
    FirstNode,
}

impl Source {
    /// Like [`from_leader`]. A node's own copy is described as if that node had led last.
    pub fn read<T, E: From<Error>>(
        self,
        admin: &Admin,
        timeout: Duration,
        mut read: impl FnMut(&QuorumDescription, &mut Download) -> std::result::Result<T, E>,
    ) -> std::result::Result<T, E> {
        match self {
            Source::Leader => from_leader(admin, timeout, read),
            Source::FirstNode => {
                let (description, mut download) = Download::open_own_copy(admin)?;
                read(&description, &mut download)
            }
        }
    }
}

/// A connection to the leader of one epoch.
#[derive(Debug)]
pub struct Download {
    connection: BlockingConnection,
    epoch: i32,
    /// The replica id in the requests.
    reader: i32,
    /// Whether the latest request failed in a way that another attempt can overcome.
    is_transient: bool,
}

/// The continuation of a log.
#[derive(Debug)]
pub enum Fetched {
    /// The leader no longer has the records. This snapshot covers them.
    Snapshot(OffsetAndEpoch),
    /// At least one batch.
    Batches(Vec<Batch>),
}

/// The progress of a snapshot's download.
#[derive(Debug)]
pub struct SnapshotCursor {
    id: OffsetAndEpoch,
    buffer: BytesMut,
    /// The bytes received so far.
    pub position: i64,
    /// The size of the snapshot, once a chunk has arrived.
    pub size: i64,
}

impl SnapshotCursor {
    /// Starts at the beginning of a snapshot.
    pub fn new(id: OffsetAndEpoch) -> SnapshotCursor {
        SnapshotCursor { id, buffer: BytesMut::new(), position: 0, size: i64::MAX }
    }
}

impl Download {
    fn open(admin: &Admin, leader: &QuorumDescription) -> Result<Download> {
        if leader.partition.high_watermark <= 0 {
            return Err(ErrorKind::NoLeader
                .error("the leader has not committed anything in its epoch yet")
                .next(term(
                    "`quorate quorum describe` shows whether a majority is running",
                    "check that a majority of the voters is running",
                )));
        }
        let connection =
            BlockingConnection::open(admin.connector(), &leader.endpoint, REQUEST_TIMEOUT)?;
        let epoch = leader.partition.leader_epoch;
        Ok(Download { connection, epoch, reader: ANONYMOUS, is_transient: false })
    }

    fn open_own_copy(admin: &Admin) -> Result<(QuorumDescription, Download)> {
        let Some(endpoint) = admin.bootstrap.first() else {
            return Err(ErrorKind::NoLeader.error("the client has no address"));
        };
        let connection = BlockingConnection::open(admin.connector(), endpoint, REQUEST_TIMEOUT)?;
        // Every node that does not serve its own copy rejects epoch 0, even a leader.
        let reader = OWN_COPY_READER.0;
        let mut download = Download { connection, epoch: 0, reader, is_transient: false };
        let copy = download.fetch_partition(OffsetAndEpoch::default())?;
        if ErrorCode(copy.error_code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
            download.check(copy.error_code)?;
        }
        if copy.error_code != 0 || copy.high_watermark <= 0 {
            return Err(ErrorKind::Rejected
                .error(format!("the node at {endpoint} has no history of its own to save"))
                .next("that needs the alarm two-histories there; back up the leader instead"));
        }
        let view = download.view()?;
        let voters = view.voters.iter();
        let partition = DescribeQuorumResponsePartition {
            leader_id: view.node_id,
            leader_epoch: copy.current_leader.leader_epoch,
            high_watermark: copy.high_watermark,
            current_voters: voters
                .map(|voter| ReplicaState { replica_id: voter.voter_id, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        Ok((QuorumDescription::new(endpoint.clone(), partition, Vec::new()), download))
    }

    /// Whether the leader runs an application: it takes forwarded writes, but serves no brokers.
    pub fn is_application(&self) -> bool {
        let serves = |api: ApiKey| self.connection.versions().of(api.code()).is_some();
        serves(ApiKey::Envelope) && !serves(ApiKey::BrokerRegistration)
    }

    /// Requests the cluster id of a controller.
    pub fn cluster_id(&mut self) -> Result<String> {
        const CONTROLLERS: i8 = 2;
        if self.reader == OWN_COPY_READER.0 {
            // Without a leader, a restarted controller has not loaded its metadata.
            return Ok(self.view()?.cluster_id);
        }
        let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
        let response = self.send(&request)?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response.cluster_id),
            code => Err(ErrorKind::Rejected
                .error(format!("the leader refused to send its cluster id: {code}"))
                .next("this needs Alter on the cluster, and metadata.version 3.7-IV0 or later")),
        }
    }

    /// Requests the own view of a Quorate leader.
    pub fn view(&mut self) -> Result<DescribeReplicaResponse> {
        let view = self.send(&DescribeReplicaRequest::default())?;
        self.check(view.error_code).map(|()| view)
    }

    /// Fetches batches that follow `from` and begin below `end`.
    pub fn fetch(&mut self, from: OffsetAndEpoch, end: Offset) -> Result<Fetched> {
        let partition = self.fetch_partition(from)?;
        self.check(partition.error_code)?;
        let (offset, epoch) = (partition.snapshot_id.end_offset, partition.snapshot_id.epoch);
        if offset > from.offset.0 {
            return Ok(Fetched::Snapshot(OffsetAndEpoch::new(Offset(offset), Epoch(epoch))));
        }
        let mut batches = Vec::new();
        for batch in batch::batches(partition.records.unwrap_or_default().into_bytes()) {
            match batch {
                Ok(batch) if batch.base_offset() < end.0 => batches.push(batch),
                // Kafka may end a response in the middle of a batch.
                Ok(_) | Err(BatchError::Incomplete { .. }) => break,
                Err(error) => return Err(invalid(error)),
            }
        }
        if batches.last().is_none_or(|last| last.end_offset() <= from.offset.0) {
            self.is_transient = true;
            return Err(invalid(format!("no records at offset {}", from.offset)));
        }
        Ok(Fetched::Batches(batches))
    }

    fn fetch_partition(&mut self, from: OffsetAndEpoch) -> Result<FetchPartitionData> {
        let partitions = vec![FetchPartition {
            current_leader_epoch: self.epoch,
            fetch_offset: from.offset.0,
            last_fetched_epoch: from.epoch.0,
            partition_max_bytes: CHUNK_BYTES,
            ..Default::default()
        }];
        let (topic, topic_id) = (TOPIC.to_owned(), Uuid::METADATA_TOPIC);
        let topics = vec![FetchTopic { topic, topic_id, partitions, ..Default::default() }];
        let mut request = FetchRequest { topics, max_bytes: CHUNK_BYTES, ..Default::default() };
        request.replica_state.replica_id = self.reader;
        let response = self.send(&request)?;
        self.check(response.error_code)?;
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        partition.ok_or_else(|| invalid("no partition"))
    }

    /// Like [`fetch`](Download::fetch), for a client that starts again if the records are gone.
    pub fn fetch_log(&mut self, from: OffsetAndEpoch, end: Offset) -> Result<Vec<Batch>> {
        let Fetched::Batches(batches) = self.fetch(from, end)? else {
            self.is_transient = true;
            return Err(ErrorKind::Rejected
                .error(format!("the leader has deleted offset {} meanwhile", from.offset))
                .next("try again over a faster link, or when there are fewer writes"));
        };
        Ok(batches)
    }

    /// Downloads the next batch of a snapshot.
    pub fn snapshot_batch(&mut self, at: &mut SnapshotCursor) -> Result<Option<Batch>> {
        loop {
            match BatchHeader::parse(&at.buffer).map(|header| header.total_len()) {
                Ok(len) if len > MAX_BATCH_BYTES => return Err(invalid("an oversized batch")),
                Ok(len) if len <= at.buffer.len() => {
                    let parsed = Batch::parse(&at.buffer.split_to(len).freeze());
                    return Ok(Some(parsed.map_err(invalid)?.0));
                }
                Ok(_) | Err(BatchError::Incomplete { .. }) if at.position < at.size => {}
                _ if at.buffer.is_empty() => return Ok(None),
                _ => return Err(invalid("a damaged snapshot")),
            }
            self.chunk(at)?;
        }
    }

    fn chunk(&mut self, at: &mut SnapshotCursor) -> Result<()> {
        let (end_offset, epoch, position) = (at.id.offset.0, at.id.epoch.0, at.position);
        let partitions = vec![FetchSnapshotRequestPartition {
            current_leader_epoch: self.epoch,
            snapshot_id: FetchSnapshotId { end_offset, epoch, ..Default::default() },
            position,
            ..Default::default()
        }];
        let name = TOPIC.to_owned();
        let topics = vec![FetchSnapshotRequestTopic { name, partitions, ..Default::default() }];
        let request = FetchSnapshotRequest {
            replica_id: self.reader,
            topics,
            max_bytes: CHUNK_BYTES,
            ..Default::default()
        };
        let response = self.send(&request)?;
        self.check(response.error_code)?;
        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or_else(|| invalid("no partition"))?;
        self.check(partition.error_code)?;
        if partition.position != position || partition.unaligned_records.is_empty() {
            return Err(invalid(format!("no snapshot data at position {position}")));
        }
        let chunk = partition.unaligned_records.into_bytes();
        at.buffer.extend_from_slice(&chunk);
        at.position += i64::try_from(chunk.len()).map_err(invalid)?;
        at.size = partition.size;
        Ok(())
    }

    fn send<Q: Request>(&mut self, request: &Q) -> Result<Q::Response> {
        let response = self.connection.send(request);
        self.is_transient = response.is_err();
        response
    }

    fn check(&mut self, code: i16) -> Result<()> {
        let is_denied = ErrorCode(code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        self.is_transient = code != 0 && !is_denied;
        let (kind, step) = match code {
            0 => return Ok(()),
            _ if is_denied => (ErrorKind::Denied, "this needs ClusterAction on the cluster"),
            _ => (ErrorKind::Rejected, "try again, or raise the timeout"),
        };
        let message = format!("the leader refused to send its log: {}", ErrorCode(code));
        Err(kind.error(message).next(step))
    }
}

fn invalid(what: impl std::fmt::Display) -> Error {
    ErrorKind::Protocol.error(format!("invalid response from the leader: {what}"))
}
