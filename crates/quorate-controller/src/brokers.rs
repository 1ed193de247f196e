//! The broker life cycle: registration, heartbeats, fencing and controlled shutdown (KIP-631).
//!
//! [`Brokers`] holds the active controller's soft state and schedules the work that takes several
//! steps. A new leader needs none of that state: it reads the log, and brokers repeat their
//! requests until they see the result. The exception is [`Replaced`].

mod demotion;
mod detector;
mod evidence;
mod heartbeat;
mod impaired;
mod offsets;
pub(crate) mod producer_ids;
mod progress;
mod registration;
mod removal;
mod sessions;
mod state;
mod waits;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Instant, Offset, RateLimit};
use quorate_driver::service::Ticket;
use quorate_maintenance::condition::{Condition, Permission};
use quorate_maintenance::flags::DRAINING;
use quorate_maintenance::leaders::LogRecords;
use quorate_maintenance::links::Failures;
use quorate_metadata::{BROKER_RESOURCE, Broker, Metadata};
use quorate_wire::metadata::{BrokerRegistrationChangeRecord, MetadataRecord};
use tracing::{error, info};

use self::detector::Detector;
pub(crate) use self::evidence::Floor;
pub use self::evidence::{EarlyFencing, Evidence};
pub(crate) use self::heartbeat::heartbeat;
use self::impaired::Impairments;
pub(crate) use self::impaired::{Impairment, Veto};
use self::offsets::Offsets;
pub(crate) use self::progress::lag_timeout;
pub(crate) use self::registration::{register, unregister};
use self::removal::FenceReason;
pub(crate) use self::removal::Removals;
use self::sessions::Sessions;
use crate::partitions::{Clearing, PendingAlteration, PendingElection, Replaced, Sweeps};
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};
use crate::turn::request::Postponed;
use crate::turn::workload::Workload;

/// The pause after a step whose records could not be appended.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The shortest time between two rankings of the brokers. Each visits all that run.
const RANKING_INTERVAL: Duration = Duration::from_millis(250);

/// Returns what elections know beyond the metadata. A higher layer decides it.
pub(crate) type Ranking<'a> = &'a dyn Fn(&Turn<'_, '_>, &Brokers) -> Ranks;

pub(crate) struct Ranks {
    /// The active brokers. An inactive one is no candidate anyway, and must not be passed over once
    /// it returns.
    pub(crate) conditions: Vec<(i32, Condition)>,
    pub(crate) broken_links: Failures,
}

/// The soft state of brokers and their partitions.
pub(crate) struct Brokers {
    sessions: Sessions,
    detector: Detector,
    impairments: Impairments,
    /// The time at which this controller became active.
    since: Instant,
    /// The end of the committed metadata at that time.
    inherited_end: Offset,
    next_ranking: Instant,
    /// The epoch in which each broker last got permission to shut down, and the time.
    stopped: BTreeMap<i32, (i64, Instant)>,
    /// The brokers that get no new replicas.
    draining: BTreeSet<i32>,
    offsets: Offsets,
    removals: Removals,
    sweeps: Sweeps,
    replaced: Replaced,
    alterations: VecDeque<PendingAlteration>,
    elections: VecDeque<PendingElection>,
    clearings: VecDeque<Clearing>,
    /// The heartbeats whose unfencings did not fit into their rounds.
    unfencings: VecDeque<Postponed>,
    /// The kinds of work, starting with the one that has waited longest.
    rotation: [Work; 7],
    paused_until: Instant,
    /// Limits the warnings about rejected registrations, by error code.
    rejections: RateLimit<i16>,
}

#[derive(Clone, Copy)]
enum Work {
    Removal,
    Sweep,
    Alteration,
    Election,
    Wait,
    Clearing,
    Unfencing,
}

impl Brokers {
    /// Starts a session for each unfenced broker and resumes the previous leader's work.
    pub(crate) fn new(turn: &mut Turn<'_, '_>) -> Brokers {
        turn.requests.workload = Workload::default();
        let configured = turn.latest().config_resources(BROKER_RESOURCE).flat_map(str::parse);
        let draining = configured.filter(|id| DRAINING.is_set(turn.latest(), *id)).collect();
        let mut brokers = Brokers {
            sessions: Sessions::new(turn),
            detector: Detector::new(turn),
            impairments: Impairments::default(),
            since: turn.now(),
            inherited_end: turn.committed_end(),
            next_ranking: turn.now(),
            stopped: BTreeMap::new(),
            draining,
            offsets: Offsets::new(turn.next_offset()),
            removals: Removals::new(turn.latest()),
            sweeps: Sweeps::new(turn),
            replaced: Replaced::default(),
            alterations: VecDeque::new(),
            elections: VecDeque::new(),
            clearings: VecDeque::new(),
            unfencings: VecDeque::new(),
            rotation: [
                Work::Removal,
                Work::Sweep,
                Work::Alteration,
                Work::Election,
                Work::Wait,
                Work::Clearing,
                Work::Unfencing,
            ],
            paused_until: Instant::default(),
            rejections: RateLimit::default(),
        };
        if turn.config.ranks_candidates {
            // A request can come before the first ranking.
            let active = turn.latest().brokers().filter(|broker| broker.is_active());
            brokers.removals.conditions =
                active.map(|broker| (broker.id(), Condition::Unknown)).collect();
        }
        brokers.inherit_waits(turn);
        brokers.inherit_stalls(turn);
        brokers
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let work = self.rotation.iter().filter_map(|&work| self.due(work));
        // A demoted leader may be waiting for its successor's condition to improve.
        let Removals { demoted, conditions, broken_links, .. } = &self.removals;
        let has_doubts = !conditions.is_empty() || !broken_links.is_empty();
        let awaits_ranking = has_doubts && !demoted.is_empty();
        let ranking = awaits_ranking.then_some(self.next_ranking);
        work.chain([self.sessions.deadline()]).chain(self.detector.deadline()).chain(ranking).min()
    }

    /// Whether the log holds only a part of a pass over partitions. A Java leader would not resume
    /// it, and could leave partitions offline or a controlled shutdown unfinished.
    pub(crate) fn has_unfinished_pass(&self) -> bool {
        self.sweeps.is_unfinished() || self.removals.is_unfinished()
    }

    /// The time at which a broker last renewed its session, if it has one.
    pub(crate) fn last_contact(&self, broker: i32) -> Option<Instant> {
        self.sessions.last_contact(broker)
    }

    pub(crate) fn since(&self) -> Instant {
        self.since
    }

    /// The time at which this controller let the broker's current incarnation shut down, if it did.
    pub(crate) fn released_at(&self, broker: &Broker) -> Option<Instant> {
        let (epoch, at) = *self.stopped.get(&broker.id())?;
        (epoch == broker.epoch()).then_some(at)
    }

    /// Whether a probe's connection to the broker is open.
    pub(crate) fn is_probed(&self, broker: i32) -> bool {
        self.detector.is_probed(broker)
    }

    pub(crate) fn early_fencing(&self, now: Instant, broker: i32) -> Option<EarlyFencing> {
        self.detector.last_fencing(now, broker)
    }

    /// Called when a broker's connection has closed, or its listener has started to refuse.
    pub(crate) fn on_wake(&mut self, now: Instant) {
        self.detector.wake(now);
    }

    /// Starts fencing the brokers that have failed or whose sessions have expired, then runs one
    /// step.
    pub(crate) fn on_tick(&mut self, turn: &mut Turn<'_, '_>, ranking: Ranking<'_>) {
        let now = turn.now();
        for id in self.sessions.expire(now) {
            self.detector.on_session_ended(id);
            if turn.latest().broker(id).is_some_and(|broker| !broker.is_fenced()) {
                self.removals.fence(id, FenceReason::SessionExpired);
            }
        }
        self.detector.check(turn, &self.sessions, &mut self.removals);
        self.update_ranking(turn, ranking);
        let is_due = |&work: &Work| self.due(work).is_some_and(|due| due <= now);
        let Some(index) = self.rotation.iter().position(is_due) else { return };
        let work = self.rotation[index];
        self.rotation[index..].rotate_left(1);
        if let Err(error) = self.step(turn, work) {
            error!(code = error.code, reason = ?error.message, "cannot append partition changes");
            self.paused_until = now + RETRY_BACKOFF;
        }
    }

    pub(crate) fn on_appended(&mut self, ticket: Ticket, offsets: Range<Offset>) {
        self.offsets.on_appended(ticket, offsets.end);
    }

    /// Whether a broker may lead partitions and join ISRs.
    pub(crate) fn is_active(&self, broker: &Broker) -> bool {
        self.removals.is_active(broker)
    }

    /// Returns the registration of a request's sender, unless a new incarnation replaces it.
    pub(crate) fn check_epoch<'a>(
        &self,
        latest: &'a Metadata,
        id: i32,
        epoch: i64,
    ) -> Result<&'a Broker, ApiError> {
        latest
            .broker(id)
            .filter(|broker| broker.epoch() == epoch && self.removals.registration(id).is_none())
            .ok_or(ApiError::bare(code::STALE_BROKER_EPOCH))
    }

    pub(crate) fn removals(&self) -> &Removals {
        &self.removals
    }

    pub(crate) fn removals_and_replaced(&mut self) -> (&Removals, &mut Replaced) {
        (&self.removals, &mut self.replaced)
    }

    /// Appends records and tracks their offset. All partition changes go through this method,
    /// because any of them can move a leadership for which a controlled shutdown must wait.
    pub(crate) fn append(
        &mut self,
        turn: &mut Turn<'_, '_>,
        records: impl Into<LogRecords>,
    ) -> Result<(), ApiError> {
        let records = records.into();
        self.replaced.observe(turn.latest(), &records);
        if let Some(ticket) = turn.append(records)? {
            self.offsets.on_append(ticket);
        }
        Ok(())
    }

    /// Like [`Brokers::append`], in one batch.
    pub(crate) fn append_atomic(
        &mut self,
        turn: &mut Turn<'_, '_>,
        records: impl Into<LogRecords>,
    ) -> Result<(), ApiError> {
        let records = records.into();
        self.replaced.observe(turn.latest(), &records);
        if let Some(ticket) = turn.append_atomic(records)? {
            self.offsets.on_append(ticket);
        }
        Ok(())
    }

    pub(crate) fn queue_election(&mut self, election: PendingElection) {
        self.elections.push_back(election);
    }

    pub(crate) fn is_clearing(&self) -> bool {
        !self.clearings.is_empty()
    }

    pub(crate) fn queue_clearing(&mut self, clearing: Clearing) {
        self.clearings.push_back(clearing);
    }

    pub(crate) fn continue_later(&mut self, alteration: PendingAlteration) {
        self.alterations.push_back(alteration);
    }

    pub(crate) fn draining(&self) -> &BTreeSet<i32> {
        &self.draining
    }

    pub(crate) fn update_draining(&mut self, latest: &Metadata, broker: i32) {
        if DRAINING.is_set(latest, broker) {
            self.draining.insert(broker);
        } else {
            self.draining.remove(&broker);
        }
    }

    /// Notes the conditions by which elections order their candidates.
    fn update_ranking(&mut self, turn: &Turn<'_, '_>, ranking: Ranking<'_>) {
        if turn.now() < self.next_ranking || !turn.config.ranks_candidates {
            return;
        }
        self.next_ranking = turn.now() + RANKING_INTERVAL;
        let mut conditions = BTreeMap::new();
        let ranks = ranking(turn, self);
        let mut has_new_successor = ranks.broken_links != self.removals.broken_links;
        self.removals.broken_links = ranks.broken_links;
        for (broker, condition) in ranks.conditions {
            let before = self.removals.standing(broker).condition;
            if before.permits(Permission::Lead) && !condition.permits(Permission::Lead) {
                info!(broker, condition = condition.name(), "elections pass over a broker");
            }
            let gains = |permission| !before.permits(permission) && condition.permits(permission);
            has_new_successor |= gains(Permission::TakeOver) || gains(Permission::Stay);
            if condition != Condition::Fit {
                conditions.insert(broker, condition);
            }
        }
        self.removals.conditions = conditions;
        if has_new_successor {
            self.removals.repeat_demotions(turn.latest());
        }
    }

    fn end_session(&mut self, broker: i32) {
        self.sessions.end(broker);
        self.impairments.progress.remove(&broker);
        self.removals.conditions.remove(&broker);
        self.detector.on_session_ended(broker);
    }

    fn due(&self, work: Work) -> Option<Instant> {
        match work {
            Work::Removal => (!self.removals.is_empty()).then_some(self.paused_until),
            Work::Sweep => self.sweeps.deadline().map(|due| due.max(self.paused_until)),
            Work::Wait => self.next_wait_end(),
            Work::Alteration => (!self.alterations.is_empty()).then_some(Instant::default()),
            Work::Election => (!self.elections.is_empty()).then_some(Instant::default()),
            Work::Unfencing => (!self.unfencings.is_empty()).then_some(Instant::default()),
            Work::Clearing => (!self.clearings.is_empty()).then_some(Instant::default()),
        }
    }

    fn step(&mut self, turn: &mut Turn<'_, '_>, work: Work) -> Result<(), ApiError> {
        match work {
            Work::Removal => self.step_removal(turn),
            Work::Wait => self.end_waits(turn),
            Work::Sweep => {
                let records = self.sweeps.step(turn, &self.removals);
                self.append(turn, records)
            }
            Work::Alteration => {
                if let Some(alteration) = self.alterations.pop_front() {
                    alteration.step(self, turn);
                }
                Ok(())
            }
            Work::Election => {
                if let Some(rest) = self.elections.pop_front().and_then(|it| it.step(self, turn)) {
                    self.elections.push_front(rest);
                }
                Ok(())
            }
            Work::Unfencing => {
                turn.requests.resumed.extend(self.unfencings.pop_front());
                Ok(())
            }
            Work::Clearing => {
                let clearing = self.clearings.pop_front();
                if let Some(rest) = clearing.and_then(|clearing| clearing.step(self, turn)) {
                    self.clearings.push_front(rest);
                }
                Ok(())
            }
        }
    }
}

/// Builds a record that changes the fields of a registration that `set` fills in.
fn registration_change(
    broker: &Broker,
    set: impl FnOnce(&mut BrokerRegistrationChangeRecord),
) -> MetadataRecord {
    let mut record = BrokerRegistrationChangeRecord {
        broker_id: broker.id(),
        broker_epoch: broker.epoch(),
        ..Default::default()
    };
    set(&mut record);
    MetadataRecord::BrokerRegistrationChange(record)
}
