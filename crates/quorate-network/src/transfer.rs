//! Receives Fetch responses over slow links.
//!
//! A response does not time out while it keeps arriving. That alone copes with large batches, and
//! with Kafka before 4.3, which ignores the requested size (KIP-1219). Later requests also ask for
//! less, so that the leader hears from this replica before its check-quorum timeout.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::{FetchRequest, Request};
use tokio::time::{Instant, timeout_at};

use crate::connection::{Connection, Failure};

/// The time that receiving one response should take, unless the request timeout is short.
const TARGET_TIME: Duration = Duration::from_millis(500);
const MIN_FETCH_BYTES: i32 = 4 << 10;
/// A response that grows by less than this within the request timeout has stalled.
const MIN_PROGRESS_BYTES: usize = 1 << 10;

/// The Fetch size that suits the link to one peer.
pub(crate) struct Transfer {
    request_timeout: Duration,
    target: Duration,
    max_bytes: i32,
}

impl Transfer {
    pub(crate) fn new(request_timeout: Duration) -> Transfer {
        let target = (request_timeout / 4).clamp(Duration::from_millis(5), TARGET_TIME);
        Transfer { request_timeout, target, max_bytes: i32::MAX }
    }

    /// Reduces the size of a Fetch to what the link can carry in time.
    pub(crate) fn limit<'a>(&self, request: &'a Request) -> Cow<'a, Request> {
        match request {
            Request::Fetch(fetch) if fetch.max_bytes > self.max_bytes => {
                let max_bytes = self.max_bytes;
                Cow::Owned(Request::Fetch(FetchRequest { max_bytes, ..fetch.clone() }))
            }
            _ => Cow::Borrowed(request),
        }
    }

    /// Reads a response that has begun to arrive. If that is slow, `on_progress` repeatedly gets
    /// the bytes received and the time since `began`. May be cancelled and called again.
    pub(crate) async fn receive(
        &mut self,
        connection: &mut Connection,
        id: i32,
        began: Instant,
        mut deadline: Instant,
        mut on_progress: impl FnMut(usize, Duration),
    ) -> Result<Bytes, Failure> {
        let mut reported = 0;
        loop {
            let check_at = deadline.min(Instant::now() + self.target / 5);
            if let Ok(result) = timeout_at(check_at, connection.read(id)).await {
                return result.inspect(|frame| self.measure(frame.len(), began.elapsed()));
            }
            let (now, received) = (Instant::now(), connection.buffered());
            // Measured here too, because an election can cancel this future.
            self.measure(received, now - began);
            if received >= reported + MIN_PROGRESS_BYTES {
                (reported, deadline) = (received, now + self.request_timeout);
                on_progress(received, now - began);
            } else if deadline <= now {
                let what = format!("Fetch, with {received} bytes received,");
                return Err(Failure::timed_out(&what, self.request_timeout));
            }
        }
    }

    fn measure(&mut self, bytes: usize, took: Duration) {
        let fits = bytes as u128 * self.target.as_micros() / took.as_micros().max(1);
        let fits = i32::try_from(fits).unwrap_or(i32::MAX).max(MIN_FETCH_BYTES);
        if took > self.target {
            self.max_bytes = fits;
        } else {
            // A small response can arrive in one burst, so it justifies only a small increase.
            let doubled = i32::try_from(bytes.saturating_mul(2)).unwrap_or(i32::MAX);
            self.max_bytes = self.max_bytes.max(fits.min(doubled));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_speed_of_the_link() {
        let mut transfer = Transfer::new(Duration::from_secs(2));
        for (bytes, ms, expected) in [
            (1_000_000, 10, i32::MAX),
            (1_000_000, 4000, 125_000),
            (100, 0, 125_000),
            (125_000, 1, 250_000),
            (10, 2000, MIN_FETCH_BYTES),
        ] {
            transfer.measure(bytes, Duration::from_millis(ms));
            assert_eq!(transfer.max_bytes, expected, "{bytes} bytes in {ms} ms");
        }
    }
}
