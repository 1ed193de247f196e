//! The soft state and the timers of the active controller. Both end with the leadership.

use std::ops::Range;

use quorate_core::{Instant, Offset};
use quorate_driver::service::Ticket;
use quorate_metadata::Broker;
use quorate_wire::metadata::{MetadataRecord, NoOpRecord};
use tracing::warn;

use crate::balance::Balancer;
use crate::brokers::Brokers;
use crate::features::PendingUpdates;
use crate::tokens::Tokens;
use crate::topics::TopicDefaults;
use crate::turn::Turn;

/// The state of the active controller that is not in the log.
pub(crate) struct Active {
    pub(crate) balancer: Balancer,
    pub(crate) brokers: Brokers,
    pub(crate) feature_updates: PendingUpdates,
    pub(crate) tokens: Tokens,
    pub(crate) topic_defaults: TopicDefaults,
    next_no_op: Option<Instant>,
}

impl Active {
    pub(crate) fn new(turn: &mut Turn<'_, '_>) -> Active {
        Active {
            balancer: Balancer::new(turn),
            brokers: Brokers::new(turn),
            feature_updates: PendingUpdates::new(),
            tokens: Tokens::new(turn),
            topic_defaults: TopicDefaults::default(),
            next_no_op: next_no_op(turn),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_no_op
            .into_iter()
            .chain(self.brokers.deadline())
            .chain(self.balancer.deadline())
            .chain(self.tokens.deadline())
            .min()
    }

    pub(crate) fn on_tick(&mut self, turn: &mut Turn<'_, '_>) {
        self.brokers.on_tick(turn);
        self.balancer.on_tick(turn, &mut self.brokers);
        self.tokens.on_tick(turn);
        if self.next_no_op.is_some_and(|due| due <= turn.now()) {
            // KIP-835: regular records let every node measure its metadata lag.
            self.next_no_op = next_no_op(turn);
            if let Err(error) = turn.append([MetadataRecord::NoOp(NoOpRecord::default())]) {
                warn!(error = error.message, "cannot append a NoOpRecord");
            }
        }
    }

    pub(crate) fn on_appended(&mut self, ticket: Ticket, offsets: Range<Offset>) {
        self.brokers.on_appended(ticket, offsets);
    }

    pub(crate) fn is_demoted(&self, broker: i32) -> bool {
        self.brokers.removals().demoted.contains(&broker)
    }

    /// Whether a broker can be in the ISR of a new partition.
    pub(crate) fn is_active_broker(&self, broker: &Broker) -> bool {
        self.brokers.is_active(broker)
    }
}

fn next_no_op(turn: &Turn<'_, '_>) -> Option<Instant> {
    let interval = turn.config.max_idle_interval;
    (!interval.is_zero()).then(|| turn.now() + interval)
}
