//! A node's process: the parts of the event loop, and the queues that stand in for its channels.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Weak;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::{CorrelationId, RequestId, SnapshotWrite, WriteId};
use quorate_core::message::FetchResponse;
use quorate_core::message::{Received, Request, Response, Unreachable};
use quorate_core::{Epoch, Instant, Offset, OffsetAndEpoch};
use quorate_driver::LeaderToken;
use quorate_driver::apply::{Applier, ApplyQueue, Taken, Task};
use quorate_driver::cold::{ColdRead, ColdReader};
use quorate_driver::damage::{Damage, Scrubbed};
use quorate_driver::driver::{Driver, Replies};
use quorate_driver::service::{ServiceAction, ServiceInput};
use quorate_driver::snapshot_worker::{SnapshotEvent, SnapshotJob, SnapshotWorker};
use quorate_rpc::create_snapshot::SnapshotWish;
use quorate_rpc::server::{AnswerFormat, ServerContext};
use quorate_rpc::stream::Mark;
use quorate_storage::{Committed, CommittedFile, StorageError, Store, StoreWrite};

use crate::clock::Micros;
use crate::disk::SimFs;
use crate::machine::Asker;
use crate::world::{CallInput, PendingCalls};

pub(crate) struct Process<M> {
    /// The local time of the start.
    pub(crate) started: Micros,
    /// The time until the restart, if the process stops on its own.
    pub(crate) down: Micros,
    pub(crate) context: ServerContext,

    pub(crate) driver: Driver<Tokens>,
    pub(crate) inbox: VecDeque<Inbound>,
    /// Whether a wake-up of the driver is scheduled.
    pub(crate) is_woken: bool,
    /// The time of the driver's current timer. Other timers are stale.
    pub(crate) timer_at: Option<Micros>,
    pub(crate) watch: Watch,

    pub(crate) applier: Applier<M, SimFs>,
    pub(crate) apply_queue: ApplyQueue,
    pub(crate) apply: ApplyThread,
    /// The state machine's current token, and the one before it.
    pub(crate) token: Option<LeaderToken>,
    pub(crate) old_token: Option<LeaderToken>,

    pub(crate) store: Store<SimFs>,
    /// Writes that the commit thread has not taken yet.
    pub(crate) waiting: Vec<(WriteId, StoreWrite)>,
    /// Writes that it has taken and not finished.
    pub(crate) queue: VecDeque<(WriteId, StoreWrite)>,
    pub(crate) is_committing: bool,
    pub(crate) store_failed: bool,
    pub(crate) offsets: OffsetThread,

    pub(crate) reader: ColdReader<SimFs>,
    pub(crate) snapshots: SnapshotThread,
}

/// Bookkeeping for the checkers. The driver never sees it.
#[derive(Default)]
pub(crate) struct Watch {
    pub(crate) last_reply: u64,
    /// Requests to which the replica has not responded.
    pub(crate) requests: BTreeMap<RequestId, (Request, Option<Reply>)>,
    /// Responses of the replica that the driver has neither sent nor passed to the reader.
    pub(crate) held: Vec<Reply>,
    pub(crate) observer_reads: usize,
    pub(crate) snapshot_requests: usize,
    pub(crate) calls: PendingCalls,
    /// The time of the last periodic retention check.
    pub(crate) retention_at: Instant,
    /// The replica's messages in the current turn.
    pub(crate) messages: usize,
}

impl Watch {
    pub(crate) fn on_responded(&mut self, reply: &Reply) {
        self.held.retain(|held| (held.number, held.is_push) != (reply.number, reply.is_push));
        if reply.mark.is_some() && !reply.is_push {
            // The driver can end a stream before the replica does.
            self.held.retain(|held| held.number != reply.number);
            for (_, open) in self.requests.values_mut() {
                open.take_if(|open| open.number == reply.number);
            }
        }
    }
}

#[derive(Default)]
pub(crate) struct ApplyThread {
    /// The time of the next wake-up. Other wake-ups are stale.
    pub(crate) wakes_at: Option<Micros>,
    /// A task that the thread selected before it stalled, and the local time of that.
    pub(crate) stalled: Option<(Task, Instant)>,
    pub(crate) expects_bootstrap: bool,
    pub(crate) has_failed: bool,
}

/// The thread that stores the committed offset.
pub(crate) struct OffsetThread {
    file: CommittedFile<SimFs>,
    /// The last offset that the driver has reported.
    pub(crate) latest: Committed,
    /// The offset whose write is scheduled.
    pub(crate) writing: Option<Offset>,
    pub(crate) stored: Offset,
}

impl OffsetThread {
    pub(crate) fn new(file: CommittedFile<SimFs>) -> OffsetThread {
        OffsetThread { file, latest: Committed::default(), writing: None, stored: Offset::ZERO }
    }

    /// Carries out the scheduled write. Returns false if it must be repeated.
    pub(crate) fn write(&mut self) -> Result<bool, StorageError> {
        let Some(offset) = self.writing.take() else { return Ok(true) };
        match self.file.record(offset)? {
            true => self.stored = offset,
            false => self.writing = Some(self.latest.offset),
        }
        Ok(self.writing.is_none())
    }
}

pub(crate) struct SnapshotThread {
    worker: SnapshotWorker<SimFs>,
    pub(crate) jobs: VecDeque<SnapshotJob>,
    /// Whether a step is scheduled.
    pub(crate) is_busy: bool,
    /// Whether the disk has returned errors since the last download began.
    pub(crate) has_failed: bool,
    is_broken: bool,
}

impl SnapshotThread {
    pub(crate) fn new(worker: SnapshotWorker<SimFs>) -> SnapshotThread {
        let jobs = VecDeque::new();
        SnapshotThread { worker, jobs, is_busy: false, has_failed: false, is_broken: false }
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.is_broken && (!self.jobs.is_empty() || self.worker.is_writing())
    }

    /// Whether the next step leaves the disk unchanged.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.jobs.front(), Some(SnapshotJob::Clean { .. } | SnapshotJob::Drop(_)))
    }

    /// The snapshot that can have its final file name from the next step on.
    pub(crate) fn landing(&self) -> Option<OffsetAndEpoch> {
        match self.jobs.front()? {
            SnapshotJob::Receive(SnapshotWrite::Finish { id }) => Some(*id),
            SnapshotJob::Create(own) => Some(own.content.id),
            _ => None,
        }
    }

    pub(crate) fn step(&mut self, wall_ms: i64) -> Vec<SnapshotEvent> {
        let job = self.jobs.pop_front();
        self.has_failed &= !matches!(job, Some(SnapshotJob::Receive(SnapshotWrite::Begin { .. })));
        let mut events = Vec::new();
        self.worker.step(wall_ms, job, |event| events.push(event));
        self.is_broken = matches!(events.last(), Some(SnapshotEvent::Broken(_)));
        events
    }
}

/// An input that waits for the driver.
pub(crate) enum Inbound {
    Request {
        frame: Bytes,
        from: Asker,
    },
    Answer {
        from: usize,
        id: CorrelationId,
        response: Result<Response<Received>, Unreachable>,
    },
    Push {
        id: CorrelationId,
        response: FetchResponse<Received>,
    },
    Durable(WriteId),
    StoreFailed(StorageError),
    ApplyFailed(StorageError),
    Propose {
        proposal: u64,
        token: LeaderToken,
        values: Vec<Bytes>,
    },
    Resign(Epoch),
    LeaderHost {
        epoch: Epoch,
        is_silent: bool,
    },
    Shutdown,
    Read(Box<ColdRead<Reply>>, Duration),
    Taken(Taken),
    Damaged(Damage),
    Scrubbed(Scrubbed),
    Snapshot(SnapshotEvent),
    /// A request of the embedding program, whose state machine had reached this offset.
    SnapshotRequest(Offset),
    CreateSnapshot(SnapshotWish),
    Call(CallInput),
    Service(Box<ServiceInput>),
    ServiceActions(Vec<ServiceAction>),
}

/// The destination of a response.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) number: u64,
    pub(crate) to: Asker,
    pub(crate) format: AnswerFormat,
    /// Whether the request is a Fetch or FetchSnapshot of an observer.
    pub(crate) is_observer: bool,
    pub(crate) mark: Option<Mark>,
    pub(crate) is_push: bool,
    /// Alive until the connection is reset.
    pub(crate) socket: Weak<()>,
}

/// The reply tokens of the simulator.
pub(crate) struct Tokens;

impl Replies for Tokens {
    type Request = Reply;
    type Append = u64;
    type Snapshot = Offset;
    type CreateSnapshot = ();

    fn is_request_closed(reply: &Reply) -> bool {
        reply.socket.strong_count() == 0
    }

    fn mark(reply: &Reply) -> Option<Mark> {
        reply.mark
    }

    fn for_push(reply: &Reply) -> Option<Reply> {
        Some(Reply { is_push: true, ..reply.clone() })
    }

    fn is_snapshot_closed(_: &Offset) -> bool {
        false
    }

    fn is_create_snapshot_closed((): &()) -> bool {
        false
    }
}
