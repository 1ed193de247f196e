//! Moves partitions by a plan that is stored in the log. This is not a stable API.
//!
//! A command or the healer stores the plan as cluster-default broker configs. The executor derives
//! all progress from the partitions, so a new leader needs nothing else. See
//! `docs/adr/0023-plans-are-configs.md`.

mod disks;
mod executor;
mod heal;
mod layout;
mod moves;
mod progress;
mod readings;
pub(crate) mod requests;
mod sizes;
mod space;
mod stored;

use std::collections::BTreeSet;

pub use quorate_balance as planner;
use quorate_core::Instant;
use quorate_core::alarms::AlarmKind;
use quorate_metadata::{BROKER_RESOURCE, Metadata, PartitionId};
use quorate_wire::message::{DescribedAlarm, DescribedPlan};
use quorate_wire::metadata::MetadataRecord;
use tracing::error;

pub use self::disks::{Disks, Fill, Name};
use self::executor::Executor;
use self::heal::Healer;
pub use self::heal::Memory;
pub use self::layout::{hold, layout};
pub use self::moves::{Move, Stage};
pub use self::progress::{can_finish, concurrency};
use self::readings::Readings;
pub use self::readings::{DiskReader, Inquiry};
pub use self::sizes::{Placement, Placements, Sizes, arrivals};
pub use self::stored::{RATE, State, StoredPlan, THROTTLED, config_record, is_plan_key};
use crate::audit::audit;
use crate::brokers::Brokers;
use crate::census::Census;
use crate::configs::flags;
use crate::error::ApiError;
use crate::turn::Turn;

/// The bytes per second for each receiving broker: a sixth of a gigabit link.
pub const DEFAULT_RATE: u64 = 20 << 20;
/// The config that keeps new replicas away from a broker.
pub const DRAINING: &str = flags::DRAINING.key;

/// Runs a job on another thread.
pub type Worker = Box<dyn FnMut(Box<dyn FnOnce() + Send>) + Send>;

/// The active controller's state of moves.
pub(crate) struct Balancer {
    executor: Option<Executor>,
    healer: Healer,
    readings: Readings,
    draining: BTreeSet<i32>,
}

impl Balancer {
    pub(crate) fn new(turn: &Turn<'_, '_>) -> Balancer {
        let latest = turn.latest();
        let configured = latest.config_resources(BROKER_RESOURCE).filter_map(|id| id.parse().ok());
        // The log does not say which replicas of ended moves are still catching up.
        let elects_from = turn.now() + turn.config.catch_up_time;
        Balancer {
            executor: StoredPlan::read(latest).map(|plan| Executor::new(turn, plan, elects_from)),
            healer: Healer::new(turn),
            readings: Readings::default(),
            draining: configured.filter(|id| flags::DRAINING.is_set(latest, *id)).collect(),
        }
    }

    pub(crate) fn is_draining(&self, broker: i32) -> bool {
        self.draining.contains(&broker)
    }

    pub(crate) fn update_draining(&mut self, latest: &Metadata, broker: i32) {
        match flags::DRAINING.is_set(latest, broker) {
            true => self.draining.insert(broker),
            false => self.draining.remove(&broker),
        };
    }

    /// Takes up a new plan or state, and restores erased throttles. A stored plan never changes.
    pub(crate) fn on_configs_changed(&mut self, turn: &Turn<'_, '_>) {
        if let Some(executor) = &mut self.executor {
            executor.on_configs_changed(turn);
        } else if let Some(plan) = StoredPlan::read(turn.latest()) {
            audit!(
                turn,
                plan = plan.id,
                kind = plan.kind,
                moves = plan.moves.len(),
                "storing a plan of moves"
            );
            self.executor = Some(Executor::new(turn, plan, turn.now()));
        }
    }

    /// Whether a client's reassignment changes a running move, or would make the plan repeat one.
    pub(crate) fn conflicts(&self, latest: &Metadata, id: PartitionId, target: &[i32]) -> bool {
        let running = self.executor.as_ref().filter(|it| matches!(it.state, State::Running { .. }));
        let planned = running.and_then(|it| it.plan.find(id));
        planned.is_some_and(|it| {
            it.stage(latest.partition(id)) == Stage::Running || it.starts_from(target)
        })
    }

    pub(crate) fn pause(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), ApiError> {
        turn.append([MetadataRecord::Config(State::Interrupted.record())])?;
        self.on_configs_changed(turn);
        Ok(())
    }

    pub(crate) fn describe(
        &self,
        now: Instant,
        latest: &Metadata,
        census: &Census,
    ) -> DescribedPlan {
        let mut plan = self.executor.as_ref().map(|it| it.status.clone()).unwrap_or_default();
        let Memory { displaced, resume, .. } = Memory::read(latest);
        let resumed =
            resume.map(|it| it.brokers).filter(|_| self.healer.due.is_some()).unwrap_or_default();
        let mut problems = Vec::from_iter(self.healer.problems());
        if self.executor.is_some() {
            plan.notes = problems;
        } else {
            problems.extend(self.draining.iter().find_map(|id| {
                let replicas = census.broker(*id).map(|it| it.replicas).filter(|it| *it > 0)?;
                let reason = match resumed.contains(id) {
                    true => format!("its drain cannot resume: {}", self.healer.drain_failure.as_ref()?),
                    false => "no plan empties it".to_owned(),
                };
                Some(format!("broker {id} is draining (replicas: {replicas}), but {reason}; run `quorate broker drain {id}` or `quorate broker undrain {id}`"))
            }));
            plan.problem = problems.join("; also, ");
        }
        for (kind, id) in displaced.iter().filter_map(|it| it.split_once(':')) {
            let is_resumed = kind == "heal"
                || (kind == "drain" && (plan.kind == kind && plan.id != id || !resumed.is_empty()));
            let step = if is_resumed {
                "the controller plans it again"
            } else {
                "repeat its command if you still need it"
            };
            plan.notes.push(format!("healing has cancelled plan {id} ({kind}); {step}"));
        }
        if self.executor.is_some() || !plan.problem.is_empty() {
            plan.notes.extend(self.readings.unchecked());
            plan.notes.extend(self.readings.refusing(now).take(1).map(|id| format!("broker {id} chooses its log directories itself; the controller needs ALTER on the cluster for that")));
        }
        plan.notes.extend(self.healer.note());
        plan.max_version = 2;
        plan
    }

    pub(crate) fn alarm(&self) -> Option<DescribedAlarm> {
        let mut alarm = DescribedAlarm::default();
        alarm.message = self.executor.as_ref()?.alarm()?.to_owned();
        (alarm.code, alarm.node_id) = (AlarmKind::HarmfulMove.code().to_owned(), -1);
        Some(alarm)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.executor.iter().map(|it| it.due).chain(self.healer.due).min()
    }

    pub(crate) fn on_tick(&mut self, turn: &mut Turn<'_, '_>, brokers: &mut Brokers) {
        if let Err(error) = self.step(turn, brokers) {
            error!(code = error.code, reason = ?error.message, "cannot append the records of a plan");
        }
    }

    fn step(&mut self, turn: &mut Turn<'_, '_>, brokers: &mut Brokers) -> Result<(), ApiError> {
        if self.deadline().is_none_or(|due| turn.now() < due) {
            return Ok(());
        }
        let executor = self.executor.as_ref().filter(|it| it.needs_sizes(turn));
        if executor.is_some() || self.healer.needs_sizes {
            self.readings
                .poll(turn, |id| executor.map(|it| it.claims.choices(id)).unwrap_or_default());
        }
        if let Some(executor) = self.executor.as_mut().filter(|it| it.due <= turn.now())
            && executor.step(turn, brokers, &self.readings)?
        {
            self.healer.on_removal(executor);
            self.executor = None;
        }
        if self.healer.due.is_some_and(|due| due <= turn.now()) {
            let records = self.healer.check(turn, brokers, &self.readings, self.executor.as_ref());
            if !records.is_empty() {
                turn.append_atomic(Vec::from_iter(
                    records.into_iter().map(MetadataRecord::Config),
                ))?;
                self.on_configs_changed(turn);
            }
        }
        if !self.healer.needs_sizes && self.executor.as_ref().is_none_or(|it| !it.needs_sizes(turn))
        {
            self.readings.rest();
        }
        Ok(())
    }
}
