//! Rate limiting for the warnings that clients can trigger.

use std::time::Duration;

use quorate_core::Instant;

const INTERVAL: Duration = Duration::from_secs(60);

/// Allows one warning per minute.
#[derive(Debug, Default)]
pub(crate) struct RateLimit {
    next: Instant,
}

impl RateLimit {
    /// Returns whether to log the warning now.
    pub(crate) fn allow(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next;
        if is_due {
            self.next = now + INTERVAL;
        }
        is_due
    }
}
