//! What would happen without each broker, from a pass over all partitions in bounded steps.
//!
//! It asks the functions of `can-stop` and of the elections. These need the brokers' conditions, so
//! the pass follows the census, and runs only for DescribeBrokers.

use std::collections::BTreeMap;

use quorate_maintenance::condition::Permission;
use quorate_maintenance::leaders::Reason;
use quorate_maintenance::min_isr::MinIsrs;
use quorate_maintenance::outlook::{Hindrance, Outlook};
use quorate_maintenance::stopping::needed_brokers;
use quorate_metadata::{Metadata, Partition, PartitionId};
use quorate_wire::message::PartitionCount;

use super::census::{STEP_PARTITIONS, Waiter, add_example};
use crate::configs::min_isrs;
use crate::turn::Turn;

#[derive(Default)]
pub(crate) struct Forecast {
    /// The last complete pass.
    done: Option<Pass>,
    pass: Option<(Pass, Vec<Waiter>)>,
    /// The requests that wait for the next pass. The running one may have missed a change.
    queued: Vec<Waiter>,
}

/// The forecast for one active broker.
#[derive(Default)]
pub(crate) struct BrokerForecast {
    /// The partitions that would take no writes without it.
    pub(crate) critical: PartitionCount,
    /// The leaderships that its demotion has yet to move.
    pub(crate) movable: usize,
    /// Those that it keeps, by the successor that does not work.
    pub(crate) kept: BTreeMap<i32, (Hindrance, PartitionCount)>,
}

struct Pass {
    revision: u64,
    outlook: Outlook,
    cursor: Option<PartitionId>,
    brokers: BTreeMap<i32, BrokerForecast>,
}

impl Forecast {
    pub(crate) fn broker(&self, id: i32) -> Option<&BrokerForecast> {
        self.done.as_ref()?.brokers.get(&id)
    }

    pub(crate) fn is_current(&self, latest: &Metadata, outlook: &Outlook) -> bool {
        let done = self.done.as_ref();
        done.is_some_and(|done| done.revision == latest.revision() && done.outlook == *outlook)
    }

    pub(crate) fn enqueue(&mut self, waiter: Waiter) {
        self.queued.push(waiter);
    }

    /// Whether the next step needs an outlook.
    pub(crate) fn is_waiting(&self) -> bool {
        self.pass.is_none() && !self.queued.is_empty()
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.pass.is_some() || !self.queued.is_empty()
    }

    /// Begins a pass for the queued requests.
    pub(crate) fn begin(&mut self, latest: &Metadata, outlook: Outlook) {
        assert!(self.is_waiting(), "one pass runs at a time");
        let revision = latest.revision();
        let pass = Pass { revision, outlook, cursor: None, brokers: BTreeMap::new() };
        self.pass = Some((pass, std::mem::take(&mut self.queued)));
    }

    /// Runs one step. At the end of a pass, it returns the requests that have waited for it.
    pub(crate) fn step(&mut self, turn: &Turn<'_, '_>) -> Vec<Waiter> {
        let Some((mut pass, waiters)) = self.pass.take() else { return Vec::new() };
        let latest = turn.latest();
        let minimums = min_isrs(turn);
        let mut rest = latest.partitions(pass.cursor);
        for partition in rest.by_ref().take(STEP_PARTITIONS) {
            pass.add_stops(latest, &minimums, partition);
            pass.add_handover(latest, partition);
            pass.cursor = Some(partition.id());
        }
        if rest.next().is_some() {
            self.pass = Some((pass, waiters));
            return Vec::new();
        }
        self.done = Some(pass);
        waiters
    }
}

impl Pass {
    fn add_stops(&mut self, latest: &Metadata, minimums: &MinIsrs<'_>, partition: Partition<'_>) {
        for id in needed_brokers(latest, &self.outlook, minimums, partition) {
            add_example(&mut self.brokers.entry(id).or_default().critical, latest, partition.id());
        }
    }

    fn add_handover(&mut self, latest: &Metadata, partition: Partition<'_>) {
        let outlook = &self.outlook;
        let leader = partition.leader();
        if !outlook.is_demoted(leader) {
            return;
        }
        let own = self.brokers.entry(leader).or_default();
        let choice = outlook.predict(Reason::CLEAN, partition, &[]);
        if choice.is_deferred() || choice.leader() != leader {
            own.movable += 1;
            return;
        }
        let members = || partition.isr().iter().copied();
        for successor in members().filter(|id| !outlook.is_demoted(*id)) {
            let Some(condition) = outlook.condition(successor) else { continue };
            let hindrance = if condition.permits(Permission::Lead) {
                let followers = members().filter(|id| *id != leader);
                let link = outlook.broken_link(successor, members()).map(Hindrance::Link);
                link.or_else(|| outlook.hindrance(successor, followers, Permission::Stay))
            } else {
                Some(Hindrance::Condition(successor, condition))
            };
            if let Some(hindrance) = hindrance {
                let (_, kept) =
                    own.kept.entry(successor).or_insert((hindrance, Default::default()));
                return add_example(kept, latest, partition.id());
            }
        }
    }
}
