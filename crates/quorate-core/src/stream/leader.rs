//! The leader's side of a stream: opening it, pushing within the window, and ending it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::ids::{Instant, NodeId, Offset};
use crate::message::{FetchOutcome, FetchRequest, LogRange};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{Parked, Role};
use crate::rpc::{MAX_RECORD_BYTES, max_wait};

/// A follower that is more batches than this behind fetches without a stream.
const MAX_BATCHES: usize = 4096;
/// The number of lingers for which a push waits for a near follower. A busy one needs several.
const NEAR_LINGERS: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Streams {
    /// At most one for each voter.
    open: Vec<Stream>,
    /// The end offsets of the latest batches, each with a running total of their bytes. Empty until
    /// a voter first offers a stream.
    ends: VecDeque<(Offset, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stream {
    /// Its request is the latest acknowledgement, and the stream ends at its `until`.
    fetch: Parked,
    /// The end of the pushed records. It says nothing about the follower's disk.
    pushed: Offset,
    /// The value of `pushed` when `until` was last set. Only an acknowledgement of this offset
    /// postpones `until` again, so that a stream ends if the link cannot keep up.
    renews_at: Offset,
    /// The high watermark in the last push.
    high_watermark: Option<Offset>,
    /// When to push even without records.
    push_at: Instant,
    /// When the next push that the follower acknowledges is due.
    heartbeat_at: Instant,
    /// When records were last pushed.
    pushed_at: Instant,
    /// A push was once acknowledged within the linger. Records then linger while the last
    /// push is unacknowledged, which costs little time and saves messages and syncs.
    is_near: bool,
}

impl Streams {
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// See `invariants.rs`.
    pub(crate) fn assert_invariants(&self, log_end: Offset) {
        for (index, stream) in self.open.iter().enumerate() {
            let request = &stream.fetch.request;
            assert!(request.offset <= stream.pushed, "only pushed records are acknowledged");
            assert!(stream.pushed <= log_end, "only records of the log are pushed");
            let mut earlier = self.open[..index].iter();
            assert!(
                earlier.all(|other| other.fetch.request.replica != request.replica),
                "a voter has one stream"
            );
        }
    }

    pub(crate) fn on_appended(&mut self, end: Offset, bytes: usize) {
        let Some(total) = self.ends.back().map(|(_, total)| total + bytes as u64) else { return };
        self.ends.push_back((end, total));
        while self.ends.len() > MAX_BATCHES + 1 || total - self.ends[0].1 > MAX_RECORD_BYTES.into()
        {
            self.ends.pop_front();
        }
    }

    /// The offset up to which records fit the window that begins at the request's offset. `None` if
    /// the follower is too far behind, or its next batch alone exceeds the window.
    fn window_end(&self, request: &FetchRequest) -> Option<Offset> {
        let first = self.ends.binary_search_by_key(&request.offset, |(end, _)| *end).ok()?;
        let limit = self.ends[first].1 + u64::try_from(request.max_bytes).unwrap_or(0);
        let last = self.ends.partition_point(|(_, total)| *total <= limit) - 1;
        (last > first || last + 1 == self.ends.len()).then(|| self.ends[last].0)
    }

    /// Ends this voter's stream in the current step.
    pub(crate) fn end(&mut self, now: Instant, voter: NodeId) {
        for stream in self.open.iter_mut().filter(|it| it.fetch.request.replica.id == voter) {
            stream.fetch.until = now;
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.open.iter().map(|stream| stream.push_at.min(stream.fetch.until)).min()
    }

    pub(crate) fn into_fetches(self) -> impl Iterator<Item = Parked> {
        self.open.into_iter().map(|stream| stream.fetch)
    }
}

impl Replica {
    /// Keeps a valid Fetch of a matching log open. [`Replica::run_streams`] then sends the first
    /// push, or an ordinary response if the follower does not qualify.
    pub(crate) fn open_stream(&mut self, now: Instant, fetch: Parked) {
        let Role::Leader(leader) = &mut self.role else { return };
        let (streams, pushed) = (&mut leader.streams, fetch.request.offset);
        if streams.ends.is_empty() {
            streams.ends.push_back((self.log.end(), 0));
        }
        let stream = Stream {
            heartbeat_at: now + heartbeat_interval(&fetch.request),
            fetch,
            pushed,
            renews_at: pushed,
            high_watermark: None,
            push_at: now,
            pushed_at: now,
            is_near: false,
        };
        streams.open.push(stream);
    }

    /// Counts an acknowledgement as the Fetch that it is, even if its stream has just ended. If it
    /// is invalid, the stream times out, and the follower's next Fetch gets the error.
    pub(crate) fn on_acknowledgement(&mut self, cx: &mut Context<'_>, request: FetchRequest) {
        let (replica, offset) = (request.replica, request.offset);
        let counts = self.check_fetch(&request).is_ok()
            && replica.id != self.config.node
            && self.voters.voters().contains(&replica)
            && self.check_fetcher(cx.now, &request).is_ok()
            && matches!(self.position(&request), FetchOutcome::Records(_))
            && matches!(&self.role, Role::Leader(leader) if leader.continues_fetch(&request));
        if !counts {
            return;
        }
        self.acknowledge(cx, &request, true);
        if let Role::Leader(leader) = &mut self.role
            && let Some(stream) =
                leader.streams.open.iter_mut().find(|it| it.fetch.request.replica == replica)
            && offset <= stream.pushed
        {
            let until = cx.now + max_wait(&request);
            if offset >= stream.renews_at || until <= cx.now {
                (stream.fetch.until, stream.renews_at) = (until, stream.pushed);
            }
            stream.is_near |= offset == stream.pushed
                && offset > stream.fetch.request.offset
                && cx.now.since(stream.pushed_at) < self.config.high_watermark_linger;
            stream.fetch.request = request;
        }
    }

    /// Sends the pushes that are due, and ends the streams that cannot continue.
    pub(crate) fn run_streams(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let mut open = core::mem::take(&mut leader.streams.open);
        open.retain_mut(|stream| self.run_stream(cx, stream));
        if let Role::Leader(leader) = &mut self.role {
            leader.streams.open = open;
        }
    }

    /// Returns whether the stream stays open.
    fn run_stream(&mut self, cx: &mut Context<'_>, stream: &mut Stream) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let request = &stream.fetch.request;
        let continues = cx.now < stream.fetch.until
            && request.offset >= self.log.start()
            && self.voters.voters().contains(&request.replica);
        let Some(end) = leader.streams.window_end(request).filter(|_| continues) else {
            if request.offset == stream.pushed {
                self.complete_fetch(cx, &stream.fetch);
            } else {
                // More records would exceed the window.
                self.respond_to_fetch(cx, &stream.fetch, self.unpushed(stream, stream.pushed));
            }
            return false;
        };
        let lingers = stream.is_near && request.offset < stream.pushed;
        if end > stream.pushed || stream.high_watermark != self.high_watermark {
            let linger = self.config.high_watermark_linger * if lingers { NEAR_LINGERS } else { 1 };
            stream.push_at = stream.push_at.min(cx.now + linger);
        }
        if end > stream.pushed && !lingers || stream.push_at <= cx.now {
            if end > stream.pushed {
                stream.pushed_at = cx.now;
            }
            let end = end.max(stream.pushed);
            self.push(cx, stream, end);
            // The follower does not acknowledge a push that only raises the high watermark.
            let is_acknowledged =
                end > stream.pushed || stream.high_watermark == self.high_watermark;
            if is_acknowledged || stream.heartbeat_at <= cx.now {
                if !is_acknowledged {
                    self.push(cx, stream, end);
                }
                stream.heartbeat_at = cx.now + heartbeat_interval(request);
            }
            stream.push_at = stream.heartbeat_at;
            (stream.pushed, stream.high_watermark) = (end, self.high_watermark);
        }
        true
    }

    fn push(&mut self, cx: &mut Context<'_>, stream: &Stream, to: Offset) {
        let response = self.fetch_response(&stream.fetch, self.unpushed(stream, to));
        self.outbox.push(cx, stream.fetch.id, response);
    }

    /// The records below `to` that the follower has not been sent.
    fn unpushed(&self, stream: &Stream, to: Offset) -> FetchOutcome<LogRange> {
        let (from, generation) = (stream.pushed, self.log.generation());
        FetchOutcome::Records(LogRange { from, to, max_bytes: MAX_RECORD_BYTES, generation })
    }
}

/// A heartbeat's acknowledgement must arrive before the stream times out.
fn heartbeat_interval(request: &FetchRequest) -> Duration {
    max_wait(request) * 3 / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remembered_batches_are_bounded_in_number_and_bytes() {
        for (count, bytes, oldest) in
            [(4096, 1, 0), (4097, 1, 1), (8, 1 << 20, 0), (9, 1 << 20, 1), (1, (8 << 20) + 1, 1)]
        {
            let mut streams = Streams { ends: [(Offset(0), 0)].into(), ..Streams::default() };
            (1..=count).for_each(|end| streams.on_appended(Offset(end), bytes));
            assert_eq!(streams.ends[0].0, Offset(oldest), "{count} batches of {bytes} bytes");
        }
    }
}
