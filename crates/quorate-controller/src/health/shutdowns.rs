//! The times of orderly shutdowns, from the timestamps in the log.
//!
//! Every controller follows them, so a new active one does not give a broker that stopped long ago
//! the time for a restart again.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_metadata::{Broker, Metadata};

#[derive(Default)]
pub(crate) struct Shutdowns {
    /// By broker id and epoch. A snapshot does not say when a broker has shut down.
    timestamps_ms: BTreeMap<(i32, i64), Option<i64>>,
    fenced_brokers: usize,
    pub(crate) now_ms: i64,
}

impl Shutdowns {
    /// Dates the shutdowns that a batch has completed.
    pub(crate) fn on_batch(&mut self, latest: &Metadata, timestamp_ms: i64) {
        // Most batches fence no broker, and must not cost a visit of all brokers.
        if latest.summary().fenced_broker_count() != self.fenced_brokers {
            self.update(latest, Some(timestamp_ms));
        }
    }

    pub(crate) fn on_snapshot(&mut self, latest: &Metadata) {
        self.update(latest, None);
    }

    /// Returns the time since a broker has shut down, if the log shows it.
    pub(super) fn age(&self, broker: &Broker) -> Option<Duration> {
        let timestamp_ms = (*self.timestamps_ms.get(&(broker.id(), broker.epoch()))?)?;
        // Another controller's clock can be ahead.
        let age_ms = self.now_ms.saturating_sub(timestamp_ms).max(0);
        Some(Duration::from_millis(age_ms.unsigned_abs()))
    }

    fn update(&mut self, latest: &Metadata, timestamp_ms: Option<i64>) {
        self.fenced_brokers = latest.summary().fenced_broker_count();
        let mut previous = std::mem::take(&mut self.timestamps_ms);
        for broker in latest.brokers() {
            if broker.is_fenced() && broker.in_controlled_shutdown() {
                let key = (broker.id(), broker.epoch());
                self.timestamps_ms.insert(key, previous.remove(&key).unwrap_or(timestamp_ms));
            }
        }
    }
}
