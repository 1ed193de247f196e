//! Plans with the sizes of replicas and directories, for the commands and for healing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_balance::{Layout, Partition, Plan};

use super::disks::{Disks, Fill, Name, Replica};

const MAX_ATTEMPTS: usize = 8;

/// The disks of the brokers that could be read, by id.
#[derive(Clone, Debug, Default)]
pub struct Sizes(pub BTreeMap<i32, Arc<Disks>>);

/// The directories of a broker's new replicas, where its own choice could fill one.
#[derive(Debug)]
pub struct Placement {
    /// The path for each partition.
    pub choices: Vec<(Name, String)>,
    /// The bytes that certainly fit, if the rest does only on separate volumes.
    pub shared_budget: Option<u64>,
}

/// The placements, by broker id.
pub type Placements = BTreeMap<i32, Placement>;

impl Sizes {
    /// Returns the largest of these brokers' replicas. Among equal ones, a replica that has grown
    /// faster was catching up.
    pub fn largest(&self, brokers: &[i32], topic: &str, index: i32) -> Option<Replica> {
        let replicas = brokers.iter().filter_map(|id| self.0.get(id)?.replica(topic, index));
        replicas.max_by_key(|it| (it.size, Reverse(it.write_rate())))
    }

    /// Adds sizes, write rates and capacities to a layout.
    pub fn apply(&self, layout: &mut Layout) {
        for it in &mut layout.partitions {
            let replica = self.largest(&it.replicas, &it.topic, it.partition).unwrap_or_default();
            (it.size, it.write_rate) = (replica.size, replica.write_rate());
        }
        for broker in &mut layout.brokers {
            broker.capacity = self.0.get(&broker.id).map(|disks| {
                let has_open = disks.open().next().is_some();
                let capacities =
                    disks.directories.iter().map(|it| match it.is_cordoned && has_open {
                        true => capacity_for(it.used),
                        false => it.used + it.free,
                    });
                capacities.sum()
            });
        }
    }

    /// Plans so that each new replica fits into one directory.
    pub fn plan(&self, layout: &Layout) -> Result<(Plan, Placements), String> {
        let (mut layout, mut failure) = (std::borrow::Cow::Borrowed(layout), None);
        for _ in 0..MAX_ATTEMPTS {
            let plan = quorate_balance::plan(&layout)
                .map_err(|error| failure.take().unwrap_or(error.to_string()))?;
            let (mut placements, mut excess) = (Placements::new(), BTreeMap::new());
            for (id, arrivals) in arrivals(&layout, &plan) {
                let Some(disks) = self.0.get(&id).filter(|it| it.has_choice()) else {
                    continue;
                };
                let (placement, misfits) = place(disks, arrivals);
                placements.extend(placement.map(|it| (id, it)));
                if let Some(Partition { topic, partition, size, .. }) = misfits.first() {
                    excess.insert(id, misfits.iter().map(|it| it.size).sum::<u64>());
                    failure = Some(format!(
                        "too little space: partition {topic}-{partition} ({size} bytes) fits into no \
                         log directory of broker {id} beside the other new replicas; add brokers or \
                         disk space, or run `quorate rebalance --disks`"
                    ));
                }
            }
            if excess.is_empty() {
                return Ok((plan, placements));
            }
            let loads = plan.apply(&layout).loads();
            for broker in
                layout.to_mut().brokers.iter_mut().filter(|it| excess.contains_key(&it.id))
            {
                broker.capacity =
                    Some(capacity_for(loads[&broker.id].bytes.saturating_sub(excess[&broker.id])));
            }
        }
        Err(failure.unwrap_or_default())
    }
}

/// The capacity at which the planner adds nothing to these bytes.
pub(super) fn capacity_for(bytes: u64) -> u64 {
    bytes.div_ceil(Fill::Planned as u64) * 100
}

/// Returns each broker's new replicas, in the order of the moves.
pub fn arrivals<'a>(layout: &'a Layout, plan: &Plan) -> BTreeMap<i32, Vec<&'a Partition>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for it in &plan.moves {
        let old = &layout.partitions[it.index];
        let receivers = it.replicas.iter().filter(|id| !old.replicas.contains(id));
        receivers.for_each(|id| all.entry(*id).or_default().push(old));
    }
    all
}

/// Puts each replica into the directory with the most space, largest first, and returns those that
/// do not fit. Space that the plan frees does not count, because moves are ordered by broker.
fn place<'a>(
    disks: &Disks,
    mut arrivals: Vec<&'a Partition>,
) -> (Option<Placement>, Vec<&'a Partition>) {
    let space = |it, fill| u64::try_from(disks.space(it, fill)).unwrap_or(0);
    let total: u64 = arrivals.iter().map(|it| it.size).sum();
    if !disks.has_failed_directory && disks.open().all(|it| total <= space(it, Fill::Planned)) {
        return (None, Vec::new());
    }
    // The free and the assigned bytes.
    let mut all = BTreeMap::from_iter(disks.open().map(|it| (it, (space(it, Fill::Planned), 0))));
    let mut choices = Vec::new();
    // The broker spreads empty replicas by their number.
    arrivals.retain(|it| it.size > 0 || disks.has_failed_directory);
    arrivals.sort_by_key(|it| Reverse(it.size));
    arrivals.retain(|it| {
        let best = all.iter_mut().max_by_key(|(_, (free, _))| *free);
        let Some((index, (free, assigned))) = best.filter(|(_, (free, _))| it.size <= *free) else {
            return true;
        };
        (*free, *assigned) = (free.saturating_sub(it.size.max(1)), *assigned + it.size);
        choices
            .push(((it.topic.to_string(), it.partition), disks.directories[*index].path.clone()));
        false
    });
    let budgets = disks.open().filter_map(|a| {
        let assigned: u64 =
            all.iter().filter(|(b, _)| disks.may_share(a, **b)).map(|(_, it)| it.1).sum();
        Some(space(a, Fill::Starting)).filter(|free| assigned > *free)
    });
    (Some(Placement { choices, shared_budget: budgets.min() }), arrivals)
}
