//! Linearizable reads, from their arrival until their index is confirmed and applied.
//!
//! All queued reads share the next confirmation: a round on the leader, or a ReadIndex request on a
//! follower. `docs/protocol/reads.md` has the safety argument.
//!
//! **A linearizable read, from end to end.** This module batches it, and `core/read.rs` confirms
//! the leadership with a round of BeginQuorumEpoch requests. A follower requests the read index
//! through `network/extension.rs`.

mod pacer;

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use quorate_core::io::{CorrelationId, Input, Reply};
use quorate_core::message::{ErrorCode, Unreachable};
use quorate_core::read::{ReadState, ReadTicket, Requester};
use quorate_core::wording::term;
use quorate_core::{Epoch, Instant, Offset};
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};

use self::pacer::Pacer;
use super::{Driver, Replies};
use crate::service::ReplyId;

/// The shortest time between two searches for reads that have timed out.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(50);

/// The point at which a read completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// The leader does not support reads, because it is an older release or another implementation.
    #[error(
        "the leader is {}an older release, and cannot confirm reads",
        term("a Java controller or ", "")
    )]
    Unsupported,
    /// The leader's authorizer has denied the request.
    #[error(
        "the leader denied the read: {}",
        term(
            "grant this node CLUSTER_ACTION on the cluster",
            "let its authorizer accept this node"
        )
    )]
    Unauthorized,
    /// The limit on waiting reads has been reached.
    #[error("too many reads are waiting: wait for earlier reads, then try again")]
    QueueFull,
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// A majority of the voters has another digest of the state than this node.
    #[error("this node's state differs from that of most voters; use another node")]
    Diverged,
}

struct Read {
    id: ReplyId,
    /// `None` for the request of another node.
    kind: Option<ReadKind>,
    deadline: Instant,
}

/// A round or a request in flight, which was created after its reads began.
struct Confirmation {
    by: Proof,
    epoch: Epoch,
    /// The offset that this node knew to be committed. No index of its own history is below it.
    committed: Offset,
    sent: Instant,
    /// The number of earlier confirmations that were in flight at that time.
    ahead: usize,
    reads: Vec<Read>,
}

#[derive(Clone, Copy, PartialEq)]
enum Proof {
    Round(ReadTicket),
    Request(CorrelationId),
}

#[derive(Default)]
pub(super) struct Reads {
    /// Reads that wait for a leader, or for the next confirmation.
    queued: Vec<Read>,
    /// Oldest first. All are of one kind and one epoch.
    confirming: VecDeque<Confirmation>,
    pacer: Pacer,
    /// The time at which the pacer lets the queued reads start.
    starts_at: Option<Instant>,
    /// The timeout of the latest request, which covers the earlier ones.
    times_out_at: Option<Instant>,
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
        let timeout = self.times_out_at.filter(|_| !self.confirming.is_empty());
        let timers = [self.starts_at, timeout, self.retry_at];
        Some(timers.into_iter().flatten().fold(self.expires_at, Instant::min))
    }

    /// Whether a confirmation can start now. If only the pacer delays it, this sets a timer.
    fn may_start(&mut self, now: Instant) -> bool {
        let Some(latest) = self.confirming.back() else { return true };
        let Some(gap) = self.pacer.gap(self.confirming.len()) else { return false };
        self.starts_at = Some(latest.sent + gap).filter(|at| now < *at);
        self.starts_at.is_none()
    }

    /// Removes the oldest confirmations, and returns their reads.
    fn take_oldest(&mut self, count: usize) -> Vec<Read> {
        let mut lists = self.confirming.drain(..count).map(|it| it.reads);
        let mut reads = lists.next().unwrap_or_default();
        reads.extend(lists.flatten());
        reads
    }

    /// Removes a confirmation that has succeeded, and the earlier ones, which it covers.
    fn take_confirmed(&mut self, now: Instant, place: usize) -> Vec<Read> {
        let Confirmation { sent, ahead, .. } = self.confirming[place];
        self.pacer.on_confirmed(now.since(sent), ahead);
        self.take_oldest(place + 1)
    }

    fn queue_again(&mut self) {
        let reads = self.take_oldest(self.confirming.len());
        self.queued.extend(reads);
    }

    /// Discards every index, because it may come from a leader of another history.
    fn start_again(&mut self) {
        self.queue_again();
        self.queued.extend(take(&mut self.applying).into_values().flatten());
    }

    /// Removes the reads whose deadline is no later than `now`.
    fn take_expired(&mut self, now: Instant) -> Vec<Read> {
        let lists = std::iter::once(&mut self.queued)
            .chain(self.confirming.iter_mut().map(|it| &mut it.reads))
            .chain(self.applying.values_mut());
        let (mut expired, mut next) = (Vec::new(), None);
        for reads in lists {
            expired.extend(reads.extract_if(.., |read| read.deadline <= now));
            next = reads.iter().map(|read| read.deadline).chain(next).min();
        }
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

    pub(super) fn on_remote_read(&mut self, now: Instant, id: ReplyId, sender: Option<Requester>) {
        if let Some(sender) = sender
            && let Some(index) = self.replica.index_for(&sender)
        {
            let response = ExtensionResponse::ReadIndex(Ok((sender.epoch, index)));
            return self.actions.extension_responses.push((id, response));
        }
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
        if !self.replica.may_read() {
            self.reads.start_again();
        }
        self.settle_rounds(now);
        self.abandon_requests(now);
        self.reads.starts_at = None;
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

    /// Gives the queued reads a round or a request, which must be created after they began.
    fn start_reads(&mut self, now: Instant) {
        let leads = self.replica.leading_epoch().is_some();
        if !leads {
            self.reject_remote_reads();
        }
        if self.reads.queued.is_empty() || !self.replica.may_read() || !self.reads.may_start(now) {
            return;
        }
        let ahead = self.reads.confirming.len();
        let epoch = self.replica.epoch_and_leader().0;
        let by = if leads { self.start_round(now, ahead > 0) } else { self.start_request(now) };
        let Some(by) = by else { return };
        let reads = take(&mut self.reads.queued);
        let committed = self.replica.known_committed().offset;
        self.reads.confirming.push_back(Confirmation {
            by,
            epoch,
            committed,
            sent: now,
            ahead,
            reads,
        });
        self.reads.times_out_at = (!leads).then(|| now + self.calls.request_timeout);
        // A sole voter needs no response.
        self.settle_rounds(now);
    }

    fn start_round(&mut self, now: Instant, overlaps: bool) -> Option<Proof> {
        let Reply::Read(ticket) = self.step(now, Input::BeginRead { overlaps }) else {
            return None;
        };
        Some(Proof::Round(ticket))
    }

    fn start_request(&mut self, now: Instant) -> Option<Proof> {
        if self.reads.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        let sender = self.replica.requester();
        let request = sender.map_or(ExtensionRequest::ReadIndex, ExtensionRequest::VoterReadIndex);
        self.call_extension(request, self.calls.request_timeout).map(Proof::Request)
    }

    fn settle_rounds(&mut self, now: Instant) {
        while let Some(&Confirmation { by: Proof::Round(ticket), epoch, .. }) =
            self.reads.confirming.front()
        {
            match self.replica.read_state(&ticket) {
                ReadState::Confirmed(index) => {
                    let reads = self.reads.take_confirmed(now, 0);
                    self.confirm_reads(reads, epoch, index);
                }
                ReadState::Lost => self.reads.queue_again(),
                _ => return,
            }
        }
    }

    /// Gives up the requests if the latest has timed out, or if their leader has been replaced.
    fn abandon_requests(&mut self, now: Instant) {
        let epoch = self.replica.epoch_and_leader().0;
        let has_timed_out = self.reads.times_out_at.is_some_and(|at| at <= now);
        if self.reads.confirming.back().is_some_and(|it| has_timed_out || it.epoch != epoch) {
            self.reads.queue_again();
        }
        self.reads.retry_at.take_if(|at| *at <= now);
    }

    pub(super) fn on_read_index_response(
        &mut self,
        now: Instant,
        id: CorrelationId,
        response: &Result<ExtensionResponse, Unreachable>,
    ) {
        let place = self.reads.confirming.iter().position(|it| it.by == Proof::Request(id));
        let Some(place) = place else { return };
        let request = &self.reads.confirming[place];
        // Another cluster can respond at the leader's address. Only the leader of the request's
        // epoch has been compared with this log.
        let is_own_leader = |epoch: Epoch, index: Offset| {
            epoch == request.epoch && index >= request.committed && self.replica.may_read()
        };
        let error = match *response {
            Ok(ExtensionResponse::ReadIndex(Ok((epoch, index)))) if is_own_leader(epoch, index) => {
                self.step(now, Input::ReadIndex { epoch, index });
                let reads = self.reads.take_confirmed(now, place);
                return self.confirm_reads(reads, epoch, index);
            }
            Ok(ExtensionResponse::ReadIndex(Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))) => {
                ReadError::Unauthorized
            }
            Err(Unreachable::UnsupportedVersion) => ReadError::Unsupported,
            // A later request covers these reads.
            _ if place + 1 < self.reads.confirming.len() => return,
            _ => {
                self.reads.retry_at = Some(now + self.calls.retry_backoff);
                return self.reads.queue_again();
            }
        };
        let reads = self.reads.take_oldest(place + 1);
        self.fail_reads(reads, &error);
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
