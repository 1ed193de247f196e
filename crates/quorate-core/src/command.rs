//! The entry point for every kind of input: [`Replica::handle`] with a [`Command`].
//!
//! [`Input`] is a released enum that cannot grow, so a new kind of input is a variant of
//! [`Command`]. The other methods here are typed wrappers, which document each command.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use crate::config::Recovered;
use crate::history::{Committed, Stored};
use crate::ids::{DirectoryId, Epoch, Instant, NodeId, Offset, OffsetAndEpoch};
use crate::io::{CorrelationId, Input, Output, RequestId};
use crate::message::{FetchRequest, Request, Via};
use crate::outbox::Context;
use crate::read::ReadTicket;
use crate::repair::Loss;
use crate::replica::{Replica, StartError};
use crate::role::{Follower, Role};
use crate::transfer::TransferError;
use crate::voters::VoterSet;

/// Any input to a running replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs)]
pub enum Command {
    Step(Input),
    BeginRead,
    ReadIndex {
        epoch: Epoch,
        index: Offset,
    },
    BeginTransfer {
        to: NodeId,
        timeout: Duration,
    },
    FetchProgress(CorrelationId),
    ForgetSnapshot(OffsetAndEpoch),
    LastBatch(Option<Bytes>),
    /// The last field is the directory's new id, if that has changed.
    Restart(Box<Recovered>, Option<Loss>, Option<DirectoryId>),
    /// A Fetch whose sender offers a stream. Any number of pushes can precede its response.
    OfferStream {
        id: RequestId,
        via: Via,
        request: FetchRequest,
    },
    /// An acknowledgement in a stream. It gets no response.
    Acknowledge(FetchRequest),
    /// Like `BeginRead`, but the round does not wait for those in flight.
    BeginOverlappingRead,
    SnapshotVoters(Option<VoterSet>),
    /// The host of this epoch's leader has stopped, or has resumed, acknowledging packets. Repeat
    /// it while the host is silent, and follow it with a [`Tick`](Input::Tick).
    LeaderHost {
        epoch: Epoch,
        is_silent: bool,
    },
}

/// The immediate result of a [`Command`]. All later effects are in the [`Output`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Reply {
    Done,
    /// The command does not apply to the replica's role or log.
    Declined,
    Read(ReadTicket),
    TransferRefused(TransferError),
    RestartFailed(StartError),
}

impl Replica {
    /// Processes one command.
    pub fn handle(&mut self, now: Instant, command: Command, output: &mut Output) -> Reply {
        match command {
            Command::Step(input) => self.step(now, input, output),
            Command::OfferStream { id, via, request } => {
                let cx = &mut Context { offers_stream: true, ..Context::new(now, output) };
                self.dispatch(cx, Input::Request { id, via, request: Request::Fetch(request) });
            }
            Command::Acknowledge(request) => {
                let cx = &mut Context::new(now, output);
                self.on_acknowledgement(cx, request);
                self.finish(cx, false);
            }
            Command::BeginRead => return self.start_read(false),
            Command::BeginOverlappingRead => return self.start_read(true),
            Command::ReadIndex { epoch, index } => return self.note_read_index(epoch, index),
            Command::BeginTransfer { to, timeout } => {
                let refusal = self.start_transfer(now, to, timeout).err();
                return refusal.map_or(Reply::Done, Reply::TransferRefused);
            }
            Command::FetchProgress(id) => self.extend_fetch(now, id),
            Command::ForgetSnapshot(id) => {
                return if self.log.forget_snapshot(id) { Reply::Done } else { Reply::Declined };
            }
            Command::LastBatch(batch) => match &mut self.role {
                Role::Follower(Follower { comparison: Some(it), .. }) => it.batch = batch,
                _ => self.set_last_batch(batch),
            },
            Command::SnapshotVoters(voters) => self.set_snapshot_voters(voters),
            Command::LeaderHost { epoch, is_silent } => {
                return self.on_leader_host(now, epoch, is_silent);
            }
            Command::Restart(recovered, loss, new_directory_id) => {
                let (mut config, outbox) = (self.config.clone(), self.outbox.restarted());
                config.directory = new_directory_id.unwrap_or(config.directory);
                let known = Committed { is_exact: false, ..self.known_committed() };
                let committed = self.history.stored.map(|_| known);
                let stored = Stored {
                    is_retired: self.retirement.is_retired,
                    committed,
                    contradiction: self.dispute.stored,
                };
                match Replica::create(config, *recovered, loss, stored, outbox, now, output) {
                    Ok(replica) => *self = replica,
                    Err(error) => return Reply::RestartFailed(error),
                }
            }
        }
        Reply::Done
    }

    /// Processes a command that neither reads the time nor produces output.
    fn handle_untimed(&mut self, command: Command) -> Reply {
        self.handle(Instant::default(), command, &mut Output::default())
    }

    /// Starts to confirm the reads that have begun so far. Returns `None` unless this replica
    /// leads. The next step sends the requests, so follow this with a
    /// [`Tick`](Input::Tick).
    pub fn begin_read(&mut self) -> Option<ReadTicket> {
        let Reply::Read(ticket) = self.handle_untimed(Command::BeginRead) else { return None };
        Some(ticket)
    }

    /// Reports a read index from the leader of `epoch`. A follower takes it as a high watermark,
    /// so that its read does not wait for the next Fetch response. Returns whether to follow this
    /// with a [`Tick`](Input::Tick).
    pub fn on_read_index(&mut self, epoch: Epoch, index: Offset) -> bool {
        self.handle_untimed(Command::ReadIndex { epoch, index }) == Reply::Done
    }

    /// Starts to transfer the leadership to another voter, which has `timeout` to catch up. A
    /// transfer to the same voter continues. Follow this with a [`Tick`](Input::Tick).
    ///
    /// The transfer is over when the replica stops leading, or reports a
    /// [failure](Replica::transfer_failure).
    ///
    /// # Errors
    /// The replica does not lead, `to` is not another voter, or the leader is busy.
    pub fn begin_transfer(
        &mut self,
        now: Instant,
        to: NodeId,
        timeout: Duration,
    ) -> Result<(), TransferError> {
        match self.handle(now, Command::BeginTransfer { to, timeout }, &mut Output::default()) {
            Reply::TransferRefused(error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Reports that more of the response to a Fetch has arrived. This restarts the request timeout
    /// and, if the leader is the sender, the fetch timeout. It has no output, because deadlines
    /// only move later.
    ///
    /// Differs from Kafka, where a response that takes longer than these timeouts never arrives.
    pub fn on_fetch_progress(&mut self, now: Instant, id: CorrelationId) {
        self.handle(now, Command::FetchProgress(id), &mut Output::default());
    }

    /// Stops serving a snapshot, and returns whether its file may be deleted. The earliest and the
    /// latest snapshot stay, because the protocol depends on them.
    pub fn forget_snapshot(&mut self, id: OffsetAndEpoch) -> bool {
        self.handle_untimed(Command::ForgetSnapshot(id)) == Reply::Done
    }

    /// Supplies a batch to compare with the leader's. `read` returns the batch that contains an
    /// offset, and runs only if one is needed. Call this before the first step, and before each
    /// Fetch response.
    pub fn load_last_batch(&mut self, read: impl FnOnce(Offset) -> Option<Bytes>) {
        let is_loaded = self.comparison().map_or(self.has_last_batch(), |it| it.batch.is_some());
        if let Some(record) = self.record_to_compare().filter(|_| !is_loaded) {
            self.handle_untimed(Command::LastBatch(read(record.offset)));
        }
    }

    /// Supplies the voters in the first batch of a FetchSnapshot response. `read` runs only if they
    /// are needed. Call this before each such response.
    pub fn load_snapshot_voters(&mut self, read: impl FnOnce() -> Option<VoterSet>) {
        if self.snapshot_to_check().is_some() {
            self.handle_untimed(Command::SnapshotVoters(read()));
        }
    }

    /// Starts again on a directory that was reopened. Write ids start over, and responses to
    /// earlier requests are ignored.
    ///
    /// # Errors
    /// See [`StartError`]. The replica is unchanged.
    pub fn restart(
        &mut self,
        recovered: Recovered,
        loss: Option<Loss>,
        new_directory_id: Option<DirectoryId>,
        now: Instant,
        output: &mut Output,
    ) -> Result<(), StartError> {
        let command = Command::Restart(Box::new(recovered), loss, new_directory_id);
        match self.handle(now, command, output) {
            Reply::RestartFailed(error) => Err(error),
            _ => Ok(()),
        }
    }
}
