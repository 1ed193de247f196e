//! Linearizable reads, from their arrival until their index is confirmed and applied.
//!
//! The reads of one turn share a ticket on the leader. On a follower, all reads that arrive during
//! one ReadIndex request share the next. `docs/protocol/reads.md` has the safety argument.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use quorate_core::io::{CorrelationId, Input};
use quorate_core::message::{ErrorCode, Unreachable};
use quorate_core::read::{ReadState, ReadTicket};
use quorate_core::{Epoch, Instant, Offset};
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};

use super::{Driver, Replies};
use crate::service::ReplyId;

/// The shortest time between two searches for reads that have timed out.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(50);

/// The point at which a read completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadKind {
    /// The read index is confirmed.
    Index,
    /// The local state machine has also applied it.
    Barrier,
}

/// The reason why a linearizable read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader confirmed the read in time, or the local state machine is too far behind.
    #[error("the read timed out: no leader with a majority is reachable, or this node is behind")]
    TimedOut,
    /// The leader is a Java controller or Quorate 0.1.0.
    #[error("the leader is a Java controller or Quorate 0.1.0, and cannot confirm reads")]
    Unsupported,
    /// This node lacks the CLUSTER_ACTION permission on the leader.
    #[error("the leader denied the read: grant this node CLUSTER_ACTION on the cluster")]
    Unauthorized,
    /// The limit on waiting reads has been reached.
    #[error("too many reads are waiting: wait for earlier reads, then try again")]
    QueueFull,
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// A majority of the voters has another [digest](crate::app::App::digest) than this node.
    #[error("this node's state differs from that of most voters; use another node")]
    Diverged,
}

struct Read {
    id: ReplyId,
    /// `None` for the request of another node.
    kind: Option<ReadKind>,
    deadline: Instant,
}

/// A ReadIndex request in flight.
struct Request {
    id: CorrelationId,
    epoch: Epoch,
    deadline: Instant,
    reads: Vec<Read>,
}

#[derive(Default)]
pub(super) struct Reads {
    /// Reads that wait for a leader, or for the next request to it.
    queued: Vec<Read>,
    confirming: VecDeque<(ReadTicket, Vec<Read>)>,
    request: Option<Request>,
    /// The end of the backoff after a failed request.
    retry_at: Option<Instant>,
    /// Confirmed reads by their index.
    applying: BTreeMap<Offset, Vec<Read>>,
    pub(super) applied: Offset,
    count: usize,
    /// The time of the next search for reads that have timed out.
    expires_at: Instant,
}

impl Reads {
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.count == 0 {
            return None;
        }
        let request = self.request.as_ref().map(|request| request.deadline);
        Some(request.into_iter().chain(self.retry_at).fold(self.expires_at, Instant::min))
    }

    /// Removes the reads whose deadline is no later than `now`.
    fn take_expired(&mut self, now: Instant) -> Vec<Read> {
        let lists = std::iter::once(&mut self.queued)
            .chain(self.confirming.iter_mut().map(|(_, reads)| reads))
            .chain(self.request.iter_mut().map(|request| &mut request.reads))
            .chain(self.applying.values_mut());
        let (mut expired, mut next) = (Vec::new(), None);
        for reads in lists {
            expired.extend(reads.extract_if(.., |read| read.deadline <= now));
            next = reads.iter().map(|read| read.deadline).chain(next).min();
        }
        self.confirming.retain(|(_, reads)| !reads.is_empty());
        self.applying.retain(|_, reads| !reads.is_empty());
        self.expires_at = next.unwrap_or(now);
        expired
    }
}

impl<R: Replies> Driver<R> {
    /// Begins a linearizable read. It ends in one of the
    /// [`read_results`](super::Actions::read_results).
    pub fn on_linearizable_read(&mut self, now: Instant, id: ReplyId, kind: ReadKind) {
        self.queue_read(now, id, Some(kind));
    }

    /// Reports the [position](crate::apply::Applier::position) of the applier. Call it before each
    /// flush.
    pub fn on_applied(&mut self, position: Offset) {
        self.reads.applied = position;
    }

    /// Whether progress of the applier must wake the driver.
    pub fn waits_for_applier(&self) -> bool {
        !self.reads.applying.is_empty()
    }

    pub(super) fn on_remote_read(&mut self, now: Instant, id: ReplyId) {
        self.queue_read(now, id, None);
    }

    fn queue_read(&mut self, now: Instant, id: ReplyId, kind: Option<ReadKind>) {
        let read = Read { id, kind, deadline: now + self.limits.read_timeout };
        if self.reads.count == 0 {
            self.reads.expires_at = read.deadline;
        }
        self.reads.count += 1;
        if self.reads.count > self.limits.waiting_reads {
            return self.fail_reads([read], &ReadError::QueueFull);
        }
        self.reads.queued.push(read);
    }

    pub(super) fn run_reads(&mut self, now: Instant) {
        if self.reads.count == 0 {
            return;
        }
        self.settle_tickets();
        self.abandon_request(now);
        if !self.reads.queued.is_empty() {
            self.start_reads(now);
        }
        while let Some(entry) = self.reads.applying.first_entry()
            && *entry.key() <= self.reads.applied
        {
            let (index, reads) = entry.remove_entry();
            self.reads.count -= reads.len();
            self.actions.read_results.extend(reads.iter().map(|read| (read.id, Ok(index))));
        }
        if self.reads.expires_at <= now {
            let expired = self.reads.take_expired(now);
            self.reads.expires_at = self.reads.expires_at.max(now + EXPIRY_INTERVAL);
            self.fail_reads(expired, &ReadError::TimedOut);
        }
    }

    /// Gives the queued reads a ticket or a request, which must be created after they began.
    fn start_reads(&mut self, now: Instant) {
        if let Some(ticket) = self.replica.begin_read() {
            self.reads.confirming.push_back((ticket, take(&mut self.reads.queued)));
            self.step(now, Input::Tick);
            // A sole voter needs no round.
            return self.settle_tickets();
        }
        self.reject_remote_reads();
        let timeout = self.calls.request_timeout;
        if self.reads.request.is_none()
            && self.reads.retry_at.is_none()
            && !self.reads.queued.is_empty()
            && let Some(id) = self.call_extension(ExtensionRequest::ReadIndex, timeout)
        {
            let (epoch, reads) = (self.replica.epoch_and_leader().0, take(&mut self.reads.queued));
            self.reads.request = Some(Request { id, epoch, deadline: now + timeout, reads });
        }
    }

    fn settle_tickets(&mut self) {
        while let Some((ticket, reads)) = self.reads.confirming.front_mut() {
            match self.replica.read_state(ticket) {
                ReadState::Confirmed(index) => {
                    let (epoch, reads) = (self.replica.epoch_and_leader().0, take(reads));
                    self.confirm_reads(reads, epoch, index);
                }
                ReadState::Lost => self.reads.queued.append(reads),
                _ => return,
            }
            self.reads.confirming.pop_front();
        }
    }

    /// Gives up a request that has timed out, or whose leader has been replaced.
    fn abandon_request(&mut self, now: Instant) {
        let epoch = self.replica.epoch_and_leader().0;
        if let Some(old) = self.reads.request.take_if(|it| it.deadline <= now || it.epoch < epoch) {
            self.reads.queued.extend(old.reads);
        }
        self.reads.retry_at.take_if(|at| *at <= now);
    }

    pub(super) fn on_read_index_response(
        &mut self,
        now: Instant,
        id: CorrelationId,
        response: &Result<ExtensionResponse, Unreachable>,
    ) {
        let Some(Request { reads, .. }) = self.reads.request.take_if(|it| it.id == id) else {
            return;
        };
        match *response {
            Ok(ExtensionResponse::ReadIndex(Ok((epoch, index)))) => {
                if self.replica.on_read_index(epoch, index) {
                    self.step(now, Input::Tick);
                }
                self.confirm_reads(reads, epoch, index);
            }
            Ok(ExtensionResponse::ReadIndex(Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))) => {
                self.fail_reads(reads, &ReadError::Unauthorized);
            }
            Err(Unreachable::UnsupportedVersion) => self.fail_reads(reads, &ReadError::Unsupported),
            _ => {
                self.reads.queued.extend(reads);
                self.reads.retry_at = Some(now + self.calls.retry_backoff);
            }
        }
    }

    fn confirm_reads(&mut self, mut reads: Vec<Read>, epoch: Epoch, index: Offset) {
        for read in reads.extract_if(.., |read| read.kind != Some(ReadKind::Barrier)) {
            self.reads.count -= 1;
            if read.kind.is_some() {
                self.actions.read_results.push((read.id, Ok(index)));
            } else {
                let response = ExtensionResponse::ReadIndex(Ok((epoch, index)));
                self.actions.extension_responses.push((read.id, response));
            }
        }
        if !reads.is_empty() {
            self.reads.applying.entry(index).or_default().append(&mut reads);
        }
    }

    /// Only a leader serves other nodes. They retry at the leader that they learn of next.
    fn reject_remote_reads(&mut self) {
        for read in self.reads.queued.extract_if(.., |read| read.kind.is_none()) {
            self.reads.count -= 1;
            let response = ExtensionResponse::ReadIndex(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
            self.actions.extension_responses.push((read.id, response));
        }
    }

    fn fail_reads(&mut self, reads: impl IntoIterator<Item = Read>, error: &ReadError) {
        for read in reads {
            self.reads.count -= 1;
            if read.kind.is_some() {
                self.actions.read_results.push((read.id, Err(error.clone())));
            } else {
                let response = ExtensionResponse::ReadIndex(Err(ErrorCode::REQUEST_TIMED_OUT));
                self.actions.extension_responses.push((read.id, response));
            }
        }
    }

    pub(super) fn stop_reads(&mut self) {
        let all = self.reads.take_expired(Instant::from_start(Duration::MAX));
        self.fail_reads(all, &ReadError::Stopped);
    }
}
