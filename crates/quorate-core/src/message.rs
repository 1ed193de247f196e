//! The Raft RPCs as flat domain types (KIP-595, KIP-853, KIP-996).
//!
//! The RPC layer handles Kafka's message versions and its nesting of topics and partitions. It also
//! does the stateless checks: the cluster id, the partition, and the CRC and bounds of record
//! batches. Numeric fields are not validated there, and can hold any value.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::hash::Hash;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;

pub use crate::error_code::{ErrorCode, code};
use crate::ids::{
    Endpoint, Endpoints, Epoch, ListenerName, NodeId, Offset, OffsetAndEpoch, ReplicaKey,
};
use crate::io::Snapshot;
use crate::voters::VoterSet;

/// A request to a replica from a peer or a tool.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Vote, key 52.
    Vote(VoteRequest),
    /// BeginQuorumEpoch, key 53.
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    /// EndQuorumEpoch, key 54.
    EndQuorumEpoch(EndQuorumEpochRequest),
    /// Fetch, key 1.
    Fetch(FetchRequest),
    /// FetchSnapshot, key 59.
    FetchSnapshot(FetchSnapshotRequest),
    /// AddRaftVoter, key 80.
    AddVoter(AddVoterRequest),
    /// RemoveRaftVoter, key 81; the voter's full key.
    RemoveVoter(ReplicaKey),
    /// UpdateRaftVoter, key 82.
    UpdateVoter(UpdateVoterRequest),
    /// ApiVersions, key 18, to check the kraft.version levels that a new voter supports. The RPC
    /// layer responds.
    ApiVersions,
    /// UpdateFeatures, key 57, for kraft.version only.
    UpdateKRaftVersion(UpdateKRaftVersionRequest),
    /// AlterQuorum from KIP-595: sets the target voter ids, or cancels the reassignment. A private
    /// Quorate API.
    AlterQuorum(Option<BTreeSet<NodeId>>),
    /// DescribeQuorum, key 55.
    DescribeQuorum,
    /// Requests the replica's local view. A private Quorate API.
    DescribeReplica,
}

/// The response to a [`Request`]. `R` represents the records: [`LogRange`] in outgoing responses
/// and [`Received`] in incoming ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response<R: Payload> {
    /// A Vote response.
    Vote(VoteResponse),
    /// A BeginQuorumEpoch response.
    BeginQuorumEpoch(QuorumEpochResponse),
    /// An EndQuorumEpoch response.
    EndQuorumEpoch(QuorumEpochResponse),
    /// A Fetch response.
    Fetch(FetchResponse<R>),
    /// A FetchSnapshot response.
    FetchSnapshot(FetchSnapshotResponse<R::Slice>),
    /// An AddRaftVoter response.
    AddVoter(Changed),
    /// A RemoveRaftVoter response.
    RemoveVoter(Changed),
    /// An UpdateRaftVoter response.
    UpdateVoter(UpdateVoterResponse),
    /// An ApiVersions response: the inclusive range of supported kraft.version levels, if reported.
    ApiVersions(Option<(KRaftVersion, KRaftVersion)>),
    /// An UpdateFeatures response.
    UpdateKRaftVersion(Changed),
    /// An AlterQuorum response: whether the record with the target voter ids is committed. The
    /// leader's DescribeReplica response reports the progress.
    AlterQuorum(Changed),
    /// A DescribeQuorum response: the replicas' progress, or an error.
    DescribeQuorum(Result<QuorumDescription, ErrorCode>),
    /// A DescribeReplica response.
    DescribeReplica(alloc::boxed::Box<ReplicaDescription>),
    /// A response with only a top-level error, which rejects the whole request. A Java peer backs
    /// off after it. An incoming one is reported as [`Unreachable::TopLevel`].
    TopLevel(ErrorCode),
}

/// The data in a response. Outgoing responses hold a range for the driver to read, and incoming
/// responses hold the received bytes.
pub trait Payload: Clone + Debug + Eq + Hash {
    /// The corresponding representation of a snapshot chunk.
    type Slice: Clone + Debug + Eq + Hash;
}

impl Payload for LogRange {
    type Slice = SnapshotRange;
}

impl Payload for Received {
    type Slice = SnapshotSlice;
}

/// The reason why a request has no usable response, as seen by the network layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unreachable {
    /// The connection was refused: nothing is listening at the endpoint.
    Refused,
    /// The connection was reset or closed before the response arrived.
    Reset,
    /// The connection attempt or the request timed out, or the host name did not resolve.
    TimedOut,
    /// The peer lists no version of this API that can carry the request.
    UnsupportedVersion,
    /// The response has this top-level error.
    TopLevel(ErrorCode),
    /// The response cannot be decoded, or is for another partition.
    Malformed,
}

/// The responding node's epoch, with the leader and its endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CurrentLeader {
    /// The responding node's epoch.
    pub epoch: Epoch,
    /// The leader of that epoch, once known.
    pub leader: Option<NodeId>,
    /// The leader's endpoint for the listener that received the request.
    pub endpoint: Option<Endpoint>,
}

/// A request for a vote or pre-vote (KIP-996).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VoteRequest {
    /// The intended recipient. Absent in version 0 of the Vote RPC.
    pub voter: Option<ReplicaKey>,
    /// The candidate. Its id is not validated.
    pub replica: ReplicaKey,
    /// The candidate's epoch.
    pub epoch: Epoch,
    /// Its log end and the epoch of its last record.
    pub log_end: OffsetAndEpoch,
    /// Whether this is a pre-vote.
    pub pre_vote: bool,
}

/// A Vote response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VoteResponse {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The responding node's epoch and leader.
    pub current: CurrentLeader,
    /// Whether the vote is granted.
    pub granted: bool,
}

/// A leader's announcement to a voter that is not fetching.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BeginQuorumEpochRequest {
    /// The intended recipient. Absent in version 0 of the BeginQuorumEpoch RPC.
    pub voter: Option<ReplicaKey>,
    /// The leader's id, not validated.
    pub leader: NodeId,
    /// Its epoch.
    pub epoch: Epoch,
    /// The leader's endpoints. Empty in version 0 of the BeginQuorumEpoch RPC.
    pub endpoints: Endpoints,
}

/// A leader's notice of resignation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EndQuorumEpochRequest {
    /// The resigning leader's id, not validated.
    pub leader: NodeId,
    /// The epoch that ends.
    pub epoch: Epoch,
    /// The preferred successors, best first.
    pub preferred_candidates: Vec<ReplicaKey>,
    /// The resigning leader's endpoints. Empty in version 0 of this RPC, and from a Java leader.
    pub endpoints: Endpoints,
}

/// A BeginQuorumEpoch or EndQuorumEpoch response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QuorumEpochResponse {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The responding node's epoch and leader.
    pub current: CurrentLeader,
}

/// A request for records from an offset. It acknowledges all records below that offset.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchRequest {
    /// The fetching replica; id -1 for an anonymous observer.
    pub replica: ReplicaKey,
    /// The fetcher's epoch.
    pub epoch: Epoch,
    /// The fetch offset, which is the fetcher's log end.
    pub offset: Offset,
    /// The epoch of the record before it.
    pub last_fetched_epoch: Epoch,
    /// The longest time that the leader may wait for new data. A negative value is invalid.
    pub max_wait_ms: i32,
    /// The size limit of the records in bytes. The first batch is returned even if it is larger.
    pub max_bytes: i32,
    /// The fetcher's high watermark (KIP-1166).
    pub high_watermark: FetcherHighWatermark,
    /// The endpoints of an observer that may become a voter, so that it can be added by id alone.
    /// Kafka does not send them.
    pub endpoints: Endpoints,
    /// The fetcher compares its log, and needs only the header of the first batch. The leader's RPC
    /// layer then omits the rest. Kafka ignores this, and sends whole batches.
    pub header_only: bool,
}

/// The high watermark that a fetcher reports (KIP-1166).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FetcherHighWatermark {
    /// Not reported (Fetch below version 18). A new high watermark does not end the Fetch's wait.
    Unsaid,
    /// The fetcher does not know the high watermark.
    Unknown,
    /// The fetcher's high watermark.
    Known(Offset),
}

/// A Fetch response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchResponse<R> {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The responding node's epoch and leader.
    pub current: CurrentLeader,
    /// The leader's high watermark; absent while it is unknown, and in errors.
    pub high_watermark: Option<Offset>,
    /// The responding node's log start offset.
    pub log_start: Option<Offset>,
    /// The result of a fetch.
    pub outcome: FetchOutcome<R>,
}

/// The result of a fetch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FetchOutcome<R> {
    /// Zero or more records, starting at the fetch offset.
    Records(R),
    /// The logs diverge. Holds the largest epoch not above the last fetched epoch, and its end.
    Diverging(OffsetAndEpoch),
    /// The fetch offset is no longer in the log. The fetcher needs this snapshot.
    Snapshot(OffsetAndEpoch),
}

/// A range of whole batches, starting at `from`, that the driver reads into a Fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LogRange {
    /// The first offset.
    pub from: Offset,
    /// The end offset. Equals `from` if the range is empty.
    pub to: Offset,
    /// The size limit of the records in bytes. The first batch is returned even if it is larger.
    pub max_bytes: u32,
    /// The number of times that the log had been truncated or replaced. If it has changed when the
    /// batches are read, the response becomes NOT_LEADER_OR_FOLLOWER.
    pub generation: u64,
}

/// The records of a Fetch response: complete batches whose CRCs the RPC layer has checked.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Received {
    /// The batches before the first incomplete or invalid one.
    pub batches: Vec<ReceivedBatch>,
    /// The reason why the rest was rejected, unless it was merely incomplete.
    pub rejected: Option<String>,
    /// The header that a leader sends in place of batches, for [`FetchRequest::header_only`].
    pub header: Option<ReceivedHeader>,
}

impl Received {
    /// The offsets of the first batch, whether all of it has arrived or only its header.
    pub(crate) fn first_offsets(&self) -> Option<Range<Offset>> {
        match &self.header {
            Some(header) => Some(header.base..header.end),
            None => self.batches.first().map(|batch| batch.base..batch.end),
        }
    }

    /// Whether the first batch is a copy of this encoded batch.
    pub fn begins_with(&self, batch: &Bytes) -> bool {
        match &self.header {
            Some(header) => batch.starts_with(&header.bytes),
            None => self.batches.first().is_some_and(|first| first.bytes == *batch),
        }
    }
}

/// The header of a record batch. Its epoch, timestamps and checksum identify the batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReceivedHeader {
    /// The offset of the batch's first record.
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// The whole header, as the encoded batch begins with it.
    pub bytes: Bytes,
}

/// A received record batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReceivedBatch {
    /// The offset of its first record.
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// Its `partitionLeaderEpoch`.
    pub epoch: Epoch,
    /// The encoded batch, including its header.
    pub bytes: Bytes,
    /// The control records in it that the core reads, with their offsets.
    pub control: Vec<(Offset, ControlRecord)>,
}

/// A control record of the Raft layer (KIP-595, KIP-630, KIP-853).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ControlRecord {
    /// The first record of every epoch.
    LeaderChange {
        /// The new leader.
        leader: NodeId,
        /// All voters.
        voters: Vec<NodeId>,
        /// The voters that granted their votes.
        granting: Vec<NodeId>,
    },
    /// The finalized level of the feature `kraft.version` (KIP-853).
    KRaftVersion(KRaftVersion),
    /// The voter set.
    Voters(VoterSet),
    /// Opens a snapshot.
    SnapshotHeader {
        /// The append time of the last log record that the snapshot covers, in milliseconds since
        /// 1970.
        last_contained_log_timestamp: i64,
    },
    /// Closes a snapshot.
    SnapshotFooter,
}

/// The level of the feature `kraft.version` (KIP-853): 0 for static voters, 1 for voters in the
/// log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct KRaftVersion(pub i16);

impl KRaftVersion {
    /// The range that this implementation supports.
    pub const SUPPORTED: (KRaftVersion, KRaftVersion) = (KRaftVersion(0), KRaftVersion(1));

    /// Whether the voters and their directory ids are stored in the log.
    pub fn is_reconfigurable(self) -> bool {
        self.0 >= 1
    }
}

/// A request for a snapshot chunk (KIP-630).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchSnapshotRequest {
    /// The fetching replica.
    pub replica: ReplicaKey,
    /// The fetcher's epoch.
    pub epoch: Epoch,
    /// The snapshot id.
    pub snapshot: OffsetAndEpoch,
    /// The byte position of the chunk.
    pub position: i64,
    /// The size limit of the chunk. A request for zero bytes only shows that the fetcher is alive.
    pub max_bytes: i32,
}

/// A FetchSnapshot response. `S` represents the chunk: [`SnapshotRange`] in outgoing responses and
/// [`SnapshotSlice`] in incoming ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchSnapshotResponse<S> {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The responding node's epoch and leader.
    pub current: CurrentLeader,
    /// The requested snapshot.
    pub snapshot: OffsetAndEpoch,
    /// The chunk. Absent if there is an error.
    pub slice: Option<S>,
}

/// A byte range within a snapshot file that the driver reads into a FetchSnapshot response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotRange {
    /// The snapshot id.
    pub id: OffsetAndEpoch,
    /// The byte position of the chunk.
    pub position: u64,
    /// The length in bytes, from 0 to 8 MiB.
    pub len: u32,
    /// The total size of the snapshot in bytes.
    pub size: u64,
}

/// A received snapshot chunk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotSlice {
    /// The byte position that the peer claims.
    pub position: u64,
    /// The total snapshot size that the peer claims.
    pub size: u64,
    /// The bytes, which need not align with batches.
    pub bytes: Bytes,
}

/// Asks the leader to make an observer a voter (KIP-853).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AddVoterRequest {
    /// The replica to add. The request is rejected if the directory id is missing.
    pub voter: ReplicaKey,
    /// The voter's endpoints.
    pub endpoints: Endpoints,
    /// Whether to respond when the change is committed, rather than when it is appended (KIP-1186).
    pub ack_when_committed: bool,
}

/// A voter's request to update its endpoints and supported kraft.version levels (KIP-853).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UpdateVoterRequest {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The sender.
    pub voter: ReplicaKey,
    /// The voter's endpoints.
    pub endpoints: Endpoints,
    /// The inclusive range of kraft.version levels that the voter supports.
    pub kraft_versions: (KRaftVersion, KRaftVersion),
}

/// An UpdateRaftVoter response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UpdateVoterResponse {
    /// The error.
    pub error: ErrorCode,
    /// The responding node's epoch and leader.
    pub current: CurrentLeader,
}

/// Asks the leader to raise kraft.version (KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UpdateKRaftVersionRequest {
    /// The requested level.
    pub version: KRaftVersion,
    /// Whether to validate the upgrade without applying it.
    pub validate_only: bool,
}

/// The result of a voter change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Changed {
    /// The error code, or NONE on success.
    pub error: ErrorCode,
    /// A human-readable explanation of the error, including whether the change may still commit.
    pub message: Option<String>,
}

impl Changed {
    /// A successful change.
    pub const DONE: Changed = Changed { error: ErrorCode::NONE, message: None };

    /// Creates the result of a change that failed or whose outcome is unknown.
    pub fn refused(error: ErrorCode, message: impl Into<String>) -> Changed {
        Changed { error, message: Some(message.into()) }
    }
}

/// A leader's view of its quorum (KIP-595, KIP-836).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QuorumDescription {
    /// The responding leader.
    pub leader: NodeId,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its high watermark, once known.
    pub high_watermark: Option<Offset>,
    /// The voters by id.
    pub voters: Vec<ReplicaProgress>,
    /// The observers that fetched recently.
    pub observers: Vec<ReplicaProgress>,
    /// The voters' endpoints.
    pub nodes: BTreeMap<NodeId, Endpoints>,
}

/// A replica's progress as seen by the leader. Durations are measured back from now.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaProgress {
    /// The replica's key.
    pub key: ReplicaKey,
    /// The last fetch offset or, for the leader, its own log end.
    pub log_end: Option<Offset>,
    /// The time since the last fetch.
    pub last_fetch: Option<Duration>,
    /// The time since the replica was last caught up with the leader.
    pub last_caught_up: Option<Duration>,
}

/// A replica's local view, in any role. The RPC layer adds information about the node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaDescription {
    /// The replica's key.
    pub key: ReplicaKey,
    /// `leader`, `follower`, `candidate`, `prospective`, `unattached` or `resigned`.
    pub role: &'static str,
    /// Its epoch.
    pub epoch: Epoch,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
    /// The vote that it gave in this epoch.
    pub voted: Option<ReplicaKey>,
    /// Whether it is in the voter set that it uses.
    pub is_voter: bool,
    /// The first offset of its log.
    pub log_start: Offset,
    /// The oldest snapshot in its directory.
    pub earliest_snapshot: Option<Snapshot>,
    /// The newest snapshot in its directory.
    pub latest_snapshot: Option<Snapshot>,
    /// The snapshot download in progress.
    pub download: Option<SnapshotDownload>,
    /// The end of its log and its last record's epoch.
    pub log_end: OffsetAndEpoch,
    /// The offset below which the log is durable.
    pub durable_end: Offset,
    /// The offset below which records are known to be committed.
    pub high_watermark: Option<Offset>,
    /// The level of kraft.version that it uses.
    pub kraft_version: KRaftVersion,
    /// The voter set that it uses.
    pub voters: VoterSet,
    /// The offset of the record that the set comes from; absent for static voters.
    pub voters_offset: Option<Offset>,
    /// The previous voter set, while the latest change is not known to be committed.
    pub committed_voters: Option<VoterSet>,
    /// The offset of the Voters record that removed this replica. If set, the replica does not
    /// rejoin automatically.
    pub removed_at: Option<Offset>,
    /// The state of voter changes. Only a leader has it.
    pub changes: Option<VoterChanges>,
    /// The time spent without a leader.
    pub leaderless: Option<Duration>,
    /// The age of the oldest unfinished write.
    pub oldest_unfinished_write: Option<Duration>,
    /// The last election round in which this replica campaigned.
    pub last_round: Option<ElectionRound>,
    /// The [fault](crate::io::IntegrityFault) that stops this replica from participating, if any.
    pub integrity_fault: Option<String>,
    /// The peers whose last request failed, with the cause and the time since the failures began.
    pub unreachable: Vec<(NodeId, Unreachable, Duration)>,
}

/// A leader's view of voter changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct VoterChanges {
    /// A human-readable description of the change in progress.
    pub under_way: Option<String>,
    /// The target voters of an AlterQuorum request.
    pub target: Option<BTreeSet<NodeId>>,
    /// A human-readable reason why the reassignment's next voter change is blocked.
    pub waits_for: Option<String>,
    /// The endpoints of observers that may become voters.
    pub observers: BTreeMap<ReplicaKey, Endpoints>,
}

/// The progress of a snapshot download.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotDownload {
    /// The snapshot id.
    pub id: OffsetAndEpoch,
    /// The number of bytes received.
    pub position: u64,
    /// The total size in bytes, known after the first chunk.
    pub size: Option<u64>,
    /// The time since the download began.
    pub age: Duration,
    /// The current rate and remaining time. The driver sets this; the core leaves it `None`.
    pub pace: Option<DownloadPace>,
}

/// The rate of a snapshot download.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DownloadPace {
    /// The recent rate in bytes per second.
    pub bytes_per_second: u64,
    /// The estimated remaining time. `None` if the size is unknown or the download has stalled.
    pub left: Option<Duration>,
}

/// A candidate's view of an election round. The replica uses it to detect a split vote and to
/// search for moved voters, and tools use it to diagnose a missing leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ElectionRound {
    /// The epoch for which votes were requested.
    pub epoch: Epoch,
    /// Whether it was a round of pre-votes.
    pub pre_vote: bool,
    /// The candidate's log end.
    pub log_end: OffsetAndEpoch,
    /// Whether the round was won, or `None` while it is in progress.
    pub won: Option<bool>,
    /// The responses of the other voters.
    pub answers: BTreeMap<NodeId, VoterAnswer>,
}

/// A voter's response to a candidate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum VoterAnswer {
    /// The voter has not responded.
    None,
    /// The voter granted its vote.
    Granted,
    /// The voter rejected the request.
    Refused {
        /// The error, often NONE.
        error: ErrorCode,
        /// Its epoch.
        epoch: Epoch,
        /// The leader that it knows.
        leader: Option<NodeId>,
    },
    /// The voter could not be reached.
    Unreachable(Unreachable),
}

/// The listener that received a request. Responses give the leader's endpoint for this listener.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Via(pub ListenerName);
