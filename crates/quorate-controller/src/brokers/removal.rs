//! Takes a broker out of its ISRs: for fencing, controlled shutdown, a failed directory, a restart
//! or an unregistration. This file tracks the causes, and `steps.rs` writes the records.
//!
//! - From the start of a removal, the affected replicas cannot lead or join an ISR, and those that
//!   may have lost messages cannot join an ELR. One pass therefore finds them all.
//! - A broker has at most one removal. A further cause joins it and restarts the pass.
//! - Until its record is written, an early fencing is abandoned as soon as a partition would fall
//!   below the [`Floor`] of its evidence.
//! - A demotion is a pass without another cause. It moves only leaderships.

mod steps;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_maintenance::condition::Condition;
use quorate_maintenance::flags::is_demoted;
use quorate_maintenance::leaders::Standing;
use quorate_maintenance::links::Failures;
use quorate_metadata::{Broker, Metadata, PartitionId, PartitionSet};
use quorate_wire::Uuid;
use quorate_wire::message::{BrokerRegistrationRequest, UnregisterBrokerRequest};
use tracing::{info, warn};

use self::steps::Phase;
use super::evidence::{Floor, Grounds};
use super::waits::Waits;
use crate::turn::request::Responder;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum FenceReason {
    SessionExpired,
    Requested,
    Shutdown,
    NoDirectories,
    Early(Grounds),
    /// The broker has restarted before its session ended.
    Restarted,
}

impl FenceReason {
    fn is_suspicion(self) -> bool {
        matches!(self, FenceReason::Early(grounds) if !grounds.evidence().is_proof())
    }

    /// Whether this reason takes the place of the reason of a pending fencing. An early fencing can
    /// be abandoned, which must not drop a stronger reason such as the end of the session.
    fn outranks(self, pending: FenceReason) -> bool {
        match (self, pending) {
            (FenceReason::Early(_), _) => pending.is_suspicion() && !self.is_suspicion(),
            (_, FenceReason::Early(_)) => true,
            _ => false,
        }
    }
}

/// The removals in progress.
#[derive(Default)]
pub(crate) struct Removals {
    by_broker: BTreeMap<i32, Removal>,
    /// The brokers in the order of their next steps. They take turns.
    queue: VecDeque<i32>,
    started: u64,
    pub(crate) demoted: BTreeSet<i32>,
    /// The active brokers that were not fit at the last ranking.
    pub(super) conditions: BTreeMap<i32, Condition>,
    /// The links that had long failed at that time.
    pub(crate) broken_links: Failures,
    /// The partitions that keep their leader. During a demotion or reassignment, a replica has joined
    /// them at a high watermark that stood still, so it can lack the `acks=1` messages since then.
    pub(crate) catching_up: Waits<PartitionId>,
    /// The brokers that were fenced on proof, until their sessions would have ended. The proof can
    /// be false, so their partitions get no automatic unclean election.
    pub(crate) may_return: Waits<i32>,
}

#[derive(Default)]
struct Removal {
    order: u64,
    failed_directories: BTreeSet<Uuid>,
    /// Set until the record that fences the broker is written.
    fence: Option<FenceReason>,
    /// The request of a new incarnation.
    registration: Option<Responder<BrokerRegistrationRequest>>,
    /// The requests to unregister the current incarnation.
    unregistrations: Vec<Responder<UnregisterBrokerRequest>>,
    /// The previous incarnation did not shut down cleanly, so the broker may have lost messages.
    is_unclean: bool,
    /// Set by an updater that has kept a suspected broker available for a partition.
    is_needed: Cell<bool>,
    /// Whether the log can hold some of its records.
    has_begun: bool,
    /// Whether the broker is demoted, and needs another pass after this one.
    repeats: bool,
    /// The current phase and the last partition visited in it. `None` before the first step.
    cursor: Option<(Phase, Option<PartitionId>)>,
}

impl Removals {
    /// Starts removals for inactive brokers that the previous leader may not have finished with.
    pub(super) fn new(latest: &Metadata) -> Removals {
        let mut removals = Removals::default();
        let mut inactive: Vec<_> = latest.brokers().filter(|broker| !broker.is_active()).collect();
        // The last to leave an ISR stays electable, and a fenced broker may never return.
        inactive.sort_by_key(|broker| !broker.is_fenced());
        for broker in inactive {
            let mut in_isr = latest.partitions_in(PartitionSet::Isr(broker.id()), None);
            if !broker.is_fenced() || in_isr.next().is_some() {
                removals.start(broker.id()).has_begun = true;
            }
        }
        removals.demoted =
            latest.brokers().map(Broker::id).filter(|&id| is_demoted(latest, id)).collect();
        removals.start_demotions(latest);
        removals
    }

    /// Starts a pass for each demoted broker that leads partitions.
    pub(super) fn start_demotions(&mut self, latest: &Metadata) {
        for broker in self.demoted.clone().into_iter().filter(|&id| latest.leader_count(id) > 0) {
            self.start(broker);
        }
    }

    /// Like [`Removals::start_demotions`], because a broker can now take over. A pass in progress
    /// ends first, since restarting it could starve its last partitions.
    pub(super) fn repeat_demotions(&mut self, latest: &Metadata) {
        for broker in self.demoted.clone().into_iter().filter(|&id| latest.leader_count(id) > 0) {
            match self.by_broker.get_mut(&broker) {
                Some(removal) => removal.repeats = removal.cursor.is_some(),
                None => _ = self.start(broker),
            }
        }
    }

    /// Returns the rank of a broker in elections, if it is available.
    pub(crate) fn standing(&self, broker: i32) -> Standing {
        Standing {
            is_available: true,
            is_demoted: self.demoted.contains(&broker),
            condition: self.conditions.get(&broker).copied().unwrap_or(Condition::Fit),
        }
    }

    /// The brokers that would be active but for an early fencing that has a floor.
    pub(crate) fn suspects(&self, latest: &Metadata) -> Vec<(i32, Floor)> {
        self.by_broker.keys().filter_map(|&id| Some((id, self.floor(latest, id)?))).collect()
    }

    /// Returns the floor of a broker's early fencing, unless the broker leaves its ISRs anyway.
    fn floor(&self, latest: &Metadata, broker: i32) -> Option<Floor> {
        let removal = self.by_broker.get(&broker)?;
        let Some(FenceReason::Early(grounds)) = removal.fence else { return None };
        let would_stay = removal.registration.is_none()
            && removal.unregistrations.is_empty()
            && latest.broker(broker).is_some_and(Broker::is_active);
        if would_stay { grounds.evidence().floor(latest) } else { None }
    }

    /// Records that a partition needs a suspected broker, which ends its fencing at the next step.
    pub(crate) fn keep(&self, broker: i32) {
        self.by_broker.get(&broker).into_iter().for_each(|removal| removal.is_needed.set(true));
    }

    /// Abandons a fencing without proof, because the broker has sent a heartbeat.
    pub(super) fn end_suspicion(&mut self, broker: i32) {
        if self.by_broker.get(&broker).is_some_and(Removal::is_suspected) {
            self.abandon_early_fencing(broker);
        }
    }

    /// Returns whether there was an early fencing. The partitions' leaders add the broker to the
    /// ISRs again.
    fn abandon_early_fencing(&mut self, broker: i32) -> bool {
        let Some(removal) = self.by_broker.get_mut(&broker) else { return false };
        if removal.fence.take_if(|reason| matches!(reason, FenceReason::Early(_))).is_none() {
            return false;
        }
        removal.is_needed.set(false);
        info!(broker, "abandoned an early fencing: the broker is alive, or a partition needs it");
        true
    }

    /// Whether a broker is being fenced or removed, but is still active in the log.
    pub(crate) fn awaits_fencing(&self, broker: &Broker) -> bool {
        broker.is_active() && !self.is_active(broker)
    }

    /// Whether a broker is being fenced, other than on suspicion.
    pub(super) fn is_fencing(&self, broker: i32) -> bool {
        self.by_broker.get(&broker).is_some_and(|it| it.fence.is_some() && !it.is_suspected())
    }

    /// Whether a broker is unfenced, not in controlled shutdown, and not being fenced or removed.
    pub(crate) fn is_active(&self, broker: &Broker) -> bool {
        let stays = |removal: &Removal| {
            removal.fence.is_none()
                && removal.registration.is_none()
                && removal.unregistrations.is_empty()
        };
        broker.is_active() && self.by_broker.get(&broker.id()).is_none_or(stays)
    }

    /// Whether a directory has failed but is still in the broker's registration.
    pub(crate) fn has_failed(&self, broker: i32, directory: Uuid) -> bool {
        self.by_broker.get(&broker).is_some_and(|it| it.failed_directories.contains(&directory))
    }

    pub(crate) fn has_failed_directories(&self, broker: i32) -> bool {
        self.by_broker.get(&broker).is_some_and(|removal| !removal.failed_directories.is_empty())
    }

    /// Whether a broker is registering after an unclean shutdown.
    pub(crate) fn is_unclean(&self, broker: i32) -> bool {
        self.by_broker.get(&broker).is_some_and(|removal| removal.is_unclean)
    }

    /// Whether a broker is being unregistered.
    pub(crate) fn is_unregistering(&self, broker: i32) -> bool {
        self.by_broker.get(&broker).is_some_and(|removal| !removal.unregistrations.is_empty())
    }

    /// Whether a broker is registering without one of its directories.
    pub(crate) fn removes_directory(&self, broker: &Broker) -> bool {
        self.drops_directory_id(broker) && !self.renames_directories(broker)
    }

    /// Whether a broker is registering with all its directories, but some under new ids.
    ///
    /// A registration is clean only if every directory has the marker of the last shutdown, so
    /// none of them is a new disk.
    pub(crate) fn renames_directories(&self, broker: &Broker) -> bool {
        let keeps_all = |removal: &Removal| {
            let count = removal.registration.as_ref().map(|it| it.request().log_dirs.len());
            count == Some(broker.directories().len())
                && !removal.is_unclean
                && removal.failed_directories.is_empty()
                && removal.unregistrations.is_empty()
        };
        self.by_broker.get(&broker.id()).is_some_and(keeps_all) && self.drops_directory_id(broker)
    }

    fn drops_directory_id(&self, broker: &Broker) -> bool {
        let next = self.registration(broker.id());
        next.is_some_and(|next| broker.directories().iter().any(|id| !next.log_dirs.contains(id)))
    }

    /// A key that sorts brokers by the start of their removals.
    pub(crate) fn order(&self, broker: i32) -> Option<u64> {
        self.by_broker.get(&broker).map(|removal| removal.order)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the log can hold only a part of a removal.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.by_broker.values().any(|removal| removal.has_begun)
    }

    pub(super) fn contains(&self, broker: i32) -> bool {
        self.by_broker.contains_key(&broker)
    }

    pub(crate) fn registration(&self, broker: i32) -> Option<&BrokerRegistrationRequest> {
        self.by_broker.get(&broker)?.registration.as_ref().map(Responder::request)
    }

    pub(super) fn fence(&mut self, broker: i32, reason: FenceReason) {
        let current = self.by_broker.get(&broker).and_then(|removal| removal.fence);
        if current.is_none_or(|current| reason.outranks(current)) {
            let removal = self.start(broker);
            removal.fence = Some(reason);
            // The pass starts again, and judges each partition by the new reason.
            removal.is_needed.set(false);
        }
    }

    /// Starts the removal of a broker whose controlled shutdown is in the log.
    pub(super) fn shut_down(&mut self, broker: i32) {
        self.start(broker).has_begun = true;
    }

    pub(super) fn fail_directory(&mut self, broker: i32, directory: Uuid) {
        if !self.has_failed(broker, directory) {
            warn!(broker, %directory, "broker reported a failed log directory");
            self.start(broker).failed_directories.insert(directory);
        }
    }

    /// Holds a registration until the previous incarnation is removed. A resent request keeps the
    /// progress so far; the request that it replaces is returned.
    pub(super) fn register(
        &mut self,
        responder: Responder<BrokerRegistrationRequest>,
        is_unclean: bool,
    ) -> Option<Responder<BrokerRegistrationRequest>> {
        let broker = responder.request().broker_id;
        let removal = match self.by_broker.get_mut(&broker) {
            Some(removal) if removal.registration.is_some() => removal,
            _ => self.start(broker),
        };
        removal.is_unclean |= is_unclean;
        removal.registration.replace(responder)
    }

    /// Holds an unregistration until the broker is removed. A resent request keeps the progress.
    pub(super) fn unregister(&mut self, responder: Responder<UnregisterBrokerRequest>) {
        let broker = responder.request().broker_id;
        let removal = match self.by_broker.get_mut(&broker) {
            Some(removal) if !removal.unregistrations.is_empty() => removal,
            _ => self.start(broker),
        };
        removal.unregistrations.push(responder);
    }

    fn start(&mut self, broker: i32) -> &mut Removal {
        let removal = self.by_broker.entry(broker).or_insert_with(|| {
            self.started += 1;
            self.queue.push_back(broker);
            Removal { order: self.started, ..Removal::default() }
        });
        removal.cursor = None;
        removal
    }
}

impl Removal {
    fn is_suspected(&self) -> bool {
        self.fence.is_some_and(FenceReason::is_suspicion)
    }
}
