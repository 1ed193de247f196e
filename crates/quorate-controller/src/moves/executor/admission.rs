//! Gives a pending move its turn, and starts it once its throttle and its directories are in place.

use quorate_maintenance::condition::Permission;
use quorate_maintenance::outlook::Hindrance;
use quorate_maintenance::plans::{Reading, StoredPlan, can_finish, is_throttled};

use super::visit::{Outcome, Visit};
use super::{Executor, MAX_CHANGES, Phase};
use crate::moves::progress::Wait;
use crate::partitions::Updater;
use crate::turn::Turn;

impl Executor {
    /// Admits a pending move, or starts an admitted one.
    pub(super) fn advance(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
    ) -> Outcome {
        if self.active.contains_key(&visit.planned.id) {
            return self.start(visit, updater).unwrap_or_else(Outcome::waiting);
        }
        let Err(wait) = self.admit(visit) else { return Outcome::ACTIVE };
        let planned = visit.planned;
        // A move keeps its rank until its receiver's next heartbeat, as after a failover.
        let is_queued = match wait {
            Wait::Turn => true,
            Wait::Unfit(_, condition) | Wait::Hindered(Hindrance::Condition(_, condition)) => {
                !condition.permits(Permission::Decide)
            }
            _ => false,
        };
        if is_queued && can_finish(planned.writes, self.status.rate.unsigned_abs()) {
            self.pass.queued.extend(planned.receivers());
            if visit.is_urgent() {
                self.pass.urgent.extend(planned.receivers().chain([visit.partition.leader()]));
            }
        }
        Outcome::waiting(wait)
    }

    /// Starts an admitted move if it is ready. After an error, it must be admitted again.
    fn start(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
    ) -> Result<Outcome, Wait> {
        let Visit { turn, readings, planned, topic, partition, .. } = *visit;
        if let Some(wait) = visit.obstacle() {
            return Err(wait);
        }
        if self.pass.is_overloaded(planned, partition.leader()) {
            return Err(Wait::Turn);
        }
        let has_directories = self.claims.is_ready(turn, readings, planned)?;
        if !is_throttled(turn.latest(), topic, planned) {
            // A list that was written, and still lacks the move, has reached the length of a config.
            let is_full = !self.outdated.contains(&planned.id.topic);
            return Ok(Outcome { is_active: true, wait: is_full.then_some(Wait::Throttle) });
        }
        if has_directories {
            updater.start_move(partition, &planned.to);
            self.claims.renew(topic, planned);
            visit.log("starting a move");
        }
        Ok(Outcome::ACTIVE)
    }

    /// Gives a pending move its turn, or returns why it waits.
    fn admit(&mut self, visit: &Visit<'_, '_, '_>) -> Result<(), Wait> {
        let Visit { turn, readings, planned, topic, partition, .. } = *visit;
        if let Phase::Surveying { .. } = self.phase {
            return Err(visit.obstacle().unwrap_or(Wait::Turn));
        }
        // A move keeps its reservation while it waits for something else.
        let lack_of_space = self.reserve(visit);
        if let Some(wait) = visit.obstacle().or(lack_of_space) {
            return Err(wait);
        }
        if !self.has_turn(visit) {
            return Err(Wait::Turn);
        }
        let plan = &self.plan;
        self.claims.admit(
            (turn, readings),
            (topic, planned),
            planned.receivers().filter(|id| !may_receive_unread(plan, visit, *id)),
            &self.previous.largest,
            |id| is_placed(plan, turn, id),
        )?;
        self.changes += 1;
        self.pass.occupy(turn.latest(), planned, partition);
        Ok(())
    }

    /// Reserves the planned size within the space that the plan has counted on. Returns the wait if
    /// a receiver lacks it.
    fn reserve(&mut self, visit: &Visit<'_, '_, '_>) -> Option<Wait> {
        let plan = &self.plan;
        let size = plan.moves[visit.index].size;
        if size == 0 {
            return None;
        }
        let mut wait = None;
        for id in visit.planned.receivers() {
            let reserved = self.pass.reserved.entry(id).or_default();
            *reserved += size.cast_signed();
            let used = self.previous.used.get(&id).copied().unwrap_or(0);
            let needed = u64::try_from(*reserved + used).unwrap_or(0);
            // The command's choice of directories ends with a restart, or with a shared budget.
            let needs_sizes = plan.placed.get(&id).is_some_and(|placed| {
                !is_placed(plan, visit.turn, id) || placed.budget.is_some_and(|free| needed > free)
            });
            if plan.free.get(&id).is_some_and(|free| needed > *free) {
                wait = Some(Wait::Space(id));
            } else if needs_sizes && may_receive_unread(plan, visit, id) {
                wait = Some(Wait::Sizes(id));
            }
        }
        wait
    }

    /// Whether no other move goes first, and the move's brokers have room for it.
    fn has_turn(&self, visit: &Visit<'_, '_, '_>) -> bool {
        let planned = visit.planned;
        let leader = visit.partition.leader();
        let previous = &self.previous;
        let mut brokers = planned.receivers().chain([leader]);
        if !visit.is_urgent() && brokers.any(|id| previous.urgent.contains(&id)) {
            return false;
        }
        // A move that cannot catch up would keep its receivers from all others.
        let is_hopeless = !can_finish(planned.writes, self.status.rate.unsigned_abs());
        if is_hopeless && planned.receivers().any(|id| previous.queued.contains(&id)) {
            return false;
        }
        // The writes of this move and of the running ones decide how many share a receiver.
        let is_unmeasured = |id| visit.awaits_size() || previous.unmeasured.contains(&id);
        if planned.receivers().any(is_unmeasured) {
            return false;
        }
        !self.pass.is_busy(planned, leader) && self.changes < MAX_CHANGES
    }
}

/// Whether a broker still has the directories that the planning command chose.
fn is_placed(plan: &StoredPlan, turn: &Turn<'_, '_>, id: i32) -> bool {
    let epoch = turn.latest().broker(id).map(|broker| broker.epoch());
    plan.placed.get(&id).is_some_and(|placed| Some(placed.epoch) == epoch)
}

/// Whether a broker is unreadable, and may still get the replicas of this plan.
pub(super) fn may_receive_unread(plan: &StoredPlan, visit: &Visit<'_, '_, '_>, id: i32) -> bool {
    let Visit { turn, readings, .. } = *visit;
    if !matches!(readings.of(turn, id), Reading::Unreadable(_)) {
        return false;
    }
    if plan.heals() {
        // Nobody has reviewed this plan, so its receivers must be read. Only releases up to 0.1.5
        // have stored one without sizes, which would otherwise never finish.
        return plan.free.is_empty() && readings.read_at(id).is_none();
    }
    // An operator has accepted a plan by counts, or on the sizes that its command read. Those are
    // outdated only if this leader has read the broker during the plan.
    let has_sizes_of_command = plan.free.contains_key(&id) && !readings.sizes.0.contains_key(&id);
    readings.read_at(id).is_none() || has_sizes_of_command
}
