//! The Raft RPCs as flat domain types (KIP-595, KIP-853, KIP-996).
//!
//! Kafka's messages nest one topic with one partition and exist in many versions; that is the edge's
//! business. The edge also checks what needs no state: the cluster id, that the partition is ours,
//! and that record batches are whole (CRC, bounds). What it passes on may still hold any number.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::hash::Hash;
use core::time::Duration;

use bytes::Bytes;

use crate::ids::{
    Endpoint, Endpoints, Epoch, ListenerName, NodeId, Offset, OffsetAndEpoch, ReplicaKey,
};
use crate::io::Snapshot;
use crate::voters::VoterSet;

/// Kafka's error codes, as far as the Raft RPCs use them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub i16);

macro_rules! error_codes {
    ($($name:ident = $code:literal,)*) => {
        #[allow(missing_docs)] // The names are the documentation: Kafka's own.
        impl ErrorCode {
            $(pub const $name: ErrorCode = ErrorCode($code);)*

            /// Returns Kafka's name for the code, if the Raft RPCs use it.
            pub fn name(self) -> Option<&'static str> {
                match self.0 {
                    $($code => Some(stringify!($name)),)*
                    _ => None,
                }
            }
        }
    };
}

error_codes! {
    UNKNOWN_SERVER_ERROR = -1,
    NONE = 0,
    UNKNOWN_TOPIC_OR_PARTITION = 3,
    NOT_LEADER_OR_FOLLOWER = 6,
    REQUEST_TIMED_OUT = 7,
    BROKER_NOT_AVAILABLE = 8,
    NETWORK_EXCEPTION = 13,
    CLUSTER_AUTHORIZATION_FAILED = 31,
    UNSUPPORTED_VERSION = 35,
    INVALID_REQUEST = 42,
    FENCED_LEADER_EPOCH = 74,
    UNKNOWN_LEADER_EPOCH = 75,
    INVALID_UPDATE_VERSION = 95,
    SNAPSHOT_NOT_FOUND = 98,
    POSITION_OUT_OF_RANGE = 99,
    INCONSISTENT_CLUSTER_ID = 104,
    INVALID_VOTER_KEY = 125,
    DUPLICATE_VOTER = 126,
    VOTER_NOT_FOUND = 127,
}

impl core::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "error code {}", self.0),
        }
    }
}

/// A request from one replica, or from a tool, to another.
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
    /// ApiVersions, key 18: what a new voter supports. The edge answers it.
    ApiVersions,
    /// UpdateFeatures, key 57, for kraft.version alone.
    UpdateKRaftVersion(UpdateKRaftVersionRequest),
    /// AlterQuorum of KIP-595: the voters' ids as they are to be in the end, or nothing more to be changed. Quorate's private
    /// API.
    AlterQuorum(Option<BTreeSet<NodeId>>),
    /// DescribeQuorum, key 55.
    DescribeQuorum,
    /// What this replica itself believes; Quorate's private API.
    DescribeReplica,
}

/// An answer to a [`Request`]. `R` is how records travel: out as a [`LogRange`], in as [`Received`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response<R: Payload> {
    /// To Vote.
    Vote(VoteResponse),
    /// To BeginQuorumEpoch.
    BeginQuorumEpoch(QuorumEpochResponse),
    /// To EndQuorumEpoch.
    EndQuorumEpoch(QuorumEpochResponse),
    /// To Fetch.
    Fetch(FetchResponse<R>),
    /// To FetchSnapshot.
    FetchSnapshot(FetchSnapshotResponse<R::Slice>),
    /// To AddRaftVoter.
    AddVoter(Changed),
    /// To RemoveRaftVoter.
    RemoveVoter(Changed),
    /// To UpdateRaftVoter.
    UpdateVoter(UpdateVoterResponse),
    /// To ApiVersions: the levels of kraft.version that the node supports, both inclusive, if it names any.
    ApiVersions(Option<(KRaftVersion, KRaftVersion)>),
    /// To UpdateFeatures.
    UpdateKRaftVersion(Changed),
    /// To AlterQuorum: whether the leader has taken it up. How it goes on is in its description.
    AlterQuorum(Changed),
    /// To DescribeQuorum: who is behind, or why this node cannot tell.
    DescribeQuorum(Result<QuorumDescription, ErrorCode>),
    /// To DescribeReplica.
    DescribeReplica(alloc::boxed::Box<ReplicaDescription>),
    /// To any request that is refused as a whole: an error at the top level, and nothing else. A Java peer
    /// backs off after it. Incoming ones are [`Unreachable::TopLevel`].
    TopLevel(ErrorCode),
}

/// What answers carry: out as a description that the driver fills with bytes, in as the bytes that came.
pub trait Payload: Clone + Debug + Eq + Hash {
    /// How a piece of a snapshot travels the same way.
    type Slice: Clone + Debug + Eq + Hash;
}

impl Payload for LogRange {
    type Slice = SnapshotRange;
}

impl Payload for Received {
    type Slice = SnapshotSlice;
}

/// Why a request has no usable answer, as far as the network can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unreachable {
    /// The peer's host did not accept the connection: nothing listens there.
    Refused,
    /// The connection was reset or ended while the answer was awaited.
    Reset,
    /// No answer, or no connection, within the time that the network allows; or no such host.
    TimedOut,
    /// The peer lists no version of this API that can carry the request.
    UnsupportedVersion,
    /// The peer's answer has this error at its top level.
    TopLevel(ErrorCode),
    /// The peer's answer does not decode, or speaks of another partition.
    Malformed,
}

/// The epoch of the node that answers, its leader, and where that leader listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CurrentLeader {
    /// The answering node's epoch.
    pub epoch: Epoch,
    /// The leader of that epoch, once known.
    pub leader: Option<NodeId>,
    /// The leader's endpoint under the listener that the request came in on.
    pub endpoint: Option<Endpoint>,
}

/// Asks for a vote, or before that whether one would be granted (KIP-996).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VoteRequest {
    /// The replica that is asked; absent below version 1.
    pub voter: Option<ReplicaKey>,
    /// The asking replica; its id may be any number.
    pub replica: ReplicaKey,
    /// The asking replica's epoch.
    pub epoch: Epoch,
    /// Its log end and the epoch of its last record.
    pub log_end: OffsetAndEpoch,
    /// Whether this only asks how a vote would go.
    pub pre_vote: bool,
}

/// How a vote was decided.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VoteResponse {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The answering node's epoch and leader.
    pub current: CurrentLeader,
    /// Whether the vote is granted.
    pub granted: bool,
}

/// A leader announces itself to a voter that does not fetch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BeginQuorumEpochRequest {
    /// The voter that is meant; absent below version 1.
    pub voter: Option<ReplicaKey>,
    /// The leader; may be any number.
    pub leader: NodeId,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its endpoints; empty below version 1.
    pub endpoints: Endpoints,
}

/// A leader gives up its epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EndQuorumEpochRequest {
    /// The leader that resigns; may be any number.
    pub leader: NodeId,
    /// The epoch that ends.
    pub epoch: Epoch,
    /// Who should succeed, best first.
    pub preferred_candidates: Vec<ReplicaKey>,
    /// The resigning leader's endpoints; empty below version 1 and from Java.
    pub endpoints: Endpoints,
}

/// To BeginQuorumEpoch and EndQuorumEpoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QuorumEpochResponse {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The answering node's epoch and leader.
    pub current: CurrentLeader,
}

/// Asks a leader for records from an offset, and so acknowledges all below it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchRequest {
    /// The fetching replica; id -1 for an anonymous observer.
    pub replica: ReplicaKey,
    /// The fetcher's epoch.
    pub epoch: Epoch,
    /// The first offset wanted, the fetcher's log end.
    pub offset: Offset,
    /// The epoch of the record before it.
    pub last_fetched_epoch: Epoch,
    /// How long the answer may wait for news. Negative is malformed.
    pub max_wait_ms: i32,
    /// How many bytes of records the fetcher wants at most; one batch comes in any case.
    pub max_bytes: i32,
    /// The fetcher's high watermark (KIP-1166).
    pub high_watermark: FetcherHighWatermark,
    /// Where an observer listens that may become a voter: so its id alone says whom to add. Kafka's say nothing.
    pub endpoints: Endpoints,
}

/// What a fetcher says of its high watermark (KIP-1166).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FetcherHighWatermark {
    /// Below Fetch 18: nothing is said, and a parked Fetch is not answered for its sake.
    Unsaid,
    /// The fetcher does not know one.
    Unknown,
    /// The fetcher knows this one.
    Known(Offset),
}

/// To Fetch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchResponse<R> {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The answering node's epoch and leader.
    pub current: CurrentLeader,
    /// The leader's high watermark; absent while it is unknown, and in errors.
    pub high_watermark: Option<Offset>,
    /// Where the answering node's log starts.
    pub log_start: Option<Offset>,
    /// What the leader has for the fetcher.
    pub outcome: FetchOutcome<R>,
}

/// What a leader has for a fetcher.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FetchOutcome<R> {
    /// Records from the asked offset on, perhaps none.
    Records(R),
    /// The logs part: the largest epoch not above the asked one, and where it ends.
    Diverging(OffsetAndEpoch),
    /// The asked offset is gone; this snapshot holds what was there.
    Snapshot(OffsetAndEpoch),
}

/// A piece of the log that the driver puts into a Fetch answer: whole batches, the first of them
/// starting at `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LogRange {
    /// The first offset.
    pub from: Offset,
    /// The end; equal to `from` if there is nothing.
    pub to: Offset,
    /// As many bytes at most, but one batch in any case.
    pub max_bytes: u32,
    /// How often the log had been truncated or replaced. If the log has moved on when the bytes are read, the
    /// answer becomes NOT_LEADER_OR_FOLLOWER.
    pub generation: u64,
}

/// Records of a Fetch answer, checked at the edge: whole batches with right CRCs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Received {
    /// The batches up to the first that is not whole or not right.
    pub batches: Vec<ReceivedBatch>,
    /// What was wrong with the rest, if it was more than cut short.
    pub rejected: Option<String>,
}

/// One record batch as it came.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReceivedBatch {
    /// The offset of its first record.
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// Its `partitionLeaderEpoch`.
    pub epoch: Epoch,
    /// The encoded batch, header and all.
    pub bytes: Bytes,
    /// The control records in it that the core reads, with their offsets.
    pub control: Vec<(Offset, ControlRecord)>,
}

/// A record that steers the quorum itself (KIP-595, KIP-630, KIP-853).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ControlRecord {
    /// The first record of every epoch.
    LeaderChange {
        /// Who leads.
        leader: NodeId,
        /// All voters.
        voters: Vec<NodeId>,
        /// Who granted its vote.
        granting: Vec<NodeId>,
    },
    /// The feature level of the quorum itself.
    KRaftVersion(KRaftVersion),
    /// The voter set.
    Voters(VoterSet),
    /// Opens a snapshot.
    SnapshotHeader {
        /// When the last record that it contains was appended, in milliseconds since 1970.
        last_contained_log_timestamp: i64,
    },
    /// Closes a snapshot.
    SnapshotFooter,
}

/// The level of the feature `kraft.version` (KIP-853): 0 for static voters, 1 for voters in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct KRaftVersion(pub i16);

impl KRaftVersion {
    /// The range that this implementation supports.
    pub const SUPPORTED: (KRaftVersion, KRaftVersion) = (KRaftVersion(0), KRaftVersion(1));

    /// Whether voters stand in the log, with their directory ids.
    pub fn is_reconfigurable(self) -> bool {
        self.0 >= 1
    }
}

/// Asks for a slice of a snapshot (KIP-630).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchSnapshotRequest {
    /// The fetching replica.
    pub replica: ReplicaKey,
    /// The fetcher's epoch.
    pub epoch: Epoch,
    /// Which snapshot.
    pub snapshot: OffsetAndEpoch,
    /// From which byte on.
    pub position: i64,
    /// How many bytes at most; none is a sign of life alone.
    pub max_bytes: i32,
}

/// To FetchSnapshot. `S` is how the slice travels: out as a [`SnapshotRange`], in as a [`SnapshotSlice`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchSnapshotResponse<S> {
    /// Partition-level error.
    pub error: ErrorCode,
    /// The answering node's epoch and leader.
    pub current: CurrentLeader,
    /// The snapshot that was asked for.
    pub snapshot: OffsetAndEpoch,
    /// The slice; absent in errors.
    pub slice: Option<S>,
}

/// A piece of a snapshot that the driver puts into a FetchSnapshot answer. It lies within the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotRange {
    /// Which snapshot.
    pub id: OffsetAndEpoch,
    /// Its first byte.
    pub position: u64,
    /// How many bytes: 8 MiB at the most, perhaps none.
    pub len: u32,
    /// How many bytes the whole snapshot has.
    pub size: u64,
}

/// A piece of a snapshot as it came.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotSlice {
    /// Where it begins, as the peer says.
    pub position: u64,
    /// How many bytes the whole snapshot has, as the peer says.
    pub size: u64,
    /// The bytes, cut anywhere.
    pub bytes: Bytes,
}

/// Asks the leader to make an observer a voter (KIP-853).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AddVoterRequest {
    /// Which one; its directory may be absent in what a tool sends, and is then refused.
    pub voter: ReplicaKey,
    /// Where it listens.
    pub endpoints: Endpoints,
    /// Whether the answer waits until the change is committed, or only until it is in the leader's log (KIP-1186).
    pub ack_when_committed: bool,
}

/// A voter tells its leader what has changed about it (KIP-853).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UpdateVoterRequest {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The sender.
    pub voter: ReplicaKey,
    /// Where it listens now.
    pub endpoints: Endpoints,
    /// The levels of kraft.version that it supports, both inclusive.
    pub kraft_versions: (KRaftVersion, KRaftVersion),
}

/// To UpdateRaftVoter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UpdateVoterResponse {
    /// The error.
    pub error: ErrorCode,
    /// The answering node's epoch and leader.
    pub current: CurrentLeader,
}

/// Asks the leader to raise kraft.version (KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UpdateKRaftVersionRequest {
    /// The level wanted.
    pub version: KRaftVersion,
    /// Whether this only asks if it could be done.
    pub validate_only: bool,
}

/// Whether a change of the voters was made.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Changed {
    /// NONE if it was.
    pub error: ErrorCode,
    /// For people: why not, and whether it may still happen.
    pub message: Option<String>,
}

impl Changed {
    /// It was made.
    pub const DONE: Changed = Changed { error: ErrorCode::NONE, message: None };

    /// It was not made, or it is not known whether it will be.
    pub fn refused(error: ErrorCode, message: impl Into<String>) -> Changed {
        Changed { error, message: Some(message.into()) }
    }
}

/// What a leader knows of its quorum (KIP-595, KIP-836).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QuorumDescription {
    /// The leader that answers.
    pub leader: NodeId,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its high watermark, once known.
    pub high_watermark: Option<Offset>,
    /// The voters by id.
    pub voters: Vec<ReplicaProgress>,
    /// The observers that fetched of late.
    pub observers: Vec<ReplicaProgress>,
    /// The voters' endpoints.
    pub nodes: BTreeMap<NodeId, Endpoints>,
}

/// How far a replica has come, as its leader sees it. Ages count back from now.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaProgress {
    /// Which replica.
    pub key: ReplicaKey,
    /// The offset that it asked for last; the leader's own log end for itself.
    pub log_end: Option<Offset>,
    /// How long ago it fetched.
    pub last_fetch: Option<Duration>,
    /// How long ago it had all that the leader had.
    pub last_caught_up: Option<Duration>,
}

/// What a replica believes, leader or not. What it does not know of its node is added at the edge.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaDescription {
    /// Who speaks.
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
    /// The newest.
    pub latest_snapshot: Option<Snapshot>,
    /// The snapshot that it receives.
    pub download: Option<SnapshotDownload>,
    /// The end of its log and its last record's epoch.
    pub log_end: OffsetAndEpoch,
    /// All below is on stable media.
    pub durable_end: Offset,
    /// All below is committed, as far as it knows.
    pub high_watermark: Option<Offset>,
    /// The level of kraft.version that it uses.
    pub kraft_version: KRaftVersion,
    /// The voter set that it uses.
    pub voters: VoterSet,
    /// The offset of the record that the set comes from; absent for static voters.
    pub voters_offset: Option<Offset>,
    /// The voters before a change that is not committed yet, as far as is known here.
    pub committed_voters: Option<VoterSet>,
    /// Where the voters were recorded from which this replica was removed: it does not join again by itself.
    pub removed_at: Option<Offset>,
    /// What the leader alone knows of changes.
    pub changes: Option<VoterChanges>,
    /// How long it has been without a leader.
    pub leaderless: Option<Duration>,
    /// How long its oldest unfinished write has taken so far.
    pub oldest_unfinished_write: Option<Duration>,
    /// What each voter said in the last election round that it took part in as a nominee.
    pub last_round: Option<ElectionRound>,
    /// Why it takes no part, if it does not: see [`crate::io::IntegrityFault`].
    pub integrity_fault: Option<String>,
    /// Peers that did not answer last time: what happened, and how long ago that began.
    pub unreachable: Vec<(NodeId, Unreachable, Duration)>,
}

/// What a leader knows of changes of its voters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct VoterChanges {
    /// The one under way, for people.
    pub under_way: Option<String>,
    /// The voters that AlterQuorum wants in the end.
    pub target: Option<BTreeSet<NodeId>>,
    /// What the next step towards them waits for, for people.
    pub waits_for: Option<String>,
    /// Where observers listen that may become voters.
    pub observers: BTreeMap<ReplicaKey, Endpoints>,
}

/// How far a replica has come in receiving a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotDownload {
    /// Which snapshot.
    pub id: OffsetAndEpoch,
    /// So many bytes have come.
    pub position: u64,
    /// Of so many; absent until the first have come.
    pub size: Option<u64>,
    /// How long ago it began.
    pub age: Duration,
    /// How fast it is at present, and how long it still takes at that pace. The driver's account: absent in the core's.
    pub pace: Option<DownloadPace>,
}

/// How fast a snapshot is received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DownloadPace {
    /// Bytes a second, of late.
    pub bytes_per_second: u64,
    /// How long it still takes; unknown as long as the size is, or nothing comes.
    pub left: Option<Duration>,
}

/// One round of an election as the nominee saw it: why is there no leader?
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ElectionRound {
    /// The epoch that votes were asked for.
    pub epoch: Epoch,
    /// Whether it was a round of pre-votes.
    pub pre_vote: bool,
    /// The nominee's log end.
    pub log_end: OffsetAndEpoch,
    /// How it ended; absent while it goes on.
    pub won: Option<bool>,
    /// What each other voter said.
    pub answers: BTreeMap<NodeId, VoterAnswer>,
}

/// What a voter said to a nominee.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum VoterAnswer {
    /// It has not answered.
    None,
    /// It granted its vote.
    Granted,
    /// It refused: with this error, epoch and leader.
    Refused {
        /// The error, often NONE.
        error: ErrorCode,
        /// Its epoch.
        epoch: Epoch,
        /// The leader that it knows.
        leader: Option<NodeId>,
    },
    /// It could not be asked.
    Unreachable(Unreachable),
}

/// The listener that a request came in on: answers name the leader's endpoint under it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Via(pub ListenerName);
