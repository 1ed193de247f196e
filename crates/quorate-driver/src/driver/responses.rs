//! Incoming requests, and their responses with records from memory or from disk.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Instant;
use quorate_core::io::{Input, RequestId};
use quorate_core::message::{FetchOutcome, LogRange, Request, Response, Via};
use quorate_rpc::stream::Mark;

use super::{Driver, Replies};
use crate::cold::{ColdRead, Source};
use crate::{Filled, unreadable};

/// A request to which the replica has not responded yet.
pub(super) struct PendingRequest<T> {
    reply: T,
    is_observer: bool,
    is_catching_up: bool,
    has_pushed: bool,
}

impl<R: Replies> Driver<R> {
    /// Passes in a request that arrived on a listener.
    pub fn on_request(&mut self, now: Instant, via: Via, request: Request, reply: R::Request) {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        let is_observer = match &request {
            // A voter that compares its log must not queue behind the brokers.
            Request::Fetch(fetch) if !fetch.replica.id.is_replica() && fetch.max_bytes == 1 => {
                false
            }
            Request::Fetch(fetch) => !self.replica.voters().contains(&fetch.replica),
            Request::FetchSnapshot(fetch) => !self.replica.voters().contains(&fetch.replica),
            _ => false,
        };
        if let Some(spares) = &mut self.spares {
            spares.on_request(now, &request);
        }
        if let (Request::Fetch(fetch), false) = (&request, is_observer) {
            self.alarms.attendance.on_fetch(now, fetch);
        }
        let is_catching_up = self.track_fetcher(now, &request);
        let input = match (request, R::mark(&reply)) {
            (Request::Fetch(request), Some(Mark::Acknowledgement)) => {
                self.step(now, Input::Acknowledgement(request));
                return;
            }
            (Request::Fetch(request), Some(Mark::Offer)) if self.limits.pipelining => {
                Input::OfferStream { id, via, request }
            }
            (request, _) => Input::Request { id, via, request },
        };
        let pending = PendingRequest { reply, is_observer, is_catching_up, has_pushed: false };
        self.requests.insert(id, pending);
        self.step(now, input);
    }

    /// Takes back a read that the [`ColdReader`](crate::cold::ColdReader) has finished.
    pub fn on_read(&mut self, now: Instant, mut read: ColdRead<R::Request>, took: Duration) {
        if let Some(damage) = read.damage.take() {
            self.on_damage(now, *damage);
        }
        self.reads_in_flight -= 1;
        if read.is_observer {
            self.observers.on_read(now, took);
        }
        self.finish_read(read);
    }

    /// Responds to some observers, if it is their turn. If this returns true, send the responses
    /// and then call [`Driver::on_observers_served`].
    pub fn serve_observers(&mut self, now: Instant) -> bool {
        let is_busy = self.is_busy(now);
        let has_round = self.observers.has_round(now, is_busy);
        if has_round {
            let (mut responses, mut bytes) = (0, 0);
            while let Some((reply, response)) = self.observers.pop(responses, bytes) {
                if !R::is_request_closed(&reply) {
                    responses += 1;
                    bytes += self.respond(now, reply, response, true);
                }
            }
        }
        if let Some(read) = self.observers.pop_cold(now, is_busy, Self::is_abandoned) {
            self.start_read(read);
        }
        has_round
    }

    /// Reports how long a round of observer responses took, which sets the pause after it.
    pub fn on_observers_served(&mut self, began: Instant, ended: Instant) {
        self.observers.on_round(ended, ended.since(began));
        self.appends.on_round(began, ended);
    }

    pub(super) fn observer_deadline(&self, now: Instant) -> Option<Instant> {
        let due = self.observers.due(now, self.is_busy(now))?;
        // Stop throttling observers once the client has stopped appending.
        let idle = self.appends.expected_until().filter(|at| *at > now);
        Some(idle.map_or(due, |idle| idle.min(due)))
    }

    pub(super) fn route_response(
        &mut self,
        now: Instant,
        id: RequestId,
        response: Response<LogRange>,
    ) {
        let Some(PendingRequest { reply, is_observer, is_catching_up, .. }) =
            self.requests.remove(&id)
        else {
            if let Some(spares) = &mut self.spares {
                spares.on_response(id, &response);
            }
            return self.respond_to_service(id, &response);
        };
        let immediate = match is_observer {
            true => self.observers.push(reply, response, is_catching_up),
            false => Some((reply, response)),
        };
        if let Some((reply, response)) = immediate {
            self.respond(now, reply, response, is_observer);
        }
    }

    /// Sends a push from memory. One that needs the disk becomes the final response, because later
    /// pushes would overtake it. The replica's remaining messages in that stream are dropped.
    pub(super) fn push(&mut self, now: Instant, fetch: RequestId, response: Response<LogRange>) {
        let Some(pending) = self.requests.get_mut(&fetch) else { return };
        match self.log.fill(response) {
            Filled::Ready(response, records) => {
                pending.has_pushed = true;
                let push = R::for_push(&pending.reply).map(|reply| (reply, response, records));
                self.actions.responses.extend(push);
            }
            Filled::Cold(_, mut response) | Filled::Slice(_, mut response) => {
                // The records of a final response begin at an offset that the follower has named.
                if let Response::Fetch(fetch) = &mut response
                    && let FetchOutcome::Records(range) = &mut fetch.outcome
                    && pending.has_pushed
                {
                    range.to = range.from;
                }
                self.route_response(now, fetch, response);
            }
        }
    }

    /// Whether observers are throttled.
    fn is_busy(&self, now: Instant) -> bool {
        self.stopping.is_none() && (self.is_committing() || self.appends.is_expected(now))
    }

    /// Responds from memory or queues a disk read. Returns the bytes of records sent now.
    fn respond(
        &mut self,
        now: Instant,
        reply: R::Request,
        mut response: Response<LogRange>,
        is_observer: bool,
    ) -> usize {
        if let Response::DescribeReplica(description) = &mut response {
            self.snapshots.describe_downloads(now, description);
            self.actions.responses.push((reply, response, Vec::new()));
            return 0;
        }
        let (source, response) = match self.log.fill(response) {
            Filled::Ready(response, records) => {
                let bytes = records.iter().map(Bytes::len).sum();
                self.actions.responses.push((reply, response, records));
                return bytes;
            }
            Filled::Cold(range, response) => (Source::Log(range), response),
            Filled::Slice(range, response) => {
                self.snapshots.served.on_chunk(range.id, now);
                (Source::Snapshot(range), response)
            }
        };
        let read = ColdRead { source, response, reply, is_observer, records: None, damage: None };
        let is_in_progress = matches!(source, Source::Snapshot(range) if range.position > 0);
        if !is_observer {
            self.start_read(read);
        } else if let Some(rejected) =
            self.observers.push_cold(read, is_in_progress, Self::is_abandoned)
        {
            self.finish_read(rejected);
        }
        0
    }

    fn start_read(&mut self, read: ColdRead<R::Request>) {
        // Observers have their own limit, and only one read in flight.
        if read.is_observer || self.reads_in_flight < self.limits.cold_reads {
            self.reads_in_flight += 1;
            self.actions.reads.push(read);
        } else {
            // The read fails, and the fetcher retries after a backoff.
            self.finish_read(read);
        }
    }

    fn finish_read(&mut self, read: ColdRead<R::Request>) {
        let (response, records) = match (read.records, read.source) {
            (Some(records), Source::Log(range)) => {
                self.log.fill_cold(range, read.response, records)
            }
            (Some(chunk), Source::Snapshot(_)) => (with_chunk_len(read.response, &chunk), chunk),
            (None, _) => (unreadable(read.response), Vec::new()),
        };
        self.actions.responses.push((read.reply, response, records));
    }

    fn is_abandoned(read: &ColdRead<R::Request>) -> bool {
        R::is_request_closed(&read.reply)
    }
}

/// An observer's chunk can be shorter than the replica has planned.
fn with_chunk_len(mut response: Response<LogRange>, chunk: &[Bytes]) -> Response<LogRange> {
    if let Response::FetchSnapshot(fetch) = &mut response
        && let Some(range) = &mut fetch.slice
    {
        let len: usize = chunk.iter().map(Bytes::len).sum();
        range.len = len.try_into().expect("a chunk is no longer than planned");
    }
    response
}
