//! The result of a plan. That of the last one stays in the log, as a cluster-default broker config.

use quorate_metadata::{BROKER_RESOURCE, Metadata};
use quorate_wire::metadata::ConfigRecord;
use serde::Serialize;

use super::{Kind, Memory, Stage, StoredPlan, config_record};

/// It is outside `quorate.moves.*`, because any key there is a part of a stored plan.
const LAST_PLAN: &str = "quorate.last.plan";

/// The moves of a plan, according to the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Outcome {
    /// The number of moves.
    pub total: i32,
    /// Those whose partitions have their new replicas.
    pub done: i32,
    /// Those whose topics were deleted.
    pub deleted: i32,
    /// Those whose reassignments are in progress.
    pub running: i32,
}

impl Outcome {
    /// Counts the moves by their stages.
    pub fn of(plan: &StoredPlan, metadata: &Metadata) -> Outcome {
        let mut outcome = Outcome::default();
        for planned in &plan.moves {
            let stage = planned.stage(metadata.partition(planned.id));
            outcome.total += 1;
            outcome.done += i32::from(stage == Stage::Done);
            outcome.deleted += i32::from(stage == Stage::Deleted);
            outcome.running += i32::from(stage == Stage::Running);
        }
        outcome
    }

    /// The number of moves that have not reached their purpose.
    pub fn unfinished(self) -> i32 {
        self.total.saturating_sub(self.done).saturating_sub(self.deleted)
    }
}

/// The plan that ended last, until the next one is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastPlan {
    /// Its id.
    pub id: String,
    /// Its task.
    pub kind: Kind,
    /// Its moves at the time of its removal.
    pub outcome: Outcome,
}

impl LastPlan {
    /// Reads the config. A value that cannot be read counts as absent.
    pub fn read(metadata: &Metadata) -> Option<LastPlan> {
        let mut fields = metadata.config(BROKER_RESOURCE, "", LAST_PLAN)?.split(':');
        let kind = Kind::from_name(fields.next()?);
        let id = fields.next()?.to_owned();
        let mut count = || fields.next()?.parse().ok();
        let outcome =
            Outcome { total: count()?, done: count()?, deleted: count()?, running: count()? };
        Some(LastPlan { id, kind, outcome })
    }

    /// Returns whether a plan is the healing that has cancelled an operator's last plan. The
    /// operator still needs that result, so the healing leaves it in place.
    pub(super) fn outlasts(plan: &StoredPlan, metadata: &Metadata) -> bool {
        let Some(LastPlan { kind, id, .. }) = LastPlan::read(metadata) else { return false };
        plan.heals() && kind != Kind::Heal && Memory::read(metadata).displaced.contains(&(kind, id))
    }

    /// Returns the record that stores the present result of a plan.
    pub(super) fn record(plan: &StoredPlan, metadata: &Metadata) -> ConfigRecord {
        let Outcome { total, done, deleted, running } = Outcome::of(plan, metadata);
        let text = format!("{}:{}:{total}:{done}:{deleted}:{running}", plan.kind.name(), plan.id);
        config_record(BROKER_RESOURCE, "", LAST_PLAN, Some(text))
    }

    /// Returns the record that deletes the config, if it is set. Each new task does that, so that
    /// no result is taken for that of a later one.
    pub fn forget(metadata: &Metadata) -> Option<ConfigRecord> {
        metadata.config(BROKER_RESOURCE, "", LAST_PLAN)?;
        Some(config_record(BROKER_RESOURCE, "", LAST_PLAN, None))
    }
}
