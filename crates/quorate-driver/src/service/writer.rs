//! The uncommitted appends of a leading service, and the responses that wait for them.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{Epoch, Offset};

use super::{ReplyId, ServiceAction, Ticket};

/// Builds the response for a request whose outcome is unknown; `None` closes the connection.
pub(super) type Fallback = Box<dyn FnOnce() -> Option<Bytes> + Send>;

/// The state of one epoch in which the service leads.
pub(super) struct Writer {
    pub(super) epoch: Epoch,
    /// A lower bound of the offset of the next record.
    pub(super) next_offset: Offset,
    /// The size of all uncommitted appends and held responses.
    pub(super) bytes: usize,
    /// In ticket order.
    uncommitted: VecDeque<Append>,
    /// The number of records whose offsets are not known yet.
    unplaced_records: usize,
    /// Whether the service had unfinished work after the last event.
    is_working: bool,
    /// The last append that can belong to such work.
    work_end: Option<Ticket>,
}

struct Append {
    ticket: Ticket,
    records: usize,
    bytes: usize,
    end: Option<Offset>,
    held: Vec<Held>,
}

struct Held {
    id: ReplyId,
    response: Bytes,
    fallback: Fallback,
}

impl Writer {
    pub(super) fn new(epoch: Epoch, next_offset: Offset) -> Writer {
        Writer {
            epoch,
            next_offset,
            bytes: 0,
            uncommitted: VecDeque::new(),
            unplaced_records: 0,
            is_working: false,
            work_end: None,
        }
    }

    /// Records whether the service has unfinished work after an event.
    pub(super) fn set_working(&mut self, is_working: bool) {
        if std::mem::replace(&mut self.is_working, is_working) || is_working {
            self.work_end = self.uncommitted.back().map(|append| append.ticket);
        }
    }

    /// Whether work is unfinished, or finished but not yet committed.
    pub(super) fn is_busy(&self) -> bool {
        let oldest = self.uncommitted.front().map(|append| append.ticket);
        self.is_working || (oldest.is_some() && oldest <= self.work_end)
    }

    pub(super) fn append(&mut self, ticket: Ticket, records: usize, bytes: usize) {
        self.next_offset = self.next_offset.plus(records);
        self.unplaced_records += records;
        self.bytes += bytes;
        self.uncommitted.push_back(Append { ticket, records, bytes, end: None, held: Vec::new() });
    }

    /// Holds a response until every append so far is committed. Returns it if there is none.
    pub(super) fn hold(
        &mut self,
        id: ReplyId,
        response: Bytes,
        fallback: Fallback,
    ) -> Option<Bytes> {
        let Some(last) = self.uncommitted.back_mut() else { return Some(response) };
        last.bytes += response.len();
        self.bytes += response.len();
        last.held.push(Held { id, response, fallback });
        None
    }

    /// Records the end offset of an append. Returns `false` for a ticket of an earlier epoch.
    pub(super) fn on_appended(&mut self, ticket: Ticket, end: Offset) -> bool {
        let Ok(index) = self.uncommitted.binary_search_by_key(&ticket, |append| append.ticket)
        else {
            return false;
        };
        let append = &mut self.uncommitted[index];
        append.end = Some(end);
        self.unplaced_records -= append.records;
        self.next_offset = self.next_offset.max(end.plus(self.unplaced_records));
        true
    }

    /// Sends the responses whose appends end at or below `committed`.
    pub(super) fn release(&mut self, committed: Offset, actions: &mut Vec<ServiceAction>) {
        let is_committed = |append: &mut Append| append.end.is_some_and(|end| end <= committed);
        while let Some(append) = self.uncommitted.pop_front_if(is_committed) {
            self.bytes -= append.bytes;
            for Held { id, response, .. } in append.held {
                actions.push(ServiceAction::Reply { id, response: Some(response) });
            }
        }
    }

    /// Ends the epoch, and sends the fallback of every held response.
    pub(super) fn abandon(self, actions: &mut Vec<ServiceAction>) {
        for held in self.uncommitted.into_iter().flat_map(|append| append.held) {
            actions.push(ServiceAction::Reply { id: held.id, response: (held.fallback)() });
        }
    }
}
