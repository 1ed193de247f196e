//! The planning of healing, which runs on another thread.

use std::collections::{BTreeMap, BTreeSet};

use quorate_balance::{BrokerState, Layout, Partition};
use quorate_metadata::{Metadata, NO_LEADER, PartitionId, TOPIC_RESOURCE};

use super::memory::Drain;
use crate::balance::sizes::capacity_for;
use crate::balance::{Fill, Sizes, Stage, StoredPlan, hold, layout};
use crate::brokers::Condition;
use crate::configs::schema::MIN_INSYNC_REPLICAS;

const NO_SIZES: &str =
    "the controller cannot read the sizes of all brokers; see quorate.broker.client.config";

pub(super) type Outcome = Result<StoredPlan, String>;

pub(super) struct Job {
    pub(super) metadata: Metadata,
    pub(super) sizes: Sizes,
    /// The brokers that no longer report their sizes. They receive nothing.
    pub(super) silent: Vec<i32>,
    /// The running brokers whose condition lets them receive nothing.
    pub(super) unfit: Vec<(i32, Condition)>,
    /// The brokers that choose their directories themselves.
    pub(super) refusing: Vec<i32>,
    /// Whether some broker's sizes were never readable.
    pub(super) lacks_sizes: bool,
    pub(super) default_min_isr: usize,
    pub(super) id: u64,
}

impl Job {
    /// Plans as if the stored plan were cancelled. With `trusts_plan`, it leaves out the partitions
    /// that this plan repairs. Returns `None` if no partition is left.
    pub(super) fn heal(&self, brokers: &BTreeSet<i32>, trusts_plan: bool) -> Option<Outcome> {
        let metadata = &self.metadata;
        let is_fenced = |id: &i32| metadata.broker(*id).is_none_or(|it| it.is_fenced());
        let dead = Vec::from_iter(brokers.iter().copied().filter(is_fenced));
        let mut is_needed = false;
        let stored = StoredPlan::read(metadata).unwrap_or_default();
        let mut layout = self.layout(&dead, |it| {
            it.lost.retain(|id| brokers.contains(id));
            let planned = metadata
                .topic_by_name(&it.topic)
                .and_then(|topic| stored.find(PartitionId::new(topic.id(), it.partition)));
            let is_gone = |id: &i32| dead.contains(id) || it.lost.contains(id);
            if let Some(planned) = planned
                && let now @ Some(partition) = metadata.partition(planned.id)
                && matches!(planned.stage(now), Stage::Pending | Stage::Running)
            {
                if trusts_plan && !planned.to.iter().any(is_gone) {
                    return false;
                }
                it.pinned = partition.leader() == NO_LEADER
                    || (partition.is_reassigning() && !planned.can_revert(partition));
                it.replicas.clone_from(&planned.from);
            }
            is_needed |= it.replicas.iter().any(is_gone);
            it.lost.retain(|_| !self.lacks_sizes);
            it.replicas.iter().any(|id| dead.contains(id) || it.lost.contains(id))
        });
        if !is_needed || (dead.is_empty() && self.lacks_sizes) {
            return is_needed
                .then(|| Err(format!("a failed directory may be a full one, and {NO_SIZES}")));
        }
        let whole = self.plan(&layout, "heal");
        let (mut outcome, mut open) = (
            whole.clone(),
            Vec::from_iter(
                (0..layout.partitions.len()).filter(|it| !layout.partitions[*it].pinned),
            ),
        );
        // If not all partitions fit, the smaller ones may. Later attempts continue with the rest.
        open.sort_by_key(|it| layout.partitions[*it].size);
        while open.len() > 1 && outcome.as_ref().is_err_and(|it| it.starts_with("too little space"))
        {
            open.drain(open.len() / 2..).for_each(|it| layout.partitions[it].pinned = true);
            outcome = self.plan(&layout, "heal");
        }
        Some(outcome.or(whole).map_err(|reason| self.explain(reason)))
    }

    pub(super) fn drain(&self, drain: &Drain) -> Outcome {
        if drain.had_sizes && self.lacks_sizes {
            return Err(format!("it was planned with sizes, and {NO_SIZES}"));
        }
        let layout = self.layout(&[], |it| {
            it.lost.retain(|id| drain.brokers.contains(id));
            it.replicas.iter().any(|id| drain.brokers.contains(id))
        });
        self.plan(&layout, "drain").map_err(|reason| self.explain(reason))
    }

    /// Also pins the selected partitions that lack a broker, or are below their minimum ISR.
    fn layout(&self, dead: &[i32], mut select: impl FnMut(&mut Partition) -> bool) -> Layout {
        let mut layout = layout(&self.metadata, dead);
        hold(&mut layout, &self.silent);
        hold(&mut layout, &Vec::from_iter(self.unfit.iter().map(|(id, _)| *id)));
        let states: BTreeMap<_, _> = layout.brokers.iter().map(|it| (it.id, it.state)).collect();
        let active = states.values().filter(|it| **it == BrokerState::Active).count();
        for it in &mut layout.partitions {
            let is_selected = select(it);
            let own = self.metadata.config(TOPIC_RESOURCE, &it.topic, MIN_INSYNC_REPLICAS.name);
            let min_isr =
                own.and_then(|text| text.trim().parse().ok()).unwrap_or(self.default_min_isr);
            let held =
                it.replicas.iter().filter(|id| states.get(id) == Some(&BrokerState::Held)).count();
            it.pinned |= !is_selected
                || !(min_isr..=active + held).contains(&it.replicas.len())
                || it.replicas.iter().any(|id| !states.contains_key(id));
        }
        layout.repair_only = true;
        self.sizes.apply(&mut layout);
        let loads = layout.loads();
        for it in layout.brokers.iter_mut().filter(|it| self.refusing.contains(&it.id)) {
            let least = self
                .sizes
                .0
                .get(&it.id)
                .and_then(|disks| disks.open().map(|it| disks.space(it, Fill::Planned)).min());
            it.capacity =
                Some(capacity_for(loads[&it.id].bytes + least.unwrap_or(0).max(0).unsigned_abs()));
        }
        layout
    }

    /// Puts the likely cause before the planner's reason.
    fn explain(&self, mut reason: String) -> String {
        if let Some((id, condition)) = self.unfit.first() {
            reason =
                format!("broker {id} {}, so it receives nothing; {reason}", condition.phrase());
        }
        match (&self.silent[..], &self.refusing[..]) {
            ([], []) => reason,
            ([], ids) => format!(
                "the controller needs ALTER on the cluster to choose directories on brokers {ids:?}; without that, {reason}"
            ),
            (ids, _) => format!(
                "the controller can no longer read the disks of brokers {ids:?}, so they receive nothing; check them and quorate.broker.client.config"
            ),
        }
    }

    fn plan(&self, layout: &Layout, kind: &str) -> Outcome {
        let (mut plan, placements) = self.sizes.plan(layout)?;
        // A partition whose lost replica has nowhere to go can still get other changes.
        let dead = Vec::from_iter(
            layout.brokers.iter().filter(|it| it.state == BrokerState::Dead).map(|it| it.id),
        );
        plan.moves.retain(|it| {
            let old = &layout.partitions[it.index];
            kind != "heal"
                || old.replicas.iter().any(|id| {
                    !it.replicas.contains(id) && (dead.contains(id) || old.lost.contains(id))
                })
        });
        if plan.moves.is_empty() {
            return Err(
                "the partitions have no other broker to go to, are offline or being reassigned, \
                        or have fewer replicas than their minimum ISR"
                    .to_owned(),
            );
        }
        let mut stored = StoredPlan::new(&self.metadata, layout, &plan, kind, self.id);
        placements.iter().for_each(|(id, it)| stored.set_placed(*id, None, it));
        Ok(stored)
    }
}
