//! The rate limit for warnings, with a clock and a lock.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use quorate_core::wording::term;
use quorate_core::{Instant, RateLimit};
use tracing::field::{DisplayValue, display};

/// Allows one warning per subject in a minute, so that a peer cannot fill the log.
#[derive(Debug)]
pub(crate) struct Warnings<K = IpAddr> {
    start: tokio::time::Instant,
    limit: Mutex<RateLimit<K, 60, 512>>,
}

impl<K> Default for Warnings<K> {
    fn default() -> Self {
        Warnings { start: tokio::time::Instant::now(), limit: Mutex::default() }
    }
}

impl<K: Ord> Warnings<K> {
    /// Returns the number of suppressed warnings about `subject`, if one may be logged now.
    pub(crate) fn admit(&self, subject: K) -> Option<u64> {
        let now = Instant::from_start(self.start.elapsed());
        self.limit.lock().unwrap_or_else(PoisonError::into_inner).admit(now, subject)
    }
}

/// A listener's name as the field of a log line. An application has one listener, whose name would
/// mean nothing to it, so its lines lack that field.
pub(crate) fn logged<N: Display>(listener: N) -> Option<DisplayValue<N>> {
    term(Some(display(listener)), None)
}
