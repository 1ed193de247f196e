//! Maintenance mode: a demoted broker leads only where no other in-sync replica can.
//!
//! The log holds it as a dynamic config of the broker, which Kafka stores and ignores.

use quorate_metadata::{BROKER_RESOURCE, Metadata};
pub(crate) use quorate_wire::message::DEMOTED_CONFIG as DEMOTED;
use tracing::info;

use super::Brokers;
use crate::configs::values::parse_bool;
use crate::turn::Turn;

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
    /// Starts moving leaderships if a broker's config has demoted or promoted it.
    pub(crate) fn update_demotion(&mut self, turn: &Turn<'_, '_>, broker: i32) {
        let is_demoted = is_demoted(turn.latest(), broker);
        if is_demoted == self.removals.demoted.contains(&broker) {
            return;
        }
        if is_demoted {
            self.removals.demoted.insert(broker);
            info!(broker, leaderships = turn.latest().leader_count(broker), "demoted broker");
        } else {
            self.removals.demoted.remove(&broker);
            info!(broker, "promoted broker");
            self.sweeps.rebalance_now(turn.now());
        }
        // A promoted broker can take over from those that are still demoted.
        self.removals.start_demotions(turn.latest());
    }
}
