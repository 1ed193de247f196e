//! Watches the brokers that have lost replicas, and decides which of them are due for healing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Instant;
use quorate_maintenance::condition::Condition;
use quorate_metadata::Broker;

use crate::brokers::Brokers;
use crate::health::Judge;
use crate::health::census::Census;
use crate::moves::executor::Executor;
use crate::turn::Turn;

/// A broker that is fenced, or has a failed directory.
pub(super) struct Loss {
    pub(super) is_fenced: bool,
    lost_replicas: i32,
    pub(super) since: Instant,
    /// The last time at which a rule held healing back.
    held_at: Instant,
    epoch: i64,
    /// Its registrations since it last served.
    starts: u32,
}

/// A rule that holds the healing of a broker back.
#[derive(Clone, Copy)]
enum Hold {
    Declined,
    Outage,
    RackOutage,
    Demoted,
}

impl Hold {
    fn describe(self, id: i32, loss: &Loss) -> String {
        let reason = match self {
            Hold::Declined => "an operator has paused or cancelled a plan for it",
            Hold::Outage => {
                "a third of the brokers or more have failed, which looks like an outage"
            }
            Hold::RackOutage => "its rack has no running broker, which looks like an outage",
            Hold::Demoted => "it is demoted, as for maintenance",
        };
        let command = if loss.is_fenced {
            format!("broker drain {id}")
        } else {
            "rebalance --repair-only".to_owned()
        };
        format!("broker {id} is not healed: {reason}; `quorate {command}` rebuilds its replicas")
    }
}

#[derive(Default)]
pub(super) struct Losses {
    by_broker: BTreeMap<i32, Loss>,
    /// Names a broker that would be due, and the rule that holds it back.
    pub(super) hold: Option<String>,
}

impl Losses {
    pub(super) fn get(&self, id: i32) -> Option<&Loss> {
        self.by_broker.get(&id)
    }

    pub(super) fn observe(
        &mut self,
        turn: &Turn<'_, '_>,
        census: &Census,
        executor: Option<&Executor>,
    ) {
        let now = turn.now();
        let mut previous = std::mem::take(&mut self.by_broker);
        for broker in turn.latest().brokers() {
            let id = broker.id();
            let is_fenced = broker.is_fenced();
            let counts = census.broker(id);
            let lost_replicas = counts.map_or(0, |counts| counts.lost.count);
            let is_needed = counts.is_some_and(|counts| counts.replicas > 0)
                || executor.is_some_and(|executor| executor.is_blocked_by(id));
            if !(is_fenced && is_needed) && lost_replicas == 0 {
                continue;
            }
            let epoch = broker.epoch();
            let mut loss =
                Loss { is_fenced, lost_replicas, since: now, held_at: now, epoch, starts: 0 };
            // Another failed directory gets its own delay.
            if let Some(old) = previous.remove(&id)
                && old.is_fenced == is_fenced
                && lost_replicas <= old.lost_replicas
            {
                loss.since = old.since;
                loss.held_at = old.held_at;
                loss.starts = old.starts + u32::from(old.epoch != epoch);
            }
            self.by_broker.insert(id, loss);
        }
    }

    /// Returns the brokers to heal now, and notes the rule that holds another back.
    pub(super) fn due_brokers(
        &mut self,
        turn: &Turn<'_, '_>,
        brokers: &Brokers,
        judge: &Judge<'_>,
        declined: &BTreeSet<i32>,
    ) -> BTreeSet<i32> {
        let now = turn.now();
        let delay = turn.config.heal_after;
        let running = Vec::from_iter(turn.latest().brokers().filter(|broker| !broker.is_fenced()));
        let racks = BTreeSet::from_iter(running.iter().map(|broker| broker.rack()));
        let damaged = self.by_broker.len();
        let fenced = self.by_broker.values().filter(|loss| loss.is_fenced).count();
        // A third of the cluster may be a zone that has no rack name, or the rest of a power cycle.
        let is_outage = |lost: usize, whole: usize| lost > 1 && 2 * lost >= whole;
        let are_many_down = is_outage(fenced, running.len());
        let are_many_damaged = is_outage(damaged, running.len() + fenced - damaged);
        let hold_of = |broker: &Broker| {
            if declined.contains(&broker.id()) {
                Some(Hold::Declined)
            } else if are_many_down || (are_many_damaged && !broker.is_fenced()) {
                Some(Hold::Outage)
            } else if !racks.contains(&broker.rack()) {
                Some(Hold::RackOutage)
            } else if brokers.removals().demoted.contains(&broker.id()) {
                Some(Hold::Demoted)
            } else {
                None
            }
        };
        let mut due = BTreeSet::new();
        self.hold = None;
        for broker in turn.latest().brokers() {
            let id = broker.id();
            let Some(loss) = self.by_broker.get_mut(&id) else { continue };
            // A slow start is no fault, so it is not reported. A crash loop is not waited for.
            let is_starting = judge.condition(broker) == Condition::Starting;
            let is_first_start = is_starting && loss.starts <= 1;
            if let Some(hold) = hold_of(broker) {
                loss.held_at = now;
                if now.since(loss.since) >= delay && !is_starting {
                    self.hold = Some(hold.describe(id, loss));
                }
            } else if !is_first_start && now.since(loss.held_at) >= delay {
                due.insert(id);
            }
        }
        due
    }
}
