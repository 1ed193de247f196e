//! Watches a running move, and reverts it if it does harm.

use std::fmt;
use std::time::Duration;

use quorate_maintenance::plans::Reading;

use super::Executor;
use super::admission::may_receive_unread;
use super::visit::{MAX_REVERTS, Outcome, Visit};
use crate::partitions::Updater;
use crate::topics::placement::default_directory;

/// A working broker creates a new replica within this time.
const CREATION: Duration = Duration::from_secs(60);

/// A reason to revert a running move.
#[derive(Clone, Copy)]
enum Harm {
    LostDirectory { broker: i32 },
    NotCreated { broker: i32 },
    BelowMinimum { min_isr: usize },
    Fills { broker: i32 },
}

impl Harm {
    /// How much a revert counts against a retry.
    fn weight(self) -> u8 {
        match self {
            Harm::LostDirectory { .. } => MAX_REVERTS,
            Harm::NotCreated { .. } | Harm::Fills { .. } => 1,
            // The move is skipped for as long as the minimum stays.
            Harm::BelowMinimum { .. } => 0,
        }
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Harm::LostDirectory { broker } => {
                write!(f, "has lost its new replica with a log directory of broker {broker}")
            }
            Harm::NotCreated { broker } => {
                write!(f, "has not created a replica on broker {broker}")
            }
            Harm::BelowMinimum { min_isr } => {
                write!(f, "keeps the partition below min.insync.replicas={min_isr}")
            }
            Harm::Fills { broker } => write!(f, "would fill a log directory of broker {broker}"),
        }
    }
}

impl Executor {
    /// Lets a running move continue, unless it does harm.
    pub(super) fn watch(
        &mut self,
        visit: &Visit<'_, '_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        is_cancelled: bool,
    ) -> Outcome {
        let Visit { turn, planned, topic, partition, index, .. } = *visit;
        self.claims.renew(topic, planned);
        let can_revert = planned.can_revert(partition);
        // The moves of a damaged plan may not be the ones that were stored.
        let harm = if self.plan.damage.is_none() { self.harm(visit) } else { None };
        if let Some(harm) = harm {
            if can_revert {
                let history = &mut self.histories[index];
                history.reverts = history.reverts.saturating_add(harm.weight());
                self.claims.release(turn.now(), planned);
                return self.revert(visit, updater, &format!("reverting a move: it {harm}"));
            }
            self.pass.alarm = Some(format!(
                "the move of {topic}-{} {harm}, and cannot be reverted, because a new replica stands \
                 in for an old one",
                planned.id.index
            ));
        } else if can_revert && self.is_running(turn) && forgets_directory(visit) {
            self.claims.release(turn.now(), planned);
            let event = "reverting a move: its receiver has stopped before it chose a directory";
            return self.revert(visit, updater, event);
        }
        self.count_running(visit);
        let wait = visit.obstacle();
        if is_cancelled && wait.is_some() {
            // A move that can neither return nor end becomes an ordinary reassignment.
            return Outcome::IDLE;
        }
        Outcome { is_active: true, wait }
    }

    fn count_running(&mut self, visit: &Visit<'_, '_, '_>) {
        let Visit { turn, readings, planned, .. } = *visit;
        let since = self.active.get(&planned.id).map_or(turn.now(), |(since, _)| *since);
        self.pass.add_running(turn.latest(), planned, turn.now().since(since));
        if visit.awaits_size() {
            self.pass.unmeasured.extend(planned.receivers());
        }
        for id in planned.receivers() {
            let is_unreadable = matches!(readings.of(turn, id), Reading::Unreadable(_));
            if is_unreadable && !may_receive_unread(&self.plan, visit, id) {
                self.pass.status.problem =
                    format!("broker {id} receives replicas, but no longer reports its free space");
            }
        }
    }

    fn harm(&self, visit: &Visit<'_, '_, '_>) -> Option<Harm> {
        let Visit { turn, readings, planned, partition, min_isr, .. } = *visit;
        if let Some(broker) = planned.receivers().find(|id| visit.has_lost_directory(*id)) {
            return Some(Harm::LostDirectory { broker });
        }
        if let Some(broker) = planned.receivers().find(|id| self.lacks_replica(visit, *id)) {
            return Some(Harm::NotCreated { broker });
        }
        if planned.is_below(min_isr) && partition.isr().len().min(planned.to.len()) < min_isr {
            return Some(Harm::BelowMinimum { min_isr });
        }
        self.claims.overflow(turn, readings, planned).map(|broker| Harm::Fills { broker })
    }

    /// Whether a reading from well after the start of the move does not have its new replica.
    fn lacks_replica(&self, visit: &Visit<'_, '_, '_>, id: i32) -> bool {
        let Visit { turn, readings, planned, topic, .. } = *visit;
        let Reading::Known(disks) = readings.of(turn, id) else { return false };
        let Some((since, _)) = self.active.get(&planned.id) else { return false };
        let due = *since + turn.config.scaled(CREATION);
        let is_due = readings.read_at(id).is_some_and(|read_at| due < read_at);
        is_due && disks.replica(topic, planned.id.index).is_none()
    }
}

/// Whether a receiver would create the replica after a restart, and so in any directory.
fn forgets_directory(visit: &Visit<'_, '_, '_>) -> bool {
    let mut receivers = visit.planned.receivers().filter_map(|id| visit.turn.latest().broker(id));
    receivers.any(|broker| {
        broker.is_fenced()
            && broker.directories().len() > 1
            && visit.partition.directory_of(broker.id()) == Some(default_directory(Some(broker)))
    })
}
