//! The inputs and outputs of a replica.
//!
//! The driver calls [`Replica::step`](crate::Replica::step) for each [`Input`] and then carries out
//! the [`Output`]: it submits the writes, sends the messages, notifies the listeners and steps
//! again by the deadline. Output items never wait for each other. The replica holds back anything
//! that depends on a write until [`Input::Durable`] reports that write.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;

use crate::config::Recovered;
use crate::contradiction::Contradiction;
use crate::ids::{
    DirectoryId, Endpoint, Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey,
};
use crate::message::{
    ControlRecord, ElectionRound, FetchRequest, FetchResponse, KRaftVersion, LogRange, Received,
    Request, Response, Unreachable, Via,
};
use crate::read::ReadTicket;
use crate::start::StartError;
use crate::transfer::TransferError;
use crate::voters::VoterSet;
use crate::wording::term;

/// The sequence number of a write. Unlike an offset, it is not reused after a truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WriteId(pub u64);

/// Identifies an incoming request until its response is sent. Chosen by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Identifies an outgoing request until it completes or fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CorrelationId(pub u64);

/// Identifies a proposal until its outcome is known. Chosen by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// An input to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A request from a peer or client. The response has the same id, and can come much later.
    Request {
        /// The id that the response will carry.
        id: RequestId,
        /// The listener that received the request.
        via: Via,
        /// The request.
        request: Request,
    },
    /// A Fetch whose sender offers a stream. Any number of pushes can precede its response.
    OfferStream {
        /// The id that the pushes and the response will carry.
        id: RequestId,
        /// The listener that received the request.
        via: Via,
        /// The request.
        request: FetchRequest,
    },
    /// A follower's acknowledgement in a stream. It gets no response.
    Acknowledgement(FetchRequest),
    /// A response that leaves an outgoing Fetch open.
    Push {
        /// The open Fetch.
        id: CorrelationId,
        /// The response.
        response: FetchResponse<Received>,
    },
    /// An outgoing request completed or failed.
    Response {
        /// The request.
        id: CorrelationId,
        /// The response, or the reason why there is none.
        response: Result<Response<Received>, Unreachable>,
    },
    /// The local state machine proposes records, to be appended atomically in this epoch.
    Propose {
        /// The id under which the outcome is reported.
        id: ProposalId,
        /// The epoch in which the caller expects this replica to be the leader.
        epoch: Epoch,
        /// The values of one or more data records.
        records: Vec<Bytes>,
    },
    /// The local state machine asks the leader to resign.
    Resign {
        /// The epoch to resign from. The input is ignored unless this is the current epoch.
        epoch: Epoch,
    },
    /// Every write up to and including this one is on stable media.
    Durable {
        /// The last durable write.
        through: WriteId,
    },
    /// A local snapshot has become durable. It holds only committed records and ends at a batch
    /// boundary. Ignored unless it is newer than the latest snapshot.
    SnapshotFrozen {
        /// The snapshot.
        snapshot: Snapshot,
    },
    /// Requests that the log start advance to the end of this snapshot (KIP-630). Results in a
    /// [`Write::MoveStart`] if the snapshot exists and ends above the current log start, and is
    /// ignored otherwise.
    MoveLogStart {
        /// The snapshot.
        to: OffsetAndEpoch,
    },
    /// Storage is writing or has written the download up to this position, possibly without a sync,
    /// and can accept the next chunk. [`Input::SnapshotReceived`] reports a failed write.
    SnapshotStored {
        /// The snapshot id.
        id: OffsetAndEpoch,
        /// The number of bytes from the start of the snapshot.
        through: u64,
    },
    /// The result of a snapshot download. Each [`SnapshotWrite::Finish`] has one such report, which
    /// can come earlier if the download fails.
    SnapshotReceived {
        /// The snapshot id.
        id: OffsetAndEpoch,
        /// The snapshot, verified and durable under its final name, or the reason for the failure.
        result: Result<ReceivedSnapshot, String>,
    },
    /// Storage has a problem.
    Storage(StorageTrouble),
    /// The operator requested a graceful shutdown.
    Shutdown,
    /// Starts to confirm the reads that have begun so far. A leader replies with [`Reply::Read`].
    BeginRead {
        /// Whether the round also goes to the voters that still have one in flight.
        overlaps: bool,
    },
    /// A read index from the leader. A follower takes it as a high watermark, so that its read does
    /// not wait for the next Fetch response.
    ReadIndex {
        /// The epoch of the leader that confirmed the index.
        epoch: Epoch,
        /// The index.
        index: Offset,
    },
    /// Starts to transfer the leadership. A transfer to the same voter continues. It is over when
    /// the replica stops leading, or reports a [failure](crate::Replica::transfer_failure).
    BeginTransfer {
        /// The successor, which must be another voter.
        to: NodeId,
        /// The time that the successor has to catch up.
        timeout: Duration,
    },
    /// The leader's host has stopped, or has resumed, acknowledging packets. Repeat it while the
    /// host is silent.
    LeaderHost {
        /// The epoch of that leader.
        epoch: Epoch,
        /// Whether the host is silent.
        is_silent: bool,
    },
    /// More of the response to this Fetch has arrived. This restarts the request timeout and, if
    /// the leader is the sender, the fetch timeout.
    ///
    /// Differs from Kafka, where a response that takes longer than these timeouts never arrives.
    FetchProgress(CorrelationId),
    /// Stops serving a snapshot, whose file may be deleted unless the reply is [`Reply::Declined`].
    /// The earliest and the latest snapshot stay, because the protocol depends on them.
    ForgetSnapshot(OffsetAndEpoch),
    /// The local batch that [`batch_to_compare`](crate::Replica::batch_to_compare) names, or `None`
    /// if it is unreadable. Supply it after a start, and before each Fetch response.
    LastBatch(Option<Bytes>),
    /// The voters in the first batch of the FetchSnapshot response that follows. Supply them if the
    /// replica [needs them](crate::Replica::needs_snapshot_voters).
    SnapshotVoters(Option<VoterSet>),
    /// Starts again on a directory that was reopened. Write ids start over, and responses to
    /// earlier requests are ignored.
    Restart {
        /// The content of the directory.
        recovered: Box<Recovered>,
        /// The directory's new id, if that has changed.
        new_directory_id: Option<DirectoryId>,
    },
    /// Runs any expired timers.
    Tick,
}

impl Input {
    /// Whether the step for this input has no output and runs no timer. Such an input precedes or
    /// announces a response, which a timeout must not overtake, or only changes what is served.
    pub fn is_passive(&self) -> bool {
        matches!(
            self,
            Input::FetchProgress(_)
                | Input::ForgetSnapshot(_)
                | Input::LastBatch(_)
                | Input::SnapshotVoters(_)
        )
    }
}

/// The immediate result of a step. All later effects are in the [`Output`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The replica has taken the input.
    Done,
    /// The input does not apply to the replica's role or log.
    Declined,
    /// The leader has started to confirm reads.
    Read(ReadTicket),
    /// The replica does not lead, the successor is not another voter, or the leader is busy.
    TransferRefused(TransferError),
    /// The configuration does not match the reopened directory. The replica is unchanged.
    RestartFailed(StartError),
}

/// A storage problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StorageTrouble {
    /// A write or sync failed. The store is closed permanently, and nothing more is acknowledged.
    Failed,
}

/// The work produced by one or more steps. No item waits for another to finish.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Output {
    /// Writes for storage, to be done in order after all earlier writes.
    pub writes: Vec<(WriteId, Write)>,
    /// Writes for the snapshot worker, to be done in order and independently of log writes.
    pub snapshot_writes: Vec<SnapshotWrite>,
    /// Messages to send now. The network may lose, delay, duplicate or reorder them.
    pub messages: Vec<Message>,
    /// Events to deliver to the listeners, in order.
    pub events: Vec<Event>,
    /// The latest time for the next step, and its purpose. Each step replaces this value,
    /// unless its input [is passive](Input::is_passive). A proposal keeps a [`Timeout::Linger`]
    /// that is already due.
    pub deadline: Option<(Instant, Timeout)>,
}

/// A write to storage. Every write except [`Write::Append`] is durable before a later write touches
/// a file. Consecutive appends share a sync. `quorate-storage` documents the barriers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Write {
    /// Replace the quorum-state file.
    ElectionState(ElectionState),
    /// Append one batch at the log end.
    Append(Batch),
    /// Truncate the log.
    Truncate {
        /// The new log end.
        to: Offset,
    },
    /// Replace the log with an empty one that starts at the end of this durable snapshot (KIP-630).
    /// Older snapshots become obsolete.
    Install {
        /// The snapshot.
        id: OffsetAndEpoch,
    },
    /// Store or clear the offset of the record that removed this directory from the voters. The
    /// marker prevents an automatic rejoin even after the log has dropped that record.
    Removed(Option<Offset>),
    /// Store that a recovery has [retired](crate::retired) this log's quorum.
    Retired,
    /// Store or remove the fact that this log has met a leader of another history. A sole voter
    /// writes it before that leader's epoch, so that no restart finds the epoch alone.
    Contradiction(Option<Contradiction>),
    /// Advance the log start. Segments and snapshots entirely below it can be deleted. The snapshot
    /// that ends there is kept.
    MoveStart {
        /// The snapshot that ends at the new log start.
        to: OffsetAndEpoch,
    },
}

/// A snapshot in the directory (KIP-630): the state that results from all records below its end
/// offset. The bootstrap (0-0) checkpoint does not count as a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot {
    /// The end offset, and the epoch of the record before it.
    pub id: OffsetAndEpoch,
    /// The file size in bytes.
    pub size: u64,
}

/// A write for a snapshot download. One download runs at a time, on a separate worker so that it
/// delays no vote or append.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotWrite {
    /// Start a download, discarding any earlier partial download.
    Begin {
        /// The snapshot id.
        id: OffsetAndEpoch,
        /// The size in bytes that the peer claims. It is untrusted: do not allocate space from it.
        size: u64,
    },
    /// Store the next chunk. [`Input::SnapshotStored`] reports when another can be accepted.
    Append {
        /// The snapshot id.
        id: OffsetAndEpoch,
        /// The position of the chunk, which is the end of the previous one.
        position: u64,
        /// The bytes, at least one.
        bytes: Bytes,
    },
    /// The download is complete. Verify every batch, make the file durable under its final name and
    /// report [`Input::SnapshotReceived`], even if a [`SnapshotWrite::Abandon`] follows.
    Finish {
        /// The snapshot id.
        id: OffsetAndEpoch,
    },
    /// Cancel the download and delete its file, even if it is finished.
    Abandon {
        /// The snapshot id.
        id: OffsetAndEpoch,
    },
}

/// A verified snapshot from a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReceivedSnapshot {
    /// The file size in bytes.
    pub size: u64,
    /// The kraft.version and the voters in it.
    pub control: Vec<ControlRecord>,
}

/// The quorum-state file (KIP-595, KIP-853).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ElectionState {
    /// The epoch.
    pub epoch: Epoch,
    /// Its leader, once known.
    pub leader: Option<NodeId>,
    /// The candidate that this replica voted for.
    pub voted: Option<ReplicaKey>,
    /// Selects the file's format version: 0 at kraft.version 0, and otherwise 1.
    pub kraft_version: KRaftVersion,
    /// The voters' ids, which only format version 0 stores. A starting replica uses them to
    /// recognize a static quorum, and to detect an edit of `controller.quorum.voters`.
    pub voters: Vec<NodeId>,
}

/// The core's view of a batch to append.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Batch {
    /// The offset of its first record.
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// The epoch of the leader that created the batch.
    pub epoch: Epoch,
    /// The exact length of its encoding in bytes.
    pub encoded_len: usize,
    /// Its records.
    pub content: Content,
}

/// The records of a batch. The driver encodes them once, unless they are already encoded.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    /// Values of data records that this leader appends.
    Data(Vec<Bytes>),
    /// Control records that this leader appends.
    Control(Vec<ControlRecord>),
    /// A batch that a leader has already encoded.
    Encoded(Bytes),
}

/// A message to send.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A request to a peer.
    Request {
        /// The destination.
        to: Destination,
        /// The id that the response will carry.
        id: CorrelationId,
        /// The request.
        request: Request,
    },
    /// The response to an [`Input::Request`].
    Response {
        /// The request.
        id: RequestId,
        /// The response.
        response: Response<LogRange>,
    },
    /// A response that leaves the Fetch of an [`Input::OfferStream`] open.
    Push {
        /// The open Fetch.
        id: RequestId,
        /// The response.
        response: FetchResponse<LogRange>,
    },
    /// An acknowledgement in a stream. It gets no response.
    Acknowledgement {
        /// The leader.
        to: Destination,
        /// The open Fetch.
        id: CorrelationId,
        /// A Fetch request at the durable end of the log.
        request: FetchRequest,
    },
}

/// The peer to which a request is sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Destination {
    /// The peer's node id, [`Destination::LEADER`], or -2 and below for bootstrap servers. Each id
    /// has at most one request in flight.
    pub id: NodeId,
    /// The peer's endpoint.
    pub endpoint: Endpoint,
}

impl Destination {
    /// The leader, as the destination of requests about this replica's own voter entry. They use a
    /// separate connection so that they do not delay a Fetch.
    pub const LEADER: NodeId = NodeId(-1);
}

/// A notification for listeners.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// All records below this offset are committed. Reported once for each advance beyond the
    /// snapshot at the log start. The offset never decreases.
    HighWatermark(Offset),
    /// The epoch or its leader changed. `leader` names this node only once it may append.
    Leader {
        /// The epoch.
        epoch: Epoch,
        /// Its leader, once known.
        leader: Option<NodeId>,
    },
    /// The proposal's records are in the leader's log, but are not committed yet. If `Leader`
    /// reports another leader or epoch first, their outcome is unknown: they may still be
    /// committed, at most once.
    Appended {
        /// The proposal id.
        id: ProposalId,
        /// Its first offset.
        base: Offset,
        /// The offset after its last record.
        end: Offset,
        /// The epoch.
        epoch: Epoch,
    },
    /// The proposal was rejected. None of its records will be appended.
    NotAppended {
        /// The proposal id.
        id: ProposalId,
        /// The reason.
        reason: NotAppended,
    },
    /// The log was truncated. The removed records, from this offset on, were uncommitted.
    Truncated {
        /// The new log end.
        to: Offset,
        /// The number of truncations and replacements of the log so far; see [`LogRange`].
        generation: u64,
    },
    /// A snapshot of committed records replaced the log, and the state machine must load it. The
    /// high watermark moves to the snapshot's end.
    Installed {
        /// The snapshot; the log begins and ends at its offset.
        id: OffsetAndEpoch,
        /// The number of truncations and replacements of the log so far; see [`LogRange`].
        generation: u64,
    },
    /// The log start advanced to this offset.
    LogStart(OffsetAndEpoch),
    /// The role changed, for logs and metrics.
    Role {
        /// As in [`ReplicaDescription::role`](crate::message::ReplicaDescription).
        role: &'static str,
        /// The epoch.
        epoch: Epoch,
        /// The reason for the change.
        reason: &'static str,
    },
    /// An election round ended. For logging.
    Round(ElectionRound),
    /// Continuing would lose committed data, so this replica has stopped voting and fetching.
    IntegrityFault(IntegrityFault),
    /// An unexpected message from a peer was rejected or ignored. For logging.
    Refused {
        /// The node id that the peer claimed, if any.
        peer: Option<NodeId>,
        /// A description of the problem.
        what: String,
    },
    /// The requested shutdown is complete, and the node can exit.
    ShutDown,
}

/// The reason why a proposal was not appended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum NotAppended {
    /// This node does not lead the epoch.
    NotLeader {
        /// The current epoch.
        epoch: Epoch,
        /// Its leader, once known.
        leader: Option<NodeId>,
    },
    /// The limit on uncommitted bytes has been reached.
    QueueFull,
    /// The records do not fit into one batch.
    TooLarge {
        /// The encoded size of the records in bytes.
        bytes: usize,
        /// The batch size limit in bytes.
        limit: usize,
    },
    /// There are no records, or a record is empty. Readers of the log reject empty records.
    Empty,
}

/// Evidence that committed data was lost: the current leader reports, in its own epoch, that this
/// replica's log diverges below the high watermark.
///
/// Differs from Kafka, which stops the process. This replica keeps running and reports the fault,
/// but no longer participates in the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IntegrityFault {
    /// The leader that reported the divergence.
    pub leader: NodeId,
    /// The leader's epoch.
    pub epoch: Epoch,
    /// Where the logs diverge. Equals `log_end` if they differ at an unknown offset below it.
    pub diverging: OffsetAndEpoch,
    /// This replica's high watermark.
    pub high_watermark: Offset,
    /// This replica's log end.
    pub log_end: OffsetAndEpoch,
}

/// The purpose of a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timeout {
    /// The leader must append its accumulated proposals once the driver has no more inputs.
    Linger,
    /// A voter without a leader campaigns.
    Election,
    /// A follower's fetch timeout expires.
    Fetch,
    /// A leader has not heard from a majority.
    CheckQuorum,
    /// A leader announces itself to voters that are not fetching.
    BeginQuorumEpoch,
    /// A Fetch that waits at the leader for new data is due for its response.
    ParkedFetch,
    /// A voter change or a leadership transfer times out, or a reassignment tries its next change.
    VoterChange,
    /// A follower asks the leader to update its voter entry, or to add it as a voter.
    OwnVoter,
    /// A request times out.
    Request,
    /// Requests may resume: a peer's retry backoff ends, or a throttled Fetch is due.
    Backoff,
    /// A leader's oldest unfinished write is too old.
    StuckWrite,
    /// A shutdown has taken too long.
    Shutdown,
}

impl fmt::Display for IntegrityFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let IntegrityFault { leader, epoch, diverging, high_watermark, log_end } = self;
        if diverging == log_end {
            write!(
                f,
                "the log of leader {leader} (epoch {epoch}) has other records below {log_end} \
                 than this node's log: separate quorums wrote two histories"
            )?;
        } else {
            write!(
                f,
                "the log of leader {leader} (epoch {epoch}) diverges at {diverging}, but this \
                 node's log is committed up to {high_watermark} and ends at {log_end}: one side \
                 has lost committed records"
            )?;
        }
        f.write_str(". This node has stopped voting and fetching. Back up both directories")?;
        f.write_str(term(" and compare them with `quorate log dump`", ""))
    }
}
