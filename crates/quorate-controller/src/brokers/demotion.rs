//! Maintenance mode: a demoted broker leads only where no other in-sync replica can.
//!
//! The log holds it as a dynamic config of the broker, which Kafka stores and ignores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{BROKER_RESOURCE, Metadata, PartitionId};
pub(crate) use quorate_wire::message::DEMOTED_CONFIG as DEMOTED;
use tracing::info;

use super::Brokers;
use crate::configs::values::parse_bool;
use crate::turn::Turn;

/// The shortest time between the passes that end deferrals.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);

/// The demoted brokers, and the partitions that they keep for now.
#[derive(Default)]
pub(crate) struct Demotions {
    pub(super) brokers: BTreeSet<i32>,
    /// A replica has joined these at a high watermark that stood still, so it can lack all the
    /// `acks=1` messages since then. Each has the time by which the replica has caught up.
    deferred: BTreeMap<PartitionId, Instant>,
    pub(super) next_release: Option<Instant>,
}

impl Demotions {
    pub(crate) fn contains(&self, broker: i32) -> bool {
        self.brokers.contains(&broker)
    }

    pub(crate) fn is_deferred(&self, partition: PartitionId) -> bool {
        self.deferred.contains_key(&partition)
    }
}

pub(crate) fn is_demoted(metadata: &Metadata, broker: i32) -> bool {
    metadata.config(BROKER_RESOURCE, &broker.to_string(), DEMOTED).and_then(parse_bool)
        == Some(true)
}

/// Validates a new value of [`DEMOTED`] for the broker resource with this name.
pub(crate) fn check_demotion(metadata: &Metadata, name: &str, value: &str) -> Result<(), String> {
    let broker = name.parse().ok().and_then(|id| metadata.broker(id));
    if broker.is_none_or(|broker| broker.id().to_string() != name) {
        return Err(format!("{DEMOTED} can only be set for the id of one registered broker."));
    }
    parse_bool(value).map(drop).ok_or_else(|| format!("{DEMOTED} must be true or false."))
}

impl Brokers {
    /// Lets the demoted leaders of these partitions keep them while a new replica catches up.
    pub(crate) fn defer_handovers(&mut self, turn: &Turn<'_, '_>, partitions: Vec<PartitionId>) {
        let (demotions, until) =
            (&mut self.removals.demotions, turn.now() + turn.config().catch_up_time);
        for partition in partitions {
            demotions.deferred.insert(partition, until);
            demotions.next_release.get_or_insert(until);
        }
    }

    /// Starts the handovers whose deferrals have ended.
    pub(super) fn release_handovers(&mut self, turn: &Turn<'_, '_>) {
        let (demotions, now) = (&mut self.removals.demotions, turn.now());
        if demotions.next_release.is_some_and(|due| due <= now) {
            demotions.deferred.retain(|_, until| now < *until);
            let next = demotions.deferred.values().min();
            demotions.next_release = next.map(|until| *until.max(&(now + RELEASE_INTERVAL)));
            self.removals.start_demotions(turn.latest());
        }
    }

    /// Starts moving leaderships if a broker's config has demoted or promoted it.
    pub(crate) fn update_demotion(&mut self, turn: &Turn<'_, '_>, broker: i32) {
        let is_demoted = is_demoted(turn.latest(), broker);
        if is_demoted == self.removals.demotions.contains(broker) {
            return;
        }
        if is_demoted {
            self.removals.demotions.brokers.insert(broker);
            info!(broker, leaderships = turn.latest().leader_count(broker), "demoted broker");
        } else {
            self.removals.demotions.brokers.remove(&broker);
            info!(broker, "promoted broker");
            self.sweeps.rebalance_now(turn.now());
        }
        // A promoted broker can take over from those that are still demoted.
        self.removals.start_demotions(turn.latest());
    }
}
