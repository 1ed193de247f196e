//! Counters of connections, messages and bytes, for monitoring.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

/// The length of the size field in front of each message.
const SIZE_BYTES: usize = 4;

/// The traffic of a listener, or of a replica's outbound connections, since its start. It does not
/// include TLS overhead, logins, or the ApiVersions exchange that opens an outbound connection.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Traffic {
    /// The connections that were established.
    pub opened: u64,
    /// Those of them that have ended.
    pub closed: u64,
    /// The messages that were sent.
    pub sent: u64,
    /// Their total size.
    pub sent_bytes: u64,
    /// The size of the largest message that was sent since the previous request for the counters.
    pub largest_sent_bytes: Option<u64>,
    /// The messages that were received.
    pub received: u64,
    /// Their total size.
    pub received_bytes: u64,
    /// The outbound connections that have passed TLS or SASL.
    pub logins: u64,
    /// The outbound connections that have failed in TLS or SASL.
    pub failed_logins: u64,
    /// The SASL sessions of outbound connections that were renewed.
    pub renewals: u64,
    /// The renewals that have failed.
    pub failed_renewals: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The source of a [`Traffic`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    opened: Count,
    closed: Count,
    sent: Count,
    sent_bytes: Count,
    largest_sent_bytes: AtomicU64,
    received: Count,
    received_bytes: Count,
    pub(crate) logins: Count,
    pub(crate) failed_logins: Count,
    pub(crate) renewals: Count,
    pub(crate) failed_renewals: Count,
}

/// A connection counts as open until this is dropped.
pub(crate) struct Open(Arc<Counters>);

impl Counters {
    pub(crate) fn open(self: &Arc<Self>) -> Open {
        self.opened.add(1);
        Open(self.clone())
    }

    /// Counts a message that starts with its size field.
    pub(crate) fn on_sent(&self, slices: &[Bytes]) {
        let bytes = slices.iter().map(Bytes::len).sum();
        self.sent.add(1);
        self.sent_bytes.add(bytes);
        if bytes as u64 > self.largest_sent_bytes.load(Relaxed) {
            self.largest_sent_bytes.fetch_max(bytes as u64, Relaxed);
        }
    }

    /// Counts a message whose size field has been removed.
    pub(crate) fn on_received(&self, frame: &Bytes) {
        self.received.add(1);
        self.received_bytes.add(SIZE_BYTES + frame.len());
    }

    pub(crate) fn read(&self) -> Traffic {
        Traffic {
            closed: self.closed.get(),
            opened: self.opened.get(),
            sent: self.sent.get(),
            sent_bytes: self.sent_bytes.get(),
            largest_sent_bytes: Some(self.largest_sent_bytes.swap(0, Relaxed)).filter(|n| *n > 0),
            received: self.received.get(),
            received_bytes: self.received_bytes.get(),
            logins: self.logins.get(),
            failed_logins: self.failed_logins.get(),
            renewals: self.renewals.get(),
            failed_renewals: self.failed_renewals.get(),
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.closed.add(1);
    }
}
