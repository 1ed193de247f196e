//! Moves partitions by a plan that is stored in the log.
//!
//! A command or the healer stores the plan as cluster-default broker configs. The executor derives
//! all progress from the partitions, so a new leader needs nothing else. See
//! `docs/adr/0023-plans-are-configs.md`.

mod executor;
mod heal;
mod progress;
mod readings;
mod space;

use std::collections::BTreeSet;

use quorate_core::Instant;
use quorate_core::NodeId;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_maintenance::plans::{Kind, Memory, Stage, State, StoredPlan};
use quorate_metadata::{Metadata, PartitionId};
use quorate_rpc::diagnostics::describe_alarm;
use quorate_wire::message::{DescribedAlarm, DescribedPlan};
use quorate_wire::metadata::MetadataRecord;
use tracing::error;

use self::executor::Executor;
use self::heal::Healer;
use self::readings::Readings;
pub use self::readings::{DiskReader, Inquiry};
use crate::brokers::Brokers;
use crate::health::Health;
use crate::health::census::Census;
use crate::partitions::RunningPlan;
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::error::ApiError;

/// Runs a job on another thread.
pub type Worker = Box<dyn FnMut(Box<dyn FnOnce() + Send>) + Send>;

/// The work that happens outside the controller's thread.
pub(crate) struct Helpers {
    pub(crate) worker: Option<Worker>,
    pub(crate) disk_reader: Option<DiskReader>,
}

/// The active controller's state of moves.
pub(crate) struct Balancer {
    executor: Option<Executor>,
    healer: Healer,
    readings: Readings,
}

impl Balancer {
    pub(crate) fn new(turn: &Turn<'_, '_>, has_disk_reader: bool) -> Balancer {
        let latest = turn.latest();
        // The log does not say which replicas of ended moves are still catching up.
        let elects_from = turn.now() + turn.config.catch_up_time;
        Balancer {
            executor: StoredPlan::read(latest).map(|plan| Executor::new(turn, plan, elects_from)),
            healer: Healer::new(turn),
            readings: Readings::new(has_disk_reader),
        }
    }

    /// Takes up a new plan or state, and restores erased throttles. A stored plan never changes.
    pub(crate) fn on_configs_changed(&mut self, turn: &Turn<'_, '_>) {
        if let Some(executor) = &mut self.executor {
            executor.on_configs_changed(turn);
        } else if let Some(plan) = StoredPlan::read(turn.latest()) {
            audit!(
                turn,
                plan = plan.id,
                kind = plan.kind.name(),
                moves = plan.moves.len(),
                "storing a plan of moves"
            );
            self.executor = Some(Executor::new(turn, plan, turn.now()));
        }
    }

    pub(crate) fn describe(
        &self,
        now: Instant,
        latest: &Metadata,
        brokers: &Brokers,
        census: &Census,
    ) -> DescribedPlan {
        let executor = self.executor.as_ref();
        let mut plan = executor.map(|executor| executor.status.clone()).unwrap_or_default();
        let Memory { displaced, resume, .. } = Memory::read(latest);
        // Only healing resumes a drain.
        let resumed = match resume {
            Some(drain) if self.healer.is_enabled() => drain.brokers,
            _ => BTreeSet::new(),
        };
        let mut problems = Vec::from_iter(self.healer.problems());
        let mut unread = None;
        if self.healer.is_enabled() {
            problems.extend(self.readings.unusable());
        }
        if executor.is_some() {
            plan.notes = problems;
            unread = self.readings.unchecked();
        } else {
            problems.extend(self.describe_idle_drain(brokers, census, &resumed));
            plan.problem = problems.join("; also, ");
        }
        for (kind, id) in &displaced {
            let has_new_drain = executor.is_some_and(|executor| {
                executor.plan.kind == Kind::Drain && executor.plan.id != *id
            });
            let is_resumed = match kind {
                Kind::Heal => true,
                Kind::Drain => {
                    has_new_drain || (!resumed.is_empty() && self.healer.drain_failure.is_none())
                }
                _ => false,
            };
            let step = if is_resumed {
                "the controller plans it again"
            } else {
                "repeat its command if you still need it"
            };
            plan.notes.push(format!("healing has cancelled plan {id} ({}); {step}", kind.name()));
        }
        plan.notes.extend(unread);
        if (executor.is_some() || !plan.problem.is_empty())
            && let Some(id) = self.readings.refusing(now).next()
        {
            plan.notes.push(format!(
                "broker {id} chooses its log directories itself; the controller needs ALTER on the \
                 cluster for that"
            ));
        }
        plan.notes.extend(self.healer.note());
        plan.max_version = 2;
        plan
    }

    /// Names a draining broker that has replicas, although no plan is stored.
    fn describe_idle_drain(
        &self,
        brokers: &Brokers,
        census: &Census,
        resumed: &BTreeSet<i32>,
    ) -> Option<String> {
        brokers.draining().iter().find_map(|id| {
            let replicas = census.broker(*id)?.replicas;
            if replicas == 0 {
                return None;
            }
            let reason = if resumed.contains(id) {
                format!("its drain cannot resume: {}", self.healer.drain_failure.as_ref()?)
            } else {
                "no plan empties it".to_owned()
            };
            Some(format!(
                "broker {id} is draining (replicas: {replicas}), but {reason}; run `quorate broker \
                 drain {id}` or `quorate broker undrain {id}`"
            ))
        })
    }

    pub(crate) fn alarm(&self) -> Option<DescribedAlarm> {
        let cause = self.executor.as_ref()?.alarm()?;
        let step = "Remove the cause, or bring the old replicas back in sync";
        Some(describe_alarm(Alarm::new(AlarmKind::HarmfulMove, NodeId(-1), cause, step)))
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.executor.iter().map(|it| it.due).chain(self.healer.due).min()
    }

    pub(crate) fn on_tick(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &mut Brokers,
        health: &Health,
        helpers: &mut Helpers,
    ) {
        if let Err(error) = self.step(turn, brokers, health, helpers) {
            error!(code = error.code, reason = ?error.message, "cannot append the records of a plan");
        }
    }

    fn step(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &mut Brokers,
        health: &Health,
        helpers: &mut Helpers,
    ) -> Result<(), ApiError> {
        if self.deadline().is_none_or(|due| turn.now() < due) {
            return Ok(());
        }
        let needs_sizes = self.needs_sizes(turn);
        self.readings.set_needed(needs_sizes);
        if needs_sizes || self.healer.is_enabled() {
            let claims = self.executor.as_ref().map(|executor| &executor.claims);
            if let Some(reader) = &mut helpers.disk_reader {
                self.readings.poll(turn, reader, |id| {
                    claims.map(|claims| claims.choices(id)).unwrap_or_default()
                });
            }
        }
        if let Some(executor) = self.executor.as_mut().filter(|it| it.due <= turn.now())
            && executor.step(turn, brokers, health, &self.readings)?
        {
            self.healer.on_removal(executor);
            self.executor = None;
        }
        if self.healer.due.is_some_and(|due| due <= turn.now()) {
            let executor = self.executor.as_ref();
            let worker = helpers.worker.as_mut();
            let records =
                self.healer.check(turn, brokers, health, &self.readings, executor, worker);
            if !records.is_empty() {
                turn.append_atomic(Vec::from_iter(
                    records.into_iter().map(MetadataRecord::Config),
                ))?;
                self.on_configs_changed(turn);
            }
        }
        // Without a plan or healing, no further step would free the sizes.
        if !self.needs_sizes(turn) {
            self.readings.set_needed(false);
        }
        Ok(())
    }

    fn needs_sizes(&self, turn: &Turn<'_, '_>) -> bool {
        let executor = self.executor.as_ref();
        self.healer.needs_sizes || executor.is_some_and(|executor| executor.needs_sizes(turn))
    }
}

impl RunningPlan for Balancer {
    fn conflicts(&self, latest: &Metadata, id: PartitionId, target: &[i32]) -> bool {
        let running = self.executor.as_ref().filter(|it| matches!(it.state, State::Running { .. }));
        let planned = running.and_then(|it| it.plan.find(id));
        planned.is_some_and(|it| {
            it.stage(latest.partition(id)) == Stage::Running || it.starts_from(target)
        })
    }

    fn pause(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), ApiError> {
        turn.append([MetadataRecord::Config(State::Interrupted.record())])?;
        self.on_configs_changed(turn);
        Ok(())
    }
}
