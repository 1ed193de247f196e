//! The planning of healing, which runs on another thread.

use std::collections::{BTreeMap, BTreeSet};

use quorate_balance::{BrokerState, Error, Layout, Partition};
use quorate_maintenance::condition::Condition;
use quorate_maintenance::min_isr::Files;
use quorate_maintenance::plans::{
    Drain, Fill, Kind, PlanError, Selection, Sizes, Stage, StoredPlan, capacity_for, hold, layout,
};
use quorate_metadata::{Metadata, NO_LEADER, PartitionId};

/// A plan, or the words for why there is none.
pub(super) type Outcome = Result<Planned, String>;

pub(super) struct Planned {
    pub(super) plan: StoredPlan,
    /// The number of partitions that need healing and are not in the plan, and the reason.
    pub(super) rest: Option<(usize, String)>,
}

/// A plan, and the failure because of which it leaves partitions out.
type Partial = (StoredPlan, Option<Failure>);

enum Failure {
    Planner(PlanError),
    NoMoves,
}

pub(super) struct Job {
    pub(super) metadata: Metadata,
    /// The known disks. Any other broker may be full, and so receives nothing.
    pub(super) sizes: Sizes,
    /// The running brokers whose condition lets them receive nothing.
    pub(super) unfit: Vec<(i32, Condition)>,
    /// They may stop for maintenance at any time, so they receive only what no other can take.
    pub(super) demoted: Vec<i32>,
    /// The brokers that choose their directories themselves.
    pub(super) refusing: Vec<i32>,
    pub(super) files: Files,
    pub(super) id: u64,
}

impl Job {
    /// Plans as if the stored plan were cancelled. With `trusts_plan`, it leaves out the partitions
    /// that this plan repairs. Returns `None` if no partition is left.
    pub(super) fn heal(&self, brokers: &BTreeSet<i32>, trusts_plan: bool) -> Option<Outcome> {
        let metadata = &self.metadata;
        let is_fenced = |id: &i32| metadata.broker(*id).is_none_or(|broker| broker.is_fenced());
        let dead = Vec::from_iter(brokers.iter().copied().filter(is_fenced));
        let is_gone =
            |partition: &Partition, id: &i32| dead.contains(id) || partition.lost.contains(id);
        let stored = StoredPlan::read(metadata).unwrap_or_default();
        let mut layout = layout(metadata, &dead);
        let mut needed = 0;
        for partition in &mut layout.partitions {
            partition.lost.retain(|id| brokers.contains(id));
            let topic = metadata.topic_by_name(&partition.topic);
            let id = topic.map(|topic| PartitionId::new(topic.id(), partition.partition));
            if let Some(planned) = id.and_then(|id| stored.find(id))
                && let Some(state) = metadata.partition(planned.id)
                && matches!(planned.stage(Some(state)), Stage::Pending | Stage::Running)
            {
                if trusts_plan && !planned.to.iter().any(|id| is_gone(partition, id)) {
                    partition.pinned = true;
                    continue;
                }
                let is_irreversible = state.is_reassigning() && !planned.can_revert(state);
                partition.pinned = state.leader() == NO_LEADER || is_irreversible;
                partition.replicas.clone_from(&planned.from);
            }
            needed += usize::from(partition.replicas.iter().any(|id| is_gone(partition, id)));
        }
        if needed == 0 {
            return None;
        }
        layout.repair_only = true;
        Selection::new(metadata, &mut layout, self.files, |partition| {
            partition.replicas.iter().any(|id| is_gone(partition, id))
        });
        self.restrict(&mut layout);
        let planned = self.spare_demoted(layout, |layout| self.plan_what_fits(layout));
        Some(planned.map(|(plan, failure)| {
            let left_out = needed.saturating_sub(plan.moves.len());
            let reason = || self.explain(&failure.unwrap_or(Failure::NoMoves));
            Planned { plan, rest: (left_out > 0).then(|| (left_out, reason())) }
        }))
    }

    pub(super) fn drain(&self, drain: &Drain) -> Outcome {
        let brokers = Vec::from_iter(drain.brokers.iter().copied());
        let mut layout = layout(&self.metadata, &[]);
        for partition in &mut layout.partitions {
            // The failed directories of other brokers wait for their own healing delay.
            partition.lost.retain(|id| brokers.contains(id));
        }
        Selection::for_drain(&self.metadata, &mut layout, &brokers, self.files);
        // Nobody is there to be refused, so this moves what it can. `doctor` reports the rest.
        self.restrict(&mut layout);
        pin_without_receiver(&mut layout);
        let plan = self.spare_demoted(layout, |layout| self.plan(&layout, Kind::Drain))?;
        Ok(Planned { plan, rest: None })
    }

    /// Plans without the demoted brokers if that gives any plan, and otherwise with them.
    fn spare_demoted<T>(
        &self,
        layout: Layout,
        plan: impl Fn(Layout) -> Result<T, Failure>,
    ) -> Result<T, String> {
        if !self.demoted.is_empty() {
            let mut spared = layout.clone();
            hold(&mut spared, &self.demoted);
            if let Ok(stored) = plan(spared) {
                return Ok(stored);
            }
        }
        plan(layout).map_err(|failure| self.explain(&failure))
    }

    /// Applies what is known about the receivers.
    fn restrict(&self, layout: &mut Layout) {
        hold(layout, &Vec::from_iter(self.unfit.iter().map(|(id, _)| *id)));
        let sizes = &self.sizes;
        hold(layout, &sizes.unread(&self.metadata));
        sizes.pin_unknown(&self.metadata, layout);
        sizes.apply(layout);
        let loads = layout.loads();
        for broker in &mut layout.brokers {
            if let Some(disks) = sizes.0.get(&broker.id)
                && self.refusing.contains(&broker.id)
            {
                // It may put all its new replicas into its fullest directory.
                let spaces = disks.open().map(|directory| disks.space(directory, Fill::Planned));
                let least = spaces.min().unwrap_or(0).max(0).unsigned_abs();
                broker.capacity = Some(capacity_for(loads[&broker.id].bytes + least));
            }
        }
    }

    /// Plans for as many partitions as have a place, the smallest first.
    fn plan_what_fits(&self, mut layout: Layout) -> Result<Partial, Failure> {
        pin_without_receiver(&mut layout);
        let error = match self.plan_within_racks(&mut layout) {
            Err(Failure::Planner(error)) if error.lacks_space() => error,
            result => return result,
        };
        let all = layout.partitions.iter().enumerate();
        let open = all.filter(|(_, partition)| !partition.pinned).map(|(index, _)| index);
        let mut open = Vec::from_iter(open);
        open.sort_by_key(|index| layout.partitions[*index].size);
        // A binary search for the most that fit.
        let mut best = None;
        let mut fitting = 0;
        let mut too_many = open.len();
        while too_many - fitting > 1 {
            let count = fitting.midpoint(too_many);
            let mut part = layout.clone();
            for &index in &open[count..] {
                part.partitions[index].pinned = true;
            }
            match self.plan_within_racks(&mut part) {
                Err(Failure::Planner(error)) if error.lacks_space() => too_many = count,
                result => {
                    fitting = count;
                    best = result.map(|(plan, _)| plan).ok().or(best);
                }
            }
        }
        match best {
            Some(plan) => Ok((plan, Some(Failure::Planner(error)))),
            None => Err(Failure::Planner(error)),
        }
    }

    /// Plans for the partitions that need no held broker's rack, and pins the others.
    fn plan_within_racks(&self, layout: &mut Layout) -> Result<Partial, Failure> {
        let mut of_racks = None;
        loop {
            let error = match self.plan(layout, Kind::Heal) {
                Ok(plan) => return Ok((plan, of_racks)),
                Err(Failure::Planner(error)) => error,
                Err(failure) => return Err(of_racks.unwrap_or(failure)),
            };
            let has_pinned = match &error {
                PlanError::Planner(Error::TooFewRacks { broker, .. }) => {
                    pin_needing_rack(layout, *broker)
                }
                _ => false,
            };
            if !has_pinned {
                return Err(Failure::Planner(error));
            }
            of_racks.get_or_insert(Failure::Planner(error));
        }
    }

    fn plan(&self, layout: &Layout, kind: Kind) -> Result<StoredPlan, Failure> {
        let (mut plan, placements) = self.sizes.plan(layout).map_err(Failure::Planner)?;
        if kind == Kind::Heal {
            // A partition whose lost replica has nowhere to go can still get other changes.
            let dead = layout.brokers.iter().filter(|broker| broker.state == BrokerState::Dead);
            let dead = Vec::from_iter(dead.map(|broker| broker.id));
            plan.moves.retain(|planned| {
                let old = &layout.partitions[planned.index];
                let mut donors = old.replicas.iter().filter(|id| !planned.replicas.contains(id));
                donors.any(|id| dead.contains(id) || old.lost.contains(id))
            });
        }
        if plan.moves.is_empty() {
            return Err(Failure::NoMoves);
        }
        let mut stored = StoredPlan::new(&self.metadata, layout, &plan, kind, self.id);
        for (id, placement) in &placements {
            stored.set_placed(*id, None, placement);
        }
        Ok(stored)
    }

    /// Puts the likely cause before the planner's reason.
    fn explain(&self, failure: &Failure) -> String {
        let mut reason = match failure {
            Failure::Planner(error) => error.to_string(),
            Failure::NoMoves => "the partitions have no other broker to go to, are offline or \
                                 being reassigned, or have fewer replicas than their minimum ISR"
                .to_owned(),
        };
        let ids = self.sizes.unread(&self.metadata);
        if !ids.is_empty() {
            reason = format!(
                "the controller cannot read the disks of brokers {ids:?}, so they receive nothing \
                 (check them and quorate.broker.client.config); {reason}"
            );
        } else if !self.refusing.is_empty() {
            reason = format!(
                "the controller needs ALTER on the cluster to choose directories on brokers {:?}; \
                 without that, {reason}",
                self.refusing
            );
        }
        match self.unfit.first() {
            Some((id, condition)) => {
                format!("broker {id} {}, so it receives nothing; {reason}", condition.phrase())
            }
            None => reason,
        }
    }
}

/// Pins the partitions for which there are too few brokers, so that they do not stop the others.
fn pin_without_receiver(layout: &mut Layout) {
    let states = BTreeMap::from_iter(layout.brokers.iter().map(|broker| (broker.id, broker.state)));
    let active = states.values().filter(|state| **state == BrokerState::Active).count();
    for partition in &mut layout.partitions {
        let replicas = &partition.replicas;
        let held = replicas.iter().filter(|id| states.get(id) == Some(&BrokerState::Held)).count();
        // The old replicas of a running move can include a broker that is gone altogether.
        let has_unknown_broker = replicas.iter().any(|id| !states.contains_key(id));
        partition.pinned |= replicas.len() > active + held || has_unknown_broker;
    }
}

/// Pins the partitions that would crowd a rack, unless they get this held broker. Returns whether
/// there were any.
fn pin_needing_rack(layout: &mut Layout, held: i32) -> bool {
    let racks_of = |wanted: &[BrokerState]| {
        let brokers = layout.brokers.iter().filter(|broker| wanted.contains(&broker.state));
        BTreeMap::from_iter(brokers.map(|broker| (broker.id, &broker.rack)))
    };
    let staying = racks_of(&[BrokerState::Active, BrokerState::Held]);
    let open = BTreeSet::from_iter(racks_of(&[BrokerState::Active]).into_values());
    let Some(needed) = staying.get(&held) else { return false };
    let mut has_pinned = false;
    for partition in layout.partitions.iter_mut().filter(|partition| !partition.pinned) {
        let racks = partition.replicas.iter().filter_map(|id| staying.get(id).copied());
        let used = BTreeSet::from_iter(racks);
        if !used.contains(needed) && open.is_subset(&used) {
            partition.pinned = true;
            has_pinned = true;
        }
    }
    has_pinned
}
