//! The writes of one node, from their submission until the node applies them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;
use quorate_core::message::ErrorCode;
use quorate_core::{Epoch, Instant, Offset};
use quorate_driver::service::Context;
use quorate_wire::message::{EnvelopeRequest, EnvelopeResponse};

use super::forward::{Forward, MAX_RECORDS, take_rejection};
use super::{Output, Proposal, Update, WriteError};

/// The size of a batch, unless one record is larger.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_HEADER_BYTES: usize = 61;

/// The token of a write, with its offset and reply or its error.
type Finished<T, R> = (T, Result<(Offset, Output<R>), WriteError>);

/// Sends writes to the leader in batches, and never appends a command twice.
///
/// Each write is sent to the leader of one epoch, which appends it in that epoch or not at all.
/// Epochs never decrease along the log. So once this node applies a batch of a later epoch without
/// having seen the write, the write is lost and can be sent again. That proof fails only if a
/// snapshot has replaced a part of the log in between.
///
/// `T` is the caller's token for a write, and `R` the type of replies.
#[derive(Debug)]
pub struct Writer<T, R> {
    id: u64,
    cluster: String,
    max_record_bytes: usize,
    last_number: u64,
    /// By number, which is also the order of their deadlines.
    writes: BTreeMap<u64, Write<T>>,
    unsent: BTreeSet<u64>,
    applied_epoch: Epoch,
    last_request: u64,
    /// The forwarded requests that have no response yet, oldest first.
    requests: Vec<Request>,
    finished: Vec<Finished<T, R>>,
    is_stopped: bool,
}

#[derive(Debug)]
struct Write<T> {
    token: T,
    record: Bytes,
    deadline: Instant,
    is_repeatable: bool,
    /// The epoch whose leader may have appended the record.
    sent: Option<Epoch>,
    /// Whether a loaded snapshot may include the record.
    may_be_applied: bool,
}

#[derive(Debug)]
struct Request {
    /// The leader takes each slot for a writer of its own, with one request at a time.
    slot: u32,
    batch: Batch,
    envelope: EnvelopeRequest,
    is_retry: bool,
}

/// Writes for the leader of one epoch.
#[derive(Debug)]
pub struct Batch {
    epoch: Epoch,
    numbers: Vec<u64>,
}

impl<T, R> Writer<T, R> {
    /// Creates a writer. Its `id` must be random, and differ at each start.
    pub fn new(id: u64, cluster: &str, max_batch_bytes: usize) -> Writer<T, R> {
        let overhead = BATCH_HEADER_BYTES + Context::RECORD_OVERHEAD;
        Writer {
            id,
            cluster: cluster.to_owned(),
            max_record_bytes: max_batch_bytes.saturating_sub(overhead),
            last_number: 0,
            writes: BTreeMap::new(),
            unsent: BTreeSet::new(),
            applied_epoch: Epoch(0),
            last_request: 0,
            requests: Vec::new(),
            finished: Vec::new(),
            is_stopped: false,
        }
    }

    /// Queues a write. Deadlines must not decrease, and the caller bounds the number of writes.
    pub fn submit(&mut self, proposal: Proposal, deadline: Instant, token: T) {
        let (bytes, limit) = (proposal.size(), self.max_record_bytes);
        if self.is_stopped {
            return self.finished.push((token, Err(WriteError::Stopped)));
        } else if bytes > limit {
            return self.finished.push((token, Err(WriteError::TooLarge { bytes, limit })));
        }
        self.last_number += 1;
        let is_repeatable = proposal.is_repeatable();
        let record = proposal.into_record(self.id, self.last_number);
        let write =
            Write { token, record, deadline, is_repeatable, sent: None, may_be_applied: false };
        self.writes.insert(self.last_number, write);
        self.unsent.insert(self.last_number);
    }

    /// Removes the writes that have ended, each with its offset and reply or its error.
    pub fn take_finished(&mut self) -> Vec<Finished<T, R>> {
        mem::take(&mut self.finished)
    }

    /// Whether there is anything to send to the leader of `epoch`.
    pub fn has_work(&self, epoch: Epoch) -> bool {
        let must_retry = self.requests.iter().any(|request| request.batch.epoch == epoch);
        epoch >= self.applied_epoch && (must_retry || !self.unsent.is_empty())
    }

    /// Takes the records for one append, on a node that leads `epoch`.
    pub fn next_batch(&mut self, epoch: Epoch) -> Option<(Batch, Vec<Bytes>)> {
        if epoch < self.applied_epoch {
            return None;
        }
        let (mut numbers, mut records, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(&number) = self.unsent.first()
            && let Some(write) = self.writes.get_mut(&number)
        {
            bytes += write.record.len() + Context::RECORD_OVERHEAD;
            let is_full = bytes > BATCH_BYTES.min(self.max_record_bytes);
            if (is_full && !records.is_empty()) || records.len() == MAX_RECORDS {
                break;
            }
            self.unsent.pop_first();
            write.sent = Some(epoch);
            numbers.push(number);
            records.push(write.record.clone());
        }
        (!records.is_empty()).then_some((Batch { epoch, numbers }, records))
    }

    /// Queues the writes of a batch again, after the leader has definitely not appended it.
    pub fn on_not_appended(&mut self, batch: &Batch) {
        for number in &batch.numbers {
            if self.recall(*number, batch.epoch) {
                self.unsent.insert(*number);
            }
        }
    }

    /// Returns the request for the leader of `epoch`, on any other node. It is the same request
    /// until there is a [response](Writer::on_response), and the leader appends it once.
    ///
    /// The slots whose bits are set in `busy` have a request in flight. The result includes the slot
    /// of the new request.
    pub fn next_request(&mut self, epoch: Epoch, busy: u32) -> Option<(u32, EnvelopeRequest)> {
        let is_due = |it: &&mut Request| it.batch.epoch == epoch && busy & (1 << it.slot) == 0;
        if let Some(request) = self.requests.iter_mut().find(is_due) {
            request.is_retry = true;
            return Some((request.slot, request.envelope.clone()));
        }
        let slot = Some(busy.trailing_ones()).filter(|slot| *slot < u32::BITS)?;
        let (batch, records) = self.next_batch(epoch)?;
        self.last_request += 1;
        let (cluster, writer, number) =
            (self.cluster.clone(), self.id ^ u64::from(slot), self.last_request);
        let forward = Forward { cluster, epoch, writer, number, records };
        let envelope = forward.encode().expect("the fields are smaller than 4 GiB");
        self.requests.retain(|request| request.slot != slot);
        self.requests.push(Request { slot, batch, envelope: envelope.clone(), is_retry: false });
        Some((slot, envelope))
    }

    /// Passes in the response to the request in a slot. Returns `false` if the next must back off.
    pub fn on_response(&mut self, slot: u32, response: &EnvelopeResponse) -> bool {
        let error = ErrorCode(response.error_code);
        // After a refused retry, the first attempt may still arrive and be appended.
        let is_final = |it: &Request| it.slot == slot && (error == ErrorCode::NONE || !it.is_retry);
        let Some(index) = self.requests.iter().position(is_final) else { return false };
        let batch = self.requests.remove(index).batch;
        match error {
            ErrorCode::NONE => {
                let mut data = response.response_data.as_deref().unwrap_or_default();
                while !data.is_empty()
                    && let Ok((index, reason)) = take_rejection(&mut data)
                    && let Some(number) = batch.numbers.get(index)
                {
                    self.reject(*number, batch.epoch, reason);
                }
            }
            ErrorCode::NOT_LEADER_OR_FOLLOWER => self.on_not_appended(&batch),
            _ => batch.numbers.iter().for_each(|n| self.reject(*n, batch.epoch, error.to_string())),
        }
        error == ErrorCode::NONE
    }

    /// Passes in an update of this node's [`Machine`](super::Machine).
    pub fn on_update(&mut self, update: Update<R>) {
        match update {
            Update::Applied(end, results) => {
                for applied in results {
                    if let Some(write) = self.remove(applied.number) {
                        let result = applied.result.map(|output| (applied.offset, output));
                        self.finished.push((write.token, result));
                    }
                }
                self.on_epoch(end.epoch);
            }
            Update::Control(end) => self.on_epoch(end.epoch),
            Update::Loaded(id) => {
                for (number, write) in &mut self.writes {
                    if write.sent.is_some_and(|epoch| epoch <= id.epoch) {
                        write.may_be_applied = true;
                        if write.is_repeatable {
                            write.sent = None;
                            self.unsent.insert(*number);
                        }
                    }
                }
                self.on_epoch(id.epoch);
            }
            Update::Failed(_) => self.stop(),
            Update::Level(_) => {}
        }
    }

    /// The deadline of the oldest write.
    pub fn deadline(&self) -> Option<Instant> {
        self.writes.values().next().map(|write| write.deadline)
    }

    /// Fails the writes whose deadline has passed.
    pub fn expire(&mut self, now: Instant) {
        while let Some((&number, write)) = self.writes.first_key_value()
            && write.deadline <= now
        {
            self.fail(number, WriteError::Unavailable);
        }
        // A request that nobody waits for must not hold up later writes. If it still arrives after
        // the next one, the leader ignores it.
        let is_awaited = |number: &u64| self.writes.contains_key(number);
        self.requests.retain(|request| request.batch.numbers.iter().any(is_awaited));
    }

    /// Fails all writes, including later ones.
    pub fn stop(&mut self) {
        self.is_stopped = true;
        while let Some((&number, _)) = self.writes.first_key_value() {
            self.fail(number, WriteError::Stopped);
        }
    }

    /// Resolves the writes that were sent in earlier epochs, which the log has now passed.
    fn on_epoch(&mut self, epoch: Epoch) {
        if epoch <= self.applied_epoch {
            return;
        }
        self.applied_epoch = epoch;
        self.requests.retain(|request| request.batch.epoch >= epoch);
        let mut unknown = Vec::new();
        for (number, write) in &mut self.writes {
            if write.sent.take_if(|sent| *sent < epoch).is_none() {
                continue;
            }
            if write.may_be_applied && !write.is_repeatable {
                unknown.push(*number);
            } else {
                self.unsent.insert(*number);
            }
        }
        unknown.into_iter().for_each(|number| self.fail(number, WriteError::Unknown));
    }

    /// Records that the leader of `epoch` did not append a write. Returns whether it was sent
    /// there.
    fn recall(&mut self, number: u64, epoch: Epoch) -> bool {
        let write = self.writes.get_mut(&number);
        write.is_some_and(|write| write.sent.take_if(|sent| *sent == epoch).is_some())
    }

    fn reject(&mut self, number: u64, epoch: Epoch, reason: String) {
        if self.recall(number, epoch) {
            self.fail(number, WriteError::Rejected(reason));
        }
    }

    /// Ends a write with `error` if it is in no log, and otherwise with an unknown outcome.
    fn fail(&mut self, number: u64, error: WriteError) {
        if let Some(write) = self.remove(number) {
            let is_unknown = write.sent.is_some() || write.may_be_applied;
            let error = if is_unknown { WriteError::Unknown } else { error };
            self.finished.push((write.token, Err(error)));
        }
    }

    fn remove(&mut self, number: u64) -> Option<Write<T>> {
        self.unsent.remove(&number);
        self.writes.remove(&number)
    }
}
