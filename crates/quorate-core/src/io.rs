//! Everything that goes into a replica and comes out of it, on one page.
//!
//! The driver calls [`Replica::step`](crate::Replica::step) with one [`Input`] after another, and then
//! does what the [`Output`] asks: submit the writes, send the messages, notify the listeners, step
//! again by the deadline. No item waits for another to be finished: what must wait for a write waits
//! inside the replica, until [`Input::Durable`] reports that write.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::ids::{Endpoint, Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use crate::message::{
    ControlRecord, ElectionRound, KRaftVersion, LogRange, Received, Request, Response, Unreachable,
    Via,
};

/// Numbers the writes of a replica, in the order in which they are asked for. A write number never
/// comes back, as an offset does after a truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WriteId(pub u64);

/// Names a request that came in, until it is answered. Chosen by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Names a request that went out, until its answer or failure comes in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CorrelationId(pub u64);

/// Names a proposal, until its fate is known. Chosen by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// Everything that can happen to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A peer or a client asked; it is answered under the same id, perhaps much later.
    Request {
        /// For the answer.
        id: RequestId,
        /// The listener that it came in on.
        via: Via,
        /// What it asks.
        request: Request,
    },
    /// A peer answered a request of ours, or the network knows that it never will.
    Response {
        /// The request.
        id: CorrelationId,
        /// The answer.
        response: Result<Response<Received>, Unreachable>,
    },
    /// The local state machine asks the leader of this epoch to append these records, all or none.
    Propose {
        /// For the outcome.
        id: ProposalId,
        /// The epoch in which the caller believes to lead.
        epoch: Epoch,
        /// The values of one or more data records.
        records: Vec<Bytes>,
    },
    /// The local state machine wants to lead no longer: leadership of this epoch ends.
    Resign {
        /// Another epoch than the present one is ignored.
        epoch: Epoch,
    },
    /// Every write up to and including this one is on stable media.
    Durable {
        /// The last of them.
        through: WriteId,
    },
    /// The state machine's own snapshot is durable in the directory. It holds committed records alone and ends where a
    /// batch does. One that is not newer than the latest is ignored.
    SnapshotFrozen {
        /// The snapshot.
        snapshot: Snapshot,
    },
    /// The log may begin at the end of this snapshot: what is below is to be cleaned (KIP-630). Ignored unless the directory
    /// has exactly this one, and it lies above the present start; else [`Write::MoveStart`] follows.
    MoveLogStart {
        /// The snapshot.
        to: OffsetAndEpoch,
    },
    /// Storage is at what was received of a snapshot up to here, or has written it, perhaps without a sync: the next slice may
    /// come. If it cannot be written after all, [`Input::SnapshotReceived`] tells.
    SnapshotStored {
        /// Which snapshot.
        id: OffsetAndEpoch,
        /// So many bytes from its begin on.
        through: u64,
    },
    /// How receiving a snapshot ended; one report for each [`SnapshotWrite::Finish`], at the latest then.
    SnapshotReceived {
        /// Which snapshot.
        id: OffsetAndEpoch,
        /// It is whole, right and durable under its name; or why it is not.
        result: Result<ReceivedSnapshot, String>,
    },
    /// Storage is in trouble.
    Storage(StorageTrouble),
    /// The operator wants this node to leave in good order.
    Shutdown,
    /// A deadline has passed, or nothing has: look at the clock.
    Tick,
}

/// What can be wrong with storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StorageTrouble {
    /// A write or a sync failed. That is final: the store is closed, and nothing more is promised.
    Failed,
}

/// What steps ask of the world, one after another. No item waits for another to finish.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Output {
    /// For storage: in this order, after every earlier write.
    pub writes: Vec<(WriteId, Write)>,
    /// For what receives snapshots: in this order, beside the writes of the log.
    pub snapshot_writes: Vec<SnapshotWrite>,
    /// For the network: send now. It may lose, delay, repeat or reorder them.
    pub messages: Vec<Message>,
    /// For the listeners: in this order.
    pub events: Vec<Event>,
    /// Step again by this time, whatever else happens, and why. Of several steps the last one counts.
    pub deadline: Option<(Instant, Timeout)>,
}

/// A write. The table of barriers is in `quorate-storage/src/lib.rs`: all but [`Write::Append`] are durable before
/// any later write touches a file; appends in a row share a sync.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Write {
    /// Replace the quorum-state file.
    ElectionState(ElectionState),
    /// Append one batch at the log end.
    Append(Batch),
    /// Cut the log so that it ends here.
    Truncate {
        /// The new log end.
        to: Offset,
    },
    /// Empty the log; it begins and ends where this snapshot does, which is durable in the directory (KIP-630). Older
    /// snapshots are not needed any more.
    Install {
        /// The snapshot.
        id: OffsetAndEpoch,
    },
    /// Remember, or forget, that this directory was removed from the voters by a record at this offset: it must not join them
    /// again by itself, and the log will not know of it for ever.
    Removed(Option<Offset>),
    /// The log begins here now: segments and snapshots wholly below may go. The snapshot of this name stays.
    MoveStart {
        /// The snapshot that ends at the new log start.
        to: OffsetAndEpoch,
    },
}

/// A snapshot in the directory (KIP-630): all records below its end offset, in a form of their own. The 0-0 checkpoint
/// is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot {
    /// The end offset, and the epoch of the record before it.
    pub id: OffsetAndEpoch,
    /// How many bytes the file has.
    pub size: u64,
}

/// What becomes of a snapshot that is being received: one at a time, in a lane of its own, so that neither votes nor
/// appends wait for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotWrite {
    /// Bytes of this snapshot follow. Whatever was received of another, or of this one before, is dropped.
    Begin {
        /// Which snapshot.
        id: OffsetAndEpoch,
        /// How many bytes it will have. Nothing may be reserved for it: it is a peer's claim.
        size: u64,
    },
    /// The next bytes. [`Input::SnapshotStored`] tells when there is room for more.
    Append {
        /// Which snapshot.
        id: OffsetAndEpoch,
        /// Where they begin: at the end of those before.
        position: u64,
        /// The bytes, at least one.
        bytes: Bytes,
    },
    /// All bytes are there: verify every batch, make it durable under its name, and tell by
    /// [`Input::SnapshotReceived`], even if an [`SnapshotWrite::Abandon`] follows.
    Finish {
        /// Which snapshot.
        id: OffsetAndEpoch,
    },
    /// It is not wanted any more: remove what there is of it, the finished file too.
    Abandon {
        /// Which snapshot.
        id: OffsetAndEpoch,
    },
}

/// A snapshot that came from a leader, verified.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReceivedSnapshot {
    /// How many bytes the file has.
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
    /// The replica that got this one's vote.
    pub voted: Option<ReplicaKey>,
    /// Selects the file's version: 0, or 1 from kraft.version 1 on.
    pub kraft_version: KRaftVersion,
    /// The voters' ids, which version 0 lists for information.
    pub voters: Vec<NodeId>,
}

/// A batch to append: what the core knows of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Batch {
    /// The offset of its first record.
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// The epoch of the leader that made it.
    pub epoch: Epoch,
    /// The exact length of its encoding in bytes.
    pub encoded_len: usize,
    /// Its records.
    pub content: Content,
}

/// The records of a batch. Whatever is not encoded yet is encoded once, by the driver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    /// Values of data records that this leader appends.
    Data(Vec<Bytes>),
    /// Control records that this leader appends.
    Control(Vec<ControlRecord>),
    /// A batch as a leader encoded it.
    Encoded(Bytes),
}

/// What the network is to send.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A request to a peer.
    Request {
        /// To whom.
        to: Destination,
        /// For the answer.
        id: CorrelationId,
        /// The request.
        request: Request,
    },
    /// The answer to [`Input::Request`].
    Response {
        /// The request.
        id: RequestId,
        /// The answer.
        response: Response<LogRange>,
    },
}

/// A peer as a destination.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Destination {
    /// Its id, or a negative number: [`Destination::LEADER`], or from -2 down a bootstrap server. One request at a time goes to
    /// each.
    pub id: NodeId,
    /// Where it listens.
    pub endpoint: Endpoint,
}

impl Destination {
    /// The leader, for what this replica wants the voter set to say of itself: on a connection of its own, so that no Fetch
    /// waits behind it.
    pub const LEADER: NodeId = NodeId(-1);
}

/// What listeners learn.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// Everything below is committed. Comes once for each advance beyond the snapshot that the log starts on, never goes back.
    HighWatermark(Offset),
    /// The epoch or its leader changed. `leader` is this node itself only from the moment on at which it
    /// may append.
    Leader {
        /// The epoch.
        epoch: Epoch,
        /// Its leader, once known.
        leader: Option<NodeId>,
    },
    /// The records of this proposal are in the leader's log and now either become committed or not. All
    /// proposals of the epoch that are appended but not committed when `Leader` reports another leader or
    /// epoch have an unknown outcome: they may still commit, each at most once.
    Appended {
        /// Which proposal.
        id: ProposalId,
        /// Its first offset.
        base: Offset,
        /// The offset after its last record.
        end: Offset,
        /// The epoch.
        epoch: Epoch,
    },
    /// Nothing of this proposal was appended, nor will be.
    NotAppended {
        /// Which proposal.
        id: ProposalId,
        /// Why.
        reason: NotAppended,
    },
    /// The log was cut: records at and above this offset, none of them committed, are gone.
    Truncated {
        /// The new log end.
        to: Offset,
        /// The log's new generation, see [`LogRange`].
        generation: u64,
    },
    /// The log was replaced by this snapshot, whose records are committed: the state machine is to load it. The high
    /// watermark is at its end from now on.
    Installed {
        /// The snapshot; the log begins and ends at its offset.
        id: OffsetAndEpoch,
        /// The log's new generation, see [`LogRange`].
        generation: u64,
    },
    /// The log begins here from now on.
    LogStart(OffsetAndEpoch),
    /// The role changed, for logs and metrics.
    Role {
        /// As in [`ReplicaDescription::role`](crate::message::ReplicaDescription).
        role: &'static str,
        /// The epoch.
        epoch: Epoch,
        /// What made it change.
        reason: &'static str,
    },
    /// An election round ended: one line of the log.
    Round(ElectionRound),
    /// Committed data would be lost if this replica went on: it votes and fetches no more.
    IntegrityFault(IntegrityFault),
    /// Something odd came from a peer and was refused or ignored: one line of the log.
    Refused {
        /// The peer's id as it gave it, if it did.
        peer: Option<NodeId>,
        /// What was wrong.
        what: String,
    },
    /// A shutdown that was asked for is complete: nobody waits for this node.
    ShutDown,
}

/// Why a proposal was not appended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum NotAppended {
    /// This node does not lead the epoch.
    NotLeader {
        /// The present epoch.
        epoch: Epoch,
        /// Its leader, once known.
        leader: Option<NodeId>,
    },
    /// As much as is allowed is appended and not yet committed.
    QueueFull,
    /// The records do not fit one batch; the limit in bytes.
    TooLarge {
        /// What the records would take.
        bytes: usize,
        /// What a batch may take.
        limit: usize,
    },
    /// There are no records, or one of them is empty, which no reader of the log would take.
    Empty,
}

/// Evidence that committed data were lost somewhere: the leader that this replica follows says, in its
/// own epoch, that this log parts from its own below the high watermark.
///
/// Differs from Kafka, which stops the process: this replica stays up, takes no part, and says why.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IntegrityFault {
    /// The leader that said so.
    pub leader: NodeId,
    /// In which epoch.
    pub epoch: Epoch,
    /// Where the logs diverge. Equals `log_end` if they differ at an unknown offset below it.
    pub diverging: OffsetAndEpoch,
    /// This replica's high watermark.
    pub high_watermark: Offset,
    /// This replica's log end.
    pub log_end: OffsetAndEpoch,
}

/// What a deadline is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timeout {
    /// An open batch is to be cut: now, once the driver has nothing more to step.
    Linger,
    /// A voter without a leader campaigns.
    Election,
    /// A follower has not fetched.
    Fetch,
    /// A leader has not heard from a majority.
    CheckQuorum,
    /// A leader announces itself to those that do not fetch.
    BeginQuorumEpoch,
    /// A parked Fetch is answered.
    ParkedFetch,
    /// A change of the voters has taken too long, or the next one towards a target may be tried.
    VoterChange,
    /// A follower tells its leader what has changed about it, or that it wants to be a voter.
    OwnVoter,
    /// A request was not answered.
    Request,
    /// A peer may be asked again.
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
                "the log of leader {leader} (epoch {epoch}) has other voters at {log_end} than \
                 this node's log: separate quorums wrote two histories"
            )?;
        } else {
            write!(
                f,
                "the log of leader {leader} (epoch {epoch}) diverges at {diverging}, but this \
                 node's log is committed up to {high_watermark} and ends at {log_end}: one side \
                 has lost committed records"
            )?;
        }
        f.write_str(
            ". This node has stopped voting and fetching. Back up both directories and compare \
             them with `quorate log dump`",
        )
    }
}
