//! Maintenance mode: a demoted broker leads only where no other in-sync replica works.
//!
//! The log holds it as a dynamic config of the broker, which Kafka stores and ignores.

use quorate_maintenance::flags::is_demoted;
use tracing::info;

use super::Brokers;
use crate::turn::Turn;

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
