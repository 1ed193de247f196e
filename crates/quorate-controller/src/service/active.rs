//! The soft state and the timers of the active controller. Both end with the leadership.

use std::ops::Range;

use quorate_core::{Instant, Offset};
use quorate_driver::service::Ticket;
use quorate_wire::message::ClusterHealth;
use quorate_wire::metadata::{MetadataRecord, NoOpRecord};
use tracing::warn;

use crate::brokers::Brokers;
use crate::features::PendingUpdates;
use crate::health::{Health, Judge};
use crate::moves::{Balancer, Helpers};
use crate::security::tokens::Tokens;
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
    pub(crate) fn new(turn: &mut Turn<'_, '_>, has_disk_reader: bool) -> Active {
        Active {
            balancer: Balancer::new(turn, has_disk_reader),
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

    pub(crate) fn on_tick(
        &mut self,
        turn: &mut Turn<'_, '_>,
        health: &Health,
        helpers: &mut Helpers,
    ) {
        self.brokers.on_tick(turn, &|turn, brokers| health.rank(turn, brokers));
        self.balancer.on_tick(turn, &mut self.brokers, health, helpers);
        self.tokens.on_tick(turn);
        health.links.store(turn);
        if self.next_no_op.is_some_and(|due| due <= turn.now()) {
            // KIP-835: regular records let every node measure its metadata lag.
            self.next_no_op = next_no_op(turn);
            if let Err(error) = turn.append([MetadataRecord::NoOp(NoOpRecord::default())]) {
                warn!(error = error.message, "cannot append a NoOpRecord");
            }
        }
    }

    /// Adds the plan of moves, which only the active controller knows.
    pub(crate) fn describe_moves(&self, judge: &Judge<'_>, health: &mut ClusterHealth) {
        let Judge { now, latest, census, .. } = *judge;
        health.moves = Some(self.balancer.describe(now, latest, &self.brokers, census));
        health.alarms.extend(self.balancer.alarm());
    }

    pub(crate) fn on_appended(&mut self, ticket: Ticket, offsets: Range<Offset>) {
        self.brokers.on_appended(ticket, offsets);
    }
}

fn next_no_op(turn: &Turn<'_, '_>) -> Option<Instant> {
    let interval = turn.config.max_idle_interval;
    (!interval.is_zero()).then(|| turn.now() + interval)
}
