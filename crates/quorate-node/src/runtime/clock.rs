//! The clocks that a node's threads pass to the event loop.

use std::time::{self, SystemTime, UNIX_EPOCH};

use quorate_core::Instant;

/// A monotonic clock that counts from the node's start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(time::Instant);

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock(time::Instant::now())
    }

    pub(crate) fn origin(self) -> time::Instant {
        self.0
    }

    pub(crate) fn now(self) -> Instant {
        Instant::from_start(self.0.elapsed())
    }

    pub(crate) async fn sleep_until(self, at: Instant) {
        tokio::time::sleep_until((self.0 + at.since_start()).into()).await;
    }
}

/// Milliseconds since 1970.
pub(crate) fn wall_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
